"""A system's own words, for the sentences that people read.

Histories use ZooKeeper's names for every system: epoch, LOOKING, FOLLOWING, LEADING.  The `run` op says what the system
itself calls these things (docs/history.md, "run"), and sentences use that.

>>> words = Vocabulary(epoch="term", leader="primary", follower="secondary", looking="looking for a primary")
>>> f"n1 is {words.role('LEADING')} in {words.epoch} 4, and n2 is {words.role('LOOKING')}"
'n1 is primary in term 4, and n2 is looking for a primary'
"""

from __future__ import annotations

from typing import Annotated

import msgspec

from onethrone.checker import synonyms

Word = Annotated[str, msgspec.Meta(pattern=r"^\w[\w -]{0,59}\Z")]
"""A word or a short phrase, without markup or control characters."""


@synonyms.with_terms
class Vocabulary(msgspec.Struct, frozen=True):
    """What a system calls the parts of an election.  The defaults are ZooKeeper's.

    Attributes:
        epoch: The number that grows with each election, such as "term".
        leader: The server that wins it, such as "primary".
        follower: A server that follows the winner, such as "secondary".
        looking: The state of a server that has no leader.  It follows "is".
        group: In a system with many leaders, what each of them leads, such as "stream".
    """

    epoch: Word = "epoch"
    leader: Word = "leader"
    follower: Word = "follower"
    looking: Word = "LOOKING"
    group: Word = "group"

    @classmethod
    @synonyms.term_keywords
    def of(
        cls, *, epoch: str = "epoch", leader: str = "leader", follower: str = "follower", group: str = "group"
    ) -> Vocabulary:
        """Make the vocabulary of a system that does not have ZooKeeper's states.

        Args:
            epoch: Its word for an epoch.
            leader: Its word for a leader.
            follower: Its word for a follower.
            group: Its word for a group with a leader of its own.

        Returns:
            These words.  A server without a leader is "looking for" one.
        """
        return cls(epoch, leader, follower, f"looking for a {leader}", group)

    @property
    def zab(self) -> bool:
        """Whether the system has ZooKeeper's states, and with them its phases, zxids and two epochs."""
        return self.looking == "LOOKING"

    @property
    def leaders(self) -> str:
        """The plural of `leader`."""
        return f"{self.leader[:-1]}ies" if self.leader.endswith("ry") else f"{self.leader}s"

    def fill(self, text: str) -> str:
        """Put these words into a text.

        Args:
            text: It may contain `{leader}` and `{epoch}`.

        Returns:
            The text with the system's words in their place.
        """
        return text.format(leader=self.leader, epoch=self.epoch)

    def durable_epoch(self, kind: str) -> str:
        """Name an epoch that a server keeps on its disk.

        Args:
            kind: "accepted" or "current".

        Returns:
            The words for it.  Raft has only one such epoch, its term.
        """
        return f"{kind} {self.epoch}" if self.zab else self.epoch

    def role(self, name: str | None) -> str:
        """Name a role.

        Args:
            name: A role of the history, such as "LEADING".

        Returns:
            Words that follow "is".  Any other name stays as it is.
        """
        if self.zab:
            return str(name)
        return {
            "LOOKING": self.looking,
            "LEADING": "leading" if self.leader == "leader" else self.leader,
            "FOLLOWING": "following" if self.follower == "follower" else self.follower,
            "OBSERVING": "observing",
        }.get(str(name), str(name))


ZAB = Vocabulary()
RAFT = Vocabulary(epoch="term", looking="looking for a leader")
