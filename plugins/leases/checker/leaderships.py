"""Divides each candidate's work reports into leaderships.

A leadership is one continuous period as leader, as far as the candidate's own output shows. It is *announced* if it has
a `lead` line or a fencing token. A *silence* is a gap between two work reports that is longer than the lease's pace.
A leadership ends:

1.  At a `lead` line, a `want` line or a different token.
2.  At any silence, if work is observed by a probe. Otherwise at a restart, and by the next two rules.
3.  At a silence longer than the lease, unless it is announced. A token from a volatile lock service does not count.
4.  At a silence that contains the last work report of a newer rival, unless it is announced. If that rival also began
    during the silence, it is `unclear` whether the candidate ever gave up leadership.

The time of each unit of work is only known to lie within a window, so only part of a leadership is certain:

    windows of its work reports   |--------|--|--|--|--|------------|        the last one spans a pause
    certainly in progress                begun ====== lasted

Example: A works, is silent for longer than its lease of 4 s, and works again.

    >>> from onethrone.plugins.leases.checker.ops import WorkReport
    >>> ops = [Op(i, s * 10**9, "A", "info", "act", WorkReport(10**9)) for i, s in enumerate([1, 2, 3, 9, 10])]
    >>> [len(leadership.work_reports) for leadership in leaderships_of(LeaseTerms("etcd", 4, 6, 4), ops)]
    [3, 2]
"""

from __future__ import annotations

import statistics
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import pairwise

from onethrone.checker.facts.intervals import Intervals
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.plugins.leases.checker.candidates import earliest, lease_of
from onethrone.plugins.leases.checker.run_part import LeaseTerms

NEVER_MOVED = "leadership never moved from one candidate to another"
LINE_DELAY_NS = 200_000_000
"""Maximum time by which a line can be late on a host that reports no stall."""
SILENCE_NS = 1_000_000_000
"""Gaps between work reports up to this long are displayed as work. A slow candidate gets twice its usual pace."""


@dataclass(eq=False)
class CandidateLeadership:
    """One continuous period in which a candidate worked as leader. Times are in ns since the start of the run."""

    host: str
    work_reports: list[Op]
    position: int
    """The position of its first work report among the sorted ops."""
    token: int | None = None
    lead: Op | None = None
    """The `lead` op that announced this leadership, if any."""
    asked: Op | None = None
    """The host's last `want` or `started` op that came before it acquired this leadership's lease."""
    fresh_starts: int = 0
    """How many `lead` and `started` ops the host had before this leadership's first work report."""
    resumed: bool = False
    """Whether no line or restart marked the start. The first work report may then belong to the previous leadership."""
    unclear: CandidateLeadership | None = field(default=None, repr=False)
    """A rival's leadership within the short silence before this one. The two may really have overlapped."""

    @cached_property
    def begun(self) -> int:
        """The time by which the leadership had certainly begun."""
        return min(report.latest for report in self.work_reports)

    @cached_property
    def lasted(self) -> int:
        """The latest time at which the candidate was certainly still the leader."""
        return max(map(earliest, self.work_reports))

    @property
    def announced(self) -> bool:
        """Whether the candidate marked this leadership with a `lead` line or a token, so a silence does not end it."""
        return self.lead is not None or self.token is not None


@derived
def leaderships(table: Table) -> list[CandidateLeadership]:
    """Returns the leaderships of a run, in the order in which they had begun."""
    return leaderships_of(lease_of(table), table.ops("act", "lead", "want", "started", "stopped"))


@derived
def working(table: Table, host: str) -> Intervals:
    """Returns when a candidate was seen working as leader, as the timeline displays it. No verdict depends on this."""
    work_reports = table.by_host("act")[host]
    paces_ns = [
        (report.time - last.time) // (report.value.folded + 1)
        for last, report in pairwise(work_reports)
        if report.value.folded
    ]
    silence_ns = max([SILENCE_NS, *(2 * pace_ns for pace_ns in paces_ns[-1:])])
    return Intervals(
        (last.time if report.value.folded or report.time - last.time <= silence_ns else report.time, report.time + 1)
        for last, report in pairwise(work_reports[:1] + work_reports)
    )


@derived
def usual_pace_ns(table: Table) -> int:
    """Returns the median window of the work reports: how long a unit of work takes, and how precisely it is timed.

    The first report of each leadership is left out, because its window includes the wait for the lease. Returns 0 if
    that leaves none.
    """
    windows_ns: list[int] = [
        report.value.window_ns for leadership in leaderships(table) for report in leadership.work_reports[1:]
    ]
    return statistics.median_low(windows_ns or [0])


def has_moved(table: Table) -> bool:
    """Returns True if at least two different candidates worked as leader before the final shutdown."""
    return (
        len(
            {
                leadership.host
                for leadership in leaderships(table)
                if leadership.work_reports[0].time < table.shutdown_at
            }
        )
        > 1
    )


def why_untested(table: Table) -> str | None:
    """Returns `NEVER_MOVED` if the default faults never changed the leader, or else None."""
    return NEVER_MOVED if table.run.default_faults and not has_moved(table) else None


