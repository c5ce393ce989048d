"""Adds up a campaign's journal: what ran, what failed, and what is still pending.

Self-test runs (the *canary*) are not counted as runs, and their violations are not failures.
`harness.campaign.analysis.verdict` turns the totals into a verdict.

A discarded run counts as inconclusive until its rerun is counted in its place. A seed gets up to `ATTEMPTS_MAX` runs.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Literal, NamedTuple, Self

import msgspec

from onethrone.checker.levels import WarningPolicy
from onethrone.checker.scenarios import Reach
from onethrone.checker.summary import LongestTimes, Untestable
from onethrone.harness import UsageError
from onethrone.harness.campaign import journal
from onethrone.harness.campaign.jobs import warning_counts
from onethrone.harness.campaign.jobs.coverage import add_counts
from onethrone.harness.campaign.jobs.fast_findings import Confirmations
from onethrone.harness.campaign.jobs.outcome import Failure, JobOutcome, Tally
from onethrone.harness.campaign.journal import Amount, Job, Measure, RunsOfJob, UnixTime, job_of
from onethrone.harness.campaign.planning.swarm import Swarm
from onethrone.harness.results.shrink_file import ShrunkCase as ShrunkCase  # noqa: PLC0414 - a part of `FollowUp`
from onethrone.harness.systems import registry

GROUPS_MAX = 200
"""Maximum number of distinct failures."""
FOLDERS_MAX = 10
ATTEMPTS_MAX = 3
GAP_S = 120.0
"""A longer gap in the journal means that no controller ran: a live one writes at least once a minute."""


class RunCounts(Tally):
    """The journal's record of a counted run, or a sum of such records."""

    harness: RunsOfJob = 0
    """Number of runs in which the harness failed."""
    with_errors: RunsOfJob = msgspec.field(default=0, name="complained")
    """Number of runs whose servers reported errors."""
    new: list[Failure] = msgspec.field(default_factory=list)
    """The first failure of each new group."""
    saved: dict[str, list[str]] = msgspec.field(default_factory=dict, name="kept")
    """Group -> folders of its saved runs."""
    repeat: str = ""
    """Why the run was discarded, if it is to be rerun."""
    given_up: str = ""
    """Why the run was discarded, if it was the last attempt for its seed."""
    notable: list[Failure] = msgspec.field(default_factory=list)
    """Failures that showed something new for their group and target: the first, or one with another code."""
    system: str = ""
    """The name of the run's system, with its version."""
    reached: list[str] = msgspec.field(default_factory=list)
    """The job's scenarios that hit their target situation."""
    skipped: list[str] = msgspec.field(default_factory=list)
    """The job's scenarios and pairs for which the run had no time."""
    codes: list[str] = msgspec.field(default_factory=list)
    """The codes of the run's violations, if it is a confirmation with normal timeouts."""
    promoted: list[str] = msgspec.field(default_factory=list)
    """The codes in `warnings` that fail the campaign, because it is being read with `--fail-on`. Never saved."""

    def apply_policy(self, policy: WarningPolicy) -> None:
        """Applies `--fail-on` and `--accept` to the warnings of runs that have already been counted."""
        for code in list(self.warnings):
            level = policy.level_of_warning(code)
            if level == "accepted":
                self.accepted[code] = self.warnings.pop(code).runs
            elif level == "failure":
                self.promoted.append(code)
        self.with_warnings = min(self.with_warnings, sum(count.runs for count in self.warnings.values()))

    def add(self, other: Self) -> None:
        """Merges the counts of other runs into these counts."""
        self.harness += other.harness
        self.with_errors += other.with_errors
        self.promoted = list(dict.fromkeys([*self.promoted, *other.promoted]))
        super().add(other)


def _counts_of(record: dict[str, Any]) -> RunCounts:
    """Parses the journal's record of a run. The harm that release 0.5 recorded in other ways becomes warnings."""
    runs = msgspec.convert(record, RunCounts)
    if old_warnings := warning_counts.of_old_record(record):
        runs.warnings, runs.with_warnings = old_warnings, runs.passed
    if record.get("failover_cost"):
        runs.lost_writes_counted = 1
    return runs


class CountedJob(NamedTuple):
    """A run, and the Unix time at which it was counted."""

    at: float
    job: Job
    runs: RunCounts


Shelf = tuple[str, ...]
"""The key of a category of runs that share one retention limit (`harness.campaign.retention`)."""
PASSING: Shelf = ()


