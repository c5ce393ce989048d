"""The interface of the extension point `program_sources`: a place that programs are fetched from."""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import ClassVar, NamedTuple

from onethrone.extension import NO_PARTS, ExtensionPoint, Named, Parts
from onethrone.harness.systems.packages.program import Program
from onethrone.harness.systems.packages.program_cache import HostPlatform, ProgramTree

PLAIN_NAME = re.compile(r"\w[\w.+-]{0,99}", re.ASCII)


@dataclass(frozen=True)
class FetchRequest:
    """A program that is wanted for one kind of host.

    Attributes:
        program: The program, which has passed `ProgramSource.problems`.
        host: The platform that it must run on.
        together: With `ProgramSource.shares_tree`, all of the host's programs from this source. Else only `program`.
        pins: The parts of the plan. In a rerun, they include what `ProgramSource.pins` returned.
    """

    program: Program
    host: HostPlatform
    together: Sequence[Program]
    pins: Parts = NO_PARTS


class FetchedProgram(NamedTuple):
    """A request, and the files that were fetched for it."""

    request: FetchRequest
    tree: ProgramTree


class ProgramSource(ABC):
    """Fetches programs on the controller. Its name is a keyword of `Program`, and a key in a file's `[programs]`.

    On a host, `programs/NAME` links to the fetched tree, and the tree's `bin` comes first on `PATH`.

    Attributes:
        title: Its name in messages, as in "the conda-forge package etcd".
        origin_pattern: What a valid `Program.origin` looks like. Be strict, because it may come from an untrusted run.
        has_commands: Whether its programs are put on the hosts' search paths and checked there. If not, the server's
            command has to find them through `programs/NAME`.
        has_modules: Whether a tree also goes on `PYTHONPATH`, so that a program may be a Python module.
        shares_tree: Whether all of a host's programs from this source are installed together in one tree.
        has_digests: Whether the origin selects the release, and a tree's version is the digest that the origin had in
            its registry. A tree without a digest then exists only on this machine.
    """

    title: ClassVar[str]
    origin_pattern: ClassVar[re.Pattern[str]] = PLAIN_NAME
    has_commands: ClassVar[bool] = True
    has_modules: ClassVar[bool] = False
    shares_tree: ClassVar[bool] = False
    has_digests: ClassVar[bool] = False

    @abstractmethod
    def fetched(self, request: FetchRequest) -> AbstractContextManager[ProgramTree]:
        """Fetches a program with `program_cache.cached`, and keeps it during the block. Raises UnavailableProgram."""

    def problems(self, program: Program) -> Iterator[str]:
        """Yields a message for each mistake in the program's origin."""
        if not self.origin_pattern.fullmatch(program.origin):
            yield f"{program.source} must be a package name, not {program.origin!r}"

    def releases(self, program: Program) -> tuple[str, ...]:
        """Returns the program's versions, oldest first. Raises UnavailableProgram."""
        return ()

    def describe(self, program: Program) -> str:
        """Returns what a dry run says that a host receives."""
        return f"{program.name} from the {self.title} package {program.origin} {program.version}".strip()

    def version_in(self, tree: ProgramTree, program: Program) -> str:
        """Returns the version that was fetched, for the history."""
        return tree.version or program.version

    def pins(self, installed: Sequence[FetchedProgram], upgrades: Sequence[FetchedProgram]) -> Parts:
        """Returns the parts of a plan (see `plan_keys`) with which a rerun gets the same files.

        Args:
            installed: What this source fetched for the start of the run.
            upgrades: What it fetched for `upgrade` faults.
        """
        return NO_PARTS


PROGRAM_SOURCES: ExtensionPoint[Named[ProgramSource]] = ExtensionPoint("program_sources")
