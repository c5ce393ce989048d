"""A campaign begins with the sweep, gives it at most three quarters of its time, and gets to every probe."""

from __future__ import annotations

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from onethrone.checker.conclusions.scenarios import Reach
from onethrone.checker.model.results import ViolationRecord
from onethrone.harness.campaign.analysis.totals import PendingJob
from onethrone.harness.campaign.control.processes import JobProcesses
from onethrone.harness.campaign.controller import Controller
from onethrone.harness.campaign.jobs.coverage import Coverage, failed_probe
from onethrone.harness.campaign.jobs.outcome import JobOutcome
from onethrone.harness.campaign.journal import Job
from onethrone.harness.campaign.planning.job_plan import (
    _assumed_capabilities,
    plan_of,
    possible_probes,
    probes_by_target,
)
from onethrone.harness.campaign.planning.plan import from_document
from onethrone.harness.campaign.planning.sweep import SweepProgress, SweepShare, SweepTime
from onethrone.harness.campaign.planning.time_limits import RunLength, SessionClock
from onethrone.harness.campaign.state import CampaignState
from onethrone.harness.plan.schema import ensemble_of, system_of
from onethrone.harness.results.timeline.timeline import InjectedFault
from onethrone.harness.runs.phases.prepare import _requested_fault_types
from onethrone.harness.runs.scheduling.run_schedule import generator_context
from onethrone.nemesis.pairs import possible_pairs as pairs_in
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.sweep import SweepOptions
from tests.snapshots.transcript import RECORDED
from tests.support.campaign_folders import failing, finish_run, make_job

SIX_PROBES = SweepOptions(dict.fromkeys("abcdef", 1.0), probe_s=10.0, has_opening=False)
EARLY, LATE = SweepTime(20.0, fits_share=True), SweepTime(20.0, fits_share=False)


def plan_runs(
    sweep: SweepProgress, times: list[SweepTime], options: SweepOptions = SIX_PROBES, seed: int = 0
) -> list[Job]:
    jobs = [make_job(seed + number) for number in range(len(times))]
    for job, sweep_time_left in zip(jobs, times, strict=True):
        job.probes = sweep.choose(job, options, sweep_time_left)
        sweep.plan(job)
    return jobs


def pattern(jobs: list[Job]) -> str:
    return "".join("S" if job.probes else "." for job in jobs)


def test_the_first_runs_have_each_probe_once_and_later_the_sweep_has_every_fourth_run() -> None:
    jobs = plan_runs(SweepProgress(), [EARLY] * 24)
    assert pattern(jobs) == "SSS............S...S...S"
    assert sorted(name for job in jobs[:3] for name in job.probes) == list("abcdef")


def test_an_unfinished_sweep_stops_when_it_has_had_its_share() -> None:
    assert pattern(plan_runs(SweepProgress(), [EARLY, EARLY, LATE, LATE])) == "SS.."


def test_the_scenarios_of_a_plug_in_go_before_the_sweep() -> None:
    assert pattern(plan_runs(SweepProgress(), [EARLY] * 2, SIX_PROBES._replace(has_opening=True))) == ".S"


def test_the_seed_decides_the_order_and_a_much_higher_weight_comes_first() -> None:
    options = SIX_PROBES._replace(weights=SIX_PROBES.weights | {"f": 2.0})
    firsts = [plan_runs(SweepProgress(), [EARLY], options, seed)[0].probes for seed in (1, 1, 2, 3, 4)]
    assert firsts[0] == firsts[1]
    assert len(set(firsts)) > 1
    assert {probes[0] for probes in firsts} == {"f"}


@pytest.mark.parametrize(("tried", "again"), [(1, 1), (2, 0), (0, 0)])
def test_the_probes_that_a_run_did_not_get_to_are_planned_again(tried: int, again: int) -> None:
    sweep = SweepProgress()
    first, _, _ = plan_runs(sweep, [EARLY] * 3)
    sweep.count(first, first.probes[:tried])
    (following,) = plan_runs(sweep, [EARLY])
    assert bool(following.probes) == bool(again)
    assert set(following.probes[:again]) == set(first.probes[2 - again :])


