"""What one run leaves to be counted; a batch of simulated runs leaves the sum of its seeds'.

Each run is exactly one of: `valid`, `invalid`, `unknown`, or `cut`.  A run is *cut* when the campaign itself ended it
(the controller was killed, or interrupted): what it broke until then counts, and what it did not show is held against
nobody.  A run that the harness failed at, or that hung, is unknown, and says so in `harness`.
"""

from __future__ import annotations

from pathlib import Path

import msgspec

from onethrone.checker.catalog import legacy_name
from onethrone.checker.history import JSON_ERRORS
from onethrone.checker.reported_errors import ReportedError
from onethrone.checker.results import Valid
from onethrone.checker.summary import LongestTimes
from onethrone.checker.verdict import Verdict
from onethrone.harness.campaign.coverage import Coverage
from onethrone.harness.campaign.journal import Amount, Measure, RunsOfJob
from onethrone.harness.campaign.plan import VIOLATION, Target
from onethrone.harness.common import files

FILE = "outcome.json"
LISTED_MAX = 50
"""Number of a batch's failing runs that are listed.  Later ones are if they are new or kept.  All are counted."""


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
    """The run's, in the campaign's folder; empty: it was not kept."""


def failure_of(verdict: Verdict, setting: Target, bug: str, seed: int) -> Failure:
    """The failure of a run with a violation.  Its first violation decides the group; later ones may follow from it."""
    first = verdict.violations[0]
    also = sorted({violation.promise for violation in verdict.violations} - {first.promise})
    signature = Signature(first.promise, first.code, setting.system_name, bug, setting.expect == VIOLATION)
    return Failure(signature, first.message, seed, round(first.time / 1e9, 3), also)


class JobProblem(msgspec.Struct, omit_defaults=True):
    """A run that is unknown, or that the harness failed at, and why."""

    why: str
    seed: int
    folder: str = ""
    log: str = ""


class JobOutcome(msgspec.Struct, omit_defaults=True):
    """What there is to count of a job."""

    valid: RunsOfJob = 0
    invalid: RunsOfJob = 0
    unknown: RunsOfJob = 0
    cut: RunsOfJob = 0
    groups: dict[str, RunsOfJob] = {}
    """Runs that broke a promise, by the key of their signature."""
    failures: list[Failure] = []
    """The first of them."""
    unknowns: list[JobProblem] = []
    harness: list[JobProblem] = []
    """What failed in the harness itself; these runs are among the unknown, unless they broke a promise."""
    folder: str = ""
    """Of a run on hosts, in the campaign's folder."""
    summary: str = ""
    system: str = ""
    """Of a run on hosts, with its version if the history has one."""
    seconds: Measure = 0.0
    """Of the runs: simulated ones, in the simulator."""
    ops: Amount = 0
    bytes: Amount = 0
    """What is kept of it."""
    coverage: Coverage = msgspec.field(default_factory=Coverage)
    longest: LongestTimes = LongestTimes()
    """Of the runs without a planted bug."""
    marks: dict[str, Amount] = {}
    complaints: list[ReportedError] = []
    """What the servers of a run on hosts themselves reported as wrong."""
    repeat: bool = False
    """The run is unknown because of its hosts, so it is to be repeated."""

    @property
    def runs(self) -> int:
        return self.valid + self.invalid + self.unknown + self.cut

    def judged(self, valid: Valid, *, cut: bool = False) -> None:
        """Counts a run with this verdict."""
        if valid is False:
            self.invalid += 1
        elif cut:
            self.cut += 1
        elif valid is True:
            self.valid += 1
        else:
            self.unknown += 1

    def failed(self, failure: Failure) -> None:
        key = failure.signature.key
        self.groups[key] = self.groups.get(key, 0) + 1
        self.failures.append(failure)

    def add(self, other: JobOutcome) -> None:
        for name in ("valid", "invalid", "unknown", "cut", "seconds", "ops", "bytes"):
            setattr(self, name, getattr(self, name) + getattr(other, name))
        for failure in other.failures:
            if len(self.failures) < LISTED_MAX or failure.folder or failure.signature.key not in self.groups:
                self.failures.append(failure)
        for name in ("unknowns", "harness"):
            mine = getattr(self, name)
            mine += getattr(other, name)[: LISTED_MAX - len(mine)]
        self.coverage.add(other.coverage)
        self.longest |= other.longest
        for counts, others in ((self.marks, other.marks), (self.groups, other.groups)):
            for name, count in others.items():
                counts[name] = counts.get(name, 0) + count


def save(outcome: JobOutcome, folder: Path) -> None:
    """Whole or not at all.  Raises OSError."""
    half = folder / f".{FILE}.half"
    half.write_bytes(msgspec.json.encode(outcome))
    half.replace(folder / FILE)


def load(folder: Path) -> JobOutcome | None:
    """None where there is none, or none that can be read."""
    try:
        return msgspec.json.decode(files.read(folder / FILE), type=JobOutcome)
    except (OSError, *JSON_ERRORS):
        return None


def size_of(folder: Path) -> int:
    """Bytes of all files below."""
    return sum(path.lstat().st_size for path in folder.rglob("*") if not path.is_dir())


# When two failures are the same one: by the code of the first violation, the system, and the planted bug.
#
# What a planted bug broke is never taken for a failure of the correct server, and what a plan expects never hides the
# same failure in a setting that does not expect it.
#
# Versions before 0.3 had no codes.  They grouped failures by the shape of the message, and their groups stay as they are.


class Signature(msgspec.Struct, frozen=True, omit_defaults=True):
    """What all failures of a group have in common."""

    promise: str
    code: str = ""
    """A key of `checker.catalog.CODES`."""
    system: str = ""
    bug: str = ""
    """The planted one; empty is the correct server."""
    expected: bool = False
    """Whether the run's setting expects a violation."""
    shape: str = ""
    """In journals of versions before 0.3, it stands in place of the code."""

    @property
    def name(self) -> str:
        """For people: "durability (lost-write)"."""
        return f"{self.promise} ({self.code})" if self.code else self.promise

    @property
    def key(self) -> str:
        """The name of the group in a journal."""
        parts = (legacy_name(self.promise), self.code or self.shape, self.system, self.bug)
        return "|".join([*parts, "expected"] if self.expected else parts)
