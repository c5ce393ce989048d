"""Finds out which system and which server wrote each line, and passes the line to that server's log reader.

The lines of one log that have the same envelope (a pod, a container, a unit on a host) form a *channel*. A channel
belongs to every system that recognizes one of its lines. Within a channel, the lines of one server form a *part*.

The rules:

1.  A line that names its writer belongs to that writer's part.
2.  Any other line belongs to the same part as the previous line.
3.  At the start of a channel, and where time goes backward, lines wait for the next line that names its writer. If no
    line does, they begin a new part only if their server gives itself other names than the last part's server did.
    Otherwise the clock of the last part stepped back. Times alone never prove a second server.
4.  Where servers are interleaved, rule 2 is a guess. No violation is ever reported on the basis of such a line.
5.  Lines that a part repeats in order, as after `kubectl logs >> file`, are read once.
6.  A writer that is named by its address may have a new address after a restart, as a pod does. It is the same server.
7.  If a server loses its role or its leader, the last unrecognized warnings before that are kept. So are the first
    unrecognized warnings while it has no leader, or waits for a leadership transfer.
8.  If a server loses its leader and immediately sees that leader working, the loss is undone. Only a lock was free.
9.  Every server may have the same wildcard address. Such a name counts as no name in rule 3.

Example: in `cat zk1.log zk2.log`, time goes backward where the second file begins. Its first lines name no writer, so
they wait until "Starting quorum peer, myid=2".

A part stores its lines and its events in files, so memory use does not grow with the logs.
"""

from __future__ import annotations

import re
from array import array
from bisect import insort
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import chain
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from onethrone.checker.model.schema import LABEL_MAX, State
from onethrone.errors import UsageError
from onethrone.harness.systems.logs.log_formats import (
    SEEN_AT_WORK,
    SEEN_S,
    LogFormat,
    Record,
    ServerNames,
    Symptom,
    Timestamp,
)
from onethrone.harness.systems.logs.log_parsing import (
    LINE_MAX,
    is_wildcard_address,
    printable,
    signature_of,
    trouble_in,
    without_numbers,
)
from onethrone.harness.systems.logs.log_timestamps import SECOND_NS, ZONE_STEP_NS, to_datetime
from onethrone.plugins.incidents.importer.dates import DISORDER_NS, Calendar
from onethrone.plugins.incidents.importer.signs_of_life import SignsOfLife
from onethrone.plugins.incidents.importer.source_file import SourceFile
from onethrone.plugins.incidents.importer.sources import SourceLog
from onethrone.plugins.incidents.log_formats import PRIMARY_KINDS, REASON_KINDS
from onethrone.systems import (
    GroupCreated,
    HostTime,
    ProcessStarted,
    ProcessStopped,
    ReportedError,
    ServerReport,
    StateReport,
    UnreadableLine,
)

SELF = "this server"
"""What a reader calls a server whose lines do not name it."""
UNDERSTOOD, UNRELATED, UNREADABLE, UNDATED = "understood", "not about elections", "unreadable", "without a time"
REPEATED, UNCLEAR = "repeated", "about a leader, but not understood"

PARTS_MAX = 500
NAMES_MAX = 1_000
"""Maximum number of names, and of groups, that a part keeps."""
WAITING_MAX = 1_000
"""Maximum number of lines that wait for a system to recognize one, or for one that names its writer."""
PROBED_LINES, PROBE_EVERY = 2_000, 61
"""A channel that has a system offers its first lines to all other systems too, and after that only a sample."""
BUFFER_MAX = 200
"""Maximum number of lines that a part holds in memory."""
BURST_NS = 5 * SECOND_NS
"""A symptom or an error that repeats within this time is counted, not recorded again."""
ECHO_NS = 2 * SECOND_NS
"""A line that we do not understand is harmless if a report follows within this time."""
STRAYS_MAX = 5
"""Up to this many lines without a zone, after one that has a zone, are taken to be in the same zone."""
SEARCHES_MAX = 50
"""Maximum number of times that a part looks for a line among all its earlier ones."""
STEPS_MAX = 8
"""Maximum number of times that a part's clock gets a new offset."""
WARNINGS_MAX, WARNING_NS = 2, 30 * SECOND_NS
"""Maximum number of unrecognized warnings that are kept for a state change, and their maximum age."""
RECENT_MAX = 200
"""Number of lines among which a part looks for the line that a report quotes."""

_ALARM = re.compile(
    r"suspect|\bfail|time[d ]*out\b(?![=:])|unreachable|refused|exceeds|is down|\blost\b", re.IGNORECASE
)
_TIME_OF_DAY = re.compile(r"\d\d:\d\d:\d\d")


