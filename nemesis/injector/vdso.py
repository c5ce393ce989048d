"""A process's clocks, skewed in its vDSO.  That reaches Go programs and static builds, which libfaketime cannot.

The model.  The kernel maps a small library, the vDSO, into each process, and programs ask it for the time.  Through
/proc/PID/mem we change one process's copy.  Its `clock_gettime`, `gettimeofday` and `time` then jump to CODE, in unused
bytes at its end.  CODE asks the kernel for the true time, and converts it with one row of a table:

    version | since, base, rate (for each of the clocks 0 to 7) | CODE          time = base + (true - since) * rate

The rules:

1.  The table changes under a sequence lock, as the kernel's own does: CODE tries again while the version is odd, or
    has changed.  The version also tells which skew the table holds.
2.  No clock runs backwards: a row begins at no less than what the process reads at that instant.  So a process that
    starts under a frozen clock stands still at its own time.  Only a wall clock that is skewed alone may go back.
3.  The jumps are written while the process is stopped, and none of its threads is inside the vDSO.
4.  A fork inherits all this, and an `exec` loses it.  Otherwise it stays for the life of the process.

Limits.  The machine code is for x86-64.  The kernel's timers stay true.  A wait for a length of time, which is all that
Go and event loops use, takes true time.  A wait *until* a time of a clock that is 60 s ahead takes 60 s too long, and
the JVM, Python, Rust and C++ wait like that.  So a system has to choose this back end (`Command.clock_backend`).
"""

from __future__ import annotations

import contextlib
import functools
import mmap
import os
import signal
import struct
import time
from collections.abc import Iterable, Iterator
from typing import NamedTuple, Protocol

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.errors import Refused

CODE = bytes.fromhex(
    # clock_gettime(edi = clock, rsi = timespec), at 0
    "83ff08 7208"  # cmp edi, 8; jb 1f
    "b8e4000000 0f05 c3"  # mov eax, SYS_clock_gettime; syscall; ret
    "56 e847000000 5e"  # 1: push rsi; call read; pop rsi
    "488906 48895608 31c0 c3"  # mov [rsi], rax; mov [rsi+8], rdx; xor eax, eax; ret
    # gettimeofday(rdi = timeval, rsi = zone), at 30
    "b860000000 0f05"  # mov eax, SYS_gettimeofday; syscall
    "4885ff 741d"  # test rdi, rdi; jz 1f
    "57 31ff e828000000 5f"  # push rdi; xor edi, edi; call read; pop rdi
    "488907 4869d2d34d6210 48c1ea26"  # mov [rdi], rax; imul rdx, rdx, 2**38 / 1000; shr rdx, 38
    "48895708 31c0 c3"  # mov [rdi+8], rdx; xor eax, eax; 1: ret
    # time(rdi = seconds), at 72
    "57 31ff e80a000000 5f"  # push rdi; xor edi, edi; call read; pop rdi
    "4885ff 7403 488907 c3"  # test rdi, rdi; jz 1f; mov [rdi], rax; 1: ret
    # read(edi = clock): seconds in rax, nanoseconds in rdx
    "4c8b05d7feffff"  # mov r8, [version]
    "488d7424f0 b8e4000000 0f05"  # lea rsi, [rsp-16]; mov eax, SYS_clock_gettime; syscall
    "48690600ca9a3b 48034608"  # imul rax, [rsi], 10**9; add rax, [rsi+8]
    "6bcf18 488d35befeffff"  # imul ecx, edi, 24; lea rsi, [table]
    "482b040e 48f76c0e10"  # sub rax, [rsi+rcx] (since); imul qword [rsi+rcx+16] (rate)
    "480facd020 4803440e08"  # shrd rax, rdx, 32; add rax, [rsi+rcx+8] (base)
    "41f6c001 75bf"  # test r8b, 1; jnz read
    "4c3b0596feffff 75b6"  # cmp r8, [version]; jne read
    "31d2 b900ca9a3b 48f7f1 c3"  # xor edx, edx; mov ecx, 10**9; div rcx; ret
)
ENTRIES = {b"__vdso_clock_gettime": 0, b"__vdso_gettimeofday": 30, b"__vdso_time": 72}
"""Where each function begins in CODE."""

CLOCKS, WALL_CLOCKS, CPU_CLOCKS = range(8), (0, 5), (2, 3)
ROW, ONE = struct.Struct("<qqq"), 1 << 32
"""A row of the table, and the rate of a true clock in it."""
TRUE_ROW = ROW.pack(0, 0, ONE)
VERSION_BYTES = 8
DATA_BYTES = VERSION_BYTES + len(CLOCKS) * ROW.size
STOP_S = 1.0
"""Maximum seconds to wait for a process to stop, while the injector answers nobody.  It usually takes 1 ms."""
GO_MAGIC = b"\xff Go buildinf:"


