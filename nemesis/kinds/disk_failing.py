"""Servers whose disk fails."""

from __future__ import annotations

from onethrone.nemesis.kinds.backends import DEVICE_MAPPER, SECCOMP
from onethrone.nemesis.kinds.interface import FaultTemplate, OnServers


class DiskFailing(OnServers):
    name = "disk-failing"
    noun = "failing disk"
    doc = (
        "The disk of the server's data takes no writes: each fails with an I/O error. It is a small disk of its own, "
        "never the host's. A server that ends because it cannot write is started again when the disk works."
    )
    backends = (SECCOMP, DEVICE_MAPPER)
    effect = "disk"
    others = (FaultTemplate(name, "leader"), FaultTemplate(name, "follower"), FaultTemplate(name, "followers"))
    outlasts = True
    conflicts = {
        "disk-full": "for disk-full a run keeps the servers' data in memory, where no disk can fail",
        "power-cut": "for disk-failing a run keeps the servers' data on a disk that a power cut takes with it",
    }
    style = "down"
    request = {"do": "disk", "fails": True}
    start_verbs = ("cannot write to its disk", "cannot write to their disks")
    stop_verbs = ("can write to its disk again", "can write to their disks again")
    simulation = "FailingDisk"
    not_attached = "the server's data is on its host's own disk, which never has to fail"
