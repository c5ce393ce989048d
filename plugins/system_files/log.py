"""Parses the log of a TOML system.

`server.log` holds the output of `start`, mixed with lines from `commands_on_host`, among them the answers
to polls. `[patterns]` turns the server's lines into updates, and `[poll]` the answers. Both go into one
`ProcessStateTracker`, and each change of that is a report. A report gets the time at which its line appeared in
the log. `harness.runs.servers.line_times` refines that with the line's timestamp, so a file never has to describe one.

The rules:

1.  A server counts as started (the `started` op) once `ready` succeeds, or once it first reports its state. After a
    restart, it also counts as started once it leads, even if `ready` fails. Its followers would otherwise seem to have
    no leader.
2.  A poll that fails or matches no pattern proves nothing. After SILENT_S seconds in which the state is only assumed,
    the poll counts as unreadable, which makes the run inconclusive.
3.  If the file has no pattern for followers or for a missing leader, a new process counts as a follower. That state
    is marked `implied`.
4.  If the `votes` guarantee is enforced, a vote for a name that stays unknown is reported as unreadable.
5.  One of our own records may land in the middle of a server's line. The two parts are joined before matching.
6.  Once a server has named a leader that we know, an unknown name may well mean "nobody". That state is `assumed`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import Annotated, TypedDict

import msgspec

from onethrone.checker.facts.uncertainties import SILENT_POLL
from onethrone.checker.history import JSON_ERRORS
from onethrone.harness.systems.logs.log_parsing import LINE_MAX, ErrorLimiter, signature_of
from onethrone.plugins.system_files.commands_on_host import POLL_DEADLINE_S, PREFIX, TICKS_S
from onethrone.plugins.system_files.names import NameIndex
from onethrone.plugins.system_files.patterns import PatternSet
from onethrone.plugins.system_files.state import ROLE_KEYS, ProcessStateTracker, Update, Visibility, stored_state
from onethrone.systems import (
    HostTime,
    OpReport,
    ProcessStarted,
    PromotionRefused,
    ReportedError,
    ServerReport,
    StateReport,
    UnreadableLine,
)

LOG = "server.log"
SILENT_S = 10.0
"""If no poll shows the server's role for this many seconds, the run is inconclusive."""
PENDING_MAX = 100
"""Maximum number of reports that are held back until their server is ready."""
PARTIAL_MAX = 256 << 10
"""Maximum number of characters that are kept of a server's unfinished line."""

WHEN_READ = HostTime()
"""The time of a report without its own timestamp. It stands for the time at which the line appeared in the log."""
_IMPLIED = StateReport(WHEN_READ, "FOLLOWING", extra={"implied": True})
_BAD_EPOCH = "the captured epoch is not an integer"


class _OwnLine(TypedDict, total=False):
    """One of the records that `commands_on_host` logs. The injector logs `gone` when an attached server has exited."""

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
    """Returns the part of a log line that can show the server's state: a poll's answer, or the server's own output.

    The server's own output is returned only if `with_output` is true. For any other line, the result is empty.
    """
    output, prefix, own_line = line.partition(PREFIX)
    if not prefix:
        return output if with_output else ""
    try:
        return msgspec.json.decode(own_line, type=_OwnLine).get("answer") or ""
    except JSON_ERRORS:
        return ""


