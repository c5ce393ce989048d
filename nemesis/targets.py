"""Resolves symbolic targets, such as "leader", to hosts when a fault starts.

A schedule is generated before anyone knows which server will be leader, so its targets are symbolic. When a fault is
due, the controller supplies the state of the cluster (a `ClusterView`), and the target is resolved to host names. They
are recorded in the history before anything is sent to a host.

The rules:

1.  The choice depends only on the view and on a `random.Random` made from the seed and the fault's id (`rng_of`). So
    the same schedule with the same views hits the same servers.
2.  If a target matches no server (for example, there is no leader), it falls back to another server, and the reason
    says so. A fault is never silently redirected.
3.  Servers that stay broken until full recovery (`ClusterView.broken`) are never picked again.
4.  Protected servers (`ClusterView.protected`) are never picked. A target that means one of them selects no server.
5.  If some hosts compete for leadership through the other servers (`ClusterView.contenders`), targets about a leader
    select those hosts, and targets about a quorum select the other servers. `role_of` says which.
6.  Targets may also be a list, with host names and references to earlier faults (`nemesis.target_lists`). Host names
    and references never fall back, and can select broken servers.
7.  A role selects among the current members. Only `spare`, `removed`, host names and references reach other hosts.
8.  If coordinators replace a primary, targets about a quorum select coordinators. Any other supporting service can be
    selected only by name, or by a plug-in's word (`TargetWords`).

Example: n3 leads, and n1 led before it:

    >>> view = ClusterView(servers=("n1", "n2", "n3"), leader="n3", previous_leaders=("n1",))
    >>> pick("previous-leader", view, rng_of(7, "f4"))
    Targets(hosts=('n1',), reason='previous-leader')
"""

from __future__ import annotations

import random
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple

import msgspec

from onethrone.declarations.scenarios import ScenarioNames
from onethrone.extension import ExtensionPoint
from onethrone.nemesis import target_lists
from onethrone.nemesis.extensions import NameTable, inserted, target_owners


