"""The debug log of a NATS server (`-D`), read as statements about each of its Raft groups.

    [512] 2026/12/01 00:48:39.391497 [DBG] RAFT [fjFyEjc1 - S-R3F-a21hSQ05] Switching to leader

The model.  Each stream is a group of three servers with a leader of its own, and `_meta_` is that of the whole cluster.
A line is one instant, and names the server (by a hash) and the group.  What says something:

=================================================  ====================================================================
message                                            what it says
=================================================  ====================================================================
`creating raft group:&{Name:... Peers:[...]`       the group is there, with these members
`Sending out voteRequest {term:T ...}`             the server wants to lead in T, and has voted for itself
`Received a voteRequest &{term:T ... candidate:C`  the next `Sending a voteResponse` to the same address answers it;
                                                   with `granted:true` the server has voted for C in T
`Received a voteResponse &{term:T peer:P granted`  P has voted for the server in T
`Switching to leader`                              it leads in the term of its last request
`Switching to follower`                            it follows whom the line before names, or nobody yet
`AppendEntry updating leader to "P"`               it follows P
=================================================  ====================================================================

What is not said:

*   **The term that a server follows in.**  So it is unknown.
*   **That a vote was forgotten.**  Only the disk shows it (`harness.systems.nats.vote_files`).
*   **A term that was only heard of.**  Some of these are never stored.  So `accepted_epoch` comes from votes alone,
    which are on the disk before the server says so.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from onethrone.harness.systems.base import (
    GrantedEpoch,
    GroupCreated,
    HostTime,
    ProcessStarted,
    ReportedError,
    Role,
    ServerReport,
    StateReport,
    UnreadableLine,
)
from onethrone.harness.systems.error_signatures import LENGTH_MAX, SignatureLimiter, without_numbers

LOG = "server.log"
META = "_meta_"
"""The group that all servers of a cluster are in."""
LINE_MAX = 500
"""Maximum number of characters that are kept of a line that complains or cannot be read."""

_LINE = re.compile(r"\[\d+\] (\d{4}/\d\d/\d\d \d\d:\d\d:\d\d\.\d{6}) \[([A-Z]{3})\] (.*)")
_BEGINS = re.compile(r"\[\d")
_RAFT = re.compile(r"RAFT \[(\w+) - ([\w-]+)\] (.*)")
_GROUP_MADE = re.compile(r"JetStream cluster creating raft group:&\{Name:([\w-]+) Peers:\[([\w ]*)\]")
_ASKS = re.compile(r"Sending out voteRequest \{term:(\d+) ")
_ASKED = re.compile(r"Received a voteRequest &\{term:(\d+) .*candidate:(\w+) reply:(.+)\}$")
_ANSWERS = re.compile(r'Sending a voteResponse &\{.* granted:(\w+).*\} -> "(.+)"$')
_ANSWERED = re.compile(r"Received a voteResponse &\{term:(\d+) peer:(\w+) granted:true")
_STEPS_DOWN_TO = re.compile(r'(?:stepping down to|Received append entry in candidate state from) "(\w*)"')
_FOLLOWS = re.compile(r'AppendEntry updating leader to "(\w+)"$')
_OF_CONNECTION = re.compile(r"Error trying to connect to route |\S+:\d+ - \w+:\d+ - ")
"""An error that a server reports when another one is down or cut off: no complaint."""
_DIED = re.compile(r"panic: |fatal error: ")


@dataclass(slots=True)
class _Group:
    """What the server said of a group last."""

    role: Role = "LOOKING"
    leader: str | None = None
    term: int | None = None
    """In which it leads."""
    granted: GrantedEpoch | None = None
    asked: dict[str, GrantedEpoch] = field(default_factory=dict)
    """By the address for the answer, the vote that a candidate asked for and that was not answered yet."""
    votes: set[str] = field(default_factory=set)
    """Who has voted for the server in the term of its last request."""
    next_leader: str | None = None
    """Whom it follows when it has stepped down: 2.9.10 may say several times in a row that it has."""


class NatsLog:
    """Reads one server's log, line by line, through its restarts."""

    path = LOG

    def __init__(self, sids: Mapping[str, int]) -> None:
        """`sids`: of all servers, by the hashes of their names."""
        self._sids = sids
        self._at = HostTime(wall_ns=0)
        """When the last line was logged."""
        self._groups: dict[str, _Group] = {}
        self._signatures = SignatureLimiter()

    def parse(self, line: str) -> Iterator[ServerReport]:
        """See `harness.systems.base.LogParser`."""
        found = _LINE.match(line)
        if found is None:
            if _DIED.match(line):
                yield from self._complaint(line.strip(), line)
            elif _BEGINS.match(line):
                yield UnreadableLine(line[:LINE_MAX], "it is not a line of a NATS server's log")
            return
        stamp, level, text = found.groups()
        try:
            self._at = HostTime(wall_ns=_wall_ns(stamp), error_ns=1000)
        except ValueError:
            yield UnreadableLine(line[:LINE_MAX], "it has no time")
            return
        if level in ("ERR", "FTL") and not _OF_CONNECTION.match(text):
            yield from self._complaint(text, line)
        if raft := _RAFT.match(text):
            yield from self._raft(*raft.groups())
        elif made := _GROUP_MADE.match(text):
            yield GroupCreated(made[1], made[2].split())
        elif text == "Starting nats-server":
            self._groups.clear()
            yield ProcessStarted(self._at)

    def _raft(self, server: str, name: str, text: str) -> Iterator[ServerReport]:
        if text == "Started" or text.startswith("Started ("):  # newer releases add the size of the group
            if name == META:
                yield GroupCreated(name, tuple(self._sids))
            self._groups[name] = _Group()
            yield self._said(name, text)
            return
        group = self._groups.setdefault(name, _Group())
        if _heard(group, server, text):
            yield self._said(name, text)

    def _said(self, name: str, text: str) -> StateReport:
        group = self._groups[name]
        leads = group.role == "LEADING"
        more: dict[str, Any] = {"reason": text}
        if group.granted is not None:
            more["accepted_epoch"] = group.granted.epoch
        if leads:  # a vote is both: it elects, and it accepts the term
            votes = sorted(self._sids[peer] for peer in group.votes if peer in self._sids)
            more["evidence"] = {"votes": votes, "epoch_acks": votes}
        established = leads and group.term is not None
        return StateReport(self._at, group.role, group.leader, group.term, established, None, more, group.granted, name)

    def _complaint(self, what: str, line: str) -> Iterator[ReportedError]:
        signature = without_numbers(what)[:LENGTH_MAX]
        if self._signatures.admit(signature):
            yield ReportedError(self._at, signature, line[:LINE_MAX])


