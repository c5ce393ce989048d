"""The scheduler alone: what is due and what hosts answered in, ops and orders out.  No threads, hosts or clocks."""

from __future__ import annotations

from collections.abc import Mapping

import pytest
from hypothesis import given
from hypothesis import strategies as st

from onethrone.nemesis.faults import FaultSpec
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.schedule_cursor import TimelineEntry
from onethrone.nemesis.scheduler import (
    UNDO_TRIES,
    Arm,
    AwaitTurn,
    ChangeAfter,
    Commands,
    Dispatch,
    HostAnswer,
    NemesisScheduler,
    RecordOp,
    Retry,
    StopAfter,
)
from onethrone.nemesis.targets import ClusterView
from tests.support.generated_schedules import generate

VIEW = ClusterView(servers=("n1", "n2", "n3"), leader="n2")
YES = HostAnswer(True, {"gone": True}, began=5)
NO = HostAnswer(False, {}, "there is no server")
NOBODY_KNOWS = HostAnswer(False, {}, "no answer within 20 s", unknown=True)

KILL = FaultSpec(id="f1", type="kill", at_s=1.0, for_s=2.0, targets="leader")
KILL_TWO = FaultSpec(id="f1", type="kill", at_s=1.0, for_s=2.0, targets="followers")
PERMANENT = FaultSpec(id="f1", type="pause", at_s=1.0, targets="leader")


def scheduler_of(*faults: FaultSpec) -> NemesisScheduler:
    return NemesisScheduler(
        Schedule(
            seed=1, servers=3, duration_s=9.0, warm_up_s=1.0, majority_at_s=5.0, full_recovery_at_s=7.0, faults=faults
        )
    )


def due(scheduler: NemesisScheduler, step: str, fault_id: str, view: ClusterView = VIEW) -> Commands:
    entry = next(d for d in scheduler.timeline() if d.step == step and d.fault and d.fault.id == fault_id)
    return scheduler.on_due(entry, view)


def answered(scheduler: NemesisScheduler, answers: Mapping[str, HostAnswer], fault_id: str = "f1") -> Commands:
    return scheduler.on_answers(fault_id, answers, 2.5)


def summary(commands: Commands) -> list[str]:
    """Each of them in a word or two: `invoke start`, `ok stop`, `send stop`, `retry`."""
    lines = []
    for command in commands:
        if isinstance(command, RecordOp):
            lines.append(f"{command.type} {command.value['step']}")
        else:
            lines.append(f"send {command.step}" if isinstance(command, Dispatch) else "retry")
    return lines


def notes(commands: Commands) -> list[RecordOp]:
    return [command for command in commands if isinstance(command, RecordOp)]


def test_a_fault_is_written_before_it_is_sent() -> None:
    commands = due(scheduler_of(KILL), "start", "f1")
    assert summary(commands) == ["invoke start", "send start"]
    note, send = commands
    assert isinstance(note, RecordOp)
    assert isinstance(send, Dispatch)
    assert note.value["hosts"] == ["n2"]
    assert send.resolved.hosts == ("n2",)


def test_a_fault_that_hits_nobody_fails_and_is_not_sent() -> None:
    held = ClusterView(servers=("n1", "n2"), broken=frozenset(("n1", "n2")))
    scheduler = scheduler_of(KILL)
    commands = due(scheduler, "start", "f1", held)
    assert summary(commands) == ["invoke start", "fail start"]
    assert "no server to target" in str(notes(commands)[1].error)
    assert due(scheduler, "stop", "f1") == []


def test_a_fault_is_in_force_with_the_evidence_of_all_its_hosts() -> None:
    scheduler = scheduler_of(KILL_TWO)
    due(scheduler, "start", "f1")
    [ok] = answered(scheduler, {"n1": YES._replace(began=9), "n3": YES})
    assert isinstance(ok, RecordOp)
    assert ok.type == "ok"
    assert ok.value["evidence"] == {"n1": {"gone": True}, "n3": {"gone": True}}
    assert list(ok.value["began"].items()) == [("n3", 5), ("n1", 9)]
    assert ok.value["in_place_ms"] == 2.5


def test_a_fault_that_no_host_did_is_a_failure_with_nothing_to_undo() -> None:
    scheduler = scheduler_of(KILL_TWO)
    due(scheduler, "start", "f1")
    commands = answered(scheduler, {"n1": NO, "n3": NO})
    assert summary(commands) == ["fail start"]
    assert notes(commands)[0].error == "n1: there is no server; n3: there is no server"
    assert due(scheduler, "stop", "f1") == []


