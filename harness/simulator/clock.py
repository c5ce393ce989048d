"""A server's clock: a linear function of true time, which faults can skew.

    reading = base + (true_ns - since) * rate / 1,000,000       a rate of 1,000,000 is normal, and 0 is frozen

A clock never runs backward (`nemesis.injector.clock.clocks`). When the fault ends, a clock that fell behind catches up,
and one that got ahead stays ahead until its server restarts.
"""

from __future__ import annotations

US = 1_000
MS = 1_000_000
SECOND = 1_000_000_000

NORMAL_RATE = 1_000_000


class SimulatedClock:
    """A server's clock, in nanoseconds. `drift_ppm` is the error of its normal rate, in parts per million."""

    __slots__ = ("base", "normal_rate", "offset", "rate", "since")

    def __init__(self, base: int, drift_ppm: int) -> None:
        self.normal_rate = NORMAL_RATE + drift_ppm
        self.offset = base
        """The reading of the unskewed clock at true time 0."""
        self.since, self.base, self.rate = 0, base, self.normal_rate

    def read(self, true_ns: int) -> int:
        """Returns what the clock shows at this true time."""
        if self.rate == NORMAL_RATE:
            return self.base + true_ns - self.since
        return self.base + (true_ns - self.since) * self.rate // NORMAL_RATE

    def when(self, reading: int) -> int | None:
        """Returns a true time at which the clock has just reached `reading`, or None if it is frozen before that."""
        if reading <= self.base:
            return self.since
        if not self.rate:
            return None
        return self.since + ((reading - self.base) * NORMAL_RATE + self.rate - 1) // self.rate + 1

    def unskewed(self, true_ns: int) -> int:
        """Returns what the clock would show without the current skew. Earlier jumps still count."""
        return self.offset + true_ns * self.normal_rate // NORMAL_RATE

    def skew(self, true_ns: int, rate: int, ahead: int = 0) -> None:
        """Jump forward by `ahead`, and run at `rate` from now on."""
        self.base = self.read(true_ns) + ahead
        self.since, self.rate = true_ns, rate

    def catch_up(self, true_ns: int) -> None:
        """Jump to the unskewed reading if that is later, without changing the rate."""
        self.base, self.since = max(self.read(true_ns), self.unskewed(true_ns)), true_ns

    def restore(self, true_ns: int) -> None:
        """Returns the clock to its normal rate. It catches up if it is behind, and stays ahead if it is ahead."""
        self.catch_up(true_ns)
        self.rate = self.normal_rate
        self.offset += self.base - self.unskewed(true_ns)

    def restart(self, true_ns: int, base: int) -> None:
        """Go back to the host's own clock, as a restarted server does."""
        self.offset = base
        self.base, self.since, self.rate = self.unskewed(true_ns), true_ns, self.normal_rate
