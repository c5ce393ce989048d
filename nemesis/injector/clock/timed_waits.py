"""Knows which C library functions wait until an absolute deadline, and which programs bypass those functions.

A program computes a deadline from its skewed clock, but the kernel compares it with the true clock. With a clock that
is 20 s ahead, Python's `time.sleep(0.001)` would take 20 s. So `nemesis.injector.clock.vdso` converts the deadline in
each C library function that takes one.

The rules:

1.  A program can be skewed if it loads musl or glibc 2.27 or later, or is written in Go, which uses relative timeouts.
2.  It cannot be skewed if we see it pass a deadline to the kernel with its own system call.
3.  A converted deadline is followed by MARK in memory. So /proc reveals any later wait that escaped the conversion.
"""

from __future__ import annotations

import contextlib
import glob
import os
import re
import struct
from collections.abc import Iterator
from typing import NamedTuple

from onethrone.nemesis.injector.clock.process_memory import AT_BASE, AT_PHDR, Memory

SPURIOUS, IF_ABSTIME, TIMER, SYSCALL, IF_WALL = 0x08, 0x10, 0x20, 0x40, 0x80
"""Flags of a function: it may wake up for no reason; it has a deadline only if the argument before says TIMER_ABSTIME;
it sets a timer; it is syscall(2); it turns a monotonic deadline into a length of time by itself."""
MARK = 0x656E6F31
ETIMEDOUT, THRD_TIMEDOUT, NEVER = 110, 4, 1

MUSL_WAITS = {
    "clock_nanosleep": (2 | IF_ABSTIME, 0),
    "syscall": (SYSCALL, 0),
    **dict.fromkeys(("timerfd_settime", "timer_settime"), (2 | IF_ABSTIME | TIMER, NEVER)),
    **dict.fromkeys(("mq_timedsend", "mq_timedreceive"), (4, -1)),
}
"""By function: the index of its deadline with its flags, and its result on a timeout. musl's locks need no entry,
because it turns their deadlines into lengths of time."""
GLIBC_WAITS = {
    **MUSL_WAITS,
    "pthread_cond_timedwait": (2 | SPURIOUS, ETIMEDOUT),
    "pthread_cond_clockwait": (3 | SPURIOUS, ETIMEDOUT),
    "pthread_mutex_timedlock": (1, ETIMEDOUT),
    "pthread_mutex_clocklock": (2, ETIMEDOUT),
    **dict.fromkeys(("pthread_rwlock_timedrdlock", "pthread_rwlock_timedwrlock"), (1, ETIMEDOUT)),
    **dict.fromkeys(("pthread_rwlock_clockrdlock", "pthread_rwlock_clockwrlock"), (2, ETIMEDOUT)),
    "pthread_timedjoin_np": (2, ETIMEDOUT),
    "pthread_clockjoin_np": (3, ETIMEDOUT),
    "sem_timedwait": (1, -1),
    "sem_clockwait": (2, -1),
    "cnd_timedwait": (2 | SPURIOUS, THRD_TIMEDOUT),
    "mtx_timedlock": (1, THRD_TIMEDOUT),
}
GLIBC_WAITS_BEFORE_2_30 = {**GLIBC_WAITS, "pthread_cond_timedwait": (2 | SPURIOUS | IF_WALL, ETIMEDOUT)}

GO_MAGIC = b"\xff Go buildinf:"
_C_LIBRARY = re.compile(r"/(libc|libpthread|librt|(ld-|libc\.)musl-x86_64)(-[\d.]+)?\.so[^/]*$")
_FUTEX, _RESTART, _CLOCK_NANOSLEEP, _FUTEX_OPS_UNTIL = 202, 219, 230, (6, 9, 11, 13)
_WAITS_FOR_CHILDREN = (61, 128, 130, 247)
"""wait4, rt_sigtimedwait, rt_sigsuspend and waitid."""


class UnconvertedWait(NamedTuple):
    """A thread that waits in the kernel for a deadline that was not converted. `caller` is its program counter."""

    thread: int
    deadline_ns: int
    caller: int

    @property
    def is_on_wall_clock(self) -> bool:
        """Whether the deadline is a wall clock time. No monotonic clock reaches 10**18 ns (31 years)."""
        return self.deadline_ns >= 10**18


def c_libraries(memory: Memory) -> dict[str, int]:
    """Returns the start address of each loaded part of the C library, such as libc and libpthread, by path."""
    return {path: start for path, start in memory.objects.items() if _C_LIBRARY.search(path)}


