"""Tracks who worked as leader when, in a run whose candidates compete for a lease.

    n2    ACT ACT ACT . . . . ACT ACT     lead  ACT ACT ACT ACT
          |-- span -|         |span |           |--- span ----|
          |------ leadership -------|     |--- leadership ----|

The rules:

1.  The checker says where a candidate's leadership begins and ends. To avoid false violations, it also ends a
    leadership at a silence that is more likely due to a slow probe or a pause. Here those parts are joined again.
2.  A *span* is a part of a leadership without a silence.  A silence lasts more than `SILENCE_NS`, and more than twice
    the candidate's usual time between two work reports.
3.  A work report has the time of its op, which is the latest time at which the work may have happened. So this module
    shows what was observed, while the checker says what is certain.

    >>> leaderships = LeaseLeaderships(LeaseTerms("etcd", duration_s=4, failover_deadline_s=6, grace_s=4))
    >>> for index, (time_s, host, folded) in enumerate([(1, "n2", 0), (5, "n2", 19), (9, "n3", 0)]):
    ...     leaderships.add(Op(index, time_s * 10**9, host, "info", "act", WorkReport(folded=folded)))
    >>> [(one.host, one.since // 10**9, one.until // 10**9, one.report_count) for one in leaderships.all]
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
from onethrone.plugins.leases.checker import leaderships as checker
from onethrone.plugins.leases.checker.ops import WorkReport
from onethrone.plugins.leases.checker.run_part import LeaseTerms

SILENCE_NS = checker.SILENCE_NS
FOLDED_NS = 35_000_000_000
"""A little more than the longest time between two recorded work reports of a candidate that keeps working."""


class WorkSpan(msgspec.Struct, gc=False):
    """A series of work reports without a silence between them, from the first report to the last."""

    since: int
    until: int
    op: int
    last_op: int
    report_count: int = 1


class LeaseLeadership(msgspec.Struct):
    """The time that one candidate worked as leader under one grant of the lease."""

    host: str
    token: int | None
    spans: list[WorkSpan]
    """The periods of uninterrupted work, in order. There is at least one."""
    is_silent: bool = True
    """Whether the history says that the candidate stopped working after its last work report."""
    is_announced: bool = False
    """Whether the leadership began with a `lead` op or a fencing token."""

    @property
    def since(self) -> int:
        """The time of the first work report."""
        return self.spans[0].since

    @property
    def until(self) -> int:
        """The time of the last work report so far."""
        return self.spans[-1].until

    @property
    def report_count(self) -> int:
        """The number of work reports, including those that were folded into a single op."""
        return sum(span.report_count for span in self.spans)

    def goes_on(self, now: int) -> bool:
        """Returns True if the candidate appears to be still working as leader at `now`, in a run in progress."""
        return not self.is_silent and now - self.until < FOLDED_NS


class LeaseLeaderships:
    """The candidates' leaderships in a run so far. They are recomputed on the first query after each change."""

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
        """The leaderships of all candidates, in the order of their first work reports."""
        if self._all is None:
            self._all = self._work_out()
        return self._all

    @property
    def count(self) -> int:
        """The number of leaderships, including those that were forgotten."""
        return self._forgotten + len(self.all)

    def of(self, host: str) -> list[LeaseLeadership]:
        """Returns the leaderships of one candidate."""
        return [leadership for leadership in self.all if leadership.host == host]

    def spans(self) -> list[tuple[WorkSpan, LeaseLeadership]]:
        """Returns every span of work with its leadership, sorted by the span's start."""
        return sorted(
            ((span, leadership) for leadership in self.all for span in leadership.spans), key=lambda pair: pair[0].since
        )

    def during(self, host: str, since: int, until: int) -> LeaseLeadership | None:
        """Returns a candidate's first leadership that overlaps the period from `since` to `until`, or None."""
        return next(
            (leadership for leadership in self.of(host) if leadership.since <= until and leadership.until >= since),
            None,
        )

    def silence_ns(self, host: str) -> int:
        """Returns the longest gap between two work reports of a candidate that still counts as continuous work."""
        return max(SILENCE_NS, 2 * self._pace_ns.get(host, 0))

    def gaps(self, table: Table, until: int) -> list[tuple[int, int]]:
        """Returns the periods in which no candidate worked as leader, from the first work report to `until`.

        A gap at the very end counts only once it is longer than the usual time between two reports allows.
        """
        working = table.when("working").recorded | Intervals((span.since, span.until) for span, _ in self.spans())
        silence_ns = max(map(self.silence_ns, self._worked_at), default=0)
        gaps = working.gaps(working.first_from(-FOREVER), until)
        return [(since, end) for since, end in gaps if end in working or end - since > silence_ns]

    def add(self, op: Op, is_last: bool = False) -> None:
        """Records a candidate's op, whose value must already be typed. `is_last` says that a silence followed this
        report.
        """
        host, self._all = str(op.process), None
        self._ops.append(op)
        if isinstance(op.value, WorkReport):
            if op.value.folded and host in self._worked_at:
                self._pace_ns[host] = (op.time - self._worked_at[host]) // (op.value.folded + 1)
            self._worked_at[host] = op.time
            if is_last:
                self._silent.add(host)
            else:
                self._silent.discard(host)
        elif op.f in ("lead", "want") or not self._lease.probed:
            self._silent.add(host)
        if op.f == "started":
            self._down.discard(host)

    def stop(self, host: str) -> None:
        """Records that a candidate's process ended. This is ignored with a probe, whose observations may outlive the
        process.
        """
        if not self._lease.probed:
            self._down.add(host)
            self._all = None

    def resume(self, host: str, time: int) -> None:
        """Records that a candidate resumed at `time` after a pause or a stall."""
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
        """Computes the leaderships from the recorded ops, joining the parts that the checker split at a harmless
        silence.
        """
        leaderships: list[LeaseLeadership] = []
        latest: dict[str, LeaseLeadership] = {}
        parts = checker.leaderships_of(self._lease, sorted(self._ops, key=lambda op: op.time))
        for part in sorted(parts, key=lambda part: part.position):
            if part.host not in latest or not self._continues(latest[part.host], part):
                latest[part.host] = LeaseLeadership(part.host, None, [], is_announced=part.announced)
                leaderships.append(latest[part.host])
            leadership = latest[part.host]
            if part.token is not None:
                leadership.token = part.token
            for report in part.work_reports:
                self._extend(leadership, report)
        for host, leadership in latest.items():
            leadership.is_silent = host in self._silent or host in self._down
        return leaderships

    def _continues(self, leadership: LeaseLeadership, part: checker.CandidateLeadership) -> bool:
        """Returns True if `part` is more work under the same grant of the lease as `leadership`.

        A candidate that works as soon as it resumes from a pause is unlikely to have won the lease again.
        """
        has_asked = part.asked is not None and part.asked.time >= leadership.until
        if part.lead is not None or has_asked or part.token not in (None, leadership.token):
            return False
        time, resumed = part.work_reports[0].time, self._resumed[part.host]
        before = bisect_right(resumed, time + SILENCE_NS)  # the end of a stall may be reported after the work
        able_since = max(leadership.until, resumed[before - 1]) if before else leadership.until
        return time - able_since <= self.silence_ns(part.host)

    def _extend(self, leadership: LeaseLeadership, report: Op) -> None:
        """Adds a work report to the last span of a leadership, or begins a new span if a silence came before it."""
        if not leadership.spans or not (
            report.value.folded or report.time - leadership.until <= self.silence_ns(leadership.host)
        ):
            leadership.spans.append(WorkSpan(report.time, report.time, report.index, report.index))
            return
        span = leadership.spans[-1]
        span.until, span.last_op = report.time, report.index
        span.report_count += 1 + report.value.folded
