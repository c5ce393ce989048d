"""`no-crash`: each explanation of an exit has a case that it explains, and one that it must not.

The boot deadline is 15 s.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.loading import load
from onethrone.checker.verdict import Verdict, check
from onethrone.harness.report.explanation import explanation_of
from tests.checker.history_builder import HistoryBuilder, good, partition

ERROR = {"how": "exit", "code": 2}
SIGKILL = {"how": "signal", "code": 9}
ABORT = {"how": "signal", "code": 6}
CLEAN = {"how": "exit", "code": 0}


def led(**run: Any) -> HistoryBuilder:
    builder = HistoryBuilder(3, **run)
    builder.elect("n3", epoch=1, at=0.5)
    builder.phase("storm", at=1.5)
    return builder


def exits(builder: HistoryBuilder, value: dict[str, Any], at: float, **fields: Any) -> None:
    builder.add("n1", "info", "stopped", value, at=at, **fields)


def checked(builder: HistoryBuilder, folder: Path, **end: Any) -> Verdict:
    builder.phase("end", at=90)
    builder.end(at=100, **end)
    return builder.check(folder)


def stats(verdict: Verdict) -> dict[str, Any]:
    return next(result.stats for result in verdict.results if result.name == "no-crash")


def answer(verdict: Verdict) -> str:
    """ "passed", or the code of the guarantee's first violation or reason."""
    [result] = [result for result in verdict.results if result.name == "no-crash"]
    if result.valid is True:
        return "passed"
    return result.violations[0].code if result.violations else result.inconclusive[0].code


@pytest.mark.parametrize("at", [10, 95])
@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (ERROR, "crash"),
        ({"how": "signal", "code": 11}, "crash"),
        ({"how": "exit", "code": 134}, "crash"),
        (SIGKILL, "killed"),
        ({"how": "exit", "code": 137}, "killed"),
        ({"how": None, "code": None, "pid": 7}, "crashed"),  # an attached server
        (ERROR | {"asked": "stop"}, "passed"),
        (SIGKILL | {"asked": "stop"}, "passed"),
        ({"how": "power"}, "passed"),
    ],
)
def test_how_a_server_ended_decides_in_any_phase(
    value: dict[str, Any], expected: str, at: float, tmp_path: Path
) -> None:
    builder = led()
    exits(builder, value, at)
    assert answer(checked(builder, tmp_path)) == expected


@pytest.mark.parametrize(
    ("at", "again", "complete", "expected"),
    [
        (10, None, True, "crash"),
        (10, None, False, "passed"),  # the run may have stopped it as it gave up
        (10, {"pid": 7, "asked": "stop"}, True, "passed"),  # its host reports the same exit
        (10, {"pid": 7}, True, "crash"),
        (95, None, True, "passed"),
    ],
)
def test_a_clean_exit_is_a_crash_unless_it_may_be_ours(
    at: float, again: dict[str, Any] | None, complete: bool, expected: str, tmp_path: Path
) -> None:
    builder = led()
    exits(builder, CLEAN, at)
    if again:
        exits(builder, CLEAN | again, at + 0.1)
    verdict = checked(builder, tmp_path, complete=complete)
    assert (answer(verdict), verdict.violated.count("no-crash")) == (expected, expected == "crash")


def test_a_clean_exit_at_the_end_is_a_crash_if_we_stopped_only_the_others(tmp_path: Path) -> None:
    builder = led()
    exits(builder, CLEAN | {"pid": 7}, 91)
    builder.add("n2", "info", "stopped", CLEAN | {"pid": 8, "asked": "stop"}, at=95)
    assert answer(checked(builder, tmp_path)) == "crash"


@pytest.mark.parametrize(
    ("effects", "expected"),
    [
        ([{"down": ["n1"]}], "passed"),
        ([{"disk": ["n1"]}], "passed"),
        ([{"down": ["n2"]}], "crash"),
        ([{"disk": ["n2"]}], "crash"),
        ([{"cpu": ["n1"]}], "crash"),
        ([{"paused": ["n1"]}], "crash"),
        ([{"clock": ["n1"]}], "crash"),
        (partition("n1", "n2 n3"), "crash"),
        ([{"gremlins": ["n1"]}], "uncertain"),
    ],
)
def test_only_a_fault_on_its_own_process_or_disk_explains_an_exit(effects: Any, expected: str, tmp_path: Path) -> None:
    builder = led()
    builder.fault("f1", "some", effects, begin=5, end=15)
    exits(builder, ERROR, 10)
    assert answer(checked(builder, tmp_path)) == expected