class KeptRun(NamedTuple):
    """A run on hosts whose folder is still on disk."""

    target: str
    shelf: Shelf
    bytes: int


def shelf_of(job: Job, runs: RunCounts) -> Shelf:
    """Returns the retention category of a run: one for all passing runs, and otherwise one per target and cause."""
    if runs.passed and not job.canary:
        return PASSING
    if job.canary:
        cause = "canary"
    elif runs.repeat:
        cause = "lost"
    elif runs.harness:
        cause = "harness"
    else:
        cause = runs.word
    return job.target, cause, *runs.groups


class Occurrences(msgspec.Struct):
    """The runs of one target that belong to a failure group."""

    runs: int = 0
    notable: list[Failure] = []
    """See `RunCounts.notable`; in the order in which they were counted."""
    impact: dict[str, int] = {}
    """Code of a violation -> number of these runs that had one."""


class FailureGroup(msgspec.Struct):
    """The failed runs that have the same signature."""

    id: str
    failure: Failure
    """The group's first failure."""
    target: str
    servers: int
    fault_set: str
    at: float
    """When it was counted, in seconds since 1970."""
    runs: int = 0
    folders: list[str] = []
    """Some of its runs that are still on disk."""
    follow_ups: dict[str, dict[str, Any]] = {}
    """The results of replay and shrink: see `FollowUp`."""
    worker: str = ""
    """Where the first failure happened."""
    occurrences: dict[str, Occurrences] = {}
    """By target."""


class PendingJob(msgspec.Struct):
    """A job that is planned and not yet counted."""

    job: Job
    started: bool = False
    exited: bool = False
    code: int = 0
    why: str = ""
    losses: int = 0
    """How many times a remote machine took the job and returned no result."""


class RepeatedRun(msgspec.Struct):
    """A discarded run, and the result of its rerun."""

    job: Job
    first: RunCounts
    by: str = ""
    """The id of the rerun. Empty until the rerun is counted."""
    word: str = ""
    """The verdict of the rerun. Empty until the rerun is counted."""

    def __str__(self) -> str:
        result = f"rerun as {self.by}: {shown_verdict(self.word)}" if self.word else "its rerun has not finished"
        return f"run {self.job.id} (seed {self.job.seed}) was discarded: {self.first.repeat.rstrip('.')} ({result})"


def shown_verdict(word: str) -> str:
    """Returns the word that people see for a run's verdict. Saved files say "lost" or "repeated" if discarded."""
    if word == "warnings":
        return "passed with warnings"
    return "discarded" if word in ("lost", "repeated") else word


class DiscardedRuns:
    """Statistics of all discarded runs, whether they were rerun or not."""

    def __init__(self) -> None:
        self.causes: Counter[str] = Counter()
        self.by_target: Counter[str] = Counter()
        self.occasions = 0
        """How often runs were discarded. Parallel runs count once, because one suspension discards them all."""
        self.given_up: list[tuple[Job, str]] = []
        """The last attempt of each seed that was discarded every time, and its cause."""
        self._bystanders: set[str] = set()

    def add(self, job: Job, runs: RunCounts, pending: Iterable[PendingJob]) -> None:
        """Counts a discarded run. The `pending` jobs that are running now will not count as another occasion."""
        self.causes[runs.repeat or runs.given_up] += 1
        self.by_target[job.target] += 1
        if runs.given_up:
            self.given_up.append((job, runs.given_up))
        if job.id not in self._bystanders:
            self.occasions += 1
            self._bystanders = {other.job.id for other in pending if other.started}


class CanaryStats(msgspec.Struct):
    """The results of the self-test runs, which look for a planted bug."""

    runs: int = 0
    detected: int = 0
    harness: int = 0
    """Runs in which the harness failed; they are not among `runs`."""
    failing: int = 0
    """Runs in which the harness failed since the planted bug was last found."""
    since: int = 0
    """Ordinary runs since the planted bug was last found."""

    def add(self, runs: RunCounts) -> None:
        """Counts a self-test run. A failed run means that the planted bug was found."""
        self.harness += runs.harness
        self.runs += runs.completed - runs.harness
        self.detected += runs.failed
        if runs.failed:
            self.failing = self.since = 0
        else:
            self.failing += runs.harness


