"""Records the ops of a simulated run in memory."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from onethrone.checker.history import Op, OpType


class MemoryRecorder:
    """Keeps in a list the ops that `harness.results.recorder.Recorder` would write. `now` is in nanoseconds."""

    def __init__(self, now: Callable[[], int]) -> None:
        self.now = now
        self.ops: list[Op] = []

    def note(
        self, process: int | str, kind: OpType, f: str, value: Any, *, error: str | None = None, at: int | None = None
    ) -> None:
        """Records an op at the current time, or at the earlier time `at` if that is given."""
        when = self.now() if at is None else at
        self.ops.append(Op(len(self.ops), when, process, kind, f, value, None, None, None, error))

    def append_report(
        self, host: str, f: str, value: Any, *, controller_ns: int, host_time: int | None, error_ns: int
    ) -> int:
        """Records an event that a host reported, and returns the index of its op."""
        self.ops.append(Op(len(self.ops), controller_ns, host, "info", f, value, host_time, error_ns))
        return len(self.ops) - 1

    def operation(self, process: int, kind: OpType, f: str, value: Any, server: str, error: str | None = None) -> None:
        """Record a client's op."""
        self.ops.append(Op(len(self.ops), self.now(), process, kind, f, value, None, None, server, error))
