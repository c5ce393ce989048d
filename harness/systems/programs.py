"""Fetches the programs that a system needs, from wherever its `Program` says.  docs/system-files.md is the guide.

    with fetched(Program("mongod", conda="mongodb", version="8.0.23"), Platform("x86_64", "3.11.2", "2.36")) as tree:
        tree.path / "bin" / "mongod"

Only the controller fetches, so hosts need no network.  `harness.runs.programs` puts the trees on the hosts.
"""

from __future__ import annotations

import contextlib
import functools
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from onethrone.harness.systems.interface import Program
from onethrone.harness.systems.packages import uploads
from onethrone.harness.systems.packages.program_cache import Platform, ProgramTree, UnavailableProgram, cached
from onethrone.plugins.conda import conda
from onethrone.plugins.images import sources as images
from onethrone.plugins.pypi import pypi

SOURCES = ("conda", "pypi", "upload", "image", "debian")
_NAME = re.compile(r"\w[\w.+-]{0,99}", re.ASCII)
_REQUIREMENT = re.compile(r"\w[\w.-]{0,99}(\[[\w.,-]{1,99}\])?", re.ASCII)
_VERSION = re.compile(r"\w[\w.!+-]{0,39}", re.ASCII)


def problems(program: Program) -> Iterator[str]:
    """Yields a message for each mistake in a `Program`.

    The checks are strict, because the names end up in paths and in pip's arguments.
    """
    if sum(bool(getattr(program, source)) for source in SOURCES) > 1:
        yield f"can have only one of {', '.join(SOURCES)}"
    if not (_NAME.fullmatch(program.name) or (program.name.startswith("/") and not program.is_fetched)):
        yield f"the key must be the name of a command or library, not {program.name!r}"
    for source, pattern in (("conda", _NAME), ("pypi", _REQUIREMENT), ("debian", _NAME)):
        if (package := getattr(program, source)) and not pattern.fullmatch(package):
            yield f"{source} must be a package name, not {package!r}"
    if program.version and not _VERSION.fullmatch(program.version):
        yield f"version must be an exact version such as 1.2.3, not {program.version!r}"
    if program.image:
        yield from images.problems(program.image)
    if "\0" in program.upload + program.name:
        yield "a path cannot contain a null character"


def fetched(
    program: Program,
    host: Platform,
    pins: Sequence[str] = (),
    *,
    beside: Sequence[Program] = (),
    resolutions: Sequence[pypi.Resolution] = (),
) -> contextlib.AbstractContextManager[ProgramTree]:
    """Returns a context manager that fetches a program for this platform, and keeps it in the cache during the block.

    The program must have a source (`Program.is_fetched`). `pins` are the plan's `images`, and `resolutions` its
    `packages`. A program from PyPI shares one tree with the PyPI programs `beside` it, because Python can import only
    one release of each package. Raises UnavailableProgram, or UsageError if the cache cannot be written.
    """
    for each in (program, *(other for other in beside if other.pypi)):
        for problem in problems(each):
            raise UnavailableProgram(problem, where=each.name)
    if program.conda:
        return conda.fetched(program.conda, program.version, host)
    if program.image:
        return images.fetched(program.image, host.machine, pins, program.build)
    if program.pypi:
        return pypi.fetched(requirements_of([program, *beside]), host, resolutions)
    source = Path(program.upload)
    sha256 = uploads.sha256(source)
    return cached(
        program.name, ["upload", program.name, sha256], functools.partial(uploads.copy, source, sha256, program.name)
    )


def requirements_of(programs: Iterable[Program]) -> list[str]:
    """Returns the sorted requirements, as pip takes them, of those programs that come from PyPI."""
    return sorted({f"{one.pypi}=={one.version}" if one.version else one.pypi for one in programs if one.pypi})


def releases_of(program: Program) -> tuple[str, ...]:
    """List the releases of a program, for `Versioned.releases`.

    Args:
        program: A program from conda-forge or PyPI, or an upload or an image whose name contains `{version}`.

    Returns:
        Every version, oldest first.  Empty for any other program.

    Raises:
        UsageError: The package does not exist, or its registry is unreachable.
    """
    if "{version}" in program.image:
        is_archive = program.image.startswith("/")
        return uploads.list_releases(program.image) if is_archive else images.list_releases(program.image)
    for problem in problems(program):
        raise UnavailableProgram(problem, where=program.name)
    if program.conda:
        return conda.list_releases(program.conda)
    if program.pypi:
        return pypi.list_releases(program.pypi.partition("[")[0])
    return uploads.list_releases(program.upload) if "{version}" in program.upload else ()
