"""Names the files that a campaign sends to its Dask workers (`plugins.dask.inputs`)."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from onethrone.harness.systems import notation
from onethrone.plugins.dask.inputs import SettingValues, WorkerInputs
from onethrone.plugins.leases.systems.file import store_file
from onethrone.plugins.system_files import schema


class LockServiceInputs(WorkerInputs):
    """The lock service of a lease test."""

    def systems(self, system: Path, settings: SettingValues) -> Iterator[tuple[Path, SettingValues]]:
        """Yields the lock service's own system file, if it has one."""
        if store := store_file(schema.document_of(system), system, settings):
            yield Path(store.name), notation.settings_table(store.settings)
