"""Decides whether a run showed that each server boots, and that the cluster recovers in both final phases."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from onethrone.checker.deadlines.boots import boots, gave_up
from onethrone.checker.deadlines.leaders import head_starts
from onethrone.checker.facts.conditions import (
    certain_majority,
    conditions,
    converged,
    leaders,
)
from onethrone.checker.facts.fact import EFFECTS
from onethrone.checker.facts.intervals import Intervals, Span
from onethrone.checker.facts.table import Table
from onethrone.checker.guarantees.details.convergence_types import (
    DID_NOT_REJOIN,
)
from onethrone.checker.model.results import Reason, seconds
from onethrone.checker.text.plural import join_with_and
from onethrone.checker.violations import refused_promotions
from onethrone.checker.violations.findings import Findings

RECOVERY_PHASES: Final = {
    "majority": (
        "majority recovery was never observed (a healthy majority agreeing on a leader while faults are still active)"
    ),
    "everyone": "full recovery was never observed (all voters agreeing on a leader after all faults are healed)",
}
"""The two phases that end a run, each with the reason to give if no convergence was seen in it."""


def slow_boots(table: Table) -> Iterator[Reason]:
    """Yields an inconclusive reason for each server that ran past the boot deadline without reporting its state."""
    deadline = f"boot deadline {seconds(table.run.boot_deadline_ns)} s"
    hosts = list(table.run.ensemble) if table.group is None else table.run.voters
    for host in hosts:
        if boot_ns := max((boot.counted.length_ns for boot in boots(table, host) if boot.is_overdue), default=0):
            yield Reason(
                "slow-boot", f"{host} ran for {seconds(boot_ns)} s without reporting its state ({deadline})", (host,)
            )


def has_recovered(table: Table, phase: str) -> bool:
    """Returns True if a majority agreed on a leader in this recovery phase, after the last fault that started in it."""
    return _converged_in(table, phase) or _is_spared(table, phase)


def was_skipped(table: Table, phase: str) -> bool:
    """Returns True if this recovery phase is not required, because the run stopped early or a setting ruled it out."""
    if refused_promotions.prevented_recovery(table, phase):
        return True
    return phase == "majority" and table.end is not None and table.end.stopped_early is not None


def _is_spared(table: Table, phase: str) -> bool:
    """Returns True if a primary with replicas need not show a majority recovery, because the faults did not allow one.

    A schedule cannot know which replica is stale or is the standby, so it may leave no healthy majority, or only a gray
    one.
    """
    if phase != "majority" or table.run.replication is None:
        return False
    ends = [until - 1 for _, until in _after_last_fault(table, phase)]
    majorities = [(conditions(table, "may").at(time).expected, time) for time in ends]  # the healing may have begun
    return any(not one or (one.gray and time in converged(table, "may", "may")) for one, time in majorities)


def _converged_in(table: Table, phase: str) -> bool:
    """Returns True if a healthy majority had converged at some time in this recovery phase, after its last fault."""
    for since, until in _after_last_fault(table, phase):
        for start, end, majority in certain_majority(table).within(since, until):
            if majority is None or majority.gray:
                continue
            agreed = converged(table, "recorded", "recorded")
            if phase == "majority" and any(fault.had_no_effect for fault in table.faults_at(start)):
                # Until this fault stopped, the run took its targets to be cut off, and did not wait for them to follow.
                agreed |= leaders(table).where(majority.hosts.intersection)
            seen = agreed.within(start, end) - table.when("unanswered").may
            seen -= table.when("assumed", of=majority.hosts).recorded
            for host in majority.hosts - majority.undecided:  # even a stalled one
                seen &= table.when("joined", of=host).recorded
            if phase == "everyone":
                seen -= table.when(*EFFECTS, "changing").may
                for host in conditions(table, "sure").at(end - 1).voters - majority.hosts:
                    seen &= gave_up(table, host)
            if seen:
                return True
    return False


def _after_last_fault(table: Table, phase: str) -> Iterator[Span]:
    """Yields, for each occurrence of a phase, the span from its last fault, membership change or repair to its end."""
    starts = [step.first for fault in table.faults for step in fault.steps if step.first.value.step == "start"]
    starts += [op for op in table.ops("reconfigure", "repaired") if op.type == "invoke" or op.f == "repaired"]
    for since, until, name in table.phases:
        if name == phase:
            began = min(since, until - 1)  # a simulated phase can take no time
            yield max([began, *(op.time for op in starts if since <= op.time < until)]), until


def missing_recoveries(table: Table) -> Iterator[Reason]:
    """Yields inconclusive reasons for each recovery phase in which the cluster was not seen to recover."""
    for phase, message in RECOVERY_PHASES.items():
        if not (has_recovered(table, phase) or was_skipped(table, phase)):
            yield Reason("no-recovery", message)
    if not has_recovered(table, "everyone"):
        for host, times in head_starts(table).items():
            if table.shutdown_at in times & table.when("voter", of=host).sure - table.when("recovering", of=host).may:
                message = f"{host} was restarted, and had not rejoined yet when the run ended ({_boot_limit(table)})"
                yield Reason("no-recovery", message, (host,))


def _boot_limit(table: Table) -> str:
    """Returns the phrase that names the time for a boot, such as "boot_s is 15 s"."""
    return f"boot_s is {seconds(table.run.boot_deadline_ns):g} s"


def check_diverged_members(table: Table, findings: Findings) -> None:
    """Adds a `did-not-rejoin` finding if members whose data may have diverged had not rejoined when the run ended."""
    if (settings := table.run.replication) is None:
        return
    healed = Intervals([(table.shutdown_at, table.stopping_at)]) - table.when(*EFFECTS).may
    hosts = [host for _, end in healed.spans[-1:] for host in table.hosts("diverged", end - 1, end)]
    if not hosts:
        return
    is_read_only = len(table.run.voters) - len(hosts) <= settings.replicas_required
    message = f"{join_with_and(hosts)} may have diverged from the primary, and had not rejoined after full recovery"
    ops = [reports[-1].index for host in hosts if (reports := table.by_host("state")[host])]
    finding = findings.new(
        DID_NOT_REJOIN, message, ops, hosts, table.shutdown_at, read_only=1 if is_read_only else None
    )
    if settings.rewind_setting:
        finding.advice = f"Configure {settings.rewind_setting}, so that an old primary can rejoin"
    findings.append(finding, ["presence"])
