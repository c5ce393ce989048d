"""The system calls that make data durable, as news for `nemesis.injector.unsynced`.

The supervisor of syncs shows us each trapped call just before the kernel executes it.  The caller still waits, so we
can read its paths and descriptors in /proc.  A call that we cannot follow turns power cuts into plain kills: a sync
that we missed would accuse the server of losing data.
"""

from __future__ import annotations

import os

from onethrone.nemesis.injector import container, seccomp
from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.seccomp import Call
from onethrone.nemesis.injector.unsynced import UnsyncedWrites

# From Linux's headers.  O_SYNC includes the bit of O_DSYNC, and O_TMPFILE that of O_DIRECTORY.
_SYNCHRONOUS = os.O_DSYNC | os.O_DIRECT
_RWF_DSYNC_OR_SYNC, _MS_SYNC, _RANGE_WRITE, _AT_FDCWD, _PATH_MAX = 2 | 4, 4, 2, -100, 4096

UNMODELED = {"io_uring_setup": "io_uring", "io_setup": "Linux AIO", "open_by_handle_at": "file handles"}
TRAPS: dict[str, seccomp.Condition] = {
    **dict.fromkeys(("rename", "renameat", "renameat2", "link", "linkat", "openat2", "io_uring_setup", "io_setup")),
    "open": (1, _SYNCHRONOUS),
    "openat": (2, _SYNCHRONOUS),
    "open_by_handle_at": (2, _SYNCHRONOUS),
    "pwritev2": (5, _RWF_DSYNC_OR_SYNC),
}
"""What has to be trapped beside the syncs themselves."""


def observe(writes: UnsyncedWrites, call: Call) -> None:
    """Record what this call makes durable."""
    try:
        if not writes.unmodeled:
            _observe(writes, call)
    except (OSError, Refused) as error:
        if seccomp.still_waits(call):  # otherwise its thread was killed, and the call never happens
            writes.unmodeled = str(error) if isinstance(error, Refused) else "its %s: %s" % (call.name, error.strerror)


def _observe(writes: UnsyncedWrites, call: Call) -> None:
    name, args = call.name, call.args
    if name in UNMODELED:
        raise Refused("it uses %s" % UNMODELED[name])
    if name in ("fsync", "fdatasync") or (name == "sync_file_range" and args[3] & _RANGE_WRITE):
        writes.sync(_descriptor(call, args[0]))
    elif name in ("sync", "syncfs"):
        writes.sync_all()
    elif name == "msync" and args[2] & _MS_SYNC:
        _sync_mapped(writes, call, args[0], args[0] + args[1])
    elif name == "pwritev2":
        writes.write_synchronously(_descriptor(call, args[0]))
    elif name.startswith("open"):
        _open(writes, call)
    elif name.startswith("rename"):
        places = (_AT_FDCWD, args[0], _AT_FDCWD, args[1]) if name == "rename" else args
        source, target = _path(call, places[0], places[1]), _path(call, places[2], places[3])
        if not all(map(os.path.isdir, map(os.path.dirname, (source, target)))) and container.is_inside(call.pid):
            writes.sync_all()  # an absolute link leads elsewhere for us
        writes.rename(source, target)
    elif name.startswith("link"):
        writes.find_opened()


def _open(writes: UnsyncedWrites, call: Call) -> None:
    """The file may not exist before the thread is gone, so we need a path that does not lead through the thread."""
    start, address, how = (_AT_FDCWD, *call.args[:2]) if call.name == "open" else call.args[:3]
    flags = int.from_bytes(_read(call, how, 8), "little") if call.name == "openat2" else how
    if not flags & _SYNCHRONOUS:
        return
    path = _path(call, start, address)
    if flags & os.O_TMPFILE == os.O_TMPFILE or "/root/proc/" in path or "/root/dev/fd/" in path:
        raise Refused("it writes synchronously to a file without a name")
    if container.is_inside(call.pid):
        raise Refused("it writes synchronously to a file in its container")
    folder = os.path.dirname(path)
    if os.path.isdir(folder):
        ours = os.path.realpath(folder)
        if not (os.path.isdir(ours) and os.path.samefile(folder, ours)):
            raise Refused("it writes synchronously to a file in a mount namespace of its own")
        writes.open_synchronously(os.path.join(ours, os.path.basename(path)))


def _sync_mapped(writes: UnsyncedWrites, call: Call, start: int, end: int) -> None:
    with open("/proc/%d/maps" % call.pid, "rb") as maps:
        shared = [os.fsdecode(line).rstrip("\n").split(None, 5) for line in maps if line.split(None, 2)[1][3:] == b"s"]
    for addresses, _, _, _, inode, *names in shared:
        low, high = (int(address, 16) for address in addresses.split("-"))
        if low < end and start < high and not "".join(names).endswith(" (deleted)"):
            path = "/proc/%d/root%s" % (call.pid, "".join(names))
            if os.path.exists(path) and os.stat(path).st_ino == int(inode):
                writes.sync(path)
            else:
                writes.sync_all()


def _descriptor(call: Call, number: int) -> str:
    number = (number + (1 << 31)) % (1 << 32) - (1 << 31)  # an int, of which only the low 32 bits count
    return "/proc/%d/%s" % (call.pid, "cwd" if number == _AT_FDCWD else "fd/%d" % number)


def _path(call: Call, folder: int, address: int) -> str:
    """The path at this address of the caller's memory.  `folder` is the descriptor from which a relative one starts."""
    path = os.fsdecode(_read(call, address, _PATH_MAX).partition(b"\0")[0])
    return (
        "/proc/%d/root%s" % (call.pid, path) if os.path.isabs(path) else os.path.join(_descriptor(call, folder), path)
    )


def _read(call: Call, address: int, length: int) -> bytes:
    descriptor = os.open("/proc/%d/mem" % call.pid, os.O_RDONLY)
    try:
        return os.pread(descriptor, length, address & (1 << 56) - 1)  # arm64 allows a tag in the top byte
    finally:
        os.close(descriptor)
