"""Skews a process's clocks and deadlines by injecting a little machine code into its vDSO.

The kernel maps a small library, the vDSO, into each process, and programs ask it for the time. We write CODE into
unused bytes at the end of one process's copy, and redirect its calls of `clock_gettime`, `gettimeofday` and `time`
there (`nemesis.injector.clock.process_memory`). CODE asks the kernel for the true time, and converts it with that
clock's *row* in a table:

    version | since, base, rate (for each of the clocks 0 to 7) | waits | CODE       time = base + (true - since) * rate

The `waits` are the functions that take a deadline (`nemesis.injector.clock.timed_waits`). Their calls also pass through
CODE, which converts the deadline back to true time. If the skewed clock has not reached the deadline by then, the wait
continues.

The rules:

1.  The rows change under a sequence lock, as the kernel's own do: CODE retries while the version is odd or has changed.
    The version also identifies the skew in the rows.
2.  No monotonic clock runs backward: its new row starts at no less than what the process reads at that instant.
3.  The first rows give the true time, and have version 0. They stay until every thread has left the original functions,
    because a thread could otherwise read a true time after a skewed one.
4.  A fork inherits all this, and an `exec` loses it. Otherwise it stays for the life of the process.

Limitations: CODE is for x86-64. A relative timeout takes true time, and no clock change shortens a wait that has begun.
"""

from __future__ import annotations

import contextlib
import functools
import os
import struct
import time
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.clock import timed_waits
from onethrone.nemesis.injector.clock.process_memory import Memory
from onethrone.nemesis.injector.errors import Refused, Unsupported

CODE = bytes.fromhex(
    "83ff087208b8e40000000f05c356e8520000005e31d2b900ca9a3b48f7f14889064889560831c0c36a60580f054885ff74194889fe31ffe8"
    "c4ffffff4869d2d34d621048c1ea2648895608c35750504889e631ffe8a7ffffff585f5f4885ff7403488907c34c8b050cfeffff488d7424"
    "f0b8e40000000f0548690600ca9a3b480346084989c16bcf18488d35f0fdffff4801ce4c8b5610482b0649f7ea480facd0204803460841f6"
    "c00175b94c3b05c5fdffff75b0c3b000eb5cb001eb58b002eb54b003eb50b004eb4cb005eb48b006eb44b007eb40b008eb3cb009eb38b00a"
    "eb34b00beb30b00ceb2cb00deb28b00eeb24b00feb20b010eb1cb011eb18b012eb14b013eb10b014eb0cb015eb08b016eb04b017eb004151"
    "415051525657554889e50fb6c0488d0d14feffff488b04c14889c148c1e11048c1e9105148c1e830a840742fb0136681ffe600742666b833"
    "016681ff1e01741b6681ffdf0074146681ffca00752b66b8402a0fa3d0732266b804ff5089c183e1074c8d44cd08498b304885f6740ba810"
    "741441f640f801750de8fd000000c94883c43041ffe34989f1a82074044883c610488b16488d4aff48c1e92075dbb900ca9a3b48394e0873"
    "d031ff39ca400f92c77304a88075c224303c107509418b78f083ff0873b357480fafd1480356085268316f6e6550504c29ce4889e04829f0"
    "49890041ff710841ff31505050e85bfeffff488945b048f7d8480345e07f0a4c01c87f296a0158eb244d85d27508480540420f00eb14f645"
    "f020750e4889c248c1ea2048c1e02049f7f24c01c8488945a8488d75c8e8c2fdffff58ff7540e83800000041ffd3488945a00fbe4df139c8"
    "75228b7de8e8f3fdffff4c3b4da87214483b45e07d0e483b45b07c08f645f00874806a0058c94883c430c3488b7d08488b7510488b551848"
    "8b4d204c8b45284c8b4d304c8b5df8c3"
)
"""Assembled from vdso.s."""
ENTRIES = {"clock_gettime": 0, "gettimeofday": 40, "time": 76}
"""Where each function begins in CODE."""
STUBS = range(182, 278, 4)
"""Where the entry point for each redirected wait function begins in CODE."""

