"""The kinds that change the members: what a schedule may say, whom they hit, and how they take turns."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from onethrone.harness import UsageError
from onethrone.harness.plan.written_schedule import complete
from onethrone.nemesis.faults import FaultSpec, When, resolve
from onethrone.nemesis.membership_validation import impossible
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.schedule_cursor import START, TimelineEntry
from onethrone.nemesis.scheduler import Arm, AwaitTurn, Commands, Dispatch, HostAnswer, NemesisScheduler, RecordOp
from onethrone.nemesis.targets import ClusterView

VIEW = ClusterView(("n1", "n2", "n3"), leader="n2", spares=("n4", "n5"))
ADD, REMOVE, REPLACE = ({"type": f"{verb}-member"} for verb in ("add", "remove", "replace"))
DONE = HostAnswer(True, {})


@pytest.mark.parametrize(
    ("fault", "error"),
    [
        (ADD | {"targets": "leader"}, "leader is already a member"),
        (REMOVE | {"targets": "followers"}, "takes a single server"),
        (REPLACE | {"targets": "n1, n2"}, "takes a single server"),
        (REMOVE | {"targets": "spare"}, "a spare server is not a member"),
        (REMOVE | {"removed": "returns"}, "needs a duration"),
        (REPLACE | {"onto": "same", "removed": "running"}, "the old server must be stopped"),
    ],
)
def test_a_change_that_makes_no_sense_is_refused(fault: dict[str, Any], error: str) -> None:
    with pytest.raises(UsageError, match=error):
        complete([fault], servers=3, seed=0)


@pytest.mark.parametrize(
    ("faults", "servers", "spares"),
    [
        ([ADD, REPLACE, REMOVE], 3, 2),
        ([REPLACE | {"onto": "same"}], 3, 0),
        ([ADD, REMOVE, ADD | {"targets": "@f2"}], 3, 1),
        ([ADD, {"type": "kill", "targets": "n4"}], 3, 1),
        ([ADD, {"type": "kill", "targets": "n6"}], 5, 1),
        ([ADD | {"targets": "n5"}], 3, 2),
        ([REPLACE, {"type": "kill", "targets": "@f1.2"}], 3, 1),
    ],
)
def test_a_schedule_counts_its_members_and_its_spares(faults: list[Any], servers: int, spares: int) -> None:
    schedule = complete(faults, servers=0, seed=0)
    assert (schedule.servers, schedule.spares) == (servers, spares)


@pytest.mark.parametrize(
    ("length", "changes", "refused"),
    [
        ({}, [REPLACE | {"targets": "@f1", "onto": "same"}], ["f2"]),
        ({}, [REMOVE | {"targets": "@f1"}, ADD | {"targets": "removed"}], ["f3"]),
        ({}, [REPLACE | {"targets": "@f1"}, REPLACE | {"onto": "same"}], []),
        ({"for": 9}, [REPLACE | {"targets": "@f1", "onto": "same"}], []),
    ],
)
def test_no_server_joins_on_a_host_that_stays_down(length: Any, changes: list[Any], refused: list[str]) -> None:
    schedule = complete([{"type": "kill", "targets": "leader", **length}, *changes], servers=3, seed=0)
    assert list(impossible(schedule.faults, 3)) == refused


def test_a_fault_after_a_change_waits_for_convergence() -> None:
    schedule = complete([ADD, {"type": "kill", "targets": "leader", "after": "f1"}], servers=3, seed=0)
    assert schedule.faults[1].after == "converged"


def test_a_reference_to_a_replacement_means_the_server_that_fits() -> None:
    assert resolve(FaultSpec("f1", "replace-member", 1.0, None, "leader"), VIEW, 0).targets == ("n2", "n4")
    later = ClusterView(("n1", "n3", "n4"), removed=("n2",), aimed={"f1": ("n2", "n4")})
    hosts = [
        resolve(FaultSpec("f2", fault_type, 2.0, None, "@f1"), later, 0).hosts
        for fault_type in ("remove-member", "add-member")
    ]
    assert hosts == [("n4",), ("n2",)]


def start(scheduler: NemesisScheduler, fault: FaultSpec) -> Commands:
    return scheduler.on_due(TimelineEntry(fault.at_s, START, fault=fault), VIEW)


def test_a_change_waits_for_its_turn_and_chooses_its_server_then() -> None:
    scheduler = NemesisScheduler(Schedule.fault_phase_only(servers=3))
    start(scheduler, FaultSpec("f1", "add-member", 1.0, None, "spare"))
    [turn] = start(scheduler, FaultSpec("f2", "remove-member", 1.0, None, "leader"))
    assert isinstance(turn, AwaitTurn)
    assert isinstance(start(scheduler, FaultSpec("f3", "kill", 1.0, 1.0, "n1"))[-1], Dispatch)
    assert scheduler.is_waiting("f2")

    ops = [op for op in scheduler.on_answers("f1", {"n4": DONE}, 1.0) if isinstance(op, RecordOp)]
    assert [(op.type, op.value["step"]) for op in ops] == [("ok", "start"), ("invoke", "stop")]
    assert not scheduler.is_waiting("f2")
    dispatch = scheduler.on_turn(turn, replace(VIEW, leader="n3"))[-1]
    assert isinstance(dispatch, Dispatch)
    assert (dispatch.resolved.hosts, scheduler.broken, scheduler.changes_members) == (("n3",), [], True)

    scheduler.on_answers("f2", {"n3": HostAnswer(False, {}, "refused")}, 1.0)
    assert not scheduler.changes_members


@pytest.mark.parametrize("seed", range(4))
def test_removals_overlap_and_choose_different_servers(seed: int) -> None:
    scheduler = NemesisScheduler(Schedule.fault_phase_only(servers=3, seed=seed))
    sent = [start(scheduler, FaultSpec(name, "remove-member", 1.0, None, "follower"))[-1] for name in ("f1", "f2")]
    assert {one.resolved.hosts for one in sent if isinstance(one, Dispatch)} == {("n1",), ("n3",)}
    start(scheduler, FaultSpec("f3", "remove-member", 1.0, 1.0, "leader", params={"removed": "returns"}))
    start(scheduler, FaultSpec("f4", "remove-member", 1.0, None, "leader"))
    assert (scheduler.is_waiting("f3"), scheduler.is_waiting("f4"), scheduler.only_changes_members) == (True,) * 3
    start(scheduler, FaultSpec("f5", "kill", 1.0, 1.0, "leader"))
    assert not scheduler.only_changes_members


def test_via_becomes_a_host_and_never_falls_back() -> None:
    change = FaultSpec("f2", "add-member", 1.0, None, "spare", params={"via": "@f1"})
    assert resolve(change, replace(VIEW, aimed={"f1": ("n3",)}), 0).value(START)["via"] == "n3"
    assert not resolve(change, VIEW, 0).hosts


def test_a_change_that_hits_nobody_gives_up_its_turn() -> None:
    scheduler = NemesisScheduler(Schedule.fault_phase_only(servers=3))
    start(scheduler, FaultSpec("f1", "add-member", 1.0, None, "removed"))
    assert not scheduler.changes_members


def test_no_host_begins_a_change_by_itself_at_an_event() -> None:
    scheduler = NemesisScheduler(Schedule.fault_phase_only(servers=3))
    arm = start(scheduler, FaultSpec("f1", "remove-member", 1.0, None, "reporter", when=When("elected")))[-1]
    assert isinstance(arm, Arm)
    assert not any(arm.hosts.values())
    dispatch = scheduler.on_trigger("f1", {"n1": DONE}, VIEW)[-1]
    assert isinstance(dispatch, Dispatch)
    assert dispatch.resolved.hosts == ("n1",)
