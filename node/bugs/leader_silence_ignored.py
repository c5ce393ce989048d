"""A follower never times out on a silent leader as long as the connection stays open.

If the leader's whole host disappears, no TCP reset arrives, and no follower ever starts an election.
"""

from __future__ import annotations

from onethrone.node.protocol.server import Server

ORIGIN = ("camunda/camunda#4656",)
GUARANTEE = "convergence"


class LeaderSilenceIgnored(Server):
    """A server with the planted bug `leader-silence-ignored`."""

    def on_silence_timer(self) -> None:
        """Does nothing, so a silent leader never times out."""
        return
