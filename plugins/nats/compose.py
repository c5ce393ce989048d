"""Reads the settings, logins and status of NATS servers that run in a Compose file."""

import json
import re
from collections.abc import Iterator, Sequence

from onethrone.harness.systems import queries
from onethrone.plugins.attach.client_setup import Login, Servers
from onethrone.plugins.attach.system import RunningServer
from onethrone.plugins.compose.knowledge import LOCKED, Knowledge, log_of, logged_by_each, text_of
from onethrone.plugins.images.containers import Service
from onethrone.plugins.nats import on_host, release
from onethrone.plugins.nats.client import NatsClients
from onethrone.plugins.nats.client_setup import config_of, logins_in
from onethrone.plugins.nats.log import META
from onethrone.plugins.system_files.tables import AssumedTable
from onethrone.systems import Connect, HostTime, Role, StateReport


def _inspect(servers: Servers, logins: Sequence[Login]) -> AssumedTable:
    """Reads the ports, the ping settings and a working login from running NATS servers.

    The Raft timeouts are compiled in. If the ping settings may not be the defaults, the slowest possible ones are
    assumed.
    """
    ports = {
        kind: {name: int(port) for name, port in logged_by_each(servers, pattern, f"its {kind} port").items()}
        for kind in ("client", "route")
        for pattern in [rf"Listening for {kind} connections on \S*:(\d{{1,5}})"]
    }
    versions = logged_by_each(servers, r"Version: +(\d[\w.-]*)", "its version").values()
    is_usual = all(release.at_least(version, "2.10") for version in versions) and not any(
        re.search(r"ping_|include", config_of(server), re.IGNORECASE) for server in servers.values()
    )
    monitors = {
        name: re.search(r"Starting http monitor on \S*:(\d{1,5})", log_of(one)) for name, one in servers.items()
    }
    greetings = [servers[name].query(port, "?\r\n") for name, port in ports["client"].items()]
    is_open = all(text.startswith("INFO ") and '_required":true' not in text for text in greetings)
    accepted = (
        n
        for n, login in enumerate(logins, 1)
        if all(_accepts(servers[name], port, login) for name, port in ports["client"].items())
    )
    login = 0 if is_open else next(accepted, 0)
    no_clients = ""
    if not (is_open or login):
        no_clients = LOCKED
    elif len(servers) > 5:
        no_clients = "the cluster has more than 5 servers, but a stream can have at most 5 replicas"
    return AssumedTable(
        login=login,
        settings={"streams": 1, "replicas": min(5, len(servers)), **({} if is_usual else {"ping_max": 1000})},
        ports=tuple(sorted(set(ports["route"].values()))),
        client_ports=ports["client"],
        status_ports={name: int(match[1]) for name, match in monitors.items() if match},
        no_clients=no_clients,
    )


def _accepts(server: RunningServer, port: int, login: Login) -> bool:
    """Returns True if the server accepts this login on its client port."""
    # The final "?" is not a valid command, so the server closes the connection.
    response = server.query(port, f"CONNECT {json.dumps({**login, 'verbose': False})}\r\nPING\r\n?\r\n")
    return "PONG" in response


def _logins(one: Service) -> Iterator[Login]:
    """Yields the logins in a service's flags, configuration files and URLs."""
    return logins_in(text_of(one), one.container.environment.values())


def _status(port: int, connect: Connect, deadline_s: float) -> list[StateReport]:
    """Returns the server's role in the meta group, from its monitoring `port`.

    The built-in system asks through an account that the user's servers do not have. Monitoring needs no account.
    """
    jsz = queries.json_body(queries.request(connect(port), queries.http_get("/jsz"), deadline_s))
    varz = queries.json_body(queries.request(connect(port), queries.http_get("/varz"), deadline_s))
    leader = jsz["meta_cluster"].get("leader")
    role: Role = "LOOKING"
    if leader:
        role = "LEADING" if leader == varz["server_name"] else "FOLLOWING"
    return [StateReport(HostTime(), role, leader, group=META)]


KNOWLEDGE = Knowledge(
    _inspect,
    common_group=META,
    status=_status,
    logins=_logins,
    log_in=NatsClients.with_login,
    login_file=on_host.LOGIN_FILE,
)
