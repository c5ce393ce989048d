"""A campaign's figures, from its journal and from what its runs left: all that the morning report is made of.

The journal is read anew each time, which is cheap.  What the runs left is not: it is added up once, and the sum is kept
in `.report/sum.json` with the number of runs that are in it.  A sum that cannot be read is made again.
"""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.checker.reported_errors import ReportedError, describe_count
from onethrone.harness.campaign import journal
from onethrone.harness.campaign import outcome as outcomes
from onethrone.harness.campaign.coverage import Coverage
from onethrone.harness.campaign.journal import Amount, Job, Measure, UnixTime
from onethrone.harness.campaign.outcome import JobProblem
from onethrone.harness.campaign.plan import BACKENDS, HOSTS, SIMULATOR
from onethrone.harness.campaign.totals import RunCounts, Totals, read_totals
from onethrone.harness.common import files

CACHE = ".report/sum.json"
ROWS_MAX = 300
TROUBLES_MAX = 200
POINTS_MAX = 400
COMPLAINTS_MAX = 200
SYSTEMS_MAX = 50


class HostRunRow(msgspec.Struct):
    """A run on hosts."""

    id: str
    at: UnixTime
    setting: str
    servers: Amount
    mix: str
    seed: int
    word: str
    """valid, invalid, unknown, cut; or repeated: it was unknown because of its hosts, and its repeat counts."""
    bug: str
    canary: bool
    seconds: Measure
    epochs: Amount
    faults: Amount
    summary: str
    folder: str
    harness: str
    complaints: Amount = 0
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
    """Of the first run with it."""
    run: str
    """The folder of that run."""
    count: Amount = 0
    runs: Amount = 0

    @property
    def words(self) -> str:
        return describe_count(self.count, self.first.signature)


class Aggregate(msgspec.Struct):
    """What the runs left, added up."""

    counted: Amount = 0
    """Entries of the journal that are in it."""
    coverage: dict[str, Coverage] = msgspec.field(default_factory=lambda: {world: Coverage() for world in BACKENDS})
    marks: dict[str, Amount] = {}
    rows: list[HostRunRow] = []
    rows_left_out: Amount = 0
    unknowns: list[RunProblem] = []
    harness: list[RunProblem] = []
    states: list[tuple[Amount, Amount]] = []
    """Runs so far, and abstract states of the ensemble seen so far."""
    runs: Amount = 0
    complaints: dict[str, ReportedErrorStats] = {}
    """By signature."""
    systems: set[str] = set()
    """The systems that ran, with their versions."""

    def __post_init__(self) -> None:
        if set(self.coverage) != set(BACKENDS):
            raise ValueError("each world needs its coverage")


class CampaignMetrics(msgspec.Struct):
    """Everything."""

    tally: Any
    sum: Aggregate
    moments: list[tuple[float, str, RunCounts, bool]]
    """When something was counted: time, world, what, and whether a bug was planted."""
    alive: list[tuple[float, float]]
    """Time, and MB that the controller had in memory."""


def read(campaign: Path) -> CampaignMetrics:
    """Raises UsageError."""
    read_totals(campaign)  # refuses a damaged journal, and names the line
    total = _load(campaign)
    tally = Totals()
    moments: list[tuple[float, str, RunCounts, bool]] = []
    alive: deque[tuple[float, float]] = deque(maxlen=10_000)
    seen = 0
    states = {state for coverage in total.coverage.values() for state in coverage.states}
    for entry in journal.read(campaign):
        job = tally.under_way(entry).job if entry["what"] == "count" else None
        tally.feed(entry)
        if entry["what"] == "alive":
            alive.append((entry["at"], entry["rss_mb"]))
        if job is None or not job.is_run:
            continue
        seen += 1
        counted = msgspec.convert(entry["runs"], RunCounts)
        if not job.canary:
            moments.append((entry["at"], HOSTS if job.kind == "hosts" else SIMULATOR, counted, bool(job.bug)))
        if seen > total.counted:
            total.counted = seen
            _add(total, campaign, job, counted, entry["at"], states)
    for row in total.rows:
        if row.folder and not (campaign / row.folder).is_dir():
            row.folder = ""  # it was thinned out
    for one in total.complaints.values():
        if one.run and not (campaign / one.run).is_dir():
            one.run = ""
    with suppress(OSError):  # it is added up again next time; a night may be kept where nobody may write
        _save(total, campaign)
    return CampaignMetrics(tally, total, moments, list(alive))


