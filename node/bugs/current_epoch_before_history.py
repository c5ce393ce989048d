"""A follower stores its new current epoch as soon as it promises the epoch, before it has the leader's history.

If the leader fails in between, the follower's old history carries the new epoch. That follower wins the next election
and truncates committed transactions.
"""

from __future__ import annotations

from onethrone.node.protocol.server import Server

ORIGIN = ("ZOOKEEPER-4643", "ZOOKEEPER-4646", "ZOOKEEPER-4785")
GUARANTEE = "durability"
RARE = True


class CurrentEpochBeforeHistory(Server):
    """A server with the planted bug `current-epoch-before-history`."""

    def promise_epoch(self, epoch: int) -> int:
        """Promises the epoch, and prematurely stores it as the current epoch too."""
        answer = super().promise_epoch(epoch)
        self.store_current_epoch(epoch)
        return answer
