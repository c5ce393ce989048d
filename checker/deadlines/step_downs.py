"""Measures the gaps in which a server stayed leader without a quorum, for `stepping-down`.

A one-way partition is enough: a follower that receives no pings leaves, and a leader that receives no replies drops the
follower.

Example: n1 is isolated at 1 s, and reports LOOKING at 4.2 s with an error of 2 s. The gap is 5.2 s long, of which the
last 4 s are uncertain.
"""

from __future__ import annotations

from collections.abc import Iterator

from onethrone.checker.analysis import cross_checks
from onethrone.checker.deadlines.common import ReportedGap
from onethrone.checker.deadlines.interface import GapRule
from onethrone.checker.facts import sizes, writes
from onethrone.checker.facts.conditions import conditions
from onethrone.checker.facts.fact import IMPAIRING, Extent, Fact, Uncertainty, View
from onethrone.checker.facts.faults import RecordedFault
from onethrone.checker.facts.intervals import ALWAYS, NEVER, Intervals
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.model.results import Reason


class StepDownGap(ReportedGap):
    """A period in which the only one of `hosts` may have led without a quorum."""

    title = "`stepping-down`"

    def contradictions(self, table: Table) -> Iterator[Uncertainty]:
        """Yields the times at which the server may have stepped down without saying so."""
        (host,) = self.hosts
        advice = f"check {table.run.reports_from or 'how its log is parsed'}"
        for span in _assumed_leader(table, host).within(*self.span) & self.maybe_met:
            yield Uncertainty(Reason("not-reported", f"it did not report its state; {advice}"), ("wait",), *span)
        for span in self.outside(self.maybe_met):
            yield from cross_checks.evidence_of_step_down(table, host, *span)


def gaps(table: Table) -> Iterator[StepDownGap]:
    """Yields each period in which a server may have led without a quorum."""
    for host in table.run.ensemble:
        leading = table.when("established", of=host)
        label = f"in which {host} stayed {table.run.words.leader} without a quorum"
        maybe_met = ALWAYS - _alone(table, host, leading.sure, "sure")
        for span in _alone(table, host, leading.may | _assumed_leader(table, host), "may"):
            yield StepDownGap(frozenset([host]), *span, table.run.stepping_down_ns, label=label, maybe_met=maybe_met)


def due(table: Table, host: str, roles: View) -> Intervals:
    """Returns when a leader was certainly healthy and without a quorum. `roles` selects the view of its leadership."""
    alone = _alone(table, host, table.when("established", of=host).seen(roles), "sure")
    return alone and alone - _exempt(table, host).may


def _assumed_leader(table: Table, host: str) -> Intervals:
    """Returns when a server had stopped answering, and had last been the leader."""
    if table.run.complete_reports is not False:
        return NEVER
    return table.when("assumed", of=host).may & table.when("leads", of=host).may


def _alone(table: Table, host: str, leading: Intervals, faults: View) -> Intervals:
    """Returns the times within `leading` at which `host` could not reach a quorum."""
    return Intervals(
        (since, until)
        for span in leading.within(table.started_at, table.stopping_at)
        for since, until, now in conditions(table, faults).within(*span)
        if not now.has_quorum(host, now.voters)
    )


def _commits_through_others(table: Table, gap: StepDownGap) -> Intervals:
    """Returns when the leader had an indirect link to a quorum, up to the last write that it acknowledged then."""
    linked = Intervals(
        (since, until)
        for since, until, now in conditions(table, "sure").within(*gap.span)
        if now.quorum.may_be_quorum(now.within_reach(gap.hosts))
    )
    return Intervals(
        (since, ok.time)
        for since, until in linked
        for _, ok in writes.attempts(table, since, until)
        if ok is not None and ok.type == "ok" and ok.server in gap.hosts and ok.time <= until
    )


def _in_flight_ns(table: Table, gap: StepDownGap, view: View) -> int:
    """Returns for how long delayed heartbeats and their replies may still arrive after the gap has begun."""
    delay_s = 0.0
    for fault in table.faults_at(gap.since):
        links = [fact for fact, extent in fault.effects.items() if gap.since in extent.seen(view)]
        directions = {fact.host in gap.hosts for fact in links if _is_degraded_link_of(fact, *gap.hosts)}
        if fault.value.size:
            delay_s += len(directions) * fault.value.size.delay_s  # to the leader, from it, or both
    return round(delay_s * 1e9)


def _is_degraded_link_of(fact: Fact, host: str) -> bool:
    return fact.kind == "degraded" and host in (fact.host, fact.peer)


@derived
def _exempt(table: Table, host: str) -> Extent:
    """Returns when a leader need not step down. A wrong wall clock is no reason, since timers need not read it."""
    other_kinds = (kind for kind in IMPAIRING if kind != "clock")
    faults = (fault for fault in table.faults if not _changes_only_wall_clock(fault, host))
    clocks = (sizes.large_effects(table.root, fault).get(Fact("clock", host), Extent()) for fault in faults)
    return Extent.union([table.when(*other_kinds, "outsider", of=host), *clocks])


def _changes_only_wall_clock(fault: RecordedFault, host: str) -> bool:
    evidence = (fault.started.value.evidence or {}).get(host) if fault.started else None
    return isinstance(evidence, dict) and evidence.get("mode") == "wall"


RULES = (
    GapRule(
        name="leader-impaired",
        applies_to=StepDownGap,
        effect="splits",
        label="while the leader itself had a fault",
        when="The leader is paused, degraded or shutting down, or may not be a member. A fault that "
        "changes only its wall clock does not count.",
        allowance=lambda table, gap: _exempt(table, *gap.hosts).sure,
        uncertainty=lambda table, gap: _exempt(table, *gap.hosts).may,
    ),
    GapRule(
        name="relayed-quorum",
        applies_to=StepDownGap,
        effect="splits",
        label="while the leader committed writes through other voters",
        when=(
            "The leader reaches a quorum through other voters, as with MongoDB's chained replication. This lasts until "
            "the last write that it acknowledges in that time."
        ),
        allowance=_commits_through_others,
    ),
    GapRule(
        name="replies-in-flight",
        applies_to=StepDownGap,
        effect="extends",
        label="for delayed replies",
        when="A fault delays packets from or to the leader when the piece begins, so the leader still gets old "
        "replies. The delay is added once for each of the two directions that it affects.",
        allowance=lambda table, gap: gap.extra(_in_flight_ns(table, gap, "sure")),
        uncertainty=lambda table, gap: gap.extra(_in_flight_ns(table, gap, "may") - _in_flight_ns(table, gap, "sure")),
    ),
)