class PatternLogParser:
    """Parses one server's log with the patterns of a system file, across restarts. Implements `LogParser`.

    Args:
        host: The server's host.
        names: The names of all servers.
        log: The patterns for the server's lines.
        poll: The patterns for the output of the `[poll]` command.
        stored: The patterns for what a server left on its disk.
        refusals: The patterns of `[promotion_refused]`, by setting.
        has_ready: Whether the file has a `ready` command.
        started: Whether the server was already running before the first line.
        guarantees: The names of the guarantees that the file declares.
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
        refusals: PatternSet | None = None,
        has_ready: bool = False,
        started: bool = False,
        guarantees: Collection[str] = (),
    ) -> None:
        self._host = host
        self.names = names
        self.log = log
        self.poll = poll
        self.stored = stored
        self._refusals = refusals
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
        self._processes = 1 if started else 0
        """How many processes of the server we have seen. `init` has finished before the second one starts."""
        self._knows_leaders = False
        """Whether the server has ever named a leader that we know."""
        self._reset(started=started)

    def _has(self, *keys: str) -> bool:
        """Returns True if the log patterns or the poll patterns include any of these keys."""
        return self.log.has(*keys) or self.poll.has(*keys)

    def _reset(self, *, started: bool = False) -> None:
        """Forgets the state of the previous process. With `started`, the new process already counts as started."""
        self._started = started
        self._state = ProcessStateTracker(
            self.names.identity(self._host), self._resolve, self._visibility, fresh=not started
        )
        self._pending: list[ServerReport] = []
        self._partial = ""
        self._last: StateReport | None = None
        """The server's latest report, without its time and its vote."""
        self._replicas: Mapping[str, list[str]] | None = None
        """The replicas that the server listed last."""
        self._answered_s = 0.0
        """When the previous answer came, on the host's clock."""
        self._silent_s: float | None = None
        """For how many seconds the polls have not shown the server's role. None while they show it."""
        self._all_named = not self._has("alias")
        """Whether we have stopped waiting for the other servers to report their names."""
        self.log.reset()

    def restart(self) -> None:
        """Resets the parser for a new process of the server. The caller reports that the process has started."""
        self._reset(started=True)

    def _resolve(self, name: str) -> str | None:
        """Returns the ID of the server that this server means by `name`, or None if the name is unknown."""
        return self.names.resolve(name, self._host)

    def parse(self, line: str) -> Iterator[ServerReport]:
        """Yields the reports for the next line of `server.log`, which is server output or one of our records."""
        self.updates = []
        output, prefix, own_line = line.partition(PREFIX)
        output, self._partial = self._partial + output, ""
        if not prefix:
            yield from self._line(output)
            return
        self._partial = output[:PARTIAL_MAX]
        try:
            yield from self._apply_record(msgspec.json.decode(own_line, type=_OwnLine))
        except (*JSON_ERRORS, KeyError):
            yield UnreadableLine(
                line[:LINE_MAX], "the server's output is interleaved with one of Onethrone's own records"
            )

    def has_matched(self, line: str) -> bool:
        """Returns True if a pattern matched `line`, the line that was parsed last, or if it is one of our records."""
        return bool(self.updates) or PREFIX in line

    def read_answer(self, text: str) -> Update:
        """Matches a poll's output, and returns its update without applying it.

        Raises ValueError for an invalid epoch.
        """
        return Update.of(self.poll.match_answer(text), self._resolve, from_poll=True)

    def _line(self, text: str) -> Iterator[ServerReport]:
        """Matches one line of the server's own output, updates the state, and yields the resulting reports."""
        if not text:
            return
        yield from self._refused_promotions(text)
        matches = self.log.match_line(text)
        if not matches:
            return
        try:
            update = Update.of(matches, self._resolve)
        except ValueError:
            yield UnreadableLine(text[:LINE_MAX], _BAD_EPOCH)
            return
        if update.role is not None or update.highest_epoch >= 0:
            self.log.interrupt(update.highest_epoch if update.role is None else None)
        yield from self._apply_alias_and_error(update, text)
        yield from self._listed_replicas(update)
        yield from self.apply(update)

    def _refused_promotions(self, text: str) -> Iterator[PromotionRefused]:
        """Yields a report for each setting that, according to a log line or a poll's output, rules out this server."""
        if self._refusals:
            for setting in self._refusals.match_line(text):
                yield PromotionRefused(WHEN_READ, setting, text.strip()[:LINE_MAX])

    def _listed_replicas(self, update: Update) -> Iterator[OpReport]:
        """Yields a `replicas` op if the server lists other replicas than before. Unknown names are left out."""
        if update.replicas is None:
            if update.role is not None:  # in a new role, even the same lists are news
                self._replicas = None
            return
        if update.replicas != self._replicas:
            self._replicas = update.replicas
            yield OpReport(WHEN_READ, "replicas", {key: self._hosts(names) for key, names in update.replicas.items()})

    def _hosts(self, names: list[str]) -> list[str]:
        return sorted({host for name in names if (host := self.names.host_of(name, self._host))})

    def apply(self, update: Update) -> Iterator[ServerReport]:
        """Applies an update as if it came from a log line, and yields the resulting reports."""
        self._state.apply_line(update)
        yield from self._report_changes(WHEN_READ)

    def _apply_record(self, event: _OwnLine) -> Iterator[ServerReport]:
        """Handles one record from `commands_on_host`, such as a start or a poll's answer, and yields its reports."""
        if "answer" in event:
            yield from self._apply_answer(event["answer"], event["at_s"], event["took_s"])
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
        elif "ready" in event and not self._started:  # an attached server repeats this event
            yield from self._start(WHEN_READ)
        if event.get("tick_s", 0) >= TICKS_S[-1]:
            self._all_named = True
        if event.keys() & {"started", "ready", "tick_s"}:
            yield from self._report_changes(WHEN_READ)

    def _apply_answer(self, text: str | None, at_s: float, took_s: float) -> Iterator[ServerReport]:
        """Applies a poll's output, and yields the resulting reports. `text` is None if the poll failed.

        The poll ended at `at_s` on the host's clock, and took `took_s` seconds. Yields an `UnreadableLine` each time
        that the polls have not shown a role for SILENT_S seconds.
        """
        try:
            update = Update(from_poll=True) if text is None else self.read_answer(text)
        except ValueError:
            yield UnreadableLine((text or "")[:LINE_MAX], _BAD_EPOCH)
            return
        yield from self._apply_alias_and_error(update, text or "")
        yield from self._refused_promotions(text or "")
        yield from self._listed_replicas(update)
        self._state.apply_answer(update)
        yield from self._report_changes(HostTime(error_ns=round(took_s * 1e9)))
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
                f"{SILENT_POLL} for {SILENT_S:g} s: {reason}",
            )

    def _apply_alias_and_error(self, update: Update, text: str) -> Iterator[ReportedError]:
        """Adds an update to `updates`, learns the alias that it names, and yields a report for its error, if any."""
        if update.keys:
            self.updates.append(update)
        if update.alias is not None:
            self.names.learn(self._host, update.alias)
        if update.error is not None:
            yield from self._errors.report(WHEN_READ, signature_of(update.error), text)

    def _report_changes(self, at: HostTime) -> Iterator[ServerReport]:
        """Yields a report for each new vote, and a report of the server's state if that has changed."""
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
        """Returns the report, marked `assumed` if it names an unknown leader although the server has named known ones.

        Such a name may be the system's way to say that there is no leader.
        """
        if report.role != "FOLLOWING" or report.leader is None:
            return report
        is_known = self._resolve(report.leader) is not None
        self._knows_leaders |= is_known
        if is_known or not self._knows_leaders:
            return report
        return replace(report, extra={"assumed": True})

    def _with_accepted_epoch(self, report: StateReport) -> StateReport:
        """Returns the report with `accepted_epoch`, if the checker compares that with the disk or a later process."""
        epoch = report.epoch if self.stored.has("epoch") else None
        if "epochs" in self._guarantees:
            epoch = self._state.highest_epoch
        return report if epoch is None else replace(report, extra={**report.extra, "accepted_epoch": epoch})

    def _report(self, report: StateReport) -> Iterator[ServerReport]:
        """Yields a state report, or holds it back until the process counts as started.

        If this report makes the process count as started, yields `ProcessStarted` and all reports that were held back.
        """
        if self._started:
            yield report
            return
        self._pending = [*self._pending[1 - PENDING_MAX :], report]
        if not self._held or (self._processes > 1 and report.role == "LEADING"):
            yield from self._start(report.at)

    def _start(self, at: HostTime) -> Iterator[ServerReport]:
        """Marks the process as started, and yields `ProcessStarted` and then the reports that were held back."""
        self._started = True
        yield ProcessStarted(at)
        yield from self._pending

    def _flush(self) -> Iterator[ServerReport]:
        """Yields the last reports of a process that has ended: an error in its unfinished line, and unresolved votes.

        The unfinished line may be truncated, so only the `error` pattern counts for it.
        """
        if self._partial and (error := self.log.match_line(self._partial).get("error")):
            yield from self._errors.report(WHEN_READ, signature_of(error["message"]), self._partial)
        for vote in self._state.take_votes(all_named=True):
            if isinstance(vote, str):
                yield from self._unknown_candidate(vote)

    def _unknown_candidate(self, name: str) -> Iterator[UnreadableLine]:
        """Yields an `UnreadableLine` for a vote for an unknown name, if the file declares the `votes` guarantee."""
        if "votes" in self._guarantees:
            yield UnreadableLine(
                name, f"the server voted for {name!r}, which is not a known server name; see `aliases`"
            )
