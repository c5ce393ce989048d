"""Keeps signals from interrupting the calls that we trap.

A trapped call waits for the supervisor, and a signal ends that wait. If the signal's handler lacks
SA_RESTART, the call then fails with EINTR. On a real disk, `fsync` and `rename` never do.

So we also trap `sigaction`. Before a process gets such a handler, we attach to it with ptrace(2). The kernel
then stops a thread before it delivers a signal. If that has interrupted a trapped call, we mark the call as one that
always restarts. The handler runs, and the call begins again, as if the signal had come a moment earlier.

The rules:

1.  Handlers stay as they are, and so does the EINTR of every other call.
2.  Only a process with such a handler is traced, with its threads and forks, until an `exec` resets its handlers.
3.  A stop signal stops a traced process until SIGCONT, as it does any other.
4.  In two cases we may still cause an EINTR, and report an uncertainty
   (`nemesis.injector.disk.syncs.SyncSupervisorClient.blame`).
    The first is a process that cannot be traced. The second is an ignored signal, which still wakes a traced thread,
    so that `epoll_wait` fails. That is reported only once per thread, because a thread that survives it handles EINTR.

Example: Python's handlers all lack SA_RESTART, so it is traced from its start. Go's all have it, so etcd never is.
"""

from __future__ import annotations

import contextlib
import errno
import os
import signal
import struct
from collections.abc import Mapping
from typing import Callable

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.disk import durable_calls, seccomp
from onethrone.nemesis.injector.disk.seccomp import TrappedCall

IS_POSSIBLE = os.uname().machine == "x86_64"
"""Whether we can restart calls on this CPU. On arm64, the kernel decides about a restart before a tracer can."""
TRAPS: dict[str, seccomp.Condition] = {"rt_sigaction": (1, 0xFFFFFFFF)} if IS_POSSIBLE else {}
STOPS_MAX = 16
"""Maximum number of stops that are served in a row, so that a flood of signals holds up no sync."""

# linux/ptrace.h, linux/errno.h, and the indexes of registers in x86-64's user_regs_struct
_POKE_USER, _CONTINUE, _GET_REGISTERS, _DETACH, _SEIZE, _LISTEN = 6, 7, 12, 17, 0x4206, 0x4208
_FORKS_THREADS_AND_EXEC, _EVENT_EXEC, _EVENT_STOP, _ALL_THREADS = 2 | 4 | 8 | 16, 4, 128, 0x40000000
_ERESTARTSYS, _ERESTARTNOINTR, _SA_RESTART = 512, 513, 0x10000000
_REGISTERS, _RESULT, _NUMBER, _ARGUMENTS = 27, 10, 15, (14, 13, 12, 7, 9, 8)

_SYNCHRONOUS_SIGNALS = (signal.SIGSEGV, signal.SIGBUS, signal.SIGFPE, signal.SIGILL, signal.SIGTRAP, signal.SIGABRT)
"""A thread raises these itself, so they interrupt no call."""
_IGNORED_BY_DEFAULT = (signal.SIGCHLD, signal.SIGURG, signal.SIGWINCH)
_JVM_WAKE_UP = 62
"""The JVM's only handler without SA_RESTART. It sends the signal to a thread whose channel was closed."""


