"""Four-letter words: a server's status as text, as ZooKeeper 3.8 prints it (protocol section 9).

1.  `clck`, which ZooKeeper does not have, is the server's own view of time: {"monotonic_ns": ..., "wall_ns": ...}.
2.  `cede`, which ZooKeeper does not have either, asks a leader to step down; the client port notifies the core.
3.  What this server does not count (watches, sizes of proposals) is printed as ZooKeeper prints it before it has any.
4.  A word outside the whitelist is refused, and so are `srvr`, `stat` and `mntr` while the server is not serving.

Example: `answer("isro", server, traffic, [])` is "rw", or "null" while the server is not serving.

Source: the commands of org.apache.zookeeper.server.command.
"""

from __future__ import annotations

import asyncio
import json
import time
from typing import Callable, Dict, List, NamedTuple, Optional, Tuple

from onethrone.node.protocol.server import Server
from onethrone.node.wire.frames import format_address
from onethrone.node.wire.messages import FOLLOWING, LEADING, STATE_NAMES

VERSION = "3.8.0-onethrone, built on 2022-02-25 08:49 UTC"
"""The ZooKeeper release whose behavior we imitate, with its date, in the form that parsers of these words expect."""
CEDED = "stepping down\n"
NOT_SERVING = "This ZooKeeper instance is not currently serving requests\n"


class Latencies:
    """The count, sum, minimum and maximum of request latencies, in milliseconds."""

    def __init__(self) -> None:
        self.count, self.sum_ms, self.min_ms, self.max_ms = 0, 0.0, 0.0, 0.0

    def add(self, latency_ms: float) -> None:
        """Records the latency of one request."""
        self.min_ms = latency_ms if self.count == 0 else min(self.min_ms, latency_ms)
        self.max_ms = max(self.max_ms, latency_ms)
        self.sum_ms += latency_ms
        self.count += 1

    @property
    def average_ms(self) -> float:
        """The mean latency, or 0 if no request was recorded."""
        return self.sum_ms / self.count if self.count else 0.0


class Traffic:
    """Messages received and sent, and their latencies.  `led_since` is in seconds of the event loop's clock."""

    def __init__(self) -> None:
        self.received = 0
        self.sent = 0
        self.led_since: Optional[float] = None
        self.latencies = Latencies()


class StatusInputs(NamedTuple):
    """The data that four-letter words print: the server, its client traffic, and a line for each client."""

    server: Server
    traffic: Traffic
    clients: List[str]


def answer(word: str, server: Server, traffic: Traffic, clients: List[str]) -> Optional[str]:
    """Returns the response to a four-letter word, or None if `word` is not one."""
    words: Dict[str, Callable[[StatusInputs], str]] = {
        "ruok": lambda status: "imok",
        "isro": lambda status: "rw" if status.server.serving else "null",
        "conf": conf,
        "srvr": srvr,
        "stat": stat,
        "mntr": mntr,
        "clck": clck,
        "cede": lambda status: CEDED if status.server.role == LEADING else "not leading\n",
    }
    if word not in words:
        return None
    allowed = server.config.four_letter_words
    if allowed is not None and word not in allowed:
        return "%s is not executed because it is not in the whitelist.\n" % word
    if not server.serving and word in ("srvr", "stat", "mntr"):
        return NOT_SERVING
    return words[word](StatusInputs(server, traffic, clients))


def mode(server: Server) -> str:
    """Returns the server's role as ZooKeeper prints it: "leader", "follower" or "observer"."""
    return {LEADING: "leader", FOLLOWING: "follower"}.get(server.role, "observer")


def srvr(status: StatusInputs) -> str:
    """Returns the response to `srvr`: the version and the server's statistics."""
    return "Zookeeper version: %s\n%s" % (VERSION, _statistics(status))


def stat(status: StatusInputs) -> str:
    """Returns the response to `stat`: the version, the connected clients and the server's statistics."""
    lines = [" %s" % client for client in status.clients]
    return "Zookeeper version: %s\nClients:\n%s\n\n%s" % (VERSION, "\n".join(lines), _statistics(status))


