"""The result of a measurement, as in `failover.json`. The table, the page and the exit code depend on nothing else.

A row is one system with one fault. It holds every round, so that a later measurement can be compared with it, and the
distribution of each duration. Rounds without a duration are left out of the distributions, and counted in `counts`.
A `Tolerance` is one system with one fault at several sizes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import Annotated, Any, Literal, get_args

import msgspec

from onethrone import _old_files
from onethrone.checker.history import JSON_ERRORS, describe_json_error
from onethrone.checker.results import Valid
from onethrone.harness import UsageError
from onethrone.harness.common import files
from onethrone.harness.experiments.failover.rounds import Outcome, Round
from onethrone.harness.experiments.failover.tolerance import Tolerance

FILE = "failover.json"

ROUNDS_FOR_P99 = 200
"""Minimum number of rounds for a 99th percentile.  With fewer, it would depend on a single round."""

RUN_OVERHEAD_S = 30.0
"""Seconds of a budget that are kept for a run's hosts, its start and its verdict.  It is enough on a busy machine."""
PROBES_MIN_S = 15.0
"""No run begins with less time than this for its probes."""
PROBES_PER_RUN = 10
"""Repeated probes fill a run up to this number.  More would delay the next step of the bisection."""

Metric = Literal["without_leader", "without_writes", "lease_failover", "overlap", "failures"]
Seconds = Annotated[float, msgspec.Meta(ge=0, le=1e9)]


class Distribution(msgspec.Struct, frozen=True):
    """A sample of durations, in milliseconds."""

    rounds: int
    min_ms: float
    median_ms: float
    p90_ms: float
    max_ms: float
    p99_ms: float | None = None

    @classmethod
    def of(cls, durations_ms: Sequence[float]) -> Distribution | None:
        if not durations_ms:
            return None
        from scipy import stats

        rounds = len(durations_ms)
        p90, p99 = map(float, stats.quantile(durations_ms, [0.9, 0.99], method="inverted_cdf"))
        extremes = {"min_ms": min(durations_ms), "max_ms": max(durations_ms)}
        p99_ms = p99 if rounds >= ROUNDS_FOR_P99 else None
        return cls(rounds, median_ms=median(durations_ms), p90_ms=p90, p99_ms=p99_ms, **extremes)


class FailoverRow(msgspec.Struct, frozen=True, kw_only=True):
    """One system with one fault."""

    system: str
    """As on the command line: "etcd/election_ms=500"."""
    title: str
    """What people call it, with its version where that is known."""
    settings: dict[str, Any]
    servers: int
    fault: str
    rounds: list[Round]
    counts: dict[Outcome, int]
    leader_kept: int = msgspec.field(name="kept")
    """Rounds in which the leader was not lost."""
    without_leader: Distribution | None
    without_writes: Distribution | None
    quiet_ms: float | None
    """The longest time without a write in a second without a fault: the median of all rounds."""
    lease: bool = False
    """Whether its candidates compete for a lease.  If so, it has the next two distributions instead."""
    lease_failover: Distribution | None = None
    overlap: Distribution | None = None

    @property
    def distributions(self) -> list[tuple[Metric, Distribution | None]]:
        """The two that it has, the main one first."""
        if self.lease:
            return [("lease_failover", self.lease_failover), ("overlap", self.overlap)]
        return [("without_leader", self.without_leader), ("without_writes", self.without_writes)]


def duration(ms: float | None) -> str:
    """`5 ms`, `1.21 s`; of no number, a dash."""
    if ms is None:
        return "–"
    return f"{ms:.0f} ms" if ms < 1000 else f"{ms / 1000:.{2 if ms < 10_000 else 0}f} s"


def sample(rounds: Iterable[Round], metric: Metric) -> list[float]:
    """The duration in ms of each round that had a leader; for "failures", 1 for a failed round and 0 for others."""
    if metric == "failures":
        return [float(r.outcome == "no leader") for r in rounds if r.outcome in ("led", "no leader")]
    durations = [getattr(r, f"{metric}_ms") for r in rounds if r.outcome == "led"]
    return [ms for ms in durations if ms is not None]


class Comparison(msgspec.Struct, frozen=True):
    """One sample, compared with the baseline's."""

    system: str
    baseline: str
    """The baseline's system, as on its command line."""
    fault: str
    metric: Metric
    before: float
    """The mean in milliseconds; of failures, their share."""
    after: float
    p_value: float
    """Of the rank test."""
    result: Literal["worse", "not worse", "too few rounds"]


class BaselineComparison(msgspec.Struct, frozen=True):
    """The comparison with an earlier `failover.json`."""

    file: str
    alpha: float
    """The significance level of each comparison."""
    samples: list[Comparison]

    def count(self, result: str) -> int:
        return sum(sample.result == result for sample in self.samples)


class InvalidRun(msgspec.Struct, frozen=True):
    """A run in which a promise was broken."""

    run: str
    summary: str


