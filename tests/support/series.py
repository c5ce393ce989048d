"""Lets a test stand in for the hosts of a series, whose runs are otherwise out of its reach in child processes."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from onethrone.checker.model.results import Reason
from onethrone.checker.verdict import Verdict, check
from onethrone.harness.plan.schema import Plan
from onethrone.harness.results import folder as folders
from onethrone.harness.runs.outcome import RunOutcome
from onethrone.harness.runs.series import process, runner
from onethrone.harness.runs.series.child import ChildProcess
from onethrone.harness.util.process.standstill import RunningClock


def starved(verdict: Verdict) -> Verdict:
    """The verdict of the same run on a machine that was too busy for one of its guarantees."""
    return replace(verdict, inconclusive=[Reason("starved", "n1 was starved", guarantee="convergence")])


def run_in_this_process(
    monkeypatch: pytest.MonkeyPatch, execute: Callable[..., RunOutcome] | None = None, polls: int = 0
) -> list[int]:
    """Do a child's work at once, through the same files.  `execute` replaces the run itself.

    Each child seems to go on for its first `polls` polls.  The result gets the number of children at each start.
    """
    alive: dict[ChildProcess, int] = {}
    at_once: list[int] = []

    def poll(child: ChildProcess) -> int | None:
        if left := alive.pop(child, 0):
            alive[child] = left - 1
            return None
        return int(vars(child)["_process"].returncode)

    def start(child: ChildProcess, argv: list[str], *_: Any, **__: Any) -> None:
        code = process.main(Path(argv[1]), Path(argv[2]), argv[3])
        vars(child).update(why="", _clock=RunningClock(), _process=SimpleNamespace(returncode=code))
        alive[child] = polls
        at_once.append(len(alive))

    monkeypatch.setattr(runner, "POLL_S", 0.0)
    monkeypatch.setattr(ChildProcess, "poll", poll)
    monkeypatch.setattr(ChildProcess, "__init__", start)
    if execute is not None:
        monkeypatch.setattr("onethrone.harness.runs.run.execute", execute)
    return at_once


def end_every_run_like(recording: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes every run end with a copy of this recorded run, without starting any hosts."""

    def execute(plan: Plan, results: Path, *_: Any, **__: Any) -> RunOutcome:
        folder = folders.create(results, plan.name)
        shutil.copytree(recording, folder.path, dirs_exist_ok=True)
        return RunOutcome(check(folder.path), folder)

    run_in_this_process(monkeypatch, execute)
