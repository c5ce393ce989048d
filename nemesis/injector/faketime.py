"""A server's clock, skewed without touching the host's: by libfaketime, or in the vDSO (`nemesis.injector.vdso`).

The model.  The server is started with libfaketime before it and reads its clocks, wall and monotonic, through it.  A
*skew* is a straight line: from the true time `since` on, the clock is ahead by `lead` and runs `rate` seconds to a true
second.  A file holds the skew in force; the library reads it at each clock reading.  A Go program never asks the
library, so it gets the skew in its vDSO.  With the back end `vdso`, there is no library, and every process does.

What libfaketime 0.9.10 does was found by experiment (with Python's asyncio and with a JVM), and its source:

*   The file `+<offset> x<rate>` means  start + offset + (true - start) * rate,  where `start` is when the library was
    loaded.  It lies in shared memory that the library maps, and is read from there through /proc/<pid>/mem; so a change
    of rate makes no jump.  Sleeps and the time-outs of poll, epoll and condition variables are scaled by 1/rate.
*   An absolute time freezes both clocks (`FAKETIME_FMT=%s`: seconds since 1970).  Time-outs then pass in true time, but
    nothing is ever due.  A rate of 0 would instead turn every time-out into one without end, also after the healing.
*   CLOCK_MONOTONIC is faked from the same line, so it counts from 1970 for the server, and leaps with the wall clock.
    `FAKETIME_DONT_FAKE_MONOTONIC` is looked at in the server's environment only: it is chosen when the server starts.
*   `FAKETIME_NO_CACHE` is needed, or a change is seen only after 10 s.
*   A process that sleeps in epoll does not notice a change until it wakes.  SIGSTOP and SIGCONT, one after the other,
    wake it (signal(7): epoll_wait ends with EINTR); Python then recomputes how long it has to sleep.  A JVM's
    condition variables are not woken: they notice at their next time-out.

The rules:

1.  A clock never runs backwards, for no kernel's monotonic clock does: it jumps ahead, stops, runs slow or fast.
    At the end of a fault a clock that is behind leaps to where it was ahead before, and one that has got ahead stays so
    until the server starts again.  (A server started with `"clock": "wall"` has a true monotonic clock; its wall clock
    may jump back too, and goes back to true time at the end.)
2.  The file is replaced in one rename.
3.  A change counts when a reading of the clock, the server's own or that of a probe under the same library, file and
    start, shows lead and rate.  Where the skew is in a process's vDSO, the probe gets a copy of that.
4.  What starts a container must keep a true clock.  So an idle *anchor* loads the library first, and the container
    shares its `start`.  If the image's C library cannot load ours, only the wall clock is skewed, in the vDSO.
"""

from __future__ import annotations

import json
import os
import select
import struct
import subprocess
import sys
import time
from collections.abc import Generator, Iterable
from typing import Any, NamedTuple

from onethrone.nemesis.injector import linux, vdso
from onethrone.nemesis.injector.capabilities import faketime_library
from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.errors import Refused

SECOND = 1_000_000_000


class Skew(NamedTuple):
    """From the true wall time `since` on the clock is `lead` ahead, and gains (rate - 1) for every second.
    Nanoseconds."""

    since: int
    lead: int
    rate: float

    def lead_at(self, now: int) -> int:
        return self.lead + round((now - self.since) * (self.rate - 1))

    def text(self, start: int) -> str:
        """What the timestamp file holds; `start` is the library's."""
        if self.rate == 0:
            return "%.9f\n" % ((self.since + self.lead) / SECOND)
        offset = self.since + self.lead - start - round((self.since - start) * self.rate)
        return "%s%d.%09d x%.6f\n" % ("-" if offset < 0 else "+", *divmod(abs(offset), SECOND), self.rate)


NO_SKEW = Skew(0, 0, 1.0)
_ANCHOR = """# onethrone: anchor of a container's clock
import os
os.write(1, b".")
os.read(0, 1)
"""


def _shared_names(pid: int) -> str:
    return "/faketime_sem_%d /faketime_shm_%d" % (pid, pid)


def replace_file(path: str, text: str) -> None:
    with open(path + ".new", "w", encoding="ascii") as stream:
        os.fchmod(stream.fileno(), 0o644)  # the server may run as another user
        stream.write(text)
    os.rename(path + ".new", path)