def leaderships_of(lease: LeaseTerms, ops: Sequence[Op]) -> list[CandidateLeadership]:
    """Divides the candidates' sorted, parsed ops into leaderships, ordered by when they began. It needs no table."""
    positions = {op.index: position for position, op in enumerate(ops)}
    hosts = dict.fromkeys(str(op.process) for op in ops)
    parts = [leadership for host in hosts for leadership in _by_own_lines(host, ops, lease)]
    if not lease.probed:
        by_end = sorted(parts, key=_last_time)
        parts = [part for whole in parts for part in _divide(whole, by_end, positions, lease)]
    return sorted(parts, key=lambda leadership: (leadership.begun, leadership.position))


def _last_time(leadership: CandidateLeadership) -> int:
    """Returns the time of a leadership's last work report, in ns."""
    return leadership.work_reports[-1].time


def _silence_ns(previous: Op, report: Op, lease: LeaseTerms) -> int:
    """Returns the gap between a host's consecutive work reports if it is long enough to be a silence, or else 0."""
    gap_ns = report.time - previous.time
    return gap_ns if not report.value.folded and gap_ns > lease.pace_ns else 0


def _by_own_lines(host: str, ops: Sequence[Op], lease: LeaseTerms) -> list[CandidateLeadership]:
    """Divides one host's work reports into leaderships, using only that host's own ops.

    A leadership ends at a `lead`, a `want`, a restart, a new token or a long silence.
    """
    own: list[CandidateLeadership] = []
    lead: Op | None = None
    asked: Op | None = None
    started: Op | None = None
    first_line: Op | None = None  # of the host's current process
    used_tokens: set[int] = set()
    fresh_starts, has_ended, is_waiting = 0, True, False
    for position, op in enumerate(ops):
        if op.process != host or (lease.probed and op.f in ("started", "stopped")):
            continue
        first_line = None if op.f == "started" else first_line or op
        if op.f != "act":
            has_ended, is_waiting = True, op.f == "want"
            if op.f == "lead":
                lead = op
            if op.f == "started":
                started = op
            if op.f in ("want", "started"):
                asked = op
            if op.f in ("lead", "started"):
                fresh_starts += 1
            continue
        # Work with a token that the host has used before may be late, so it does not show that a `want` was answered.
        is_new_token = op.value.token not in used_tokens
        is_answer = is_waiting and is_new_token
        if has_ended or not _continues(own[-1], op, lease):
            token = lead.value.token if lead else None
            # Once the last `want` is answered, another token without a `lead` may be late work from before it.
            # But a process that began with a `want` acquired none of its tokens before that first `want`.
            competing_since = first_line if is_new_token and first_line and first_line.f == "want" else started
            since = asked if has_ended or is_answer else competing_since
            own.append(CandidateLeadership(host, [], position, token, lead, since, fresh_starts, resumed=not has_ended))
            has_ended, lead = False, None
        own[-1].work_reports.append(op)
        if op.value.token is not None:
            own[-1].token = op.value.token
            used_tokens.add(op.value.token)
        is_waiting = is_waiting and not is_answer
    return own


def _continues(leadership: CandidateLeadership, report: Op, lease: LeaseTerms) -> bool:
    """Returns True if a work report belongs to this leadership: no new token or long silence separates them."""
    if None not in (leadership.token, report.value.token) and leadership.token != report.value.token:
        return False
    silence_ns = _silence_ns(leadership.work_reports[-1], report, lease)
    if lease.probed:
        return not silence_ns
    # A volatile lock service may issue the same token again, so its token does not show that a leadership continues.
    announced = leadership.lead is not None if lease.volatile else leadership.announced
    return announced or silence_ns <= lease.duration_ns


def _divide(
    leadership: CandidateLeadership, by_end: list[CandidateLeadership], positions: dict[int, int], lease: LeaseTerms
) -> list[CandidateLeadership]:
    """Splits an unannounced leadership at each silence in which a newer rival's leadership ended.

    After a first work report that may be a late line of an earlier leadership, an older rival counts too. `by_end` has
    all leaderships sorted by their last work report, and `positions` maps op indexes to positions among the sorted ops.
    """
    if leadership.announced:
        return [leadership]
    parts = [
        CandidateLeadership(
            leadership.host,
            leadership.work_reports[:1],
            leadership.position,
            asked=leadership.asked,
            fresh_starts=leadership.fresh_starts,
            resumed=leadership.resumed,
        )
    ]
    for previous, report in pairwise(leadership.work_reports):
        if _silence_ns(previous, report, lease):
            first = bisect_right(by_end, previous.time, key=_last_time)
            ended = by_end[first : bisect_left(by_end, report.time, key=_last_time)]
            after = -1 if leadership.resumed and previous is leadership.work_reports[0] else leadership.position
            if rivals := [other for other in ended if other.host != leadership.host and other.position > after]:
                within = next(
                    (rival for rival in rivals if previous.time < rival.work_reports[0].time < report.time), None
                )
                parts.append(
                    CandidateLeadership(
                        leadership.host,
                        [],
                        positions[report.index],
                        fresh_starts=leadership.fresh_starts,
                        resumed=True,
                        unclear=within,
                    )
                )
        parts[-1].work_reports.append(report)
    return parts
