"""The program source `maven`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager

from onethrone.harness.systems.packages.program_cache import ProgramTree
from onethrone.harness.systems.packages.source import FetchRequest, ProgramSource
from onethrone.plugins.maven import coordinates, maven
from onethrone.systems import Program


class MavenSource(ProgramSource):
    """Fetches the jars of "GROUP:ARTIFACT", and of any "GROUP:ARTIFACT:VERSION" after it, into one folder."""

    title = "Maven"
    origin_pattern = coordinates.ORIGIN
    has_commands = False

    def fetched(self, request: FetchRequest) -> AbstractContextManager[ProgramTree]:
        """Fetches the artifacts with their runtime dependencies. All hosts get the same jars."""
        return maven.fetched(coordinates.parse(request.program.origin, request.program.version))

    def problems(self, program: Program) -> Iterator[str]:
        """Yields a message for each mistake in the coordinates or the version."""
        if not self.origin_pattern.fullmatch(program.origin):
            yield (
                "maven must be GROUP:ARTIFACT, optionally followed by more libraries as GROUP:ARTIFACT:VERSION "
                f"with exact releases, not {program.origin!r}"
            )
        elif len({artifact.project for artifact in coordinates.parse(program.origin, "")}) < len(
            program.origin.split()
        ):
            yield f"maven names the same artifact twice: {program.origin!r}"
        if program.version and not coordinates.VERSION.fullmatch(program.version):
            yield f"a version from Maven must be a release such as 1.2.3, not {program.version!r}"

    def releases(self, program: Program) -> tuple[str, ...]:
        """Returns the releases of the first artifact."""
        return maven.list_releases(coordinates.parse(program.origin, "")[0])

    def describe(self, program: Program) -> str:
        """Names the first artifact."""
        return f"{program.name} from the Maven artifact {coordinates.parse(program.origin, program.version)[0]}"
