"""Servers that are restarted into another release."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from typing import Any, ClassVar

from onethrone.nemesis.fault_types.backends import RELEASES
from onethrone.nemesis.fault_types.interface import FaultError, FaultSpec, FaultTemplate, OnServers, Param, Params
from onethrone.nemesis.fault_types.rolling_restart import RollingRestart
from onethrone.nemesis.formatting import join_names

VERSION = r"(?!.*\.toml)[0-9A-Za-z][0-9A-Za-z._+-]{0,39}"
"""A valid version. `.toml` is excluded, because in an untrusted schedule `etcd@1.toml` could run commands."""


class Upgrade(OnServers):
    """Restarts a server on another release. `harness.runs.servers.releases` adds its files to each request."""

    name = "upgrade"
    doc = "The server is stopped, and restarted on a newer or older release. It keeps its data."
    backends = (RELEASES,)
    params = {"version": Param('a version string, such as "2.12.4"', text=VERSION)}
    effect = "down"
    usual_targets = "oldest"
    others: ClassVar[tuple[FaultTemplate, ...]] = (FaultTemplate(name, "leader"), FaultTemplate(name, "oldest"))
    request = {"do": "upgrade", "how": "stop"}
    needs_own_server = "Onethrone never upgrades or downgrades an attached server"
    hits_services = False

    def check_params(self, fault: FaultSpec) -> None:
        if fault.for_s is None:
            raise FaultError(
                "for_s", f"{self.name} needs a duration, because the new release starts when the fault ends"
            )

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        """Returns a placeholder version, which a run replaces with the release that follows the one it tests."""
        return {"version": "next"}

    def describe(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        step = "stopped to switch to" if begins else "restarted on"
        return f"{join_names(hosts)} {'are' if len(hosts) > 1 else 'is'} {step} release {value.get('version')}"


class RollingUpgrade(Upgrade):
    name = "rolling-upgrade"
    noun = "rolling upgrade"
    doc = "A `rolling-restart` in which each restart is an `upgrade`."
    others = (FaultTemplate(name, "oldest", low=1),)

    def parts(self, fault: FaultSpec, servers: int) -> Sequence[FaultSpec]:
        return RollingRestart().parts(fault, servers)
