"""Traps system calls with seccomp's user notification (seccomp_unotify(2), Linux 5.8 or later).

A process installs a *filter* that names some system calls, and gets a *listener* for it. From then on,
each such call of the process and of all its descendants waits until the listener's owner answers it. This works on any
program, since the kernel does it. The rules are the kernel's:

1.  A filter cannot be removed. Once no process has its listener open, the trapped calls fail with ENOSYS.
2.  Only one filter of a process can have a listener. A second one is refused with EBUSY.
3.  Without CAP_SYS_ADMIN, a process must set no_new_privs first. It can still drop privileges, but setuid programs
    such as `sudo` gain none. So `wrapper` sets it only where the kernel insists.
4.  A signal interrupts a call that we have not received yet. Before Linux 5.19, it also interrupts one that we hold.
    `nemesis.injector.disk.restarts` makes the same thread send the call again.

Example: `wrapper("door", {"fsync": None}) + ["etcd"]` runs etcd, after it has sent the listener to the socket "door".
"""

from __future__ import annotations

import contextlib
import fcntl
import functools
import os
import struct
import sys
from collections.abc import Mapping
from typing import NamedTuple, Optional

MACHINES = ("x86_64", "aarch64")
_AUDIT_ARCHES = (0xC000003E, 0xC00000B7)
_NUMBERS = {
    "fsync": (74, 82),
    "fdatasync": (75, 83),
    "msync": (26, 227),
    "sync": (162, 81),
    "syncfs": (306, 267),
    "sync_file_range": (277, 84),
    "open": (2, -1),
    "openat": (257, 56),
    "openat2": (437, 437),
    "open_by_handle_at": (304, 265),
    "pwritev2": (328, 287),
    "rename": (82, -1),
    "renameat": (264, 38),
    "renameat2": (316, 276),
    "link": (86, -1),
    "linkat": (265, 37),
    "creat": (85, -1),
    "truncate": (76, 45),
    "ftruncate": (77, 46),
    "fallocate": (285, 47),
    "rt_sigaction": (13, 134),
    "io_setup": (206, 0),
    "io_uring_setup": (425, 425),
    "seccomp": (317, 277),
    "tgkill": (234, 131),
}
"""By system call, its number on each of `MACHINES`; -1 if that has no such call."""

Condition = Optional[tuple[int, int]]
"""When a call is trapped: if the argument with this index has one of these bits. None is always."""

# linux/seccomp.h and linux/filter.h
_RECEIVE, _SEND, _ID_VALID, _SET_FLAGS = 0xC0502100, 0xC0182101, 0x40082102, 0x40082104
_NOTIFICATION, _RESPONSE = struct.Struct("=QIIiIQ6Q"), struct.Struct("=QqiI")
_CONTINUE = _SAME_CPU = 1
_LOAD, _JUMP_IF_EQUAL, _JUMP_IF_ANY, _RETURN = 0x20, 0x15, 0x45, 0x06
_ALLOW, _NOTIFY = 0x7FFF0000, 0x7FC00000

_WRAPPER = """# onethrone: traps the server's syncs
import _signal as signal, _socket as socket, ctypes, errno, os, struct, sys
door, number, code, *argv = sys.argv[1:]
libc, code = ctypes.CDLL(None, use_errno=True), ctypes.create_string_buffer(bytes.fromhex(code))
program = struct.pack("HP", len(code) // 8, ctypes.addressof(code))
NEW_LISTENER, SPEC_ALLOW, WAIT_KILLABLE, NO_NEW_PRIVS = 8, 4, 32, 38
def install():
    for flags in (WAIT_KILLABLE, 0):
        listener = libc.syscall(*map(ctypes.c_long, (int(number), 1, NEW_LISTENER | SPEC_ALLOW | flags)), program)
        if listener >= 0 or ctypes.get_errno() != errno.EINVAL:
            break
    return listener
listener = install()
if listener < 0 and ctypes.get_errno() == errno.EACCES:
    libc.prctl(NO_NEW_PRIVS, *map(ctypes.c_long, (1, 0, 0, 0)))
    listener = install()
error = os.strerror(ctypes.get_errno()).encode()
sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
sock.bind("")
sock.connect("\\0" + door)
if listener >= 0:
    sock.sendmsg([b"."], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, struct.pack("i", listener))])
else:
    sock.send(error)
sock.recv(1)
sock.close()
# Undo what Python did at its start.
with open("/proc/self/environ", "rb") as file:
    locale = [entry[9:] for entry in file.read().split(b"\\0") if entry.startswith(b"LC_CTYPE=")]
os.putenv(b"LC_CTYPE", locale[0]) if locale else os.unsetenv("LC_CTYPE")
for ignored in (signal.SIGPIPE, signal.SIGXFSZ):
    signal.signal(ignored, signal.SIG_DFL)
try:
    os.execvp(argv[0], argv)
except OSError as failure:
    print("%s: %s" % (argv[0], failure.strerror), file=sys.stderr)
    sys.exit(127)
"""
"""The wrapper's code. It is a separate program, because the server's user may be unable to read our files.

It runs at each start of a server, and the C modules behind `signal` and `socket` halve the CPU time that this takes.
"""


