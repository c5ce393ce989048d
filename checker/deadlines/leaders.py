"""Measures the gaps in which a group did not agree on a leader, for `convergence` and `gray-failures`.

    one leads, and the others follow          |================|          |=|       |=========|
    gaps                               |<---->|                |<------------------>|

A *brief* leadership does not end a gap, because leaders that keep collapsing serve nobody. The same goes for a replica
that briefly follows a stable primary: a diverged replica does so each time that it tries.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Final, Self

from onethrone.checker.analysis import cross_checks
from onethrone.checker.deadlines.common import RejoinGap, ReportedGap
from onethrone.checker.deadlines.comparison import GapComparison, compare
from onethrone.checker.deadlines.interface import GapRule
from onethrone.checker.deadlines.majority import MajorityGap
from onethrone.checker.facts import replicas, restarts, sizes, writes
from onethrone.checker.facts.conditions import (
    NOBODY,
    Conditions,
    HealthyMajority,
    Party,
    certain_majority,
    conditions,
    converged,
    expected_majority,
    parties,
)
from onethrone.checker.facts.fact import Uncertainty, View
from onethrone.checker.facts.intervals import Intervals, sweep
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.model.schema import RunOp

FIRST_ATTEMPT_NS: Final = 30_000_000_000
"""Time allowed for one attempt at a failover that the settings seem to rule out, in case we misread a setting."""


class ElectionGap(MajorityGap, ReportedGap, RejoinGap):
    """A period without lasting agreement on a leader."""

    title = "`convergence` and `gray-failures`"

    def part(self, table: Table, since: int, until: int) -> Self:
        """Returns a part of this gap, with the hosts and the deadline of the majority at that time."""
        deadlines_ns = [deadline_ns(table.run, majority) for majority in self.majorities(table, since, until)]
        return replace(super().part(table, since, until), deadline_ns=min([table.run.convergence_ns, *deadlines_ns]))

    def contradictions(self, table: Table) -> Iterator[Uncertainty]:
        """Yields the evidence that there was a leader after all."""
        for since, until, majority in self.certain(table):
            for span in self.maybe_met.gaps(since, until):
                if majority:
                    yield from cross_checks.evidence_of_leader(table, majority, *span)

    def starting(self, table: Table, host: str) -> Intervals:
        """Returns the times from each restart of a server until it rejoined."""
        return restarts.rejoining(table, host)


@derived
def compared(table: Table) -> GapComparison:
    """Compares all gaps without an agreed leader with the failover deadline, with or without a gray failure."""
    # Only the "sure" view of the faults can fail a run. The other can at most make it inconclusive.
    return compare(table, [*_gaps(table, "sure"), *_gaps(table, "may")])


def _gaps(table: Table, faults: View) -> Iterator[ElectionGap]:
    run, met = table.run, converged(table, faults, "sure") & lasting(table, faults, "sure")
    label, maybe_met = f"without agreement on a {run.words.leader}", lasting(table, "sure", "may")
    for span in met.gaps(table.started_at, table.stopping_at):
        yield ElectionGap(NOBODY, *span, run.convergence_ns, label=label, maybe_met=maybe_met, faults=faults)


@derived
def lasting(table: Table, faults: View, roles: View) -> Intervals:
    """Returns the times of `agreed`, without the brief leaderships."""
    return agreed(table, faults, roles) - brief(table, faults, roles)


@derived
def brief(table: Table, faults: View, roles: View) -> Intervals:
    """Returns the times of `agreed` that ended too soon to count, although the majority stayed the same."""
    majorities = certain_majority(table) if roles == "may" else expected_majority(table, faults)
    return Intervals(
        (since, until)
        for since, until in agreed(table, faults, roles)
        if _is_brief(table, roles, since, until)
        if until < table.stopping_at and len(majorities.within(since - 1, until + 1)) == 1
    )


def deadline_ns(run: RunOp, majority: HealthyMajority | None) -> int:
    """Returns how long this majority may go without a leader, which is capped if the settings rule out a failover."""
    if majority and majority.is_ruled_out:
        return min(run.convergence_ns, 2 * run.detection_ns + FIRST_ATTEMPT_NS)
    return run.convergence_ns


@derived
def head_starts(table: Table, view: View = "may") -> dict[str, Intervals]:
    """Maps each restarted member to the times at which it certainly or possibly does not have to follow yet."""
    times = {
        host: restarts.head_start(table, host, restarts.rejoining(table, host), table.run.convergence_ns, view)
        for host in table.run.ensemble
    }
    return {host: own for host, own in times.items() if own}


@derived
def agreed(table: Table, faults: View, roles: View) -> Intervals:
    """Returns the times at which the group agreed on a leader, ignoring restarted members that may still be booting.

    `faults` and `roles` each select the certain, the possible or the recorded times of those facts.
    """

    def has_agreed(now: Conditions, state: tuple[frozenset[Party], frozenset[str]]) -> bool:
        led, starting = state
        return now.has_converged(
            Party(leader, hosts | starting) for leader, hosts in led if starting and now.has_quorum(leader, hosts)
        )

    if not (starts := head_starts(table, roles)):
        return converged(table, faults, roles)
    states = parties(table, roles).combine(sweep(starts, frozenset), lambda led, starting: (led, starting))
    return converged(table, faults, roles) | conditions(table, faults).combine(states, has_agreed).where()


def _is_brief(table: Table, view: View, since: int, until: int) -> bool:
    """Returns True if a leadership from `since` to `until` collapsed too quickly to count as having a leader.

    That is the case if it ended within the failure detection time, acknowledged no write, and was not ended by the run.
    """
    lasting_at = since + table.run.detection_ns
    return not (
        until >= lasting_at
        or (writes.served(table).touches(since, lasting_at) and not primary_stays(table, since, until))
        or _interventions(table.root, view).touches(since, until)
    )


def primary_stays(table: Table, since: int, until: int) -> bool:
    """Returns True if the primary kept leading from just before `since` until just after `until`."""
    primary = replicas.primaries(table).at(since) if table.run.replication else ""
    return bool(primary) and not table.when("leads", of=primary).recorded.gaps(since - 1, until + 1)


@derived
def _interventions(table: Table, view: View) -> Intervals:
    """Returns the times at which the run itself may have ended a leadership, by starting a fault or shutting down.

    In the view "sure", only verified faults count, each for at most one failover deadline.
    """
    starts = [
        (step.first.time, step.answer.time + 1 if step.answer else fault.until)
        for fault in table.faults
        if not fault.had_no_effect and (sizes.large_effects(table, fault) or not fault.effects)
        for step in fault.steps
        if step.first.value.step == "start" and step.outcome != "fail" and (view == "may" or fault.started)
    ]
    if view == "sure":
        starts = [(max(since, until - table.run.convergence_ns), until) for since, until in starts]
    return Intervals([*starts, (table.shutdown_at, table.shutdown_at + 1)])


RULES = (
    GapRule(
        name="brief-leader",
        applies_to=ElectionGap,
        effect="subtracts",
        label="with a leader that did not last",
        when="The servers agree on a leader for less than the detection time, no write is acknowledged within a "
        "detection time of the election, and no fault ends that leadership. Any other leadership ends the gap.",
        allowance=lambda table, gap: brief(table, gap.faults, "sure"),
        uncertainty=lambda table, _: brief(table, "sure", "may"),
    ),
    GapRule(
        name="restarted-member",
        applies_to=ElectionGap,
        effect="splits",
        label="of a restarted member's head start",
        when="A leader has a quorum, and each member that does not follow it is still in its "
        "[head start](#convergence) after a restart.",
        allowance=lambda table, gap: lasting(table, gap.faults, "sure"),
    ),
)
