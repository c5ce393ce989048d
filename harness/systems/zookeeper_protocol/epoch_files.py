"""The files in which ZooKeeper and the built-in server store their epochs."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from onethrone.harness.systems.interface import StateFiles
from onethrone.harness.systems.reports import StoredState

ACCEPTED, CURRENT = "data/version-2/acceptedEpoch", "data/version-2/currentEpoch"


def read(files: Mapping[str, bytes]) -> Iterator[StoredState]:
    """Yields the accepted and current epochs that a server has on disk, given the files' contents by path.

    If a file is missing, its epoch is unknown, because it may not have been written yet. The files do not record which
    leader an epoch was granted to.
    """
    yield StoredState(_epoch(files.get(ACCEPTED)), _epoch(files.get(CURRENT)))


def _epoch(content: bytes | None) -> int | None:
    """Returns the decimal number on a file's first line, or None if the file is missing or has no valid number."""
    line = (content or b"").partition(b"\n")[0].strip()
    return int(line) if line.isdigit() and len(line) < 20 else None


FILES = StateFiles((ACCEPTED, CURRENT), read)
