"""The outcome of one run of a campaign, and sums of outcomes.

Each run is exactly one of `passed`, `failed`, `inconclusive`, `unconfirmed` (`harness.campaign.jobs.fast_findings`) or
`aborted`. A run is *aborted* when the campaign itself stopped it, because the controller was killed or interrupted.
An aborted run adds only to the disk usage. But if it had already violated a guarantee, it counts as a failed run.
A discarded run (`harness.campaign.jobs.host_run`) is inconclusive and listed in `harness`, until its rerun replaces it.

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
from onethrone.checker.history import JSON_ERRORS
from onethrone.checker.history.custom import PREFIX
from onethrone.checker.insufficient_testing import NO_CHANGE
from onethrone.checker.plural import join_with_and, plural
from onethrone.checker.reported_errors import LoggedError
from onethrone.checker.results import DATA_FAULT, Valid
from onethrone.checker.summary import LongestTimes
from onethrone.checker.verdict import Verdict
from onethrone.checker.vocabulary import ZAB, Vocabulary
from onethrone.harness.campaign.jobs import warning_counts
from onethrone.harness.campaign.jobs.application_totals import ApplicationTotals
from onethrone.harness.campaign.jobs.coverage import Coverage, add_counts
from onethrone.harness.campaign.jobs.fast_findings import Misses, Suspected
from onethrone.harness.campaign.jobs.warning_counts import WarningCount
from onethrone.harness.campaign.journal import Amount, Measure, RunsOfJob
from onethrone.harness.campaign.planning.plan import VIOLATION, Target
from onethrone.harness.filesystem import files

FILE = "outcome.json"
REMOVED = "removed"
"""The folder, next to the job folders, that keeps the outcomes of deleted runs."""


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
        """True if the violated guarantee is a custom guarantee of the user."""
        return self.code.startswith(PREFIX)

    @property
    def name(self) -> str:
        """A display name, such as "durability (lost-write)"."""
        return f"{self.guarantee} ({self.code})" if self.code and not self.is_custom else self.guarantee

    @property
    def key(self) -> str:
        """The key of the failure group in the journal. It uses the old names, so that old campaigns can be resumed."""
        parts = (
            legacy_name(self.guarantee),
            _old_files.old_name(self.code, _old_names.FINDING_CODES),
            self.system,
            self.bug,
        )
        return "|".join([*parts, "expected"] if self.expected else parts)


class Failure(msgspec.Struct, omit_defaults=True):
    """A run that violated a guarantee."""

    signature: Signature
    message: str
    seed: int
    at_s: Measure
    """When the guarantee was first violated, in seconds since the start of the run."""
    also: list[str] = []
    """The other guarantees that the run violated."""
    folder: str = ""
    """The run's folder, relative to the campaign; empty if it was not saved."""
    impact: list[str] = []
    """Sentences that describe the impact, worst first (`checker.impact`)."""
    codes: list[str] = []
    """The violation code for each sentence in `impact`."""
    words: Vocabulary = ZAB


def failure_of(verdict: Verdict, target: Target, bug: str, seed: int) -> Failure:
    """Builds the `Failure` of a failed run. Its first violation decides the group, since later ones may be
    consequences.
    """
    first = verdict.violations[0]
    also = sorted({violation.guarantee for violation in verdict.violations} - {first.guarantee})
    signature = Signature(first.guarantee, first.code, target.system_name, bug, target.expect == VIOLATION)
    texts, codes = [impact.text for impact in verdict.impact], [impact.code for impact in verdict.impact]
    at_s = round(first.time / 1e9, 3)
    return Failure(signature, first.message, seed, at_s, also, impact=texts, codes=codes, words=verdict.words)


class FaultImpactCounts(msgspec.Struct, frozen=True, omit_defaults=True):
    """Runs in which an injected data fault caused a violation (`Verdict.fault_impact`). They are not failures."""

    runs: RunsOfJob = 0
    inconclusive: RunsOfJob = msgspec.field(default=0, name="unknown")
    """Number of runs in which the impact went beyond the server that lost data, so that a guarantee is inconclusive."""

    @classmethod
    def of(cls, verdict: Verdict) -> FaultImpactCounts:
        """Returns the counts for a single run."""
        return cls(
            int(bool(verdict.fault_impact)), int(any(reason.code == DATA_FAULT for reason in verdict.inconclusive))
        )

    def __add__(self, other: FaultImpactCounts) -> FaultImpactCounts:
        return FaultImpactCounts(self.runs + other.runs, self.inconclusive + other.inconclusive)

    @property
    def sentence(self) -> str:
        """A description of these runs for the user, or an empty string if there are none."""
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
    """Why a run is inconclusive, or what failed in the harness."""

    why: str
    seed: int
    folder: str = ""
    log: str = ""


