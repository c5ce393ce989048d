"""Links that hold everything back, and then deliver it at once."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from onethrone.nemesis.formatting import describe_links
from onethrone.nemesis.kinds.interface import AtSender, FaultTemplate


class Hold(AtSender):
    name = "hold"
    noun = "network stall"
    doc = "Packets wait at their sender, and all arrive at once when the fault ends, as if a switch had stalled."
    needs = "frames"
    others = (
        FaultTemplate(name, "", "shatter"),
        FaultTemplate(name, "leader", "isolate"),
        FaultTemplate(name, "leader", "mute"),
    )
    outlasts = True

    def describe(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        return f"{describe_links(value.get('grudge') or {})} {'held up' if begins else 'flowing again'}"
