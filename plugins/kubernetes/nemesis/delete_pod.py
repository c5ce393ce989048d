"""The `delete-pod` fault, which is what a rollout, a node drain or an eviction does to a Kubernetes pod."""

from __future__ import annotations

from typing import ClassVar

from onethrone.nemesis.fault_types.backends import Backend
from onethrone.nemesis.fault_types.interface import FaultTemplate, OnServers, Request

POD = Backend("pod", common=True, off_platform="the server is not in a Kubernetes pod ([kubernetes] in a plan)")


class DeletePod(OnServers):
    name = "delete-pod"
    noun = "pod deletion"
    doc = "The server's Kubernetes pod is deleted gracefully, and its replacement starts when the fault ends."
    backends = (POD,)
    effect = "down"
    deposing = (FaultTemplate(name, "leader"),)
    others = (FaultTemplate(name, "follower", low=0.1), FaultTemplate(name, "previous-leader", low=0.1))
    permanent = (FaultTemplate(name, ""),)
    request: ClassVar[Request] = {"do": "delete-pod", "how": "stop"}
    needs_controller = True
    has_lasting_damage = True  # the new pod may have lost its data
    start_verbs = ("is deleted", "are deleted")
    stop_verbs = ("may start in a new pod", "may start in new pods")
    synonyms = ("pod-delete", "pod-kill")