class ClusterView(msgspec.Struct, frozen=True):
    """What the controller knows about the cluster when a fault starts.

    A plug-in with its own kind of election subclasses it, and overrides the members from `contenders` to `led_by`.

    Attributes:
        servers: The members' hosts, in the order of their server ids, including any that is joining.
        leader: The established leader, of the latest epoch if there are two.
        elected: The server that most recently won an election, established or not.
        previous_leaders: The earlier established leaders, the most recent first.
        observers: The members that never count toward a majority.
        down: The servers that are not running.
        broken: The servers under faults that last until full recovery.
        protected: The hosts that faults must never touch.
        by_age: All servers, the least recently started or stopped first.
        reporter: The server that reported the event that the fault waited for.
        absent: The servers that are not known to be serving under an established leader. Only the limits use this.
        aimed: The targets of each fault that has started, by fault id.
        spares: The hosts that have never been members.
        removed: The former members, the most recently removed first.
        services: The hosts of supporting services, except those that have finished their job.
        clients: The services that use the cluster, and are tested with it. An isolated server loses them, too.
        proxies: The services between the clients and the members. An isolated server loses them as well.
        coordinators: The services or members that decide the failover of a primary.
        leading_coordinator: The leader of the coordinators, if they are a DCS.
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
    aimed: Mapping[str, tuple[str, ...]] = {}
    spares: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()
    services: tuple[str, ...] = ()
    clients: tuple[str, ...] = ()
    coordinators: tuple[str, ...] = ()
    leading_coordinator: str | None = None
    proxies: tuple[str, ...] = ()

    @property
    def contenders(self) -> tuple[str, ...]:
        """The `servers` that do not vote, but compete for leadership through the others. Usually there are none."""
        return ()

    @property
    def tested_leader(self) -> str | None:
        """The leader whose election is under test: a contender if there are any, and otherwise `leader`."""
        return self.leader

    @property
    def standbys(self) -> tuple[str, ...]:
        """The contenders that are ready to take over."""
        return ()

    @property
    def contender_roles(self) -> dict[str, str]:
        """The role that a live cluster shows for each contender while it is running."""
        return {}

    @property
    def groups(self) -> dict[str, set[str]]:
        """The hosts of each target word that selects a whole role."""
        servers = set(self.servers)
        return {"all": servers, STORE: set(self.voting_coordinators) or servers, "followers": servers - {self.leader}}

    def alias(self, word: str) -> str:
        """Returns the target word that `word` stands for in this cluster, which is usually the same word."""
        return word

    def chooser(self, word: str) -> Chooser:
        """Returns the function that picks the hosts for a target word."""
        return TARGETS[word].choose

    def led_by(self, hosts: Sequence[str]) -> ClusterView:
        """Returns a copy in which the first suitable one of `hosts` leads, to try out faults before a run."""
        return msgspec.structs.replace(self, leader=next(iter(hosts), None))

    @property
    def stores(self) -> tuple[str, ...]:
        """The `servers` that clients and contenders connect to, which are all but the contenders."""
        return tuple(server for server in self.servers if server not in self.contenders)

    @property
    def voting_coordinators(self) -> tuple[str, ...]:
        """The coordinators that targets such as "majority" pick from. Empty if there are contenders."""
        return () if self.contenders else self.coordinators

    @property
    def store_leader(self) -> str | None:
        """The leader of the DCS or the lock service, or None if there is none."""
        return self.leading_coordinator if self.voting_coordinators else self.leader

    @property
    def hosts(self) -> tuple[str, ...]:
        """All hosts, members first."""
        return self.servers + self.removed + self.spares + self.services

    @property
    def dependents(self) -> tuple[str, ...]:
        """The hosts that depend on the others: the contenders, or else the members if there are supporting services."""
        return self.contenders or (self.servers if self.services else ())

    @property
    def voters(self) -> tuple[str, ...]:
        """The hosts that vote: the coordinators if any, or else the members except observers and contenders."""
        return self.voting_coordinators or tuple(server for server in self.stores if server not in self.observers)

    @property
    def majority(self) -> int:
        """The smallest number of voters that is a majority of them."""
        return len(self.voters) // 2 + 1


REPORTER = "reporter"
NO_MEMBERS = SPARE, REMOVED = "spare", "removed"
STORE, STORE_LEADER = "store", "store-leader"
CONTENDER = "contender"
ONE_COORDINATOR, ALL_COORDINATORS = "sentinel", "sentinels"
STORE_TARGETS = (STORE, STORE_LEADER, ONE_COORDINATOR, ALL_COORDINATORS)
"""The targets that need a lock service or coordinators."""
_WITH_MEMBERS = ("majority-with-leader", "majority-without-leader")
"""The targets that select members as well as coordinators."""

Choice = tuple[Sequence[str], str]
"""The chosen hosts, and why the choice had to fall back, or ""."""
Chooser = Callable[[ClusterView, Sequence[str], random.Random], Choice]
"""Picks hosts from those that a fault may hit. The first line of its docstring describes the target in the docs."""


class TargetWord(NamedTuple):
    """The meaning of a word such as "leader".

    Attributes:
        choose: Picks the hosts.
        role: The group that it selects if the cluster has two: `CONTENDER`, `STORE`, or "" for any.
        means: If the word means one specific host, returns that host. The target never falls back from a protected one.
        is_any_one: Whether it means any one host of a role, so that `preferring` can narrow the choice.
        is_whole_role: Whether it means the same servers with any leader.
        service_hosts: If the word selects supporting services instead of servers, returns them.
        is_clients: Whether those services are the clients under test.
        needs_contenders: If the word is a mistake in a run without contenders, the message that follows the word.
    """

    choose: Chooser
    role: str = ""
    means: Callable[[ClusterView], str | None] | None = None
    is_any_one: bool = False
    is_whole_role: bool = False
    service_hosts: Callable[[ClusterView], Sequence[str]] | None = None
    is_clients: bool = False
    needs_contenders: str = ""


class TargetWords:
    """The part of a plug-in's `nemesis.scenario.ScenarioSet` that adds target words."""

    targets: Mapping[str, TargetWord] = {}
    """The meaning of each word that the plug-in declares."""
    targets_after = ""
    """The word after which lists show them. Default: at the end."""


class Targets(NamedTuple):
    """The hosts that a target resolved to, and a description of how, which mentions any fallback."""

    hosts: tuple[str, ...]
    reason: str


def rng_of(seed: int, fault_id: str) -> random.Random:
    """Returns the generator for a fault's random choices. A string seed works alike in every process and version."""
    return random.Random(f"{seed}/{fault_id}")


def pick(target: str, view: ClusterView, rng: random.Random) -> Targets:
    """Resolves a target to hosts. There are none if `target` is "" or no server is left. Raises ValueError."""
    if not target:
        return Targets((), "")
    if target not in TARGETS:
        return _pick_list(target, view, rng)
    target = view.alias(target)
    word = TARGETS[target]
    if word.means and (server_meant := word.means(view)) in view.protected:
        return Targets((), f"{target} ({server_meant}, which is protected by `never`)")
    candidates = [server for server in hosts_of(target, view) if server not in view.broken | view.protected]
    if not candidates and word.service_hosts:
        return Targets((), f"{target} (no such service, or it has a permanent fault or is protected by `never`)")
    if not candidates:
        return Targets((), f"{target} (every server has a permanent fault or is protected by `never`)")
    hosts, fallback = view.chooser(target)(view, candidates, rng)
    order = {server: index for index, server in enumerate((*view.servers, *candidates))}
    return Targets(tuple(sorted(hosts, key=order.__getitem__)), f"{target} ({fallback})" if fallback else target)


