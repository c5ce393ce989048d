"""An explanation quotes what a leader logged before it stepped down, and never one of our own polls."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from onethrone.checker.history import read
from onethrone.checker.verdict import check
from onethrone.harness.report.explanation import explanation_of
from onethrone.harness.results import log_index
from tests.checker.history_builder import HistoryBuilder

S = 10**9
POLL = 'onethrone> {"answer": "no primary: the link to n3 is down"}'


def explanation_with_log(folder: Path, lines: list[str], **run: object) -> str:
    """Explains a run in which n3 logs these lines just before it steps down, with no fault, and n2 takes over."""
    history = HistoryBuilder(3, **run)
    history.elect("n3", epoch=1, at=0.5)
    for host in history.hosts:
        history.state(host, at=20)
    history.elect("n2", epoch=2, at=21)
    history.end(at=30)
    history.write(folder / "history.jsonl")
    (folder / "n3").mkdir()
    (folder / "n3" / "server.log").write_text("".join(f"{line}\n" for line in lines))
    batch = log_index.LogBatch("n3", "server.log", 0, len(lines), 19 * S, 19 * S + S // 2, [], None)
    (folder / log_index.FILE_NAME).write_bytes(msgspec.json.encode(batch) + b"\n")
    return str(explanation_of(read(folder), check(folder), "stability"))


def test_an_unprovoked_failover_comes_with_the_leaders_own_reason(tmp_path: Path) -> None:
    lines = ["ERROR: no DCS", "INFO: Access is denied", "INFO: demoting self", "INFO: bye", POLL]
    text = explanation_with_log(tmp_path, lines)
    assert 'n3 logs "Access is denied"' in text
    assert 'n3 logs "demoting self"' in text


@pytest.mark.parametrize(("address", "is_own"), [("n3", True), ("n2", False)])
def test_a_primary_that_is_made_its_own_replica_is_named(address: str, is_own: bool, tmp_path: Path) -> None:
    order = f"1:S 31 Dec 2026 18:13:02.224 * REPLICAOF {address}:6379 enabled (user request)"
    text = explanation_with_log(tmp_path, [order, POLL], replication={})
    assert f'n3 logs "REPLICAOF {address}:6379 enabled' in text
    assert ("made a replica of its own address" in text) is is_own
    assert "the link to" not in text
