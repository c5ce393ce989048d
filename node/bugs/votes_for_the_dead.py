"""A server that has lost its leader starts the next election by voting for that leader instead of itself.

So do all the others, who lost the same leader: they elect the dead one, cannot reach it, and elect it again.
"""

from __future__ import annotations

from onethrone.node.protocol.server import Server
from onethrone.node.protocol.votes import Vote

ORIGIN = ("ZOOKEEPER-569",)
GUARANTEE = "convergence"


class Bug(Server):
    def initial_proposal(self) -> Vote:
        if self.vote.round >= 0 and self.vote.leader != self.sid:
            return Vote(self.vote.leader, self.vote.zxid, self.round, self.vote.epoch)
        return super().initial_proposal()
