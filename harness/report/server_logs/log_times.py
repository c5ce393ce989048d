"""Converts the timestamps of a log to the run's clock.

A line's timestamp comes from its server's clock, which may be in any time zone and may be skewed by faults. There are
two other sources of time. An *anchor* is a line that an op came from, so it has that op's time. A *window* is the
period in which a batch of lines appeared in the file (see `harness.results.log_index`).

The rules:

1.  Lines stay in the order of their file, and so between the anchors around them.
2.  A line's time is its timestamp minus the offset at the last anchor, if that fits its window and the anchors.
3.  Every other time is *estimated*: that of a line without a timestamp, with one of whole seconds, with one that does
    not fit, or under a clock fault. It comes from the line's window, or else from its neighbors.
4.  Without windows, all times between the two anchors around a clock fault are estimated.

Example: an op at 5.000 s came from a line stamped 12:00:00.000. A line stamped 12:00:00.250 is at 5.250 s. If the
next says 12:07:00 and appeared between 5.30 s and 5.32 s, the clock has jumped, and the line is at about 5.31 s.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise, repeat
from typing import NamedTuple

from onethrone.checker.history.op import TIME_MAX
from onethrone.harness.report.server_logs.log_file import NO_STAMP, ServerLogFile, nearest_day
from onethrone.harness.systems.logs.log_timestamps import DAY_NS, SECOND_NS, ZONE_STEP_NS

SLACK_NS = 25_000_000
"""How far a timestamp may be outside its expected range. Threads log out of order, and op times are inexact."""

Span = tuple[int, int]


class Window(NamedTuple):
    """A batch of lines, from `row` up to but excluding `end`, that appeared between `since` and `until`."""

    row: int
    end: int
    since: int
    until: int


class Evidence(NamedTuple):
    """Everything that the run recorded that helps to date the lines of one log."""

    anchors: Mapping[int, int]
    """The known run times of lines, by row."""
    windows: Sequence[Window]
    """When each batch of lines appeared, in row order."""
    skews: Sequence[Span]
    """The periods in which the host had a clock fault."""
    run: Span
    """The period from the server's first op to the end of the run."""
    offset: int | None = None
    """How far the log's timestamps are ahead of the run's clock, if the run recorded that."""

    def is_skewed(self, time: int) -> bool:
        """Returns True if a clock fault was active on the host at this time."""
        return any(start <= time <= stop for start, stop in self.skews)

    def true_offset(self, file: ServerLogFile) -> int | None:
        """Returns how far the timestamps are ahead of the run's clock without faults, or None if unknown."""
        rows = (row for row, time in self.anchors.items() if file.stamps[row] != NO_STAMP and not self.is_skewed(time))
        return next((file.stamps[row] - self.anchors[row] for row in rows), self.offset)


def zone_offset(file: ServerLogFile, wall_offset: int, end: int) -> int | None:
    """Returns how far a log's timestamps are ahead of the run's clock, guessing the log's time zone.

    `wall_offset` is how far the host's wall clock is ahead of the run's clock. Returns None if the log has no
    timestamps, or if no time zone puts the first one within the run, which ends at `end`.
    """
    if file.first_stamp is None:
        return None
    # UTC is likeliest. In a run of more than 15 minutes, any other zone is a guess.
    times = ((file.first_stamp - wall_offset) % period for period in (DAY_NS, ZONE_STEP_NS))
    return next((file.first_stamp - time for time in times if time <= end), None)


