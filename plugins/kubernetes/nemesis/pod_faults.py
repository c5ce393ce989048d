"""Which fault types work on Kubernetes pods, and what the schedule generator knows about the pods."""

from __future__ import annotations

from typing import NamedTuple

from onethrone.nemesis import targets
from onethrone.nemesis.faults import CORE_FAULT_TYPES, FAULT_TYPES
from onethrone.nemesis.member_rounds import MEMBERSHIP_FAULT_TYPES
from onethrone.plugins.attach.reviewed_faults import REVIEWED_FAULT_TYPES

SERVERS_IN_PODS = "servers in pods"
DELETE_POD = "delete-pod"
DEFAULT_FAULT_TYPES = ("kill", "pause", "partition", "flap", "loss", DELETE_POD)
"""Deletions take the place of graceful stops. Delays and bandwidth limits are left out because they match packets by
their destination, and so miss those that are sent to a Service's ClusterIP."""
KILLS_MAX = 2
"""How many kills a generated fault phase has. The kubelet delays a container's restarts by 0, 10, 20, 40 s, etc."""

_CLIENT_PORT = ("isolate-clients", "delay-clients", "reorder-clients", "corrupt-clients", "slow-store")
_UNSUPPORTED_BY_REASON = {
    "Onethrone never disturbs a node, because other pods run on it": ("host-kill", "power-cut", "freeze", "host-clock"),
    "Onethrone cannot instrument a server that the kubelet starts": ("clock", "disk-slow", "disk-failing"),
    "Onethrone never modifies or fills a pod's volumes": ("wipe", "restore", "truncate", "bitflip", "disk-full"),
    "Kubernetes manages DNS and pod addresses (delete-pod changes both)": ("dns", "new-address"),
    "Onethrone never scales a workload or changes its image": (*MEMBERSHIP_FAULT_TYPES, "upgrade", "rolling-upgrade"),
    "faults on the client port would also hit the kubelet's probes": _CLIENT_PORT,
    "Onethrone sends no admin commands to a pod": ("step-down",),
}
UNSUPPORTED_ON_PODS = {name: why for why, names in _UNSUPPORTED_BY_REASON.items() for name in names}
"""The fault types that no pod supports, each with the reason."""


def unsupported_on_external() -> dict[str, str]:
    """Returns the fault types that a coordinator outside the namespace under test rules out, each with the reason.

    Only the pods under test can block its packets.
    """
    why = "the API server and the pods of other namespaces support only partition, refuse and flap"
    others = [name for name in REVIEWED_FAULT_TYPES if name not in ("partition", "refuse", "flap")]
    return dict.fromkeys(others, why) | UNSUPPORTED_ON_PODS


class PodTraits(NamedTuple):
    """What matters for choosing faults on Kubernetes.

    Attributes:
        is_disposable: Whether the pods are in a namespace that was created for this run.
        has_external: Whether the API server, or a pod in another namespace, is among the coordinators.
        spared: The fault types that are used only on request, because the user's pods might not recover from them.
        liveness_s: How long a member must fail its liveness probe to be killed, or 0 if there is no probe to outlast.
        operators: The hosts that the plan lists as coordinators, although they do not decide on failovers.
    """

    is_disposable: bool = True
    has_external: bool = False
    spared: tuple[str, ...] = ()
    liveness_s: float = 0.0
    operators: tuple[str, ...] = ()

    @property
    def unsupported(self) -> dict[str, str]:
        """The fault types that cannot be injected into the members, each with the reason."""
        reasons = UNSUPPORTED_ON_PODS.copy()
        if not self.is_disposable:
            reasons["load"] = "it would leave thousands of test values in your namespace"
        if self.has_external:  # a network fault may involve the links of any host
            shaped = [name for name, fault_type in CORE_FAULT_TYPES.items() if fault_type.shaped]
            reasons |= {name: why for name, why in unsupported_on_external().items() if name in shaped}
        return reasons

    @property
    def default_fault_types(self) -> list[str]:
        """The fault types to pick at random if the user chooses none."""
        left_out = () if self.is_disposable else (DELETE_POD, *self.spared)
        return [name for name in DEFAULT_FAULT_TYPES if name not in left_out]

    def allows(self, fault_type: str, target: str) -> bool:
        """Returns False if the fault could hit the process of a coordinator outside the namespace under test."""
        return FAULT_TYPES[fault_type].shaped or not (self.has_external and targets.role_of(target) == targets.STORE)
