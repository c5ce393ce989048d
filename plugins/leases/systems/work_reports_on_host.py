"""Matches, timestamps and collapses a candidate's marker lines on its host. Standard library only, Python 3.9.

The markers are `WANT`, `LEAD` and `ACT`. An `ACT` line is a *work report*: the candidate has just worked as leader.

A line appeared between the last time that its file was seen empty and the time that it was read. A reader
that stalls only widens that window. All times are nanoseconds on the host's true monotonic clock.

    lines -> MarkerMatcher -> EventTimestamper -> WorkReportCollapser -> log -> `work_reports.CandidateLogParser`

The rules:

1.  The work happened between the earliest time of the previous marker line and the latest time of the `ACT` line. A
    candidate may be paused between checking its lease and printing, so the time of the line alone proves nothing.
2.  `ACT` lines that arrive in one burst may have waited in a buffer. Their windows all reach back to before the burst.
3.  Output is buffered if large bursts come with nothing but silence around them. That is reported, and from then on
    every window of that process reaches back to where its output was last steady.
4.  A work report is recorded only if it is among the first three after a change, the last before a change, or the first
    in 30 s. The others are only counted (`folded`). A change is a start, an exit, a `lead`, a `want`, another token, or
    a silence.

>>> records = []
>>> collapser = WorkReportCollapser(lambda **record: records.append(record), lease_s=4)
>>> for tenth in range(1, 11):
...     collapser.add(CandidateEvent("act", (tenth - 1) * SECOND // 10, tenth * SECOND // 10))
>>> collapser.tick(3 * SECOND)
>>> [(record["until_ns"] / SECOND, record.get("folded", 0)) for record in records]
[(0.1, 0), (0.2, 0), (0.3, 0), (1.0, 6)]
"""

from __future__ import annotations

import collections
import re
from collections.abc import Mapping, Sequence
from typing import Any, Callable, NamedTuple

SECOND = 1_000_000_000
KINDS = ("want", "lead", "act")
"""The kinds of marker, in the order in which they happen if one line matches several of them."""
WORDS = {
    "want": [r"^\s*WANT\s*$"],
    "lead": [r"^\s*LEAD(?:\s+(?P<token>\S.*?))?\s*$"],
    "act": [r"^\s*ACT(?:\s+(?P<token>\S.*?))?\s*$"],
}
"""The default pattern for each kind of marker."""
NOT_ALONE = "the marker (ACT, LEAD or WANT) is not on a line of its own"
MATCHED_MAX = 4096
"""Maximum number of characters of a line that patterns see."""
QUOTED_MAX = 300
"""Maximum number of characters of a line that a record quotes."""

FIRST_REPORTS = 3
"""Number of work reports that are recorded after a change."""
RECORD_EVERY_NS = 30 * SECOND
PACE_GAPS = 16
"""Number of recent gaps between work reports from which a candidate's usual pace is estimated."""
HEARTBEAT_NS = SECOND // 10
"""Minimum time between two heartbeats, which tell the controller that the candidate still works as leader."""

BURST_GAP_NS = SECOND // 500
"""Lines that arrive closer together than this are one burst."""
BURST_MAX_NS = SECOND // 10
"""Maximum length of a burst. A burst that the reader found later than this does not prove buffering."""
BURST_REPORTS = 4
"""Minimum number of work reports in a burst that raises the suspicion of buffering."""
FIRST_BURST_REPORTS = 50
"""A single burst with this many work reports proves buffering, if the output has never been steady."""
QUIET_NS = SECOND // 2
"""The silence that follows a flushed buffer. Lines that keep coming for longer than this were not buffered."""

_ESCAPES = re.compile(r"\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(?:\x07|\x1b\\)|[ -/]*[0-~])")
_LAST_WORD = re.compile(r"(?<![A-Z_])(ACT|LEAD|WANT)(?: -?[0-9][0-9a-fA-FxX]*)?\s*$")
_INTEGER = re.compile(r"-?[0-9]{1,100}|0[xX][0-9a-fA-F]{1,100}")