class Tally(msgspec.Struct, omit_defaults=True):
    """Counts that can be summed over any set of runs: one job, one target, or the whole campaign."""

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
    """Number of failed runs, by the key of their signature."""
    checked: dict[str, RunsOfJob] = {}
    """For each guarantee, the number of passed or failed runs in which it was tested and held."""
    untried: dict[str, RunsOfJob] = {}
    """For each guarantee, the number of runs in which it applied, but was never exercised."""
    longest: LongestTimes = LongestTimes()
    """The longest times in the runs without a planted bug."""
    applications: dict[str, ApplicationTotals] = {}
    """What happened to each of the user's applications in those runs, by name."""
    warnings: dict[str, WarningCount] = {}
    """The runs that had a warning, by its code. They may have any verdict."""
    with_warnings: RunsOfJob = 0
    """Number of passed runs that had a warning."""
    accepted: dict[str, RunsOfJob] = {}
    """Number of runs with a warning that the user accepts, by its code."""
    lost_writes_counted: RunsOfJob = 0
    """Number of runs that counted lost writes, whether or not the system rules such losses out."""
    fault_impact: FaultImpactCounts = FaultImpactCounts()
    unconfirmed: RunsOfJob = 0
    misses: Misses = Misses()
    suspected: Suspected = Suspected()
    dns_outages: dict[str, RunsOfJob] = {}
    """Number of runs with an outage that a DNS fault explains, by the fault type and DNS answer of the worst outage."""
    impact: dict[str, dict[str, RunsOfJob]] = {}
    """Key of a signature -> code of a violation -> number of its runs that had one."""
    kept_unsynced: RunsOfJob = 0
    """Runs in which a power cut may have left unsynced data."""
    without_failover: RunsOfJob = 0
    """Number of passed runs that tested no failover. Version 0.4.0 did not record it."""
    why_no_failover: str = ""
    """The reason from one such run that would be inconclusive outside a campaign (`Verdict.valid_in_campaign`)."""
    with_change: RunsOfJob = 0
    """Number of runs in which a membership change took effect."""
    without_change: RunsOfJob = 0
    """Number of runs that requested membership changes, none of which took effect."""

    @property
    def runs(self) -> int:
        """The number of runs, including aborted runs."""
        return self.completed + self.aborted

    @property
    def completed(self) -> int:
        """The number of runs that have a verdict: all but the aborted ones."""
        return self.passed + self.failed + self.inconclusive + self.unconfirmed

    @property
    def word(self) -> str:
        """The verdict as a word, such as "passed", "warnings" or "aborted", for a tally of a single run."""
        if self.with_warnings:
            return "warnings"
        words = ("failed", "inconclusive", "unconfirmed", "aborted", "passed")
        return next((word for word in words if getattr(self, word)), "inconclusive")

    @property
    def remarks(self) -> str:
        """Sentences about findings that are neither failures nor warnings. Empty if there are none."""
        codes = [f"{code} in {plural(runs, 'run')}" for code, runs in self.accepted.items()]
        accepted = f"Accepted warnings: {join_with_and(codes)}." if codes else ""
        listed = (self.fault_impact, self.suspected, self.misses)
        outages = [f"{plural(runs, 'run')} with {fault}" for fault, runs in sorted(self.dns_outages.items())]
        names = f"Outages explained by DNS faults: {join_with_and(outages)}." if outages else ""
        kept = ""
        if self.kept_unsynced:
            runs = plural(self.kept_unsynced, "run")
            kept = f"In {runs}, unsynced data may have survived a power cut, so losing it was not tested."
        return " ".join(filter(None, [accepted, names, kept, *(each.sentence for each in listed)]))

    @property
    def application_lines(self) -> list[str]:
        """A clause for each of the user's applications, with its worst downtime and its lost and duplicated writes."""
        return [totals.describe(name) for name, totals in self.applications.items()]

    def add(self, other: Self) -> None:
        """Merges the counts of other runs into this tally."""
        for name in (
            "passed",
            "failed",
            "inconclusive",
            "aborted",
            "seconds",
            "ops",
            "bytes",
            "with_warnings",
            "lost_writes_counted",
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
        for name, totals in other.applications.items():
            self.applications[name] = self.applications.get(name, ApplicationTotals()) + totals
        warning_counts.add(self.warnings, other.warnings)
        add_counts(self.groups, other.groups)
        add_counts(self.checked, other.checked)
        add_counts(self.untried, other.untried)
        add_counts(self.dns_outages, other.dns_outages)
        add_counts(self.accepted, other.accepted)
        for key, codes in other.impact.items():
            add_counts(self.impact.setdefault(key, {}), codes)


class JobOutcome(Tally):
    """The result of one job, as saved in `outcome.json` for the controller to count."""

    failures: list[Failure] = []
    inconclusive_runs: list[JobProblem] = msgspec.field(default_factory=list, name="unknowns")
    harness: list[JobProblem] = []
    """What failed in the harness itself. Such a run is inconclusive, unless it violated a guarantee."""
    folder: str = ""
    """The run's folder, relative to the campaign."""
    summary: str = ""
    system: str = ""
    """The name of the system, with its version if the history has one."""
    words: Vocabulary = ZAB
    coverage: Coverage = msgspec.field(default_factory=Coverage)
    reported_errors: list[LoggedError] = msgspec.field(default_factory=list, name="complaints")
    """The errors that the servers logged."""
    lost: bool = msgspec.field(default=False, name="repeat")
    """True if the run is discarded, because it has no verdict through no fault of the system."""
    starved: bool = False
    """True if the run's hosts may have been short of CPU time."""

    def count_verdict(self, valid: Valid) -> None:
        """Count a run with this verdict."""
        if valid is False:
            self.failed += 1
        elif valid is True:
            self.passed += 1
        else:
            self.inconclusive += 1

    def note_checked(self, verdict: Verdict) -> None:
        """Copies from a single run's verdict which guarantees it tested, and its findings that are not failures.

        Call `count_verdict` first: guarantees count as checked only in a run that passed or failed.
        """
        self.fault_impact, self.kept_unsynced = FaultImpactCounts.of(verdict), int(bool(verdict.kept_unsynced))
        self.warnings = warning_counts.of_run(verdict, self.folder)
        self.with_warnings = int(bool(self.passed and self.warnings))
        self.accepted = {impact.code: 1 for impact in verdict.accepted_impact}
        self.lost_writes_counted = int(any("lost" in result.stats for result in verdict.results))
        self.dns_outages = {name_cause(outage): 1 for outage in verdict.dns_outages[:1]}
        held = [result.name for result in verdict.results if result.has_held]
        self.checked = dict.fromkeys(held, 1) if self.passed or self.failed else {}
        self.untried = {result.name: 1 for result in verdict.results if result.status == "not tested"}
        self.with_change = int(bool(verdict.counts.get("changes", {}).get("decided")))
        self.without_change = int(NO_CHANGE in verdict.inconclusive)
        if self.passed and not verdict.failovers:
            reasons = (reason.message for reason in verdict.inconclusive if reason != NO_CHANGE)
            self.without_failover, self.why_no_failover = 1, next(reasons, "")

    def add_failure(self, failure: Failure) -> None:
        """Stores a failure, and counts it and its violation codes under its signature."""
        key = failure.signature.key
        self.groups[key] = self.groups.get(key, 0) + 1
        add_counts(self.impact.setdefault(key, {}), dict.fromkeys(failure.codes, 1))
        self.failures.append(failure)


def save(outcome: JobOutcome, folder: Path) -> None:
    """Write `outcome.json` atomically.  Raises OSError."""
    files.write_atomically(folder / FILE, msgspec.json.encode(outcome))


def load(folder: Path) -> JobOutcome | None:
    """Returns the outcome of the job in `folder`, from the archive if necessary, or None if it is missing or
    unreadable.
    """
    return files.read_record(folder / FILE, JobOutcome) or _load_archived(folder)


def archive(folder: Path) -> int:
    """Replaces a job's folder with its compressed outcome, and returns that file's size in bytes. Raises OSError."""
    outcome, path = load(folder), _archive_path(folder)
    if folder.parent.is_symlink() or path.parent.is_symlink():  # the campaign's folder may be untrusted
        return 0
    data = b"" if outcome is None else gzip.compress(msgspec.json.encode(outcome))
    if data:
        path.parent.mkdir(exist_ok=True)
        files.write_atomically(path, data)
    shutil.rmtree(folder, ignore_errors=True)
    return len(data)


def _load_archived(folder: Path) -> JobOutcome | None:
    """Returns the compressed outcome of a job whose folder was deleted, or None if it is missing or unreadable."""
    try:
        with gzip.open(io.BytesIO(files.read(_archive_path(folder)))) as file:
            return msgspec.json.decode(_old_files.upgrade_saved(file.read(files.JSON_BYTES_MAX), FILE), type=JobOutcome)
    except (OSError, EOFError, zlib.error, *JSON_ERRORS):
        return None


def _archive_path(folder: Path) -> Path:
    """Returns the path of the compressed outcome that replaces this job folder."""
    return folder.parent / REMOVED / f"{folder.name}.json.gz"


def size_of(folder: Path) -> int:
    """Returns the total size in bytes of all files in the folder and its subfolders."""
    return sum(path.lstat().st_size for path in folder.rglob("*") if not path.is_dir())
