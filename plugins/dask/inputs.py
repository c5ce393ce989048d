"""How other plug-ins say what a Dask worker needs from the controller's machine.

Each offers one `WorkerInputs` to `dask`. All are asked, because one plug-in's file may refer to another's.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any

from onethrone.extension import offered, offers_to
from onethrone.harness.plan.schema import Plan

SettingValues = dict[str, Any] | None
"""The settings of a system, or None for its defaults."""


class WorkerInputs:
    """The files and environment variables that a plug-in reads during a run."""

    variables: tuple[str, ...] = ()
    """The environment variables that are passed on. They are never written to a file, so they may hold secrets."""

    def files(self, system: Path, settings: SettingValues) -> Iterable[Path]:
        """Returns the files that this system file refers to."""
        return ()

    def systems(self, system: Path, settings: SettingValues) -> Iterable[tuple[Path, SettingValues]]:
        """Returns the other system files that this system file refers to, each with its settings."""
        return ()

    def uploads(self, run: Plan) -> Iterable[str]:
        """Returns the files and folders that the plug-in's plan keys copy to hosts."""
        return ()


def offered_inputs() -> list[WorkerInputs]:
    """Loads the offers of all installed plug-ins. Raises PluginError if one has the wrong type."""
    return [offered(load, WorkerInputs) for load in offers_to("dask").values()]
