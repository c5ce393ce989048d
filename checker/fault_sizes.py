"""Which faults are too small to excuse anything (docs/judging.md, "Small, gray, down").

The model.  A fault that disturbs a link, a clock, a disk or a CPU may state its `Size`.  The sizes of the faults on one
of these add up.  While the sum is within the limits below, those effects are *small*: the checkers
ignore them, and the bounds grow by what they can add.  A greater sum is *gray*, and so is a fault without a size.

=========  =================================================  =====================================================
size       small up to                                        a bound grows by
=========  =================================================  =====================================================
`loss`     2 % for each second of detection, at most 2 %      1 s: TCP repeats a lost SYN after that (RFC 6298)
`delay_s`  a tenth of the time of failure detection           20 times the delay: the trips of an election
`drift`    10 %                                               that share of the bound
=========  =================================================  =====================================================

Within these limits a failure detector practically never fires.  It takes three losses in a row to keep TCP silent for a
second, and Raft asks for a broadcast time that is an order of magnitude below the election timeout (section 5.6).

Example: with 1 s of detection, a delay of 60 ms is small, and adds 1.2 s to a bound.  Two on one link are gray.

>>> is_small(Size(delay_s=0.06), 10**9), added_ns(Size(delay_s=0.06), 9 * 10**9), is_small(Size(delay_s=0.12), 10**9)
(True, 1200000000, False)
"""

from __future__ import annotations

from bisect import bisect_right
from typing import Final

from onethrone.checker.fault_effects import MEMO_MAX, SLOWING
from onethrone.checker.schema import FaultOp, RunOp, Size

LOSS_MAX: Final = 0.02
DELAY_MAX: Final = 0.1
"""As a share of the time of failure detection."""
DRIFT_MAX: Final = 0.1

LOST_SYN_S: Final = 1.0
TRIPS: Final = 20

NOTHING: Final = Size()

Faults = tuple[tuple[int, Size | None], ...]
"""The set of effects and the size of each fault."""

CHANGES_MAX: Final = 20_000
"""Maximum number of changes of the small faults that are kept.  Later ones can only increase the last."""


def is_small(size: Size, detection_ns: int) -> bool:
    """Whether a link or server with faults of this size is healthy, given the system's time of failure detection."""
    detection_s, rounding = detection_ns / 1e9, 1 + 1e-9
    return (
        size.loss <= LOSS_MAX * min(1.0, detection_s) * rounding
        and size.delay_s <= DELAY_MAX * detection_s * rounding
        and size.drift <= DRIFT_MAX * rounding
    )


def added_ns(size: Size, bound_ns: int) -> int:
    """Returns what small faults of this size can add to a wait that has this bound."""
    return round((LOST_SYN_S * (size.loss > 0) + TRIPS * size.delay_s) * 1e9 + size.drift * bound_ns)


def _sum(one: Size, other: Size) -> Size:
    return Size(one.loss + other.loss, one.delay_s + other.delay_s, one.drift + other.drift)


def _greater(one: Size, other: Size) -> Size:
    return Size(max(one.loss, other.loss), max(one.delay_s, other.delay_s), max(one.drift, other.drift))


class SmallFaults:
    """The small effects of `run`: which are active now, and how great they were at each time."""

    def __init__(self, run: RunOp) -> None:
        self.effects = 0
        """The effects that may be active, and are small."""
        self._gradual = run.effects.all_of("degraded", *SLOWING)
        """The effects that can be small."""
        self._detection_ns = min(run.detection_ns, run.lease.duration_ns // 4) if run.lease else run.detection_ns
        """A candidate gives up on a request long before its lease ends, whatever the store's own timeouts are."""
        self._sums: dict[Faults, tuple[int, Size]] = {}
        self._times = [0]
        self._sizes = [NOTHING]

    def size_of(self, fault: FaultOp) -> Size | None:
        """Returns the size of a fault that is small by itself.  No sum with any other fault is small."""
        return fault.size if fault.size is not None and is_small(fault.size, self._detection_ns) else None

    def among(self, faults: Faults) -> tuple[int, Size]:
        """Adds up faults.

        Returns:
            The effects whose sum is small, and the greatest loss, delay and drift among those sums.
        """
        if faults not in self._sums:
            if len(self._sums) > MEMO_MAX:
                self._sums.clear()
            self._sums[faults] = self._add_up(faults)
        return self._sums[faults]

    def _add_up(self, faults: Faults) -> tuple[int, Size]:
        sums, hit = [(self._gradual, NOTHING)], 0
        for effects, size in faults:
            hit |= effects
            both = [(bits & effects, _sum(total, size)) for bits, total in sums if size and bits & effects]
            sums = both + [(bits & ~effects, total) for bits, total in sums if bits & ~effects]
        small, greatest = 0, NOTHING
        for bits, total in sums:
            if is_small(total, self._detection_ns):
                small, greatest = small | bits & hit, _greater(greatest, total)
        return small, greatest

    def update(self, time: int, faults: Faults) -> None:
        """Records the faults that may be active from this time on, in ns of the run."""
        self.effects, size = self.among(faults)
        if len(self._times) >= CHANGES_MAX:
            self._sizes[-1] = _greater(self._sizes[-1], size)
        elif size != self._sizes[-1]:
            self._times.append(max(time, self._times[-1]))
            self._sizes.append(size)

    def grown(self, bound_ns: int, since: int, until: int) -> int:
        """Returns a bound plus the most that the small faults can add to a wait between these times.  All are in ns."""
        first = max(0, bisect_right(self._times, since) - 1)
        sizes = self._sizes[first : bisect_right(self._times, until)]
        return bound_ns + max([added_ns(size, bound_ns) for size in sizes], default=0)