@pytest.mark.parametrize("kind", ["down", "disk"])
@pytest.mark.parametrize(
    ("value", "rejoins", "expected"), [(ERROR, False, "passed"), (ERROR, True, "crash"), (SIGKILL, False, "killed")]
)
def test_a_fault_explains_exits_until_the_server_has_rejoined(
    kind: str, value: dict[str, Any], rejoins: bool, expected: str, tmp_path: Path
) -> None:
    builder = led()
    builder.fault("f1", "some", [{kind: ["n1"]}], begin=5, end=7)
    exits(builder, SIGKILL, 5.01)
    builder.started("n1", at=7.01)
    builder.state("n1", at=7.1)
    if rejoins:
        builder.follow("n1", "n3", 1, at=7.5)
    exits(builder, value, 13 if rejoins else 60)
    builder.started("n1", at=61)
    assert answer(checked(builder, tmp_path)) == expected


def restarted(fault_type: str = "kill", effect: str = "down", **run: Any) -> HistoryBuilder:
    builder = led(**run)
    builder.fault("f1", fault_type, [{"down": ["n1"]}, {effect: ["n1"]}], begin=5, end=7)
    exits(builder, SIGKILL, 5.01)
    builder.started("n1", at=7.01)
    return builder


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (ERROR | {"last_lines": ['Exception in thread "main" java.net.BindException']}, "passed"),
        (ERROR | {"last_lines": ["panic: tocommit(9) is out of range"]}, "crash"),
        (ABORT, "crash"),
    ],
)
def test_while_a_server_rejoins_only_an_abort_is_a_crash(value: dict[str, Any], expected: str, tmp_path: Path) -> None:
    builder = restarted()
    exits(builder, value, 7.015, time_error=10**8)  # the fault has yet to get its last answer
    builder.started("n1", at=9)
    builder.follow("n1", "n3", 1, at=9.5)
    verdict = checked(builder, tmp_path)
    assert (answer(verdict), stats(verdict).get("rejoining", 0)) == (expected, expected == "passed")


@pytest.mark.parametrize(("value", "code"), [(ERROR, "cannot-start"), (ABORT, "crash")])
@pytest.mark.parametrize(
    ("fault", "is_explained"),
    [
        ({}, False),
        ({"fault_type": "power-cut", "survives_power_cut": True}, False),
        ({"fault_type": "power-cut"}, True),
        ({"fault_type": "host-kill"}, False),
        ({"effect": "data"}, True),
    ],
)
def test_only_damaged_data_explains_a_server_that_never_starts_again(
    fault: dict[str, Any], is_explained: bool, value: dict[str, Any], code: str, tmp_path: Path
) -> None:
    builder = restarted(**fault)
    for at in range(8, 99, 10):
        exits(builder, value, at)
        builder.started("n1", at=at + 1)
    assert answer(checked(builder, tmp_path)) == ("passed" if is_explained else code)


@pytest.mark.parametrize("value", [ERROR, ABORT])
@pytest.mark.parametrize(("last_exit_at", "expected"), [(6, "passed"), (16, "passed"), (96, "cannot-start")])
def test_a_server_may_exit_because_of_its_disk_but_must_come_back(
    value: dict[str, Any], last_exit_at: int, expected: str, tmp_path: Path
) -> None:
    builder = led()
    builder.fault("f1", "disk-full", [{"disk": ["n1"]}], begin=5, end=7)
    for at in range(6, last_exit_at + 1, 10):
        exits(builder, value, at)
        builder.started("n1", at=at + 1.01)
    if expected == "passed":
        builder.follow("n1", "n3", 1, at=last_exit_at + 2)
    assert answer(checked(builder, tmp_path)) == expected


@pytest.mark.parametrize(("exit_at", "expected"), [(7.4, "passed"), (11.5, "passed"), (12.5, "crash")])
def test_a_server_may_notice_a_disk_error_just_after_it_has_rejoined(
    exit_at: float, expected: str, tmp_path: Path
) -> None:
    builder = led()
    builder.fault("f1", "disk-failing", [{"disk": ["n1"]}], begin=5, end=7)
    builder.follow("n1", "n3", 1, at=7.1)
    exits(builder, ERROR, exit_at)
    builder.started("n1", at=exit_at + 1)
    builder.follow("n1", "n3", 1, at=exit_at + 2)
    assert answer(checked(builder, tmp_path)) == expected


