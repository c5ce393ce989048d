"""Changes of membership in the report: as rows of a table, as data for the timeline, and as parts of sentences."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, NamedTuple

from onethrone.checker.plural import plural
from onethrone.harness.common.roster import RecordedChange, Roster
from onethrone.harness.common.timeline import Timeline
from onethrone.harness.report.changes.table import ROWS_MAX, most_important
from onethrone.harness.report.formatting import US, duration, sentence, truncate, visible
from onethrone.nemesis.formatting import join_names

ERROR_MAX = 300
"""Maximum length of a system's answer."""


class MemberRow(NamedTuple):
    """One step of a change.  All of its text is safe to print."""

    since: int
    until: int | None
    op: int
    fault: str
    change: str
    outcome: str
    voters: str
    """After it; empty unless it has happened."""


class MemberTable(NamedTuple):
    """The changes of a run."""

    lead: str
    rows: list[MemberRow]


def member_table(timeline: Timeline) -> MemberTable | None:
    """None for a run without changes."""
    roster = timeline.roster
    if not (changes := list(roster.changes.values())):
        return None
    shown = most_important(changes, lambda change: change.voters is None, ROWS_MAX)
    first, last = (join_names(roster.voters_at(time)) for time in (changes[0].requested - 1, timeline.now))
    done = sum(change.voters is not None for change in changes)
    lead = f"{done} of {plural(len(changes), 'membership change')} took effect. At the start, the voters were {first}."
    if roster.membership.has_undecided:
        lead += " At the end, a change was still pending."
    else:
        lead += f" At the end, they were {last}."
    return MemberTable(visible(lead), [_row(change, roster) for change in shown])


def _row(change: RecordedChange, roster: Roster) -> MemberRow:
    answer = f' The system responded "{truncate(change.error, ERROR_MAX)}".' if change.error else ""
    return MemberRow(
        change.requested,
        change.decided,
        change.op,
        visible(change.step.fault),
        sentence(change.noun, ()).removesuffix("."),
        visible(f"{describe_outcome(change, roster)}.{answer}"),
        visible(" ".join(change.voters or ())),
    )


def describe_outcome(change: RecordedChange, roster: Roster) -> str:
    """Such as "Confirmed after 210 ms", or "Pending: n2 and n3 did not report the new membership"."""
    if change.decided is None:
        awaited = roster.membership.not_listing(change.step)
        if awaited:
            return f"Pending: {join_names(awaited)} did not report the new membership"
        return "Pending: the change was never confirmed"
    outcome = "Confirmed" if change.voters is not None else "Rejected" if change.outcome == "fail" else "Superseded"
    return f"{outcome} after {duration(change.decided - change.requested)}"


def change_name(change: RecordedChange) -> str:
    """Such as "the removal of n1 (f2)"."""
    return change.noun + (f" ({change.step.fault})" if change.step.fault else "")


def roster_data(timeline: Timeline, hosts: Iterable[str]) -> dict[str, Any]:
    """For each lane, its statuses from `a` to `b`, in microseconds.  Empty if the members are the same all the time."""
    if not timeline.has_roster:
        return {}
    return {
        "roster": [
            [
                {"a": since // US, "b": until // US, "status": entry.status}
                | {"isUndecided": entry.is_undecided, "why": visible(change_name(entry.change)) if entry.change else ""}
                for since, until, entry in timeline.roster.spans(host, timeline.now)
            ]
            for host in hosts
        ]
    }
