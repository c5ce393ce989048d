"""A server revokes its promise when it stops following or trying to lead, although the epoch has not changed.

The equivalent in Raft is clearing votedFor on a step-down within the term. Five code bases did that in eleven years.
"""

from __future__ import annotations

from typing import Any, Dict, Optional

from onethrone.node.protocol.server import Server

ORIGIN = ("etcd-io/etcd#2461", "ktoso/akka-raft#56", "camunda/camunda#5368", "microsoft/CCF#8094")
GUARANTEE = "epochs"


class PromiseGivenUp(Server):
    """A server with the planted bug `promise-given-up`."""

    def look_for_leader(self, reason: str, evidence: Optional[Dict[str, Any]] = None) -> None:
        """Resets the accepted epoch to the current epoch in memory, then starts an election."""
        self.accepted_epoch = self.current_epoch
        super().look_for_leader(reason, evidence)
