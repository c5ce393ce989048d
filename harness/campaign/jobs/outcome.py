"""The outcome of a run.

Each run is exactly one of `passed`, `failed`, `inconclusive`, `unconfirmed` (`harness.campaign.jobs.fast_findings`) or
`aborted`. A run is *aborted* when the campaign itself stopped it, because the controller was killed or interrupted.
It adds nothing to any sum but that of the disk space.
If it had broken a promise by then, it is invalid, and counts like any other run.
A *lost* run (`harness.campaign.jobs.host_run`) is unknown and listed in `harness`, until its repeat replaces it.

Failures are grouped by their `Signature`. So a planted bug is never mistaken for a failure of the correct server, and
an expected failure never hides the same failure in a target that does not expect it.
"""

from __future__ import annotations

import gzip
import io
import shutil
import zlib
from pathlib import Path
from typing import Self

import msgspec

from onethrone import _old_files, _old_names
from onethrone.checker.catalog import legacy_name
from onethrone.checker.dns_outages import name_cause
from onethrone.checker.failover_cost import FailoverCost
from onethrone.checker.gray_faults import name_limit
from onethrone.checker.history import JSON_ERRORS
from onethrone.checker.history.custom import PREFIX
from onethrone.checker.plural import join_with_and, plural
from onethrone.checker.reported_errors import ReportedError
from onethrone.checker.results import DATA_FAULT, Valid
from onethrone.checker.summary import LongestTimes, unenforced_violations
from onethrone.checker.vacuity import NO_CHANGE
from onethrone.checker.verdict import Verdict
from onethrone.checker.vocabulary import ZAB, Vocabulary
from onethrone.harness.campaign.jobs.coverage import Coverage, add_counts
from onethrone.harness.campaign.jobs.fast_findings import Misses, Suspected
from onethrone.harness.campaign.journal import Amount, Measure, RunsOfJob
from onethrone.harness.campaign.planning.plan import VIOLATION, Target
from onethrone.harness.common import files

FILE = "outcome.json"
REMOVED = "removed"
"""Beside the jobs' folders: the outcomes of runs whose folders were removed."""


class Signature(msgspec.Struct, frozen=True, omit_defaults=True):
    """What all failures of a group have in common."""

    guarantee: str
    code: str = ""
    """The code of the violation's type."""
    system: str = ""
    bug: str = ""
    """The planted bug; empty for the correct server."""
    expected: bool = False
    """Whether the run's target expects a violation."""

    @property
    def is_custom(self) -> bool:
        """Whether the promise is one of the user's."""
        return self.code.startswith(PREFIX)

    @property
    def name(self) -> str:
        """For people: "durability (lost-write)"."""
        return f"{self.guarantee} ({self.code})" if self.code and not self.is_custom else self.guarantee

    @property
    def key(self) -> str:
        """The name of the group in a journal."""
        parts = (
            legacy_name(self.guarantee),
            _old_files.old_name(self.code, _old_names.FINDING_CODES),
            self.system,
            self.bug,
        )
        return "|".join([*parts, "expected"] if self.expected else parts)


class Failure(msgspec.Struct, omit_defaults=True):
    """A run that broke a promise."""

    signature: Signature
    message: str
    seed: int
    at_s: Measure
    """When the promise first broke, in seconds of the run."""
    also: list[str] = []
    """Other promises that it broke."""
    folder: str = ""
    """The run's folder, relative to the campaign; empty if it was not saved."""
    impact: list[str] = []
    """What it broke in plain words, worst first (`checker.impact`)."""
    codes: list[str] = []
    """The code of each of these sentences."""
    words: Vocabulary = ZAB


def failure_of(verdict: Verdict, target: Target, bug: str, seed: int) -> Failure:
    """The failure of a run with a violation.  Its first violation decides the group; later ones may follow from it."""
    first = verdict.violations[0]
    also = sorted({violation.guarantee for violation in verdict.violations} - {first.guarantee})
    signature = Signature(first.guarantee, first.code, target.system_name, bug, target.expect == VIOLATION)
    texts, codes = [impact.text for impact in verdict.impact], [impact.code for impact in verdict.impact]
    at_s = round(first.time / 1e9, 3)
    return Failure(signature, first.message, seed, at_s, also, impact=texts, codes=codes, words=verdict.words)


