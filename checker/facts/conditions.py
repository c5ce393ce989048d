"""Who has to have a leader, and who has one (docs/checking.md, "The healthy majority").

The model.  The facts of one instant give its `Conditions`.  A *healthy majority* is a quorum of healthy voters whose
links all work both ways.  It is in one of two situations:

    n1 -- n2    x    n3      *apart*: every other voter is offline or cut off.  All members must follow one of them
    n1 -- n2 ~~~~~~~ n3      *gray*: another voter can still interfere.  Any leader with a quorum will do

The rules:

1.  The conditions are *certain* where the facts that surely hold give the same ones as the facts that may hold.
2.  A crash, or a change of members by itself, explains no outage.  So `Conditions.expected` leaves those out.  And
    the same faults and voters explain each brief change only once, so a server that comes and goes hides nothing.
3.  While members change, a healthy majority must be a quorum of every possible configuration, without the servers that
    are still joining.  A leader needs a quorum of only one.  A removed server *lingers* while it can reach a member.

A primary and its replicas do not vote, so `PrimaryConditions` has other rules for who is in their healthy majority.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from functools import cached_property, lru_cache, partial
from typing import Final, NamedTuple

from onethrone.checker.facts import replicas
from onethrone.checker.facts.fact import EFFECTS, IMPAIRING, ON_LINKS, Fact, View
from onethrone.checker.facts.intervals import Intervals, Timeline
from onethrone.checker.facts.servers import is_following
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.quorums import Quorum
from onethrone.checker.replication import Replication

Hosts = frozenset[str]
NOBODY: Final[Hosts] = frozenset()

MEMBERSHIP: Final = ("voter", "undecided", "joining", "removed")
KINDS: Final = (*IMPAIRING, *ON_LINKS, *MEMBERSHIP, "stopped", "crashed", "recovering", "stalled")
"""The facts that the conditions depend on."""
UNSIZED: Final = ("degraded", "clock", "disk")
"""The effects of which a history from before version 0.4 does not say whether they were small."""
SEARCH_MAX: Final = 5000
"""Maximum number of sets of voters that one search for majorities inspects.  Twelve voters have fewer."""


class Rules(NamedTuple):
    """What the conditions need to know about a run."""

    groups: tuple[Hosts, ...]
    weights: tuple[tuple[str, int], ...]
    """Those of a hierarchical quorum."""
    reports_followers: bool
    has_complete_reports: bool
    has_sizes: bool
    replication: Replication | None = None
    coordinators: Hosts = NOBODY
    coordinators_needed: int = 0


class Majority(NamedTuple):
    """The healthy majorities of an instant.  The clock of a bound starts again when any field changes."""

    hosts: Hosts
    """The voters that belong to one."""
    gray: frozenset[Fact]
    """Who is impaired or offline, and which links are bad; empty if the majority is apart."""
    lingering: Hosts
    undecided: Hosts
    primary: str = ""
    coordinators: Hosts = NOBODY
    """Those that are healthy and connected, if they are enough."""
    is_read_only: bool = False
    """Whether the primary may lack the replicas that it needs to acknowledge a write."""
    is_ruled_out: bool = False
    """Whether the primary is offline, and the settings allow no failover."""

    @property
    def is_gray(self) -> bool:
        """Whether an outage is a matter of `gray-failures`."""
        return bool(self.gray or self.lingering)


class Party(NamedTuple):
    """A leader, and the `hosts` that follow it by their reports, itself included."""

    leader: str
    hosts: Hosts


class Conditions:
    """What these `facts` of one instant mean for a group.

    Attributes:
        voters: The hosts that may vote.
        settled: Those that surely do, and are not joining.
        quorum: What counts as a quorum of them.
        healthy: The voters that nothing impairs.
        stopped: The hosts whose servers are down or paused.
        offline: Those, and the ones that boot.
    """

    def __init__(self, rules: Rules, facts: frozenset[Fact]) -> None:
        self.rules, self.facts = rules, facts
        self._by_kind: dict[str, list[Fact]] = defaultdict(list)
        for fact in facts:
            self._by_kind[fact.kind].append(fact)
        self.voters = self.hosts("voter", "undecided")
        self.settled = self.voters - self.hosts("undecided", "joining")
        self.quorum = Quorum(self.voters, rules.groups, dict(rules.weights), self.hosts("undecided"))
        self.healthy = self.voters - self.hosts(*IMPAIRING)
        self.stopped = self.hosts("down", "paused", "stopped")
        self.offline = self.stopped | self.hosts("absent")
        self._drops = {(fact.host, fact.peer) for fact in self._by_kind["drops"]}

    def hosts(self, *kinds: str) -> Hosts:
        """Returns the hosts for which a fact of one of these kinds holds."""
        return frozenset([fact.host for kind in kinds for fact in self._by_kind.get(kind, ())])

    def without(self, facts: Iterable[Fact]) -> Conditions:
        """Returns the conditions that there would be without some of the facts."""
        return _conditions(self.rules, self.facts.difference(facts))

    @cached_property
    def causes(self) -> frozenset[Fact]:
        """The effects of faults, and the decided voters."""
        return frozenset(fact for fact in self.facts if fact.kind in (*EFFECTS, "voter"))

    @cached_property
    def majority(self) -> Majority | None:
        """The healthy majorities; None if there is none."""
        recovering = self.hosts("recovering")
        links = [fact for kind in ON_LINKS for fact in self._by_kind[kind] if {fact.host, fact.peer} <= self.voters]
        joining = self.hosts("joining")
        hosts = _connected(self.healthy - recovering, links, lambda some: self.quorum.is_quorum(some - joining))
        if not hosts:
            return None
        near, gray = self.within_reach(hosts), set()
        if near - hosts - (recovering & self.healthy) or any({fact.host, fact.peer} <= near for fact in links):
            gray = {fact for fact in links if fact.kind == "drops" or {fact.host, fact.peer} <= self.healthy}
            gray |= {Fact("offline" if host in self.offline else "gray", host) for host in self.voters - self.healthy}
        lingering = {host for host in self.hosts("removed") - self.offline if self._can_disturb(host, hosts)}
        undecided = self.hosts("undecided") & (self.voters if gray else hosts)
        return Majority(hosts, frozenset(gray), frozenset(lingering), undecided)

    def _can_disturb(self, host: str, others: Hosts) -> bool:
        return any(not {(host, other), (other, host)} <= self._drops for other in others - {host})

    def within_reach(self, hosts: Hosts) -> Hosts:
        """Returns these hosts, and the voters that are neither offline nor wholly cut off from them."""
        return self._spread(hosts, self.voters)

    def _spread(self, hosts: Hosts, among: Hosts) -> Hosts:
        while more := {host for host in among - self.offline - hosts if self._can_disturb(host, hosts)}:
            hosts |= more
        return hosts

    @cached_property
    def expected(self) -> Majority | None:
        """The healthy majorities among the decided voters, if only faults had happened.  None if faults leave none."""
        majority, decided = self._explained().majority, self.hosts("voter")
        if majority is None:
            has_faults = self.hosts(*EFFECTS, "stopping") or (self.stopped & decided) - self.hosts("crashed")
            is_only_change = self.settled != self.voters and not has_faults
            return Majority(decided, frozenset(), NOBODY, NOBODY) if is_only_change else None
        gray = frozenset(fact for fact in majority.gray if {fact.host, fact.peer or fact.host} <= decided)
        return Majority(majority.hosts & decided, gray, majority.lingering - decided, NOBODY)

    def _explained(self) -> Conditions:
        crashed = self.hosts("crashed") & self.settled - self.hosts("recovering")
        unexplained = [Fact(kind, host) for host in crashed for kind in ("absent", "stopped")]
        if not self.rules.has_sizes:
            unexplained += [fact for kind in UNSIZED for fact in self._by_kind[kind]]
        return self.without(unexplained)

    def has_quorum(self, leader: str, followers: Hosts) -> bool:
        """Whether a leader may form a quorum with those of these hosts that it can talk with."""
        may_work_unreported = not (self.rules.reports_followers and self.rules.has_complete_reports)
        running = followers - (self.stopped if may_work_unreported else self.offline)
        return self.quorum.may_be_quorum([leader, *self._talking_with(leader, running)])

    def _talking_with(self, host: str, others: Hosts) -> Hosts:
        return frozenset([one for one in others if (one, host) not in self._drops and (host, one) not in self._drops])

    def leaders(self, parties: Iterable[Party]) -> Hosts:
        """Returns the servers that lead a quorum.  In a system that reports no followers, every voter counts as one."""
        return frozenset(
            leader
            for leader, hosts in parties
            if leader not in self.stopped
            if self.has_quorum(leader, hosts if self.rules.reports_followers else self.voters)
        )

    def has_converged(self, parties: Iterable[Party]) -> bool:
        """Whether the group has the leader that it must have.  A stalled or undecided member need not follow."""
        majority = self.majority
        for leader, hosts in parties:
            if majority is None or majority.gray:
                if leader not in self.stopped and self.has_quorum(leader, hosts):
                    return True
            elif leader in majority.hosts:
                missing = majority.hosts - majority.undecided - hosts
                if not missing or (missing <= self.hosts("stalled") and self.has_quorum(leader, hosts)):
                    return True
        return False


class PrimaryConditions(Conditions):
    """The conditions of a primary and its replicas, whose failover others decide (docs/checking.md, "Primaries").

    Enough healthy, connected deciders *back* a member if they all have good links to it.  If the run has no deciders,
    every member is backed.  The healthy majority is the first of these that applies:

    1.  The backed replicas, if a failover is due: the primary is offline, or is cut off from the deciders and may not
        stay, and one of those replicas is eligible and had caught up (`checker.facts.replicas`).  In synchronous mode
        that must hold for each one that may be the standby.
    2.  A healthy primary, with the replicas that it reaches.  It must be backed; or still lead, and need no lock.
    3.  None.

    Settings that rule out every failover do not count in rule 1, so they are no excuse.  The majority is gray beside a
    decider that half works, or a bad link of a server that is to lead.  A replica that is cut off disturbs nobody.
    """

    def __init__(self, rules: Rules, facts: frozenset[Fact]) -> None:
        super().__init__(rules, facts)
        assert rules.replication is not None
        self.settings = rules.replication
        self.primary = min(self.hosts("primary"), default="")
        self._replicas = self.voters - {self.primary}
        self._fit = self.healthy - self.hosts("recovering", "diverged")
        self._links = [fact for kind in ON_LINKS for fact in self._by_kind[kind]]
        self._may_hold_lock = self.settings.holds_lock and self.primary in self.offline - self.stopped  # it boots again
        self._needed = min(rules.coordinators_needed, len(rules.coordinators))
        if self.lacks_coordinators:
            self._needed = min(len(rules.coordinators) // 2 + 1, len(rules.coordinators - {self.primary}))

    @property
    def lacks_coordinators(self) -> bool:
        """Whether the primary is offline, and all the deciders on other hosts would be too few to replace it."""
        others = self.rules.coordinators - {self.primary}
        return (
            self.primary in self.offline
            and bool(self.rules.coordinators)
            and len(others) < self.rules.coordinators_needed
        )

    @property
    def lacks_candidates(self) -> bool:
        """Whether the primary is offline, and the settings never promote any of its replicas."""
        return self.primary in self.offline and self._replicas.issubset(self.settings.ineligible)

    @cached_property
    def majority(self) -> Majority | None:
        """The healthy majority; None if there is none."""
        primary, backed = self.primary, frozenset(filter(self._is_backed, self._fit))
        if not primary:
            return self._majority(backed, backed) if backed == self.voters else None
        if self._is_failover_due(backed):
            running = self._replicas - self.offline
            near = [host for host in running if not self._needed or self._can_disturb(host, self._deciding)]
            return self._majority(backed - {primary}, frozenset(near) | backed - {primary})
        reached = self._linked_with(primary, self._fit)
        needs_no_lock = not self.settings.holds_lock or (self.settings.failsafe and reached == self.voters)
        leads = primary in self._fit & self.hosts("leads")
        may_resume = self.hosts("standby") <= backed  # one that is gone may have taken over, and never reported it
        if (primary in backed and (leads or may_resume)) or (leads and needs_no_lock):
            told = {host for host in backed if self._linked_with(host, self._deciding) == self._deciding}
            return self._majority(reached & {primary, *told, *self.hosts("caught-up")}, frozenset([primary]))
        return None

    def _is_failover_due(self, backed: Hosts) -> bool:
        if self.lacks_candidates or self.lacks_coordinators:  # no state of a replica would help
            return bool(backed) and not self._may_hold_lock
        eligible = self._replicas.difference(self.settings.ineligible)
        successors = backed & eligible & self.hosts("caught-up")
        is_lost = self.primary in self.offline or self._is_isolated(self.primary)
        return (
            is_lost and not self._may_hold_lock and bool(successors) and self.hosts("standby") & eligible <= successors
        )

    def _majority(self, hosts: Hosts, contenders: Hosts) -> Majority:
        near = self._spread(self._deciding, self.rules.coordinators) | contenders
        gray = {fact for fact in self._links if {fact.host, fact.peer} <= near}
        gray |= {Fact("gray", host) for host in near & self.hosts(*IMPAIRING, "recovering")}
        required = self.settings.replicas_required
        may_hang = self.primary in hosts and bool(self.hosts("standby") - hosts - self.hosts("down", "stopped"))
        no_standbys = self._replicas.intersection(
            self.settings.ineligible if required and self.settings.synchronous else ()
        )
        is_read_only = len(hosts - no_standbys) <= required or bool(required and gray) or may_hang
        is_ruled_out = self.lacks_candidates or self.lacks_coordinators
        return Majority(
            hosts, frozenset(gray), NOBODY, NOBODY, self.primary, self._deciding, is_read_only, is_ruled_out
        )

    @cached_property
    def _deciding(self) -> Hosts:
        return self._agreeing(self.rules.coordinators, self._needed)

    def _agreeing(self, coordinators: Hosts, needed: int) -> Hosts:
        """The union of the sets of so many healthy deciders without a bad link."""
        healthy = coordinators - self.hosts(*IMPAIRING)
        return _connected(healthy, self._links, lambda some: len(some) >= max(1, needed))

    def _linked_with(self, host: str, others: Hosts) -> Hosts:
        ends = [{link.host, link.peer} for link in self._links]
        return frozenset([other for other in others if {host, other} not in ends])

    def _is_backed(self, host: str) -> bool:
        return not self._needed or bool(self._agreeing(self._linked_with(host, self.rules.coordinators), self._needed))

    def _is_isolated(self, host: str) -> bool:
        """Whether the deciders have to give this server up."""
        if self.settings.holds_lock:
            return not (self.has_quorum(host, NOBODY) if host in self.hosts("leads") else self._reaches_store(host))
        apart = self.rules.coordinators - self._talking_with(host, self.rules.coordinators)
        return bool(self._agreeing(apart, self.rules.coordinators_needed))

    def _reaches_store(self, host: str) -> bool:
        """Any server of the store passes a request on."""
        store = self.rules.coordinators
        return not store or 2 * len(self._spread(self._talking_with(host, store - self.stopped), store)) > len(store)

    def within_reach(self, hosts: Hosts) -> Hosts:
        """Returns these hosts, and the members and deciders that are neither offline nor wholly cut off from them."""
        return self._spread(hosts, self.voters | self.rules.coordinators)

    @cached_property
    def expected(self) -> Majority | None:
        """The healthy majority, if only faults had happened.  None if faults leave none."""
        return self._explained().majority

    def has_quorum(self, leader: str, followers: Hosts) -> bool:
        """Whether a primary may stay.  Failsafe mode forgets the replicas that no longer register with the store."""
        if not self.settings.holds_lock or self._reaches_store(leader):
            return True
        registered = frozenset(filter(self._reaches_store, self.voters - self.offline))
        return self.settings.failsafe and self._talking_with(leader, registered) == registered

    def leaders(self, parties: Iterable[Party]) -> Hosts:
        """Returns the servers that lead, except those that the deciders have to replace."""
        staying = self.majority.hosts if self.majority else NOBODY
        return frozenset(host for host in super().leaders(parties) if host in staying or not self._is_isolated(host))

    def has_converged(self, parties: Iterable[Party]) -> bool:
        """Whether the group has the primary that it must have."""
        return super().has_converged(party for party in parties if self.leaders([party]))


def _connected(healthy: Hosts, bad_links: list[Fact], is_quorum: Callable[[Hosts], bool]) -> Hosts:
    """The union of the quorums without a bad link.  They lack a host that has one, or all its peers."""
    peers = defaultdict(set)
    for link in bad_links:
        peers[link.host].add(link.peer)
        peers[link.peer].add(link.host)
    connected, untried = NOBODY, [healthy]
    for _ in range(SEARCH_MAX):
        if not untried:
            break
        hosts = untried.pop()
        if not hosts <= connected and is_quorum(hosts):
            count, worst = max((len(peers[host] & hosts), host) for host in hosts)
            if count:
                untried += [hosts - peers[worst], hosts - {worst}]
            else:
                connected |= hosts
    return connected


@lru_cache(maxsize=4096)
def _conditions(rules: Rules, facts: frozenset[Fact]) -> Conditions:
    """The same few conditions recur, in a run and from run to run."""
    return (PrimaryConditions if rules.replication else Conditions)(rules, facts)


@derived
def conditions(table: Table, view: View) -> Timeline[Conditions]:
    """Returns the conditions at each instant, by one view of the facts."""
    run, quorum = table.run, table.run.quorums()
    rules = Rules(
        groups=tuple(frozenset(map(run.host, group)) for group in quorum.groups),
        weights=tuple((run.host(sid), weight) for sid, weight in quorum.weights.items()),
        reports_followers="convergence" not in run.unchecked,
        has_complete_reports=run.complete_reports is not False,
        has_sizes=run.known_limits is not None,
        replication=run.replication,
        coordinators=frozenset(run.coordinators),
        coordinators_needed=run.coordinators_needed,
    )
    kinds = (*KINDS, *replicas.KINDS, "leads") if run.replication else KINDS
    return table.timeline(kinds, view, partial(_conditions, rules))


@derived
def certain_majority(table: Table) -> Timeline[Majority | None]:
    """Returns the healthy majorities, at the times when no doubt could change them."""
    return conditions(table, "sure").combine(conditions(table, "may"), _certain)


def _certain(sure: Conditions, may: Conditions) -> Majority | None:
    """Nobody knows what a voter still does after our SIGTERM."""
    return sure.majority if sure.majority == may.majority and not may.hosts("stopping") & may.voters else None


@derived
def expected_majority(table: Table, view: View) -> Timeline[Majority | None]:
    """Returns `Conditions.expected` at each instant, without the changes that rule 2 does not explain."""
    changes: list[tuple[int, Majority | None]] = []
    majorities = conditions(table, view).map(lambda now: now.expected)
    killing = table.when("unanswered").sure & table.when("down").may  # one step may kill a server several times
    for start, end, _ in conditions(table, view).map(lambda now: now.causes):
        seen: set[tuple[Majority | None, Majority | None]] = set()
        current = None
        for since, until, majority in majorities.within(start, end):
            is_new = current is None or (current, majority) not in seen or killing.touches(since, since)
            if is_new or until - since > table.run.convergence_ns:
                seen.add((current, majority))
                changes.append((since, current := majority))
    return Timeline(changes)


@derived
def parties(table: Table, view: View) -> Timeline[frozenset[Party]]:
    """Returns who leads whom at each instant, by the servers' reports."""
    return table.timeline(("leads", "follows"), view, _cascades if table.run.replication else _parties)


def _cascades(roles: frozenset[Fact]) -> frozenset[Party]:
    """A replica may stream from another replica."""
    found = set()
    for leader, direct in _parties(roles):
        hosts = direct
        while more := {role.host for role in roles if role.peer in hosts - {leader}} - hosts:
            hosts |= more
        found.add(Party(leader, hosts))
    return frozenset(found)


@lru_cache(maxsize=4096)
def _parties(roles: frozenset[Fact]) -> frozenset[Party]:
    return frozenset(
        Party(leads.host, frozenset([role.host for role in roles if is_following(role, leads)]))
        for leads in roles
        if leads.kind == "leads"
    )


@derived
def converged(table: Table, faults: View, roles: View) -> Intervals:
    """Returns when the group had converged, by one view of its conditions and one of its servers' roles."""
    return conditions(table, faults).combine(parties(table, roles), lambda now, led: now.has_converged(led)).where()


@derived
def leaders(table: Table) -> Timeline[Hosts]:
    """Returns the servers that lead a quorum at each instant, as recorded."""
    return conditions(table, "recorded").combine(parties(table, "recorded"), lambda now, led: now.leaders(led))
