"""Faults that wait for an event: what the scheduler makes of them, and how an injector finds the event in a file."""

from __future__ import annotations

import heapq
import itertools
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import pytest

from onethrone.nemesis.faults import FaultError, FaultSpec, When, check
from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.triggers import Triggers
from onethrone.nemesis.schedule import Schedule, ScheduleError, parse
from onethrone.nemesis.scheduler import Arm, Commands, Dispatch, HostAnswer, NemesisScheduler, RecordOp, StopAfter
from onethrone.nemesis.targets import ClusterView

VIEW = ClusterView(servers=("n1", "n2", "n3"), leader="n2")
ELECTED = When("elected", within_s=2.0)
KILL = FaultSpec("f1", "kill", 1.0, 1.5, "reporter", when=ELECTED)
PARTITION = FaultSpec("f1", "partition", 1.0, 1.5, "reporter", "isolate", when=ELECTED)
KILL_LEADER = FaultSpec("f1", "kill", 1.0, 1.5, "leader", when=ELECTED)

BEGAN = HostAnswer(True, {"gone": True}, began=70_000_000, done=74_000_000, due=69_000_000)
MISSED = HostAnswer(False, {}, "the event did not occur within 2 s")
NOBODY_KNOWS = HostAnswer(False, {}, "no answer", unknown=True, began=50_000_000)


def armed(fault: FaultSpec) -> tuple[NemesisScheduler, Arm]:
    scheduler = NemesisScheduler(
        Schedule(
            seed=1, servers=3, duration_s=9.0, warm_up_s=1.0, majority_at_s=5.0, full_recovery_at_s=7.0, faults=(fault,)
        )
    )
    start = next(due for due in scheduler.timeline() if due.step == "start")
    invoke, arm = scheduler.on_due(start, VIEW)
    assert isinstance(invoke, RecordOp)
    assert isinstance(arm, Arm)
    assert (invoke.type, invoke.value["step"], invoke.value["effects"]) == ("invoke", "arm", [])
    return scheduler, arm


def reported(scheduler: NemesisScheduler, **answers: HostAnswer) -> Commands:
    return scheduler.on_trigger("f1", answers, VIEW)


def notes(commands: Commands) -> list[str]:
    return [f"{what.type} {what.value['step']}" for what in commands if isinstance(what, RecordOp)]


# ---- the scheduler ---------------------------------------------------------------------------------------------------


def test_each_host_is_armed_with_the_fault_of_its_own_server() -> None:
    _, arm = armed(KILL)
    assert {host: fault and fault.hosts for host, fault in arm.hosts.items()} == {
        "n1": ("n1",), "n2": ("n2",), "n3": ("n3",)
    }  # fmt: skip


def test_a_fault_that_began_by_itself_is_possible_from_when_its_host_began_and_lasts_as_long_as_it_should() -> None:
    scheduler, _ = armed(KILL)
    commands = reported(scheduler, n1=MISSED, n2=MISSED, n3=BEGAN)
    assert notes(commands) == ["ok arm", "invoke start", "ok start"]
    _, invoke, ok, last = commands
    assert isinstance(invoke, RecordOp)
    assert invoke.at == BEGAN.began
    assert invoke.value["effects"] == [{"down": ["n3"]}]
    assert isinstance(ok, RecordOp)
    assert (ok.value["late_ms"], ok.value["trigger"]) == (5.0, {"server": "n3", "event": "elected"})
    assert isinstance(last, StopAfter)
    assert last.for_s == 1.5
    assert notes(scheduler.on_timer("f1")) == ["invoke stop"]
    assert scheduler.on_timer("f1") == [], "it is being stopped"


def test_a_fault_whose_event_did_not_come_is_a_failure_with_the_reason_and_nothing_to_undo() -> None:
    scheduler, _ = armed(KILL)
    [fail] = reported(scheduler, n1=MISSED, n2=MISSED, n3=MISSED)
    assert isinstance(fail, RecordOp)
    assert (fail.type, fail.value["step"]) == ("fail", "arm")
    assert "the event did not occur within 2 s" in str(fail.error)
    assert scheduler.undo_all() == []


def test_a_host_that_does_not_answer_may_have_begun_since_it_was_armed() -> None:
    scheduler, _ = armed(KILL)
    commands = reported(scheduler, n1=MISSED, n2=NOBODY_KNOWS, n3=MISSED)
    assert notes(commands) == ["info arm", "invoke start", "info start", "invoke stop"]
    assert isinstance(commands[1], RecordOp)
    assert commands[1].at == NOBODY_KNOWS.began
    assert commands[1].value["effects"] == [{"down": ["n2"]}]


