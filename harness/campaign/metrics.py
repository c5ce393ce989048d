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
from onethrone.harness.campaign import journal
from onethrone.harness.campaign import outcome as outcomes
from onethrone.harness.campaign.coverage import Coverage
from onethrone.harness.campaign.journal import BACKENDS, Amount, Job, Measure, UnixTime
from onethrone.harness.campaign.outcome import JobProblem
from onethrone.harness.campaign.totals import RunCounts, Totals, read_totals
from onethrone.harness.common import files

CACHE = ".report/aggregate.json"
ROWS_MAX = 300
PROBLEMS_MAX = 200
POINTS_MAX = 400
REPORTED_ERRORS_MAX = 200
SYSTEMS_MAX = 50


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
    why: str
    seed: int
    folder: str
    log: str
    at: UnixTime


class ReportedErrorStats(msgspec.Struct):
    """One kind of error that servers themselves reported."""

    first: ReportedError
    """Its first occurrence."""
    run: str
    """The folder of that run."""
    count: Amount = 0
    runs: Amount = 0

    @property
    def description(self) -> str:
        return describe_count(self.count, self.first.signature)


class OutcomeSum(msgspec.Struct):
    """The sum of the jobs' outcomes."""

    counted: Amount = 0
    """Number of jobs that it includes."""
    coverage: dict[str, Coverage] = msgspec.field(default_factory=lambda: {backend: Coverage() for backend in BACKENDS})
    coverage_points: dict[str, Amount] = {}
    rows: list[HostRunRow] = []
    rows_left_out: Amount = 0
    unknowns: list[RunProblem] = []
    harness: list[RunProblem] = []
    states: list[tuple[Amount, Amount]] = []
    """Runs so far, and abstract states of the ensemble seen so far."""
    runs: Amount = 0
    reported_errors: dict[str, ReportedErrorStats] = {}
    """By signature."""
    systems: set[str] = set()
    """The systems that ran, with their versions."""

    def __post_init__(self) -> None:
        if set(self.coverage) != set(BACKENDS):
            raise ValueError("each backend needs its coverage")


class CampaignMetrics(msgspec.Struct):
    """Everything that is known about a campaign."""

    totals: Totals
    aggregate: OutcomeSum
    timeline: list[tuple[float, str, RunCounts, bool]]
    """For each counted job: Unix time, backend, its runs, and whether a bug was planted."""


def read(campaign: Path) -> CampaignMetrics:
    """Read the campaign in this folder.  Raises UsageError."""
    read_totals(campaign)  # refuses a damaged journal, and names the line
    aggregate = _load(campaign)
    totals = Totals()
    timeline: list[tuple[float, str, RunCounts, bool]] = []
    seen = 0
    states = {state for coverage in aggregate.coverage.values() for state in coverage.states}
    for entry in journal.read(campaign):
        job = totals.pending_job(entry).job if entry["what"] == "count" else None
        totals.feed(entry)
        if job is None or not job.is_run:
            continue
        seen += 1
        counts = msgspec.convert(entry["runs"], RunCounts)
        if not job.canary:
            timeline.append((entry["at"], job.backend, counts, bool(job.bug)))
        if seen > aggregate.counted:
            aggregate.counted = seen
            _add(aggregate, campaign, job, counts, entry["at"], states)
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


def _add(aggregate: OutcomeSum, campaign: Path, job: Job, counts: RunCounts, at: float, states: set[str]) -> None:
    outcome = outcomes.load(campaign / "runs" / job.id) or outcomes.JobOutcome()
    _add_problems(aggregate, job, counts, outcome, at)
    if not job.bug:
        _add_coverage(aggregate, job, counts, outcome, states)
    if not job.canary:
        _add_reported_errors(aggregate, outcome)
    if job.repeats and not counts.aborted:
        _withdraw(aggregate, job.repeats)
    if job.kind == "hosts":
        _add_row(aggregate, job, counts, outcome, at)
    system = outcome.system if job.kind == "hosts" else job.system
    if system and len(aggregate.systems) < SYSTEMS_MAX:
        aggregate.systems.add(system)


def _add_problems(aggregate: OutcomeSum, job: Job, counts: RunCounts, outcome: outcomes.JobOutcome, at: float) -> None:
    unknowns = [] if job.canary else outcome.unknowns
    failures = outcome.harness
    if counts.harness and not failures:
        failures = [JobProblem("its outcome cannot be read", job.seed, f"runs/{job.id}")]
    for problems, new in ((aggregate.unknowns, unknowns), (aggregate.harness, failures)):
        problems += [
            RunProblem(job.id, p.why, p.seed, p.folder, p.log, at) for p in new[: PROBLEMS_MAX - len(problems)]
        ]


def _add_coverage(
    aggregate: OutcomeSum, job: Job, counts: RunCounts, outcome: outcomes.JobOutcome, states: set[str]
) -> None:
    aggregate.coverage[job.backend].add(outcome.coverage)
    for point, count in outcome.coverage_points.items():
        aggregate.coverage_points[point] = aggregate.coverage_points.get(point, 0) + count
    aggregate.runs += counts.runs
    if outcome.coverage.states:
        states.update(outcome.coverage.states)
        aggregate.states.append((aggregate.runs, len(states)))
        if len(aggregate.states) > POINTS_MAX:
            aggregate.states = aggregate.states[::2]


def _add_reported_errors(aggregate: OutcomeSum, outcome: outcomes.JobOutcome) -> None:
    for error in outcome.reported_errors:
        if error.signature in aggregate.reported_errors or len(aggregate.reported_errors) < REPORTED_ERRORS_MAX:
            stats = aggregate.reported_errors.setdefault(error.signature, ReportedErrorStats(error, outcome.folder))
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