def test_a_probe_that_the_hosts_cannot_inject_does_not_keep_the_sweep_going() -> None:
    sweep = SweepProgress()
    first, _, _ = plan_runs(sweep, [EARLY] * 3)
    sweep.count(first, tried=first.probes[1:])
    assert pattern(plan_runs(sweep, [EARLY])) == "."


def test_a_probe_that_had_no_effect_gets_one_more_attempt(tmp_path: Path) -> None:
    plan = from_document({"targets": [{"system": "onethrone"}]})
    target = plan.targets[0].name
    times = {target: SweepTime(1000.0, fits_share=True)}
    with closing(CampaignState(tmp_path, plan, lambda _: None)) as state:
        state.append("session", pid=1, length_s=9, probes=probes_by_target(plan))
        state.next_run("lab:5", sweep_times=times)  # the self-test
        is_tried = []
        for _ in range(2):
            job = state.next_run("lab:5", sweep_times=times).job
            probes = dict.fromkeys(job.probes, Reach(1, 1)) | {"pause-leader-probe": Reach(1, 0)}
            assert "pause-leader-probe" in job.probes
            state.count(job, JobOutcome("passed", coverage=Coverage(probes=probes)))
            is_tried.append("pause-leader-probe" not in state.untried_probes(target))
    assert is_tried == [False, True]


class StoppedClock(SessionClock):
    """A session's clock that moves only when the test sets it."""

    now_s = 0.0

    def elapsed_s(self) -> float:
        return self.now_s


@pytest.mark.parametrize(
    ("used_s", "limit_s", "fits_share"), [(0, 0, True), (350, 0, True), (440, 0, False), (350, 120, False)]
)
def test_a_run_of_the_sweep_is_cut_to_fit_its_share_unless_the_user_set_its_length(
    used_s: float, limit_s: float, fits_share: bool
) -> None:
    plan = from_document({"targets": [{}], "time": {"limit_s": limit_s} if limit_s else {}})
    length, clock = RunLength(plan, plan.targets[0]), StoppedClock(600)
    share = SweepShare(clock)
    clock.now_s = used_s
    share.note(was_sweeping=True)
    given = share.time_for(length, turns=1)
    assert given.fits_share == fits_share
    assert (used_s + given.limit_for(probes_s=10_000) + length.overhead_s <= 450) == fits_share


def test_a_run_is_extended_for_slow_probes_only_while_some_are_untried() -> None:
    options = SIX_PROBES._replace(weights=dict.fromkeys("abcdefghijk", 1.0))
    jobs = plan_runs(SweepProgress(), [EARLY._replace(extended_s=1000.0)] * 12, options)
    assert [len(job.probes) for job in jobs if job.probes] == [8, 3, 2]


@pytest.mark.parametrize(
    ("document", "limit_s"),
    [({}, 400), ({"time": {"limit_s": 100}}, 100), ({"targets": [{"limit_s": 100}]}, 100)],
)
@pytest.mark.parametrize("repeats", ["", "h1"])
def test_a_run_and_its_rerun_get_the_time_for_their_probes_unless_the_plan_sets_their_length(
    document, limit_s, repeats, tmp_path, monkeypatch
):
    plan = from_document({"targets": [{}]} | document)
    controller = Controller(tmp_path, plan, StoppedClock(3600), lambda _: None)
    monkeypatch.setattr(controller.state, "possible_probes", lambda _: SIX_PROBES._replace(probe_s=200.0))
    job = Job("h2", "hosts", "lab:5", plan.targets[0].name, probes=("a", "b"), repeats=repeats)
    with closing(controller.state):
        processes = JobProcesses(controller._session, launcher=None)
        assert processes._limit_s(controller._session.workers[0], job) == limit_s