class FakeClock:
    """One server's clock: the faults that skew it, the latest of them in force."""

    def __init__(self, path: str, mode: str, backend: str = "faketime") -> None:
        self.path = path
        self.has_library = backend == "faketime"
        self.mode = mode  # "monotonic" (both clocks are skewed) or "wall"
        self.start: int | None = None
        self.skew = NO_SKEW
        self.base_lead = 0  # the lead that stays when no fault skews the clock
        self.faults: dict[str, dict[str, Any]] = {}
        self.anchor: subprocess.Popen[bytes] | None = None
        self.write()

    def environment(self) -> dict[str, str]:
        """What the server needs to be started with.  Raises Refused."""
        if not self.has_library:
            return {}
        path = faketime_library()
        if path is None:
            raise Refused("libfaketime is not installed on this host: apt install faketime")
        environment = {
            "LD_PRELOAD": path,
            "FAKETIME_TIMESTAMP_FILE": self.path,
            "FAKETIME_NO_CACHE": "1",
            "FAKETIME_FMT": "%s",
        }
        if self.mode == "wall":
            environment["FAKETIME_DONT_FAKE_MONOTONIC"] = "1"
        return environment

    def anchored_environment(self) -> dict[str, str]:
        """Rule 4: start an anchor, and return what the launcher of a container needs.  Raises Refused and OSError."""
        self.drop_anchor()
        if not (environment := self.environment()):
            return {}
        argv = [sys.executable, "-I", "-S", "-c", _ANCHOR]
        self.anchor = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment)
        assert self.anchor.stdout is not None
        select.select([self.anchor.stdout], [], [], DEADLINES.blocking(5))
        environment["ONETHRONE_PRELOAD"] = environment.pop("LD_PRELOAD")
        return {**environment, "FAKETIME_SHARED": _shared_names(self.anchor.pid)}

    def drop_anchor(self) -> None:
        """If the injector dies instead, the anchor exits by itself."""
        anchor, self.anchor = self.anchor, None
        if anchor is not None:
            with anchor:
                anchor.kill()
            linux.remove_shared_memory(anchor.pid)

    def use_vdso(self) -> None:
        """Rule 4.  A JVM waits until given times of its monotonic clock, so that one has to stay true."""
        self.has_library, self.mode = False, "wall"

    def started(self, start: int | None) -> None:
        """A server process is up, and its library was loaded at `start`: from now on the faults in force skew it."""
        self.start = start
        self.base_lead = sum(round(change.get("offset_ms", 0) * 1e6) for change in self.faults.values())
        self.skew = Skew(time.time_ns(), self.base_lead, self._rate())
        self.write()

    def reset(self) -> None:
        """Before a server process starts: a new process's clock may start true, whatever the last one's was."""
        self.start = None
        self.base_lead = 0
        self.skew = NO_SKEW
        replace_file(self.path, "+0.000000000 x1.000000\n")

    def set(self, fault_id: str, change: dict[str, Any]) -> None:
        """Begin a fault.  Raises Refused."""
        check_change(change, self.mode)
        now, before = time.time_ns(), (self.skew, self.base_lead)
        if change["change"] == "jump":
            leap = round(change["offset_ms"] * 1e6)
            self.base_lead += leap
            self.skew = Skew(now, self.skew.lead_at(now) + leap, self.skew.rate)
        else:
            self.skew = Skew(now, self.skew.lead_at(now), change["rate"] if change["change"] == "skew" else 0.0)
        try:
            self.write()
        except OSError:
            self.skew, self.base_lead = before
            raise
        self.faults[fault_id] = change

    def undo(self, fault_id: str) -> None:
        """End a fault; the latest of those that are left, if any, is in force."""
        change = self.faults.pop(fault_id, None)
        if change is None:
            return
        now = time.time_ns()
        lead = self.skew.lead_at(now)
        if self.mode == "wall" and change["change"] == "jump":
            self.base_lead -= round(change["offset_ms"] * 1e6)
        if self._rate_changes():
            self.skew = Skew(now, lead, self._rate())
        else:
            self.base_lead = self.base_lead if self.mode == "wall" else max(self.base_lead, lead)
            self.skew = Skew(now, self.base_lead, 1.0)
        self.write()

    def leap(self) -> None:
        """A strobing clock comes up to where it would be, and stops again."""
        self.skew = Skew(time.time_ns(), max(self.base_lead, self.skew.lead_at(time.time_ns())), 0.0)
        self.write()

    def in_vdso(self, processes: list[linux.Identity]) -> list[linux.Identity]:
        """Those of the server's processes that get the skew in their vDSO."""
        return [process for process in processes if not self.has_library or vdso.is_go(process.pid)]

    def strobe_ms(self) -> float | None:
        """How long the clock stops before it leaps, if a strobe is in force."""
        changes = self._rate_changes()
        return changes[-1]["period_ms"] if changes and changes[-1]["change"] == "strobe" else None

    def _rate_changes(self) -> list[dict[str, Any]]:
        """The changes in force that change the rate; a jump is over as soon as it is done."""
        return [change for change in self.faults.values() if change["change"] != "jump"]

    def _rate(self) -> float:
        changes = self._rate_changes()
        if not changes:
            return 1.0
        return float(changes[-1]["rate"]) if changes[-1]["change"] == "skew" else 0.0

    def write(self) -> None:
        # Before the library's start is known only a rate of 1 can be written without a jump.
        skew = self.skew if self.start is not None or self.skew.rate in (0, 1) else self.skew._replace(rate=1.0)
        replace_file(self.path, skew.text(self.start or 0))

    def watchdog_state(self) -> dict[str, Any]:
        return {
            "path": self.path,
            "skew": list(self.skew),
            "start": self.start,
            "level": self.base_lead,
            "mode": self.mode,
        }


