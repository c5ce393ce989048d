"""What the voters of a group can achieve under some conditions: which majority has to have a leader, who has a quorum.

The answer depends on who is fit, who is gone, and which links are cut.  Few such situations come up, again and again,
so each is worked out once.  A set of hosts is an `int`, as in `checker.conditions`.
"""

from __future__ import annotations

from collections.abc import Iterator

from checker.conditions import Conditions
from checker.vocabulary import RunOp

REMEMBERED_MAX = 1000
"""Maximum number of entries in each memo table."""


class Electorate:
    """The voters of a run, or of one of its groups."""

    def __init__(self, run: RunOp) -> None:
        self.run = run
        self.effects = run.effects
        self.quorums = run.quorums()
        self.voters = sum(self.effects.down[host] for host in run.voters)
        self._quorums: dict[int, frozenset[str] | None] = {}
        self._majorities: dict[tuple[int, int, int, int], tuple[frozenset[str] | None, int]] = {}

    def majority(self, possible: int, sure: int, gone: int, fit: int) -> tuple[frozenset[str] | None, int]:
        """The majority that has to have a leader under these effects, by names and as a set of bits; or None and 0.

        They are a quorum of voters, all fit, every pair hears each other both ways, and every other voter is gone, or
        cut from all of them in both directions.  There is at most one such set, since two quorums meet.
        """
        links = self.effects.links
        situation = (possible & links, sure & links, gone, fit)
        majority = self._majorities.get(situation)
        if majority is None:
            if len(self._majorities) > REMEMBERED_MAX:
                self._majorities.clear()
            hosts = self._find_majority(possible, sure, gone, fit)
            majority = self._majorities[situation] = hosts, sum(self.effects.down[host] for host in hosts or ())
        return majority

    def _find_majority(self, possible: int, sure: int, gone: int, fit: int) -> frozenset[str] | None:
        if self._quorum(self.voters & fit) is None:
            return None
        if not possible & self.effects.links:
            return None if self.voters & ~(gone | fit) else self._quorum(self.voters & fit)
        _, cut = self.effects.apart(sure)
        for group in _groups(self.voters & ~gone, cut):
            if not group & ~fit and (hosts := self._quorum(group)) is not None:
                apart, _ = self.effects.apart(possible, degraded=True)
                return None if any(apart[self.effects.place[host]] & group for host in hosts) else hosts
        return None

    def may_have_quorum(self, sure: int, silent: int, host: str) -> bool:
        """Whether `host` holds a quorum with the voters that are neither `silent` nor cut from it by these effects."""
        effects = self.effects
        if sure & effects.links:
            apart, _ = effects.apart(sure)
            silent |= apart[effects.place[host]]
        return self._quorum(self.voters & (~silent | effects.down[host])) is not None

    def connected_quorum(self, conditions: Conditions, fit: int) -> bool:
        """Whether fit voters that surely hear each other, directly or through others of them, hold a quorum."""
        if self._quorum(self.voters & fit) is None:
            return False
        apart, _ = self.effects.apart(conditions.possible, degraded=True)
        return any(self._quorum(group) is not None for group in _groups(self.voters & fit, apart))

    def _quorum(self, hosts: int) -> frozenset[str] | None:
        """These hosts by name, or None if they hold no quorum."""
        if hosts not in self._quorums:
            if len(self._quorums) > REMEMBERED_MAX:
                self._quorums.clear()
            names = frozenset(self.effects.hosts_down(hosts))
            self._quorums[hosts] = names if self.quorums.of(map(self.run.sid, names)) else None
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
