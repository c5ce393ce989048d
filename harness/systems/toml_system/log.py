"""Parses the log of a TOML system.

The model.  `server.log` holds the output of `start`, mixed with lines from `commands_on_host`.  Without `[poll]`, the
state comes from the server's lines.  With it, the state comes from the polls, and the server's lines only report
errors.  A report is dated by when it appeared in the log, so we never have to parse a timestamp.

The rules:

1.  One line, or one poll, is one report.  Two polls are never combined.
2.  A server counts as started (the `started` op) once `ready` succeeds, or once it first reports its state.
3.  A poll that fails or matches no pattern proves nothing.  The server's state becomes unknown, which causes no
    violation.  After SILENT_S seconds of this the poll counts as unreadable, which makes the verdict unknown.
    The state is marked `assumed`, so that a wait for the cluster does not take it for an answer.
4.  A server that reports only a vote has no leader.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Annotated, TypedDict

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.harness.systems.interface import (
    GrantedEpoch,
    HostTime,
    ProcessStarted,
    ReportedError,
    ServerReport,
    StateReport,
    UnreadableLine,
)
from onethrone.harness.systems.log_parsing import LINE_MAX, ErrorLimiter, without_numbers
from onethrone.harness.systems.toml_system.commands_on_host import PREFIX
from onethrone.harness.systems.toml_system.patterns import Captures, Pattern

LOG = "server.log"
SILENT_S = 10.0
"""Seconds without a poll that matches a pattern, before the verdict is unknown."""
PENDING_MAX = 100
"""Maximum number of reports that are held back until their server is ready."""

WHEN_READ = HostTime()
Patterns = Mapping[str, Sequence[Pattern]]
"""By key of `[patterns]`."""


class _OwnLine(TypedDict, total=False):
    """A line of `commands_on_host`."""

    started: object
    held: bool
    gone: object
    failed: str
    code: int
    output: str
    ready: object
    ended: str
    answer: str | None
    at_s: float
    took_s: Annotated[float, msgspec.Meta(ge=0, le=1e9)]


class PatternLogParser:
    """Parses one server's log, across its restarts.  Implements `LogParser` and `SupportsUnwrap`."""

    path = LOG

    def __init__(
        self, identity: str, patterns: Patterns, *, polls: bool = False, has_ready: bool = False, started: bool = False
    ) -> None:
        """`started`: the server was already running before the first line."""
        self._identity = identity
        self.patterns = patterns
        self._polls = polls
        self._held = has_ready
        """Whether this process counts as started only at the event `ready`."""
        self._errors = ErrorLimiter()
        self._reset()
        self._started = started

    def _reset(self) -> None:
        """Prepare for the lines of a new process."""
        self._started = False
        self._pending: list[ServerReport] = []
        self._last: StateReport | None = None
        """The server's latest report, without its time."""
        self._silent_since_s: float | None = None
        """On the host's clock.  None if the latest poll matched a pattern."""
        for pattern in (pattern for alternatives in self.patterns.values() for pattern in alternatives):
            pattern.reset()

    def parse(self, line: str) -> Iterator[ServerReport]:
        output, prefix, own_line = line.partition(PREFIX)
        if output:
            yield from self._errors_in(output)
            if not self._polls and (report := self.match(output)) is not None:
                yield from self._report(report, WHEN_READ)
        if prefix:
            try:
                yield from self._event(msgspec.json.decode(own_line, type=_OwnLine))
            except (*JSON_ERRORS, KeyError):
                yield UnreadableLine(line[:LINE_MAX], "the server's own output is mixed into it")

    def unwrap(self, line: str) -> str:
        output, _, own_line = line.partition(PREFIX)
        if not self._polls:
            return output
        try:
            return msgspec.json.decode(own_line, type=_OwnLine).get("answer") or ""
        except JSON_ERRORS:
            return ""

    def _event(self, event: _OwnLine) -> Iterator[ServerReport]:
        """Parse a line from `commands_on_host`."""
        if "started" in event or "gone" in event:
            self._reset()
            self._held = event.get("held", self._held)
        elif "failed" in event:
            signature = f"failure of `{event['failed'][:LINE_MAX]}`"
            output = " ".join(event["output"].split())
            yield from self._errors.report(WHEN_READ, signature, f"{signature}, exit code {event['code']}: {output}")
        elif "ready" in event:
            if not self._started:  # for an attached server it is repeated
                self._started = True
                yield ProcessStarted(WHEN_READ)
                yield from self._pending
        elif "ended" in event:
            yield ReportedError(WHEN_READ, event["ended"], event["ended"])
        else:
            text, at = event["answer"], HostTime(error_ns=round(event["took_s"] * 1e9))
            report = None if text is None else self.match(text, from_poll=True)
            if report is None:
                yield from self._silence(text, event["at_s"])
            else:
                self._silent_since_s = None
                yield from self._report(report, at)

    def match(self, text: str, *, from_poll: bool = False) -> StateReport | UnreadableLine | None:
        """The state that a line or a poll reports, or None."""

        def first(key: str) -> Captures | None:
            captures = [
                candidate.match_poll(text) if from_poll else candidate.match_line(text)
                for candidate in self.patterns[key]
            ]
            return next((candidate for candidate in captures if candidate is not None), None)

        leads, follows, no_leader, votes = map(first, ("leads", "follows", "no_leader", "votes"))
        try:
            granted = None if votes is None else GrantedEpoch(_integer(votes["epoch"]), votes["leader"])
            if leads is not None or (follows is not None and follows.get("leader") == self._identity):
                return self._leading(_epoch(leads if leads is not None else follows), granted)
            if follows is not None:
                return StateReport(WHEN_READ, "FOLLOWING", follows.get("leader"), _epoch(follows), granted=granted)
        except (ValueError, KeyError):
            return UnreadableLine(text[:LINE_MAX], "its epoch is not a whole number")
        return None if no_leader is None and granted is None else StateReport(WHEN_READ, "LOOKING", granted=granted)

    def _leading(self, epoch: int | None, granted: GrantedEpoch | None) -> StateReport:
        """In a system with epochs, a line that names none continues a leadership, but cannot establish one."""
        if epoch is None and self._last is not None and self._last.role == "LEADING":
            epoch = self._last.epoch
        unsure = epoch is None and all("epoch" in pattern.groups for pattern in self.patterns["leads"])
        return StateReport(WHEN_READ, "LEADING", self._identity, epoch, None if unsure else True, granted=granted)

    def _report(self, report: StateReport | UnreadableLine, at: HostTime) -> Iterator[ServerReport]:
        """Pass the report on, unless it repeats the previous one."""
        if report == self._last:
            return
        if isinstance(report, UnreadableLine):
            yield report
            return
        self._last = report
        dated = replace(report, at=at)
        if self._started:
            yield dated
        elif self._held:
            self._pending = [*self._pending[1 - PENDING_MAX :], dated]
        else:
            self._started = True
            yield ProcessStarted(at)
            yield dated

    def _silence(self, text: str | None, at_s: float) -> Iterator[ServerReport]:
        if self._last is None:
            return  # it has not started yet
        if self._silent_since_s is None:
            self._silent_since_s = at_s
            # With `established=None`, the checkers assume that the leader continues as before.
            leads = self._last.role == "LEADING"
            unknown = StateReport(WHEN_READ, "FOLLOWING")
            if leads:
                unknown = StateReport(WHEN_READ, "LEADING", self._identity, self._last.epoch, established=None)
            yield from self._report(replace(unknown, extra={"assumed": True}), WHEN_READ)
        elif at_s - self._silent_since_s > SILENT_S:
            self._silent_since_s = at_s
            reason = "no pattern matches"
            if text is None:
                reason = "the command timed out, printed too much, or could not start"
            yield UnreadableLine(
                (text or "")[:LINE_MAX], f"for {SILENT_S:g} s no poll showed the server's state: {reason}"
            )

    def _errors_in(self, line: str) -> list[ReportedError]:
        for pattern in self.patterns["error"]:
            if pattern.match_line(line) is not None:
                return self._errors.report(WHEN_READ, without_numbers(pattern.from_match(line)).strip(), line)
        return []


def _epoch(captures: Captures | None) -> int | None:
    """Raises ValueError."""
    return _integer(captures["epoch"]) if captures and "epoch" in captures else None


def _integer(text: str) -> int:
    """Parse a decimal number, or one such as 0x1f.  Raises ValueError."""
    if len(text) > LINE_MAX:  # Python reads longer hexadecimal numbers than it can print
        raise ValueError(text)
    return int(text, 16 if text[:2] in ("0x", "0X") else 10)