@pytest.mark.parametrize(
    ("tries", "healed_at", "runs_on", "expected"),
    [(3, 9, False, "cannot-start"), (1, 6, False, "crashed"), (3, 50, False, "crashed"), (3, 9, True, "passed")],
)
def test_a_server_cannot_start_only_if_its_last_retry_failed_without_any_fault(
    tries: int, healed_at: int, runs_on: bool, expected: str, tmp_path: Path
) -> None:
    builder = restarted()
    builder.fault("f2", "partition", partition("n1", "n2 n3"), begin=4, end=healed_at)
    for pid in range(tries):
        exits(builder, ERROR | {"pid": pid}, 8 + 2 * pid)
    if runs_on:
        exits(builder, CLEAN | {"pid": 9, "asked": "stop"}, 95)
    assert answer(checked(builder, tmp_path)) == expected


@pytest.mark.parametrize(
    ("delays_s", "at", "expected"),
    [([0.6], 10, "crash"), ([0.6, 0.6], 10, "passed"), ([3], 10, "passed"), ([3], 5.5, "crash")],
)
def test_a_slow_disk_explains_an_exit_once_it_can_trip_the_failure_detector(
    delays_s: list[float], at: float, expected: str, tmp_path: Path
) -> None:
    builder = led(bounds={"detection_s": 1})
    for number, delay_s in enumerate(delays_s):
        builder.fault(f"f{number}", "disk-slow", [{"disk": ["n1"]}], begin=5, end=15, size={"delay_s": delay_s})
    exits(builder, ABORT, at)
    assert answer(checked(builder, tmp_path)) == expected
    assert (11 * 10**9 in load(builder.ops).when("crashed").sure) == (expected == "crash")


@pytest.mark.parametrize(
    ("value", "effect", "expected"),
    [
        (ABORT, "paused", "crash"),
        ({"pid": 8, "last_lines": ["panic: nil map"]}, "paused", "crash"),
        (ABORT, "disk", "passed"),
        (ERROR, "paused", "passed"),
        (SIGKILL, "paused", "passed"),
    ],
)
def test_the_death_of_a_child_is_named_and_only_its_abort_is_a_crash(
    value: dict[str, Any], effect: str, expected: str, tmp_path: Path
) -> None:
    builder = led()
    builder.fault("f1", "some", [{effect: ["n1"]}], begin=5, end=15)
    builder.add("n1", "info", "child-exited", value | {"program": "walsender"}, at=10)
    verdict = checked(builder, tmp_path)
    assert (answer(verdict), "walsender" in verdict.summary) == (expected, True)


@pytest.mark.parametrize(("at", "expected"), [(20, "passed"), (30, "crash")])
@pytest.mark.parametrize("kind", ["down", "disk"])
def test_a_server_that_reports_no_rejoining_gets_an_allowance_for_one_boot(
    kind: str, at: float, expected: str, tmp_path: Path
) -> None:
    """It kept its role through a fault of its disk, or its system reports no followers."""
    builder = led(unjudged=["convergence"])
    builder.fault("f1", "some", [{kind: ["n1"]}], begin=5, end=7)
    if kind == "down":
        builder.started("n1", at=7.01)
        builder.state("n1", at=7.1)
    exits(builder, ERROR, at)
    builder.started("n1", at=at + 1)
    assert answer(checked(builder, tmp_path)) == expected


@pytest.mark.parametrize(("restarts", "violated"), [(True, []), (False, ["no-crash"])])
def test_an_exit_during_a_failed_setup_is_no_crash_if_a_policy_restarts_it(
    restarts: bool, violated: list[str], tmp_path: Path
) -> None:
    builder = HistoryBuilder(3)
    del builder.entries[1:]  # only the op `run` stays, because no phase began and no server came up
    exits(builder, ERROR | {"restarts": restarts}, 3)
    builder.phase("end", at=3.1)
    builder.add("controller", "info", "end", {"complete": False, "reason": "a set-up job failed"}, at=3.2)
    assert check(builder.write(tmp_path / "history.jsonl")).violated == violated


def test_a_long_start_timeout_explains_no_later_crash(tmp_path: Path) -> None:
    builder = led(unjudged=["convergence"], bounds={"boot_s": 15, "restart_s": 180})
    builder.fault("f1", "some", [{"disk": ["n1"]}], begin=5, end=7)
    exits(builder, ERROR, 70)
    builder.started("n1", at=71)
    assert answer(checked(builder, tmp_path)) == "crash"