@pytest.mark.parametrize(
    ("job", "until_s", "fits_share"),
    [
        (Job("h2", "hosts", "lab:5", probes=("kill-leader-probe",)), 440, False),
        (Job("g1-shrink", "shrink", "lab:5"), 440, True),
        (Job("g1-shrink", "shrink", "lab:5"), 595, False),
    ],
)
def test_the_sweep_goes_on_after_a_shrink_while_the_campaign_has_time(
    job: Job, until_s: float, fits_share: bool, tmp_path: Path
) -> None:
    plan, clock = from_document({"targets": [{}]}), StoppedClock(600)
    controller = Controller(tmp_path, plan, clock, lambda _: None)
    session = controller._session
    with closing(controller.state):
        session.stop_reason = "the test starts no runs"
        session.workers[0].pending, clock.now_s = PendingJob(job), until_s
        controller._poll()
    assert session.sweep.time_for(RunLength(plan, plan.targets[0]), turns=1).fits_share == fits_share


def test_a_resumed_campaign_goes_on_with_the_probes_that_are_left(tmp_path: Path) -> None:
    plan = from_document({"targets": [{"system": "onethrone"}]})
    times = {plan.targets[0].name: SweepTime(60.0, fits_share=True)}
    with closing(CampaignState(tmp_path, plan, lambda _: None)) as state:
        state.append("session", pid=1, length_s=9)
        state.next_run("lab:5", sweep_times=times)  # the self-test
        first = state.next_run("lab:5", sweep_times=times).job
        done = first.probes[:2]
        state.count(first, JobOutcome("passed", coverage=Coverage(probes=dict.fromkeys(done, Reach(1, 1)))))
    assert plan_of(plan, first).nemesis.scenarios == first.probes
    with closing(CampaignState(tmp_path, plan, lambda _: None)) as state:
        later = [state.next_run("lab:5", sweep_times=times).job for _ in range(4)]
    planned = [name for job in later for name in job.probes]
    assert len(planned) == len(set(planned)) > len(first.probes)
    assert not set(planned) & set(done)


@pytest.mark.needs_plugins
def test_no_variant_of_a_system_repeats_a_failed_probe_while_others_are_untried(tmp_path: Path) -> None:
    targets = [{"system": "etcd", "name": "fast", "speedup": 5, "fast_variant_of": "etcd"}, {"system": "etcd"}]
    plan, tried = from_document({"targets": targets}), []
    with closing(CampaignState(tmp_path, plan, lambda _: None)) as state:
        for _ in range(12):
            job = state.next_run("lab:5", sweep_times=dict.fromkeys(["fast", "etcd"], EARLY)).job
            outcome = failing("no-leader", system="etcd")
            outcome.coverage.probes = {job.probes[0]: Reach(tried=1)}
            state.count(job, outcome)
            tried.append(job.probes[0])
    assert len(set(tried)) == 12


@pytest.mark.parametrize(
    ("hosts", "effect", "had_no_effect", "reached"),
    [
        ("n2 n3 n1 n2", "down", False, 1),
        ("n5 n2 n3 n1 n2", "down", False, 1),
        ("n5 n2 n3", "down", False, 0),
        ("n2 n3", "down", False, 0),
        ("n2", "down", False, 0),
        ("n2 n2", "paused", False, 0),
        ("n2 n3 n1 n2", "down", True, 0),
    ],
)
def test_a_probe_is_complete_if_its_fault_had_an_effect_and_the_server_was_restarted(
    hosts: str, effect: str, had_no_effect: bool, reached: int
) -> None:
    faults = [
        InjectedFault(f"f{number}", "kill", number, "verified", targets=[host], scenario="kill-follower-probe.1")
        for number, host in enumerate(hosts.split())
    ]
    faults[-1].effects = [{effect: faults[-1].targets}]
    faults[0].had_no_effect = had_no_effect
    covered = Coverage()
    covered.record_faults(faults)
    assert covered.probes == {"kill-follower-probe": Reach(tried=1, reached=reached)}


