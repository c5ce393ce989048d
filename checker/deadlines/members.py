"""The rules for gaps in which one member kept failing requests, for `catch-up` and `checker.deadlines.forwarding`."""

from __future__ import annotations

from typing import Final

from onethrone.checker.analysis import recovery
from onethrone.checker.deadlines.common import RejoinGap, RequestGap
from onethrone.checker.deadlines.interface import Gap, GapRule
from onethrone.checker.facts import cpu, restarts
from onethrone.checker.facts.fact import View
from onethrone.checker.facts.intervals import ALWAYS, Intervals, Span
from onethrone.checker.facts.table import Table
from onethrone.checker.model.results import Reason

INTERRUPTED: Final = Reason("catching-up", "it had to rejoin, or the whole cluster was unavailable, during that time")


class MemberGap(RequestGap, RejoinGap):
    """The period from the first to the last of the requests that one member failed in a row."""

    title = "`catch-up` and `not-forwarding`"

    @property
    def host(self) -> str:
        """The member."""
        return min(self.hosts)

    def due(self, table: Table, view: View) -> Intervals:
        """Returns when the member certainly or possibly had to serve such requests."""
        return recovery.serving(table, self.host, view)

    def requests(self, table: Table) -> list[Span]:
        """Returns when each failed request was sent and when it ended, in the order in which they were sent."""
        raise NotImplementedError

    def pauses(self, table: Table, counted: Intervals) -> Intervals:
        """Returns when clients paused for too long, going only by the requests that they sent in `counted`."""
        raise NotImplementedError

    def idle(self, table: Table) -> Intervals:
        """Returns when clients paused for too long."""
        return self.pauses(table, ALWAYS)

    def shortage(self, table: Table) -> cpu.Shortage:
        """Returns what a lack of CPU time may have cost the member and its leaders."""
        return Gap(self.hosts.union(table.hosts("leads", *self.span)), *self.span, 0).shortage(table)

    def starting(self, table: Table, host: str) -> Intervals:
        """Returns the times from each restart of a server until it first served a request."""
        return restarts.silent(table, host)


def _possibly_not_due(table: Table, gap: MemberGap) -> Intervals:
    """Returns when the member may not have had to serve, and the times that only requests from then would cover."""
    due = gap.due(table, "sure")
    requests = [(sent_at, ended_at) for sent_at, ended_at in gap.requests(table) if sent_at in due]
    if not requests:
        return Intervals([gap.span])
    asked = due.within(requests[0][0], max(ended_at for _, ended_at in requests))
    return gap.outside(asked) | (gap.pauses(table, due) - gap.idle(table))


RULES = (
    GapRule(
        name="member-not-ready",
        applies_to=MemberGap,
        effect="subtracts",
        label="while it did not have to serve",
        when="The member is not part of a cluster that agrees on a leader, is in its [head start](#convergence), is "
        "isolated from clients, or has damaged data. For writes, also while the membership changes, or no server has "
        "acknowledged a write for half the deadline.",
        allowance=lambda table, gap: gap.outside(gap.due(table, "may")),
    ),
    GapRule(
        name="member-interrupted",
        applies_to=MemberGap,
        effect="splits",
        label="while it did not have to serve",
        when="`member-not-ready` or an unconfirmed fault may apply, so the member may have had to start over. A "
        "request that was sent in that time proves nothing.",
        uncertainty=_possibly_not_due,
        reason=lambda table, gap: INTERRUPTED if gap.outside(gap.due(table, "may")) else None,
    ),
)
