"""Signatures of complaints: the same for the same trouble, and bounded in number.

>>> without_numbers("raft: tocommit(17) is out of range [lastIndex(12)]")
'raft: tocommit(N) is out of range [lastIndex(N)]'
"""

from __future__ import annotations

import re
from collections import Counter

PER_SIGNATURE_MAX = 1000
"""Maximum number of complaints with one signature that are reported of a server."""
SIGNATURES_MAX = 100
"""Maximum number of signatures of a server."""
LENGTH_MAX = 300
"""Maximum number of characters of a signature."""

_NUMBER = re.compile(r"\b(?:0x[0-9a-f]+|\d+)(?:\.\d+)*", re.IGNORECASE)


def without_numbers(said: str) -> str:
    """The text with N for every number."""
    return _NUMBER.sub("N", said)


class SignatureLimiter:
    """Those of one server's complaints."""

    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()

    def admit(self, signature: str) -> bool:
        """Whether one more complaint with this signature is reported."""
        if signature not in self._counts and len(self._counts) >= SIGNATURES_MAX:
            return False
        self._counts[signature] += 1
        return self._counts[signature] <= PER_SIGNATURE_MAX
