"""The debug log of a RabbitMQ server, read as statements about each of its quorum queues.

    2026-12-21 11:21:48.239978+00:00 [notice] <0.1041.0> queue 'q1' in vhost '/': candidate -> leader in term: 1 ...

The model.  Each quorum queue is a group of its own, with a leader that Raft elects (RabbitMQ's library for it is Ra).
What says something of a queue:

=======================================================  ==============================================================
message                                                  what it says
=======================================================  ==============================================================
`ra_log:init recovered ...`                              the server takes part in this queue
`X -> leader in term: T`                                 it leads in T, with the votes of a majority
`X -> follower in term: T`, `-> pre_vote`, `-> candidate`  it knows no leader yet
`detected a new leader {Q,'rabbit@ADDRESS'} in term T`   it follows that server
`Leader monitor down with ...`                           it has lost its leader
`Leader node 'rabbit@ADDRESS' is back up, ...`           it has found it again, and nothing else will say so
`granting vote for {Q,'rabbit@ADDRESS'} ... for term T`  it votes for that server in T
=======================================================  ==============================================================

What is not said:

*   **The term that a server follows in.**  After a vote a server may name its old leader with the new term.  So leader
    and term of `detected a new leader` are two statements: whom it follows, and which term is on its disk.
*   **That a vote is stored.**  It is logged before that, and a kill in between undoes it lawfully.  It is surely stored
    when the next line about the same queue comes, since one process does one thing after the other.
*   **Who voted for a leader.**  Its log only counts them.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime

from onethrone.harness.systems.base import (
    GrantedEpoch,
    GroupCreated,
    HostTime,
    ProcessStarted,
    ReportedError,
    Role,
    ServerReport,
    StateReport,
)
from onethrone.harness.systems.error_signatures import LENGTH_MAX, SignatureLimiter, without_numbers

LOG = "server.log"
LINE_MAX = 500
"""Maximum number of characters that are kept of a line that complains."""

_LINE = re.compile(r"(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{6}[+-]\d\d:\d\d) \[(\w+)\] (<[\d.]+>) (.*)")
_STARTS = re.compile(r" *Starting RabbitMQ (\S+)")
_QUEUE = re.compile(r"queue '([^']+)' in vhost '/': (.*)")
_BECOMES = re.compile(r"(\w+) -> (\w+) in term: (\d+)")
_DETECTS = re.compile(r"detected a new leader \{.*,'?([^',}]+)'?\} in term (\d+)")
_VOTES = re.compile(r"granting vote for \{.*,'?([^',}]+)'?\} with .* for term (\d+)")
_LOSES = "Leader monitor down"
_FINDS = re.compile(r"Leader node '?([^' ]+)'? is back up")
_COMPLAIN = ("error", "critical", "alert", "emergency")

_WAITS = ("follower", "await_condition")
"""Between these two, a server keeps its leader."""


@dataclass(slots=True)
class _Queue:
    """What the server said of a queue last."""

    role: Role = "LOOKING"
    leader: str | None = None
    term: int | None = None
    """The last that is surely on its disk."""
    granted: GrantedEpoch | None = None
    """Its last vote that is surely on its disk."""
    votes: GrantedEpoch | None = None
    """A vote of which the next line will show that it is stored."""


class RabbitLog:
    """Reads one server's log, line by line, through its restarts."""

    path = LOG

    def __init__(self, identity: str, members: Sequence[str]) -> None:
        """`identity`: of this server; `members`: of all servers, which all take part in each queue."""
        self._identity = identity
        self._members = members
        self._queues: dict[str, _Queue] = {}
        self._complained = ("", "")
        """Time and process of the last complaint: of one that has many lines, each begins with them."""
        self._signatures = SignatureLimiter()

    def parse(self, line: str) -> Iterator[ServerReport]:
        """See `harness.systems.base.LogParser`."""
        found = _LINE.match(line)
        if found is None:
            return
        stamp, level, process, text = found.groups()
        at = HostTime(wall_ns=_wall_ns(stamp), error_ns=1000)
        if level in _COMPLAIN and text and self._complained != (stamp, process):
            self._complained = stamp, process
            signature = without_numbers(text)[:LENGTH_MAX]
            if self._signatures.admit(signature):
                yield ReportedError(at, signature, line[:LINE_MAX])
        if starts := _STARTS.match(text):
            self._queues.clear()
            yield ProcessStarted(at, {"version": starts[1]})
        elif of_queue := _QUEUE.match(text):
            yield from self._of_queue(at, *of_queue.groups())

    def _of_queue(self, at: HostTime, name: str, text: str) -> Iterator[ServerReport]:
        if name not in self._queues:
            yield GroupCreated(name, self._members)
        queue = self._queues.setdefault(name, _Queue())
        stored = queue.votes is not None
        if queue.votes is not None:
            queue.granted, queue.term, queue.votes = queue.votes, queue.votes.epoch, None
        if self._heard(queue, text) or stored:
            leads = queue.role == "LEADING"
            more = {"reason": text} | ({} if queue.term is None else {"accepted_epoch": queue.term})
            epoch = queue.term if leads else None
            yield StateReport(at, queue.role, queue.leader, epoch, leads, None, more, queue.granted, name)

    def _heard(self, queue: _Queue, text: str) -> bool:
        """Takes what a line says of a queue; whether that is worth a statement."""
        if becomes := _BECOMES.match(text):
            before, now, term = becomes.groups()
            queue.term = int(term)
            if now == "candidate":
                queue.granted = GrantedEpoch(queue.term, self._identity)
            if before in _WAITS and now in _WAITS:
                return False
            if now == "leader":
                queue.role, queue.leader = "LEADING", self._identity
            elif now == "receive_snapshot":  # of a leader that it does not name
                queue.role, queue.leader = "FOLLOWING", None
            elif before != "receive_snapshot":
                queue.role, queue.leader = "LOOKING", None
        elif detects := _DETECTS.match(text):
            queue.role, queue.leader, queue.term = "FOLLOWING", detects[1], int(detects[2])
        elif _LOSES in text:
            queue.role, queue.leader = "LOOKING", None
        elif finds := _FINDS.match(text):
            queue.role, queue.leader = "FOLLOWING", finds[1]
        elif votes := _VOTES.match(text):
            queue.votes = GrantedEpoch(int(votes[2]), votes[1])
            return False
        else:
            return False
        return True


def _wall_ns(stamp: str) -> int:
    """Nanoseconds since the epoch."""
    moment = datetime.fromisoformat(stamp)
    return int(moment.timestamp()) * 1_000_000_000 + moment.microsecond * 1000
