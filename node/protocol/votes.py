"""Votes: whom a server wants as its leader, which of two votes is the better one, and when two are for the same thing.

A vote names a leader, with that leader's last zxid and current epoch, and the round of the voter.

1.  *Order.*  Votes are ordered by (epoch, zxid, sid) of the named leader.  No two different servers compare equal, so
    servers that have received the same votes adopt the same one.  The round is not part of the order.
2.  *Equality.*  While one of the two voters is LOOKING, two votes are for the same thing if they agree in everything.
    Between servers that follow or lead, the leader and its epoch decide: an established leader's servers report
    different zxids and rounds (ZOOKEEPER-1732, 1805, 1817).  Votes of different message versions are compared by the
    leader alone, because their epochs differ (ZOOKEEPER-1808).

Example: a longer history beats a higher sid, and a higher epoch beats a longer history:

    beats(Vote(leader=1, zxid=9, round=1, epoch=4), Vote(leader=3, zxid=8, round=1, epoch=4))  ->  True
    beats(Vote(leader=1, zxid=9, round=1, epoch=4), Vote(leader=3, zxid=0, round=1, epoch=5))  ->  False
"""

from __future__ import annotations

from typing import Any, Dict, Iterable, Optional, Tuple

from onethrone.node.wire.messages import LOOKING, STATE_NAMES, Notification, Value


class Vote(Value):
    """Whom a server wants as its leader: that server's sid, last zxid and current epoch, and the voter's round."""

    _fields = ("leader", "zxid", "round", "epoch")
    __slots__ = _fields

    def __init__(self, leader: int, zxid: int, round: int, epoch: int) -> None:
        self.leader = leader
        self.zxid = zxid
        self.round = round
        self.epoch = epoch


class Ballot(Value):
    """A vote as it was received: with its voter's state, and the version of the message."""

    _fields = ("leader", "zxid", "round", "epoch", "state", "version")
    __slots__ = _fields

    def __init__(self, leader: int, zxid: int, round: int, epoch: int, state: int, version: int) -> None:
        self.leader = leader
        self.zxid = zxid
        self.round = round
        self.epoch = epoch
        self.state = state
        self.version = version

    def repeats(self, last: Optional[Ballot]) -> bool:
        """Returns True if this equals the voter's `last` ballot. Faster than `==`, which looks up fields by name."""
        return last is not None and _agree(self, last) and self.state == last.state and self.version == last.version


def beats(a: Vote, b: Vote) -> bool:
    """Returns True if vote `a` is better than `b`, by epoch, then zxid, then server id (totalOrderPredicate)."""
    if a.epoch != b.epoch:
        return a.epoch > b.epoch
    if a.zxid != b.zxid:
        return a.zxid > b.zxid
    return a.leader > b.leader


def ballot_of(n: Notification, version: int) -> Ballot:
    """Returns the vote in the notification `n` as a ballot with the given message version."""
    return Ballot(n.leader, n.zxid, n.round, n.peer_epoch, n.state, version)


def same_vote(a: Ballot, b: Ballot) -> bool:
    """Returns True if two ballots count as votes for the same leadership (Vote.equals; section 3.3)."""
    if a.state == LOOKING or b.state == LOOKING:  # noqa: PLR1714 - a tuple for each pair of votes takes longer
        return _agree(a, b)
    return a.leader == b.leader and ((a.version > 0) != (b.version > 0) or a.epoch == b.epoch)


def _agree(a: Ballot, b: Ballot) -> bool:
    """Returns True if two ballots have the same leader, epoch, zxid and round."""
    return a.leader == b.leader and a.epoch == b.epoch and a.zxid == b.zxid and a.round == b.round


def votes_evidence(votes: Iterable[Tuple[int, Ballot]]) -> Dict[str, Any]:
    """Converts (sid, ballot) pairs to the JSON object that a state report includes as evidence."""
    return {
        str(sid): {"round": b.round, "epoch": b.epoch, "zxid": b.zxid, "state": STATE_NAMES[b.state]}
        for sid, b in sorted(votes)
    }
