"""Presents membership changes in the report: as table rows, as data for the timeline, and as phrases."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, NamedTuple

from onethrone.checker.text.plural import plural
from onethrone.harness.report.changes.table import ROWS_MAX, most_important
from onethrone.harness.report.formatting import US, duration, sentence, truncate, visible
from onethrone.harness.results.timeline.membership import MembershipHistory, RecordedChange
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.nemesis.formatting import join_names

ERROR_MAX = 300
"""Maximum length of a quoted error from the system, in characters."""


class MemberRow(NamedTuple):
    """The table row for one step of a membership change. All of its text is safe to print."""

    since: int
    until: int | None
    op: int
    fault: str
    change: str
    outcome: str
    voters: str
    """The voters after the step. Empty if the step did not take effect."""


class MemberTable(NamedTuple):
    """The table of a run's membership changes, with its introductory paragraph in `lead`."""

    lead: str
    rows: list[MemberRow]


def member_table(timeline: Timeline) -> MemberTable | None:
    """Builds the table of membership changes, or returns None if the run had none."""
    history = timeline.membership_history
    if not (changes := list(history.changes.values())):
        return None
    shown = most_important(changes, lambda change: change.voters is None, ROWS_MAX)
    first, last = (join_names(history.voters_at(time)) for time in (changes[0].requested - 1, timeline.now))
    done = sum(change.voters is not None for change in changes)
    lead = f"{done} of {plural(len(changes), 'membership change')} took effect. At the start, the voters were {first}."
    if history.membership.has_undecided:
        lead += " At the end, a change was still pending."
    else:
        lead += f" At the end, they were {last}."
    return MemberTable(visible(lead), [_row(change, history) for change in shown])


def _row(change: RecordedChange, history: MembershipHistory) -> MemberRow:
    """Builds the table row of a membership change."""
    answer = f' The system responded "{truncate(change.error, ERROR_MAX)}".' if change.error else ""
    return MemberRow(
        change.requested,
        change.decided,
        change.op,
        visible(change.step.fault),
        sentence(change.noun, ()).removesuffix("."),
        visible(f"{describe_outcome(change, history)}.{answer}"),
        visible(" ".join(change.voters or ())),
    )


def describe_outcome(change: RecordedChange, history: MembershipHistory) -> str:
    """Describes how a membership change ended, such as "Confirmed after 210 ms" or "Pending: ..."."""
    if change.decided is None:
        awaited = history.membership.not_listing(change.step)
        if awaited:
            return f"Pending: {join_names(awaited)} did not report the new membership"
        return "Pending: the change was never confirmed"
    if change.voters is not None:
        outcome = "Confirmed"
    elif change.outcome == "fail":
        outcome = "Rejected"
    else:
        outcome = "Superseded"
    return f"{outcome} after {duration(change.decided - change.requested)}"


def change_name(change: RecordedChange) -> str:
    """Returns a phrase for a membership change, such as "the removal of n1 (f2)"."""
    return change.noun + (f" ({change.step.fault})" if change.step.fault else "")


def membership_data(timeline: Timeline, hosts: Iterable[str]) -> dict[str, Any]:
    """Returns each host's membership status over time, for the timeline, or {} if membership is fixed.

    Each status lasts from `a` to `b`, in microseconds.
    """
    if not timeline.shows_membership:
        return {}
    return {
        "membership": [
            [
                {"a": since // US, "b": until // US, "status": entry.status}
                | {"isUndecided": entry.is_undecided, "why": visible(change_name(entry.change)) if entry.change else ""}
                for since, until, entry in timeline.membership_history.spans(host, timeline.now)
            ]
            for host in hosts
        ]
    }
