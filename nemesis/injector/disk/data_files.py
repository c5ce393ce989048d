"""File operations on a server's data directory: copy it, empty it, restore it, truncate a file or flip a bit.

The rules:

1.  The directory is inside the run's own folder, and no part of its path is a symlink. Symlinks in it are copied and
    deleted as links. A file with several hard links is never changed, and a mount point in the directory is refused. A
    running server may replace a folder with a symlink, so a copy checks the path of each entry again.
2.  Files that the run installed there, such as `myid`, are not data: nothing here copies, changes or deletes them.
3.  A copy keeps owners, modes, times and holes. It has at most FILES_MAX files and BYTES_MAX bytes of content.
4.  Servers preallocate their logs, so a file's *content* ends at its last nonzero byte.
5.  Long operations yield between chunks, so the daemon stays responsive.

Example: `truncate` with 10 bytes shortens a log of 64 MB, of which 5,000 bytes are written, to 4,990 bytes.
"""

from __future__ import annotations

import contextlib
import errno
import os
import random
import shutil
import stat
from collections.abc import Generator, Iterator
from fnmatch import fnmatchcase
from typing import Any, Dict

from onethrone.nemesis.injector.errors import Refused

FILES_MAX, BYTES_MAX = 10_000, 1 << 30
CHUNK_BYTES = 1 << 20
PASSES_MAX = 50
"""Maximum number of times that the files of a running server are compared with their copy."""
RECENT_FILES = 3
"""By default a fault hits one of this many files that the server wrote last."""
TRUNCATION_MAX_BYTES = 4096
"""By default a truncation removes at most this many bytes: a few records of a log."""
NAMED_MAX = 5
"""Maximum number of files that an error or the evidence names."""
SCRATCH = ("*.tmp", "*.lock", "*.pid", "lock", "*.out", "metrics*")
"""The names of files that no server needs after a crash, in lower case."""

Listing = Dict[str, os.stat_result]
"""Folders, files and links by their relative paths, each folder before its entries."""
Steps = Generator[float, None, None]


class DataDirectory:
    """The data of one server. `definition` is the `data` of a start request. Methods raise Refused and OSError."""

    def __init__(self, run_folder: str, definition: object) -> None:
        if not isinstance(definition, dict) or not isinstance(definition.get("path"), str):
            raise Refused("the server was started without a data directory that faults may modify (server: data)")
        name = os.path.normpath(definition["path"])
        self.path = os.path.join(os.path.realpath(run_folder), name)
        if os.path.isabs(name) or name == "." or ".." in definition["path"].split("/"):
            raise Refused("the data directory %r is outside the run's directory" % definition["path"])
        if os.path.realpath(self.path) != self.path:
            raise Refused(
                "the data directory %s is reached through a symbolic link, so it may not belong to this run" % self.path
            )
        self._installed = {os.path.relpath(path, name) for path in definition.get("installed", ())}

    def listing(self) -> Listing:
        """Returns the folders, files and symlinks in the directory, except for files that the run installed."""
        return {name: status for name, status in _walk(self.path) if name not in self._installed}

    def has_installed(self, name: str) -> bool:
        """Returns True if the relative path is a file that the run installed, or a folder with one."""
        return any((path + "/").startswith(name + "/") for path in self._installed)

    def copy_to(self, copy: str) -> Generator[float, None, bool]:
        """Copies the data to the folder `copy`, repeating for changed files until nothing changes.

        Returns True if the copy is consistent, and False if a running server kept writing for PASSES_MAX passes.
        """
        shutil.rmtree(copy, ignore_errors=True)
        os.makedirs(copy, 0o700)
        copied: Listing = {}
        for _ in range(PASSES_MAX):
            listing = self.listing()
            changed = changes(copied, listing)
            if not changed:
                return True
            stale = [name for name in changed if name in copied and not _is_folder_in_all(name, copied, listing)]
            _delete(copy, {name: copied[name] for name in stale})
            yield from _copy(self.path, copy, {name: listing[name] for name in changed if name in listing})
            copied = listing
        return False

    def empty(self) -> Listing:
        """Deletes the data, verifies that it is gone, and returns the regular files that were there."""
        listing = self.listing()
        needed = set(filter(self.has_installed, listing))
        _delete(self.path, {name: status for name, status in listing.items() if name not in needed})
        left = set(self.listing()) - needed
        if left:
            raise Refused("could not delete %s from %s" % (min(left), self.path))
        return files_in(listing)

    def fill_from(self, copy: str) -> Generator[float, None, list[str]]:
        """Replaces the data with the folder `copy`, verifies that, and returns the files that differed."""
        before, wanted = self.empty(), dict(_walk(copy))
        yield from _copy(copy, self.path, wanted)
        after = files_in(self.listing())
        if _sizes(after) != _sizes(files_in(wanted)):
            raise Refused("%s differs from the copy that it was restored from" % self.path)
        return changes(before, after)

    def choose(self, pattern: str | None, rng: random.Random) -> tuple[str, int]:
        """Picks a non-empty file to corrupt, and returns its name and the length of its content.

        With a pattern, picks the matching file that was written last. Otherwise picks one of the RECENT_FILES at
        random, weighted by content length, which most often gives the server's log.
        """
        listing = files_in(self.listing())
        names = [name for name, status in listing.items() if status.st_nlink == 1 and _matches(name, pattern)]
        lengths: dict[str, int] = {}
        for name in sorted(names, key=lambda name: (-listing[name].st_mtime_ns, name)):
            if len(lengths) < (1 if pattern else RECENT_FILES):
                length = _content_length(os.path.join(self.path, name))
                if length:
                    lengths[name] = length
        if not lengths:
            present = ", ".join(sorted(listing)[:NAMED_MAX]) + (", ..." if len(listing) > NAMED_MAX else "")
            wanted = " that matches %r" % pattern if pattern else ""
            raise Refused("the data directory has no non-empty file%s; files found: %s" % (wanted, present or "none"))
        name = rng.choices(sorted(lengths), [lengths[name] for name in sorted(lengths)])[0]
        return name, lengths[name]

    def truncate(self, request: dict[str, Any], rng: random.Random) -> dict[str, Any]:
        """Removes the last `bytes` (by default a random number) of a file's content. Returns the evidence."""
        name, length = self.choose(request.get("file"), rng)
        # The default is log-uniform, so that a few bytes are lost as often as a few records.
        wanted = request.get("bytes") or round(min(length, TRUNCATION_MAX_BYTES) ** rng.random())
        removed = min(length, int(wanted))
        with opened(os.path.join(self.path, name), os.O_WRONLY) as descriptor:
            before = os.fstat(descriptor).st_size
            os.ftruncate(descriptor, length - removed)
            after = os.fstat(descriptor).st_size
        if after != length - removed:
            raise Refused("%s has %d bytes after it was truncated to %d" % (name, after, length - removed))
        return {"file": name, "cut_bytes": removed, "size_before": before, "size_after": after}

    def flip(self, request: dict[str, Any], rng: random.Random) -> dict[str, Any]:
        """Flips one bit in a file, at the request's `offset` and `bit` or at random. Returns the evidence."""
        name, length = self.choose(request.get("file"), rng)
        with opened(os.path.join(self.path, name), os.O_RDWR) as descriptor:
            offset = offset_in(name, length, request) if "offset" in request else _used_byte(descriptor, length, rng)
            bit = int(request.get("bit", rng.randrange(8)))
            before = os.pread(descriptor, 1, offset)[0]
            os.pwrite(descriptor, bytes([before ^ 1 << bit]), offset)
            after = os.pread(descriptor, 1, offset)[0]
        if after != before ^ 1 << bit:
            raise Refused("byte %d of %s did not change" % (offset, name))
        return {"file": name, "offset": offset, "bit": bit, "byte_before": before, "byte_after": after}


