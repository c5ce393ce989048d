"""What the report of a run with a lease has in place of elections: its takeovers, its limits, and their drawing."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from onethrone.checker.facts.table import Table
from onethrone.checker.leases.allowances import ALLOWANCES
from onethrone.checker.leases.mutual_exclusion import describe_spans
from onethrone.checker.plural import plural
from onethrone.checker.results import Violation
from onethrone.checker.schema import LeaseTerms
from onethrone.harness.common.timeline import Timeline
from onethrone.harness.report.causes.leases import describe_lease_failover, explain_lease_failover
from onethrone.harness.report.causes.record import RunRecord
from onethrone.harness.report.changes.lease_failovers import (
    SLACK_NS,
    LeaseFailover,
    began_together,
    lease_failovers_of,
    overlapping,
)
from onethrone.harness.report.changes.record import CAUSES
from onethrone.harness.report.changes.table import ROWS_MAX, ChangeRow, ChangeTable, Figure, most_important, tally
from onethrone.harness.report.explanation import NO_EXPLANATION, Explanation, explanation_from, tell
from onethrone.harness.report.formatting import US, duration, sentence, visible
from onethrone.harness.report.timeline.drawing import leader_row
from onethrone.harness.report.violations import span_of

LIMITS_MAX = 20
"""Maximum number of limits that the page lists.  The timeline shows all."""

FENCE = (
    "No lease can prevent this. To make it harmless, use fencing: send the lease's token with every write, "
    "and make the receiver reject any token lower than the highest it has seen."
)

_LABELS = {"crashed": "exited", "unknown": "no fault"}
"""A careful candidate exits on purpose, and may give up its lease without any fault."""

_Overlap = tuple[int | None, Violation]
"""An overlap comes with the number of its violation, or with None if it is a limit."""


class LimitRow(NamedTuple):
    """An overlap that no lease can prevent."""

    limit: Violation
    cause: str
    explanation: Explanation


class LeaseView(NamedTuple):
    """Everything that a report says about a lease, apart from violations."""

    terms: LeaseTerms
    setup: str
    """Such as "3 candidates, 15 s lease in kubernetes"."""
    changes: ChangeTable
    limits: list[LimitRow]
    """The longest first."""
    limit_count: int
    longest_overlap: tuple[int, int] | None
    explanation: Explanation
    """Of the longest limit, or else of the slowest takeover."""
    data: dict[str, Any]
    """What the script draws (`static/lease.js`).  The row of leaders shows who acts, and an "epoch" is a leadership."""
    advice: str = FENCE


def lease_view(
    record: RunRecord, table: Table, violations: Sequence[Violation], limits: Sequence[Violation]
) -> LeaseView | None:
    """The view of a whole run; None if it has no lease.  `violations` are in the order of their numbers."""
    timeline = record.timeline
    if timeline.lease is None:
        return None
    overlaps = [(number, violation) for number, violation in enumerate(violations, 1) if violation.code == "overlap"]
    failovers, numbered = lease_failovers_of(timeline), [*overlaps, *((None, limit) for limit in limits)]
    rows = [_row(timeline, failover, numbered) for failover in failovers]
    slowest = max(zip(failovers, rows, strict=True), key=lambda pair: _importance(pair[1]), default=None)
    longest = sorted(limits, key=_length_ns, reverse=True)[:LIMITS_MAX]
    limit_rows = [LimitRow(limit, _describe_cause(limit), tell(record, limit)) for limit in longest]
    explanation = explanation_from(explain_lease_failover(timeline, slowest[0]), record) if slowest else NO_EXPLANATION
    spans = [span for _, overlap in numbered for span in overlap.spans]
    gaps = timeline.lease_leaderships.gaps(table, min(timeline.shutdown, timeline.now))
    return LeaseView(
        timeline.lease,
        _setup(timeline, timeline.lease),
        _table(timeline, rows),
        limit_rows,
        len(limits),
        max(spans, key=lambda span: span[1] - span[0], default=None),
        limit_rows[0].explanation if limit_rows else explanation,
        _data(timeline, gaps, numbered),
    )


def _data(timeline: Timeline, gaps: Sequence[tuple[int, int]], overlaps: Sequence[_Overlap]) -> dict[str, Any]:
    hosts, leaderships = list(timeline.transitions), timeline.lease_leaderships
    number_of = {id(leadership): number for number, leadership in enumerate(leaderships.all)}
    spans = leaderships.spans()
    bars = [(number_of[id(own)], hosts.index(own.host), span.since, span.until) for span, own in spans]
    tokens = ["" if own.token is None else str(own.token) for own in leaderships.all]  # as texts: they may have 64 bits
    limits_first = sorted(overlaps, key=lambda pair: pair[0] is not None)  # so that violations are drawn over them
    drawn = [_overlap_data(timeline, overlap, is_limit=number is None) for number, overlap in limits_first]
    report_counts = [span.report_count for span, _ in spans]
    return leader_row(bars, gaps) | {"lease": {"tokens": tokens, "reportCounts": report_counts, "overlaps": drawn}}


def _overlap_data(timeline: Timeline, overlap: Violation, *, is_limit: bool) -> dict[str, Any]:
    """`stale` is the lane of the old holder; it is null if the two began together, so that neither is older."""
    hosts, leaderships, (since, until) = list(timeline.transitions), overlapping(timeline, overlap), span_of(overlap)
    has_older = len(leaderships) == 2 and not began_together(timeline, *leaderships)
    return {
        "a": since // US,
        "b": until // US,
        "spans": [[a // US, b // US] for a, b in overlap.spans or [(until, until)]],
        "hosts": [hosts.index(host) for host in overlap.servers if host in hosts],
        "stale": hosts.index(leaderships[0].host) if has_older else None,
        "isLimit": is_limit,
        "message": f"This is not a violation, because {_describe_cause(overlap)}." if is_limit else "",
    }


def _describe_cause(limit: Violation) -> str:
    return ALLOWANCES.get(limit.explained_by or "", "no lease can prevent it")


def _length_ns(overlap: Violation) -> int:
    return round(overlap.numbers.get("overlap_s", 0) * 1e9)


def _setup(timeline: Timeline, lease: LeaseTerms) -> str:
    candidates, stores = plural(len(timeline.candidates), "candidate"), len(timeline.voters)
    if not stores:
        return f"{candidates}, no lock service"
    servers = f" on {stores} servers" if stores > 1 else ""
    assumed = " (assumed)" if lease.assumed else ""
    return visible(f"{candidates}, {lease.duration_s:g} s lease{assumed} in {lease.store}{servers}")


def _importance(row: ChangeRow) -> tuple[bool, int]:
    """Takeovers with an overlap come first, and then the slowest."""
    return bool(row.figures[-1].link), row.change.length_ns


def _table(timeline: Timeline, rows: list[ChangeRow]) -> ChangeTable:
    if labels := [_LABELS.get(row.change.cause, CAUSES[row.change.cause].label) for row in rows]:
        lead = f"The lease failed over {tally(labels)}."
    else:
        lead = "There was no failover." if timeline.lease_leaderships.all else "No candidate ever worked as leader."
    headings = ["Why the old holder lost the lease", "Time since the fault", "Gap or overlap", "New holder"]
    return ChangeTable(
        "Failovers", "failover", [lead], headings, most_important(rows, _importance, ROWS_MAX), len(rows)
    )


def _row(timeline: Timeline, failover: LeaseFailover, overlaps: Sequence[_Overlap]) -> ChangeRow:
    disruption, again = failover.blame.disruption, " again" if failover.new_leader == failover.old_leader else ""
    return ChangeRow(
        failover,
        (failover.until, None),
        sentence(describe_lease_failover(timeline, failover), timeline.transitions),
        [],
        [Figure(duration(failover.until - disruption.since) if disruption else ""), _in_between(failover, overlaps)],
        visible(failover.new.host),
        again + ("" if failover.epoch is None else f", token\u00a0{failover.epoch}"),
    )


def _in_between(failover: LeaseFailover, overlaps: Sequence[_Overlap]) -> Figure:
    old, new = failover.old, failover.new
    for number, overlap in overlaps:
        since, until = span_of(overlap)
        is_then = since <= min(old.until, new.until) + SLACK_NS and new.since <= until
        if is_then and {old.host, new.host} == set(overlap.servers):
            both = f"two leaders {describe_spans(overlap.spans)}" if overlap.spans else "the old holder resumed work"
            return (
                Figure(both, link=f"violation-{number}") if number else Figure(f"{both} (unavoidable)", link="limits")
            )
    if failover.length_ns < 0:
        return Figure(f"the old holder's last ACT line arrived {duration(-failover.length_ns)} later")
    return Figure(f"no leader for {duration(failover.length_ns)}")
