"""Parses the debug log of a NATS server (`-D`) into reports about each of its Raft groups.

    [512] 2026/12/01 00:48:39.391497 [DBG] RAFT [fjFyEjc1 - S-R3F-a21hSQ05] Switching to leader

Each stream is a Raft group with its own leader, and `_meta_` is the group of the whole cluster. Each line names the
server (by a hash) and the group. The parser uses these lines:

=================================================  ====================================================================
message                                            meaning
=================================================  ====================================================================
`creating raft group:&{Name:... Peers:[...]`       the group exists, with these members
`Sending out voteRequest {term:T ...}`             the server wants to lead in T, and has voted for itself
`Received a voteRequest &{term:T ... candidate:C`  the next `Sending a voteResponse` to the same address answers it;
                                                   with `granted:true` the server has voted for C in T
`Received a voteResponse &{term:T peer:P granted`  P has voted for the server in T
`Switching to leader`                              it leads in the term of its last request
`Switching to follower`                            it follows the server in the previous line, or nobody yet
`AppendEntry updating leader to "P"`               it follows P
=================================================  ====================================================================

What the log does not show:

*   **A follower's term.** It is reported as unknown.
*   **That a vote was forgotten.**  Only the disk shows it (`plugins.nats.vote_files`).
*   **A term that the server only saw in a message.**  Some of these are never stored.  So `accepted_epoch` comes
    from votes alone, which are on the disk before the server logs them.
"""

from __future__ import annotations

import hashlib
import re
import string
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.harness.systems.logs.log_parsing import LINE_MAX, ErrorLimiter, without_numbers
from onethrone.systems import (
    GrantedEpoch,
    GroupCreated,
    HostTime,
    ProcessStarted,
    Record,
    Role,
    ServerReport,
    StateReport,
    UnreadableLine,
)

LOG = "server.log"
META = "_meta_"
"""The group that all servers of a cluster are in."""

_DIGITS = string.digits + string.ascii_uppercase + string.ascii_lowercase
_LINE_START = re.compile(r"\[\d")
_WITHOUT_TIME = re.compile(r"\[\d+\] \[")
RAFT = re.compile(r"RAFT \[(\w+) - ([\w-]+)\] (.*)")
_GROUP_CREATED = re.compile(r"JetStream cluster creating raft group:&\{Name:([\w-]+) Peers:\[([\w ]*)\]")
_STREAM_STARTED = re.compile(r"Starting stream monitor for '.* > (.+)' \[([\w-]+)\]$")
_REQUEST_SENT = re.compile(r"Sending out voteRequest \{term:(\d+) ")
_REQUEST_RECEIVED = re.compile(r"Received a voteRequest &\{term:(\d+) .*candidate:(\w+) reply:(.+)\}$")
_RESPONSE_SENT = re.compile(r'Sending a voteResponse &\{.* granted:(\w+).*\} -> "(.+)"$')
_VOTE_RECEIVED = re.compile(r"Received a voteResponse &\{term:(\d+) peer:(\w+) granted:true")
_STEPS_DOWN_TO = re.compile(r'(?:stepping down to|Received append entry in candidate state from) "(\w*)"')
_FOLLOWS = re.compile(r'AppendEntry updating leader to "(\w+)"$')
_CONNECTION_ERROR = re.compile(r"Error trying to connect to route |\S+:\d+ - \w+:\d+ - ")
"""An error that a server logs when a peer is down or isolated. It is expected, so it is not reported."""
_DIED = re.compile(r"panic: |fatal error: ")


@dataclass(slots=True)
class _Group:
    """The server's latest state in one group."""

    role: Role = "LOOKING"
    leader: str | None = None
    term: int | None = None
    """The term in which it leads."""
    granted: GrantedEpoch | None = None
    requests: dict[str, GrantedEpoch] = field(default_factory=dict)
    """Unanswered vote requests, by reply address."""
    votes: set[str] = field(default_factory=set)
    """Who has voted for the server in the term of its last request."""
    next_leader: str | None = None
    """The leader to follow after stepping down. It is kept, because 2.9.10 may log one step-down repeatedly."""


class NatsLog:
    """Parses the log of a run's server.  The arguments are those of `NatsReader`."""

    path = LOG

    def __init__(self, sids: Mapping[str, int], states: Sequence[StateReport] | None = None) -> None:
        self._at = HostTime(wall_ns=0)
        """When the last line was logged."""
        self._reader = NatsReader(sids, states)

    def parse(self, line: str) -> Iterator[ServerReport]:
        """Yields the reports for one log line.

        Timestamps are read as UTC, in which Onethrone starts its servers. An attached server may log no timestamps.
        """
        record = parse_record(line)
        if record.level is not None and _WITHOUT_TIME.match(record.line):
            self._at = HostTime()
        elif record.level is not None and record.time is not None:
            self._at = HostTime(wall_ns=record.time.ns, error_ns=1000)
        elif _LINE_START.match(record.line):
            yield UnreadableLine(line[:LINE_MAX], "the line is not in the NATS log format")
            return
        yield from self._reader.read(record, self._at)