class PendingOp(msgspec.Struct, array_like=True, gc=False):
    """An event that will become an op. Its value has numbers from `LogPart.numbers` where the op will have sids."""

    at: int
    """Nanoseconds since 1970, by its server's clock."""
    error_ns: int
    steps: int
    """How often that clock had stepped back."""
    offset: int
    """Where its line begins in the part's lines, in bytes."""
    f: str
    value: dict[str, Any]
    is_uncertain: bool = False
    """Whether its line may be another server's, or may have lost digits."""
    quoted_at: int | None = None
    """The time of the line that its value quotes, if it quotes one. This may be an earlier line than its own."""


class _Origin(NamedTuple):
    """The file and the time of a line."""

    file: str
    at: int


_encoder, _decoder = msgspec.json.Encoder(), msgspec.json.Decoder(PendingOp)


@dataclass(eq=False)
class FileFacts:
    """Statistics about one file, collected while it is read."""

    file: SourceFile
    records: int = 0
    sample: str = ""
    resolution_ns: int = 0
    lacks_zone: bool = False
    lacks_year: bool = False

    def note(self, stamp: Timestamp) -> None:
        """Records the resolution of a timestamp, and whether it has a zone and a year.

        Call it only for lines that produced an event. Other lines may come from a library with another layout.
        """
        self.lacks_zone |= not stamp.has_zone
        self.lacks_year |= not stamp.has_year
        self.resolution_ns = max(self.resolution_ns, stamp.resolution_ns)


@dataclass(eq=False)
class Stretch:
    """A period of a part in which the clock did not step back, with the times of its first and last event."""

    first: int
    last: int
    events: int = 0


