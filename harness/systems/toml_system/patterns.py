"""Patterns over what servers print: which lines, or answers, say what.

The model.  A pattern is a regular expression of RE2, which takes a time that is proportional to the text, whatever the
pattern is.  The groups `epoch` and `leader` take values out of it.  A pattern of several lines matches

*   in a log: lines that come one after the other, with any others between them.  The last one is the event;
*   in an answer: one text, in which all of them match, in any order.

>>> log = Pattern("vote for me in (?P<epoch>\\\\d+)\\nelected")
>>> [log.line(line) for line in ("vote for me in 3", "noise", "I am elected", "I am elected")]
[None, None, {'epoch': '3'}, None]
>>> Pattern("leader\\nterm=(?P<epoch>\\\\d+)").answer("term=3 role=leader")
{'epoch': '3'}
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import re2  # type: ignore[import-untyped]

GROUPS = {"leads": ("epoch",), "follows": ("leader", "epoch"), "looks": (), "votes": ("leader", "epoch"),
          "complains": ()}  # fmt: skip
"""By key of `[says]`: the groups that its patterns may have.  A vote needs all of them."""

Found = dict[str, str]
"""The values of the groups that took part."""


class Pattern:
    """One pattern, which remembers how many of its lines have come."""

    def __init__(self, text: str) -> None:
        """Raises `re2.error`."""
        self.text = text
        self.matches = 0
        """How often the whole pattern matched."""
        options = re2.Options()
        options.log_errors = False
        self._lines = [re2.compile(line, options=options) for line in text.split("\n") if line]
        self._came: list[Found] = []
        """What the lines that came gave."""

    @property
    def groups(self) -> list[str]:
        return [name for line in self._lines for name in line.groupindex]

    def forget(self) -> None:
        """The next line is of another process."""
        self._came = []

    def line(self, text: str) -> Found | None:
        """What the event gives if this line completes it, else None."""
        for at in range(min(len(self._came), len(self._lines) - 1), -1, -1):
            found = _search(self._lines[at], text)
            if found is not None:
                self._came = [*self._came[:at], found]
                return self._whole() if at == len(self._lines) - 1 else None
        return None

    def answer(self, text: str) -> Found | None:
        """What the answer gives if every line of the pattern matches in it, else None."""
        found = [_search(line, text) for line in self._lines]
        if None in found:
            return None
        self.matches += 1
        return _joined(found)

    def matched_on(self, line: str) -> str:
        """The line that completed an event, from where the pattern matched."""
        match = self._lines[-1].search(line)
        return line if match is None else line[match.start() :]

    def _whole(self) -> Found:
        self.matches += 1
        found, self._came = _joined(self._came), []
        return found


def _search(line: Any, text: str) -> Found | None:
    match = line.search(text)
    return None if match is None else {name: value for name, value in match.groupdict().items() if value is not None}


def _joined(found: list[Any]) -> Found:
    return {name: value for one in found for name, value in one.items()}


def quoted(text: str) -> str:
    """A pattern that matches this text alone."""
    found: str = re2.escape(text)
    return found


def wrong(key: str, text: str) -> Iterator[str]:
    """What is wrong with a pattern of this key of `[says]`."""
    try:
        pattern = Pattern(text)
    except re2.error as error:
        why = error.args[0]
        yield f"is not a pattern that RE2 reads: {why.decode(errors='replace') if isinstance(why, bytes) else why}"
        return
    if not text.strip():
        yield "is empty, and would match every line"
    known = GROUPS[key]
    for name in pattern.groups:
        if name not in known:
            yield f"has a group {name!r}; it may have {' and '.join(known) or 'none'}"
    if key == "votes" and set(known) - set(pattern.groups):
        yield "needs the groups leader and epoch: to whom the server gave its vote, and in which epoch"
