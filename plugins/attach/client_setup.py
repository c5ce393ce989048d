"""How a system's built-in clients get access to servers that Onethrone did not configure."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from onethrone.extension import offered, offers_to
from onethrone.plugins.attach.system import RunningServer
from onethrone.systems import Clients, Connect

Servers = Mapping[str, RunningServer]
"""Running servers, by service name."""
Login = Mapping[str, str]
"""The credentials that a client sends, with the field names that its system uses."""
LOGIN_S = 10.0
"""Maximum seconds to try one login."""
LOGINS_MAX = 8
"""Maximum number of logins that are tried."""


class ClientSetup(NamedTuple):
    """What a system's plug-in offers to "attach", under the system's name."""

    prepare: Callable[[Servers, Connect], Callable[[Any], Clients] | None]
    """Makes sure that the built-in clients can write to the servers, or raises UsageError. It can connect to the first
    server. It may return a function that adapts the clients, for example with a login."""


def prepare_clients(system: str, servers: Servers, connect: Connect) -> Callable[[Any], Clients] | None:
    """Calls the system's `ClientSetup.prepare`, if it has one."""
    load = offers_to("attach").get(system)
    return offered(load, ClientSetup).prepare(servers, connect) if load else None
