"""The contended operations: all clients append to the same list, and read it.  `linearizable` judges them.

The model.  A *key* names a list of unique values.  A list shows the order in which its server applied the appends, so
the checker needs no search.  A system without an append of its own reads the list, and writes it by compare-and-set.

The rules:

1.  All appends go to the current key.  The next key follows after `ACKNOWLEDGED_MAX` acknowledged appends, so a key
    outlasts an outage, and the old leader and the new one write to the same list.
2.  A key also ends after `LENGTH_MAX` appends that may have happened.  So no list grows without bound.
3.  Some reads go to an earlier key, which a server may since have rebuilt from its log or from a snapshot.
"""

from __future__ import annotations

import random
import threading
import time
from collections.abc import Callable
from typing import Any

from onethrone.harness.workloads.interface import ListClient, OperationFailed, OutcomeUnknown

ACKNOWLEDGED_MAX, LENGTH_MAX = 16, 64
READS, EARLIER_READS = 0.4, 0.1
"""The shares of all operations that are reads, and that are reads of an earlier key."""
EARLIER_KEYS = 3
FIRST_VALUE = 101
"""Above `LENGTH_MAX`.  Many clients print the length of a list after an append, which must not pass for the list."""
DIGITS_MAX, GARBLED = 18, -1
"""`GARBLED` stands in a list for a word that is no value.  No client appends it, so the checker reports it."""
CONFLICT = "another client changed the list first"


class Appends:
    """Chooses and performs the contended operations of one run, for any number of threads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._key = 1
        self._last_value = FIRST_VALUE - 1
        self._acknowledged = 0
        self._length = 0
        """Number of appends to the current key that have not failed."""

    def generate(self, rng: random.Random) -> tuple[str, list[Any]]:
        """Returns the `f` and the value of the next `invoke`."""
        generate = rng.random()
        if generate < READS:
            return self.next_read(rng.randint(1, EARLIER_KEYS) if generate < EARLIER_READS else 0)
        return self.next_append()

    def next_read(self, keys_back: int = 0) -> tuple[str, list[Any]]:
        return "read-list", [max(1, self._key - keys_back), 0, None]

    def next_append(self) -> tuple[str, list[Any]]:
        with self._lock:
            if self._acknowledged >= ACKNOWLEDGED_MAX or self._length >= LENGTH_MAX:
                self._key, self._acknowledged, self._length = self._key + 1, 0, 0
            self._last_value += 1
            self._length += 1
            return "append", [self._key, self._last_value, None]

    def invoke(self, client: ListClient, invoked: list[Any]) -> list[Any]:
        """Performs what `generate` chose, and returns the value of its `ok`.  Raises `ClientError`."""
        key, value, _ = invoked
        try:
            values = list(client.append(key, value))
        except OperationFailed:
            with self._lock:
                self._length -= bool(value) and key == self._key
            raise
        with self._lock:
            self._acknowledged += bool(value) and key == self._key
        return [key, value, values]


def append_by_cas(
    value: int, deadline_s: float, read: Callable[[], tuple[bytes, int]], swap: Callable[[bytes, int, float], bool]
) -> list[int]:
    """Implements `ListClient.append` on a register with versions, which holds the list as "3 5 7".

    Args:
        read: Returns the register's data and version.  They may be stale.
        swap: Writes data if the register still has this version, within these seconds.  Returns whether it did.
    """
    deadline = time.monotonic() + deadline_s
    try:
        data, version = read()
    except (OutcomeUnknown, ValueError) as error:  # nothing was written yet
        raise OperationFailed(str(error)) from None
    values = [int(word) if word.isdigit() and len(word) <= DIGITS_MAX else GARBLED for word in data.split()]
    if not value:
        return values
    if not swap(b"%s %d" % (data, value), version, deadline - time.monotonic()):
        raise OperationFailed(CONFLICT)
    return [*values, value]
