"""The files in which a NATS server stores its terms and votes: one for each group, `tav.idx`.

    0100000000000000 666a4679456a6331        term 1, little-endian, and a vote for the server "fjFyEjc1"
    0100000000000000                         term 1, and no vote
    (empty)                                  for the server, term 0 and no vote

The files are also read while the server runs, because releases up to 2.12.3 only forget a vote briefly. Two things
could then cause a false violation:

*   Up to 2.10 a file is written in place, and is empty for a moment.  So an empty file counts only when the server has
    stopped.
*   Up to 2.12.5 a candidate raises the term before it takes its own vote.  So for a moment the file holds the new term
    with the *old* vote, which was never cast in that term. A vote for another server is therefore only reported once
    it has been overwritten. It is dropped if the server's own vote in the same term replaced it. It is also dropped if
    a later term replaced it, because a read can miss the write in between.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from onethrone.systems import GrantedEpoch, StoredState

FOLDER = "jetstream/$SYS/_js_"
"""The folder with one subfolder for each group, relative to the server's data folder."""
NAME = "tav.idx"


class VoteFiles:
    """Tracks the vote files of one server from one read to the next."""

    def __init__(self, own: str) -> None:
        self._own = own
        self._unconfirmed: dict[str, GrantedEpoch] = {}
        """By group, the vote for another server that the file held last."""

    def changed(self, files: Mapping[str, bytes]) -> Iterator[StoredState]:
        """Yields the votes that were certainly stored, given the files that the running server has just changed."""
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
        """Yields the term and vote in each group's file, after the server has stopped."""
        self._unconfirmed.clear()
        for group, content in _by_group(files):
            vote = _vote(content)
            yield StoredState(accepted_epoch=vote.epoch, granted=vote, group=group)


def _by_group(files: Mapping[str, bytes]) -> Iterator[tuple[str, bytes]]:
    """Yields (group name, content) for each vote file. The group's name is that of the file's folder."""
    for path, content in files.items():
        yield path.split("/")[-2], content


def _vote(content: bytes) -> GrantedEpoch:
    """Decodes the term and the vote in a vote file. The leader is None if the file has no vote."""
    return GrantedEpoch(int.from_bytes(content[:8], "little"), content[8:16].decode("ascii", "replace") or None)
