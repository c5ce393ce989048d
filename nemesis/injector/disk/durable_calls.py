"""Decodes the system calls that sync, move or discard data, and reports them to `nemesis.injector.disk.unsynced`.

The sync supervisor shows us each trapped call just before the kernel executes it. The caller is still blocked, so we
can read its paths and descriptors in /proc. A call that we cannot track turns power cuts into plain kills, because a
missed sync would make us blame the server for losing data.
"""

from __future__ import annotations

import contextlib
import mmap
import os
import stat

from onethrone.nemesis.injector import sandbox
from onethrone.nemesis.injector.disk import seccomp
from onethrone.nemesis.injector.disk.seccomp import TrappedCall
from onethrone.nemesis.injector.disk.unsynced import UnsyncedWrites
from onethrone.nemesis.injector.errors import Refused

# From Linux's headers. O_SYNC includes the bit of O_DSYNC, and O_TMPFILE that of O_DIRECTORY.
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
"""The calls that must be trapped in addition to the syncs themselves."""


def observe(writes: UnsyncedWrites, call: TrappedCall) -> None:
    """Records a trapped call's effect in `writes`. If it cannot be tracked, sets `writes.unmodeled` to the reason."""
    try:
        if call.name in UNMODELED:
            raise Refused("it uses %s" % UNMODELED[call.name])
        if not writes.unmodeled:
            _observe(writes, call)
    except (OSError, Refused) as error:
        if seccomp.still_waits(call):  # otherwise its thread was killed, and the call never happens
            if isinstance(error, Refused):
                writes.unmodeled = str(error)
            else:
                writes.unmodeled = "tracking its %s call failed: %s" % (call.name, error.strerror)


def _observe(writes: UnsyncedWrites, call: TrappedCall) -> None:
    """Passes a trapped call to the method of `writes` that records its effect. Raises OSError and Refused."""
    name, args = call.name, call.args
    if name in ("fsync", "fdatasync"):
        writes.sync(_descriptor(call, args[0]))
    elif name == "sync_file_range" and args[3] & _RANGE_WRITE:
        writes.sync(_descriptor(call, args[0]), uncertainty="sync_file_range is treated as a sync of the whole file")
    elif name in ("sync", "syncfs"):
        writes.sync_all()
    elif name == "msync" and args[2] & _MS_SYNC:
        length = args[1] + -args[1] % mmap.PAGESIZE  # rounded up to whole pages
        _sync_mapped(writes, call, args[0], args[0] + length)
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


def opens_pipe(call: TrappedCall) -> bool:
    """Returns True if the call opens a named pipe. A signal interrupts such a call even without our filter."""
    with contextlib.suppress(OSError):
        return call.name in _OPENS and stat.S_ISFIFO(os.lstat(_path_and_flags(call)[0]).st_mode)
    return False


def _rename(writes: UnsyncedWrites, call: TrappedCall) -> None:
    """Reads the source and target of a trapped rename call, and records the rename in `writes`."""
    places = (_AT_FDCWD, call.args[0], _AT_FDCWD, call.args[1]) if call.name == "rename" else call.args
    source, target = _path(call, places[0], places[1]), _path(call, places[2], places[3])
    if not all(map(os.path.isdir, map(os.path.dirname, (source, target)))) and sandbox.is_in_container(call.pid):
        writes.sync_all()  # an absolute symlink in the container resolves differently for us
    writes.rename(source, target)


def _resize(writes: UnsyncedWrites, call: TrappedCall) -> None:
    """Records a trapped truncate, ftruncate or fallocate in `writes`, as a truncation, allocation or discard."""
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


def _path_and_flags(call: TrappedCall) -> tuple[str, int]:
    """Returns the path (through /proc) and the flags of a trapped open, openat, openat2 or creat."""
    start, address, how = call.args[:3] if call.name.startswith("openat") else (_AT_FDCWD, *call.args[:2])
    flags = int.from_bytes(seccomp.read(call, how, 8), "little") if call.name == "openat2" else how
    return _path(call, start, address), os.O_TRUNC if call.name == "creat" else flags


def _open(writes: UnsyncedWrites, call: TrappedCall) -> None:
    """Records in `writes` that a trapped open call truncates a file, or opens it for synchronous writes."""
    path, flags = _path_and_flags(call)
    if flags & os.O_TRUNC and not flags & _NEVER_TRUNCATES and os.path.isfile(path):
        with contextlib.suppress(FileNotFoundError):
            writes.truncate(path, 0)
    if not flags & _SYNCHRONOUS or flags & os.O_ACCMODE == os.O_RDONLY:
        return
    if not (_is_lmdb(path, flags) and writes.write_synchronously(path, after_sync=True)):
        _open_synchronously(writes, call, path, flags)


def _is_lmdb(path: str, flags: int) -> bool:
    """Returns True if this write-only open is of an existing LMDB database file.

    LMDB always opens its file a second time with O_DSYNC, but uses that descriptor only right after a sync.
    """
    if flags & (os.O_ACCMODE | os.O_CREAT | os.O_TRUNC) != os.O_WRONLY or not os.path.isfile(path):
        return False
    with open(path, "rb", buffering=0) as file:
        return file.read(20)[16:] == _LMDB_MAGIC


def _open_synchronously(writes: UnsyncedWrites, call: TrappedCall, path: str, flags: int) -> None:
    """Records that a file is being opened for synchronous writes. Raises Refused if we cannot track it.

    The calling thread may exit before we see the file, so `path` is resolved to one that does not lead through
    /proc/PID.
    """
    if flags & os.O_TMPFILE == os.O_TMPFILE or "/root/proc/" in path or "/root/dev/fd/" in path:
        raise Refused("it writes synchronously to an unnamed file")
    if sandbox.is_in_container(call.pid):
        raise Refused("it writes synchronously to a file in its container")
    folder = os.path.dirname(path)
    if os.path.isdir(folder):
        ours = os.path.realpath(folder)
        if not (os.path.isdir(ours) and os.path.samefile(folder, ours)):
            raise Refused("it writes synchronously to a file in a separate mount namespace")
        writes.open_synchronously(os.path.join(ours, os.path.basename(path)))


def _sync_mapped(writes: UnsyncedWrites, call: TrappedCall, start: int, end: int) -> None:
    """Records an msync of the addresses from `start` to `end` as a sync of the file ranges mapped there.

    If a mapped file cannot be found, all data counts as synced.
    """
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


def _descriptor(call: TrappedCall, number: int) -> str:
    """Returns the /proc path of the caller's file descriptor, or of its working directory for AT_FDCWD."""
    number = (number + (1 << 31)) % (1 << 32) - (1 << 31)  # an int, of which only the low 32 bits count
    return "/proc/%d/%s" % (call.pid, "cwd" if number == _AT_FDCWD else "fd/%d" % number)


def _path(call: TrappedCall, folder: int, address: int) -> str:
    """Reads the path at this address in the caller's memory, and returns a path through /proc to the same file.

    `folder` is the descriptor from which a relative path starts.
    """
    path = os.fsdecode(seccomp.read(call, address, _PATH_MAX).partition(b"\0")[0])
    if os.path.isabs(path):
        return "/proc/%d/root%s" % (call.pid, path)
    return os.path.join(_descriptor(call, folder), path)
