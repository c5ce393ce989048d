"""A small disk of our own for a server's data, which can be slow, fail or lie without the host's disk doing so.

The model.  A file is the disk (a loop device).  Two devices of the kernel's device-mapper are stacked on it, and a file
system on the upper one is mounted on the data folder before the server's files come there.  A fault loads another table
into one of them, while the file system is in use:

    onethrone-1f0c-slow       0 2097152 linear 253:0 0      or      0 2097152 delay 253:0 0 50
    onethrone-1f0c-failing    0 2097152 linear 7:0 0        or      0 2097152 flakey 7:0 0 0 1 1 error_writes

The rules:

1.  A fault counts when the kernel reports its table and a write has shown it: it took as long, or failed.  That write
    goes past the kernel's cache to the disk's last block, which the file system does not have.
2.  Only the mount holds all this.  The devices are marked to be removed with their last user, and the file has no name
    any more.  So unmounting the file system removes everything, and so does a reboot.
3.  The file system has no journal.  With one, a single failed write would make it read-only until it is mounted again.
4.  A disk lies by the table `flakey ... drop_writes` in the upper device.  The kernel writes the file system out as it
    loads that table.  So the disk keeps a whole file system, as it was at that instant.
5.  Whatever waits for the disk does so in a thread, with a deadline (`in_thread`).  One thread at a time changes the
    disk.
"""

from __future__ import annotations

import contextlib
import mmap
import os
import secrets
import threading
import time
from collections.abc import Generator, Sequence
from concurrent.futures import Future
from typing import Any, Callable, NamedTuple, TypeVar

from onethrone.nemesis.injector import device_mapper
from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.linux import run
from onethrone.nemesis.injector.volume import unmount

SIZE_BYTES = 1 << 30
"""The size of the disk.  The host's own disk has only what is written."""
BLOCK_BYTES = 4096
SECTOR_BYTES = 512
TICK_MS = 10.0
"""How much too early a write may be: the kernel counts its delay in ticks."""
DELAY_MAX_MS = 10_000
"""Maximum delay of one fault.  Its verification and its end each wait for a write."""
WRITE_S = 10.0
"""Maximum seconds that a write may take beyond its delay."""
COMMAND_S = 60.0
"""Maximum seconds that one command may take."""
CHANGE_S = 15.0
"""Maximum seconds to load a table, with a sync before it or a new mount after it."""
MOUNT_S = 100.0
"""Maximum seconds to make the disk: a host that is starved needs a minute."""

_DROPPING = ("flakey", "0", "1", "1", "drop_writes")

T = TypeVar("T")


class DiskLocation(NamedTuple):
    """Where a disk is: all that somebody else needs to remove it."""

    path: str
    name: str
    """What the names of its devices begin with."""
    file: str


class WriteProbe(NamedTuple):
    """How a write went."""

    took_ms: float
    error: str
    """Why it failed; empty if it did not."""


