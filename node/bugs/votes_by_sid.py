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


class Bug(Server):
    def better(self, a: Vote, b: Vote) -> bool:
        return (a.epoch, a.leader) > (b.epoch, b.leader)

    def is_ahead(self, leading: LeaderState, epoch: int, zxid: int) -> bool:
        return epoch > leading.own[0]
