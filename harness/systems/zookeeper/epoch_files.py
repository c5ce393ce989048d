"""The files in which servers of ZooKeeper's kind keep their epochs, and what they hold."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from onethrone.harness.systems.base import StoredState

ACCEPTED, CURRENT = "data/version-2/acceptedEpoch", "data/version-2/currentEpoch"


def read(files: Mapping[str, bytes]) -> Iterator[StoredState]:
    """One number in ASCII each.  A server takes a missing file for one that it has not written yet, so that is unknown.

    To whom an epoch was granted is in no file.
    """
    yield StoredState(_epoch(files.get(ACCEPTED)), _epoch(files.get(CURRENT)))


def _epoch(content: bytes | None) -> int | None:
    line = (content or b"").partition(b"\n")[0].strip()
    return int(line) if line.isdigit() and len(line) < 20 else None
