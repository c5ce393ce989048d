"""Kubernetes in the `run` op."""

from __future__ import annotations

from onethrone.checker.model.schema import RunOp, RunPart


class KubernetesRunPart(RunPart, frozen=True):
    """The keys of the `run` op that describe a run on Kubernetes."""

    kubernetes: bool = False


def is_on_kubernetes(run: RunOp) -> bool:
    """Returns whether the hosts are pods, which only the kubelet can restart (`plugins.kubernetes.checker.kubelet`)."""
    part = run.parts.get(KubernetesRunPart)
    return part is not None and part.kubernetes