@pytest.mark.parametrize(("error_s", "expected"), [(0.001, "crash"), (0.2, "passed")])
def test_a_later_kill_hides_no_crash_unless_it_may_have_come_first(
    error_s: float, expected: str, tmp_path: Path
) -> None:
    builder = led()
    exits(builder, ERROR, 9.9, time_error=round(error_s * 1e9))
    builder.fault("f1", "kill", [{"down": ["n1"]}], begin=10, end=11)
    builder.started("n1", at=11.01)
    builder.follow("n1", "n3", 1, at=11.5)
    assert answer(checked(builder, tmp_path)) == expected


def test_an_exit_after_a_restart_that_was_not_reported_is_a_new_one(tmp_path: Path) -> None:
    builder = led()
    builder.fault("f1", "kill", [{"down": ["n1"]}], begin=5, end=7)
    exits(builder, SIGKILL, 5.01)
    builder.follow("n1", "n3", 1, at=7.5)
    exits(builder, ERROR, 10)
    assert answer(checked(builder, tmp_path)) == "crash"


def test_a_kill_that_failed_explains_no_later_exit(tmp_path: Path) -> None:
    builder = led()
    for outcome, at in (("invoke", 5), ("fail", 5.1)):
        builder.add("nemesis", outcome, "kill", {"fault": "f1", "step": "start", "effects": [{"down": ["n1"]}]}, at=at)
    exits(builder, ERROR, 6)
    assert answer(checked(builder, tmp_path)) == "crash"


@pytest.mark.parametrize(
    ("fault_type", "at", "expected"),
    [("partition", 6, "passed"), ("partition", 20, "passed"), ("partition", 30, "crash"), ("pause", 6, "crash")],
)
def test_an_exit_by_design_needs_the_fault_that_permits_it(
    fault_type: str, at: float, expected: str, tmp_path: Path
) -> None:
    builder = led()
    builder.fault("f1", "partition", partition("n1", "n2 n3"), begin=5, end=7)
    exits(builder, ERROR | {"permitted_by": [fault_type]}, at)
    verdict = checked(builder, tmp_path)
    assert (answer(verdict), stats(verdict).get("by_design", 0)) == (expected, expected == "passed")


def test_a_leader_may_exit_by_design_while_the_run_stops_its_followers(tmp_path: Path) -> None:
    builder = led()
    exits(builder, ERROR | {"permitted_by": ["partition"]}, 95)
    assert answer(checked(builder, tmp_path)) == "passed"


def test_a_crash_counts_once_in_a_run_with_groups(tmp_path: Path) -> None:
    builder = HistoryBuilder(3, groups={"a": ["n1", "n2", "n3"], "b": ["n1", "n2", "n3"]})
    builder.entries = [entry for entry in builder.entries if entry[2].f != "state"]
    exits(builder, ERROR, 1)
    builder.end(at=2)
    assert [violation.code for violation in builder.check(tmp_path).violations] == ["crash"]


def test_servers_that_never_came_up_and_imported_logs_blame_nobody(tmp_path: Path) -> None:
    unstarted, imported = HistoryBuilder(3), led(faults_known=False)
    unstarted.drop("phase", 0)
    for builder in (unstarted, imported):
        exits(builder, ERROR, 2)
        builder.end(at=3, complete=False)
        assert check(builder.write(tmp_path / "history.jsonl")).valid == "unknown"


def test_a_sigkill_from_outside_stands_first_and_is_named_beside_a_violation(tmp_path: Path) -> None:
    builder = good()
    builder.drop("read-all", 8.1)
    exits(builder, SIGKILL, 8.5)
    assert builder.check(tmp_path).summary.startswith("INCONCLUSIVE: no-crash: at 8.5 s, n1 died of SIGKILL")
    builder.lead("n3", epoch=2, at=7.8)
    assert "Also, at 8.5 s, n1 died of SIGKILL" in builder.check(tmp_path).summary


def test_the_summary_and_the_explanation_of_a_crash_quote_the_server(tmp_path: Path) -> None:
    builder = good()
    exits(builder, ERROR | {"last_lines": ["panic: nil map", "main.go:7"]}, 7.9)
    verdict = builder.check(tmp_path)
    assert verdict.headline == "FAILED: n1 crashed."
    assert "At 7.9 s: n1 exited with status 2" in verdict.summary
    assert "'panic: nil map'" in verdict.summary
    text = str(explanation_of(builder.ops, verdict))
    assert '"panic: nil map"' in text
    assert "main.go:7" in text
