"""A leader that has lost its quorum never steps down, because its periodic quorum check is broken."""

from __future__ import annotations

from typing import Set

from onethrone.node.protocol.server import Server

ORIGIN = ("ZOOKEEPER-1294", "ZOOKEEPER-1450", "ZOOKEEPER-2247")
GUARANTEE = "stepping-down"


class NeverStepsDown(Server):
    """A server with the planted bug `never-steps-down`."""

    def still_leads(self, synced: Set[int]) -> bool:
        """Returns True even if the `synced` servers are not a quorum."""
        return True
