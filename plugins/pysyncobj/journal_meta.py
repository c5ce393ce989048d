"""Parses the term and the vote in the file that the library stores beside its journal.

Since 0.3.16 it holds the term and the vote, and is written before any message carries them.  Up to 0.3.15 it holds
neither, so both are unknown.

The file is a pickled dict of strings, numbers and None.  Hosts are not trusted, so nothing is unpickled here: the
constants are taken as they come, a key before its value.
"""

from __future__ import annotations

import pickletools
from collections.abc import Iterator, Mapping
from typing import Any

from onethrone.systems import GrantedEpoch, StoredState

PATH = "data/journal.meta"
TERM, VOTE = "currentTerm", "votedForNodeId"
_CONSTANTS = ("BINUNICODE", "BININT", "BININT1", "BININT2", "LONG1", "NONE")


def read(files: Mapping[str, bytes]) -> Iterator[StoredState]:
    """Yields the term and vote in the journal's metadata, if it has them. Raises ValueError for an invalid pickle."""
    constants = [value for code, value, _ in pickletools.genops(files.get(PATH, b"N.")) if code.name in _CONSTANTS]
    fields: dict[Any, Any] = dict(zip(constants[::2], constants[1::2], strict=False))
    if TERM in fields:
        yield StoredState(fields[TERM], granted=GrantedEpoch(fields[TERM], fields.get(VOTE)))
