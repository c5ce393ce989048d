"""Compares a measurement with an earlier one, the baseline, and decides for each sample whether it got worse.

It uses the one-sided Mann-Whitney U test (Annals of Mathematical Statistics 18, 1947). The rules:

1.  A sample is worse if its p-value is below the significance level and its mean has grown by more than 10 % plus
    20 ms. A smaller change could be caused by a busier machine.
2.  `ALPHA` is the significance level of all comparisons together, and is divided among them (Bonferroni correction).
3.  If a sample is too small to reach that level with any values, the result is "too few rounds".
4.  Rounds that missed the failover deadline have no duration. They form a separate sample, in which they count as 1 and
    all other rounds as 0. Any significant rise in that sample is worse.
5.  A system is compared with the baseline's system of the same name, version and settings. If the baseline has only one
    system of that name, it is used even if it differs, which shows the effect of a release or a setting.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import PurePath
from statistics import fmean
from typing import Literal, NamedTuple, get_args

from onethrone.errors import UsageError
from onethrone.harness.systems import notation
from onethrone.plugins.failover_times.metrics import (
    BaselineComparison,
    Failover,
    FailoverRow,
    Metric,
    SampleComparison,
    sample,
)

ALPHA = 0.01
EXACT_MAX = 60
"""Maximum number of values in both samples together for an exact p-value."""

Sample = Sequence[float] | Mapping[float, int]
"""A list of values, or a mapping from each value to how often it occurs."""

Change = Literal["worse", "not worse", "too few rounds"]


class Baseline(NamedTuple):
    """An earlier measurement, and the file that it was loaded from."""

    failover: Failover
    file: str

    def row(self, system: str, fault: str, servers: int) -> FailoverRow:
        """Returns the baseline's row to compare this system and fault with.

        Raises UsageError unless exactly one row matches, has the same number of servers, and has completed rounds.
        """
        rows = [row for row in self.failover.rows if row.fault == fault]
        if not rows:
            raise UsageError(
                f"the baseline has no results for the fault {fault}",
                where="--baseline",
                remedy=f"Measure the same faults as the baseline: --faults {','.join(self.failover.faults)}",
            )
        alike = [row for row in rows if _system_names(row.system) == _system_names(system)]
        same = [row for row in alike if row.system == system] or alike
        if len(same) != 1:
            raise UsageError(
                f"the baseline has no results for {system}; it covers: {', '.join(self.failover.systems)}",
                where="--baseline",
            )
        if same[0].servers != servers:
            raise UsageError(
                f"the baseline measured {same[0].system} with {same[0].servers} servers, not {servers}",
                where="--baseline",
            )
        if not sample(same[0].rounds, "failures"):
            raise UsageError(
                f"the baseline has no completed rounds for {same[0].system} with the fault {fault}",
                where="--baseline",
                remedy="Finish the baseline measurement with --resume, or measure it again.",
            )
        return same[0]

    def compare(self, now: Failover) -> BaselineComparison:
        """Compares every sample of `now` with the baseline's, skipping pairs in which all values are equal."""
        pairs = [
            (new, old, metric)
            for new in now.rows
            for old in [self.row(new.system, new.fault, new.servers)]
            for metric in get_args(Metric)
            if (after := sample(new.rounds, metric)) and (before := sample(old.rounds, metric))
            if len({*after, *before}) > 1
        ]
        alpha = ALPHA / max(1, len(pairs))
        return BaselineComparison(self.file, alpha, [_compare(new, old, metric, alpha) for new, old, metric in pairs])


def _system_names(system: str) -> list[str]:
    """Returns the sorted system names in a system description, without releases, settings and folders.

    For example, "etcd/election_ms=500" gives ["etcd"].
    """
    default, by_host = notation.parse_ensemble(system)
    names = [default.name] if default else []
    names += map(notation.name_in, by_host.values())
    return sorted({PurePath(name).name for name in names})


def _compare(row: FailoverRow, baseline: FailoverRow, metric: Metric, alpha: float) -> SampleComparison:
    """Compares one metric of a row with the same metric of the baseline's row, at the significance level `alpha`."""
    new, old = sample(row.rounds, metric), sample(baseline.rounds, metric)
    p_value, result = classify_change(new, old, alpha, any_rise=metric == "failures")
    return SampleComparison(row.system, baseline.system, row.fault, metric, fmean(old), fmean(new), p_value, result)