def test_links_on_other_hosts_follow_once_the_reporter_has_blocked_its_own() -> None:
    scheduler, _ = armed(PARTITION)
    commands = reported(scheduler, n1=MISSED, n2=MISSED, n3=BEGAN)
    assert notes(commands) == ["ok arm", "invoke start"]
    send = commands[-1]
    assert isinstance(send, Dispatch)
    assert (send.resolved.grudge, list(send.done)) == ({"n1": ["n3"], "n2": ["n3"], "n3": ["n1", "n2"]}, ["n3"])
    ok, _ = scheduler.on_answers("f1", {"n1": BEGAN._replace(done=80_000_000), "n2": BEGAN}, 2.0)
    assert isinstance(ok, RecordOp)
    assert (ok.type, ok.value["late_ms"], sorted(ok.value["evidence"])) == ("ok", 11.0, ["n1", "n2", "n3"])


def test_two_servers_that_report_it_at_once_are_both_killed_but_not_both_isolated() -> None:
    scheduler, _ = armed(KILL)
    ok = reported(scheduler, n1=BEGAN, n2=BEGAN, n3=MISSED)[2]
    assert isinstance(ok, RecordOp)
    assert (ok.type, ok.value["effects"]) == ("ok", [{"down": ["n1", "n2"]}])
    scheduler, _ = armed(PARTITION)
    commands = reported(scheduler, n1=BEGAN, n2=BEGAN, n3=MISSED)
    assert notes(commands) == ["ok arm", "invoke start", "info start", "invoke stop"]
    assert isinstance(commands[1], RecordOp)
    assert commands[1].value["grudge"] == {"n1": ["n2", "n3"], "n2": ["n1", "n3"], "n3": ["n1", "n2"]}


def test_a_fault_of_another_server_starts_when_the_controller_learns_of_the_event() -> None:
    scheduler, arm = armed(KILL_LEADER)
    assert set(arm.hosts.values()) == {None}
    commands = reported(scheduler, n1=MISSED, n2=MISSED, n3=BEGAN)
    assert notes(commands) == ["ok arm", "invoke start"]
    send = commands[-1]
    assert isinstance(send, Dispatch)
    assert send.resolved.hosts == ("n2",)


def test_a_fault_that_begins_when_its_time_is_over_is_undone_at_once() -> None:
    scheduler, _ = armed(KILL)
    assert scheduler.undo_all() == []
    assert notes(reported(scheduler, n1=BEGAN, n2=MISSED, n3=MISSED))[-2:] == ["ok start", "invoke stop"]


# ---- as data ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("when", "field"),
    [
        ({"event": ""}, "when.event"),
        ({"event": "elected", "server": "boss"}, "when.server"),
        ({"event": "elected", "server": "reporter"}, "when.server"),
        ({"event": "elected", "nth": 0}, "when.nth"),
        ({"event": "elected", "after_ms": -1}, "when.after_ms"),
        ({"event": "elected", "within_s": 61}, "when.within_s"),
    ],
)
def test_a_trigger_that_makes_no_sense_is_refused_with_its_field(when: dict[str, Any], field: str) -> None:
    with pytest.raises(FaultError) as error:
        check(FaultSpec("f1", "kill", 1.0, 1.0, "reporter", when=When(**when)))
    assert error.value.field == field


def test_there_is_no_reporter_without_an_event() -> None:
    with pytest.raises(FaultError, match="waits for an event"):
        check(FaultSpec("f1", "kill", 1.0, 1.0, "reporter"))


def test_a_schedule_with_a_trigger_is_read_as_it_was_written_and_one_without_has_no_word_of_it() -> None:
    schedule = Schedule(
        seed=1, servers=3, duration_s=9.0, warm_up_s=1.0, majority_at_s=5.0, full_recovery_at_s=7.0, faults=(KILL,)
    )
    assert parse(schedule.to_json()) == schedule
    assert (
        "when"
        not in Schedule(
            seed=1,
            servers=3,
            duration_s=9.0,
            warm_up_s=1.0,
            majority_at_s=5.0,
            full_recovery_at_s=7.0,
            faults=(FaultSpec("f1", "kill", 1.0, 1.0, "leader"),),
        ).to_json()
    )


def test_a_trigger_that_could_begin_too_late_to_be_over_is_refused() -> None:
    text = Schedule(
        seed=1, servers=3, duration_s=9.0, warm_up_s=1.0, majority_at_s=4.0, full_recovery_at_s=7.0, faults=(KILL,)
    ).to_json()
    with pytest.raises(ScheduleError, match=r"lasts until 4\.5 s, but must end by majority_at_s"):
        parse(text)


# ---- the injector's part ---------------------------------------------------------------------------------------------


