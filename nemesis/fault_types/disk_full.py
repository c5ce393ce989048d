"""The `disk-full` fault, which fills a server's data volume."""

from __future__ import annotations

from onethrone.nemesis.fault_types.backends import MOUNT
from onethrone.nemesis.fault_types.interface import DefaultUse, FaultTemplate, OnServers


class DiskFull(OnServers):
    name = "disk-full"
    noun = "full disk"
    doc = "The server's data volume runs out of space. If the server exits, it is restarted when the fault ends."
    backends = (MOUNT,)
    effect = "disk"
    others = (FaultTemplate(name, "leader"), FaultTemplate(name, "follower"), FaultTemplate(name, "followers"))
    style = "down"
    request = {"do": "fill"}
    start_verbs = ("runs out of disk space", "run out of disk space")
    stop_verbs = ("has free disk space again", "have free disk space again")
    # A run with this fault keeps its data in memory. So only campaigns use it, whose other runs test the real disk.
    default_use = DefaultUse.SWARM | DefaultUse.CAMPAIGNS
    simulation = "FullDisk"
    needs_own_server = "the server's data is on the host's real disk, which Onethrone never fills"
    hits_services = False