CLOCKS, WALL_CLOCKS, CPU_CLOCKS = range(8), (0, 5), (2, 3)
ROW, ONE = struct.Struct("<qqq"), 1 << 32
"""A row, and the rate of a true clock in it."""
TRUE_ROW = ROW.pack(0, 0, ONE)
WAIT = struct.Struct("<6sBb")
VERSION_BYTES = 8
WAITS_AT = VERSION_BYTES + len(CLOCKS) * ROW.size
CODE_AT = WAITS_AT + len(STUBS) * WAIT.size


class Skew(NamedTuple):
    """How a server's clocks differ from the true ones. Times are in nanoseconds.

    At the true wall time `since`, the wall clock is `lead` ahead, and it then gains (rate - 1) seconds per second. The
    monotonic clock has its own lead and rate.
    """

    since: int = 0
    lead: int = 0
    rate: float = 1.0
    monotonic_lead: int = 0
    monotonic_rate: float = 1.0

    def lead_at(self, now: int) -> int:
        """Returns how many nanoseconds the skewed wall clock is ahead at the true wall time `now`."""
        return self.lead + round((now - self.since) * (self.rate - 1))

    def monotonic_lead_at(self, now: int) -> int:
        """Like `lead_at`, for the monotonic clock."""
        return self.monotonic_lead + round((now - self.since) * (self.monotonic_rate - 1))


class Layout(NamedTuple):
    """This kernel's vDSO: its ELF header, the offset of our data, and our replacement for each function offset."""

    header: bytes
    data: int
    targets: dict[int, int]


class Vdso:
    """The vDSO of one process. Every method raises OSError once the process is gone."""

    def __init__(self, memory: Memory) -> None:
        self.memory, self._start = memory, _addresses(memory).start
        self._data = self._start + _layout().data
        if memory.read(self._start, len(_layout().header)) != _layout().header:
            raise Unsupported("%s is not a 64-bit program" % linux.program_name(memory.pid))

    @property
    def has_code(self) -> bool:
        """Whether our code is installed in this vDSO."""
        return self.memory.read(self._data + CODE_AT, len(CODE)) == CODE

    @property
    def is_skewed(self) -> bool:
        """Whether our code is installed and has been given a skew, even one that has since been reset."""
        return self.has_code and any(self.table[:VERSION_BYTES])

    @property
    def table(self) -> bytes:
        """The raw bytes of the version and of the row for each clock."""
        return self.memory.read(self._data, WAITS_AT)

    @table.setter
    def table(self, table: bytes) -> None:
        self.memory.write(self._data, table)

    def install(self) -> None:
        """Writes CODE with unskewed rows unless it is there, and redirects the clock and wait functions to it.

        Calling this again catches the pointers that the program was looking up during the first call.
        """
        memory = self.memory
        if not self.has_code:
            functions = timed_waits.functions(memory).items()
            waits = b"".join(WAIT.pack(address.to_bytes(6, "little"), *entry) for address, entry in functions)
            if len(functions) > len(STUBS):
                raise Unsupported("%s uses an unsupported C library" % linux.program_name(memory.pid))
            self.table = bytes(VERSION_BYTES) + TRUE_ROW * len(CLOCKS)
            memory.write(self._data + WAITS_AT, waits.ljust(CODE_AT - WAITS_AT, b"\0") + CODE)
        targets = {self._start + old: self._start + new for old, new in _layout().targets.items()}
        targets.update({memory.mangled(old): memory.mangled(new) for old, new in targets.items()})
        for stub, (old, _, _) in zip(STUBS, WAIT.iter_unpack(memory.read(self._data + WAITS_AT, CODE_AT - WAITS_AT))):
            if any(old):
                targets[int.from_bytes(old, "little")] = self._data + CODE_AT + stub
        memory.redirect([self._start, *timed_waits.c_libraries(memory).values()], targets)

    def update(self, skew: Skew) -> None:
        """Writes the rows for this skew under the sequence lock, unless the process already has that skew.

        The lock is the lowest byte of the version.
        """
        old, version = self.table, _version_of(skew)
        if not old.startswith(version):
            self.memory.write(self._data, b"\1")
            self.memory.write(self._data + 1, version[1:] + _rows(skew, old[VERSION_BYTES:]))
            self.memory.write(self._data, version[:1])


