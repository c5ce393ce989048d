"""The register workload: clients write unique values, read them back, and record the outcome of each operation.

The model.  Each worker is a thread with one session on one server.  It either writes the next unused integer, or reads
a value that some worker has tried to write.  Each operation is two ops in the history: `invoke` before the first byte
is sent, and then `ok`, `fail` (it certainly did not happen) or `info` (unknown).  The system's plug-in decides how a
value is written and read (`harness.workloads.interface.Clients`).  The rules:

1.  A value is written by one request, once.  A write with an unknown outcome is never retried.
2.  A process does one operation at a time, and one that finished with `info` may still be in progress.  So after an
    `info` the worker continues as a new process (Jepsen's rule).
3.  After an operation without a response, or when it cannot open a session, the worker moves to the next server.
    Opening a session is not an operation, and is not recorded.
4.  When everything is healed, `read_all` syncs every server and reads all its values.  Values are consecutive, so they
    are recorded as ranges: [[1, 599], [601, 700]].

Example:

    workload = Workload(["n1", "n2", "n3"], system.clients(), connect, history, now=run_clock)
    workload.start()
    ...
    workload.stop(deadline_s=5)
    workload.read_all(deadline_s=30)
"""

from __future__ import annotations

import logging
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence

from onethrone.checker.history import OpType, Writer
from onethrone.harness import HarnessError, UsageError, describe_unexpected
from onethrone.harness.workloads.interface import ClientError, Clients, OperationFailed, RegisterClient, SocketLike

LOG = logging.getLogger("onethrone.workload")

RECONNECT_PAUSE_S = 0.2
"""Seconds between a worker's attempts to open a session."""
RECENT = 200
"""A read picks one of this many most recent values."""

ConnectTo = Callable[[str, int], SocketLike]
"""Opens a connection to a port of a host, within a deadline of its own; raises OSError, EOFError or HarnessError."""


_NO_SESSION = (OSError, EOFError, HarnessError, UsageError, ClientError)
"""Errors of opening a session.  UsageError means that a new SSH connection was needed and the ssh_config is gone."""

_Caller = tuple[int, str]
"""The process that invokes an operation, and the host of its server."""


class Workload:
    """The clients of one run.  `now` gives nanoseconds since the run began, on the controller's clock."""

    def __init__(
        self,
        hosts: Sequence[str],
        clients: Clients,
        connect: ConnectTo,
        history: Writer,
        now: Callable[[], int],
        *,
        workers: int = 3,
        rate_per_s: float = 10.0,
        deadline_s: float = 2.0,
        seed: int = 0,
        first_process: int = 0,
    ) -> None:
        self._hosts = list(hosts)
        self._clients = clients
        self._connect = connect
        self._history = history
        self._now = now
        self._period_s = workers / rate_per_s
        self._deadline_s = deadline_s
        self._seed = seed
        self._stop = threading.Event()
        self._lock = threading.Lock()
        self._next_value = 1
        self._next_process = first_process
        self._workers = [_RegisterWorker(self, number) for number in range(workers)]
        self.counts: dict[str, Counter[str]] = {f: Counter() for f in ("create", "read", "read-all")}
        """By operation, how many finished as "ok", "fail" and "info"; updated while the workers run."""
        self.errors: list[str] = []
        """The errors of workers that crashed, for example because the history could not be written.  Normally empty."""

    def start(self) -> None:
        """Start the workers, and return immediately."""
        for worker in self._workers:
            worker.thread.start()

    def stop(self, deadline_s: float = 10.0) -> bool:
        """Stop every worker.  An operation in progress becomes `info`.  Returns whether all stopped in time."""
        self._stop.set()
        for worker in self._workers:
            worker.abort()
        deadline = time.monotonic() + deadline_s
        for worker in self._workers:
            if worker.thread.ident is not None:
                worker.thread.join(max(0.0, deadline - time.monotonic()))
        return not any(worker.thread.is_alive() for worker in self._workers)

    def read_all(self, deadline_s: float = 30.0) -> list[str]:
        """Sync every server and read all its values.  Returns the hosts that did not respond in time.

        A host is retried until it responds.  Each attempt is a new operation by a new process.
        """
        deadline = time.monotonic() + deadline_s
        missing = list(self._hosts)
        while missing:
            missing = [
                host for host in missing if time.monotonic() >= deadline or not self._read_all_of(host, deadline)
            ]
            if time.monotonic() >= deadline:
                break
            if missing:
                time.sleep(RECONNECT_PAUSE_S)
        return missing

    def _read_all_of(self, host: str, deadline: float) -> bool:
        try:
            client = self._session(host)
        except _NO_SESSION as error:
            LOG.info("%s: no session for a final read: %s", host, error)
            return False
        try:
            remaining_s = max(0.1, deadline - time.monotonic())
            caller = (self._new_process(), host)
            return self._operation(caller, "read-all", None, lambda: ranges(client.read_all(remaining_s))) == "ok"
        finally:
            client.close()

    # ---- what the workers share ----------------------------------------------------------------------------------

    def _new_process(self) -> int:
        with self._lock:
            self._next_process += 1
            return self._next_process - 1

    def _new_value(self) -> int:
        with self._lock:
            self._next_value += 1
            return self._next_value - 1

    def _operation(self, caller: _Caller, f: str, value: object, call: Callable[[], object]) -> str:
        """Record one operation, from `invoke` to its outcome, which is returned.  `call` gives the value of `ok`."""
        process, server = caller
        self._history.append(process, "invoke", f, value, time=self._now(), server=server)
        outcome: OpType = "ok"
        error = None
        try:
            value = call()
        except ClientError as failure:
            outcome = "fail" if isinstance(failure, OperationFailed) else "info"
            error = str(failure)
        self._history.append(process, outcome, f, value, time=self._now(), server=server, error=error)
        with self._lock:
            self.counts[f][outcome] += 1
        return outcome

    def _session(self, host: str) -> RegisterClient:
        return self._clients.connect(lambda port: self._connect(host, port), self._deadline_s)


