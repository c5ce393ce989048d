"""How the clients of a run record their operations, and what ours know about values.

Each operation is two ops in the history: `invoke` before the first byte is sent, and then `ok`, `fail` (it certainly
did not happen) or `info` (unknown).  A process belongs to one server, and does one operation at a time.  After an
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
"""Errors of opening a session.  UsageError means that a new SSH connection was needed and the ssh_config is gone."""

UNDECIDED_MAX = 8
"""Number of the latest writes without a definite outcome that readers look for."""

Record = Callable[[int, OpType, str, Any, str | None, str | None, int, str | None], object]
"""Writes one op, given its process, type, f, value, server, error, age in ns and via: `Recorder.append_client`."""


def blames_server(error: Exception) -> bool:
    """Whether one of NO_SESSION may be the server's fault, rather than that of SSH or of the client's program."""
    return isinstance(error, ConnectionRefused) or not isinstance(error, HarnessError | UsageError | ClientNotStarted)


class IncompleteList(OutcomeUnknown):
    """A list that does not count as a final read yet.  Its `values` show whether the server is catching up."""

    def __init__(self, message: str, values: Iterable[int]) -> None:
        super().__init__(message)
        self.values = values


class Caller(NamedTuple):
    """The host of a server, and a session there.  With `via`, that session reaches whichever server it is sent to."""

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


class Operations:
    """Records operations, for any number of threads."""

    def __init__(self, record: Record, first_process: int = 0) -> None:
        self._record = record
        self._lock = threading.Lock()
        self._new_processes = itertools.count(first_process)
        self._idle_processes: dict[str | None, list[int]] = defaultdict(list)
        self.counts: dict[str, Counter[str]] = defaultdict(Counter)
        """By operation, how many finished as "ok", "fail" and "info"."""
        self.acknowledged: Counter[str | None] = Counter()
        """By server, how many operations were `ok`, other than our reads."""

    def invoke(self, f: str, value: Any, server: str | None, age_ns: int = 0, via: str | None = None) -> Invocation:
        with self._lock:
            idle = [] if age_ns else self._idle_processes[server]  # they may not have been idle for that long
            process = idle.pop() if idle else next(self._new_processes)
        self._record(process, "invoke", f, value, server, None, age_ns, via)
        return Invocation(process, f, value, server, via)

    def complete(self, invocation: Invocation, outcome: OpType, value: Any, error: str | None = None) -> None:
        process, f, _, server, via = invocation
        self._record(process, outcome, f, value, server, error, 0, via)
        with self._lock:
            self.counts[f][outcome] += 1
            self.acknowledged[server] += outcome == "ok" and BUILT_IN.get(f) != "read"
            self._idle_processes[server] += [] if outcome == "info" or f == "connect" else [process]

    def perform(self, invocation: Invocation, call: Callable[[], object]) -> tuple[OpType, object]:
        """Complete it with `call`, which gives the value of `ok` or raises `ClientError`.  Returns what is recorded."""
        outcome: OpType = "ok"
        try:
            value, error = call(), None
        except ClientError as failure:
            outcome, error = outcome_of(failure), str(failure)
            value = ranges(failure.values) if isinstance(failure, IncompleteList) else invocation.value
        self.complete(invocation, outcome, value, error)
        return outcome, value

    def not_connected(
        self, host: str, waited_ns: int, error: str, f: str = "connect", outcome: OpType = "fail"
    ) -> None:
        """Record that a client got no session from the server on a host, after waiting this long."""
        self.complete(self.invoke(f, None, host, waited_ns), outcome, None, error)


class RegisterOperations(Operations):
    """Writes and reads values.  `on_commit` gets each newly committed value, after the op that shows it."""

    def __init__(self, record: Record, on_commit: Callable[[int], None]) -> None:
        super().__init__(record)
        self._on_commit = on_commit
        self._values_lock = threading.Lock()
        self._undecided: deque[int] = deque(maxlen=UNDECIDED_MAX)
        self.last_value = 0
        """The greatest value that a client has tried to write."""
        self.last_acknowledged = 0
        self.committed: set[int] = set()

    def undecided(self) -> list[int]:
        """The latest values whose writes are under way or ended as `info`, and which no read has found."""
        with self._values_lock:
            return list(self._undecided)

    def write(self, caller: Caller) -> tuple[OpType, int]:
        """Write the next unused value.  Returns the outcome and the value."""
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
        """Look up a value with `call`, which raises `ClientError`."""
        outcome, result = self.perform(self.invoke("read", [value, None], caller.host), lambda: [value, call(value)])
        if result == [value, value]:
            self._decide(value, is_committed=True)
        return outcome

    def read_all(self, caller: Caller, call: Callable[[], Iterable[int]]) -> OpType:
        """List all values with `call`, which raises `ClientError`."""
        return self.perform(self.invoke("read-all", None, caller.host), lambda: ranges(call()))[0]

    def _decide(self, value: int, *, is_committed: bool) -> None:
        with self._values_lock:
            if value in self._undecided:
                self._undecided.remove(value)
            if not is_committed or value in self.committed:
                return
            self.committed.add(value)
        self._on_commit(value)


def outcome_of(error: BaseException) -> OpType:
    return "fail" if isinstance(error, OperationFailed) else "info"


def describe_outcomes(counts: Counter[str], ok: str) -> str:
    """Such as "7 acknowledged, 1 failed", given the word for `ok`."""
    words = {"ok": ok, "fail": "failed", "info": "with an unknown outcome"}
    return ", ".join(f"{counts[outcome]} {word}" for outcome, word in words.items() if counts[outcome]) or "none"


def ranges(values: Iterable[int]) -> list[list[int]]:
    """Distinct integers as sorted inclusive ranges: {1, 2, 3, 7} is [[1, 3], [7, 7]]."""
    result: list[list[int]] = []
    for value in sorted(set(values)):
        if result and value == result[-1][1] + 1:
            result[-1][1] = value
        else:
            result.append([value, value])
    return result
