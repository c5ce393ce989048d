"""Fetches the programs that a system needs, from wherever its `Program` says.  docs/system-files.md is the guide.

    host = HostPlatform("x86_64", "3.11.2", "2.36")
    with fetched(Program("mongod", conda="mongodb", version="8.0.23"), host) as tree:
        tree.path / "bin" / "mongod"

Only the controller fetches, so hosts need no network.  `harness.runs.programs` puts the trees on the hosts.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from pathlib import Path

from onethrone.extension import NO_PARTS, Parts, by_name
from onethrone.harness.systems.interface import Program
from onethrone.harness.systems.packages import uploads
from onethrone.harness.systems.packages.program_cache import HostPlatform, ProgramTree, UnavailableProgram, cached
from onethrone.harness.systems.packages.source import PLAIN_NAME, PROGRAM_SOURCES, FetchRequest, ProgramSource

_VERSION = re.compile(r"\w[\w.!+-]{0,39}", re.ASCII)


class _Uploads(ProgramSource):
    title = "upload"

    def fetched(self, request: FetchRequest) -> AbstractContextManager[ProgramTree]:
        """Copies the file or folder into the cache."""
        name, path = request.program.name, Path(request.program.origin)
        sha256 = uploads.sha256(path)
        key = ["upload", name, path.suffix, sha256]  # the suffix says whether it is a script
        return cached(name, key, functools.partial(uploads.copy, path, sha256, name))

    def problems(self, program: Program) -> Iterator[str]:
        """Accepts any path."""
        yield from ()

    def releases(self, program: Program) -> tuple[str, ...]:
        """Returns the values of `{version}` for which the path exists."""
        return uploads.list_releases(program.origin) if "{version}" in program.origin else ()

    def describe(self, program: Program) -> str:
        """Names the path."""
        return f"{program.name}, uploaded from {program.origin}"


def source_names() -> list[str]:
    """Returns the names of all sources that a `Program` can have."""
    return [*by_name(PROGRAM_SOURCES), "upload", "debian"]


def find_source(name: str) -> ProgramSource | None:
    """Returns the source with this name, or None if it is not installed or fetches nothing."""
    if name == "upload":
        return _Uploads()
    declared = by_name(PROGRAM_SOURCES).get(name)
    return declared[1]() if declared else None


def source_of(program: Program) -> ProgramSource:
    """Returns the source of a program that `is_fetched`. Raises UnavailableProgram if it is not installed."""
    source = find_source(program.source)
    if source is None:
        raise UnavailableProgram(next(problems(program)), where=program.name)
    return source


def problems(program: Program) -> Iterator[str]:
    """Yields a message for each mistake in a `Program`.

    The checks are strict, because the names end up in paths and in pip's arguments.
    """
    if len(program.origins) > 1:
        yield f"can have only one of {', '.join(source_names())}"
    if not (PLAIN_NAME.fullmatch(program.name) or (program.name.startswith("/") and not program.is_fetched)):
        yield f"the key must be the name of a command or library, not {program.name!r}"
    for name, origin in program.origins:
        if source := find_source(name):
            yield from source.problems(replace(program, origins=((name, origin),)))
        elif name != "debian":
            yield f"no installed plug-in provides the source {name!r} (available: {', '.join(source_names())})"
        elif not PLAIN_NAME.fullmatch(origin):
            yield f"debian must be a package name, not {origin!r}"
    if program.version and not _VERSION.fullmatch(program.version):
        yield f"version must be an exact version such as 1.2.3, not {program.version!r}"
    if "\0" in program.upload + program.name:
        yield "a path cannot contain a null character"


def _require_valid(program: Program) -> None:
    for problem in problems(program):
        raise UnavailableProgram(problem, where=program.name)


def request_for(
    program: Program, host: HostPlatform, pins: Parts = NO_PARTS, beside: Sequence[Program] = ()
) -> FetchRequest:
    """Returns the request for a program on a host that also needs those `beside` it. Raises UnavailableProgram."""
    together = [program]
    if source_of(program).shares_tree:
        together += [other for other in beside if other.source == program.source and other != program]
    for each in together:
        _require_valid(each)
    return FetchRequest(program, host, together, pins)


def fetched(program: Program, host: HostPlatform) -> AbstractContextManager[ProgramTree]:
    """Returns a context manager that fetches a program for this platform, and keeps it in the cache during the block.

    The program must have a source (`Program.is_fetched`). Raises UnavailableProgram, or UsageError if the cache cannot
    be written.
    """
    return source_of(program).fetched(request_for(program, host))


def releases_of(program: Program) -> tuple[str, ...]:
    """List the releases of a program, for `Versioned.releases`.

    Args:
        program: A program whose source lists its releases, or whose name contains `{version}`.

    Returns:
        Every version, oldest first.  Empty for any other program.

    Raises:
        UsageError: The package does not exist, or its registry is unreachable.
    """
    source = find_source(program.source)
    # An origin that selects the release is not valid until `{version}` has been filled in.
    if not (source and source.has_digests and "{version}" in program.origin):
        _require_valid(program)
    return source.releases(program) if source else ()
