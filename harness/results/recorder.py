"""A run's record: its history, and the clock that its times are read from.

Run time is nanoseconds since the record was opened, on the controller's monotonic clock.  Whatever is learned is
written when it is learned; what a host reports carries the host's own time, mapped by whoever knows the mapping.

A history that cannot be written (the disk is full) ends the run: nothing may happen that is not recorded.  The first
failure is kept in `failure`, `failed` wakes whoever waits for it, and every op after it raises.  `failed` without a
`failure` says that nothing is left to record: every host is lost.

So does a suspension of this machine.  Wall clocks then jump and leases expire, with no fault in the history to explain
it, so whatever followed could accuse a correct system.

The op `end` is the last one.  What a host reports after it (that it is no longer starved, for example) is left out.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from onethrone.checker.history import Op, OpType, Writer, custom
from onethrone.checker.history.op import encode
from onethrone.harness import HarnessError, Message, Option, masking
from onethrone.harness.common import standstill
from onethrone.harness.results import log_index

NOTE_MAX = 2000
"""Maximum length of a note."""

SUSPENDED_MIN_S = 1.0
"""Seconds of suspension that end a run."""

LEVELS_MAX = 32
"""Maximum nesting of a value.  Decoders fail at a depth that depends on their caller's stack."""


def nests_too_deep(value: Any, levels: int = LEVELS_MAX) -> bool:
    """Whether the value has more than this many levels."""
    if not isinstance(value, dict | list | tuple):
        return False
    items = value.values() if isinstance(value, Mapping) else value
    return levels == 0 or any(nests_too_deep(item, levels - 1) for item in items)


class Report(NamedTuple):
    """The arguments of `Recorder.append_report`."""

    host: str
    f: str
    value: Any
    controller_ns: int
    host_time: int | None
    error_ns: int


class Recorder(Writer):
    """Writes ops with run times; safe to use from any thread."""

    def __init__(self, path: Path) -> None:
        super().__init__(path)
        self.origin_ns = time.monotonic_ns()
        self._suspended_before_s = max(standstill.suspended_s(), standstill.suspended_s())
        self._remedy: Message | str = "Try again on a machine that does not go to sleep."
        self.failure = ""
        self.failed = threading.Event()
        self.listener: Callable[[Op], None] | None = None
        """Called with each op that was written, in their order.  It must not block."""
        self.phase = ""
        """The last phase that was recorded."""
        self._ended = False
        self._held: list[Report] | None = None
        self._append_lock = threading.RLock()
        self._log_index = log_index.IndexWriter(path.parent)

    def now(self) -> int:
        """The run time now, in nanoseconds."""
        return time.monotonic_ns() - self.origin_ns

    def append(self, process: int | str, type: OpType, f: str, value: Any = None, *, time: int, **fields: Any) -> Op:
        """One op.  Raises HarnessError when it cannot be written, now or since an earlier one could not."""
        value, fields = masking.masked_value(value), masking.masked_value(fields)
        try:
            with self._append_lock:
                self._ended = self._ended or (process == "controller" and f == "end")
                self._check_suspension()
                if not self.failure:
                    op = super().append(process, type, f, value, time=time, **fields)
                    if self.listener is not None:
                        self.listener(op)
                    return op
        except OSError as error:
            self.failure = f"{self.path}: cannot write the history: {error.strerror}"
            self._remedy = Message("Free up disk space, or save results elsewhere with ", Option("results"), ".")
        self.failed.set()
        raise HarnessError(self.failure, remedy=self._remedy)

    def _check_suspension(self) -> None:
        if (suspended_s := standstill.suspended_s() - self._suspended_before_s) > SUSPENDED_MIN_S:
            self.failure = self.failure or f"this machine was suspended for {suspended_s:.0f} s"

    def note(
        self, process: int | str, kind: OpType, f: str, value: Any, *, error: str | None = None, at: int | None = None
    ) -> Op:
        """An op of this very moment, or dated back to a run time `at`."""
        if f == "phase" and process == "controller":
            self.phase = value["phase"]
        return self.append(process, kind, f, value, time=self.now() if at is None else at, error=error)

    def append_note(self, text: str) -> None:
        """Record a note of the user's, unless the run has ended."""
        with self._append_lock:
            if not self._ended:
                text = text[:NOTE_MAX].encode(errors="backslashreplace").decode()
                self.note("controller", "info", custom.NOTE, {"text": text})

    def append_client(
        self,
        process: int,
        kind: OpType,
        f: str,
        value: Any,
        server: str | None,
        error: str | None,
        age_ns: int,
        via: str | None = None,
    ) -> None:
        """Record an op of a client (`harness.workloads.operations`), unless the run has ended."""
        with self._append_lock:
            if not self._ended:
                at = max(0, self.now() - age_ns)
                self.append(process, kind, f, value, time=at, server=server, error=error, via=via)

    def append_report(
        self, host: str, f: str, value: Any, *, controller_ns: int, host_time: int | None, error_ns: int
    ) -> int | None:
        """Record a host's report.  `controller_ns` is its `host_time` on our monotonic clock, within `error_ns`.

        Returns the index of the op; None if the run has ended, or if the report is held back.
        """
        error = None if host_time is None and not error_ns else error_ns
        with self._append_lock:
            if self._ended:
                return None
            if self._held is not None:
                self._held.append(Report(host, f, value, controller_ns, host_time, error_ns))
                return None
            at = max(0, controller_ns - self.origin_ns)
            return self.append(host, "info", f, value, time=at, host_time=host_time, time_error=error).index

    def hold_reports(self) -> None:
        """Hold the hosts' reports back, until `release_reports`."""
        self._held = []

    def release_reports(self, edit: Callable[[list[Report]], list[Report]]) -> None:
        """If reports are held back, record what `edit` makes of them.  Later ones are recorded at once."""
        with self._append_lock:
            held, self._held = self._held, None
            for host, f, value, controller_ns, host_time, error_ns in edit(held) if held else ():
                self.append_report(host, f, value, controller_ns=controller_ns, host_time=host_time, error_ns=error_ns)

    def append_lines(self, batch: log_index.Batch) -> None:
        """Record when lines of a log appeared.  The times of `batch` are on our monotonic clock."""
        since, until = (max(0, time_ns - self.origin_ns) for time_ns in (batch.since, batch.until))
        self._log_index.append(msgspec.structs.replace(batch, since=since, until=until))

    def save_copy(self, path: Path, end: Mapping[str, Any]) -> None:
        """Copy the history so far, and close the copy with an op `end` of this value.  Raises OSError."""
        with self._append_lock:
            size, last = self._size, Op(self._next, self.now(), "controller", "info", "end", end)
        shutil.copyfile(self.path, path)
        os.truncate(path, size)
        with path.open("ab") as copy:
            copy.write(encode(last))

    def close(self) -> None:
        with contextlib.suppress(OSError):
            self._log_index.close()
        with contextlib.suppress(OSError):  # what could not be written has been reported
            self.sync()
        super().close()
