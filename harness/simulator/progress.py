"""How far a search over many seeds is, for whoever waits for it."""

from __future__ import annotations

import sys
import time
from typing import Any

from onethrone.checker.plural import plural
from onethrone.harness.common.terminal import plain
from onethrone.harness.simulator.sweep import SweepTally

LINE_EVERY_S = 5.0


class SeedsProgress:
    """A bar on a terminal; elsewhere a line now and then.  Both on standard error."""

    def __init__(self, quiet: bool) -> None:
        self.quiet = quiet
        self._bar: Any = None
        self._task: Any = None
        self._total: int | None = None
        self._until_s = 0.0
        self._said_at = time.monotonic()

    def log(self, text: str) -> None:
        if not self.quiet:
            print(text, file=sys.stderr, flush=True)

    def begin(self, total: int | None, until_s: float) -> None:
        self._total, self._until_s = total, until_s
        if self.quiet or not sys.stderr.isatty():
            return
        from rich.console import Console
        from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn

        self._bar = Progress(
            TextColumn("{task.completed:.0f}" + (f"/{total}" if total else "") + " seeds"),
            BarColumn(),
            TimeElapsedColumn(),
            TextColumn("{task.fields[figures]}"),
            console=Console(file=plain(sys.stderr)),
            redirect_stdout=False,
            redirect_stderr=False,
        )
        self._task = self._bar.add_task("seeds", total=total, figures="")
        self._bar.start()

    def told(self, tally: SweepTally) -> None:
        failures = tally.runs - tally.counts[True]
        per_s = tally.runs / tally.wall_s if tally.wall_s else 0
        runs = tally.simulations + sum(so_far.runs for so_far in tally.searching)
        seconds = tally.seconds + sum(so_far.seconds for so_far in tally.searching)
        pace = plural(runs, "run") if runs > tally.runs else f"{per_s:.1f} seeds/s"
        figures = f"{pace}, {length(seconds)} simulated, {failures} failing"
        if self._bar is not None:
            self._bar.update(self._task, completed=tally.runs, figures=figures)
        elif time.monotonic() - self._said_at >= LINE_EVERY_S:
            self._said_at = time.monotonic()
            seeds = f"{tally.runs} of {plural(self._total, 'seed')}" if self._total else plural(tally.runs, "seed")
            self.log(f"{tally.wall_s:7.1f}s  {seeds}, {figures}")

    def end(self) -> None:
        if self._bar is not None:
            self._bar.stop()


def length(seconds: float) -> str:
    if seconds < 120:
        return f"{seconds:.0f} s"
    return f"{seconds / 3600:.1f} h" if seconds >= 7200 else f"{seconds / 60:.1f} min"
