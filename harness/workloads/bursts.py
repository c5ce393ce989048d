"""A burst: many extra workers that write at one server (the kind `load`).

The rules:

1.  All workers send their first write at once.  So a leader that is cut off gets one uncommitted entry from each.
    Their sessions are opened beforehand: that takes time, and some servers need a quorum for it.
2.  After that they take turns, at a rate that the client can afford.
3.  A write has the usual deadline, even if the burst ends first.  So it is evidence like any other.
4.  A worker whose write failed rests until its server has acknowledged another one.  So a burst that overwhelms a
    server leaves it alone until it has recovered.
"""

from __future__ import annotations

import math
import threading
import time
from functools import partial

from onethrone.checker.history import OpType
from onethrone.harness.workloads.operations import Caller
from onethrone.harness.workloads.workers import RECONNECT_PAUSE_S, Steps, Turns, Worker, Workload

HURRY = 4
"""A burst with a number of writes to reach may be this many times as fast."""
REST_S_MIN = 0.001


class Burst:
    """It may `prepare` any number of times, and then lasts from `start` to `stop`.  Any thread may call these."""

    def __init__(self, workload: Workload, host: str) -> None:
        self._workload = workload
        self._host = host
        self._workers: dict[Worker, threading.Lock] = {}
        """Each with a lock that is held while `prepare` uses its session."""
        self._started = threading.Event()
        self._writes_left = self._speed = 0.0
        self._turns = Turns()
        self._lock = threading.Lock()
        self.sessions = self.sent = self.acknowledged = 0

    def prepare(self, sessions: int) -> None:
        """Open the sessions that are missing or lost, until one fails.  It rests half the time, to spare the CPU."""
        for worker, lock in self._grow(sessions):
            began = time.monotonic()
            with lock:
                if self._started.is_set() or not self._workload.prepare(worker):
                    return
            if (took_s := time.monotonic() - began) > REST_S_MIN:
                worker.sleep(took_s)

    def start(self, sessions: int, writes: int = 0, share: float = 1.0) -> None:
        """It ends by itself after `writes` tries.  `share` is its part of the rate, if other servers get bursts too."""
        self._grow(sessions)
        self.sessions, self._writes_left, self._speed = sessions, writes or math.inf, share * (HURRY if writes else 1)
        self._started.set()

    def stop(self) -> None:
        with self._lock:
            self._writes_left = 0
        self._started.set()

    def _grow(self, sessions: int) -> list[tuple[Worker, threading.Lock]]:
        with self._lock:
            for number in range(len(self._workers), sessions):
                lock = threading.Lock()
                generator = partial(self._generate, number, lock)
                worker = self._workload.spawn(f"burst-{self._host}-{number}", self._host, generator)
                self._workers[worker], worker.in_burst = lock, True
            return list(self._workers.items())

    def _generate(self, number: int, preparing: threading.Lock, worker: Worker) -> Steps:
        acknowledged = self._workload.operations.acknowledged
        self._started.wait()
        with preparing:
            if number >= self.sessions:
                return
        self._workload.prepare(worker)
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
