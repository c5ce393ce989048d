"""Skews a server's clock without touching the host's clock.

Each fault has an *error*: the time that the clock has gained or lost because of it. A jump has its whole error at once.
Of the faults that change the rate, only the latest is in effect, and its error grows. The wall clock is off by the sum
of the errors. Every process of the server gets that skew in its vDSO (`nemesis.injector.clock.vdso`).

The rules:

1.  Nothing touches a server before its first clock fault, and no clock fault sends it a signal.
2.  When a fault ends, the wall clock loses that fault's error, as when NTP steps it.
3.  In the mode "monotonic", the monotonic clock moves with the wall clock, but never backward: it keeps what it has
    gained until the server restarts. In the mode "wall" it is not skewed, and the wall clock may also jump back. A
    fault that names no mode has that of the server's definition (`clock`).
4.  A fault is refused if it is unsafe for one of the server's programs (`nemesis.injector.clock.timed_waits`), unless
    that program only supervises others. It is also refused for a shell script, whose `date` exits before we could skew
    it.
5.  A change is verified by reading the clock's offset and rate, from the server itself or from a probe process that has
    a copy of its skew.

Example: a jump of 20 s puts both clocks 20 s ahead. Afterward the wall clock is right, and the monotonic clock stays
ahead.
"""

from __future__ import annotations

import contextlib
import os
import select
import subprocess
import sys
import time
from collections.abc import Generator, Sequence
from typing import Any, Callable, NamedTuple

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.clock import timed_waits, vdso
from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.errors import Refused, Unsupported

SCRIPT_PROGRAMS = {"sh", "ash", "dash", "bash", "zsh", "busybox", "sleep"}


class FakeClock:
    """One server's skewed clock. `on_unsupported` is called with the reason when a program cannot be skewed."""

    def __init__(self, mode: str, on_unsupported: Callable[[str], None]) -> None:
        self.default_mode = mode
        self.kept_ns = 0
        """The lead that the monotonic clock has kept from past faults."""
        self._wall_only = mode == "wall"
        """Whether we know that no fault has ever skewed the monotonic clock."""
        self.skew = vdso.Skew()
        self.faults: dict[str, dict[str, Any]] = {}
        self.processes: dict[linux.Identity, vdso.SkewedProcess] = {}
        self.is_watched = False
        self._errors_ns: dict[str, int] = {}
        """Each fault's error at the time `skew.since`."""
        self._on_unsupported = on_unsupported
        self._why_left_out = ""
        """Why the server cannot be skewed, or "". Kept so that it applies while the server is down."""

    def set(self, fault_id: str, change: dict[str, Any], processes: Sequence[linux.ProcessInfo]) -> None:
        """Adds a clock fault, and recomputes the skew. Call `spread` to apply the skew to the processes.

        `change` must have a `mode`. Raises Refused if `change` is invalid, and Unsupported if one of the server's
        `processes` cannot be skewed safely.
        """
        check_change(change)
        wall_only = self._wall_only and change["mode"] == "wall"
        is_stricter = wall_only != self._wall_only
        why = _why_unsupported(processes, wall_only, is_stricter) if processes else self._why_left_out
        if why:
            self._leave_out(why)
            raise Unsupported("skipped, because " + why)
        self._why_left_out, self._wall_only = "", wall_only
        for skewed in self.processes.values():
            skewed.wall_only = wall_only
        with self._changing():
            self.faults[fault_id] = change
            self._errors_ns[fault_id] = round(change["offset_ms"] * 1e6) if change["change"] == "jump" else 0

    def undo(self, fault_id: str) -> None:
        """Removes a fault and its error, and recomputes the skew. Call `spread` to apply it to the processes."""
        with self._changing():
            self.faults.pop(fault_id, None)
            self._errors_ns.pop(fault_id, None)

    def leap(self) -> None:
        """Makes a strobing clock catch up with where it would be without the strobe. It then stands still again."""
        with self._changing():
            self._errors_ns[self._in_force()] = 0

    def started(self) -> None:
        """Resets the lead that the monotonic clock kept from past faults, because the server has restarted."""
        self.skew = self.skew._replace(monotonic_lead=self.skew.monotonic_lead - self.kept_ns)
        self.kept_ns = 0

    def strobe_ms(self) -> float | None:
        """Returns the period of the strobe that is in effect, in milliseconds, or None if there is none."""
        return self.faults.get(self._in_force(), {}).get("period_ms")

    def spread(self, processes: Sequence[linux.ProcessInfo]) -> list[int]:
        """Applies the current skew to the server's processes. Returns the pids that must be retried."""
        known, self.processes, missed = self.processes, {}, []
        for process in processes:
            skewed = known.get(process.identity) or vdso.SkewedProcess(process.identity, self._wall_only)
            self.processes[process.identity] = skewed
            try:
                if not skewed.apply(self.skew, install=bool(self.faults)):
                    missed.append(process.pid)
            except Unsupported as error:
                if process.identity in known and not _only_supervises(process, processes):
                    self._leave_out(str(error))
        return missed

    def confirm(self, processes: Sequence[linux.ProcessInfo]) -> None:
        """Verifies that none of these processes still has the skew of a fault that has ended. Raises Refused."""
        for process in processes:
            skewed = self.processes.get(process.identity) or vdso.SkewedProcess(process.identity, self._wall_only)
            skewed.confirm(self.skew)

    def _leave_out(self, why: str) -> None:
        """Records why the server cannot be skewed, and reports it unless a reason is already recorded."""
        if not self._why_left_out:
            self._on_unsupported(why)
        self._why_left_out = why

    def _in_force(self) -> str:
        """Returns the id of the latest fault that changes the clock's rate, or "" if there is none."""
        return next((fault for fault in reversed(self.faults) if self.faults[fault]["change"] != "jump"), "")

    @contextlib.contextmanager
    def _changing(self) -> Generator[None, None, None]:
        """Wraps a change to the faults: updates their errors before it, and recomputes the skew after it."""
        now, old = time.time_ns(), self.skew
        if fault := self._in_force():
            self._errors_ns[fault] += old.lead_at(now) - old.lead
        yield
        in_force = self._in_force()
        rate = self.faults[in_force].get("rate", 0.0) if in_force else 1.0
        monotonic = [fault for fault, change in self.faults.items() if change["mode"] == "monotonic"]
        monotonic_error_ns = sum(self._errors_ns[fault] for fault in monotonic)
        self.kept_ns = max(self.kept_ns, old.monotonic_lead_at(now) - monotonic_error_ns)
        self.skew = vdso.Skew(
            since=now,
            lead=sum(self._errors_ns.values()),
            rate=rate,
            monotonic_lead=monotonic_error_ns + self.kept_ns,
            monotonic_rate=rate if in_force in monotonic else 1.0,
        )


