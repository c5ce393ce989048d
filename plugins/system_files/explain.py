"""Details of a system file that `system check` shows, beyond the interface that all systems share.

Each function accepts any system or parser, and returns an empty result for one that does not come from a system file.
"""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.errors import UsageError
from onethrone.plugins.system_files.commands_on_host import PREFIX
from onethrone.plugins.system_files.log import PatternLogParser
from onethrone.plugins.system_files.patterns import Text
from onethrone.plugins.system_files.state import ROLE_KEYS
from onethrone.plugins.system_files.system import TomlSystem
from onethrone.systems import LogParser, System

_ELECTION_KEY = re.compile(
    r"(^|\.)((is|my|raft|current|ha)_?)?"
    r"(state|role|term|epoch|leader|primary|master|vote|voted_?for)(_?(id|addr\w*|str|name))?$"
)
_DEPTH_MAX = 8


class PatternMatch(NamedTuple):
    """The keys of the patterns that matched one text, and the values that they captured."""

    keys: tuple[str, ...]
    values: dict[str, str | int]

    @property
    def has_role(self) -> bool:
        """Whether one of the matching patterns gives the server's role."""
        return any(key in ROLE_KEYS for key in self.keys)

    def __str__(self) -> str:
        return " ".join(["+".join(self.keys), *(f"{name}={value}" for name, value in self.values.items())])


class PatternUse(NamedTuple):
    """How often one pattern has matched. In `text`, the placeholders are filled in."""

    table: str
    key: str
    text: str
    matches: int


class _Poll(msgspec.Struct):
    """The line that Onethrone writes to `server.log` for a poll. `answer` is None if the poll gave no usable output."""

    answer: str | None


class _Stored(msgspec.Struct):
    """The line that Onethrone writes to `server.log` with the output of the `[stored]` command."""

    stored: str


def has_patterns(parser: LogParser) -> bool:
    """Returns True if the parser uses the patterns of a system file."""
    return isinstance(parser, PatternLogParser)


def assume_ready(parser: LogParser) -> None:
    """Tells a pattern parser that the server is ready, so that it reports states from the first line on.

    This is needed for a log from outside a run, which never says that the `ready` command succeeded.
    """
    if has_patterns(parser):
        list(parser.parse(PREFIX + json.dumps({"ready": True})))


def split_line(line: str) -> tuple[str, str | None]:
    """Splits a line of `server.log` into the server's own text, and a poll's output or None if it has no poll."""
    output, _, own_line = line.partition(PREFIX)
    with contextlib.suppress(*JSON_ERRORS):
        return output, msgspec.json.decode(own_line, type=_Poll).answer or ""
    return output, None


def is_unanswered_poll(line: str) -> bool:
    """Returns True if a line of `server.log` says that a poll was too slow, or printed too much."""
    with contextlib.suppress(*JSON_ERRORS):
        return msgspec.json.decode(line.partition(PREFIX)[2], type=_Poll).answer is None
    return False


def describe_own_line(line: str) -> str:
    """Replaces Onethrone's "ready" line in `server.log` with a plain sentence. Returns any other line unchanged."""
    is_ready = line == PREFIX + json.dumps({"ready": True})
    return "(the server is ready, so the state from its earlier lines now takes effect)" if is_ready else line


def stored_output(line: str) -> str | None:
    """Returns the output of the `[stored]` command from a line of `server.log`, or None for any other line."""
    with contextlib.suppress(*JSON_ERRORS):
        return msgspec.json.decode(line.partition(PREFIX)[2], type=_Stored).stored
    return None


def election_fields(answer: str) -> str:
    """Returns the fields of a JSON answer that seem to concern the election, with their paths, or "" if none do.

    >>> election_fields('{"uptime": 7, "raft": {"state": "Leader", "term": 3}}')
    '... raft.state: "Leader", raft.term: 3 ...'
    """
    fields = [field for document in Text(answer).documents for field in _fields(document, "", 0)]
    shown = [f"{path}: {json.dumps(value)}" for path, value in fields if _ELECTION_KEY.search(path.lower())]
    return f"... {', '.join(shown)} ..." if shown else ""


def _fields(value: object, path: str, depth: int) -> Iterator[tuple[str, object]]:
    """Yields the path and value of each scalar in a JSON value, as in ("raft.peers[0]", 3), up to a maximum depth."""
    if not isinstance(value, dict | list):
        yield path.removeprefix("."), value
    elif depth < _DEPTH_MAX:
        children = value.items() if isinstance(value, dict) else enumerate(value)
        for key, item in children:
            yield from _fields(item, f"{path}.{key}" if isinstance(key, str) else f"{path}[{key}]", depth + 1)


def poll_lines(parser: LogParser, answer: str) -> list[str]:
    """Returns the lines that `server.log` would get if every poll gave this answer.

    Raises UsageError if the system has no `[poll]` patterns.
    """
    if not (isinstance(parser, PatternLogParser) and parser.poll):
        raise UsageError(
            "this system has no [poll] patterns", where="--poll", remedy="Pass a log file with --log instead."
        )
    return [PREFIX + json.dumps({"answer": answer, "at_s": 0, "took_s": 0})] * 2  # a leader needs two polls


def last_matches(parser: LogParser) -> list[PatternMatch]:
    """Returns the patterns that matched in the last line that the parser saw, with the captured values."""
    if not isinstance(parser, PatternLogParser):
        return []
    matches = []
    for update in parser.updates:
        values = {"leader": update.leader, "epoch": update.epoch, "alias": update.alias}
        if update.vote is not None:
            values |= {"leader": update.leader or update.vote.leader, "epoch": update.highest_epoch}
        if update.keys:
            matches.append(
                PatternMatch(update.keys, {name: value for name, value in values.items() if value is not None})
            )
    return matches


def pattern_uses(parser: LogParser) -> Iterator[PatternUse]:
    """Yields each of the parser's patterns with its number of matches, in the order of the system file."""
    if not isinstance(parser, PatternLogParser):
        return
    for table in (parser.log, parser.poll, parser.stored):
        for key, pattern in table.patterns:
            yield PatternUse(table.name, key, " ... then ".join(pattern.text.strip().splitlines()), pattern.matches)


def names(system: System, host: str) -> list[str]:
    """Returns all known names of a host's server: its ID, its aliases, and the names found in logs so far."""
    server = system.server(host)
    parser = server.parser()
    return parser.names.of(host) if isinstance(parser, PatternLogParser) else [server.identity]


def unknown_names(parser: LogParser, host: str, matches: Iterable[PatternMatch]) -> list[str]:
    """Returns the leader names in these matches that belong to no server. A vote for such a name is never reported."""
    if not isinstance(parser, PatternLogParser):
        return []
    used = [str(match.values["leader"]) for match in matches if "leader" in match.values]
    return [name for name in used if parser.names.resolve(name, host) is None]


def unstated(system: object) -> dict[str, str]:
    """Maps each useful optional key that a system file leaves out to what cannot be tested. Empty for a plug-in."""
    return system.unstated() if isinstance(system, TomlSystem) else {}


def guarantee_needs(system: System) -> dict[str, str | None] | None:
    """Maps each guarantee to what the system file still needs in order to check it, or to None if nothing is missing.

    Returns None for a system that does not come from a system file.
    """
    return system.guarantee_needs() if isinstance(system, TomlSystem) else None
