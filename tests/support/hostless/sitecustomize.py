"""Lets a campaign run without hosts: Python imports this at its start, if this folder is on PYTHONPATH.

A run's child simulates its plan, in a fraction of a second, and no host is checked.  The controller, its runners, the
checkers and the reports are the real ones.
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any


def simulate_plan(folder: Path, results: Path, request: object) -> Any:
    from onethrone.harness.plan.file import read
    from onethrone.harness.process import exit_codes
    from onethrone.harness.simulator.parameters import SimulationParameters
    from onethrone.harness.simulator.recipe import RunRecipe
    from onethrone.harness.simulator.simulated_run import SimulatorSettings

    plan = read(folder / process.PLAN)
    settings, parameters = SimulatorSettings(duration_s=35.0), SimulationParameters(fault_types=plan.nemesis.faults)
    recipe = RunRecipe(plan.seed or 0, 3, None, plan.ensemble.bug, settings, parameters)
    run, _ = recipe.run_and_save(results, folder.name)
    return exit_codes.for_verdict(run.valid), process.Ending(), None


if "run" in sys.orig_argv:
    from onethrone.harness.series import process

    process._execute = simulate_plan
elif "campaign" in sys.orig_argv or "check" in sys.orig_argv:
    from onethrone.harness.campaign.planning import host_check

    host_check.check = lambda plan, log: {}
