"""Which servers a fault hits: targets such as "leader", resolved to servers when the fault starts.

The model.  A schedule is drawn before anybody knows who will lead, so a fault names its targets symbolically.  When the
fault is due, the controller supplies what it knows (a `ClusterView`), and the target becomes host names.  They
go into the history before anything is sent to a host.

The rules:

1.  Choice is a function of the view and of a `random.Random` made from (seed, fault id): `rng_of`.  No wall clock, so
    that the same schedule with the same views hits the same servers.
2.  A target that matches nobody (nobody leads just now) falls back, and says so in the reason: a fault is never
    silently aimed at somebody else.
3.  Servers that are to stay broken until full recovery (`ClusterView.broken`) are never chosen again.
4.  Protected servers (`ClusterView.protected`) are never chosen.  A target that means one of them hits nobody.
5.  Where candidates compete for a lease, targets about a leader mean candidates (`WITH_A_LEASE`), and targets about a
    quorum mean the store.  `role_of` says which.
6.  Targets may also be a list, with host names and references to earlier faults (`nemesis.target_lists`).  These two
    never fall back, and rule 3 does not apply to them.
7.  A role means the members of that instant.  Only `spare`, `removed`, host names and references reach other hosts.
8.  Where deciders replace a primary, targets about a quorum mean the deciders, as they mean the store of a lease.
    Any other service is reached only by its name.

Example: n3 leads, and n1 led before it:

    >>> view = ClusterView(servers=("n1", "n2", "n3"), leader="n3", previous_leaders=("n1",))
    >>> pick("previous-leader", view, rng_of(7, "f4"))
    Targets(hosts=('n1',), reason='previous-leader')
"""

from __future__ import annotations

import random
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

import msgspec

from onethrone.nemesis import target_lists


class ClusterView(msgspec.Struct, frozen=True):
    """What the controller knows of the ensemble when a fault starts.

    `servers` are the members' host names, in the order of their sids, with any that is joining.  `spares` have
    never been members, and `removed` are no longer, first the one that left last.

    `leader` is the established leader (the latest epoch's,
    if two say so), `elected` the server that most recently won a vote, established or not, `previous_leaders` those who
    were established before, the latest first.  `observers` never count for a majority.  `broken` are held by faults
    that last until full recovery, `protected` may never be hit, `down` do not run.  `by_age` are all servers, first
    the one that was started or stopped the longest ago.  `reporter` reported the event that the fault waited for.
    `absent` are not known to serve under an established leader; only limits use them (`nemesis.limits`).
    `aimed` has the targets of each fault that has started, by its id.

    Where `candidates` compete for a lease, the other servers are its store, and `leader` is the store's.  `working` are
    the candidates that act now, first the one that began last; `acted` likewise, with those that have stopped.
    `waiting` are the other candidates that run and are not paused, first the one that has waited the longest.

    `services` are the hosts beside the members, less those whose job is done.  `coordinators` are those of them, or of
    the members, that decide the failover of a primary.  `leading_coordinator` leads them, if they are a store.
    """

    servers: tuple[str, ...]
    leader: str | None = None
    elected: str | None = None
    previous_leaders: tuple[str, ...] = ()
    observers: frozenset[str] = frozenset()
    down: frozenset[str] = frozenset()
    broken: frozenset[str] = frozenset()
    protected: frozenset[str] = frozenset()
    by_age: tuple[str, ...] = ()
    reporter: str | None = None
    absent: frozenset[str] = frozenset()
    candidates: tuple[str, ...] = ()
    working: tuple[str, ...] = ()
    worked: tuple[str, ...] = ()
    waiting: tuple[str, ...] = ()
    aimed: Mapping[str, tuple[str, ...]] = {}
    spares: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()
    services: tuple[str, ...] = ()
    coordinators: tuple[str, ...] = ()
    leading_coordinator: str | None = None

    @property
    def store_leader(self) -> str | None:
        """The leader of the store, beside a primary or under a lease."""
        return self.leading_coordinator if self.coordinators else self.leader

    @property
    def hosts(self) -> tuple[str, ...]:
        """All hosts, members first."""
        return self.servers + self.removed + self.spares + self.services

    @property
    def dependents(self) -> tuple[str, ...]:
        """The hosts that use the others: the candidates for a lease, or else the members beside services."""
        return self.candidates or (self.servers if self.services else ())

    @property
    def holder(self) -> str | None:
        """The candidate that is taken to hold the lease: the last one to begin acting."""
        return next(iter(self.working), None)

    @property
    def voters(self) -> tuple[str, ...]:
        return self.coordinators or tuple(
            server for server in self.servers if server not in self.observers and server not in self.candidates
        )

    @property
    def majority(self) -> int:
        """The smallest number of voters that is a majority of them."""
        return len(self.voters) // 2 + 1


