"""Keeps a run's data apart from what earlier runs left on the same servers, without deleting anything.

Each run adds a random offset to its values and list keys, and ignores stored values outside of its range. The history
has the numbers without the offset.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterable
from typing import cast

from onethrone.harness.workloads.interface import ListClient, RegisterClient

RANGE_SIZE = 10**7
"""The number of values in a range, and of ranges. Lua and JavaScript still print numbers of 14 digits exactly."""


def random_offset() -> int:
    """Returns the start of a range. It does not depend on the seed, because a run may be repeated with its seed."""
    return RANGE_SIZE * (1 + secrets.randbelow(RANGE_SIZE - 1))


class OffsetSession:
    """A `ListClient` that adds `offset` to each value and list key before it passes them on to `session`."""

    def __init__(self, session: RegisterClient, offset: int) -> None:
        self.session = session
        self._offset = offset

    @property
    def usable(self) -> bool:
        return self.session.usable

    def write(self, value: int) -> None:
        self.session.write(value + self._offset)

    def read(self, value: int) -> int | None:
        found = self.session.read(value + self._offset)
        return None if found is None else found - self._offset

    def read_all(self, deadline_s: float) -> list[int]:
        values = (value - self._offset for value in self.session.read_all(deadline_s))
        return [value for value in values if 0 <= value < RANGE_SIZE]

    def append(self, key: int, value: int) -> Iterable[int]:
        return cast(ListClient, self.session).append(key + self._offset, value)

    def close(self) -> None:
        self.session.close()

    def abort(self) -> None:
        self.session.abort()
