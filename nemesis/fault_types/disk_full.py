"""Servers that cannot write."""

from __future__ import annotations

from onethrone.nemesis.fault_types.backends import MOUNT
from onethrone.nemesis.fault_types.interface import DefaultUse, FaultTemplate, OnServers


class DiskFull(OnServers):
    name = "disk-full"
    noun = "full disk"
    doc = "The server's data is on a small mount that is full. A server that exits restarts at the end."
    backends = (MOUNT,)
    effect = "disk"
    others = (FaultTemplate(name, "leader"), FaultTemplate(name, "follower"), FaultTemplate(name, "followers"))
    style = "down"
    request = {"do": "fill"}
    start_verbs = ("has no space on its disk", "have no space on their disks")
    stop_verbs = ("has space again", "have space again")
    default_use = DefaultUse.SWARM  # a run on hosts with it keeps all data in memory, not on the disk that users have
    simulation = "FullDisk"
    not_attached = "the server's data is on its host's own disk, which is never filled"
    hits_services = False
