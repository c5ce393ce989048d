"""What we have to know of a system to test it in a Compose file, above all how to read its timeouts and ports.

The model.  An image may turn any variable into any flag or file, so the Compose file does not say what a timeout is.
The running server does, in its log, its configuration or its status.  The result is the table `[assumed]`.
A built-in system has its `KNOWLEDGE` in `compose.py` of its folder, and one of the catalog has `[in_force]`.

The rules:

1.  Where the members differ, the longest timeout counts.
2.  Without the timeouts there are no bounds: promises about time are measured, and not judged.
3.  The built-in clients are used only if every member lets them in without TLS, and with a login that the Compose file
    has, if they need one.  `[assumed]` says only which login that is, since a run's folder must not have a password.
"""

from __future__ import annotations

import importlib
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache
from pathlib import Path
from types import MappingProxyType
from typing import Any, NamedTuple, cast

from onethrone.harness import HostError, UsageError
from onethrone.harness.systems import catalog, oldest_releases, registry
from onethrone.harness.systems.attached import PORTS_MAX, RunningServer
from onethrone.harness.systems.containers import Service
from onethrone.harness.systems.oldest_releases import OldestRelease
from onethrone.harness.systems.reports import StateReport
from onethrone.harness.systems.toml_system import schema, sources
from onethrone.harness.systems.toml_system.tables import AssumedTable, ImportsTable, SystemFile
from onethrone.harness.workloads.interface import Clients, Connect

Servers = Mapping[str, RunningServer]
"""By the names of their services."""

Login = Mapping[str, str]
"""What a client sends to log in, in the words of its system."""

LOCKED = "the servers require TLS, or a password that is not in the Compose file"
LOGINS_MAX = 8
"""Maximum number of logins that are tried."""
FILES_MAX = 32
"""Maximum number of files of a mounted folder that are searched for them."""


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
    """Replaces its `ServerSpec.status`, and first takes a port."""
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
def of(system: str) -> Knowledge:
    """What we know of the system or log format with this name."""
    folder = Path(__file__).parents[1]
    modules = {file.parent.name: f"{file.parent.name}.compose" for file in folder.glob("*/compose.py")}
    if system not in modules:
        path = catalog.log_formats().get(system)
        imports = schema.read_for_import(path).imports if path else ImportsTable()
        return Knowledge(voter_line=imports.voter, restarts_itself=imports.restarts_itself)
    return cast(Knowledge, importlib.import_module(f"onethrone.harness.systems.{modules[system]}").KNOWLEDGE)


@cache
def description(system: str) -> SystemFile | None:
    """The system's file in the catalog, if that can read the settings of servers which it did not start."""
    if (path := catalog.descriptions().get(system)) is None:
        return None
    document = schema.read_document(path)
    file = schema.parse(document if "start" in document else document | {"compose": "compose.yaml"}, path)
    return file if file.in_force.command else None


def oldest_releases_of(system: str) -> tuple[OldestRelease, ...]:
    """The oldest supported releases of the built-in system with this name.  Empty for a mere log format."""
    if file := description(system):
        return file.oldest_releases
    return oldest_releases.of_class(registry.load(system)) if system in registry.names() else ()


def logins(system: str, services: Iterable[Service]) -> list[Login]:
    """The logins for this system that the services have, always in the same order."""
    every = [login for one in sorted(services, key=lambda one: one.name) for login in of(system).logins(one)]
    return list({repr(login): login for login in every}.values())[:LOGINS_MAX]


def text_of(one: Service) -> str:
    """A service's commands, and the small text files that it mounts, with its variables filled in."""
    container = one.container
    check = container.healthcheck.test if container.healthcheck else ()
    paths = [Path(volume.source) for volume in container.volumes if volume.source]
    paths += [path for folder in paths if folder.is_dir() for path in sorted(folder.glob("*.*"))[:FILES_MAX]]
    texts = [" ".join([*(container.entrypoint or ()), *(container.command or ())]), " ".join(check)]
    texts += map(sources.text_of, paths)
    texts += [file.content.decode(errors="replace") for volume in container.volumes for file in volume.files.values()]
    return re.sub(r"\$\{?(\w+)\}?", lambda name: container.environment.get(name[1], name[0]), "\n".join(texts))


def inspect(system: str, servers: Servers, services: Iterable[Service] = ()) -> AssumedTable:
    """What the members and observers of one cluster show.  A server that cannot be read leaves the bounds unknown."""
    if (read := of(system).inspect) is None:
        return unknown(
            "Onethrone cannot derive deadlines from this system's timeouts",
            "Onethrone has no built-in client for this system",
        )
    try:
        return read(servers, logins(system, services))
    except (UsageError, HostError) as error:
        why = f"the servers' configuration could not be read ({str(error.message).splitlines()[0]})"
        return AssumedTable(no_deadlines=why, no_clients=why, unreadable=True)


def unknown(why: str, no_clients: str = "") -> AssumedTable:
    """The table of a cluster whose bounds are unknown, and which gets no built-in clients (rule 2)."""
    return AssumedTable(no_deadlines=why, no_clients=no_clients or why)


def log_of(server: RunningServer) -> str:
    """The most recent lines of its log, as one text."""
    return "\n".join(server.backlog())


def logged_by_each(servers: Servers, pattern: str, what: str) -> dict[str, Any]:
    """What the pattern last captures in each server's log.  Raises UsageError if a log lacks it."""
    matches = {name: re.findall(pattern, log_of(server)) for name, server in servers.items()}
    if lacking := [name for name in matches if not matches[name]]:
        raise UsageError(f"{lacking[0]} does not log {what}")
    return {name: values[-1] for name, values in matches.items()}


def common_ports(servers: Servers) -> tuple[int, ...]:
    """The ports on which all servers listen.  Those of their peers are among them."""
    every = [server.listens for server in servers.values()]
    return tuple(sorted(frozenset.intersection(*every))[:PORTS_MAX]) if every else ()
