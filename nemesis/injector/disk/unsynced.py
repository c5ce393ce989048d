"""Tracks what a server has written but not synced, and discards it in a simulated power cut.

The model is ext4 with its defaults. After a power cut, each page of a file is as it was at its last sync, or newer,
because the kernel writes whenever it likes. Names and truncations go through a journal, so they are all as they were at
one instant, the journal's last commit. Keeping more than was synced is always correct, and keeping less never is.

At each sync we take a `FileSnapshot` of the file. Before a rename or a truncation we take a `_Checkpoint`: what a
commit would leave at that instant. After the server is killed, `lose` restores the oldest state that ext4 could leave.

1.  A file is as it was at its last sync, however it was written. A file that was never synced is empty, or has zeros in
    the space that it allocated. A write that is older than WRITEBACK_S stays.
2.  The journal commits with any sync, and after COMMIT_S. A later rename or truncation is undone, along with every name
    change that followed it.
3.  A commit makes a truncation or a rename durable, but not the data that was written with it. So a file that was
    truncated to nothing and rewritten, or renamed over another without a sync, is empty. ext4 starts to write such a
    file at the close or the rename (`auto_da_alloc` in ext4(5)), but nothing waits for that write, not even a commit.
    The content is safe FLUSH_S later. (Once the write has started, ext4 may also leave zeros in place of the content.)
4.  Snapshots have a `_Budget` of CPU time, and a memory limit. Beyond those, a file loses only what was appended.
5.  A file loses nothing if it was opened for synchronous writes.
6.  A container's files are tracked in its writable layer. A file from the image counts as synced when we first see it
    there, and when it is replaced, as a start script does with a configuration file.
7.  The evidence names each file that may have `kept` unsynced data because of such a limitation, and says why.
8.  If the server syncs in a way that we cannot track, nothing is lost, and the evidence says why.

Example: a server writes and syncs "vote.tmp", renames it to "vote", and does not sync the folder. A power cut 2 s later
leaves the old "vote", and the new one as "vote.tmp".

Example: a server opens "term" with O_TRUNC, writes it and closes it. A power cut 2 s later leaves the old "term". If
the server has synced its log in the meantime, the power cut leaves an empty "term".
"""

from __future__ import annotations

import contextlib
import math
import os
import stat
import time
import weakref
from collections.abc import Iterator
from typing import Any, Callable, NamedTuple

from onethrone.nemesis.injector import inotify
from onethrone.nemesis.injector.disk.data_files import (
    CHUNK_BYTES,
    NAMED_MAX,
    DataDirectory,
    Listing,
    chunks,
    files_in,
    opened,
    set_attributes,
)
from onethrone.nemesis.injector.disk.snapshots import BLOCK_BYTES, FileSnapshot
from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.sandbox import Layers

WRITEBACK_S = 30.0
"""Seconds after which Linux writes a file without being asked (`vm.dirty_expire_centisecs`)."""
COMMIT_S = 5.0
"""Seconds after which ext4 commits its journal without being asked."""
FLUSH_S = 10.0
"""Seconds until a write that ext4 has started is durable. It may wait 5 s in the disk's queue (`write_expire` of the
deadline scheduler), and its blocks then read as zeros until the next commit marks them as written."""
TICK_S = 1.0
"""Seconds between two calls of `tick`, and at least between two checkpoints."""
FILES_MAX = 2000
"""Maximum number of files that are followed. Each takes a descriptor and a snapshot."""
FILE_BYTES_MAX, BYTES_MAX = 128 << 20, 256 << 20
"""Maximum content, without holes, in the snapshot of one file, and in those of all."""
CPU_SHARE, BURST_S = 0.05, 0.1
"""A budget's share of one core, and the maximum seconds of CPU time that it can save up."""
COARSE_S = 0.02
"""Maximum seconds by which a file's timestamp may lag behind the real time."""

