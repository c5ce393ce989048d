"""A burst: many extra workers that write to one server (the fault type `load`).

The rules:

1.  All workers send their first write at once, so an isolated leader gets one uncommitted entry from each worker. Their
    sessions are opened beforehand, because that takes time and some servers need a quorum for it.
2.  After that, the workers take turns, at a rate that the client can handle.
3.  A write has the usual timeout, even if the burst ends first. So it counts as evidence like any other write.
4.  A worker whose write failed pauses until its server has acknowledged another write. So a burst that overwhelms a
    server leaves it alone until it has recovered.
"""

from __future__ import annotations

import math
import threading
import time
from functools import partial

from onethrone.checker.history import OpType
from onethrone.harness.workloads.operations import Caller
from onethrone.harness.workloads.workers import RECONNECT_PAUSE_S, ClientWorker, Steps, Turns, Workload

HURRY = 4
"""The factor by which a burst with a fixed number of writes may exceed the normal burst rate."""
REST_S_MIN = 0.001


class Burst:
    """Extra write load on one server, from `start` until `stop`. Call `prepare` beforehand as often as you like.

    Any thread may call these methods.
    """

    def __init__(self, workload: Workload, host: str) -> None:
        self._workload = workload
        self._host = host
        self._workers: dict[ClientWorker, threading.Lock] = {}
        """Maps each worker to a lock that is held while `prepare` uses its session."""
        self._started = threading.Event()
        self._writes_left = self._speed = 0.0
        self._turns = Turns()
        self._lock = threading.Lock()
        self.sessions = self.sent = self.acknowledged = 0

    def prepare(self, sessions: int) -> None:
        """Opens or reopens sessions for `sessions` workers in advance, until one fails or the burst starts.

        It sleeps for as long as each session took to open, to save CPU time.
        """
        for worker, lock in self._grow(sessions):
            began = time.monotonic()
            with lock:
                if self._started.is_set() or not self._workload.prepare(worker):
                    return
            if (took_s := time.monotonic() - began) > REST_S_MIN:
                worker.sleep(took_s)

    def start(self, sessions: int, writes: int = 0, share: float = 1.0) -> None:
        """Starts writing with `sessions` workers. If `writes` is not 0, the burst ends after that many attempts.

        `share` is this burst's fraction of the total rate, if other servers get bursts too.
        """
        self._grow(sessions)
        self.sessions = sessions
        self._writes_left = writes or math.inf
        self._speed = share * HURRY if writes else share
        self._started.set()

    def stop(self) -> None:
        """Ends the burst. Writes in progress still complete."""
        with self._lock:
            self._writes_left = 0
        self._started.set()

    def _grow(self, sessions: int) -> list[tuple[ClientWorker, threading.Lock]]:
        """Spawns workers until there are at least `sessions`, and returns all workers with their locks."""
        with self._lock:
            for number in range(len(self._workers), sessions):
                lock = threading.Lock()
                generator = partial(self._generate, number, lock)
                worker = self._workload.spawn(f"burst-{self._host}-{number}", self._host, generator)
                self._workers[worker] = lock
                worker.in_burst = True
            return list(self._workers.items())

    def _generate(self, number: int, preparing: threading.Lock, worker: ClientWorker) -> Steps:
        """Yields the writes of worker `number` from the start of the burst to its end, and backs off after failures.

        `preparing` is the lock that `prepare` holds while it uses this worker's session.
        """
        acknowledged = self._workload.operations.acknowledged
        self._started.wait()
        with preparing:
            if number >= self.sessions:
                return
        self._workload.prepare(worker)
        while self._writes_left and not worker.stopping.is_set():
            is_open = worker.open()
            if is_open and self._take_write():
                yield self._write
            if not is_open or worker.outcome != "ok":
                # Back off until the server has acknowledged another client's write.
                before = acknowledged[worker.host]
                while self._writes_left and worker.sleep(RECONNECT_PAUSE_S) and acknowledged[worker.host] == before:
                    pass
            if self._writes_left:
                worker.sleep(self._turns.take(1 / (self._speed * self._workload.burst_limits().rate_per_s)))

    def _take_write(self) -> bool:
        """Reserves one of the burst's remaining writes, and counts it as sent. Returns False if none is left."""
        with self._lock:
            if self._writes_left <= 0:
                return False
            self._writes_left -= 1
            self.sent += 1
        return True

    def _write(self, caller: Caller) -> OpType:
        """Performs one write, counts it if it is acknowledged, and returns its outcome."""
        outcome = self._workload.write(caller)
        with self._lock:
            if outcome == "ok":
                self.acknowledged += 1
        return outcome