def classify_change(new: Sample, old: Sample, alpha: float, *, any_rise: bool = False) -> tuple[float, Change]:
    """Returns the p-value for `new` being greater than `old`, and whether `new` counts as worse.

    The samples are in milliseconds. To be worse, the p-value must be below `alpha`, and unless `any_rise` is true, the
    mean must have grown by more than 10 % plus 20 ms. Samples that cannot reach `alpha` give "too few rounds".
    """
    after, before = Counter(new), Counter(old)
    p_value = rank_test(after, before)
    if smallest_p_value(after.total(), before.total()) >= alpha:
        return p_value, "too few rounds"
    longer = any_rise or _mean(after) > 1.1 * _mean(before) + 20
    return p_value, "worse" if p_value < alpha and longer else "not worse"


def rank_test(new: Sample, old: Sample) -> float:
    """Returns the p-value for the hypothesis that the values of `new` tend to be greater than those of `old`.

    >>> round(rank_test([4, 5, 6], [1, 2, 3]), 3)  # 1 of the 20 ways to choose three ranks
    0.05
    """
    from scipy import stats

    after, before = +Counter(new), +Counter(old)
    both = after + before
    if not after or not before or len(both) == 1:
        return 1.0
    if both.total() > EXACT_MAX:
        return _asymptotic_rank_test(after, both)
    if len(both) == 2:  # such as failed rounds: with two values, it is Fisher's exact test
        table = [[counts[value] for value in sorted(both, reverse=True)] for counts in (after, before)]
        return float(stats.fisher_exact(table, alternative="greater").pvalue)
    if len(both) < both.total():
        return _rank_test_with_ties([*after.elements()], [*before.elements()])
    test = stats.mannwhitneyu([*after.elements()], [*before.elements()], alternative="greater", method="exact")
    return float(test.pvalue)


def _rank_test_with_ties(new: list[float], old: list[float]) -> float:
    """Returns the exact p-value with ties: the share of all rank choices that sum to at least `new`'s.

    scipy's exact method ignores ties, which can make the p-value a hundred times too large, and its permutation test
    would have to enumerate up to 1e17 choices.
    """
    from scipy import stats

    ranks = [round(2 * rank) for rank in stats.rankdata([*new, *old])]  # doubled, as tied values share a mean rank
    sums_by_size = [Counter({0: 1}), *(Counter[int]() for _ in new)]
    for rank in sorted(ranks):
        for size in range(len(new), 0, -1):
            sums_by_size[size].update({total + rank: count for total, count in sums_by_size[size - 1].items()})
    observed, sums = sum(ranks[: len(new)]), sums_by_size[-1]
    return sum(count for total, count in sums.items() if total >= observed) / sums.total()


def _asymptotic_rank_test(new: Counter[float], both: Counter[float]) -> float:
    """Returns the rank test's p-value by normal approximation. `both` counts the values of both samples.

    This equals `mannwhitneyu(method="asymptotic")`, but takes a count for each value.
    """
    from scipy import stats

    total, size = both.total(), new.total()
    excess = squares = 0.0
    smaller = 0
    for value, count in sorted(both.items()):
        deviation = smaller + (count - total) / 2  # this value's mean rank minus the mean of all ranks
        excess += new[value] * deviation
        squares += count * deviation**2
        smaller += count
    variance = squares * size * (total - size) / (total * (total - 1))
    return float(stats.norm.sf(excess - 0.5, scale=math.sqrt(variance)))


def smallest_p_value(new: int, old: int) -> float:
    """Returns the smallest p-value that the rank test can give for samples with `new` and `old` values."""
    fewer = min(new, old)
    return 0.0 if fewer > EXACT_MAX else 1 / math.comb(new + old, fewer)  # 0 means less than 1e-35


def _mean(counts: Counter[float]) -> float:
    """Returns the mean of a sample that is given as a count for each value."""
    return fmean(list(counts), list(counts.values()))
