"""Remembers what a run has already waited for in vain, so that `checker.live.watch` does not wait for it again.

A member is *missing* if no fault keeps it out of the cluster, but it neither leads nor follows a leader. A missing
member is *stuck* in two cases:

1.  It stayed missing through a whole wait in which no fault was active. It is stuck until it rejoins.
2.  It has kept exiting at its start for longer than a boot may take, and has done so twice more since the last step of
    the nemesis. Those two exits show that the step has not cured it.

Waiting for a group to converge is *in vain* if only stuck members are missing and no failover is pending, or if the
other members are no quorum. It is also in vain during a gray failure that has already kept the group without a leader
for a whole wait.

Example: n2 never follows the new primary, and the failover deadline is 150 s.

    wait 1    n2 is missing                      200 s, which proves it
    wait 2    n1 is killed; n3 takes over        until n3 leads, but not until n2 follows
    wait 3    n1 rejoins                         until n1 follows
"""

from __future__ import annotations

from typing import Final

from onethrone.checker.facts.conditions import NOBODY, Hosts, certain_majority, conditions, late_followers, parties
from onethrone.checker.facts.fact import EFFECTS
from onethrone.checker.facts.intervals import FOREVER
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.live.live_table import LiveTable

_NOW: Final = FOREVER - 1

GrayFailure = frozenset[tuple[str, str, bool]]
"""The type and shape of each active fault, and whether it is aimed at the member that led when it began."""


class StuckMembers:
    """Tracks the members that will not rejoin, and the gray failures under which no leader is elected."""

    def __init__(self, live: LiveTable) -> None:
        self._live = live
        self._given_up: dict[str | None, Hosts] = {}
        """Maps each group to the members that stayed missing through a whole wait without a fault."""
        self._leaderless_under: set[tuple[str | None, GrayFailure]] = set()

    def give_up(self, group: Table) -> None:
        """Remembers why a group did not converge by its deadline, so that later waits can end early.

        Without an active fault, its missing members become stuck. Otherwise it remembers the gray failure, if there is
        one.
        """
        if _NOW not in group.when(*EFFECTS).may:
            self._given_up[group.group] = missing_members(group)
        elif gray := _gray_failure(group):
            self._leaderless_under.add((group.group, gray))

    def forget_rejoined(self) -> None:
        """Stops treating members as stuck once they have rejoined, so that the run waits for them again."""
        for name, hosts in self._given_up.items():
            self._given_up[name] = hosts - _joined(self._live.table.groups[name])

    def of(self, group: Table) -> Hosts:
        """Returns the members without a role that the run has given up waiting for, or that keep crashing at start."""
        suspects = self._given_up.get(group.group, NOBODY) | self.crash_looping()
        return suspects & missing_members(group) if suspects else NOBODY

    def crash_looping(self) -> Hosts:
        """Returns the servers that keep exiting at their start, even after the last step of the nemesis."""
        live = self._live
        return frozenset(
            host
            for host, exits in live.failed_starts.items()
            if exits.previous_at > live.step_at and exits.last_at - exits.first_at > live.table.run.boot_deadline_ns
        )

    def is_wait_in_vain(self, group: Table) -> bool:
        """Returns True if the run already knows that this group will not converge as things stand."""
        if self._leaderless_under and (group.group, _gray_failure(group)) in self._leaderless_under:
            return True
        if not (stuck := self.of(group)):
            return False
        # Members that still follow a paused or isolated leader are not missing, but they have a failover ahead of them.
        if missing_members(group) == stuck and (has_leader(group) or _expected(group) == stuck):
            return True
        others = _expected(group).union(group.run.without_data) - stuck
        return not group.run.replication and not conditions(group, "may").at(_NOW).quorum.is_quorum(others)


@derived
def missing_members(group: Table) -> Hosts:
    """Returns the voters that no fault keeps out now, but that neither lead nor follow a leader."""
    return _expected(group) - _joined(group)


def _expected(group: Table) -> Hosts:
    """Returns the voters that no fault keeps from leading or following now, even if their servers are not running."""
    now = conditions(group, "may").at(_NOW)
    hosts = now.hosts("absent", "diverged") - now.hosts("down", "paused", "stopping")
    if now.expected:
        hosts |= now.expected.hosts
    return (hosts & now.settled) - late_followers(group.run) - {*group.run.without_data}


def _joined(group: Table) -> Hosts:
    """Returns the members that lead or follow a leader now, except those whose state is only assumed."""
    led = parties(group, "may").at(_NOW)
    if led and "convergence" in group.run.unchecked and not group.run.replication:
        return frozenset(group.run.ensemble)  # it may never report its followers
    return frozenset(host for party in led for host in party.hosts).difference(group.hosts("assumed", _NOW))


def has_leader(group: Table) -> bool:
    """Returns True if some member may be the leader of a quorum now."""
    return bool(conditions(group, "sure").at(_NOW).leaders(parties(group, "may").at(_NOW)))


def _gray_failure(group: Table) -> GrayFailure:
    """Returns a key that identifies the gray failure under which the group has no leader now, to recognize a repeat.

    The key is a set with (fault type, shape, whether it hit the leader) for each active fault. It is empty if there is
    a leader, or no gray failure.
    """
    majority = certain_majority(group).at(_NOW)
    if not (majority and majority.gray) or has_leader(group):
        return frozenset()
    faults = set()
    for fault in group.faults_at(_NOW):
        hits_leader = fault.since in group.when("leads", of=frozenset(fault.value.targets)).recorded
        faults.add((fault.f, fault.value.shape, hits_leader))
    return frozenset(faults)
