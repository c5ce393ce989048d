"""A server promises the same epoch to two different leaders.

If two servers were elected and propose the same epoch, both can get a quorum of promises, and both lead in that epoch.
"""

from __future__ import annotations

from onethrone.node.protocol.server import Server

ORIGIN = ("camunda/camunda#5356", "eliben/raft#27")
GUARANTEE = "votes"


class EpochPromisedTwice(Server):
    """A server with the planted bug `epoch-promised-twice`."""

    def promise_epoch(self, epoch: int) -> int:
        """Promises the epoch and returns our current epoch, even if it was promised before."""
        if epoch > self.accepted_epoch:
            self.store_accepted_epoch(epoch)
        return self.current_epoch