class Timers:
    """Calls what is due when it is asked to, as the daemon's loop does."""

    def __init__(self) -> None:
        self._due: list[tuple[float, int, Callable[[], None]]] = []
        self._numbers = itertools.count()

    def later(self, delay_s: float, call: Callable[[], None]) -> None:
        heapq.heappush(self._due, (delay_s, next(self._numbers), call))

    def pass_by(self) -> None:
        while self._due:
            heapq.heappop(self._due)[2]()


@pytest.fixture
def timers() -> Timers:
    return Timers()


@pytest.fixture
def events(tmp_path: Path) -> Path:
    path = tmp_path / "events.log"
    path.write_text("a serves\n")
    return path


def arm(triggers: Triggers, path: Path, outcomes: list[str], fault_id: str = "f1", **when: Any) -> None:
    request_when: Mapping[str, Any] = {
        "path": str(path),
        "lines": [["serves"]],
        "nth": 1,
        "after_ms": 0,
        "within_s": 5,
        **when,
    }
    triggers.arm(fault_id, request_when, lambda due: outcomes.append("begun"), outcomes.append)


def write(path: Path, text: str) -> None:
    with path.open("a") as file:
        file.write(text)


def test_a_new_line_begins_the_fault_and_an_old_one_does_not(timers: Timers, events: Path) -> None:
    triggers, outcomes = Triggers(timers.later), list[str]()
    arm(triggers, events, outcomes)
    triggers.poll()
    write(events, "b looks\nb ser")
    triggers.poll()
    assert outcomes == []
    assert triggers.faults == ["f1"]
    write(events, "ves\n")
    triggers.poll()
    assert outcomes == ["begun"]
    timers.pass_by()
    assert outcomes == ["begun"], "its window ends later, and that is nothing to it"


def test_the_kernel_says_at_once_that_the_file_has_changed(timers: Timers, events: Path) -> None:
    triggers, outcomes = Triggers(timers.later), list[str]()
    arm(triggers, events, outcomes)
    write(events, "b serves\n")
    triggers.changed()
    assert outcomes == ["begun"]


def test_an_event_may_be_several_lines_and_have_to_come_several_times(timers: Timers, events: Path) -> None:
    triggers, outcomes = Triggers(timers.later), list[str]()
    arm(triggers, events, outcomes, lines=[["heard", "epoch"], ["serves"]], nth=2)
    for line in ("serves", "heard epoch 1", "heard epoch 1", "serves", "serves", "heard of epoch 2"):
        write(events, line + "\n")
        triggers.poll()
        assert outcomes == []
    write(events, "serves\n")
    triggers.poll()
    assert outcomes == ["begun"]


def test_a_fault_begins_so_long_after_its_event_and_not_if_it_is_disarmed_before(timers: Timers, events: Path) -> None:
    triggers, outcomes = Triggers(timers.later), list[str]()
    arm(triggers, events, outcomes, "f1", after_ms=5000)
    arm(triggers, events, outcomes, "f2", after_ms=5000)
    write(events, "b serves\n")
    triggers.poll()
    assert outcomes == []
    assert triggers.disarm("f2", "disarmed")
    timers.pass_by()
    assert outcomes == ["disarmed", "begun"]
    assert not triggers.disarm("f1", "too late")


def test_an_event_that_does_not_come_in_time_is_missed_and_one_that_just_came_is_not(
    timers: Timers, events: Path
) -> None:
    triggers, outcomes = Triggers(timers.later), list[str]()
    arm(triggers, events, outcomes)
    timers.pass_by()
    assert outcomes == ["the event did not occur within 5 s"]
    arm(triggers, events, outcomes)
    write(events, "b serves\n")
    timers.pass_by()
    assert outcomes[1:] == ["begun"]


def test_the_time_of_the_event_is_when_it_was_written(timers: Timers, events: Path) -> None:
    due: list[int] = []
    triggers = Triggers(timers.later)
    when = {"path": str(events), "lines": [["serves"]], "nth": 1, "after_ms": 0, "within_s": 5}
    triggers.arm("f1", when, due.append, pytest.fail)
    before = time.monotonic_ns()
    write(events, "b serves\n")
    after = time.monotonic_ns()
    time.sleep(0.05)
    triggers.poll()
    assert before - 10_000_000 <= due[0] <= after + 1_000_000, "within a tick of the kernel"


@pytest.mark.parametrize(
    "when",
    [None, {}, {"path": "x"}, {"path": "x", "lines": []}, {"path": "x", "lines": [[]]}, {"path": "x", "lines": [[""]]},
     {"path": "x", "lines": [["a"]], "nth": 0}, {"path": "x", "lines": [["a"]], "within_s": "5"}],
)  # fmt: skip
def test_a_request_to_wait_that_makes_no_sense_is_refused(timers: Timers, when: object) -> None:
    with pytest.raises(Refused, match="when"):
        Triggers(timers.later).arm("f1", when, lambda due: None, lambda why: None)
