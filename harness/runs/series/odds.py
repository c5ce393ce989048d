"""Estimates how likely a bug is to go unnoticed in a few runs.

A violation proves that a release is bad, but a bad release may pass a few runs by luck. `miss_probability` assumes that
all bad releases fail at the same rate, and estimates that rate from their runs with a uniform prior. The number of
failures in further runs then has a beta-binomial distribution.

>>> round(miss_probability(violated=3, runs=3, clean=3), 3)
0.029
"""

from __future__ import annotations

import math


def miss_probability(violated: int, runs: int, clean: int) -> float:
    """Returns the probability that a bad release passes `clean` runs in a row.

    The estimate is based on bad releases having failed in `violated` of `runs` runs.
    """
    return math.prod(((runs - violated + 1 + passed) / (runs + 2 + passed) for passed in range(clean)), start=1.0)
