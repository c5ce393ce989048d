"""What a plug-in can add to the injector (the extension point `host_code`).

The plug-in declares modules or packages, and the controller packs them into the injector's archive. They run as root,
and may import only Python 3.9's standard library, `nemesis.injector`, and the host code of their own plug-in and of
those that it needs. The injector imports each one, and reads its `HOST_CODE` if it has one:

    HOST_CODE = HostCode(actions=(RouteAction,))
"""

from __future__ import annotations

import functools
import importlib
import importlib.util
from collections.abc import Iterable, Mapping
from types import ModuleType
from typing import Any, Callable, NamedTuple

from onethrone.nemesis.injector import HOST_CODE_LIST
from onethrone.nemesis.injector.actions import ACTIONS, Action
from onethrone.nemesis.injector.host import Host
from onethrone.nemesis.injector.network.net import LinkVerb
from onethrone.nemesis.injector.sandbox import ServerSandbox
from onethrone.nemesis.injector.server.processes import Operation


class HostCode(NamedTuple):
    """A plug-in's additions to the injector. In each table, a plug-in may replace an entry of one that it needs.

    Attributes:
        actions: The actions that apply its fault types.
        requests: By `do`, the handlers of requests that start no fault.
        link_verbs: By their key in the `links` of a `net` request, further things to do to packets.
        sandboxes: By a key of a server's definition, a function that makes that server's sandbox from the key's value.
        restore: By `ServerProcess.watchdog_key`, the function with which the watchdog restores a server that somebody
            else runs. It gets the server's `watchdog_state`, and returns an error message or None.
    """

    actions: tuple[type[Action], ...] = ()
    requests: Mapping[str, Callable[[Host, dict[str, Any]], Operation]] = {}
    link_verbs: Mapping[str, LinkVerb] = {}
    sandboxes: Mapping[str, Callable[[str], ServerSandbox]] = {}
    restore: Mapping[str, Callable[[dict[str, Any]], str | None]] = {}

    def all_actions(self) -> dict[str, type[Action]]:
        """Returns the core's actions and these, by `do`. Raises TypeError if two have the same `do`."""
        found = dict(ACTIONS)
        for action in self.actions:
            action.add_to(found)
        return found


def combined(modules: Iterable[ModuleType]) -> HostCode:
    """Returns the additions of all these modules together."""
    code = HostCode()
    for module in modules:
        added = vars(module).get("HOST_CODE", HostCode())
        code = HostCode(
            (*code.actions, *added.actions),
            {**code.requests, **added.requests},
            {**code.link_verbs, **added.link_verbs},
            {**code.sandboxes, **added.sandboxes},
            {**code.restore, **added.restore},
        )
    return code


@functools.cache
def in_archive() -> HostCode:
    """Imports the plug-ins' code that the controller has packed with this injector."""
    if importlib.util.find_spec(HOST_CODE_LIST) is None:
        return HostCode()
    return combined(map(importlib.import_module, importlib.import_module(HOST_CODE_LIST).MODULES))
