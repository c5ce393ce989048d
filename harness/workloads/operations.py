"""Records the clients' operations in the history, and tracks which values are committed.

Each operation is two ops in the history: `invoke` before the first byte is sent, and then `ok`, `fail` (it certainly
did not happen) or `info` (unknown). A process belongs to one server, and does one operation at a time. After an
`info` the operation may still be in progress, so its process is never used again (Jepsen's rule).

A value is *committed* once its write was acknowledged, or a read has found it.
"""

from __future__ import annotations

import itertools
import threading
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from onethrone.checker.facts.clients import BUILT_IN
from onethrone.checker.history import OpType
from onethrone.harness import ConnectionRefused, HarnessError, UsageError
from onethrone.harness.workloads.interface import (
    ClientError,
    ClientNotStarted,
    OperationFailed,
    OutcomeUnknown,
)

NO_SESSION = (OSError, EOFError, HarnessError, UsageError, ClientError)
"""Errors of opening a session. UsageError means that a new SSH connection was needed and the ssh_config is gone."""

UNDECIDED_MAX = 8
"""Number of the latest writes without a definite outcome that readers look for."""

Record = Callable[[int, OpType, str, Any, str | None, str | None, int, str | None], object]
"""Writes one op, given its process, type, f, value, server, error, age in ns and via: `Recorder.append_client`."""


def blames_server(error: Exception) -> bool:
    """Returns True if an error of opening a session may be the server's fault, rather than SSH's or the client's."""
    return isinstance(error, ConnectionRefused) or not isinstance(error, HarnessError | UsageError | ClientNotStarted)


class IncompleteList(OutcomeUnknown):
    """A server's list is not accepted as a final read yet. Its `values` show whether the server is catching up."""

    def __init__(self, message: str, values: Iterable[int]) -> None:
        super().__init__(message)
        self.values = values


class Caller(NamedTuple):
    """A client session and the host that it is on. With `via`, the session may be routed to any server."""

    host: str
    client: Any
    via: str | None = None


class Invocation(NamedTuple):
    """An operation in progress."""

    process: int
    f: str
    value: Any
    server: str | None
    via: str | None = None


class ClientOperations:
    """Records client operations in the history, assigns their process numbers, and counts outcomes. Thread-safe."""

    def __init__(self, record: Record, first_process: int = 0) -> None:
        self._record = record
        self._lock = threading.Lock()
        self._new_processes = itertools.count(first_process)
        self._idle_processes: dict[str | None, list[int]] = defaultdict(list)
        self.counts: dict[str, Counter[str]] = defaultdict(Counter)
        """By operation, how many finished as "ok", "fail" and "info"."""
        self.acknowledged: Counter[str | None] = Counter()
        """The number of `ok` operations on each server, not counting built-in reads."""

    def invoke(self, f: str, value: Any, server: str | None, age_ns: int = 0, via: str | None = None) -> Invocation:
        """Records the start of operation `f`, and returns the invocation to pass to `complete` or `perform`.

        `age_ns` backdates the start. `via` names the route of a routed client.
        """
        with self._lock:
            # A backdated operation needs a new process, since an idle one may have been busy at that time.
            idle = [] if age_ns else self._idle_processes[server]
            process = idle.pop() if idle else next(self._new_processes)
        self._record(process, "invoke", f, value, server, None, age_ns, via)
        return Invocation(process, f, value, server, via)

    def complete(self, invocation: Invocation, outcome: OpType, value: Any, error: str | None = None) -> None:
        """Records and counts an operation's outcome. Its process can be reused, except after `info` or `connect`."""
        process, f, _, server, via = invocation
        self._record(process, outcome, f, value, server, error, 0, via)
        with self._lock:
            self.counts[f][outcome] += 1
            if outcome == "ok" and BUILT_IN.get(f) != "read":
                self.acknowledged[server] += 1
            if outcome != "info" and f != "connect":
                self._idle_processes[server].append(process)

    def perform(self, invocation: Invocation, call: Callable[[], object]) -> tuple[OpType, object]:
        """Runs `call` for an invoked operation, records the result, and returns the outcome and the recorded value.

        `call` returns the value of the `ok`, or raises `ClientError`.
        """
        outcome: OpType = "ok"
        try:
            value, error = call(), None
        except ClientError as failure:
            outcome, error = outcome_of(failure), str(failure)
            value = ranges(failure.values) if isinstance(failure, IncompleteList) else invocation.value
        self.complete(invocation, outcome, value, error)
        return outcome, value

    def record_connect_failure(
        self, host: str, waited_ns: int, error: str, f: str = "connect", outcome: OpType = "fail"
    ) -> None:
        """Records an operation `f` that began `waited_ns` ago and could not open a session on `host`."""
        self.complete(self.invoke(f, None, host, waited_ns), outcome, None, error)


