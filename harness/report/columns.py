"""How a hundred thousand transitions fit into a page: as compressed columns of small numbers.

A browser's time to open a page grows with its bytes.  So the page has one array for each field, not one object for each
transition, and the array holds the differences between neighbors.  If most differences are 0, only the others are
written, each after its distance from the previous one.  Texts (reasons, votes, evidence) are written once, in a table,
and referred to by index.  That makes about 25 bytes a transition instead of 400.

    >>> column([5, 4, 9])
    [5, -1, 5]
    >>> column([5, 5, 5, 5, 5, 7, 7])
    {'n': 7, 'd': [0, 5, 5, 2]}

The columns are packed in three parts, each as JSON, deflated, in base64.  The page draws the first part before it reads
the others (`static/columns.js`):

    timeline    what the lanes are drawn from
    messages    what the servers sent
    rest        what tooltips show and the search reads, the lines of the history, and the other groups
"""

from __future__ import annotations

import base64
import zlib
from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from onethrone.harness.report.formatting import visible

_DRAWN = ("t", "s", "e", "l")
"""The columns of a lane that its bars are drawn from."""
_REST = ("texts", "evidence", "ops", "groups")


def column(numbers: Iterable[int]) -> list[int] | dict[str, Any]:
    """The differences of the numbers: all of them, or pairs (distance, difference) of those that are not 0."""
    dense, sparse = [], []
    previous = last_change = 0
    for index, number in enumerate(numbers):
        dense.append(number - previous)
        if number != previous:
            sparse += [index - last_change, number - previous]
            last_change = index
        previous = number
    return {"n": len(dense), "d": sparse} if len(sparse) < len(dense) else dense


class StringTable:
    """A table of limited size that holds each text once.  Index 0 is the empty text."""

    def __init__(self, bytes_max: int) -> None:
        self.texts: list[str] = [""]
        self.full = False
        self._indexes: dict[str, int] = {"": 0}
        self._free_bytes = bytes_max

    def add(self, text: str) -> int:
        """The index of `text`, or -1 if the table is full.  The page then refers you to the history."""
        if text not in self._indexes:
            if len(text) > self._free_bytes:
                self.full = True
                return -1
            self._free_bytes -= len(text)
            self._indexes[text] = len(self.texts)
            self.texts.append(visible(text))
        return self._indexes[text]


def pack(data: Mapping[str, Any]) -> dict[str, str]:
    """The three parts of the page's data by name, in the order in which the page reads them.  Base64 has no markup."""
    timeline = {key: value for key, value in data.items() if key not in (*_REST, "messages")}
    timeline["lanes"] = [{key: lane[key] for key in _DRAWN} for lane in data["lanes"]]
    rest = {key: data[key] for key in _REST}
    rest["lanes"] = [{key: lane[key] for key in lane if key not in _DRAWN} for lane in data["lanes"]]
    parts = {"timeline": timeline, "messages": data["messages"], "rest": rest}
    return {name: deflated(part) for name, part in parts.items()}


def deflated(part: Any) -> str:
    """One part of the page's data: JSON, deflated, in base64."""
    return base64.b64encode(zlib.compress(msgspec.json.encode(part))).decode()
