"""Decides whether a server can live with the data that a fault has changed.

Its host keeps the server's good data during that check, and puts it back by itself if the server exits
(`nemesis.injector.data_faults`).  But only the controller knows whether a server that runs has rejoined.  The rules:

1.  A server that has followed the leader, or led, for SERVE_S without a break keeps its data.
2.  A server that has not is repaired once it has had its time to boot while another server led.  If nobody leads,
    the bound of `convergence` is added.  Only time without faults counts.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Mapping

from onethrone.harness.hosts.injector_client import Answer
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.systems.interface import Profile
from onethrone.nemesis.faults import Request

POLL_S = 0.05
ANSWER_S = 20.0
SERVE_S = 0.5
"""Seconds that a server must serve.  It may follow the leader, and then exit at its next message."""


class RejoinChecks:
    """The open checks of a run, each with a thread.  `fail(host, problem)` makes the run incomplete.

    A server gets at least `restart_s` to boot, whatever its profile says.
    """

    def __init__(
        self,
        profile: Profile,
        monitor: ClusterMonitor,
        send_all: Callable[[Mapping[str, Request], float], Mapping[str, Answer]],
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
        """By host, the fault of its latest check, and the thread."""
        self._stopped = threading.Event()

    def begin(self, host: str, fault: str) -> None:
        """The host has started its server on the data that this fault changed."""
        thread = threading.Thread(target=self._decide, args=(host, fault), name=f"rejoin-check-{host}", daemon=True)
        self._latest[host] = fault, thread
        thread.start()

    def with_outcome(self, host: str, request: Request) -> Request:
        """Adds `serves` to a request that changes data.  If it is true, the host ends the open check first."""
        return request | {"serves": host not in self._monitor.absent()} if request["do"] == "data" else request

    def stop(self) -> None:
        """Leave the open checks undecided, and wait for a repair that is under way."""
        self._stopped.set()
        for _, thread in list(self._latest.values()):
            if thread.is_alive():
                thread.join(ANSWER_S)

    def _decide(self, host: str, fault: str) -> None:
        served_s = absent_s = left_out_s = 0.0
        last = time.monotonic()
        while served_s < SERVE_S and absent_s < self._patience_s and left_out_s < self._boot_s:
            if self._stopped.wait(POLL_S) or self._latest[host][0] != fault:
                return
            passed_s = min(time.monotonic() - last, 4 * POLL_S)  # a stall of ours is no evidence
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
