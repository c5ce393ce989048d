"""A server forgets its promise if the election produced no leader, and grants the same epoch to the next winner.

The equivalent in Raft is clearing the vote when a candidate or a leader gives up within its term.
"""

from __future__ import annotations

from onethrone.node.protocol.server import Server

ORIGIN = ("nats-io/nats-server#7698", "etcd-io/etcd#2461", "microsoft/CCF#8094")
GUARANTEE = "votes"


class EpochGrantedAgain(Server):
    """A server with the planted bug `epoch-granted-again`."""

    def epoch_above(self, accepted: int) -> int:
        """Returns the epoch to propose, reusing `accepted` if it is above our current epoch."""
        return max(self.current_epoch + 1, accepted)

    def promise_epoch(self, epoch: int) -> int:
        """Promises the epoch and returns our current epoch, even if it was promised before."""
        if epoch > self.accepted_epoch:
            self.store_accepted_epoch(epoch)
        return self.current_epoch
