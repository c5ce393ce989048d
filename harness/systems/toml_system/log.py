"""Parses the log of a TOML system.

The model.  `server.log` holds the output of `start`, mixed with lines from `commands_on_host`, among them the answers
to polls.  `[patterns]` turns the server's lines into updates, and `[poll]` the answers.  Both go into one
`ServerState`, and each change of that is a report.  A report is dated by when it appeared in the log, so we never have
to parse a timestamp.

The rules:

1.  A server counts as started (the `started` op) once `ready` succeeds, or once it first reports its state.  After a
    restart it also does once it leads, whatever `ready` says: its followers would otherwise seem to have no leader.
2.  A poll that fails or matches no pattern proves nothing.  After SILENT_S seconds in which the state is only assumed,
    the poll counts as unreadable, which makes the verdict unknown.
3.  If no pattern could show a server that does not lead, a new process counts as one.  That state is marked `implied`.
4.  If votes are judged, a vote for a name that stays unknown is unreadable.
5.  Our own line may land in the middle of the server's.  The two parts are matched together.
6.  Once a server has named a leader that we know, an unknown name may well mean "nobody".  That state is `assumed`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import replace
from typing import Annotated, TypedDict

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.harness.systems.logs.log_parsing import LINE_MAX, ErrorLimiter, signature_of
from onethrone.harness.systems.reports import (
    HostTime,
    ProcessStarted,
    ReportedError,
    ServerReport,
    StateReport,
    UnreadableLine,
)
from onethrone.harness.systems.toml_system.commands_on_host import POLL_DEADLINE_S, PREFIX, TICKS_S
from onethrone.harness.systems.toml_system.names import NameIndex
from onethrone.harness.systems.toml_system.patterns import PatternSet
from onethrone.harness.systems.toml_system.state import ROLE_KEYS, ServerState, Update, Visibility, stored_state

LOG = "server.log"
SILENT_S = 10.0
"""Seconds without a poll that shows the server's role, before the verdict is unknown."""
PENDING_MAX = 100
"""Maximum number of reports that are held back until their server is ready."""
PARTIAL_MAX = 256 << 10
"""Maximum number of characters of a server's line that wait for its end."""

WHEN_READ = HostTime()
_IMPLIED = StateReport(WHEN_READ, "FOLLOWING", extra={"implied": True})
_BAD_EPOCH = "the captured epoch is not an integer"


class _OwnLine(TypedDict, total=False):
    """A line of `commands_on_host`.  `gone` comes from the injector, when an attached server has exited."""

    started: object
    stored: str
    held: bool
    gone: object
    failed: str
    code: int
    output: str
    ready: object
    ended: str
    tick_s: float
    answer: str | None
    at_s: float
    took_s: Annotated[float, msgspec.Meta(ge=0, le=1e9)]


def unwrap(line: str, *, with_output: bool) -> str:
    """The text in a line of the log in which patterns look for a state: an answer, or the server's own output."""
    output, prefix, own_line = line.partition(PREFIX)
    if not prefix:
        return output if with_output else ""
    try:
        return msgspec.json.decode(own_line, type=_OwnLine).get("answer") or ""
    except JSON_ERRORS:
        return ""