def _heard(group: _Group, server: str, text: str) -> bool:
    """Takes what a line says of a group; whether that is worth a statement."""
    if asks := _ASKS.match(text):
        group.granted = GrantedEpoch(int(asks[1]), server)
        group.votes = {server}
        group.role, group.leader, group.term, group.next_leader = "LOOKING", None, None, None
    elif asked := _ASKED.match(text):
        group.asked[asked[3]] = GrantedEpoch(int(asked[1]), asked[2])
        return False
    elif answers := _ANSWERS.match(text):
        vote = group.asked.pop(answers[2], None)
        if vote is None or answers[1] != "true" or vote == group.granted:
            return False
        group.granted = vote
    elif answered := _ANSWERED.match(text):
        if group.granted == GrantedEpoch(int(answered[1]), server):
            group.votes.add(answered[2])
        return False
    elif text == "Switching to leader":
        own = group.granted is not None and group.granted.leader == server
        group.role, group.leader, group.next_leader = "LEADING", server, None
        group.term = group.granted.epoch if own and group.granted else None
    elif text == "Switching to follower":
        group.role, group.leader = ("FOLLOWING", group.next_leader) if group.next_leader else ("LOOKING", None)
        group.term = None
    elif follows := _FOLLOWS.match(text):
        group.role, group.leader, group.term = "FOLLOWING", follows[1], None
    elif steps_down := _STEPS_DOWN_TO.search(text):
        group.next_leader = steps_down[1] or None
        return False
    else:
        return False
    return True


def _wall_ns(stamp: str) -> int:
    """Nanoseconds since the epoch; servers log in UTC.  Raises ValueError."""
    moment = datetime.fromisoformat(stamp.replace("/", "-")).replace(tzinfo=UTC)
    return int(moment.timestamp()) * 1_000_000_000 + moment.microsecond * 1000