@dataclass(eq=False)
class LogPart:
    """The lines of one server in one channel, and the events that a system's log reader found in them."""

    log_format: LogFormat
    log: SourceLog
    source: str
    spool: Path
    writer: str | None
    """Its server's name, if a line says who wrote it."""
    first: int
    last: int
    """The times of its first and its last line."""
    program: str = ""
    size: int = 0
    uncertain: int = 0
    """The number of its states that rest on a line which may be another server's, or may have lost digits."""
    version: str = ""
    versions: dict[int, str] = field(default_factory=dict)
    """By the offset of a start, the release that was logged after it."""
    cluster: str = ""
    went_back: tuple[int, int] | None = None
    """The times of the first two lines between which its clock stepped back."""
    stretches: list[Stretch] = field(default_factory=list)
    state_times: array[int] = field(default_factory=lambda: array("q"))
    counts: defaultdict[FileFacts, Counter[str]] = field(default_factory=lambda: defaultdict(Counter))
    """For each file, the number of lines by outcome, such as understood or repeated."""
    numbers: dict[str, int] = field(default_factory=dict)
    """A number for each name that a state has used."""
    aliases: dict[tuple[str, ...], bool] = field(default_factory=dict)
    """The names that stand for one server, and whether that is the writer."""
    groups: dict[str | None, dict[str, None]] = field(default_factory=dict)
    """The names of each group's members."""
    labels: dict[str, str] = field(default_factory=dict)
    is_starting: bool = False
    """Whether its server has started, and reported no state since."""
    has_taken_part: bool = False
    """Whether its server has followed, or led in a known epoch."""
    unreadable_reason: str = ""
    """Why its reader first gave up on a line."""
    leader_changes: int = 0
    """How often it names another leader of a group than before."""
    contact: int | None = None
    """The time of its last heartbeat line (`contact`), if its system logs any."""
    predecessor: LogPart | None = None
    """The earlier part of the same server, if the server restarted under a new address."""

    def __post_init__(self) -> None:
        """Creates the reader for this part's log format, and the state that is kept between lines."""
        self.identity = SELF if self.writer is None else self.writer
        self._reader = self.log_format.reader(self.identity)
        self._epoch: int | None = None
        self._has_started = False
        self._has_led: set[str | None] = set()
        """The groups in which no leadership from before its first line can still come to light."""
        self._leaders: dict[str | None, str] = {}
        self._win: PendingOp | None = None
        """The last state event, if the server became leader with it. A slow promotion revokes it."""
        self._promotion: StateReport | None = None
        """The report of that win, while the promotion lasts. The next `contact` completes it."""
        self._state: StateReport | None = None
        self._loss: tuple[PendingOp, StateReport | None] | None = None
        """The last state event and the previous report, if that event was the loss of the leader."""
        self._warnings: deque[tuple[str, PendingOp]] = deque(maxlen=WARNINGS_MAX)
        """The message of each, and the event that it becomes if a state change follows."""
        self._recent: deque[tuple[str, str, _Origin]] = deque(maxlen=RECENT_MAX)
        """The start of the text and of the message of the latest lines that have a timestamp."""
        self._record, self._origin = Record("", ""), _Origin("", self.first)
        """The current line, and where it comes from."""
        self._gap_warnings: set[str] = set()
        self._transfer_ns: int | None = None
        """When a leadership transfer began, unless a state has followed."""
        self._start = -1
        """The offset of its last start."""
        self._own_kinds: set[str] = set()
        self._digests = array("q")
        self._repeated = self._searches = 0
        """Which of the digests the next line has if it goes on repeating, and how often they were searched."""
        self._lines: list[bytes] = []
        self._events: list[PendingOp] = []
        self._bursts: dict[tuple[Any, ...], PendingOp] = {}
        self._signs = SignsOfLife()

    def feed(self, record: Record, facts: FileFacts, at: HostTime, is_guess: bool) -> None:
        """Parses and stores the next line, and records its events. `is_guess`: it may be another server's line."""
        assert at.wall_ns is not None
        if self._is_repeated(record, at.wall_ns):
            self.counts[facts][REPEATED] += 1
            return
        if at.wall_ns < self.last - DISORDER_NS:
            self.went_back = self.went_back or (self.last, at.wall_ns)
            self._warnings.clear()  # their age is unknown now
        self._record, self._origin = record, _Origin(facts.file.label, at.wall_ns)
        self.last, events, self.program = at.wall_ns, len(self._events), record.program
        self._signs.line(at.wall_ns)
        try:
            reports = list(self._reader.read(record, at))
            reports[:0] = self._generic_symptoms(record, at, reports)
            outcome = UNDERSTOOD if reports or self.log_format.recognizes(record) else UNRELATED
            if not reports and record.level != "debug" and self._signs.is_contradicted(record.message):
                reports, outcome = [Symptom(at, "unclear", record.line[:LINE_MAX])], UNCLEAR
            self._note_warning(record, at, reports, outcome)
            for report in sorted(reports, key=lambda report: isinstance(report, Symptom) and report.kind == "contact"):
                if isinstance(report, UnreadableLine):
                    outcome, self.unreadable_reason = UNREADABLE, self.unreadable_reason or report.why
                else:
                    self._take(report, at, is_guess or (record.maybe_cut and self._may_lack_digits(report, record)))
        except Exception:  # noqa: BLE001 - a plug-in's reader: whatever it raises, it did not understand
            outcome = UNREADABLE
        if record.time is not None and len(self._events) > events:
            facts.note(record.time)
        if record.time is not None and record.message:
            self._recent.append((record.line[:LINE_MAX], record.message[:LINE_MAX], self._origin))
        self.counts[facts][outcome] += 1
        self._buffer_line(record, at.wall_ns)

    def _generic_symptoms(self, record: Record, at: HostTime, reports: Sequence[object]) -> list[Symptom]:
        """Returns a list with the system-independent symptom in a line, such as a full disk, if it has one.

        Symptoms that the system's own reader reports are left out, because that reader also knows the peer.
        """
        kinds = {report.kind for report in reports if isinstance(report, Symptom)}
        self._own_kinds |= kinds & {"peer-unresolved", "bad-certificate"}
        trouble = trouble_in(record, at)
        return [trouble] if trouble and trouble.kind not in kinds | self._own_kinds else []

    def _note_warning(self, record: Record, at: HostTime, reports: Sequence[object], outcome: str) -> None:
        """Remembers an unrecognized warning, because it may explain the next state change.

        While the server has no leader or waits for a transfer, the first few warnings become events at once. Otherwise,
        of consecutive warnings that differ only in their numbers, the last one is kept.
        """
        is_known = any(isinstance(report, Symptom | StateReport) for report in reports)
        if is_known or record.level == "debug" or not self.log_format.standing_leader:
            return
        if record.level in ("warn", "error") or (outcome == UNDERSTOOD and _ALARM.search(record.message, 0, LINE_MAX)):
            message = without_numbers(record.message[:LINE_MAX])
            line = record.line[:LINE_MAX]
            is_transferring = self._transfer_ns is not None and self.last - self._transfer_ns <= WARNING_NS
            if not is_transferring and (self._state is None or self._state.role != "LOOKING"):
                if self._warnings and self._warnings[-1][0] == message:
                    self._warnings.pop()
                value = {"kind": "warning", "line": line, "file": self._origin.file}
                event = PendingOp(self.last, at.error_ns, 0, self.size, "symptom", value, quoted_at=self.last)
                self._warnings.append((message, event))
            elif message not in self._gap_warnings and len(self._gap_warnings) < WARNINGS_MAX:
                self._gap_warnings.add(message)
                self._add(at, at, "symptom", {"kind": "warning", "line": line})

    def _is_repeated(self, record: Record, at_ns: int) -> bool:
        """Returns True if the line belongs to a repetition of earlier lines. Otherwise remembers the line."""
        digest, digests = hash((at_ns, record.line)), self._digests
        if self._repeated < len(digests) and digests[self._repeated] == digest:
            self._repeated += 1
            return True
        if at_ns < self.last - DISORDER_NS and self._searches < SEARCHES_MAX:
            self._searches += 1
            if digest in digests:
                self._repeated = digests.index(digest) + 1
                return True
        digests.append(digest)
        self._repeated = len(digests)
        return False

    def _may_lack_digits(self, report: object, record: Record) -> bool:
        """Returns True if the epoch in a truncated line may have lost digits.

        A truncated number is smaller than the true number, and so usually smaller than the previous epoch.
        """
        if not isinstance(report, StateReport) or report.epoch is None or not record.message[-1:].isalnum():
            return False
        return self._epoch is None or report.epoch < self._epoch

    def _buffer_line(self, record: Record, at_ns: int) -> None:
        """Buffers a line for the server's log, and flushes a full buffer.

        Adds a timestamp to a line whose time was only in its envelope.
        """
        text = record.line
        if record.envelope and record.time and not record.fields and not _TIME_OF_DAY.search(text, 0, 120):
            text = f"{to_datetime(at_ns):%Y-%m-%d %H:%M:%S.%f} {text}"
        line = text.replace("\n", " ").encode(errors="replace") + b"\n"
        self._lines.append(line)
        self.size += len(line)
        # A flushed event cannot be undone, so buffer more lines while a leader loss may still be undone.
        if len(self._lines) >= (10 * BUFFER_MAX if self._has_just_lost_its_leader() else BUFFER_MAX):
            self.flush(kept=self._events_after_warnings())

    def _events_after_warnings(self) -> int:
        """Returns how many of the latest events have to stay in memory, so that a warning can still go before them."""
        while self._warnings:
            warning = self._warnings[0][1]
            count = sum(event.offset > warning.offset for event in self._events)
            if self.last - warning.at <= WARNING_NS and count <= 10 * BUFFER_MAX:
                return count
            self._warnings.popleft()
        return 0

    def _has_just_lost_its_leader(self) -> bool:
        """Returns True if the last state was a leader loss that can still be undone."""
        return self._loss is not None and 0 <= self.last - self._loss[0].at <= SEEN_S * SECOND_NS

    def _take(self, report: ServerReport | Symptom | ServerNames, at: HostTime, is_uncertain: bool) -> None:
        """Records one report of the log reader, according to its type."""
        if isinstance(report, StateReport) and SEEN_AT_WORK in report.extra:
            self._take_sighting(report, at, is_uncertain)
        elif isinstance(report, StateReport):
            self._take_state(report, at, is_uncertain)
        elif isinstance(report, ServerNames):
            self._take_names(report, is_uncertain)
        elif isinstance(report, GroupCreated):
            self._members(report.group).update(dict.fromkeys(report.members[:NAMES_MAX]))
            self.labels[report.group] = report.label[:LABEL_MAX] or self.labels.get(report.group, "")
        elif isinstance(report, ProcessStarted | ProcessStopped):
            self._start = self.size if isinstance(report, ProcessStarted) else -1
            self.is_starting = isinstance(report, ProcessStarted)
            self.version = _release(str(report.extra.get("version") or "")) or self.version
            self._has_started |= self.is_starting
            value = {**report.extra, **self._signs.report(None, self.last)}
            self._add(report.at, at, "started" if isinstance(report, ProcessStarted) else "stopped", value)
            self._bursts.clear()
            self._warnings.clear()
            self._promotion = self._state = self._loss = None
        elif isinstance(report, ReportedError):
            value = {"signature": report.signature, "line": report.line}
            self._add_or_count((report.signature,), report.at or at, at, "complaint", value)
        elif isinstance(report, Symptom):
            self._take_symptom(report, at)

    def _take_symptom(self, report: Symptom, at: HostTime) -> None:
        """Records a symptom as an event. A `contact` only completes a promotion or proves liveness."""
        if report.kind == "contact":
            if self._promotion is not None:
                self._take_state(replace(self._promotion, at=at), at, is_uncertain=False)
            self._signs.contact(report.group, self.last)
            self._win, self.contact = None, self.last
        elif report.kind != "led-before" or self._may_have_led(report.group):
            if report.kind == "led-before":
                self._has_led.add(report.group)
                self._note_leader(report.group, report.peer or self.identity)
            if report.kind == "promoting" and self._win is not None:
                self._win.value |= {"role": "LOOKING", "leader": None, "established": False}
                self._promotion = self._state
            fields = {"kind": report.kind, "peer": report.peer, "duration_s": report.duration_s, "group": report.group}
            fields["longest_s"] = report.longest_s
            if report.kind == "transfer":
                self._transfer_ns = self.last
                self._gap_warnings.clear()
            if report.kind == "leader-timeout":
                self._signs.timed_out(report.peer)
            known = {name: item for name, item in fields.items() if item is not None}
            if report.kind in PRIMARY_KINDS:
                self._bursts.clear()
            key = tuple(fields.values())
            if report.kind in REASON_KINDS:
                key += (signature_of(report.line),)
            self._add_or_count(key, report.at, at, "symptom", known | {"line": report.line})

    def _note_leader(self, group: str | None, leader: str | None) -> None:
        """Counts a leader change if the part last named another leader of this group."""
        if leader and self._leaders.setdefault(group, leader) != leader:
            self._leaders[group] = leader
            self.leader_changes += 1

    def _may_have_led(self, group: str | None) -> bool:
        """Returns True if a leadership from before the log began can still be discovered, or may still last."""
        is_new = group not in self._has_led if group else not self._has_led
        return not self._has_started and (is_new or not self.state_times)

    def _take_names(self, report: ServerNames, is_uncertain: bool) -> None:
        """Records the aliases, the release and the cluster id that a line gives for a server."""
        names = tuple(filter(None, report.names))
        if report.is_self and is_uncertain:
            return
        if len(self.aliases) < NAMES_MAX:
            self.aliases[names] = report.is_self or self.aliases.get(names, False)
        if report.is_self and (version := _release(report.version or "")):
            self.version = self.versions[self._start] = version
        if report.cluster and (report.is_self or not self.cluster):
            self.cluster = printable(report.cluster)

    def _take_sighting(self, report: StateReport, at: HostTime, is_uncertain: bool) -> None:
        """Records a state in which the server has just seen its leader working.

        If the server reported the loss of that leader a moment ago, the loss is undone instead.
        """
        if self._loss is not None and self._has_just_lost_its_leader():
            event, before = self._loss
            if before is None or (before.role, before.leader) == (report.role, report.leader):
                self._events.remove(event)
                self.state_times.pop()
                self._state, self._loss = before, None
                if before is not None:
                    self._signs.report(before, self.last)
                    return
        extra = {key: value for key, value in report.extra.items() if key != SEEN_AT_WORK}
        self._take_state(replace(report, extra=extra), at, is_uncertain)

    def _take_state(self, report: StateReport, at: HostTime, is_uncertain: bool) -> None:
        """Records a state report as an event. Raises ValueError if the report is inconsistent."""
        for name in (
            report.leader,
            report.granted and report.granted.leader,
            report.deposed_by and report.deposed_by[1],
        ):
            if name and len(self.numbers) < NAMES_MAX:
                self.numbers.setdefault(name, len(self.numbers))
        value = report.value(0, self.numbers)
        if report.established and report.epoch is None and self.log_format.has_epochs:
            value["epoch_inferred"] = True
        if msgspec.convert(value, State, str_keys=True).established and report.role != "LEADING":
            raise ValueError("only a leader is established")
        self._members(report.group)
        self._note_leader(report.group, report.leader)
        if report.role == "LEADING" and report.established is not None:
            self._has_led.add(report.group)
        self._epoch = report.epoch or value.get("candidate_epoch") or value.get("current_epoch") or self._epoch
        if (echo := self._bursts.get(("unclear", None, None, None, None))) and self.last - echo.at <= ECHO_NS:
            self._events.remove(echo)
        self._add_warnings(report)
        before, self._state, self._promotion = self._state, report, None
        self.has_taken_part |= report.role == "FOLLOWING" or (report.role == "LEADING" and report.epoch is not None)
        event = self._add(report.at, at, "state", value | self._signs.report(report, self.last))
        event.is_uncertain, self.is_starting = is_uncertain, False
        self._win = event if report.established else None
        self._loss = (event, before) if report.role == "LOOKING" else None
        if is_uncertain:
            self.uncertain += 1
        self.state_times.append(event.at)
        self._bursts.clear()

    def _add_warnings(self, state: StateReport) -> None:
        """Inserts the recent unrecognized warnings among the events, if this state changes the role or leader."""
        before, self._transfer_ns = self._state, None
        if state.role != "LOOKING":
            self._gap_warnings.clear()
        if before:
            has_changed = (before.role, before.leader) != (state.role, state.leader)
        else:
            has_changed = state.role != "FOLLOWING"
        if has_changed:
            for _, warning in self._warnings:
                if self.last - warning.at <= WARNING_NS and not self.is_starting:
                    warning.steps = self._count_in_stretch(self.last)
                    self.stretches[-1].first = min(self.stretches[-1].first, warning.at)
                    insort(self._events, warning, key=lambda event: event.offset)
            self._warnings.clear()

    def _members(self, group: str | None) -> dict[str, None]:
        """Returns the member names of a group, adding the group if it is new. Raises ValueError at the limit."""
        if group not in self.groups and len(self.groups) >= NAMES_MAX:
            raise ValueError("too many groups")
        return self.groups.setdefault(group, {})

    def _add_or_count(
        self, key: tuple[Any, ...], at: HostTime, line_at: HostTime, f: str, value: dict[str, Any]
    ) -> None:
        """Adds an event, or only increments the count of a recent event with the same key."""
        first = self._bursts.get(key)
        if first is not None and 0 <= self.last - first.at < BURST_NS:
            first.value["count"] = first.value.get("count", 1) + 1
            if f == "symptom":
                first.value["span_ns"] = self.last - first.at
        else:
            self._bursts[key] = self._add(at, line_at, f, value)

    def _add(self, at: HostTime, line_at: HostTime, f: str, value: dict[str, Any]) -> PendingOp:
        """Appends and returns an event. If it quotes a line, it also gets that line's file and time."""
        ns = self.last if at.wall_ns is None else at.wall_ns
        event = PendingOp(ns, max(at.error_ns, line_at.error_ns), self._count_in_stretch(ns), self.size, f, value)
        origin = self._origin_of(str(value.get("reason" if f == "state" else "line") or ""))
        if origin is None and f == "state":  # the reader gave no reason, or one in its own words
            value["reason"] = self._record.line[:LINE_MAX] if self._record.fields else self._record.message[:LINE_MAX]
        if f == "state" or value.get("line"):
            value["file"], event.quoted_at = origin or self._origin
        self._events.append(event)
        return event

    def _count_in_stretch(self, ns: int) -> int:
        """Counts an event at this time, and returns the index of its stretch, a new one if the clock stepped back."""
        stretches = self.stretches
        if not stretches or (ns < stretches[-1].last - DISORDER_NS and len(stretches) <= STEPS_MAX):
            stretches.append(Stretch(ns, ns))
        stretches[-1].last = max(stretches[-1].last, ns)
        stretches[-1].events += 1
        return len(stretches) - 1

    def _origin_of(self, quote: str) -> _Origin | None:
        """Returns the origin of the latest line with this quote, or None. A reader may quote an earlier line."""
        if not quote:
            return None
        current = (self._record.line, self._record.message, self._origin)
        for line, message, origin in chain([current], reversed(self._recent)):
            if quote in line or (message and (quote in message or quote.startswith(message))):
                return origin
        return None

    @property
    def lines_path(self) -> Path:
        """The file that holds the part's lines after `flush`."""
        return self.spool.with_suffix(".log")

    def flush(self, kept: int = 0) -> None:
        """Appends the buffered lines and events to the part's files, except the last `kept` events. Raises OSError."""
        written = len(self._events) - kept
        with self.lines_path.open("ab") as lines, self.spool.open("ab") as events:
            lines.write(b"".join(self._lines))
            events.write(_encoder.encode_lines(self._events[:written]))
        del self._events[:written]
        self._lines, self._bursts, self._win, self._loss = [], {}, None, None

    def events(self) -> Iterator[PendingOp]:
        """Yields the flushed events in line order. No file stays open between two events."""
        position = 0
        while True:
            with self.spool.open("rb") as file:
                file.seek(position)
                chunk = file.read(1 << 15) + file.readline()
            if not chunk:
                return
            position += len(chunk)
            yield from _decoder.decode_lines(chunk)


