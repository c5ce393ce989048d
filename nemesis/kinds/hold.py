"""Links that hold everything back, and then deliver it at once."""

from __future__ import annotations

from onethrone.nemesis.kinds.backends import FRAMES
from onethrone.nemesis.kinds.interface import AtSender, Draw, FaultTemplate


class Hold(AtSender):
    name = "hold"
    noun = "network stall"
    doc = "Packets are held, and all arrive at the end, as if a switch had stalled."
    backends = (FRAMES,)
    others = (
        FaultTemplate(name, "", "shatter"),
        FaultTemplate(name, "leader", "isolate"),
        FaultTemplate(name, "leader", "mute"),
    )
    link_state = "held up"
    healed_state = "flowing again"
    drawn = Draw.ALWAYS
    simulation = "HeldLinks"
