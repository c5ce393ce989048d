"""Recordings of correct systems, which no change to the checker may fail.

    idle     default faults, on two idle cores
    loaded   default faults, on one core that is shared with another lab, 3 busy loops, and 80 more for half of the time
    packed   five JVMs with short timeouts are killed and restarted on one core

The lock is examples/leases/kazoo-corrected.toml. Patroni's warning is for writes that asynchronous replication lost.
"""

from __future__ import annotations

import lzma
from pathlib import Path

import pytest

from onethrone.checker.verdict import check

CONTROLS = Path(__file__).with_name("controls")
OUTCOMES = {
    "etcd-idle": "passed",
    "zookeeper-idle": "passed",
    "patroni-idle": "warnings",
    "lock-idle": "passed",
    "etcd-loaded": "inconclusive",
    "zookeeper-loaded": "passed",
    "patroni-loaded": "warnings",
    "lock-loaded": "passed",
    "zookeeper-packed": "passed",
}
"""The outcomes with release 0.6. On a busy machine, a run may also be inconclusive."""


def lines_of(name: str) -> list[bytes]:
    return lzma.decompress((CONTROLS / f"{name}.jsonl.xz").read_bytes()).splitlines(keepends=True)


@pytest.mark.slow
@pytest.mark.parametrize("name", OUTCOMES)
def test_a_correct_system_never_fails_and_passes_on_an_idle_machine(name: str, tmp_path: Path) -> None:
    (tmp_path / "history.jsonl").write_bytes(b"".join(lines_of(name)))
    verdict = check(tmp_path / "history.jsonl")
    allowed = {OUTCOMES[name]} if name.endswith("-idle") else {OUTCOMES[name], "inconclusive"}
    assert verdict.outcome in allowed, verdict.summary
    assert "spinning" not in [reason.code for reason in verdict.inconclusive]
