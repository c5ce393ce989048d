"""Servers whose disk lies."""

from __future__ import annotations

from typing import Any

from onethrone.nemesis.kinds.backends import DEVICE_MAPPER
from onethrone.nemesis.kinds.interface import FaultTemplate, OnServers, Params


class DiskLying(OnServers):
    name = "disk-lying"
    noun = "lying disk"
    doc = (
        "The disk of the server's data acknowledges each write and sync, and drops it. At the end the server is "
        "killed, and started again with the data that it had before. No later violation is held against any server."
    )
    backends = (DEVICE_MAPPER,)
    effect = "disk"
    others = (FaultTemplate(name, "leader"), FaultTemplate(name, "follower"))
    conflicts = {
        "disk-full": "for disk-full a run keeps the servers' data in memory, where no disk can lie",
        "disk-slow": "a disk is synced before it lies, which takes a slow one too long",
        "disk-failing": "a disk is synced before it lies, which a failing one cannot be",
        "power-cut": "for disk-lying a run keeps the servers' data on a disk that a power cut takes with it",
    }
    style = "poor"
    request = {"do": "lie"}
    start_verbs = ("has a disk that drops its writes", "have disks that drop their writes")
    stop_verbs = ("is restarted without the dropped writes", "are restarted without the dropped writes")
    simulation = "LyingDisk"
    not_attached = "the server's data is on its host's own disk, which is never made to lie"

    def history_fields(self, params: Params) -> dict[str, Any]:
        return {"forgets": True}
