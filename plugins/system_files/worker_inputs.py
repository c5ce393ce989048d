"""Names the files that a campaign sends to its Dask workers (`plugins.dask.inputs`)."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from onethrone.harness.util.filesystem import saved_copies
from onethrone.plugins.dask.inputs import SettingValues, WorkerInputs
from onethrone.plugins.system_files import schema, sources


class SystemFileInputs(WorkerInputs):
    """The `[files]` of a system file."""

    def files(self, system: Path, settings: SettingValues) -> Iterator[Path]:
        """Yields the file's sources, or the campaign's copies of them."""
        for name in sources.names(schema.document_of(system), settings):
            yield saved_copies.find(system, name)
