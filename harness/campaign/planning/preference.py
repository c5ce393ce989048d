"""Which pairs of a fault and a state (`nemesis.pairs`) a target's next run prefers, and whether new ones still come.

The model.  For each pair, the journal gives the number of runs that met it (`runs`), and the number of runs that were
planned to prefer it since one last met it (`misses`).  A new run prefers the pairs of its fault set with the lowest

    runs + misses * misses

The rules:

1.  A run counts as a miss from when it is planned.  So runs that start side by side prefer different pairs.
2.  Misses count squared.  While the others are tried n times, a pair that cannot be reached is tried about sqrt(n)
    times.
3.  A target's first run prefers nothing.  It has the whole of an ordinary storm, which finds the common bugs.
4.  Once `COMMON` runs have met a pair, the journal records it only for a run that preferred it.  So a long night's
    entries stay short.
5.  Coverage has *leveled off* if the last quarter of the runs met no new pair.

Example: two runs are planned, and the first meets one of its pairs.

    >>> pairs = PairCounts({"crashes": ["kill:leader", "kill:voter", "stop:voter"]})
    >>> pairs.plan(["kill:leader", "kill:voter"])
    >>> pairs.count(["kill:leader"])
    >>> pairs.rarest("crashes", seed=1)[0]
    'stop:voter'
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from typing import Literal

import msgspec

from onethrone.checker.plural import plural

PREFERRED = 6
"""Number of pairs that a run prefers: about as many as a slow system has time for."""
COMMON = 100
RUNS_MIN = 8
"""With fewer runs, the last quarter says nothing about growth."""


class Growth(msgspec.Struct, frozen=True):
    """How the coverage of one target has grown.  Runs are numbered from 1, in the order in which they were counted."""

    trend: Literal["too-few-runs", "growing", "leveled-off"]
    seen: int
    drawable: int
    """The pairs at which a storm can aim, and any others that were seen."""
    runs: int
    last_new_run: int
    new_in_last_quarter: int

    @property
    def sentence(self) -> str:
        pairs = f"{self.seen} of {plural(self.drawable, 'pair')} of a fault and an election state"
        if self.trend == "too-few-runs":
            return f"Too few runs to tell whether coverage still grows: {pairs} in {plural(self.runs, 'run')}."
        if self.trend == "growing":
            recent = f"{self.new_in_last_quarter} of them new in the last {self.runs // 4:,} of {self.runs:,} runs"
            return f"Coverage is still growing: {pairs}, {recent}."
        return f"Coverage leveled off after {self.last_new_run:,} of {self.runs:,} runs, at {pairs}."


@dataclass
class PairCounts:
    """What one target's runs on hosts have met and preferred."""

    by_fault_set: dict[str, list[str]] = field(default_factory=dict)
    """The pairs at which a storm of each fault set can aim."""
    runs: Counter[str] = field(default_factory=Counter)
    misses: Counter[str] = field(default_factory=Counter)
    first_run: dict[str, int] = field(default_factory=dict)
    """By pair, the number of the run that met it first."""
    planned: int = 0
    counted: int = 0

    @property
    def drawable(self) -> set[str]:
        """See `Growth.drawable`."""
        return set(self.first_run).union(*self.by_fault_set.values())

    def rarest(self, fault_set: str, seed: int) -> list[str]:
        """The pairs that the next run is to prefer, the rarest first.  The seed breaks ties."""
        pairs = list(self.by_fault_set.get(fault_set, ())) if self.planned else []
        random.Random(f"pairs {seed}").shuffle(pairs)
        return sorted(pairs, key=lambda pair: self.runs[pair] + self.misses[pair] ** 2)[:PREFERRED]

    def plan(self, preferred: Iterable[str]) -> None:
        """Count a run that was planned."""
        self.planned += 1
        self.misses.update(preferred)

    def worth_recording(self, met: Iterable[str], preferred: Collection[str]) -> list[str]:
        """Those of a run's pairs that belong in the journal (rule 4)."""
        return [pair for pair in met if self.runs[pair] < COMMON or pair in preferred]

    def count(self, met: Iterable[str]) -> None:
        """Count a run that has a verdict."""
        self.counted += 1
        for pair in met:
            self.runs[pair] += 1
            self.misses[pair] = 0
            self.first_run.setdefault(pair, self.counted)

    def growth(self) -> Growth | None:
        """None if no pair was seen."""
        if not (firsts := self.first_run.values()):
            return None
        recent = sum(run > self.counted - self.counted // 4 for run in firsts)
        growth = Growth("leveled-off", len(firsts), len(self.drawable), self.counted, max(firsts), recent)
        if self.counted < RUNS_MIN:
            return msgspec.structs.replace(growth, trend="too-few-runs")
        return msgspec.structs.replace(growth, trend="growing") if recent else growth
