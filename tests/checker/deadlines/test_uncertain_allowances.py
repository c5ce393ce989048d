"""An allowance counts only while it certainly applied. The rest of its time neither passes nor fails a run."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.checker.history_builder import delay_ok
from tests.checker.history_edits import blur_restarts
from tests.checker.long_histories import answer, checked, led


@pytest.mark.parametrize(
    ("follows_at", "delay_s", "error_s", "outcome"),
    [
        (35, 2, 2, "passed"),
        (37, 0, 0, "not-following"),
        (37, 2, 0, "uncertain"),
        (37, 0, 2, "clock-error"),
        (39, 2, 2, "not-following"),
    ],
)
def test_the_head_start_of_a_member(follows_at: int, delay_s: int, error_s: int, outcome: str, tmp_path: Path) -> None:
    builder = led(bounds={"boot_s": 12})
    builder.fault("f1", "kill", [{"down": ["n1"]}], 20, 24)
    builder.stopped("n1", 20.01)
    builder.started("n1", 24.01)
    builder.state("n1", at=24.1)
    builder.follow("n1", "n3", 1, follows_at)
    delay_ok(builder, 24, delay_s)
    blur_restarts(builder, error_s)
    assert answer(checked(builder, tmp_path, epoch=1)) == outcome


@pytest.mark.parametrize(
    ("follows_at", "is_verified", "outcome"),
    [(24.5, False, "passed"), (25.5, True, "passed"), (25.5, False, "uncertain"), (26.5, False, "not-following")],
)
def test_the_extension_for_a_minor_fault(follows_at: float, is_verified: bool, outcome: str, tmp_path: Path) -> None:
    builder = led(bounds={"convergence_s": 5})
    builder.fault("f9", "loss", [{"degraded": {"n1": ["n2"]}}], 19, 30, size={"loss": 0.001})
    if not is_verified:
        next(op for op in builder.ops if (op.f, op.type) == ("loss", "ok")).type = "info"
    builder.state("n1", at=20)
    builder.follow("n1", "n3", 1, follows_at)
    assert answer(checked(builder, tmp_path, epoch=1)) == outcome
