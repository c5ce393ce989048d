"""Counts the failovers that a run has judged (docs/judging.md, "Failovers").

The model.  In a *failover*, a verified fault takes the leader away, and another host takes its place.

The rules:

1.  Among servers, a fault takes the leader away if it leaves the leader in no healthy majority.  The failover is
    complete when such a majority has another leader.  `checker.leases.takeover` has the rule for a lease.
2.  A leader that comes back, crashes by itself, is asked to step down or is removed makes no failover.
3.  A failover counts only if `convergence` or `takeover` is judged, since no bound applies otherwise.
4.  Without a failover, a run with `default_faults` is unknown.  Any other run says so in its headline.

Example: n1 leads, and is killed.  If n2 leads next, that is a failover.  If n1 restarts and leads again, it is none.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.history import Op
from onethrone.checker.results import Reason, Result
from onethrone.checker.schema import RunOp

NO_FAILOVER, NO_BOUND = "no-failover", "no-failover-bound"
CODES: Final = frozenset({NO_FAILOVER, NO_BOUND, "lead-never-moved", "no-long-fault"})
"""The codes of the reasons that a run can have merely because it judged no failover."""


class FailoverCounter:
    """Counts the failovers of the group whose state is `cluster`."""

    def __init__(self, cluster: ClusterState) -> None:
        self.count = 0
        self._cluster = cluster
        self._leaders_at_invoke: dict[str, int] = {}
        """By fault whose start has no answer yet.  Sets of hosts are bit sets, as in `checker.fault_effects`."""
        self._deposed = 0
        """The leaders that a fault took away, and that nobody has replaced yet."""

    def note_start(self, op: Op) -> None:
        """Processes an op of the start of a fault."""
        cluster, fault = self._cluster, op.value
        if op.type == "invoke":
            leaders = self._leaders_at_invoke[fault.fault] = self._leaders()
            if not (fault.effects_after or fault.cuts_clients or fault.met_nothing):  # a request, such as to step down
                self._deposed &= ~leaders
            return
        leaders = self._leaders_at_invoke.pop(fault.fault, 0) & cluster.voter_set.voters
        is_verified = op.type == "ok" and fault.effects_after & cluster.fault_state.verified
        if is_verified and leaders and not leaders & cluster.health.verified.connected:
            self._deposed = leaders

    def note_converged(self) -> None:
        """Records that a healthy majority has a leader now."""
        cluster = self._cluster
        if self._deposed and cluster.fault_state.phase != "end":
            leaders = self._leaders() & cluster.health.connected
            self.count += bool(leaders & ~self._deposed)
            self._deposed = 0 if leaders else self._deposed

    def _leaders(self) -> int:
        return sum(self._cluster.effects.down[host] for host in self._cluster.leaders())


def _promise(run: RunOp) -> str:
    return "convergence" if run.lease is None else "takeover"


def count(run: RunOp, results: Mapping[str, Result]) -> int:
    """Returns the number of failovers that were judged against a bound, given the results by promise."""
    return 0 if why_no_bound(run) else int(results[_promise(run)].stats.get("failovers", 0))


def why_no_bound(run: RunOp) -> Reason | None:
    """Returns why the run can judge no failover, whatever its faults do; None if it can."""
    if run.lease is None and not run.standing_leader:
        why = "the servers elect a leader only for one job; to test just that election, choose the faults with --kinds"
    elif _promise(run) in run.unjudged:
        why = f'no bound says how long one may take; add {_promise(run)} = "30s", or your own bound, under [claims]'
        why += " in a system file"
    else:
        return None
    return Reason(NO_BOUND, f"no failover of {run.subject} can be judged, because {why}")


def why_none(run: RunOp) -> Reason:
    """Returns the reason of a run that judged no failover, with the one thing to add."""
    advice = f'add a schedule that kills the {run.words.leader} with until = "converged"'
    return why_no_bound(run) or Reason(NO_FAILOVER, f"no fault caused a failover of {run.subject}; {advice}")
