"""The disk of a server, and every crash between and within its writes (protocol.md sections 4.2 to 4.4)."""

from __future__ import annotations

import itertools
import os
import shutil
import struct
import zlib
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

import onethrone.node.agent.storage
from onethrone.node.agent.storage import Disk, Storage, StorageEffect, StorageError
from onethrone.node.protocol.events import AppendTxns, Durable, StoreEpoch, StoreSnapshot, TruncateLog
from onethrone.node.wire.packets import encode_snapshot
from tests.node.stored import EMPTY, STORAGE_STEPS, Crash, CrashingOs, live, restart, start, txn

MARKER = 12
"""Bytes of a mark."""


def write(folder: Path, *effects: StorageEffect) -> None:
    storage, _ = start(folder)
    for effect in effects:
        storage.perform(effect)
    storage.close()


def test_a_fresh_server_has_epoch_0_and_writes_both_epoch_files(tmp_path: Path) -> None:
    notes: list[str] = []
    assert restart(tmp_path, notes) == EMPTY
    assert (tmp_path / "version-2/acceptedEpoch").read_bytes() == b"0"
    assert (tmp_path / "version-2/currentEpoch").read_bytes() == b"0"
    assert any("acceptedEpoch not found! Creating with a reasonable default of 0" in note for note in notes)


def test_epoch_files_hold_decimals_without_newline_as_zookeepers(tmp_path: Path) -> None:
    write(tmp_path, StoreEpoch("acceptedEpoch", 15), StoreEpoch("currentEpoch", 15))
    assert (tmp_path / "version-2/acceptedEpoch").read_bytes() == b"15"
    (tmp_path / "version-2/currentEpoch").write_bytes(b"14\n")
    assert restart(tmp_path)[:2] == (15, 14)


def test_what_was_stored_is_there_after_a_restart(tmp_path: Path) -> None:
    snapshot = encode_snapshot({"/a": b"1"})
    effects: list[StorageEffect] = [
        StoreEpoch("acceptedEpoch", 2),
        StoreSnapshot(0x100000005, snapshot),
        StoreEpoch("currentEpoch", 2),
        AppendTxns((txn(0x200000001), txn(0x200000002))),
        AppendTxns((txn(0x200000003),)),
        TruncateLog(0x200000001),
        AppendTxns((txn(0x200000004),)),
    ]
    write(tmp_path, *effects)
    assert restart(tmp_path) == Durable(2, 2, 0x100000005, snapshot, (txn(0x200000001), txn(0x200000004)))


def test_truncation_cuts_within_one_append_and_keeps_the_snapshot(tmp_path: Path) -> None:
    write(tmp_path, StoreEpoch("acceptedEpoch", 1), StoreEpoch("currentEpoch", 1), StoreSnapshot(4, b"snap"))
    write(tmp_path, AppendTxns((txn(5), txn(6), txn(7))), TruncateLog(6))
    assert restart(tmp_path)[2:] == (4, b"snap", (txn(5), txn(6)))
    write(tmp_path, TruncateLog(4))
    assert restart(tmp_path)[2:] == (4, b"snap", ())


