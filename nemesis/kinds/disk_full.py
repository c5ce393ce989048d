"""Servers that cannot write."""

from __future__ import annotations

from onethrone.nemesis.kinds.interface import FaultTemplate, OnServers


class DiskFull(OnServers):
    name = "disk-full"
    noun = "full disk"
    doc = (
        "The disk of the server's data is full: a small mount of its own, never the host's disk. A server that ends "
        "because it cannot write is started again when there is space."
    )
    needs = "mount"
    effect = "disk"
    others = (FaultTemplate(name, "leader"), FaultTemplate(name, "follower"), FaultTemplate(name, "followers"))
    by_default = False  # a run with it keeps all data in memory, and a run without has the disk that users have
    outlasts = True
    style = "down"
    request = {"do": "fill"}
    start_verbs = ("has no space on its disk", "have no space on their disks")
    stop_verbs = ("has space again", "have space again")
