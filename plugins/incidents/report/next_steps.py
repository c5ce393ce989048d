"""Suggests the commands to run after an import: replay the inferred faults, or share the incident."""

from __future__ import annotations

from pathlib import Path

from onethrone.harness.report.next_steps import (
    steps_to_share,
)
from onethrone.harness.report.wording import (
    NextStep,
)
from onethrone.harness.results.folder import resolve
from onethrone.harness.results.run_op import run_of
from onethrone.plugins.incidents.log_formats import STORES


def steps_after_import(path: Path) -> list[NextStep]:
    """Returns at least one command to suggest for imported logs, given their folder or history file."""
    path = resolve(path)
    if not path.is_dir():
        return [NextStep.of("Write a report", "report", str(path))]
    run = run_of(path)
    store = STORES.get(run.system) if run else None
    if not ((path / "schedule.toml").exists() and (store or (path / "plan.toml").exists())):
        return list(steps_to_share(path))
    again = ["run", "--schedule", str(path)]
    if store:
        again += ["--store", store, "--candidate", "./YOUR-PROGRAM"]
    return [
        NextStep.of("Replay the inferred faults on local test hosts", *again),
        NextStep.of("Show the inferred faults", *again, "--dry-run"),
        *steps_to_share(path),
    ]