class Tracer:
    """Uses ptrace to restart the calls in `traps` when a signal interrupts them.

    `on_uncertainty` is called when we may cause an EINTR anyway, with the reason and whether the risk is permanent.
    """

    def __init__(self, traps: Mapping[str, seccomp.Condition], on_uncertainty: Callable[[str, bool], None]) -> None:
        import ctypes  # a host that traps no calls may lack it

        self._traps, self._on_uncertainty = traps, on_uncertainty
        self._libc, self._errno = ctypes.CDLL(None, use_errno=True), ctypes.get_errno
        self._libc.ptrace.argtypes = [ctypes.c_long] * 4
        self._registers = (ctypes.c_long * _REGISTERS)()
        self._registers_at = ctypes.addressof(self._registers)
        self._woken: set[int] = set()
        """The threads that have had an EINTR from an ignored signal."""
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCHLD])  # a handler could interrupt our answer to a call
        self.descriptor: int = self._libc.signalfd(-1, (1 << signal.SIGCHLD - 1).to_bytes(128, "little"), 0)
        """Readable when `serve` has work."""

    def observe(self, call: TrappedCall) -> None:
        """Starts to trace the caller of a trapped `sigaction`, if the new handler would interrupt system calls."""
        try:
            if _interrupts(call):
                seen: set[int] = set()
                while threads := linux.thread_states(call.pid).keys() - seen:
                    seen |= threads
                    traced = [thread for thread in threads if self._trace(thread)]
                    if not traced:
                        break
        except OSError as error:
            if seccomp.still_waits(call):
                self._on_uncertainty("the server cannot be traced (%s)" % error.strerror, True)

    def _trace(self, thread: int) -> bool:
        """Starts to trace a thread. Returns False if we already trace it or it is gone. Raises OSError."""
        with contextlib.suppress(ProcessLookupError, FileNotFoundError):
            try:
                self._ptrace(_SEIZE, thread, _FORKS_THREADS_AND_EXEC)
                return True
            except PermissionError:
                status = _status(thread)
                if int(status["TracerPid"]) != os.getpid() and status["State"][0] not in "ZX":
                    raise
        return False

    def serve(self) -> None:
        """Handles and resumes up to STOPS_MAX stopped threads. Call this when `descriptor` is readable."""
        os.read(self.descriptor, 4096)
        for _ in range(STOPS_MAX):
            try:
                thread, status = os.waitpid(-1, os.WNOHANG | _ALL_THREADS)
            except ChildProcessError:
                return
            if not thread:
                return
            if os.WIFSTOPPED(status):
                with contextlib.suppress(ProcessLookupError, FileNotFoundError):  # it was killed
                    self._on_stop(thread, status >> 16, os.WSTOPSIG(status))
            else:
                self._woken.discard(thread)
        signal.raise_signal(signal.SIGCHLD)  # there may be more

    def _on_stop(self, thread: int, event: int, number: int) -> None:
        """Handles one ptrace stop, and then resumes the thread, leaves it paused, or detaches from it.

        `event` is the ptrace event, or 0 if the thread is about to receive signal `number`.
        """
        if event == _EVENT_EXEC:
            self._woken.discard(thread)
            self._ptrace(_DETACH, thread)
        elif event:
            self._ptrace(_LISTEN if event == _EVENT_STOP and number != signal.SIGTRAP else _CONTINUE, thread)
        elif number in _SYNCHRONOUS_SIGNALS and not _mask_has_signal(thread, "SigCgt", number):
            self._ptrace(_DETACH, thread, number)  # while it is traced, a container's process 1 cannot die of this
        else:
            self._on_signal(thread, number)
            self._ptrace(_CONTINUE, thread, number)

    def _on_signal(self, thread: int, number: int) -> None:
        """Marks the thread's trapped call for a restart, if signal `number` has interrupted one.

        Reports an uncertainty if a signal that the thread ignores has caused an EINTR.
        """
        self._ptrace(_GET_REGISTERS, thread, self._registers_at)
        registers = self._registers
        error = -registers[_RESULT] if registers[_NUMBER] >= 0 else 0
        if error == _ERESTARTSYS:
            call = TrappedCall(
                -1, 0, thread, seccomp.name_of(registers[_NUMBER]), tuple(registers[at] for at in _ARGUMENTS)
            )
            if seccomp.is_trapped(call, self._traps) and not durable_calls.opens_pipe(call):
                self._ptrace(_POKE_USER, thread, -_ERESTARTNOINTR, address=8 * _RESULT)
        elif error == errno.EINTR and thread not in self._woken and _ignores(thread, number):
            self._woken.add(thread)
            self._on_uncertainty(
                "tracing let signal %d interrupt the server, which normally ignores that signal" % number, False
            )

    def _ptrace(self, request: int, thread: int, data: int = 0, address: int = 0) -> None:
        """Calls ptrace(2) on the thread. Raises OSError if that fails."""
        if self._libc.ptrace(request, thread, address, data) < 0:
            raise OSError(self._errno(), os.strerror(self._errno()))


def _interrupts(sigaction: TrappedCall) -> bool:
    """Returns True if this `sigaction` call installs a handler without SA_RESTART that could interrupt a sync."""
    number = sigaction.args[0] & 0xFFFFFFFF
    handler, flags = struct.unpack("QQ", seccomp.read(sigaction, sigaction.args[1], 16).ljust(16, b"\0"))
    if handler in (signal.SIG_DFL, signal.SIG_IGN) or flags & _SA_RESTART or number in _SYNCHRONOUS_SIGNALS:
        return False
    return number != _JVM_WAKE_UP or os.path.basename(linux.program(sigaction.pid) or "") != "java"


def _ignores(thread: int, number: int) -> bool:
    """Returns True if the thread ignores signal `number`, explicitly or by default."""
    if number in _IGNORED_BY_DEFAULT:
        return not _mask_has_signal(thread, "SigCgt", number)
    return _mask_has_signal(thread, "SigIgn", number)


def _mask_has_signal(thread: int, mask: str, number: int) -> bool:
    """Returns True if signal `number` is set in one of the thread's signal masks in /proc, such as "SigCgt"."""
    return bool(int(_status(thread)[mask], 16) & 1 << number - 1)


def _status(thread: int) -> dict[str, str]:
    """Returns the fields of the thread's /proc status file by name."""
    with open("/proc/%d/status" % thread, encoding="utf-8", errors="replace") as lines:
        return {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}