def heal(state: dict[str, Any], processes: Iterable[linux.Identity] = ()) -> None:
    """For the watchdog: let the clock run on ordinarily, in the file and in these processes."""
    now = time.time_ns()
    lead = Skew(*state["skew" if "skew" in state else "bend"]).lead_at(now)  # "bend" is what 0.2 wrote
    base_lead = state["level"] if state["mode"] == "wall" else max(state["level"], lead)
    skew = Skew(now, base_lead, 1.0)
    vdso.heal(processes, skew, state["mode"] == "wall")
    replace_file(state["path"], skew.text(state["start"] or 0))


def check_change(change: dict[str, Any], mode: str) -> None:
    """Raises Refused."""
    bounds = {"jump": ("offset_ms", 1, 86_400_000), "skew": ("rate", 0.5, 10), "strobe": ("period_ms", 10, 10_000)}
    name = change.get("change")
    if name == "freeze":
        return
    if name not in bounds:
        raise Refused("change: %r is none of jump, skew, strobe, freeze" % (name,))
    field, low, high = bounds[name]
    value = change.get(field)
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        raise Refused("a %s of the clock needs %s, a number" % (name, field))
    if name == "jump" and value < 0 and mode == "wall":
        value = -value
    if not low <= value <= high:
        hint = "; a monotonic clock cannot go backwards" if name == "jump" and value < 0 else ""
        raise Refused("%s: %g is not from %g to %g%s" % (field, value, low, high, hint))


def library_start(pid: int) -> int | None:
    """When libfaketime was loaded into the process (true wall time, ns); None if it is not (yet).

    The library keeps it in a shared mapping, `struct ft_shared_s`: ticks, file index, then the start on the wall clock.
    The file behind the mapping is cut at 8 bytes (the library sizes it so), so it is read from the process's memory.
    """
    try:
        with open("/proc/%d/maps" % pid, encoding="utf-8", errors="replace") as maps:
            address = next((int(line.split("-")[0], 16) for line in maps if "faketime_shm" in line), None)
        if address is None:
            return None
        with open("/proc/%d/mem" % pid, "rb", buffering=0) as memory:
            memory.seek(address)
            _, _, seconds, nanoseconds = struct.unpack("<QQqq", memory.read(32))
    except (OSError, struct.error):
        return None
    # The mapping is there before the library has written its start: a line drawn from 1970 would lead by years.
    return seconds * SECOND + nanoseconds if seconds > 0 else None


# ---- reading the clock back ----------------------------------------------------------------------------------------


class Reading(NamedTuple):
    """What the server's clocks read between two true instants, all in nanoseconds."""

    before: int
    after: int
    wall: int
    monotonic: int


_PROBE = """
import json, sys, time
print("ready", flush=True)
for line in sys.stdin:
    print(json.dumps({"wall_ns": time.time_ns(), "monotonic_ns": time.monotonic_ns()}), flush=True)
"""


