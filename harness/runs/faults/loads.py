"""Answers the requests of the kind `load` with bursts of the run's workload."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Mapping

from onethrone.harness.hosts.injector_client import Answer
from onethrone.harness.workloads.bursts import Burst
from onethrone.harness.workloads.operations import NO_SESSION
from onethrone.harness.workloads.workers import Steps, Worker, Workload
from onethrone.nemesis.faults import KINDS, Request
from onethrone.nemesis.kinds.load import IN_FLIGHT
from onethrone.nemesis.timeline import ScheduleCursor

AHEAD_S, RESERVE_PERIOD_S = 5.0, 0.5
"""Seconds before a burst from which its sessions are reserved, and between reminders: a restart loses them."""


class Loads:
    """The bursts of one run."""

    def __init__(self, workload: Workload) -> None:
        self._workload = workload
        self._bursts: dict[str, dict[str, Burst]] = {}
        """By host and fault."""

    def prepare(self, cursor: ScheduleCursor) -> None:
        """Have sessions ready for each burst of a schedule.  Any server may turn out to be its target."""

        def reserve(worker: Worker) -> Steps:
            while worker.sleep(RESERVE_PERIOD_S) and worker.await_membership():
                if writers := [one.params["writers"] for one in cursor.upcoming(AHEAD_S) if KINDS[one.kind].is_load]:
                    with contextlib.suppress(*NO_SESSION):
                        self._workload.reserve(worker.host, IN_FLIGHT * max(writers))
            yield from ()

        for host in self._workload.hosts:
            self._workload.spawn(f"reserve-{host}", host, reserve)

    def send_all(self, requests: Mapping[str, Request]) -> dict[str, Answer]:
        """Start or stop a burst on each of these hosts."""
        return {host: self._answer(host, request, len(requests)) for host, request in requests.items()}

    def _answer(self, host: str, request: Request, hosts: int) -> Answer:
        began_ns, bursts, evidence = time.monotonic_ns(), self._bursts.setdefault(host, {}), {}
        if request["do"] != "undo":
            free = self._workload.burst_limits().sessions - sum(burst.sessions for burst in list(bursts.values()))
            sessions = evidence["sessions"] = max(1, min(IN_FLIGHT * request["writers"], free))
            bursts[request["fault"]] = Burst(self._workload, host, sessions, request.get("writes", 0), 1 / hosts)
        elif burst := bursts.pop(request["fault"], None):
            burst.stop()
            evidence = {"sent": burst.sent, "acknowledged": burst.acknowledged}
        return Answer(True, evidence, began_ns=began_ns, done_ns=time.monotonic_ns(), host=host)
