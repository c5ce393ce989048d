"""Servers that are restarted into another release."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from typing import Any, ClassVar

from onethrone.nemesis.fault_types.backends import RELEASES
from onethrone.nemesis.fault_types.interface import Fault, FaultError, FaultTemplate, OnServers, Param, Params
from onethrone.nemesis.fault_types.rolling_restart import RollingRestart
from onethrone.nemesis.formatting import join_names

VERSION = r"(?!.*\.toml)[0-9A-Za-z][0-9A-Za-z._+-]{0,39}"
"""A schedule may be somebody else's, and `etcd@1.toml` would name a system file with commands of its own."""


class Upgrade(OnServers):
    """The run adds the release's files and command to each request (`harness.runs.servers.releases`)."""

    name = "upgrade"
    doc = "The server is stopped, and restarted on a newer or older release. It keeps its data."
    backends = (RELEASES,)
    params = {"version": Param('a version string, such as "2.12.4"', text=VERSION)}
    effect = "down"
    usual_targets = "oldest"
    others: ClassVar[tuple[FaultTemplate, ...]] = (FaultTemplate(name, "leader"), FaultTemplate(name, "oldest"))
    request = {"do": "upgrade", "how": "stop"}
    not_attached = "Onethrone never upgrades or downgrades an attached server"
    hits_services = False

    def check_params(self, fault: Fault) -> None:
        if fault.for_s is None:
            raise FaultError(
                "for_s", f"{self.name} needs a duration, because the new release starts when the fault ends"
            )

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        """A placeholder, which a run replaces with the release after its own."""
        return {"version": "next"}

    def describe(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        step = "stopped to switch to" if begins else "restarted on"
        return f"{join_names(hosts)} {'are' if len(hosts) > 1 else 'is'} {step} release {value.get('version')}"


class RollingUpgrade(Upgrade):
    name = "rolling-upgrade"
    noun = "rolling upgrade"
    doc = "A `rolling-restart` in which each restart is an `upgrade`."
    others = (FaultTemplate(name, "oldest", low=1),)

    def parts(self, fault: Fault, servers: int) -> Sequence[Fault]:
        return RollingRestart().parts(fault, servers)
