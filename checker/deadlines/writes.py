"""Measures the gaps in which no server of a group acknowledged a write, for `availability`.

    writes      ok  ok  ok  x  x  x  x  x  x  x  x              x  x  ok  ok
    gap                   |<----------------------------------------->|
    few-tries                                     |------------|

An attempt counts only if it went through a member of the majority, or through the leader if followers may refuse it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import NamedTuple

from onethrone.checker.deadlines.common import RequestGap
from onethrone.checker.deadlines.interface import Gap, GapRule, instants
from onethrone.checker.deadlines.leaders import compared, head_starts
from onethrone.checker.deadlines.majority import MajorityGap
from onethrone.checker.facts import writes
from onethrone.checker.facts.conditions import (
    NOBODY,
    HealthyMajority,
    certain_majority,
    conditions,
    parties,
)
from onethrone.checker.facts.fact import EFFECTS, View
from onethrone.checker.facts.intervals import Intervals, StepFunction, union
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.model.results import Reason
from onethrone.checker.model.schema import RunOp


class WriteGap(MajorityGap, RequestGap):
    """A period without an acknowledged write, while writers were active."""

    title = "`availability`"
    idle_reason = Reason("few-tries", "clients did not keep trying on the servers that should have accepted writes")

    def idle(self, table: Table) -> Intervals:
        """Returns the times outside the series of failed attempts."""
        return self.outside(series(table, (one for one in failures_around(table, self) if one.counts)))


def gaps(table: Table) -> Iterator[WriteGap]:
    """Yields each period without an acknowledged write, once for each view of the faults."""
    for span in _writing(table) - writes.served(table):
        gap = WriteGap(NOBODY, *span, deadline_ns(table.run), label="without an acknowledged write")
        yield gap
        if gap.until - gap.since > gap.deadline_ns:
            yield replace(gap, faults="may")


def writable_periods(table: Table, majorities: StepFunction[HealthyMajority | None]) -> Iterator[Gap]:
    """Yields each period in which one of these majorities could accept writes, and writers certainly could reach it."""
    for span in _writing(table):
        for since, until, majority in majorities.within(*span):
            if majority and not majority.is_read_only:
                for reachable in unreachable(table, majority.hosts, "may").gaps(since, until):
                    yield Gap(majority.hosts, *reachable, deadline_ns(table.run))


def _writing(table: Table) -> Intervals:
    return writes.load(table).within(table.started_at, min(table.shutdown_at, table.stopping_at))


def deadline_ns(run: RunOp) -> int:
    """Returns the longest time that a healthy majority may go without acknowledging a write."""
    return max(run.convergence_ns, round((run.deadlines.availability_s or 0) * 1e9)) + run.client_timeout_ns


def longest_pause_ns(run: RunOp) -> int:
    """Returns how long clients may pause after a failed write, and still count as trying to write without a break."""
    return max(run.client_timeout_ns, run.convergence_ns // 3)


class FailedAttempt(NamedTuple):
    """An attempt to write that did not succeed, and the time during which its client waited, in ns."""

    since: int
    until: int
    op: Op
    counts: bool
    """Whether the attempt should have succeeded, and the client itself was not stalled."""
    was_stalled: bool = False
    """Whether the client took more than twice its timeout, so that the failure may be its own."""


def failed_attempts(table: Table, since: int, until: int) -> list[FailedAttempt]:
    """Returns the attempts to write that began between `since` and `until` and were not acknowledged."""
    failures, timeout_ns = [], table.run.client_timeout_ns
    for invoke, answer in (attempt for attempt in writes.attempts(table, since, until) if not attempt.is_ok):
        took_ns = max(0, answer.time - invoke.time) if answer else timeout_ns
        op, end = answer or invoke, invoke.time + min(took_ns, timeout_ns)
        had_to_succeed = must_serve(table, op.server, invoke.time) and must_serve(
            table, op.server, min(end, until - 1), has_led=True
        )
        was_stalled = took_ns > 2 * timeout_ns
        failures.append(FailedAttempt(invoke.time, end, op, had_to_succeed and not was_stalled, was_stalled))
    return failures


def failures_around(table: Table, gap: Gap) -> list[FailedAttempt]:
    """Returns the failed attempts between the acknowledged writes before and after a gap."""
    # A series may have begun before this gap, as early as in the instant of the last acknowledgement.
    since, until = writes.served(table).gaps(0, gap.until)[-1]
    return failed_attempts(table, since - 1, writes.served(table).first_from(until))


def series(table: Table, failures: Iterable[FailedAttempt]) -> Intervals:
    """Returns the times at which these attempts followed each other without too long a pause."""
    pause_ns = longest_pause_ns(table.run)
    # Padding merges attempts that are less than a pause apart into one series. It is then taken off again.
    padded = Intervals((one.since, one.until + pause_ns) for one in failures)
    return Intervals((start, end - pause_ns) for start, end in padded)


def must_serve(table: Table, server: str | None, time: int, *, has_led: bool = False) -> bool:
    """Returns True if a write through `server` must succeed at `time`, in ns. A `server` of None means any voter.

    `has_led` says that the server was the leader when the write arrived. Losing leadership within a healthy majority
    does not entitle it to fail the write.
    """
    majority = certain_majority(table).at(time)
    if majority is None or majority.is_read_only or time in table.when("no-clients", of=server).may:
        return False
    starting = {host for host, times in head_starts(table).items() if time in times}
    servers = majority.hosts - starting
    if (table.run.leader_reads or table.run.replication) and not (has_led and server in servers):
        # A gray leader outside the majority counts, if no member leads.
        followed = frozenset(leader for leader, hosts in parties(table, "recorded").at(time) if hosts & servers)
        servers = followed & servers or followed
    now = conditions(table, "sure").at(time)
    return (now.voters if server is None else {server}) <= servers & now.settled


@derived
def _handovers(table: Table) -> Intervals:
    """Returns the instants at which a leader stepped down because the nemesis asked it to."""
    times: list[int] = []
    for request in (fault for fault in table.faults if fault.is_request):
        first, answer = request.steps[0]
        deadline = (answer or first).time + table.run.detection_ns
        for host in request.value.hosts:
            terms = table.when("leads", of=host).recorded
            times += (until for _, until in terms if request.since <= until <= deadline)
    return instants(times)


@derived
def unreachable(table: Table, hosts: frozenset[str], view: View) -> Intervals:
    """Returns the times at which a fault kept the writers from a leader among these hosts."""
    isolation = [(fact.host, extent.seen(view)) for fact, extent in table.rows("no-clients") if fact.host in hosts]
    blocked = union(times & table.when("leads", of=host).may for host, times in isolation)
    if table.group is not None and len(table.run.voters) < len(table.run.ensemble):
        blocked |= table.when(*EFFECTS).seen(view)  # values go to all groups in turn, and others may have no majority
    return blocked


def _blocked(table: Table, gap: WriteGap, view: View) -> Intervals:
    periods = gap.expected(table)
    return union(unreachable(table, one.hosts, view).within(since, until) for since, until, one in periods if one)


RULES = (
    GapRule(
        name="clients-isolated",
        applies_to=WriteGap,
        effect="splits",
        label="while a fault kept clients from the leader",
        when="A fault isolates the majority's leader from the clients. In a [group](#groups) that is not on all "
        "servers, any fault counts, because the clients may be stuck on another group.",
        allowance=lambda table, gap: _blocked(table, gap, "sure"),
        uncertainty=lambda table, gap: _blocked(table, gap, "may"),
    ),
    GapRule(
        name="handover",
        applies_to=WriteGap,
        effect="splits",
        label="for a handover",
        when="A leader steps down within the detection time after the nemesis asked it to.",
        allowance=lambda table, _: _handovers(table),
    ),
    GapRule(
        name="already-reported",
        applies_to=WriteGap,
        effect="splits",
        label="already reported as a late election",
        when="The time is part of a finding of `convergence` or `gray-failures`. One outage is one finding.",
        allowance=lambda table, _: Intervals(piece.gap.span for piece in compared(table).missed),
    ),
)
