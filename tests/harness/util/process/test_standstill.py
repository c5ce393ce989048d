"""A process that is stopped, or whose machine is suspended, notices it."""

from __future__ import annotations

import contextlib
import time
from pathlib import Path

import pytest

from onethrone.harness import HarnessError
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.util.process.standstill import RunningClock


def suspend(monkeypatch: pytest.MonkeyPatch, length_s: float) -> None:
    """What the kernel's clocks show afterwards."""
    read = time.clock_gettime
    monkeypatch.setattr(time, "clock_gettime", lambda clock: read(clock) + length_s * (clock == time.CLOCK_BOOTTIME))


def test_a_clock_leaves_out_a_standstill_and_counts_a_short_delay(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = RunningClock()
    suspend(monkeypatch, 1)
    before_s = clock.now()
    assert (before_s >= 1, clock.stood_still_s) == (True, 0)
    suspend(monkeypatch, 3600)
    assert clock.now() == pytest.approx(before_s)
    assert clock.stood_still_s >= 3600


def test_a_history_ends_where_its_machine_was_suspended(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    suspend(monkeypatch, 500)  # before the run
    with contextlib.closing(Recorder(tmp_path / "history.jsonl")) as recorder:
        recorder.append_note("before")
        suspend(monkeypatch, 60)
        with pytest.raises(HarnessError, match="suspended"):
            recorder.append_note("after")
    assert recorder.failed.is_set()
    assert len(recorder.path.read_text().splitlines()) == 1