def probe(
    clock: FakeClock, pid: int, gap_s: float, patched: linux.Identity | None = None
) -> Generator[float, None, list[Reading]]:
    """Two readings by a process of our own under the server's library, file and start.  Yields seconds to wait.

    With `patched`, it has the vDSO of that process instead.  Raises ProcessLookupError if that one is gone.
    """
    environment = dict(os.environ, **({} if patched else clock.environment()))
    environment["FAKETIME_SHARED"] = _shared_names(clock.anchor.pid if clock.anchor else pid)
    process = subprocess.Popen(
        [sys.executable, "-S", "-E", "-c", _PROBE],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        env=environment,
    )
    assert process.stdin is not None
    assert process.stdout is not None
    readings: list[Reading] = []
    try:
        until = time.monotonic() + DEADLINES.scaled(5)
        yield from _read_line(process.stdout.fileno(), until)
        for gap in (0.0, gap_s):
            yield gap
            before = time.time_ns()
            if patched:
                vdso.copy(patched, linux.read_process(process.pid).identity)
            process.stdin.write(b"\n")
            process.stdin.flush()
            reply = json.loads((yield from _read_line(process.stdout.fileno(), until)))
            readings.append(Reading(before, time.time_ns(), reply["wall_ns"], reply["monotonic_ns"]))
    except ProcessLookupError:
        raise
    except (OSError, ValueError) as error:
        raise Refused("the clock's probe failed: %s" % error) from None
    finally:
        process.kill()
        process.wait()
        # Its library makes shared memory of its own where the server's is gone, and being killed it leaves it there.
        linux.remove_shared_memory(process.pid)
        process.stdin.close()
        process.stdout.close()
    return readings


def _read_line(descriptor: int, until: float) -> Generator[float, None, bytes]:
    text = b""
    while not text.endswith(b"\n"):
        if select.select([descriptor], [], [], 0)[0]:
            chunk = os.read(descriptor, 4096)
            if not chunk:
                raise OSError("it ended")
            text += chunk
        elif time.monotonic() > until:
            raise OSError("it did not answer")
        else:
            yield 0.001
    return text


def verify_readings(readings: list[Reading], clock: FakeClock, source: str, patched: bool = False) -> dict[str, Any]:
    """The evidence of two readings.  Raises Refused when they do not show the skew that is in force.

    A strobing clock leaps between two readings, so it is checked by how far it is behind: by a period at most.
    A `patched` process may be ahead of the skew, because its clocks never go back.
    """
    first, second = readings
    true_gap = (second.before + second.after - first.before - first.after) / 2
    rate = (second.wall - first.wall) / true_gap
    speedup = max(1.0, clock.skew.rate)  # how much of the clock's time passes during a reading
    lead = second.wall - (second.before + second.after) // 2
    error_ns = speedup * (first.after - first.before + second.after - second.before) / 2 + 1e6 * speedup
    evidence = {
        "backend": "vdso" if patched else "faketime",
        "by": source,
        "lead_ms": round(lead / 1e6, 3),
        "lead_error_ms": round((second.after - second.before) / 2e6 + 0.001, 3),
        "rate": round(rate, 4),
        "rate_error": round(error_ns / true_gap, 4),
        "monotonic_rate": round((second.monotonic - first.monotonic) / true_gap, 4),
    }
    strobe_ms, expected = clock.strobe_ms(), clock.skew.lead_at((second.before + second.after) // 2)
    if patched:
        lead = min(lead, expected if strobe_ms is None else clock.base_lead)
    if strobe_ms is not None:
        behind_ms = (clock.base_lead - lead) / 1e6
        if not -error_ns / 1e6 - 20 <= behind_ms <= strobe_ms + error_ns / 1e6 + 100:
            raise Refused("the strobing clock is %.3f ms behind, more than its period" % behind_ms)
    else:
        if abs(lead - expected) > error_ns + 20e6:
            raise Refused("the clock reads %.3f ms ahead, not %.3f ms" % (lead / 1e6, expected / 1e6))
        if abs(rate - clock.skew.rate) > error_ns / true_gap + 0.02:
            raise Refused("the clock runs at the rate %.3f, not %.3f" % (rate, clock.skew.rate))
    return evidence