class Limited(msgspec.Struct, frozen=True, omit_defaults=True):
    """Runs with overlaps that no lease can prevent (`Verdict.limits`).  They are shown, but are not failures."""

    runs: RunsOfJob = 0
    longest_s: Measure = 0.0
    folder: str = ""
    """The run with the longest one, relative to the campaign."""

    @classmethod
    def of(cls, verdict: Verdict, folder: str) -> Limited:
        lengths_s = [limit.numbers.get("overlap_s", 0.0) for limit in verdict.limits]
        return cls(1, max(lengths_s), folder) if lengths_s else cls()

    def __add__(self, other: Limited) -> Limited:
        longer = max(self, other, key=lambda limited: (limited.longest_s, limited.runs))
        return msgspec.structs.replace(longer, runs=self.runs + other.runs)

    @property
    def sentence(self) -> str:
        """Empty if there are none."""
        if not self.runs:
            return ""
        return (
            f"In {plural(self.runs, 'run')}, two candidates worked as leader at once for up to {self.longest_s:.1f} s. "
            "No lease can prevent this kind of overlap, so it does not count as a failure. "
            "Use fencing tokens to protect the leader's work."
        )


class FaultImpactCounts(msgspec.Struct, frozen=True, omit_defaults=True):
    """Runs in which a data fault did damage (`Verdict.fault_impact`).  They are shown, but are not failures."""

    runs: RunsOfJob = 0
    inconclusive: RunsOfJob = msgspec.field(default=0, name="unknown")
    """Those in which it went beyond the forgetful server's own state, so that a promise is unknown."""

    @classmethod
    def of(cls, verdict: Verdict) -> FaultImpactCounts:
        """The counts for a single run."""
        return cls(
            int(bool(verdict.fault_impact)), int(any(reason.code == DATA_FAULT for reason in verdict.inconclusive))
        )

    def __add__(self, other: FaultImpactCounts) -> FaultImpactCounts:
        return FaultImpactCounts(self.runs + other.runs, self.inconclusive + other.inconclusive)

    @property
    def sentence(self) -> str:
        """Empty if there are none."""
        if not self.runs:
            return ""
        reach = (
            f"In {self.inconclusive:,} of these runs, it made the check of a guarantee inconclusive."
            if self.inconclusive
            else "It affected only the servers whose data was changed."
        )
        runs = plural(self.runs, "run")
        return f"In {runs}, an injected data fault caused a violation, which does not count as a failure. {reach}"


class JobProblem(msgspec.Struct, omit_defaults=True):
    """Why a run is unknown, or what failed in the harness."""

    why: str
    seed: int
    folder: str = ""
    log: str = ""


