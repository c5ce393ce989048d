"""A leader rejects any follower that connects to it a second time.

A follower whose connection broke, or that was restarted, is shut out for as long as the leader leads.
"""

from __future__ import annotations

from typing import Set

from onethrone.node.config import ServerConfig
from onethrone.node.protocol.events import Durable
from onethrone.node.protocol.leader import LeaderState, LearnerHandler
from onethrone.node.protocol.server import Server

ORIGIN = ("vesoft-inc/nebula#2419",)
GUARANTEE = "convergence"


class FollowerRefusedAgain(Server):
    """A server with the planted bug `follower-refused-again`."""

    def __init__(self, config: ServerConfig, durable: Durable) -> None:
        super().__init__(config, durable)
        self.seen_sids: Set[int] = set()

    def lead(self) -> None:
        """Starts to lead, and forgets which learners have connected before."""
        self.seen_sids = set()
        super().lead()

    def add_learner(self, leading: LeaderState, conn: int, handler: LearnerHandler, accepted: int) -> None:
        """Refuses a learner that has already connected once during this leadership."""
        if handler.sid in self.seen_sids:
            self.refuse(conn, "server %d has come before" % handler.sid)
        else:
            self.seen_sids.add(handler.sid)
            super().add_learner(leading, conn, handler, accepted)
