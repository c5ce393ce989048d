"""The `freeze` fault, which suspends a whole host."""

from __future__ import annotations

from onethrone.nemesis.fault_types.backends import FREEZE
from onethrone.nemesis.fault_types.interface import POWER_COMMAND, DefaultUse, FaultTemplate, OnServers


class Freeze(OnServers):
    name = "freeze"
    noun = "host freeze"
    doc = "The whole host is suspended, like a virtual machine during a migration."
    backends = (FREEZE,)
    effect = "paused"
    deposing = (FaultTemplate(name, "leader"),)
    others = (FaultTemplate(name, "follower"), FaultTemplate(name, "minority"))
    permanent = (FaultTemplate(name, ""),)
    request = {"do": "freeze", "by": POWER_COMMAND}
    start_verbs = ("is frozen along with its host", "are frozen along with their hosts")
    stop_verbs = ("resumes", "resume")
    default_use = DefaultUse.SWARM_DEPOSING
    simulation = "Pause"