class SkewedProcess:
    """Applies a clock skew to one process, and keeps track of the progress between attempts.

    While `wall_only` is true, no skew touches the monotonic clock, so timeouts on that clock need no conversion.
    """

    def __init__(self, process: linux.Identity, wall_only: bool) -> None:
        self._process, self.wall_only = process, wall_only
        self.is_skewed = False
        self._was_ever_skewed = False
        self._busy: dict[int, int] = {}
        """The threads that have not slept since we installed CODE, each with its CPU ticks at that time."""
        self._earlier: set[timed_waits.UnconvertedWait] = set()
        """The waits that began under the true clock."""
        self._suspects: set[timed_waits.UnconvertedWait] = set()
        self._has_escaped = False

    def check(self, again: bool = False) -> None:
        """Raises Unsupported if the program cannot be skewed safely. Only `again` checks one that has our code."""
        with contextlib.suppress(ProcessLookupError), _opened(self._process) as vdso:
            if (again or not vdso.has_code) and (why := timed_waits.why_unsupported(vdso.memory, self.wall_only)):
                raise Unsupported("%s %s" % (linux.program_name(self._process.pid), why))

    def apply(self, skew: Skew, install: bool) -> bool:
        """Applies the skew to the process. Returns False if it is not ready yet, so the caller must retry.

        Without `install`, only a process that is already skewed is updated. Raises Unsupported.
        """
        self.is_skewed = False
        with contextlib.suppress(ProcessLookupError), _opened(self._process) as vdso:
            if vdso.is_skewed or (install and self._prepare(vdso)):
                vdso.update(skew)
                self.is_skewed = self._was_ever_skewed = True
        return self.is_skewed or not (install and linux.alive(self._process))

    def confirm(self, skew: Skew) -> None:
        """Updates an already skewed process to this skew, and verifies that. Raises Refused on failure."""
        pid = self._process.pid
        try:
            with contextlib.suppress(ProcessLookupError), _opened(self._process) as vdso:
                if vdso.is_skewed:
                    vdso.update(skew)
                    if not vdso.table.startswith(_version_of(skew)):
                        raise Refused("the clock of process %d is still skewed" % pid)
        except Unsupported as error:
            if self._was_ever_skewed:
                raise Refused("the clock of process %d may still be skewed: %s" % (pid, error)) from None

    def _prepare(self, vdso: Vdso) -> bool:
        """Installs our code if needed. Returns True once no thread can still be in an original clock function.

        A thread has left those functions once it sleeps, or has used more than two clock ticks of CPU time.
        """
        pid = self._process.pid
        if not vdso.has_code:
            self.check()
            vdso.install()
            self._busy = _busy_threads(pid)
        ticks = _busy_threads(pid)
        self._busy = {
            thread: before for thread, before in self._busy.items() if thread in ticks and ticks[thread] <= before + 2
        }
        if not self._busy:
            vdso.install()
            self._earlier = set(timed_waits.unconverted_waits(vdso.memory))
        return not self._busy

    def newly_escaped(self) -> bool:
        """Returns True, only once, when the process waits for a skewed deadline that we did not convert.

        Two calls in a row must see the same wait.
        """
        if self._has_escaped:
            return False
        before, self._suspects = self._suspects, set()
        with contextlib.suppress(Refused, ProcessLookupError), _opened(self._process) as vdso:
            waits = set(timed_waits.unconverted_waits(vdso.memory)) - self._earlier if vdso.is_skewed else set()
            self._suspects = {wait for wait in waits if wait.is_on_wall_clock or not self.wall_only}
        self._has_escaped = bool(before & self._suspects)
        return self._has_escaped


def _version_of(skew: Skew) -> bytes:
    """Returns the version bytes of a table with this skew: its hash, made even to mean "unlocked"."""
    return struct.pack("<q", hash(skew) & ~1)


def heal(processes: Iterable[linux.Identity]) -> None:
    """Resets the skew of these processes, and ignores failures. The watchdog uses this after the daemon has died."""
    for process in processes:
        with contextlib.suppress(Refused, ProcessLookupError), _opened(process) as vdso:
            if vdso.is_skewed:
                vdso.update(Skew())