@pytest.mark.parametrize(("killed", "reached"), [("n2", 0), ("n2 n1 n2", 1)])
def test_the_restart_during_a_dns_fault_does_not_complete_its_probe(killed: str, reached: int) -> None:
    scenario = "dns-follower-probe.1"
    faults = [InjectedFault("f0", "dns", 0, "verified", targets=["n2"], scenario=scenario)]
    for number, host in enumerate(killed.split(), 1):
        faults.append(InjectedFault(f"f{number}", "kill", number, "verified", targets=[host], scenario=scenario))
        faults[-1].effects = [{"down": [host]}]
    covered = Coverage()
    covered.record_faults(faults)
    assert covered.probes == {"dns-follower-probe": Reach(tried=1, reached=reached)}


@pytest.mark.parametrize(("ensemble", "has_power_cuts"), [("lab:3", True), ("vms:3", False)])
@pytest.mark.needs_plugins
def test_the_sweep_has_power_cuts_only_on_hosts_whose_runs_have_them(ensemble: str, has_power_cuts: bool) -> None:
    """A probe that no run can inject would stay untried, and keep the sweep going for its whole share."""
    plan = from_document({"hosts": {"ensembles": [ensemble]}, "targets": [{"system": "etcd", "speedup": 1}]})
    probes = possible_probes(plan, Job("h1", "hosts", ensemble, "etcd", 3, "all")).weights
    assert "kill-leader-probe" in probes
    assert ("power-cut-leader-probe" in probes) is has_power_cuts


def test_a_probe_whose_single_fault_was_left_out_is_not_complete() -> None:
    """`never` can remove the clock fault from the schedule, and leave the kills that follow it."""
    faults = [
        InjectedFault(f"f{number}", "kill", number, "verified", targets=["n2"], scenario="clock-coordinators-probe.1")
        for number in range(2)
    ]
    covered = Coverage()
    covered.record_faults(faults)
    assert covered.probes == {"clock-coordinators-probe": Reach(tried=1, reached=0)}


@pytest.mark.parametrize(
    ("code", "since", "expected"),
    [
        ("no-leader", 5, ""),
        ("no-leader", 15, "kill-leader-probe"),
        ("cannot-start", None, "pause-follower-probe"),
        ("lost-write", None, ""),
    ],
)
def test_a_failure_belongs_to_the_last_probe_before_its_beginning(code: str, since: int | None, expected: str) -> None:
    labels = {10: "kill-leader-probe.1", 20: "pause-follower-probe.2", 30: ""}  # the last is of the recovery phase
    faults = [InjectedFault(f"f{at}", "kill", at, requested=at, scenario=label) for at, label in labels.items()]
    violation = ViolationRecord("any", "it broke", [], [], [], time=40, since=since, until=50, code=code)
    assert failed_probe(faults, violation) == expected


@pytest.mark.needs_plugins
def test_a_failed_run_of_the_sweep_records_its_probe(tmp_path: Path) -> None:
    """In this run of ovsdb, a follower could not restart in the second probe."""
    shutil.unpack_archive(RECORDED / "probes.tar.xz", tmp_path / "recorded")
    (history,) = tmp_path.glob("recorded/*/history.jsonl")
    plan = from_document({"targets": [{"system": "etcd"}]})
    (tmp_path / "campaign.toml").write_text(plan.to_toml())
    with closing(CampaignState(tmp_path, plan, lambda _: None)) as state:
        job = state.next_run("lab:5", sweep_times={"etcd": EARLY}).job
        failure = finish_run(state, job, history.read_text()).failure
    assert failure is not None
    assert failure.probe == "disk-full-follower-probe"


def test_a_burst_of_writes_is_neither_a_fault_nor_a_fault_without_effect() -> None:
    covered = Coverage()
    covered.record_faults([InjectedFault("f1", "load", 1, "verified", parameters={"is_load": True})])
    assert (covered.faults, covered.refused) == ({}, {})


