"""Custom operations and workloads (docs/custom-checks.md).

The model is Jepsen's.  Each *worker* belongs to one server, and has one instance of your `Client` at a time:

    open(endpoint)    generate() invoke(op)    generate() invoke(op)    ...    close()

The rules:

1.  An operation is `ok` if it returns, `fail` if it raises `OperationFailed`, and otherwise `info`.
2.  After an `info` the operation may still be in progress.  So its process and its client are never used again.
3.  Each client has a thread of its own, and every call has a deadline.  A call that misses it is abandoned with its
    thread, so a client that hangs never hangs the run.
4.  A mistake in your class, or final operations that succeed on no server, make the run unknown (`errors`).
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import logging
import queue
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any, ClassVar, TypeVar

import msgspec

from onethrone.checker.custom import describe_error
from onethrone.checker.history import OpType
from onethrone.checker.history.custom import FIRST_PROCESS, PREFIX
from onethrone.harness import UsageError
from onethrone.harness.workloads.endpoints import Endpoint
from onethrone.harness.workloads.interface import ClientError, OperationFailed
from onethrone.harness.workloads.registers import UnusableClients

LOG = logging.getLogger("onethrone.workload")

NAME_MAX = 100
VALUE_BYTES_MAX = 4 << 20
LEVELS_MAX = 30
"""Maximum length of an operation's name, and maximum size and nesting of its value."""
OPEN_S = 10.0
"""Seconds that a client may take to open, unless the deadline of an operation is longer."""
FIRST_OPEN_S = 15.0
"""Seconds that a run waits for a first client to open."""
RETRY_S = 0.2
"""Seconds between two attempts to open a client."""
HUNG_MAX = 20
"""Maximum number of abandoned threads of one worker.  It then waits until one of them ends."""
FINAL_TRIES = 3

Record = Callable[[int, OpType, str, Any, str | None, str | None], object]
"""Writes one op now, given its process, type, f, value, server and error: `Recorder.append_custom`, or its proxy."""

T = TypeVar("T")


@dataclass
class Operation:
    """An operation in progress.  Assign its result to `value`, which the completion records."""

    f: str
    """Its name, such as "put"."""
    value: Any = None
    """At first, what it was invoked with."""


class Client:
    """A client of your own.  Subclass it, and pass the class as `workload=`.

    Onethrone creates one instance for each worker, and a new one after each operation with an unknown outcome.  All
    methods of an instance run in one thread.  The attributes are set before `open`.
    """

    port: ClassVar[int | None] = None
    """The server's port to connect to.  Default: the system's client port."""
    host: str
    """The name of this client's server."""
    endpoints: Mapping[str, Endpoint]
    """Those of all servers, by host, for a client that fails over by itself."""
    random: random.Random
    """Seeded from the run's seed."""
    unique: Callable[[], int]
    """Returns 1, 2, 3, and so on.  No two calls in a run return the same number."""

    def open(self, endpoint: Endpoint) -> None:
        """Connect to the server.  If this raises, a new instance tries again.

        Args:
            endpoint: Where this process reaches the server.
        """

    def generate(self) -> tuple[str, Any]:
        """Choose the next operation.

        Returns:
            Its name and its value, such as `("put", self.unique())`.
        """
        raise NotImplementedError(f"{type(self).__name__} needs a method generate")

    def invoke(self, op: Operation) -> None:
        """Perform the operation once, and assign its result, if it has one, to `op.value`.

        Args:
            op: One that `generate` or `final` returned.

        Raises:
            OperationFailed: It certainly did not happen.  After any other exception, its outcome is unknown.
        """
        raise NotImplementedError(f"{type(self).__name__} needs a method invoke")

    def final(self) -> Iterable[tuple[str, Any]]:
        """Choose the reads to invoke on each server once all faults are healed.  They may be tried again.

        Returns:
            The name and the value of each.
        """
        return ()

    def close(self) -> None:
        """Disconnect.  This is also called after `open` has raised.  Its errors are ignored."""


