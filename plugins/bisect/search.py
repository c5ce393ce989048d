"""A binary search for the release that introduced or fixed a bug, which allows for inconclusive releases.

Releases are ordered oldest first. Each has one of these states:

    bad        a run violated the guarantee
    good       the guarantee held in every run
    unknown    it was tested but is neither bad nor good, so it does not narrow the search
    untried    it has not been tested yet

There is an answer if a single change explains all results: `bad bad good` is a fix, and `good bad bad` is a regression.
With two or more changes, there is no answer.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Literal, NamedTuple

State = Literal["bad", "good", "unknown", "untried"]
STATE_NAMES: dict[State, str] = {"bad": "bad", "good": "good", "unknown": "inconclusive", "untried": "not tested"}
"""How each state is shown to the user. `bisect.json` stores the keys."""


class Change(NamedTuple):
    """The indexes of a good and a bad release, in either order, with only unknown or untried releases between them."""

    before: int
    after: int


def changes(states: Sequence[State]) -> list[Change]:
    """Returns each place where the releases change from bad to good or from good to bad."""
    decided = [index for index, state in enumerate(states) if state in ("bad", "good")]
    return [Change(*pair) for pair in pairwise(decided) if states[pair[0]] != states[pair[1]]]


def next_to_try(states: Sequence[State]) -> int | None:
    """Returns the index of the release to test next, or None if more runs would not change the answer.

    Once a change is found, this is the untried release nearest to its middle. Until then, the change must be newer or
    older than all conclusive releases, so the newest release is tested first and then the oldest.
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
    if newer:
        return newer[-1]
    return older[0] if older else None


def releases_left(states: Sequence[State]) -> int:
    """Returns the most releases that the search may still test, assuming that none is inconclusive.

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
