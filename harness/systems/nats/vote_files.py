"""The files in which a NATS server stores its terms and votes: one for each group, `tav.idx`.

    0100000000000000 666a4679456a6331        term 1, little-endian, and a vote for the server "fjFyEjc1"
    0100000000000000                         term 1, and no vote
    (empty)                                  for the server, term 0 and no vote

They are read while the server runs, too, since 2.12.3 and older ones forget votes for a moment only.  Two things
could then cause a false violation:

*   Up to 2.10 a file is written in place, and is empty for a moment.  So an empty file counts only when the server has
    stopped.
*   Up to 2.12.5 a candidate raises the term before it takes its own vote.  So for a moment the file holds the new term
    with the *old* vote, which nobody got.  So a vote for another server is reported only when something else has
    replaced it: if that is the server's own vote of the same term, it may have been none.  So it may before a later
    term, since a read can miss the write in between.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from onethrone.harness.systems.reports import GrantedEpoch, StoredState

FOLDER = "jetstream/$SYS/_js_"
"""Below the server's data."""
NAME = "tav.idx"


class VoteFiles:
    """Tracks the vote files of one server from one read to the next."""

    def __init__(self, own: str) -> None:
        self._own = own
        self._unconfirmed: dict[str, GrantedEpoch] = {}
        """By group, the vote for another server that the file held last."""

    def changed(self, files: Mapping[str, bytes]) -> Iterator[StoredState]:
        """What is certain after the running server has written these files."""
        for group, content in _by_group(files):
            if len(content) not in (8, 16):
                continue
            vote = _vote(content)
            previous = self._unconfirmed.pop(group, None)
            if previous and vote.epoch <= previous.epoch and (vote.epoch, vote.leader) != (previous.epoch, self._own):
                yield StoredState(granted=previous, group=group)
            if vote.leader in (None, self._own):
                yield StoredState(granted=vote, group=group)
            else:
                self._unconfirmed[group] = vote

    def after_exit(self, files: Mapping[str, bytes]) -> Iterator[StoredState]:
        """What the files hold after the server has stopped."""
        self._unconfirmed.clear()
        for group, content in _by_group(files):
            vote = _vote(content)
            yield StoredState(accepted_epoch=vote.epoch, granted=vote, group=group)


def _by_group(files: Mapping[str, bytes]) -> Iterator[tuple[str, bytes]]:
    for path, content in files.items():
        yield path.split("/")[-2], content


def _vote(content: bytes) -> GrantedEpoch:
    return GrantedEpoch(int.from_bytes(content[:8], "little"), content[8:16].decode("ascii", "replace") or None)
