"""Reads the configuration of ZooKeeper servers that are already running: members, addresses and timeouts.

The path of `zoo.cfg` is the last argument of the server's command, as `zkServer.sh` and systemd units write it.
`srvr`, the only four-letter word that ZooKeeper allows by default, shows who leads right now.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from onethrone.harness import Message, Option, UsageError
from onethrone.harness.systems.logs.log_parsing import UnreadableLog
from onethrone.node import properties
from onethrone.node.properties import LONG, ConfigError
from onethrone.plugins.attach.system import WHERE, ConfiguredServers, RunningServer
from onethrone.plugins.zookeeper import srvr
from onethrone.plugins.zookeeper.log import DEFAULT_LAYOUT, unknown_layout
from onethrone.plugins.zookeeper.release import NOTIFICATION_KEY, SERVER_NAMES, ReleaseSettings
from onethrone.systems import StateReport

_SERVER = re.compile(
    r"(?P<address>\[[^]]+\]|[^:;|]+):(?P<quorum>\d+):(?P<election>\d+)(?::(?P<role>\w+))?(?:;(?:.*:)?(?P<client>\d+))?"
)

PROPERTY = "-Dzookeeper."
MAIN = ".QuorumPeerMain"
"""The suffix of the main class of every server in an ensemble."""

Config = dict[str, str]


def read_ensemble(servers: Mapping[str, RunningServer]) -> ConfiguredServers:
    """Reads the ensemble's members, timeouts, ports and current states from its running servers.

    Raises UsageError if the hosts do not match the configured members, or if their logs cannot be parsed.
    """
    configs = {host: config_of(server) for host, server in servers.items()}
    sids = {host: _sid(servers[host], config) for host, config in configs.items()}
    first, config = next(iter(configs.items()))
    members = dict(_member(first, key, value) for key, value in config.items() if key.startswith("server."))
    hosts = {sid: host for host, sid in sids.items()}
    _check_members(first, members, sids)
    ports = members[sids[first]]
    client_ports = {
        host: int(members[sid]["client"] or _number(host, configs[host], "clientPort", 2181))
        for host, sid in sids.items()
    }
    settings = ReleaseSettings(
        **timing(servers[first], config),
        quorum_port=int(ports["quorum"]),
        election_port=int(ports["election"]),
        client_port=client_ports[first],
    )
    for host, server in servers.items():
        _check_listens(server, int(members[sids[host]]["election"]))
    _check_logs(servers)
    groups = [_group(first, key, value, hosts) for key, value in config.items() if key.startswith("group.")]
    weighted = {_parse_non_negative(key[7:]): key for key in config if key.startswith("weight.")}
    weights = {host: _number(first, config, weighted[sid], 1) for host, sid in sids.items() if sid in weighted}
    return ConfiguredServers(
        settings,
        sids,
        {hosts[sid]: member["address"].strip("[]") for sid, member in members.items()},
        [hosts[sid] for sid, member in members.items() if member["role"].lower() == "observer"],
        groups,
        weights if groups else {},
        {host: state for host, sid in sids.items() if (state := _query_state(servers[host], sid, client_ports[host]))},
        client_ports=client_ports,
        setting_names=SERVER_NAMES,
        peer_ports={int(member[key]) for member in members.values() for key in ("quorum", "election")},
    )


def timing(server: RunningServer, config: Config) -> dict[str, Any]:
    """Returns a server's timeouts, by the names of Onethrone's settings. Raises UsageError if one is not a number."""
    host = server.host
    return {
        "tick_ms": _number(host, config, "tickTime", 3000),
        "init_limit": _number(host, config, "initLimit", 10),
        "sync_limit": _number(host, config, "syncLimit", 5),
        "max_notification_interval_ms": _number(host, _properties(server) | config, NOTIFICATION_KEY, 60_000),
    }


def _check_members(first: str, members: Mapping[int, Mapping[str, str]], sids: Mapping[str, int]) -> None:
    """Raises UsageError unless the hosts are exactly the members in the configuration of the host `first`."""
    hosts = {sid: host for host, sid in sids.items()}
    for host, sid in sids.items():
        if hosts[sid] != host:
            raise UsageError(f"{host} and {hosts[sid]} both have the server ID {sid}", where=WHERE)
        if sid not in members:
            raise UsageError(
                f"{host} has the server ID {sid}, which is not in the configuration of {first}", where=WHERE
            )
    if missing := [f"server {sid} ({members[sid]['address']})" for sid in members if sid not in hosts]:
        raise UsageError(
            f"the ensemble also includes {', '.join(missing)}",
            where=WHERE,
            remedy=Message(
                "List the hosts of all servers. To keep faults away from a host, use ", Option("never"), " HOST."
            ),
        )


def _check_listens(server: RunningServer, port: int) -> None:
    """Raises UsageError unless the server's process listens on this election port."""
    if port not in server.listens:
        raise UsageError(
            f"{server.host}: {server.label} is process {server.pid} ({server.argv[0]}), which does not listen on the "
            f"election port {port}",
            where=WHERE,
            remedy="Specify the unit, container or process that runs ZooKeeper.",
        )


