"""Kubernetes in the `run` op."""

from __future__ import annotations

import msgspec

from onethrone.checker.model.schema import RunOp, RunPart


class KubernetesRunPart(RunPart, frozen=True):
    """The keys of the `run` op that describe a run on Kubernetes."""

    kubernetes: bool = False
    applications: dict[str, object] = msgspec.field(default_factory=dict)
    """This key belongs to the plug-in `applications`, which may not be installed. We only ask whether it is empty."""


def is_on_kubernetes(run: RunOp) -> bool:
    """Returns whether the hosts are pods, which only the kubelet can restart (`plugins.kubernetes.checker.kubelet`)."""
    part = run.parts.get(KubernetesRunPart)
    return part is not None and part.kubernetes


def has_applications(run: RunOp) -> bool:
    """Returns whether the run sent requests to the cluster through any of the user's applications."""
    part = run.parts.get(KubernetesRunPart)
    return part is not None and bool(part.applications)
