"""Reads from the servers of a first boot what their built-in system has to know: timeouts and ports.

The model.  An image may turn any variable into any flag or file, so the Compose file does not say what a timeout is.
The running server does, in its log, its configuration or its status.  The result is the table `[assumed]`.

The rules:

1.  Where the members differ, the longest timeout counts.
2.  Without the timeouts there are no bounds: promises about time are measured, and not judged.
3.  The built-in clients are used only if every member lets them in without TLS or a password.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import msgspec

from onethrone.harness import HostError, UsageError
from onethrone.harness.systems import queries
from onethrone.harness.systems.attached import PORTS_MAX, RunningServer
from onethrone.harness.systems.etcd import attach as etcd
from onethrone.harness.systems.log_parsing import go_duration_s
from onethrone.harness.systems.nats import release as nats_release
from onethrone.harness.systems.nats.log import META
from onethrone.harness.systems.reports import HostTime, Role, StateReport
from onethrone.harness.systems.toml_system.tables import AssumedTable
from onethrone.harness.systems.zookeeper import attach as zookeeper
from onethrone.harness.workloads.interface import Connect

Servers = Mapping[str, RunningServer]
"""By the names of their services."""

VOTER_LINES = {
    "etcd": r"starting an etcd server|etcd Version: ",  # other programs log with its Raft library, in many groups
    "consul": r"\braft: ",  # a client agent hears of leaders, too
    "kraft": r"\[(QuorumController|ControllerServer) ",  # a broker follows the controllers, and has no vote
}
"""By format, a line that only a server with a vote logs.  In other formats, any server with a role has one."""
RESTARTS_ITSELF = ("vault",)
"""The formats in which one process may log several starts.  Vault does after it was initialized."""
WHOLE_CLUSTER = {"nats": META}
"""By format, the group that all servers are in."""

_LOCKED = "its servers do not let a client in without TLS or a password"


def inspect(system: str, servers: Servers) -> AssumedTable:
    """What the members and observers of one cluster show.  A server that cannot be read leaves the bounds unknown."""
    if system not in INSPECTORS:
        return unknown("Onethrone has no formula for this system's timeouts", "Onethrone has no client for it")
    try:
        return INSPECTORS[system](servers)
    except (UsageError, HostError) as error:
        return unknown(f"its configuration could not be read ({str(error.message).splitlines()[0]})")


def unknown(why: str, no_clients: str = "") -> AssumedTable:
    """Rule 2."""
    return AssumedTable(no_bounds=why, no_clients=no_clients or why)


def _etcd(servers: Servers) -> AssumedTable:
    """Its first lines have its options, wherever they came from.  Over TLS it tells us nothing else."""
    timeouts = _in_each(servers, r'(?:"election-timeout":"|election = )([\w.]+)', "its election timeout")
    options = {name: etcd.options_of(server, server.argv) for name, server in servers.items()}
    unsynced = any("--unsafe-no-fsync" in " ".join(server.argv) for server in servers.values()) or any(
        option("unsafe-no-fsync") == "true" for option in options.values()
    )
    assumed = AssumedTable(
        settings={
            "election_ms": max(round(1000 * (go_duration_s(text) or 1)) for text in timeouts.values()),
            **({"flags": "--unsafe-no-fsync"} if unsynced else {}),
        },
        ports=tuple(sorted({port for name in servers for port in etcd.peer_ports(servers[name], options[name])})),
    )
    try:
        members = {name: etcd.member_of(server) for name, server in servers.items()}
    except UsageError:
        return msgspec.structs.replace(assumed, no_clients=_LOCKED)
    if any(member.learner or len(member.raft.progress) > len(members) for member in members.values()):
        return unknown("its voters are not exactly these members")
    ports = {name: member.port for name, member in members.items()}
    read = 'POST /v3/kv/range HTTP/1.0\r\nContent-Length: 14\r\n\r\n{"key":"AA=="}'
    is_open = all(queries.json_body(servers[name].query(port, read)) for name, port in ports.items())
    refused = "its JSON gateway is off, or needs a password"
    return msgspec.structs.replace(
        assumed, client_ports=ports, status_ports=ports, no_clients="" if is_open else refused
    )


def _zookeeper(servers: Servers) -> AssumedTable:
    configured = zookeeper.configured(servers)
    if configured.groups:
        return unknown("its quorums are hierarchical")
    configs = {name: zookeeper.config_of(server) for name, server in servers.items()}
    unsynced = any(config.get("forceSync") == "no" for config in configs.values()) or any(
        "-Dzookeeper.forceSync=no" in server.argv for server in servers.values()
    )
    timings = [zookeeper.timing(servers[name], configs[name]) for name in servers]
    return AssumedTable(
        settings={key: max(timing[key] for timing in timings) for key in timings[0]}
        | ({"config": "forceSync=no"} if unsynced else {}),
        ports=tuple(sorted(configured.peer_ports)),
        client_ports=dict(configured.client_ports),
        status_ports={name: configured.client_ports[name] for name in configured.states},
        no_clients="" if configured.states.keys() == servers.keys() else "its servers do not answer `srvr` without TLS",
    )


def _nats(servers: Servers) -> AssumedTable:
    """Its Raft timeouts are compiled in.  Pings that are not the default count as the slowest that there can be."""
    ports = {
        kind: {name: int(port) for name, port in _in_each(servers, pattern, f"its port for {kind}s").items()}
        for kind in ("client", "route")
        for pattern in [rf"Listening for {kind} connections on \S*:(\d{{1,5}})"]
    }
    versions = _in_each(servers, r"Version: +(\d[\w.-]*)", "its version").values()
    is_usual = all(nats_release.at_least(version, 2, 10) for version in versions) and not any(
        re.search(r"ping_|include", _nats_config(server), re.IGNORECASE) for server in servers.values()
    )
    monitors = {name: re.search(r"Starting http monitor on \S*:(\d{1,5})", _log(one)) for name, one in servers.items()}
    greetings = [servers[name].query(port, "?\r\n") for name, port in ports["client"].items()]
    is_open = all(text.startswith("INFO ") and '_required":true' not in text for text in greetings)
    return AssumedTable(
        settings={"streams": 1, "replicas": min(5, len(servers)), **({} if is_usual else {"ping_max": 1000})},
        ports=tuple(sorted(set(ports["route"].values()))),
        client_ports=ports["client"],
        status_ports={name: int(match[1]) for name, match in monitors.items() if match},
        no_clients=_LOCKED if not is_open else ("a stream has at most 5 replicas" if len(servers) > 5 else ""),
    )


def _nats_status(port: int, connect: Connect, deadline_s: float) -> list[StateReport]:
    """The built-in system asks through an account that your servers lack.  Their monitoring needs none."""
    jsz = queries.json_body(queries.request(connect(port), queries.http_get("/jsz"), deadline_s))
    varz = queries.json_body(queries.request(connect(port), queries.http_get("/varz"), deadline_s))
    leader = jsz["meta_cluster"].get("leader")
    role: Role = "LOOKING" if not leader else "LEADING" if leader == varz["server_name"] else "FOLLOWING"
    return [StateReport(HostTime(), role, leader, group=META)]


def _nats_config(server: RunningServer) -> str:
    path = re.search(r"(?:^|\0)--?(?:c|config)[=\0]([^\0]+)", "\0".join(server.argv))
    return server.read(path[1]).decode(errors="replace") if path else ""


def _hashicorp(port: int, multiplier: str, servers: Servers) -> AssumedTable:
    """Consul and Nomad show their configuration where the catalog polls them."""
    answers = {name: server.query(port, queries.http_get("/v1/agent/self")) for name, server in servers.items()}
    if not all(map(queries.json_body, answers.values())):
        return unknown(f"its servers do not show their status on port {port} without TLS or a token")
    values = [match[1] for text in answers.values() if (match := re.search(multiplier, text))]
    return AssumedTable(
        settings={"raft_multiplier": max(map(int, values))} if values else {},
    )


def _mongodb(servers: Servers) -> AssumedTable:
    """The catalog's poll and its client need the usual port."""
    timeouts = _in_each(servers, r'"electionTimeoutMillis": ?(\d{1,9})', "its election timeout")
    for server in servers.values():
        log = _log(server)
        if 27017 not in server.listens or "Access control is not enabled" not in log or '"ssl":"on"' in log:
            return unknown("its servers do not show their status on port 27017 without TLS or a password")
    return AssumedTable(
        settings={"election_s": math.ceil(max(map(int, timeouts.values())) / 100) / 10},
    )


