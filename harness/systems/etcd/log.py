"""The log of etcd 3.4 and later, as JSON lines (`--logger zap`), read as statements.

The model.  etcd logs each change of its Raft state.  Each line is one instant, and names the server and the term:

========================================  =============================================================================
message                                   what it says
========================================  =============================================================================
`starting an etcd server`                 a new process: the op `started`
`X became leader at term T`               X leads in T, with the votes of a quorum
`raft.node: X elected leader Y at term T` X has heard from Y, the leader of T (also `changed leader from Z to Y`)
`X became follower at term T`             X knows no leader yet; so too `became candidate`, `became pre-candidate`
`raft.node: X lost leader Y at term T`    it knows none any more
========================================  =============================================================================

What is not said:

*   **A term is on disk only of a leader.**  etcd logs the term of a follower or a candidate before it stores it, so
    after a kill its log may go back a term, lawfully (etcd issue 10000).  A leader has stored its own vote before it
    could ask for others.  So `accepted_epoch` comes from leaders alone.
*   **That the leader is the same in a new term.**  etcd logs a leader only when it changes.  So a follower that
    `became follower` goes on following, unless a later line says that it lost its leader.
*   **Whether a leader has committed anything in its term.**  `serving` is unknown.

etcd's own status (`/v3/maintenance/status`) is only a second witness, of the leader alone.  It reads leader and term
one after the other, and now and then names a server with the term of its predecessor.

A line is dated by the wall clock, cut to a millisecond.  A line that is no JSON is what the Go runtime writes when the
process dies (`panic: ...`), or was cut off.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import datetime

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.harness.systems.base import (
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
LINE_MAX = 500
"""Maximum number of characters that are kept of a line that complains or cannot be read."""

_BECAME = re.compile(
    r"(?P<server>[0-9a-f]+) became (?P<what>follower|candidate|pre-candidate|leader) at term (?P<term>\d+)$"
)
_HEARD = re.compile(
    r"raft\.node: (?P<server>[0-9a-f]+) (?:elected leader|changed leader from [0-9a-f]+ to) (?P<leader>[0-9a-f]+) "
    r"at term (?P<term>\d+)$"
)
_LOST = re.compile(r"raft\.node: [0-9a-f]+ lost leader [0-9a-f]+ at term \d+$")
_DIED = re.compile(r"panic: |fatal error: ")
_COMPLAIN = ("error", "dpanic", "panic", "fatal")


class _Line(msgspec.Struct):
    ts: str
    msg: str
    level: str = ""
    error: str = ""
    version: str = msgspec.field(default="", name="etcd-version")


class EtcdLog:
    """Reads one server's log, line by line, through its restarts."""

    path = LOG

    def __init__(self) -> None:
        self._at = HostTime(wall_ns=0)
        """When the last line was logged."""
        self._said: tuple[Role, str | None, int | None] | None = None
        self._signatures = SignatureLimiter()

    def parse(self, line: str) -> Iterator[ServerReport]:
        """See `harness.systems.base.LogParser`."""
        if not line.startswith("{"):
            if _DIED.match(line):
                yield from self._complaint(line.strip(), line)
            return
        try:
            logged = _decoder.decode(line)
            self._at = HostTime(wall_ns=_wall_ns(logged.ts) + 500_000, error_ns=500_000)
        except JSON_ERRORS:
            yield UnreadableLine(line[:LINE_MAX], "it is not a line of etcd's log")
            return
        if logged.level in _COMPLAIN:
            yield from self._complaint(f"{logged.msg}: {logged.error}" if logged.error else logged.msg, line)
        if logged.msg == "starting an etcd server":
            self._said = None
            yield ProcessStarted(self._at, {"version": logged.version} if logged.version else {})
            return
        follows = self._said is not None and self._said[0] == "FOLLOWING"
        if (said := _statement(logged.msg, follows)) is not None and said != self._said:
            self._said = said
            role, leader, term = said
            leads = role == "LEADING"
            more = {"reason": logged.msg} | ({"accepted_epoch": term} if leads else {})
            yield StateReport(self._at, role, leader, term, leads, None, more)

    def _complaint(self, what: str, line: str) -> Iterator[ReportedError]:
        signature = without_numbers(what)[:LENGTH_MAX]
        if self._signatures.admit(signature):
            yield ReportedError(self._at, signature, line[:LINE_MAX])


def _statement(message: str, follows: bool) -> tuple[Role, str | None, int | None] | None:
    """Role, leader and term that a message tells of; None where it tells of something else."""
    if became := _BECAME.match(message):
        if follows and became["what"] == "follower":
            return "FOLLOWING", None, int(became["term"])
        return ("LEADING", became["server"], int(became["term"])) if became["what"] == "leader" else _LOOKING
    if heard := _HEARD.match(message):
        role: Role = "LEADING" if heard["leader"] == heard["server"] else "FOLLOWING"
        return role, heard["leader"], int(heard["term"])
    return _LOOKING if _LOST.match(message) else None


_LOOKING: tuple[Role, None, None] = ("LOOKING", None, None)
_decoder = msgspec.json.Decoder(_Line)


def _wall_ns(text: str) -> int:
    """Nanoseconds since the epoch.  Raises ValueError."""
    moment = datetime.fromisoformat(text)
    if moment.tzinfo is None:
        raise ValueError("no time zone")
    return int(moment.timestamp()) * 1_000_000_000 + moment.microsecond * 1000
