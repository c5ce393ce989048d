"""The files in which ZooKeeper and our own server store their epochs."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from onethrone.harness.systems.interface import StateFiles
from onethrone.harness.systems.reports import StoredState

ACCEPTED, CURRENT = "data/version-2/acceptedEpoch", "data/version-2/currentEpoch"


def read(files: Mapping[str, bytes]) -> Iterator[StoredState]:
    """Each file holds one number in ASCII.  A missing file may not have been written yet, so its epoch is unknown.

    No file records to whom an epoch was granted.
    """
    yield StoredState(_epoch(files.get(ACCEPTED)), _epoch(files.get(CURRENT)))


def _epoch(content: bytes | None) -> int | None:
    line = (content or b"").partition(b"\n")[0].strip()
    return int(line) if line.isdigit() and len(line) < 20 else None


FILES = StateFiles((ACCEPTED, CURRENT), read)
