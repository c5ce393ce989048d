"""Elections ignore the last zxid, so the highest server id in the newest epoch wins even if its log is behind.

ZAB compares histories twice, in the order of votes and in discovery, and this bug breaks both.  Raft compares them
once, so one mistake is enough there.  A server that missed the end of an epoch truncates it.
"""

from __future__ import annotations

from onethrone.node.protocol.leader import LeaderState
from onethrone.node.protocol.server import Server
from onethrone.node.protocol.votes import Vote

ORIGIN = ("ZOOKEEPER-596", "Ongaro, Ousterhout: Raft (USENIX ATC 2014), section 5.4.1")
GUARANTEE = "leader-history"


class VotesBySid(Server):
    """A server with the planted bug `votes-by-sid`."""

    def is_better_vote(self, a: Vote, b: Vote) -> bool:
        """Returns True if vote `a` beats `b` by epoch and server id, ignoring the zxid."""
        return (a.epoch, a.leader) > (b.epoch, b.leader)

    def is_ahead(self, leading: LeaderState, epoch: int, zxid: int) -> bool:
        """Returns True if the learner's epoch is newer than the leader's, ignoring the zxid."""
        return epoch > leading.own[0]
