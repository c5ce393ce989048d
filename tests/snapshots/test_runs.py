"""Every output for the runs that were recorded on hosts."""

from __future__ import annotations

from pathlib import Path

import pytest
from syrupy.assertion import SnapshotAssertion

from tests.snapshots.transcript import (
    RECORDED,
    Transcript,
    stem,
    unpack,
)

RUNS = sorted(path for path in RECORDED.glob("*.tar.xz") if not path.name.startswith(("campaign", "outside-plugin")))

NEED_A_DOWNLOAD = ("changed-members", "fast", "many-groups", "real-system", "scenario", "stopped-early")
"""A dry run of these would download a release of their system."""


@pytest.mark.parametrize("archive", RUNS, ids=stem)
def test_run(archive: Path, transcript: Transcript, snapshot: SnapshotAssertion) -> None:
    run = unpack(archive)
    transcript.add_all_outputs(run)
    if stem(archive) not in NEED_A_DOWNLOAD:
        transcript.run("run", "--schedule", run, "--dry-run", "-v")
    assert transcript.text() == snapshot


def test_exports(transcript: Transcript, snapshot: SnapshotAssertion) -> None:
    run = unpack(RECORDED / "interrupted.tar.xz")
    transcript.run("report", run, "--to", "edn", "--out", "history.edn")
    transcript.add_file(Path("history.edn"))
    transcript.run("report", run, "--json")
    transcript.run("replay", run)
    transcript.run("pack", run)
    assert transcript.text() == snapshot
