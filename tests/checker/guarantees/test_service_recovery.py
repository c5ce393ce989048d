"""A service that does not recover is a warning, if the history proves it. Full recovery waits for the proof."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.live.watch import CONVERGED, ConvergenceWatch
from tests.checker.history_builder import HistoryBuilder
from tests.checker.service_histories import RECOVERED_S, ended, exits, fails, passes, with_api

UNHEALTHY, STAYED_DOWN = "service-unhealthy", "service-stayed-down"


def findings(builder: HistoryBuilder, folder: Path) -> list[tuple[str, str]]:
    verdict = ended(builder).check(folder)
    found = [one for one in [*verdict.findings, *verdict.noted] if one.guarantee == "service-recovery"]
    assert all(one.service == "api" for one in found)
    return [(one.code, one.level) for one in found]


@pytest.mark.parametrize(
    ("failures", "last_pass", "expected"),
    [
        pytest.param([6, 80], 1, [(UNHEALTHY, "warning")], id="never recovers"),
        pytest.param([6, 80], 82, [], id="recovers late"),
        pytest.param([6, 71], 1, [(UNHEALTHY, "unproven")], id="its boot extends the deadline"),
        pytest.param([6], 1, [(UNHEALTHY, "unproven")], id="no check after the fault"),
        pytest.param([6, 50, 90], 40, [(UNHEALTHY, "unproven")], id="fails again shortly before the end"),
        pytest.param([3, 80], 1, [], id="broken before the faults"),
    ],
)
def test_only_a_check_that_fails_after_the_deadline_is_proof(
    failures: list[float], last_pass: float, expected: list[tuple[str, str]], tmp_path: Path
) -> None:
    builder = with_api()
    fails(builder, *failures)
    passes(builder, last_pass)
    assert findings(builder, tmp_path) == expected


@pytest.mark.needs_plugins
@pytest.mark.parametrize(
    "run",
    [{"has_leader": False}, {"applications": {"shop": {"kind": "http", "host": "api"}}}],
    ids=["the cluster did not recover", "it is a configured application"],
)
def test_what_another_guarantee_reports_is_not_reported_again(run: dict[str, Any], tmp_path: Path) -> None:
    builder = with_api(**run)
    fails(builder, 6, 80)
    assert findings(builder, tmp_path) == []


def test_the_check_of_a_member_may_depend_on_its_role(tmp_path: Path) -> None:
    builder = with_api()
    passes(builder, 1, host="n1")
    fails(builder, 6, 80, host="n1")
    assert findings(builder, tmp_path) == []


def test_time_without_a_cpu_does_not_count(tmp_path: Path) -> None:
    builder = with_api()
    fails(builder, 6, 80)
    builder.wait_for_cpu("api", 20, 50)
    assert findings(builder, tmp_path) == [(UNHEALTHY, "unproven")]


@pytest.mark.parametrize(("last_check", "valid"), [(80, False), (20, "unknown")])
def test_fail_on_needs_proof_too(last_check: float, valid: object, tmp_path: Path) -> None:
    builder = with_api(warning_policy={"fail_on": [UNHEALTHY]})
    fails(builder, 6, last_check)
    assert {one.name: one.valid for one in ended(builder).check(tmp_path).results}["service-recovery"] == valid


@pytest.mark.parametrize(
    ("at", "how", "expected"),
    [
        pytest.param(6, {}, [(STAYED_DOWN, "warning")], id="crash"),
        pytest.param(3, {}, [], id="before the faults"),
        pytest.param(6, {"restarts": True}, [], id="restart policy"),
        pytest.param(6, {"how": None}, [], id="lost host"),
        pytest.param(6, {"how": "signal", "code": 9}, [(STAYED_DOWN, "unproven")], id="out of memory"),
    ],
)
def test_a_service_that_exits_must_come_back(
    at: float, how: dict[str, Any], expected: list[tuple[str, str]], tmp_path: Path
) -> None:
    builder = with_api()
    exits(builder, at, **how)
    assert findings(builder, tmp_path) == expected


def full_recovery_ends_s(builder: HistoryBuilder) -> int:
    watch, arrivals = ConvergenceWatch(0.6), sorted(builder.entries, key=lambda entry: entry[:2])
    for now_s in range(RECOVERED_S, 1000):
        while arrivals and arrivals[0][0] <= now_s:
            watch.feed([arrivals.pop(0)[2]])
        if outcome := watch.outcome(now_s * 10**9):
            assert outcome == CONVERGED
            return now_s
    raise AssertionError("the wait never ends")


@pytest.mark.parametrize(
    ("failures", "last_pass", "end_s"),
    [
        pytest.param([], 20, 20, id="one more check"),
        pytest.param([6, 12], 40, 40, id="recovers"),
        pytest.param(range(6, 200, 4), 1, 86, id="the proof and a margin"),
        pytest.param([6], 1, RECOVERED_S + 3 * 62, id="no more results"),
    ],
)
def test_full_recovery_waits_for_a_pass_or_for_proof(failures: list[float], last_pass: float, end_s: int) -> None:
    builder = with_api()
    fails(builder, *failures)
    passes(builder, last_pass)
    assert full_recovery_ends_s(builder) == end_s


def test_full_recovery_does_not_wait_for_a_service_that_nothing_restarts() -> None:
    builder = with_api()
    exits(builder, 6)
    assert full_recovery_ends_s(builder) <= RECOVERED_S + 1