class Tally(msgspec.Struct, omit_defaults=True):
    """What adds up over any set of runs: those of a job, of a target, or of the whole campaign."""

    # The journal and outcome.json keep the keys that earlier releases wrote.
    passed: RunsOfJob = msgspec.field(default=0, name="valid")
    failed: RunsOfJob = msgspec.field(default=0, name="invalid")
    inconclusive: RunsOfJob = msgspec.field(default=0, name="unknown")
    aborted: RunsOfJob = msgspec.field(default=0, name="cut")
    seconds: Measure = 0.0
    """Total length of the runs."""
    ops: Amount = 0
    bytes: Amount = 0
    """Size of their folders."""
    groups: dict[str, RunsOfJob] = {}
    """Runs that broke a promise, by the key of their signature."""
    checked: dict[str, RunsOfJob] = {}
    """Promise -> number of valid or invalid runs in which it was tested, and held."""
    untried: dict[str, RunsOfJob] = {}
    """The same for runs in which it applied, but was never put to the test."""
    longest: LongestTimes = LongestTimes()
    """Of the runs without a planted bug."""
    failover_cost: FailoverCost | None = None
    limited: Limited = Limited()
    fault_impact: FaultImpactCounts = FaultImpactCounts()
    unconfirmed: RunsOfJob = 0
    misses: Misses = Misses()
    suspected: Suspected = Suspected()
    known_limits: dict[str, RunsOfJob] = {}
    """Runs with an outage that a known limit covers, by the fault of the longest."""
    dns_outages: dict[str, RunsOfJob] = {}
    """Runs with an outage under wrong names that is no violation, by the kind and the answer of the worst."""
    unenforced: dict[str, RunsOfJob] = {}
    """Promise -> number of runs that broke it, although it is not claimed and so not judged."""
    impact: dict[str, dict[str, RunsOfJob]] = {}
    """Key of a signature -> code of a violation -> number of its runs that had one."""
    kept_unsynced: RunsOfJob = 0
    """Runs in which a power cut may have left unsynced data."""
    without_failover: RunsOfJob = 0
    """The valid runs that judged no failover.  Version 0.4.0 lacks it."""
    why_no_failover: str = ""
    """The reason of one of those that is unknown by itself (`Verdict.valid_among_many`)."""
    with_change: RunsOfJob = 0
    without_change: RunsOfJob = 0
    """The runs in which a change of members took effect, and those that asked for changes in vain."""

    @property
    def runs(self) -> int:
        return self.completed + self.aborted

    @property
    def completed(self) -> int:
        """The number of runs that have a verdict: all but the aborted ones."""
        return self.passed + self.failed + self.inconclusive + self.unconfirmed

    @property
    def word(self) -> str:
        """The verdict of a single run."""
        words = ("failed", "inconclusive", "unconfirmed", "aborted", "passed")
        return next((word for word in words if getattr(self, word)), "inconclusive")

    @property
    def unenforced_text(self) -> str:
        """A sentence on `unclaimed`; or nothing."""
        violated = [f"{name} in {plural(runs, 'run')}" for name, runs in self.unenforced.items()]
        return f"Violated, but not enforced: {join_with_and(violated)}." if violated else ""

    @property
    def remarks(self) -> str:
        """Sentences on what is shown, and is no failure; or nothing."""
        outages = [f"{plural(runs, 'run')} with {fault}" for fault, runs in sorted(self.known_limits.items())]
        known = f"Outages covered by known limits: {join_with_and(outages)}." if outages else ""
        listed = (self.limited, self.fault_impact, self.suspected, self.misses)
        outages = [f"{plural(runs, 'run')} with {fault}" for fault, runs in sorted(self.dns_outages.items())]
        names = f"Outages explained by DNS faults: {join_with_and(outages)}." if outages else ""
        runs = plural(self.kept_unsynced, "run") if self.kept_unsynced else ""
        kept = runs and f"In {runs}, unsynced data may have survived a power cut, so losing it was not tested."
        return " ".join(filter(None, [self.unenforced_text, known, names, kept, *(each.sentence for each in listed)]))

    def add(self, other: Self) -> None:
        for name in (
            "passed",
            "failed",
            "inconclusive",
            "aborted",
            "seconds",
            "ops",
            "bytes",
            "limited",
            "fault_impact",
        ):
            setattr(self, name, getattr(self, name) + getattr(other, name))
        self.unconfirmed += other.unconfirmed
        self.misses += other.misses
        self.kept_unsynced += other.kept_unsynced
        self.with_change += other.with_change
        self.without_change += other.without_change
        self.without_failover += other.without_failover
        self.why_no_failover = self.why_no_failover or other.why_no_failover
        self.suspected += other.suspected
        self.longest |= other.longest
        self.failover_cost = other.failover_cost + self.failover_cost if other.failover_cost else self.failover_cost
        add_counts(self.groups, other.groups)
        add_counts(self.checked, other.checked)
        add_counts(self.untried, other.untried)
        add_counts(self.known_limits, other.known_limits)
        add_counts(self.dns_outages, other.dns_outages)
        add_counts(self.unenforced, other.unenforced)
        for key, codes in other.impact.items():
            add_counts(self.impact.setdefault(key, {}), codes)