class WorkerStats(msgspec.Struct):
    """The results of one worker."""

    runs_with_verdict: int = 0
    """Runs with a verdict, except the canary's, aborted ones, and those in which the harness failed."""
    harness: int = 0


Status = Literal["shrunk", "not-smaller", "not-reproduced", "out-of-time", "covered", "off", "failed"]


class FollowUp(msgspec.Struct):
    """The result of a replay or a shrink.  The fields from `status` to `bytes` are for a shrink on hosts."""

    ok: bool
    message: str = msgspec.field(default="", name="words")
    narrative: str = msgspec.field(default="", name="explanation")
    folder: str = ""
    test: str = ""
    faults: Amount = 0
    faults_before: Amount = 0
    servers: Amount = 0
    status: Status | None = None
    guarantee: str = ""
    reruns: Amount = 0
    """Number of reruns of the original failing schedule."""
    reproduced: Amount = 0
    """Number of those reruns that violated the guarantee again."""
    case_runs: Amount = 0
    case_failures: Amount = 0
    """How many of the `case_runs` runs of the smallest case violated the guarantee."""
    run: str = ""
    """The folder of a failing run of the smallest case."""
    source: journal.RelativePath = ""
    """The folder of the run that was shrunk."""
    covered_by: str = ""
    """The group that was shrunk in its place."""
    complete: bool = False
    """Whether the search finished."""
    attempts: Amount = 0
    runs: Amount = 0
    took_s: Measure = 0.0
    bytes: Amount = 0
    """Disk space used. Like `attempts`, `runs` and `took_s`, it covers all attempts."""
    cases: list[ShrunkCase] = []
    """The smallest case for each violated guarantee, the worst first. Their paths are relative to the campaign.

    A simulated shrink has one.
    """


class _EntryFields(msgspec.Struct):
    """The types of an entry's fields, except for `job` and `runs`."""

    at: UnixTime
    what: str
    id: str = ""
    code: int = 0
    why: str = ""
    bytes: Measure = 0
    rss_mb: Measure = 0
    untestable: dict[str, Untestable] = {}
    fault_types: dict[str, list[str]] = {}
    pairs: dict[str, list[str]] = {}
    result: FollowUp | msgspec.UnsetType = msgspec.field(default=msgspec.UNSET, name="said")


class InconsistentEntryError(ValueError):
    """Raised when a journal entry contradicts the entries before it. The message says why."""


