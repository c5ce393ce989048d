"""A server revokes its promise when it stops following or trying to lead, although the epoch has not changed.

Raft's votedFor, cleared by a step-down within the term: the same mistake in five code bases over eleven years.
"""

from __future__ import annotations

from typing import Any, Dict, Optional

from onethrone.node.protocol.server import Server

ORIGIN = ("etcd-io/etcd#2461", "ktoso/akka-raft#56", "camunda/camunda#5368", "microsoft/CCF#8094")
GUARANTEE = "epochs"


class Bug(Server):
    def look_for_leader(self, reason: str, evidence: Optional[Dict[str, Any]] = None) -> None:
        self.accepted_epoch = self.current_epoch
        super().look_for_leader(reason, evidence)