REPORTER = "reporter"
NO_MEMBERS = SPARE, REMOVED = "spare", "removed"
WORKING, WAITING, STORE, STORE_LEADER = "working", "waiting", "store", "store-leader"
CANDIDATE = "candidate"
SENTINEL, SENTINELS = "sentinel", "sentinels"
LEASE_TARGETS = (WORKING, WAITING, "candidates")
"""The targets that mean nothing without a lease."""
STORE_TARGETS = (STORE, STORE_LEADER, SENTINEL, SENTINELS)
"""The targets that mean nothing without the store of a lease, or deciders."""
_WITH_MEMBERS = ("majority-with-leader", "majority-without-leader")
"""The targets that mean deciders, and members as well."""
_ANY_ONE = ("follower", WAITING, "voter", SENTINEL, "observer", "random")
"""Targets that mean any one server of a role."""
_VIEW_FIELDS = {
    "leader": "leader",
    "majority-with-leader": "leader",
    "elected": "elected",
    REPORTER: "reporter",
    WORKING: "holder",
    STORE_LEADER: "store_leader",
}
"""Targets that mean one specific server, and the field of the view that says which."""


class Targets(NamedTuple):
    hosts: tuple[str, ...]
    reason: str


def rng_of(seed: int, fault_id: str) -> random.Random:
    """The source of every choice that the fault makes.  A string seeds alike in every process and Python version."""
    return random.Random(f"{seed}/{fault_id}")


def pick(target: str, view: ClusterView, rng: random.Random) -> Targets:
    """The servers that `target` means now; none for "" and when nobody is left.  ValueError: no such target."""
    if not target:
        return Targets((), "")
    if target not in TARGETS:
        return _pick_list(target, view, rng)
    if view.candidates:
        target = ALIASES.get(target, target)
    if target in _VIEW_FIELDS and (server_meant := getattr(view, _VIEW_FIELDS[target])) in view.protected:
        return Targets((), f"{target} ({server_meant}, which is protected by `never`)")
    candidates = [server for server in hosts_of(target, view) if server not in view.broken | view.protected]
    if not candidates:
        return Targets((), f"{target} (every server has a permanent fault or is protected by `never`)")
    choose = WITH_A_LEASE.get(target, TARGETS[target]) if view.candidates else TARGETS[target]
    hosts, fallback = choose(view, candidates, rng)
    order = {server: index for index, server in enumerate((*view.servers, *candidates))}
    return Targets(tuple(sorted(hosts, key=order.__getitem__)), f"{target} ({fallback})" if fallback else target)


def problem(targets: str) -> str:
    """Why these targets are not valid in any schedule; empty if they may be."""
    if targets in TARGETS:
        return ""
    for name in target_lists.names(targets):
        if not (name in TARGETS or target_lists.host_of(name) or target_lists.reference_of(name)):
            return (
                f"unknown target {name!r}; use one of {', '.join(TARGETS)}, "
                "a host (n2, host:NAME), or the targets of an earlier fault (@f1)"
            )
        if name == REPORTER:
            return f"{REPORTER} cannot be combined with other targets"
    if any(term.preferred and term.name not in _ANY_ONE for term in target_lists.parse(targets)):
        return f"`preferring` only works with these targets: {', '.join(_ANY_ONE)}"
    return ""


def _pick_list(targets: str, view: ClusterView, rng: random.Random) -> Targets:
    """The servers of a list, in the order of its terms."""
    if why := problem(targets):
        raise ValueError(why)
    hosts: list[str] = []
    reasons = []
    for term in target_lists.parse(targets):
        excluded = {host for name in term.excluded for host in _pick_name(name, view, set(), rng).hosts}
        excluded.update(hosts)
        if term.preferred and (preferred := _preferred(term, view, excluded, rng)):
            excluded = set(view.hosts) - preferred
        chosen = _pick_name(term.name, view, excluded, rng)
        hosts += chosen.hosts
        reasons.append(term._replace(name=chosen.reason))
    return Targets(tuple(hosts), target_lists.join(reasons))


def _preferred(term: target_lists.Term, view: ClusterView, excluded: set[str], rng: random.Random) -> set[str]:
    """The servers that a term prefers, and that have the role of its word."""
    unfit = excluded | view.broken
    if term.name in ("follower", WAITING):
        unfit |= {str(view.holder if view.candidates else view.leader)}
    role = {"voter": view.voters, "observer": view.observers}.get(term.name, hosts_of(term.name, view))
    return set(_pick_name(term.preferred, view, set(), rng).hosts).intersection(role) - unfit


