"""The order of what one host reports, where its times alone do not say it."""

from __future__ import annotations

import bisect

from onethrone.checker.history.op import TIME_MAX

PLACED_MAX = 2000
"""Number of a host's last reports among which one that comes late is placed."""
MOVED_NS_MAX = 1_000_000_000
"""Maximum distance by which a report is moved.  More is not jitter: one of the host's times is wrong."""


class LineOrder:
    """Keeps the lines that a wall clock dates in their order: a clock that was set may date them before each other.

    A server writes one line after the other, none after its injector saw it stop, and those of its next process later.
    """

    def __init__(self) -> None:
        self._last = -TIME_MAX
        self._stopped: int | None = None
        self._disk_read = 0
        self._placed: list[tuple[int, int]] = []
        """The host's time and ours of the last reports, sorted by both."""

    def placed(self, host_ns: int | None, controller_ns: int, error_ns: int) -> tuple[int, int]:
        """Our time of a report, moved so that it keeps the order of the host's clock; its error grows by as much.

        Our estimate of that clock changes from report to report.  A server's last lines may come after its `stopped`,
        and then the history sorts them by our time alone.  Neighbors keep half of their distance, as room for others.
        """
        if host_ns is None:
            return controller_ns, error_ns
        place, ours = bisect.bisect(self._placed, (host_ns, TIME_MAX)), controller_ns
        if place > 0:
            before, at = self._placed[place - 1]
            ours = max(ours, at + host_ns // 2 - before // 2)
        if place < len(self._placed):
            after, at = self._placed[place]
            ours = min(ours, at + host_ns // 2 - after // 2)
        if abs(ours - controller_ns) > MOVED_NS_MAX:
            return controller_ns, error_ns
        self._placed.insert(place, (host_ns, ours))
        del self._placed[:-PLACED_MAX]
        return ours, error_ns + abs(ours - controller_ns)

    def seen(self, controller_ns: int, error_ns: int, in_turn: bool) -> tuple[int, int]:
        """Our time, and its error, of what the host's injector saw itself.

        Not `in_turn` is a file that it read while the server ran: lines from before may still come, so the history
        knows its place by this time alone.  Whatever the injector saw later comes after it.
        """
        late_ns = max(0, self._disk_read - controller_ns)
        if not in_turn:
            self._disk_read = controller_ns + late_ns
        return controller_ns + late_ns, error_ns + late_ns

    def line(self, host_ns: int) -> int:
        """The time of the next line, as near to `host_ns` as the order allows."""
        self._last = max(self._last, host_ns)
        if self._stopped is not None:
            self._last = min(self._last, self._stopped)
        return self._last

    def stopped(self, host_ns: int) -> None:
        """The process was gone then; what it wrote may still come."""
        self._stopped = host_ns

    def started(self) -> None:
        """The next line is the first one of another process."""
        if self._stopped is not None:
            self._last = max(self._last, self._stopped)
        self._stopped = None
