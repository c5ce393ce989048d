"""The timeline of who led when, rule by rule."""

from __future__ import annotations

from copy import deepcopy
from typing import Any

from onethrone.checker.history import Op, OpType
from onethrone.harness.report.fault_index import FaultIndex
from onethrone.harness.results.timeline.leaders import shared_epochs
from onethrone.harness.results.timeline.timeline import Timeline

KILL = {"fault": "f1", "step": "start", "hosts": ["n1"], "effects": [{"down": ["n1"]}]}


def leads(time: int, host: str, epoch: int, **fields: Any) -> Op:
    return Op(time, time, host, "info", "state", {"role": "LEADING", "epoch": epoch, "established": True, **fields})


def kill(time: int, op_type: OpType, **fields: Any) -> Op:
    return Op(time, time, "nemesis", op_type, "kill", KILL | fields)


def leaderships(timeline: Timeline) -> list[tuple[str, int | None, int, int | None]]:
    return [(span.host, span.epoch, span.since, span.until) for span in timeline.leaderships]


def test_a_leadership_is_one_server_in_one_epoch_and_may_overlap_another() -> None:
    timeline = Timeline.of([leads(1, "n1", 1), leads(2, "n1", 1), leads(3, "n2", 2), leads(4, "n1", 2)])
    assert leaderships(timeline) == [("n1", 1, 1, 4), ("n2", 2, 3, None), ("n1", 2, 4, None)]
    assert shared_epochs(timeline.leaderships) == {2}


def test_only_a_verified_fault_takes_a_server_down_and_it_goes_down_once() -> None:
    assert leaderships(Timeline.of([leads(1, "n1", 1), kill(2, "invoke"), kill(3, "ok")])) == [("n1", 1, 1, None)]
    stopped = Op(4, 4, "n1", "info", "stopped")
    timeline = Timeline.of([leads(1, "n1", 1), kill(2, "invoke"), kill(3, "ok", evidence={"n1": {}}), stopped])
    assert leaderships(timeline) == [("n1", 1, 1, 3)]
    assert [(state.role, state.reason) for state in timeline.transitions["n1"][1:]] == [("down", "kill (f1)")]


def test_a_fault_that_is_armed_or_refused_was_never_in_force() -> None:
    armed = kill(1, "ok", step="arm", when={"event": "elected"})
    assert FaultIndex(Timeline.of([armed])).during(0, 9) == []
    assert FaultIndex(Timeline.of([kill(2, "invoke"), kill(3, "fail")])).during(0, 9) == []
    timeline = Timeline.of([armed, kill(2, "invoke"), kill(3, "info"), kill(5, "ok", step="stop"), leads(9, "n1", 1)])
    assert [bool(FaultIndex(timeline).during(time, time)) for time in (1, 2, 5, 6)] == [False, True, True, False]


def test_a_stop_ends_the_leaderships_of_all_groups_and_a_report_only_its_own() -> None:
    looking = Op(4, 4, "n1", "info", "state", {"role": "LOOKING", "group": "b"})
    ops = [*(leads(time, "n1", 1, group=group) for time, group in enumerate("abc")), looking]
    timeline = Timeline.of([*ops, Op(5, 5, "n1", "info", "stopped")], group="b")
    assert {span.group: span.until for span in timeline.leaderships} == {"a": 5, "b": 4, "c": 5}
    assert [state.role for state in timeline.transitions["n1"]] == ["LEADING", "LOOKING", "down"]


def test_a_malformed_op_changes_nothing_and_no_op_is_modified() -> None:
    ops = [leads(1, "n1", 1, evidence={"votes": [1]}), leads(2, "n1", 2, role="KING"), kill(3, "ok", step=7)]
    originals = deepcopy(ops)
    timeline = Timeline.of(ops)
    assert (leaderships(timeline), timeline.faults) == ([("n1", 1, 1, None)], {})
    assert ops == originals


def test_a_window_forgets_what_is_over_and_retains_what_lasts() -> None:
    timeline = Timeline(window_ns=10)
    for op in [leads(0, "n2", 0), kill(0, "invoke"), *(leads(time, "n1", time) for time in range(1, 1000))]:
        timeline.feed(op)
    assert len(timeline.transitions["n1"]) == 11
    assert len(timeline.leaderships) < 15
    assert leaderships(timeline)[0] == ("n2", 0, 0, None)
    assert timeline.state_at("n2", 999) is not None
    assert list(timeline.faults) == ["f1"]
