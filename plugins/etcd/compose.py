"""Detects the settings, ports and credentials of an etcd cluster that runs from a Compose file."""

import json
from collections.abc import Iterator, Sequence

import msgspec

from onethrone.errors import UsageError
from onethrone.harness.systems import queries
from onethrone.harness.systems.logs.log_parsing import go_duration_s
from onethrone.plugins.attach.client_setup import Login, Servers
from onethrone.plugins.compose.knowledge import LOCKED, Knowledge, logged_by_each, text_of, without_deadlines
from onethrone.plugins.etcd import attach
from onethrone.plugins.etcd.client import EtcdClients
from onethrone.plugins.etcd.client_setup import logins_in
from onethrone.plugins.etcd.settings import SERVER_NAMES
from onethrone.plugins.images.containers import Service
from onethrone.plugins.system_files.tables import AssumedTable


def _inspect(servers: Servers, logins: Sequence[Login]) -> AssumedTable:
    """Returns the election timeout, the ports and the working login of running etcd servers, as an `[assumed]` table.

    The timeout comes from the first lines of the log, which show it however it was set. If etcd only has TLS ports, the
    table says that the built-in clients cannot be used.
    """
    timeouts = logged_by_each(servers, r'(?:"election-timeout":"|election = )([\w.]+)', "its election timeout")
    options = {name: attach.options_of(server, server.argv) for name, server in servers.items()}
    unsynced = any("--unsafe-no-fsync" in " ".join(server.argv) for server in servers.values()) or any(
        option("unsafe-no-fsync") == "true" for option in options.values()
    )
    assumed = AssumedTable(
        settings={
            "election_ms": max(round(1000 * (go_duration_s(text) or 1)) for text in timeouts.values()),
            **({"flags": "--unsafe-no-fsync"} if unsynced else {}),
        },
        ports=tuple(sorted({port for name in servers for port in attach.peer_ports(servers[name], options[name])})),
    )
    try:
        members = {name: attach.member_of(server) for name, server in servers.items()}
    except UsageError:
        return msgspec.structs.replace(assumed, no_clients=LOCKED)
    if any(len(member.raft.progress) > len(members) for member in members.values()):
        return without_deadlines("the cluster's voters are not the same as the members in the Compose file")
    learners = tuple(name for name, member in members.items() if member.learner)
    ports = {name: member.port for name, member in members.items()}
    voter_ports = {name: port for name, port in ports.items() if name not in learners}  # a learner refuses requests

    def works(endpoint: str, request: Login) -> bool:
        """Returns True if every voter answers this request to the JSON gateway successfully."""
        body = json.dumps(request)
        text = f"POST /v3/{endpoint} HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n{body}"
        return all(queries.json_body(servers[name].query(port, text)) for name, port in voter_ports.items())

    assumed = msgspec.structs.replace(assumed, client_ports=ports, status_ports=ports, learners=learners)
    if works("kv/range", {"key": "AA=="}):  # no password is needed now, but a job may still enable authentication
        return msgspec.structs.replace(assumed, login=min(1, len(logins)))
    number = next((number for number, login in enumerate(logins, 1) if works("auth/authenticate", login)), 0)
    refused = "etcd's JSON gateway is disabled, or needs a root password that is not in the Compose file"
    return msgspec.structs.replace(assumed, login=number, no_clients="" if number else refused)


def _logins(service: Service) -> Iterator[Login]:
    """Yields the possible root logins in a Compose service: from Bitnami's or etcdctl's variables, or its commands."""
    return logins_in(service.container.environment, text_of(service))


KNOWLEDGE = Knowledge(
    _inspect,
    voter_line=r"starting an etcd server|etcd Version: ",  # other programs log with its Raft library, in many groups
    steps_down=True,
    setting_names=SERVER_NAMES,
    logins=_logins,
    log_in=EtcdClients.with_login,
)
