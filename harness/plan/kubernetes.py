"""The table `[kubernetes]` of a plan: what to install on the user's cluster, and which of its pods to test.

system = "etcd"

[kubernetes]
context = "kind-test"
manifests = ["etcd.yaml"]        # or chart and values, or command, or the namespace of running pods
members = "app=etcd"
"""

from __future__ import annotations

import os
from pathlib import Path

import msgspec

API_SERVER = "api-server"
"""The entry of `coordinators`, and the name of the host, that stands for the Kubernetes API server."""
DEFAULT_IMAGE = "onethrone.invalid/agent:1"
"""The name has a domain that cannot exist, so a node that lacks the image never pulls a stranger's privileged one."""


class KubernetesPlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A system that runs on your Kubernetes cluster (experimental)."""

    context: str = ""
    """The kubeconfig context to use. Onethrone never falls back to the current context."""
    allowed_context: str = ""
    """The context on which you allow faults. A run starts only if this equals `context`."""
    manifests: tuple[str, ...] = ()
    """The files or folders with manifests to install in a fresh namespace."""
    chart: str = ""
    """The Helm chart to install in a fresh namespace."""
    values: tuple[str, ...] = ()
    """The values files for `chart`."""
    release: str = "test"
    """The Helm release name for `chart`. It is the same in every run, so that pod names repeat."""
    command: str = ""
    """A shell command that installs the system in a fresh namespace."""
    namespace: str = ""
    """The namespace of pods that are already running, to test instead of installing anything."""
    allow_writes: bool = False
    """With `namespace`, allow Onethrone's clients to write test data."""
    members: str = ""
    """The label selector of the pods that can become leader, such as "app=etcd"."""
    container: str = ""
    """The container that runs the server. Default: the pod's default container, as in `kubectl logs`."""
    leader_label: str = ""
    """The label that marks the leader's pod, such as "role=primary", instead of a `system`."""
    leader_lease: str = ""
    """The Lease whose holder is the leader, instead of a `system`."""
    coordinators: tuple[str, ...] = ()
    """What decides on a failover: "api-server", or the label selector of Sentinels, a DCS or an operator. Write
    "NAMESPACE:SELECTOR" for pods in another namespace."""
    coordinator_hosts: tuple[str, ...] = ()
    """The host names of the coordinators. Onethrone fills this in."""
    image: str = DEFAULT_IMAGE
    """The image of Onethrone's own pods."""

    @property
    def enabled(self) -> bool:
        """True if the run is on Kubernetes, which is the case if any key is set."""
        return self != KubernetesPlan()

    @property
    def is_allowed(self) -> bool:
        """True if the user has allowed Onethrone to use the context."""
        return bool(self.context) and self.context == self.allowed_context

    @property
    def may_write(self) -> bool:
        """True if clients may write test data: in a fresh namespace, or if the user has allowed it."""
        return self.enabled and (self.allow_writes or not self.namespace)

    def with_paths(self, folder: Path) -> KubernetesPlan:
        """Returns the table with its paths resolved against `folder`. A chart in a repository keeps its name."""
        is_local_chart = self.chart.startswith(".") or (self.chart and os.path.exists(folder / self.chart))
        return msgspec.structs.replace(
            self,
            manifests=tuple(str(folder / path) for path in self.manifests),
            chart=str(folder / self.chart) if is_local_chart else self.chart,
            values=tuple(str(folder / path) for path in self.values),
        )
