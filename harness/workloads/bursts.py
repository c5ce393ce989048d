"""A burst: many extra workers that write at one server (the kind `load`).

The rules:

1.  All workers send their first write at once.  So a leader that is cut off gets one uncommitted entry from each.
2.  After that they take turns, at a rate that the client can afford.
3.  A write has the usual deadline, even if the burst ends first.  So it is evidence like any other.
4.  A worker whose write failed rests until its server has acknowledged another one.  So a burst that overwhelms a
    server leaves it alone until it has recovered.
"""

from __future__ import annotations

import math
import threading

from onethrone.checker.history import OpType
from onethrone.harness.workloads.operations import Caller
from onethrone.harness.workloads.workers import RECONNECT_PAUSE_S, Steps, Turns, Worker, Workload

HURRY = 4
"""A burst with a number of writes to reach may be this many times as fast."""


class Burst:
    """Starts at once, and lasts until `stop`, or until it has sent this many `writes`.

    `share` is its part of the rate, if other servers get bursts too.
    """

    def __init__(self, workload: Workload, host: str, sessions: int, writes: int = 0, share: float = 1.0) -> None:
        self._workload = workload
        self._writes_left = writes or math.inf
        self._speed = share * (HURRY if writes else 1)
        self._turns = Turns()
        self._lock = threading.Lock()
        self.sessions = sessions
        self.sent = self.acknowledged = 0
        self._all_started = threading.Event()  # a thread starts slowly beside busy ones
        for number in range(sessions):
            workload.spawn(f"burst-{host}-{number}", host, self._generate)
        self._all_started.set()

    def stop(self) -> None:
        with self._lock:
            self._writes_left = 0

    def _generate(self, worker: Worker) -> Steps:
        acknowledged, worker.in_burst = self._workload.operations.acknowledged, True
        self._all_started.wait(RECONNECT_PAUSE_S)
        while self._writes_left and not worker.stopping.is_set():
            if (is_open := worker.open()) and self._take_write():
                yield self._write
            if not is_open or worker.outcome != "ok":
                before = acknowledged[worker.host]
                while self._writes_left and worker.sleep(RECONNECT_PAUSE_S) and acknowledged[worker.host] == before:
                    pass
            if self._writes_left:
                worker.sleep(self._turns.take(1 / (self._speed * self._workload.burst_limits().rate_per_s)))

    def _take_write(self) -> bool:
        with self._lock:
            is_left = self._writes_left > 0
            self._writes_left -= is_left
            self.sent += is_left
        return is_left

    def _write(self, caller: Caller) -> OpType:
        outcome = self._workload.write(caller)
        with self._lock:
            self.acknowledged += outcome == "ok"
        return outcome
