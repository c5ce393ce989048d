"""`onethrone import` takes linear time, and at most 300 MB of memory for 200 MB of logs.

Time is processor time, so other work on the machine hardly changes it.

Logs that consist only of elections may take 500 MB.  They miss that limit (docs/measurements.md), because the checker
keeps all their states in one table.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from itertools import count
from pathlib import Path

import pytest

from tests.benchmarks.resource_usage import run_measured

pytestmark = pytest.mark.benchmark

MB = 10**6
SERVERS = ("a1a1a1a1a1a1a1a1", "b2b2b2b2b2b2b2b2", "c3c3c3c3c3c3c3c3")
Lines = Callable[[int], Iterator[str]]


def at(milliseconds: int) -> str:
    return (datetime(2031, 3, 4) + timedelta(milliseconds=milliseconds)).isoformat(timespec="milliseconds")


def zookeeper(server: int) -> Iterator[str]:
    """An election every 10,000 lines, and sessions and stack traces between them."""
    for n in count():
        head = f"{at(50 * n).replace('T', ' ').replace('.', ',')} [myid:{server + 1}] - INFO  "
        epoch, step = divmod(n, 10_000)
        if step == 0:
            is_leader = epoch % 3 == server
            quorum = f"Have quorum of supporters, sids: [[1, 2]]; starting up and setting last processed zxid: 0x{epoch + 1:x}00000000"  # noqa: E501
            for text in ("LOOKING", "LEADING", quorum) if is_leader else ("LOOKING", "FOLLOWING"):
                yield f"{head}[QuorumPeer[myid={server + 1}]/0.0.0.0:2181:QuorumPeer@100] - {text}\n"
        yield f"{head}[CommitProcessor:1:ZooKeeperServer@683] - Established session 0x{n:x} for client /192.0.2.7:80\n"
        if step % 100 == 50:
            yield "java.io.EOFException\n" + "\tat org.apache.zookeeper.server.Cnxn.doIO(Cnxn.java:326)\n" * 4


def etcd(server: int, routine_lines: int, envelope: str = "") -> Iterator[str]:
    for term in count(1):
        me, leader = SERVERS[server], SERVERS[term % 3]
        roles = ("candidate", "leader") if me == leader else ("follower",)
        texts = [f"{me} became {role} at term {term}" for role in roles]
        texts += [f"raft.node: {me} elected leader {leader} at term {term}", *["compacted"] * routine_lines]
        for n, text in enumerate(texts):
            time = at(term * 1000 + term * routine_lines * 50 + 50 * (n + (me != leader))) + "Z"
            fields = {"level": "info", "ts": time, "logger": "raft", "caller": "etcdserver/zap_raft.go:77", "msg": text}
            yield envelope.format(time) + json.dumps(fields, separators=(",", ":")) + "\n"


LOGS: dict[str, Lines] = {
    "ZooKeeper": zookeeper,
    "etcd in the CRI": lambda server: etcd(server, 10_000, "{} stderr F "),
    "only elections": lambda server: etcd(server, 0),
}


def measure(lines: Lines, megabytes: int, folder: Path) -> tuple[float, float]:
    """Seconds of processor time, and the most megabytes of memory."""
    (folder / "logs").mkdir(parents=True)
    for server in range(3):
        with (folder / f"logs/n{server + 1}.log").open("w") as file:
            size = 0
            for line in lines(server):
                if (size := size + file.write(line)) >= megabytes * MB / 3:
                    break
    command = [str(Path(sys.executable).with_name("onethrone")), "import", "logs"]
    usage = run_measured(command, folder)
    assert usage.exit_code == 2
    assert (folder / "results/incident/latest/report.html").exists()
    return usage.cpu_s, usage.peak_memory_mb


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("name", LOGS)
def test_200_megabytes(name: str, tmp_path: Path) -> None:
    small_s, _ = measure(LOGS[name], 50, tmp_path / "small")
    large_s, memory_mb = measure(LOGS[name], 200, tmp_path / "large")
    print(
        f"\n{name}: 50 MB in {small_s:.1f} s; 200 MB in {large_s:.1f} s, {200 / large_s:.1f} MB/s, {memory_mb:.0f} MB"
    )
    assert large_s < 4 * small_s * 1.3
    assert memory_mb <= (500 if name == "only elections" else 300)
