"""Votes are counted per message instead of per voter, so a resent vote counts twice.

A voter that resends its vote, as all do when nothing new arrives, is counted again.  So two servers of five
that are isolated from the others elect one of themselves.
"""

from __future__ import annotations

from typing import Collection, Dict, List

from onethrone.node.config import ServerConfig
from onethrone.node.protocol.events import Durable
from onethrone.node.protocol.server import Server
from onethrone.node.protocol.votes import Ballot

ORIGIN = ("ktoso/akka-raft#45", "microsoft/coyote-samples#8", "butaneprotocol/oracles#18")
GUARANTEE = "evidence"


class VotesByMessage(Server):
    """A server with the planted bug `votes-by-message`."""

    def __init__(self, config: ServerConfig, durable: Durable) -> None:
        super().__init__(config, durable)
        self.messages: Dict[int, int] = {}
        """How often each voter has sent its current vote."""

    def record_vote(self, sid: int, ballot: Ballot) -> None:
        """Records a vote, and counts how often its voter has repeated it."""
        self.messages[sid] = self.messages.get(sid, 0) + 1 if self.recvset.get(sid) == ballot else 1
        super().record_vote(sid, ballot)

    def supporters(self, votes: Dict[int, Ballot], reference: Ballot) -> List[int]:
        """Returns the voters that agree with `reference`, each once per message that it sent."""
        return [sid for sid in super().supporters(votes, reference) for _ in range(self.messages.get(sid, 1))]

    def is_quorum(self, sids: Collection[int]) -> bool:
        """Returns True if `sids` holds more than half of the voters, counting duplicates."""
        return 2 * sum(sid in self.voters for sid in sids) > len(self.voters)