@pytest.mark.parametrize(
    ("accepted", "current", "last_zxid", "starts_with"),
    [
        (b"5", b"5", 0x500000001, (5, 5)),
        (b"6", b"4", 0x400000009, (6, 4)),
        (None, b"5", 0x500000001, (5, 5)),
        (b"5", None, 0x500000001, (5, 5)),
        (b"7", None, 0x500000001, (7, 5)),
        (b"5", b"4", 0x500000001, (5, 5)),  # a crash between the log and currentEpoch: ZOOKEEPER-4269
        (b"4", b"4", 0x500000001, "older than the last zxid"),
        (b"4", b"5", 0x400000001, "is less than the current epoch"),
        (None, b"5", 0x400000001, "is less than the current epoch"),
        (b"five", b"5", 0x500000001, "an epoch"),
        (b"", b"5", 0x500000001, "an epoch"),
        (b"--5", b"5", 0x500000001, "'--5' is not an epoch"),
        (b"99999999999", b"5", 0x500000001, "'99999999999' is not an epoch"),
        (b"2147483648", b"5", 0x500000001, "an epoch"),
        (b"-5", b"5", 0x500000001, "an epoch"),
        (b"5", b"5 \x1b[0m", 0x500000001, r"an epoch"),
        (b"5", b"9" * 30, 0x500000001, "an epoch"),
    ],
)
def test_epochs_are_checked_at_load_as_section_4_4_says(
    tmp_path: Path, accepted: bytes | None, current: bytes | None, last_zxid: int, starts_with: Any
) -> None:
    write(tmp_path, AppendTxns((txn(1),)), StoreEpoch("acceptedEpoch", 9), AppendTxns((txn(last_zxid),)))
    for name, content in (("acceptedEpoch", accepted), ("currentEpoch", current)):
        path = tmp_path / "version-2" / name
        path.unlink() if content is None else path.write_bytes(content)
    if isinstance(starts_with, tuple):
        assert restart(tmp_path)[:2] == starts_with
        assert restart(tmp_path)[:2] == starts_with
    else:
        with pytest.raises(StorageError, match=starts_with) as caught:
            restart(tmp_path)
        assert Path(caught.value.file).parent == tmp_path / "version-2"


def test_every_cut_of_the_last_append_is_repaired_and_logged(tmp_path: Path) -> None:
    write(tmp_path, AppendTxns((txn(1), txn(2))))
    log = tmp_path / "version-2/txnlog"
    whole = len(log.read_bytes())
    write(tmp_path, AppendTxns((txn(3), txn(4))))
    data = log.read_bytes()
    complete = len(data) - MARKER
    for size in range(whole, complete):
        for tail in (b"", bytes(complete - size)):  # the file may have got its size before its bytes
            log.write_bytes(data[:size] + tail)
            notes: list[str] = []
            assert restart(tmp_path, notes).log == (txn(1), txn(2))
            assert log.read_bytes() == data[:whole]
            assert [note for note in notes if "torn" in note] or data[:size] + tail == data[:whole]
    write(tmp_path, AppendTxns((txn(5),)))
    assert restart(tmp_path).log == (txn(1), txn(2), txn(5))


def test_a_last_record_without_its_marker_is_kept_synced_and_gets_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(tmp_path, AppendTxns((txn(1), txn(2))))
    log = tmp_path / "version-2/txnlog"
    data = log.read_bytes()
    complete = len(data) - MARKER
    for size in range(complete, len(data)):
        for tail in (b"", bytes(len(data) - size), bytes(len(data) - size) + b"torn"):
            log.write_bytes(data[:size] + tail)
            synced: list[bytes] = []

            def fsync(fd: int, synced: list[bytes] = synced) -> None:
                synced.append(log.read_bytes())

            with monkeypatch.context() as patch:
                patch.setattr(os, "fsync", fsync)
                assert restart(tmp_path).log == (txn(1), txn(2))
            assert data[:complete] in synced, "the mark would say what is not so"
            assert log.read_bytes() == data


def test_a_host_that_lost_a_marker_and_kept_the_next_record_lost_nothing(tmp_path: Path) -> None:
    """Mark and next record go to the disk together, in any order; the next record was not said to be done."""
    write(tmp_path, AppendTxns((txn(1),)))
    log = tmp_path / "version-2/txnlog"
    first_ends = len(log.read_bytes())
    write(tmp_path, AppendTxns((txn(2),)))
    data = log.read_bytes()
    without = data[: first_ends - MARKER] + bytes(MARKER) + data[first_ends:-MARKER]
    log.write_bytes(without)
    assert restart(tmp_path).log == (txn(1), txn(2))
    log.write_bytes(without[:-1])
    assert restart(tmp_path).log == (txn(1),)
    assert log.read_bytes() == data[:first_ends]


