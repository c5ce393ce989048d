"""ZooKeeper's own configuration, read from servers that run already: who takes part, where, and with which limits.

The path of `zoo.cfg` is the last word of the server's command, as `zkServer.sh` and every unit write it.  `srvr`, the
four-letter word that ZooKeeper answers by default, says who leads just now.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from onethrone.harness import UsageError
from onethrone.harness.systems.attached import ConfiguredServers, RunningServer
from onethrone.harness.systems.base import StateReport
from onethrone.harness.systems.unreadable_log import UnreadableLog
from onethrone.harness.systems.zookeeper import srvr
from onethrone.harness.systems.zookeeper.log import DEFAULT_LAYOUT, unknown_layout
from onethrone.harness.systems.zookeeper.release import ReleaseSettings
from onethrone.node import properties
from onethrone.node.properties import LONG, ConfigError

_SERVER = re.compile(
    r"(?P<address>\[[^]]+\]|[^:;|]+):(?P<quorum>\d+):(?P<election>\d+)(?::(?P<role>\w+))?(?:;(?:.*:)?(?P<client>\d+))?"
)

HERE = "[attach]"
MAIN = ".QuorumPeerMain"
"""How the class ends that every server of an ensemble runs."""

Config = dict[str, str]


def configured(servers: Mapping[str, RunningServer]) -> ConfiguredServers:
    """See `harness.systems.attached.SupportsAttach`."""
    configs = {host: _config(server) for host, server in servers.items()}
    sids = {host: _sid(servers[host], config) for host, config in configs.items()}
    first, config = next(iter(configs.items()))
    members = dict(_member(first, key, value) for key, value in config.items() if key.startswith("server."))
    hosts = {sid: host for host, sid in sids.items()}
    for host, sid in sids.items():
        if hosts[sid] != host:
            raise UsageError(f"{host} and {hosts[sid]} are both server {sid}", where=HERE)
        if sid not in members:
            raise UsageError(f"{host} is server {sid}, which the configuration of {first} does not have", where=HERE)
    if missing := [f"server {sid} ({members[sid]['address']})" for sid in members if sid not in hosts]:
        raise UsageError(
            f"the ensemble has {', '.join(missing)}, too",
            where=HERE,
            remedy="Name the hosts of all servers; --never HOST spares one.",
        )
    ports = members[sids[first]]
    settings = ReleaseSettings(
        tick_ms=_number(first, config, "tickTime", 3000),
        init_limit=_number(first, config, "initLimit", 10),
        sync_limit=_number(first, config, "syncLimit", 5),
        max_notification_interval_ms=_number(first, config, "fastleader.maxNotificationInterval", 60_000),
        quorum_port=int(ports["quorum"]),
        election_port=int(ports["election"]),
        client_port=int(ports["client"] or _number(first, config, "clientPort", 2181)),
    )
    for host, server in servers.items():
        port = int(members[sids[host]]["election"])
        if port not in server.listens:
            raise UsageError(
                f"{host}: {server.label} is process {server.pid} ({server.argv[0]}), which does not listen on the "
                f"election port {port}",
                where=HERE,
                remedy="Name what runs the ZooKeeper server.",
            )
    _check_logs(servers)
    groups = [_group(first, key, value, hosts) for key, value in config.items() if key.startswith("group.")]
    weighted = {_natural(key[7:]): key for key in config if key.startswith("weight.")}
    weights = {host: _number(first, config, weighted[sid], 1) for host, sid in sids.items() if sid in weighted}
    return ConfiguredServers(
        settings,
        sids,
        {hosts[sid]: member["address"].strip("[]") for sid, member in members.items()},
        [hosts[sid] for sid, member in members.items() if member["role"].lower() == "observer"],
        groups,
        weights if groups else {},
        {host: said for host, sid in sids.items() if (said := _said(servers[host], sid, settings.client_port))},
    )


def _config(server: RunningServer) -> Config:
    """`zoo.cfg` with its dynamic part."""
    if not any(word.endswith(MAIN) for word in server.argv):
        program = server.argv[0][:60]
        raise UsageError(
            f"{server.host}: {server.label} is process {server.pid} ({program}), which is not a ZooKeeper server",
            where=HERE,
            remedy="Name what runs the server itself.",
        )
    path = server.argv[-1]
    found = _read(server, path)
    if dynamic := found.get("dynamicConfigFile"):
        found |= _read(server, dynamic)
    if not any(key.startswith("server.") for key in found):
        raise UsageError(f"{server.host}: {path} names no servers, so {server.label} is in no ensemble", where=HERE)
    return found


def _read(server: RunningServer, path: str) -> Config:
    try:
        return {found.key.strip(): found.trimmed for found in properties.parse(server.read(path), path)}
    except ConfigError as error:
        raise UsageError(f"{server.host}: {error}", where=HERE) from None


def _sid(server: RunningServer, config: Config) -> int:
    path = f"{config.get('dataDir', '')}/myid"
    text = server.read(path).decode("utf-8", "replace").strip()
    if (sid := _natural(text)) is None:
        raise UsageError(f"{server.host}: {path} holds {text[:20]!r}, which is not a server id", where=HERE)
    return sid


def _member(host: str, key: str, value: str) -> tuple[int, dict[str, str]]:
    sid, found = _natural(key[7:]), _SERVER.fullmatch(value)
    if sid is None or found is None:
        raise UsageError(f"{host}: {key}={value[:80]} is not understood", where=HERE)
    return sid, found.groupdict(default="")


def _group(host: str, key: str, value: str, hosts: Mapping[int, str]) -> list[str]:
    found = []
    for text in properties.split(value, ":"):
        if (sid := _natural(text)) is None or sid not in hosts:
            raise UsageError(f"{host}: {key} names {text[:20]!r}, which is not a server of the ensemble", where=HERE)
        found.append(hosts[sid])
    return found


def _natural(text: str) -> int | None:
    """The number as Java reads it; None if the text is not a number, or a negative one."""
    number = properties.number(text, LONG)
    return None if number is None or number < 0 else number


def _number(host: str, config: Config, key: str, default: int) -> int:
    text = config.get(key) or str(default)
    if (number := _natural(text)) is None:
        raise UsageError(f"{host}: {key}={text[:20]} is not a number", where=HERE)
    return number


def _said(server: RunningServer, sid: int, port: int) -> StateReport | None:
    return srvr.parse(server.query(port, srvr.WORD), str(sid))


def _check_logs(servers: Mapping[str, RunningServer]) -> None:
    """Raises UnreadableLog unless the reader knows the layout of every server's log.

    `srvr` gives a run its first states, so nothing else would show before the first fault that no more will come.
    """
    samples = {host: unknown_layout(server.backlog()) for host, server in servers.items()}
    if unknown := {host: sample for host, sample in samples.items() if sample}:
        raise UnreadableLog(
            unknown,
            remedy=f"Have ZooKeeper log at level INFO in its default layout, `{DEFAULT_LAYOUT}`. "
            "If it writes that log to another file, name the file in [attach] log.",
        )
