"""What the report of a run with a lease has in place of elections: its takeovers, its limits, and their drawing."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any, NamedTuple

from onethrone.checker.leases.excuses import EXCUSES
from onethrone.checker.plural import plural
from onethrone.checker.results import Violation
from onethrone.checker.schema import LeaseTerms
from onethrone.harness.common.timeline import Timeline
from onethrone.harness.report.causes.leases import describe_loss, takeover_cause
from onethrone.harness.report.causes.record import RunRecord
from onethrone.harness.report.changes.takeovers import SLACK_NS, Takeover, began_together, overlapping, takeovers_of
from onethrone.harness.report.formatting import US, visible
from onethrone.harness.report.story import NO_STORY, Story, story_from, tell
from onethrone.harness.report.violations import span_of

ROWS_MAX = 100
LIMITS_MAX = 20
"""Maximum number of takeovers, and of limits, that the page lists.  The timeline shows all."""

FENCE = (
    "No lease can prevent this. To make it harmless, fence: send the lease's token with every write, "
    "and have the receiver refuse a token lower than one that it has seen."
)


class TakeoverRow(NamedTuple):
    """A takeover as the page lists it.  Its text is safe to print."""

    takeover: Takeover
    why: str
    holder: str
    fault: str
    after_fault_ns: int | None
    """From the fault to the new holder's first act."""
    overlap: Violation | None
    violation: int | None
    """The number of `overlap` in the report; None for a limit."""


class LimitRow(NamedTuple):
    """An overlap that no lease can prevent."""

    limit: Violation
    excuse: str
    story: Story


class LeaseView(NamedTuple):
    """Everything that a report says about a lease, apart from violations."""

    terms: LeaseTerms
    setup: str
    """Such as "3 candidates, a lease of 15 s in kubernetes"."""
    rows: list[TakeoverRow]
    """If there are too many: those with an overlap, and then the slowest."""
    takeovers: int
    causes: list[tuple[str, int]]
    """How often the lease was lost for each cause, the most frequent first."""
    limits: list[LimitRow]
    """The longest first."""
    limit_count: int
    longest_gap: tuple[int, int] | None
    """The longest time in which nobody acted."""
    longest_overlap: tuple[int, int] | None
    story: Story
    """Of the longest limit, or else of the slowest takeover."""
    advice: str = FENCE


def lease_view(record: RunRecord, violations: Sequence[Violation], limits: Sequence[Violation]) -> LeaseView | None:
    """The view of a whole run; None if it has no lease.  `violations` are in the order of their numbers."""
    timeline = record.timeline
    if timeline.lease is None:
        return None
    overlaps = [(number, violation) for number, violation in enumerate(violations, 1) if violation.code == "overlap"]
    rows = [_row(timeline, takeover, [*overlaps, *((None, o) for o in limits)]) for takeover in takeovers_of(timeline)]
    ranked = sorted(rows, key=lambda row: (row.overlap is not None, row.takeover.gap_ns), reverse=True)
    longest = sorted(limits, key=_length_ns, reverse=True)[:LIMITS_MAX]
    limit_rows = [LimitRow(limit, _excuse(limit), tell(record, limit)) for limit in longest]
    story = story_from(takeover_cause(timeline, ranked[0].takeover), record) if ranked else NO_STORY
    worst = max([*(violation for _, violation in overlaps), *limits], key=_length_ns, default=None)
    return LeaseView(
        timeline.lease,
        _setup(timeline, timeline.lease),
        sorted(ranked[:ROWS_MAX], key=lambda row: row.takeover.new.since),
        len(rows),
        Counter(row.takeover.blame.cause for row in rows).most_common(),
        limit_rows,
        len(limits),
        max(gaps_of(timeline), key=lambda gap: gap[1] - gap[0], default=None),
        span_of(worst) if worst else None,
        limit_rows[0].story if limit_rows else story,
    )


def gaps_of(timeline: Timeline) -> list[tuple[int, int]]:
    """The times in which nobody acted, from the first act until the run began to shut down."""
    return timeline.lease_leaderships.gaps(min(timeline.shutdown, timeline.now))


def lease_data(timeline: Timeline, violations: Sequence[Violation], limits: Sequence[Violation]) -> dict[str, Any]:
    """What the script draws (`static/lease.js`).  The row of leaders shows who acts, and an "epoch" is a leadership."""
    hosts, leaderships = list(timeline.transitions), timeline.lease_leaderships
    number_of = {id(leadership): number for number, leadership in enumerate(leaderships.all)}
    spans = leaderships.spans()
    return {
        "leaderships": {
            "e": [number_of[id(leadership)] for _, leadership in spans],
            "h": [hosts.index(leadership.host) for _, leadership in spans],
            "a": [span.since // US for span, _ in spans],
            "b": [span.until // US for span, _ in spans],
        },
        "outages": [[since // US, until // US] for since, until in gaps_of(timeline)],
        "lease": {
            "tokens": [
                "" if leadership.token is None else str(leadership.token) for leadership in leaderships.all
            ],  # may be 64 bits
            "acts": [span.acts for span, _ in spans],
            "overlaps": [_overlap_data(timeline, limit, is_limit=True) for limit in limits]
            + [_overlap_data(timeline, v, is_limit=False) for v in violations if v.code == "overlap"],
        },
    }


def _overlap_data(timeline: Timeline, overlap: Violation, *, is_limit: bool) -> dict[str, Any]:
    """`stale` is the lane of the old holder; it is null if the two began together, so that neither is older."""
    hosts, leaderships, (since, until) = list(timeline.transitions), overlapping(timeline, overlap), span_of(overlap)
    has_older = len(leaderships) == 2 and not began_together(timeline, *leaderships)
    return {
        "a": since // US,
        "b": until // US,
        "hosts": [hosts.index(host) for host in overlap.servers if host in hosts],
        "stale": hosts.index(leaderships[0].host) if has_older else None,
        "isLimit": is_limit,
        "message": f"This is no violation, because {_excuse(overlap)}." if is_limit else "",
    }


def _excuse(limit: Violation) -> str:
    return EXCUSES.get(limit.excuse or "", "no lease can prevent it")


def _length_ns(overlap: Violation) -> int:
    since, until = span_of(overlap)
    return until - since


def _setup(timeline: Timeline, lease: LeaseTerms) -> str:
    candidates, stores = plural(len(timeline.candidates), "candidate"), len(timeline.voters)
    if not stores:
        return f"{candidates}, no store"
    servers = f" on {stores} servers" if stores > 1 else ""
    assumed = " (assumed)" if lease.assumed else ""
    return visible(f"{candidates}, a lease of {lease.duration_s:g} s{assumed} in {lease.store}{servers}")


def _row(timeline: Timeline, takeover: Takeover, overlaps: Sequence[tuple[int | None, Violation]]) -> TakeoverRow:
    old, new, blame = takeover
    own = (
        (number, overlap)
        for number, overlap in overlaps
        if {old.host, new.host} == set(overlap.servers)
        and span_of(overlap)[0] <= min(old.until, new.until) + SLACK_NS
        and new.since <= span_of(overlap)[1]
    )
    number, overlap = next(own, (None, None))
    why = describe_loss(timeline, takeover)
    return TakeoverRow(
        takeover,
        visible(why if why.startswith(old.host) else why[0].upper() + why[1:]),
        visible(new.host),
        visible(blame.disruption.fault.id) if blame.disruption else "",
        new.since - blame.disruption.since if blame.disruption else None,
        overlap,
        number,
    )
