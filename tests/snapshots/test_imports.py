"""What `onethrone import` says about stored logs: the terminal output, the report and the guessed schedule."""

from __future__ import annotations

import shutil
import time
from pathlib import Path

import pytest
from syrupy.assertion import SnapshotAssertion

from tests.snapshots.transcript import (
    INPUTS,
    RECORDED,
    ROOT,
    TESTS,
    Transcript,
    copy_examples,
    stem,
    unpack,
)

LOGS = sorted([*TESTS.glob("logs/*.log"), *TESTS.glob("plugins/incidents/importer/excerpts/*.log")])
CATALOG_LOGS = sorted(TESTS.glob("plugins/catalog/catalog_logs/*.log"))
INCIDENTS = [ROOT / "examples/incident", *sorted(INPUTS.glob("incidents/*"))]

NOW_NS = 1_956_441_600 * 10**9
"""2031-12-31, which is later than every date in the logs."""


@pytest.fixture(autouse=True)
def fixed_date(monkeypatch: pytest.MonkeyPatch) -> None:
    """For timestamps without a year, the importer picks a year based on today's date."""
    monkeypatch.setattr(time, "time_ns", lambda: NOW_NS)


def import_logs(transcript: Transcript, logs: list[Path]) -> Path | None:
    """Imports copies of the logs, and records the outputs.  Returns the new folder, or None if the import failed."""
    names = [Path(shutil.copy(log, ".")).name for log in logs]
    if transcript.run("import", *names).code == 254:
        return None
    transcript.run("import", *names, "-v", "--name", "verbose")
    run = Path("results/incident/latest")
    transcript.run("report", run, "--to", "md")
    for name in ("schedule.toml", "incident.json"):
        if (run / name).exists():
            transcript.add_file(run / name)
    transcript.add_page(run / "report.html")
    return run


@pytest.mark.parametrize("log", LOGS, ids=stem)
def test_log(log: Path, transcript: Transcript, snapshot: SnapshotAssertion) -> None:
    import_logs(transcript, [log])
    assert transcript.text() == snapshot


@pytest.mark.parametrize("log", CATALOG_LOGS, ids=stem)
def test_catalog_log(log: Path, transcript: Transcript, snapshot: SnapshotAssertion) -> None:
    transcript.run("import", shutil.copy(log, "."), "-v")
    assert transcript.text() == snapshot


@pytest.mark.parametrize("folder", INCIDENTS, ids=stem)
def test_incident(folder: Path, transcript: Transcript, snapshot: SnapshotAssertion) -> None:
    import_logs(transcript, sorted(folder.glob("*.log")))
    assert transcript.text() == snapshot


def test_other_formats(transcript: Transcript, snapshot: SnapshotAssertion) -> None:
    copy_examples()
    transcript.run("import", *sorted(Path("examples/incident").glob("*.log")), "--json")
    transcript.run("check", "results/latest", "-v")
    transcript.run("report", "results/latest", "--to", "junit")
    transcript.run("run", "--schedule", "results/latest", "--dry-run")
    transcript.run("shrink", "results/latest")
    assert transcript.text() == snapshot


@pytest.mark.parametrize("name", ["compose-file", "primary", "sentinel"])
def test_logs_of_run(name: str, transcript: Transcript, snapshot: SnapshotAssertion) -> None:
    run = unpack(RECORDED / f"{name}.tar.xz", "recorded")
    transcript.run("import", *[f"{log.parent.name}={log}" for log in sorted(run.glob("*/server.log"))], "-v")
    for schedule in Path("results/latest").glob("schedule.toml"):
        transcript.add_file(schedule)
    assert transcript.text() == snapshot
