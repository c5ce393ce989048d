"""The inputs of a simulated run, from which any process can repeat it."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from onethrone.harness import HarnessError
from onethrone.harness.results import folder as folders
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.simulator.run import simulate
from onethrone.harness.simulator.simulated_run import SimulatedRun, SimulatorSettings
from onethrone.nemesis.schedule import Schedule


class RunRecipe(NamedTuple):
    """All the inputs that determine a simulated run."""

    seed: int
    servers: int
    schedule: Schedule | None = None
    bug: str = ""
    settings: SimulatorSettings = SimulatorSettings()
    parameters: SimulationParameters | None = None

    def run(self, save_to: Path | None = None) -> SimulatedRun:
        return simulate(**self._asdict(), save_to=save_to)

    def run_and_save(self, results: Path, name: str) -> tuple[SimulatedRun, Path]:
        """The run, and its new folder below `results`.  Raises UsageError, or HarnessError if it cannot be saved."""
        folder = folders.create(results, name)
        with folder.in_progress():
            try:
                return self.run(save_to=folder.path), folder.path
            except OSError as error:
                raise HarnessError(f"{folder.path}: the run cannot be saved: {error.strerror or error}") from None
