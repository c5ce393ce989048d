"""Running `onethrone simulate` in a test, and a run that fails."""

from __future__ import annotations

import pytest

from onethrone.harness.cli.onethrone import main
from onethrone.harness.simulator.branching import RunRecipe
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.nemesis.faults import Fault
from onethrone.nemesis.schedule import Schedule

KILL_AT_S = 4.0


def killed_leader(*more: Fault) -> Schedule:
    """Ten seconds of three servers, in which the leader is killed."""
    kill = Fault(id="f1", kind="kill", at_s=KILL_AT_S, for_s=1.0, targets="leader")
    return Schedule(7, 3, 26.0, 1.0, 6.0, 16.0, (*more, kill))


RECIPE = RunRecipe(3, 3, killed_leader(), "forgets-epoch", parameters=SimulationParameters())
"""The bug: a server that starts again has forgotten the epoch that it accepted.  So the kill decides."""


def simulate(*words: object) -> int:
    """In this process; the exit code."""
    with pytest.raises(SystemExit) as ended:
        main(["simulate", *map(str, words)])
    assert isinstance(ended.value.code, int)
    return ended.value.code
