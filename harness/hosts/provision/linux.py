"""Wraps the Linux calls that create lab hosts: namespaces, mounts and network interfaces. Standard library only.

System calls go through ctypes, never through `os`. The Pythons of conda-forge and uv are built against old kernel
headers, and lack newer calls such as `os.pidfd_open` on any kernel.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import signal
import socket
import struct
import subprocess
from collections.abc import Sequence

CLONE_NEWNS = 0x00020000
CLONE_NEWUTS = 0x04000000
CLONE_NEWIPC = 0x08000000
CLONE_NEWPID = 0x20000000
CLONE_NEWNET = 0x40000000

MS_RDONLY, MS_NOSUID, MS_NODEV, MS_NOEXEC = 1, 2, 4, 8
MS_BIND, MS_REC, MS_PRIVATE = 4096, 16384, 1 << 18
MNT_DETACH = 2
PR_SET_PDEATHSIG = 1

# mount_setattr(2), Linux 5.12; the C library of Debian 12 has no wrapper for it. The number is the same everywhere.
_SYS_MOUNT_SETATTR = 442
_AT_FDCWD, _AT_RECURSIVE, _MOUNT_ATTR_RDONLY = -100, 0x8000, 1

_SYS_PIDFD_OPEN = 434  # Linux 5.3; this number, too, is the same everywhere
IP_DEADLINE_S = 30.0
SHARED_PROGRAMS = "/run/onethrone-cache"
"""Where a host may show the controller's cache of programs, read-only. What a host has there is not uploaded."""

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""Where programs that need root are looked for, whatever the caller's own PATH is."""

_LIBC = ctypes.CDLL(None, use_errno=True)


def _check(result: int, description: str) -> None:
    """Raises an OSError with the current errno if the result of a C call is negative."""
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{description}: {os.strerror(number)}")


def unshare(flags: int, description: str) -> None:
    """Moves this process into new namespaces (`CLONE_*` flags). `description` names them in an OSError.

    A new PID namespace applies only to children that are forked afterward.
    """
    _check(_LIBC.unshare(flags), f"cannot create a {description} namespace")


def setns(descriptor: int) -> None:
    """Moves this thread into the namespace that `descriptor` refers to. Raises OSError."""
    _check(_LIBC.setns(descriptor, 0), "setns")


def pidfd_open(pid: int) -> int:
    """Returns a file descriptor that becomes readable when the process exits. Raises OSError."""
    descriptor: int = _LIBC.syscall(_SYS_PIDFD_OPEN, pid, 0)
    _check(descriptor, f"pidfd_open {pid}")
    return descriptor


def die_with_parent() -> None:
    """Makes the kernel send SIGKILL to this process when its parent exits."""
    _check(_LIBC.prctl(PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL)), "prctl")


def mount(source: str, target: str, kind: str | None, flags: int = 0, data: str | None = None) -> None:
    """Calls mount(2). `kind` is the file system type, or None for a bind mount, and `data` has the mount options."""
    encoded = [None if text is None else os.fsencode(text) for text in (source, target, kind, data)]
    _check(
        _LIBC.mount(encoded[0], encoded[1], encoded[2], ctypes.c_ulong(flags), encoded[3]),
        f"mount {kind or 'bind'} {target}",
    )


def set_read_only(path: str, read_only: bool, recursive: bool) -> None:
    """Makes the mount at `path` read-only or writable, with `recursive` also the mounts below it. Raises OSError."""
    # struct mount_attr: the flags to set, the flags to clear, the propagation type, and a user namespace.
    attributes = struct.pack(
        "QQQQ", _MOUNT_ATTR_RDONLY if read_only else 0, 0 if read_only else _MOUNT_ATTR_RDONLY, 0, 0
    )
    flags = _AT_RECURSIVE if recursive else 0
    result = _LIBC.syscall(_SYS_MOUNT_SETATTR, _AT_FDCWD, os.fsencode(path), flags, attributes, len(attributes))
    _check(result, f"mount_setattr {path} (requires Linux 5.12 or later)")


def ip(lines: Sequence[str], inside: int = 0) -> None:
    """Runs `ip` commands in our network namespace, or in that of the process with the PID `inside`. Raises OSError."""
    prefix = ["nsenter", f"--net=/proc/{inside}/ns/net"] if inside else []
    result = subprocess.run(
        [*prefix, "ip", "-batch", "-"],
        input="\n".join(lines) + "\n",
        capture_output=True,
        text=True,
        timeout=IP_DEADLINE_S,
        check=False,
    )
    if result.returncode != 0:
        raise OSError(f"ip: {result.stderr.strip()}")


def detach(target: str) -> None:
    """Lazily unmounts `target` and the mounts below it, ignoring errors. Open files there stay usable."""
    _LIBC.umount2(os.fsencode(target), MNT_DETACH)


def report_ready(report: socket.socket, name: str, pid: int) -> None:
    """Tells the supervisor that host `name` is ready, and that its first process is `pid`.

    The PID is sent as socket credentials, so the kernel translates it into the supervisor's PID namespace.
    """
    credentials = struct.pack("iii", pid, os.getuid(), os.getgid())
    report.sendmsg([f"ready {name}".encode()], [(socket.SOL_SOCKET, socket.SCM_CREDENTIALS, credentials)])


def lock_image(image: str) -> None:
    """Takes a shared lock on an image until this process exits, so that `images.HostImage.remove` cannot delete it."""
    fcntl.flock(os.open(image, os.O_RDONLY), fcntl.LOCK_SH | fcntl.LOCK_NB)
