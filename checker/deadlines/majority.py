"""The rules for gaps that only a healthy majority can end (`checker.facts.conditions`)."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Self

from onethrone.checker.deadlines.interface import Gap, GapRule, instants
from onethrone.checker.facts.conditions import HealthyMajority, certain_majority, conditions, expected_majority
from onethrone.checker.facts.intervals import Intervals
from onethrone.checker.facts.table import Table
from onethrone.checker.model.results import Reason

TOO_OLD = Reason("old-history", "this history was recorded before Onethrone checked gray failures")

Periods = list[tuple[int, int, HealthyMajority | None]]


class MajorityGap(Gap):
    """A gap whose hosts are the healthy majority of the moment."""

    title = "`convergence`, `gray-failures` and `availability`"

    def expected(self, table: Table) -> Periods:
        """Returns the majorities that the injected faults alone would leave during this gap."""
        return expected_majority(table, self.faults).within(*self.span)

    def certain(self, table: Table) -> Periods:
        """Returns the majorities that there certainly were during this gap."""
        return certain_majority(table).within(*self.span)

    def majorities(self, table: Table, since: int, until: int) -> list[HealthyMajority]:
        """Returns the one certain majority between two times, or else the expected majorities."""
        periods = certain_majority(table).within(since, until)
        if len(periods) != 1 or periods[0][2] is None:
            periods = expected_majority(table, self.faults).within(since, until)
        return [majority for _, _, majority in periods if majority]

    def peers_over_time(self, table: Table) -> list[tuple[int, int, frozenset[str]]]:
        """Leaves out a crashed member while the others certainly were a majority without it."""
        peers = self.peers(table)
        return [(since, until, peers & now.hosts if now else peers) for since, until, now in self.certain(table)]

    def part(self, table: Table, since: int, until: int) -> Self:
        """Returns a part of this gap, with the hosts of the majority at that time."""
        hosts = frozenset(host for majority in self.majorities(table, since, until) for host in majority.hosts)
        return replace(self, hosts=hosts, since=since, until=until)


def where(periods: Periods, test: Callable[[HealthyMajority], object] = bool) -> Intervals:
    """Returns the times at which there is a majority that passes the test."""
    return Intervals((since, until) for since, until, majority in periods if majority and test(majority))


def _explained_changes(table: Table, gap: MajorityGap) -> Intervals:
    """Returns the instants at which the expected majority changed, unless the real one certainly did not.

    A server that crashes while it boots joins only the expected majority, and that must not restart the timer.
    """
    steady = Intervals((since + 1, until) for since, until, majority in gap.certain(table) if majority)
    return instants(since for since, _, _ in gap.expected(table) if since not in steady)


def _unrated_gray_failures(table: Table, gap: MajorityGap) -> Intervals:
    if table.run.known_limits is not None:
        return Intervals()
    return where(gap.certain(table), lambda majority: majority.gray)


RULES = (
    GapRule(
        name="no-majority",
        applies_to=MajorityGap,
        effect="splits",
        label=lambda table: conditions(table, "sure").at(table.started_at).no_majority_label,
        when="Faults and booting servers leave no [healthy majority](#the-healthy-majority). If only a crash or a "
        "pending membership change is the cause, that is an uncertainty.",
        allowance=lambda table, gap: gap.outside(where(gap.expected(table))),
        uncertainty=lambda table, gap: gap.outside(where(gap.certain(table))),
    ),
    GapRule(
        name="majority-changed",
        applies_to=MajorityGap,
        effect="splits",
        label="while the majority changed",
        when="A server joins or leaves the healthy majority, or a gray failure begins, changes or ends. A change is an "
        "uncertainty if a crash or a pending membership change causes it, or if it repeats briefly under the same "
        "faults.",
        allowance=_explained_changes,
        uncertainty=lambda table, gap: instants(since for since, _, _ in gap.certain(table)),
    ),
    GapRule(
        name="old-history",
        applies_to=MajorityGap,
        effect="splits",
        label="during a gray failure",
        when="There is a gray failure, and the history is from before version 0.4, so it has no `known_limits`.",
        uncertainty=_unrated_gray_failures,
        reason=lambda _table, _gap: TOO_OLD,
    ),
)