def _release(text: str) -> str:
    """Returns the prefix of the text that looks like a version number, and so is safe for output and plans."""
    return re.split(r"[^\w.+~-]", text[:40], maxsplit=1, flags=re.ASCII)[0]


def _own_names(aliases: Iterable[Sequence[str]]) -> set[str]:
    """Returns those of a server's names for itself that tell it apart from other servers."""
    return {name for names in aliases for name in names if name and name != SELF and not is_wildcard_address(name)}


class _Splitter:
    """Divides one channel into the parts of one system."""

    def __init__(self, splitter: LogSplitter, log_format: LogFormat, log: SourceLog, source: str) -> None:
        self.log_format = log_format
        self._intake, self._log, self._source = splitter, log, source
        self._parts: dict[str, LogPart] = {}
        self._part: LogPart | None = None
        self._waiting: list[tuple[Record, FileFacts, HostTime | None]] = []
        self._banner: list[tuple[Record, FileFacts]] = []
        """Lines without a time that open a log, and so belong to the line after them."""
        self._is_unsure = True
        """Whether the present lines may be another server's than those before them."""
        self._is_interleaved = False
        self._at: HostTime | None = None
        self._strays = STRAYS_MAX
        """The number of times without a zone since the last that had one."""

    def feed(self, record: Record, facts: FileFacts) -> None:
        """Processes the channel's next record. A file header without a time is held until a timed line follows."""
        if record.time is None and (self._banner or record.line.startswith("==> ")) and len(self._banner) < WAITING_MAX:
            self._banner.append((record, facts))
            return
        banner, self._banner = self._banner, []
        self._advance(record)
        for earlier in banner:
            self._place(*earlier)
        self._place(record, facts)

    def _place(self, record: Record, facts: FileFacts) -> None:
        """Passes a record to the part of its writer, or queues the record while the writer is unknown."""
        writer = self.log_format.writer(record)
        if writer is not None and self._at is not None:
            if self._is_unsure or self._part is None or self._part.writer != writer:
                self._switch(self._part_of(writer))
        elif self._is_unsure:
            self._waiting.append((record, facts, self._at))
            if len(self._waiting) >= WAITING_MAX:
                self.settle()
            return
        assert self._part is not None
        assert self._at is not None
        self._part.feed(record, facts, self._at, self._is_interleaved and writer is None)

    def _advance(self, record: Record) -> None:
        """Updates the current time from a record. If time goes backward, the writer becomes unknown."""
        previous_ns = None if self._at is None else self._at.wall_ns
        ns = None if record.time is None else self._intake.calendar.time_of(record.time, previous_ns)
        if ns is None or record.time is None:
            return
        self._strays = 0 if record.time.has_zone else self._strays + 1
        if previous_ns is not None and 0 < self._strays <= STRAYS_MAX:
            ns -= round((ns - previous_ns) / ZONE_STEP_NS) * ZONE_STEP_NS
        if previous_ns is not None and ns < previous_ns - DISORDER_NS:
            self.settle()
            self._is_unsure = True
        self._at = HostTime(None, ns, record.time.resolution_ns)

    def _part_of(self, writer: str) -> LogPart:
        """Returns the part of this writer, creating it if necessary, and detects interleaved servers."""
        part, current = self._parts.get(writer), self._part
        if part is not None and is_wildcard_address(writer) and self._is_another_server(part):
            part = None  # as in `cat a.log b.log`, where both servers log this address
        elif part is None and current is not None and current.writer is None and not self._is_another_server(current):
            part, current.writer = current, writer
        elif part is None and current is not None and current.is_starting and ":" in writer and not self._is_unsure:
            part = self._new_part(writer)
            part.predecessor = current
        elif current is not None and part is not current and (part is not None or not self._is_unsure):
            self._is_interleaved |= part is not None or self._first_time() - current.last < DISORDER_NS
        self._parts[writer] = part = part or self._new_part(writer)
        return part

    def _first_time(self) -> int:
        """Returns the time of the first waiting line, or else the current time, or else 0."""
        at = next((at for _, _, at in self._waiting if at is not None), self._at)
        return (at and at.wall_ns) or 0

    def _is_another_server(self, part: LogPart) -> bool:
        """Returns True if the writer of the waiting lines and the part's writer name themselves, and share no name."""
        if not self._is_unsure or self._log.name:
            return False
        known = _own_names(names for names, is_self in part.aliases.items() if is_self)
        if not known:
            return False
        reader, reports = self.log_format.reader(SELF), list[object]()
        for record, _, at in self._waiting:
            with suppress(Exception):  # a plug-in's reader: whatever it raises, it did not understand
                reports += reader.read(record, at or HostTime())
        new = _own_names(report.names for report in reports if isinstance(report, ServerNames) and report.is_self)
        return bool(new) and new.isdisjoint(known)

    def _new_part(self, writer: str | None) -> LogPart:
        """Creates a part that begins with the waiting lines. `writer` is None if it is unknown."""
        return self._intake.new_part(self.log_format, self._log, self._source, writer, self._first_time())

    def _switch(self, part: LogPart) -> None:
        """Makes this the current part, and passes all waiting lines to it."""
        first = HostTime(None, self._first_time(), 0 if self._at is None else self._at.error_ns)
        for record, facts, at in self._waiting:
            part.feed(record, facts, at or first, self._is_interleaved)
        self._part, self._waiting, self._is_unsure = part, [], False

    def settle(self) -> None:
        """Stops waiting for a line that names its writer, and assigns the waiting lines to the likeliest part.

        Lines without any time are counted as undated and dropped.
        """
        banner, self._banner = self._banner, []
        for earlier in banner:
            self._place(*earlier)
        if self._waiting and self._at is None:
            self._intake.undated.update((self.log_format.name, facts) for _, facts, _ in self._waiting)
            self._waiting = []
        elif self._waiting:
            part = self._part
            is_new = part is None or (not self._is_interleaved and self._is_another_server(part))
            self._switch(self._new_part(None) if part is None or is_new else part)


