"""Allows for a cluster on Kubernetes that changes its own voters.

Consul removes a server whose pod has a new address, adds it again as a non-voter, and promotes it some seconds later.
Some etcd charts remove a member before its pod stops. Meanwhile, we do not know which servers form a quorum:

    `voters` ops     count 2 ............................ count 3
                     |-- a missed deadline proves nothing --|

So the run waits for the original number of voters before it injects the next fault.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from onethrone.checker.facts.fact import Uncertainty
from onethrone.checker.facts.intervals import FOREVER, Intervals
from onethrone.checker.facts.table import Table
from onethrone.checker.model.results import Reason, seconds
from onethrone.plugins.kubernetes.checker import kubelet

WAIT_MAX_NS: Final = 120 * 10**9
"""How long a run waits for the original number of voters after the last step of a fault."""


def _changed(table: Table) -> Intervals:
    """Returns the times at which the cluster had a different number of voters than it started with."""
    ops = table.ops("voters")
    ends = [*(op.time for op in ops[1:]), FOREVER]
    spans = zip(ops, ends, strict=False)
    return Intervals((op.time, until) for op, until in spans if op.value.count != len(table.run.voters))


def _reason(since: int) -> Reason:
    """Returns the reason why nothing can be concluded after the change at `since`, in ns."""
    return Reason("voters-changed", f"the cluster changed its own voters at {seconds(since)} s")


def uncertainties(table: Table) -> Iterator[Uncertainty]:
    """Yields an uncertainty about deadlines for each period with a different number of voters."""
    for since, until in _changed(table):
        yield Uncertainty(_reason(since), ("wait",), since, until)


def reasons(table: Table) -> Iterator[Reason]:
    """Yields an inconclusive reason if the cluster never got its original number of voters back."""
    yield from (_reason(since) for since, until in _changed(table) if until == FOREVER)


def is_awaited(table: Table, now_ns: int) -> bool:
    """Returns True if a run in progress should keep waiting for the original number of voters."""
    if FOREVER - 1 not in _changed(table) or table.faults_at(FOREVER - 1):
        return False
    return now_ns - kubelet.last_step_at(table) < WAIT_MAX_NS
