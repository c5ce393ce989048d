"""An error in a report's timestamp never fails a run, as long as the report states that error.

The referee cannot show that: it reads the same page as the checkers.  The simulator can, since it knows the true times.
The histories below test each rule about such errors, on both sides of its boundary.
"""

from __future__ import annotations

import copy
from collections.abc import Iterable
from pathlib import Path
from random import Random
from typing import Any

import pytest

from onethrone.checker.history import Op
from onethrone.checker.loading import load
from onethrone.checker.verdict import Verdict, check_table
from onethrone.harness.simulator.run import simulate
from tests.checker.clock_errors import NANOSECOND_S, SECOND, assert_spans, nemesis, report, split
from tests.checker.comparison import verdict_labels
from tests.checker.history_builder import HistoryBuilder, partition


def at_its_deadlines(seed: int) -> list[Op]:
    """A simulated run without its clients, with deadlines that its servers meet by a millisecond."""
    run = simulate(seed)
    stats = {result.name: result.stats for result in run.verdict.results}
    run.ops[0].value["bounds"] = {
        "convergence_s": stats["convergence"]["longest_without_leader_s"] + 0.001,
        "stepping_down_s": stats["stepping-down"]["longest_s"] + 0.001,
    }
    return [op for op in run.ops if not isinstance(op.process, int)]


