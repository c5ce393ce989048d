"""The outcome of one run of a campaign. The run saves it in `outcome.json`, and the controller puts it in the journal.

Besides "passed", "failed" and "inconclusive", a run's verdict may be:

    unconfirmed   it found a violation that has to be reproduced with normal timeouts (`fast_findings`)
    aborted       the campaign itself stopped it before any possible violation; its outages and findings count
    discarded     it has no verdict through no fault of the system (`host_run`), and is rerun; its findings count

Failures are grouped by their `Signature`. So a planted bug is never mistaken for a failure of the correct server, and
an expected failure never hides the same failure in a target that does not expect it.
"""

from __future__ import annotations

from pathlib import Path
from typing import Literal

import msgspec

from onethrone.checker import catalog
from onethrone.checker.analysis.reported_errors import LoggedError
from onethrone.checker.conclusions.insufficient_testing import NO_CHANGE
from onethrone.checker.conclusions.summary import LongestTimes
from onethrone.checker.history.custom import PREFIX
from onethrone.checker.model.results import DATA_FAULT
from onethrone.checker.text.plural import plural
from onethrone.checker.text.vocabulary import ZAB, Vocabulary
from onethrone.checker.verdict import Verdict
from onethrone.checker.violations.dns_outages import name_cause
from onethrone.checker.violations.impact import attribute
from onethrone.harness.campaign.jobs import warning_counts
from onethrone.harness.campaign.jobs.coverage import Coverage
from onethrone.harness.campaign.jobs.downtime import DowntimeTotals
from onethrone.harness.campaign.jobs.fast_findings import Misses, Suspected
from onethrone.harness.campaign.jobs.warning_counts import WarningCount
from onethrone.harness.campaign.journal import Amount, Measure, RunsOfJob
from onethrone.harness.campaign.planning.plan import VIOLATION, Target
from onethrone.harness.results import run_secrets
from onethrone.harness.util.filesystem import files
from onethrone.harness.util.redaction import Redactor

FILE = "outcome.json"

RunVerdict = Literal["passed", "failed", "inconclusive", "unconfirmed", "aborted", "discarded"]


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
    service: str = msgspec.field(default="", name="application")
    """The service that failed, if the violation is about one."""

    @property
    def is_custom(self) -> bool:
        """True if the violated guarantee is a custom guarantee of the user."""
        return self.code.startswith(PREFIX)

    @property
    def name(self) -> str:
        """A display name, such as "durability (lost-write)"."""
        return f"{self.guarantee} ({self.code})" if self.code and not self.is_custom else self.guarantee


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
    """Sentences that describe the impact, worst first (`checker.violations.impact`)."""
    codes: list[str] = []
    """The violation code for each sentence in `impact`."""
    words: Vocabulary = ZAB
    known_guarantee: str = ""
    """The violated guarantee in which an advisor recognized a known bug, if any (`harness.report.advisors`)."""
    known_title: str = ""
    """The title of that bug."""
    probe: str = ""
    """The probe that the run was in when it failed (`coverage.failed_probe`), if any. It need not be the cause."""
    experiment: str = ""
    """The name of the experiment that the run was, if it was one."""

    def guarantee_of(self, code: str) -> str | None:
        """Returns the built-in guarantee under which this run reports a code, or None if the code is not built in."""
        if code == self.signature.code:
            return catalog.guarantee_of(code, [self.signature.guarantee])
        return catalog.guarantee_of(code, [self.signature.guarantee, *self.also])


def failure_of(verdict: Verdict, target: Target, bug: str, seed: int) -> Failure:
    """Builds the `Failure` of a failed run. Its first violation decides the group, since later ones may be
    consequences.
    """
    first = verdict.violations[0]
    also = sorted({violation.guarantee for violation in verdict.violations} - {first.guarantee})
    is_expected = target.expect == VIOLATION
    signature = Signature(first.guarantee, first.code, target.system_name, bug, is_expected, first.service)
    texts, codes = [attribute(one).text for one in verdict.impact], [one.code for one in verdict.impact]
    at_s = round(first.time / 1e9, 3)
    return Failure(signature, first.message, seed, at_s, also, impact=texts, codes=codes, words=verdict.words)


class FaultImpactCounts(msgspec.Struct, frozen=True, omit_defaults=True):
    """Runs in which an injected data fault caused a violation (`Verdict.fault_impact`). They are not failures."""

    runs: RunsOfJob = 0
    inconclusive: RunsOfJob = 0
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


