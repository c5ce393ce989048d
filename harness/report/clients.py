"""What clients saw: the outcomes of their requests, in all and over time, as in Jepsen's plots.

A request's latency is plotted at the time when it was sent, and it counts toward the throughput when it is answered.
Both are counted in cells, so that a million requests take no more room than ten thousand:

    latency      for each series, (bin of time, bin of the latency's logarithm)
    throughput   (bin of time, series)

Bins of time start at a millisecond, and become twice as wide whenever there are too many cells.  Each series has its
own, so that rare failures keep their exact times among many successes.  `static/clients.js` draws the columns.
"""

from __future__ import annotations

import math
from collections import Counter
from typing import Any, NamedTuple

from onethrone.checker.history import Op
from onethrone.checker.history.custom import PREFIX, is_custom
from onethrone.harness.report.columns import column
from onethrone.harness.report.formatting import US, truncate, visible

CELLS_MAX = 20_000
"""Maximum number of cells of one plot or series."""
BINS_PER_DECADE = 12
"""Of latency, from a microsecond on."""
ERRORS_MAX = 1_000
ERRORS_SHOWN = 8
"""Maximum numbers of different errors that are counted, and that are shown."""

WRITE_OK, READ_OK, UNKNOWN, FAILED, CUSTOM_OK = SERIES = range(5)
_NAMES = {
    "create": "writes",
    "read": "reads",
    "read-all": "final reads",
    "connect": "failed connections",
    "repeats": "final reads with duplicate values",
    "append": "appends",
    "read-list": "list reads",
}


class RequestRow(NamedTuple):
    """How the requests of one kind ended.  One that was never answered counts as unknown."""

    name: str
    sent: int
    ok: int
    failed: int
    unknown: int


class ClientView(NamedTuple):
    """The section on clients.  It has no rows if there were none."""

    rows: list[RequestRow]
    errors: list[tuple[str, int]]
    """The most frequent ones, and their counts."""


class _Cells:
    """Counts by bin of time and by level, in bounded memory."""

    def __init__(self) -> None:
        self.bin_ns = 1_000_000
        self.counts: Counter[tuple[int, int]] = Counter()

    def add(self, time: int, level: int) -> None:
        self.counts[time // self.bin_ns, level] += 1
        while len(self.counts) > CELLS_MAX:
            narrow, self.counts = self.counts, Counter()
            self.bin_ns *= 2
            for (bin_, of_level), count in narrow.items():
                self.counts[bin_ // 2, of_level] += count

    def runs(self) -> list[list[int]]:
        """[bin, lowest level, highest level] for each run of adjacent cells, in order."""
        runs: list[list[int]] = []
        for bin_, level in sorted(self.counts):
            if runs and runs[-1][0] == bin_ and runs[-1][2] == level - 1:
                runs[-1][2] = level
            else:
                runs.append([bin_, level, level])
        return runs


class ClientRequests:
    """Feed it the ops of clients, in the order of the file."""

    def __init__(self) -> None:
        self._outcomes: Counter[tuple[str, str]] = Counter()
        self._errors: Counter[str] = Counter()
        self._pending: dict[int | str, Op] = {}
        self._latency = [_Cells() for _ in SERIES]
        self._throughput = _Cells()

    def feed(self, op: Op) -> None:
        self._outcomes[op.f, op.type] += 1
        if op.type == "invoke":
            self._pending[op.process] = op
            return
        invoke = self._pending.pop(op.process, None)
        if op.error and (len(self._errors) < ERRORS_MAX or op.error in self._errors):
            self._errors[op.error] += 1
        if op.f in ("read-all", "repeats", "connect"):  # no part of the load
            return
        ok = CUSTOM_OK if is_custom(op) else READ_OK if op.f in ("read", "read-list") else WRITE_OK
        series = FAILED if op.type == "fail" else UNKNOWN if op.type == "info" else ok
        self._throughput.add(op.time, series)
        if invoke is not None:
            latency_us = max(1, (op.time - invoke.time) / US)
            self._latency[series].add(invoke.time, int(math.log10(latency_us) * BINS_PER_DECADE))

    def view(self) -> ClientView:
        counts, rows = self._outcomes, []
        for f in sorted({f for f, _ in counts}):
            ok, failed, sent = counts[f, "ok"], counts[f, "fail"], counts[f, "invoke"]
            unknown = max(counts[f, "info"], sent - ok - failed)
            name = f"{f.removeprefix(PREFIX)} (custom)" if f.startswith(PREFIX) else _NAMES.get(f, f)
            rows.append(RequestRow(visible(name), ok + failed + unknown, ok, failed, unknown))
        errors = self._errors.most_common(ERRORS_SHOWN)
        return ClientView(rows, [(truncate(visible(error), 200), count) for error, count in errors])

    def columns(self, without_write: tuple[int, int] | None) -> dict[str, Any] | None:
        """The data of both plots, with the longest time without a write in ns; None if there is nothing to plot."""
        cells = sorted(self._throughput.counts.items())
        if not cells:
            return None
        has_custom = bool(self._latency[CUSTOM_OK].counts)
        return {
            "bins_per_decade": BINS_PER_DECADE,
            "without_write": without_write and [time // US for time in without_write],
            "latency": [_latency_columns(series) for series in self._latency[: None if has_custom else CUSTOM_OK]],
            "throughput": {
                "bin_us": self._throughput.bin_ns // US,
                "bins": column(bin_ for (bin_, _), _ in cells),
                "series": column(series for (_, series), _ in cells),
                "counts": column(count for _, count in cells),
            },
        }


def _latency_columns(cells: _Cells) -> dict[str, Any]:
    runs = cells.runs()
    columns = {name: column(run[n] for run in runs) for n, name in enumerate(("bins", "low", "high"))}
    return {"bin_us": cells.bin_ns // US, **columns}
