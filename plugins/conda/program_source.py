"""The program source `conda`."""

from __future__ import annotations

from contextlib import AbstractContextManager

from onethrone.harness.systems.packages.program_cache import ProgramTree
from onethrone.harness.systems.packages.source import FetchRequest, ProgramSource
from onethrone.plugins.conda import conda
from onethrone.systems import Program


class CondaSource(ProgramSource):
    """Fetches the package on conda-forge that a program names."""

    title = "conda-forge"

    def fetched(self, request: FetchRequest) -> AbstractContextManager[ProgramTree]:
        """Installs the package with its dependencies."""
        return conda.fetched(request.program.origin, request.program.version, request.host)

    def releases(self, program: Program) -> tuple[str, ...]:
        """Returns the package's versions for this machine's architecture."""
        return conda.list_releases(program.origin)
