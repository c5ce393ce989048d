"""Which candidates for a lease act now.  It aims faults and ends waits; no verdict is made from it.

The model.  A candidate never says that it has stopped, so it *acts* while its acts keep coming, and such a series of
acts is taken for its leadership.  The history folds acts, so `harness.common.lease_leaderships`, which
reads it, learns of the end of one too late for this.  The rules:

1.  A leadership ends with the process, or with a silence of a second, or of three times the candidate's own pace if
    that is longer.  Until the pace is known, it is a third of the lease.
2.  The candidate whose leadership began last is taken for the holder.  One that lost the lease may act on beside it.
3.  A candidate that resumes from a pause while a rival acts has won nothing.  It goes on with its old leadership.
4.  `LEAD` begins a leadership at once, so candidates that take quick turns do not seem to act together.

Example: n2 is cut off and goes on, and n3 takes over.

    >>> acting = WorkingCandidates(lease_s=3.0)
    >>> acting.saw_work("n2", 0), acting.saw_work("n3", 10**9), acting.saw_work("n2", 2 * 10**9)
    (['n2 acts'], ['n3 acts'], ['n2 and n3 both act'])
    >>> [leadership.host for leadership in acting.leaderships(2 * 10**9)]
    ['n3', 'n2']
"""

from __future__ import annotations

import statistics
from collections import deque
from collections.abc import Iterable

from onethrone.checker.leases.watch import OngoingLeadership
from onethrone.nemesis.formatting import join_names

SILENCE_MIN_NS = 1_000_000_000
SILENCE_PACES = 3
GAPS_KEPT = 5
"""A candidate's pace is the median of this many of its latest gaps."""
LAG_NS = 300_000_000
"""Nanoseconds by which the lines of one host may overtake those of another."""


def _goes_on(leadership: OngoingLeadership, now_ns: int) -> bool:
    return now_ns - leadership.last_ns <= max(SILENCE_MIN_NS, SILENCE_PACES * leadership.pace_ns)


class WorkingCandidates:
    """Not thread-safe.  Times are nanoseconds of the run."""

    def __init__(self, lease_s: float) -> None:
        self._lease_ns = round(lease_s * 1e9)
        self._leaderships: dict[str, OngoingLeadership] = {}
        """The latest leadership of each process that has acted."""
        self._gaps_ns: dict[str, deque[int]] = {}
        self._paused: set[str] = set()
        """The candidates that were paused since their last silence."""
        self._together: set[tuple[str, int]] = set()
        """The host and the beginning of the leaderships that were last announced together."""
        self._waiting_since_ns: dict[str, int] = {}
        self.worked: dict[str, int] = {}
        """When the latest leadership of each candidate began, whether or not its process still runs."""
        self.last_work_ns = 0

    def saw_work(self, host: str, now_ns: int) -> list[str]:
        """Takes note of a batch of acts.  Returns what is new, as lines of progress."""
        before, working = self._leaderships.get(host), [leadership.host for leadership in self.leaderships(now_ns)]
        resumes = before is not None and (host in working or (host in self._paused and bool(working)))
        if host not in working:
            self._paused.discard(host)
        if before is not None and resumes:
            self._gaps_ns.setdefault(host, deque(maxlen=GAPS_KEPT)).append(now_ns - before.last_ns)
        elif before is not None and before.since_ns == before.last_ns:  # it may be slower than was assumed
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
        """Rule 4, for a candidate that has acted just before."""
        if (before := self._leaderships.get(host)) and _goes_on(before, now_ns):
            self._leaderships[host] = before._replace(since_ns=now_ns)
            self.worked[host] = now_ns

    def saw_pause(self, hosts: Iterable[str]) -> None:
        self._paused.update(hosts)

    def leaderships(self, now_ns: int) -> list[OngoingLeadership]:
        """The leaderships that go on, first the one that began last."""
        alive = [one for one in self._leaderships.values() if _goes_on(one, now_ns)]
        return sorted(alive, key=lambda leadership: -leadership.since_ns)

    def waiting(self, hosts: Iterable[str], now_ns: int) -> list[str]:
        """Those of these candidates that do not act, first the one that has waited the longest."""
        working = {leadership.host for leadership in self.leaderships(now_ns)}
        idle = [host for host in hosts if host not in working]
        return sorted(idle, key=lambda host: self._waiting_since_ns.get(host, 0))

    def _pace_ns(self, host: str) -> int:
        gaps_ns = self._gaps_ns.get(host)
        return statistics.median_high(gaps_ns) if gaps_ns else self._lease_ns // SILENCE_PACES

    def _news_of_overlap(self, now_ns: int) -> list[str]:
        newest, *older = self.leaderships(now_ns)
        together = {newest[:2], *(one[:2] for one in older if one.last_ns > newest.since_ns + LAG_NS)}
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
