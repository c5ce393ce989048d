"""What `system check` can learn of a TOML system, beyond the interface of all systems.

Each function takes any system or parser.  For one that is not from a file, it has nothing to add.
"""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.harness import UsageError
from onethrone.harness.systems.interface import System
from onethrone.harness.systems.reports import LogParser
from onethrone.harness.systems.toml_system.commands_on_host import PREFIX
from onethrone.harness.systems.toml_system.log import PatternLogParser
from onethrone.harness.systems.toml_system.patterns import Text
from onethrone.harness.systems.toml_system.state import ROLE_KEYS
from onethrone.harness.systems.toml_system.system import TomlSystem

_ELECTION_KEY = re.compile(
    r"(^|\.)((is|my|raft|current|ha)_?)?"
    r"(state|role|term|epoch|leader|primary|master|vote|voted_?for)(_?(id|addr\w*|str|name))?$"
)
_DEPTH_MAX = 8


class Match(NamedTuple):
    """The keys of the patterns that matched one text, and the values that they captured."""

    keys: tuple[str, ...]
    values: dict[str, str | int]

    @property
    def has_role(self) -> bool:
        return any(key in ROLE_KEYS for key in self.keys)

    def __str__(self) -> str:
        return " ".join(["+".join(self.keys), *(f"{name}={value}" for name, value in self.values.items())])


class PatternUse(NamedTuple):
    """How often one pattern has matched.  Its `text` has the placeholders filled in."""

    table: str
    key: str
    text: str
    matches: int


class _Poll(msgspec.Struct):
    answer: str | None


class _Stored(msgspec.Struct):
    stored: str


def has_patterns(parser: LogParser) -> bool:
    return isinstance(parser, PatternLogParser)


def assume_ready(parser: LogParser) -> None:
    """Let a parser report states from the first line on.  A log from elsewhere never says that `ready` succeeded."""
    if has_patterns(parser):
        list(parser.parse(PREFIX + json.dumps({"ready": True})))


def split_line(line: str) -> tuple[str, str | None]:
    """The server's own text in a line of `server.log`, and the output of a poll if the line has one."""
    output, _, own_line = line.partition(PREFIX)
    with contextlib.suppress(*JSON_ERRORS):
        return output, msgspec.json.decode(own_line, type=_Poll).answer or ""
    return output, None


def is_unanswered_poll(line: str) -> bool:
    """Whether a line of `server.log` says that a poll was too slow, or printed too much."""
    with contextlib.suppress(*JSON_ERRORS):
        return msgspec.json.decode(line.partition(PREFIX)[2], type=_Poll).answer is None
    return False


def describe_own_line(line: str) -> str:
    """A line of `server.log` in plain words if it says that the server is ready; any other line as it is."""
    is_ready = line == PREFIX + json.dumps({"ready": True})
    return "(the server is ready, so the state from its earlier lines now takes effect)" if is_ready else line


def stored_output(line: str) -> str | None:
    """What the command of `[stored]` printed, if a line of `server.log` has that."""
    with contextlib.suppress(*JSON_ERRORS):
        return msgspec.json.decode(line.partition(PREFIX)[2], type=_Stored).stored
    return None


def election_fields(answer: str) -> str:
    """The fields of a JSON answer that seem to be about the election, with their paths; "" if there are none.

    >>> election_fields('{"uptime": 7, "raft": {"state": "Leader", "term": 3}}')
    '... raft.state: "Leader", raft.term: 3 ...'
    """
    fields = [field for document in Text(answer).documents for field in _fields(document, "", 0)]
    shown = [f"{path}: {json.dumps(value)}" for path, value in fields if _ELECTION_KEY.search(path.lower())]
    return f"... {', '.join(shown)} ..." if shown else ""


def _fields(value: object, path: str, depth: int) -> Iterator[tuple[str, object]]:
    if not isinstance(value, dict | list):
        yield path.removeprefix("."), value
    elif depth < _DEPTH_MAX:
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _fields(item, f"{path}.{key}" if isinstance(key, str) else f"{path}[{key}]", depth + 1)


def poll_lines(parser: LogParser, answer: str) -> list[str]:
    """The lines of `server.log` for a server that keeps giving this answer.  Raises UsageError."""
    if not (isinstance(parser, PatternLogParser) and parser.poll):
        raise UsageError(
            "this system has no [poll] patterns", where="--poll", remedy="Pass a log file with --log instead."
        )
    return [PREFIX + json.dumps({"answer": answer, "at_s": 0, "took_s": 0})] * 2  # a leader counts the second time


def last_matches(parser: LogParser) -> list[Match]:
    """What matched in the line that the parser saw last."""
    matches = []
    for update in parser.updates if isinstance(parser, PatternLogParser) else ():
        values = {"leader": update.leader, "epoch": update.epoch, "alias": update.alias}
        if update.vote is not None:
            values |= {"leader": update.leader or update.vote.leader, "epoch": update.highest_epoch}
        if update.keys:
            matches.append(Match(update.keys, {name: value for name, value in values.items() if value is not None}))
    return matches


def pattern_uses(parser: LogParser) -> Iterator[PatternUse]:
    """Every pattern, in the order of the file."""
    for table in (parser.log, parser.poll, parser.stored) if isinstance(parser, PatternLogParser) else ():
        for key, pattern in table.patterns:
            yield PatternUse(table.name, key, " ... then ".join(pattern.text.strip().splitlines()), pattern.matches)


def names(system: System, host: str) -> list[str]:
    """A server's id, its aliases, and the names that its parsers have found so far."""
    server = system.server(host)
    return parser.names.of(host) if isinstance(parser := server.parser(), PatternLogParser) else [server.identity]


def unknown_names(parser: LogParser, host: str, matches: Iterable[Match]) -> list[str]:
    """The names in these matches of a host's parser that stand for no server.  A vote for one is never reported."""
    if not isinstance(parser, PatternLogParser):
        return []
    used = [str(match.values["leader"]) for match in matches if "leader" in match.values]
    return [name for name in used if parser.names.resolve(name, host) is None]


def unstated(system: object) -> dict[str, str]:
    """See `TomlSystem.unstated`.  Empty for a system in Python."""
    return system.unstated() if isinstance(system, TomlSystem) else {}


def guarantee_needs(system: System) -> dict[str, str] | None:
    """Each promise that a file may claim, with what this file lacks for it or "".  None for any other system."""
    return system.guarantee_needs() if isinstance(system, TomlSystem) else None
