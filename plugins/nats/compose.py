"""Reads the settings, logins and status of NATS servers that run in a Compose file, or in pods."""

import json
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing

from onethrone.harness.systems import queries
from onethrone.harness.systems.reports import HostTime, Role, StateReport
from onethrone.harness.util import masking
from onethrone.harness.workloads.interface import Connect
from onethrone.plugins.attach.system import ClientsLockedOut, RunningServer
from onethrone.plugins.compose.knowledge import (
    LOCKED,
    LOGIN_S,
    LOGINS_MAX,
    Knowledge,
    Login,
    Servers,
    log_of,
    logged_by_each,
    text_of,
)
from onethrone.plugins.images.containers import Service
from onethrone.plugins.nats import attach, on_host, release
from onethrone.plugins.nats.client import NatsClients
from onethrone.plugins.nats.log import META
from onethrone.plugins.nats.session import NatsError, NatsSession
from onethrone.plugins.system_files.tables import AssumedTable

POD_STREAM_PREFIX = "onethrone"
"""The user's cluster may have a stream S1 of its own, so ours is named onethrone1."""
_VALUE = r"""["']?[ \t]*[:= ][ \t]*["']?([^\s"',}]+)["']?"""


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
    is_usual = all(release.at_least(version, 2, 10) for version in versions) and not any(
        re.search(r"ping_|include", _config(server), re.IGNORECASE) for server in servers.values()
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
    return _logins_in(text_of(one), one.container.environment.values())


def _logins_in(text: str, variables: Iterable[str] = ()) -> Iterator[Login]:
    """Yields the logins in flags and configuration (`text`), and in the URLs among the values of `variables`.

    Users of the system account are skipped, because that account cannot have streams.
    """
    text = re.sub(r"(?m)^\s*(#|//).*", "", text)
    system = re.search(r"system_account" + _VALUE, text)
    name = re.escape(system[1]) if system else r"\$SYS"
    text = re.sub(rf"""(?<![\w$])["']?{name}["']?\s*[:=]?\s*{{[^\]]*\]""", "", text)
    for user, password in re.findall(rf"\buser(?:name)?{_VALUE}[\s,]*-*[\"']?pass(?:word)?{_VALUE}", text):
        yield {"user": user, "pass": password}
    for token in re.findall(rf"(?:\btoken|-auth){_VALUE}", text):
        yield {"auth_token": token}
    for url in re.findall(r"nats://([^\s/@]+)@", " ".join([text, *variables])):
        user, colon, password = url.partition(":")
        yield {"user": user, "pass": password} if colon else {"auth_token": user}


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


def _config(server: RunningServer) -> str:
    """Returns the content of the configuration file on the server's command line, or "" if there is none."""
    path = re.search(r"(?:^|\0)--?(?:c|config)[=\0]([^\0]+)", "\0".join(server.argv))
    return server.read(path[1]).decode(errors="replace") if path else ""


def _prepare_pods(servers: Servers, connect: Connect) -> Callable[[NatsClients], NatsClients]:
    """Finds a login that works, and creates the clients' stream with it. Implements `Knowledge.prepare_pods`."""
    server = next(iter(servers.values()))
    port, problem = attach.member_of(server).varz.port, None
    text = f"{' '.join(server.argv)}\n{_config(server)}"
    logins = list(_logins_in(re.sub(r"\$(\w+)", lambda name: server.getenv(name[1]) or name[0], text)))
    masking.hide(value for login in logins for key, value in login.items() if key != "user")
    for login in ({}, *logins[:LOGINS_MAX]):
        try:
            with closing(connect(port)) as connection:
                session = NatsSession(connection, login, LOGIN_S)
                problem = on_host.try_create(session, f"{POD_STREAM_PREFIX}1", min(5, len(servers)))
        except (OSError, EOFError, NatsError) as error:
            problem = str(error)
        if problem is None:
            break
    else:
        raise ClientsLockedOut(f"{server.host} did not create a stream for them ({problem})")
    return lambda clients: clients.with_login(login).with_one_stream(POD_STREAM_PREFIX)


KNOWLEDGE = Knowledge(
    _inspect,
    common_group=META,
    status=_status,
    prepare_pods=_prepare_pods,
    logins=_logins,
    log_in=NatsClients.with_login,
    login_file=on_host.LOGIN_FILE,
)
