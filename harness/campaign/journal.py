"""The journal of a campaign: what was planned, begun, ended and counted, so that a kill at any instant loses nothing.

The format
----------

`campaign.jsonl` in the campaign's folder; one JSON object a line, `{"at": seconds since 1970, "what": ..., ...}`:

=============  ========================================================================================================
`session`      a controller began: `pid`, `length_s` (how long it means to go on)
`plan`         a job was decided: `job` with all that it takes.  It has an id before anything of it is begun.
`begin`        a process was started for it: `id`, `pid`
`end`          that process is gone: `id`, `code`, and in `why` what the controller ended it for ("" is nothing)
`count`        it is judged and counted, once: `id`, and `runs` (see `tally.Counted`) or, of what follows a run, `said`
`thin`         the folder of a passing run was removed: `id`
`alive`        now and then: `rss_mb` of the controller, `free_mb` of the disk
`announce`     the webhook is called for an `event`
`over`         the session ended: `why`
=============  ========================================================================================================

Crash rules
-----------

1.  A line is written whole, with one `write` to a file opened for appending.  `plan` is written before anything is
    done, the others after it was done.
2.  A write that fails half-way (the disk is full) is taken back; the error is raised.
3.  A last line that is cut is what a crash leaves: the reader leaves it out, and a writer that goes on takes it away.
4.  A job that was begun and not ended was under way when the controller died.  It is not begun again under its id:
    what is there of it is judged (a run on hosts), or it goes on where it was (a batch of seeds, which has a file of
    its own with a line a seed).
5.  Only `count` counts, and there is one of an id: a second one is an error that names the line.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from onethrone.checker.history import JSON_ERRORS
from onethrone.harness import UsageError
from onethrone.harness.common import files

SPEC, SEEDS = "job.json", "seeds.jsonl"
"""In a job's folder: its `JobSpec`, and how far a batch has come."""

FILE = "campaign.jsonl"
REMEDY = "It was changed or damaged: put it back from a copy, or begin a new campaign; the runs that are there stay."

_encoder = msgspec.json.Encoder()
_decoder = msgspec.json.Decoder(dict[str, Any])

# A journal may be anybody's, and folders of these names are made and removed.
_Name = Annotated[str, msgspec.Meta(pattern=r"\A[\w-]*\Z")]
_Below = Annotated[str, msgspec.Meta(pattern=r"\A(\w[\w.-]*(/\w[\w.-]*)*)?\Z")]


class Job(msgspec.Struct, omit_defaults=True):
    """Something that a child process does."""

    id: _Name
    kind: _Name
    """"hosts" or "simulate", which are runs; "replay" or "shrink", which follow a failing one."""
    place: str
    """An ensemble of hosts, or "simulator"."""
    setting: str = ""
    servers: int = 0
    mix: str = ""
    seed: int = 0
    """Of the run, or the first of the batch."""
    seeds: int = 1
    """How many of the batch."""
    system: str = ""
    bug: str = ""
    canary: bool = False
    group: _Name = ""
    """Of failures; what it follows."""
    run: _Below = ""
    """The folder of the failing run that it follows, in the campaign's."""
    guided: bool = False
    """The batch is a guided search."""
    repeats: str = ""
    """The id of the run that this one repeats, because its hosts made it unknown."""

    @property
    def is_run(self) -> bool:
        return self.kind in ("hosts", "simulate")


class JobSpec(msgspec.Struct):
    """What a job's child has to know."""

    job: Job
    kept: dict[str, int] = {}
    """Key of a signature -> number of its runs' folders that are already kept."""


def read_spec(folder: Path) -> JobSpec:
    """Of the job with this folder."""
    return msgspec.json.decode((folder / SPEC).read_bytes(), type=JobSpec)


class CampaignJournal:
    """Appends to the journal of a folder."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / FILE
        self._fd = os.open(self.path, os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o644)
        self._size = os.fstat(self._fd).st_size
        self._take_away_a_cut_line()

    def write(self, what: str, **about: Any) -> dict[str, Any]:
        """One line; returns what it says.  Raises OSError, and then nothing of it is in the file."""
        entry = {"at": round(time.time(), 3), "what": what, **about}
        line = _encoder.encode(entry) + b"\n"
        try:
            left = memoryview(line)
            while left:
                left = left[os.write(self._fd, left) :]
        except OSError:
            os.ftruncate(self._fd, self._size)
            raise
        self._size += len(line)
        return entry

    def sync(self) -> None:
        os.fdatasync(self._fd)

    def close(self) -> None:
        os.close(self._fd)

    def _take_away_a_cut_line(self) -> None:
        tail = b""
        at = self._size
        while at and b"\n" not in tail:
            step = min(at, 1 << 16)
            at -= step
            tail = os.pread(self._fd, step, at) + tail
        whole = at + tail.rfind(b"\n") + 1
        if whole < self._size:
            os.ftruncate(self._fd, whole)
            self._size = whole


def read(folder: Path) -> Iterator[dict[str, Any]]:
    """The entries of a journal, as a stream; a cut last line is left out.  Raises UsageError."""
    path = folder / FILE
    try:
        file = files.open_file(path, buffering=-1)
    except OSError as error:
        raise UsageError(f"{path}: this is not a campaign: {error.strerror}") from None
    with file:
        for number, line in enumerate(file, 1):
            if not line.endswith(b"\n"):
                return
            try:
                yield _decoder.decode(line)
            except JSON_ERRORS:
                what = "this line is not an entry of a campaign's journal, which is a JSON object"
                raise UsageError(what, where=f"{path}:{number}", remedy=REMEDY) from None


def job_of(entry: dict[str, Any]) -> Job:
    return msgspec.convert(entry["job"], Job)


# The ranges of numbers in a campaign's files.  Readers refuse other numbers, so sums and dates cannot overflow.

Amount = Annotated[int, Meta(ge=0, le=1 << 53)]
RunsOfJob = Annotated[int, Meta(ge=0, le=10**6)]
Measure = Annotated[float, Meta(ge=-1e15, le=1e15)]
"""Seconds, milliseconds or megabytes."""
UnixTime = Annotated[float, Meta(ge=0, le=1e11)]