INSPECTORS: dict[str, Callable[[Servers], AssumedTable]] = {
    "etcd": _etcd,
    "zookeeper": _zookeeper,
    "nats": _nats,
    "consul": partial(_hashicorp, 8500, r'"ConsulRaftElectionTimeout": ?"(\d{1,4})s"'),
    "nomad": partial(_hashicorp, 4646, r'"RaftMultiplier": ?([1-9]\d{0,3})'),
    "mongodb": _mongodb,
}
"""The systems whose bounds can be known."""
STATUS = {"nats": _nats_status}
"""By system, what replaces its `ServerSpec.status`.  Each first takes a port."""
STEP_DOWN_OPENLY = ("etcd",)
"""The systems whose `ServerSpec.step_down` works wherever their clients do."""


def _log(server: RunningServer) -> str:
    return "\n".join(server.backlog())


def _in_each(servers: Servers, pattern: str, what: str) -> dict[str, Any]:
    """What the pattern last captures in each server's log.  Raises UsageError if a log lacks it."""
    matches = {name: re.findall(pattern, _log(server)) for name, server in servers.items()}
    if lacking := [name for name in matches if not matches[name]]:
        raise UsageError(f"{lacking[0]} does not log {what}")
    return {name: values[-1] for name, values in matches.items()}


def common_ports(servers: Servers) -> tuple[int, ...]:
    """The ports on which all servers listen.  Those of their peers are among them."""
    every = [server.listens for server in servers.values()]
    return tuple(sorted(frozenset.intersection(*every))[:PORTS_MAX]) if every else ()