class RegisterOperations(ClientOperations):
    """Performs and records register writes and reads, and tracks the committed values.

    `on_commit` is called with each newly committed value, after the op that shows it has been recorded.
    """

    def __init__(self, record: Record, on_commit: Callable[[int], None]) -> None:
        super().__init__(record)
        self._on_commit = on_commit
        self._values_lock = threading.Lock()
        self._undecided: deque[int] = deque(maxlen=UNDECIDED_MAX)
        self.last_value = 0
        """The greatest value that a client has tried to write."""
        self.last_acknowledged = 0
        self.committed: set[int] = set()
        self._last_value_at_commit: dict[int, int] = {}

    def was_written_after(self, value: int, earlier: int) -> bool:
        """Returns True if the write of `value` began after a write or a single read had shown `earlier` as committed.

        A greater value is not enough, because concurrent writes may be applied in any order.
        """
        return value > self._last_value_at_commit.get(earlier, value)

    def undecided(self) -> list[int]:
        """Returns the latest values whose writes are in progress or ended as `info`, and that no read has found."""
        with self._values_lock:
            return list(self._undecided)

    def write(self, caller: Caller) -> tuple[OpType, int]:
        """Write the next unused value. Returns the outcome and the value."""
        with self._values_lock:  # so that no read asks for a value before its write is invoked
            value = self.last_value + 1
            invocation = self.invoke("create", value, None if caller.via else caller.host, via=caller.via)
            self.last_value = value
            self._undecided.append(value)

        def create() -> int:
            caller.client.write(value)
            return value

        outcome = self.perform(invocation, create)[0]
        if outcome == "ok":
            self.last_acknowledged = value
        if outcome != "info":
            self._decide(value, is_committed=outcome == "ok")
        return outcome, value

    def read(self, caller: Caller, value: int, call: Callable[[int], int | None]) -> OpType:
        """Reads `value` with `call`, records the read, and returns its outcome. A value that is found becomes
        committed.
        """
        outcome, result = self.perform(self.invoke("read", [value, None], caller.host), lambda: [value, call(value)])
        if result == [value, value]:
            self._decide(value, is_committed=True)
        return outcome

    def read_all(self, caller: Caller, call: Callable[[], Iterable[int]]) -> OpType:
        """Lists all values with `call`, records them as ranges, and returns the outcome."""
        return self.perform(self.invoke("read-all", None, caller.host), lambda: ranges(call()))[0]

    def _decide(self, value: int, *, is_committed: bool) -> None:
        """Removes a value from the undecided ones. If it is newly committed, adds it to `committed` and calls
        `on_commit`.
        """
        with self._values_lock:
            if value in self._undecided:
                self._undecided.remove(value)
            if not is_committed or value in self.committed:
                return
            self.committed.add(value)
            self._last_value_at_commit[value] = self.last_value
        self._on_commit(value)


def outcome_of(error: BaseException) -> OpType:
    """Returns "fail" for `OperationFailed`, and "info" (unknown outcome) for any other exception."""
    return "fail" if isinstance(error, OperationFailed) else "info"


def describe_outcomes(counts: Counter[str], ok: str) -> str:
    """Formats counts of outcomes, such as "7 acknowledged, 1 failed". `ok` is the word for successful operations."""
    words = {"ok": ok, "fail": "failed", "info": "with an unknown outcome"}
    return ", ".join(f"{counts[outcome]} {word}" for outcome, word in words.items() if counts[outcome]) or "none"


def ranges(values: Iterable[int]) -> list[list[int]]:
    """Returns the distinct integers as sorted inclusive ranges: {1, 2, 3, 7} gives [[1, 3], [7, 7]]."""
    result: list[list[int]] = []
    for value in sorted(set(values)):
        if result and value == result[-1][1] + 1:
            result[-1][1] = value
        else:
            result.append([value, value])
    return result
