"""A server gets only a share of its time: SIGSTOP and SIGCONT in turn.  Unlike cgroups, that needs no privileges.

The model.  A period is a stop, and then a run.  The injector's timers end both, so on a busy host both get too long.
Later runs make up for that.  A stop is never made longer, because its length is what decides about elections.

    25 % of 100 ms      stop 75 | run 25 | stop 75 | run 35 (late) | stop 75 | run 18 | ...

The rules:

1.  Every process of the server is stopped, except for a supervisor of ours.  A new one is found within SEARCH_S.
2.  The server runs only while no pause and no other throttle holds it.
3.  The evidence is the time between the signals, not the plan.  Time in which no process existed is not counted.
"""

from __future__ import annotations

import contextlib
import signal
import time
from typing import Any, Callable

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.disk import syncs
from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.server.processes import Operation, ServerProcess
from onethrone.nemesis.injector.triggers import Later

SEARCH_S = 0.2
"""Seconds between two searches for the server's processes.  One takes milliseconds."""


class Throttle:
    """One fault.  `on_found` is called before new processes are stopped, and raises Refused if they must not be."""

    def __init__(
        self, server: ServerProcess, request: dict[str, Any], later: Later, on_found: Callable[[], None]
    ) -> None:
        percent, period_ms = request.get("percent"), request.get("period_ms")
        if not (isinstance(percent, (int, float)) and 1 <= percent <= 99):
            raise Refused("percent: %r is not a number between 1 and 99" % (percent,))
        if not (isinstance(period_ms, (int, float)) and 50 <= period_ms <= 60_000):
            raise Refused("period_ms: %r is not a number between 50 and 60000" % (period_ms,))
        self.server = server
        self._fault_id: str = request["fault"]
        self._run_s, self._stop_s = period_ms * percent / 1e5, period_ms * (100 - percent) / 1e5
        self._later, self._on_found = later, on_found
        self._processes: list[linux.Identity] = []
        self._search_at = 0.0
        self._signalled_at = 0.0
        self._ran_s = self._stopped_s = self._longest_stop_s = 0.0
        self._is_over = False

    def start(self) -> Operation:
        """Begin with a stop, which lasts at least until /proc shows it.  Raises Refused."""
        self._search()
        self._signalled_at = began = time.monotonic()
        self.server.throttled.add(self._fault_id)
        while not self._is_over:
            _send(signal.SIGSTOP, self._processes)
            states = linux.states_of(process.pid for process in self._processes)
            if set(states).isdisjoint("RS"):
                self._later(began + self._stop_s - time.monotonic(), self._run)
                return {"pids": [process.pid for process in self._processes], "states": states}
            if time.monotonic() > began + DEADLINES.scaled(5):
                raise Refused("the server did not stop after SIGSTOP")
            yield 0.001
        raise Refused("the fault was undone before it took effect")

    def end(self) -> dict[str, Any]:
        """Release the server, and return what it has got."""
        if not self._is_over:
            self._is_over = True
            self._release()
        if not self._stopped_s:
            return {}
        share = self._ran_s / (self._ran_s + self._stopped_s)
        return {"ran_percent": round(100 * share, 2), "stop_ms": round(self._longest_stop_s * 1000, 1)}

    def _stop(self) -> None:
        if self._is_over:
            return
        _send(signal.SIGSTOP, self._processes)
        self._count_phase()
        self.server.throttled.add(self._fault_id)
        self._later(self._stop_s, self._run)
        if time.monotonic() >= self._search_at:  # only now, or the run would last longer
            with contextlib.suppress(Refused):  # no watchdog would resume the new ones
                self._search()

    def _run(self) -> None:
        if self._is_over:
            return
        self._release()
        due_s = self._stopped_s * self._run_s / self._stop_s - self._ran_s
        self._later(min(max(due_s, self._run_s / 4), 2 * self._run_s), self._stop)

    def _release(self) -> None:
        self._count_phase()
        self.server.throttled.discard(self._fault_id)
        if not self.server.is_held:
            own = [process for process in self._processes if process not in self.server.halted_processes]
            _send(signal.SIGCONT, own[::-1])  # `su` stops itself when it sees its child stopped

    def _search(self) -> None:
        """During a stop.  A process may have left the server since the last search, as a candidate's daemon does."""
        before, found = self._processes, self.server.own_processes()
        if found != before:
            self._on_found()
        self._processes, self._search_at = found, time.monotonic() + SEARCH_S
        _send(signal.SIGSTOP, [process for process in found if process not in before])
        _send(signal.SIGCONT, [process for process in before if process not in found])

    def _count_phase(self) -> None:
        now = time.monotonic()
        length_s, self._signalled_at = now - self._signalled_at, now
        if not self._processes:
            return
        if self._fault_id in self.server.throttled:
            self._stopped_s += length_s
            self._longest_stop_s = max(self._longest_stop_s, length_s)
        else:
            self._ran_s += length_s


def _send(number: int, processes: list[linux.Identity]) -> None:
    for process in processes:
        linux.send(process, number)
        with contextlib.suppress(ProcessLookupError):
            if number == signal.SIGSTOP and linux.read_process(process.pid).state == "D":  # such as in a held sync
                syncs.stop_beside([process.pid], [process.pid])