TOO_COSTLY = "it is too large to copy at each sync"


class _Budget:
    """A token bucket of CPU time. The server is blocked while we work, and must not miss deadlines because of us."""

    def __init__(self) -> None:
        self._empty_until = 0.0

    @property
    def has_time(self) -> bool:
        """Whether any CPU time is left in the budget."""
        return time.monotonic() >= self._empty_until

    @contextlib.contextmanager
    def spending(self) -> Iterator[None]:
        """Charges the CPU time that the `with` block uses to the budget."""
        since, used_s = max(self._empty_until, time.monotonic() - BURST_S / CPU_SHARE), time.thread_time()
        yield
        self._empty_until = since + (time.thread_time() - used_s) / CPU_SHARE


class _Truncation(NamedTuple):
    """A call that truncates a file to `size` bytes. We see it before the kernel does, so it may still fail."""

    size: int
    before: os.stat_result

    def has_happened(self, status: os.stat_result) -> bool:
        """Returns True if the file's current `status` shows a change in size or mtime since the call."""
        return (status.st_size, status.st_mtime_ns) != (self.before.st_size, self.before.st_mtime_ns)


class _File:
    """A tracked data file and its synced content. Our open descriptor keeps the kernel from reusing its inode."""

    def __init__(self, path: str) -> None:
        self.descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
        weakref.finalize(self, os.close, self.descriptor)  # a checkpoint may need a file that was deleted
        os.posix_fadvise(self.descriptor, 0, 0, os.POSIX_FADV_RANDOM)  # to ext4, a hole that was read ahead is no hole
        self.snapshot = FileSnapshot(0, 0, {})
        self.synchronous = self.synchronous_after_sync = False
        self.copies, self.tails = _Budget(), _Budget()
        self.writeback_at = time.monotonic() + WRITEBACK_S
        self.clean_mtime_ns: int | None = None
        """The file's mtime at its snapshot, or None once we have seen that it was written since."""
        self.truncation: _Truncation | None = None
        """The truncation that the snapshot does not reflect yet."""
        self.flushed_at = math.inf
        """When the write that ext4 has started at a close or a rename is durable."""

    def start_flush(self) -> None:
        """Records that ext4 has started to write the file, so its content becomes durable within FLUSH_S.

        Two ticks are subtracted, because we notice both the close and the deadline up to one tick late.
        """
        self.flushed_at = min(self.flushed_at, time.monotonic() + FLUSH_S - 2 * TICK_S)

    @property
    def status(self) -> os.stat_result:
        """The file's current `fstat` result."""
        return os.fstat(self.descriptor)

    @property
    def durable(self) -> FileSnapshot:
        """The content that a power cut would leave of the file, or an "unknown" snapshot if we cannot tell."""
        status = self.status
        if self.synchronous:
            return FileSnapshot.unknown(
                "it was opened for synchronous or direct writes, so all its writes count as synced"
            )
        if status.st_nlink > 1:  # the other link may be outside the run's folder
            return FileSnapshot.unknown("it has more than one hard link")
        if self.snapshot.is_whole and status.st_size < self.snapshot.size:  # such as after an allocation that failed
            return FileSnapshot.unknown("it is shorter than expected")
        return self.snapshot


class _Checkpoint(NamedTuple):
    """The data directory as a commit of the journal would leave it."""

    at: float
    listing: Listing
    files: dict[str, tuple[_File, FileSnapshot]]
    links: dict[str, str]

    def can_restore(self, file: _File) -> bool:
        """Returns True unless this checkpoint has only a partial snapshot of the file."""
        return all(snapshot.is_whole for own, snapshot in self.files.values() if own is file)


