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
5.  Where there is a lease, `max_down` holds for its candidates and for the servers of its store separately.  A link
    between the two counts against the candidate, unless fewer servers of the store account for the links.
    The same goes for members and the services beside them.
6.  Spares and removed servers do not count against `max_down`.  A server that joins counts until it serves.

Example: two servers may not be broken at once, and n1 is paused already:

    >>> Limits(max_down=1).refuse(("n2",), [{"down": ["n2"]}], down={"n1"})
    'n1 and n2 would be down or degraded at the same time, but max_down is 1'
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

import msgspec

from onethrone.nemesis import target_lists
from onethrone.nemesis.fault_types.interface import Effects
from onethrone.nemesis.faults import FAULT_TYPES, Fault, resolve
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.targets import NO_MEMBERS, ClusterView, pick, rng_of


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

    def refuse(
        self, hosts: Collection[str], effects: Effects, down: Collection[str] = (), candidates: Collection[str] = ()
    ) -> str:
        """Why a fault that needs these hosts and has these effects may not begin; empty if it may.

        `down` are the servers that count against `max_down` already.  `candidates` are `ClusterView.dependents`.
        """
        if protected := [host for host in hosts if host in self.never]:
            return f"`never` protects {join_names(protected)} from faults"
        if self.max_down is None or not (hit := broken(effects, candidates)):
            return ""
        by_role = zip(_by_role(hit, candidates), _by_role(hit.union(down), candidates), strict=True)
        all_broken = max((sorted(of_role) for newly_hit, of_role in by_role if newly_hit), key=len)
        if len(all_broken) <= self.max_down:
            return ""
        return f"{join_names(all_broken)} would be down or degraded at the same time, but max_down is {self.max_down}"


NO_LIMITS = Limits()


def _by_role(servers: set[str], candidates: Collection[str]) -> tuple[set[str], set[str]]:
    return servers.difference(candidates), servers.intersection(candidates)


def broken(effects: Effects, candidates: Collection[str] = ()) -> set[str]:
    """The servers from which these effects take anything.  Of two that share the links, a candidate for a lease."""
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
        hit.add(max(ends, key=lambda server: (ends[server], server in candidates)))
    return hit


def on_members(effects: Effects, view: ClusterView) -> Effects:
    """The effects, less those on spare hosts and removed servers, and on their links."""
    others = {*view.spares, *view.removed}

    def kept(hosts: Collection[str]) -> list[str]:
        return [host for host in hosts if host not in others]

    return [
        {
            name: {host: kept(value[host]) for host in kept(value)} if isinstance(value, Mapping) else kept(value)
            for name, value in effect.items()
        }
        for effect in effects
    ]


class _LimitedPart(NamedTuple):
    """What one part of a fault does, as far as the schedule alone can tell."""

    begin_s: float
    end_s: float
    hosts: tuple[str, ...]
    effects: Effects
    origin: str
    """The id of the fault that chose its servers: its own, unless its targets are a reference."""
    is_about_others: bool
    """Whether it is aimed at a spare or a removed server, which only the run can find."""


def within(
    schedule: Schedule,
    limits: Limits,
    servers: Sequence[str],
    candidates: Sequence[str] = (),
    spares: Sequence[str] = (),
    **beside: tuple[str, ...],
) -> tuple[Schedule, dict[str, str]]:
    """The schedule without the faults that might exceed the limits, whoever leads; and the reasons, by fault id.

    Permanent faults get priority: without one, majority recovery shows nothing.  `beside` are the `services` and the
    `coordinators` of a `ClusterView`.
    """
    free = [server for server in servers if server not in limits.never]
    aimed: dict[str, tuple[str, ...]] = {}
    view = ClusterView(
        tuple(servers),
        leader=next((server for server in free if server not in candidates), None),
        reporter=next(iter(free), None),
        protected=frozenset(limits.never),
        candidates=tuple(candidates),
        working=tuple(server for server in free if server in candidates)[:1],
        aimed=aimed,
        spares=tuple(spares),
    )
    view = msgspec.structs.replace(view, **beside)
    for fault in schedule.faults:
        is_change = FAULT_TYPES[fault.type].changes_members  # a replacement has a second host
        hosts = pick(fault.targets, view, rng_of(schedule.seed, fault.id)).hosts
        aimed[fault.id] = (resolve(fault, view, schedule.seed).targets or hosts) if is_change else hosts
    accepted: list[_LimitedPart] = []
    refused: dict[str, str] = {}
    for fault in sorted(schedule.faults, key=lambda fault: (fault.for_s is not None, fault.at_s)):
        parts = [_resolve_part(part, schedule, view) for part in FAULT_TYPES[fault.type].parts(fault, len(servers))]
        reason = next(filter(None, (_refusal(part, [*accepted, *parts], limits, view) for part in parts)), "")
        if reason:
            refused[fault.id] = reason
        else:
            accepted += parts
    kept = [fault for fault in schedule.faults if fault.id not in refused]
    rest = schedule.only(kept)
    if [fault.targets for fault in rest.faults] == [fault.targets for fault in kept]:
        return rest, refused
    rest, further = within(
        rest, limits, servers, candidates, spares, **beside
    )  # "all except @f1" may have become "all"
    return rest, refused | further


def _resolve_part(part: Fault, schedule: Schedule, view: ClusterView) -> _LimitedPart:
    resolved = resolve(part, view, schedule.seed)
    reference = target_lists.reference_of(part.targets)
    origin = reference.fault if reference else part.id
    is_about_others = resolved.fault_type.changes_members or part.targets in NO_MEMBERS
    effects = resolved.limited_effects
    if (
        resolved.fault_type.shaped
    ):  # a spare that a fault is aimed at may have joined by then, so only its links are left out
        effects = on_members(effects, msgspec.structs.replace(view, spares=tuple({*view.spares} - {*resolved.targets})))
    return _LimitedPart(part.at_s, schedule.end_s(part), resolved.acting, effects, origin, is_about_others)


def _refusal(part: _LimitedPart, others: Sequence[_LimitedPart], limits: Limits, view: ClusterView) -> str:
    """Why this part cannot keep to the limits.  Two faults of "the leader" may hit two servers, so each counts."""
    if not part.hosts and not part.is_about_others:
        return "no server is left for the fault to target"
    if reason := limits.refuse(part.hosts, part.effects, candidates=view.dependents):
        return reason
    overlapping = [other for other in others if other.begin_s < part.end_s and part.begin_s < other.end_s]
    hit: dict[str, set[str]] = {}
    for other in overlapping:
        hit.setdefault(other.origin, set()).update(broken(other.effects, view.dependents))
    roles = [
        role for role in _by_role(set(view.hosts), view.dependents) if role & broken(part.effects, view.dependents)
    ]
    count = max((min(len(role), sum(len(role & servers) for servers in hit.values())) for role in roles), default=0)
    if limits.max_down is None or count <= limits.max_down:
        return ""
    return f"together with overlapping faults, {count} servers could be down or degraded at the same time"