@pytest.mark.parametrize("other", [YES, NOBODY_KNOWS])
def test_a_fault_that_came_into_effect_on_one_of_two_hosts_is_info_and_undone_at_once(other: HostAnswer) -> None:
    scheduler = scheduler_of(KILL_TWO)
    due(scheduler, "start", "f1")
    commands = answered(scheduler, {"n1": NO, "n3": other})
    assert summary(commands) == ["info start", "invoke stop", "send stop"]
    assert summary(answered(scheduler, {"n1": YES, "n3": YES})) == ["ok stop"]
    assert due(scheduler, "stop", "f1") == [], "its own stop has nothing left to do"


def test_the_stop_of_a_fault_whose_halves_are_being_undone_does_not_send_another() -> None:
    scheduler = scheduler_of(KILL_TWO)
    due(scheduler, "start", "f1")
    answered(scheduler, {"n1": NO, "n3": YES})
    assert due(scheduler, "stop", "f1") == []
    assert summary(answered(scheduler, {"n1": YES, "n3": YES})) == ["ok stop"]


def test_a_stop_waits_for_the_answers_to_its_own_start() -> None:
    scheduler = scheduler_of(KILL)
    due(scheduler, "start", "f1")
    assert due(scheduler, "stop", "f1") == []
    assert summary(answered(scheduler, {"n2": YES})) == ["ok start", "invoke stop", "send stop"]


def test_a_stop_that_came_before_the_start_had_failed_is_dropped() -> None:
    scheduler = scheduler_of(KILL)
    due(scheduler, "start", "f1")
    due(scheduler, "stop", "f1")
    assert summary(answered(scheduler, {"n2": NO})) == ["fail start"]
    assert scheduler.undo_all() == []


@pytest.mark.parametrize("refusals", [0, 1, 2])
def test_a_stop_that_does_not_show_is_sent_again_until_it_does(refusals: int) -> None:
    scheduler = scheduler_of(KILL)
    due(scheduler, "start", "f1")
    answered(scheduler, {"n2": YES})
    assert summary(due(scheduler, "stop", "f1")) == ["invoke stop", "send stop"]
    for _ in range(refusals):
        commands = answered(scheduler, {"n2": NO})
        assert summary(commands) == ["info stop", "retry"]
        assert notes(commands)[0].value["evidence"] == {}
        assert summary(scheduler.on_timer("f1")) == ["invoke stop", "send stop"]
    assert summary(answered(scheduler, {"n2": YES})) == ["ok stop"]


def test_a_stop_that_never_shows_is_given_up() -> None:
    scheduler = scheduler_of(KILL)
    due(scheduler, "start", "f1")
    answered(scheduler, {"n2": YES})
    commands = due(scheduler, "stop", "f1")
    for _ in range(UNDO_TRIES - 1):
        assert summary(answered(scheduler, {"n2": NO})) == ["info stop", "retry"]
        commands = scheduler.on_timer("f1")
    assert summary(commands) == ["invoke stop", "send stop"]
    assert summary(answered(scheduler, {"n2": NO})) == ["info stop"]
    assert scheduler.undo_all() == []


def test_what_a_permanent_fault_holds_is_broken_from_its_start_to_the_end_of_its_stop() -> None:
    scheduler = scheduler_of(PERMANENT)
    assert scheduler.broken == []
    due(scheduler, "start", "f1")
    assert scheduler.broken == ["n2"]
    answered(scheduler, {"n2": YES})
    due(scheduler, "stop", "f1")
    assert scheduler.broken == ["n2"], "until the host has answered"
    answered(scheduler, {"n2": YES})
    assert scheduler.broken == []


def test_a_leader_that_has_lost_its_clients_for_good_can_still_be_hit() -> None:
    scheduler = scheduler_of(FaultSpec(id="f1", type="isolate-clients", at_s=1.0, targets="leader"))
    due(scheduler, "start", "f1")
    assert scheduler.broken == []


def test_a_passing_fault_breaks_nobody() -> None:
    scheduler = scheduler_of(KILL)
    due(scheduler, "start", "f1")
    assert scheduler.broken == []


def test_a_permanent_fault_that_failed_holds_its_servers_until_its_stop() -> None:
    scheduler = scheduler_of(PERMANENT)
    due(scheduler, "start", "f1")
    answered(scheduler, {"n2": NO})
    assert scheduler.broken == ["n2"]
    assert due(scheduler, "stop", "f1") == []
    assert scheduler.broken == []


