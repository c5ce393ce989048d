"""Ensures that no fault is injected on a Kubernetes cluster whose owner has not agreed to it.

Consent belongs to a cluster, because a context's name says little: every k3s context is called "default". The option
--allow-context records the cluster's UID in the plan's `allowed_cluster`, which is inherited in the same way as
`[hosts] allowed` (`harness.runs.consent`). Without that key, no cluster is contacted. With it, any other cluster is
asked only for its UID.
"""

from __future__ import annotations

import shlex

import msgspec

from onethrone.harness import Message, Option, UsageError
from onethrone.plugins.kubernetes.cluster.kubectl import Kubectl, KubectlFailed
from onethrone.plugins.kubernetes.plan.schema import KubernetesPlan

_GET_CLUSTER_UID = ("get", "namespace", "kube-system", "--output=jsonpath={.metadata.uid}")
"""Kubernetes has no ID for a cluster. This namespace cannot be deleted, so its UID is the usual substitute."""


def on_context(table: KubernetesPlan, context: str | None) -> KubernetesPlan:
    """Returns the table moved to the context that --allow-context names, if any, with consent for its cluster.

    Raises UsageError if that cluster does not answer.
    """
    if not (context and table.enabled):
        return table
    return msgspec.structs.replace(table, context=context, allowed_cluster=_cluster_uid(context))


def check_cluster(table: KubernetesPlan) -> None:
    """Raises UsageError unless the table's context leads to the cluster that the user has allowed."""
    context = table.context or "NAME"
    remedy = Message(
        "A run starts privileged pods and injects faults. If you may do that on the cluster, add ",
        Option("allow_context", context),
        ".\n  Or set `context` under [kubernetes] in your plan, and set `allowed_cluster` to the output of this "
        f"command:\n  {shlex.join(['kubectl', f'--context={context}', *_GET_CLUSTER_UID])}",
    )
    if not table.context:
        problem = "no Kubernetes context was given, and Onethrone never falls back to the current one"
        raise UsageError(problem, remedy=remedy)
    refusal = f"refusing to use the Kubernetes context {context}"
    if not table.is_allowed:
        raise UsageError(f"{refusal}, because you have not allowed it", remedy=remedy)
    if (found := _cluster_uid(context)) != table.allowed_cluster:
        raise UsageError(
            f"{refusal}, because it leads to a different cluster than the one that you allowed "
            f"(the UID of kube-system is {found}, not {table.allowed_cluster})",
            remedy=remedy,
        )


def _cluster_uid(context: str) -> str:
    """Asks the context's cluster which one it is. Returns "unknown" if the user may not ask. Raises UsageError."""
    try:
        uid = Kubectl(context, "").run(*_GET_CLUSTER_UID, "--request-timeout=20s").decode(errors="replace").strip()
        if not uid:
            raise KubectlFailed("its namespace kube-system has no UID")
    except KubectlFailed as error:
        if "(Forbidden)" in error.message:
            # No run can start without this permission, and the preflight check lists all missing ones.
            return "unknown"
        raise UsageError(
            f"cannot use the context {context}: {error.message}",
            where="kubernetes.context",
            remedy="Check that `kubectl config get-contexts` lists it, and that its cluster is running.",
        ) from None
    return uid
