"""A campaign's metrics, from its journal and its jobs' outcomes: the input of the report.

The journal is cheap to read, so it is read in full each time. Outcomes are not: each is added once to an aggregate,
which is cached in `.report/aggregate.json`. A cache that cannot be read is rebuilt.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.checker.reported_errors import ReportedError, describe_count
from onethrone.checker.vocabulary import ZAB, Vocabulary
from onethrone.harness.campaign import journal
from onethrone.harness.campaign import outcome as outcomes
from onethrone.harness.campaign.coverage import Coverage
from onethrone.harness.campaign.journal import Amount, Job, Measure, UnixTime
from onethrone.harness.campaign.outcome import JobProblem
from onethrone.harness.campaign.totals import RunCounts, Totals, read_totals
from onethrone.harness.common import files

CACHE = ".report/aggregate.json"
ROWS_MAX = 300
PROBLEMS_MAX = 200
REPORTED_ERRORS_MAX = 200


class HostRunRow(msgspec.Struct):
    """A run on hosts."""

    id: str
    at: UnixTime
    target: str
    servers: Amount
    fault_set: str
    seed: int
    word: str
    """valid, invalid, unknown or aborted; or repeated: it was unknown because of its hosts, and its repeat counts."""
    bug: str
    canary: bool
    seconds: Measure
    epochs: Amount
    faults: Amount
    summary: str
    folder: str
    harness: str
    reported_errors: Amount = 0
    """Errors that its servers themselves reported."""
    repeats: str = ""
    """The id of the run that it repeats."""


class RunProblem(msgspec.Struct):
    """Why a run is unknown, or what failed in the harness."""

    id: str
    target: str
    why: str
    seed: int
    folder: str
    log: str
    at: UnixTime


class ReportedErrorStats(msgspec.Struct):
    """One kind of error that servers themselves reported."""

    first: ReportedError
    """Its first occurrence."""
    target: str
    run: str
    """The folder of that run."""
    count: Amount = 0
    runs: Amount = 0

    @property
    def description(self) -> str:
        return describe_count(self.count, self.first.signature)


class SystemSum(msgspec.Struct):
    """The sum of one target's outcomes on one backend."""

    backend: str
    target: str
    system: str = ""
    """With its version."""
    words: Vocabulary = ZAB
    coverage: Coverage = msgspec.field(default_factory=Coverage)
    """Of the runs without a planted bug."""


class OutcomeSum(msgspec.Struct, forbid_unknown_fields=True):
    """The sum of the jobs' outcomes.  The cache of an earlier version has other fields, so it is rebuilt."""

    counted: Amount = 0
    """Number of jobs that it includes."""
    by_system: list[SystemSum] = []
    coverage_points: dict[str, Amount] = {}
    rows: list[HostRunRow] = []
    rows_left_out: Amount = 0
    unknowns: list[RunProblem] = []
    harness: list[RunProblem] = []
    reported_errors: dict[str, ReportedErrorStats] = {}
    """By target and signature."""

    def of(self, backend: str, target: str) -> SystemSum:
        """The sum of a target on a backend.  An empty one is added if there is none."""
        for system in self.by_system:
            if (system.backend, system.target) == (backend, target):
                return system
        self.by_system.append(SystemSum(backend, target))
        return self.by_system[-1]


class CampaignMetrics(msgspec.Struct):
    """Everything that is known about a campaign."""

    totals: Totals
    aggregate: OutcomeSum
    timeline: list[tuple[float, Job, RunCounts]]
    """For each counted job except the canary's: Unix time, the job, and its runs."""


def read(campaign: Path) -> CampaignMetrics:
    """Read the campaign in this folder.  Raises UsageError."""
    read_totals(campaign)  # refuses a damaged journal, and names the line
    aggregate = _load(campaign)
    totals = Totals()
    timeline: list[tuple[float, Job, RunCounts]] = []
    seen = 0
    for entry in journal.read(campaign):
        job = totals.pending_job(entry).job if entry["what"] == "count" else None
        totals.feed(entry)
        if job is None or not job.is_run:
            continue
        seen += 1
        counts = msgspec.convert(entry["runs"], RunCounts)
        if not job.canary:
            timeline.append((entry["at"], job, counts))
        if seen > aggregate.counted:
            aggregate.counted = seen
            _add(aggregate, campaign, job, counts, entry["at"])
    _forget_removed_folders(aggregate, campaign)
    with suppress(OSError):  # the folder may be read-only
        _save(aggregate, campaign)
    return CampaignMetrics(totals, aggregate, timeline)


