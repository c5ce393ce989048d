"""Which failures are certain in the middle of a run, and the verdict of a run that stopped for one."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import read
from onethrone.checker.live.certain_failures import certain_failures
from onethrone.checker.verdict import check
from onethrone.harness.report.conclusion import conclusion
from tests.checker.history_builder import CONVERGENCE_S, HistoryBuilder, good
from tests.checker.shared_histories import isolated_leader, led
from tests.support.cases import marking

HISTORIES = Path(__file__).parent.parent / "histories"
COMPLETE = sorted(
    path
    for path in HISTORIES.glob("*.jsonl")
    if not path.stem.startswith("malformed") and "lost-events" not in path.stem  # only the `end` op reveals that loss
)
STOPPED = {"stopped_early": {"time": 4 * 10**9, "code": "crash"}}


def codes(builder: HistoryBuilder, at_s: float) -> list[str]:
    now_ns = round(at_s * 1e9)
    return [failure.code for failure in certain_failures([op for op in builder.ops if op.time <= now_ns], now_ns)]


def test_a_second_leader_of_an_epoch_is_certain_at_once() -> None:
    builder = led()
    builder.elect("n1", epoch=1, at=2.0, voters="n1 n2")
    assert codes(builder, 1.9) == []
    assert codes(builder, 2.1)[0] == "two-leaders"


def test_a_deadline_is_missed_only_once_it_has_passed() -> None:
    builder = isolated_leader(elected_s=None)
    assert codes(builder, 2 + CONVERGENCE_S - 0.1) == []
    assert codes(builder, 2 + CONVERGENCE_S + 0.1) == ["no-leader"]


@pytest.mark.parametrize(
    ("run", "expected"),
    [
        ({"unjudged": ["stepping-down"]}, False),
        ({"unjudged": ["stepping-down"], "warning_policy": {"fail_on": ["all"]}}, True),
        ({"speedup": 10, "fast_bounds": {"convergence_s": 3, "stepping_down_s": 1}}, True),
        (
            {
                "speedup": 10,
                "fast_bounds": {"convergence_s": 3, "stepping_down_s": 1},
                "bounds": {"convergence_s": 30, "stepping_down_s": 10},
            },
            False,
        ),
    ],
    ids=["a warning", "--fail-on", "the normal deadline", "only the shortened deadline"],
)
def test_only_a_failure_under_the_policy_of_the_run_counts(run: dict[str, Any], expected: bool) -> None:
    assert bool(codes(isolated_leader(steps_down_s=None, **run), 6.0)) is expected


def test_a_server_that_cannot_start_may_yet_start() -> None:
    builder = led()
    builder.fault("f1", "kill", [{"down": ["n1"]}], begin=1.0, end=2.0)
    builder.stopped("n1", at=1.01)
    for second in range(3, 12):
        builder.started("n1", at=second)
        builder.add("n1", "info", "stopped", {"how": "exit", "code": 1, "pid": second}, at=second + 0.5)
    assert codes(builder, 11.6) == []


@pytest.mark.slow
@pytest.mark.parametrize("history", marking(COMPLETE, pytest.mark.needs_plugins, "bad-ineligible"))
def test_no_part_of_a_history_has_a_certain_failure_that_the_whole_lacks(history: Path) -> None:
    ops = list(read(history))
    violated = check(history).violated
    for count in range(len(ops) // 2, len(ops), max(1, len(ops) // 10)):
        failures = certain_failures(ops[:count], max(op.time for op in ops[:count]))
        assert {failure.guarantee for failure in failures} <= set(violated), count


def test_a_run_that_stopped_early_cannot_pass(tmp_path: Path) -> None:
    builder = good()
    builder.ops[-1].value.update(STOPPED)
    verdict = builder.check(tmp_path)
    assert (verdict.outcome, [reason.code for reason in verdict.inconclusive]) == ("inconclusive", ["stopped-early"])


def test_a_failed_run_says_when_and_why_it_stopped(tmp_path: Path) -> None:
    builder = led()
    builder.add("n1", "info", "stopped", {"how": "signal", "code": 11}, at=2.0)
    builder.end(5.0, **STOPPED)
    verdict = builder.check(tmp_path)
    assert "The run stopped injecting faults after 4.0 s, because a server crashed." in verdict.summary
    assert "stopped-early" not in [reason.code for reason in verdict.inconclusive]
    assert "after 4.0 s, because the run had already failed" in conclusion(tmp_path / "history.jsonl", verdict)