Emit = Callable[..., None]
"""Writes a record with these fields."""


class CandidateEvent(NamedTuple):
    """A `want`, `lead` or `act` event, which happened between `since_ns` and `until_ns`, with its fencing token."""

    kind: str
    since_ns: int
    until_ns: int
    token: int | None = None
    line: str = ""
    unread_ns: int = 0
    """How long the line itself may have waited for its reader."""


def strip_escapes(line: str) -> str:
    """Returns a line without colors and other terminal escape sequences, and without carriage returns at its ends."""
    return (_ESCAPES.sub("", line) if "\x1b" in line else line).strip("\r")


def is_integer(text: str) -> bool:
    """Returns True if the text is a decimal integer, or a hexadecimal integer such as 0x1f."""
    return _INTEGER.fullmatch(text) is not None


def parse_token(text: str | None) -> int | None:
    """Parses a fencing token, or returns None for empty text. Raises ValueError unless it is a 64-bit integer."""
    if not text:
        return None
    token = int(text, 16 if text[:2] in ("0x", "0X") else 10) if is_integer(text) else None
    if token is None or not -(1 << 63) <= token < 1 << 64:
        raise ValueError(f"the fencing token {text[:40]!r} is not an integer of at most 64 bits")
    return token


class MarkerMatcher:
    """Finds the `want`, `lead` and `act` markers in a line. `patterns` has the regular expressions for each kind."""

    def __init__(self, patterns: Mapping[str, Sequence[str]]) -> None:
        self._patterns = [(kind, re.compile(text, re.ASCII)) for kind in KINDS for text in patterns.get(kind, ())]
        self._words = [kind.upper() for kind in KINDS if patterns.get(kind) == WORDS[kind]]

    def match(self, line: str) -> dict[str, int | None]:
        """Maps each kind of marker in a line to its fencing token, or to None. The line must have no escape sequences.

        Raises ValueError if a token is malformed, or if a marker word follows other output on the same line. Such a
        line may or may not be a marker, and a wrong guess in either direction could change the verdict.
        """
        tokens: dict[str, int | None] = {}
        for kind, pattern in self._patterns:
            if kind in tokens:
                continue
            match = pattern.search(line, 0, MATCHED_MAX)
            if match:
                tokens[kind] = parse_token(match.groupdict().get("token"))
        if tokens:
            return tokens
        word = _LAST_WORD.search(line[-MATCHED_MAX:])
        if word and word[1] in self._words:
            raise ValueError(NOT_ALONE)
        return tokens


