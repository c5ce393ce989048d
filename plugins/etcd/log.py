"""Parses the log of etcd 3.2 and later: JSON (`--logger zap`), or the plain text that is the default up to 3.4.

etcd logs each change of its Raft state. Each line is one instant, and names the server and the term:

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
`newRaft X [...]`                         X has just started, so it knows none
`added member`                            the id of the member with a peer URL (`members.MemberIds`)
========================================  =============================================================================

What the log does not show:

*   **Whether a term is on disk, except for a leader.** etcd logs the term of a follower or a candidate before it
    stores it, so after a kill its log may legitimately go back a term (etcd issue 10000). A leader has stored its own
    vote before it asks for others. So `accepted_epoch` comes from leaders alone.
*   **That the leader is the same in a new term.** etcd logs a leader only when it changes. So a follower that
    `became follower` keeps following, unless a later line shows that it lost its leader.
*   **Whether a leader has committed anything in its term.** `serving` is unknown.

In a run, a JSON line has its own wall-clock time, truncated to a millisecond. Plain text has no time zone, so it gets
the time at which it appeared. The Go runtime also writes plain text when the process dies (`panic: ...`).
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.harness.systems.logs.log_parsing import LINE_MAX, ErrorLimiter, without_numbers
from onethrone.plugins.etcd.members import MemberIds
from onethrone.systems import HostTime, ProcessStarted, Record, Role, ServerReport, StateReport, UnreadableLine

LOG = "server.log"

ID = "[0-9a-f]{1,16}"
"""A pattern for a member's id."""
_TERM = r"(?P<term>\d{1,20})"
BECAME = re.compile(rf"(?P<server>{ID}) became (?P<role>follower|candidate|pre-candidate|leader) at term {_TERM}$")
_LEADER_KNOWN = re.compile(
    rf"raft\.node: (?P<server>{ID}) (?:elected leader|changed leader from {ID} to) (?P<leader>{ID}) at term {_TERM}$"
)
LOST = re.compile(rf"raft\.node: {ID} lost leader (?P<leader>{ID}) at term \d+$")
_HIGHER_TERM = re.compile(rf"{ID} .* with higher term from (?P<sender>{ID}) \[term: {_TERM}\]$")
_ANSWER_TO_A_LEADER = re.compile(rf"{ID} \[term: \d+\] received a Msg(?:App|Heartbeat)Resp ")
_STARTED = re.compile(r"starting an etcd server|etcd Version: (?P<version>\d[\w.+-]{0,40})?")
_DIED = re.compile(r"panic: |fatal error: ")
_PLAIN = re.compile(r"raft\d{4}/|\d{4}-\d\d-\d\d [\d:.]{8,15} [A-Z] \| ")
"""Matches the start of a plain-text line, from the Raft library or from the rest of etcd."""


class _State(NamedTuple):
    """A server's Raft state as one log line shows it. `candidate_term` is the term in which it asks for votes."""

    role: Role
    leader: str | None = None
    term: int | None = None
    candidate_term: int | None = None


class EtcdLog:
    """Parses the log of one etcd server during a run."""

    path = LOG

    def __init__(self, state: StateReport | None = None, ids: MemberIds | None = None) -> None:
        """Creates a parser. `state` is an attached server's initial state, and `ids` maps the IDs of added members."""
        self._ids = ids
        self._at = HostTime(wall_ns=0)
        """When the last line was logged."""
        self._reader = EtcdReader(state, ids.identity if ids else str)

    def parse(self, line: str) -> Iterator[ServerReport]:
        """Yields the reports in one log line, and learns the IDs of added members. Implements `LogParser`."""
        record = parse_record(line)
        if record.line.startswith("{"):
            if record.time is None or not _is_whole_json(record):
                yield UnreadableLine(line[:LINE_MAX], "the line is not in etcd's log format")
                return
            # The timestamp is truncated to a millisecond, so use the middle of that millisecond.
            self._at = HostTime(wall_ns=record.time.ns + 500_000, error_ns=500_000)
        elif not _DIED.match(record.line):
            self._at = HostTime()
        if self._ids and record.message == "added member":
            for url in record.fields.get("added-peer-peer-urls") or ():
                self._ids.learn(text_field(record, "added-peer-id"), url)
        yield from self._reader.read(record, self._at)


