"""A leader counts every connected learner toward its quorum, no matter how long the learner has been silent.

A partition does not close connections, so an isolated leader keeps leading.
"""

from __future__ import annotations

from onethrone.node.protocol.leader import LeaderState
from onethrone.node.protocol.server import Server

ORIGIN = ("ZOOKEEPER-3240", "camunda/camunda#4656")
GUARANTEE = "stepping-down"


class SilentLearnersCounted(Server):
    """A server with the planted bug `silent-learners-counted`."""

    def drop_silent_learners(self, leading: LeaderState) -> None:
        """Does nothing, so silent learners stay connected and count toward the quorum."""
        return
