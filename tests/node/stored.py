"""A server's storage, driven through its life and restarted."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import pytest

import onethrone.node.agent.storage
from onethrone.node.agent.storage import Storage, StorageEffect
from onethrone.node.protocol.events import AppendTxns, Durable, StoreEpoch, StoreSnapshot, TruncateLog
from onethrone.node.wire.messages import Txn

EMPTY = Durable(0, 0, 0, b"", ())


def txn(zxid: int, record: bytes = b"record") -> Txn:
    return Txn(zxid, 1, 2, 3, 1, record)


def start(folder: Path, notes: list[str] | None = None) -> tuple[Storage, Durable]:
    storage = Storage(str(folder), lambda level, text: (notes if notes is not None else []).append(text))
    try:
        return storage, storage.load()
    except BaseException:
        storage.close()
        raise


def restart(folder: Path, notes: list[str] | None = None) -> Durable:
    storage, durable = start(folder, notes)
    storage.close()
    return durable


class Crash(BaseException):
    """The power goes."""


class CrashingOs:
    """The `os` module until its n-th change of a file, where the power goes.

    `torn` is the share of the last write that reaches the disk.  With `lose_unsynced`, what was written before and not
    synced is lost, and so is a rename whose folder was not: the operating system may keep both in memory until then.
    """

    def __init__(self, crash_at: int, torn: float, lose_unsynced: bool) -> None:
        self.left = crash_at
        self.torn = torn
        self.lose_unsynced = lose_unsynced
        self.synced_size: dict[str, int] = {}
        self.renamed: list[tuple[str, str, bytes | None, bytes]] = []

    def __getattr__(self, name: str) -> Any:
        return getattr(os, name)

    def _step(self) -> bool:
        self.left -= 1
        return self.left < 0

    def _crash(self) -> None:
        if self.lose_unsynced:
            for path, size in self.synced_size.items():
                os.truncate(path, size)
            for source, target, before, content in reversed(self.renamed):
                Path(source).write_bytes(content)
                Path(target).unlink() if before is None else Path(target).write_bytes(before)
        raise Crash

    def write(self, fd: int, data: bytes) -> int:
        if self._step():
            os.write(fd, bytes(data)[: int(len(data) * self.torn)])
            self._crash()
        self.synced_size.setdefault(os.readlink(f"/proc/self/fd/{fd}"), os.fstat(fd).st_size)
        return os.write(fd, data)

    def rename(self, source: str, target: str) -> None:
        if self._step():
            self._crash()
        before = Path(target).read_bytes() if os.path.exists(target) else None
        self.renamed.append((source, target, before, Path(source).read_bytes()))
        self.synced_size.pop(target, None)  # that was another file
        if source in self.synced_size:
            self.synced_size[target] = self.synced_size.pop(source)
        os.rename(source, target)

    def fsync(self, fd: int) -> None:
        if self._step():
            self._crash()
        os.fsync(fd)
        self.synced_size.pop(os.readlink(f"/proc/self/fd/{fd}"), None)
        if os.path.isdir(f"/proc/self/fd/{fd}"):
            self.renamed.clear()

    def fdatasync(self, fd: int) -> None:
        if self._step():
            self._crash()
        os.fdatasync(fd)
        self.synced_size.pop(os.readlink(f"/proc/self/fd/{fd}"), None)


STORAGE_STEPS: list[StorageEffect] = [
    StoreEpoch("acceptedEpoch", 1),
    StoreEpoch("currentEpoch", 1),
    AppendTxns((txn(0x100000001), txn(0x100000002))),
    AppendTxns((txn(0x100000003),)),
    StoreEpoch("acceptedEpoch", 2),
    TruncateLog(0x100000002),
    AppendTxns((txn(0x200000001), txn(0x200000002))),  # synchronised by the leader of 2 ...
    StoreEpoch("currentEpoch", 2),  # ... and only then said
    StoreEpoch("acceptedEpoch", 3),
    StoreSnapshot(0x300000001, b"a whole database"),
    AppendTxns((txn(0x300000002),)),
    StoreEpoch("currentEpoch", 3),
    AppendTxns((txn(0x300000003),)),
    StoreSnapshot(0x300000002, b"the older part of the log", (txn(0x300000003), txn(0x300000004))),
    AppendTxns((txn(0x300000005),)),
]


def live(
    folder: Path,
    monkeypatch: pytest.MonkeyPatch,
    crash: tuple[int, float, bool],
    incarnation: list[StorageEffect] = STORAGE_STEPS,
    unsynced: tuple[str, ...] = (),
) -> tuple[int, bool]:
    """Runs the life until the crash; how many of its effects were done, and whether it came to its end."""
    done, storage = -1, None
    with monkeypatch.context() as patch:
        patch.setattr(onethrone.node.agent.storage, "os", CrashingOs(*crash))
        try:
            storage = Storage(str(folder), lambda level, text: None, unsynced)
            storage.load()
            for done, effect in enumerate(incarnation):  # noqa: B007 - it is looked at when the crash comes
                storage.perform(effect)
            return len(incarnation), True
        except Crash:
            return max(done, 0), False
        finally:
            if storage is not None:
                storage.close()
