"""When servers may have led or followed, and so when a majority may have had a leader.

The time of a report has an error.  So a state is a `Spell`: it may have been current from the earliest time of its
report to the latest time of what ended it.  Servers may have converged where spells of all of them overlap and agree:

    n1 leads epoch 5          |-------------------------|
    n2 follows n1                 |-------|    |------------|
    n3 follows n1               |---------------------|
    may have converged            |=======|    |======|
"""

from __future__ import annotations

import operator
from bisect import bisect_left, bisect_right
from collections.abc import Iterable

from onethrone.checker.history import Op
from onethrone.checker.servers import FOR_EVER, Serves, may_follow

SPELLS_MAX = 200
"""Maximum number of spells that are kept of a server.  Nothing is judged of the time of those before."""

Together = tuple[int, int, int, int | None]
"""A time in which servers may have served one leader: when it began, in ns, and by which op; when it ended, and by
which op (None if none ended it yet)."""

_by_beginning = operator.attrgetter("since", "since_op")
_by_ends = operator.itemgetter(0, 2)


class Spell:
    """A state that a server served in, and the run times, in ns, within which it may have been current."""

    __slots__ = ("leads", "serves", "since", "since_op", "until", "until_op")

    def __init__(self, serves: Serves, leads: bool, since: int, since_op: int) -> None:
        self.serves = serves
        self.leads = leads
        self.since = since
        self.since_op = since_op
        """The index of the op that reported it."""
        self.until = FOR_EVER
        self.until_op: int | None = None
        """The index of the op that ended it; None if none did yet."""


class Spells:
    """Those of the servers of one group."""

    def __init__(self, hosts: Iterable[str]) -> None:
        self.kept: dict[str, list[Spell]] = {host: [] for host in hosts}
        """In the order of their reports; the last one until `FOR_EVER`, if the server still serves."""
        self.lost_until = -FOR_EVER
        """The time, in ns, up to which there were spells that were not kept, since there were too many."""
        self._heard: dict[str, list[int]] = {host: [] for host in self.kept}
        """For each spell the run time, in ns, that the history had reached at its report.  These times only rise."""
        self._blur = 0
        """The longest time, in ns, by which a spell may have begun before, or ended after, the history said so."""

    def feed(self, op: Op, now: int, host: str, serves: Serves | None, leads: bool) -> bool:
        """The server serves so after `op`; the history has reached `now`, in ns.  Returns whether that is new."""
        spells, time, error = self.kept[host], op.time, op.time_error or 0
        since = time - error
        if now - since > self._blur:  # noqa: PLR1730 - twice as fast as max
            self._blur = now - since
        if spells and (last := spells[-1]).until_op is None:
            if serves == last.serves and leads is last.leads:
                if since < last.since:
                    last.since, last.since_op = since, op.index
                return False
            last.until = time + error if time + error > last.since else last.since
            last.until_op = op.index
        if serves is not None:
            spells.append(Spell(serves, leads, since, op.index))
            self._heard[host].append(now)
            if len(spells) > SPELLS_MAX:
                self.lost_until = max(self.lost_until, spells.pop(0).until)
                del self._heard[host][0]
        return True

    def forget(self, before: int) -> None:
        """Drops the spells that were over by then, in ns."""
        for host, spells in self.kept.items():
            kept = [place for place, spell in enumerate(spells) if spell.until >= before]
            self.kept[host] = [spells[place] for place in kept]
            self._heard[host] = [self._heard[host][place] for place in kept]

    def may_have_converged(self, members: Iterable[str], since: int, until: int) -> list[Together]:
        """The times that begin between these two, in ns, or hold the first, in which the members may all have had one
        established leader of theirs.  Sorted by when they begin; they may overlap.
        """
        leading: list[tuple[str, Spell]] = []
        following: dict[str, list[Spell]] = {}
        for host in sorted(members):  # of ops with equal times, the same one is named in every process
            heard, serves = self._heard[host], False
            following[host] = follows = []
            first = bisect_left(heard, since - self._blur, 1) - 1
            for spell in self.kept[host][first : bisect_right(heard, until + self._blur, first)]:
                if spell.since <= until and spell.until >= since:
                    serves = True
                    if spell.leads:
                        leading.append((host, spell))
                    else:
                        follows.append(spell)
            if not serves:
                return []
        found: list[Together] = []
        for leader, lead in leading:
            common = [(max(lead.since, since), lead.since_op, lead.until, lead.until_op)]
            for host, follows in following.items():
                if common and host != leader:
                    common = _in_both(common, _following(follows, lead))
            found += common
        found.sort(key=_by_ends)
        return found


def _following(spells: list[Spell], lead: Spell) -> list[Together]:
    """The times in which a server with these spells may have followed a leader: in order, and without overlaps."""
    found: list[Together] = []
    for spell in spells if len(spells) < 2 else sorted(spells, key=_by_beginning):
        if may_follow(spell.serves, lead.serves):
            if not found or spell.since > found[-1][2]:
                found.append((spell.since, spell.since_op, spell.until, spell.until_op))
            elif spell.until > found[-1][2]:
                found[-1] = (found[-1][0], found[-1][1], spell.until, spell.until_op)
    return found


def _in_both(some: list[Together], others: list[Together]) -> list[Together]:
    """The times that are in both lists; each is in order and without overlaps, and so is the result."""
    found: list[Together] = []
    one = other = 0
    while one < len(some) and other < len(others):
        since, since_op, until, until_op = some[one]
        begins, begins_op, ends, ends_op = others[other]
        if until < ends:
            one += 1
        else:
            other += 1
        if begins > since or (begins == since and begins_op > since_op):
            since, since_op = begins, begins_op
        if ends < until:
            until, until_op = ends, ends_op
        if since <= until:
            found.append((since, since_op, until, until_op))
    return found
