"""Makes a running test wait until Kubernetes has brought the pods back (docs/schedules.md, "Conditions")."""

from __future__ import annotations

from onethrone.checker.facts.table import Table
from onethrone.checker.live.recovery_conditions import (
    LiveDelays,
    PendingRestarts,
    RecoveryCondition,
)
from onethrone.checker.model.schema import RunOp
from onethrone.plugins.kubernetes.checker import kubelet, pod_startup, voter_counts
from onethrone.plugins.kubernetes.checker.run_part import is_on_kubernetes


class PodsCondition(RecoveryCondition):
    """Keeps the cluster's timers from starting while a pod or a voter is missing."""

    # It takes several restarts to prove that a pod cannot start.
    delays = LiveDelays(explanation_ns=kubelet.LATE_NS, extra_wait_ns=3 * kubelet.WAIT_MAX_NS)
    needs_all_events = True

    def count_alarms(self, table: Table, now_ns: int) -> int:
        """Returns how often a pod's own manifests have kept it from coming back in time."""
        return len(pod_startup.stuck(table, now_ns - kubelet.LATE_NS))

    def pending_restarts(self, table: Table, now_ns: int) -> PendingRestarts | None:
        """Returns the pods that the kubelet has yet to restart, except those that the run has given up on."""
        pods = pod_startup.awaited(table, now_ns)
        if pods or voter_counts.is_awaited(table, now_ns):
            return PendingRestarts(pods, "Kubernetes", "a pod", kubelet.WAIT_MAX_NS)
        return None


def recovery_condition(run: RunOp) -> PodsCondition | None:
    """Returns the condition for a run whose hosts are pods, or else None."""
    return PodsCondition() if is_on_kubernetes(run) else None
