"""Which experiments follow from the requests that a program was seen to send."""

import itertools

import pytest

from onethrone.plugins.leases.experiments.catalog import AT_REQUESTS, ExperimentCatalog
from onethrone.plugins.leases.experiments.experiment import SeenRequest
from onethrone.plugins.leases.nemesis.view import CandidateView
from onethrone.plugins.leases.runs.experiment_suitability import fault_problem, is_experiment

CANDIDATES = ("n2", "n3", "n4")


def requests(host, name, *times_s, was_working=False, can_fail=True):
    return [SeenRequest(host, name, at_s, was_working, can_fail) for at_s in times_s]


RENEWALS = requests("n2", "renew", 1, 2, 3, 4, was_working=True)
SEEN = {
    "holder": RENEWALS + requests("n3", "try", 1, 2),
    "waiter": RENEWALS + requests("n3", "try", 1, 2),
    "winner of a free lock": requests("n3", "try", 0.05, 8) + requests("n3", "renew", 9, was_working=True),
    "newcomer": requests("n4", "join", 1, 1.1, can_fail=False) + requests("n4", "try", 2, 3),
    "successor": requests("n3", "look", 4) + requests("n4", "look", 4.1),
    "leaving holder": requests("n2", "release", 0.3),
}


def targets_of(seen):
    return [
        (each.situation.role, each.request.name, each.nth) for each in ExperimentCatalog(CANDIDATES, 4).targets(seen)
    ]


def all_experiments(catalog):
    targets = catalog.targets(SEEN)
    return [
        *map(catalog.observation, catalog.situations),
        *catalog.sweep(targets),
        *catalog.outage_series(),
        *catalog.on_positions(),
        *catalog.long_leaderships(),
        *itertools.islice(catalog.with_second_faults(targets, seed=1), 40),
    ]


def test_a_repeated_request_is_a_target_once_and_again_when_it_wins():
    assert targets_of(SEEN) == [
        ("holder", "renew", 3),
        ("waiter", "try", 2),
        ("winner of a free lock", "try", 1),
        ("newcomer", "join", 1),
        ("newcomer", "join", 2),
        ("successor", "look", 1),
        ("leaving holder", "release", 1),
    ]


def test_candidates_that_take_turns_have_each_request_as_a_target_once():
    turns = requests("n2", "try", 1, 2) + requests("n3", "try", 1.5, 2.5)
    seen = {"holder": turns, "waiter": turns, "winner of a free lock": requests("n3", "try", 8, 9)}
    assert targets_of(seen) == [("holder", "try", 2), ("winner of a free lock", "try", 1)]


def test_a_program_without_requests_has_no_sweep_and_no_second_faults():
    catalog = ExperimentCatalog(CANDIDATES, 4)
    assert catalog.sweep(catalog.targets({})) == []
    assert list(catalog.with_second_faults([], seed=1)) == []


def test_a_series_of_outages_waits_for_each_recovery_and_ends_both_before_and_after_the_lease():
    for _, schedule in ExperimentCatalog(CANDIDATES, 4).outage_series():
        *outages, _ = schedule.faults
        assert {outage.after for outage in outages} == {"converged"}
        assert outages[0].for_s < 4 < outages[-1].for_s


def test_experiments_inject_only_the_chosen_fault_types():
    experiments = all_experiments(ExperimentCatalog(CANDIDATES, 4, ("break-requests", "kill")))
    assert {fault.type for _, schedule in experiments for fault in schedule.faults} == {"break-requests", "kill"}


def test_the_sweep_has_every_fault_that_fits_a_request():
    catalog = ExperimentCatalog(CANDIDATES, 4)
    names = [experiment.name for experiment in catalog.sweep(catalog.targets(SEEN))]

    assert sum(name.startswith("holder: at renew no. 3, ") for name in names) == len(AT_REQUESTS) + 1
    assert not [name for name in names if "join" in name and "error" in name]
    assert not [name for name in names if name.startswith("leaving holder") and "pause" in name]


def test_a_late_reply_is_also_tried_as_the_last_one_that_a_holder_or_a_winner_gets():
    catalog = ExperimentCatalog(CANDIDATES, 4)
    experiments = [each for each in catalog.sweep(catalog.targets(SEEN)) if "later requests" in each.name]

    assert [each.role for each in experiments] == ["holder", "winner of a free lock"]
    late, lost, _ = experiments[0].schedule.faults
    assert (late.params["how"], lost.params["how"]) == ("delay-reply", "lose-request")
    assert (lost.at_s, lost.when.event, lost.when.nth) == (late.at_s, late.when.event, late.when.nth)
    assert 0 < lost.when.after_ms / 1000 < late.for_s < 4 < lost.for_s


@pytest.mark.parametrize(("candidates", "lease_s"), [(CANDIDATES, 4), (CANDIDATES[:2], 0.5), (CANDIDATES, 600)])
def test_each_experiment_has_its_own_name_and_can_be_repeated_from_its_schedule(candidates, lease_s):
    experiments = all_experiments(ExperimentCatalog(candidates, lease_s))
    roles = CandidateView(("n1", *candidates), candidates=candidates)

    assert len({experiment.name for experiment in experiments}) == len(experiments)
    for name, schedule in experiments:
        assert is_experiment(schedule), name
        assert not any(fault_problem(fault, roles) for fault in schedule.faults), name
        probe = schedule.faults[-1]
        assert (probe.id, probe.for_s) == ("probe", None), name
        assert schedule.full_recovery_at_s - probe.at_s > 2 * lease_s, name
