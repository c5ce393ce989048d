"""Histories of runs with many consensus groups."""

from __future__ import annotations

from tests.checker.history_builder import HistoryBuilder
from tests.checker.many_groups import HOSTS, with_groups


def together(**builders: HistoryBuilder) -> HistoryBuilder:
    """One run with a group for each builder.  All other ops are those of the first builder."""
    declared = dict.fromkeys(builders, HOSTS)
    first, *others = (with_groups({name: HOSTS}, builder, declared) for name, builder in builders.items())
    first.entries += [entry for other in others for entry in other.entries if entry[2].f == "state"]
    return first


def led(*elections: tuple[str, int, float]) -> HistoryBuilder:
    """Ten seconds with these leaders, epochs and times."""
    builder = HistoryBuilder()
    for leader, epoch, at in elections:
        builder.elect(leader, epoch, at - 0.02)
    builder.end(at=10.0)
    return builder
