"""What a described server prints, read as statements.

The model.  `server.log` holds what `start` prints, and lines of `commands_on_host` among it.  Where the file has no
`[ask]`, each line may say something; else each answer may, and lines only complain.  All is dated by when it appeared
in the log, so no format of time has to be understood.

The rules:

1.  What one line, or one answer, says is one statement.  Two answers never make one.
2.  A server takes part (the op `started`) from when `ready` succeeds, or from when it first says what it is.
3.  An answer that says nothing, or none, proves nothing: from then on nobody knows what the server is, and nobody is
    accused.  After SILENT_S of that the answer is unreadable, which makes the verdict unknown.
4.  A server that votes, and says nothing else, looks for a leader.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Annotated, TypedDict

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.harness.systems.base import (
    GrantedEpoch,
    HostTime,
    ProcessStarted,
    ReportedError,
    ServerReport,
    StateReport,
    UnreadableLine,
)
from onethrone.harness.systems.error_signatures import LENGTH_MAX, SignatureLimiter, without_numbers
from onethrone.harness.systems.toml_system.commands_on_host import PREFIX
from onethrone.harness.systems.toml_system.patterns import Found, Pattern

LOG = "server.log"
SILENT_S = 10.0
"""Seconds without an answer that says something, before the verdict is unknown."""
LINE_MAX = 500
"""Maximum number of characters that are kept of a line."""
HELD_MAX = 100
"""Maximum number of statements that wait until their server is ready."""

WHEN_READ = HostTime()
Patterns = Mapping[str, Sequence[Pattern]]
"""By key of `[says]`."""


class _OwnLine(TypedDict, total=False):
    """A line of `commands_on_host`."""

    started: object
    gone: object
    ready: object
    ended: str
    answer: str | None
    at_s: float
    took_s: Annotated[float, msgspec.Meta(ge=0, le=1e9)]


class PatternLogParser:
    """Reads one server's log, line by line, through its restarts."""

    path = LOG

    def __init__(
        self, identity: str, patterns: Patterns, *, asks: bool = False, has_ready: bool = False, started: bool = False
    ) -> None:
        """`started`: the server takes part already, before the first line."""
        self._identity = identity
        self.patterns = patterns
        self._asks = asks
        self._has_ready = has_ready
        self._signatures = SignatureLimiter()
        self._begin()
        self._started = started

    def _begin(self) -> None:
        """What comes next is of another process."""
        self._started = False
        self._held: list[ServerReport] = []
        self._last: StateReport | None = None
        """What the server said last, without its time."""
        self._silent_since_s: float | None = None
        """By the host's clock; None: the last answer said something."""
        for pattern in (pattern for of_key in self.patterns.values() for pattern in of_key):
            pattern.forget()

    def parse(self, line: str) -> Iterator[ServerReport]:
        """See `harness.systems.base.LogParser`."""
        printed, mark, ours = line.partition(PREFIX)
        if printed:
            yield from self._complaints(printed)
            if not self._asks and (said := self.understand(printed)) is not None:
                yield from self._say(said, WHEN_READ)
        if mark:
            try:
                yield from self._event(msgspec.json.decode(ours, type=_OwnLine))
            except (*JSON_ERRORS, KeyError):
                yield UnreadableLine(line[:LINE_MAX], "it was damaged by what the server printed into it")

    def unwrap(self, line: str) -> str:
        """See `harness.systems.base.SupportsUnwrap`."""
        printed, _, ours = line.partition(PREFIX)
        if not self._asks:
            return printed
        try:
            return msgspec.json.decode(ours, type=_OwnLine).get("answer") or ""
        except JSON_ERRORS:
            return ""

    def _event(self, event: _OwnLine) -> Iterator[ServerReport]:
        """What `commands_on_host` has to say."""
        if "started" in event or "gone" in event:
            self._begin()
        elif "ready" in event:
            if not self._started:  # of an attached server it comes again and again
                self._started = True
                yield ProcessStarted(WHEN_READ)
                yield from self._held
        elif "ended" in event:
            yield ReportedError(WHEN_READ, event["ended"], event["ended"])
        else:
            text, took = event["answer"], HostTime(error_ns=round(event["took_s"] * 1e9))
            said = None if text is None else self.understand(text, in_answer=True)
            if said is None:
                yield from self._silence(text, event["at_s"])
            else:
                self._silent_since_s = None
                yield from self._say(said, took)

    def understand(self, text: str, *, in_answer: bool = False) -> StateReport | UnreadableLine | None:
        """What a line or an answer says of its server; None: nothing."""

        def first(key: str) -> Found | None:
            found = [one.answer(text) if in_answer else one.line(text) for one in self.patterns[key]]
            return next((one for one in found if one is not None), None)

        leads, follows, looks, votes = map(first, ("leads", "follows", "looks", "votes"))
        try:
            granted = None if votes is None else GrantedEpoch(_whole(votes["epoch"]), votes["leader"])
            if leads is not None or (follows is not None and follows.get("leader") == self._identity):
                epoch = _epoch(leads if leads is not None else follows)
                return StateReport(WHEN_READ, "LEADING", self._identity, epoch, established=True, granted=granted)
            if follows is not None:
                return StateReport(WHEN_READ, "FOLLOWING", follows.get("leader"), _epoch(follows), granted=granted)
        except (ValueError, KeyError):
            return UnreadableLine(text[:LINE_MAX], "its epoch is not a whole number")
        return None if looks is None and granted is None else StateReport(WHEN_READ, "LOOKING", granted=granted)

    def _say(self, said: StateReport | UnreadableLine, at: HostTime) -> Iterator[ServerReport]:
        """The statement, unless it repeats the last one."""
        if said == self._last:
            return
        if isinstance(said, UnreadableLine):
            yield said
            return
        self._last = said
        dated = _dated(said, at)
        if self._started:
            yield dated
        elif self._has_ready:
            self._held = [*self._held[1 - HELD_MAX :], dated]
        else:
            self._started = True
            yield ProcessStarted(at)
            yield dated

    def _silence(self, text: str | None, at_s: float) -> Iterator[ServerReport]:
        if self._last is None:
            return  # it has not begun to take part
        if self._silent_since_s is None:
            self._silent_since_s = at_s
            # A leader that does not say whether it is established goes on as it was.
            leads = self._last.role == "LEADING"
            unknown = StateReport(WHEN_READ, "FOLLOWING")
            if leads:
                unknown = StateReport(WHEN_READ, "LEADING", self._identity, self._last.epoch, established=None)
            yield from self._say(unknown, WHEN_READ)
        elif at_s - self._silent_since_s > SILENT_S:
            self._silent_since_s = at_s
            why = "no pattern matches"
            if text is None:
                why = "the command did not end in time, or printed too much, or could not start"
            yield UnreadableLine(
                (text or "")[:LINE_MAX], f"for {SILENT_S:g} s no answer said what the server is: {why}"
            )

    def _complaints(self, line: str) -> Iterator[ReportedError]:
        for pattern in self.patterns["complains"]:
            if pattern.line(line) is not None:
                signature = without_numbers(pattern.matched_on(line)).strip()[:LENGTH_MAX]
                if self._signatures.admit(signature):
                    yield ReportedError(WHEN_READ, signature, line[:LINE_MAX])
                return


def _epoch(found: Found | None) -> int | None:
    """Raises ValueError."""
    return _whole(found["epoch"]) if found and "epoch" in found else None


def _whole(text: str) -> int:
    """The number, also one such as 0x1f.  Raises ValueError."""
    if len(text) > LINE_MAX:  # Python reads longer hexadecimal numbers than it can print
        raise ValueError(text)
    return int(text, 16 if text[:2] in ("0x", "0X") else 10)


def _dated(said: StateReport, at: HostTime) -> StateReport:
    return StateReport(at, said.role, said.leader, said.epoch, said.established, granted=said.granted)