def config_of(server: RunningServer) -> Config:
    """Reads a server's `zoo.cfg` and its dynamic configuration. Raises UsageError if it is not an ensemble member."""
    if not any(argument.endswith(MAIN) for argument in server.argv):
        program = server.argv[0][:60]
        raise UsageError(
            f"{server.host}: {server.label} is process {server.pid} ({program}), which is not a ZooKeeper server",
            where=WHERE,
            remedy="Specify the unit, container or process that runs ZooKeeper itself.",
        )
    path = server.argv[-1]
    config = _read(server, path)
    if dynamic := config.get("dynamicConfigFile"):
        config |= _read(server, dynamic)
    if not any(key.startswith("server.") for key in config):
        raise UsageError(
            f"{server.host}: {path} has no server.N entries, so {server.label} is not part of an ensemble", where=WHERE
        )
    return config


def _properties(server: RunningServer) -> Config:
    """Returns the server's `-Dzookeeper.*` system properties, by their names in `zoo.cfg`."""
    pairs = (word.removeprefix(PROPERTY).partition("=") for word in server.argv if word.startswith(PROPERTY))
    return {key: value for key, _, value in pairs}


def _read(server: RunningServer, path: str) -> Config:
    """Reads a Java properties file from the server's host. Raises UsageError if it cannot be parsed."""
    try:
        return {entry.key.strip(): entry.trimmed for entry in properties.parse(server.read(path), path)}
    except ConfigError as error:
        raise UsageError(f"{server.host}: {error}", where=WHERE) from None


def _sid(server: RunningServer, config: Config) -> int:
    """Reads the server's ID from its `myid` file. Raises UsageError if the content is not an ID."""
    path = f"{config.get('dataDir', '')}/myid"
    text = server.read(path).decode("utf-8", "replace").strip()
    if (sid := _parse_non_negative(text)) is None:
        raise UsageError(f"{server.host}: {path} contains {text[:20]!r}, which is not a server ID", where=WHERE)
    return sid


def _member(host: str, key: str, value: str) -> tuple[int, dict[str, str]]:
    """Parses a `server.N` entry into the server ID and its address, ports and role. Raises UsageError."""
    sid, match = _parse_non_negative(key[7:]), _SERVER.fullmatch(value)
    if sid is None or match is None:
        raise UsageError(f"{host}: cannot parse {key}={value[:80]}", where=WHERE)
    return sid, match.groupdict(default="")


def _group(host: str, key: str, value: str, hosts: Mapping[int, str]) -> list[str]:
    """Returns the hosts in a `group.N` entry. Raises UsageError if it lists a server ID that is not in `hosts`."""
    members = []
    for text in properties.split(value, ":"):
        if (sid := _parse_non_negative(text)) is None or sid not in hosts:
            raise UsageError(f"{host}: {key} names {text[:20]!r}, which is not a server of the ensemble", where=WHERE)
        members.append(hosts[sid])
    return members


def _parse_non_negative(text: str) -> int | None:
    """Parses an integer as Java does. Returns None if the text is not a number, or is negative."""
    number = properties.number(text, LONG)
    return None if number is None or number < 0 else number


def _number(host: str, config: Config, key: str, default: int) -> int:
    """Returns a key's non-negative integer value, or `default` if it is not set. Raises UsageError if it is invalid."""
    text = config.get(key) or str(default)
    if (number := _parse_non_negative(text)) is None:
        raise UsageError(f"{host}: {key}={text[:20]} is not a number", where=WHERE)
    return number


def _query_state(server: RunningServer, sid: int, port: int) -> StateReport | None:
    """Asks the server for its role with `srvr`. Returns None if the response does not show a role."""
    return srvr.parse(server.query(port, srvr.WORD), str(sid))


def _check_logs(servers: Mapping[str, RunningServer]) -> None:
    """Raises UnreadableLog unless the parser knows the layout of every server's log.

    The first states of a run come from `srvr`, so an unreadable log would otherwise go unnoticed until after a fault.
    """
    samples = {host: unknown_layout(server.backlog()) for host, server in servers.items()}
    if unknown := {host: sample for host, sample in samples.items() if sample}:
        raise UnreadableLog(
            unknown,
            remedy=f"Configure ZooKeeper to log at level INFO with its default layout, `{DEFAULT_LAYOUT}`. If it "
            "writes that log to a different file, set `log` in [attach] to that file.",
        )
