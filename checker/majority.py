"""Finds the healthy majority, which must have a leader (docs/judging.md, "The healthy majority").

A quorum of healthy voters whose links all work both ways is in one of two situations:

    n1 -- n2    x    n3      *apart*: every other voter is down or cut off, so `convergence` applies
    n1 -- n2 ~~~~~~~ n3      *gray*: another voter can still interfere, so `gray-failures` applies

While members change (`checker.member_record`), it has to be a quorum of every possible configuration, without the
servers that are still joining.  A removed server *lingers* beside it for as long as it can reach a member.

The answer depends on who is healthy, who is offline, and which links are cut.  The same few combinations recur, so each
is computed once.  Sets of hosts and of effects are bit sets, as in `checker.fault_effects`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from onethrone.checker.fault_effects import SLOWING
from onethrone.checker.fault_state import FaultState
from onethrone.checker.quorums import Quorum
from onethrone.checker.schema import RunOp

MEMO_MAX = 1000
"""Maximum number of entries in each memo table."""

SEARCH_MAX = 5000
"""Maximum number of sets of voters that one search for majorities inspects.  Twelve voters have fewer."""


class Roles(NamedTuple):
    """Who may have which role at one instant (docs/judging.md, "Who is a member")."""

    voters: int
    """The hosts that may be voters."""
    sure: int
    """Those that surely are."""
    outsiders: int
    """The hosts that may be no members."""
    removed: int = 0
    joining: int = 0

    @classmethod
    def of(cls, run: RunOp) -> Roles:
        """Returns the roles at the start of a run."""
        down = run.effects.down
        voters = sum(down[host] for host in run.voters)
        return cls(voters, voters, sum(down[host] for host, server in run.ensemble.items() if server.role == "spare"))


class Conditions(NamedTuple):
    """Who is healthy, as far as it matters to the clock of a bound.  That starts again when they change."""

    connected: int = 0
    """The voters that belong to some healthy, fully connected majority.  The next four are 0 if that is apart."""
    healthy: int = 0
    offline: int = 0
    links: int = 0
    """The links between voters that are cut, and those between healthy voters that are gray."""
    voters: int = 0
    undecided: int = 0
    """The voters that are not sure ones; only those of the majority, if that is apart."""
    lingering: int = 0
    """The removed servers that can still reach a majority."""


NO_MAJORITY = Conditions()


class GroupHealth:
    """What the faults mean for one group: who is healthy, who is offline, and which majority must have a leader.

    Get one from `VoterSet.health`, which describes the arguments.
    """

    def __init__(
        self,
        voter_set: VoterSet,
        fault_state: FaultState,
        with_state: int,
        crashed: int,
        unseen: int,
        maybe_restarted: int,
        recovering: int,
    ) -> None:
        effects = voter_set.effects
        possible, sure, verified = fault_state.possible, fault_state.sure, fault_state.verified
        self.healthy = healthy = with_state & ~fault_state.unhealthy
        """The servers that run in a known state, and that no fault may impair."""
        self.maybe_restarted = maybe_restarted
        """The servers that have no known state, but whose last state may be from after their restart."""
        self.booting = effects.downs & ~(with_state | fault_state.stopped | unseen | maybe_restarted)
        """The servers that run, and have not reported a state since they started."""
        idle, unseen = unseen & voter_set.spares, unseen & ~voter_set.spares
        self.crashed = (crashed | fault_state.crashed) & voter_set.settled & ~(with_state | verified | recovering)
        """The voters that stopped with no verified fault, and have not reported a state since."""
        self.offline = fault_state.offline & ~maybe_restarted | effects.paused(sure) | self.booting | idle
        """The servers that are down, booting, or surely paused, and the spares that have never run."""
        self.members = voter_set.without(voter_set.majority(possible, sure, self.offline, healthy), recovering)
        """The healthy majority as a bit set; 0 if there is none."""
        self.majority = voter_set.quorum(self.members)
        """The healthy majority by name; None if there is none."""
        self.conditions = voter_set.apart(self.members, sure, self.offline)
        """Who is healthy; `NO_MAJORITY` without a healthy majority, or if a fault that would matter is in doubt."""
        if not self.members and not (unseen | maybe_restarted) & voter_set.voters:
            conditions = voter_set.gray(possible, sure, self.offline, healthy & ~recovering)
            if verified == possible or conditions == voter_set.conditions(
                verified, self.offline, with_state & ~effects.unhealthy(verified), recovering
            ):
                self.conditions = conditions
        self.connected = self.conditions.connected
        """The voters that belong to some healthy, fully connected majority, apart or not."""
        self.gray_majority = None if self.members else voter_set.quorum(self.connected)
        """Those voters by name, if something gray is beside them; otherwise None."""
        self.gray_effects = possible & voter_set.effects_within_reach(sure, self) if self.gray_majority else 0
        """The effects that leave something gray beside them."""
        self.verified = self.conditions
        """The conditions that there would be if only verified faults had happened: no others, and no crashes."""
        explaining = verified & ~voter_set.unsized
        if explaining != possible or self.crashed or unseen or maybe_restarted:
            up = with_state | self.crashed | maybe_restarted
            offline = effects.downs & ~up | effects.paused(verified)
            self.verified = voter_set.conditions(explaining, offline, up & ~effects.unhealthy(explaining), recovering)
        has_cause = bool(verified or possible & fault_state.stopped) or voter_set.settled == voter_set.voters
        self.faulted = not self.verified.connected and has_cause
        """Whether verified faults and booting servers explain why there is no healthy majority.  A change of members
        explains nothing by itself."""
        self.quorate: dict[tuple[str, int], bool] = {}
        """The memo table of `ClusterState.may_have_quorum`, by leader and silent voters."""


class VoterSet:
    """Answers questions about quorums under faults, for as long as the voters stay the same.

    Args:
        run: The run, or one of its groups.
        roles: Who votes.  By default, those who do at the start.
    """

    def __init__(self, run: RunOp, roles: Roles | None = None) -> None:
        self.run = run
        self.effects = run.effects
        first = Roles.of(run)
        self.roles = roles = roles or first
        self.spares = first.outsiders
        self.voters = roles.voters
        self.undecided = roles.voters & ~roles.sure
        self.settled = roles.sure & ~roles.joining
        """The sure voters that are not joining."""
        changed = Quorum(self._sids(self.voters), undecided=self._sids(self.undecided))
        self.quorums = run.quorums() if roles == first else changed
        self.unsized = self.effects.all_of("degraded", "clock", "disk") if run.known_limits is None else 0
        """The effects that explain no outage, because the history is too old to say whether they were small."""
        self._quorums: dict[int, frozenset[str] | None] = {}
        self._majorities: dict[tuple[int, int, int, int], int] = {}
        self._grays: dict[tuple[int, int, int], Conditions] = {}
        self._healths: dict[tuple[int, int, int, int, int, int], GroupHealth] = {}

    def _sids(self, hosts: int) -> list[int]:
        return [self.run.sid(host) for host in self.effects.hosts_in(hosts)]

    def health(
        self, fault_state: FaultState, with_state: int, crashed: int, unseen: int, maybe_restarted: int, recovering: int
    ) -> GroupHealth:
        """Returns the group's health.

        Args:
            fault_state: The faults and processes now.
            with_state: The servers that run in a known state.
            crashed: The servers that had crashed before this op.
            unseen: The servers of which nothing is known yet.
            maybe_restarted: The servers without a known state whose last report may be from after their restart.
            recovering: The servers that have not rejoined since a fault changed their data.
        """
        key = (fault_state.key, with_state, crashed, unseen, maybe_restarted, recovering)
        health = self._healths.get(key)
        if health is None:
            if len(self._healths) > MEMO_MAX:
                self._healths.clear()
            health = self._healths[key] = GroupHealth(
                self, fault_state, with_state, crashed, unseen, maybe_restarted, recovering
            )
        return health

    def without(self, members: int, recovering: int) -> int:
        """Returns the `members` that are not `recovering`, or 0 if those are no quorum."""
        if not members & recovering:
            return members
        return 0 if self.quorum(members & ~recovering) is None else members & ~recovering

    def majority(self, possible: int, sure: int, offline: int, healthy: int) -> int:
        """Finds the healthy majority.

        It is a quorum of healthy voters that all reach each other, while every other voter is offline or cut from all
        of them in both directions.  There is at most one such set, since any two quorums intersect.

        Args:
            possible: The effects that may be active.
            sure: The effects that are surely active.
            offline: The servers that are down, booting, or surely paused.
            healthy: The healthy servers.

        Returns:
            Its members, or 0 if there is none.
        """
        links = self.effects.links
        if self.quorum(self.voters & healthy) is None:
            return 0
        if not possible & links:
            return 0 if self.voters & ~(offline | healthy) else self.voters & healthy
        key = (possible & links, sure & links, offline, healthy)
        if key not in self._majorities:
            if len(self._majorities) > MEMO_MAX:
                self._majorities.clear()
            self._majorities[key] = self._find_majority(possible, sure, offline, healthy)
        return self._majorities[key]

    def _find_majority(self, possible: int, sure: int, offline: int, healthy: int) -> int:
        _, cut = self.effects.cut_links(sure)
        for group in _components(self.voters & ~offline, cut):
            if not group & ~healthy and (hosts := self.quorum(group)) is not None:
                cut_from, _ = self.effects.cut_links(possible, degraded=True)
                return 0 if any(cut_from[self.effects.position[host]] & group for host in hosts) else group
        return 0

    def conditions(self, active: int, offline: int, healthy: int, recovering: int) -> Conditions:
        """Returns the conditions under effects that are all certain.  The arguments are those of `majority`."""
        members = self.without(self.majority(active, active, offline, healthy), recovering)
        if members:
            return self.apart(members, active, offline)
        return self.gray(active, active, offline, healthy & ~recovering)

    def apart(self, members: int, sure: int, offline: int) -> Conditions:
        """Returns the conditions of a healthy majority that is apart, under the `sure` effects."""
        if not self.undecided and not self.roles.removed:
            return Conditions(members)
        return self._with_lingering(Conditions(members, undecided=members & self.undecided), sure, offline)

    def _with_lingering(self, conditions: Conditions, sure: int, offline: int) -> Conditions:
        if not (running := self.roles.removed & ~offline):
            return conditions
        effects, (_, cut) = self.effects, self.effects.cut_links(sure)
        lingering = sum(
            effects.down[host]
            for host in effects.hosts_in(running)
            if conditions.connected & ~cut[effects.position[host]] & ~effects.down[host]
        )
        return conditions._replace(lingering=lingering)

    def gray(self, active: int, sure: int, offline: int, healthy: int) -> Conditions:
        """Returns the conditions under the `active` effects, given that no healthy majority is apart."""
        effects, healthy = self.effects, healthy & self.voters
        if self.quorum(healthy) is None:
            return NO_MAJORITY
        key = (active & effects.links, offline & self.voters, healthy)
        if key not in self._grays:
            if len(self._grays) > MEMO_MAX:
                self._grays.clear()
            links = active & (effects.between("drops", self.voters) | effects.between("degraded", healthy))
            connected = self._find_connected(healthy, effects.cut_links(active, degraded=True)[0])
            conditions = Conditions(connected, healthy, key[1], links, self.voters, self.undecided)
            self._grays[key] = conditions if connected else NO_MAJORITY
        return self._with_lingering(self._grays[key], sure, offline)

    def _find_connected(self, healthy: int, cut_from: list[int]) -> int:
        """Returns the union of the quorums within `healthy` in which nobody is cut from anybody.

        A voter with a broken link is either left out, or everybody that it is cut from is.
        """
        connected, untried = 0, [healthy]
        for _ in range(SEARCH_MAX):
            if not untried:
                break
            hosts = untried.pop()
            if hosts & ~connected and self.quorum(hosts) is not None:
                positions = [position for position in range(hosts.bit_length()) if hosts >> position & 1]
                _, worst = max(((cut_from[position] & hosts).bit_count(), position) for position in positions)
                if cut_from[worst] & hosts:
                    untried += [hosts & ~cut_from[worst], hosts & ~(1 << worst)]
                else:
                    connected |= hosts
        return connected

    def may_have_quorum(self, sure: int, silent: int, host: str) -> bool:
        """Whether `host` forms a quorum with the voters that are neither `silent` nor cut from it by `sure` effects."""
        effects = self.effects
        if sure & effects.links:
            cut_from, _ = effects.cut_links(sure)
            silent |= cut_from[effects.position[host]]
        return self.may_be_quorum(self.voters & (~silent | effects.down[host]))

    def effects_within_reach(self, sure: int, health: GroupHealth) -> int:
        """Returns all effects on the voters that are neither offline nor cut off from the healthy majorities."""
        effects, (_, cut) = self.effects, self.effects.cut_links(sure)
        hosts = sum(group for group in _components(self.voters & ~health.offline, cut) if group & health.connected)
        on_hosts = sum(hosts << effects.first[kind] for kind in (*SLOWING, "data"))
        return on_hosts | effects.between("drops", hosts) | effects.between("degraded", hosts)

    def partners(self, conditions: Conditions) -> dict[str, list[str]]:
        """For each voter that is not offline under these gray conditions, the other such voters that it reaches."""
        effects, online = self.effects, self.voters & ~conditions.offline
        cut_from, _ = effects.cut_links(conditions.links)
        return {
            host: effects.hosts_in(online & ~cut_from[effects.position[host]] & ~effects.down[host])
            for host in effects.hosts_in(online)
        }

    def are_quorum(self, hosts: list[str]) -> bool:
        """Whether these hosts, each named once, may be a quorum."""
        return self.may_be_quorum(sum([self.effects.down[host] for host in hosts]))

    def may_be_quorum(self, hosts: int) -> bool:
        """Whether `hosts` are a quorum of some possible configuration."""
        if self.settled == self.voters:
            return self.quorum(hosts) is not None
        return self.quorums.may_be_quorum(self._sids(hosts))

    def quorum(self, hosts: int) -> frozenset[str] | None:
        """Returns the names of `hosts`, or None unless those that are not joining are surely a quorum."""
        if hosts not in self._quorums:
            if len(self._quorums) > MEMO_MAX:
                self._quorums.clear()
            names = frozenset(self.effects.hosts_in(hosts))
            self._quorums[hosts] = names if self.quorums.is_quorum(self._sids(hosts & ~self.roles.joining)) else None
        return self._quorums[hosts]


def _components(hosts: int, cut_from: list[int]) -> Iterator[int]:
    """Yields the connected components of `hosts`.  `cut_from` has, by host position, the hosts that it cannot reach."""
    while hosts:
        group = frontier = hosts & -hosts
        while frontier and group != hosts:
            position = frontier.bit_length() - 1
            neighbors = hosts & ~cut_from[position] & ~group
            frontier = frontier & ~(1 << position) | neighbors
            group |= neighbors
        hosts &= ~group
        yield group
