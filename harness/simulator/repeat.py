"""The command that repeats a simulated run."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from decimal import Decimal
from pathlib import Path

from onethrone.harness.simulator.clock import SECOND
from onethrone.harness.simulator.parameters import Branch
from onethrone.harness.simulator.simulated_run import SimulatorSettings


def repeat_command(
    seed: int,
    servers: int,
    bug: str,
    settings: SimulatorSettings,
    schedule: Path | None,
    given: SimulatorSettings,
    given_bug: str,
    branches: Sequence[Branch] = (),
    guided: bool = False,
) -> str:
    """What repeats a run, or a guided search.

    `given` and `given_bug` are what stands beside the schedule, and need not be said.
    """
    which = ["--search", "guided", "--seeds", f"{seed}:{seed + 1}"] if guided else ["--seed", str(seed)]
    words = ["onethrone", "simulate", *which, "--servers", str(servers)]
    if schedule is not None:
        words += ["--schedule", str(schedule)]
    if settings.duration_s != given.duration_s:
        words += ["--time-limit", f"{settings.duration_s:g}"]
    if (settings.observers, settings.swarm) != (given.observers, given.swarm):
        words += ["--observers", str(settings.observers)]
    if settings.groups != given.groups:
        words += ["--groups", "/".join(",".join(map(str, group)) for group in settings.groups)]
    if settings.weights != given.weights:
        words += ["--weights", ",".join(f"{sid}={weight}" for sid, weight in settings.weights.items())]
    if bug != given_bug:
        words += ["--bug", bug or "none"]
    if branches:
        words += ["--branches", ",".join(f"{Decimal(at) / SECOND:f}:{seed}" for at, seed in branches)]
    return shlex.join(words)
