"""The journal of a campaign: what was planned, started, finished and counted, so that a kill loses nothing.

The format
----------

`campaign.jsonl` in the campaign's folder has one JSON object per line: `{"at": Unix time, "what": ..., ...}`.

=============  ========================================================================================================
`session`      a controller started: `pid`, `length_s` (how long it intends to run), `untestable`, `fault_types`
`plan`         a job was planned: `job`. So every job has an id before it starts.
`begin`        its process started: `id`, and `pid` or the Dask worker that it is `on`
`lost`         that worker sent no result, so the job will `begin` again: `id`, `why`
`end`          its process exited: `id`, `code`, and `why` the controller stopped it ("" if it did not)
`count`        it was counted: `id`, and `runs` (see `totals.RunCounts`) or, for a follow-up, its result in `said`
`thin`         the folder of a run on hosts was removed: `id`, and the `bytes` that this freed
`alive`        a heartbeat: `rss_mb` of the controller, `free_mb` of the disk
`disk`         no job starts for want of room, and `why`; or with an empty `why`, there is room again
`machine`      the Dask worker `name` takes runs, or `why` it does not
`announce`     the webhook is called for an `event`
`over`         the session ended: `why`
=============  ========================================================================================================

Crash rules
-----------

Those of `harness.series.journal`, and:

1.  `plan` is written before the action, all other entries after it.
2.  A job with `begin` and no `end` was running when the controller died. It does not start over under its id: a run is
    judged as far as it got. Only one that left no history here, as on another machine, begins again.
3.  Only `count` counts, and each id has one. A second one is an error that names the line.
4.  While the disk is full, entries wait in memory, and no job starts.
"""

from __future__ import annotations

import contextlib
import time
from collections import deque
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any

import msgspec

from onethrone import _old_files
from onethrone.checker.history import JSON_ERRORS
from onethrone.harness import UsageError
from onethrone.harness.series.journal import Journal, lines

SPEC = "job.json"
"""In a run's folder: its `JobSpec`."""

SIMULATOR = "simulator"
"""The worker that replays and shrinks the failures of our own server."""
OLD_BATCH = "simulate"
"""The kind of version 0.4's batches of simulated runs.  They are still read, but never started."""

FILE = "campaign.jsonl"
REMEDY = (
    "The journal was edited or corrupted. Restore it from a backup, or start a new campaign; existing runs are kept."
)

# Readers refuse numbers outside these ranges, so sums and dates cannot overflow.
Amount = Annotated[int, msgspec.Meta(ge=0, le=1 << 53)]
RunsOfJob = Annotated[int, msgspec.Meta(ge=0, le=10**6)]
Measure = Annotated[float, msgspec.Meta(ge=-1e15, le=1e15)]
UnixTime = Annotated[float, msgspec.Meta(ge=0, le=1e11)]

_decoder = msgspec.json.Decoder(dict[str, Any])

# A journal may come from anybody, and we create and remove folders with these names.
_Name = Annotated[str, msgspec.Meta(pattern=r"\A[\w-]*\Z")]
RelativePath = Annotated[str, msgspec.Meta(pattern=r"\A(\w[\w.-]*(/\w[\w.-]*)*)?\Z")]


class Job(msgspec.Struct, omit_defaults=True):
    """The work of one child process."""

    id: _Name
    kind: _Name
    """A run is "hosts". The follow-ups of a failure are "replay" or "shrink"."""
    worker: str = msgspec.field(name="place")
    """An ensemble of hosts, or "simulator".  A failure of a real system is shrunk on the ensemble that found it."""
    target: str = msgspec.field(default="", name="setting")
    servers: int = 0
    fault_set: str = msgspec.field(default="", name="mix")
    seed: int = 0
    system: str = ""
    bug: str = ""
    canary: bool = False
    group: _Name = ""
    """For a follow-up: the id of the failure group."""
    run: RelativePath = ""
    """For a follow-up: the folder of the failing run, relative to the campaign."""
    repeats: str = ""
    """The id of the run that this one repeats, because it was lost."""
    scenarios: tuple[str, ...] = ()
    """Those that a run draws (`harness.campaign.planning.swarm`); empty for the whole storm."""
    has_spares: bool = False
    low_thresholds: bool = False
    attempt: int = 1
    """2 for a repeat, 3 for the repeat of that."""
    replaces: str = ""
    """The id of the aborted run whose place this one takes."""
    confirms: _Name = ""
    """The id of the fast run that this one repeats at the user's own settings.  `run` is the folder of that run."""

    @property
    def faults(self) -> str:
        """What a run draws, in words."""
        selection = ", ".join(self.scenarios) or f"fault set {self.fault_set}"
        return f"{selection}, low thresholds" if self.low_thresholds else selection

    @property
    def is_repeat(self) -> bool:
        """Whether it settles what an earlier run left open."""
        return bool(self.repeats or self.confirms)

    @property
    def is_run(self) -> bool:
        return self.kind == "hosts"

    @property
    def shrinks_on_hosts(self) -> bool:
        return self.kind == "shrink" and self.worker != SIMULATOR


class JobSpec(msgspec.Struct):
    """What a job's child needs to know."""

    job: Job


def read_spec(folder: Path) -> JobSpec:
    """Read `job.json` in a job's folder."""
    return msgspec.json.decode(_old_files.upgrade_saved((folder / SPEC).read_bytes(), SPEC), type=JobSpec)


class CampaignJournal(Journal):
    """Appends to the journal of a campaign's folder."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder / FILE)
        self._unwritten: deque[dict[str, Any]] = deque()

    def write(self, kind: str, **fields: Any) -> dict[str, Any]:
        """Append an entry, and return it.  One that cannot be written now waits for the next `flush`."""
        entry = {"at": round(time.time(), 3), "what": kind, **fields}
        self._unwritten.append(entry)
        with contextlib.suppress(OSError):
            self.flush()
        return entry

    def flush(self) -> None:
        """Write the entries that wait.  Raises OSError."""
        while self._unwritten:
            self.append(self._unwritten[0])
            self._unwritten.popleft()


def read(folder: Path) -> Iterator[dict[str, Any]]:
    """Stream the entries of a journal, without a torn last line.  Raises UsageError."""
    path = folder / FILE
    try:
        for number, line in enumerate(lines(path), 1):
            try:
                yield _decoder.decode(_old_files.upgrade_saved(line, FILE))
            except JSON_ERRORS:
                message = "invalid journal entry: the line is not a JSON object"
                raise UsageError(message, where=f"{path}:{number}", remedy=REMEDY) from None
    except OSError as error:
        raise UsageError(f"{path}: cannot read the campaign's journal: {error.strerror}") from None


def job_of(entry: dict[str, Any]) -> Job:
    return msgspec.convert(entry["job"], Job)