def plain(value: Any, levels: int = LEVELS_MAX) -> Any:
    """Returns a copy that JSON can hold.

    >>> plain({1: (b"v", {2}), "at": range(3)})
    {'1': ['v', [2]], 'at': 'range(0, 3)'}
    """
    if isinstance(value, str | bytes | bytearray):
        data = value.encode(errors="backslashreplace") if isinstance(value, str) else value
        return data.decode(errors="backslashreplace")
    if value is None or type(value) in (bool, int, float):
        return value
    if not levels:
        return "..."
    if isinstance(value, Mapping):
        return {str(plain(key, 1)): plain(item, levels - 1) for key, item in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return [plain(item, levels - 1) for item in value]
    try:
        converted = msgspec.to_builtins(value, builtin_types=(bytes,), enc_hook=repr)
    except (TypeError, RecursionError):
        converted = repr(value)
    return plain(converted, levels - 1)


def _checked(f: str, value: Any) -> Any:
    """Returns the value as it is recorded.  Raises UsageError."""
    if not (isinstance(f, str) and 0 < len(f) <= NAME_MAX and f.isprintable()):
        raise UsageError(f"the name of an operation is a short string, such as 'put', not {f!r}")
    value = plain(value)
    if len(msgspec.json.encode(value)) > VALUE_BYTES_MAX:
        raise UsageError(f"the value of {f!r} is larger than {VALUE_BYTES_MAX >> 20} MiB", remedy="Record a digest.")
    return value


class CustomOperations:
    """Records your operations.  A run needs exactly one instance, which any thread may use."""

    def __init__(self, record: Record) -> None:
        self._record = record
        self._lock = threading.Lock()
        self._new_processes = itertools.count(FIRST_PROCESS)
        self._idle_processes: list[int] = []
        self.counts: Counter[OpType] = Counter()
        """The number of operations that have completed, by outcome."""

    @contextlib.contextmanager
    def operation(self, f: str, value: Any = None, server: str | None = None) -> Iterator[Operation]:
        """Records the `invoke`, and the completion when the block ends.  Every exception propagates.

        Raises:
            UsageError: The name or the value cannot be recorded.
        """
        invoked = _checked(f, value)
        with self._lock:
            process = self._idle_processes.pop() if self._idle_processes else next(self._new_processes)
        self._record(process, "invoke", PREFIX + f, invoked, server, None)
        operation = Operation(f, value)
        try:
            yield operation
            result = _checked(f, operation.value)
        except BaseException as error:
            text = plain(str(error))[:1000] if isinstance(error, ClientError) else describe_error(error)
            self._complete(process, "fail" if isinstance(error, OperationFailed) else "info", f, invoked, server, text)
            raise
        self._complete(process, "ok", f, result, server, None)

    def not_connected(self, server: str, error: str) -> None:
        """Records that a client did not open.  `availability` counts that as a try."""
        with self._lock:
            process = next(self._new_processes)
        self._record(process, "invoke", "connect", None, server, None)
        self._record(process, "fail", "connect", None, server, error)

    def _complete(self, process: int, kind: OpType, f: str, value: Any, server: str | None, error: str | None) -> None:
        self._record(process, kind, PREFIX + f, value, server, error)
        with self._lock:
            self.counts[kind] += 1
            self._idle_processes += [] if kind == "info" else [process]


class _ClientRaised(Exception):
    """A call of the client raised, or missed its deadline."""


class _NoResult(ClientError):
    """An operation has an unknown outcome."""


class _Session:
    """One instance of the client, and its thread."""

    def __init__(self, name: str) -> None:
        self.client: Any = None
        self._calls: queue.SimpleQueue[tuple[Callable[[], Any], Future[Any]] | None] = queue.SimpleQueue()
        self.thread = threading.Thread(target=self._serve, name=name, daemon=True)
        self.thread.start()

    def call(self, function: Callable[[], T], deadline_s: float) -> T:
        """Runs the function in the thread.  Raises _ClientRaised, whose cause is the client's own exception."""
        future: Future[T] = Future()
        self._calls.put((function, future))
        try:
            error = future.exception(deadline_s)
        except TimeoutError:
            raise _ClientRaised(f"no answer within {deadline_s:.3g} s") from None
        if error is not None:
            raise _ClientRaised(describe_error(error)) from error
        return future.result()

    def close(self) -> None:
        """Closes the client as soon as its current call has returned."""
        self._calls.put(None)

    def _serve(self) -> None:
        for function, future in iter(self._calls.get, None):
            try:
                future.set_result(function())
            except BaseException as error:  # noqa: BLE001 - `call` raises it
                future.set_exception(error)
        with contextlib.suppress(Exception):
            self.client.close()


class CustomWorkload:
    """Runs your `Client` on all servers.  You may `start` it again after `stop` and `final`.

    Args:
        client: The class.
        endpoints: By host, those of the class's `port`.
        operations: Records what the clients do.
        workers: The number of workers.  Each server gets at least one.
        rate_per_s: Operations a second, of all workers together.
        deadline_s: An operation without an answer becomes `info` after this long.
        is_member: Whether a host's server is a member now.  The workers of any other host rest.
    """

    def __init__(
        self,
        client: Callable[[], Client],
        endpoints: Mapping[str, Endpoint],
        operations: CustomOperations,
        *,
        seed: int = 0,
        workers: int = 3,
        rate_per_s: float = 10.0,
        deadline_s: float = 2.0,
        is_member: Callable[[str], bool] = lambda _: True,
    ) -> None:
        self._client = client
        self._is_member = is_member
        self._endpoints = dict(endpoints)
        self._operations = operations
        self._deadline_s = deadline_s
        self._unique = itertools.count(1).__next__
        self._seed = seed
        hosts, count = list(endpoints), max(workers, len(endpoints))
        self._period_s = count / rate_per_s
        self._workers = [_Worker(self, number, hosts[number % len(hosts)]) for number in range(count)]
        self._threads: list[threading.Thread] = []
        self._stop = threading.Event()
        self._opened = threading.Event()
        self.name = getattr(client, "__name__", "the client")
        self.errors: list[str] = []
        """Why the run cannot be valid (rule 4).  Normally empty."""

    def start(self) -> None:
        """Start the workers, and return once a client has opened.  Raises UnusableClients if none does."""
        self._stop = threading.Event()
        self._threads = [self._spawn(worker.work, self._stop) for worker in self._workers]
        if not self._opened.wait(max(FIRST_OPEN_S, self._deadline_s)):
            self._stop.set()
            worker = self._workers[0]
            raise UnusableClients(
                f"{self.name} opens on no host; on {worker.host}: {worker.problem or 'no answer'}",
                remedy="No fault was injected. Correct its method open.",
            )

    def stop(self) -> None:
        """Stop the workers.  An operation in progress completes, or becomes `info` at its deadline."""
        self._stop.set()
        deadline = time.monotonic() + 2 * self._deadline_s + OPEN_S + 5
        for thread in self._threads:
            thread.join(max(0.0, deadline - time.monotonic()))

    def final(self, deadline_s: float = 30.0) -> dict[str, str]:
        """Invoke the final operations, after `stop`.  Returns the hosts on which they did not succeed, and why."""
        if getattr(self._client, "final", None) is Client.final:
            return {}
        workers = [
            _Worker(self, -1 - number, host) for number, host in enumerate(filter(self._is_member, self._endpoints))
        ]
        deadline = time.monotonic() + deadline_s
        for thread in [self._spawn(worker.finish, deadline) for worker in workers]:
            thread.join(max(0.0, deadline + 5 - time.monotonic()))
        problems = {worker.host: worker.problem or "no answer" for worker in workers if not worker.finished}
        if len(problems) == len(workers):
            host, problem = next(iter(problems.items()))
            self.errors.append(f"the final operations of {self.name} succeeded on no server; on {host}: {problem}")
        return problems

    def _spawn(self, work: Callable[[T], None], argument: T) -> threading.Thread:
        def run() -> None:
            try:
                work(argument)
            except Exception as error:  # a worker that died silently would make the run look healthy
                LOG.exception("a worker of %s crashed", self.name)
                text = f"{self.name}: {error}"
                self.errors += [] if text in self.errors else [text]

        thread = threading.Thread(target=run, name=f"{self.name}-worker", daemon=True)
        thread.start()
        return thread


class _Worker:
    """Drives one client at a time, on `host`."""

    def __init__(self, workload: CustomWorkload, number: int, host: str) -> None:
        self._workload = workload
        self._random = random.Random(f"{workload._seed} own {number}")
        self._offset = self._random.random()
        self._session: _Session | None = None
        self._closing: list[threading.Thread] = []
        self.host = host
        self.problem = ""
        """The last thing that went wrong."""
        self.finished = False
        """Whether its final operations have succeeded."""

    def work(self, stop: threading.Event) -> None:
        deadline_s, period_s = self._workload._deadline_s, self._workload._period_s
        due = record_at = time.monotonic()
        with self._closing_at_the_end():
            while not stop.wait(max(0.0, due - time.monotonic())):
                if not self._workload._is_member(self.host):
                    self._drop_session()
                    due = time.monotonic() + RETRY_S
                    continue
                if self._session is None:
                    opened = self._open(max(OPEN_S, deadline_s))
                    has_tried = len(self._closing) < HUNG_MAX and not stop.is_set()
                    if not opened and has_tried and time.monotonic() >= record_at:  # at the pace of its operations
                        self._workload._operations.not_connected(self.host, self.problem)
                        record_at = time.monotonic() + period_s
                    due = time.monotonic() + (self._offset * period_s if opened else RETRY_S)
                    continue
                due = max(due + period_s, time.monotonic())
                self._invoke(self._session, self._session.call(self._session.client.generate, OPEN_S), deadline_s)

    def finish(self, deadline: float) -> None:
        with self._closing_at_the_end():
            for attempt in range(FINAL_TRIES):
                time.sleep(min(attempt, max(0.0, deadline - time.monotonic())))
                try_s = (deadline - time.monotonic()) / (FINAL_TRIES - attempt)
                if try_s > 0 and (self._session or self._open(try_s)) and self._try_final(try_s, deadline):
                    self.finished = True
                    return

    def _try_final(self, try_s: float, deadline: float) -> bool:
        session = self._session
        assert session is not None
        requests = session.call(lambda: list(session.client.final()), OPEN_S)
        return all(
            (left_s := deadline - time.monotonic()) > 0 and self._invoke(session, request, min(try_s, left_s))
            for request in requests
        )

    def _open(self, deadline_s: float) -> bool:
        workload = self._workload
        self._closing = [thread for thread in self._closing if thread.is_alive()]
        if len(self._closing) >= HUNG_MAX:
            return False
        session = self._session = _Session(f"{workload.name}-{self.host}")

        def create() -> None:
            client = session.client = workload._client()
            client.host, client.endpoints, client.unique = self.host, workload._endpoints, workload._unique
            client.random = self._random
            client.open(workload._endpoints[self.host])

        try:
            session.call(create, deadline_s)
        except _ClientRaised as error:
            self.problem = str(error)
            LOG.debug("%s does not open on %s: %s", workload.name, self.host, error)
            self._drop_session()
            return False
        workload._opened.set()
        return True

    def _invoke(self, session: _Session, request: Any, deadline_s: float) -> bool:
        """Returns whether the operation was `ok`.  Raises UsageError for a mistake in the client."""
        if not (isinstance(request, tuple | list) and len(request) == 2):
            raise UsageError(f"an operation is a name and a value, such as ('put', 1), not {request!r}")
        try:
            with self._workload._operations.operation(*request, server=self.host) as operation:  # type: ignore[misc]
                _perform(session, operation, deadline_s)
        except ClientError as error:
            self.problem = str(error)
            if not isinstance(error, OperationFailed):
                self._drop_session()
            return False
        return True

    def _drop_session(self) -> None:
        if self._session is not None:
            self._session.close()
            self._closing.append(self._session.thread)
            self._session = None

    @contextlib.contextmanager
    def _closing_at_the_end(self) -> Iterator[None]:
        try:
            yield
        finally:
            session = self._session
            self._drop_session()
            if session is not None:
                session.thread.join(self._workload._deadline_s)


def _perform(session: _Session, operation: Operation, deadline_s: float) -> None:
    """Raises ClientError unless the operation succeeded, and UsageError for a mistake in the client."""
    try:
        result = session.call(functools.partial(session.client.invoke, operation), deadline_s)
    except _ClientRaised as error:
        cause = error.__cause__
        raise cause if isinstance(cause, ClientError) else _NoResult(str(error)) from None
    if result is not None and result is not operation:
        raise UsageError(f"invoke returned a {type(result).__name__}; assign the result to op.value instead")
