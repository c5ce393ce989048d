"""A server votes again for a winner that accepted its connection but never served, and sends no pings while it syncs.

If storing an epoch takes the winner a little longer than initLimit, its followers give up just before it finishes. It
is back in time for the next election, and wins again, for as long as its disk is slow.
"""

from __future__ import annotations

from onethrone.node.protocol.events import Event
from onethrone.node.protocol.learner import LearnerState
from onethrone.node.protocol.server import Server

ORIGIN = ("the built-in server of Onethrone 0.7",)
GUARANTEE = "gray-failures"


class SlowWinnerReelected(Server):
    """A server with the planted bug `slow-winner-reelected`."""

    def has_waited_in_vain(self, learning: LearnerState) -> bool:
        """Returns True only if the leader could not even be reached."""
        return not learning.connected and super().has_waited_in_vain(learning)

    def on_follower_gave_up(self, leader: int) -> None:
        """Does nothing, so that the server also votes again for a winner that others have given up on."""

    def on_disk_busy(self, since: int) -> None:
        """Does nothing until the write is done."""

    def is_heartbeat(self, event: Event) -> bool:
        """Returns False, so that pings wait for the disk like all other events."""
        return False
