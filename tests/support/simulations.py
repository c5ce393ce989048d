"""Running `onethrone simulate` in a test, and a run that fails."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.harness.cli.commands import main
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.simulator.recipe import RunRecipe
from onethrone.nemesis.faults import FaultSpec
from onethrone.nemesis.schedule import Schedule

KILL_AT_S = 4.0


def killed_leader(*more: FaultSpec) -> Schedule:
    """Ten seconds of three servers, in which the leader is killed."""
    kill = FaultSpec(id="f1", type="kill", at_s=KILL_AT_S, for_s=1.0, targets="leader")
    return Schedule(
        seed=7,
        servers=3,
        duration_s=26.0,
        warm_up_s=1.0,
        majority_at_s=6.0,
        full_recovery_at_s=16.0,
        faults=(*more, kill),
    )


RECIPE = RunRecipe(3, 3, killed_leader(), "forgets-epoch", parameters=SimulationParameters())
"""The bug: a server that starts again has forgotten the epoch that it accepted.  So the kill decides."""


def short_run(folder: Path) -> tuple[str, str]:
    """Options for a run of `killed_leader`, which is saved in this folder.  A generated run costs several times as
    much.
    """
    killed_leader().save(folder / "killed-leader.json")
    return "--schedule", str(folder / "killed-leader.json")


def simulate(*arguments: object) -> int:
    """Run the command in this process, and return its exit code."""
    with pytest.raises(SystemExit) as stop:
        main(["simulate", *map(str, arguments)])
    assert isinstance(stop.value.code, int)
    return stop.value.code
