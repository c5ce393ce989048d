"""One log in a run's folder, as a table with a row for each line.  The text stays on the disk."""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import IO

from onethrone.checker.history.op import TIME_MAX
from onethrone.harness.common import files
from onethrone.harness.systems.logs import log_layout
from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.harness.systems.logs.log_layout import LEVELS
from onethrone.harness.systems.logs.log_timestamps import DAY_NS, MINUTE_NS, SECOND_NS

LINE_BYTES_MAX = 4_000
"""Maximum number of bytes of a line that are looked at."""
NO_STAMP = -(1 << 62)
ERROR, WARN, INFO = range(3)
"""Indexes into `LEVELS`."""

_LEVEL_INDEX = {level: index for index, level in enumerate(LEVELS)}


class LogFile:
    """Reads the first `lines_max` lines of the file `name` of a host, within its first `bytes_max` bytes.

    Rows count from 0, so row 0 is line 1.  With `has_days`, the log may be silent for days, so its dates are read too.
    Raises OSError.
    """

    def __init__(
        self, folder: Path, host: str, name: str, lines_max: int, bytes_max: int, has_days: bool = False
    ) -> None:
        self._has_days = has_days
        self._origin_ns: int | None = None
        self.host = host
        self.name = name
        self.path = f"{host}/{name}"
        self.is_candidate = False
        """Whether its host competes for a lease, so that it has the harness's records of acts."""
        self._location = folder / self.path
        self.offsets = array("q", [0])
        """Where each line begins, and then where the last one ends."""
        self.stamps = array("q")
        """Each line's timestamp in nanoseconds of the server's clock, from any origin; or NO_STAMP."""
        self.resolution_ns = SECOND_NS
        self.levels = bytearray()
        self.times = array("q")
        """Each line's time in the run, which never decreases.  `harness.report.server_logs.log_times` sets it."""
        self.estimated = bytearray()
        with files.open_below(folder, self.path) as file:
            self._scan(file, lines_max, bytes_max)
            self.is_complete = not file.read(1)
        self.first_stamp = next((stamp for stamp in self.stamps if stamp != NO_STAMP), None)
        self.has_stamps = self.first_stamp is not None

    def __len__(self) -> int:
        return len(self.levels)

    def _scan(self, file: IO[bytes], lines_max: int, bytes_max: int) -> None:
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
        near = time_ns if previous is None or abs(previous) > TIME_MAX else nearest_day(time_ns, previous)
        is_same_minute = previous is not None and near // MINUTE_NS == previous // MINUTE_NS  # a date is slow to read
        if not self._has_days or is_same_minute or not (dated := parse_record(line.decode(errors="replace")).time):
            return near
        if self._origin_ns is None:
            self._origin_ns = dated.ns - near
        since_origin = dated.ns - self._origin_ns
        return near if abs(since_origin) > TIME_MAX else nearest_day(time_ns, since_origin)

    def row_at(self, offset: int) -> int | None:
        """The line that begins at this byte, if there is one."""
        row = bisect_left(self.offsets, offset)
        return row if row < len(self) and self.offsets[row] == offset else None

    def size_of(self, row: int) -> int:
        """The length of a line in bytes, with its newline."""
        return self.offsets[row + 1] - self.offsets[row]

    def read(self, rows: Iterable[int]) -> Iterator[bytes]:
        """The first LINE_BYTES_MAX bytes of each of these lines, without the newline.  Raises OSError."""
        with files.open_file(self._location, buffering=-1) as file:
            for row in rows:
                file.seek(self.offsets[row])
                yield file.read(min(LINE_BYTES_MAX, self.size_of(row))).rstrip(b"\r\n")


def nearest_day(time_ns: int, near_ns: int) -> int:
    """A time of day, on the day that puts it nearest to another time."""
    return near_ns + (time_ns - near_ns + DAY_NS // 2) % DAY_NS - DAY_NS // 2
