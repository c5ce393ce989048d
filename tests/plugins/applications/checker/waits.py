"""Replays a history to the watch of a running test."""

from __future__ import annotations

from onethrone.checker.live.watch import ConvergenceWatch
from tests.checker.primary_builder import PrimaryHistoryBuilder


def waits_end_s(builder: PrimaryHistoryBuilder, *begin_s: float) -> list[float]:
    """Returns when the waits that begin at these times end."""
    watch, arrivals = ConvergenceWatch(detect_s=1), sorted(builder.entries, key=lambda entry: entry[:2], reverse=True)
    ends_s = []
    for since_s in begin_s:
        now_s = since_s
        while True:
            while arrivals and arrivals[-1][0] <= now_s:
                watch.feed([arrivals.pop()[2]])
            if watch.outcome(round(now_s * 1e9)):
                break
            now_s += 1
        ends_s.append(now_s)
    return ends_s
