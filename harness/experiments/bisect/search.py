"""Which release made the difference: a binary search in which not every release can be judged.

The model.  Releases stand in the order of their age, the oldest first.  Each is

    bad        a run broke the promise
    good       every run held
    unknown    it was tried, and is neither; that decides nothing
    untried

There is an answer where one change explains everything that is known: `bad bad good` was fixed, `good bad bad` was
broken.  Two changes contradict that, and then there is none.

How sure the answer is.  A break proves that a release is bad.  That one is good is less sure: a bad release may hold a
few runs by chance.  `miss_probability` is the chance of that, if every bad release breaks the promise equally often in
each run.  How often that is, is learned from the runs of the bad releases: `broken` of `runs`, with every rate equally
likely before.  By Bayes' rule, the next `clean` runs of a bad release then all hold with the chance

    the product over i = 0 ... clean - 1 of (runs - broken + 1 + i) / (runs + 2 + i)

>>> round(chance_of_a_miss(broken=3, runs=3, clean=3), 3)
0.029
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import pairwise
from typing import Literal, NamedTuple

State = Literal["bad", "good", "unknown", "untried"]


class Change(NamedTuple):
    """Two releases that differ, by their places; every release between them is unknown, or untried."""

    before: int
    after: int


def changes(states: Sequence[State]) -> list[Change]:
    """Where a good release follows a bad one, or a bad one a good one."""
    known = [place for place, state in enumerate(states) if state in ("bad", "good")]
    return [Change(*pair) for pair in pairwise(known) if states[pair[0]] != states[pair[1]]]


def next_to_try(states: Sequence[State]) -> int | None:
    """The place of the release to try next; None: more runs would not change the answer.

    As long as no change is seen, it has to be newer or older than everything that is known: the newest goes first.
    """
    found = changes(states)
    if len(found) > 1:
        return None
    untried = [place for place, state in enumerate(states) if state == "untried"]
    if found:
        before, after = found[0]
        between = [place for place in untried if before < place < after]
        return min(between, key=lambda place: abs(2 * place - before - after), default=None)
    known = [place for place, state in enumerate(states) if state in ("bad", "good")]
    newer = [place for place in untried if not known or place > known[-1]]
    older = [place for place in untried if known and place < known[0]]
    return newer[-1] if newer else older[0] if older else None


def miss_probability(broken: int, runs: int, clean: int) -> float:
    """The chance that a bad release holds `clean` runs, where bad releases broke the promise in `broken` of `runs`."""
    return math.prod((runs - broken + 1 + i) / (runs + 2 + i) for i in range(clean))