def functions(memory: Memory) -> dict[int, tuple[int, int]]:
    """Returns the process's C library functions that take a deadline, by address.

    Each value is the index of the deadline argument combined with flags, and the function's result on a timeout. Raises
    ProcessLookupError while the libraries are still loading.
    """
    entries = {}
    for path, start in c_libraries(memory).items():
        if re.search(r"musl[^/]*$|/libc\.so$", path):
            table = MUSL_WAITS
        elif _is_glibc_before(30, path):
            table = GLIBC_WAITS_BEFORE_2_30
        else:
            table = GLIBC_WAITS
        for function in memory.functions(start):
            if function.name in table:
                entries[function.address] = table[function.name]
    if not entries and not _is_go(memory):
        raise ProcessLookupError(memory.pid)
    return entries


def why_unsupported(memory: Memory, wall_only: bool) -> str | None:
    """Returns why a skewed clock would break this program's timeouts, or None if it can be skewed.

    The reason is the rest of a sentence that starts with the program's name, such as "is statically linked, so ...".
    """
    is_go = _is_go(memory)
    if not is_go and not memory.auxiliary(AT_BASE):
        return "is statically linked, so its timeouts would not follow a skewed clock"
    if any(_is_glibc_before(27, path) for path in c_libraries(memory)):
        return "uses a glibc older than 2.27, so its timeouts may not follow a skewed clock"
    waits = [wait for wait in unconverted_waits(memory) if wait.is_on_wall_clock or not wall_only]
    is_direct = any(not _C_LIBRARY.search(memory.path_at(wait.caller)) for wait in waits)
    if is_direct or (is_go and _has_absolute_timer(memory.pid)):
        return "passes absolute timeouts directly to the kernel, so they would not follow a skewed clock"
    return None


def only_supervises(pid: int) -> bool:
    """Returns True if all threads of the process are waiting for signals or children, as `tini` does."""
    return all(call and call[0] in _WAITS_FOR_CHILDREN for call in system_calls(pid).values())


def system_calls(pid: int) -> dict[int, list[int]]:
    """Returns, by thread id, the system call in which each thread is blocked, or [] if it is in none.

    A call is its number, its six arguments, the stack pointer and the program counter.
    """
    calls = {}
    for thread in os.listdir("/proc/%d/task" % pid):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            with open("/proc/%d/task/%s/syscall" % (pid, thread), encoding="ascii") as file:
                words = file.read().split()
            calls[int(thread)] = [int(word, 0) for word in words] if len(words) == 9 else []
    return calls


def unconverted_waits(memory: Memory) -> Iterator[UnconvertedWait]:
    """Yields the threads that wait in the kernel for an absolute deadline that our code did not convert.

    After a pause, a wait continues as restart_syscall with its old arguments, so that call is inspected too.
    """
    for thread, call in system_calls(memory.pid).items():
        if call and call[0] in (_FUTEX, _RESTART) and call[2] & 0x7F in _FUTEX_OPS_UNTIL:
            address = call[4]
        elif call and call[0] == _CLOCK_NANOSLEEP and call[1] < 8 and call[2] & 1:
            address = call[3]
        else:
            continue
        with contextlib.suppress(ProcessLookupError):  # it has no deadline
            seconds, nanoseconds, mark = struct.unpack("<3Q", memory.read(address, 24))
            if mark != MARK and 0 < seconds <= 1 << 32 and nanoseconds < 10**9:
                yield UnconvertedWait(thread, seconds * 10**9 + nanoseconds, call[-1])


def _is_glibc_before(minor: int, path: str) -> bool:
    """Returns True if the file name shows a glibc older than 2.`minor`. Names have versions up to 2.33."""
    version = re.search(r"-2\.(\d+)\.so", path)
    return version is not None and int(version[1]) < minor


def _has_absolute_timer(pid: int) -> bool:
    """Returns True if the process has a timerfd that was set to an absolute time."""
    for path in glob.glob("/proc/%d/fdinfo/*" % pid):
        with contextlib.suppress(OSError), open(path, "rb") as file:
            if re.search(rb"settime flags: 0[13]", file.read()):
                return True
    return False


def _is_go(memory: Memory) -> bool:
    """Returns True if the process runs a Go program, which is recognized by the build info in its data."""
    program = memory.objects.get(memory.path_at(memory.auxiliary(AT_PHDR)))
    places = memory.static_data(program) if program else ()
    return any(GO_MAGIC in memory.read(place.start, len(place)) for place in places)
