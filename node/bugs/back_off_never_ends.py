"""The backoff between vote notifications doubles without limit, and is not reset even by a new election.

A server that was isolated a few times waits longer and longer, and it only connects when it has something to send.
"""

from __future__ import annotations

from onethrone.node.protocol.server import Server

ORIGIN = ("ZooKeeper 3.8: the one-minute maxNotificationInterval in FastLeaderElection.lookForLeader",)
GUARANTEE = "convergence"


class BackOffNeverEnds(Server):
    """A server with the planted bug `back-off-never-ends`."""

    def first_interval(self) -> int:
        """Returns the resend interval that the backoff has reached, in ns, instead of resetting it."""
        return max(self.interval, super().first_interval())

    def next_interval(self, interval: int) -> int:
        """Returns twice the resend interval, without an upper limit."""
        return 2 * interval

    def check_connections(self) -> None:
        """Does nothing, so missing and stalled connections are not redialed periodically."""
        return
