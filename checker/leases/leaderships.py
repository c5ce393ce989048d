"""Divides each candidate's acts into leaderships.

A leadership is one time as the leader, as far as the candidate's own lines show it.  It is *announced* if it has a
`lead` or a token.  A *silence* is a gap between two acts that is longer than the lease's pace.  A leadership ends:

1.  At a `lead`, a `want` or another token.
2.  If acts are probed, at any silence.  Otherwise at a restart, and by the next two rules.
3.  At a silence longer than the lease, unless it is announced.  A volatile store's token does not count for that.
4.  At a silence in which a newer rival has its last act, unless it is announced.  If that rival also began in the
    silence, it is `unclear` whether the lead was ever given up.

An act is dated by a window, so a leadership has a part that is sure:

    windows of its acts    |--------|--|--|--|--|------------|        the last one spans a pause
    surely in progress            begun ====== lasted

Example: A acts, falls silent for longer than its lease of 4 s, and acts again.

    >>> from onethrone.checker.schema import WorkReport
    >>> acts = [Op(i, s * 10**9, "A", "info", "act", WorkReport(10**9)) for i, s in enumerate([1, 2, 3, 9, 10])]
    >>> [len(leadership.work_reports) for leadership in leaderships_of(LeaseTerms("etcd", 4, 6, 4), acts)]
    [3, 2]
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import pairwise

from onethrone.checker.facts.candidates import earliest, lease_of
from onethrone.checker.facts.intervals import Intervals
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.schema import LeaseTerms

NEVER_MOVED = "leadership never moved from one candidate to another"
SILENCE_NS = 1_000_000_000
"""The longest time between two acts that is always shown as acting.  A slow candidate gets twice its usual pace."""


@dataclass(eq=False)
class Leadership:
    """Consecutive acts of one candidate as the leader.  Times are nanoseconds of the run."""

    host: str
    work_reports: list[Op]
    position: int
    """The position of its first act among the sorted ops."""
    token: int | None = None
    lead: Op | None = None
    """The `lead` that announced it."""
    asked: Op | None = None
    """The host's last `want` or `started` before it."""
    claims: int = 0
    """How often its host has reported `lead` or has started, before its first act."""
    resumed: bool = False
    """Whether no line and no restart marked its beginning.  Its first act may then end the leadership before."""
    unclear: Leadership | None = field(default=None, repr=False)
    """A rival's leadership that lay within the short silence before this one, which may therefore not be new."""

    @cached_property
    def begun(self) -> int:
        """The time by which it had surely begun."""
        return min(report.latest for report in self.work_reports)

    @cached_property
    def lasted(self) -> int:
        """The time until which it surely lasted."""
        return max(map(earliest, self.work_reports))

    @property
    def announced(self) -> bool:
        """Whether its program says when a leadership begins, so that a silence does not end this one."""
        return self.lead is not None or self.token is not None


@derived
def leaderships(table: Table) -> list[Leadership]:
    """Returns the leaderships of a run, in the order in which they had begun."""
    return leaderships_of(lease_of(table), table.ops("act", "lead", "want", "started", "stopped"))


@derived
def working(table: Table, host: str) -> Intervals:
    """Returns when a candidate was seen to act, as its lane shows it.  No verdict depends on this."""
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


def has_moved(table: Table) -> bool:
    """Whether two candidates acted before our shutdown."""
    return len({one.host for one in leaderships(table) if one.work_reports[0].time < table.shutdown_at}) > 1


def leaderships_of(lease: LeaseTerms, ops: Sequence[Op]) -> list[Leadership]:
    """Returns the same from the candidates' sorted, parsed ops alone."""
    positions = {op.index: position for position, op in enumerate(ops)}
    hosts = dict.fromkeys(str(op.process) for op in ops)
    parts = [one for host in hosts for one in _by_own_lines(host, ops, lease)]
    if not lease.probed:
        by_end = sorted(parts, key=_last_time)
        parts = [part for whole in parts for part in _divide(whole, by_end, positions, lease)]
    return sorted(parts, key=lambda leadership: (leadership.begun, leadership.position))


def _last_time(leadership: Leadership) -> int:
    return leadership.work_reports[-1].time


def _silence_ns(previous: Op, report: Op, lease: LeaseTerms) -> int:
    """The length of the silence between two consecutive acts of a host; 0 if there is none."""
    gap_ns = report.time - previous.time
    return gap_ns if not report.value.folded and gap_ns > lease.pace_ns else 0


def _by_own_lines(host: str, ops: Sequence[Op], lease: LeaseTerms) -> list[Leadership]:
    """Applies rules 1 to 3."""
    own: list[Leadership] = []
    lead: Op | None = None
    asked: Op | None = None
    claims, has_ended = 0, True
    for position, op in enumerate(ops):
        if op.process != host or (lease.probed and op.f in ("started", "stopped")):
            continue
        if op.f != "act":
            has_ended = True
            lead = op if op.f == "lead" else lead
            asked = op if op.f in ("want", "started") else asked
            claims += 1 if op.f in ("lead", "started") else 0
            continue
        if has_ended or not _continues(own[-1], op, lease):
            token = lead.value.token if lead else None
            own.append(Leadership(host, [], position, token, lead, asked, claims, resumed=not has_ended))
            has_ended, lead = False, None
        own[-1].work_reports.append(op)
        if op.value.token is not None:
            own[-1].token = op.value.token
    return own


def _continues(leadership: Leadership, report: Op, lease: LeaseTerms) -> bool:
    if None not in (leadership.token, report.value.token) and leadership.token != report.value.token:
        return False
    silence_ns = _silence_ns(leadership.work_reports[-1], report, lease)
    if lease.probed:
        return not silence_ns
    # A store that forgets may issue the same token again, so its token does not show that a leadership goes on.
    announced = leadership.lead is not None if lease.volatile else leadership.announced
    return announced or silence_ns <= lease.duration_ns


def _divide(
    leadership: Leadership, by_end: list[Leadership], positions: dict[int, int], lease: LeaseTerms
) -> list[Leadership]:
    """Applies rule 4.  After a first act that may be a late line, any rival counts."""
    if leadership.announced:
        return [leadership]
    parts = [
        Leadership(
            leadership.host,
            leadership.work_reports[:1],
            leadership.position,
            asked=leadership.asked,
            claims=leadership.claims,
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
                    Leadership(leadership.host, [], positions[report.index], claims=leadership.claims, unclear=within)
                )
        parts[-1].work_reports.append(report)
    return parts