class TrappedCall(NamedTuple):
    """A trapped system call that is blocked until we answer it."""

    listener: int
    id: int
    pid: int
    """The id of the calling thread. /proc/PID has its memory and its files."""
    name: str
    args: tuple[int, ...]


def _number(name: str) -> int:
    """Returns the number of a system call on this CPU architecture, or -1 if it does not exist there."""
    return _NUMBERS[name][MACHINES.index(os.uname().machine)]


@functools.lru_cache(maxsize=512)
def name_of(number: int) -> str:
    """Returns the name of the system call with this number, or "" for a call that we never trap."""
    return next((name for name in _NUMBERS if _number(name) == number), "")


def is_trapped(call: TrappedCall, calls: Mapping[str, Condition]) -> bool:
    """Returns True if a filter for `calls` traps this call, given its name and arguments."""
    when = calls.get(call.name)
    return bool(call.args[when[0]] & when[1]) if when else call.name in calls


def wrapper(door: str, calls: Mapping[str, Condition]) -> list[str]:
    """Returns a command prefix that traps these system calls, and then executes its remaining arguments.

    The command sends the filter's listener, or an error, to the abstract datagram socket `door`, and waits for a reply.
    """
    arch = _AUDIT_ARCHES[MACHINES.index(os.uname().machine)]
    allow, notify = (_RETURN, 0, 0, _ALLOW), (_RETURN, 0, 0, _NOTIFY)
    # Classic BPF over struct seccomp_data: the call's number is at offset 0, the architecture at 4, arguments from 16.
    program = [(_LOAD, 0, 0, 4), (_JUMP_IF_EQUAL, 1, 0, arch), allow, (_LOAD, 0, 0, 0)]
    for name, when in calls.items():
        body = [(_LOAD, 0, 0, 16 + 8 * when[0]), (_JUMP_IF_ANY, 0, 1, when[1]), notify, allow] if when else [notify]
        if _number(name) >= 0:
            program += [(_JUMP_IF_EQUAL, 0, len(body), _number(name)), *body]
    code = b"".join(struct.pack("=HBBI", *instruction) for instruction in [*program, allow])
    return [os.path.realpath(sys.executable), "-I", "-S", "-c", _WRAPPER, door, str(_number("seccomp")), code.hex()]


class Listener:
    """Receives the calls of one filter. It is readable when one waits, and hangs up when no process is left."""

    def __init__(self, descriptor: int) -> None:
        self.descriptor = descriptor
        with contextlib.suppress(OSError):  # since Linux 6.6; it saves waking another CPU twice for each call
            fcntl.ioctl(descriptor, _SET_FLAGS, _SAME_CPU)

    def receive(self) -> TrappedCall | None:
        """Returns the next trapped call, or None if a signal has interrupted it meanwhile."""
        try:
            notification = fcntl.ioctl(self.descriptor, _RECEIVE, bytes(_NOTIFICATION.size))
        except FileNotFoundError:
            return None
        call_id, pid, _, number, _, _, *args = _NOTIFICATION.unpack(notification)
        return TrappedCall(self.descriptor, call_id, pid, name_of(number), tuple(args))


def answer(call: TrappedCall, error: int = 0) -> None:
    """Lets the kernel execute a trapped call, or fails it with the errno `error` if that is not 0."""
    with contextlib.suppress(FileNotFoundError):  # its thread was killed
        fcntl.ioctl(call.listener, _SEND, _RESPONSE.pack(call.id, 0, -error, 0 if error else _CONTINUE))


def still_waits(call: TrappedCall) -> bool:
    """Returns True if the call's thread is alive and still waits for our answer."""
    try:
        fcntl.ioctl(call.listener, _ID_VALID, struct.pack("=Q", call.id))
    except FileNotFoundError:
        return False
    return True


def read(call: TrappedCall, address: int, length: int) -> bytes:
    """Returns up to `length` bytes at this address in the caller's memory. Raises OSError."""
    descriptor = os.open("/proc/%d/mem" % call.pid, os.O_RDONLY)
    try:
        return os.pread(descriptor, length, address & (1 << 56) - 1)  # arm64 allows a tag in the top byte
    finally:
        os.close(descriptor)


def signal_thread(pid: int, thread: int, number: int) -> None:
    """Sends signal `number` to one thread of a process, unless the thread is gone."""
    import ctypes  # a host that traps no calls may lack it

    ctypes.CDLL(None).syscall(*map(ctypes.c_long, (_number("tgkill"), pid, thread, number)))
