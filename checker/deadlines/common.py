"""The rules for every deadline, and those that several types of gaps share."""

from __future__ import annotations

from collections.abc import Iterable
from typing import ClassVar

from onethrone.checker.deadlines.interface import Gap, GapRule
from onethrone.checker.facts import cpu, restarts, sizes
from onethrone.checker.facts.fact import Uncertainty
from onethrone.checker.facts.intervals import Intervals, union
from onethrone.checker.facts.table import Table
from onethrone.checker.model.results import Reason


class ReportedGap(Gap):
    """A gap that we know from the servers' own reports."""

    title = "`convergence`, `gray-failures` and `stepping-down`"

    def contradictions(self, table: Table) -> Iterable[Uncertainty]:
        """Returns the evidence that a report is missing during this gap."""
        raise NotImplementedError


class RequestGap(Gap):
    """A gap that we know from failed requests."""

    title = "Every deadline for requests"
    idle_reason: ClassVar[Reason]

    def idle(self, table: Table) -> Intervals:
        """Returns the times at which clients did not keep trying."""
        raise NotImplementedError


class RejoinGap(Gap):
    """A gap in which a restarted member gets a head start (`checker.facts.restarts`)."""

    title = "`convergence`, `gray-failures`, `catch-up` and `not-forwarding`"

    def starting(self, table: Table, host: str) -> Intervals:
        """Returns the times from each restart of a server until it first did what this gap waits for."""
        raise NotImplementedError


def _slow_starts(table: Table, gap: RejoinGap) -> list[cpu.Shortage]:
    """Returns the shortages of CPU time that used up the head starts of the members that are still starting."""
    shortages = []
    for host in sorted(gap.hosts):
        starting = Intervals(gap.starting(table, host).overlapping(gap.since, gap.since + 1))
        if gap.since not in restarts.head_start(table, host, starting, gap.deadline_ns, "sure"):
            for since, until in restarts.head_start(table, host, starting, gap.deadline_ns):
                shortages.append(cpu.shortage(table, frozenset([host]), since, until))
    return [shortage for shortage in shortages if shortage.lost]


def _defects(table: Table, gap: Gap) -> list[Uncertainty]:
    return [uncertainty for uncertainty in table.uncertainties if uncertainty.concerns(["wait"], gap.hosts)]


def _times(uncertainties: Iterable[Uncertainty]) -> Intervals:
    return Intervals((uncertainty.since, uncertainty.until) for uncertainty in uncertainties)


def _longest(uncertainties: Iterable[Uncertainty], gap: Gap) -> Reason:
    """Returns the reason of the uncertainty that covers the most of a gap."""
    return max(uncertainties, key=lambda one: min(one.until, gap.until) - max(one.since, gap.since)).reason


def _unconfirmed_minor_faults(table: Table, gap: Gap) -> Intervals:
    """Returns the extension that possible minor faults add to that of the certain ones."""
    certain_ns = sizes.allowed_ns(table, gap.deadline_ns, *gap.span, "sure")
    return gap.extra(max(0, sizes.allowed_ns(table, gap.deadline_ns, *gap.span, "may") - certain_ns))


RULES = (
    GapRule(
        name="minor-faults",
        applies_to=Gap,
        effect="extends",
        label="for minor faults",
        when="A [minor fault](#fault-severity) is active at some time in the piece. Packet loss adds 1 s, a delay adds "
        "20 times that delay, and clock drift adds that share of the deadline.",
        allowance=lambda table, gap: gap.extra(sizes.allowed_ns(table, gap.deadline_ns, *gap.span, "sure")),
        uncertainty=_unconfirmed_minor_faults,
        reason=lambda _table, _gap: Reason("uncertain", "an unconfirmed minor fault may have been active"),
    ),
    GapRule(
        name="timing-error",
        applies_to=Gap,
        effect="splits",
        label="of timing error",
        when="The gap may not have begun yet, or may be over, because a timestamp has a margin of error or a fault is "
        "not confirmed.",
        uncertainty=lambda _, gap: gap.maybe_met,
    ),
    GapRule(
        name="unreliable-history",
        applies_to=Gap,
        effect="splits",
        label="for which the history proves nothing",
        when="The history is [unreliable](#uncertainty), or a [service](#services) that the hosts use has a problem.",
        uncertainty=lambda table, gap: _times(_defects(table, gap)),
        reason=lambda table, gap: _longest(_defects(table, gap), gap),
    ),
    GapRule(
        name="failed-step",
        applies_to=Gap,
        effect="subtracts",
        label="while injecting or healing a fault failed",
        when="The nemesis is trying to start or stop a fault that is not minor, and that step ends with `fail`.",
        uncertainty=lambda table, _: table.when("failing").may,
    ),
    GapRule(
        name="cpu-wait",
        applies_to=Gap,
        effect="subtracts",
        label="waiting for a CPU",
        when="The hosts that have to end the gap [lose time](#cpu-starvation) because they get no CPU.",
        uncertainty=lambda table, gap: gap.shortage(table).lost,
        reason=lambda table, gap: gap.shortage(table).reason,
    ),
    GapRule(
        name="cpu-stall",
        applies_to=Gap,
        effect="splits",
        label="stalled without a CPU",
        when="The hosts that have to end the gap [stall](#cpu-starvation), so an election may have to start over.",
        uncertainty=lambda table, gap: gap.shortage(table).stalls,
        reason=lambda table, gap: gap.shortage(table).reason,
    ),
    GapRule(
        name="cpu-during-boot",
        applies_to=RejoinGap,
        effect="extends",
        label="that a restarted member had waited for a CPU",
        when="A restarted member lost time waiting for a CPU during its [head start](#convergence), which ran out "
        "before the piece.",
        uncertainty=lambda table, gap: union(shortage.lost for shortage in _slow_starts(table, gap)),
        reason=lambda table, gap: _slow_starts(table, gap)[0].reason,
    ),
    GapRule(
        name="contradicted",
        applies_to=ReportedGap,
        effect="splits",
        label="in which the logs may lack a line",
        when="[Other evidence](#cross-checks) contradicts the roles in the logs, or a leader's role is only assumed.",
        uncertainty=lambda table, gap: _times(gap.contradictions(table)),
        reason=lambda table, gap: next(iter(gap.contradictions(table))).reason,
    ),
    GapRule(
        name="few-tries",
        applies_to=RequestGap,
        effect="splits",
        label="without requests",
        when="Clients do not keep trying. Each guarantee says how long they may pause.",
        uncertainty=lambda table, gap: gap.idle(table),
        reason=lambda _, gap: gap.idle_reason,
    ),
)
