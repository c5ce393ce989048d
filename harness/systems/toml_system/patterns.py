"""The patterns of a TOML system, which find a server's state in its log or in the output of a poll.

The model.  A pattern is a regular expression in RE2, so matching takes time in proportion to the text, whatever the
pattern.  The groups `epoch` and `leader` capture values.  A pattern with several lines matches

*   in a log: lines in that order, with any others between them.  The event happens at the last one;
*   in a poll: one output in which all of them match, in any order.

>>> log = Pattern("vote for me in (?P<epoch>\\\\d+)\\nelected")
>>> [log.match_line(line) for line in ("vote for me in 3", "noise", "I am elected", "I am elected")]
[None, None, {'epoch': '3'}, None]
>>> Pattern("leader\\nterm=(?P<epoch>\\\\d+)").match_poll("term=3 role=leader")
{'epoch': '3'}
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import re2  # type: ignore[import-untyped]

GROUPS = {
    "leads": ("epoch",),
    "follows": ("leader", "epoch"),
    "no_leader": (),
    "votes": ("leader", "epoch"),
    "error": (),
}
"""The groups that a pattern may have, by key of `[patterns]`.  `votes` needs both."""

Captures = dict[str, str]
"""The values of the groups that matched, by name."""


class Pattern:
    """One pattern.  It remembers which of its lines have matched so far."""

    def __init__(self, text: str) -> None:
        """Raises `re2.error`."""
        self.text = text
        self.matches = 0
        """How many times the whole pattern has matched."""
        options = re2.Options()
        options.log_errors = False
        self._lines = [re2.compile(line, options=options) for line in text.split("\n") if line]
        self._partial: list[Captures] = []
        """The captures of the lines that have matched so far."""

    @property
    def groups(self) -> list[str]:
        return [name for line in self._lines for name in line.groupindex]

    def reset(self) -> None:
        """Discard a partial match, because the next line comes from a new process."""
        self._partial = []

    def match_line(self, text: str) -> Captures | None:
        """The captures if this line of a log completes the pattern, or else None."""
        for index in range(min(len(self._partial), len(self._lines) - 1), -1, -1):
            captures = _search(self._lines[index], text)
            if captures is not None:
                self._partial = [*self._partial[:index], captures]
                return self._complete() if index == len(self._lines) - 1 else None
        return None

    def match_poll(self, text: str) -> Captures | None:
        """The captures if every line of the pattern matches in the output of a poll, or else None."""
        captures = [_search(line, text) for line in self._lines]
        if None in captures:
            return None
        self.matches += 1
        return _merge(captures)

    def from_match(self, line: str) -> str:
        """The line that completed the pattern, from the start of the match."""
        match = self._lines[-1].search(line)
        return line if match is None else line[match.start() :]

    def _complete(self) -> Captures:
        self.matches += 1
        captures, self._partial = _merge(self._partial), []
        return captures


def _search(line: Any, text: str) -> Captures | None:
    match = line.search(text)
    return None if match is None else {name: value for name, value in match.groupdict().items() if value is not None}


def _merge(lines: list[Any]) -> Captures:
    return {name: value for captures in lines for name, value in captures.items()}


def escape(text: str) -> str:
    """A pattern that matches exactly this text."""
    return str(re2.escape(text))


def problems(key: str, text: str) -> Iterator[str]:
    """What is wrong with a pattern for this key of `[patterns]`."""
    try:
        pattern = Pattern(text)
    except re2.error as error:
        reason = error.args[0]
        yield f"is not a valid RE2 pattern: {reason.decode(errors='replace') if isinstance(reason, bytes) else reason}"
        return
    if not text.strip():
        yield "is empty, and would match every line"
    allowed = GROUPS[key]
    for name in pattern.groups:
        if name not in allowed:
            yield f"has a group {name!r}; it may have {' and '.join(allowed) or 'none'}"
    if key == "votes" and set(allowed) - set(pattern.groups):
        yield "needs the groups leader and epoch: whom the server voted for, and in which epoch"