@pytest.mark.slow
@pytest.mark.parametrize(("records", "bit"), [(1, 0x01), (3, 0x40)])
def test_any_changed_byte_of_any_synced_record_is_refused_with_file_and_offset(
    tmp_path: Path, records: int, bit: int
) -> None:
    """The last record too: that it was acknowledged is what its mark is for."""
    write(tmp_path)
    log = tmp_path / "version-2/txnlog"
    begins = [0, len(log.read_bytes())]
    for number in range(records):
        write(tmp_path, AppendTxns((txn(number),)))
        begins.append(len(log.read_bytes()))
    data = log.read_bytes()
    for begin, end in itertools.pairwise(begins):
        for at in range(begin, end - MARKER if begin else end):
            changed = data[:at] + bytes([data[at] ^ bit]) + data[at + 1 :]
            log.write_bytes(changed)
            with pytest.raises(StorageError, match=f"corrupt at offset {begin}[:,]") as caught:
                restart(tmp_path)
            assert caught.value.file == str(log)
            assert log.read_bytes() == changed


def test_a_synced_record_that_became_zeros_is_refused(tmp_path: Path) -> None:
    """A sector that is gone looks like a torn write, but for the mark."""
    write(tmp_path, AppendTxns((txn(1),)))
    log = tmp_path / "version-2/txnlog"
    begin = len(log.read_bytes())
    write(tmp_path, AppendTxns((txn(2, bytes(2000)),)))
    data = log.read_bytes()
    log.write_bytes(data[:begin] + bytes(len(data) - MARKER - begin) + data[-MARKER:])
    with pytest.raises(StorageError, match=f"corrupt at offset {begin}, in a record that was synced"):
        restart(tmp_path)


def test_a_value_that_looks_like_a_record_or_a_marker_does_not_make_a_torn_write_damage(tmp_path: Path) -> None:
    """A client chooses its values, and may have read this source."""
    write(tmp_path)
    log = tmp_path / "version-2/txnlog"
    empty = log.read_bytes()
    write(tmp_path, AppendTxns((txn(1, b"first"),)))
    hostile = log.read_bytes()[len(empty) :] + struct.pack(">QI", 40, zlib.crc32(struct.pack(">Q", 40)))
    write(tmp_path, TruncateLog(0), AppendTxns((txn(2, hostile + b"end"),)))
    data = log.read_bytes()
    log.write_bytes(data[: -MARKER - 1])
    assert restart(tmp_path).log == ()
    assert log.read_bytes() == empty


def test_a_log_without_markers_is_read_and_gets_them(tmp_path: Path) -> None:
    """Version 1, in which a damaged last record cannot be told from a torn one."""
    first = AppendTxns((txn(1), txn(2)))
    write(tmp_path, first)
    log = tmp_path / "version-2/txnlog"
    marked = log.read_bytes()
    log.write_bytes(marked.replace(b"txnlog 2", b"txnlog 1")[:-MARKER])
    assert restart(tmp_path).log == (txn(1), txn(2))
    assert log.read_bytes() == marked
    log.write_bytes(marked.replace(b"txnlog 2", b"txnlog 1")[:-MARKER] + b"torn")
    assert restart(tmp_path).log == (txn(1), txn(2))
    assert log.read_bytes() == marked


def test_a_log_that_is_missing_beside_epochs_is_not_taken_for_an_empty_one(tmp_path: Path) -> None:
    """Its server would win over one with all transactions, and have them truncated."""
    storage = Storage(str(tmp_path), lambda *_: None)
    storage.load()
    storage.close()
    os.unlink(tmp_path / "version-2" / "txnlog")
    again = Storage(str(tmp_path), lambda *_: None)
    with pytest.raises(StorageError, match="txnlog: the log is missing, although the epoch files exist"):
        again.load()
    again.close()


def test_a_folder_that_zookeeper_wrote_is_refused(tmp_path: Path) -> None:
    (tmp_path / "version-2").mkdir()
    (tmp_path / "version-2/log.100000001").write_bytes(b"ZKLG")
    with pytest.raises(StorageError, match="written by ZooKeeper"):
        restart(tmp_path)