class WorkReportCollapser:
    """Writes events as records through `emit`, but only counts the work reports that add no information.

    It records the first three work reports after a change, the last before a change, and one every 30 s.
    """

    def __init__(self, emit: Emit, lease_s: float) -> None:
        self._emit = emit
        self._lease_ns = round(lease_s * SECOND)
        self._gaps: collections.deque[int] = collections.deque([0] * PACE_GAPS, PACE_GAPS)
        self._last: CandidateEvent | None = None
        """The latest work report of the candidate or of its probe."""
        self._held: CandidateEvent | None = None
        """The latest work report, if it has been neither recorded nor collapsed yet."""
        self._to_record = FIRST_REPORTS
        self._recorded_ns = 0
        self._folded = self._gap_ns = 0
        self._wants = False
        """Whether the latest event is a `want`, which a program may repeat at each attempt."""

    def add(self, event: CandidateEvent) -> None:
        """Takes the next event. A work report may be held back or collapsed, and a repeated `want` is dropped."""
        if event.kind == "act":
            self._add_work_report(event)
        elif not (self._wants and event.kind == "want"):
            self._change()
            self._record(event)
        self._wants = event.kind == "want"

    def tick(self, now_ns: int) -> None:
        """Notes that no work report has arrived until `now_ns`.

        After a silence, records the held report as the last.
        """
        if self._held is not None and self._is_silence(now_ns - self._held.until_ns):
            self._change(last=True)

    def interrupt(self) -> None:
        """Records the held work report and starts a new series, at a start, an exit, or the end of the run."""
        self._change()
        self._wants = False

    def _add_work_report(self, report: CandidateEvent) -> None:
        """Holds a work report in place of the previous one, which is collapsed. Records it at once if a record is due.

        If its token differs or it follows a silence, the previous report is recorded instead of collapsed.
        """
        last, self._last = self._last, report
        if last is not None:
            gap_ns = report.until_ns - last.until_ns
            if report.token != last.token or self._is_silence(gap_ns):
                self._change()
            self._gaps.append(gap_ns)
        if self._held is not None:
            self._folded += 1
            self._gap_ns = max(self._gap_ns, self._held.until_ns - self._held.since_ns)
        self._held = report
        if self._to_record or report.until_ns - self._recorded_ns >= RECORD_EVERY_NS:
            self._to_record = max(0, self._to_record - 1)
            self.release()

    def _is_silence(self, gap_ns: int) -> bool:
        """Returns True if a gap between work reports is long, compared with the lease and the usual pace."""
        if gap_ns <= min(self._lease_ns // 4, SECOND):
            return False
        usual_gap_ns = sorted(self._gaps)[-3]  # the third longest, so that two outliers do not set the pace
        return gap_ns > min(2 * usual_gap_ns, self._lease_ns, RECORD_EVERY_NS)

    def _change(self, **fields: Any) -> None:
        """Records the held work report with these extra fields, and makes sure that the next three are recorded."""
        self.release(**fields)
        self._to_record = FIRST_REPORTS

    def release(self, **fields: Any) -> None:
        """Records the held work report, if any, with these extra fields and the number of collapsed reports."""
        if self._held is not None:
            if self._folded:
                fields.update(folded=self._folded, gap_ns=self._gap_ns)
            self._record(self._held, **fields)
            self._recorded_ns = self._held.until_ns
            self._held, self._folded, self._gap_ns = None, 0, 0

    def _record(self, event: CandidateEvent, **fields: Any) -> None:
        """Emits the record for an event, with these extra fields."""
        if event.token is not None:
            fields["token"] = event.token
        if event.kind == "act" and event.unread_ns:
            fields["unread_ns"] = event.unread_ns
        quote = {"line": event.line[:QUOTED_MAX]} if event.line and event.kind == "act" else {}
        self._emit(f=event.kind, **quote, **fields, since_ns=event.since_ns, until_ns=event.until_ns)


class SuspectedBuffering:
    """A large burst of work reports and the lines right after it, which may be one buffer that arrived in pieces."""

    def __init__(self, first: CandidateEvent) -> None:
        self.first = self.last = first
        self.report_count = 0


class EventTimestamper:
    """Works out the time window in which each event happened from when its line appeared, and detects buffering.

    Args:
        collapser: Receives the events, a burst at a time.
        emit: Receives the record that output is buffered.
        on_work: Called with the time of each burst of work reports, once the output is known not to be buffered.
    """

    def __init__(self, collapser: WorkReportCollapser, emit: Emit, on_work: Callable[[int], None]) -> None:
        self._collapser = collapser
        self._emit = emit
        self._on_work = on_work
        self._burst: list[CandidateEvent] = []
        self._floor_ns = 0
        """No later event happened before this time."""
        self._suspicion: SuspectedBuffering | None = None
        self._isolated = 0
        """Number of large bursts in a row that were followed by silence."""
        self._was_steady = False
        self._buffered = False

    def start(self, started_ns: int) -> None:
        """Finishes the current burst, and resets the state for a new process that started at `started_ns`."""
        self.flush()
        self._floor_ns = started_ns
        self._suspicion = None
        self._isolated = 0
        self._buffered = False

    def add(self, event: CandidateEvent) -> None:
        """Adds an event, with the times at which its line appeared, to the current burst or to a new burst."""
        if self._burst:
            last_ns = self._burst[-1].until_ns
            is_apart = event.since_ns >= last_ns and event.until_ns - last_ns > BURST_GAP_NS
            if is_apart or event.until_ns - self._burst[0].until_ns > BURST_MAX_NS:
                self.flush()
        self._burst.append(event)

    def tick(self, now_ns: int) -> None:
        """Notes that no line has arrived until `now_ns`, and finishes the current burst if it is over.

        If large bursts are followed by silence, it emits a record that the output is buffered.
        """
        if self._burst and now_ns - self._burst[-1].until_ns > BURST_GAP_NS:
            self.flush()
        suspicion = self._suspicion
        if suspicion is None or self._burst or now_ns - suspicion.last.until_ns <= QUIET_NS:
            return
        self._suspicion = None
        if suspicion.first.until_ns - suspicion.first.since_ns > BURST_MAX_NS:
            return  # the reader was late, which explains the burst
        self._isolated += 1
        is_proof = self._isolated > 1 or (suspicion.report_count >= FIRST_BURST_REPORTS and not self._was_steady)
        if is_proof and not self._buffered:
            self._buffered = True
            self._emit(buffered=suspicion.report_count, line=suspicion.last.line[:QUOTED_MAX])

    def flush(self) -> None:
        """Finishes the current burst: gives each of its events a time window, and passes them to the collapser."""
        burst, self._burst = self._burst, []
        if not burst:
            return
        report_count = sum(event.kind == "act" for event in burst)
        self._update_suspicion(burst, report_count)
        trusted = self._suspicion is None and not self._buffered
        for event in burst:
            self._assign_window(event, is_timely=trusted and report_count <= 1)
        if trusted and report_count:
            self._mark_steady(burst[0].since_ns)
        if report_count and self._was_steady and not self._buffered:
            self._on_work(burst[-1].until_ns)

    def _update_suspicion(self, burst: list[CandidateEvent], report_count: int) -> None:
        """Starts, extends or drops the suspicion of buffering, after a burst with `report_count` work reports.

        The suspicion is dropped if lines keep coming: the candidate's loop is fast, or is catching up after a pause.
        """
        if self._suspicion is not None and burst[0].since_ns - self._suspicion.first.until_ns > QUIET_NS:
            self._mark_steady(self._suspicion.first.since_ns)
            self._suspicion = None
        if self._suspicion is None and report_count >= BURST_REPORTS:
            self._suspicion = SuspectedBuffering(burst[0])
        if self._suspicion is not None:
            self._suspicion.last = burst[-1]
            self._suspicion.report_count += report_count

    def _mark_steady(self, floor_ns: int) -> None:
        """Notes that the output was unbuffered at `floor_ns`, so no later event is older.

        Ignored once buffering is proven.
        """
        if not self._buffered:
            self._floor_ns = max(self._floor_ns, floor_ns)
            self._isolated = 0
            self._was_steady = True

    def _assign_window(self, event: CandidateEvent, *, is_timely: bool) -> None:
        """Sets the start of an event's time window, and passes the event to the collapser.

        `is_timely` is True if the line cannot have waited in a buffer. A candidate prints `want` and `lead` before what
        they announce, so they then keep their line's time. It prints `act` after the work, so that window starts at the
        previous line.
        """
        own_ns = max(self._floor_ns, event.since_ns)
        since_ns = own_ns if is_timely and event.kind != "act" else self._floor_ns
        unread_ns = event.until_ns - (own_ns if is_timely else self._floor_ns)
        self._collapser.add(event._replace(since_ns=since_ns, unread_ns=max(0, unread_ns)))
        if is_timely:
            self._floor_ns = own_ns
