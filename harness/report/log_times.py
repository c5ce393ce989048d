"""Puts the lines of a log on the run's clock.

The model.  A line's timestamp is on its server's clock, which may be in any zone, and which faults skew.  We know two
other things.  An *anchor* is a line that an op came from, so it has that op's time.  A *window* is the time in which
some lines appeared in the file (`harness.results.log_index`).

The rules:

1.  Lines stay in the order of their file, and so between the anchors around them.
2.  A line's time is its timestamp less the offset at the last anchor, if that fits its window and the anchors.
3.  Every other time is *estimated*: that of a line without a timestamp, with one of whole seconds, with one that does
    not fit, or under a clock fault.  It comes from the line's window, or else from its neighbors.

Example: an op at 5.000 s came from a line stamped 12:00:00.000.  A line stamped 12:00:00.250 is at 5.250 s.  If the
next says 12:07:00 and appeared between 5.30 s and 5.32 s, the clock has jumped, and the line is at about 5.31 s.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise, repeat
from typing import NamedTuple

from onethrone.checker.history.op import TIME_MAX
from onethrone.harness.report.log_file import NO_STAMP, LogFile, nearest_day
from onethrone.harness.systems.log_layout import SECOND_NS

SLACK_NS = 25_000_000
"""How far a timestamp may miss its bounds.  Threads log out of order, and an op's time has an error."""

Span = tuple[int, int]


class Window(NamedTuple):
    """The lines from `row` to before `end` appeared between `since` and `until`."""

    row: int
    end: int
    since: int
    until: int


def offset_of(file: LogFile, anchors: Mapping[int, int]) -> int | None:
    """How far the timestamps are ahead of the run's clock at the first anchor that has one."""
    return next((file.stamps[row] - anchors[row] for row in sorted(anchors) if file.stamps[row] != NO_STAMP), None)


class LogClock:
    """Dates the lines of one file.

    Args:
        anchors: The times of lines, by row.
        windows: In order of their rows.
        skews: When the host was under a clock fault.
        run: From the start of the server's first process to the end of the run.
        usual_offset: The offset of another log, for one that has neither anchors nor windows.
    """

    def __init__(
        self,
        file: LogFile,
        anchors: Mapping[int, int],
        windows: Sequence[Window],
        skews: Sequence[Span],
        run: Span,
        usual_offset: int | None,
    ) -> None:
        self._file, self._anchors, self._windows, self._skews, self._run = file, anchors, windows, skews, run
        self._offset = offset_of(file, anchors)
        self._is_sure = self._offset is not None
        """Whether the offset is that of an anchor."""
        first = next((stamp for stamp in file.stamps if stamp != NO_STAMP), None)
        self._has_stamps = first is not None
        if self._offset is None and first is not None and usual_offset is not None:
            self._offset = nearest_day(usual_offset, first)

    def date_lines(self) -> None:
        """Sets the file's `times` and `estimated`."""
        file = self._file
        file.times, file.estimated = array("q"), bytearray()
        windows = self._window_of_each_row()
        for before, after in pairwise([-1, *sorted(self._anchors), len(file)]):
            self._date_between(before, after, windows)
            if after < len(file):
                next(windows)
                self._append(self._anchors[after], estimated=False)
                if file.stamps[after] != NO_STAMP:
                    self._offset, self._is_sure = file.stamps[after] - self._anchors[after], True

    def _window_of_each_row(self) -> Iterator[Window | None]:
        row = 0
        for window in self._windows:
            yield from repeat(None, window.row - row)
            yield from repeat(window, window.end - window.row)
            row = window.end
        yield from repeat(None)

    def _append(self, time: int, *, estimated: bool) -> None:
        times = self._file.times
        times.append(min(TIME_MAX, max(time, times[-1] if times else 0)))
        self._file.estimated.append(estimated)

    def _date_between(self, before: int, after: int, windows: Iterator[Window | None]) -> None:
        """Dates the lines between two anchors."""
        file = self._file
        since, until = self._anchors.get(before, self._run[0]), self._anchors.get(after, self._run[1])
        skews = [(start, stop) for start, stop in self._skews if start <= until and stop >= since]
        is_coarse = file.resolution_ns >= SECOND_NS
        for row, window in zip(range(before + 1, after), windows, strict=False):
            previous = file.times[-1] if row else 0
            latest = until if window is None else min(until, window.until)
            if window is not None:
                guess = (window.since + window.until) // 2
            elif self._has_stamps:
                guess = previous if row else since
            else:
                guess = since + (until - since) * (row - before - 1) // (after - before)
            if file.stamps[row] == NO_STAMP or (is_coarse and window is not None):
                self._append(min(guess, latest), estimated=True)
                continue
            # A server may write a line long after its timestamp, so only a doubtful one has to be in its window.
            earliest = window.since if window is not None and (skews or not self._is_sure) else previous
            time = self._fit(file.stamps[row], (earliest, latest), after if window is None else None, guess)
            is_skewed = bool(skews) and any(start <= time <= stop for start, stop in skews)
            self._append(min(time, latest), estimated=is_coarse or is_skewed or not self._is_sure)

    def _fit(self, stamp: int, bounds: Span, next_anchor: int | None, guess: int) -> int:
        """The time of a timestamp, by the present offset, by that of the next anchor, or by a new one."""
        slack_ns = SLACK_NS + self._file.resolution_ns
        low, high = bounds[0] - slack_ns, bounds[1] + slack_ns
        if self._offset is not None and low <= stamp - self._offset <= high:
            return stamp - self._offset
        time, self._is_sure = guess, False
        if next_anchor is not None and next_anchor in self._anchors:
            by_next = self._anchors[next_anchor] - (self._file.stamps[next_anchor] - stamp)
            time = by_next if low <= by_next <= high else guess
        self._offset = stamp - time
        return time