def test_a_folder_in_use_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(onethrone.node.agent.storage, "_LOCK_WAIT_S", 0.05)
    storage, _ = start(tmp_path)
    with pytest.raises(StorageError, match="another server is using"):
        restart(tmp_path)
    storage.close()
    assert restart(tmp_path) == EMPTY


def test_a_folder_that_cannot_be_made_is_refused(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(StorageError, match="Not a directory"):
        restart(tmp_path / "file")


# ---- crashes -----------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_crash_at_any_instant_leaves_what_was_reported_done_and_nothing_but_what_was_asked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Every prefix of the file operations, the last one whole, torn or undone; then a restart, and on to the end."""
    states = []
    disk = Disk(EMPTY)
    states.append(disk.load())
    for effect in STORAGE_STEPS:
        disk.perform(effect)
        states.append(disk.load())
    folder = tmp_path / "server"
    for torn, lose_unsynced in ((0.0, False), (0.4, True), (1.0, True), (1.0, False)):
        crashed_in, complete = set(), False
        for crash_at in range(200):
            done, complete = live(folder, monkeypatch, (crash_at, torn, lose_unsynced))
            crashed_in.add(done)
            loaded = restart(folder)
            assert loaded in states[done : done + 2], (crash_at, torn, lose_unsynced, done, loaded)
            write(folder, *STORAGE_STEPS[states.index(loaded, done) :])
            assert restart(folder) == states[-1]
            shutil.rmtree(folder)
            if complete:
                break
        assert complete, "the crashes did not reach the end of the life"
        assert crashed_in == set(range(len(STORAGE_STEPS) + 1))


@pytest.mark.parametrize("created", ["", "data", "data/version-2"])
def test_a_folder_that_a_start_makes_outlasts_a_crash(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, created: str
) -> None:
    """A name that was made in a folder is on the disk once that folder is synced, and not when the new one is."""
    synced = []
    (tmp_path / created).mkdir(parents=True, exist_ok=True)
    with monkeypatch.context() as patch:
        patch.setattr(os, "fsync", lambda fd: synced.append(Path(os.readlink(f"/proc/self/fd/{fd}"))))
        Storage(str(tmp_path / "data"), lambda level, text: None).close()
    # The folder of the data is not ours to sync where it was there before us.
    above = tmp_path / "data"
    assert above in synced
    assert (tmp_path in synced) == (created == "")


def test_a_crash_during_the_repair_of_a_crash_is_repaired_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write(tmp_path, *STORAGE_STEPS[:7])  # the log is of epoch 2, currentEpoch still 1
    with (tmp_path / "version-2/txnlog").open("ab") as file:
        file.write(b"\0\0\0torn")
    for crash_at in range(9):
        copy = tmp_path / "copy"
        shutil.copytree(tmp_path / "version-2", copy / "version-2")
        with monkeypatch.context() as patch:
            patch.setattr(onethrone.node.agent.storage, "os", CrashingOs(crash_at, 0.5, True))
            storage = None
            try:
                storage = Storage(str(copy), lambda level, text: None)
                storage.load()
            except Crash:
                pass
            finally:
                if storage is not None:
                    storage.close()
        assert restart(copy)[:2] == (2, 2)
        shutil.rmtree(copy)


TXNS = st.builds(txn, st.integers(1, 40), st.binary(max_size=5))
EFFECTS = st.one_of(
    st.builds(AppendTxns, st.lists(TXNS, max_size=3).map(tuple)),
    st.builds(TruncateLog, st.integers(0, 40)),
    st.builds(
        StoreSnapshot,
        st.integers(0, 40),
        st.binary(min_size=1, max_size=9),
        st.lists(TXNS, max_size=3).map(tuple),
    ),
)


@pytest.mark.slow
@given(effects=st.lists(EFFECTS, max_size=8))
def test_files_hold_what_the_model_without_files_holds(
    tmp_path_factory: pytest.TempPathFactory, effects: list[StorageEffect]
) -> None:
    folder = tmp_path_factory.mktemp("server")
    disk = Disk(EMPTY)
    for effect in effects:
        disk.perform(effect)
    write(folder, *effects)
    assert restart(folder) == disk.load()
    shutil.rmtree(folder)