def syntax_problem(targets: str) -> str | None:
    """Returns why a target or target list is invalid in any schedule, or None if its syntax is valid."""
    if targets in TARGETS:
        return None
    for name in target_lists.names(targets):
        if not (name in TARGETS or target_lists.host_of(name) or target_lists.reference_of(name)):
            return (
                f"unknown target {name!r}; use one of {', '.join(TARGETS)}, "
                "a host (n2, host:NAME), or the targets of an earlier fault (@f1)"
            )
        if name == REPORTER:
            return f"{REPORTER} cannot be combined with other targets"
    narrowed = [term.name for term in target_lists.parse(targets) if term.preferred]
    if not all(name in TARGETS and TARGETS[name].is_any_one for name in narrowed):
        suitable = [name for name, word in TARGETS.items() if word.is_any_one]
        return f"`preferring` only works with these targets: {', '.join(suitable)}"
    return None


def _pick_list(targets: str, view: ClusterView, rng: random.Random) -> Targets:
    """Resolves a target list, term by term, picking no server twice. Raises ValueError if the list is invalid."""
    if why := syntax_problem(targets):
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
    """Returns the servers after a term's `preferring` that have the term's role and are not excluded or broken."""
    unfit = excluded | view.broken
    if role_of(term.name) == CONTENDER:
        unfit |= {str(view.tested_leader)}
    role = {"voter": view.voters, "observer": view.observers}.get(term.name, hosts_of(term.name, view))
    return set(_pick_name(term.preferred, view, set(), rng).hosts).intersection(role) - unfit


def _pick_name(name: str, view: ClusterView, excluded: set[str], rng: random.Random) -> Targets:
    """Resolves one role, host name or reference to hosts, leaving out the `excluded` hosts."""
    if name not in TARGETS:
        hosts = tuple(host for host in _named(name, view) if host not in excluded and host not in view.protected)
        return Targets(hosts, name if hosts else f"{name} (no such server, or it is excluded or protected)")
    means = TARGETS[view.alias(name)].means
    is_meant = means and target_lists.one_each([target_lists.Term(name)]) and means(view) in excluded
    if is_meant or excluded.issuperset(hosts_of(name, view)):
        return Targets((), f"{name} (no server is left)")
    return pick(name, msgspec.structs.replace(view, broken=view.broken | excluded), rng)


def _named(name: str, view: ClusterView) -> tuple[str, ...]:
    """Returns the hosts that a host name or a reference such as "@f1" selects."""
    reference = target_lists.reference_of(name)
    if reference is None:
        return tuple(server for server in view.hosts if server == target_lists.host_of(name))
    hosts = view.aimed.get(reference.fault, ())
    return hosts[reference.position - 1 : reference.position] if reference.position else hosts


def role_of(target: str) -> str:
    """Returns the group that a target selects with contenders or coordinators: `CONTENDER`, `STORE`, or "" for any."""
    if target in TARGETS:
        return TARGETS[target].role
    return STORE if target.startswith("majority") else ""


def selects_clients(target: str) -> bool:
    """Returns True if the target has only words for the cluster's clients (`ClusterView.clients`)."""
    names = [term.name for term in target_lists.parse(target)]
    return bool(names) and all(name in TARGETS and TARGETS[name].is_clients for name in names)


def hosts_of(target: str, view: ClusterView) -> list[str]:
    """Returns all hosts that a target could select, whichever server is leader."""
    if target and target not in TARGETS:
        hosts = {host for term in target_lists.parse(target) for host in _possible(term.name, view)}
        return [server for server in view.hosts if server in hosts]
    if target in NO_MEMBERS:
        return list(view.spares if target == SPARE else view.removed)
    if target and (service_hosts := TARGETS[target].service_hosts):
        return [host for host in service_hosts(view) if host in view.services]
    if view.coordinators and target in (ONE_COORDINATOR, ALL_COORDINATORS):
        return [host for host in view.hosts if host in view.coordinators]
    if view.voting_coordinators and role_of(target) == STORE:
        members = view.servers if target in _WITH_MEMBERS else ()
        return [host for host in view.hosts if host in members or host in view.coordinators]
    role = role_of(target) if view.contenders else ""
    return [server for server in view.servers if not role or (server in view.contenders) == (role == CONTENDER)]


def _possible(name: str, view: ClusterView) -> Sequence[str]:
    """Returns all hosts that one role, host name or reference could select."""
    if reference := target_lists.reference_of(name):
        return view.aimed.get(reference.fault, ())
    return hosts_of(name, view) if name in TARGETS else _named(name, view)


# ---- the targets: (view, candidates, rng) -> (hosts, why it fell back, if it did) ----


