"""Applies the fault. This module runs as root on the hosts, which may only have Python 3.9."""

from typing import Any

from onethrone.nemesis.injector.actions import Action
from onethrone.nemesis.injector.host_code import HostCode
from onethrone.nemesis.injector.linux import run
from onethrone.nemesis.injector.server.processes import Operation


class FlushNeighbors(Action):
    """Empties the ARP cache. The kernel refills it, so there is nothing to undo."""

    do = "flush-neighbors"

    def apply(self, request: dict[str, Any]) -> Operation:
        yield from ()
        # `ip` repeats the flush until it finds the cache empty, so its output is the evidence.
        return {"output": run("ip", "-statistics", "neigh", "flush", "all").strip()}

    def undo(self, fault_id: str, retry: bool) -> Operation:
        yield from ()
        return {}


HOST_CODE = HostCode(actions=(FlushNeighbors,))
