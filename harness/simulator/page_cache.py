"""The writes that a server has not synced, which a power cut loses.

The correct server syncs all that it writes before it continues (`node.agent.storage`), so it loses nothing.
Some planted bugs do not (`Core.unsynced`).  The rules are those that Linux gives for any file system:

1.  Without a sync, a write is on the disk when the kernel has written it by itself, `WRITEBACK_S` later.
2.  A file that was renamed over another is durable once the folder is synced.  Until then a power cut brings the
    old file back, and all that was appended to the new one is lost with it, synced or not.
3.  The death of a process loses nothing.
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
        """By file: what is not on the disk yet, and since when."""

    def write(self, now: int, effect: StorageEffect) -> None:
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
        """Replace the disk's contents, as a disk does that lied about its syncs."""
        self._on_disk = disk.copy()
        self._waiting.clear()

    def _syncs(self, effect: StorageEffect, waiting: list[tuple[int, StorageEffect]]) -> bool:
        """Whether the server brings the effect to the disk, and with it whatever waits for the same file."""
        if isinstance(effect, AppendTxns):
            return UNSYNCED_LOG not in self._unsynced and all(isinstance(other, AppendTxns) for _, other in waiting)
        if isinstance(effect, StoreEpoch) and UNSYNCED_EPOCHS in self._unsynced:
            return False
        return UNSYNCED_DIRECTORY not in self._unsynced

    def _write_back(self, waiting: list[tuple[int, StorageEffect]], until: int) -> None:
        while waiting and waiting[0][0] <= until:
            self._on_disk.perform(waiting.pop(0)[1])