def offset_in(name: str, length: int, request: dict[str, Any]) -> int:
    """Returns the request's `offset` in a file with `length` bytes of content. Raises Refused if it is outside.

    A negative offset counts from the end. `name` is only for the error message.
    """
    offset = int(request.get("offset", 0))
    if not -length <= offset < length:
        raise Refused("offset: %d is outside %s, which has %d bytes of content" % (offset, name, length))
    return offset % length


def files_in(listing: Listing) -> Listing:
    """Returns only the regular files in a listing."""
    return {name: status for name, status in listing.items() if stat.S_ISREG(status.st_mode)}


def changes(before: Listing, after: Listing) -> list[str]:
    """Returns the paths that were added, deleted or modified between two listings, each folder before its entries."""

    def version(listing: Listing, name: str) -> object:
        status = listing.get(name)
        return status and (status.st_mode, status.st_size, status.st_mtime_ns)

    return sorted(name for name in {*before, *after} if version(before, name) != version(after, name))


def _sizes(listing: Listing) -> dict[str, int]:
    """Returns the size in bytes of each entry in a listing."""
    return {name: status.st_size for name, status in listing.items()}


def _is_folder_in_all(name: str, *listings: Listing) -> bool:
    """Returns True if `name` is a folder in every one of the listings."""
    return all(name in listing and stat.S_ISDIR(listing[name].st_mode) for listing in listings)


def _matches(name: str, pattern: str | None) -> bool:
    """Returns True if the path or its base name matches the glob. Without a pattern, all but SCRATCH files match."""
    base = os.path.basename(name)
    if pattern:
        return fnmatchcase(name, pattern) or fnmatchcase(base, pattern)
    return not any(fnmatchcase(base.lower(), scratch) for scratch in SCRATCH)


