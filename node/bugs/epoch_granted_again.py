"""A server forgets its promise if the election produced no leader, and grants the same epoch to the next winner.

Raft's vote that is cleared when a candidate or a leader gives up within its term.
"""

from __future__ import annotations

from onethrone.node.protocol.server import Server

ORIGIN = ("nats-io/nats-server#7698", "etcd-io/etcd#2461", "microsoft/CCF#8094")
GUARANTEE = "votes"


class Bug(Server):
    def epoch_above(self, accepted: int) -> int:
        return max(self.current_epoch + 1, accepted)

    def promise_epoch(self, epoch: int) -> int:
        if epoch > self.accepted_epoch:
            self.store_accepted_epoch(epoch)
        return self.current_epoch
