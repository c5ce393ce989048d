"""Histories that were chosen because they produce messages that no other snapshot contains."""

from __future__ import annotations

from pathlib import Path

import pytest
from syrupy.assertion import SnapshotAssertion

from tests.snapshots.transcript import (
    INPUTS,
    Transcript,
    copy_history,
    stem,
)


@pytest.mark.parametrize("history", sorted(INPUTS.glob("histories/*.jsonl.gz")), ids=stem)
def test_history(history: Path, transcript: Transcript, snapshot: SnapshotAssertion) -> None:
    run = copy_history(history)
    transcript.run("check", run)
    transcript.add_verdict(run)
    transcript.add_report(run)
    assert transcript.text() == snapshot
