"""NATS in a Compose file."""

import re

from onethrone.harness.systems import queries
from onethrone.harness.systems.attached import RunningServer
from onethrone.harness.systems.compose.knowledge import LOCKED, Knowledge, Servers, log_of, logged_by_each
from onethrone.harness.systems.nats import release
from onethrone.harness.systems.nats.log import META
from onethrone.harness.systems.reports import HostTime, Role, StateReport
from onethrone.harness.systems.toml_system.tables import AssumedTable
from onethrone.harness.workloads.interface import Connect


def _inspect(servers: Servers) -> AssumedTable:
    """Its Raft timeouts are compiled in.  Pings that are not the default count as the slowest that there can be."""
    ports = {
        kind: {name: int(port) for name, port in logged_by_each(servers, pattern, f"its port for {kind}s").items()}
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
    return AssumedTable(
        settings={"streams": 1, "replicas": min(5, len(servers)), **({} if is_usual else {"ping_max": 1000})},
        ports=tuple(sorted(set(ports["route"].values()))),
        client_ports=ports["client"],
        status_ports={name: int(match[1]) for name, match in monitors.items() if match},
        no_clients=LOCKED if not is_open else ("a stream has at most 5 replicas" if len(servers) > 5 else ""),
    )


def _status(port: int, connect: Connect, deadline_s: float) -> list[StateReport]:
    """The built-in system asks through an account that your servers lack.  Their monitoring needs none."""
    jsz = queries.json_body(queries.request(connect(port), queries.http_get("/jsz"), deadline_s))
    varz = queries.json_body(queries.request(connect(port), queries.http_get("/varz"), deadline_s))
    leader = jsz["meta_cluster"].get("leader")
    role: Role = "LOOKING" if not leader else "LEADING" if leader == varz["server_name"] else "FOLLOWING"
    return [StateReport(HostTime(), role, leader, group=META)]


def _config(server: RunningServer) -> str:
    path = re.search(r"(?:^|\0)--?(?:c|config)[=\0]([^\0]+)", "\0".join(server.argv))
    return server.read(path[1]).decode(errors="replace") if path else ""


KNOWLEDGE = Knowledge(_inspect, common_group=META, status=_status)
