"""How a reign ends in each reader, and that a harmless line does not end it."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from onethrone.plugins.incidents.analysis.summarize import summarize_history
from onethrone.plugins.incidents.importer import guess
from onethrone.plugins.incidents.report.terminal_text import render
from tests.plugins.incidents.importer.logs import import_texts

A, B = "a1" * 8, "b2" * 8
ETCD = f"2031-03-04 {{}}.000000 I | {{}}\n00:00 raft: {A} became leader at term 7"
ZOOKEEPER = (
    "2031-03-04 {},000 [myid:1] - INFO  [QuorumPeer[myid=1]:QuorumPeer@1] - {}\n"
    "00:00 Have quorum of supporters, sids: [[1, 2]]; starting up and setting last processed zxid: 0x700000000"
)
HCLOG = "2031-03-04T{}.000Z [INFO]  {}"
CONSUL = f"{HCLOG}\n00:00 agent.server.raft: election won: term=7 tally=2"
CONSUL_FOLLOWER = f"{HCLOG}\n00:00 agent.server: New leader elected: payload=oak"
VAULT = f"{HCLOG}\n00:00 storage.raft: election won: term=7 tally=2"
MONGODB = "2031-03-04T{}.000+0000 I  REPL     [conn1] {}\n00:00 election succeeded, assuming primary role in term 7"
NATS = "[7] 2031/03/04 {}.000000 [INF] {}\n00:00 Self is new JetStream cluster metadata leader"
PATRONI = "2031-03-04 {},000 INFO: {}\n00:00 no action. I am (a), the leader with the lock"
NO_LEADER = 'agent: Coordinate update error: error="No cluster leader"'
RESTART = f"etcdserver: restarting member {A} in cluster cc at commit index 9"
FOLLOWS = f"50:01 raft: {A} became follower at term 8\n50:01 raft: raft.node: {A} elected leader {B} at term 8"

CASES: dict[str, tuple[str, str, str, list[str]]] = {
    "etcd dies": (
        ETCD,
        f"05:00 mvcc: compacted\n50:00 etcdmain: etcd Version: 3.3.9\n"
        f"50:00 raft: {A} became follower at term 7\n{FOLLOWS}",
        f"still leader at 10:05:00; {B} had taken over by 10:50:01",
        ["kill"],
    ),
    "etcd dies, no banner": (
        ETCD,
        f"05:00 mvcc: compacted\n50:00 {RESTART}\n50:00 raft: {A} became follower at term 7\n"
        f"50:02 raft: {A} became candidate at term 8\n50:02 raft: {A} became leader at term 8",
        "still leader at 10:05:00; .* was leader again by 10:50:02",
        ["kill"],
    ),
    "etcd hands over as it stops": (
        ETCD,
        f"50:00 osutil: received terminated signal, shutting down\n{FOLLOWS}",
        f"{B} took over after at most 1.0 s",
        ["stop"],
    ),
    "etcd is removed": (
        ETCD,
        f"05:00 etcdserver: removed member {A} from cluster cc",
        "stopped being leader at 10:05:00",
        ["remove-member"],
    ),
    "ZooKeeper exits": (
        ZOOKEEPER,
        "05:00 Severe unrecoverable error, from thread : SyncThread:1",
        "stopped being leader at 10:05:00",
        ["kill"],
    ),
    "Patroni dies": (
        PATRONI,
        "50:00 Postgresql is not running.\n50:00 Lock owner: b; I am a\n50:01 doing crash recovery",
        "a was still primary at 10:00:00; b had taken over by 10:50:00",
        ["kill"],
    ),
    "MongoDB dies": (
        MONGODB,
        "05:00 connection accepted\n50:00 MongoDB starting : pid=1\n50:03 Member b:27017 is now in state PRIMARY",
        "still primary at 10:05:00",
        ["kill"],
    ),
    "MongoDB waits for a majority": (
        MONGODB,
        "05:00 can't see a majority of the set, relinquishing primary\n05:00 transition to SECONDARY from PRIMARY\n"
        "05:11 Not starting an election, since we are not electable due to: I cannot see a majority\n"
        "05:40 election succeeded, assuming primary role in term 8",
        "reelected after at least 40.0 s",
        ["partition"],
    ),
    "NATS turns JetStream off": (
        NATS,
        "05:00 Critical write error: no space left on device\n05:00 Initiating JetStream Shutdown...",
        "stopped being leader at 10:05:00",
        ["disk-full"],
    ),
    "Vault is asked to step down": (
        VAULT,
        "05:00 core: stepping down from active operation to standby\n05:01 storage.raft: entering follower state",
        "stopped being leader at 10:05:01",
        ["step-down"],
    ),
    "Consul misses its leader": (
        CONSUL_FOLLOWER,
        f"05:00 {NO_LEADER}",
        "no leader from 10:05:00|stopped being leader",
        [],
    ),
    "an old request fails": (CONSUL_FOLLOWER, f"00:05 {NO_LEADER}", "named oak as leader .* no other leader", []),
    "a service's disk is full": (
        CONSUL,
        '05:00 agent: Check is now warning: check=disk output="No space left on device"',
        "is the only leader",
        [],
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize(("opening", "lines", "headline", "faults"), CASES.values(), ids=CASES)
def test_the_headline_and_the_guess(tmp_path: Path, opening: str, lines: str, headline: str, faults: list[str]) -> None:
    layout, *entries = f"{opening}\n{lines}".splitlines()
    log = "".join(layout.format(f"10:{entry[:5]}", entry[6:]) + "\n" for entry in entries)
    result = import_texts(tmp_path, {"a": log})
    assert re.search(headline, render(result.folder, result.verdict).splitlines()[0])
    guess.write(result.folder, summarize_history(result.folder))
    schedule = "".join(path.read_text() for path in result.folder.glob("schedule.toml"))
    assert re.findall('(?m)^type = "(.*)"', schedule) == faults
