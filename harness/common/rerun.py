"""Where the report of a run goes, and the command that runs it again."""

from __future__ import annotations

import shlex
from pathlib import Path

from onethrone.checker.history import FILE_NAMES


def report_path(path: Path) -> Path:
    """Where the report of `path` goes: into a run's folder; beside a bare history, under the history's name."""
    if path.is_dir():
        return path / "report.html"
    return path.with_name("report.html" if path.name in FILE_NAMES else f"{path.stem}.html")


def confirm_command(folder: Path) -> str:
    """What repeats a fast run at the user's own settings."""
    return shlex.join(["onethrone", "run", "--schedule", str(folder), "--speedup", "1"])


def rerun_command(path: Path, display_name: str = "") -> str:
    """What runs it again: the run's own schedule, or, where there is only a history, its verdict.

    `display_name`: what the command is to call the run's folder, if not by its path.
    """
    folder = path if path.is_dir() else path.parent
    name = display_name or str(folder)
    if (folder / "simulated.json").exists():
        return shlex.join(["onethrone", "simulate", "--schedule", name])
    if (folder / "schedule.json").exists() or all((folder / name).exists() for name in ("schedule.toml", "plan.toml")):
        return shlex.join(["onethrone", "run", "--schedule", name])
    return shlex.join(["onethrone", "check", str(path)])
