"""The journal, added up: what was run, what failed, and what is still to be done.

The canary's own runs are not counted as runs, and what it breaks is no failure.  `harness.campaign.verdict` decides
what all of it comes to.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.summary import LongestTimes
from onethrone.harness import UsageError
from onethrone.harness.campaign import journal
from onethrone.harness.campaign.journal import Amount, Job, Measure, RunsOfJob, UnixTime, job_of
from onethrone.harness.campaign.outcome import Failure
from onethrone.harness.campaign.plan import HOSTS, SIMULATOR
from onethrone.harness.systems import registry

GROUPS_MAX = 200
"""Groups of failures that are kept apart."""
FOLDERS_MAX = 10
GAP_S = 120.0
"""A session that is silent for longer was dead: its journal has a line at least every minute."""


class RunCounts(msgspec.Struct, omit_defaults=True):
    """What the journal says of a run, or of a batch, that is counted."""

    valid: RunsOfJob = 0
    invalid: RunsOfJob = 0
    unknown: RunsOfJob = 0
    cut: RunsOfJob = 0
    harness: RunsOfJob = 0
    """Of them, those that failed in the harness."""
    seconds: Measure = 0.0
    ops: Amount = 0
    bytes: Amount = 0
    groups: dict[str, RunsOfJob] = {}
    new: list[Failure] = []
    """The first of each group that was not there before."""
    kept: dict[str, list[str]] = {}
    """Group -> folders of its runs that are kept."""
    complained: RunsOfJob = 0
    """Of the runs, those whose servers themselves reported errors."""
    repeat: str = ""
    """Why the run is unknown, if that is because of its hosts.  It counts until its repeat does."""
    longest: LongestTimes = LongestTimes()

    @property
    def runs(self) -> int:
        return self.valid + self.invalid + self.unknown + self.cut

    @property
    def word(self) -> str:
        """How a single run ended."""
        return next((word for word in ("invalid", "unknown", "cut", "valid") if getattr(self, word)), "unknown")

    def add(self, other: RunCounts) -> None:
        for name in ("valid", "invalid", "unknown", "cut", "harness", "complained", "seconds", "ops", "bytes"):
            setattr(self, name, getattr(self, name) + getattr(other, name))
        self.longest |= other.longest


class FailureGroup(msgspec.Struct):
    """Failures of one signature."""

    id: str
    failure: Failure
    """The first."""
    setting: str
    servers: int
    mix: str
    at: float
    """When it was counted, in seconds since 1970."""
    runs: dict[str, int] = {}
    """World -> how many."""
    kept: int = 0
    """Folders of its runs."""
    folders: list[str] = []
    """The first of them."""
    said: dict[str, dict[str, Any]] = {}
    """What replaying and shrinking it came to."""


class PendingJob(msgspec.Struct):
    """A job that is planned and not yet counted."""

    job: Job
    begun: bool = False
    ended: bool = False
    code: int = 0
    why: str = ""


class Repeat(msgspec.Struct):
    """A run that was unknown because of its hosts, and what became of its repeat."""

    job: Job
    first: RunCounts
    by: str = ""
    word: str = ""
    """The id and the verdict of the repeat; empty until it is counted."""

    def __str__(self) -> str:
        then = f"{self.by} repeated it, and is {self.word}" if self.word else "its repeat is not counted yet"
        return f"{self.job.id} (seed {self.job.seed}) was unknown because of its hosts; {then}"


class CanaryStats(msgspec.Struct):
    """How the canary fared in a world."""

    runs: int = 0
    found: int = 0
    harness: int = 0
    """Of its runs, those that failed in the harness; they are not among `runs`."""
    failing: int = 0
    """Of those, the ones since it was last found."""
    since: int = 0
    """Runs of the world since it was last found."""


class WorkerStats(msgspec.Struct):
    """What a place gave, but for what the canary showed there."""

    judged: int = 0
    """Runs that came to a verdict, whichever; not those that were cut, or failed in the harness."""
    harness: int = 0


class _FollowUp(msgspec.Struct):
    """What reports show of `harness.campaign.follow_up.result_of`."""

    ok: bool
    words: str = ""
    story: str = ""
    folder: str = ""
    test: str = ""
    why: list[str] = []
    faults: Amount = 0
    faults_before: Amount = 0
    servers: Amount = 0


class _EntryFields(msgspec.Struct):
    """The types of an entry's fields, except for `job` and `runs`."""

    at: UnixTime
    what: str
    id: str = ""
    code: int = 0
    why: str = ""
    bytes: Measure = 0
    rss_mb: Measure = 0
    said: _FollowUp | msgspec.UnsetType = msgspec.UNSET


