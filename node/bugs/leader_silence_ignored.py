"""A follower never times out on a silent leader as long as the connection stays open.

The leader's host is gone, not its process: no reset comes, and nobody ever looks for another leader.
"""

from __future__ import annotations

from onethrone.node.protocol.server import Server

ORIGIN = ("camunda/camunda#4656",)
GUARANTEE = "convergence"


class Bug(Server):
    def on_silence_timer(self) -> None:
        return
