"""Reads the members and timeouts of etcd servers that are already running.

Each server shows its command line and its Raft state at `/debug/vars` of its client port. That needs neither the JSON
gateway nor a password. The timeouts come from where etcd takes them: its configuration file if it has one, or else
its flags, and then its environment.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence

from onethrone.harness import Message, Option, UsageError
from onethrone.harness.systems import queries
from onethrone.harness.systems.logs.log_parsing import UnreadableLog, sample_line
from onethrone.plugins.attach.system import WHERE, ConfiguredServers, RunningServer
from onethrone.plugins.etcd.log import is_log_line
from onethrone.plugins.etcd.settings import SERVER_NAMES, EtcdSettings, yaml_scalars
from onethrone.plugins.etcd.status import VARIABLES, RunningEtcdMember, RunningEtcdSettings, Variables

_METRICS = queries.http_get("/metrics")
_LEARNER = re.compile(r"^etcd_server_is_learner 1$", re.MULTILINE)
_VERSION = re.compile(r'^etcd_server_version\{server_version="([\w.-]{1,40})"\}', re.MULTILINE)


def configured(servers: Mapping[str, RunningServer]) -> ConfiguredServers:
    """Reads the members, timeouts and current states of running etcd servers, for `SupportsAttach`.

    Raises UsageError unless they form one healthy cluster with equal timeouts and readable logs.
    """
    members = {host: member_of(server) for host, server in servers.items()}
    _check_members(members)
    options = {host: options_of(server, members[host].command) for host, server in servers.items()}
    for host, server in servers.items():
        _check_log(server, members[host].version, options[host])
    settings = RunningEtcdSettings(
        heartbeat_ms=_common_number(options, "heartbeat-interval", EtcdSettings().heartbeat_ms),
        election_ms=_common_number(options, "election-timeout", EtcdSettings().election_ms),
        members=members,
    )
    return ConfiguredServers(
        settings,
        {host: sid for sid, host in enumerate(servers, 1)},
        {},
        [host for host, member in members.items() if member.learner],
        states={host: member.raft.report() for host, member in members.items()},
        client_ports={host: member.port for host, member in members.items()},
        setting_names=SERVER_NAMES,
        peer_ports={port for host, server in servers.items() for port in peer_ports(server, options[host])},
    )


def peer_ports(server: RunningServer, option: Callable[[str], str]) -> frozenset[int]:
    """Returns the ports on which a server listens for its peers. `option` looks up the server's options by name."""
    ports = re.findall(r":(\d{1,5})(?![\w:\]])", option("listen-peer-urls")) or [EtcdSettings().peer_port]
    return server.listens.intersection(map(int, ports))


def member_of(server: RunningServer) -> RunningEtcdMember:
    """Queries a running server over plain HTTP, and returns its port, Raft status, command line and version.

    Raises UsageError if the process does not answer like etcd.
    """
    answer = server.find_port(VARIABLES, Variables, EtcdSettings().client_port)
    if answer is None:
        raise UsageError(
            f"{server.description} does not respond like etcd 3.4 or later over plain HTTP",
            where=WHERE,
            remedy="Specify the unit, container or process that runs etcd. If etcd only has TLS ports, add a "
            "plain HTTP URL such as http://127.0.0.1:2378 to its listen-client-urls.",
        )
    port, variables = answer
    if server.argv[-len(variables.cmdline) :] != variables.cmdline:  # a wrapper may change etcd's environment
        raise UsageError(
            f"{server.description} is not the etcd process that answers on port {port}",
            where=WHERE,
            remedy="Specify the unit, container or process that runs etcd itself. If a script starts etcd, it "
            "should use `exec`.",
        )
    metrics = server.query(port, _METRICS)
    version = _VERSION.search(metrics)
    return RunningEtcdMember(
        port, variables.raft, variables.cmdline, version[1] if version else "", bool(_LEARNER.search(metrics))
    )


def _check_members(members: Mapping[str, RunningEtcdMember]) -> None:
    """Raises UsageError unless the hosts are exactly the members of one cluster, and agree on a leader."""
    statuses = {member.raft.id: member.raft for member in members.values()}
    leaders = {status.lead for status in statuses.values()}
    if len(leaders) > 1 or "0" in leaders:
        raise UsageError(
            "the servers do not agree on a leader",
            where=WHERE,
            remedy="List only the hosts of one cluster, and wait until that cluster is healthy.",
        )
    (leader,) = leaders
    # The leader knows all members. If it is not on any of the hosts, then it is itself a missing member.
    member_ids = set(statuses[leader].progress) if leader in statuses else {leader}
    if missing := sorted(member_ids - statuses.keys()):
        raise UsageError(
            f"the cluster has a member that is not on any of the hosts: {missing[0][:16]}",
            where=WHERE,
            remedy=Message(
                "List the hosts of all members. To keep faults away from a host, use ", Option("never"), " HOST."
            ),
        )
    if len(statuses) < len(members):
        raise UsageError("two of the hosts are the same etcd member", where=WHERE, remedy="List each host only once.")


def options_of(server: RunningServer, command: Sequence[str]) -> Callable[[str], str]:
    """Returns a function that looks up a server's option by name, and gives "" for an option that is not set.

    Like etcd, it uses the configuration file if there is one. Otherwise it uses the flags in `command`, then the
    environment.
    """
    flags = {}
    for word, following in zip(command, [*command[1:], ""], strict=True):
        if word.startswith("-"):
            name, equals, value = word.lstrip("-").partition("=")
            flags[name] = value if equals else following

    def option(name: str) -> str:
        return flags.get(name) or server.getenv(f"ETCD_{name.upper().replace('-', '_')}")

    if not (path := option("config-file")):
        return option
    scalars = yaml_scalars(server.read(path).decode("utf-8", "replace"))
    return lambda name: scalars.get(name, "")


def _common_number(options: Mapping[str, Callable[[str], str]], name: str, default: int) -> int:
    """Returns the value of the option `name` in milliseconds. Raises UsageError if it is invalid or differs by host."""
    (first, text), *others = ((host, option(name) or str(default)) for host, option in options.items())
    if not re.fullmatch(r"[1-9][0-9]{0,4}", text):
        raise UsageError(f"{first}: {name} is {text[:20]!r}, which is not a number of milliseconds", where=WHERE)
    for host, other in others:
        if other != text:
            raise UsageError(
                f"{name} is {text} on {first}, but {other[:20]!r} on {host}",
                where=WHERE,
                remedy="Use the same value on all members, as etcd recommends. Onethrone derives its deadlines "
                "from this value.",
            )
    return int(text)


def _check_log(server: RunningServer, version: str, option: Callable[[str], str]) -> None:
    """Raises UsageError if a server's log level hides elections, or UnreadableLog if its log is not in etcd's format.

    The initial states come from `/debug/vars`, so a useless log would otherwise go unnoticed until after a fault.
    """
    if (level := option("log-level")) not in ("", "info", "debug"):
        raise UsageError(
            f"{server.host}: etcd's log-level is {level[:20]!r}, so it does not log elections",
            where=WHERE,
            remedy="Set log-level to info.",
        )
    if server.log[0] == "journalctl" and version.startswith("3.4.") and option("logger") != "zap":
        # In this setup, only the lines about elections are recognizable, and the last election may be long ago.
        return
    lines = server.backlog()
    if (sample := sample_line(lines)) and not any(map(is_log_line, lines)):
        raise UnreadableLog({server.host: sample}, remedy="Set `log` in [attach] to the file that etcd logs to.")
