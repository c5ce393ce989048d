"""Lines as ZooKeeper logs them, and a server whose log is translated."""

from __future__ import annotations

from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.harness.systems.reports import ServerReport, StateReport
from onethrone.harness.systems.zookeeper_protocol.settings import ZooKeeperSettings
from onethrone.plugins.zookeeper.log import ZooKeeperLog

NODES = {f"n{sid}": Node(f"n{sid}", sid, f"10.42.0.{sid}", "/run") for sid in range(1, 8)}
PEER = "QuorumPeer[myid={sid}](plain=[0:0:0:0:0:0:0:0]:2181)(secure=disabled):QuorumPeer"
LEARNER = "QuorumPeer[myid={sid}](plain=[0:0:0:0:0:0:0:0]:2181)(secure=disabled):Learner"
LEADER = "QuorumPeer[myid={sid}](plain=[0:0:0:0:0:0:0:0]:2181)(secure=disabled):Leader"
RECEIVER = "WorkerReceiver[myid={sid}]:FastLeaderElection"
Lines = list[tuple[str, str]]
"""The thread and the class that logged it, and its message."""


class Server:
    """The reader of one server's log, told line after line, each 7 ms after the one before."""

    def __init__(self, sid: int, hosts: str = "n1 n2 n3", observers: str = "", **ensemble: object) -> None:
        self.sid = sid
        nodes = {host: NODES[host] for host in hosts.split()}
        self.log = ZooKeeperLog(
            ZooKeeperSettings(),
            Ensemble(nodes, observers=observers.split(), **ensemble),  # type: ignore[arg-type]
            f"n{sid}",
        )
        self.lines = 0
        self.reports: list[ServerReport] = []

    def line(self, source: str, message: str) -> str:
        self.lines += 1
        second, ms = divmod(7 * self.lines, 1000)
        time = f"2026-12-01 16:09:{second:02},{ms:03}"
        return f"{time} [myid:{self.sid}] - INFO  [{source.format(sid=self.sid)}] - {message}"

    def parse(self, line: str) -> list[ServerReport]:
        parsed = list(self.log.parse(line))
        self.reports += parsed
        return parsed

    def logs(self, *lines: tuple[str, str]) -> Server:
        for source, message in lines:
            self.parse(self.line(source, message))
        return self

    @property
    def states(self) -> list[StateReport]:
        return [report for report in self.reports if isinstance(report, StateReport)]

    @property
    def last(self) -> StateReport:
        return self.states[-1]

    def established(self) -> list[int | None]:
        """The epoch of each establishment."""
        parsed, was = [], False
        for report in self.states:
            if report.established and not was:
                parsed.append(report.epoch)
            was = report.established is True
        return parsed


def vote(sid: int, leader: int, epoch: int = 4, state: str = "LOOKING", mine: str = "LOOKING") -> tuple[str, str]:
    return (
        RECEIVER,
        f"Notification: my state:{mine}; n.sid:{sid}, n.state:{state}, n.leader:{leader}, n.round:0x3, "
        f"n.peerEpoch:{epoch:#x}, n.zxid:{(epoch << 32) + 9:#x}, message format version:0x2, n.config version:0x0",
    )


def phase(arguments: str) -> tuple[str, str]:
    return PEER, f"Peer state changed: {arguments}"


def elected(sid: int, leader: int, *voters: int, epoch: int = 4) -> Lines:
    votes = [vote(voter, leader, epoch) for voter in voters]
    role = "leading" if sid == leader else "following"
    return [(PEER, "LOOKING"), vote(sid, sid, epoch), *votes, phase(role), phase(f"{role} - discovery")]


def supported(sids: str, epoch: int) -> tuple[str, str]:
    return (
        LEADER,
        f"Have quorum of supporters, sids: [{sids}]; starting up and setting last processed zxid: {epoch << 32:#x}",
    )
