"""Links that hold everything back, and then deliver it at once."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from onethrone.nemesis.kinds.base import AtSender, Card
from onethrone.nemesis.wording import links_of


class Hold(AtSender):
    name = "hold"
    doc = "Packets wait at their sender, and all arrive at once when the fault is over: a switch that stalls."
    needs = "frames"
    others = (Card(name, "", "shatter"), Card(name, "leader", "isolate"), Card(name, "leader", "mute"))
    outlasts = True

    def tell(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        return f"{links_of(value.get('grudge') or {})} {'held up' if begins else 'flowing again'}"
