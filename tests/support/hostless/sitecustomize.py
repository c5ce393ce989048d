"""Lets a campaign run without hosts: Python imports this at its start, if this folder is on PYTHONPATH.

A run's child simulates a short schedule with the plan's bug, and no host is checked.  The controller, its
runners, the checkers and the reports are the real ones.
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any


def simulate_plan(folder: Path, results: Path, request: object) -> Any:
    from onethrone.harness.plan.file import read
    from onethrone.harness.simulator.parameters import SimulationParameters
    from onethrone.harness.simulator.recipe import RunRecipe
    from onethrone.harness.util.process import exit_codes
    from onethrone.nemesis.faults import FaultSpec
    from onethrone.nemesis.schedule import Schedule

    plan = read(folder / process.PLAN)
    # Two failovers are enough to show the planted bugs half-quorum and forgets-epoch.
    schedule = Schedule(
        seed=0,
        servers=3,
        duration_s=9.0,
        warm_up_s=1.0,
        majority_at_s=7.0,
        full_recovery_at_s=8.0,
        faults=(FaultSpec("f1", "kill", 1.0, 1.0, "leader"), FaultSpec("f2", "pause", 3.0, 3.0, "leader")),
        until="converged",
    )
    recipe = RunRecipe(plan.seed or 0, 3, schedule, plan.ensemble.bug, parameters=SimulationParameters())
    run, _ = recipe.run_and_save(results, folder.name)
    return exit_codes.for_verdict(run.valid), process.Ending(), None


if "run" in sys.orig_argv:
    from onethrone.harness.runs.series import process

    process._execute = simulate_plan
elif "campaign" in sys.orig_argv or "check" in sys.orig_argv:
    from onethrone.harness.campaign.planning import host_check

    host_check.check = lambda plan, log: {}
