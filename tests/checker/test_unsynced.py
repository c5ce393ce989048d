"""A system that does not sync to disk may lose a write only if every server that had to have it lost power."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.verdict import Verdict
from tests.checker.primary_builder import DEADLINES, PrimaryHistoryBuilder

pytestmark = pytest.mark.needs_plugins

SETTINGS = {"replicas_required": 1, "sync_setting": "fsync=always"}


def crash(builder: PrimaryHistoryBuilder, host: str, fault_type: str, at: float) -> None:
    builder.fault(f"{host}-{at}", fault_type, [{"down": [host]}], at, at + 2)
    builder.stopped(host, at + 0.01)
    builder.started(host, at + 2.01)
    builder.idles(host, at + 2.1)


def loss(folder: Path, crashes: dict[str, str], later: str = "", **options: Any) -> Verdict:
    """The servers in `crashes` go down at 10 s, and the writes 6 to 9 are lost. `later` loses power at 30 s."""
    run = {"unjudged": ["unique-leader", "epochs", "evidence"], "bounds": DEADLINES | options.pop("limits", {})}
    builder = PrimaryHistoryBuilder(3, run, **SETTINGS | options)
    builder.writes("n1", 1, 1, 10)
    for host, fault_type in crashes.items():
        crash(builder, host, fault_type, 10)
    builder.promote("n1", 13, "n2", "n3")
    builder.writes("n1", 10, 14, 62)
    if later:
        crash(builder, later, "power-cut", 30)
        builder.streams(later, "n1", 33)
    return builder.finish(n1=[[1, 5], [10, 57]]).check(folder)


def test_a_loss_after_enough_power_cuts_is_a_warning_that_names_the_setting(tmp_path: Path) -> None:
    verdict = loss(tmp_path, {"n1": "power-cut", "n2": "power-cut"})
    (warning,) = (finding for result in verdict.results for finding in result.warnings)
    assert (verdict.outcome, warning.code, warning.setting) == ("warnings", "lost-write", "fsync=always")
    assert warning.advice.startswith("n1 and n2 lost power")


@pytest.mark.parametrize(
    ("crashes", "options"),
    [
        pytest.param({"n1": "power-cut"}, {}, id="another server had the writes"),
        pytest.param({"n1": "power-cut", "n2": "kill"}, {}, id="a kill keeps unsynced data"),
        pytest.param({"n1": "power-cut"}, {"later": "n2"}, id="the second cut came after the loss"),
        pytest.param({"n1": "power-cut", "n2": "power-cut"}, {"sync_setting": ""}, id="the system syncs"),
        pytest.param({"n1": "power-cut", "n2": "power-cut"}, {"replicas_required": 2}, id="three servers had them"),
        pytest.param({"n1": "power-cut", "n2": "power-cut"}, {"limits": {"lost_writes": 0}}, id="the user allows none"),
    ],
)
def test_any_other_loss_fails(crashes: dict[str, str], options: dict[str, Any], tmp_path: Path) -> None:
    assert [violation.code for violation in loss(tmp_path, crashes, **options).violations] == ["lost-write"]


def cluster() -> PrimaryHistoryBuilder:
    return PrimaryHistoryBuilder(
        3, {"unjudged": ["unique-leader", "epochs", "evidence"], "bounds": DEADLINES}, **SETTINGS
    )


@pytest.mark.parametrize(("has_caught_up", "outcome"), [(True, "failed"), (False, "warnings")])
def test_an_earlier_power_cut_counts_until_its_server_has_caught_up(
    has_caught_up: bool, outcome: str, tmp_path: Path
) -> None:
    builder = cluster()
    builder.writes("n1", 1, 1, 3)
    crash(builder, "n2", "power-cut", 3)
    if has_caught_up:
        builder.streams("n2", "n1", 6)
    crash(builder, "n1", "power-cut", 10)
    builder.promote("n1", 13, "n2", "n3")
    builder.writes("n1", 10, 14, 62)
    assert builder.finish(n1=[[10, 57]]).check(tmp_path).outcome == outcome


@pytest.mark.parametrize("first_lost", [1, 4])
def test_a_server_that_lost_power_before_a_write_never_had_it(first_lost: int, tmp_path: Path) -> None:
    builder = cluster()
    builder.writes("n1", 1, 1, 10)  # from 3 s on, the second copy can only be on n3
    crash(builder, "n2", "power-cut", 3)
    crash(builder, "n1", "power-cut", 10)
    builder.promote("n1", 13, "n2", "n3")
    builder.writes("n1", 10, 14, 62)
    kept = [[1, first_lost - 1]] if first_lost > 1 else []
    assert builder.finish(n1=[*kept, [10, 57]]).check(tmp_path).outcome == "failed"


@pytest.mark.parametrize(
    ("sent", "answered"),
    [
        pytest.param(9.255, 9.258, id="it overtook the lost write"),
        pytest.param(9.5, 13.5, id="it waited for the next primary"),
    ],
)
def test_a_kept_write_that_may_have_been_stored_at_another_time_proves_nothing(
    sent: float, answered: float, tmp_path: Path
) -> None:
    builder = cluster()
    builder.writes("n1", 1, 1, 10)
    builder.add(7, "invoke", "create", 100, at=sent, server="n1")
    builder.add(7, "ok", "create", 100, at=answered, server="n1")
    for host in ("n1", "n2"):
        crash(builder, host, "power-cut", 10)
    builder.promote("n1", 13, "n2", "n3")
    builder.writes("n1", 10, 14, 62)
    assert builder.finish(n1=[[1, 8], [10, 57], [100, 100]]).check(tmp_path).outcome == "warnings"
