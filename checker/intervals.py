"""When each server may have led or followed, and so when a majority may have had a leader.

The time of a report has an error bound (docs/judging.md, "Clock errors").  So a state is a `RoleInterval`, from the
earliest time of its report to the latest time of the op that ended it.  Servers may have converged wherever their
intervals overlap and name the same leader:

    n1 leads epoch 5          |-------------------------|
    n2 follows n1                 |-------|    |------------|
    n3 follows n1               |---------------------|
    may have converged            |=======|    |======|
"""

from __future__ import annotations

import operator
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Final

from onethrone.checker.history import Op

FOREVER: Final = (1 << 62) - 1
"""The end of an open interval, in ns: the greatest number that compiled code keeps in a machine word."""

LeaderRef = tuple[int | None, int | None]
"""The sid and epoch of the leader that a server follows, or its own if it leads.  None means not reported."""

INTERVALS_MAX = 200
"""Maximum number of intervals kept for a server.  The time covered by dropped intervals is not judged."""

Overlap = tuple[int, int, int, int | None]
"""A time in which servers may have had one leader: (start in ns, its op, end in ns, its op or None if still open)."""

_by_start = operator.attrgetter("since", "since_op")
_by_event = operator.itemgetter(0, 1, 2)
_by_ends = operator.itemgetter(0, 2)


def may_follow(follower: LeaderRef, leader: LeaderRef) -> bool:
    """Whether a server that reports `follower` may be following `leader`.  An unreported field matches anything."""
    return follower == leader or (
        follower[0] in (None, leader[0]) and (leader[1] is None or follower[1] in (None, leader[1]))
    )


class RoleInterval:
    """A time in which a server may have led (`leads`) or followed `leader_ref`, in nanoseconds of the run."""

    __slots__ = ("leader_ref", "leads", "since", "since_op", "until", "until_op")

    def __init__(self, leader_ref: LeaderRef, leads: bool, since: int, since_op: int) -> None:
        self.leader_ref = leader_ref
        self.leads = leads
        self.since = since
        self.since_op = since_op
        """The index of the op that reported it."""
        self.until = FOREVER
        self.until_op: int | None = None
        """The index of the op that ended it; None if none did yet."""


class RoleIntervals:
    """The role intervals of the servers on `hosts`, within one group."""

    def __init__(self, hosts: Iterable[str]) -> None:
        self.by_host: dict[str, list[RoleInterval]] = {host: [] for host in hosts}
        """In the order of their reports.  The last lasts until `FOREVER` if the server still has that role."""
        self.dropped_until = -FOREVER
        """The time, in ns, up to which intervals were dropped because of `INTERVALS_MAX`."""
        self._reported_at: dict[str, list[int]] = {host: [] for host in self.by_host}
        """For each interval, the time, in ns, that the history had reached at its report.  These only increase."""
        self._error_ns = 0
        """The most by which an interval may have started before the history reached its report."""

    def feed(self, op: Op, now: int, host: str, leader_ref: LeaderRef | None, leads: bool) -> bool:
        """Records a server's role after an op.

        Args:
            op: The report, or the op that erased the server's state.
            now: The time that the history has reached, in nanoseconds of the run.
            host: The server.
            leader_ref: Whom it follows, or itself if it leads; None if it does neither.
            leads: Whether it leads.

        Returns:
            Whether that is a change.
        """
        intervals, time, error = self.by_host[host], op.time, op.time_error or 0
        since = time - error
        if now - since > self._error_ns:  # noqa: PLR1730 - twice as fast as max
            self._error_ns = now - since
        if intervals and (last := intervals[-1]).until_op is None:
            if leader_ref == last.leader_ref and leads is last.leads:
                if since < last.since:
                    last.since, last.since_op = since, op.index
                return False
            last.until = time + error if time + error > last.since else last.since
            last.until_op = op.index
        if leader_ref is not None:
            intervals.append(RoleInterval(leader_ref, leads, since, op.index))
            self._reported_at[host].append(now)
            if len(intervals) > INTERVALS_MAX:
                self.dropped_until = max(self.dropped_until, intervals.pop(0).until)
                del self._reported_at[host][0]
        return True

    def forget(self, before: int) -> None:
        """Drops the intervals that ended before this time, in ns."""
        for host, intervals in self.by_host.items():
            live = [position for position, interval in enumerate(intervals) if interval.until >= before]
            self.by_host[host] = [intervals[position] for position in live]
            self._reported_at[host] = [self._reported_at[host][position] for position in live]

    def may_have_converged(
        self, members: Iterable[str], since: int, until: int, exempt: Collection[str] = ()
    ) -> list[Overlap]:
        """Finds the times in which all `members` may have had the same leader, which is one of them.

        Args:
            members: The hosts of a majority.
            since: The start of the search, in nanoseconds of the run.
            until: Its end.
            exempt: The members that may lead, and need not follow.

        Returns:
            The times that touch that range, sorted by start.  They may overlap.
        """
        leading: list[tuple[str, RoleInterval]] = []
        following: dict[str, list[RoleInterval]] = {}
        for host in sorted(members):  # of ops with equal times, the same one is named in every process
            reported_at, has_role = self._reported_at[host], False
            following[host] = follows = []
            first = bisect_left(reported_at, since - self._error_ns, 1) - 1
            for interval in self.by_host[host][first : bisect_right(reported_at, until + self._error_ns, first)]:
                if interval.since <= until and interval.until >= since:
                    has_role = True
                    if interval.leads:
                        leading.append((host, interval))
                    else:
                        follows.append(interval)
            if host in exempt:
                del following[host]
            elif not has_role:
                return []
        overlaps: list[Overlap] = []
        for leader, lead in leading:
            common = [(max(lead.since, since), lead.since_op, lead.until, lead.until_op)]
            for host, follows in following.items():
                if common and host != leader:
                    common = _intersect(common, _following(follows, lead))
            overlaps += common
        overlaps.sort(key=_by_ends)
        return overlaps

    def may_have_been_led(
        self, partners: Mapping[str, list[str]], is_quorum: Callable[[list[str]], bool], since: int, until: int
    ) -> list[Overlap]:
        """Like `may_have_converged`, but finds the times in which a quorum may have followed some leader.

        Args:
            partners: For each server that could lead, those that could follow it.
            is_quorum: Whether these hosts are a quorum.
            since: The start of the search, in nanoseconds of the run.
            until: Its end.
        """
        near = {
            host: [interval for interval in self.by_host[host] if interval.since <= until and interval.until >= since]
            for host in partners
        }
        overlaps: list[Overlap] = []
        for leader, lead in [(host, one) for host, intervals in near.items() for one in intervals if one.leads]:
            own = [(max(lead.since, since), lead.since_op, lead.until, lead.until_op)]
            times = {leader: own}
            for host in partners[leader]:
                times[host] = _intersect(own, _following([one for one in near[host] if not one.leads], lead))
            overlaps += _with_quorum(times, is_quorum)
        overlaps.sort(key=_by_ends)
        return overlaps


