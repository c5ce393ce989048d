"""When the clients' writes were acknowledged, kept as the gaps in between (docs/judging.md, "Two orders").

Clients' ops are consumed ahead of the sorted ops, so a promise can ask about any time that it has reached.

>>> log = WriteLog(detection_ns=10)
>>> for time in (100, 105, 150):
...     log.acknowledge(time)
>>> log.gaps(102, 170), log.served(110, 140), log.served(140, 160)
([(105, 150), (150, 170)], False, True)

Memory: 16 bytes for each gap, however many writes there are.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from typing import Final

from onethrone.checker.intervals import FOREVER

GAP_NS: Final = 1_000_000_000
"""Acknowledgements that are at most this far apart, and at most the time of failure detection, leave no gap."""


class WriteLog:
    """The times at which one group acknowledged writes, in nanoseconds of the run."""

    def __init__(self, detection_ns: int) -> None:
        self.last = -FOREVER
        """The greatest time of an acknowledgement so far."""
        self.no_gap_until = -FOREVER
        """An acknowledgement up to this time only has to raise `last`.  A later one needs `acknowledge`."""
        self._gap_ns = min(GAP_NS, detection_ns)
        self._starts = array("q")
        self._ends = array("q")
        self._loads: list[int] = []
        """The times at which clients began to write and stopped, in turn."""

    def note_load(self, time: int, writing: bool) -> None:
        """Records that a client tries to write at this time, or that all have stopped for the final reads."""
        if writing != (len(self._loads) % 2 == 1):
            self._loads.append(max([time, *self._loads[-1:]]))

    def loads(self, since: int, until: int) -> list[tuple[int, int]]:
        """Returns the parts of this time in which clients were at work, in order."""
        first = bisect_right(self._loads, since) // 2 * 2
        times = [*self._loads[first : bisect_right(self._loads, until)], FOREVER]
        parts = [(max(times[n], since), min(times[n + 1], until)) for n in range(0, len(times) - 1, 2)]
        return [(start, end) for start, end in parts if start < end]

    def acknowledge(self, time: int) -> None:
        """Records the next acknowledgement in the order of the file."""
        if time - self.last > self._gap_ns:
            self._starts.append(self.last)
            self._ends.append(time)
        self.last = max(self.last, time)
        self.no_gap_until = self.last + self._gap_ns

    def gaps(self, since: int, until: int) -> list[tuple[int, int]]:
        """Returns the parts of this time that lie in a gap, or after the last acknowledgement, in order."""
        positions = range(bisect_right(self._ends, since), bisect_right(self._starts, until))
        gaps = [*((self._starts[position], self._ends[position]) for position in positions), (self.last, FOREVER)]
        return [(max(start, since), min(end, until)) for start, end in gaps if max(start, since) < min(end, until)]

    def served(self, since: int, until: int) -> bool:
        """Whether this time, with both its ends, is not wholly inside one gap or after the last acknowledgement."""
        position = bisect_right(self._ends, until)
        return since <= (self._starts[position] if position < len(self._starts) else self.last)
