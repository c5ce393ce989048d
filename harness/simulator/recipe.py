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
        """Simulates the run, and saves it in the empty folder `save_to` if that is given."""
        return simulate(**self._asdict(), save_to=save_to)

    def run_and_save(self, results: Path, name: str) -> tuple[SimulatedRun, Path]:
        """Simulates the run and saves it in a new folder below `results`. Returns the run and the folder.

        Raises UsageError, or HarnessError if the run cannot be saved.
        """
        folder = folders.create(results, name)
        with folder.in_progress():
            try:
                return self.run(save_to=folder.path), folder.path
            except OSError as error:
                raise HarnessError(f"{folder.path}: the run cannot be saved: {error.strerror or error}") from None