class Skew(Protocol):
    """See `nemesis.injector.faketime.Skew`."""

    @property
    def rate(self) -> float: ...

    def lead_at(self, now: int) -> int: ...


class Layout(NamedTuple):
    """The vDSO of this kernel: its ELF header, its size, the offset of our data, and the jumps to CODE by offset."""

    header: bytes
    size: int
    data: int
    jumps: dict[int, bytes]


class Vdso:
    """The vDSO of one process, through its open memory.  Every method raises OSError once the process is gone."""

    def __init__(self, process: linux.Identity, memory: int) -> None:
        self._process, self._memory, self._layout = process, memory, _layout()
        self._address = _mapping(process.pid).start
        if self._read(0, len(self._layout.header)) != self._layout.header:
            raise Refused("process %d is no 64-bit program, so its clock cannot be skewed" % process.pid)

    @property
    def is_patched(self) -> bool:
        offset, jump = next(iter(self._layout.jumps.items()))
        return self._read(offset, len(jump)) == jump

    @property
    def data(self) -> bytes:
        """The version and the table."""
        return self._read(self._layout.data, DATA_BYTES)

    def patch(self, data: bytes) -> None:
        """Write the data, the code and the jumps.  No thread may be inside the vDSO."""
        self._write(self._layout.data, data + CODE)
        for offset, jump in self._layout.jumps.items():
            self._write(offset, jump)

    def install(self, skew: Skew, wall_only: bool, resume: bool) -> bool:
        """Rule 3.  False if a thread was in the way."""
        linux.send(self._process, signal.SIGSTOP)
        try:
            until = time.monotonic() + STOP_S
            while (counters := _program_counters(self._process.pid)) is None and time.monotonic() < until:
                time.sleep(0.0005)
            if counters is None or any(0 <= counter - self._address < self._layout.size for counter in counters):
                return False
            self.patch(_version(skew) + _table(skew, wall_only, TRUE_ROW * len(CLOCKS)))
            return True
        finally:
            if resume:
                linux.send(self._process, signal.SIGCONT)

    def update(self, skew: Skew, wall_only: bool) -> None:
        """Rule 1.  The lock is the lowest byte of the version, because only a write of one byte is surely atomic."""
        old, version, offset = self.data, _version(skew), self._layout.data
        if not old.startswith(version):
            self._write(offset, b"\1")
            self._write(offset + 1, version[1:] + _table(skew, wall_only, old[VERSION_BYTES:]))
            self._write(offset, version[:1])

    def _read(self, offset: int, size: int) -> bytes:
        data = os.pread(self._memory, size, self._address + offset)
        if len(data) < size:
            raise ProcessLookupError(self._process.pid)
        return data

    def _write(self, offset: int, data: bytes) -> None:
        if os.pwrite(self._memory, data, self._address + offset) < len(data):
            raise ProcessLookupError(self._process.pid)


@contextlib.contextmanager
def opened(process: linux.Identity) -> Iterator[Vdso]:
    """Raises Refused if its vDSO cannot be changed, and ProcessLookupError if it has exited or is in an `exec`."""
    try:
        with open("/proc/%d/mem" % process.pid, "r+b", buffering=0) as memory:
            if not linux.alive(process):
                raise ProcessLookupError(process.pid)
            yield Vdso(process, memory.fileno())
    except OSError as error:
        if isinstance(error, (ProcessLookupError, FileNotFoundError)) or not linux.alive(process):
            raise ProcessLookupError(process.pid) from None
        raise Refused("the vDSO of process %d cannot be changed: %s" % (process.pid, error.strerror)) from None


def apply(processes: Iterable[linux.Identity], skew: Skew, wall_only: bool, resume: bool) -> list[int]:
    """Give the processes this skew, and return those to try again.  `resume`: no fault has stopped them.

    Raises Refused.
    """
    missed = []
    for process in processes:
        try:
            with opened(process) as vdso:
                if vdso.is_patched:
                    vdso.update(skew, wall_only)
                elif not vdso.install(skew, wall_only, resume):
                    missed.append(process.pid)
        except ProcessLookupError:
            missed += [process.pid] if linux.alive(process) else []
    return missed


