"""Ensures that no fault is injected on a host whose owner has not agreed to it.

1.  Hosts that Onethrone created, for one run or with `onethrone hosts up`, need no consent.
2.  Any other host must be listed in the plan's `[hosts] allowed`. The option --yes-i-own-these-hosts adds all of a
    command's hosts there, so a run that is repeated from its folder inherits the consent. A copy of that folder does
    not (`harness.plan.trust`).
3.  All code that runs servers or faults gets its hosts from `harness.runs.cluster`, which checks consent here. Checking
    hosts and healing them need no consent.
4.  On Kubernetes, consent belongs to a cluster, because a context's name says little: every k3s context is called
    "default". The option --allow-context records the cluster's UID in the plan's `allowed_cluster`, which is inherited
    in the same way as `[hosts] allowed`. Without that key, no cluster is contacted. With it, any other cluster is
    asked only for its UID.
"""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Iterable

import msgspec

from onethrone.harness import Message, Option, UsageError
from onethrone.harness.hosts.provision import registry
from onethrone.harness.hosts.provision.interface import HostSpec
from onethrone.harness.plan.hosts import HostsPlan, host_spec
from onethrone.harness.plan.schema import Plan
from onethrone.nemesis.formatting import join_names
from onethrone.plugins.kubernetes.cluster.kubectl import Kubectl, KubectlFailed
from onethrone.plugins.kubernetes.plan.schema import KubernetesPlan

OPTION = Option("yes_i_own_these_hosts", True)
_GET_CLUSTER_UID = ("get", "namespace", "kube-system", "--output=jsonpath={.metadata.uid}")
"""Kubernetes has no ID for a cluster. This namespace cannot be deleted, so its UID is the usual substitute."""


def with_consent(hosts: HostsPlan, confirmed: bool) -> HostsPlan:
    """Returns the hosts, all marked as allowed if `confirmed`. Raises UsageError if consent is missing for any."""
    if confirmed:
        hosts = msgspec.structs.replace(hosts, allowed=() if (spec := host_spec(hosts)).provisioned else spec.names)
    check(hosts)
    return hosts


def on_context(table: KubernetesPlan, context: str | None) -> KubernetesPlan:
    """Returns the table moved to the context that --allow-context names, if any, with consent for its cluster.

    Raises UsageError if that cluster does not answer.
    """
    if not (context and table.enabled):
        return table
    return msgspec.structs.replace(table, context=context, allowed_cluster=_cluster_uid(context), allowed_context="")


def check_plan(plan: Plan) -> None:
    """Raises UsageError if consent is missing for the plan's Kubernetes cluster, or for any of its hosts."""
    if plan.kubernetes.enabled:
        _check_cluster(plan.kubernetes)
    else:
        check(plan.hosts)


def _check_cluster(table: KubernetesPlan) -> None:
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


def check(hosts: HostsPlan) -> None:
    """Raises UsageError that names each host for which consent is missing."""
    check_all([hosts])


def check_all(ensembles: Iterable[HostsPlan]) -> None:
    """Like `check`, but reports the hosts of several runs in one error."""
    forbidden = list(dict.fromkeys(name for hosts in ensembles for name in _forbidden(hosts)))
    if forbidden:
        names = ", ".join(f'"{name}"' for name in forbidden)
        raise UsageError(
            f"hosts: refusing to inject faults on {join_names(forbidden)}, which Onethrone did not create",
            remedy=Message(
                "If you are allowed to break these hosts, add ",
                OPTION,
                f", or set allowed = [{names}] under [hosts] in the plan.",
            ),
        )


def _forbidden(hosts: HostsPlan) -> list[str]:
    """Returns the hosts that Onethrone did not create, and on which nobody has allowed faults."""
    spec = host_spec(hosts)
    forbidden = [name for name in spec.names if name not in hosts.allowed]
    return [] if spec.provisioned or not forbidden or _made_here(spec) else forbidden


def _made_here(spec: HostSpec) -> bool:
    """Returns True if `onethrone hosts up`, or another Onethrone process that is still running, created these hosts."""
    if spec.ssh_config is None:
        return False
    config = spec.ssh_config.resolve()
    for scheme in registry.schemes():
        with contextlib.suppress(UsageError):  # a package that cannot be loaded made none of them
            for running in registry.provisioner(scheme).list():
                hosts = running.hosts
                if hosts.ssh_config is not None and hosts.ssh_config.resolve() == config:
                    return {*spec.names} <= {*hosts.names}
    return False
