"""What `[kubernetes]` means for checking and forecasting a plan (`harness.plan.platform`)."""

from __future__ import annotations

from onethrone.harness import Message, Option
from onethrone.harness.plan.platform import PlatformTraits
from onethrone.harness.plan.schema import Plan
from onethrone.plugins.kubernetes.plan.schema import kubernetes_of


def read_traits(plan: Plan) -> PlatformTraits | None:
    """Returns the traits of a run on Kubernetes, or None if the plan runs elsewhere."""
    table = kubernetes_of(plan)
    if not table.enabled:
        return None
    return PlatformTraits(
        title="Kubernetes",
        table="kubernetes",
        location=f"the Kubernetes context {table.context}",
        hosts_noun="pods",
        provides_hosts=True,
        check_options="--allow-context NAME --dry-run",
        hosts_refusal=(
            "this plan runs on Kubernetes, where the pods are the hosts",
            Message("Remove this option. To use another cluster, add ", Option("allow_context", "NAME"), "."),
        ),
        manages_servers=False,
        why_not_configurable="the servers' settings come from your manifests or chart, and can only be changed there",
        is_disposable=not table.namespace,
        unsupported_faults=table.pod_traits.unsupported,
        default_fault_types=tuple(table.pod_traits.default_fault_types),
    )
