"""Runs the clients of any workload, built-in or custom.

The model is Jepsen's.  A *workload* is a client and some generators.  A *worker* is a thread with one generator, and at
most one session, on one server at a time.  The *generator* decides what happens when: it waits, yields a
*step*, and then finds the step's outcome in `worker.outcome`.  A step performs and records one operation.

The rules:

1.  A worker opens a session when a step needs one, and drops it once it is unusable.
2.  A worker rests while its server is no member.
3.  A worker that raises makes the run unknown (`errors`).  One that died silently would make the run look healthy.

Example:

    def every_second(worker):
        while worker.sleep(1.0):
            yield workload.write

    workload.spawn("ticker", "n1", every_second)
"""

from __future__ import annotations

import logging
import random
import threading
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Any, NamedTuple

from onethrone.checker.history import OpType
from onethrone.harness import UsageError, describe_unexpected
from onethrone.harness.workloads.interface import BurstLimits, SocketLike
from onethrone.harness.workloads.operations import NO_SESSION, Caller, Operations

LOG = logging.getLogger("onethrone.workload")

GENTLE_RATE_PER_S = 10.0
"""The default rate of clients that may be costly, and on servers that are somebody else's."""
RECONNECT_PAUSE_S = 0.2
"""Seconds between a worker's attempts to open a session, and minimum seconds between tries of a write that fails."""

Steps = Iterator[Callable[[Caller], OpType]]
Generator = Callable[["Worker"], Steps]


class UnusableClients(UsageError):
    """The client starts on no host."""


class WorkloadOptions(NamedTuple):
    """What a run tells any workload.

    Attributes:
        workers: The number of regular writers.  Each server gets one, even if that makes more.
        rate_per_s: Operations a second, of all workers together.  None: the workload decides.
        deadline_s: An operation without an answer becomes `info` after this long.
        is_member: Whether a host's server is a member now.
    """

    workers: int = 3
    rate_per_s: float | None = None
    deadline_s: float = 2.0
    seed: int = 0
    is_member: Callable[[str], bool] = lambda _: True


class Turns:
    """Hands out points in time at even intervals, to any thread.  Turns that nobody took are not made up."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._next = 0.0

    def take(self, period_s: float) -> float:
        """Reserve the next turn, and return the seconds until it."""
        with self._lock:
            now = time.monotonic()
            due = max(self._next, now)
            self._next = due + period_s
        return due - now


class Workload:
    """The clients of one run.  You may `start` them again after `stop` and `final`."""

    name = "the client"
    stop_s = 10.0
    """Maximum number of seconds that the workers take to stop."""

    def __init__(self, hosts: Sequence[str], operations: Operations, options: WorkloadOptions) -> None:
        self.hosts = list(hosts)
        self.operations = operations
        self.options = options
        self.errors: list[str] = []
        """Why the run cannot be valid.  Normally empty."""
        self._stop = threading.Event()
        self._lock = threading.Lock()
        self._workers: list[Worker] = []
        self._randoms: dict[str, random.Random] = {}

    def start(self) -> None:
        """Start the regular workers.  The first time, raises UnusableClients if the client works on no host."""
        self._stop = threading.Event()
        for number in range(max(self.options.workers, len(self.hosts))):
            self.spawn(f"worker-{number}", self.hosts[number % len(self.hosts)], self.generate)

    def spawn(self, name: str, host: str, generator: Generator) -> Worker:
        """Start a worker.  It ends with its generator, or at `stop`."""
        with self._lock:
            rng = self._randoms.setdefault(name, random.Random(f"{self.options.seed} {name}"))
            worker = Worker(self, name, host, generator, rng, self._stop)
            self._workers = [*filter(Worker.is_alive, self._workers), worker]
            worker.start()
        return worker

    def stop(self, deadline_s: float | None = None) -> bool:
        """Stop every worker.  Returns whether all stopped in time."""
        with self._lock:
            self._stop.set()
            workers = self._workers
        for worker in workers:
            worker.interrupt()
        return join(workers, deadline_s or self.stop_s)

    def members(self) -> list[str]:
        return list(filter(self.options.is_member, self.hosts))

    # ---- what a workload defines ----

    def open(self, worker: Worker) -> Any:
        """Open a session, which has the attribute `usable`.  Raises one of NO_SESSION."""
        raise NotImplementedError

    def close(self, worker: Worker) -> None:
        """Drop the worker's session, or what `open` left when it raised."""
        raise NotImplementedError

    def generate(self, worker: Worker) -> Steps:
        """The generator of the regular workers."""
        raise NotImplementedError

    def write(self, caller: Caller) -> OpType:
        """The step that regular workers and bursts repeat."""
        raise NotImplementedError

    def final(self, deadline_s: float = 30.0, without: Collection[str] = ()) -> dict[str, str]:
        """Make the final reads after `stop`, except on the hosts in `without`.  Returns where they failed, and why."""
        raise NotImplementedError

    def describe(self) -> str:
        """What the clients have done, as a line for the log."""
        raise NotImplementedError

    def burst_limits(self) -> BurstLimits:
        """What a burst may ask of this client now."""
        return BurstLimits(rate_per_s=100.0)

    def prepare(self, worker: Worker) -> bool:
        """Give a worker a session for later, in place of one that is lost.  Returns whether it has one."""
        return False  # nothing shows that an idle session is lost


