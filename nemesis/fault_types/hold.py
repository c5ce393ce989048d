"""Links that hold everything back, and then deliver it at once."""

from __future__ import annotations

from onethrone.nemesis.fault_types.backends import FRAMES
from onethrone.nemesis.fault_types.interface import AtSender, DefaultUse, FaultTemplate


class Hold(AtSender):
    name = "hold"
    noun = "network stall"
    doc = "Packets are held back and all delivered when the fault ends, as if a switch had stalled."
    backends = (FRAMES,)
    others = (
        FaultTemplate(name, "", "shatter"),
        FaultTemplate(name, "leader", "isolate"),
        FaultTemplate(name, "leader", "mute"),
    )
    link_state = "stalled"
    healed_state = "working again"
    default_use = DefaultUse.ALWAYS
    simulation = "HeldLinks"
