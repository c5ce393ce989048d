"""Detects the settings, ports and credentials of an etcd cluster that runs from a Compose file, or in pods."""

import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing
from functools import partial

import msgspec

from onethrone.harness import UsageError
from onethrone.harness.systems import queries
from onethrone.harness.systems.logs.log_parsing import go_duration_s
from onethrone.harness.util import masking
from onethrone.harness.workloads.interface import ClientError, Connect
from onethrone.plugins.attach.system import ClientsLockedOut
from onethrone.plugins.compose.knowledge import (
    LOCKED,
    LOGIN_S,
    Knowledge,
    Login,
    Servers,
    logged_by_each,
    text_of,
    without_deadlines,
)
from onethrone.plugins.etcd import attach
from onethrone.plugins.etcd.client import EtcdClients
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
    return _logins_in(service.container.environment, text_of(service))


def _logins_in(variables: Mapping[str, str], commands: str) -> Iterator[Login]:
    """Yields the possible root logins in a container's environment variables and commands."""
    passwords = [variables.get("ETCD_ROOT_PASSWORD", "")]
    if variables.get("ETCDCTL_USER") == "root":
        passwords.append(variables.get("ETCDCTL_PASSWORD", ""))
    text = f"{commands} --user={variables.get('ETCDCTL_USER', '')}"
    for before in (r"(?:user add |--user[ =])[\"']?root:", r"add root .*--new-user-password[ =][\"']?"):
        passwords += re.findall(before + r"([^\s\"';&]+)", text)
    return ({"name": "root", "password": password} for password in passwords if password)


def _prepare_pods(servers: Servers, connect: Connect) -> Callable[[EtcdClients], EtcdClients] | None:
    """Finds the login with which clients can read, if they need one. Implements `Knowledge.prepare_pods`."""
    server = next(iter(servers.values()))
    variables = {name: server.getenv(name) for name in ("ETCD_ROOT_PASSWORD", "ETCDCTL_USER", "ETCDCTL_PASSWORD")}
    if path := server.getenv("ETCD_ROOT_PASSWORD_FILE"):
        variables["ETCD_ROOT_PASSWORD"] = server.read(path).decode(errors="replace").strip()
    logins = list(_logins_in(variables, ""))
    masking.hide(login["password"] for login in logins)
    anonymous, refusal = EtcdClients(attach.member_of(server).port, serializable=True), ""
    for login in (*logins, None):
        clients = anonymous.with_login(login) if login else anonymous
        try:
            with closing(clients.connect(connect, LOGIN_S)) as session:
                session.read(0)
        except ClientError as error:
            refusal = refusal or str(error)
        else:
            return partial(EtcdClients.with_login, login=login) if login else None
    raise ClientsLockedOut(
        f"a read on {server.host} failed ({refusal}); they need etcd's JSON gateway, and ETCD_ROOT_PASSWORD if "
        "authentication is on"
    )


KNOWLEDGE = Knowledge(
    _inspect,
    voter_line=r"starting an etcd server|etcd Version: ",  # other programs log with its Raft library, in many groups
    steps_down=True,
    prepare_pods=_prepare_pods,
    setting_names=SERVER_NAMES,
    logins=_logins,
    log_in=EtcdClients.with_login,
)