class LogClock:
    """Assigns a run time to each line of one log file.

    `usual_offset` is the clock offset of another log, which is used if this log's own offset is unknown.
    """

    def __init__(self, file: ServerLogFile, evidence: Evidence, usual_offset: int | None) -> None:
        self._file, self._evidence = file, evidence
        first_stamp = file.first_stamp
        self._true_offset = evidence.true_offset(file)
        self._is_sure = self._true_offset is not None
        """True if the current offset was recorded or comes from an anchor, instead of being a guess."""
        if self._true_offset is None and first_stamp is not None and usual_offset is not None:
            self._true_offset = nearest_day(usual_offset, first_stamp)
        self._offset = self._true_offset
        self._start = evidence.run[0]
        """The time of the first line, as far as we know."""
        if first_stamp is not None and self._offset is not None:
            self._start = min(self._start, first_stamp - self._offset)

    def date_lines(self) -> None:
        """Fills in the file's `times` and `estimated` for every line."""
        file, anchors = self._file, self._evidence.anchors
        windows = _of_each_row(self._evidence.windows)
        for before, after in pairwise([-1, *sorted(anchors), len(file)]):
            self._date_between(before, after, windows)
            if after < len(file):
                next(windows)
                self._append(anchors[after], estimated=False)
                if file.stamps[after] != NO_STAMP:
                    self._offset, self._is_sure = file.stamps[after] - anchors[after], True

    def _append(self, time: int, *, estimated: bool) -> None:
        """Records the next line's time, clamped so that times never decrease."""
        times = self._file.times
        times.append(min(TIME_MAX, max(time, times[-1] if times else 0)))
        self._file.estimated.append(estimated)

    def _date_between(self, before: int, after: int, windows: Iterator[Window | None]) -> None:
        """Dates the lines between the anchor rows `before` and `after`, taking one window per line."""
        file, anchors, skews = self._file, self._evidence.anchors, self._evidence.skews
        since, until = anchors.get(before, self._start), anchors.get(after, self._evidence.run[1])
        may_be_skewed = any(start <= until and stop >= since for start, stop in skews)
        next_offset = file.stamps[after] - until if after in anchors else None
        is_coarse = file.resolution_ns >= SECOND_NS
        for row, window in zip(range(before + 1, after), windows, strict=False):
            stamp, previous = file.stamps[row], file.times[-1] if row else 0
            latest = until if window is None else min(until, window.until)
            if window is None and not file.has_stamps:
                guess = since + (until - since) * (row - before - 1) // (after - before)
            elif window is None:
                guess = previous if row else since
            elif stamp == NO_STAMP and not is_coarse:
                guess = window.since  # so a stack trace stays with its first line
            else:
                guess = (window.since + latest) // 2
            if stamp == NO_STAMP or (is_coarse and window is not None):
                self._append(min(guess, latest), estimated=True)
                continue
            # A server may write a line long after its timestamp, so only an uncertain timestamp must be in its window.
            earliest = window.since if window is not None and (may_be_skewed or not self._is_sure) else previous
            time = self._fit(stamp, (earliest, latest), next_offset, guess)
            is_skewed = may_be_skewed and (window is None or self._evidence.is_skewed(time))
            self._append(min(time, latest), estimated=is_coarse or is_skewed or not self._is_sure)

    def _fit(self, stamp: int, bounds: Span, next_offset: int | None, guess: int) -> int:
        """Converts a timestamp to run time with the first known offset that puts it within `bounds`.

        If no offset fits, it returns `guess`. Either way, the offset that it used becomes the current offset.
        """
        slack_ns = SLACK_NS + self._file.resolution_ns
        for offset in (self._offset, next_offset, self._true_offset):
            if offset is not None and bounds[0] - slack_ns <= stamp - offset <= bounds[1] + slack_ns:
                if offset != self._offset:
                    self._is_sure = False
                self._offset = offset
                return stamp - offset
        self._offset, self._is_sure = stamp - guess, False
        return guess


def _of_each_row(windows: Iterable[Window]) -> Iterator[Window | None]:
    """Yields the window of each row in turn, or None for a row outside all windows. It never ends."""
    row = 0
    for window in windows:
        yield from repeat(None, window.row - row)
        yield from repeat(window, window.end - window.row)
        row = window.end
    yield from repeat(None)