def leader(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """The current leader. If there is none, the newly elected server, or else a random running server."""
    if view.leader in candidates:
        return [str(view.leader)], ""
    if view.elected in candidates:
        return [str(view.elected)], "no established leader: picked the newly elected server"
    return pick_one(view, candidates, rng), "no leader: picked a random server"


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
    return pick_one(view, candidates, rng), "no previous leader: picked a random server"


def follower(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """One random server other than the leader."""
    others = [server for server in candidates if server != view.leader]
    if not others:
        return pick_one(view, candidates, rng), "only the leader is left"
    return pick_one(view, others, rng), ""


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
    replicas = [server for server in others if view.voting_coordinators and server not in view.coordinators]
    return _pick_voters(view, others, rng, view.majority, replicas)[0], first[1]


def minority(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """As many voters as can fail without losing the quorum, picked at random."""
    return _pick_voters(view, candidates, rng, len(view.voters) - view.majority, ())


def random_one(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """One random server."""
    return pick_one(view, candidates, rng), ""


def oldest(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """The server that was least recently started or stopped. Repeated faults select each server in turn."""
    return next(([server] for server in view.by_age if server in candidates), pick_one(view, candidates, rng)), ""


def voter(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """One random voter."""
    voters = [server for server in candidates if server not in view.observers]
    return pick_one(view, voters or candidates, rng), "" if voters else "no voter is left"


def observer(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """One random observer (a non-voting member)."""
    observers = [server for server in candidates if server in view.observers]
    return pick_one(view, observers or candidates, rng), "" if observers else "no observer is left"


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


def store(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """Every server of the lock service or DCS."""
    return list(candidates), ""


def one_coordinator(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """One random Sentinel (an alias for `voter`)."""
    return voter(view, candidates, rng)


def all_coordinators(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """Every Sentinel (an alias for `store`)."""
    return store(view, candidates, rng)


def store_leader(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """The leader of the lock service or DCS, or its only server."""
    return leader(msgspec.structs.replace(view, leader=view.store_leader), candidates, rng)


CORE_TARGETS = {
    "leader": TargetWord(leader, CONTENDER, lambda view: view.leader),
    "elected": TargetWord(elected, CONTENDER, lambda view: view.elected),
    "previous-leader": TargetWord(previous_leader, CONTENDER),
    "follower": TargetWord(follower, CONTENDER, is_any_one=True),
    "followers": TargetWord(followers, CONTENDER),
    "majority": TargetWord(majority, STORE),
    "majority-with-leader": TargetWord(majority_with_leader, STORE, lambda view: view.leader),
    "majority-without-leader": TargetWord(majority_without_leader, STORE),
    "minority": TargetWord(minority, STORE),
    "random": TargetWord(random_one, is_any_one=True),
    "oldest": TargetWord(oldest),
    "all": TargetWord(all_servers, is_whole_role=True),
    "voter": TargetWord(voter, STORE, is_any_one=True),
    "observer": TargetWord(observer, is_any_one=True),
    REPORTER: TargetWord(reporter, means=lambda view: view.reporter),
    STORE: TargetWord(store, STORE, is_whole_role=True),
    STORE_LEADER: TargetWord(store_leader, STORE, lambda view: view.store_leader),
    ONE_COORDINATOR: TargetWord(one_coordinator, STORE, is_any_one=True),
    ALL_COORDINATORS: TargetWord(all_coordinators, STORE),
    SPARE: TargetWord(spare),
    REMOVED: TargetWord(removed),
}
_PLUGIN_WORDS: ExtensionPoint[ScenarioNames[TargetWords]] = ExtensionPoint("scenarios")


def _targets_of(plugins: Collection[str]) -> Mapping[str, TargetWord]:
    words = CORE_TARGETS
    for names in _PLUGIN_WORDS.of(plugins):
        added = names.load()
        words = inserted(words, added.targets, added.targets_after)
    return words


TARGETS = NameTable(CORE_TARGETS, target_owners, _targets_of)
"""Every target word of the core and of the installed plug-ins."""


def _members(view: ClusterView, candidates: Sequence[str]) -> Sequence[str]:
    """Returns the hosts in `candidates` that are cluster members, or all of them if none is."""
    return [host for host in candidates if host in view.servers] or candidates


def pick_one(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> list[str]:
    """Picks one random host, preferring running voters, because a fault on a server that is down changes nothing."""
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
    """Picks `count` voters, starting with `first`, and returns them with a note if too few are left.

    With coordinators, the hosts in `first` that are not coordinators are included in addition to `count`.
    """
    voters = [server for server in candidates if server in view.voters and server not in first]
    if view.voting_coordinators:
        count += len([host for host in first if host not in view.coordinators])
    rng.shuffle(voters)
    hosts = [*first, *voters][:count]
    return hosts, "" if len(hosts) == count else f"only {len(hosts)} of {count} are left"