class JobOutcome(Tally):
    """What a job leaves to be counted: `outcome.json`."""

    failures: list[Failure] = []
    inconclusive_runs: list[JobProblem] = msgspec.field(default_factory=list, name="unknowns")
    harness: list[JobProblem] = []
    """What failed in the harness itself; these runs are among the unknown, unless they broke a promise."""
    folder: str = ""
    """Of a run on hosts, in the campaign's folder."""
    summary: str = ""
    system: str = ""
    """Of a run on hosts, with its version if the history has one."""
    words: Vocabulary = ZAB
    coverage: Coverage = msgspec.field(default_factory=Coverage)
    reported_errors: list[ReportedError] = msgspec.field(default_factory=list, name="complaints")
    """What the servers of a run on hosts themselves reported as wrong."""
    lost: bool = msgspec.field(default=False, name="repeat")
    """The run has no verdict through no fault of the system."""
    starved: bool = False
    """Its hosts may have lacked CPU time for that."""

    def count_verdict(self, valid: Valid) -> None:
        """Count a run with this verdict."""
        if valid is False:
            self.failed += 1
        elif valid is True:
            self.passed += 1
        else:
            self.inconclusive += 1

    def note_checked(self, verdict: Verdict) -> None:
        """Record the promises that this single run showed to hold, unless it is unknown, and its damage by faults."""
        self.fault_impact, self.kept_unsynced = FaultImpactCounts.of(verdict), int(bool(verdict.kept_unsynced))
        self.failover_cost = verdict.failover_cost
        self.known_limits = {name_limit(outage): 1 for outage in verdict.known_limits[:1]}
        self.dns_outages = {name_cause(outage): 1 for outage in verdict.dns_outages[:1]}
        if not verdict.failover_cost:  # that has a primary's losses
            self.unenforced = {each.name: 1 for each in unenforced_violations({r.name: r for r in verdict.results})}
        held = [result.name for result in verdict.results if result.status == "passed"]
        self.checked = dict.fromkeys(held if self.passed or self.failed else (), 1)
        self.untried = {result.name: 1 for result in verdict.results if result.status == "not tested"}
        self.with_change = int(bool(verdict.counts.get("changes", {}).get("decided")))
        self.without_change = int(NO_CHANGE in verdict.inconclusive)
        if self.passed and not verdict.failovers:
            reasons = (reason.message for reason in verdict.inconclusive if reason != NO_CHANGE)
            self.without_failover, self.why_no_failover = 1, next(reasons, "")

    def add_failure(self, failure: Failure) -> None:
        key = failure.signature.key
        self.groups[key] = self.groups.get(key, 0) + 1
        add_counts(self.impact.setdefault(key, {}), dict.fromkeys(failure.codes, 1))
        self.failures.append(failure)


def save(outcome: JobOutcome, folder: Path) -> None:
    """Write `outcome.json` atomically.  Raises OSError."""
    files.write_atomically(folder / FILE, msgspec.json.encode(outcome))


def load(folder: Path) -> JobOutcome | None:
    """The outcome of the job with this folder, even if that was removed; None if it is missing or unreadable."""
    return files.read_record(folder / FILE, JobOutcome) or _load_archived(folder)


def archive(folder: Path) -> int:
    """Replace a job's folder with its compressed outcome, and return the size of that.  Raises OSError."""
    outcome, path = load(folder), _archive_path(folder)
    if folder.parent.is_symlink() or path.parent.is_symlink():  # the campaign may come from anybody
        return 0
    data = b"" if outcome is None else gzip.compress(msgspec.json.encode(outcome))
    if data:
        path.parent.mkdir(exist_ok=True)
        files.write_atomically(path, data)
    shutil.rmtree(folder, ignore_errors=True)
    return len(data)


def _load_archived(folder: Path) -> JobOutcome | None:
    try:
        with gzip.open(io.BytesIO(files.read(_archive_path(folder)))) as file:
            return msgspec.json.decode(_old_files.upgrade_saved(file.read(files.JSON_BYTES_MAX), FILE), type=JobOutcome)
    except (OSError, EOFError, zlib.error, *JSON_ERRORS):
        return None


def _archive_path(folder: Path) -> Path:
    return folder.parent / REMOVED / f"{folder.name}.json.gz"


def size_of(folder: Path) -> int:
    """Total bytes of all files in the folder and below."""
    return sum(path.lstat().st_size for path in folder.rglob("*") if not path.is_dir())
