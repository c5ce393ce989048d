"""Finds the release that made the difference: a binary search in which some releases cannot be judged.

Releases are ordered by age, the oldest first. Each is

    bad        a run broke the promise
    good       the promise held in every run
    unknown    it was tried, and is neither; that decides nothing
    untried

There is an answer if one change explains all results: `bad bad good` is a fix, `good bad bad` a regression. With two
changes there is no answer.

A violation proves that a release is bad, but a bad release may pass a few runs by luck. `miss_probability` assumes that
all bad releases fail at the same rate, and estimates it from their runs with a uniform prior. The number of failures in
further runs then has a beta-binomial distribution.

>>> round(miss_probability(violated=3, runs=3, clean=3), 3)
0.029
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import pairwise
from typing import Literal, NamedTuple

State = Literal["bad", "good", "unknown", "untried"]
STATE_NAMES: dict[State, str] = {"bad": "bad", "good": "good", "unknown": "inconclusive", "untried": "not tested"}
"""How each state is shown to the user. `bisect.json` stores the keys."""


class Change(NamedTuple):
    """The indexes of two releases that differ.  Every release between them is unknown or untried."""

    before: int
    after: int


def changes(states: Sequence[State]) -> list[Change]:
    """Where a good release follows a bad one, or a bad one a good one."""
    decided = [index for index, state in enumerate(states) if state in ("bad", "good")]
    return [Change(*pair) for pair in pairwise(decided) if states[pair[0]] != states[pair[1]]]


def next_to_try(states: Sequence[State]) -> int | None:
    """The index of the release to try next; None: more runs would not change the answer.

    As long as no change is seen, it has to be newer or older than everything that is known: the newest goes first.
    """
    transitions = changes(states)
    if len(transitions) > 1:
        return None
    untried = [index for index, state in enumerate(states) if state == "untried"]
    if transitions:
        before, after = transitions[0]
        between = [index for index in untried if before < index < after]
        return min(between, key=lambda index: abs(2 * index - before - after), default=None)
    decided = [index for index, state in enumerate(states) if state in ("bad", "good")]
    newer = [index for index in untried if not decided or index > decided[-1]]
    older = [index for index in untried if decided and index < decided[0]]
    return newer[-1] if newer else older[0] if older else None


def releases_left(states: Sequence[State]) -> int:
    """How many more releases the search tries in the worst case, if each of them can be judged.

    >>> releases_left(["untried"] * 9), releases_left(["bad", "untried", "untried", "untried", "good"])
    (5, 2)
    """
    if next_to_try(states) is None:
        return 0
    if transitions := changes(states):
        before, after = transitions[0]
        return states[before:after].count("untried").bit_length()
    ends = [states[0], states[-1]].count("untried")
    return ends + (states.count("untried") - ends).bit_length()


def miss_probability(violated: int, runs: int, clean: int) -> float:
    """The probability that a bad release passes `clean` runs, if bad releases failed in `violated` of `runs`."""
    return math.prod(((runs - violated + 1 + passed) / (runs + 2 + passed) for passed in range(clean)), start=1.0)