def blurred(ops: Iterable[Op], random: Random) -> list[Op]:
    """The same ops; the times of some hosts, or of some of their reports, are wrong within their stated error."""
    copies = [copy.copy(op) for op in ops]
    for host in copies[0].value["ensemble"]:
        error, share = random.choice([0, SECOND // 100, SECOND // 4, SECOND]), random.choice([0.2, 1])
        offsets = random.choice([[error], [-error], range(-error, error + 1)])
        for op in copies:
            if op.process == host and random.random() < share:
                op.time, op.time_error = op.time + random.choice(offsets), error
    return copies


def verdict_on(ops: list[Op]) -> Verdict:
    return check_table(load(ops), Path("none"))


@pytest.mark.parametrize("seed", [0, 19, 52])
@pytest.mark.slow
def test_servers_that_only_just_meet_their_deadlines_are_not_blamed_whatever_the_errors(seed: int) -> None:
    ops = at_its_deadlines(seed)
    for trial in range(4):
        assert not verdict_on(blurred(ops, Random(30 * seed + trial))).violations, trial


@pytest.mark.parametrize(
    ("arrives_at", "error_s", "faults", "is_reported"),
    [(12, 1, ["f1"], False), (12, 1, None, False), (12, 1, ["f0"], True), (12, 1 - NANOSECOND_S, None, True),
     (8.5, 1, None, True)],
)  # fmt: skip
def test_a_heal_that_is_sorted_before_its_fault_may_still_have_ended_it(
    arrives_at: float, error_s: float, faults: list[str] | None, is_reported: bool, tmp_path: Path
) -> None:
    builder = split()
    nemesis(builder, "start", 9, partition("n1 n2 n3", "n4 n5"), fault="f1", type="invoke")
    healed = builder.add("n1", "info", "healed", {"faults": faults}, at=arrives_at, time_error=round(error_s * SECOND))
    healed.time = 8 * SECOND
    builder.ops[0].value["bounds"] = {"convergence_s": 5}
    assert ("convergence" in builder.check(tmp_path).violated) is is_reported


@pytest.mark.parametrize(
    ("event", "window_s", "leader_s"),
    [
        *[("n1 started", 8, 10), ("n5 started", 10, 8), ("n4 started", 10, 10), ("n1 healed", 10, 10)],
        *[(f"n1 {f}", 8, 10) for f in ("stopped", "starved")],
        *[(f"n5 {f}", 10, 8) for f in ("stopped", "starved", "LOOKING", "LEADING")],
        *[(event, 10, 10) for event in ("n6 started", "n6 healed", "n4 stopped", "n4 starved", "n1 recovered")],
        *[(event, 10, 10) for event in ("n5 ESTABLISHED", "n1 FOLLOWING", "n1 LOOKING")],
    ],
)
def test_a_later_report_may_have_ended_a_span(event: str, window_s: int, leader_s: int, tmp_path: Path) -> None:
    builder = split()
    report(builder, event, 21, 3)
    assert_spans(builder, tmp_path, window_s, leader_s)


@pytest.mark.parametrize(("error_s", "verdict"), [(0.5, "inconclusive"), (0.5 - NANOSECOND_S, "failed")])
def test_a_leader_whose_restart_is_sorted_ahead_of_its_kill_is_not_taken_to_boot(
    error_s: float, verdict: str, tmp_path: Path
) -> None:
    builder = HistoryBuilder(3)
    report(builder, "n3 ESTABLISHED", 1.5, error_s)
    builder.fault("f1", "kill", [{"down": ["n3"]}], begin=1.75, end=2)
    for host in ("n1", "n2"):
        builder.follow(host, "n3", 1, at=2.5)
    builder.end(at=10)
    assert verdict_labels(builder.check(tmp_path))["convergence"] == verdict


@pytest.mark.parametrize(("kind", "since"), [("votes", 1.02), ("epoch_acks", 1.02), ("newleader_acks", 1.04)])
@pytest.mark.parametrize(
    ("how", "shown", "after_s", "verdict"),
    [
        *[(how, None, 1 - NANOSECOND_S, "inconclusive") for how in ("signal", "power")],
        *[(how, None, 1, "failed") for how in ("signal", "power")],
        *[(how, None, 0.5, "failed") for how in ("exit", None)],
        *[("signal", shown, 0.5, "failed") for shown in ([3], [])],
    ],
)
def test_a_killed_leader_had_a_second_to_show_its_evidence(
    *, kind: str, since: float, how: str | None, shown: Any, after_s: float, verdict: str, tmp_path: Path
) -> None:
    builder = HistoryBuilder(3)
    builder.lead("n3", 1, 1, **{kind: shown})
    builder.add("n3", "info", "stopped", {"how": how}, at=since + after_s + 2)
    for op in builder.ops[-3:]:
        op.time_error = SECOND  # the errors of the state and of the stop both count for the leader
    builder.end(at=9)
    assert verdict_labels(builder.check(tmp_path))["evidence"] == verdict


@pytest.mark.parametrize(
    ("paused", "resumed", "verdict"), [(2.03, None, "inconclusive"), (2.04, None, "failed"), (1.04, 3, "failed")]
)
@pytest.mark.parametrize("effect", ["paused", "cpu"])
def test_a_leader_that_is_paused_until_it_is_killed_had_no_time(
    effect: str, paused: float, resumed: int | None, verdict: str, tmp_path: Path
) -> None:
    builder = HistoryBuilder(3)
    builder.lead("n3", 1, 1, newleader_acks=None)
    builder.fault("f1", "pause", [{effect: ["n3"]}], begin=paused, end=resumed)
    builder.stopped("n3", at=5)
    builder.end(at=9)
    assert verdict_labels(builder.check(tmp_path))["evidence"] == verdict


def test_no_span_goes_on_after_the_end_of_the_run(tmp_path: Path) -> None:
    builder = split()
    builder.drop("fault", 20)
    report(builder, "n6 LOOKING", 199, 5)
    builder.entries[-1][2].time = 204 * SECOND
    assert_spans(builder, tmp_path, 190, 190)


def test_a_recovery_does_not_end_a_starvation_that_was_reported_after_it(tmp_path: Path) -> None:
    builder = split()
    for host in ("n1", "n5"):
        report(builder, f"{host} starved", 7)
        report(builder, f"{host} recovered", 9, 0.5)
        report(builder, f"{host} starved", 9.1, 0.5)
        builder.entries[-1][2].time -= SECOND // 5
        report(builder, f"{host} recovered", 18)
    assert_spans(builder, tmp_path, 2, 2)


def test_an_end_that_is_dated_too_early_explains_nothing(tmp_path: Path) -> None:
    builder = split()
    builder.drop("fault", 20)
    report(builder, "n6 LOOKING", 50, 1)
    builder.ops[-1].time = SECOND
    assert_spans(builder, tmp_path, 39, 39)
