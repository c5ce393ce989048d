"""What the transaction logs of ZooKeeper's servers show when they have ended (plugins/zookeeper/txn_log.py)."""

from __future__ import annotations

import contextlib
import struct
import zlib
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from onethrone.plugins.zookeeper import txn_log
from onethrone.plugins.zookeeper.txn_log import DataFolders, NotATransactionLog, transactions

RECORDED = Path(__file__).parent / "data"
"""Eight entries of the log of a real server, 3.8.0, that hit ZOOKEEPER-4394: the fifth was written before."""

HEADER = b"ZKLG" + struct.pack(">Iq", 2, 0)


def entry(zxid: int, what: bytes = b"create", digest: int | None = 7) -> bytes:
    data = struct.pack(">qiqqi", 1, 1, zxid, 1_797_606_179_728, 1) + what
    data += b"" if digest is None else struct.pack(">iq", 2, digest)
    return struct.pack(">qi", zlib.adler32(data), len(data)) + data + b"B"


def inspect_logs(tmp_path: Path, **logs: dict[str, bytes]) -> dict[str, dict[str, tuple[int, str]]]:
    """By host and signature, how often and what first, of servers with these files."""
    folders = {}
    for host, files in logs.items():
        folders[host] = tmp_path / host
        folders[host].mkdir()
        for name, data in files.items():
            (folders[host] / name.replace("_", ".")).write_bytes(data)
    by_host: dict[str, dict[str, tuple[int, str]]] = {host: {} for host in logs}
    for host, item in DataFolders().errors(folders):
        by_host[host][item.signature] = (item.count, item.line)
    return by_host


def test_writes_out_of_order_are_found_in_the_log_of_a_real_server() -> None:
    assert [(host, item.signature, item.count, item.line) for host, item in DataFolders().errors({"n2": RECORDED})] == [
        ("n2", txn_log.OUT_OF_ORDER, 4, "log.100000001: 0x100000b90 after 0x100000c2a")
    ]
    entries = list(transactions((RECORDED / "log.100000001").read_bytes()))
    assert len(entries) == 8
    assert all(item.intact and item.digest for item in entries)


def test_logs_in_order_that_a_kill_cut_are_nothing_wrong(tmp_path: Path) -> None:
    whole = HEADER + entry(1) + entry(2)
    cut = entry(4)[:-9] + bytes(100)
    files = {"log_1": whole + bytes(1000), "log_3": HEADER + entry(3) + cut, "log_5": b"", "log_6": bytes(16)}
    assert inspect_logs(
        tmp_path, n1=files, n2={"log_1": whole + entry(3)[:20], "acceptedEpoch": b"3", "currentEpoch": b"3"}
    ) == {
        "n1": {},
        "n2": {},
    }


def test_disorder_from_one_file_to_the_next_and_corruption_are_found(tmp_path: Path) -> None:
    damaged = bytearray(entry(6))
    damaged[50] ^= 1
    later = HEADER + entry(4) + entry(6) + entry(5) + bytes(damaged)
    epochs = {"acceptedEpoch": b"3", "currentEpoch": b"4\n"}
    assert inspect_logs(
        tmp_path, n1={"log_a": later, "log_1": HEADER + entry(5), **epochs}, n2={"log_1": b"no log at all" * 9}
    ) == {
        "n1": {
            txn_log.OUT_OF_ORDER: (2, "log.a: 0x4 after 0x5"),
            txn_log.WRONG_CHECKSUM: (1, "log.a: 0x6"),
            txn_log.EPOCHS: (1, "currentEpoch is 4, acceptedEpoch is 3"),
        },
        "n2": {txn_log.NO_LOG: (1, "log.1: it begins with b'no log a'")},
    }


def test_a_transaction_is_the_same_on_every_server(tmp_path: Path) -> None:
    ours = HEADER + entry(1) + entry(2) + entry(3)
    theirs = HEADER + entry(1, b"delete") + entry(2, digest=8) + entry(3, digest=None)
    assert inspect_logs(tmp_path, n1={"log_1": ours}, n2={"log_1": theirs})["n2"] == {
        txn_log.ZXID_REUSED: (1, "log.1: 0x1"),
        txn_log.TWO_DIGESTS: (1, "log.1: 0x2: 7 and 8"),
    }


@pytest.mark.slow
@given(st.binary(max_size=200), st.binary(max_size=60))
def test_a_file_may_hold_anything(after_header: bytes, record: bytes) -> None:
    for data in (after_header, HEADER + after_header, HEADER + entry(1, record) + after_header):
        with contextlib.suppress(NotATransactionLog):
            assert len(list(transactions(data))) <= len(data) / 40
