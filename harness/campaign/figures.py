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
from onethrone.harness.campaign.journal import Job
from onethrone.harness.campaign.outcome import Trouble
from onethrone.harness.campaign.plan import HOSTS, SIMULATOR, WORLDS
from onethrone.harness.campaign.ranges import Amount, Measure, UnixTime
from onethrone.harness.campaign.tally import Counted, Tally, add_up
from onethrone.harness.common import files

SUM = ".report/sum.json"
ROWS_MAX = 300
TROUBLES_MAX = 200
POINTS_MAX = 400
COMPLAINTS_MAX = 200
SYSTEMS_MAX = 50


class FigureRow(msgspec.Struct):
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


class Told(msgspec.Struct):
    """Why a run is unknown, or what failed in the harness."""

    id: str
    why: str
    seed: int
    folder: str
    log: str
    at: UnixTime


class Complained(msgspec.Struct):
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


class Sum(msgspec.Struct):
    """What the runs left, added up."""

    counted: Amount = 0
    """Entries of the journal that are in it."""
    coverage: dict[str, Coverage] = msgspec.field(default_factory=lambda: {world: Coverage() for world in WORLDS})
    marks: dict[str, Amount] = {}
    rows: list[FigureRow] = []
    rows_left_out: Amount = 0
    unknowns: list[Told] = []
    harness: list[Told] = []
    states: list[tuple[Amount, Amount]] = []
    """Runs so far, and abstract states of the ensemble seen so far."""
    runs: Amount = 0
    complaints: dict[str, Complained] = {}
    """By signature."""
    systems: set[str] = set()
    """The systems that ran, with their versions."""

    def __post_init__(self) -> None:
        if set(self.coverage) != set(WORLDS):
            raise ValueError("each world needs its coverage")


class Night(msgspec.Struct):
    """Everything."""

    tally: Any
    sum: Sum
    moments: list[tuple[float, str, Counted, bool]]
    """When something was counted: time, world, what, and whether a bug was planted."""
    alive: list[tuple[float, float]]
    """Time, and MB that the controller had in memory."""


def read(campaign: Path) -> Night:
    """Raises UsageError."""
    add_up(campaign)  # refuses a damaged journal, and names the line
    total = _load(campaign)
    tally = Tally()
    moments: list[tuple[float, str, Counted, bool]] = []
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
        counted = msgspec.convert(entry["runs"], Counted)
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
    return Night(tally, total, moments, list(alive))


def _add(total: Sum, campaign: Path, job: Job, counted: Counted, at: float, states: set[str]) -> None:
    found = outcomes.load(campaign / "runs" / job.id) or outcomes.CountedOutcome()
    world = HOSTS if job.kind == "hosts" else SIMULATOR
    for name in ("unknowns", "harness"):
        if name == "harness" or not job.canary:
            told: list[Told] = getattr(total, name)
            troubles: list[Trouble] = getattr(found, name)
            told += [Told(job.id, t.why, t.seed, t.folder, t.log, at) for t in troubles[: TROUBLES_MAX - len(told)]]
    if counted.harness and not found.harness and len(total.harness) < TROUBLES_MAX:  # it left no outcome
        total.harness.append(Told(job.id, "what it left cannot be read", job.seed, f"runs/{job.id}", "", at))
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
            of_kind = total.complaints.setdefault(one.signature, Complained(one, found.folder))
            of_kind.count += one.count
            of_kind.runs += 1
    if job.repeats and not counted.cut:
        _withdraw(total, job.repeats)
    if job.kind == "hosts":
        _row(total, job, counted, found, at)
    system = found.system if world == HOSTS else job.system
    if system and len(total.systems) < SYSTEMS_MAX:
        total.systems.add(system)


def _withdraw(total: Sum, name: str) -> None:
    """The run with this id was repeated, so it is no longer among those that are unknown, or failed in the harness."""
    total.unknowns = [told for told in total.unknowns if told.id != name]
    total.harness = [told for told in total.harness if told.id != name]
    for row in total.rows:
        if row.id == name:
            row.word = "repeated"


def _row(total: Sum, job: Job, counted: Counted, found: outcomes.CountedOutcome, at: float) -> None:
    total.rows.append(
        FigureRow(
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


def _load(campaign: Path) -> Sum:
    try:
        return msgspec.json.decode(files.read(campaign / SUM), type=Sum)
    except (OSError, *JSON_ERRORS):
        return Sum()


def _save(total: Sum, campaign: Path) -> None:
    path = campaign / SUM
    if not path.parent.is_symlink():  # the night may be anybody's
        path.parent.mkdir(exist_ok=True)
        files.write_atomically(path, msgspec.json.encode(total))
