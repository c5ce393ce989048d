"""Applies --allow-context, and makes the pods the hosts of a plan."""

from __future__ import annotations

from onethrone.harness import Text
from onethrone.harness.plan.option_steps import OptionSteps, PlanRequest
from onethrone.harness.plan.options import OptionValues
from onethrone.harness.plan.schema import Plan
from onethrone.harness.runs.options import with_start_timeout
from onethrone.harness.util.filesystem import provenance
from onethrone.harness.util.formats import toml
from onethrone.plugins.kubernetes.cluster import host_names
from onethrone.plugins.kubernetes.cluster.consent import check_cluster, on_context
from onethrone.plugins.kubernetes.plan import copies
from onethrone.plugins.kubernetes.plan.schema import kubernetes_of
from onethrone.plugins.kubernetes.plan_rules import kubernetes_problems


class KubernetesSteps(OptionSteps):
    """Leaves a plan without `[kubernetes]` unchanged."""

    def with_hosts(self, plan: Plan, request: PlanRequest) -> Plan:
        """This may install the system once, to learn the names of its pods."""
        if not kubernetes_of(plan).enabled:
            return plan
        toml.raise_problems(request.plan_file or "", kubernetes_problems(plan))
        plan = _on_context(plan, request.options)
        if kubernetes_of(plan).is_allowed or not request.dry_run:  # a dry run reads the cluster only with consent
            check_cluster(kubernetes_of(plan))
        plan = with_start_timeout(plan, request.options)
        return host_names.with_hosts(plan, request.progress, dry_run=request.dry_run)

    def with_consent(self, plan: Plan, options: OptionValues) -> Plan:
        if kubernetes_of(plan).enabled:
            plan = _on_context(plan, options)
            check_cluster(kubernetes_of(plan))
        return plan

    def finished(self, plan: Plan, request: PlanRequest) -> tuple[Plan, list[Text]]:
        is_rerun = not request.dry_run and request.plan_file and provenance.in_run(request.plan_file)
        return plan, list(copies.rerun_notices(kubernetes_of(plan))) if is_rerun else []


def _on_context(plan: Plan, options: OptionValues) -> Plan:
    return plan.replace(kubernetes=on_context(kubernetes_of(plan), options.get("allow_context")))
