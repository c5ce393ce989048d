"""How `epochs` checks servers that report their epochs only at a start, or that report only one kind of epoch."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.checker.history_builder import HistoryBuilder


def codes(builder: HistoryBuilder, folder: Path) -> set[str]:
    """Ends the run. Returns the codes of the guarantee's violations, and of its reasons to be inconclusive."""
    builder.end(at=20)
    (result,) = (result for result in builder.check(folder).results if result.name == "epochs")
    return {violation.code for violation in result.violations} | {reason.code for reason in result.inconclusive}


def kill(builder: HistoryBuilder) -> None:
    builder.fault("f1", "kill", [{"down": ["n1"]}], begin=10, end=11)
    builder.stopped("n1", at=10.01)


@pytest.mark.parametrize(
    ("accepted", "current", "expected"), [(5, 5, set()), (4, 4, {"epoch-decreased"}), (5, 6, {"epoch-not-accepted"})]
)
def test_the_epochs_of_a_start_are_checked(accepted: int, current: int, expected: set[str], tmp_path: Path) -> None:
    builder = HistoryBuilder(3)
    kill(builder)
    builder.add("n1", "info", "stored", {"accepted_epoch": 5}, at=10.1)
    builder.add("n1", "info", "started", {"sid": 1, "accepted_epoch": accepted, "current_epoch": current}, at=11.01)
    assert codes(builder, tmp_path) == expected


@pytest.mark.parametrize(("restarted_in", "expected"), [(3, {"not-reported"}), (2, {"not-reported", "unwitnessed"})])
def test_without_durable_epochs_a_restart_is_compared_with_the_highest_epoch(
    restarted_in: int, expected: set[str], tmp_path: Path
) -> None:
    builder = HistoryBuilder(3)
    builder.entries = [entry for entry in builder.entries if entry[2].f != "state"]
    for epoch in (1, 3):
        builder.add("n1", "info", "state", {"role": "LOOKING", "epoch": epoch}, at=epoch)
    kill(builder)
    builder.started("n1", at=11.01)
    builder.add("n1", "info", "state", {"role": "LOOKING", "epoch": restarted_in}, at=11.1)
    assert codes(builder, tmp_path) == expected
