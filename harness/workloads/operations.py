"""What the clients of a run share: how they open sessions and record operations, and what they know about values.

Each operation is two ops in the history: `invoke` before the first byte is sent, and then `ok`, `fail` (it certainly
did not happen) or `info` (unknown).  A value is *committed* once its write was acknowledged, or a read has found it.
"""

from __future__ import annotations

import itertools
import threading
from collections import Counter, deque
from collections.abc import Callable, Iterable
from typing import NamedTuple

from onethrone.checker.history import OpType, Writer
from onethrone.harness import ConnectionRefused, HarnessError, UsageError
from onethrone.harness.workloads.interface import (
    ClientError,
    ClientNotStarted,
    OperationFailed,
    OutcomeUnknown,
    RegisterClient,
)

NO_SESSION = (OSError, EOFError, HarnessError, UsageError, ClientError)
"""Errors of opening a session.  UsageError means that a new SSH connection was needed and the ssh_config is gone."""

UNDECIDED_MAX = 8
"""Number of the latest writes without a definite outcome that readers look for."""


def blames_server(error: Exception) -> bool:
    """Whether one of NO_SESSION may be the server's fault, rather than that of SSH or of the client's program."""
    return isinstance(error, ConnectionRefused) or not isinstance(error, HarnessError | UsageError | ClientNotStarted)


class IncompleteList(OutcomeUnknown):
    """A list that does not count as a final read yet.  Its `values` show whether the server is catching up."""

    def __init__(self, message: str, values: Iterable[int]) -> None:
        super().__init__(message)
        self.values = values


class Caller(NamedTuple):
    """The process that invokes an operation, the host of its server, and its session there."""

    process: int
    host: str
    client: RegisterClient


class Commit(NamedTuple):
    """A value that has just become committed, and the server that said so."""

    value: int
    host: str


class Operations:
    """Performs and records operations, for any number of threads.

    Args:
        now: Gives nanoseconds since the run began, on the controller's clock.
        on_commit: Called when a value has become committed, after the op that shows it is in the history.
    """

    def __init__(self, history: Writer, now: Callable[[], int], on_commit: Callable[[Commit], None]) -> None:
        self._history = history
        self._now = now
        self._on_commit = on_commit
        self._lock = threading.Lock()
        self._processes = itertools.count()
        self._undecided: deque[int] = deque(maxlen=UNDECIDED_MAX)
        self.last_value = 0
        """The greatest value that a client has tried to write."""
        self.committed: set[int] = set()
        self.counts: dict[str, Counter[str]] = {f: Counter() for f in ("create", "read", "read-all")}
        """By operation, how many finished as "ok", "fail" and "info"."""

    def new_process(self) -> int:
        with self._lock:
            return next(self._processes)

    def undecided(self) -> list[int]:
        """The latest values whose writes are under way or ended as `info`, and which no read has found."""
        with self._lock:
            return list(self._undecided)

    def write(self, caller: Caller) -> tuple[OpType, int]:
        """Write the next unused value.  Returns the outcome and the value."""
        with self._lock:  # so that no read asks for a value before its write is invoked
            value = self.last_value + 1
            self._append(caller, "invoke", "create", value)
            self.last_value = value
            self._undecided.append(value)

        def create() -> int:
            caller.client.write(value)
            return value

        outcome = self._complete(caller, "create", value, create)[0]
        if outcome != "info":
            self._decide(value, caller.host, is_committed=outcome == "ok")
        return outcome, value

    def not_connected(
        self, process: int, host: str, waited_ns: int, error: str, f: str = "connect", outcome: OpType = "fail"
    ) -> None:
        """Record that a client got no session from the server on a host, after waiting this long."""
        now = self._now()
        self._history.append(process, "invoke", f, None, time=max(0, now - waited_ns), server=host)
        self._history.append(process, outcome, f, None, time=now, server=host, error=error)

    def read(self, caller: Caller, value: int, call: Callable[[int], int | None]) -> OpType:
        """Look up a value with `call`, which raises `ClientError`."""
        self._append(caller, "invoke", "read", [value, None])
        outcome, result = self._complete(caller, "read", [value, None], lambda: [value, call(value)])
        if result == [value, value]:
            self._decide(value, caller.host, is_committed=True)
        return outcome

    def read_all(self, caller: Caller, call: Callable[[], Iterable[int]]) -> OpType:
        """List all values with `call`, which raises `ClientError`."""
        self._append(caller, "invoke", "read-all", None)
        return self._complete(caller, "read-all", None, lambda: ranges(call()))[0]

    def _complete(self, caller: Caller, f: str, value: object, call: Callable[[], object]) -> tuple[OpType, object]:
        """Record the outcome of `call`, which gives the value of `ok`.  Returns the outcome and its value."""
        outcome: OpType = "ok"
        error = None
        try:
            value = call()
        except ClientError as failure:
            outcome = "fail" if isinstance(failure, OperationFailed) else "info"
            error = str(failure)
            value = ranges(failure.values) if isinstance(failure, IncompleteList) else value
        self._append(caller, outcome, f, value, error)
        with self._lock:
            self.counts[f][outcome] += 1
        return outcome, value

    def _append(self, caller: Caller, kind: OpType, f: str, value: object, error: str | None = None) -> None:
        self._history.append(caller.process, kind, f, value, time=self._now(), server=caller.host, error=error)

    def _decide(self, value: int, host: str, *, is_committed: bool) -> None:
        with self._lock:
            if value in self._undecided:
                self._undecided.remove(value)
            if not is_committed or value in self.committed:
                return
            self.committed.add(value)
        self._on_commit(Commit(value, host))


def ranges(values: Iterable[int]) -> list[list[int]]:
    """Distinct integers as sorted inclusive ranges: {1, 2, 3, 7} is [[1, 3], [7, 7]]."""
    result: list[list[int]] = []
    for value in sorted(set(values)):
        if result and value == result[-1][1] + 1:
            result[-1][1] = value
        else:
            result.append([value, value])
    return result
