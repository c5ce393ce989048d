"""Quantiles of a sample, and the test whether the numbers of one sample are greater than those of another.

The test is the rank sum test of Mann and Whitney, one-sided ("On a test of whether one of two random variables is
stochastically larger than the other", Annals of Mathematical Statistics 18, 1947).  All numbers of both samples are
ranked together; equal ones share the mean of their ranks.  If both samples come from one distribution, every choice of
`len(after)` of these ranks is as likely as any other.  `greater` returns the share of choices whose sum is at least
that of `after`: exactly, by counting them, or for more than `EXACT_MAX` numbers by the normal distribution, corrected
for ties and continuity.

Example: three numbers that are greater than three others; one of the 20 choices of three ranks has a sum as high.

    >>> greater([4, 5, 6], [1, 2, 3])
    0.05
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping, Sequence

EXACT_MAX = 60
"""Numbers in both samples together.  Counting takes 50 ms for as many."""

Sample = Sequence[float] | Mapping[float, int]
"""The numbers, or how often each occurs."""


def quantile(numbers: Sequence[float], share: float) -> float:
    """The smallest number that at least this share of them does not exceed; the median of an even count is a mean."""
    ordered = sorted(numbers)
    at = max(0, math.ceil(share * len(ordered)) - 1)
    if share == 0.5 and len(ordered) % 2 == 0:
        return (ordered[at] + ordered[at + 1]) / 2
    return ordered[at]


def greater(after: Sample, before: Sample) -> float:
    """The chance of ranks as high as those of `after`, if both samples come from one distribution."""
    new = Counter(after)
    both = new + Counter(before)
    if new.total() in (0, both.total()):
        return 1.0
    rank = _doubled_ranks(both)
    total = sum(rank[number] * count for number, count in new.items() if count)
    if both.total() <= EXACT_MAX:
        return _exactly([rank[number] for number in both.elements()], new.total(), total)
    return _nearly(both, new.total(), total)


def least(after: int, before: int) -> float:
    """The smallest result that `greater` can have for samples of these sizes: 1 for each choice of ranks."""
    fewer = min(after, before)
    return 0.0 if fewer > EXACT_MAX else 1 / math.comb(after + before, fewer)  # 0 stands for less than 1e-35


def _doubled_ranks(counts: Counter[float]) -> dict[float, int]:
    """Twice the rank of each number, from 2 on: the mean of the ranks of equal numbers may end in a half."""
    doubled, below = dict[float, int](), 0
    for number in sorted(counts):
        doubled[number] = 2 * below + counts[number] + 1
        below += counts[number]
    return doubled


def _exactly(ranks: Sequence[int], size: int, total: int) -> float:
    """`ways[n]` says how many choices of n ranks have which sum: those of sum s are its digit s, in base 2**width."""
    width = len(ranks) + 1  # there are fewer choices than that
    ways = [1] + [0] * size
    for rank in ranks:
        for chosen in range(size, 0, -1):
            ways[chosen] += ways[chosen - 1] << rank * width
    as_high = ways[size] >> total * width
    return as_high % ((1 << width) - 1) / math.comb(len(ranks), size)  # the sum of the digits, by casting out nines


def _nearly(counts: Counter[float], size: int, total: int) -> float:
    count = counts.total()
    ties = sum(same**3 - same for same in counts.values())
    variance = size * (count - size) / 12 * (count + 1 - ties / (count * (count - 1)))
    if not variance:
        return 1.0  # all numbers are equal
    above = total / 2 - size * (count + 1) / 2 - 0.5
    return math.erfc(above / math.sqrt(2 * variance)) / 2
