"""What the voters of a group can achieve under some conditions: which majority has to have a leader, who has a quorum.

The answer depends on who is fit, who is gone, and which links are cut.  Few such situations come up, again and again,
so each is worked out once.  A set of hosts is an `int`, as in `checker.fault_state`.
"""

from __future__ import annotations

from collections.abc import Iterator

from onethrone.checker.fault_state import Conditions
from onethrone.checker.schema import RunOp

REMEMBERED_MAX = 1000
"""Maximum number of entries in each memo table."""


class Situation:
    """What the conditions mean for one group, given whose states are known.  Sets of hosts are `int`s."""

    def __init__(
        self, electorate: Electorate, fault_state: Conditions, known: int, crashed: int, unheard: int, back: int
    ) -> None:
        effects = electorate.effects
        possible, sure, verified = fault_state.possible, fault_state.sure, fault_state.verified
        self.fit = fit = known & ~fault_state.unfit
        self.back = back
        """The servers that have no known state, but whose last state may be from after their restart."""
        self.booting = effects.downs & ~(known | fault_state.stopped | unheard | back)
        """The servers that run, and have not reported a state since they started."""
        self.crashed = (crashed | fault_state.crashed) & electorate.voters & ~(known | verified)
        """The voters that stopped with no verified fault, and have not reported a state since."""
        self.gone = fault_state.gone & ~back | effects.paused(sure) | self.booting
        self.members = electorate.majority(possible, sure, self.gone, fit)
        self.majority = electorate.quorum(self.members)
        """The majority that has to have a leader: `members` by name."""
        self.verified_majority = self.majority
        """The one that there would be if only verified faults had happened: no others, and no crashes."""
        self.faulted = self.majority is None
        """Verified faults, and servers that boot, are why no majority could converge."""
        if verified != possible or self.crashed or unheard or back:
            up = known | self.crashed | back
            gone = effects.downs & ~up | effects.paused(verified)
            members = electorate.majority(verified, verified, gone, up & ~effects.unfit(verified))
            self.verified_majority = electorate.quorum(members)
            self.faulted = not members and not (
                self.crashed and self._crashes_cost_the_quorum(electorate, verified, up)
            )
        certain = possible == sure and fault_state.stopped | known == effects.downs
        self.partly_connected = not self.members and certain and electorate.connected_quorum(possible, fit)
        """No majority has to have a leader, nothing is in doubt, and yet fit voters that reach each other, directly or
        through others of them, hold a quorum."""
        self.quorate: dict[tuple[str, int], bool] = {}
        """The memo table of `Availability.may_have_quorum`, by leader and silent voters."""

    def _crashes_cost_the_quorum(self, electorate: Electorate, verified: int, up: int) -> bool:
        fit = up & ~electorate.effects.unfit(verified)
        connected = electorate.connected_quorum
        return connected(verified, fit) and not connected(verified, fit & ~self.crashed)


class Electorate:
    """The voters of a run, or of one of its groups."""

    def __init__(self, run: RunOp) -> None:
        self.run = run
        self.effects = run.effects
        self.quorums = run.quorums()
        self.voters = sum(self.effects.down[host] for host in run.voters)
        self._quorums: dict[int, frozenset[str] | None] = {}
        self._majorities: dict[tuple[int, int, int, int], int] = {}
        self._situations: dict[tuple[int, int, int, int, int], Situation] = {}

    def situation(self, fault_state: Conditions, known: int, crashed: int, unheard: int, back: int) -> Situation:
        """Takes the servers that are in a known state, that had crashed, that never reported, and that may be back."""
        key = (fault_state.key, known, crashed, unheard, back)
        situation = self._situations.get(key)
        if situation is None:
            if len(self._situations) > REMEMBERED_MAX:
                self._situations.clear()
            situation = self._situations[key] = Situation(self, fault_state, known, crashed, unheard, back)
        return situation

    def majority(self, possible: int, sure: int, gone: int, fit: int) -> int:
        """The majority that has to have a leader under these effects; 0 if there is none.

        They are a quorum of voters, all fit, every pair hears each other both ways, and every other voter is gone, or
        cut from all of them in both directions.  There is at most one such set, since two quorums meet.
        """
        links = self.effects.links
        if self.quorum(self.voters & fit) is None:
            return 0
        if not possible & links:
            return 0 if self.voters & ~(gone | fit) else self.voters & fit
        key = (possible & links, sure & links, gone, fit)
        if key not in self._majorities:
            if len(self._majorities) > REMEMBERED_MAX:
                self._majorities.clear()
            self._majorities[key] = self._find_majority(possible, sure, gone, fit)
        return self._majorities[key]

    def _find_majority(self, possible: int, sure: int, gone: int, fit: int) -> int:
        _, cut = self.effects.apart(sure)
        for group in _groups(self.voters & ~gone, cut):
            if not group & ~fit and (hosts := self.quorum(group)) is not None:
                apart, _ = self.effects.apart(possible, degraded=True)
                return 0 if any(apart[self.effects.place[host]] & group for host in hosts) else group
        return 0

    def may_have_quorum(self, sure: int, silent: int, host: str) -> bool:
        """Whether `host` holds a quorum with the voters that are neither `silent` nor cut from it by these effects."""
        effects = self.effects
        if sure & effects.links:
            apart, _ = effects.apart(sure)
            silent |= apart[effects.place[host]]
        return self.quorum(self.voters & (~silent | effects.down[host])) is not None

    def connected_quorum(self, possible: int, fit: int) -> bool:
        """Whether fit voters that surely hear each other, directly or through others of them, hold a quorum."""
        if self.quorum(self.voters & fit) is None:
            return False
        apart, _ = self.effects.apart(possible, degraded=True)
        return any(self.quorum(group) is not None for group in _groups(self.voters & fit, apart))

    def quorum(self, hosts: int) -> frozenset[str] | None:
        """These hosts by name, or None if they hold no quorum."""
        if hosts not in self._quorums:
            if len(self._quorums) > REMEMBERED_MAX:
                self._quorums.clear()
            names = frozenset(self.effects.hosts_down(hosts))
            self._quorums[hosts] = names if self.quorums.is_quorum(map(self.run.sid, names)) else None
        return self._quorums[hosts]


def _groups(hosts: int, apart: list[int]) -> Iterator[int]:
    """Divides `hosts` into the groups whose members can talk, directly or through each other, and with nobody else.

    `apart`: for each host by its place, the hosts that it cannot talk with.
    """
    while hosts:
        group = new = hosts & -hosts
        while new and group != hosts:
            place = new.bit_length() - 1
            near = hosts & ~apart[place] & ~group
            new = new & ~(1 << place) | near
            group |= near
        hosts &= ~group
        yield group
