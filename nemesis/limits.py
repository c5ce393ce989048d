"""Limits on what faults may hit: hosts that are never touched, and how many servers may be broken at once.

The model.  A schedule names its targets symbolically, so nobody knows before a run whom it will hit.  So limits hold
twice:

    within(schedule, ...)     before the run: which faults cannot keep to the limits, whoever leads
    Limits.refuse(...)        when a fault is due and its servers are known (`nemesis.scheduler`)

The rules:

1.  On a host that is `never` to be hit, nothing is done at all: no signal, and no rule of the network either.  Where
    another server is to be cut off in both directions, its peers drop its packets, so that takes all of them.
2.  A server is *broken* while a fault takes anything from it: it is down, paused, or cut off, its clock is skewed, its
    disk is full, its links are poor.  Of links, the fewest servers count that have a part in all of them, or a few
    more: the count is greedy.
3.  A server that does not serve counts as well (`ClusterView.absent`): one that has not rejoined after a fault, and
    one that failed by itself.  During an election that an active fault has caused, those that served until then do
    not count.
4.  Limits from several sources combine to the stricter of each.

Example: two servers may not be broken at once, and n1 is paused already:

    >>> Limits(max_down=1).refuse(("n2",), [{"down": ["n2"]}], down={"n1"})
    'n1 and n2 would be broken at the same time, and at most 1 server may be'
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

import msgspec

from onethrone.nemesis.faults import KINDS, Fault, resolve
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.kinds.interface import Effects
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.targets import ClusterView


class Limits(msgspec.Struct, frozen=True):
    """What faults may hit.  The defaults mean no limit."""

    max_down: int | None = None
    """Maximum number of servers that are broken, or have not rejoined, at the same time."""
    never: tuple[str, ...] = ()
    """Hosts on which nothing is done."""

    def combined(self, other: Limits) -> Limits:
        """The limits that keep both: the lower maximum, and every host that either protects."""
        maxima = [maximum for maximum in (self.max_down, other.max_down) if maximum is not None]
        return Limits(min(maxima) if maxima else None, tuple(dict.fromkeys([*self.never, *other.never])))

    def refuse(self, hosts: Collection[str], effects: Effects, down: Collection[str] = ()) -> str:
        """Why a fault that needs these hosts and has these effects may not begin; empty if it may.

        `down` are the servers that count against `max_down` already.
        """
        if protected := [host for host in hosts if host in self.never]:
            return f"{join_names(protected)} may never be hit"
        if self.max_down is None or not (hit := broken(effects)):
            return ""
        all_broken = sorted(hit.union(down))
        if len(all_broken) <= self.max_down:
            return ""
        maximum = f"{self.max_down} server{'' if self.max_down == 1 else 's'}"
        return f"{join_names(all_broken)} would be broken at the same time, and at most {maximum} may be"


NO_LIMITS = Limits()


def broken(effects: Effects) -> set[str]:
    """The servers from which these effects take anything."""
    hit: set[str] = set()
    links: set[frozenset[str]] = set()
    for effect in effects:
        for value in effect.values():
            if isinstance(value, Mapping):
                links |= {frozenset((a, b)) for a, others in value.items() for b in others}
            else:
                hit |= set(value)
    while links := {link for link in links if not link & hit}:
        ends = Counter(server for link in sorted(map(sorted, links)) for server in link)
        hit.add(ends.most_common(1)[0][0])
    return hit


class _LimitedPart(NamedTuple):
    """What one part of a fault does, as far as the schedule alone can tell."""

    begin_s: float
    end_s: float
    hosts: tuple[str, ...]
    effects: Effects


def within(schedule: Schedule, limits: Limits, servers: Sequence[str]) -> tuple[Schedule, dict[str, str]]:
    """The schedule without the faults that might exceed the limits, whoever leads; and the reasons, by fault id.

    Permanent faults get priority: without one, majority recovery shows nothing.
    """
    free = [server for server in servers if server not in limits.never]
    leader = free[0] if free else None
    view = ClusterView(tuple(servers), leader=leader, reporter=leader, protected=frozenset(limits.never))
    accepted: list[_LimitedPart] = []
    refused: dict[str, str] = {}
    for fault in sorted(schedule.faults, key=lambda fault: (fault.for_s is not None, fault.at_s)):
        parts = [_resolve_part(part, schedule, view) for part in KINDS[fault.kind].parts(fault, len(servers))]
        reason = next(
            filter(None, (_refusal(part, [*accepted, *parts], limits, len(view.servers)) for part in parts)), ""
        )
        if reason:
            refused[fault.id] = reason
        else:
            accepted += parts
    return schedule.only(fault for fault in schedule.faults if fault.id not in refused), refused


def _resolve_part(part: Fault, schedule: Schedule, view: ClusterView) -> _LimitedPart:
    resolved = resolve(part, view, schedule.seed)
    return _LimitedPart(part.at_s, schedule.end_s(part), resolved.acting, resolved.effects)


def _refusal(part: _LimitedPart, others: Sequence[_LimitedPart], limits: Limits, servers: int) -> str:
    """Why this part cannot keep to the limits.  Two faults of "the leader" may hit two servers, so each counts."""
    if not part.hosts:
        return "there is nobody else whom it could hit"
    if reason := limits.refuse(part.hosts, part.effects):
        return reason
    overlapping = [other for other in others if other.begin_s < part.end_s and part.begin_s < other.end_s]
    count = min(servers, sum(len(broken(other.effects)) for other in overlapping))
    if limits.max_down is None or not broken(part.effects) or count <= limits.max_down:
        return ""
    return f"with the faults beside it, {count} servers might be broken at the same time"