def _why_unsupported(processes: Sequence[linux.ProcessInfo], wall_only: bool, again: bool) -> str | None:
    """Returns why these processes' clocks cannot be skewed safely, or None if they can.

    A process that only supervises others is ignored. `wall_only` means that the monotonic clock will not be skewed.
    With `again`, the processes that are already skewed are checked too.
    """
    for process in processes:
        try:
            vdso.SkewedProcess(process.identity, wall_only).check(again)
        except Unsupported as error:
            if not _only_supervises(process, processes):
                return str(error)
    if _is_script(processes):
        return "the server is a shell script, which reads the time through short-lived programs"
    return None


def _only_supervises(process: linux.ProcessInfo, processes: Sequence[linux.ProcessInfo]) -> bool:
    """Returns True if the process has a child among `processes`, and only waits for signals and children."""
    with contextlib.suppress(OSError):
        return any(other.parent == process.pid for other in processes) and timed_waits.only_supervises(process.pid)
    return False


def _is_script(processes: Sequence[linux.ProcessInfo]) -> bool:
    """Returns True if the server looks like a shell script.

    That is the case if it has run for two seconds, and only shells and `sleep` have lived longer than one second.
    """
    now_s, tick_s = time.clock_gettime(time.CLOCK_BOOTTIME), 1 / os.sysconf("SC_CLK_TCK")
    ages_s = {process.pid: now_s - process.started * tick_s for process in processes}
    lasting = {linux.program_name(pid) for pid, age_s in ages_s.items() if age_s > 1}
    return max(ages_s.values(), default=0) > 2 and lasting <= SCRIPT_PROGRAMS


def check_change(change: dict[str, Any]) -> None:
    """Raises Refused unless `change` is a valid clock fault. Only the mode "wall" allows a backward jump."""
    ranges = {"jump": ("offset_ms", 1, 86_400_000), "skew": ("rate", 0.5, 10), "strobe": ("period_ms", 10, 10_000)}
    name, mode = change.get("change"), change["mode"]
    if mode not in ("monotonic", "wall"):
        raise Refused("mode: %r is not one of monotonic, wall" % (mode,))
    if name == "freeze":
        return
    if name not in ranges:
        raise Refused("change: %r is not one of jump, skew, strobe, freeze" % (name,))
    field, low, high = ranges[name]
    value = change.get(field)
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        raise Refused("a clock %s needs a number for %s" % (name, field))
    if name == "jump" and value < 0 and mode == "wall":
        value = -value
    if not low <= value <= high:
        hint = '; a monotonic clock cannot go backwards, so add mode = "wall"' if name == "jump" and value < 0 else ""
        raise Refused("%s: %g is not between %g and %g%s" % (field, value, low, high, hint))


