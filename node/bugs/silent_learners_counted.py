"""A leader counts every connected learner toward its quorum, no matter how long the learner has been silent.

A partition closes no connection.
"""

from __future__ import annotations

from onethrone.node.protocol.leader import LeaderState
from onethrone.node.protocol.server import Server

ORIGIN = ("ZOOKEEPER-3240", "camunda/camunda#4656")
GUARANTEE = "stepping-down"


class Bug(Server):
    def drop_silent_learners(self, leading: LeaderState) -> None:
        return
