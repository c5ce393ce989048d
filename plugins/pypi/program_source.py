"""The program source `pypi`."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import AbstractContextManager

from onethrone.extension import Parts
from onethrone.harness.systems.packages.program_cache import ProgramTree
from onethrone.harness.systems.packages.source import FetchedProgram, FetchRequest, ProgramSource
from onethrone.plugins.pypi import pypi
from onethrone.plugins.pypi.plan import PackagesPart
from onethrone.systems import Program


class PyPISource(ProgramSource):
    """Fetches the project on PyPI that a program names, optionally with extras, as in "patroni[etcd3]"."""

    title = "PyPI"
    origin_pattern = re.compile(r"\w[\w.-]{0,99}(\[[\w.,-]{1,99}\])?", re.ASCII)
    has_modules = True
    shares_tree = True  # Python can import only one release of each package

    def fetched(self, request: FetchRequest) -> AbstractContextManager[ProgramTree]:
        """Installs the host's packages together, in the releases that the plan's `packages` has for them."""
        pinned = request.pins.get(PackagesPart) or PackagesPart()
        return pypi.fetched(_requirements(request), request.host, pinned.packages)

    def releases(self, program: Program) -> tuple[str, ...]:
        """Returns the project's versions."""
        return pypi.list_releases(program.origin.partition("[")[0])

    def version_in(self, tree: ProgramTree, program: Program) -> str:
        """Returns the version of the program's own project in the shared tree."""
        return pypi.version_in(tree, program.origin)

    def pins(self, installed: Sequence[FetchedProgram], upgrades: Sequence[FetchedProgram]) -> Parts:
        """Returns the releases that pip chose, as the plan's `packages`."""
        resolutions = [
            pypi.Resolution.of(_requirements(request), request.host, tree.packages)
            for request, tree in (*installed, *upgrades)
        ]
        return Parts(PackagesPart(tuple(dict.fromkeys(resolutions))))


def _requirements(request: FetchRequest) -> list[str]:
    return sorted({f"{one.origin}=={one.version}" if one.version else one.origin for one in request.together})
