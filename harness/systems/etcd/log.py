"""Parses the log of etcd 3.4 and later: JSON (`--logger zap`), or the plain text that 3.4 writes by default.

The model.  etcd logs each change of its Raft state.  Each line is one instant, and names the server and the term:

========================================  =============================================================================
message                                   meaning
========================================  =============================================================================
`starting an etcd server`                 a new process: the op `started`
`X became leader at term T`               X leads in T, with the votes of a quorum
`raft.node: X elected leader Y at term T` X follows Y, the leader of T (also `changed leader from Z to Y`)
`X became follower at term T`             X knows no leader yet; so too `became pre-candidate`
`X became candidate at term T`            X knows no leader, and asks for votes in T
`X ... with higher term from Y [term: T]` if X leads, this is why it steps down in its next line
`raft.node: X lost leader Y at term T`    it knows none any more
========================================  =============================================================================

What the log does not show:

*   **Whether a term is on disk, except for a leader.**  etcd logs the term of a follower or a candidate before it
    stores it, so after a kill its log may legitimately go back a term (etcd issue 10000).  A leader has stored its own
    vote before it asks for others.  So `accepted_epoch` comes from leaders alone.
*   **That the leader is the same in a new term.**  etcd logs a leader only when it changes.  So a follower that
    `became follower` keeps following, unless a later line shows that it lost its leader.
*   **Whether a leader has committed anything in its term.**  `serving` is unknown.

A line of JSON is dated by the wall clock, cut to a millisecond.  Plain text has no time zone, so it is dated by when it
appeared.  The Go runtime also writes plain text when the process dies (`panic: ...`).
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import datetime
from typing import Any, NamedTuple

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.harness.systems.interface import (
    HostTime,
    ProcessStarted,
    Role,
    ServerReport,
    StateReport,
    UnreadableLine,
)
from onethrone.harness.systems.log_parsing import LINE_MAX, ErrorLimiter, unix_ns, without_numbers

LOG = "server.log"

_BECAME = re.compile(
    r"(?P<server>[0-9a-f]+) became (?P<role>follower|candidate|pre-candidate|leader) at term (?P<term>\d+)$"
)
_LEADER_KNOWN = re.compile(
    r"raft\.node: (?P<server>[0-9a-f]+) (?:elected leader|changed leader from [0-9a-f]+ to) (?P<leader>[0-9a-f]+) "
    r"at term (?P<term>\d+)$"
)
_LOST = re.compile(r"raft\.node: [0-9a-f]+ lost leader [0-9a-f]+ at term \d+$")
_HIGHER_TERM = re.compile(r"[0-9a-f]+ .* with higher term from (?P<sender>[0-9a-f]+) \[term: (?P<term>\d{1,20})\]$")
_PLAIN = re.compile(r"raft[\d/]{10} [\d:.]{8,15} ([A-Z]+): |[\d-]{10} [\d:.]{8,15} ([A-Z]) \| [\w/]+: ")
"""What precedes a plain message, with its level: from the Raft library, or from the rest of etcd."""
_PLAIN_ERRORS = ("ERROR", "FATAL", "E", "C")
_STARTED = re.compile(r"starting an etcd server|etcd Version: ")
_DIED = re.compile(r"panic: |fatal error: ")
_ERROR_LEVELS = ("error", "dpanic", "panic", "fatal")


class _Line(msgspec.Struct):
    ts: str
    msg: str
    level: str = ""
    error: str = ""
    version: str = msgspec.field(default="", name="etcd-version")


class _State(NamedTuple):
    role: Role
    leader: str | None = None
    term: int | None = None
    candidate_term: int | None = None


class EtcdLog:
    """Parses one server's log, across its restarts."""

    path = LOG

    def __init__(self, state: StateReport | None = None) -> None:
        """`state`: that of a server that is already running."""
        self._at = HostTime(wall_ns=0)
        """When the last line was logged."""
        self._last_state = None if state is None else _State(state.role, state.leader, state.epoch)
        self._higher_term: re.Match[str] | None = None
        """The message that has just told it, as a leader, of a higher term."""
        self._errors = ErrorLimiter()

    def parse(self, line: str) -> Iterator[ServerReport]:
        """Implements `LogParser`."""
        if line.startswith("{"):
            yield from self._parse_json(line)
        elif _DIED.match(line):
            yield from self._errors.report(self._at, without_numbers(line.strip()), line)
        elif (prefix := _PLAIN.match(line)) or _STARTED.match(line):  # in the journal, only Raft's lines have a prefix
            self._at = HostTime()
            level, message = (prefix[prefix.lastindex or 0], line[prefix.end() :]) if prefix else ("", line)
            if level in _PLAIN_ERRORS:
                yield from self._errors.report(self._at, without_numbers(message), line)
            yield from self._parse_message(message)

    def _parse_json(self, line: str) -> Iterator[ServerReport]:
        try:
            entry = _decoder.decode(line)
            self._at = HostTime(wall_ns=unix_ns(datetime.fromisoformat(entry.ts)) + 500_000, error_ns=500_000)
        except JSON_ERRORS:
            yield UnreadableLine(line[:LINE_MAX], "it is not a line of etcd's log")
            return
        if entry.level in _ERROR_LEVELS:
            message = f"{entry.msg}: {entry.error}" if entry.error else entry.msg
            yield from self._errors.report(self._at, without_numbers(message), line)
        yield from self._parse_message(entry.msg, entry.version)

    def _parse_message(self, message: str, version: str = "") -> Iterator[ServerReport]:
        if _STARTED.match(message):
            self._last_state = self._higher_term = None
            yield ProcessStarted(self._at, {"version": version} if version else {})
            return
        role = self._last_state.role if self._last_state else None
        if role == "LEADING":
            self._higher_term = _HIGHER_TERM.match(message) or self._higher_term
        state = _state_in(message, role == "FOLLOWING")
        if state is not None and state != self._last_state and not (state == _LOOKING and role == "LOOKING"):
            yield self._report(state, message)

    def _report(self, state: _State, message: str) -> StateReport:
        higher, leads = self._higher_term, state.role == "LEADING"
        self._last_state, self._higher_term = state, None
        extra: dict[str, Any] = {"reason": higher[0] if higher else message}
        if leads:
            extra["accepted_epoch"] = state.term
        if state.candidate_term is not None:
            extra["candidate_epoch"] = state.candidate_term
        deposed_by = (int(higher["term"]), higher["sender"]) if higher else None
        return StateReport(self._at, state.role, state.leader, state.term, leads, None, extra, deposed_by=deposed_by)


def is_log_line(line: str) -> bool:
    """Whether a line has one of the layouts of etcd's log."""
    try:
        return bool(_PLAIN.match(line) or datetime.fromisoformat(_decoder.decode(line).ts))
    except JSON_ERRORS:
        return False


def _state_in(message: str, follows: bool) -> _State | None:
    """The state in a message, or None if it is about something else."""
    if became := _BECAME.match(message):
        term = int(became["term"])
        return {
            "leader": _State("LEADING", became["server"], term),
            "candidate": _State("LOOKING", candidate_term=term),
            "follower": _State("FOLLOWING", None, term) if follows else _LOOKING,
        }.get(became["role"], _LOOKING)
    if match := _LEADER_KNOWN.match(message):
        role: Role = "LEADING" if match["leader"] == match["server"] else "FOLLOWING"
        return _State(role, match["leader"], int(match["term"]))
    return _LOOKING if _LOST.match(message) else None


_LOOKING = _State("LOOKING")
_decoder = msgspec.json.Decoder(_Line)
