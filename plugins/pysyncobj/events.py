"""Parses the events of our server on pysyncobj.  `server_on_host` defines their format.

What the library calls a leader has the votes of a quorum, and so is established in its term.  A server that knows no
leader is LOOKING, whether it is a candidate or not.

The term comes with every report.  The library stores it before it sends a message of that term, since 0.3.16.  So it is
the accepted epoch.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.harness.systems.logs.log_parsing import LINE_MAX, ErrorLimiter, without_numbers
from onethrone.systems import (
    GrantedEpoch,
    HostTime,
    ProcessStarted,
    Role,
    ServerReport,
    StateReport,
    UnreadableLine,
)

EVENTS = "events.jsonl"
FOLLOWER, CANDIDATE, LEADER = 0, 1, 2
"""pysyncobj's numbers for the Raft roles."""


class _Event(msgspec.Struct):
    """One line of the server's event file: a start, an error, or a state."""

    at: int
    started: int | None = None
    error: str | None = None
    role: Literal[0, 1, 2] | None = None
    term: int = 0
    leader: str | None = None
    vote: tuple[int, str] | None = None


class PySyncObjEvents:
    """The `LogParser` for the event file of the pysyncobj test server."""

    path = EVENTS

    def __init__(self) -> None:
        self._errors = ErrorLimiter()

    def parse(self, line: str) -> Iterator[ServerReport]:
        """Yields the start, error or state in one JSON line, or an `UnreadableLine` if the line is malformed."""
        try:
            event = _decoder.decode(line)
        except JSON_ERRORS as error:
            yield UnreadableLine(line[:LINE_MAX], str(error))
            return
        at = HostTime(event.at)
        if event.started is not None:
            yield ProcessStarted(at, {"pid": event.started})
        elif event.error is not None:
            yield from self._errors.report(at, without_numbers(event.error), event.error)
        elif event.role is not None:
            yield _state(at, event.role, event)


def _state(at: HostTime, number: int, event: _Event) -> StateReport:
    """Converts a state event to a `StateReport`. `number` is pysyncobj's number for the role."""
    role: Role = "LOOKING"
    if number == LEADER:
        role = "LEADING"
    elif number == FOLLOWER and event.leader is not None:
        role = "FOLLOWING"
    granted = GrantedEpoch(*event.vote) if event.vote else None
    extra = {"accepted_epoch": event.term}
    if role == "LOOKING":
        return StateReport(at, role, extra=extra, granted=granted)
    return StateReport(at, role, event.leader, event.term, role == "LEADING", extra=extra, granted=granted)


_decoder = msgspec.json.Decoder(_Event)
