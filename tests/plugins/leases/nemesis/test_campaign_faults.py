"""A campaign steps the wall clocks of candidates, and loses the lock service's replies to them."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from onethrone.harness.campaign.journal import Job
from onethrone.harness.campaign.planning import job_plan
from onethrone.harness.campaign.planning.plan import from_document
from onethrone.nemesis.faults import FaultSpec, check, resolve
from onethrone.nemesis.generator import scenario_named
from onethrone.nemesis.script import Context, ScenarioScript
from onethrone.plugins.leases.nemesis.generation import lease_context
from onethrone.plugins.leases.nemesis.lease_roles import LeaseRoles, usual_candidate_faults, usual_store_faults
from onethrone.plugins.leases.nemesis.view import CandidateView
from tests.support.paths import ROOT


def context(*, in_campaign: bool = True) -> Context:
    on_candidates = usual_candidate_faults(["applications"], in_campaign)
    return lease_context(LeaseRoles(1, 3, usual_store_faults(), on_candidates), 4.0)


def faults_of(scenario: str, seed: int = 1) -> list[FaultSpec]:
    faults = scenario_named(scenario).generate(ScenarioScript(random.Random(seed), context()))
    for fault in faults:
        check(fault)
    return faults


def end_s(fault: FaultSpec) -> float:
    return fault.at_s + (fault.for_s or 0)


@pytest.mark.slow
def test_a_default_campaign_has_these_faults_on_the_holder_and_on_a_waiter() -> None:
    target = {"system": str(ROOT / "examples/leases/etcdctl.toml")}
    plan = from_document({"targets": [target]}, Path("plan.toml"))
    job = Job("any", "hosts", plan.hosts.ensembles[0], plan.targets[0].name, plan.targets[0].servers[0], "all")
    probes = job_plan.possible_probes(plan, job).weights
    assert {f"{name}-{role}-probe" for name in ("clock", "lose-replies") for role in ("leader", "follower")} <= {
        *probes
    }
    assert "lose-replies-coordinators-probe" not in probes
    assert {"holder-clock-back", "waiters-lose-replies"} <= job_plan.possible_scenarios(plan, job).keys()


def test_a_single_run_loses_replies_but_steps_no_clock() -> None:
    assert not scenario_named("waiters-lose-replies").why_not(context(in_campaign=False))
    assert scenario_named("holder-clock-back").why_not(context(in_campaign=False))


def test_the_clock_of_a_candidate_steps_both_ways_and_that_of_the_lock_service_never_back() -> None:
    def offsets_ms(role: str) -> list[float]:
        return [faults_of(f"clock-{role}-probe", seed)[0].params.get("offset_ms", 0) for seed in range(12)]

    assert min(offsets_ms("leader")) < 0 < max(offsets_ms("leader"))
    assert min(offsets_ms("coordinators")) >= 0


def test_the_holder_cannot_renew_after_its_clock_has_stepped_back() -> None:
    isolation, step = faults_of("holder-clock-back")
    assert (isolation.type, step.targets, step.params["offset_ms"]) == ("partition", f"@{isolation.id}", -12_000)
    assert isolation.at_s < step.at_s < end_s(isolation) <= end_s(step)


@pytest.mark.parametrize("scenario", ["waiters-lose-replies", "lose-replies-follower-probe"])
def test_a_waiter_starts_while_its_first_replies_are_being_lost(scenario: str) -> None:
    kill, losses = sorted(faults_of(scenario)[:2], key=lambda fault: fault.type)
    assert (kill.type, losses.type) == ("kill", "lose-replies")
    assert losses.at_s < end_s(kill) < end_s(losses) - 4.0
    assert losses.params["first_gap"] <= 3


def test_only_the_lock_service_loses_replies() -> None:
    view = CandidateView(("n1", "n2", "n3"), candidates=("n2", "n3"), working=("n2",), waiting=("n3",))
    fault = resolve(FaultSpec("f1", "lose-replies", 1.0, 1.0, "waiting", params={"first_gap": 2}), view, seed=1)
    requests = fault.requests({"n3": ["10.0.0.3"]})
    assert {host: request["links"] for host, request in requests.items()} == {"n1": {"10.0.0.3": {"lose_replies": 2}}}
