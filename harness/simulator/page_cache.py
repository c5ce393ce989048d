"""Tracks the writes that a server has not synced, which a power cut loses.

The correct server syncs every write before it continues (`node.agent.storage`), so it loses nothing. Some planted bugs
skip a sync (`Core.unsynced`). The rules are what Linux guarantees for any file system:

1.  Without a sync, a write reaches the disk when the kernel writes it back, `WRITEBACK_S` seconds later.
2.  A file that was renamed over another is durable once the folder is synced. Until then, a power cut restores the old
    file, and everything that was appended to the new file is lost, whether it was synced or not.
3.  Killing a process loses nothing.
"""

from __future__ import annotations

from onethrone.harness.simulator.clock import SECOND
from onethrone.node.agent.storage import (
    LOG,
    Disk,
    StorageEffect,
)
from onethrone.node.protocol.core import UNSYNCED_DIRECTORY, UNSYNCED_EPOCHS, UNSYNCED_LOG
from onethrone.node.protocol.events import AppendTxns, Durable, StoreEpoch

WRITEBACK_S = 30
"""The kernel's default, vm.dirty_expire_centisecs."""


class PageCache:
    """Tracks which of a host's writes have reached the disk."""

    def __init__(self, unsynced: tuple[str, ...]) -> None:
        self._unsynced = unsynced
        self._on_disk = Disk(Durable(0, 0, 0, b"", ()))
        self._waiting: dict[str, list[tuple[int, StorageEffect]]] = {}
        """For each file, the writes that have not reached the disk yet, each with its time."""

    def write(self, now: int, effect: StorageEffect) -> None:
        """Records a write. It reaches the disk now if the server syncs it, and otherwise after `WRITEBACK_S`."""
        file = effect.name if isinstance(effect, StoreEpoch) else LOG
        waiting = self._waiting.setdefault(file, [])
        waiting.append((now, effect))
        self._write_back(waiting, now if self._syncs(effect, waiting) else now - WRITEBACK_S * SECOND)

    def cut_power(self, now: int) -> tuple[Disk, bool]:
        """Return the disk's contents after a power cut, and whether any write was lost."""
        for waiting in self._waiting.values():
            self._write_back(waiting, now - WRITEBACK_S * SECOND)
        lost = any(self._waiting.values())
        self._waiting.clear()
        return self._on_disk.copy(), lost

    def reset_to(self, disk: Disk) -> None:
        """Replaces the durable contents with a copy of `disk`, and forgets all unsynced writes."""
        self._on_disk = disk.copy()
        self._waiting.clear()

    def _syncs(self, effect: StorageEffect, waiting: list[tuple[int, StorageEffect]]) -> bool:
        """Returns True if the server makes this write durable, along with the file's other `waiting` writes."""
        if isinstance(effect, AppendTxns):
            return UNSYNCED_LOG not in self._unsynced and all(isinstance(other, AppendTxns) for _, other in waiting)
        if isinstance(effect, StoreEpoch) and UNSYNCED_EPOCHS in self._unsynced:
            return False
        return UNSYNCED_DIRECTORY not in self._unsynced

    def _write_back(self, waiting: list[tuple[int, StorageEffect]], until: int) -> None:
        """Moves the `waiting` writes that were made up to the time `until` to the disk."""
        while waiting and waiting[0][0] <= until:
            self._on_disk.perform(waiting.pop(0)[1])