class Failover(msgspec.Struct, frozen=True, kw_only=True):
    """A measurement so far."""

    schema: Literal[1] = 1
    onethrone: str
    """The version that measured."""
    started: str = msgspec.field(name="began")
    hosts: str
    cores: int
    """Of this machine; `load` is its 15-minute load average when the last run ended."""
    load: float
    systems: Annotated[list[str], msgspec.Meta(min_length=1)]
    faults: Annotated[list[str], msgspec.Meta(min_length=1)]
    rounds_per_fault: Annotated[int, msgspec.Meta(ge=1, lt=1 << 31)] = msgspec.field(name="asked")
    """Rounds of each system with each fault."""
    rows: list[FailoverRow]
    violated: list[InvalidRun] = []
    compared: BaselineComparison | None = None
    tolerances: list[Tolerance] = []
    budget_s: Seconds = 0.0
    """For all runs of each system, if there are tolerances to find."""
    spent_s: dict[str, Seconds] = {}
    """By system.  A run during which the command was killed is not included."""
    side_by_side: int = 1
    """The most runs that shared the machine."""

    @property
    def caveat(self) -> str:
        """A sentence if runs shared the machine; otherwise empty."""
        if self.side_by_side <= 1:
            return ""
        return f"Up to {self.side_by_side} systems ran in parallel (--jobs), which may have inflated these times."

    @property
    def valid(self) -> Valid:
        """False: a run broke a promise, or something got worse.  "unknown": too few rounds, or a row without any.

        A fault that cannot be injected leaves it valid, as long as the tolerance of another one was measured.
        """
        if self.violated or (self.compared is not None and self.compared.count("worse")):
            return False
        few = self.compared is not None and self.compared.count("too few rounds")
        searched = [bool(tolerance.probes) for tolerance in self.tolerances if not tolerance.impossible]
        unmeasured = bool(self.tolerances) and not (searched and all(searched))
        return "unknown" if few or unmeasured or not all(sample(row.rounds, "failures") for row in self.rows) else True

    def missing(self, system: str) -> dict[str, int]:
        """By fault, the number of rounds that a system still lacks."""
        rounds = {row.fault: row.rounds for row in self.rows if row.system == system}
        missing = {
            fault: self.rounds_per_fault - sum(r.outcome != "unknown" for r in done) for fault, done in rounds.items()
        }
        return {fault: count for fault, count in missing.items() if count > 0}

    def probing_s(self, system: str) -> float:
        """Seconds that the schedule of a system's next run may take."""
        return self.budget_s - self.spent_s.get(system, 0.0) - RUN_OVERHEAD_S

    def next_probes(self, system: str) -> list[tuple[str, float]]:
        """The faults and sizes of a system's next run, the most useful first; empty if its search is over."""
        own = [tolerance for tolerance in self.tolerances if tolerance.system == system]
        narrowing = _in_turns({tolerance.fault: tolerance.narrowing_sizes() for tolerance in own})
        repeated = _in_turns({tolerance.fault: tolerance.repeated_sizes(self.rounds_per_fault) for tolerance in own})
        has_time = self.probing_s(system) >= PROBES_MIN_S
        return (narrowing + repeated)[: max(len(narrowing), PROBES_PER_RUN)] if has_time else []

    @property
    def remaining(self) -> int:
        """Rounds that are still to be measured.  Of a search, only those of its next run are known."""
        return sum(sum(self.missing(system).values()) + len(self.next_probes(system)) for system in self.systems)


def _in_turns(sizes: Mapping[str, Sequence[float]]) -> list[tuple[str, float]]:
    """The first size of each fault, then the second, and so on: the time may be up after any of them."""
    turns = range(max(map(len, sizes.values()), default=0))
    return [(fault, own[turn]) for turn in turns for fault, own in sizes.items() if turn < len(own)]


def row_of(rounds: Sequence[Round], **fields: Any) -> FailoverRow:
    """The row of these rounds; `fields` describe the system and the fault."""
    counts = Counter(r.outcome for r in rounds)
    quiet = [r.quiet_ms for r in rounds if r.quiet_ms is not None]
    return FailoverRow(
        rounds=list(rounds),
        counts={outcome: counts[outcome] for outcome in get_args(Outcome) if counts[outcome]},
        leader_kept=sum(
            r.without_leader_ms == 0 or (r.overlap_ms is not None and r.lease_failover_ms is None) for r in rounds
        ),
        quiet_ms=median(quiet) if quiet else None,
        without_leader=Distribution.of(sample(rounds, "without_leader")),
        without_writes=Distribution.of(sample(rounds, "without_writes")),
        lease_failover=Distribution.of(sample(rounds, "lease_failover")),
        overlap=Distribution.of(sample(rounds, "overlap")),
        **fields,
    )


def load(path: Path, where: str = "") -> Failover:
    """The measurement in a file, or in the folder of one.  Raises UsageError."""
    file = path / FILE if path.is_dir() else path
    try:
        return decode(files.read(file))
    except OSError as error:
        reason = error.strerror or "cannot be read"
    except JSON_ERRORS as error:
        reason = f"this is not a valid {FILE} file: {describe_json_error(error)}"
    raise UsageError(f"{file}: {reason}", where=where, remedy=f"Use the {FILE} that `onethrone failover` wrote.")


def decode(text: bytes) -> Failover:
    """Decode a `failover.json`.  Raises one of JSON_ERRORS."""
    return msgspec.json.decode(_old_files.upgrade_saved(text, FILE), type=Failover)
