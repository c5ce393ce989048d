"""Limits how often a worker's driver is restarted, because a start takes up to a second of CPU time.

A *driver* is a client process on a server's host. It is killed after each operation with an unknown outcome. So a
server that answers nothing would cost a start for each timeout, and a driver that answers `info` at once even more.
A worker therefore backs off while its outcomes keep being unknown:

    the worker's writes    timeout | timeout ....... | timeout .............. late answer | ok  ok
    its driver             first   | second          | third

The rules:

1.  There is no backoff after the first unknown outcome. An election loses requests, and the next one matters most.
2.  After that, the backoff is as long as the outcomes have been unknown. It grows until the restarts use only
    `RESTART_CORES`, but never so far that the checker could think that the clients have stopped trying.
3.  After a timeout, the backoff is spent waiting for the late answer. That answer ends the backoff, and saves the
    driver. So a server that recovers gets the next request at once. The history keeps the outcome `info`.
"""

from __future__ import annotations

import time
from typing import Protocol, runtime_checkable

RESTART_CORES = 0.02
"""The CPU that one worker's restarts should use at most."""
BACKOFF_S_MAX = 6.0
"""Together with a timeout, this is less than `checker.deadlines.forwarding.RETRY_NS`."""


@runtime_checkable
class DriverSession(Protocol):
    """A client session whose operations are performed by a driver."""

    start_cpu_s: float
    """The CPU time that it takes to start a driver, or 0 if that is not known."""
    has_timed_out: bool
    """Whether the driver is still working on an operation that has timed out."""

    def await_late_answer(self, within_s: float) -> None:
        """Waits up to `within_s` seconds for the answer to the operation that timed out. `abort` ends the wait."""


def backoff_limit_s(convergence_s: float) -> float:
    """Returns the longest delay before a client process is restarted: `convergence_s` / 4, at most `BACKOFF_S_MAX`.

    `availability` needs the clients to try again within a third of the deadline, and a new session takes time too.
    """
    return min(BACKOFF_S_MAX, convergence_s / 4)


class RestartBackoff:
    """The backoff of one worker, which is at most `limit_s` seconds."""

    def __init__(self, limit_s: float) -> None:
        self._limit_s = limit_s
        self._unknown_since: float | None = None
        """When the first of the current series of unknown outcomes ended, by `time.monotonic`."""
        self.seconds = 0.0
        """The backoff after the last operation."""

    def count_unknown(self, start_cpu_s: float) -> None:
        """Notes an operation with an unknown outcome, and sets the backoff to how long outcomes have been unknown.

        The backoff is capped by `longest_s`, which grows with `start_cpu_s`, the CPU time to start a client process.
        """
        now = time.monotonic()
        if self._unknown_since is None:
            self._unknown_since = now
        self.seconds = min(now - self._unknown_since, self.longest_s(start_cpu_s))

    def longest_s(self, start_cpu_s: float) -> float:
        """Returns the seconds to which the backoff grows, for a driver whose start takes this much CPU time."""
        return min(start_cpu_s / RESTART_CORES, self._limit_s)

    def reset(self) -> None:
        """Ends the backoff, because an operation had a definite outcome."""
        self._unknown_since, self.seconds = None, 0.0
