"""Parses the debug log of a RabbitMQ server into reports about each of its quorum queues.

    2026-12-21 11:21:48.239978+00:00 [notice] <0.1041.0> queue 'q1' in vhost '/': candidate -> leader in term: 1 ...

Each quorum queue is a separate Raft group with its own leader. RabbitMQ's Raft library is called Ra. The parser
uses these log messages:

=======================================================  ==============================================================
message                                                  meaning
=======================================================  ==============================================================
`ra_log:init recovered ...`                              the server takes part in this queue
`X -> leader in term: T`                                 a majority elected it leader of term T
`X -> follower in term: T`, `-> pre_vote`, `-> candidate`  it does not know the leader yet
`detected a new leader {Q,'rabbit@ADDRESS'} in term T`   it follows that server
`Leader monitor down with ...`                           it has lost its leader
`Leader node 'rabbit@ADDRESS' is back up, ...`           it follows that leader again (no other line shows this)
`granting vote for {Q,'rabbit@ADDRESS'} ... for term T`  it votes for that server in T
=======================================================  ==============================================================

What the log does not show:

*   **The term of a follower's leader.** After voting, a server may log its old leader with the new term. So
    `detected a new leader` gives two separate facts: which server it follows, and which term is on its disk.
*   **When a vote is stored.** A vote is logged before it is stored, so a kill in between can legitimately undo it. The
    vote is certainly on disk by the next line about the same queue, because a single process writes both.
*   **Who voted for a leader.** The leader only logs the number of votes.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime

from onethrone.systems import (
    ErrorLimiter,
    GrantedEpoch,
    GroupCreated,
    HostTime,
    ProcessStarted,
    Role,
    ServerReport,
    StateReport,
    unix_ns,
    without_numbers,
)

LOG = "server.log"

_LINE = re.compile(r"(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{6}[+-]\d\d:\d\d) \[(\w+)\] (<[\d.]+>) (.*)")
_STARTS = re.compile(r" *Starting RabbitMQ (\S+)")
_QUEUE = re.compile(r"queue '([^']+)' in vhost '/': (.*)")
_BECOMES = re.compile(r"(\w+) -> (\w+) in term: (\d+)")
_DETECTS = re.compile(r"detected a new leader \{.*,'?([^',}]+)'?\} in term (\d+)")
_VOTES = re.compile(r"granting vote for \{.*,'?([^',}]+)'?\} with .* for term (\d+)")
_LOSES = "Leader monitor down"
_FINDS = re.compile(r"Leader node '?([^' ]+)'? is back up")
_ERROR_LEVELS = ("error", "critical", "alert", "emergency")

_FOLLOWER_STATES = ("follower", "await_condition")
"""A server keeps its leader when it moves between these two states."""


@dataclass(slots=True)
class _Queue:
    """The server's latest state in one queue."""

    role: Role = "LOOKING"
    leader: str | None = None
    term: int | None = None
    """The latest term that is certainly on its disk."""
    granted: GrantedEpoch | None = None
    """Its last vote that is certainly on its disk."""
    pending_vote: GrantedEpoch | None = None
    """A vote that is logged, and will be on disk by the next line about this queue."""


class RabbitLog:
    """Parses one server's log, across its restarts."""

    path = LOG

    def __init__(self, identity: str, members: Sequence[str]) -> None:
        """`identity` is this server's node name. `members` names all servers, since every queue runs on all of them."""
        self._identity = identity
        self._members = members
        self._queues: dict[str, _Queue] = {}
        self._last_error = ("", "")
        """The time and process of the last error. Every line of a multiline error repeats them."""
        self._errors = ErrorLimiter()

    def parse(self, line: str) -> Iterator[ServerReport]:
        """Yields the errors, process starts and state changes in one log line."""
        match = _LINE.match(line)
        if match is None:
            return
        stamp, level, process, text = match.groups()
        at = HostTime(wall_ns=unix_ns(datetime.fromisoformat(stamp)), error_ns=1000)
        if level in _ERROR_LEVELS and text and self._last_error != (stamp, process):
            self._last_error = stamp, process
            yield from self._errors.report(at, without_numbers(text), line)
        if starts := _STARTS.match(text):
            self._queues.clear()
            yield ProcessStarted(at, {"version": starts[1]})
        elif about_queue := _QUEUE.match(text):
            yield from self._parse_queue(at, *about_queue.groups())

    def _parse_queue(self, at: HostTime, name: str, text: str) -> Iterator[ServerReport]:
        """Applies a message about the queue `name`, and yields the resulting reports."""
        if name not in self._queues:
            yield GroupCreated(name, self._members)
        queue = self._queues.setdefault(name, _Queue())
        stored = queue.pending_vote is not None
        if queue.pending_vote is not None:
            queue.granted, queue.term, queue.pending_vote = queue.pending_vote, queue.pending_vote.epoch, None
        if self._update(queue, text) or stored:
            leads = queue.role == "LEADING"
            extra = {"reason": text} | ({} if queue.term is None else {"accepted_epoch": queue.term})
            epoch = queue.term if leads else None
            yield StateReport(at, queue.role, queue.leader, epoch, leads, None, extra, queue.granted, name)

    def _update(self, queue: _Queue, text: str) -> bool:
        """Updates `queue` from a message about it. Returns True if there is a new state to report."""
        if becomes := _BECOMES.match(text):
            return self._transition(queue, becomes[1], becomes[2], int(becomes[3]))
        if detects := _DETECTS.match(text):
            queue.role, queue.leader, queue.term = "FOLLOWING", detects[1], int(detects[2])
        elif _LOSES in text:
            queue.role, queue.leader = "LOOKING", None
        elif finds := _FINDS.match(text):
            queue.role, queue.leader = "FOLLOWING", finds[1]
        elif votes := _VOTES.match(text):
            queue.pending_vote = GrantedEpoch(int(votes[2]), votes[1])
            return False
        else:
            return False
        return True

    def _transition(self, queue: _Queue, old: str, new: str, term: int) -> bool:
        """Updates `queue` for a change of Ra's state. Returns True if there is a new state to report."""
        queue.term = term
        if new == "candidate":
            queue.granted = GrantedEpoch(term, self._identity)
        if old in _FOLLOWER_STATES and new in _FOLLOWER_STATES:
            return False
        if new == "leader":
            queue.role, queue.leader = "LEADING", self._identity
        elif new == "receive_snapshot":  # from a leader that the line does not name
            queue.role, queue.leader = "FOLLOWING", None
        elif old != "receive_snapshot":
            queue.role, queue.leader = "LOOKING", None
        return True
