"""The settings that ZooKeeper and the built-in server share, the deadlines that follow from them, and `zoo.cfg`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Annotated, Literal

from msgspec import Meta

from onethrone.harness.systems.interface import (
    ClientSpec,
    Ensemble,
    GuaranteeSpec,
    Node,
    Port,
    ServerPort,
    SystemSettings,
)
from onethrone.harness.systems.thresholds import Count, Threshold
from onethrone.harness.systems.timeouts import Timeout
from onethrone.harness.workloads.zookeeper import ZooKeeperClients
from onethrone.node.properties import escaped

PROTOCOL = "ZooKeeper's"
"""The wire protocol.  Releases 3.4 to 3.9 can share an ensemble, as they do during a rolling upgrade."""


class ZooKeeperSettings(SystemSettings, frozen=True):
    """The settings of every server, with ZooKeeper's meanings: limits are in ticks."""

    tick_ms: Annotated[int, Meta(gt=0, le=60_000), Timeout(shortest=50)] = 500
    init_limit: Annotated[int, Meta(gt=0, le=1000)] = 4
    sync_limit: Annotated[int, Meta(gt=0, le=1000)] = 2
    max_notification_interval_ms: Annotated[int, Meta(gt=0, le=3_600_000), Timeout(shortest=100)] = 1000
    snap_count: Annotated[Count, Threshold(lowest=40)] = 0
    """Transactions between two snapshots.  0: the server's default."""
    reads: Literal["local", "sync"] = "local"
    """Whether clients call `sync` before each read.  A read may be stale either way."""
    quorum_port: Port = 2888
    election_port: Port = 3888
    client_port: Port = 2181

    def problems(self) -> Sequence[str]:
        """Returns an error message if the three ports are not all different."""
        if len({self.quorum_port, self.election_port, self.client_port}) != 3:
            return ["quorum_port, election_port and client_port must all be different"]
        return []

    @property
    def timing(self) -> dict[str, int]:
        """The timeout settings by name, as they are recorded in a run's history."""
        names = ("tick_ms", "init_limit", "sync_limit", "max_notification_interval_ms")
        return {name: getattr(self, name) for name in names}

    @property
    def clients(self) -> ClientSpec:
        """How clients write to the servers, and read from them."""
        sessions = ZooKeeperClients(self.client_port, sync=self.reads == "sync")
        return ClientSpec(sessions, read_mode=self.reads, committed_reads=True)

    @property
    def ports(self) -> tuple[ServerPort, ...]:
        """The quorum, election and client ports that each server listens on."""
        peer_ports = (self.quorum_port, self.election_port)
        return (*map(ServerPort, peer_ports), ServerPort(self.client_port, peers=False))

    @property
    def detection_s(self) -> float:
        """The seconds after the last ping at which a follower abandons its leader: `sync_limit` ticks."""
        return self.sync_limit * self.tick_ms / 1000

    @property
    def detect_s(self) -> float:
        """The seconds within which every follower notices a dead leader, allowing 0.5 s for a busy host."""
        return self.detection_s + 0.5

    def deadlines(self) -> tuple[GuaranteeSpec, GuaranteeSpec]:
        """Returns the guarantees `convergence` and `stepping-down`, with deadlines derived from the timeouts.

        The modules for these guarantees in `checker` explain the formulas.
        """
        ticks = 3 * self.init_limit + self.sync_limit
        step_ticks = max(self.init_limit, self.sync_limit) + 2
        return (
            GuaranteeSpec(
                "convergence",
                "within",
                (ticks * self.tick_ms + self.max_notification_interval_ms + 1000) / 1000,
                "3 * init_limit * tick + sync_limit * tick + max_notification_interval + 1 s",
            ),
            GuaranteeSpec(
                "stepping-down",
                "within",
                (step_ticks * self.tick_ms + 1000) / 1000,
                "(max(init_limit, sync_limit) + 2) * tick + 1 s",
            ),
        )


def server_line(settings: ZooKeeperSettings, node: Node, observes: bool, *, with_client: bool) -> str:
    """Returns a member's `server.N=...` line. `with_client` adds the client address, which `reconfig` requires."""
    peers = f"{node.peer_name}:{settings.quorum_port}:{settings.election_port}"
    client = f";{node.address if node.address.startswith('127.') else '0.0.0.0'}:{settings.client_port}"
    return f"server.{node.sid}={peers}:{'observer' if observes else 'participant'}{client if with_client else ''}"


def zoo_cfg(settings: ZooKeeperSettings, ensemble: Ensemble, host: str, extra: Mapping[str, str]) -> bytes:
    """Returns the content of a server's `zoo.cfg`, including the keys in `extra`. See section 7 of the protocol."""
    node = ensemble.nodes[host]
    lines = [
        f"tickTime={settings.tick_ms}",
        f"initLimit={settings.init_limit}",
        f"syncLimit={settings.sync_limit}",
        f"dataDir={escaped(node.directory)}/data",
        f"clientPort={settings.client_port}",
        f"fastleader.maxNotificationInterval={settings.max_notification_interval_ms}",
    ]
    if settings.snap_count:
        lines.append(f"snapCount={settings.snap_count}")
    lines += [f"{key}={value}" for key, value in extra.items()]
    if node.address.startswith("127."):
        # Several servers share this host's ports, each on a loopback address of its own.
        lines.append(f"clientPortAddress={node.address}")
    observers = ensemble.joined[host].learners if host in ensemble.joined else ensemble.observers
    for other in sorted(ensemble.members_for(host).values(), key=lambda peer: peer.sid):
        observes = other.host in observers
        lines.append(server_line(settings, other, observes, with_client=ensemble.changes_members))
    for number, group in enumerate(ensemble.groups, 1):
        lines.append(f"group.{number}={':'.join(map(str, ensemble.sids(group)))}")
    if ensemble.groups:
        lines += [f"weight.{ensemble.nodes[name].sid}={weight}" for name, weight in ensemble.weights.items()]
    return ("\n".join(lines) + "\n").encode()