def _statistics(status: StatusInputs) -> str:
    """Returns the lines that `srvr` and `stat` share: latencies, traffic, zxid, mode and node count."""
    latencies = status.traffic.latencies
    lines = [
        "Latency min/avg/max: %d/%.1f/%d" % (latencies.min_ms, latencies.average_ms, latencies.max_ms),
        "Received: %d" % status.traffic.received,
        "Sent: %d" % status.traffic.sent,
        "Connections: %d" % len(status.clients),
        "Outstanding: %d" % status.server.outstanding,
        "Zxid: 0x%x" % status.server.processed_zxid,
        "Mode: %s" % mode(status.server),
        "Node count: %d" % len(status.server.database.nodes),
    ]
    if status.server.role == LEADING:
        lines.append("Proposal sizes last/min/max: -1/-1/-1")
    return "\n".join(lines) + "\n"


def mntr(status: StatusInputs) -> str:
    """Returns the response to `mntr`: one tab-separated metric per line."""
    server, nodes, latencies = status.server, status.server.database.nodes, status.traffic.latencies
    values: List[Tuple[str, object]] = [
        ("version", VERSION),
        ("server_state", mode(status.server)),
        ("peer_state", "%s - %s" % (STATE_NAMES[server.role].lower(), server.phase)),
        ("quorum_size", len(status.server.config.voters)),
        ("avg_latency", "%.4f" % latencies.average_ms),
        ("max_latency", int(latencies.max_ms)),
        ("min_latency", int(latencies.min_ms)),
        ("packets_received", status.traffic.received),
        ("packets_sent", status.traffic.sent),
        ("num_alive_connections", len(status.clients)),
        ("outstanding_requests", server.outstanding),
        ("znode_count", len(nodes)),
        ("watch_count", 0),
        ("ephemerals_count", 0),
        ("approximate_data_size", sum(len(path) + len(data) for path, data in nodes.items())),
    ]
    if status.traffic.led_since is not None:
        values += [
            ("learners", len(server.learners)),
            ("synced_followers", server.synced_followers),
            ("synced_non_voting_followers", 0),
            ("synced_observers", server.synced_observers),
            ("pending_syncs", sum(waits_for != "synced" for waits_for in server.learners.values())),
            ("leader_uptime", int((asyncio.get_running_loop().time() - status.traffic.led_since) * 1000)),
        ]
    return "".join("zk_%s\t%s\n" % pair for pair in values)


def conf(status: StatusInputs) -> str:
    """Returns the response to `conf`: the server's settings and the cluster's members."""
    config = status.server.config
    me = config.member(config.sid)
    assert me is not None
    members = []
    for m in config.members:
        ports = "%s:%d:%s" % (format_address(m.quorum_address), m.election_port, m.role)
        members.append(
            "server.%d=%s%s" % (m.sid, ports, ";" + format_address(m.client) if m.client is not None else "")
        )
    lines = [
        "clientPort=%d" % (config.client_address[1] if config.client_address is not None else -1),
        "dataDir=%s/version-2" % config.data_dir,
        "dataLogDir=%s/version-2" % config.data_dir,
        "tickTime=%d" % config.tick_ms,
        "maxClientCnxns=%d" % config.max_client_connections,
        "minSessionTimeout=%d" % config.session_timeouts[0],
        "maxSessionTimeout=%d" % config.session_timeouts[1],
        "serverId=%d" % config.sid,
        "initLimit=%d" % config.init_limit,
        "syncLimit=%d" % config.sync_limit,
        "electionAlg=3",
        "electionPort=%d" % me.election_port,
        "quorumPort=%d" % me.quorum_port,
        "peerType=%d" % config.is_observer,
        "membership: ",
        *members,
        "version=0",
    ]
    return "\n".join(lines)


def clck(status: StatusInputs) -> str:
    """Returns the response to `clck`: the process's monotonic and wall clocks in ns, as JSON."""
    return json.dumps({"monotonic_ns": time.monotonic_ns(), "wall_ns": time.time_ns()}) + "\n"
