"""The injector's requests for recording who holds the locks of its host's server. Each change is a `locks` event.

watch-locks   {"address", "lease_s", and either "command": argv, or "protocol", "port" and "environment"}
              With "candidates": {host: address}, their connections go through a proxy, if the kernel can do that.
              The response says whether the server is "answering", and whether it is "proxied".
settle-locks  reports the latest answer, and lets new connections bypass the proxy. The response has the watch's
              "problem", if it has given up.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.host import Host
from onethrone.nemesis.injector.host_code import HostCode
from onethrone.nemesis.injector.server.processes import Operation

if TYPE_CHECKING:
    from onethrone.plugins.leases.injector.watch_thread import WatchThread

_watches: dict[Host, WatchThread] = {}


def _watch(host: Host, request: dict[str, Any]) -> Operation:
    # Imported late, because the hosts of candidates load this module too, and need no asyncio.
    from onethrone.plugins.leases.injector.watch_thread import WatchThread

    if host in _watches:
        raise Refused("the locks are being watched already")
    _watches[host] = WatchThread(host)
    return _watches[host].start(request)


def _settle(host: Host, request: dict[str, Any]) -> Operation:
    if host not in _watches:
        raise Refused("the locks are not being watched")
    return _watches[host].settle()


HOST_CODE = HostCode(requests={"watch-locks": _watch, "settle-locks": _settle})