@dataclass
class _Channel:
    """The lines of one log that share an envelope, with a splitter for each system that recognizes them."""

    splitters: list[_Splitter] = field(default_factory=list)
    lines: int = 0


class LogSplitter:
    """Splits logs by system and server, and collects the results in `parts`.

    Args:
        formats: The systems that the logs may be of.
        calendar: Completes the timestamps in the logs.
        spool: An empty folder for the parts' files.
        is_given: Whether the user named the system. A log without envelopes then needs no line that it recognizes.
    """

    def __init__(self, formats: Sequence[LogFormat], calendar: Calendar, spool: Path, is_given: bool) -> None:
        self.calendar, self._formats, self._spool, self._is_given = calendar, formats, spool, is_given
        self.parts: list[LogPart] = []
        self.files: list[FileFacts] = []
        self.undated: Counter[tuple[str, FileFacts]] = Counter()
        """By system and file, the lines that were left out because no line before them had a time."""

    def new_part(self, log_format: LogFormat, log: SourceLog, source: str, writer: str | None, at_ns: int) -> LogPart:
        """Creates, registers and returns a part. Raises UsageError if there are too many."""
        if len(self.parts) >= PARTS_MAX:
            problem = f"the logs contain more than {PARTS_MAX} servers, or their timestamps jump backward too often"
            raise UsageError(
                problem,
                where=log.files[0].path,
                remedy="Import the logs of a single cluster, with the oldest lines first.",
            )
        self.parts.append(LogPart(log_format, log, source, self._spool / str(len(self.parts)), writer, at_ns, at_ns))
        return self.parts[-1]

    def read(self, log: SourceLog) -> None:
        """Reads all files of one log. Raises UsageError or OSError."""
        channels: dict[tuple[str, str], _Channel] = {}
        recent: deque[tuple[Record, FileFacts]] = deque(maxlen=WAITING_MAX)
        first_part = len(self.parts)
        for file in log.files:
            self.files.append(facts := FileFacts(file))
            for record in file.records():
                facts.records += 1
                facts.sample = facts.sample or record.line.strip()[:200]
                channel = channels.get((record.source, record.program))
                if channel is None or channel.lines < PROBED_LINES or not channel.lines % PROBE_EVERY:
                    channel = self._probe(record, log, channels, recent)
                if channel is not None:
                    channel.lines += 1
                    for splitter in channel.splitters:
                        splitter.feed(record, facts)
                recent.append((record, facts))
        for channel in channels.values():
            for splitter in channel.splitters:
                splitter.settle()
        for part in self.parts[first_part:]:
            part.flush()

    def _probe(
        self,
        record: Record,
        log: SourceLog,
        channels: dict[tuple[str, str], _Channel],
        recent: deque[tuple[Record, FileFacts]],
    ) -> _Channel | None:
        """Returns the record's channel, or None if no system has recognized that channel yet.

        Each system that newly recognizes the record is added to the channel, and is given the channel's recent lines.
        """
        key = (record.source, record.program)
        known = [splitter.log_format for splitter in channels[key].splitters] if key in channels else []
        for log_format in self._formats:
            if log_format not in known and ((self._is_given and not channels) or log_format.recognizes(record)):
                splitter = _Splitter(self, log_format, log, record.source)
                channels.setdefault(key, _Channel()).splitters.append(splitter)
                for earlier, facts in recent:
                    if (earlier.source, earlier.program) == key:
                        splitter.feed(earlier, facts)
        return channels.get(key)
