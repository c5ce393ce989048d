"""The system calls that make data durable, move it or discard it, as news for `nemesis.injector.disk.unsynced`.

The supervisor of syncs shows us each trapped call just before the kernel executes it.  The caller still waits, so we
can read its paths and descriptors in /proc.  A call that we cannot follow turns power cuts into plain kills: a sync
that we missed would accuse the server of losing data.
"""

from __future__ import annotations

import contextlib
import mmap
import os
import stat

from onethrone.nemesis.injector import container
from onethrone.nemesis.injector.disk import seccomp
from onethrone.nemesis.injector.disk.seccomp import Call
from onethrone.nemesis.injector.disk.unsynced import UnsyncedWrites
from onethrone.nemesis.injector.errors import Refused

# From Linux's headers.  O_SYNC includes the bit of O_DSYNC, and O_TMPFILE that of O_DIRECTORY.
_SYNCHRONOUS = os.O_DSYNC | os.O_DIRECT
_NEVER_TRUNCATES = os.O_EXCL | os.O_PATH | os.O_DIRECTORY
"""With one of these flags, O_TRUNC leaves an existing file as it is."""
_RWF_DSYNC_OR_SYNC, _MS_SYNC, _RANGE_WRITE, _AT_FDCWD, _PATH_MAX = 2 | 4, 4, 2, -100, 4096
_KEEP_SIZE = 1
_LMDB_MAGIC = (0xBEEFC0DE).to_bytes(4, "little")
_RESIZES = ("truncate", "ftruncate", "fallocate")
_OPENS = ("open", "openat", "openat2", "creat")

UNMODELED = {"io_uring_setup": "io_uring", "io_setup": "Linux AIO", "open_by_handle_at": "file handles"}
TRAPS: dict[str, seccomp.Condition] = {
    **dict.fromkeys(("rename", "renameat", "renameat2", "link", "linkat", "openat2", "io_uring_setup", "io_setup")),
    **dict.fromkeys((*_RESIZES, "creat")),
    "open": (1, _SYNCHRONOUS | os.O_TRUNC),
    "openat": (2, _SYNCHRONOUS | os.O_TRUNC),
    "open_by_handle_at": (2, _SYNCHRONOUS),
    "pwritev2": (5, _RWF_DSYNC_OR_SYNC),
}
"""What has to be trapped beside the syncs themselves."""


def observe(writes: UnsyncedWrites, call: Call) -> None:
    """Record what this call makes durable."""
    try:
        if call.name in UNMODELED:
            raise Refused("it uses %s" % UNMODELED[call.name])
        if not writes.unmodeled:
            _observe(writes, call)
    except (OSError, Refused) as error:
        if seccomp.still_waits(call):  # otherwise its thread was killed, and the call never happens
            writes.unmodeled = (
                str(error)
                if isinstance(error, Refused)
                else "tracking its %s call failed: %s" % (call.name, error.strerror)
            )


def _observe(writes: UnsyncedWrites, call: Call) -> None:
    name, args = call.name, call.args
    if name in ("fsync", "fdatasync"):
        writes.sync(_descriptor(call, args[0]))
    elif name == "sync_file_range" and args[3] & _RANGE_WRITE:
        writes.sync(_descriptor(call, args[0]), uncertainty="sync_file_range is treated as a sync of the whole file")
    elif name in ("sync", "syncfs"):
        writes.sync_all()
    elif name == "msync" and args[2] & _MS_SYNC:
        _sync_mapped(writes, call, args[0], args[0] + args[1] + -args[1] % mmap.PAGESIZE)
    elif name == "pwritev2":
        writes.write_synchronously(_descriptor(call, args[0]))
    elif name in _OPENS:
        _open(writes, call)
    elif name in _RESIZES:
        _resize(writes, call)
    elif name.startswith("rename"):
        _rename(writes, call)
    elif name.startswith("link"):
        writes.find_opened()
        writes.commit()  # the new name may soon be the only one of a file from another folder


def opens_pipe(call: Call) -> bool:
    """Whether the call opens a named pipe.  A signal interrupts the wait for its other end on any machine."""
    with contextlib.suppress(OSError):
        return call.name in _OPENS and stat.S_ISFIFO(os.lstat(_path_and_flags(call)[0]).st_mode)
    return False


def _rename(writes: UnsyncedWrites, call: Call) -> None:
    places = (_AT_FDCWD, call.args[0], _AT_FDCWD, call.args[1]) if call.name == "rename" else call.args
    source, target = _path(call, places[0], places[1]), _path(call, places[2], places[3])
    if not all(map(os.path.isdir, map(os.path.dirname, (source, target)))) and container.is_inside(call.pid):
        writes.sync_all()  # an absolute link leads elsewhere for us
    writes.rename(source, target)


