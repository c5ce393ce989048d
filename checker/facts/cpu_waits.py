"""How much of a missed deadline the servers' waits for a CPU can explain (docs/checking.md, "CPU starvation").

A host reports `cpu-wait` when its server was ready to run while other processes had the CPU.  Each report covers about
half a second, and says how long the server ran and how long it waited.  From these we estimate how much sooner the
cluster could have finished on an idle machine.  The estimate is generous, since it only turns a failure into an
inconclusive result, and never into a pass.

1.  The waits of different servers add up, because one server may be waiting for a message from another.
2.  But the cluster is slowed down no more than its slowest server.  Three servers that each get 2/3 of the CPU time
    that they ask for lose 1/3 of the time, not all of it.
3.  A *stall* is a time in which the cluster loses at least 3/4 of each second, and at least the system's failure
    detection time in total.  It may trigger a timeout and a new attempt, so each stall explains one more deadline.

Example: the deadline is 9 s, and a timeout takes 1 s to fire.  Cold JVMs wait for a CPU for 4 of their first 5 seconds.
That explains those 4 s, and 9 s for a second attempt.  An election of 10 s is inconclusive, and one of 30 s fails.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple

from onethrone.checker.facts import services
from onethrone.checker.facts.intervals import Intervals, sweep
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.schema import CpuWait

STALL_SHARE = 3 / 4
"""The minimum share of its time that a cluster has to lose for a period to count as a stall."""
GAP_MAX_NS = 100_000_000
"""A stall continues across a break shorter than this. Timestamps are inexact, so consecutive reports rarely touch."""


class CpuDelay(NamedTuple):
    """How much time some servers may have lost waiting for a CPU, and in how many stalls."""

    hosts: list[str]
    """The hosts that reported a wait, in the order of their sids."""
    lost_ns: int
    stalls: int

    def explained_ns(self, deadline_ns: int) -> int:
        """Returns by how much this delay can make the servers miss a deadline."""
        return self.lost_ns + self.stalls * deadline_ns


class _Period(NamedTuple):
    """A time in which the cluster lost a constant share of each second."""

    lost_share: float
    lost_ns: float
    length_ns: int


def delay(table: Table, hosts: frozenset[str], times: Intervals) -> CpuDelay:
    """Returns how much waiting for a CPU delayed these hosts, their coordinators and their services during `times`."""
    return delay_of_only(table, _with_dependencies(table, hosts) if table.record.cpu_reports else hosts, times)


def delay_of_only(table: Table, hosts: frozenset[str], times: Intervals) -> CpuDelay:
    """Returns how much waiting for a CPU delayed these hosts themselves during `times`.

    The result has the hosts that waited, the time lost, and the number of stalls long enough to look like a failure.
    """
    if not table.record.cpu_reports or not times:
        return CpuDelay([], 0, 0)
    since, until = times.spans[0][0], times.spans[-1][1]
    reports = [op for op in _overlapping(table, since, until) if op.process in hosts]
    periods = list(_periods(reports, times))
    stalls = sum(1 for lost_ns in _severe_losses(periods) if lost_ns > 0 and lost_ns >= table.run.detection_ns)
    waiting = sorted({str(op.process) for op in reports}, key=table.run.sid)
    return CpuDelay(waiting, round(sum(period.lost_ns for period in periods)), stalls)


def _overlapping(table: Table, since: int, until: int) -> list[Op]:
    """Returns the `cpu-wait` reports whose spans overlap the period from `since` to `until`."""
    reports, longest_span_ns = _index(table.root).of(table.record.cpu_reports)
    first, end = (bisect_right(reports, time, key=attrgetter("time")) for time in (since, until + longest_span_ns))
    return [op for op in reports[first:end] if op.time - op.value.span_ns < until]


class _ReportIndex:
    """Keeps the `cpu-wait` reports sorted by time. During a run, new reports arrive while the table stays the same."""

    def __init__(self) -> None:
        self._last: Op | None = None
        self._by_time: list[Op] = []
        self._longest_span_ns = 0

    def of(self, reports: list[Op]) -> tuple[list[Op], int]:
        """Returns these reports sorted by time, and the longest span that any of them covers, in ns."""
        if len(reports) != len(self._by_time) or reports[-1] is not self._last:
            self._last, self._by_time = reports[-1], sorted(reports, key=attrgetter("time"))
            self._longest_span_ns = max(op.value.span_ns for op in reports)
        return self._by_time, self._longest_span_ns


@derived
def _index(table: Table) -> _ReportIndex:
    """Returns this table's cache of sorted `cpu-wait` reports, which is empty until it is first used."""
    return _ReportIndex()


def _severe_losses(periods: list[_Period]) -> Iterator[float]:
    """Yields the time lost, in ns, in each run of consecutive periods that are slow enough to be a stall."""
    lost_ns = 0.0
    for is_severe, consecutive in groupby(periods, lambda period: period.lost_share >= STALL_SHARE):
        if is_severe:
            lost_ns += sum(period.lost_ns for period in consecutive)
        elif sum(period.length_ns for period in consecutive) >= GAP_MAX_NS:
            yield lost_ns
            lost_ns = 0.0
    yield lost_ns


def _with_dependencies(table: Table, hosts: frozenset[str]) -> frozenset[str]:
    """Returns `hosts`, plus the services that they use and all coordinators."""
    used = [service for service in table.run.services if not hosts.isdisjoint(services.users(table, service))]
    return hosts.union(used, table.run.coordinators)


def _periods(reports: list[Op], times: Intervals) -> Iterator[_Period]:
    """Yields the periods between the starts and ends of `cpu-wait` reports, each with the time lost during `times`."""
    spans = {number: Intervals([(op.time - op.value.span_ns, op.time)]) for number, op in enumerate(reports)}
    shares = sweep(spans, lambda numbers: _lost_share([reports[number].value for number in sorted(numbers)]))
    for since, until, share in shares:
        yield _Period(share, share * times.within(since, until).length_ns, until - since)


def _lost_share(reports: list[CpuWait]) -> float:
    """Returns the share of its time, from 0 to 1, that a cluster loses while all of these reports apply."""
    if not reports:
        return 0.0
    one_after_another = sum(report.waited_ns / report.span_ns for report in reports)
    slowest_server = max(report.waited_ns / (report.waited_ns + report.ran_ns) for report in reports)
    return min(one_after_another, slowest_server)
