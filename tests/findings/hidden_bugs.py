"""Two real bugs that no search has found in our server (docs/node/simulation.md).

Within bounds, they break no promise.

`python -m tests.findings.hidden_bugs` explores the bounds that the page names, in a few minutes.
"""

from __future__ import annotations

from onethrone.harness.explore.convergence import CONVERGENCE_MS
from onethrone.harness.explore.counterexample import PathRunner
from onethrone.harness.explore.search import Exploration
from onethrone.harness.explore.state_space import ExplorationBounds, StateSpace
from onethrone.node.protocol.server import Server
from onethrone.node.protocol.votes import Vote
from onethrone.node.wire.messages import Notification


class CountsOldVotes(Server):
    """Votes of earlier rounds count as if they were of this one (ktoso/akka-raft#45, xnnyygn/xraft#33)."""

    triggered = 0
    """Steps in which the bug made a difference."""

    def on_looking_vote(self, sid: int, n: Notification) -> None:
        CountsOldVotes.triggered += n.round < self.round
        as_of_now = Notification(n.state, n.leader, n.zxid, max(n.round, self.round), n.peer_epoch, n.version, n.config)
        super().on_looking_vote(sid, as_of_now)


class JoinsForItself(Server):
    """A server that joins a higher round stands for itself, and drops the vote that it heard (ZOOKEEPER-275)."""

    triggered = 0

    def join_round(self, heard: Vote) -> None:
        JoinsForItself.triggered += self.better(heard, self.initial_proposal())
        super().join_round(Vote(self.sid, -1, heard.round, -1))


Hidden = type[CountsOldVotes | JoinsForItself]
TWO = ExplorationBounds(servers=2, crashes=1, epochs=2)
EXPLORED: list[tuple[Hidden, ExplorationBounds, int | None]] = [
    (CountsOldVotes, TWO, None),
    (CountsOldVotes, ExplorationBounds(crashes=1, epochs=2), 0),
    (CountsOldVotes, ExplorationBounds(partitions=1, epochs=2), 0),
    (JoinsForItself, TWO, None),
    (JoinsForItself, ExplorationBounds(crashes=1, epochs=2, writes=1), 0),
]
"""Each with its number of reorderings; None is every order."""


def explored(bug: Hidden, bounds: ExplorationBounds, reorderings: int | None) -> Exploration:
    """Raises AssertionError if a promise is broken, or if the bug never made a difference."""
    bug.triggered = 0
    search = Exploration(StateSpace(bounds, bug))
    search.run(
        lambda transition: PathRunner(search.space, None).run_path(transition).valid is False, lambda: True, reorderings
    )
    assert search.counterexample is None
    assert search.longest_ms <= CONVERGENCE_MS
    assert search.settled
    assert bug.triggered, "these bounds do not reach the bug"
    return search


if __name__ == "__main__":
    for hidden, bounds, reorderings in EXPLORED:
        result = explored(hidden, bounds, reorderings)
        print(f"{hidden.__name__}, {bounds}, {reorderings=}: {result.states:,} states, {result.longest_ms:,} ms")
