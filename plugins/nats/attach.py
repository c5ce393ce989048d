"""Reads the members, groups and terms of NATS servers that are already running, from their monitoring ports.

A run checks the meta group and the replicated streams that exist when it starts. Consumers have Raft groups too, but
they come and go with their clients. None of these requests needs an account or changes anything.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from onethrone.harness import Message, Option, UsageError
from onethrone.harness.systems import queries
from onethrone.harness.systems.logs.log_parsing import UnreadableLog, sample_line
from onethrone.plugins.attach.system import WHERE, ConfiguredServers, RunningServer
from onethrone.plugins.nats.log import META, is_debug_line
from onethrone.plugins.nats.status import NatsMember, RunningSettings, Varz, raft_nodes
from onethrone.systems import GroupCreated

MONITORING_PORT = 8222
STREAMS_MAX = 500
"""The maximum number of streams that a run checks."""
RECENT_LINES = 200
"""How many of a log's last lines are searched for a debug line."""


class _Stream(msgspec.Struct):
    """One stream in the response to /jsz."""

    name: str
    stream_raft_group: str = ""


class _Account(msgspec.Struct):
    """One account in the response to /jsz."""

    id: str
    stream_detail: list[_Stream] = []


class _Jsz(msgspec.Struct):
    """The response to /jsz: a server's JetStream accounts and streams."""

    account_details: list[_Account] = []


def read_cluster(servers: Mapping[str, RunningServer]) -> ConfiguredServers:
    """Reads the cluster's settings, groups and current states from its running servers. Raises UsageError.

    If the servers' ping settings differ, those that take longest to reconnect are used.
    """
    members = {host: member_of(server) for host, server in servers.items()}
    for host, server in servers.items():
        _check_log(server, members[host].varz.port)
    labels = {group: label for member in members.values() for group, label in member.labels.items()}
    groups = [_group(name, labels[name], members.values()) for name in list(labels)[: 1 + STREAMS_MAX]]
    members = {host: member.within({group.group for group in groups}) for host, member in members.items()}
    candidates = [
        RunningSettings(varz.version, ping_interval_s=varz.ping_interval / 1e9, ping_max=varz.ping_max)
        for varz in (member.varz for member in members.values())
    ]
    slowest = max(candidates, key=lambda settings: settings.reconnect_s)
    return ConfiguredServers(
        msgspec.structs.replace(slowest, streams=len(groups) - 1, members=members),
        {host: sid for sid, host in enumerate(servers, 1)},
        {},
        leader_groups=groups,
        states={host: member.states for host, member in members.items()},
        client_ports={host: member.varz.port for host, member in members.items()},
        peer_ports={member.varz.cluster.cluster_port for member in members.values()} - {0},
    )


def member_of(server: RunningServer) -> NatsMember:
    """Reads a server's configuration and groups. Raises UsageError without a monitoring port or clustered JetStream."""
    answer = server.find_port(queries.http_get("/varz"), Varz, MONITORING_PORT)
    if answer is None:
        raise UsageError(
            f"{server.description} has no NATS monitoring port that accepts plain HTTP",
            where=WHERE,
            remedy="Specify the unit, container or process that runs NATS, and add `http: "
            f"127.0.0.1:{MONITORING_PORT}` to its configuration.",
        )
    port, varz = answer
    jsz = queries.json_body(server.query(port, queries.http_get("/jsz?accounts=true&streams=true&raft=true")), _Jsz)
    accounts = (jsz or _Jsz()).account_details
    streams = [(account.id, stream) for account in accounts for stream in account.stream_detail]
    replicated = tuple(dict.fromkeys(account for account, stream in streams if stream.stream_raft_group))
    nodes = dict(raft_nodes(lambda text: server.query(port, text), replicated[:STREAMS_MAX]))
    if META not in nodes:
        raise UsageError(
            f"{server.description} does not show a JetStream cluster at /raftz of its monitoring port",
            where=WHERE,
            remedy="Attaching requires clustered JetStream and NATS 2.10.25 or later. This server runs "
            f"{varz.version}.",
        )
    labels = {stream.stream_raft_group: f"stream {stream.name}" for _, stream in streams}
    replicated_labels = {group: label for group, label in labels.items() if group in nodes and nodes[group].size > 1}
    return NatsMember(port, varz, replicated, {META: "the meta group", **replicated_labels}, nodes)


def _group(name: str, label: str, members: Iterable[NatsMember]) -> GroupCreated:
    """Returns the report that declares a group. Raises UsageError if a member is missing, or they disagree on the
    leader.
    """
    nodes = [member.nodes[name] for member in members if name in member.nodes]
    identities, size = {node.id for node in nodes}, max(node.size for node in nodes)
    if not len(identities) == len(nodes) == size:
        raise UsageError(
            f"{label[:80]} has {size} servers, but the listed hosts run {len(identities)} of them",
            where=WHERE,
            remedy=Message(
                "List the host of every server exactly once. To keep faults away from a host, use ",
                Option("never"),
                " HOST.",
            ),
        )
    leaders = {node.leader for node in nodes}
    if len(leaders) > 1 or not leaders <= identities:
        raise UsageError(
            f"the servers of {label[:80]} do not agree on a leader",
            where=WHERE,
            remedy="List only the hosts of one cluster, and wait until that cluster is healthy.",
        )
    return GroupCreated(name, sorted(identities), label)


def _check_log(server: RunningServer, client_port: int) -> None:
    """Raises UnreadableLog unless the server logs at the debug level, the only level that shows elections.

    At that level, NATS also logs every client connection, so this connects once to make sure that there is a recent
    line.
    """
    server.query(client_port, "?\r\n")  # not a command, so the server hangs up at once
    lines = server.backlog()[-RECENT_LINES:]
    if not any(map(is_debug_line, lines)):
        raise UnreadableLog(
            {server.host: sample_line(lines)},
            remedy="Add `debug: true` to the NATS configuration, and reload it. If NATS logs to a file, set "
            "`log` in [attach] to that file.",
        )
