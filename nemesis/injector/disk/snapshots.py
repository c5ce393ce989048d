"""A file's content at one instant, held in memory for a power cut to put back (`nemesis.injector.disk.unsynced`).

Holes are not read, zeros are not stored, and a block that has not changed is shared with the snapshot before.

Example: etcd allocates 64 MB for its log, and writes 5,000 bytes. The snapshot has that size, and one block.
"""

from __future__ import annotations

import errno
import os
import sys
from collections.abc import Iterator
from typing import NamedTuple

from onethrone.nemesis.injector.errors import Refused

BLOCK_BYTES = 64 << 10
PAGE_BYTES = 4096
"""The unit in which ext4 writes a file."""
_ZEROS = bytes(BLOCK_BYTES)


class FileSnapshot(NamedTuple):
    """The content of a file of `size` bytes at one instant, known from offset `start` on.

    `blocks` has the data by offset, and the gaps between blocks are zeros.
    """

    size: int
    start: int
    blocks: dict[int, bytes]
    uncertainty: str = ""
    """Why restoring this snapshot may leave unsynced data in the file, or "" if it cannot."""

    @classmethod
    def unknown(cls, uncertainty: str) -> FileSnapshot:
        """Returns a snapshot of unknown content, which leaves the file unchanged when it is restored."""
        return cls(sys.maxsize, sys.maxsize, {}, uncertainty)

    @property
    def is_whole(self) -> bool:
        """Whether the snapshot covers the whole file, and not just its tail."""
        return not self.start

    def next(self, descriptor: int, blocks_max: int) -> FileSnapshot | None:
        """Returns a new snapshot of the whole file, or None if it has more than `blocks_max` blocks."""
        size = os.fstat(descriptor).st_size
        offsets = _used_blocks(descriptor, 0, size)
        return FileSnapshot(size, 0, self._read(descriptor, offsets, size)) if len(offsets) <= blocks_max else None

    def next_tail(self, descriptor: int) -> FileSnapshot:
        """Returns a new snapshot of only the file's last block, which is enough to undo an append."""
        size = os.fstat(descriptor).st_size
        last = _used_blocks(descriptor, max(self.blocks, default=0), size)[-1:]
        return FileSnapshot(size, min(last, default=size), self._read(descriptor, last, size))

    def next_range(self, descriptor: int, start: int, end: int) -> FileSnapshot:
        """Returns a copy of this snapshot in which the bytes from `start` to `end` are read again from the file."""
        end, blocks = min(end, os.fstat(descriptor).st_size), dict(self.blocks)
        for offset, new in self._read(descriptor, _used_blocks(descriptor, start, end), end, zeros=True).items():
            old, first = blocks.get(offset, b"").ljust(len(new), b"\0"), max(0, start - offset)
            blocks[offset] = old[:first] + new[first:] + old[len(new) :]
        return self._replace(size=max(self.size, end), blocks=blocks)

    def truncated(self, descriptor: int, size: int) -> FileSnapshot:
        """Returns a snapshot of what is durable once the file's truncation to `size` bytes is committed.

        If the new end is inside a page, ext4 zeroes the rest of that page, and writes the page with the commit.
        """
        if size and not self.is_whole:
            return FileSnapshot.unknown("it was truncated, and not synced since")
        page_start = size - size % PAGE_BYTES
        blocks = {offset: block[: page_start - offset] for offset, block in self.blocks.items() if offset < page_start}
        shortened = FileSnapshot(page_start, 0, blocks, self.uncertainty if size else "")
        if size == page_start:
            return shortened
        return shortened.next_range(descriptor, page_start, page_start + PAGE_BYTES)

    def _read(self, descriptor: int, offsets: list[int], size: int, zeros: bool = False) -> dict[int, bytes]:
        """Reads the blocks at these offsets, up to `size`. Full blocks of zeros are left out unless `zeros` is set.

        An unchanged block shares its memory with this snapshot.
        """
        blocks = {}
        for offset in offsets:
            old, new = self.blocks.get(offset, b""), os.pread(descriptor, min(BLOCK_BYTES, size - offset), offset)
            if zeros or new != _ZEROS:
                blocks[offset] = old if old == new else new
        return blocks

    def differs(self, descriptor: int) -> bool:
        """Returns True if `put_back` would change the file."""
        return self._has_other_size(descriptor) or any(self._changes(descriptor))

    def put_back(self, descriptor: int) -> int:
        """Rolls the file back to this snapshot, and returns the number of bytes lost. Raises OSError and Refused."""
        lost = 0
        for offset, old, new in self._changes(descriptor):
            # Count the bytes that differ, which are the nonzero bytes of the XOR.
            difference = int.from_bytes(old, "little") ^ int.from_bytes(new, "little")
            lost += len(old) - difference.to_bytes(len(old), "little").count(0)
            if offset < self.size and os.pwrite(descriptor, old, offset) != len(old):
                raise Refused("could not roll back one of the server's data files")
        if self._has_other_size(descriptor):
            os.ftruncate(descriptor, self.size)
        return lost

    def _has_other_size(self, descriptor: int) -> bool:
        """Returns True if the file has grown since this snapshot, or has shrunk and the snapshot is whole."""
        size = os.fstat(descriptor).st_size
        return size > self.size or (size < self.size and self.is_whole)

    def _changes(self, descriptor: int) -> Iterator[tuple[int, bytes, bytes]]:
        """Yields the offset, the old content and the new content of each block that differs from the snapshot."""
        for block in sorted({*self.blocks, *_used_blocks(descriptor, self.start, os.fstat(descriptor).st_size)}):
            offset = max(block, self.start)
            new = os.pread(descriptor, block + BLOCK_BYTES - offset, offset)
            old = self.blocks.get(offset, b"").ljust(len(new), b"\0")
            if new != old:
                yield offset, old, new


def _used_blocks(descriptor: int, start: int, end: int) -> list[int]:
    """Returns the offsets of the file's blocks between `start` and `end` that are not entirely holes."""
    offsets: list[int] = []
    try:
        while start < end and (start := os.lseek(descriptor, start, os.SEEK_DATA)) < end:
            hole = max(start + 1, min(end, os.lseek(descriptor, start, os.SEEK_HOLE)))
            offsets += range(start - start % BLOCK_BYTES, hole, BLOCK_BYTES)
            start = offsets[-1] + BLOCK_BYTES
    except OSError as error:
        if error.errno != errno.ENXIO:  # the rest is a hole
            raise
    return offsets