class JournalError(ValueError):
    """An entry that cannot follow those before it; the message says why."""


class Totals:
    """Feed it every entry of a journal."""

    def __init__(self) -> None:
        self.total = RunCounts()
        self.by: dict[tuple[str, str, str], RunCounts] = {}
        """World, setting, mix."""
        self.planted: dict[str, str] = {}
        """Setting -> the bug that its runs had."""
        self.canary: dict[str, CanaryStats] = {}
        self.places: dict[str, WorkerStats] = {}
        self.groups: dict[str, FailureGroup] = {}
        self.open: dict[str, PendingJob] = {}
        self.repeats: dict[str, Repeat] = {}
        """By the id of the run that needed one."""
        self.dealt: dict[str, int] = {}
        """Place -> cards that were dealt."""
        self.jobs: dict[str, int] = {}
        """Kind -> jobs that were planned, of runs."""
        self.seeds = 0
        """That were dealt to the simulator."""
        self.passing: list[str] = []
        """Passing runs on hosts, by the ids of their jobs, that are kept."""
        self.passed = 0
        self.largest: dict[str, int] = {}
        """Kind -> the most bytes that one job of it left."""
        self.active_s = 0.0
        """How long controllers have been at it."""
        self.began_at = 0.0
        self.last_at = 0.0
        self.over: str | None = None
        """Why the last session ended; None: it goes on, or was killed."""
        self.sessions = 0
        self.announced = False
        """The webhook was called for the first failure, or tried to be."""
        self.rss_mb = 0.0
        """The most that a controller had in memory."""

    def feed(self, entry: dict[str, Any]) -> None:
        at, what = float(entry["at"]), entry["what"]
        if what == "session":
            self.sessions += 1
            self.over = None
            self.began_at = self.began_at or at
        elif self.over is None and 0 < at - self.last_at < GAP_S:
            self.active_s += at - self.last_at
        self.last_at = at
        if what == "plan":
            self._plan(job_of(entry))
        elif what == "begin":
            self.under_way(entry).begun = True
        elif what == "end":
            job = self.under_way(entry)
            job.ended, job.code, job.why = True, entry["code"], entry["why"]
        elif what == "count":
            job = self.under_way(entry)
            del self.open[job.job.id]
            self._count(job.job, entry, at)
        elif what == "thin":
            if entry["id"] not in self.passing:
                raise JournalError(f"no entry before it counted {entry['id']} as a passing run that is kept")
            self.passing.remove(entry["id"])
            self.total.bytes -= entry["bytes"]
        elif what == "alive":
            self.rss_mb = max(self.rss_mb, entry["rss_mb"])
        elif what == "announce":
            self.announced = True
        elif what == "over":
            self.over = entry["why"]

    def under_way(self, entry: dict[str, Any]) -> PendingJob:
        """The job that an entry is about.  Raises Stray."""
        name = entry["id"]
        if name not in self.open:
            raise JournalError(f"no entry before it began {name}, or {name} was counted already")
        return self.open[name]

    def _plan(self, job: Job) -> None:
        self.open[job.id] = PendingJob(job)
        if job.is_run:
            self.jobs[job.kind] = self.jobs.get(job.kind, 0) + 1
            if not job.canary and not job.repeats:
                self.dealt[job.place] = self.dealt.get(job.place, 0) + 1
                self.seeds += job.seeds if job.kind == "simulate" else 0

    def _count(self, job: Job, entry: dict[str, Any], at: float) -> None:
        if not job.is_run:
            group = self.group(job.group)
            if group is not None:
                group.said[job.kind] = entry["said"]
            return
        runs = msgspec.convert(entry["runs"], RunCounts)
        world = HOSTS if job.kind == "hosts" else SIMULATOR
        self.largest[job.kind] = max(self.largest.get(job.kind, 0), runs.bytes)
        self.total.bytes += runs.bytes
        flown = self.canary.setdefault(world, CanaryStats()) if registry.is_simulated(job.system) else CanaryStats()
        used = self.places.setdefault(job.place, WorkerStats())
        used.judged += 0 if job.canary else max(0, runs.runs - runs.cut - runs.harness)
        used.harness += runs.harness
        if job.canary:
            flown.harness += runs.harness
            flown.runs += runs.runs - runs.cut - runs.harness
            flown.found += runs.invalid
            flown.failing = 0 if runs.invalid else flown.failing + runs.harness
            flown.since = 0 if runs.invalid else flown.since
            return
        flown.since += runs.runs
        if job.bug:
            self.planted[job.setting] = job.bug
        self.by.setdefault((world, job.setting, job.mix), RunCounts()).add(runs)
        size, runs.bytes = runs.bytes, 0
        self.total.add(runs)
        if runs.repeat:
            self.repeats[job.id] = Repeat(job, runs)
        elif job.repeats and not runs.cut:
            self._replace(job, runs)
        for failure in runs.new:
            if len(self.groups) < GROUPS_MAX:
                self.groups[failure.signature.key] = FailureGroup(
                    f"g{len(self.groups) + 1}", failure, job.setting, job.servers, job.mix, at
                )
        for key, count in runs.groups.items():
            group = self.groups.get(key)
            if group is not None:
                group.runs[world] = group.runs.get(world, 0) + count
                group.kept += len(runs.kept.get(key, ()))
                group.folders += runs.kept.get(key, [])[: FOLDERS_MAX - len(group.folders)]
        if world == HOSTS and runs.valid and size:
            self.passed += 1
            self.passing.append(job.id)

    def _replace(self, job: Job, runs: RunCounts) -> None:
        """Lets a repeat count in place of the run that it repeats.  Raises Stray."""
        repeat = self.repeats.get(job.repeats)
        if repeat is None or repeat.word:
            raise JournalError(f"no entry before it asked for a repeat of {job.repeats}, or one was counted already")
        repeat.by, repeat.word = job.id, runs.word
        for counted in (self.total, self.by[HOSTS, repeat.job.setting, repeat.job.mix]):
            counted.unknown -= repeat.first.unknown
            counted.harness -= repeat.first.harness

    def group(self, name: str) -> FailureGroup | None:
        return next((group for group in self.groups.values() if group.id == name), None)


TIME_UP = "the time is up"


def quantity(count: int, one: str, many: str = "") -> str:
    """1 run, 2,800 runs."""
    words = one if count == 1 else many or f"{one}s"
    return f"{count:,} {words}"


def read_totals(folder: Path, entries: Iterable[dict[str, Any]] | None = None) -> Totals:
    """The tally of a campaign's folder.  Raises UsageError, with the line that cannot be."""
    tally = Totals()
    line = 0
    try:
        for line, entry in enumerate(entries if entries is not None else journal.read(folder), 1):  # noqa: B007
            msgspec.convert(entry, _EntryFields)
            tally.feed(entry)
    except (KeyError, ValueError, TypeError, OverflowError) as error:
        what = f"this entry cannot follow those before it: {_why(error)}"
        raise UsageError(what, where=f"{folder / journal.FILE}:{line}", remedy=journal.REMEDY) from None
    return tally


def _why(error: Exception) -> str:
    if isinstance(error, KeyError):
        return f"it has no {error.args[0]!r}"
    return (
        str(error)
        if isinstance(error, JournalError)
        else "what a field of it says is not of the kind that belongs there"
    )