class PatternLogParser:
    """Parses one server's log, across its restarts.  Implements `LogParser`.

    Args:
        host: The server's host.
        names: The names of all servers.
        log: The patterns for the server's lines.
        poll: The patterns for answers.
        stored: The patterns for what a server left on its disk.
        has_ready: Whether the file has a `ready` command.
        started: Whether the server was already running before the first line.
        guarantees: The promises that the file claims.
    """

    path = LOG

    def __init__(
        self,
        host: str,
        names: NameIndex,
        log: PatternSet,
        poll: PatternSet,
        stored: PatternSet,
        *,
        has_ready: bool = False,
        started: bool = False,
        guarantees: Collection[str] = (),
    ) -> None:
        self._host = host
        self.names = names
        self.log = log
        self.poll = poll
        self.stored = stored
        self.updates: list[Update] = []
        """The updates in the latest line, even if they changed nothing."""
        self._held = has_ready
        """Whether this process counts as started only at the event `ready`."""
        self._guarantees = guarantees
        self._visibility = Visibility(
            epochs=any(
                key in ("leads", "no_leader", "epoch") and "epoch" in pattern.fields
                for key, pattern in (*log.patterns, *poll.patterns)
            ),
            followers=self._has("follows"),
            polled_roles=poll.has(*ROLE_KEYS),
        )
        self._initial = None if self._has("follows", "no_leader") else _IMPLIED
        self._errors = ErrorLimiter()
        self._processes = int(started)
        """How many there have been.  `init` is over before the second."""
        self._knows_leaders = False
        """Whether the server has ever named a leader that we know."""
        self._reset(started=started)

    def _has(self, *keys: str) -> bool:
        return self.log.has(*keys) or self.poll.has(*keys)

    def _reset(self, *, started: bool = False) -> None:
        """Prepare for the lines of a new process."""
        self._started = started
        self._state = ServerState(self.names.identity(self._host), self._resolve, self._visibility, fresh=not started)
        self._pending: list[ServerReport] = []
        self._partial = ""
        self._last: StateReport | None = None
        """The server's latest report, without its time and its vote."""
        self._answered_s = 0.0
        """When the previous answer came, on the host's clock."""
        self._silent_s: float | None = None
        """For how long the state has been assumed, or None."""
        self._all_named = not self._has("alias")
        """Whether we have stopped waiting for the other servers to report their names."""
        self.log.reset()

    def restart(self) -> None:
        """The next line comes from a new process, whose start the caller reports."""
        self._reset(started=True)

    def _resolve(self, name: str) -> str | None:
        return self.names.resolve(name, self._host)

    def parse(self, line: str) -> Iterator[ServerReport]:
        self.updates = []
        output, prefix, own_line = line.partition(PREFIX)
        output, self._partial = self._partial + output, ""
        if not prefix:
            yield from self._line(output)
            return
        self._partial = output[:PARTIAL_MAX]
        try:
            yield from self._event(msgspec.json.decode(own_line, type=_OwnLine))
        except (*JSON_ERRORS, KeyError):
            yield UnreadableLine(
                line[:LINE_MAX], "the server's output is interleaved with one of Onethrone's own records"
            )

    def has_matched(self, line: str) -> bool:
        """Whether a pattern matched the latest line, or that is one of our own."""
        return bool(self.updates) or PREFIX in line

    def read_answer(self, text: str) -> Update:
        """What the answer to a poll says.  Raises ValueError if its epoch is not a whole number."""
        return Update.of(self.poll.match_answer(text), self._resolve, from_poll=True)

    def _line(self, text: str) -> Iterator[ServerReport]:
        """Parse a line from the server."""
        if not (text and (matches := self.log.match_line(text))):
            return
        try:
            update = Update.of(matches, self._resolve)
        except ValueError:
            yield UnreadableLine(text[:LINE_MAX], _BAD_EPOCH)
            return
        if update.role is not None or update.highest_epoch >= 0:
            self.log.interrupt(update.highest_epoch if update.role is None else None)
        yield from self._apply_alias_and_error(update, text)
        yield from self.apply(update)

    def apply(self, update: Update) -> Iterator[ServerReport]:
        """Apply an update as if a line of the log had it."""
        self._state.apply_line(update)
        yield from self._changes(WHEN_READ)

    def _event(self, event: _OwnLine) -> Iterator[ServerReport]:
        """Parse a line from `commands_on_host`."""
        if "answer" in event:
            yield from self._answer(event["answer"], event["at_s"], event["took_s"])
            return
        if "started" in event or "gone" in event:
            yield from self._flush()
            self._reset()
            self._processes += 1
            self._held = event.get("held", self._held)
        elif "stored" in event:
            yield stored_state(self.stored, event["stored"], self._resolve)
        elif "failed" in event:
            signature = f"failure of `{event['failed'][:LINE_MAX]}`"
            output = " ".join(event["output"].split())
            yield from self._errors.report(WHEN_READ, signature, f"{signature}, exit code {event['code']}: {output}")
        elif "ready" in event and not self._started:  # for an attached server it is repeated
            yield from self._start(WHEN_READ)
        elif "ended" in event:
            yield ReportedError(WHEN_READ, event["ended"], event["ended"], is_ours=True)
        self._all_named |= event.get("tick_s", 0) >= TICKS_S[-1]
        if event.keys() & {"started", "ready", "tick_s"}:
            yield from self._changes(WHEN_READ)

    def _answer(self, text: str | None, at_s: float, took_s: float) -> Iterator[ServerReport]:
        try:
            update = Update(from_poll=True) if text is None else self.read_answer(text)
        except ValueError:
            yield UnreadableLine((text or "")[:LINE_MAX], _BAD_EPOCH)
            return
        yield from self._apply_alias_and_error(update, text or "")
        self._state.apply_answer(update)
        yield from self._changes(HostTime(error_ns=round(took_s * 1e9)))
        waited_s = min(at_s - self._answered_s, POLL_DEADLINE_S)  # a pause of the server stops its polls too
        self._answered_s = at_s
        if not self._state.assumed:
            return
        self._silent_s = 0.0 if self._silent_s is None else self._silent_s + waited_s
        if self._silent_s > SILENT_S:
            self._silent_s = 0.0
            reason = "no pattern matches its output"
            if text is None:
                reason = "the command timed out, printed too much, or could not start"
            yield UnreadableLine(
                (text or "")[:LINE_MAX],
                f"the [poll] command did not show the server's state for {SILENT_S:g} s: {reason}",
            )

    def _apply_alias_and_error(self, update: Update, text: str) -> Iterator[ReportedError]:
        """Handle the parts of an update that are not about the state."""
        if update.keys:
            self.updates.append(update)
        if update.alias is not None:
            self.names.learn(self._host, update.alias)
        if update.error is not None:
            yield from self._errors.report(WHEN_READ, signature_of(update.error), text)

    def _changes(self, at: HostTime) -> Iterator[ServerReport]:
        """Report each new vote, and the state if it has changed."""
        self._state.review_leader()
        if not self._state.assumed:
            self._silent_s = None
        report = self._state.report or self._initial
        if report is None:
            return
        report = self._with_accepted_epoch(self._distrust_unknown_leader(report))
        for vote in self._state.take_votes(all_named=self._all_named):
            if isinstance(vote, str):
                yield from self._unknown_candidate(vote)
            else:
                self._last = report
                yield from self._report(replace(report, at=at, granted=vote))
        if report != self._last:
            self._last = report
            yield from self._report(replace(report, at=at))

    def _distrust_unknown_leader(self, report: StateReport) -> StateReport:
        """Mark a state as `assumed` if the name of its leader may mean "nobody" (rule 6)."""
        if report.role != "FOLLOWING" or report.leader is None:
            return report
        is_known = self._resolve(report.leader) is not None
        self._knows_leaders |= is_known
        return report if is_known or not self._knows_leaders else replace(report, extra={"assumed": True})

    def _with_accepted_epoch(self, report: StateReport) -> StateReport:
        """Add the epoch that the disk, or the server's next process, will be compared with."""
        epoch = report.epoch if self.stored.has("epoch") else None
        if "epochs" in self._guarantees:
            epoch = self._state.highest_epoch
        return report if epoch is None else replace(report, extra={**report.extra, "accepted_epoch": epoch})

    def _report(self, report: StateReport) -> Iterator[ServerReport]:
        if self._started:
            yield report
            return
        self._pending = [*self._pending[1 - PENDING_MAX :], report]
        if not self._held or (self._processes > 1 and report.role == "LEADING"):
            yield from self._start(report.at)

    def _start(self, at: HostTime) -> Iterator[ServerReport]:
        self._started = True
        yield ProcessStarted(at)
        yield from self._pending

    def _flush(self) -> Iterator[ServerReport]:
        """The pending reports of a process that has ended.  Its last line may be cut off, so only `error` is tried."""
        if self._partial and (error := self.log.match_line(self._partial).get("error")):
            yield from self._errors.report(WHEN_READ, signature_of(error["message"]), self._partial)
        for vote in self._state.take_votes(all_named=True):
            if isinstance(vote, str):
                yield from self._unknown_candidate(vote)

    def _unknown_candidate(self, name: str) -> Iterator[UnreadableLine]:
        if "votes" in self._guarantees:
            yield UnreadableLine(
                name, f"the server voted for {name!r}, which is not a known server name; see `aliases`"
            )
