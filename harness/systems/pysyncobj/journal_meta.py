"""What the disk of a server holds of its promises: the file that the library keeps beside its journal.

Since 0.3.16 it holds the term and the vote, and is written before any message says them.  Up to 0.3.15 it holds
neither, so nothing is known of them.

The file is a pickled dict of strings, numbers and None.  Hosts may hold anything, so nothing is unpickled here: the
constants are taken as they come, a key before its value.
"""

from __future__ import annotations

import pickletools
from collections.abc import Iterator, Mapping
from typing import Any

from onethrone.harness.systems.base import GrantedEpoch, StoredState

PATH = "data/journal.meta"
TERM, VOTE = "currentTerm", "votedForNodeId"
_CONSTANTS = ("BINUNICODE", "BININT", "BININT1", "BININT2", "LONG1", "NONE")


def read(files: Mapping[str, bytes]) -> Iterator[StoredState]:
    """Raises ValueError for a file that is no pickle."""
    found = [value for code, value, _ in pickletools.genops(files.get(PATH, b"N.")) if code.name in _CONSTANTS]
    held: dict[Any, Any] = dict(zip(found[::2], found[1::2], strict=False))
    if TERM in held:
        yield StoredState(held[TERM], granted=GrantedEpoch(held[TERM], held.get(VOTE)))
