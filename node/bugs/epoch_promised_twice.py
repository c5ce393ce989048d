"""A server promises the same epoch to two different leaders.

Two servers were elected, and each asks for the same epoch.  Whoever has both promises leads in an epoch of two leaders.
"""

from __future__ import annotations

from onethrone.node.protocol.server import Server

ORIGIN = ("camunda/camunda#5356", "eliben/raft#27")
GUARANTEE = "votes"


class Bug(Server):
    def promise_epoch(self, epoch: int) -> int:
        if epoch > self.accepted_epoch:
            self.store_accepted_epoch(epoch)
        return self.current_epoch
