"""Describes where a history that was imported from logs came from. This is the `imported` field of the `run` op.

Logs do not show which faults were active, or exactly how far apart the hosts' clocks were. So only `unique-leader` is
checked, which needs neither, and the run can never pass (checker/rules.md, "Imported histories").
"""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from onethrone.checker.history import Time
from onethrone.checker.model.extensions import RunKeys
from onethrone.checker.model.schema import RunOp, RunPart


class ImportedFile(msgspec.Struct):
    """How one log file was read. Each of its `lines` is counted as either `understood` or `skipped`."""

    path: str
    system: str = ""
    """The system that was recognized as the file's source, or "" if none was."""
    envelope: str = ""
    layout: str = ""
    servers: list[str] = []
    """The hosts whose lines are in the file."""
    lines: int = 0
    understood: int = 0
    skipped: dict[str, int] = {}
    """The number of skipped lines for each reason, such as "not about elections"."""
    zone: Literal["stated", "given", "assumed"] = "stated"
    """Whether the time zone was stated in the file, given by the user, or assumed to be UTC."""
    year: Literal["stated", "given", "assumed"] = "stated"
    resolution_ns: int = 0
    """The precision of the file's coarsest timestamp."""
    notes: list[str] = []
    """Anything else that the user should know, such as that the file is truncated, or why it was not read."""


class ImportedClock(msgspec.Struct):
    """How far a host's clock was ahead of the reference host's clock, in ns, inferred from cause and effect."""

    offset_ns: int = 0
    """The best estimate of the offset. It was subtracted from the host's timestamps."""
    min_ns: int | None = None
    max_ns: int | None = None
    """The limits of the offset. If one is None, it is unknown, and `time_error` covers only the other side."""
    contradictory: bool = False
    """Whether no constant offset fits all of the host's lines, so its clock must have jumped or drifted."""
    steps: int = 0
    """How often the host's log jumps back in time. The offset applies to the longest stretch without a jump."""

    @property
    def is_bounded(self) -> bool:
        """Whether the offset has consistent lower and upper limits, so that `time_error` can be trusted."""
        return self.min_ns is not None and self.max_ns is not None and not self.contradictory


class ImportedServer(msgspec.Struct):
    """What the logs reveal about one server of the cluster."""

    names: list[str] = []
    """All IDs, names and addresses that the logs use for the server."""
    since: Time | None = None
    until: Time | None = None
    """The times of the server's first and last line, in ns since time 0, or None if it has no log."""
    contact: Time | None = None
    """The time of its last heartbeat line, or None if it logged none."""


class Imported(msgspec.Struct):
    """Where an imported history came from, and what had to be assumed."""

    system: str
    started_at_ns: Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]
    """The wall time of time 0 on the reference host's clock, in nanoseconds since 1970."""
    title: str = ""
    run_as: str = ""
    """The system to run in order to reproduce the incident, or "" if there is none."""
    version: str = ""
    """The last release that a server logged."""
    zone: str = ""
    """The zone that the user gave, such as "Europe/Berlin" or "+02:00". Without one, show times as UTC."""
    files: list[ImportedFile] = []
    servers: dict[str, ImportedServer] = {}
    reference: str = ""
    """The host whose clock defines the times in the history."""
    clocks: dict[str, ImportedClock] = {}
    """The clock offset of each host that has a log."""
    assumptions: list[str] = []
    """What the importer had to assume, as complete sentences."""
    has_quorum: bool = True
    """False if a leader needs no followers, like the holder of a lock."""


class _HostKeys(msgspec.Struct, frozen=True):
    logged: bool = True


class ImportedRunPart(RunPart, frozen=True):
    """The keys of the `run` op that describe an imported history."""

    imported: Imported | None = None
    ensemble: dict[str, _HostKeys] = msgspec.field(default_factory=dict)


def imported_of(run: RunOp) -> Imported | None:
    """Returns where the history came from, or None if it was not made from logs."""
    part = run.parts.get(ImportedRunPart)
    return part.imported if part else None


def hosts_without_logs(run: RunOp) -> list[str]:
    """Returns the servers that are only mentioned in the logs of other servers."""
    part = run.parts.get(ImportedRunPart) or ImportedRunPart()
    return [host for host, keys in part.ensemble.items() if not keys.logged]


EXTENSIONS = (RunKeys(ImportedRunPart),)