class JobOutcome(msgspec.Struct, omit_defaults=True):
    """Everything that a campaign remembers about how one run went."""

    verdict: RunVerdict
    folder: str = ""
    """The run's folder, relative to the campaign. Empty if the run has no history."""
    summary: str = ""
    failure: Failure | None = None
    error: str = ""
    """What failed in the harness, or why the run was discarded. Such a run adds nothing to the coverage."""
    spun: bool = False
    """Whether the run is inconclusive because its own servers used up the CPU."""
    starved: bool = False
    """True if the run's hosts may have been short of CPU time."""
    system: str = ""
    """The name of the system, with its version if the history has one."""
    words: Vocabulary = ZAB
    seconds: Measure = 0.0
    bytes: Amount = 0
    """The size of the job's folder."""

    # What the run tested.
    coverage: Coverage = msgspec.field(default_factory=Coverage)
    checked: list[str] = []
    """The guarantees that were tested and held, if the run passed or failed."""
    untried: list[str] = []
    """The guarantees that applied, but were never exercised."""
    counted_lost_writes: bool = False
    """Whether the run counted lost writes, whether or not the system rules such losses out."""
    tested_codes: list[str] | None = None
    """`Verdict.tested_codes`. None without a verdict, and in the campaigns of earlier versions."""
    without_failover: bool = False
    """Whether the run passed without testing a failover."""
    why_no_failover: str = ""
    """Why such a run would be inconclusive outside a campaign (`Verdict.valid_in_campaign`), if it would."""
    with_change: bool = False
    """Whether a membership change took effect."""
    without_change: bool = False
    """Whether membership changes were requested, none of which took effect."""
    kept_unsynced: bool = False
    """Whether a power cut may have left unsynced data."""

    # What the run found, besides a failure.
    longest: LongestTimes = LongestTimes()
    downtimes: dict[str, DowntimeTotals] = msgspec.field(default_factory=dict, name="applications")
    """What `Campaigning.downtimes` measured, by the service's name."""
    warnings: dict[str, WarningCount] = {}
    accepted: list[str] = []
    """The codes of the warnings that the user accepts."""
    reported_errors: list[LoggedError] = []
    """The errors that the servers logged."""
    fault_impact: FaultImpactCounts = FaultImpactCounts()
    misses: Misses = Misses()
    suspected: Suspected = Suspected()
    possibly_violated: list[str] = []
    """For a discarded run, the guarantees that it may have violated. Only a rerun of its faults can rule that out."""
    last_suspect_fault: str = ""
    """The id of the last fault before the possible violation that a rerun has to reach, if there was one."""
    dns_outage: str = ""
    """The fault type and DNS answer of the worst outage that a DNS fault explains, if there was one."""

    @property
    def word(self) -> str:
        """The verdict, or "warnings" if the run passed with warnings."""
        return "warnings" if self.verdict == "passed" and self.warnings else self.verdict

    @property
    def counted_as(self) -> str:
        """The verdict for statistics: "inconclusive" if discarded, "warnings" if passed with warnings, else as is."""
        return "inconclusive" if self.verdict == "discarded" else self.word

    @property
    def is_undisturbed(self) -> bool:
        """True if the run was not aborted, and the harness did not fail in it."""
        return self.verdict != "aborted" and not self.error

    def note_findings(self, verdict: Verdict) -> None:
        """Copies from the run's verdict the findings that are not failures."""
        self.warnings = warning_counts.of_run(verdict, self.folder)
        self.fault_impact, self.kept_unsynced = FaultImpactCounts.of(verdict), bool(verdict.kept_unsynced)
        self.misses, self.reported_errors = Misses.of(verdict, self.folder), verdict.reported_errors
        self.accepted = list(dict.fromkeys(impact.code for impact in verdict.accepted_impact))
        if verdict.dns_outages:
            self.dns_outage = name_cause(verdict.dns_outages[0])

    def note_checked(self, verdict: Verdict) -> None:
        """Copies from the run's verdict which guarantees it tested."""
        self.counted_lost_writes = any(counts.is_verified for counts in verdict.writes)
        self.tested_codes = verdict.tested_codes
        if self.verdict in ("passed", "failed"):
            self.checked = [result.name for result in verdict.results if result.has_held]
        self.untried = [result.name for result in verdict.results if result.status == "not tested"]
        self.with_change = bool(verdict.counts.get("changes", {}).get("decided"))
        self.without_change = NO_CHANGE in verdict.inconclusive
        if self.verdict == "passed" and not verdict.failovers:
            reasons = (reason.message for reason in verdict.inconclusive if reason != NO_CHANGE)
            self.without_failover, self.why_no_failover = True, next(reasons, "")


def save(outcome: JobOutcome, folder: Path) -> None:
    """Write `outcome.json` atomically.  Raises OSError."""
    files.write_atomically(folder / FILE, files.saved_json(outcome, FILE))


def run_folder(folder: Path) -> Path | None:
    """Returns the run's folder inside a job's folder, or None if there is none.

    Picks the newest folder, since a run that was refused may have left another one behind.
    """
    runs = sorted(path for path in folder.glob("*/*Z*") if path.is_dir() and not path.is_symlink())
    return runs[-1] if runs else None


def redactor_of(folder: Path) -> Redactor:
    """Returns the redactor for the run in a job's folder. It must mask all that the journal quotes from the run."""
    run = run_folder(folder)
    return run_secrets.redactor_of(run) if run else Redactor({})


def load(folder: Path) -> JobOutcome | None:
    """Returns the outcome that the run in a job's folder saved, or None if it is missing or unreadable."""
    return files.read_record(folder / FILE, JobOutcome)


def size_of(folder: Path) -> int:
    """Returns the total size in bytes of all files in the folder and its subfolders."""
    return sum(path.lstat().st_size for path in folder.rglob("*") if not path.is_dir())