def _pick_name(name: str, view: ClusterView, excluded: set[str], rng: random.Random) -> Targets:
    """The servers of one word, host or reference, without the `excluded`."""
    if name not in TARGETS:
        hosts = tuple(host for host in _named(name, view) if host not in excluded and host not in view.protected)
        return Targets(hosts, name if hosts else f"{name} (no such server, or it is excluded or protected)")
    field = _VIEW_FIELDS.get(ALIASES.get(name, name) if view.candidates else name)
    is_meant = field and target_lists.one_each([target_lists.Term(name)]) and getattr(view, field) in excluded
    if is_meant or excluded.issuperset(hosts_of(name, view)):
        return Targets((), f"{name} (no server is left)")
    return pick(name, msgspec.structs.replace(view, broken=view.broken | excluded), rng)


def _named(name: str, view: ClusterView) -> tuple[str, ...]:
    """The servers of a host name or a reference."""
    reference = target_lists.reference_of(name)
    if reference is None:
        return tuple(server for server in view.hosts if server == target_lists.host_of(name))
    hosts = view.aimed.get(reference.fault, ())
    return hosts[reference.position - 1 : reference.position] if reference.position else hosts


def role_of(target: str) -> str:
    """Whom a target hits where there is a lease or deciders: `CANDIDATE`, `STORE`, or "" for any member."""
    if target in (WORKING, WAITING, "candidates") or target in WITH_A_LEASE:
        return CANDIDATE
    is_store = target in (*STORE_TARGETS, "voter", "minority") or target.startswith("majority")
    return STORE if is_store else ""


def hosts_of(target: str, view: ClusterView) -> list[str]:
    """The servers among which a target chooses."""
    if target and target not in TARGETS:
        hosts = {host for term in target_lists.parse(target) for host in _possible(term.name, view)}
        return [server for server in view.hosts if server in hosts]
    if target in NO_MEMBERS:
        return list(view.spares if target == SPARE else view.removed)
    if view.coordinators and role_of(target) == STORE:
        members = view.servers if target in _WITH_MEMBERS else ()
        return [host for host in view.hosts if host in members or host in view.coordinators]
    role = role_of(target) if view.candidates else ""
    return [server for server in view.servers if not role or (server in view.candidates) == (role == CANDIDATE)]


def _possible(name: str, view: ClusterView) -> Sequence[str]:
    if reference := target_lists.reference_of(name):
        return view.aimed.get(reference.fault, ())
    return hosts_of(name, view) if name in TARGETS else _named(name, view)


# ---- the targets: (view, candidates, rng) -> (hosts, why it fell back, if it did) ----

Choice = tuple[Sequence[str], str]