class Worker(threading.Thread):
    """Performs the steps of one generator.

    Attributes:
        connection: That of its last session, if the workload knows it.
        outcome: That of the last step; None if it got no session.
        error: Why the last attempt to open a session failed, if it did.
        deadline_s: For the operations of its next session.
        in_burst: Whether it belongs to a burst.
        via: How it finds the primary, if it is the application's client.
        interrupt: Ends the call in progress, from any thread.  `Workload.open` sets it, if the client can do that.
    """

    def __init__(
        self, workload: Workload, name: str, host: str, generator: Generator, rng: random.Random, stop: threading.Event
    ) -> None:
        super().__init__(name=name, daemon=True)
        self._workload = workload
        self._generator = generator
        self.stopping = stop
        self.host = host
        self.random = rng
        self.session: Any = None
        self.connection: SocketLike | None = None
        self.outcome: OpType | None = None
        self.error: Exception | None = None
        self.deadline_s = workload.options.deadline_s
        self.in_burst = False
        self.via: str | None = None
        self.interrupt: Callable[[], None] = lambda: None

    def run(self) -> None:
        try:
            for step in self._generator(self):
                self.outcome = step(Caller(self.host, self.session, self.via)) if self.open() else None
                if self.stopping.is_set():
                    break
                if self.session is not None and not self.session.usable:
                    self.drop_session()
        except Exception as error:
            LOG.exception("%s crashed", self.name)
            text = f"{self._workload.name}: {error if isinstance(error, UsageError) else describe_unexpected(error)}"
            self._workload.errors += [] if text in self._workload.errors else [text]
        finally:
            self.drop_session()

    def sleep(self, seconds: float) -> bool:
        """Returns False at once if the workload is to stop."""
        return not self.stopping.wait(max(0.0, seconds))

    def await_membership(self) -> bool:
        """Applies rule 2.  Returns False if the workload is to stop."""
        while not self._workload.options.is_member(self.host) and self.sleep(RECONNECT_PAUSE_S):
            self.drop_session()
        return not self.stopping.is_set()

    def open(self) -> bool:
        """Open a session if there is none.  Returns whether a step can follow."""
        self.error = None
        if self.stopping.is_set() or not self._workload.options.is_member(self.host):
            return False
        try:
            if self.session is None:
                self.session = self._workload.open(self)
        except NO_SESSION as error:
            LOG.debug("%s: no session on %s: %s", self.name, self.host, error)
            self.error = error
            self.drop_session()
        return self.session is not None and not self.stopping.is_set()

    def drop_session(self) -> None:
        self._workload.close(self)
        self.session, self.interrupt = None, lambda: None


def join(workers: Collection[Worker], deadline_s: float) -> bool:
    """Wait for these workers, and return whether all ended in time."""
    deadline = time.monotonic() + deadline_s
    for worker in workers:
        worker.join(max(0.0, deadline - time.monotonic()))
    return not any(map(Worker.is_alive, workers))
