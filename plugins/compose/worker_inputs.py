"""Names the files that a campaign sends to its Dask workers (`plugins.dask.inputs`)."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from onethrone.plugins.compose import copies
from onethrone.plugins.compose import file as compose_file
from onethrone.plugins.dask.inputs import SettingValues, WorkerInputs
from onethrone.plugins.system_files import schema


class ComposeWorkerInputs(WorkerInputs):
    """The campaign's copy of a Compose file, and the secrets that the copy leaves out."""

    variables = (compose_file.INHERITED,)

    def files(self, system: Path, settings: SettingValues) -> Iterator[Path]:
        """Yields the Compose file, and the copies of what it mounts."""
        if compose := schema.compose_file_of(system, settings):
            yield compose
            yield from copies.folder_of(compose).glob(f"{copies.MOUNT_PREFIX}*")