# ---- reading the clock back ----------------------------------------------------------------------------------------


class ClockReading(NamedTuple):
    """The server's wall and monotonic clocks, read between the true wall times `before` and `after`, in nanoseconds."""

    before: int
    after: int
    wall: int
    monotonic: int


_PROBE = """
import sys, time
print("ready", flush=True)
for line in sys.stdin:
    print(time.time_ns(), time.monotonic_ns(), flush=True)
"""


def probe(skewed: linux.Identity, gap_s: float) -> Generator[float, None, list[ClockReading]]:
    """Returns two clock readings, `gap_s` apart, from a new helper process with the same skew as `skewed`.

    Yields seconds to wait. Raises ProcessLookupError if `skewed` is gone, and Refused if the helper fails.
    """
    process = subprocess.Popen(
        [sys.executable, "-S", "-E", "-c", _PROBE],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    assert process.stdin is not None
    assert process.stdout is not None
    readings: list[ClockReading] = []
    try:
        until = time.monotonic() + DEADLINES.scaled(5)
        yield from _read_line(process.stdout.fileno(), until)
        vdso.copy(skewed, linux.read_process(process.pid).identity)  # the first copy is slow
        for gap in (0.0, gap_s):
            yield gap
            before = time.time_ns()
            vdso.copy(skewed, linux.read_process(process.pid).identity)
            process.stdin.write(b"\n")
            process.stdin.flush()
            wall_ns, monotonic_ns = (yield from _read_line(process.stdout.fileno(), until)).split()
            readings.append(ClockReading(before, time.time_ns(), int(wall_ns), int(monotonic_ns)))
    except ProcessLookupError:
        raise
    except (OSError, ValueError) as error:
        raise Refused("the clock probe failed: %s" % error) from None
    finally:
        process.kill()
        process.wait()
        process.stdin.close()
        process.stdout.close()
    return readings


def _read_line(descriptor: int, until: float) -> Generator[float, None, bytes]:
    """Reads a line from the descriptor, yielding while it waits. Raises OSError at EOF or at the time `until`."""
    text = b""
    while not text.endswith(b"\n"):
        if select.select([descriptor], [], [], 0)[0]:
            chunk = os.read(descriptor, 4096)
            if not chunk:
                raise OSError("it exited")
            text += chunk
        elif time.monotonic() > until:
            raise OSError("it did not answer")
        else:
            yield 0.001
    return text


def verify_readings(readings: list[ClockReading], clock: FakeClock, source: str) -> dict[str, Any]:
    """Checks that two readings show the clock's intended offset and rate, and returns the evidence.

    Raises Refused if they do not. `source` says who took the readings. A strobing clock may leap between two readings,
    so it is only checked to be at most one period behind.
    """
    first, second = readings
    true_gap = (second.before + second.after - first.before - first.after) / 2
    rate, monotonic_rate = (second.wall - first.wall) / true_gap, (second.monotonic - first.monotonic) / true_gap
    speedup = max(1.0, clock.skew.rate)  # how much of the clock's time passes during a reading
    lead = second.wall - (second.before + second.after) // 2
    error_ns = speedup * (first.after - first.before + second.after - second.before) / 2 + 1e6 * speedup
    evidence = {
        "backend": "vdso",
        "by": source,
        "lead_ms": round(lead / 1e6, 3),
        "lead_error_ms": round((second.after - second.before) / 2e6 + 0.001, 3),
        "rate": round(rate, 4),
        "rate_error": round(error_ns / true_gap, 4),
        "monotonic_rate": round(monotonic_rate, 4),
    }
    strobe_ms, expected = clock.strobe_ms(), clock.skew.lead_at((second.before + second.after) // 2)
    if strobe_ms is not None:
        behind_ms = (clock.skew.lead - lead) / 1e6
        if not -error_ns / 1e6 - 20 <= behind_ms <= strobe_ms + error_ns / 1e6 + 100:
            raise Refused("the strobing clock is %.3f ms behind, more than its period" % behind_ms)
    else:
        if abs(lead - expected) > error_ns + 20e6:
            raise Refused("the clock reads %.3f ms ahead, not %.3f ms" % (lead / 1e6, expected / 1e6))
        rates = (("clock", rate, clock.skew.rate), ("monotonic clock", monotonic_rate, clock.skew.monotonic_rate))
        for name, measured, intended in rates:
            if abs(measured - intended) > error_ns / true_gap + 0.02:
                raise Refused("the %s runs at %.3fx speed instead of %.3fx" % (name, measured, intended))
    return evidence
