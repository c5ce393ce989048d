"""What Onethrone needs to know about a system to test it in a Compose file, mainly how to read timeouts and ports.

An image may turn any variable into any flag or file, so the Compose file does not reveal the timeouts. The running
server does, in its log, configuration or status. The result is the table `[assumed]`. A system in Python has a
loader of its `Knowledge` in `COMPOSE_KNOWLEDGE`, and a system file has an `[in_force]` table.

The rules:

1.  If the members have different timeouts, the longest is used.
2.  Without the timeouts there are no deadlines, so timing guarantees are measured but not enforced.
3.  The built-in clients are used only if every member accepts them without TLS. If a login is needed, it must be in the
    Compose file. `[assumed]` only records which login works, because a run's folder must not contain passwords.
4.  If the built-in clients cannot be used, the run is inconclusive, unless the user has switched them off.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache
from pathlib import Path
from types import MappingProxyType
from typing import Any, NamedTuple, cast

from onethrone.errors import HostError, UsageError
from onethrone.harness.systems import oldest_releases, registry
from onethrone.harness.util.filesystem import saved_copies
from onethrone.plugins.attach.client_setup import LOGINS_MAX, Login, Servers
from onethrone.plugins.attach.system import PORTS_MAX, RunningServer
from onethrone.plugins.images.containers import Service
from onethrone.plugins.system_files import catalog, schema
from onethrone.plugins.system_files.tables import AssumedTable, ImportsTable, SystemFile
from onethrone.systems import Clients, Connect, OldestRelease, StateReport

LOCKED = "the servers require TLS, or a password that is not in the Compose file"
BLOCKED_BY_LOOKUPS = {
    "redis-sentinel": "Sentinels that know the primary by its name then enter TILT mode, and do not fail over",
}
"""The systems whose coordinators are known to stall in a slow DNS lookup, each with what happens then."""
FILES_MAX = 32
"""The maximum number of files in a mounted folder that are searched for logins."""


class Knowledge(NamedTuple):
    """What is special about one system.  The defaults are for a system of which we can only read the log."""

    inspect: Callable[[Servers, Sequence[Login]], AssumedTable] | None = None
    """Reads the timeouts and ports from the servers of a first boot.  Raises UsageError and HostError."""
    voter_line: str = ""
    """The pattern of a line that only a server with a vote logs.  Without it, any server with a role has a vote."""
    restarts_itself: bool = False
    """Whether one process may log several starts."""
    common_group: str | None = None
    """In a system with many leaders, the group that all servers are in."""
    status: Callable[[int, Connect, float], list[StateReport]] | None = None
    """Replaces the system's `ServerSpec.status`. It takes the status port as an extra first argument."""
    steps_down: bool = False
    """Whether its `ServerSpec.step_down` works wherever its clients need no login."""
    logins: Callable[[Service], Iterable[Login]] = lambda _: ()
    """Finds logins in a service's variables, commands and mounted files."""
    log_in: Callable[[Any, Login], Clients] | None = None
    """Returns its built-in clients with a login."""
    login_file: str = ""
    """The file from which its commands on a host read the login, as JSON."""
    setting_names: Mapping[str, str] = MappingProxyType({})
    """By setting, its name in the servers' own configuration.  Messages use that name."""


@cache
def for_system(system: str) -> Knowledge:
    """Returns what Onethrone knows about the system or log format with this name, or defaults if it is unknown."""
    is_class = system in registry.names() and not registry.is_installed_file(system)
    if is_class and (load := getattr(registry.load(system), "COMPOSE_KNOWLEDGE", None)):
        return cast(Knowledge, load())
    path = catalog.log_formats().get(system)
    imports = schema.read_for_import(path).imports if path else ImportsTable()
    return Knowledge(voter_line=imports.voter, restarts_itself=imports.restarts_itself)


@cache
def description(system: str) -> SystemFile | None:
    """Returns the system's catalog file if it has an `[in_force]` command to read servers' settings, or else None."""
    if (path := catalog.descriptions().get(system)) is None:
        return None
    document = schema.read_document(path)
    file = schema.parse(document if "start" in document else document | {"compose": "compose.yaml"}, path)
    return file if file.in_force.command else None


def has_clients(system: str) -> bool:
    """Returns True if Onethrone has clients for this system in a Compose file, if the servers let them in."""
    if file := description(system):
        return file.clients is not None and file.in_force.clients
    return for_system(system).inspect is not None


def oldest_releases_of(system: str) -> tuple[OldestRelease, ...]:
    """Returns the oldest supported releases of a built-in system. Empty if it only has a log format."""
    if file := description(system):
        return file.oldest_releases
    return oldest_releases.of_class(registry.load(system)) if system in registry.names() else ()


def logins(system: str, services: Iterable[Service]) -> list[Login]:
    """Returns the distinct logins for this system that are found in the services, always in the same order."""
    every = [
        login
        for service in sorted(services, key=lambda service: service.name)
        for login in for_system(system).logins(service)
    ]
    return list({repr(login): login for login in every}.values())[:LOGINS_MAX]


def text_of(service: Service) -> str:
    """Returns a service's commands and small mounted text files as one string, with its variables substituted."""
    container = service.container
    check = container.healthcheck.test if container.healthcheck else ()
    paths = [Path(volume.source) for volume in container.volumes if volume.source]
    paths += [path for folder in paths if folder.is_dir() for path in sorted(folder.glob("*.*"))[:FILES_MAX]]
    texts = [" ".join([*(container.entrypoint or ()), *(container.command or ())]), " ".join(check)]
    texts += map(saved_copies.text_of, paths)
    texts += [file.content.decode(errors="replace") for volume in container.volumes for file in volume.files.values()]
    return re.sub(r"\$\{?(\w+)\}?", lambda name: container.environment.get(name[1], name[0]), "\n".join(texts))


def inspect(system: str, servers: Servers, services: Iterable[Service] = ()) -> AssumedTable:
    """Reads the timeouts and ports of a cluster's running servers. If that fails, the result has no deadlines or
    clients.
    """
    if (read := for_system(system).inspect) is None:
        return without_deadlines(
            "Onethrone cannot derive deadlines from this system's timeouts",
            "Onethrone has no built-in client for this system",
        )
    try:
        return read(servers, logins(system, services))
    except (UsageError, HostError) as error:
        why = f"the servers' configuration could not be read ({str(error.message).splitlines()[0]})"
        return AssumedTable(no_deadlines=why, no_clients=why, unreadable=True)


def without_deadlines(why: str, no_clients: str = "") -> AssumedTable:
    """Returns an `[assumed]` table with no deadlines and no built-in clients, and the reasons for both."""
    return AssumedTable(no_deadlines=why, no_clients=no_clients or why)


def log_of(server: RunningServer) -> str:
    """Returns the most recent lines of a server's log as one string."""
    return "\n".join(server.backlog())


def logged_by_each(servers: Servers, pattern: str, what: str) -> dict[str, Any]:
    """Returns the last match of `pattern` in each server's log. Raises UsageError, naming `what`, if a log has none."""
    matches = {name: re.findall(pattern, log_of(server)) for name, server in servers.items()}
    if lacking := [name for name in matches if not matches[name]]:
        raise UsageError(f"{lacking[0]} does not log {what}")
    return {name: values[-1] for name, values in matches.items()}


def common_ports(servers: Servers) -> tuple[int, ...]:
    """Returns the ports on which all servers listen. These include the ports for traffic between servers."""
    every = [server.listens for server in servers.values()]
    return tuple(sorted(frozenset.intersection(*every))[:PORTS_MAX]) if every else ()