def _add(total: Aggregate, campaign: Path, job: Job, counted: RunCounts, at: float, states: set[str]) -> None:
    found = outcomes.load(campaign / "runs" / job.id) or outcomes.JobOutcome()
    world = HOSTS if job.kind == "hosts" else SIMULATOR
    for name in ("unknowns", "harness"):
        if name == "harness" or not job.canary:
            told: list[RunProblem] = getattr(total, name)
            troubles: list[JobProblem] = getattr(found, name)
            told += [
                RunProblem(job.id, t.why, t.seed, t.folder, t.log, at) for t in troubles[: TROUBLES_MAX - len(told)]
            ]
    if counted.harness and not found.harness and len(total.harness) < TROUBLES_MAX:  # it left no outcome
        total.harness.append(RunProblem(job.id, "what it left cannot be read", job.seed, f"runs/{job.id}", "", at))
    if not job.bug:
        total.coverage[world].add(found.coverage)
        for mark, count in found.marks.items():
            total.marks[mark] = total.marks.get(mark, 0) + count
        total.runs += counted.runs
        if found.coverage.states:
            states.update(found.coverage.states)
            total.states.append((total.runs, len(states)))
            if len(total.states) > POINTS_MAX:
                total.states = total.states[::2]
    for one in found.complaints if not job.canary else ():
        if one.signature in total.complaints or len(total.complaints) < COMPLAINTS_MAX:
            of_kind = total.complaints.setdefault(one.signature, ReportedErrorStats(one, found.folder))
            of_kind.count += one.count
            of_kind.runs += 1
    if job.repeats and not counted.cut:
        _withdraw(total, job.repeats)
    if job.kind == "hosts":
        _row(total, job, counted, found, at)
    system = found.system if world == HOSTS else job.system
    if system and len(total.systems) < SYSTEMS_MAX:
        total.systems.add(system)


def _withdraw(total: Aggregate, name: str) -> None:
    """The run with this id was repeated, so it is no longer among those that are unknown, or failed in the harness."""
    total.unknowns = [told for told in total.unknowns if told.id != name]
    total.harness = [told for told in total.harness if told.id != name]
    for row in total.rows:
        if row.id == name:
            row.word = "repeated"


def _row(total: Aggregate, job: Job, counted: RunCounts, found: outcomes.JobOutcome, at: float) -> None:
    total.rows.append(
        HostRunRow(
            job.id,
            at,
            job.setting,
            job.servers,
            job.mix,
            job.seed,
            counted.word,
            job.bug,
            job.canary,
            found.seconds,
            found.coverage.epochs,
            found.coverage.verified(),
            found.summary,
            found.folder,
            found.harness[0].why if found.harness else "",
            sum(one.count for one in found.complaints),
            job.repeats,
        )
    )
    if len(total.rows) > ROWS_MAX:
        plain = next((row for row in total.rows if row.word == "valid" and not row.repeats), total.rows[0])
        total.rows.remove(plain)
        total.rows_left_out += 1


def _load(campaign: Path) -> Aggregate:
    try:
        return msgspec.json.decode(files.read(campaign / CACHE), type=Aggregate)
    except (OSError, *JSON_ERRORS):
        return Aggregate()


def _save(total: Aggregate, campaign: Path) -> None:
    path = campaign / CACHE
    if not path.parent.is_symlink():  # the night may be anybody's
        path.parent.mkdir(exist_ok=True)
        files.write_atomically(path, msgspec.json.encode(total))