class NatsReader:
    """Turns one server's log records into reports about its Raft groups, across restarts."""

    def __init__(self, sids: Mapping[str, int], states: Sequence[StateReport] | None = None) -> None:
        """Creates a reader. `sids` maps the Raft ID of every server (a hash of its name) to its server number.

        `states` are the initial states of a server that is already running. If they are given, all other groups are
        ignored.
        """
        self._checked_groups = None if states is None else {state.group for state in states}
        self._sids = sids
        self._groups = {str(state.group): _Group(state.role, state.leader, state.epoch) for state in states or ()}
        self._members: dict[str, list[str]] = {}
        self._errors = ErrorLimiter()

    def read(self, record: Record, at: HostTime) -> Iterator[ServerReport]:
        """Yields the errors, process starts, new groups and state changes in one log record."""
        text = record.message
        if _DIED.match(record.line):
            yield from self._errors.report(at, without_numbers(record.line.strip()), record.line)
        elif record.level == "error" and not _CONNECTION_ERROR.match(text):
            yield from self._errors.report(at, without_numbers(text), record.line)
        if raft := RAFT.match(text):
            if self._checked_groups is None or raft[2] in self._checked_groups:
                yield from self._raft(at, *raft.groups())
        elif text == "Starting nats-server":
            self._groups.clear()
            yield ProcessStarted(at)
        elif self._checked_groups is None:
            yield from self._new_groups(text)

    def _new_groups(self, text: str) -> Iterator[GroupCreated]:
        """Yields a report if the message creates a Raft group, or says which stream a known group belongs to."""
        if created := _GROUP_CREATED.match(text):
            self._members[created[1]] = created[2].split()
            yield GroupCreated(created[1], created[2].split())
        elif (stream := _STREAM_STARTED.match(text)) and stream[2] in self._members:
            yield GroupCreated(stream[2], self._members[stream[2]], f"stream {stream[1]}")

    def _raft(self, at: HostTime, server: str, name: str, text: str) -> Iterator[ServerReport]:
        """Applies a Raft message about the group `name`, and yields the resulting reports. `server` is our Raft ID."""
        if text == "Started" or text.startswith("Started ("):  # newer releases add the size of the group
            if name == META:
                yield GroupCreated(name, tuple(self._sids), "the meta group")
            self._groups[name] = _Group()
            yield self._state(at, name, text)
            return
        if text == "Deleted" and self._checked_groups is not None:
            yield UnreadableLine(f"{name}: {text}", "a stream was deleted or moved during the run")
        group = self._groups.setdefault(name, _Group())
        if _update_votes(group, server, text) or _update_role(group, server, text):
            yield self._state(at, name, text)

    def _state(self, at: HostTime, name: str, text: str) -> StateReport:
        """Returns a report of the server's current state in the group `name`, with `text` as the reason."""
        group = self._groups[name]
        leads = group.role == "LEADING"
        extra: dict[str, Any] = {"reason": text}
        if group.granted is not None:
            extra["accepted_epoch"] = group.granted.epoch
        if leads:  # in Raft, a vote both elects the leader and acknowledges its term
            votes = sorted(self._sids[peer] for peer in group.votes if peer in self._sids)
            extra["evidence"] = {"votes": votes, "epoch_acks": votes}
        established = leads and group.term is not None
        return StateReport(at, group.role, group.leader, group.term, established, None, extra, group.granted, name)


def node_id(name: str) -> str:
    """Returns the Raft ID that NATS gives to a server with this name, which is a hash of the name."""
    return "".join(_DIGITS[byte % 62] for byte in hashlib.sha256(name.encode(errors="replace")).digest()[:8])


def is_debug_line(line: str) -> bool:
    """Returns True if NATS logged this line at the debug level."""
    record = parse_record(line)
    return record.level == "debug" and "[DBG] " in record.line


def _update_role(group: _Group, server: str, text: str) -> bool:
    """Updates `group` from a line about the server's role. Returns True if there is a new state to report."""
    if text == "Switching to leader":
        own = group.granted is not None and group.granted.leader == server
        group.role, group.leader, group.next_leader = "LEADING", server, None
        group.term = group.granted.epoch if own and group.granted else None
    elif text == "Switching to follower":
        group.role, group.leader = ("FOLLOWING", group.next_leader) if group.next_leader else ("LOOKING", None)
        group.term = None
    elif follows := _FOLLOWS.match(text):
        group.role, group.leader, group.term = "FOLLOWING", follows[1], None
    else:
        if steps_down := _STEPS_DOWN_TO.search(text):
            group.next_leader = steps_down[1] or None
        return False
    return True


def _update_votes(group: _Group, server: str, text: str) -> bool:
    """Updates `group` from a line about a vote. Returns True if there is a new state to report."""
    if request := _REQUEST_SENT.match(text):
        group.granted = GrantedEpoch(int(request[1]), server)
        group.votes = {server}
        group.role, group.leader, group.term, group.next_leader = "LOOKING", None, None, None
        return True
    if request := _REQUEST_RECEIVED.match(text):
        group.requests[request[3]] = GrantedEpoch(int(request[1]), request[2])
    elif response := _RESPONSE_SENT.match(text):
        vote = group.requests.pop(response[2], None)
        if vote is not None and response[1] == "true" and vote != group.granted:
            group.granted = vote
            return True
    elif (response := _VOTE_RECEIVED.match(text)) and group.granted == GrantedEpoch(int(response[1]), server):
        group.votes.add(response[2])
    return False
