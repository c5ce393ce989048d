"""A problem of a plan, and the line of the plan's file that it is about: the TOML parser does not say.

The file is scanned for the headers of tables and for keys; the second `[[settings]]` is "settings 2".  A key in an
inline table, or one that is missing, has the line of its table.  What cannot be found has no line.

    >>> problem = Problem("time", "limit_s", "above 0, not -3")
    >>> str(problem), line_of('seed = 1\\n[time]\\nlimit_s = -3\\n', problem.place)
    ('[time] limit_s: above 0, not -3', 3)
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

_HEADER = re.compile(r"\s*(\[\[|\[)\s*([^\[\]]+?)\s*\]")
_KEY = re.compile(r"""\s*((?:[\w-]+|"[^"]*"|'[^']*')(?:\s*\.\s*(?:[\w-]+|"[^"]*"|'[^']*'))*)\s*=\s*(.*)""")
_QUOTES = ('"""', "'''")

KeyPath = tuple[str, ...]
"""The names of the tables, outermost first, and the key at the end."""


class Problem(NamedTuple):
    """What is wrong with a key of a table.  An empty `table` is the top level; an empty `key` is the whole table."""

    table: str
    key: str
    what: str
    within: str = ""
    """The setting of a campaign whose runs have this problem, such as "settings 2"."""

    @property
    def place(self) -> KeyPath:
        return tuple(name for name in (self.within, *self.table.split("."), self.key) if name)

    def __str__(self) -> str:
        tables = [f"[{table}]" for table in (self.within, self.table) if table]
        return " ".join([*tables, *([f"{self.key}:"] if self.key else []), self.what])


def line_of(text: str, place: KeyPath) -> int | None:
    """The line, from 1 on, of a key or a table; None: not found."""
    lines: dict[KeyPath, int] = {}
    for each, line in _places(text):
        lines.setdefault(each, line)
    while place:
        if place in lines:
            return lines[place]
        place = place[:-1]  # a key in an inline table, or one that is missing from its table
    return None


def _places(text: str) -> Iterator[tuple[KeyPath, int]]:
    table: KeyPath = ()
    counts: dict[str, int] = {}
    quote = ""
    for number, line in enumerate(text.splitlines(), 1):
        if quote:
            quote = "" if quote in line else quote
            continue
        header, key = _HEADER.match(line), _KEY.match(line)
        if header is not None:
            names = _split(header[2])
            if header[1] == "[[":
                counts[names[0]] = counts.get(names[0], 0) + 1
            if names[0] in counts:
                names = (f"{names[0]} {counts[names[0]]}", *names[1:])
            table = names
            yield table, number
        elif key is not None:
            yield (*table, *_split(key[1])), number
            quote = next((q for q in _QUOTES if key[2].count(q) == 1), "")


def _split(dotted: str) -> KeyPath:
    return tuple(name.strip().strip("\"'") for name in dotted.split("."))