class _RegisterWorker:
    """One thread: a session, a process number, and the next server to go to."""

    def __init__(self, workload: Workload, number: int) -> None:
        self._workload = workload
        self._random = random.Random(f"{workload._seed} client {number}")
        self._host_index = number
        self._client: RegisterClient | None = None
        self._process = workload._new_process()
        self.thread = threading.Thread(target=self._run, name=f"client-{number}", daemon=True)

    def abort(self) -> None:
        client = self._client
        if client is not None:
            client.abort()

    def _run(self) -> None:
        try:
            self._work()
        except Exception as error:  # a client that died silently would make the run look healthy
            LOG.exception("%s crashed", self.thread.name)
            self._workload.errors.append(f"{self.thread.name}: {describe_unexpected(error)}")
        finally:
            if self._client is not None:
                self._client.abort()

    def _work(self) -> None:
        workload = self._workload
        due = time.monotonic() + self._random.uniform(0, workload._period_s)
        while not workload._stop.wait(max(0.0, due - time.monotonic())):
            if self._client is None:
                self._client = self._open_session()
                if self._client is None or workload._stop.is_set():
                    return
            due = max(due + workload._period_s, time.monotonic())
            if self._operate(self._client) == "info":
                self._process = workload._new_process()
            if not self._client.usable:
                self._client.abort()
                self._client = None
                self._host_index += 1

    def _operate(self, client: RegisterClient) -> str:
        workload, caller = self._workload, (self._process, self._host)
        if self._random.random() < 0.5 and workload._next_value > 1:
            value = self._random.randint(max(1, workload._next_value - RECENT), workload._next_value - 1)
            return workload._operation(caller, "read", [value, None], lambda: [value, client.read(value)])
        value = workload._new_value()

        def create() -> int:
            client.write(value)
            return value

        return workload._operation(caller, "create", value, create)

    @property
    def _host(self) -> str:
        return self._workload._hosts[self._host_index % len(self._workload._hosts)]

    def _open_session(self) -> RegisterClient | None:
        """A session on some server, the current one first; None when the workload is to stop."""
        while not self._workload._stop.is_set():
            try:
                return self._workload._session(self._host)
            except _NO_SESSION as error:
                LOG.debug("%s: no session on %s: %s", self.thread.name, self._host, error)
                self._host_index += 1
                self._workload._stop.wait(RECONNECT_PAUSE_S)
        return None


def ranges(values: Iterable[int]) -> list[list[int]]:
    """Distinct integers as sorted inclusive ranges: {1, 2, 3, 7} is [[1, 3], [7, 7]]."""
    result: list[list[int]] = []
    for value in sorted(set(values)):
        if result and value == result[-1][1] + 1:
            result[-1][1] = value
        else:
            result.append([value, value])
    return result
