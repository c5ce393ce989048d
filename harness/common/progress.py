"""What every long command shows while it works, on standard error: a line for each event, and how far it is.

    progress.log("seed 17 is invalid")
    with progress.task(total=1000):
        progress.update("12 of 1000 seeds", completed=12)

Each line begins with the time, which never goes back, and also goes to `controller.log`.  On a terminal, the latest
update stands below the lines, beside a bar.  In a pipe or a file there are no escape sequences: an update becomes a
plain line if nothing was printed for a while.
"""

from __future__ import annotations

import contextlib
import logging
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, TextIO

from onethrone.harness.common.terminal import plain, printable

if TYPE_CHECKING:
    import rich.progress

LOG = logging.getLogger("onethrone")

LINE_EVERY_S = 5.0
LINE_EVERY_MAX_S = 60.0
"""Seconds between updates that are printed as lines: a tenth of the time so far, within these limits."""
REDRAW_EVERY_S = 0.1


def can_redraw(file: TextIO) -> bool:
    """Whether the file is a terminal that can move its cursor."""
    try:
        return file.isatty() and os.environ.get("TERM", "dumb") not in ("", "dumb")
    except ValueError:  # it is closed
        return False


class Progress:
    """The progress display of one command.  With `quiet`, lines go only to the log.  `log` is safe in any thread."""

    def __init__(self, *, quiet: bool = False) -> None:
        self.quiet = quiet
        self._created = self._shown_at = time.monotonic()
        self._start: float | None = self._created
        self._timed = False
        self._lock = threading.Lock()
        self._diverted: Callable[[str], object] | None = None
        self._bar: rich.progress.Progress | None = None

    @property
    def terminal(self) -> TextIO | None:
        """The terminal on which a view may be drawn; None if there is none, or with `quiet`."""
        return plain(sys.stderr) if not self.quiet and can_redraw(plain(sys.stderr)) else None

    def divert(self, to: Callable[[str], object] | None) -> None:
        """Passes each line to `to` instead of printing it, until this is called with None.  `to` must not block."""
        with self._lock:
            self._diverted = to

    def hold_clock(self) -> None:
        """Prints no times until `start_clock`, unless some were printed already: they must not go back."""
        if not self._timed:
            self._start = None

    def start_clock(self) -> None:
        """Counts from now if the clock is held, so that times are those of the history that begins."""
        self._start = self._start or time.monotonic()

    def log(self, text: str) -> None:
        """Prints a line that stays."""
        LOG.info("%s", text)
        self._shown_at = time.monotonic()
        if self.quiet:
            return
        with self._lock:
            self._timed = self._start is not None
            stamp = "" if self._start is None else _stamp(time.monotonic() - self._start)
            (self._diverted or self.print)(f"{stamp:>8}  {printable(text)}")

    def print(self, line: str) -> None:
        """Prints a line as it is.  A terminal that has gone is no reason to end a run: the log has the line."""
        with contextlib.suppress(OSError):
            if self._bar is not None:
                self._bar.console.print(line, soft_wrap=True)
            else:
                print(line, file=sys.stderr, flush=True)

    @contextlib.contextmanager
    def task(self, total: int | None = None) -> Iterator[None]:
        """Shows a bar during the block, if there is a terminal.  `total` is the number of steps, if it is known."""
        if (terminal := self.terminal) is None:
            yield
            return
        self._bar = bar = _create_bar(terminal, total)
        try:
            with contextlib.suppress(OSError):
                bar.start()
                bar.console.show_cursor()  # nothing could bring it back after a `kill -9`
            yield
        finally:
            self._bar = None
            with contextlib.suppress(OSError):
                bar.stop()

    def update(self, text: str, completed: int | None = None) -> None:
        """Shows how far the task is.  You may call it as often as you like."""
        now = time.monotonic()
        if self._bar is not None:
            self._bar.update(self._bar.task_ids[0], description=printable(text), completed=completed)
            if now - self._shown_at >= REDRAW_EVERY_S:
                self._shown_at = now
                with contextlib.suppress(OSError):
                    self._bar.refresh()
        elif now - self._shown_at >= min(max(LINE_EVERY_S, (now - self._created) / 10), LINE_EVERY_MAX_S):
            self.log(text)


def _stamp(seconds: float) -> str:
    """`12.34s`, or `1:02:03` from the first hour on."""
    minutes, rest = divmod(int(seconds), 60)
    return f"{seconds:.2f}s" if minutes < 60 else f"{minutes // 60}:{minutes % 60:02}:{rest:02}"


def _create_bar(terminal: TextIO, total: int | None) -> rich.progress.Progress:
    # Only a terminal needs rich, and importing it takes a tenth of a second.
    import rich.console
    import rich.progress
    import rich.table

    text_column = rich.table.Column(no_wrap=True, ratio=1)
    bar = rich.progress.Progress(
        rich.progress.TimeElapsedColumn(),
        rich.progress.BarColumn(bar_width=12),
        rich.progress.TextColumn("{task.description}", markup=False, table_column=text_column),
        console=rich.console.Console(file=terminal, markup=False, emoji=False, highlight=False),
        auto_refresh=False,  # no thread: commands fork their workers while the bar is shown
        transient=True,
        expand=True,
        redirect_stdout=False,
        redirect_stderr=False,
    )
    bar.add_task("", total=total)
    return bar


class _Handler(logging.FileHandler):
    def handleError(self, record: logging.LogRecord) -> None:
        """A log that cannot be written (the disk is full) is no reason to print tracebacks: the history says so."""


class LogFile:
    """Sends what is logged to `path`, for as long as the block lasts."""

    def __init__(self, path: Path) -> None:
        self._handler = _Handler(path, encoding="utf-8")
        self._handler.setFormatter(
            logging.Formatter("%(asctime)s.%(msecs)03d %(levelname)s %(name)s: %(message)s", "%H:%M:%S")
        )

    def __enter__(self) -> None:
        root = logging.getLogger()
        self._level = root.level
        root.addHandler(self._handler)
        root.setLevel(logging.INFO)
        # Each connection of paramiko's logs ten lines at INFO.  What matters reaches us as an error.
        for name in ("paramiko", "onethrone.ssh"):
            logging.getLogger(name).setLevel(logging.WARNING)

    def __exit__(self, *_: object) -> None:
        root = logging.getLogger()
        root.removeHandler(self._handler)
        root.setLevel(self._level)
        with contextlib.suppress(OSError):
            self._handler.close()
