"""What a history says about itself if it was made from logs: the `imported` field of the op `run`.

Nobody knows which faults were active in such a history, or how far apart the clocks of its hosts were.  So only
`unique-leader` is judged, which needs neither, and the verdict is never valid (docs/checking.md, "Imported histories").
"""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from onethrone.checker.history.op import Time


class ImportedFile(msgspec.Struct):
    """What became of one file.  Each of its `lines` is either `understood` or `skipped`."""

    path: str
    system: str = ""
    """The system that it was taken for; empty if none was recognized."""
    envelope: str = ""
    layout: str = ""
    servers: list[str] = []
    """The hosts whose lines it has."""
    lines: int = 0
    understood: int = 0
    skipped: dict[str, int] = {}
    """The number of lines by reason, which is a phrase such as "not about elections"."""
    zone: Literal["stated", "given", "assumed"] = "stated"
    """Whether the file states its time zone, the user gave it, or we took it for UTC."""
    year: Literal["stated", "given", "assumed"] = "stated"
    resolution_ns: int = 0
    """The unit of the last digit of its coarsest timestamp."""
    notes: list[str] = []
    """Anything else that the user should know, such as that the file is truncated, or why it was not read."""


class ImportedClock(msgspec.Struct):
    """How far a host's clock was ahead of the reference host's, in nanoseconds, as cause and effect bound it."""

    offset_ns: int = 0
    """The best estimate.  It was subtracted from the host's times."""
    min_ns: int | None = None
    max_ns: int | None = None
    """None if nothing bounds it on that side.  `time_error` then covers only the other side."""
    contradictory: bool = False
    """Whether no constant offset fits all its lines, so that the clock must have jumped or drifted."""
    steps: int = 0
    """How often its log goes back in time.  The offset is that of its longest stretch."""

    @property
    def is_bounded(self) -> bool:
        """Whether `time_error` is a true bound for this host."""
        return self.min_ns is not None and self.max_ns is not None and not self.contradictory


class ImportedServer(msgspec.Struct):
    """A server of the ensemble, as the logs know it."""

    names: list[str] = []
    """Everything that the logs call it: ids, names and addresses."""
    since: Time | None = None
    until: Time | None = None
    """The times of its first and its last line, in nanoseconds of the history; None if it has no log."""


class Imported(msgspec.Struct):
    """Where an imported history came from, and what had to be assumed."""

    system: str
    started_at_ns: Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]
    """The wall time of time 0 on the reference host's clock, in nanoseconds since 1970."""
    title: str = ""
    run_as: str = ""
    """The system that a run can start to repeat the incident; empty if there is none."""
    version: str = ""
    """The last release that a server logged."""
    zone: str = ""
    """The zone that the user gave, such as "Europe/Berlin" or "+02:00".  Without one, show times as UTC."""
    files: list[ImportedFile] = []
    servers: dict[str, ImportedServer] = {}
    reference: str = ""
    """The host by whose clock the history's times go."""
    clocks: dict[str, ImportedClock] = {}
    """For each host that has a log."""
    assumptions: list[str] = []
    """Whole sentences."""
    has_quorum: bool = True
    """False if a leader needs no followers, as the holder of a lock does not."""
