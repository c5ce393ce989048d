"""Limits on faults: which hosts must never be touched, and how many servers may be broken at the same time.

A schedule's targets are symbolic, so it is not known before a run which hosts will be hit. The limits are therefore
enforced twice:

    within(schedule, ...)     before the run: removes the faults that could exceed the limits, whoever is leader
    Limits.refuse(...)        when a fault is due and its hosts are known (`nemesis.scheduler`)

The rules:

1.  Nothing at all is done on a host listed in `never`: no signal, and no firewall rule. Isolating another server in
    both directions makes its peers drop its packets, so that needs all of the peers.
2.  A server is *broken* while any fault affects it: it is down, paused or isolated, its clock is skewed, its disk is
    full, or its links are degraded. For links, we count a small set of servers that covers all affected links. The set
    is found greedily, so it may not be the smallest.
3.  A server that is not serving also counts (`ClusterView.absent`), whether it has not rejoined after a fault or has
    failed by itself. During an election that an active fault caused, servers that were serving until then do not count.
4.  When limits from several sources are combined, the stricter limit applies.
5.  `max_down` applies separately to the `ClusterView.dependents` and to the hosts that they depend on, such as members
    and their supporting services. A link between the two counts against the dependent, unless fewer of the other hosts
    cover the links.
6.  Spare hosts and removed servers do not count against `max_down`. A joining server counts until it is serving.

Example: only one server may be broken at a time, and n1 is already paused:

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
from onethrone.nemesis.faults import FAULT_TYPES, FaultSpec, resolve
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.targets import NO_MEMBERS, ClusterView, pick, rng_of


class Limits(msgspec.Struct, frozen=True):
    """Limits on which hosts faults may affect. The defaults mean no limit."""

    max_down: int | None = None
    """Maximum number of servers that are broken, or have not rejoined, at the same time."""
    never: tuple[str, ...] = ()
    """Hosts on which nothing is done."""

    def combined(self, other: Limits) -> Limits:
        """Returns the stricter of both limits: the lower `max_down`, and every host that either protects."""
        maxima = [maximum for maximum in (self.max_down, other.max_down) if maximum is not None]
        return Limits(min(maxima) if maxima else None, tuple(dict.fromkeys([*self.never, *other.never])))

    def refuse(
        self, hosts: Collection[str], effects: Effects, down: Collection[str] = (), dependents: Collection[str] = ()
    ) -> str | None:
        """Returns why starting a fault would exceed the limits, or None if it may start.

        Args:
            hosts: The hosts that would get a request.
            effects: The fault's effects.
            down: The servers that already count against `max_down`.
            dependents: The hosts that are counted separately from the others (`ClusterView.dependents`).
        """
        if protected := [host for host in hosts if host in self.never]:
            return f"`never` protects {join_names(protected)} from faults"
        if self.max_down is None or not (hit := broken(effects, dependents)):
            return None
        by_role = zip(_by_role(hit, dependents), _by_role(hit.union(down), dependents), strict=True)
        all_broken = max((sorted(of_role) for newly_hit, of_role in by_role if newly_hit), key=len)
        if len(all_broken) <= self.max_down:
            return None
        return f"{join_names(all_broken)} would be down or degraded at the same time, but max_down is {self.max_down}"


NO_LIMITS = Limits()


def _by_role(servers: set[str], dependents: Collection[str]) -> tuple[set[str], set[str]]:
    """Splits servers into two sets: those that are not in `dependents`, and those that are."""
    return servers.difference(dependents), servers.intersection(dependents)


def broken(effects: Effects, dependents: Collection[str] = ()) -> set[str]:
    """Returns the servers that these effects count as broken.

    For affected links, this greedily picks servers until every link has a picked end. On a tie, it picks a dependent.
    """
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
        hit.add(max(ends, key=lambda server: (ends[server], server in dependents)))
    return hit


def on_members(effects: Effects, view: ClusterView) -> Effects:
    """Returns the effects without those on spare hosts, removed servers, and their links."""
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
    """The time span, hosts and effects of one part of a fault, as far as they are known before the run."""

    begin_s: float
    end_s: float
    hosts: tuple[str, ...]
    effects: Effects
    origin: str
    """The id of the fault that chose its servers: its own, unless its targets are a reference."""
    is_about_others: bool
    """Whether the part may target a spare host or a removed server, which is only known during the run."""


def within(schedule: Schedule, limits: Limits, roles: ClusterView) -> tuple[Schedule, dict[str, str]]:
    """Returns the schedule without the faults that might exceed the limits, and the reasons by fault id.

    Permanent faults get priority, because without one, majority recovery tests nothing. `roles` has the hosts by role,
    and no leader.
    """
    free = [server for server in roles.servers if server not in limits.never]
    aimed: dict[str, tuple[str, ...]] = {}
    view = msgspec.structs.replace(
        roles.led_by(free), reporter=next(iter(free), None), protected=frozenset(limits.never), aimed=aimed
    )
    for fault in schedule.faults:
        is_change = FAULT_TYPES[fault.type].changes_members  # a replacement has a second host
        hosts = pick(fault.targets, view, rng_of(schedule.seed, fault.id)).hosts
        aimed[fault.id] = (resolve(fault, view, schedule.seed).targets or hosts) if is_change else hosts
    accepted: list[_LimitedPart] = []
    refused: dict[str, str] = {}
    for fault in sorted(schedule.faults, key=lambda fault: (fault.for_s is not None, fault.at_s)):
        parts = [
            _resolve_part(part, schedule, view) for part in FAULT_TYPES[fault.type].parts(fault, len(view.servers))
        ]
        reason = next(filter(None, (_refusal(part, [*accepted, *parts], limits, view) for part in parts)), None)
        if reason:
            refused[fault.id] = reason
        else:
            accepted += parts
    kept = [fault for fault in schedule.faults if fault.id not in refused]
    rest = schedule.only(kept)
    if [fault.targets for fault in rest.faults] == [fault.targets for fault in kept]:
        return rest, refused
    # Removing a fault can widen other targets: "all except @f1" becomes "all". So check again.
    rest, further = within(rest, limits, roles)
    return rest, refused | further


def _resolve_part(part: FaultSpec, schedule: Schedule, view: ClusterView) -> _LimitedPart:
    """Resolves one part of a fault against an assumed view of the cluster, to check it against the limits."""
    resolved = resolve(part, view, schedule.seed)
    reference = target_lists.reference_of(part.targets)
    origin = reference.fault if reference else part.id
    is_about_others = resolved.fault_type.changes_members or part.targets in NO_MEMBERS
    effects = resolved.limited_effects
    if resolved.fault_type.shaped:
        # A targeted spare host may have joined by then, so only the links of the other spare hosts are left out.
        effects = on_members(effects, msgspec.structs.replace(view, spares=tuple({*view.spares} - {*resolved.targets})))
    return _LimitedPart(part.at_s, schedule.end_s(part), resolved.acting, effects, origin, is_about_others)


def _refusal(part: _LimitedPart, others: Sequence[_LimitedPart], limits: Limits, view: ClusterView) -> str | None:
    """Returns why this part could exceed the limits, alone or with overlapping `others`, or None if it cannot.

    Two faults that target "leader" may hit two different servers, so they count separately.
    """
    if not part.hosts and not part.is_about_others:
        return "no server is left for the fault to target"
    if reason := limits.refuse(part.hosts, part.effects, dependents=view.dependents):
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
        return None
    return f"together with overlapping faults, {count} servers could be down or degraded at the same time"
