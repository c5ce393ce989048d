"""Tracks which lease candidates are working as leader now, to target faults and end waits. No verdict depends on it.

A candidate never reports that it has stopped. So it counts as *working* while its work reports keep arriving, and an
unbroken series of reports counts as one leadership. The history merges consecutive work reports, so
`plugins.leases.timeline`, which reads the history, would learn too late that a leadership has ended.

1.  A leadership ends when the process ends, or after a silence of one second or three times the candidate's pace,
    whichever is longer. The *pace* is its usual interval between reports, or a third of the lease until that is known.
2.  The candidate whose leadership began last is assumed to hold the lease. A previous holder may still be working too.
3.  A candidate that resumes from a pause while a rival is working has not won the lease. Its old leadership continues.
4.  A `LEAD` line begins a new leadership at once, so that candidates which alternate quickly do not seem to overlap.

Example: n2 is isolated but keeps working, and n3 takes over.

    >>> candidates = WorkingCandidates(lease_s=3.0)
    >>> candidates.saw_work("n2", 0), candidates.saw_work("n3", 10**9)
    (['n2 is working as leader'], ['n3 is working as leader'])
    >>> candidates.saw_work("n2", 2 * 10**9)
    ['n2 and n3 are both working as leader']
    >>> [leadership.host for leadership in candidates.leaderships(2 * 10**9)]
    ['n3', 'n2']
"""

from __future__ import annotations

import statistics
from collections import deque
from collections.abc import Iterable

from onethrone.nemesis.formatting import join_names
from onethrone.plugins.leases.checker.watch import OngoingLeadership

SILENCE_MIN_NS = 1_000_000_000
SILENCE_PACES = 3
GAPS_KEPT = 5
"""A candidate's pace is the median of this many of its latest intervals between work reports."""
LAG_NS = 300_000_000
"""Nanoseconds by which the lines of one host may overtake those of another."""


def _is_ongoing(leadership: OngoingLeadership, now_ns: int) -> bool:
    """Returns True if the leadership's last work report is recent enough for it to count as ongoing."""
    return now_ns - leadership.last_ns <= max(SILENCE_MIN_NS, SILENCE_PACES * leadership.pace_ns)


class WorkingCandidates:
    """Infers who is working as leader from when work reports arrive. Times are run times in ns. Not thread-safe."""

    def __init__(self, lease_s: float) -> None:
        self._lease_ns = round(lease_s * 1e9)
        self._leaderships: dict[str, OngoingLeadership] = {}
        """The latest leadership of each candidate whose current process has worked as leader."""
        self._gaps_ns: dict[str, deque[int]] = {}
        self._paused: set[str] = set()
        """The candidates that were paused since their last silence."""
        self._together: set[tuple[str, int]] = set()
        """The host and start time of each leadership in the overlap that was announced last."""
        self._waiting_since_ns: dict[str, int] = {}
        self.worked: dict[str, int] = {}
        """When the latest leadership of each candidate began, whether or not its process still runs."""
        self.last_work_ns = 0

    def saw_work(self, host: str, now_ns: int) -> list[str]:
        """Notes that work reports from `host` have arrived. Returns progress lines about any new leader or overlap."""
        before, working = self._leaderships.get(host), [leadership.host for leadership in self.leaderships(now_ns)]
        resumes = before is not None and (host in working or (host in self._paused and bool(working)))
        if host not in working:
            self._paused.discard(host)
        if before is not None and resumes:
            self._gaps_ns.setdefault(host, deque(maxlen=GAPS_KEPT)).append(now_ns - before.last_ns)
        elif before is not None and before.since_ns == before.last_ns:  # its pace may be slower than assumed
            self._gaps_ns[host] = deque([now_ns - before.last_ns], maxlen=GAPS_KEPT)
        since_ns = self.worked[host] = before.since_ns if before is not None and resumes else now_ns
        self._leaderships[host] = OngoingLeadership(host, since_ns, now_ns, self._pace_ns(host))
        self.last_work_ns = self._waiting_since_ns[host] = now_ns
        return ([] if resumes else [f"{host} is working as leader"]) + self._news_of_overlap(now_ns)

    def saw_wait(self, host: str, now_ns: int) -> None:
        """Ends the leadership of a candidate that has started, stopped, or begun to compete or to lead again."""
        self._leaderships.pop(host, None)
        self._paused.discard(host)
        self._waiting_since_ns[host] = now_ns

    def saw_turn(self, host: str, now_ns: int) -> None:
        """Handles a `LEAD` line: if the candidate still counts as working, its leadership now starts at `now_ns`."""
        if (before := self._leaderships.get(host)) and _is_ongoing(before, now_ns):
            self._leaderships[host] = before._replace(since_ns=now_ns)
            self.worked[host] = now_ns

    def saw_pause(self, hosts: Iterable[str]) -> None:
        """Notes that these candidates may be paused, so that resuming is not mistaken for winning the lease."""
        self._paused.update(hosts)

    def leaderships(self, now_ns: int) -> list[OngoingLeadership]:
        """Returns the ongoing leaderships, newest first."""
        alive = [leadership for leadership in self._leaderships.values() if _is_ongoing(leadership, now_ns)]
        return sorted(alive, key=lambda leadership: -leadership.since_ns)

    def waiting(self, hosts: Iterable[str], now_ns: int) -> list[str]:
        """Returns those of `hosts` that are not working as leader, beginning with the one that has waited longest."""
        working = {leadership.host for leadership in self.leaderships(now_ns)}
        idle = [host for host in hosts if host not in working]
        return sorted(idle, key=lambda host: self._waiting_since_ns.get(host, 0))

    def _pace_ns(self, host: str) -> int:
        """Returns the candidate's median interval between work reports, or a third of the lease if none is known."""
        gaps_ns = self._gaps_ns.get(host)
        return statistics.median_high(gaps_ns) if gaps_ns else self._lease_ns // SILENCE_PACES

    def _news_of_overlap(self, now_ns: int) -> list[str]:
        """Returns a list with one progress line if an overlap has just begun or ended, and otherwise an empty list."""
        newest, *older = self.leaderships(now_ns)
        overlapping = [leadership for leadership in older if leadership.last_ns > newest.since_ns + LAG_NS]
        together = {(leadership.host, leadership.since_ns) for leadership in (newest, *overlapping)}
        if len(together) > 1 and not together <= self._together:
            self._together = together
            return [
                f"{join_names(sorted(host for host, _ in together))} are {'both' if len(together) == 2 else 'all'} "
                "working as leader"
            ]
        if self._together and not older:
            self._together = set()
            return [f"only {newest.host} is working as leader now"]
        return []
