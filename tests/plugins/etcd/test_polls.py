"""Why etcd's maintenance status is never polled: it would blame a correct cluster, which its log does not.

`etcd_polls/` is one recording of three servers of etcd 3.4.23, whose leader n1 was killed.  `status.jsonl` has each
answer of `/v3/maintenance/status` with a new leader or term.  The logs have every line of the Raft module.

An answer combines two readings: the present leader, and the term of the last entry that was applied.  So for 30 ms n2
named itself as the leader, with n1's term.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from pathlib import Path

from onethrone.checker.history.op import Op, encode
from onethrone.checker.verdict import check
from onethrone.harness.results.run_op import run_value
from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.harness.systems.reports import HostTime, StateReport
from onethrone.plugins.etcd.settings import EtcdSettings
from onethrone.plugins.etcd.system import Etcd

RECORDED = Path(__file__).with_name("etcd_polls")
THREE = Ensemble({f"n{sid}": Node(f"n{sid}", sid, f"127.203.0.{sid}") for sid in (1, 2, 3)})
ETCD = Etcd(EtcdSettings(peer_port=22380), THREE)


def polled() -> Iterator[tuple[str, StateReport]]:
    for poll in map(json.loads, (RECORDED / "status.jsonl").read_text().splitlines()):
        host, answer = poll["host"], poll["answer"]
        if answer.get("leader") == answer["header"]["member_id"]:
            at = HostTime(wall_ns=poll["wall_ns"])
            yield (
                host,
                StateReport(at, "LEADING", ETCD.server(host).identity, int(answer["raftTerm"]), established=True),
            )


def logged() -> Iterator[tuple[str, StateReport]]:
    for host in THREE.nodes:
        log = ETCD.server(host).parser()
        for line in (RECORDED / f"{host}.log").read_text().splitlines():
            yield from ((host, report) for report in log.parse(line) if isinstance(report, StateReport))


def violated(reports: Iterable[tuple[str, StateReport]], folder: Path) -> list[str]:
    """The guarantees that a history of these reports violates."""
    sid_of = {ETCD.server(host).identity: node.sid for host, node in THREE.nodes.items()}
    dated = sorted(((report.at.wall_ns or 0, host, report) for host, report in reports), key=lambda item: item[0])
    ops = [Op(0, 0, "controller", "info", "run", run_value("etcd", 1, ETCD, THREE))]
    for wall_ns, host, report in dated:
        value = report.value(THREE.nodes[host].sid, sid_of)
        ops.append(Op(len(ops), wall_ns - dated[0][0], host, "info", "state", value))
    (folder / "history.jsonl").write_bytes(b"".join(encode(op).rstrip() + b"\n" for op in ops))
    return [violation.guarantee for violation in check(folder).violations]


def test_the_polled_status_shows_two_leaders_in_one_term(tmp_path: Path) -> None:
    assert [(host, report.epoch) for host, report in polled()] == [("n1", 2), ("n2", 2), ("n2", 3)]
    assert violated(polled(), tmp_path) == ["unique-leader"]


def test_the_log_of_the_same_election_shows_one_leader_in_each_term(tmp_path: Path) -> None:
    assert [(host, report.epoch) for host, report in logged() if report.established] == [("n1", 2), ("n2", 3)]
    assert violated(logged(), tmp_path) == []