def _with_quorum(times: Mapping[str, list[Overlap]], is_quorum: Callable[[list[str]], bool]) -> list[Overlap]:
    """Returns the times in which the hosts that are within one of their own disjoint `times` are a quorum."""
    events = [(time[2 * ends], ends, host, time) for host in times for time in times[host] for ends in (0, 1)]
    overlaps: list[Overlap] = []
    present: list[str] = []
    first: Overlap | None = None
    for _, ends, host, time in sorted(events, key=_by_event):
        present = [other for other in present if other != host] if ends else [*present, host]
        if first is None and is_quorum(present):
            first = time
        elif first is not None and not is_quorum(present):
            overlaps.append((first[0], first[1], time[2], time[3]))
            first = None
    return overlaps


def joined(overlaps: list[Overlap]) -> list[Overlap]:
    """Joins those of these times, sorted by start, that overlap or touch."""
    parts: list[Overlap] = []
    for overlap in overlaps:
        if not parts or overlap[0] > parts[-1][2]:
            parts.append(overlap)
        elif overlap[2] >= parts[-1][2]:
            parts[-1] = (parts[-1][0], parts[-1][1], overlap[2], overlap[3])
    return parts


def followed_times(
    leader: str, lead: RoleInterval, followers: Mapping[str, list[RoleInterval]], suffice: Callable[[list[str]], bool]
) -> list[Overlap]:
    """Returns the parts of `lead` in which `leader` and those of `followers` that may have followed it `suffice`."""
    times = {leader: [(lead.since, lead.since_op, lead.until, lead.until_op)]}
    for host, intervals in followers.items():
        times[host] = _intersect(times[leader], _following([one for one in intervals if not one.leads], lead))
    return _with_quorum(times, suffice)


def _following(intervals: list[RoleInterval], lead: RoleInterval) -> list[Overlap]:
    """Returns the sorted, disjoint times in which a server with these intervals may have followed `lead`."""
    overlaps: list[Overlap] = []
    for interval in intervals if len(intervals) < 2 else sorted(intervals, key=_by_start):
        if may_follow(interval.leader_ref, lead.leader_ref):
            if not overlaps or interval.since > overlaps[-1][2]:
                overlaps.append((interval.since, interval.since_op, interval.until, interval.until_op))
            elif interval.until > overlaps[-1][2]:
                overlaps[-1] = (overlaps[-1][0], overlaps[-1][1], interval.until, interval.until_op)
    return overlaps


def _intersect(first_list: list[Overlap], second_list: list[Overlap]) -> list[Overlap]:
    """Intersects two lists of sorted, disjoint times."""
    overlaps: list[Overlap] = []
    one = other = 0
    while one < len(first_list) and other < len(second_list):
        since, since_op, until, until_op = first_list[one]
        begins, begins_op, ends, ends_op = second_list[other]
        if until < ends:
            one += 1
        else:
            other += 1
        if begins > since or (begins == since and begins_op > since_op):
            since, since_op = begins, begins_op
        if ends < until:
            until, until_op = ends, ends_op
        if since <= until:
            overlaps.append((since, since_op, until, until_op))
    return overlaps