class Totals:
    """The sums of a journal.  Feed it every entry, in order."""

    no_room = ""
    """Why jobs are waiting for disk space. Empty if there is enough space."""
    no_room_s = 0.0
    """Total seconds that sessions waited for disk space. They are not part of `active_s`."""

    def __init__(self, on_count: Callable[[CountedJob], None] = lambda _: None) -> None:
        """Starts with empty totals. `on_count` is called with each counted run, for readers that need details."""
        self._on_count = on_count
        self.by_target: dict[tuple[str, str], RunCounts] = {}
        """By target and fault set.  Every other sum of runs is made of these (`of`)."""
        self.planted: dict[str, str] = {}
        """Target -> the bug that its runs had."""
        self.systems: dict[str, str] = {}
        """Target -> the system of its latest run on hosts, with its version."""
        self.untestable: dict[str, Untestable] = {}
        """Target -> what its runs on hosts cannot test."""
        self.swarms: defaultdict[str, Swarm] = defaultdict(Swarm)
        """By target."""
        self.fault_types: dict[str, list[str]] = {}
        """Target -> the fault types that its runs pick from."""
        self.pairs: dict[str, list[str]] = {}
        """Target -> the pairs of faults that are possible for it, as the report's grid shows them."""
        self.canary = CanaryStats()
        self.workers: dict[str, WorkerStats] = {}
        self.groups: dict[str, FailureGroup] = {}
        self.pending: dict[str, PendingJob] = {}
        self.repeats: dict[str, RepeatedRun] = {}
        """The reruns, by the id of the discarded run."""
        self.lost = DiscardedRuns()
        self.confirmations = Confirmations()
        self.aborted: dict[str, Job] = {}
        """By id, the aborted runs on hosts that have not been planned again."""
        self.assigned: dict[str, int] = {}
        """Worker -> number of combinations assigned to it."""
        self.planned = 0
        """Number of planned runs."""
        self.sizes: dict[str, set[int]] = {}
        """By target, the numbers of servers in its completed runs."""
        self.kept: dict[str, KeptRun] = {}
        """By job id, in the order in which they were counted."""
        self.kept_bytes = 0
        """Size of everything that is still on disk."""
        self.largest_bytes = 0
        """Size of the largest run's folder."""
        self.active_s = 0.0
        """Total length of all sessions."""
        self.started_at = 0.0
        self.last_at = 0.0
        self.stop_reason: str | None = None
        """Why the last session ended; None if it is running, or was killed."""
        self.sessions = 0
        self.announced = False
        """True if the webhook call for the first failure has been attempted."""
        self.rss_mb = 0.0
        """The controller's peak memory."""

    def feed(self, entry: dict[str, Any]) -> None:
        """Adds one journal entry to the totals. Raises InconsistentEntryError if it contradicts earlier entries."""
        at, kind = float(entry["at"]), entry["what"]
        if kind == "session":
            self.sessions += 1
            self.untestable = msgspec.convert(entry.get("untestable", {}), dict[str, Untestable])
            self.fault_types, self.pairs = entry.get("fault_types", {}), entry.get("pairs", {})
            self.stop_reason, self.no_room = None, ""
            self.started_at = self.started_at or at
        elif self.stop_reason is None and self.no_room:
            self.no_room_s += max(0.0, at - self.last_at)
        elif self.stop_reason is None and 0 < at - self.last_at < GAP_S:
            self.active_s += at - self.last_at
        self.last_at = at
        if kind == "alive":
            self.rss_mb = max(self.rss_mb, entry["rss_mb"])
        elif kind == "disk":
            self.no_room = entry["why"]
        elif kind == "announce":
            self.announced = True
        elif kind == "over":
            self.stop_reason = entry["why"]
        else:
            self._feed_job(kind, entry, at)

    def _feed_job(self, kind: str, entry: dict[str, Any], at: float) -> None:
        """Applies a journal entry about a job: it was planned, started, lost, ended or counted, or its folder was
        deleted.
        """
        if kind == "plan":
            self._plan(job_of(entry))
        elif kind == "begin":
            self._pending_job(entry).started = True
        elif kind == "lost":
            self._pending_job(entry).losses += 1
        elif kind == "end":
            pending = self._pending_job(entry)
            pending.exited, pending.code, pending.why = True, entry["code"], entry["why"]
        elif kind == "count":
            job = self._pending_job(entry).job
            del self.pending[job.id]
            if job.is_run:
                runs = _counts_of(entry["runs"])
                self._count(job, runs, at)
                self._on_count(CountedJob(at, job, runs))
            elif job.kind == journal.OLD_BATCH:
                self._count_old_batch(job, msgspec.convert(entry["runs"], RunCounts), at)
            elif group := self.group(job.group):
                self.kept_bytes += entry["said"].get("bytes", 0) - group.follow_ups.get(job.kind, {}).get("bytes", 0)
                group.follow_ups[job.kind] = entry["said"]
        elif kind == "thin":
            self._remove(entry["id"], entry["bytes"])

    def _remove(self, name: str, freed_bytes: int) -> None:
        """Records that the folder of the run `name` was deleted. Raises InconsistentEntryError if that run was not
        kept.
        """
        if name not in self.kept:
            raise InconsistentEntryError(f"it removes run {name}, but no earlier entry saved that run")
        for group in filter(None, map(self.groups.get, self.kept.pop(name).shelf)):
            group.folders = [folder for folder in group.folders if not folder.startswith(f"runs/{name}/")]
        self.kept_bytes -= freed_bytes

    def _pending_job(self, entry: dict[str, Any]) -> PendingJob:
        """Returns the pending job that an entry refers to. Raises InconsistentEntryError if there is no such job."""
        name = entry["id"]
        if name not in self.pending:
            raise InconsistentEntryError(f"job {name} was never planned, or has already been counted")
        return self.pending[name]

    def _plan(self, job: Job) -> None:
        """Adds a planned job to the pending jobs. An ordinary run also advances its worker's rotation."""
        self.pending[job.id] = PendingJob(job)
        if job.is_run:
            self.planned += 1
            self.aborted.pop(job.replaces, None)
            if not (job.canary or job.is_repeat or job.replaces):
                self.assigned[job.worker] = self.assigned.get(job.worker, 0) + 1
                self.swarms[job.target].plan(job)

    def _count(self, job: Job, runs: RunCounts, at: float) -> None:
        """Adds a finished run to all totals. A self-test adds only to the disk, worker and self-test statistics."""
        self.largest_bytes = max(self.largest_bytes, runs.bytes)
        self.kept_bytes += runs.bytes
        if runs.bytes:
            self.kept[job.id] = KeptRun(job.target, shelf_of(job, runs), runs.bytes)
        canary = self.canary if registry.is_simulated(job.system) else CanaryStats()
        worker = self.workers.setdefault(job.worker, WorkerStats())
        worker.harness += runs.harness
        if job.canary:
            canary.add(runs)
            return
        worker.runs_with_verdict += max(0, runs.completed - runs.harness)
        canary.since += runs.runs
        if job.bug:
            self.planted[job.target] = job.bug
        if runs.system:  # a short run may lack the version
            self.systems[job.target] = max(runs.system, self.systems.get(job.target, ""), key=len)
        self.by_target.setdefault((job.target, job.fault_set), RunCounts()).add(runs)
        self.swarms[job.target].count(job, runs.reached, runs.skipped)
        self._count_repeats(job, runs)
        self._count_failures(job, runs, at)
        if runs.completed > runs.harness:
            self.sizes.setdefault(job.target, set()).add(job.servers)
        self._count_suspected(job, runs)

    def _count_old_batch(self, job: Job, runs: RunCounts, at: float) -> None:
        """Counts a batch of simulated runs from version 0.4.

        Its verdicts count, so that no failure is lost. Its timings and self-tests are ignored, as they say nothing
        about hosts.
        """
        if not job.canary:
            self._count(job, msgspec.structs.replace(runs, seconds=0.0, longest=LongestTimes()), at)

    def _count_repeats(self, job: Job, runs: RunCounts) -> None:
        """Records a discarded or aborted run as needing a rerun, and lets a finished rerun replace its original."""
        if runs.repeat or runs.given_up:
            self.lost.add(job, runs, self.pending.values())
        if runs.repeat:
            self.repeats[job.id] = RepeatedRun(job, runs)
        if job.repeats and not runs.aborted:
            self._replace(job, runs)
        elif runs.aborted and not job.is_repeat:
            self.aborted[job.id] = job

    def _count_suspected(self, job: Job, runs: RunCounts) -> None:
        """Records a run's unconfirmed violations, and the result of the confirmation if the run is one."""
        self.confirmations.note(job, runs.suspected)
        if job.confirms in self.confirmations.open and not (runs.aborted or runs.repeat):
            fast, result = self.confirmations.settle(job.confirms, runs.codes)
            if not runs.inconclusive:
                self.by_target[fast.target, fast.fault_set].suspected += result

    def _count_failures(self, job: Job, runs: RunCounts, at: float) -> None:
        """Creates groups for a run's new failures, and adds the run to each of its groups. Raises
        InconsistentEntryError.
        """
        for failure in runs.new:
            if len(self.groups) < GROUPS_MAX:
                self.groups[failure.signature.key] = FailureGroup(
                    f"g{len(self.groups) + 1}", failure, job.target, job.servers, job.fault_set, at, worker=job.worker
                )
        for key, count in runs.groups.items():
            if group := self.groups.get(key):
                folders = runs.saved.get(key, [])
                group.runs += count
                group.folders += folders[: FOLDERS_MAX - len(group.folders)]
                seen = group.occurrences.setdefault(job.target, Occurrences())
                seen.runs += count
                add_counts(seen.impact, runs.impact.get(key, {}))
                seen.notable += [failure for failure in runs.notable if failure.signature.key == key]
                if not seen.notable:
                    raise InconsistentEntryError(f"run {job.id} refers to a failure that no entry describes")

    def record_of(self, job: Job, outcome: JobOutcome) -> RunCounts:
        """Builds the journal's `count` record from a job's outcome. It must be the next run that is counted."""
        runs = RunCounts(**{name: getattr(outcome, name) for name in Tally.__struct_fields__})
        runs.harness, runs.with_errors = len(outcome.harness), int(bool(outcome.reported_errors))
        if job.canary:
            return runs
        if outcome.lost:
            cause = [*outcome.harness, *outcome.inconclusive_runs][0].why
            if job.attempt < ATTEMPTS_MAX:
                runs.repeat = cause
            else:
                runs.given_up = cause
        runs.system, runs.notable = outcome.system, self._notable(job, outcome.failures)
        runs.reached = [name for name in job.scenarios if outcome.coverage.scenarios.get(name, Reach()).reached]
        runs.skipped = [name for name in job.scenarios[1:] if outcome.coverage.scenarios.get(name) == Reach()]
        runs.skipped += [name for name in job.pairs if name not in outcome.coverage.pairs]
        runs.codes = [code for failure in outcome.failures for code in failure.codes] if job.confirms else []
        for failure in outcome.failures:
            key = failure.signature.key
            if key not in self.groups and key not in {new.signature.key for new in runs.new}:
                runs.new.append(failure)
            if failure.folder:
                runs.saved.setdefault(key, []).append(failure.folder)
        return runs

    def _notable(self, job: Job, failures: Iterable[Failure]) -> list[Failure]:
        """Returns the failures that are the first of their group and target, or have a violation code that is new
        there.

        Saved and unsaved runs are tracked separately, so that an unsaved run does not hide a saved one.
        """
        known = {
            (key, code, bool(failure.folder))
            for key, group in self.groups.items()
            for failure in group.occurrences.get(job.target, Occurrences()).notable
            for code in ("", *failure.codes)
        }
        notable = []
        for failure in failures:
            shows = {(failure.signature.key, code, bool(failure.folder)) for code in ("", *failure.codes)}
            if shows - known:
                known |= shows
                notable.append(failure)
        return notable

    def _replace(self, job: Job, runs: RunCounts) -> None:
        """Records a rerun's verdict, and removes the discarded original from the inconclusive runs. Raises
        InconsistentEntryError.
        """
        repeat = self.repeats.get(job.repeats)
        if repeat is None or repeat.word:
            raise InconsistentEntryError(f"a rerun of {job.repeats} was never requested, or has already been counted")
        repeat.by, repeat.word = job.id, "lost" if runs.repeat or runs.given_up else runs.word
        counts = self.by_target[repeat.job.target, repeat.job.fault_set]
        counts.inconclusive -= repeat.first.inconclusive
        counts.harness -= repeat.first.harness

    @property
    def overall(self) -> RunCounts:
        """The sum of all runs."""
        return self.of()

    def of(self, target: str | None = None) -> RunCounts:
        """Returns the summed counts of this target's runs, or of all runs if `target` is None."""
        total = RunCounts()
        for (its_target, _), runs in self.by_target.items():
            if target in (None, its_target):
                total.add(runs)
        return total

    def has_pending(self, group: FailureGroup) -> bool:
        """Returns True if a replay or shrink of this group is waiting or in progress."""
        return any(pending.job.group == group.id for pending in self.pending.values())

    def group(self, name: str) -> FailureGroup | None:
        """Returns the failure group with this id, such as "g1", or None if there is none."""
        return next((group for group in self.groups.values() if group.id == name), None)


