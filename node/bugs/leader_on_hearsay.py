"""A server joins a leader because a quorum claims to follow it, without hearing from the leader itself.

The leader's host is dead.  Followers notice at different times; each learns from the others that they follow it,
and follows it again; by then the next one has noticed.  So they keep a dead leader in office.
"""

from __future__ import annotations

from typing import Dict

from onethrone.node.protocol.server import Server
from onethrone.node.protocol.votes import Ballot

ORIGIN = ("ZOOKEEPER-131",)
GUARANTEE = "convergence"


class Bug(Server):
    def leader_confirms(self, votes: Dict[int, Ballot], reference: Ballot) -> bool:
        return True
