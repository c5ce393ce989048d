"""Decides whether a server can keep running with data that a fault has changed, or needs its original data back.

During this check the host keeps a copy of the original data, and restores it if the server exits
(`nemesis.injector.data_faults`). But only the controller knows whether a running server has rejoined:

1.  A server that has led, or followed the leader, for SERVE_S seconds without a break keeps the changed data.
2.  Otherwise its data is restored once its boot deadline has passed while another server led. If there is no leader,
    the failover deadline is added. Only time without active faults counts.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Mapping

from onethrone.harness.hosts.injector_client import InjectorAnswer
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.systems.interface import Profile
from onethrone.nemesis.faults import Request

POLL_S = 0.05
ANSWER_S = 20.0
SERVE_S = 0.5
"""Seconds that a server must serve.  It may follow the leader, and then exit at its next message."""


class RejoinChecks:
    """Watches servers that restarted on changed data, with one thread per check.

    `fail(host, problem)` marks the run as incomplete. A server gets at least `restart_s` seconds to boot, whatever its
    profile says.
    """

    def __init__(
        self,
        profile: Profile,
        monitor: ClusterMonitor,
        send_all: Callable[[Mapping[str, Request], float], Mapping[str, InjectorAnswer]],
        fail: Callable[[str, str], None],
        restart_s: float = 0.0,
    ) -> None:
        deadlines_s = [spec.deadline_s for spec in profile.guarantees if spec.guarantee == "convergence"]
        self._boot_s = max(profile.timing.boot_deadline_s, restart_s)
        self._patience_s = self._boot_s + max(deadlines_s, default=0.0)
        self._monitor = monitor
        self._send_all = send_all
        self._fail = fail
        self._latest: dict[str, tuple[str, threading.Thread]] = {}
        """For each host, the fault ID and the thread of its latest check."""
        self._stopped = threading.Event()

    def begin(self, host: str, fault: str) -> None:
        """Starts checking in the background whether the host's server rejoins with the data that `fault` changed."""
        thread = threading.Thread(target=self._decide, args=(host, fault), name=f"rejoin-check-{host}", daemon=True)
        self._latest[host] = fault, thread
        thread.start()

    def with_outcome(self, host: str, request: Request) -> Request:
        """Returns a data fault's request with `serves` added: whether the server has rejoined. Others are unchanged.

        If `serves` is true, the host concludes its pending check before it applies the new fault.
        """
        return request | {"serves": host not in self._monitor.absent()} if request["do"] == "data" else request

    def stop(self) -> None:
        """Abandons the pending checks, and waits for any restore that is in progress."""
        self._stopped.set()
        for _, thread in list(self._latest.values()):
            if thread.is_alive():
                thread.join(ANSWER_S)

    def _decide(self, host: str, fault: str) -> None:
        """Waits for the server to rejoin. Then tells its host to keep the changed data, or on timeout to restore it."""
        served_s = absent_s = left_out_s = 0.0
        last = time.monotonic()
        while served_s < SERVE_S and absent_s < self._patience_s and left_out_s < self._boot_s:
            if self._stopped.wait(POLL_S) or self._latest[host][0] != fault:
                return
            passed_s = min(time.monotonic() - last, 4 * POLL_S)  # don't count stalls of the controller
            last = time.monotonic()
            is_absent = host in self._monitor.absent()
            served_s = 0.0 if is_absent else served_s + passed_s
            if is_absent and not self._monitor.faults_in_force:
                absent_s += passed_s
                left_out_s += passed_s if self._monitor.view().leader else 0.0
        do = "keep-data" if served_s else "repair"
        answer = self._send_all({host: {"do": do, "fault": fault}}, ANSWER_S)[host]
        if not answer.ok and do == "repair":
            self._fail(host, f"cannot restore the server's original data: {answer.error}")
