"""Blocking a single port and isolating clients in the simulator: each affects what it says, and no more."""

from __future__ import annotations

import msgspec
import pytest

from onethrone.harness import UsageError
from onethrone.harness.reproduce.shrink import case_file, passes
from onethrone.harness.simulator.simulated_run import SimulatedRun
from onethrone.nemesis.faults import FaultSpec
from tests.support.paths import TESTS

CASE = case_file.load(TESTS / "bugs" / "log-not-synced.json")


def simulated(fault_type: str, targets: str, shape: str = "", **params: object) -> SimulatedRun:
    faults = (FaultSpec("f1", fault_type, 2.0, 8.0, targets, shape, dict(params)),)
    schedule = msgspec.structs.replace(
        CASE.schedule, faults=faults, majority_at_s=12, full_recovery_at_s=13, duration_s=25
    )
    return msgspec.structs.replace(CASE, bug="", seed=1, schedule=schedule).run()


def during_the_fault(run: SimulatedRun, f: str, type: str) -> int:
    """The number of such ops."""
    start, stop = [op.time for op in run.ops if op.process == "nemesis"][1:3]
    return sum(start < op.time < stop for op in run.ops if (op.f, op.type) == (f, type))


@pytest.mark.parametrize(("port", "deposes"), [(2888, True), (3888, False), (9999, False)])
def test_only_the_port_of_the_followers_deposes_a_leader(port: int, deposes: bool) -> None:
    run = simulated("partition", "leader", "deaf", port=port)
    assert [reason.code for reason in run.verdict.inconclusive] == (
        [] if deposes else ["no-fault"]
    )  # it affected no packet
    assert run.valid is not False
    assert bool(during_the_fault(run, "state", "info")) is deposes


def test_isolating_clients_stops_the_writes_and_leaves_the_election_alone() -> None:
    run = simulated("isolate-clients", "all")
    assert run.valid is True
    assert during_the_fault(run, "create", "ok") == during_the_fault(run, "state", "info") == 0
    assert during_the_fault(simulated("isolate-clients", "follower"), "create", "ok")


def test_a_burst_writes_and_counts_as_no_fault() -> None:
    run = simulated("load", "leader", writers=2, writes=40)
    stop = [op for op in run.ops if op.process == "nemesis"][-1]
    assert list(stop.value["evidence"].values()) == [{"sent": 40, "acknowledged": 40}]
    assert (run.valid, [reason.code for reason in run.verdict.inconclusive]) == ("unknown", ["no-fault"])


def test_what_has_no_model_is_refused() -> None:
    with pytest.raises(UsageError, match="f1: loss on a single port cannot be simulated"):
        simulated("loss", "leader", "deaf", port=2888, percent=50)
    with pytest.raises(UsageError, match="f1: upgrade cannot be simulated"):
        simulated("upgrade", "leader", version="2")


def test_the_shrinker_drops_a_port_and_never_rounds_it() -> None:
    fault = FaultSpec("f1", "partition", 2.0, 8.0, "leader", "deaf", {"port": 2888})
    steps = passes.params(msgspec.structs.replace(CASE.schedule, faults=(fault,)), "f1", "port")
    assert [description for _, description in steps] == ["removed port from f1"]