class UnsyncedWrites:
    """Tracks which of one server's writes are synced, across its restarts. Paths may lead through /proc.

    The methods that record a system call of the server raise OSError and Refused.
    """

    def __init__(self, directory: Callable[[], DataDirectory], layers: Layers | None = None) -> None:
        """`directory` is called at each use, so that it can refuse a folder that has become a link."""
        self._directory, self._layers = directory, layers
        self._files: dict[tuple[int, int], _File] = {}
        self._folders: dict[tuple[int, int], str] = {}
        """Both by device and inode. The names of folders are those of the last listing."""
        self._blocks = 0
        """The number of blocks in the snapshots of `_files`."""
        self._opening: set[str] = set()
        """The paths that the server has begun to open for synchronous writes. They may not exist yet."""
        self._checkpoints: list[_Checkpoint] = []
        """The checkpoints since the journal's last commit, oldest first."""
        self._kept_rename: tuple[float, str] | None = None
        """The time and the name of the last rename since then that we cannot undo."""
        self._closes = inotify.Inotify()
        self._awaiting_close: weakref.WeakValueDictionary[int, _File] = weakref.WeakValueDictionary()
        """The files that were truncated to nothing, and not closed since, by their watch in `_closes`."""
        self._listings = _Budget()
        self._all_synced_at = 0.0
        self.unmodeled = ""
        """Why we have lost track of what is synced, or "" while we have not."""

    # ---- the server's calls, each just before the kernel executes it ----

    def commit(self) -> None:
        """Records a journal commit, which makes all renames and truncations so far durable."""
        self._checkpoints, self._kept_rename = [], None
        for file in self._files.values():
            self._apply_truncation(file)

    def restart(self) -> None:
        """Records a server restart: commits the journal, and forgets truncations that a kill interrupted."""
        self.commit()
        for file in self._files.values():
            file.truncation = None

    def sync(self, path: str, part: tuple[int, int] | None = None, uncertainty: str = "") -> None:
        """Records a sync of a folder, a file, or the `part` of a file between two offsets.

        Commits the journal, and takes a snapshot of the file. `uncertainty` says why the snapshot may include unsynced
        data.
        """
        self.commit()
        file = self._file(path)
        if file is None:
            return
        if file.synchronous_after_sync:
            file.synchronous = True
        file.truncation = None
        if part and file.snapshot.is_whole and file.copies.has_time:
            length = part[1] - part[0]
            if length < file.status.st_size and len(file.snapshot.blocks) + length // BLOCK_BYTES < self._room(file):
                with file.copies.spending():
                    self._store(file, file.snapshot.next_range(file.descriptor, *part))
                return
        self._take_snapshot(file, uncertainty)

    def sync_all(self) -> None:
        """Records that everything in the data directory is synced, and takes a snapshot of every file."""
        self.commit()
        self._all_synced_at = time.time()
        self._survey()  # a file that a rename hides from this survey is recognized later by `_all_synced_at`
        for file in self._files.values():
            self._take_snapshot(file)

    def write_synchronously(self, path: str, after_sync: bool = False) -> bool:
        """Records that all writes to the file are durable. Returns False if there is no such file.

        That applies from now on, or with `after_sync` from the file's next sync on.
        """
        file = self._file(path)
        if file is not None:
            file.synchronous_after_sync = True
            if not after_sync:
                file.synchronous = True
        return file is not None

    def open_synchronously(self, path: str) -> None:
        """Records that the server is opening this path, which may not exist yet, for synchronous writes."""
        self.find_opened()
        if len(self._opening) >= FILES_MAX:
            raise Refused("it tried and failed to open more than %d files for synchronous writes" % FILES_MAX)
        self._opening.add(path)

    def find_opened(self) -> None:
        """Marks the files that were being opened for synchronous writes, and exist now, as synchronous.

        Call this before a file gets another name.
        """
        self._opening = {path for path in self._opening if not self.write_synchronously(path)}

    def rename(self, source: str, target: str) -> None:
        """Records a rename of a file or folder, and takes a checkpoint so that a power cut can undo it."""
        self.find_opened()
        file, replaces = self._file(source), os.path.lexists(target)
        # For a new file that was never synced, the worst is an empty one under its final name.
        is_covered = bool(file and not replaces and not file.snapshot.blocks) or self._checkpoint()
        names = [name for name in map(self._name, (source, target)) if name]
        if not is_covered or len(names) < 2 or self._is_from_image(os.path.join(self._directory().path, names[0])):
            self._checkpoints = []
            if names:
                self._kept_rename = (time.time(), names[-1])
        if file is None or not replaces:
            return
        if names and self._is_from_image(os.path.join(self._directory().path, names[-1])):
            self._take_snapshot(file)
        elif file.clean_mtime_ns != file.status.st_mtime_ns:  # a file that was just synced has nothing to flush
            file.start_flush()

    def allocate(self, path: str, size: int) -> None:
        """Records that the server extends the file to at least `size` bytes, which a power cut keeps."""
        file = self._file(path)
        if file is not None and size > max(file.status.st_size, file.snapshot.size):
            file.snapshot = file.snapshot._replace(size=size)

    def truncate(self, path: str, size: int) -> None:
        """Records that the server is about to shorten the file to `size` bytes, after taking a checkpoint."""
        path = self._host_path(path)
        if self._is_from_image(path):
            self.discard(path)
            return
        file = self._known_file(os.stat(path))
        if file is None:
            return
        self._checkpoint_before_discarding(file)
        file.truncation = _Truncation(size, file.status)
        if size == 0:  # the writes that the kernel was going to make durable go with the old content
            file.writeback_at, file.flushed_at = time.monotonic() + WRITEBACK_S, math.inf
            self._flush_at_close(file)

    def discard(self, path: str) -> None:
        """Records that the server removes data from the file in a way that we do not model.

        The file's synced content is unknown until its next snapshot.
        """
        file = self._known_file(os.stat(self._host_path(path)))
        if file is not None and file.snapshot.size:
            self._checkpoint_before_discarding(file)
            self._store(file, FileSnapshot.unknown("a part of it was discarded, and it was not synced since"))

    # ---- the supervisor's requests ----

    def settle(self) -> dict[str, Any]:
        """Marks all data as synced, and returns {}. A failure sets `unmodeled` instead of raising."""
        with self._giving_up():
            self.sync_all()
        return {}

    def tick(self) -> None:
        """Simulates the kernel's background commits and writeback, and retakes incomplete snapshots.

        Call this every TICK_S.
        """
        self._expire()
        self._prune()
        self._flush_closed_files()
        if self.unmodeled or not self._listings.has_time:
            return
        with self._giving_up(), self._listings.spending():
            files, now = self._survey().files, time.monotonic()
            for file in sorted((file for file, _ in files.values()), key=lambda file: file.writeback_at):
                if file.clean_mtime_ns not in (None, file.status.st_mtime_ns):
                    file.clean_mtime_ns, file.writeback_at = None, now + WRITEBACK_S - TICK_S
                if time.monotonic() - now < TICK_S * CPU_SHARE:
                    self._catch_up(file)

    def lose(self) -> dict[str, Any]:
        """Simulates a power cut by rolling the data directory back to what was synced. The server must be down.

        Returns the lost bytes and files. Returns `unmodeled` instead if we lost track and changed nothing, or `error`
        if the rollback failed.
        """
        with self._giving_up():
            self.find_opened()
            self._expire()
            for file in self._files.values():
                if time.monotonic() >= file.flushed_at:  # a tick may have had no time for it
                    self._take_snapshot(file)
            root, now = self._directory().path, self._survey()
        if self.unmodeled:
            return {"unmodeled": self.unmodeled}
        state = self._checkpoints[0] if self._checkpoints else now
        kept = self._kept(state)
        try:
            lost = _restore(root, state, now)
        except (OSError, Refused) as error:
            return {"error": str(error)}
        self._files, self._opening, self._blocks = {}, set(), 0
        self.settle()
        names = sorted((name for name in lost if lost[name]), key=lambda name: (-lost[name], name))
        evidence = {"lost_bytes": sum(lost.values()), "lost_files": len(names), "files": names[:NAMED_MAX]}
        return {**evidence, "kept": kept} if kept else evidence

    def _kept(self, state: _Checkpoint) -> dict[str, str]:
        """Returns up to NAMED_MAX files that may keep unsynced data after a rollback to `state`, with reasons."""
        since = max(self._all_synced_at - COARSE_S, time.time() - WRITEBACK_S)
        kept = {name: own.uncertainty for name, (file, own) in state.files.items() if file.status.st_mtime > since}
        if self._kept_rename and time.time() - self._kept_rename[0] < COMMIT_S:
            kept[self._kept_rename[1]] = "its rename cannot be undone"
        return {name: kept[name] for name in sorted(filter(kept.get, kept))[:NAMED_MAX]}

    @contextlib.contextmanager
    def _giving_up(self) -> Iterator[None]:
        """Suppresses OSError and Refused in the `with` block, and stores the first error in `unmodeled`."""
        try:
            yield
        except (OSError, Refused) as error:
            self.unmodeled = self.unmodeled or str(error)

    # ---- snapshots ----

    def _take_snapshot(self, file: _File, uncertainty: str = "") -> None:
        """Takes a snapshot of the file's current content, which counts as synced from now on.

        If the CPU or memory budget is used up, the snapshot covers only the file's tail, or only its size.
        """
        status, snapshot = file.status, None
        file.clean_mtime_ns, file.writeback_at = status.st_mtime_ns, time.monotonic() + WRITEBACK_S
        self._apply_truncation(file)
        file.truncation, file.flushed_at = None, math.inf
        if file.synchronous:
            return
        if file.copies.has_time or status.st_size <= BLOCK_BYTES:
            with file.copies.spending() if file.copies.has_time else contextlib.nullcontext():
                snapshot = file.snapshot.next(file.descriptor, self._room(file))
        if snapshot is None and file.tails.has_time:  # on tmpfs, the search through 64 MB of allocated space takes 5 ms
            with file.tails.spending():
                snapshot = file.snapshot.next_tail(file.descriptor)
        snapshot = snapshot or FileSnapshot(status.st_size, status.st_size, {})
        self._store(file, snapshot._replace(uncertainty=uncertainty if snapshot.is_whole else TOO_COSTLY))

    def _catch_up(self, file: _File) -> None:
        """Takes a new snapshot if the kernel would have written the file by now, or to complete a partial one."""
        # Even if its modification time is the same: a write to a mapping may not change that.
        if time.monotonic() >= min(file.writeback_at, file.flushed_at):
            self._take_snapshot(file)
        elif not file.snapshot.is_whole and (
            file.clean_mtime_ns is not None or file.snapshot.uncertainty != TOO_COSTLY
        ):
            self._take_snapshot(file, file.snapshot.uncertainty)

    def _room(self, file: _File) -> int:
        """Returns the maximum number of blocks that the memory limits allow in the file's next snapshot."""
        free = BYTES_MAX // BLOCK_BYTES - self._blocks + len(file.snapshot.blocks)
        return min(free, FILE_BYTES_MAX // BLOCK_BYTES)

    def _store(self, file: _File, snapshot: FileSnapshot) -> None:
        """Replaces the file's snapshot, and updates the total number of stored blocks."""
        self._blocks += len(snapshot.blocks) - len(file.snapshot.blocks)
        file.snapshot = snapshot

    # ---- truncations ----

    def _apply_truncation(self, file: _File) -> None:
        """Shortens the file's snapshot, if the file shows that its pending truncation has happened."""
        if file.truncation is not None and file.truncation.has_happened(file.status):
            self._store(file, file.snapshot.truncated(file.descriptor, file.truncation.size))
            file.truncation = None

    def _flush_at_close(self, file: _File) -> None:
        """Watches for the next close of a truncated file, at which ext4 starts to write it."""
        watch = self._closes.watch("/proc/self/fd/%d" % file.descriptor, inotify.CLOSED | inotify.ONCE)
        if watch < 0:  # we will not see the close, so we assume that it follows at once
            file.start_flush()
        else:
            self._awaiting_close[watch] = file

    def _flush_closed_files(self) -> None:
        """Records that ext4 has started to write each watched file that was closed meanwhile."""
        while self._awaiting_close and (events := list(self._closes.changed())):
            for watch, _ in events:
                if file := self._awaiting_close.pop(watch, None):
                    file.start_flush()

    # ---- checkpoints ----

    def _checkpoint_before_discarding(self, file: _File) -> None:
        """Takes a checkpoint before the file loses data, and drops those that cannot restore it."""
        if file.snapshot.size:
            self._checkpoint()
            self._checkpoints = [checkpoint for checkpoint in self._checkpoints if checkpoint.can_restore(file)]

    def _checkpoint(self) -> bool:
        """Takes a checkpoint, unless there is a recent one or no CPU budget. Returns True if any exists."""
        if self._listings.has_time and not (self._checkpoints and time.time() - self._checkpoints[-1].at < TICK_S):
            with self._listings.spending():
                first = self._survey()
                for file, snapshot in first.files.values():
                    if not snapshot.is_whole and snapshot.uncertainty != TOO_COSTLY:
                        self._take_snapshot(file, file.snapshot.uncertainty)
                second = self._survey()
            # Other threads still run, so one listing may show no single instant.
            if not _moved(first, second) and second.files.keys() == files_in(second.listing).keys():
                self._checkpoints.append(second)
        return bool(self._checkpoints)

    def _expire(self) -> None:
        """Drops the checkpoints that are older than the journal's last commit, by timer or synchronous write."""
        written = [file.status.st_ctime + COARSE_S for file in self._files.values() if file.synchronous]
        committed_at = max([time.time() - COMMIT_S, *written])
        self._checkpoints = [checkpoint for checkpoint in self._checkpoints if checkpoint.at > committed_at]

    def _survey(self) -> _Checkpoint:
        """Lists the data directory, starts to track any new files, and returns the state as a checkpoint."""
        directory = self._directory()
        state = _Checkpoint(time.time(), directory.listing(), {}, {})
        self._folders = {_key(os.stat(directory.path)): ""} if state.listing else {}
        for name, status in state.listing.items():
            path = os.path.join(directory.path, name)
            if stat.S_ISDIR(status.st_mode):
                self._folders[_key(status)] = name
            elif stat.S_ISLNK(status.st_mode):
                with contextlib.suppress(FileNotFoundError):
                    state.links[name] = os.readlink(path)
            elif file := self._known_file(status) or self._file(path):
                state.files[name] = file, file.durable
        return state

    def _name(self, path: str) -> str | None:
        """Returns the path relative to the data directory, or None if it is not data or its folder is new to us."""
        with contextlib.suppress(OSError, KeyError):
            folder, base = os.path.split(path.rstrip("/"))
            name = os.path.join(self._folders[_key(os.stat(self._host_path(folder)))], base)
            return None if self._directory().has_installed(name) else name
        return None

    # ---- files ----

    def _is_from_image(self, path: str) -> bool:
        """Returns True if the server runs in a container whose image also has this file."""
        return self._layers is not None and self._layers.is_from_image(path)

    def _host_path(self, path: str) -> str:
        """Translates a path inside the server's container to its writable layer. Other paths are unchanged."""
        if self._layers is not None and os.stat(path).st_dev != os.stat(self._directory().path).st_dev:
            return self._layers.writable_path(path)
        return path

    def _file(self, path: str) -> _File | None:
        """Returns the tracked file at this path, starting to track it if needed, or None if it is no regular file."""
        with contextlib.suppress(FileNotFoundError, NotADirectoryError):
            path = self._host_path(path)
            status = os.stat(path)
            if stat.S_ISREG(status.st_mode):
                return self._known_file(status) or self._follow(path)
        return None

    def _known_file(self, status: os.stat_result) -> _File | None:
        """Returns the tracked file with this device and inode, or None. Applies its pending truncation."""
        file = self._files.get(_key(status))
        if file is not None:
            self._apply_truncation(file)
        return file

    def _follow(self, path: str) -> _File:
        """Starts to track the file at this path, and returns it. Raises Refused beyond FILES_MAX files."""
        if len(self._files) >= FILES_MAX:
            self._prune()
        if len(self._files) >= FILES_MAX:
            raise Refused("it has more than %d files" % FILES_MAX)
        file = _File(path)
        status = file.status
        if self._is_from_image(path):
            file.snapshot = FileSnapshot.unknown("it comes from the container image, and was never synced")
        elif status.st_size and status.st_mtime < max(self._all_synced_at, time.time() - WRITEBACK_S):
            file.snapshot = FileSnapshot.unknown("it was moved here, and not synced since")
        return self._files.setdefault(_key(status), file)

    def _prune(self) -> None:
        """Stops tracking deleted files, so that their disk space is freed."""
        self._files = {key: file for key, file in self._files.items() if file.status.st_nlink}
        self._blocks = sum(len(file.snapshot.blocks) for file in self._files.values())


def _key(status: os.stat_result) -> tuple[int, int]:
    """Returns the device and the inode, which identify a file regardless of its name."""
    return status.st_dev, status.st_ino


def _moved(first: _Checkpoint, second: _Checkpoint) -> list[str]:
    """Returns the names that were added, removed or replaced between two checkpoints, parents first."""

    def entry(state: _Checkpoint, name: str) -> object:
        return state.files[name][0] if name in state.files else state.links.get(name, name in state.listing)

    return sorted(name for name in {*first.listing, *second.listing} if entry(first, name) != entry(second, name))


def _restore(root: str, state: _Checkpoint, now: _Checkpoint) -> dict[str, int]:
    """Rolls the data directory `root` back from `now` to `state`. Returns the number of lost bytes by file name."""
    moved = _moved(state, now)
    lost = {name: now.listing[name].st_size for name in moved if name in now.files}
    for path in (os.path.join(root, name) for name in reversed(moved) if name in now.listing):
        if not stat.S_ISDIR(os.lstat(path).st_mode):
            os.unlink(path)
        elif not os.listdir(path):  # a socket or a log of the run may be left
            os.rmdir(path)
    for name in filter(state.listing.get, moved):
        _recreate(os.path.join(root, name), state, name)
    for name, (file, snapshot) in state.files.items():
        path = os.path.join(root, name)
        if os.lstat(path).st_nlink == 1 and snapshot.differs(file.descriptor):  # a program that runs cannot be opened
            with opened(path, os.O_RDWR) as descriptor:
                lost[name] = max(lost.get(name, 0), snapshot.put_back(descriptor))
    return lost


def _recreate(path: str, state: _Checkpoint, name: str) -> None:
    """Creates at `path` the symlink, file or folder that had this name in the checkpoint, with its attributes."""
    if os.path.lexists(path):  # an overlay's mark for a deleted file of the image
        os.unlink(path)
    if name in state.links:
        os.symlink(state.links[name], path)
    elif name in state.files:
        file = state.files[name][0]
        with open(path, "xb") as copy:
            for offset in chunks(file.descriptor, copy.truncate(file.status.st_size)):
                copy.seek(offset)
                copy.write(os.pread(file.descriptor, CHUNK_BYTES, offset))
    else:
        os.mkdir(path)
    set_attributes(path, state.listing[name])