def leader(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """The current leader. If there is none, the newly elected server, or else a random running server."""
    if view.leader in candidates:
        return [str(view.leader)], ""
    if view.elected in candidates:
        return [str(view.elected)], "no established leader: picked the newly elected server"
    return _pick_one(view, candidates, rng), "no leader: picked a random server"


def elected(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """The winner of the latest election, even if a quorum has not acknowledged it yet."""
    if view.elected in candidates:
        return [str(view.elected)], ""
    return leader(view, candidates, rng)[0], "no newly elected server"


def previous_leader(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """The server that was leader before the current leader."""
    for server in view.previous_leaders:
        if server in candidates and server != view.leader:
            return [server], ""
    return _pick_one(view, candidates, rng), "no previous leader: picked a random server"


def follower(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """One random server other than the leader."""
    others = [server for server in candidates if server != view.leader]
    if not others:
        return _pick_one(view, candidates, rng), "only the leader is left"
    return _pick_one(view, others, rng), ""


def followers(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """All servers except the leader."""
    others = [server for server in candidates if server != view.leader]
    return (others, "") if others else (list(candidates), "only the leader is left")


def majority(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """A bare majority of the voters, picked at random."""
    return _pick_voters(view, candidates, rng, view.majority, ())


def majority_with_leader(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """A bare majority that includes the leader. With a DCS or Sentinels: a majority of those, plus the primary."""
    first = leader(view, _members(view, candidates), rng)
    return _pick_voters(view, candidates, rng, view.majority, first[0])[0], first[1]


def majority_without_leader(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """A bare majority that excludes the leader. With a DCS or Sentinels: a majority of those, plus the replicas."""
    first = leader(view, _members(view, candidates), rng)
    others = [server for server in candidates if server not in first[0]]
    replicas = [server for server in others if view.coordinators and server not in view.coordinators]
    return _pick_voters(view, others, rng, view.majority, replicas)[0], first[1]


def minority(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """As many voters as can fail without losing the quorum, picked at random."""
    return _pick_voters(view, candidates, rng, len(view.voters) - view.majority, ())


def random_one(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """One random server."""
    return _pick_one(view, candidates, rng), ""


def oldest(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """The server that was least recently started or stopped. Repeated faults select each server in turn."""
    return next(([server] for server in view.by_age if server in candidates), _pick_one(view, candidates, rng)), ""


def voter(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """One random voter."""
    voters = [server for server in candidates if server not in view.observers]
    return _pick_one(view, voters or candidates, rng), "" if voters else "no voter is left"


def observer(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """One random observer (a non-voting member)."""
    observers = [server for server in candidates if server in view.observers]
    return _pick_one(view, observers or candidates, rng), "" if observers else "no observer is left"


def reporter(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """The server that reported the event named in `when`."""
    return [server for server in candidates if server == view.reporter], ""


def spare(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """The next spare host that has never been a member."""
    return candidates[:1], ""


def removed(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """The most recently removed server."""
    return candidates[:1], ""


def all_servers(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """Every server."""
    return list(candidates), ""


def working(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """The candidate that is working as leader. If there are several, the one that started most recently."""
    if hosts := _first(view.working, candidates):
        return hosts, ""
    if hosts := _first(view.worked, [host for host in candidates if host not in view.down]):
        return hosts, "no leader: picked the most recent leader"
    return _pick_one(view, candidates, rng), "no leader: picked a random candidate"


def waiting(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """The running candidate that has waited longest for the lease."""
    if hosts := _first(view.waiting, candidates):
        return hosts, ""
    others = [host for host in candidates if host != view.holder]
    return _pick_one(view, others, rng) if others else [], "no running candidate is waiting"


def all_candidates(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """Every candidate."""
    return list(candidates), ""


def store(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """Every server of the lock service or DCS."""
    return list(candidates), ""


def sentinel(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """One random Sentinel (an alias for `voter`)."""
    return voter(view, candidates, rng)


def sentinels(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """Every Sentinel (an alias for `store`)."""
    return store(view, candidates, rng)


def store_leader(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """The leader of the lock service or DCS, or its only server."""
    return leader(msgspec.structs.replace(view, leader=view.store_leader), candidates, rng)


def _previous_holder(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """The candidate that acted before the acting one."""
    if hosts := _first(view.worked, [host for host in candidates if host != view.holder]):
        return hosts, ""
    return _pick_one(view, candidates, rng), "no previous leader: picked a random candidate"


def _all_but_holder(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """Every candidate but `working`, also those that act beside it."""
    return [host for host in candidates if host != view.holder], ""


Chooser = Callable[[ClusterView, Sequence[str], random.Random], Choice]

ALIASES = {"leader": WORKING, "elected": WORKING, "follower": WAITING}
"""Where there is a lease, these targets are other names for those."""
WITH_A_LEASE: dict[str, Chooser] = {
    "leader": working,
    "elected": working,
    "previous-leader": _previous_holder,
    "follower": waiting,
    "followers": _all_but_holder,
}
"""The targets that choose otherwise where candidates compete for a lease."""

TARGETS: dict[str, Chooser] = {
    "leader": leader,
    "elected": elected,
    "previous-leader": previous_leader,
    "follower": follower,
    "followers": followers,
    "majority": majority,
    "majority-with-leader": majority_with_leader,
    "majority-without-leader": majority_without_leader,
    "minority": minority,
    "random": random_one,
    "oldest": oldest,
    "all": all_servers,
    "voter": voter,
    "observer": observer,
    REPORTER: reporter,
    WORKING: working,
    WAITING: waiting,
    "candidates": all_candidates,
    STORE: store,
    STORE_LEADER: store_leader,
    SENTINEL: sentinel,
    SENTINELS: sentinels,
    SPARE: spare,
    REMOVED: removed,
}


def _first(ranked: Sequence[str], candidates: Sequence[str]) -> list[str]:
    return [host for host in ranked if host in candidates][:1]


def _members(view: ClusterView, candidates: Sequence[str]) -> Sequence[str]:
    return [host for host in candidates if host in view.servers] or candidates


def _pick_one(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> list[str]:
    """One of them, a voter that runs if there is one: a fault on a server that is down already changes nothing."""
    for preferred in (
        [server for server in candidates if server not in view.down and server not in view.observers],
        [server for server in candidates if server not in view.down],
    ):
        if preferred:
            return [rng.choice(preferred)]
    return [rng.choice(list(candidates))]


def _pick_voters(
    view: ClusterView, candidates: Sequence[str], rng: random.Random, count: int, first: Sequence[str]
) -> Choice:
    """Those that come `first`, and so many voters with them.  A member that is no decider comes on top."""
    voters = [server for server in candidates if server in view.voters and server not in first]
    count += sum(host not in view.coordinators for host in first) if view.coordinators else 0
    rng.shuffle(voters)
    hosts = [*first, *voters][:count]
    return hosts, "" if len(hosts) == count else f"only {len(hosts)} of {count} are left"