def heal(processes: Iterable[linux.Identity], skew: Skew, wall_only: bool) -> None:
    """For the watchdog: give this skew to the processes that have one."""
    for process in processes:
        with contextlib.suppress(Refused, ProcessLookupError), opened(process) as vdso:
            if vdso.is_patched:
                vdso.update(skew, wall_only)


def copy(source: linux.Identity, probe: linux.Identity) -> None:
    """Give a probe that waits for its input the clocks of another process.  Raises like `opened`."""
    with opened(source) as original, opened(probe) as vdso:
        if not original.is_patched:
            raise ProcessLookupError(source.pid)  # it runs another program by now
        vdso.patch(original.data)


def is_go(pid: int) -> bool:
    """Whether the process runs a Go program."""
    path = "/proc/%d/exe" % pid
    try:
        file = os.stat(path)
        key = (file.st_dev, file.st_ino, file.st_mtime_ns)
        if key not in _GO_PROGRAMS:
            with open(path, "rb") as stream, mmap.mmap(stream.fileno(), 0, access=mmap.ACCESS_READ) as program:
                _GO_PROGRAMS[key] = program.find(GO_MAGIC) >= 0
    except (OSError, ValueError):
        return False
    return _GO_PROGRAMS[key]


_GO_PROGRAMS: dict[tuple[int, int, int], bool] = {}


def _version(skew: Skew) -> bytes:
    return struct.pack("<q", hash(skew) & ~1)


def _table(skew: Skew, wall_only: bool, old_table: bytes) -> bytes:
    """The rows for a skew from now on (rule 2)."""
    rows = []
    for clock, (since, base, rate) in zip(CLOCKS, ROW.iter_unpack(old_table)):
        if clock in CPU_CLOCKS or (wall_only and clock not in WALL_CLOCKS):
            rows.append(TRUE_ROW)
            continue
        now = time.clock_gettime_ns(clock)
        least = 0 if wall_only else base + (now - since) * rate // ONE
        rows.append(ROW.pack(now, max(least, now + skew.lead_at(time.time_ns())), round(skew.rate * ONE)))
    return b"".join(rows)


def _program_counters(pid: int) -> list[int] | None:
    """Where each thread of the process stands; None while one is running."""
    counters = []
    for thread in os.listdir("/proc/%d/task" % pid):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            with open("/proc/%d/task/%s/syscall" % (pid, thread), encoding="ascii") as file:
                last_word = file.read().split()[-1]
            if last_word == "running":
                return None
            counters.append(int(last_word, 16))
    return counters


def _mapping(pid: int) -> range:
    with open("/proc/%d/maps" % pid, "rb") as maps:
        for line in maps:
            if line.endswith(b" [vdso]\n"):
                return range(*(int(address, 16) for address in line.split()[0].split(b"-")))
    raise ProcessLookupError(pid)


@functools.lru_cache(maxsize=None)
def _layout() -> Layout:
    """From our own vDSO, which is an ELF file (elf(5)).  Only debuggers read what follows its first segment."""
    if os.uname().machine != "x86_64":
        raise Refused("clocks are skewed through the vDSO only on x86-64")
    addresses = _mapping(os.getpid())
    with open("/proc/self/mem", "rb", buffering=0) as memory:
        image = os.pread(memory.fileno(), len(addresses), addresses.start)
    segments_at, sections_at = struct.unpack_from("<QQ", image, 32)
    load_address, _, load_bytes = struct.unpack_from("<QQQ", image, segments_at + 16)
    data = (len(image) - DATA_BYTES - len(CODE)) & ~7
    symbols = _symbols(image, sections_at)
    if data < load_bytes or not all(name in symbols for name in ENTRIES):
        raise Refused("the vDSO of this kernel has no room for a skewed clock, or lacks a function")
    targets = {symbols[name] - load_address: data + DATA_BYTES + entry for name, entry in ENTRIES.items()}
    jumps = {offset: struct.pack("<Bi", 0xE9, target - offset - 5) for offset, target in targets.items()}
    return Layout(image[:64], len(image), data, jumps)


def _symbols(image: bytes, sections_at: int) -> dict[bytes, int]:
    """The address of each dynamic symbol."""
    count, dynamic_symbols = struct.unpack_from("<H", image, 60)[0], 11
    sections = list(struct.iter_unpack("<4xI16xQQI20x", image[sections_at : sections_at + 64 * count]))
    _, offset, size, link = next(section for section in sections if section[0] == dynamic_symbols)
    names = image[sections[link][1] :]
    symbols = struct.iter_unpack("<I4xQ8x", image[offset : offset + size])
    return {names[name:].partition(b"\0")[0]: address for name, address in symbols}
