"""Sends faults to pods, and remembers the active ones so that they also apply to a pod's replacement.

A host is *vacant* from the exit of its deleted pod's server until its next pod has an injector. No server can run there
meanwhile, so a request to that host is only remembered, and succeeds at once.

    partition    |------------------------------------------------------|
    etcd-1       --- old pod ---|-- vacant --|--- new pod, which starts with the partition in place ---
"""

from __future__ import annotations

import threading
import time
from collections.abc import Mapping
from typing import Any

from onethrone.harness.hosts.injector_client import InjectorAnswer
from onethrone.harness.hosts.injectors import STEP_DEADLINE_S, Injectors
from onethrone.nemesis.faults import Request
from onethrone.plugins.kubernetes.cluster import network
from onethrone.plugins.kubernetes.cluster.hosts import PodHosts
from onethrone.plugins.kubernetes.cluster.kubectl import KubectlFailed

DELETE_POD = "delete-pod"
_LASTING = ("net", "kill", "pause", "throttle")
"""The actions whose effect carries over to a replacement pod."""


class ActiveFaults:
    """The faults that are active on the hosts of a Kubernetes run. Thread-safe."""

    def __init__(self, hosts: PodHosts, injectors: Injectors) -> None:
        self._hosts = hosts
        self._injectors = injectors
        self._changed = threading.Condition()
        self._requests: dict[str, dict[str, Request]] = {}
        """The requests that started each active fault, by fault ID and host."""
        self._ended_uids: set[str] = set()
        """The pods that were deleted, and whose servers have exited."""
        self.vacant: set[str] = set()

    def send_all(self, requests: Mapping[str, Request], deadline_s: float) -> dict[str, InjectorAnswer]:
        """Starts or undoes one fault, and returns the answers by host. A network fault may involve further hosts."""
        if not requests:
            return {}
        first = next(iter(requests.values()))
        with self._changed:
            if first["do"] == "undo":
                started = self._requests.get(first["fault"], {})
                requests = dict.fromkeys(started or requests, first)
                self._requests[first["fault"]] = dict.fromkeys(started, first)  # a retry needs the same hosts
            else:
                requests = started = self._remember(first["fault"], requests)
            answers = {host: _vacant_answer(host, first, started.get(host)) for host in self.vacant & requests.keys()}
        remaining = {host: request for host, request in requests.items() if host not in answers}
        if first["do"] == DELETE_POD:
            answers |= self._delete(list(remaining), deadline_s)
        else:
            answers |= self._injectors.send_all(remaining, deadline_s)
        self._forget_if_over(first, answers)
        return answers

    def _remember(self, fault_id: str, requests: Mapping[str, Request]) -> dict[str, Request]:
        """Adapts the requests that start a fault to pods, and stores and returns them."""
        hosts, adapted = self._hosts, dict(requests)
        if all("links" in request for request in requests.values()):
            adapted = network.at_both_ends(requests, hosts.addresses, hosts.external) or adapted
            adapted = {host: network.limited_to_ports(request, hosts.shared_ports) for host, request in adapted.items()}
        elif all(request["do"] == DELETE_POD for request in requests.values()):
            # The replacement pod is kept down like a killed server.
            adapted = {host: {"do": "kill", "fault": fault_id} for host in requests}
        self._requests[fault_id] = adapted
        return adapted

    def _forget_if_over(self, request: Request, answers: Mapping[str, InjectorAnswer]) -> None:
        """Forgets a fault that every host has undone, or that every host has refused to start."""
        if request["do"] == "undo":
            is_over = all(answer.ok for answer in answers.values())
        else:
            is_over = not any(answer.ok or answer.unknown for answer in answers.values())
        if is_over:
            with self._changed:
                self._requests.pop(request["fault"], None)

    def _delete(self, hosts: list[str], deadline_s: float) -> dict[str, InjectorAnswer]:
        """Deletes the hosts' pods as `kubectl delete pod` does, and answers once their servers have exited."""
        if not hosts:
            return {}
        assert set(hosts) <= set(self._hosts.attached)
        pods, began_ns = {host: self._hosts.current[host] for host in hosts}, time.monotonic_ns()
        self._injectors.send_all({host: {"do": "expect-deletion", "expected": True} for host in hosts}, deadline_s)
        try:
            names = [pod.name for pod in pods.values()]
            self._hosts.kubectl.run("delete", "pod", "--wait=false", "--ignore-not-found", *names)
        except KubectlFailed as error:
            self._injectors.send_all({host: {"do": "expect-deletion", "expected": False} for host in hosts}, deadline_s)
            return {host: InjectorAnswer(False, error=str(error), unknown=True, host=host) for host in hosts}
        wait_s = deadline_s + max(pod.grace_period_s for pod in pods.values())
        with self._changed:
            has_ended = self._changed.wait_for(
                lambda: all(pod.uid in self._ended_uids for pod in pods.values()), wait_s
            )
        if not has_ended:
            problem = f"a server was still running {wait_s:g} s after its pod was deleted"
            return {host: InjectorAnswer(False, error=problem, unknown=True, host=host) for host in hosts}
        return {host: _success(host, {"gone": True, "pod": pod.name}, began_ns) for host, pod in pods.items()}

    def vacate(self, host: str) -> None:
        """Marks a host as vacant, because its pod was deleted and its server has exited."""
        with self._changed:
            self.vacant.add(host)
            self._ended_uids.add(self._hosts.current[host].uid)
            self._changed.notify_all()

    def occupy(self, host: str) -> None:
        """Applies the active faults to a vacant host's new pod, which gets all further requests. Raises HostError."""
        with self._changed:
            for requests in self._requests.values():
                if host in requests and requests[host]["do"] in _LASTING:
                    self._injectors.expect_all({host: requests[host]}, STEP_DEADLINE_S)
            self.vacant.discard(host)


def _vacant_answer(host: str, request: Request, start_request: Request | None) -> InjectorAnswer:
    """Answers a request in place of a vacant host. `start_request` is the request that started the same fault."""
    action = start_request["do"] if start_request else None
    if request["do"] != "undo" and action not in _LASTING:
        return InjectorAnswer(False, error="its pod is being replaced", host=host)
    evidence: dict[str, Any] = {"between_pods": True}
    if action == "kill":
        evidence |= {"pid": None, "waiting_for_kubelet" if request["do"] == "undo" else "already": True}
    return _success(host, evidence, time.monotonic_ns())


def _success(host: str, evidence: dict[str, Any], began_ns: int) -> InjectorAnswer:
    """Returns the answer to a request that has just succeeded."""
    return InjectorAnswer(True, evidence, began_ns=began_ns, done_ns=time.monotonic_ns(), host=host)