TIME_UP = "the time is up"


def quantity(count: int, one: str, many: str = "") -> str:
    """Formats a count with its singular or plural noun, such as "1 run" or "2,800 runs"."""
    noun = one if count == 1 else many or f"{one}s"
    return f"{count:,} {noun}"


def read_totals(folder: Path, on_count: Callable[[CountedJob], None] = lambda _: None) -> Totals:
    """Add up the journal in a campaign's folder.  Raises UsageError that names the first inconsistent line."""
    totals = Totals(on_count)
    line = 0
    try:
        for line, entry in enumerate(journal.read(folder), 1):  # noqa: B007
            msgspec.convert(entry, _EntryFields)
            if entry["what"] == "session" and "fault_types" not in entry:
                remedy = "Start a new campaign. `onethrone check` can still read the individual runs of the old one."
                raise UsageError(
                    "this campaign was created by a version older than 0.4", where=str(folder), remedy=remedy
                )
            totals.feed(entry)
    except (KeyError, ValueError, TypeError, OverflowError) as error:
        what = f"invalid journal entry: {_explain_invalid_entry(error)}"
        raise UsageError(what, where=f"{folder / journal.FILE}:{line}", remedy=journal.REMEDY) from None
    return totals


def _explain_invalid_entry(error: Exception) -> str:
    """Explains to the user why a journal entry is invalid, given the exception that it caused."""
    if isinstance(error, KeyError):
        return f"the field {error.args[0]!r} is missing"
    return str(error) if isinstance(error, InconsistentEntryError) else "one of its fields has the wrong type"