def test_at_the_end_everything_in_force_is_undone_once() -> None:
    second = FaultSpec(id="f2", type="pause", at_s=1.0, for_s=2.0, targets="follower")
    scheduler = scheduler_of(KILL, second)
    due(scheduler, "start", "f1")
    answered(scheduler, {"n2": YES})
    [_, send] = due(scheduler, "start", "f2")
    assert isinstance(send, Dispatch)
    assert summary(scheduler.undo_all()) == ["invoke stop", "send stop"]
    assert scheduler.undo_all() == [], "f1 is being stopped, and f2 is not yet in force"
    then = answered(scheduler, dict.fromkeys(send.resolved.hosts, YES), "f2")
    assert summary(then) == ["ok start", "invoke stop", "send stop"]


def test_a_phase_is_an_op_of_the_controller() -> None:
    assert scheduler_of().on_due(TimelineEntry(0.0, "phase", phase="calm"), VIEW) == [
        RecordOp("controller", "info", "phase", {"phase": "calm"})
    ]


def test_at_one_instant_first_come_the_stops_then_the_phase_then_the_starts() -> None:
    ends = FaultSpec(id="f1", type="kill", at_s=0.5, for_s=0.5, targets="leader")
    begins = FaultSpec(id="f2", type="kill", at_s=1.0, for_s=1.0, targets="leader")
    at_one = [due for due in scheduler_of(begins, ends).timeline() if due.at_s == 1.0]
    assert [due.step for due in at_one] == ["stop", "phase", "start"]
    assert [due.fault and due.fault.id for due in at_one] == ["f1", None, "f2"]


ANSWERS = st.sampled_from([YES, YES, YES, NO, NOBODY_KNOWS])


@pytest.mark.slow
@given(st.data(), st.integers(0, 1000))
def test_whatever_hosts_answer_and_whenever_each_invoke_has_one_end_and_nothing_is_left(
    data: st.DataObject, seed: int
) -> None:
    """The orders under way are answered in any order between what is due, and the schedule may break off anywhere."""
    schedule = generate(seed, 3, 30.0, events=("elected",))
    scheduler = NemesisScheduler(schedule)
    under_way: list[Dispatch | Arm | Retry | StopAfter | ChangeAfter] = []
    open_: dict[str, RecordOp] = {}
    happened: set[str] = set()
    undone: set[str] = set()

    def take(commands: Commands) -> None:
        for command in commands:
            assert not isinstance(command, AwaitTurn)
            if not isinstance(command, RecordOp):
                if isinstance(command, Dispatch):
                    assert command.resolved.fault.id in open_, "it is sent, and is not in the history"
                if isinstance(command, Arm):
                    assert command.fault.id in open_, "it is armed, and is not in the history"
                under_way.append(command)
            elif command.process == "nemesis":
                fault_id = command.value["fault"]
                if command.type == "invoke":
                    assert fault_id not in open_
                    open_[fault_id] = command
                    if command.value["step"] == "stop":
                        undone.add(fault_id)
                else:
                    assert open_.pop(fault_id).value["step"] == command.value["step"]
                    if command.value["step"] == "start" and command.type != "fail":
                        happened.add(fault_id)

    def answer_one() -> None:
        number: int = data.draw(st.integers(0, len(under_way) - 1))
        command = under_way.pop(number)
        fault_id = command.fault.id if isinstance(command, Arm) else command.resolved.fault.id
        if isinstance(command, Retry | StopAfter):
            take(scheduler.on_timer(fault_id))
        elif isinstance(command, Arm):
            take(scheduler.on_trigger(fault_id, {host: data.draw(ANSWERS) for host in command.hosts}, VIEW))
        else:
            take(scheduler.on_answers(fault_id, {host: data.draw(ANSWERS) for host in command.resolved.hosts}, 1.0))

    timeline = scheduler.timeline()
    for entry in timeline[: data.draw(st.integers(0, len(timeline)))]:
        take(
            scheduler.on_due(
                entry, ClusterView(servers=("n1", "n2", "n3"), leader="n1", broken=frozenset(scheduler.broken))
            )
        )
        for _ in range(data.draw(st.integers(0, len(under_way)))):
            answer_one()
    take(scheduler.undo_all())
    while under_way:
        answer_one()
    assert not open_
    assert undone == happened
    assert scheduler.undo_all() == []
