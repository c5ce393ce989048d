"""Reads a history as it grows, and keeps the status of its run and the violations so far.

The rules:

1.  Only what was appended is read, as much at a time as the caller allows.  An incomplete line waits for its end.
2.  A file that has become shorter is another file, and is read from its beginning.
3.  A line that is not an op is counted and skipped.  `onethrone check` reports it as an error.

The guarantees are checked as in `onethrone check`, but only up to `ORDER_NS` before the last op, because later reports
may still be on their way. The result is a list of violations and never PASSED, because the final reads and the recovery
phases come last. A late report can refute a violation that rests on missing reports (nobody led, nobody stepped down).
Such a violation is only *suspected* until the final check.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import BinaryIO

from onethrone.checker import catalog
from onethrone.checker.facts.record import HistoryRecord
from onethrone.checker.history import JSON_ERRORS, LINE_BYTES_MAX, Op, decode
from onethrone.checker.live.recovery_conditions import delays_of
from onethrone.checker.loading import tabulate
from onethrone.checker.model.results import ViolationRecord
from onethrone.checker.model.schema import InvalidValue
from onethrone.checker.parsing import parse_value
from onethrone.checker.text.plural import plural
from onethrone.checker.verdict import check_guarantees
from onethrone.checker.violations.impact import by_badness, worst_first
from onethrone.harness.runs.live_view.status import RunStatus

ORDER_NS = 2 * 1_000_000_000
OPS_PER_S = 5000
"""Limits the cost of live checking: the pause between two checks is one second per this many ops in the history."""


class LiveChecker:
    """Checks the guarantees of a run in progress, and keeps the violations found so far."""

    def __init__(self) -> None:
        self.error = ""
        """Why the checker has stopped; empty while it runs."""
        self._record: HistoryRecord | None = None
        self._found: list[ViolationRecord] = []
        self._warnings: list[ViolationRecord] = []
        self._checked_ops = 0
        self._due = 0.0
        """When the history may be checked again, by `time.monotonic`."""

    def feed(self, ops: list[Op]) -> None:
        """Adds the next ops of the history. An invalid op stops the checker and sets `error`."""
        if ops and not self.error:
            with self._catching_invalid_ops():
                if self._record is None:
                    self._record, ops = HistoryRecord(ops[0], parse_value), ops[1:]
                self._record.extend(ops)

    @property
    def violations(self) -> list[ViolationRecord]:
        """The violations that no later report can refute, in the order of time."""
        return [violation for violation in self._find_violations() if not _is_refutable(violation)]

    @property
    def suspected(self) -> list[ViolationRecord]:
        """The violations that rest on missing reports, in the order of time."""
        return [violation for violation in self._find_violations() if _is_refutable(violation)]

    @property
    def warnings(self) -> list[ViolationRecord]:
        """The warnings so far, worst first. Some, such as lost writes, appear only after the final reads."""
        self._find_violations()
        return self._warnings

    def _find_violations(self) -> list[ViolationRecord]:
        """Returns all violations found so far, by time. Checks again first if there are new ops and a check is due."""
        record = self._record
        if record is not None and len(record) > self._checked_ops and (record.end or time.monotonic() >= self._due):
            self._checked_ops, self._due = len(record), time.monotonic() + len(record) // OPS_PER_S
            record.known_until = max(1, record.last.time - ORDER_NS - delays_of(record.run).buffer_ns)
            with self._catching_invalid_ops():
                guarantees = catalog.guarantees_of(record.run.election, record.run.plugins).values()
                results, _ = check_guarantees(tabulate(record, record.run), guarantees)
                self._found = sorted(worst_first(results.values()), key=lambda violation: violation.time)
                self._warnings = by_badness(warning for result in results.values() for warning in result.warnings)
        return self._found

    @contextlib.contextmanager
    def _catching_invalid_ops(self) -> Iterator[None]:
        """Catches an invalid op in the `with` block, and stores its message in `error` instead of raising."""
        try:
            yield
        except InvalidValue as problem:
            self.error = f"op {problem.index}: {problem}"

    @property
    def summary(self) -> str:
        """The result so far, as text."""
        violations, suspected = self.violations, self.suspected
        if self.error:
            text = f"the run cannot be checked while it is in progress: {self.error}"
        elif violations:
            text = f"{plural(len(violations), 'violation')} found so far, starting with: {violations[0].message}"
        else:
            text = "no violations found so far"
        if suspected:
            text += f"; {len(suspected)} suspected: {suspected[0].message}"
        if warnings := self.warnings:
            text += f"; {plural(len(warnings), 'warning')}: {warnings[0].message}"
        return text


def _is_refutable(violation: ViolationRecord) -> bool:
    """Returns True if a violation rests on missing reports, so that a late report could still disprove it."""
    return violation.since is not None or violation.guarantee in ("evidence", "no-crash", "settings")


class HistoryWatcher:
    """Watches one history.  Call `read` whenever it may have grown."""

    def __init__(self, history: Path, opener: Callable[[], BinaryIO] | None = None) -> None:
        """Creates a watcher. If `opener` is given, each `read` calls it instead of opening `history` directly."""
        self.history = history
        self._opener = opener or (lambda: history.open("rb"))
        self._reset()

    def _reset(self) -> None:
        """Discards everything that was read, so that the history is read again from its start."""
        self.status = RunStatus()
        self.checker = LiveChecker()
        self.unreadable = 0
        self.behind = 0
        """The number of bytes that are not read yet."""
        self.modified_at = 0.0
        """The wall clock, in seconds, when the history last grew."""
        self.offset = 0
        """The number of bytes that were read."""
        self._tail = b""
        self._file: tuple[int, int] | None = None

    def read(self, bytes_max: int = 1 << 20) -> bool:
        """Reads up to `bytes_max` new bytes of the history, and updates the status. Returns True if there were any.

        Raises OSError when the file cannot be read, FileNotFoundError when it is not there (yet).
        """
        with self._opener() as file:
            stat = os.fstat(file.fileno())
            if self._file is not None and (self._file != (stat.st_dev, stat.st_ino) or stat.st_size < self.offset):
                self._reset()
            self._file = (stat.st_dev, stat.st_ino)
            self.modified_at = stat.st_mtime
            file.seek(self.offset)
            added = file.read(min(bytes_max, max(0, stat.st_size - self.offset)))
        self.offset += len(added)
        self.behind = stat.st_size - self.offset
        complete, newline, self._tail = (self._tail + added).rpartition(b"\n")
        if len(self._tail) > LINE_BYTES_MAX:
            self._tail = b""
            self.unreadable += 1
        if newline:
            self._feed(complete.split(b"\n"))
        return bool(added)

    def _feed(self, lines: list[bytes]) -> None:
        """Decodes history lines, and passes the ops to the status and the checker. Counts and skips invalid lines."""
        ops = []
        for line in lines:
            try:
                op = decode(line)
            except JSON_ERRORS:
                self.unreadable += 1
                continue
            self.status.feed(op)
            ops.append(op)
        self.checker.feed(ops)

    @property
    def now(self) -> int:
        """The run time now, in nanoseconds, by this machine's clock: it advances while nothing is reported."""
        if self.status.ended or not self.modified_at:
            return self.status.now
        return self.status.now + max(0, int((time.time() - self.modified_at) * 1e9))
