"""Half of the voters, rounded down, count as a quorum.

Two of five servers elect a leader while the other three have one; one of three elects itself.
"""

from __future__ import annotations

from typing import Collection

from onethrone.node.protocol.server import Server

ORIGIN = ("the off-by-one of QuorumMaj.containsQuorum, written as >= with integer division",)
GUARANTEE = "evidence"


class Bug(Server):
    def is_quorum(self, sids: Collection[int]) -> bool:
        return len(self.voters.intersection(sids)) >= max(1, len(self.voters) // 2)
