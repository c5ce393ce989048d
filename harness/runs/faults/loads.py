"""Implements the fault type `load`, by running bursts of writes with the run's workload."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Mapping
from functools import partial

from onethrone.harness.hosts.injector_client import InjectorAnswer
from onethrone.harness.workloads.bursts import Burst
from onethrone.harness.workloads.workers import ClientWorker, Steps, Workload
from onethrone.nemesis.fault_types.load import IN_FLIGHT
from onethrone.nemesis.faults import FAULT_TYPES, Request
from onethrone.nemesis.schedule_cursor import ScheduleCursor

AHEAD_S, PREPARE_PERIOD_S = 3.0, 0.3
"""How long before a burst its sessions are opened, and how often lost sessions are replaced, in seconds."""


class Loads:
    """Starts and stops the write bursts of one run."""

    def __init__(self, workload: Workload) -> None:
        self._workload = workload
        self._bursts: dict[str, dict[str, Burst]] = defaultdict(dict)
        """The active bursts, by host and fault ID."""
        self._ready: dict[str, Burst] = {}
        """For each host, the next burst, whose sessions are opened in advance."""

    def prepare(self, cursor: ScheduleCursor) -> None:
        """Starts a worker per host that opens sessions ahead of each burst, since any server may be its target."""
        for host in self._workload.hosts:
            self._workload.spawn(f"prepare-{host}", host, partial(self._keep_ready, cursor))

    def _keep_ready(self, cursor: ScheduleCursor, worker: ClientWorker) -> Steps:
        """Keeps sessions open on the worker's host whenever a burst is coming up, until the workload ends."""
        host = worker.host
        while worker.await_membership():
            writers = [fault.params["writers"] for fault in cursor.upcoming(AHEAD_S) if FAULT_TYPES[fault.type].is_load]
            if writers and not self._bursts[host]:
                self._ready.setdefault(host, Burst(self._workload, host)).prepare(self._sessions(host, max(writers)))
            worker.sleep(PREPARE_PERIOD_S)
        if unused := self._ready.pop(host, None):
            unused.stop()
        yield from ()  # a worker's function must be a generator

    def _sessions(self, host: str, writers: int) -> int:
        """Returns how many sessions a burst with this many writers gets, within the host's limit but at least one."""
        in_use = sum(burst.sessions for burst in list(self._bursts[host].values()))
        return max(1, min(IN_FLIGHT * writers, self._workload.burst_limits().sessions - in_use))

    def send_all(self, requests: Mapping[str, Request]) -> dict[str, InjectorAnswer]:
        """Starts or stops a burst on each host, as its request says, and returns the answers by host."""
        return {host: self._answer(host, request, len(requests)) for host, request in requests.items()}

    def _answer(self, host: str, request: Request, hosts: int) -> InjectorAnswer:
        """Starts or stops a burst on one host. `hosts` is the number of hosts that share the burst."""
        began_ns, bursts, evidence = time.monotonic_ns(), self._bursts[host], {}
        if request["do"] != "undo":
            sessions = evidence["sessions"] = self._sessions(host, request["writers"])
            ready = self._ready.pop(host, None)
            bursts[request["fault"]] = ready or Burst(self._workload, host)
            bursts[request["fault"]].start(sessions, request.get("writes", 0), 1 / hosts)
        elif burst := bursts.pop(request["fault"], None):
            burst.stop()
            evidence = {"sent": burst.sent, "acknowledged": burst.acknowledged}
        return InjectorAnswer(True, evidence, began_ns=began_ns, done_ns=time.monotonic_ns(), host=host)