class EtcdReader:
    """Turns one server's log records into reports of its starts, errors and Raft states, across restarts.

    `state` is the initial state of a server that is already running. `identity` maps a member ID to the ID to report.
    """

    def __init__(self, state: StateReport | None = None, identity: Callable[[str], str] = str) -> None:
        self._identity = identity
        self._last_state = None if state is None else _State(state.role, state.leader, state.epoch)
        self._higher_term: re.Match[str] | None = None
        """The message that has just told this server, as leader, about a higher term."""
        self._errors = ErrorLimiter()

    def read(self, record: Record, at: HostTime) -> Iterator[ServerReport]:
        """Yields the error, process start or state change in one record, dated `at`. Implements `MessageReader`."""
        message = record.message
        if _DIED.match(record.line):
            yield from self._errors.report(at, without_numbers(record.line.strip()), record.line)
        elif record.level == "error":
            error = text_field(record, "error")
            yield from self._errors.report(
                at, without_numbers(f"{message}: {error}" if error else message), record.line
            )
        if started := _STARTED.match(message):
            self._last_state = self._higher_term = None
            version = started["version"] or text_field(record, "etcd-version")
            yield ProcessStarted(at, {"version": version} if version else {})
            return
        role = self._last_state.role if self._last_state else None
        if role == "LEADING" or (role is None and _ANSWER_TO_A_LEADER.match(message)):
            self._higher_term = _HIGHER_TERM.match(message) or self._higher_term
        state = _state_in(message, role == "FOLLOWING")
        if state is not None and state != self._last_state and not (state == _LOOKING and role == "LOOKING"):
            yield self._report(at, state, message)

    def _report(self, at: HostTime, state: _State, message: str) -> StateReport:
        """Stores a new state, and returns its report.

        If a higher term deposed the leader, the report names the sender.
        """
        leads = state.role == "LEADING"
        higher = None if leads else self._higher_term
        self._last_state, self._higher_term = state, None
        extra: dict[str, Any] = {"reason": higher[0] if higher else message}
        if leads:
            extra["accepted_epoch"] = state.term
        if state.candidate_term is not None:
            extra["candidate_epoch"] = state.candidate_term
        deposed_by = (int(higher["term"]), self._identity(higher["sender"])) if higher else None
        leader = state.leader and self._identity(state.leader)
        return StateReport(at, state.role, leader, state.term, leads, None, extra, deposed_by=deposed_by)


def is_log_line(line: str) -> bool:
    """Returns True if a line is in one of etcd's log formats, JSON or plain text."""
    record = parse_record(line)
    return bool(_PLAIN.match(record.line)) or _is_whole_json(record)


def text_field(record: Record, name: str) -> str:
    """Returns a string field of a JSON record, or "" if the field is missing or not a string."""
    value = record.fields.get(name)
    return value if isinstance(value, str) else ""


def _is_whole_json(record: Record) -> bool:
    """Returns True if a record is a complete JSON line of etcd, with `msg` and a `ts` that has a time zone."""
    dated = record.time is not None and record.time.has_zone
    return dated and "msg" in record.fields and "ts" in record.fields and not record.maybe_cut


def _state_in(message: str, follows: bool) -> _State | None:
    """Returns the Raft state that a log message shows, or None if the message is about something else.

    `follows` is True if the server was following a leader. It then keeps following after `became follower`.
    """
    if became := BECAME.match(message):
        term = int(became["term"])
        if became["role"] == "leader":
            return _State("LEADING", became["server"], term)
        if became["role"] == "candidate":
            return _State("LOOKING", candidate_term=term)
        if became["role"] == "follower" and follows:
            return _State("FOLLOWING", None, term)
        return _LOOKING
    if match := _LEADER_KNOWN.match(message):
        role: Role = "LEADING" if match["leader"] == match["server"] else "FOLLOWING"
        return _State(role, match["leader"], int(match["term"]))
    return _LOOKING if LOST.match(message) or message.startswith("newRaft ") else None


_LOOKING = _State("LOOKING")
