"""The grid that shows which pairs of faults (`nemesis.pairs`) a campaign tested on one system.

A row is the first fault, and a column is the second. Each order has its own table, with the same rows and columns:

    during the first fault          same server          all others
                                    crash  partition     crash  partition
    leader    crash                           [ ]         [2]      [ ]         [2] tested twice
              partition              [1]                  [ ]      [ ]         [ ] not tested yet

An impossible pair is blank. A row or a column without any possible pair is left out.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from onethrone.checker.conclusions.scenarios import Reach
from onethrone.checker.text.vocabulary import Vocabulary
from onethrone.harness.campaign.analysis.overview import SystemOverview
from onethrone.harness.campaign.jobs.extension import ElectionCounting
from onethrone.nemesis import pairs
from onethrone.nemesis.pairs import Aim, FaultPair

_ORDERS = {pairs.DURING: "during the first", pairs.AFTER: "just after the first"}


class GridCell(NamedTuple):
    """One possible pair, and how often it was tried and took effect."""

    name: str
    reach: Reach


class PairGrid(NamedTuple):
    """One system's grid."""

    rows: dict[str, list[Aim]]
    """The first faults, grouped by the name of their role."""
    columns: dict[str, list[Aim]]
    """The second faults, grouped in the same way."""
    cells: dict[str, dict[tuple[Aim, Aim], GridCell]]
    """The description of an order -> the first and the second fault -> their pair, if it is possible."""


def pair_grid(system: SystemOverview, words: Vocabulary) -> PairGrid | None:
    """Returns the report's grid of how often each pair of faults was tested, or None if no pair is possible.

    Its axes are the first and the second fault, grouped by the role that they hit. `words` names the roles.
    """
    possible: list[FaultPair] = [pair for name, pair in pairs.PAIRS.items() if name in system.possible_pairs]
    if not possible:
        return None
    cells: dict[str, dict[tuple[Aim, Aim], GridCell]] = {description: {} for description in _ORDERS.values()}
    for pair in possible:
        reach = system.covered.pairs.get(pair.name, Reach())
        cells[_ORDERS[pair.order]][pair.first, pair.second] = GridCell(pair.name, reach)
    firsts, seconds = {pair.first for pair in possible}, {pair.second for pair in possible}
    roles = _role_names(words, system.covered.counting)
    return PairGrid(
        _by_role((aim for aim in pairs.FIRST_AIMS if aim in firsts), roles),
        _by_role((aim for aim in pairs.SECOND_AIMS if aim in seconds), roles),
        cells,
    )


def _role_names(words: Vocabulary, counting: ElectionCounting | None) -> dict[str, str]:
    """Maps each role that a fault can hit to its label, in the system's `words` or those of a plug-in's election."""
    names = {pairs.SAME: "same host", pairs.OTHERS: "all others"}
    if counting:
        return {**names, **counting.role_names}
    return names | {pairs.LEADER: words.leader, pairs.FOLLOWER: words.follower}


def _by_role(aims: Iterable[Aim], names: Mapping[str, str]) -> dict[str, list[Aim]]:
    """Groups (fault family, role) pairs by the role's label in `names`, or by the role itself if it has no label."""
    groups: dict[str, list[Aim]] = {}
    for aim in aims:
        groups.setdefault(names.get(aim.role, aim.role), []).append(aim)
    return groups