def _walk(root: str) -> Iterator[tuple[str, os.stat_result]]:
    """Yields the relative path and status of each folder, file and symlink below `root`, without following symlinks.

    Skips entries that are deleted meanwhile. Raises Refused for a mount point, or for more than FILES_MAX entries.
    """
    count = 0
    for folder, folders, files in os.walk(root):
        relative_folder = "" if folder == root else os.path.relpath(folder, root)
        for name in folders + files:
            path = os.path.join(folder, name)
            try:
                status = os.lstat(path)
            except FileNotFoundError:
                continue
            count += 1
            if count > FILES_MAX:
                raise Refused("%s has more than %d files, too many to copy" % (root, FILES_MAX))
            if stat.S_ISDIR(status.st_mode) and os.path.ismount(path):
                raise Refused("another file system is mounted on %s, so it may not belong to this run" % path)
            if stat.S_IFMT(status.st_mode) in (stat.S_IFDIR, stat.S_IFREG, stat.S_IFLNK):
                yield os.path.join(relative_folder, name), status


def _safe_path(root: str, name: str) -> str:
    """Returns the absolute path of `name` below `root`. Raises FileNotFoundError if it leads through a symlink."""
    path = os.path.join(os.path.realpath(root), name)
    if os.path.realpath(os.path.dirname(path)) != os.path.dirname(path):
        raise FileNotFoundError(path)
    return path


def _delete(root: str, listing: Listing) -> None:
    """Deletes the listed entries below `root`, including the content of folders, and skips those that are gone."""
    for name in sorted(listing, reverse=True):
        with contextlib.suppress(FileNotFoundError):
            path = _safe_path(root, name)
            if stat.S_ISDIR(listing[name].st_mode):
                shutil.rmtree(path)
            else:
                os.unlink(path)


def _copy(source: str, target: str, listing: Listing) -> Steps:
    """Copies the listed entries from `source` to `target` with their attributes. Raises Refused beyond BYTES_MAX."""
    budget = BYTES_MAX
    for name, status in listing.items():
        with contextlib.suppress(FileNotFoundError):  # the server has deleted it, which the next pass notices
            old, new = _safe_path(source, name), _safe_path(target, name)
            if stat.S_ISDIR(status.st_mode):
                os.makedirs(new, exist_ok=True)
            elif stat.S_ISLNK(status.st_mode):
                os.symlink(os.readlink(old), new)
            else:
                budget -= yield from _copy_file(old, new, budget)
            set_attributes(new, status)


def set_attributes(path: str, status: os.stat_result) -> None:
    """Gives the entry at `path` the owner, mode and times in `status`. A symlink gets only the owner."""
    created = os.lstat(path)
    if (created.st_uid, created.st_gid) != (status.st_uid, status.st_gid):
        os.lchown(path, status.st_uid, status.st_gid)
    if not stat.S_ISLNK(created.st_mode):
        os.chmod(path, status.st_mode & 0o777)
        os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))


def _copy_file(source: str, target: str, budget: int) -> Generator[float, None, int]:
    """Copies a file as a sparse file, and returns the bytes written. Raises Refused if they exceed `budget`."""
    written = 0
    with opened(source, os.O_RDONLY) as old, opened(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL) as new:
        if os.readlink("/proc/self/fd/%d" % old) not in (source, source + " (deleted)"):
            raise FileNotFoundError(source)
        size = os.fstat(old).st_size
        os.ftruncate(new, size)
        for offset in chunks(old, size):
            chunk = os.pread(old, min(CHUNK_BYTES, size - offset), offset)
            if chunk != bytes(len(chunk)):
                written += len(chunk)
                if written > budget:
                    raise Refused("the server has more than %d MB of data, too much to copy" % (BYTES_MAX >> 20))
                if os.pwrite(new, chunk, offset) != len(chunk):
                    raise Refused("cannot write %s: the disk is full" % target)
            if len(chunk) == CHUNK_BYTES:
                yield 0.0
    return written


def chunks(descriptor: int, size: int, offset: int = 0) -> Iterator[int]:
    """Yields the start offsets of the file's chunks (CHUNK_BYTES each) between `offset` and `size`, skipping holes."""
    while offset < size:
        try:
            offset = os.lseek(descriptor, offset, os.SEEK_DATA)
        except OSError as error:
            if error.errno == errno.ENXIO:
                return
            raise
        if offset < size:
            yield offset
        offset += CHUNK_BYTES


def _content_length(path: str) -> int:
    """Returns the file's length without its trailing zero bytes."""
    with opened(path, os.O_RDONLY) as descriptor:
        for offset in reversed(list(chunks(descriptor, os.fstat(descriptor).st_size))):
            chunk = os.pread(descriptor, CHUNK_BYTES, offset)
            if chunk != bytes(len(chunk)):
                return offset + len(chunk.rstrip(b"\0"))
    return 0


def _used_byte(descriptor: int, length: int, rng: random.Random) -> int:
    """Returns the offset of a random nonzero byte, or else of the last byte before `length`.

    Corrupting the free space in a database's pages would have no effect.
    """
    offsets = (rng.randrange(length) for _ in range(1000))
    return next((offset for offset in offsets if os.pread(descriptor, 1, offset) != b"\0"), length - 1)


@contextlib.contextmanager
def opened(path: str, flags: int) -> Iterator[int]:
    """Opens a file without following a symlink, yields its descriptor, and closes it afterward."""
    descriptor = os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600)
    try:
        yield descriptor
    finally:
        os.close(descriptor)
