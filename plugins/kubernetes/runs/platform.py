"""The platform of `[kubernetes]`: the pods are the hosts, and the kubelet starts the servers."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from onethrone.checker.model.schema import RunOp
from onethrone.harness.plan.schema import Plan, service_hosts
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.runs.cluster import ConnectedHosts
from onethrone.harness.runs.deployment import Deployment
from onethrone.harness.runs.platform import PlacedSystem, Platform, PlatformPreview
from onethrone.harness.util.terminal.progress import Progress
from onethrone.plugins.kubernetes.cluster import install
from onethrone.plugins.kubernetes.cluster.consent import check_cluster
from onethrone.plugins.kubernetes.plan.schema import kubernetes_of
from onethrone.plugins.kubernetes.runs.connection import ConnectedPods, open_pods
from onethrone.plugins.kubernetes.runs.deployment import PodDeployment
from onethrone.plugins.kubernetes.runs.finding import PodSystem, find_system
from onethrone.systems import System


class KubernetesPlatform(Platform):
    """Installs the system on the user's cluster, or finds it there."""

    def __init__(self, plan: Plan) -> None:
        super().__init__(plan)
        self._table = kubernetes_of(plan)

    def check_consent(self) -> None:
        """Raises UsageError unless the plan's context leads to the cluster that the user has allowed."""
        check_cluster(self._table)

    def open_hosts(self, progress: Progress, *, keep: bool) -> contextlib.AbstractContextManager[ConnectedHosts]:
        """Installs the system if the plan says so, and connects to its pods."""
        return open_pods(self.plan, progress, keep)

    def place_system(self, cluster: ConnectedHosts, directory: str, *, changes_members: bool) -> PlacedSystem:
        """Finds the servers in the pods. Raises UsageError."""
        assert isinstance(cluster, ConnectedPods)
        return find_system(self.plan, cluster, directory)

    def limitations(self, run: RunOp) -> Iterator[str]:
        """Yields a message that lists the fault types that these pods rule out."""
        if run.impossible_faults:
            yield f"fault types unavailable on these pods: {', '.join(sorted(run.impossible_faults))}"

    def deploy(self, placed: PlacedSystem, run: RunOp, monitor: ClusterMonitor) -> Deployment:
        """Returns a deployment that follows each host to its replacement pod."""
        assert isinstance(placed.cluster, ConnectedPods)
        assert isinstance(placed.system, PodSystem)
        return PodDeployment(self.plan, placed.cluster, placed.system, placed.directory, run, monitor)

    def repair_advice(self, *, keep: bool) -> str | None:
        """Returns how to fix broken pods, or None if they are gone along with the run's namespace."""
        if self._table.namespace or keep:
            return "Replace these pods with `kubectl delete pod`, one at a time."
        return None

    def preview(self, directory: str, *, is_untrusted: bool) -> PlatformPreview:
        """Returns the plan's system, because even reading the real one would take privileged pods."""
        planned = super().preview(directory, is_untrusted=is_untrusted)
        steps = self._setup_steps(planned.system, is_untrusted=is_untrusted)
        return planned._replace(knows_programs=False, setup_steps=steps)

    def _setup_steps(self, system: System, *, is_untrusted: bool) -> Iterator[str]:
        """Yields lines about what the run would create on Kubernetes."""
        if is_untrusted:  # rendering its manifests or chart could download files
            yield f"Starts PRIVILEGED pods with the image {self._table.image} on your Kubernetes cluster."
            return
        services = service_hosts(self.plan, system).values()
        yield from install.describe(self.plan, [host for host in services if host not in self._table.coordinator_hosts])
        yield "The run adapts its faults to the pods' timeouts and probes, so a generated schedule is only an example."
        yield ""
