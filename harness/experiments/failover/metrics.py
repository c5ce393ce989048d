"""`Failover`: what was measured, as `failover.json` holds it.  Table, page and exit code come from it alone.

A row is one system with one fault.  It has every round, so that a later measurement can be compared with it, and a
summary of each length.  The summaries leave out the rounds that have no length; `counts` says how many these are.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Annotated, Any, Literal, get_args

import msgspec

from onethrone.checker.history import JSON_ERRORS, describe_json_error
from onethrone.checker.results import Valid
from onethrone.harness import UsageError
from onethrone.harness.common import files
from onethrone.harness.experiments.failover.ranks import quantile
from onethrone.harness.experiments.failover.rounds import Outcome, Round

FILE = "failover.json"

ROUNDS_FOR_P99 = 200
"""Of fewer rounds, at most one is beyond the 99th percentile, which is chance."""

Metric = Literal["without_leader", "without_writes", "failures"]


class Distribution(msgspec.Struct, frozen=True):
    """A sample of lengths, in milliseconds."""

    rounds: int
    min_ms: float
    median_ms: float
    p90_ms: float
    max_ms: float
    p99_ms: float | None = None

    @classmethod
    def of(cls, lengths: Sequence[float]) -> Distribution | None:
        if not lengths:
            return None
        p99 = quantile(lengths, 0.99) if len(lengths) >= ROUNDS_FOR_P99 else None
        return cls(len(lengths), min(lengths), quantile(lengths, 0.5), quantile(lengths, 0.9), max(lengths), p99)


class FailoverRow(msgspec.Struct, frozen=True, kw_only=True):
    """One system with one fault."""

    system: str
    """As it was asked for: "etcd/election_ms=500"."""
    title: str
    """What people call it, with its version where that is known."""
    settings: dict[str, Any]
    servers: int
    fault: str
    rounds: list[Round]
    counts: dict[Outcome, int]
    kept: int
    """Rounds in which the leader was not lost."""
    without_leader: Distribution | None
    without_writes: Distribution | None
    quiet_ms: float | None
    """The longest time without a write in a second without a fault: the median of all rounds."""


def sample(rounds: Iterable[Round], figure: Metric) -> list[float]:
    """Of the rounds with a leader, a length of each, in ms; or of all, 1 for each failure and 0 for the others."""
    if figure == "failures":
        return [float(r.outcome == "no leader") for r in rounds if r.outcome in ("led", "no leader")]
    lengths = [
        r.without_leader_ms if figure == "without_leader" else r.without_writes_ms for r in rounds if r.outcome == "led"
    ]
    return [ms for ms in lengths if ms is not None]


class Comparison(msgspec.Struct, frozen=True):
    """One sample beside that of the baseline."""

    system: str
    baseline: str
    """The system that it is compared with, as that was asked for."""
    fault: str
    figure: Metric
    before: float
    """The mean in milliseconds; of failures, their share."""
    after: float
    chance: float
    """Of ranks as high as these, were nothing changed."""
    result: Literal["worse", "not worse", "too few rounds"]


class BaselineComparison(msgspec.Struct, frozen=True):
    """The comparison with an earlier `failover.json`."""

    file: str
    level: float
    """The `chance` below which a change is none by chance."""
    samples: list[Comparison]

    def count(self, result: str) -> int:
        return sum(sample.result == result for sample in self.samples)


class InvalidRun(msgspec.Struct, frozen=True):
    """A run in which a promise was broken."""

    run: str
    summary: str


class Failover(msgspec.Struct, frozen=True, kw_only=True):
    """A measurement, as far as it is."""

    schema: Literal[1] = 1
    onethrone: str
    """The version that measured."""
    began: str
    hosts: str
    cores: int
    """Of the machine that measured, and its load, the mean of 15 minutes, when the last run ended."""
    load: float
    systems: Annotated[list[str], msgspec.Meta(min_length=1)]
    faults: Annotated[list[str], msgspec.Meta(min_length=1)]
    asked: Annotated[int, msgspec.Meta(ge=1, lt=1 << 31)]
    """Rounds of each system with each fault."""
    rows: list[FailoverRow]
    broken: list[InvalidRun] = []
    compared: BaselineComparison | None = None

    @property
    def valid(self) -> Valid:
        """False: a run broke a promise, or something got worse.  "unknown": too few rounds, or a row without any."""
        if self.broken or (self.compared is not None and self.compared.count("worse")):
            return False
        few = self.compared is not None and self.compared.count("too few rounds")
        return "unknown" if few or not all(sample(row.rounds, "failures") for row in self.rows) else True

    def missing(self, system: str) -> dict[str, int]:
        """By fault, how many rounds of a system are still to be measured, where there are any."""
        rounds = {row.fault: row.rounds for row in self.rows if row.system == system}
        missing = {fault: self.asked - sum(r.outcome != "unknown" for r in done) for fault, done in rounds.items()}
        return {fault: count for fault, count in missing.items() if count > 0}

    @property
    def to_go(self) -> int:
        """Rounds that are still to be measured."""
        return sum(sum(self.missing(system).values()) for system in self.systems)


def row_of(rounds: Sequence[Round], **about: Any) -> FailoverRow:
    """The row of these rounds; `about` has its fields on the system and the fault."""
    counts = Counter(r.outcome for r in rounds)
    quiet = [r.quiet_ms for r in rounds if r.quiet_ms is not None]
    return FailoverRow(
        rounds=list(rounds),
        counts={outcome: counts[outcome] for outcome in get_args(Outcome) if counts[outcome]},
        kept=sum(r.without_leader_ms == 0 for r in rounds),
        quiet_ms=quantile(quiet, 0.5) if quiet else None,
        without_leader=Distribution.of(sample(rounds, "without_leader")),
        without_writes=Distribution.of(sample(rounds, "without_writes")),
        **about,
    )


def load(path: Path, where: str = "") -> Failover:
    """The measurement in a file, or in the folder of one.  Raises UsageError."""
    file = path / FILE if path.is_dir() else path
    try:
        return _decoder.decode(files.read(file))
    except OSError as error:
        why = error.strerror or "cannot be read"
    except JSON_ERRORS as error:
        why = f"this is not a {FILE}, or it is damaged: {describe_json_error(error)}"
    raise UsageError(f"{file}: {why}", where=where, remedy=f"`onethrone failover` writes a {FILE}.")


_decoder = msgspec.json.Decoder(Failover)