def copy(source: linux.Identity, probe: linux.Identity) -> None:
    """Gives the idle process `probe` the same clock skew as the process `source`.

    Raises ProcessLookupError if either is gone or `source` is not skewed, and Unsupported if a vDSO cannot be changed.
    """
    with _opened(source) as original, _opened(probe) as vdso:
        if not original.is_skewed:
            raise ProcessLookupError(source.pid)  # it runs another program by now
        if not vdso.has_code:
            vdso.install()
        vdso.table = original.table


@contextlib.contextmanager
def _opened(process: linux.Identity) -> Iterator[Vdso]:
    """Opens the vDSO of a process for reading and writing.

    Raises Unsupported if it cannot be changed, and ProcessLookupError if the process has exited or is in an `exec`.
    """
    try:
        with open("/proc/%d/mem" % process.pid, "r+b", buffering=0) as file:
            if not linux.alive(process):
                raise ProcessLookupError(process.pid)
            yield Vdso(Memory(process.pid, file.fileno()))
    except PermissionError as error:
        if not linux.alive(process):
            raise ProcessLookupError(process.pid) from None
        name = linux.program_name(process.pid)
        raise Unsupported("cannot write to the memory of %s: %s" % (name, error.strerror)) from None
    except OSError:
        raise ProcessLookupError(process.pid) from None


def _rows(skew: Skew, old_rows: bytes) -> bytes:
    """Returns the packed rows that give each clock this skew from now on.

    A monotonic clock never starts below what it reads under `old_rows`, so it cannot run backward.
    """
    rows = []
    for clock, (since, base, rate) in zip(CLOCKS, ROW.iter_unpack(old_rows)):
        if clock in CPU_CLOCKS:
            rows.append(TRUE_ROW)
            continue
        now = time.clock_gettime_ns(clock)
        wall_now = now if clock == time.CLOCK_REALTIME else time.time_ns()
        if clock in WALL_CLOCKS:
            reading, new_rate = now + skew.lead_at(wall_now), skew.rate
        else:
            reading = max(now + skew.monotonic_lead_at(wall_now), base + (now - since) * rate // ONE)
            new_rate = skew.monotonic_rate
        rows.append(ROW.pack(now, reading, round(new_rate * ONE)))
    return b"".join(rows)


def _busy_threads(pid: int) -> dict[int, int]:
    """Returns the CPU time in clock ticks, by thread id, of each thread that is not blocked in a system call."""
    return {thread: linux.cpu_ticks(pid, thread) for thread, call in timed_waits.system_calls(pid).items() if not call}


def _addresses(memory: Memory) -> range:
    """Returns the address range of the process's vDSO. Raises ProcessLookupError if it has none."""
    with open("/proc/%d/maps" % memory.pid, "rb") as maps:
        for line in maps:
            if line.endswith(b" [vdso]\n"):
                return range(*(int(address, 16) for address in line.split()[0].split(b"-")))
    raise ProcessLookupError(memory.pid)


@functools.lru_cache(maxsize=None)
def _layout() -> Layout:
    """Works out from our own vDSO where our data and code fit. Raises Unsupported if they do not.

    They go after the first segment, which is safe because only debuggers read that part.
    """
    if os.uname().machine != "x86_64":
        raise Unsupported("clocks can be skewed only on x86-64")
    with open("/proc/self/mem", "rb", buffering=0) as file:
        memory = Memory(os.getpid(), file.fileno())
        start, size = _addresses(memory).start, len(_addresses(memory))
        data = (size - CODE_AT - len(CODE)) & ~7
        offsets = {function.name: function.address - start for function in memory.functions(start)}
        if data < len(memory.segments(start)[0].addresses) or not offsets.keys() >= ENTRIES.keys():
            raise Unsupported(
                "the vDSO of this kernel has no room for a skewed clock, or is missing a required function"
            )
        targets = {offsets[name]: data + CODE_AT + entry for name, entry in ENTRIES.items()}
        return Layout(memory.read(start, 64), data, targets)
