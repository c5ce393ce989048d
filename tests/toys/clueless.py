"""A plug-in with a mistake that shows only when its servers have been started."""

from __future__ import annotations

from dataclasses import replace

from onethrone.systems import ServerSpec
from tests.toys.claimant import Claimant


class Clueless(Claimant):
    def server(self, host: str) -> ServerSpec:
        commands: dict[str, list[list[str]]] = {}
        return replace(super().server(host), init=lambda within_s: commands[host])
