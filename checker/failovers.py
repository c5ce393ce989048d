"""Counts the failovers that a run has judged (docs/checking.md, "Failovers").

The model.  In a *failover*, a verified fault takes the leader away, and another host takes its place.

The rules:

1.  Among servers, a fault takes the leader away if it leaves the leader in no healthy majority.  The failover is
    complete when such a majority has another leader.  `checker.leases.figures` has the rule for a lease.
2.  A leader that comes back, crashes by itself, is asked to step down or is removed makes no failover.
3.  A failover counts only if `convergence` or `failover` is judged, since no bound applies otherwise.  Nor does the
    promotion of a replica that was not due.
4.  Without a failover, a run with `default_faults` is unknown.  Any other run says so in its headline.

Example: n1 leads, and is killed.  If n2 leads next, that is a failover.  If n1 restarts and leads again, it is none.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from onethrone.checker.facts import sizes
from onethrone.checker.facts.conditions import NOBODY, certain_majority, conditions, converged, leaders
from onethrone.checker.facts.table import Table
from onethrone.checker.results import Reason, Result
from onethrone.checker.schema import RunOp

NO_FAILOVER, NO_DEADLINE = "no-failover", "no-failover-deadline"
CODES: Final = frozenset({NO_FAILOVER, NO_DEADLINE, "lead-never-moved", "no-long-fault"})
"""The codes of the reasons that a run can have merely because it judged no failover."""


def among_servers(table: Table) -> int:
    """Returns the number of failovers in a group."""
    healthy_leaders = leaders(table).combine(
        certain_majority(table), lambda hosts, majority: hosts & majority.hosts if majority else NOBODY
    )
    settled = healthy_leaders.where() & converged(table, "recorded", "recorded")
    deposed: dict[int, frozenset[str]] = {}  # by the time at which a healthy majority next has a leader
    for fault in table.faults:
        before = leaders(table).at(fault.since - 1) or leaders(table).at(fault.since)
        if fault.is_request:
            time = settled.first_from(fault.since)
            deposed[time] = deposed.get(time, NOBODY) - before
        elif fault.started and fault.disturbs_servers and sizes.large_effects(table.root, fault):
            now = conditions(table, "sure").at(fault.started.time)
            if before & now.voters and not (now.expected and before & now.expected.hosts):
                time = settled.first_from(fault.started.time)
                deposed[time] = deposed.get(time) or before
    return sum(
        bool(old and healthy_leaders.at(time) - old) and _was_due(table, time)
        for time, old in deposed.items()
        if time < table.shutdown_at
    )


def _was_due(table: Table, time: int) -> bool:
    """Whether a bound ran until the last promotion before this time.  None does for a stale replica."""
    promotions = [since for _, extent in table.rows("primary") for since, _ in extent.sure if since <= time]
    return not promotions or conditions(table, "sure").at(max(promotions) - 1).expected is not None


def _guarantee(run: RunOp) -> str:
    return "convergence" if run.lease is None else "failover"


def count(run: RunOp, results: Mapping[str, Result]) -> int:
    """Returns the number of failovers that were judged against a bound, given the results by promise."""
    return 0 if why_no_deadline(run) else int(results[_guarantee(run)].stats.get("failovers", 0))


def why_no_deadline(run: RunOp) -> Reason | None:
    """Returns why the run can judge no failover, whatever its faults do; None if it can."""
    if _guarantee(run) not in run.unchecked:
        return None
    advice = f'add {_guarantee(run)} = "30s" (or your own deadline) under [guarantees] in a system file'
    return Reason(NO_DEADLINE, f"failovers of {run.cluster_under_test} cannot be checked without a deadline; {advice}")


def why_none(run: RunOp) -> Reason:
    """Returns the reason of a run that judged no failover, with the one thing to add."""
    advice = f'add a schedule that kills the {run.words.leader} with until = "converged"'
    return why_no_deadline(run) or Reason(
        NO_FAILOVER, f"no fault caused a failover of {run.cluster_under_test}; {advice}"
    )
