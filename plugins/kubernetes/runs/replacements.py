"""Follows a host from a deleted pod to its replacement, whether a fault, an operator or an eviction deleted it.

1.  The old pod's server exits, and the host becomes vacant (`plugins.kubernetes.runs.active_faults`).
2.  Kubernetes creates a new pod, perhaps on another node. It is held back (`plugins.kubernetes.injector.pods.holds`).
3.  The host moves into the new pod, and gets a new injector. All hosts learn its new address.
4.  The active faults are applied to the new pod. Only then may its first container start.

If a step fails, the run is incomplete, because a pod that we do not control could hide or fake a violation.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable

from onethrone.harness import HarnessError, describe_unexpected
from onethrone.harness.hosts.injectors import STEP_DEADLINE_S, Injectors
from onethrone.plugins.kubernetes.cluster import pods
from onethrone.plugins.kubernetes.cluster.hosts import PodHosts
from onethrone.plugins.kubernetes.cluster.kubectl import DEADLINE_S, Object
from onethrone.plugins.kubernetes.cluster.pods import Pod
from onethrone.plugins.kubernetes.runs.active_faults import ActiveFaults
from onethrone.plugins.kubernetes.runs.connection import ConnectedPods

LOG = logging.getLogger(__name__)

POLL_S = 0.05


class Replacements:
    """Runs a thread for each attached host, which moves it to its next pod, while used as a context manager.

    Args:
        attach: Starts our helper processes on a host that has a new injector, and attaches it to the server.
        fail: Reports a problem on a host that makes the run incomplete.
    """

    def __init__(
        self,
        cluster: ConnectedPods,
        injectors: Injectors,
        faults: ActiveFaults,
        attach: Callable[[str], None],
        fail: Callable[[str, str], None],
    ) -> None:
        self._hosts: PodHosts = cluster.pods
        self._cluster = cluster
        self._injectors = injectors
        self._faults = faults
        self._attach = attach
        self._fail = fail
        self._latest: dict[str, Pod | None] = {host: self._hosts.current[host] for host in self._hosts.attached}
        """Each host's pod according to the API, or None if it is deleted and has no replacement yet."""
        self._unassigned: dict[str, Object] = {}
        """The live pods that belong to no host, by UID. A Deployment may create a replacement in advance."""
        self._book: dict[str, str] = {}
        """Maps the address that a replaced host started with to its current one."""
        self._book_lock = threading.Lock()
        self._stopping = threading.Event()
        self._threads = [
            threading.Thread(target=self._follow, args=(host,), name=f"pod {host}", daemon=True)
            for host in self._latest
        ]

    def __enter__(self) -> Replacements:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        for thread in self._threads:
            thread.join(DEADLINE_S)

    def on_change(self, change: str, found: Object) -> None:
        """Takes note of a change to any pod in the namespace, and assigns new pods to the hosts that need one."""
        uid, is_live = found["metadata"]["uid"], change != "DELETED" and pods.is_live(found)
        self._unassigned.pop(uid, None)
        if is_live and self._hosts.host_of(uid) is None:
            self._unassigned[uid] = found
        for host, pod in self._latest.items():
            if pod is not None and pod.uid == uid:
                self._latest[host] = Pod.of(found, pod.container) if is_live else None
            elif pod is not None and pod.name == found["metadata"]["name"] and uid in self._unassigned:
                self._latest[host] = None  # the deletion happened while the watch was reconnecting
            if self._latest[host] is None:
                self._assign_replacement(host)

    def _assign_replacement(self, host: str) -> None:
        """Gives the host a new pod that has the same name or belongs to the same Deployment, if there is one."""
        old = self._hosts.current[host]
        for found in self._unassigned.values():
            pod = Pod.of(found, old.container)
            if (pod.workload or pod.name) == (old.workload or old.name):
                del self._unassigned[pod.uid]
                self._hosts.assign(host, pod)
                self._latest[host] = pod
                return

    def _follow(self, host: str) -> None:
        """Moves the host to each of its replacement pods, until the run ends or a step fails."""
        try:
            while not self._stopping.wait(POLL_S):
                self._advance(host)
        except Exception as error:  # nobody else would notice that this thread has ended
            LOG.exception("%s", host)
            reason = str(error) if isinstance(error, HarnessError) else describe_unexpected(error)
            self._fail(host, f"cannot follow the server to its new pod: {reason.removeprefix(f'{host}: ')}")
            self._injectors[host].give_up("its pod was replaced")

    def _advance(self, host: str) -> None:
        """Takes the next step of the host's replacement, if one is due."""
        pod, injector = self._latest[host], self._injectors[host]
        if pod is not None and pod.uid == self._hosts.current[host].uid:
            return
        if host not in self._faults.vacant:
            if injector.request("retire", STEP_DEADLINE_S).expect()["gone"]:
                self._faults.vacate(host)
        elif pod is not None and pod.node and self._hosts.has_network(pod):
            self._move(host, pod)
            injector.request("start", STEP_DEADLINE_S).expect()

    def _move(self, host: str, pod: Pod) -> None:
        """Moves a vacant host into a pod that is being held back, and applies the active faults there."""
        LOG.info("%s: moving to the pod %s on %s", host, pod.name, pod.node)
        injector = self._injectors[host]
        injector.request("drain", STEP_DEADLINE_S).expect()
        injector.offline = True
        with self._cluster.remotes[host].suspended(DEADLINE_S):
            addresses = self._hosts.move(host, pod)
            with self._book_lock:
                self._update_addresses(host, addresses)
        self._injectors.restart(host, {})
        self._attach(host)
        with self._book_lock:  # a host that is moving at the same time gets the whole book when it arrives
            follow = {"do": "follow", "book": self._book}
            occupied = self._injectors.keys() - self._faults.vacant
            self._injectors.expect_all(dict.fromkeys([host, *occupied], follow), STEP_DEADLINE_S)
            self._faults.occupy(host)
        LOG.info("%s: the new pod has the address %s", host, addresses[0])

    def _update_addresses(self, host: str, addresses: list[str]) -> None:
        """Records a host's new addresses, for network faults, our clients and the log parsers."""
        homes, book = self._cluster.addresses[host], self._cluster.book
        # Kubernetes may hand out the address of a vacant host, whose faults must not hit the new owner.
        for number, home in enumerate(address for own in self._cluster.addresses.values() for address in own):
            if self._book.get(home, home) in addresses:
                self._book[home] = f"2001:db8::{number}" if ":" in home else f"192.0.2.{number}"
        for address in addresses:
            self._book[next(home for home in homes if (":" in home) == (":" in address))] = address
            book.owners[address] = host
        book.moved[host] = tuple(self._book.get(home, home) for home in homes)
