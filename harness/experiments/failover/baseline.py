"""What got worse since an earlier measurement: the rank sum test for each sample, and one decision.

The rules:

1.  A sample is worse if two things are true.  Ranks as high as its own have a chance of less than `ALPHA`, were nothing
    changed.  And its mean is longer by more than a tenth and 20 ms: that much may be due to a busier machine.
2.  `ALPHA` is for all comparisons together, so each has its share (Bonferroni).
3.  A sample that could not be worse at this level, whatever its rounds were, has too few rounds to decide.
4.  Rounds without a leader within the bound have no length.  They are a sample of their own, in which each counts as 1
    and the others as 0; any rise matters.
5.  A system is compared with the one of the same name, version and settings.  If the baseline has the system only once,
    it is compared with that: so you see what a release or a setting changes.
"""

from __future__ import annotations

from collections import Counter
from pathlib import PurePath
from statistics import fmean
from typing import Literal, NamedTuple, get_args

from onethrone.harness import UsageError
from onethrone.harness.experiments.failover.metrics import (
    BaselineComparison,
    Comparison,
    Failover,
    FailoverRow,
    Metric,
    sample,
)
from onethrone.harness.experiments.failover.ranks import Sample, greater, least
from onethrone.harness.systems import notation

ALPHA = 0.01

Change = Literal["worse", "not worse", "too few rounds"]


class Baseline(NamedTuple):
    """An earlier measurement, and the file that it is from."""

    found: Failover
    file: str

    def row(self, system: str, fault: str, servers: int) -> FailoverRow:
        """What the same fault did to the same system then.  Raises UsageError."""
        rows = [row for row in self.found.rows if row.fault == fault]
        if not rows:
            raise UsageError(
                f"it has no {fault}",
                where="--baseline",
                remedy=f"Compare what it has: --faults {','.join(self.found.faults)}",
            )
        alike = [row for row in rows if _name(row.system) == _name(system)]
        same = [row for row in alike if row.system == system] or alike
        if len(same) != 1:
            raise UsageError(f"it has no {system}; it has: {', '.join(self.found.systems)}", where="--baseline")
        if same[0].servers != servers:
            raise UsageError(f"its {same[0].system} has {same[0].servers} servers, not {servers}", where="--baseline")
        if not sample(same[0].rounds, "failures"):
            raise UsageError(
                f"it has no measured round of {same[0].system} with {fault}",
                where="--baseline",
                remedy="Finish that measurement with --resume, or measure it again.",
            )
        return same[0]

    def compare(self, now: Failover) -> BaselineComparison:
        """Every sample of `now` beside that of the baseline, but for those in which nothing differs."""
        pairs = [
            (new, old, figure)
            for new in now.rows
            for old in [self.row(new.system, new.fault, new.servers)]
            for figure in get_args(Metric)
            if (after := sample(new.rounds, figure)) and (before := sample(old.rounds, figure))
            if len({*after, *before}) > 1
        ]
        level = ALPHA / max(1, len(pairs))
        return BaselineComparison(self.file, level, [_compare(new, old, figure, level) for new, old, figure in pairs])


def _name(system: str) -> list[str]:
    """The names of an ensemble's systems, without releases, settings and folders: of "etcd/election_ms=500", etcd."""
    default, by_host = notation.parse_ensemble(system)
    names = [*([default.name] if default else []), *map(notation.name_in, by_host.values())]
    return sorted({PurePath(name).name for name in names})


def _compare(row: FailoverRow, baseline: FailoverRow, figure: Metric, level: float) -> Comparison:
    new, old = sample(row.rounds, figure), sample(baseline.rounds, figure)
    chance, result = judge(new, old, level, any_rise=figure == "failures")
    return Comparison(row.system, baseline.system, row.fault, figure, fmean(old), fmean(new), chance, result)


def judge(new: Sample, old: Sample, level: float, *, any_rise: bool = False) -> tuple[float, Change]:
    """Whether a sample in milliseconds is worse than an older one, by the rules above, and the chance of its ranks."""
    after, before = Counter(new), Counter(old)
    chance = greater(after, before)
    if least(after.total(), before.total()) >= level:
        return chance, "too few rounds"
    longer = any_rise or _mean(after) > 1.1 * _mean(before) + 20
    return chance, "worse" if chance < level and longer else "not worse"


def _mean(counts: Counter[float]) -> float:
    return fmean(list(counts), list(counts.values()))
