"""Who acted when, in a run whose candidates compete for a lease.  This is a part of `harness.common.timeline`.

    n2    act act act . . . . act act     lead  act act act act
          |-- span -|         |span |           |--- span ----|
          |------ leadership -------|     |--- leadership ----|

The rules:

1.  The checker says where a candidate's leadership begins and ends.  It may accuse nobody in doubt, so it also ends
    one at a silence that has a likelier cause: the slow pace of a probe, or a pause.  Those parts are shown as one.
2.  A *span* is a part of a leadership without a silence.  A silence lasts more than `SILENCE_NS`, and more than twice
    the candidate's usual time between two acts.
3.  An act has the time of its op, which is the latest at which it may have happened.  So this shows what was seen,
    and the checker says what is sure.

    >>> leaderships = LeaseLeaderships(LeaseTerms("etcd", duration_s=4, failover_deadline_s=6, grace_s=4))
    >>> for index, (time_s, host, folded) in enumerate([(1, "n2", 0), (5, "n2", 19), (9, "n3", 0)]):
    ...     leaderships.add(Op(index, time_s * 10**9, host, "info", "act", Act(folded=folded)))
    >>> [(one.host, one.since // 10**9, one.until // 10**9, one.acts) for one in leaderships.all]
    [('n2', 1, 5, 21), ('n3', 9, 9, 1)]

All times are nanoseconds of the run.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections import defaultdict

import msgspec

from onethrone.checker.facts.intervals import FOREVER, Intervals
from onethrone.checker.facts.table import Table
from onethrone.checker.history import Op
from onethrone.checker.leases import leaderships as checker
from onethrone.checker.schema import LeaseTerms, WorkReport

SILENCE_NS = checker.SILENCE_NS
FOLDED_NS = 35_000_000_000
"""A little more than the longest time between two `act` ops of a candidate that keeps acting."""


class WorkSpan(msgspec.Struct, gc=False):
    """Acts without a silence between them, from the first to the last."""

    since: int
    until: int
    op: int
    last_op: int
    report_count: int = 1


class LeaseLeadership(msgspec.Struct):
    """The acts of one candidate under one grant of the lease."""

    host: str
    token: int | None
    spans: list[WorkSpan]
    """At least one, in the order of time."""
    is_silent: bool = True
    """Whether the history says that no act has followed the last one."""
    is_announced: bool = False
    """Whether it began with a `lead` or a token."""

    @property
    def since(self) -> int:
        """The time of its first act."""
        return self.spans[0].since

    @property
    def until(self) -> int:
        """The time of its last act so far."""
        return self.spans[-1].until

    @property
    def report_count(self) -> int:
        """The number of its acts, including those that were folded."""
        return sum(span.report_count for span in self.spans)

    def goes_on(self, now: int) -> bool:
        """Whether the candidate still acts, as far as a growing history shows it."""
        return not self.is_silent and now - self.until < FOLDED_NS


class LeaseLeaderships:
    """The leaderships of a run, so far.  They are worked out anew at the first question after a change."""

    def __init__(self, lease: LeaseTerms) -> None:
        self._lease = lease
        self._ops: list[Op] = []
        self._resumed: defaultdict[str, list[int]] = defaultdict(list)
        self._down: set[str] = set()
        self._silent: set[str] = set()
        self._all: list[LeaseLeadership] | None = None
        self._pace_ns: dict[str, int] = {}
        self._worked_at: dict[str, int] = {}
        self._forgotten = 0

    @property
    def all(self) -> list[LeaseLeadership]:
        """By their first act."""
        if self._all is None:
            self._all = self._work_out()
        return self._all

    @property
    def count(self) -> int:
        """The number of leaderships, including those that were forgotten."""
        return self._forgotten + len(self.all)

    def of(self, host: str) -> list[LeaseLeadership]:
        """The leaderships of one candidate."""
        return [leadership for leadership in self.all if leadership.host == host]

    def spans(self) -> list[tuple[WorkSpan, LeaseLeadership]]:
        """The spans of all leaderships, by their first act."""
        return sorted(
            ((span, leadership) for leadership in self.all for span in leadership.spans), key=lambda pair: pair[0].since
        )

    def during(self, host: str, since: int, until: int) -> LeaseLeadership | None:
        """A candidate's first leadership that touches this time."""
        return next(
            (leadership for leadership in self.of(host) if leadership.since <= until and leadership.until >= since),
            None,
        )

    def silence_ns(self, host: str) -> int:
        """The longest time between two acts of a candidate that is no silence."""
        return max(SILENCE_NS, 2 * self._pace_ns.get(host, 0))

    def gaps(self, table: Table, until: int) -> list[tuple[int, int]]:
        """The times in which nobody acted by the table, from the first act to `until`, other than within a span."""
        working = table.when("working").recorded | Intervals((span.since, span.until) for span, _ in self.spans())
        silence_ns = max(map(self.silence_ns, self._worked_at), default=0)
        gaps = working.gaps(working.first_from(-FOREVER), until)
        return [(since, end) for since, end in gaps if end in working or end - since > silence_ns]

    def add(self, op: Op, is_last: bool = False) -> None:
        """Applies a candidate's op, whose value has the checker's type.  `is_last` says that a silence followed."""
        host, self._all = str(op.process), None
        self._ops.append(op)
        if isinstance(op.value, WorkReport):
            if op.value.folded and host in self._worked_at:
                self._pace_ns[host] = (op.time - self._worked_at[host]) // (op.value.folded + 1)
            self._worked_at[host] = op.time
            (self._silent.add if is_last else self._silent.discard)(host)
        elif op.f in ("lead", "want") or not self._lease.probed:
            self._silent.add(host)
        if op.f == "started":
            self._down.discard(host)

    def stop(self, host: str) -> None:
        """Applies the end of a candidate's process.  What a probe sees may outlive it."""
        if not self._lease.probed:
            self._down.add(host)
            self._all = None

    def resume(self, host: str, time: int) -> None:
        """Applies the end of a pause or a stall."""
        insort(self._resumed[host], time)
        self._all = None

    def forget(self, oldest: int) -> None:
        """Drops the leaderships that ended before this time, except for the last one of each candidate."""
        latest = {leadership.host: leadership for leadership in self.all}
        ended = [
            leadership
            for leadership in self.all
            if leadership.until < oldest and latest[leadership.host] is not leadership
        ]
        if ended:
            until = {leadership.host: leadership.until for leadership in ended}
            self._ops = [op for op in self._ops if op.time > until.get(str(op.process), op.time - 1)]
            for host, time in until.items():
                del self._resumed[host][: bisect_left(self._resumed[host], time)]
            self._forgotten += len(ended)
            self._all = None

    def _work_out(self) -> list[LeaseLeadership]:
        leaderships: list[LeaseLeadership] = []
        latest: dict[str, LeaseLeadership] = {}
        parts = checker.leaderships_of(self._lease, sorted(self._ops, key=lambda op: op.time))
        for part in sorted(parts, key=lambda part: part.position):
            if part.host not in latest or not self._continues(latest[part.host], part):
                latest[part.host] = LeaseLeadership(part.host, None, [], is_announced=part.announced)
                leaderships.append(latest[part.host])
            leadership = latest[part.host]
            leadership.token = leadership.token if part.token is None else part.token
            for report in part.work_reports:
                self._extend(leadership, report)
        for host, leadership in latest.items():
            leadership.is_silent = host in self._silent or host in self._down
        return leaderships

    def _continues(self, leadership: LeaseLeadership, part: checker.Leadership) -> bool:
        """Rule 1: a candidate that acts as soon as it resumes has hardly won the lease again."""
        has_asked = part.asked is not None and part.asked.time >= leadership.until
        if part.lead is not None or has_asked or part.token not in (None, leadership.token):
            return False
        time, resumed = part.work_reports[0].time, self._resumed[part.host]
        before = bisect_right(resumed, time + SILENCE_NS)  # the end of a stall may be reported after the act
        able_since = max(leadership.until, resumed[before - 1]) if before else leadership.until
        return time - able_since <= self.silence_ns(part.host)

    def _extend(self, leadership: LeaseLeadership, report: Op) -> None:
        if not leadership.spans or not (
            report.value.folded or report.time - leadership.until <= self.silence_ns(leadership.host)
        ):
            leadership.spans.append(WorkSpan(report.time, report.time, report.index, report.index))
            return
        span = leadership.spans[-1]
        span.until, span.last_op = report.time, report.index
        span.report_count += 1 + report.value.folded
