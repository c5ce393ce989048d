"""Decides when a single member must serve clients again after a fault (docs/checking.md, "catch-up").

`catch-up` uses this for reads, and `checker.forwarding` for writes.

    faults       |-- kill n1 --|                        |-- partition --|
    healed                     |------------------------|               |---------->
    n1 serving                       |------------------|                 |-------->
                                  rejoined                             rejoined

A member must serve while no fault is active and it has joined a converged group, unless it has diverged or its data is
suspect. After a restart, it has `boot_s` to answer its first request (`checker.facts.restarts`).
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from onethrone.checker.facts import restarts
from onethrone.checker.facts.conditions import converged, late_followers
from onethrone.checker.facts.fact import EFFECTS, Uncertainty
from onethrone.checker.facts.intervals import ALWAYS, FOREVER, Intervals
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.results import Reason
from onethrone.checker.schema import RunOp
from onethrone.checker.waits import Duty

DEADLINE_MIN_NS: Final = 10_000_000_000
"""The shortest deadline for serving again. Short timeouts speed up an election, but not the copying of data."""


def deadline_ns(run: RunOp) -> int:
    """Returns how long a member may take to serve clients again after all faults are healed."""
    return max(DEADLINE_MIN_NS, run.convergence_ns + run.client_timeout_ns)


@derived
def healed(table: Table) -> Intervals:
    """Returns the times without a fault, from the first fault on. Full recovery counts even if no fault preceded it."""
    faults, recovering = table.when(*EFFECTS).may, table.phases.where(lambda phase: phase in ("everyone", "end"))
    return Intervals(faults.gaps(min(faults.first_from(-FOREVER), recovering.first_from(-FOREVER)), FOREVER))


@derived
def serving(table: Table, host: str) -> Intervals:
    """Returns the times at which a member had to serve clients, because it had rejoined and all faults were healed."""
    joined = table.when("joined", of=host).sure
    if host in late_followers(table.run):  # `convergence` does not wait for it, so its reads are the only check
        joined = ALWAYS - table.when("absent", "stopped", of=host).may
    joined &= converged(table, "recorded", "recorded") & healed(table)
    booting = restarts.head_start(table, host, restarts.silent(table, host), deadline_ns(table.run))
    return joined - booting - table.when("no-clients", "outsider", "suspect", "diverged", of=host).may


def has_served(table: Table, host: str) -> bool:
    """Returns True if a server has served any request of a client. A witness never does."""
    return any(op.server == host and op.type == "ok" for op in table.record.clients)


def duties(
    table: Table,
    host: str,
    failing: Intervals,
    uncertainties: Sequence[Uncertainty],
    interrupted: Reason,
    delay_ns: int = 0,
) -> tuple[list[Duty], list[Duty]]:
    """Returns the duties for one series of requests that a member failed to serve, as (best case, worst case).

    Args:
        table: The table of the group that clients use.
        host: The member.
        failing: The times between the first and the last request at which the member had to serve. Each gap restarts
            the timer in the best case, and only pauses it in the worst case.
        uncertainties: Further times that restart the timer in the best case.
        interrupted: The reason to give if the gaps make the result uncertain.
        delay_ns: The time that a delayed replica gets on top of the deadline.
    """
    best_case = [
        Duty(
            frozenset([host]),
            *span,
            deadline_ns(table.run) + delay_ns,
            uncertainties=uncertainties,
            depends_on=frozenset(table.hosts("leads", *span)),
        )
        for span in failing
    ]
    if not best_case:
        return [], []
    breaks = [Uncertainty(interrupted, ("wait",), one.until, later.since) for one, later in pairwise(best_case)]
    return best_case, [best_case[0]._replace(until=best_case[-1].until, paused=ALWAYS - failing, uncertainties=breaks)]
