"""Indexes one log file in a run's folder, with one row per line. The text itself stays on disk."""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import IO

from onethrone.checker.history.op import TIME_MAX
from onethrone.harness.systems.logs import log_layout
from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.harness.systems.logs.log_layout import LEVELS
from onethrone.harness.systems.logs.log_timestamps import DAY_NS, MINUTE_NS, SECOND_NS
from onethrone.harness.util.filesystem import files

LINE_BYTES_MAX = 4_000
"""Maximum number of bytes of a line that are parsed or shown."""
NO_STAMP = -(1 << 62)
"""The value in `ServerLogFile.stamps` for a line without a timestamp."""
ERROR, WARN, INFO = range(3)
"""Indexes into `LEVELS`."""

_LEVEL_INDEX = {level: index for index, level in enumerate(LEVELS)}


class ServerLogFile:
    """An index of a host's log at `path` in the run's folder, with each line's offset, timestamp and log level.

    The constructor scans at most `lines_max` lines and `bytes_max` bytes, and raises OSError if it cannot. Rows count
    from 0, so row 0 is line 1. Set `has_days` if the log may be silent for days, so that dates are parsed as well as
    times.
    """

    def __init__(
        self, folder: Path, host: str, path: str, lines_max: int, bytes_max: int, has_days: bool = False
    ) -> None:
        self._has_days = has_days
        self._origin_ns: int | None = None
        self.host = host
        self.name = path.rpartition("/")[2]
        self.path = path
        self.readable_line: Callable[[str], str] | None = None
        """Rewrites each line for people, if the log contains records that are meant for Onethrone."""
        self._location = folder / self.path
        self.offsets = array("q", [0])
        """The byte offset of each line, followed by the end of the last line."""
        self.stamps = array("q")
        """Each line's timestamp in nanoseconds of the server's clock, from any origin; or NO_STAMP."""
        self.resolution_ns = SECOND_NS
        self.levels = bytearray()
        self.times = array("q")
        """Each line's time in the run, which never decreases. `harness.report.server_logs.log_times` sets it."""
        self.estimated = bytearray()
        with files.open_below(folder, self.path) as file:
            self._scan(file, lines_max, bytes_max)
            self.is_complete = not file.read(1)
        self.first_stamp = next((stamp for stamp in self.stamps if stamp != NO_STAMP), None)
        self.has_stamps = self.first_stamp is not None

    def __len__(self) -> int:
        return len(self.levels)

    def _scan(self, file: IO[bytes], lines_max: int, bytes_max: int) -> None:
        """Reads the file up to the limits, and records each line's offset, timestamp and level.

        A continuation line, such as part of a stack trace, inherits the level of the previous line.
        """
        offset, level, previous = 0, INFO, None
        while len(self.levels) < lines_max and offset < bytes_max and (line := file.readline(LINE_BYTES_MAX)):
            part, offset = line, offset + len(line)
            while not part.endswith(b"\n") and offset < bytes_max and (part := file.readline(1 << 20)):
                offset += len(part)
            stamp, stated = log_layout.timestamp(line), log_layout.level(line)
            if stated is not None:
                level = _LEVEL_INDEX[stated]
            elif stamp is not None or not log_layout.is_continuation(line):
                level = INFO
            if stamp is not None:
                previous = self._on_its_day(stamp[0], previous, line)
                self.resolution_ns = min(self.resolution_ns, stamp[1])
            self.stamps.append(NO_STAMP if stamp is None or previous is None else previous)
            self.levels.append(level)
            self.offsets.append(offset)

    def _on_its_day(self, time_ns: int, previous: int | None, line: bytes) -> int:
        """Converts a line's time of day to a timestamp that keeps counting across midnight.

        It picks the day that is closest to the `previous` timestamp, or uses the line's own date if the log may span
        days.
        """
        near = time_ns if previous is None or abs(previous) > TIME_MAX else nearest_day(time_ns, previous)
        is_same_minute = previous is not None and near // MINUTE_NS == previous // MINUTE_NS  # a date is slow to read
        if not self._has_days or is_same_minute or not (dated := parse_record(line.decode(errors="replace")).time):
            return near
        if self._origin_ns is None:
            self._origin_ns = dated.ns - near
        since_origin = dated.ns - self._origin_ns
        return near if abs(since_origin) > TIME_MAX else nearest_day(time_ns, since_origin)

    def row_at(self, offset: int) -> int | None:
        """Returns the row of the line that begins at this byte offset, or None if no line begins there."""
        row = bisect_left(self.offsets, offset)
        return row if row < len(self) and self.offsets[row] == offset else None

    def size_of(self, row: int) -> int:
        """Returns the length of a line in bytes, including its newline."""
        return self.offsets[row + 1] - self.offsets[row]

    def read(self, rows: Iterable[int]) -> Iterator[bytes]:
        """Yields the first `LINE_BYTES_MAX` bytes of each line, without the newline. Raises OSError."""
        with files.open_file(self._location, buffering=-1) as file:
            for row in rows:
                file.seek(self.offsets[row])
                yield file.read(min(LINE_BYTES_MAX, self.size_of(row))).rstrip(b"\r\n")


def nearest_day(time_ns: int, near_ns: int) -> int:
    """Returns `time_ns` shifted by whole days so that it is as close as possible to `near_ns`."""
    return near_ns + (time_ns - near_ns + DAY_NS // 2) % DAY_NS - DAY_NS // 2