def _resize(writes: UnsyncedWrites, call: Call) -> None:
    name, args = call.name, call.args
    path = _path(call, _AT_FDCWD, args[0]) if name == "truncate" else _descriptor(call, args[0])
    mode, size = (args[1] & 0xFFFFFFFF, args[2] + args[3]) if name == "fallocate" else (0, args[1])
    with contextlib.suppress(FileNotFoundError, NotADirectoryError):
        if name != "truncate" and not os.lstat(path).st_mode & stat.S_IWUSR:
            return  # the descriptor is not open for writing, so the call fails
        if mode & ~_KEEP_SIZE:
            writes.discard(path)
        elif name != "fallocate" and size < os.stat(path).st_size:
            writes.truncate(path, size)
        elif not mode:
            writes.allocate(path, size)


def _path_and_flags(call: Call) -> tuple[str, int]:
    start, address, how = call.args[:3] if call.name.startswith("openat") else (_AT_FDCWD, *call.args[:2])
    flags = int.from_bytes(seccomp.read(call, how, 8), "little") if call.name == "openat2" else how
    return _path(call, start, address), os.O_TRUNC if call.name == "creat" else flags


def _open(writes: UnsyncedWrites, call: Call) -> None:
    path, flags = _path_and_flags(call)
    if flags & os.O_TRUNC and not flags & _NEVER_TRUNCATES and os.path.isfile(path):
        with contextlib.suppress(FileNotFoundError):
            writes.truncate(path, 0)
    if not flags & _SYNCHRONOUS or flags & os.O_ACCMODE == os.O_RDONLY:
        return
    if not (_is_lmdb(path, flags) and writes.write_synchronously(path, after_sync=True)):
        _open_synchronously(writes, call, path, flags)


def _is_lmdb(path: str, flags: int) -> bool:
    """LMDB always opens its file a second time with O_DSYNC, but uses that descriptor only right after a sync."""
    if flags & (os.O_ACCMODE | os.O_CREAT | os.O_TRUNC) != os.O_WRONLY or not os.path.isfile(path):
        return False
    with open(path, "rb", buffering=0) as file:
        return file.read(20)[16:] == _LMDB_MAGIC


def _open_synchronously(writes: UnsyncedWrites, call: Call, path: str, flags: int) -> None:
    """The file may not exist before the thread is gone, so we need a path that does not lead through the thread."""
    if flags & os.O_TMPFILE == os.O_TMPFILE or "/root/proc/" in path or "/root/dev/fd/" in path:
        raise Refused("it writes synchronously to an unnamed file")
    if container.is_inside(call.pid):
        raise Refused("it writes synchronously to a file in its container")
    folder = os.path.dirname(path)
    if os.path.isdir(folder):
        ours = os.path.realpath(folder)
        if not (os.path.isdir(ours) and os.path.samefile(folder, ours)):
            raise Refused("it writes synchronously to a file in a separate mount namespace")
        writes.open_synchronously(os.path.join(ours, os.path.basename(path)))


def _sync_mapped(writes: UnsyncedWrites, call: Call, start: int, end: int) -> None:
    with open("/proc/%d/maps" % call.pid, "rb") as maps:
        shared = [os.fsdecode(line).rstrip("\n").split(None, 5) for line in maps if line.split(None, 2)[1][3:] == b"s"]
    for addresses, _, offset, _, inode, *names in shared:
        low, high = (int(address, 16) for address in addresses.split("-"))
        if low < end and start < high and not "".join(names).endswith(" (deleted)"):
            path = "/proc/%d/root%s" % (call.pid, "".join(names))
            if os.path.exists(path) and os.stat(path).st_ino == int(inode):
                shift = int(offset, 16) - low
                writes.sync(path, (max(start, low) + shift, min(end, high) + shift))
            else:
                writes.sync_all()


def _descriptor(call: Call, number: int) -> str:
    number = (number + (1 << 31)) % (1 << 32) - (1 << 31)  # an int, of which only the low 32 bits count
    return "/proc/%d/%s" % (call.pid, "cwd" if number == _AT_FDCWD else "fd/%d" % number)


def _path(call: Call, folder: int, address: int) -> str:
    """The path at this address of the caller's memory.  `folder` is the descriptor from which a relative one starts."""
    path = os.fsdecode(seccomp.read(call, address, _PATH_MAX).partition(b"\0")[0])
    return (
        "/proc/%d/root%s" % (call.pid, path) if os.path.isabs(path) else os.path.join(_descriptor(call, folder), path)
    )