class MappedDisk:
    """The disk whose file system is mounted on `path`."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.location = DiskLocation(path, "onethrone-" + secrets.token_hex(4), path.rstrip("/") + ".disk")
        self.delays: dict[str, float] = {}
        """By fault: the milliseconds by which it delays each read and write."""
        self.failing: set[str] = set()
        """Faults that let no write succeed."""
        self.lying = ""
        """The fault that makes it drop writes, if there is one."""
        self._node = ""
        """The upper device, in /dev."""
        self._changing = threading.Lock()

    def change(self, call: Callable[[], T], within_s: float = CHANGE_S) -> Generator[float, None, T]:
        """Call `mount`, `load_tables`, `lie` or `drop_cache` in a thread, after any such call that is under way."""

        def locked() -> T:
            with self._changing:
                return call()

        return in_thread(locked, within_s)

    def end(self) -> None:
        """Remove the disk.  It waits for a change that is under way, which might mount it again, and blocks later
        ones."""
        self._changing.acquire(timeout=DEADLINES.blocking(CHANGE_S))
        repair(self.location)
        remove(self.location)

    def mount(self) -> None:
        """Raises Refused."""
        os.makedirs(self.path, exist_ok=True)
        parent = os.stat(os.path.dirname(self.path))
        with open(self.location.file, "xb") as file:
            file.truncate(SIZE_BYTES)
        with contextlib.suppress(Refused):
            _run("modprobe", "--all", "loop", "dm_mod")  # perhaps nobody has needed them yet
        below = _run("losetup", "--find", "--show", self.location.file)
        for device in reversed(_devices(self.location.name)):
            below = device_mapper.create(device, "0 %d linear %s 0" % (SIZE_BYTES // SECTOR_BYTES, below))
        options = "root_owner=%d:%d,lazy_itable_init=0" % (parent.st_uid, parent.st_gid)
        _run("mke2fs", "-q", "-t", "ext4", "-O", "^has_journal", "-b", str(BLOCK_BYTES), "-N", "4096", "-E", options,
            below, str(SIZE_BYTES // BLOCK_BYTES - 1))  # fmt: skip
        _run("mount", below, self.path)
        self._node = below
        os.rmdir(os.path.join(self.path, "lost+found"))  # a server may wonder what that is
        _release(self.location)

    def targets(self) -> list[list[str]]:
        """What the faults in force make of the upper and the lower device: a target, and its arguments."""
        if self.lying:
            return [list(_DROPPING), ["linear"]]
        delay_ms = round(sum(self.delays.values()))
        return [
            ["delay", str(delay_ms)] if delay_ms else ["linear"],
            ["flakey", "0", "1", "1", "error_writes"] if self.failing else ["linear"],
        ]

    def load_tables(self) -> dict[str, Any]:
        """Make the disk what the faults in force say.  Returns the tables that the kernel reports.  Raises Refused."""
        return {"tables": [_load(device, *to) for device, to in zip(_devices(self.location.name), self.targets())]}

    def write(self) -> Generator[float, None, WriteProbe]:
        """Write a block past the cache, and see how that goes.  Raises Refused when it does not end."""
        return (yield from in_thread(self._write, sum(self.delays.values()) / 1000 + WRITE_S))

    def _write(self) -> WriteProbe:
        start, error = time.monotonic(), ""
        try:
            descriptor = os.open(self._node, os.O_WRONLY | os.O_DIRECT)
            try:
                with mmap.mmap(-1, BLOCK_BYTES) as block:  # O_DIRECT wants whole pages
                    start = time.monotonic()
                    os.pwrite(descriptor, block, SIZE_BYTES - BLOCK_BYTES)
            finally:
                os.close(descriptor)
        except OSError as failure:
            error = failure.strerror or str(failure)
        return WriteProbe(round((time.monotonic() - start) * 1000, 3), error)

    def lie(self) -> dict[str, Any]:
        """Drop every write from now on.  Returns the evidence.  Raises Refused, OSError."""
        if not self.lying:
            raise Refused("the lie was undone before it began")
        table = _load(_devices(self.location.name)[0], *_DROPPING, synced=True)
        if self._keeps_a_write():
            raise Refused("the disk of %s kept a write" % self.path)
        return {"table": table, "write_kept": False}

    def drop_cache(self) -> dict[str, Any]:
        """Lose what only the kernel's cache has, and keep writes again.  No file may be open.

        Returns the evidence.  Raises Refused, OSError.
        """
        if not self.lying:  # healing, or an earlier undo, was first
            return {}
        with open(self._node, "rb") as device:  # without a user it would be removed
            _run("umount", self.path)
            os.posix_fadvise(device.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            table = _load(_devices(self.location.name)[0], "linear")
            _run("mount", self._node, self.path)
        if not self._keeps_a_write():
            raise Refused("the disk of %s still drops writes" % self.path)
        self.lying = ""
        return {"table": table, "write_kept": True}

    def _keeps_a_write(self) -> bool:
        """Whether a block that was written and synced can be read back, past the cache.  Raises OSError."""
        content = os.urandom(BLOCK_BYTES)
        descriptor = os.open(self._node, os.O_RDWR | os.O_DIRECT | os.O_DSYNC)
        try:
            with mmap.mmap(-1, BLOCK_BYTES) as block:
                block.write(content)
                os.pwrite(descriptor, block, SIZE_BYTES - BLOCK_BYTES)
                os.lseek(descriptor, SIZE_BYTES - BLOCK_BYTES, os.SEEK_SET)
                os.readv(descriptor, [block])
                return block[:] == content
        finally:
            os.close(descriptor)


def in_thread(call: Callable[[], T], within_s: float) -> Generator[float, None, T]:
    """Let a thread make a call that may take long, so that the injector serves other requests meanwhile.

    Raises what the call raises, and Refused when it takes longer than `within_s`, which a slow host stretches.
    """
    future: Future[T] = Future()

    def run_call() -> None:
        try:
            future.set_result(call())
        except Exception as error:  # noqa: BLE001 - it is raised where it is waited for
            future.set_exception(error)

    threading.Thread(target=run_call, daemon=True).start()
    within_s = DEADLINES.scaled(within_s)
    until = time.monotonic() + within_s
    while not future.done():
        if time.monotonic() > until:
            raise Refused("the disk did not answer within %.0f s" % within_s)
        yield 0.01
    return future.result()


def repair(location: Sequence[str] | None) -> None:
    """Let the disk at this `DiskLocation` work again, if there is one."""
    if location is not None:
        for device in _devices(DiskLocation(*location).name):
            with contextlib.suppress(Refused):
                _load(device, "linear")


def remove(location: Sequence[str] | None) -> None:
    """Unmount it, and remove what there is of it."""
    if location is not None:
        unmount(DiskLocation(*location).path)
        _release(DiskLocation(*location))


def _run(*command: str) -> str:
    return run(*command, deadline_s=DEADLINES.scaled(COMMAND_S))


def _devices(name: str) -> list[str]:
    """The upper one, which can be slow, and the lower one, which can fail."""
    return [name + "-slow", name + "-failing"]


def _release(location: DiskLocation) -> None:
    """Let the kernel remove the devices and the file as soon as their last user is gone."""
    for device in _devices(location.name):
        with contextlib.suppress(Refused):
            device_mapper.remove(device)
    with contextlib.suppress(Refused, OSError):
        for loop in _run("losetup", "--noheadings", "--output", "NAME", "--associated", location.file).split():
            _run("losetup", "--detach", loop)
        os.unlink(location.file)


def _load(device: str, target: str, *arguments: str, synced: bool = False) -> str:
    """Give the device another target, over the same device as before.  Returns the table that the kernel reports."""
    first, sectors, _, below, offset = device_mapper.table_of(device).split()[:5]
    device_mapper.load(device, " ".join((first, sectors, target, below, offset, *arguments)), synced)
    table = device_mapper.table_of(device)
    if table.split()[2] != target:
        raise Refused("%s has the table %r after %s was loaded" % (device, table, target))
    return table
