"""Lets a test stand in for the hosts of a series, whose runs are otherwise out of its reach in child processes."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from onethrone.harness.runs.run import RunOutcome
from onethrone.harness.series import process
from onethrone.harness.series.child import ChildProcess


def run_in_this_process(monkeypatch: pytest.MonkeyPatch, execute: Callable[..., RunOutcome] | None = None) -> None:
    """Do a child's work at once, through the same files.  `execute` replaces the run itself."""

    def start(child: ChildProcess, argv: list[str], *_: Any, **__: Any) -> None:
        code = process.main(Path(argv[1]), Path(argv[2]), argv[3])
        vars(child).update(why="", _process=SimpleNamespace(returncode=code))

    monkeypatch.setattr(ChildProcess, "__init__", start)
    if execute is not None:
        monkeypatch.setattr("onethrone.harness.runs.run.execute", execute)
