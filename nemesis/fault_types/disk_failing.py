"""Servers whose disk fails."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from onethrone.nemesis.fault_types.backends import SECCOMP
from onethrone.nemesis.fault_types.interface import DefaultUse, FaultTemplate, OnServers
from onethrone.nemesis.formatting import describe_syncs


class DiskFailing(OnServers):
    name = "disk-failing"
    noun = "failing disk"
    doc = "Each sync, such as fsync, fails with an I/O error. If the server exits, it is restarted when the fault ends."
    backends = (SECCOMP,)
    effect = "disk"
    others = (FaultTemplate(name, "leader"), FaultTemplate(name, "follower"), FaultTemplate(name, "followers"))
    style = "down"
    request = {"do": "syncs", "fails": True}
    start_verbs = ("cannot write to its disk", "cannot write to their disks")
    stop_verbs = ("can write to its disk again", "can write to their disks again")
    default_use = DefaultUse.CAMPAIGNS
    simulation = "FailingDisk"
    needs_own_server = "a server's disk syncs can only be made to fail if Onethrone starts the server"

    def describe_measurement(self, evidence: Mapping[str, Any]) -> str:
        return describe_syncs(evidence, "failed")
