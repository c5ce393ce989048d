"""How a run on Kubernetes is repeated and shrunk."""

from __future__ import annotations

from onethrone.harness.plan.schema import Plan
from onethrone.harness.runs.series.extension import SeriesRules
from onethrone.plugins.kubernetes.nemesis.pod_faults import DELETE_POD
from onethrone.plugins.kubernetes.plan.schema import kubernetes_of


class KubernetesSeries(SeriesRules):
    """The rules for a series of runs on pods."""

    lasting_fault_types = frozenset({DELETE_POD})  # the new pod may have lost its data

    def tested(self, plan: Plan) -> tuple[object, ...]:
        """Returns what is installed. A series may continue on another cluster."""
        table = kubernetes_of(plan)
        return (table.without_cluster(),) if table.enabled else ()