@pytest.mark.needs_plugins
@pytest.mark.parametrize(
    ("workload", "loads"),
    [({}, [None, "idle", None, "heavy"]), ({"rate_per_s": 7}, [None] * 4), ({"client": "none"}, [None] * 4)],
)
def test_runs_take_turns_through_the_loads_unless_the_plan_has_a_rate(workload, loads, tmp_path: Path) -> None:
    plan = from_document({"targets": [{"system": "etcd", "speedup": 1, "workload": workload}]})
    with closing(CampaignState(tmp_path, plan, lambda _: None)) as state:
        jobs = [state.next_run("lab:5").job for _ in loads]
    assert [plan_of(plan, job).workload.load for job in jobs] == loads


@pytest.mark.needs_plugins
def test_a_failed_probe_and_its_fault_type_are_set_aside_until_everything_else_has_run(tmp_path: Path) -> None:
    targets = [{"system": "etcd", "speedup": 1, "servers": [3]}]
    plan = from_document({"targets": targets, "fault_sets": {"few": ["kill", "pause", "disk-slow"]}})
    times, failed = {"etcd": SweepTime(1000.0, fits_share=True)}, "pause-follower-probe"
    with closing(CampaignState(tmp_path, plan, lambda _: None)) as state:
        state.append("session", pid=1, length_s=9, probes=probes_by_target(plan))
        first = state.next_run("lab:5", sweep_times=times).job
        outcome = failing("no-leader", system="etcd")
        outcome.failure.probe, outcome.coverage.probes = failed, {failed: Reach(tried=1)}
        state.count(first, outcome)
        jobs = [state.next_run("lab:5", sweep_times=times).job for _ in range(16)]
    is_set_aside = [job.set_aside == ("pause",) for job in jobs]
    assert is_set_aside == sorted(is_set_aside, reverse=True)
    meanwhile = [job for job in jobs if job.set_aside]
    assert {probe for job in meanwhile for probe in job.probes} | {failed, first.probes[0]} == set(first.probes)
    assert any(job.scenarios for job in meanwhile)
    assert not any(failed in job.probes for job in meanwhile)
    assert any(failed in job.probes for job in jobs)

    run = plan_of(plan, meanwhile[0])
    system = system_of(run)
    context = generator_context(run, system, ensemble_of(run), _assumed_capabilities(plan, run))
    assert ("pause" in context.fault_types, "pause" in context.supporting) == (False, True)
    pairs = {*pairs_in(context), *(pair for job in meanwhile for pair in job.pairs)}
    assert pairs
    assert not [pair for pair in pairs if "pause" in pair]
    assert _requested_fault_types(run, Schedule.fault_phase_only((), servers=3, end_s=1.0)) == ["kill", "disk-slow"]


@pytest.mark.needs_plugins
@pytest.mark.parametrize(
    ("now_s", "has_probes_left", "is_due"), [(60, True, False), (60, False, True), (2750, True, True)]
)
def test_a_shrink_waits_while_the_sweep_has_probes_and_time_left(
    now_s, has_probes_left, is_due, tmp_path: Path
) -> None:
    plan, clock = from_document({"targets": [{"system": "etcd", "speedup": 1}]}), StoppedClock(3600)
    controller = Controller(tmp_path, plan, clock, lambda _: None)
    with closing(state := controller.state):
        state.append("session", pid=1, length_s=9, probes={"etcd": ["kill-leader-probe"] if has_probes_left else []})
        state.count(state.next_run("lab:5").job, failing("no-leader", system="etcd"))
        state._plan_host_shrink(next(iter(state.totals.groups.values())), "runs/h00001")
        clock.now_s = now_s
        worker = next(worker for worker in controller._session.workers if worker.name == "lab:5")
        assert bool(controller._shrinks.due(worker)) == is_due