def _forget_removed_folders(aggregate: OutcomeSum, campaign: Path) -> None:
    """Retention removes passing runs, and the report must not link to them."""
    for row in aggregate.rows:
        if row.folder and not (campaign / row.folder).is_dir():
            row.folder = ""
    for error in aggregate.reported_errors.values():
        if error.run and not (campaign / error.run).is_dir():
            error.run = ""


def _add(aggregate: OutcomeSum, campaign: Path, job: Job, counts: RunCounts, at: float) -> None:
    outcome = outcomes.load(campaign / "runs" / job.id) or outcomes.JobOutcome()
    _add_problems(aggregate, job, counts, outcome, at)
    if not job.canary:
        _add_to_system(aggregate, job, outcome)
        _add_reported_errors(aggregate, job, outcome)
    if job.repeats and not counts.aborted:
        _withdraw(aggregate, job.repeats)
    if job.kind == "hosts":
        _add_row(aggregate, job, counts, outcome, at)


def _add_problems(aggregate: OutcomeSum, job: Job, counts: RunCounts, outcome: outcomes.JobOutcome, at: float) -> None:
    unknowns = [] if job.canary else outcome.unknowns
    failures = outcome.harness
    if counts.harness and not failures:
        failures = [JobProblem("its outcome cannot be read", job.seed, f"runs/{job.id}")]
    for problems, new in ((aggregate.unknowns, unknowns), (aggregate.harness, failures)):
        problems += [
            RunProblem(job.id, job.target, p.why, p.seed, p.folder, p.log, at)
            for p in new[: PROBLEMS_MAX - len(problems)]
        ]


def _add_to_system(aggregate: OutcomeSum, job: Job, outcome: outcomes.JobOutcome) -> None:
    total = aggregate.of(job.backend, job.target)
    total.system = max(outcome.system if job.kind == "hosts" else job.system, total.system, key=len)
    if outcome.words != ZAB:
        total.words = outcome.words
    if not job.bug:
        total.coverage.add(outcome.coverage)
        for point, count in outcome.coverage_points.items():
            aggregate.coverage_points[point] = aggregate.coverage_points.get(point, 0) + count


def _add_reported_errors(aggregate: OutcomeSum, job: Job, outcome: outcomes.JobOutcome) -> None:
    for error in outcome.reported_errors:
        key = f"{job.target} {error.signature}"
        if key in aggregate.reported_errors or len(aggregate.reported_errors) < REPORTED_ERRORS_MAX:
            stats = aggregate.reported_errors.setdefault(key, ReportedErrorStats(error, job.target, outcome.folder))
            stats.count += error.count
            stats.runs += 1


def _withdraw(aggregate: OutcomeSum, name: str) -> None:
    """Remove a run that was repeated from the lists of problems."""
    aggregate.unknowns = [problem for problem in aggregate.unknowns if problem.id != name]
    aggregate.harness = [problem for problem in aggregate.harness if problem.id != name]
    for row in aggregate.rows:
        if row.id == name:
            row.word = "repeated"


def _add_row(aggregate: OutcomeSum, job: Job, counts: RunCounts, outcome: outcomes.JobOutcome, at: float) -> None:
    aggregate.rows.append(
        HostRunRow(
            job.id,
            at,
            job.target,
            job.servers,
            job.fault_set,
            job.seed,
            counts.word,
            job.bug,
            job.canary,
            outcome.seconds,
            outcome.coverage.epochs,
            outcome.coverage.verified(),
            outcome.summary,
            outcome.folder,
            outcome.harness[0].why if outcome.harness else "",
            sum(error.count for error in outcome.reported_errors),
            job.repeats,
        )
    )
    if len(aggregate.rows) > ROWS_MAX:
        plain = next((row for row in aggregate.rows if row.word == "valid" and not row.repeats), aggregate.rows[0])
        aggregate.rows.remove(plain)
        aggregate.rows_left_out += 1


def _load(campaign: Path) -> OutcomeSum:
    try:
        return msgspec.json.decode(files.read(campaign / CACHE), type=OutcomeSum)
    except (OSError, *JSON_ERRORS):
        return OutcomeSum()


def _save(aggregate: OutcomeSum, campaign: Path) -> None:
    path = campaign / CACHE
    if not path.parent.is_symlink():  # the folder may come from anybody
        path.parent.mkdir(exist_ok=True)
        files.write_atomically(path, msgspec.json.encode(aggregate))
