"""Reads a candidate's lines on its host: dates its acts, and folds them.  Standard library only, Python 3.9.

The model.  A line appeared between the last time that its file was seen empty and the time that it was read.  A reader
that stalls only widens that window.  All times are nanoseconds on the host's true monotonic clock.

    lines  ->  Contract  ->  Dater  ->  Folder  ->  records in the log  ->  `acts.CandidateLogParser`

The rules:

1.  An act lies between the earliest time of the previous contract line and the latest time of its own.  A candidate may
    be paused between its check of the lease and its line, so the line's own time proves nothing.
2.  Acts that arrive in one burst may have waited in a buffer.  Their windows all reach back to before the burst.
3.  Output is buffered if large bursts come with nothing but silence around them.  That is reported, and from then on
    every window of that process reaches back to where its output was last steady.
4.  An act is folded away unless it is among the first three after a change, the last before one, or the first in 30 s.
    A change is a start, an exit, a `lead`, a `want`, another token, or a silence.

>>> records = []
>>> folder = Folder(lambda **record: records.append(record), lease_s=4)
>>> for tenth in range(1, 11):
...     folder.add(Event("act", (tenth - 1) * SECOND // 10, tenth * SECOND // 10))
>>> folder.tick(3 * SECOND)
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
"""In the order in which they happen, if one line is several of them."""
WORDS = {
    "want": [r"^\s*WANT\s*$"],
    "lead": [r"^\s*LEAD(?:\s+(?P<token>\S.*?))?\s*$"],
    "act": [r"^\s*ACT(?:\s+(?P<token>\S.*?))?\s*$"],
}
"""The contract's words, as patterns."""
NOT_ALONE = "the marker (ACT, LEAD or WANT) is not on a line of its own"
MATCHED_MAX = 4096
"""Maximum number of characters of a line that patterns see."""
QUOTED_MAX = 300
"""Maximum number of characters of a line that a record quotes."""

FIRST_REPORTS = 3
"""Number of acts that are recorded after a change."""
RECORD_EVERY_NS = 30 * SECOND
PACE_GAPS = 16
"""Number of recent gaps between acts that show a candidate's pace."""
HEARTBEAT_NS = SECOND // 10
"""Minimum time between two heartbeats, which tell the controller that the candidate still acts."""

BURST_GAP_NS = SECOND // 500
"""Lines that arrive closer together than this are one burst."""
BURST_MAX_NS = SECOND // 10
"""Maximum length of a burst.  One that the reader found later than this proves no buffering."""
BURST_REPORTS = 4
"""Minimum number of acts in a burst that looks like a buffer."""
FIRST_BURST_REPORTS = 50
"""Minimum number of acts in a burst that proves buffering alone, if there has never been a steady act."""
QUIET_NS = SECOND // 2
"""The silence after a buffer.  Lines that keep coming for longer than this are no buffer."""

_ESCAPES = re.compile(r"\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(?:\x07|\x1b\\)|[ -/]*[0-~])")
_LAST_WORD = re.compile(r"(?<![A-Z_])(ACT|LEAD|WANT)(?: -?[0-9][0-9a-fA-FxX]*)?\s*$")
_INTEGER = re.compile(r"-?[0-9]{1,100}|0[xX][0-9a-fA-F]{1,100}")

Emit = Callable[..., None]
"""Writes a record with these fields."""


class Event(NamedTuple):
    """An act, a `lead` or a `want`, which happened between two times."""

    kind: str
    since_ns: int
    until_ns: int
    token: int | None = None
    line: str = ""


def plain(line: str) -> str:
    """A line without colors and other escape sequences, and without carriage returns at its ends."""
    return (_ESCAPES.sub("", line) if "\x1b" in line else line).strip("\r")


def is_integer(text: str) -> bool:
    return _INTEGER.fullmatch(text) is not None


def parse_token(text: str | None) -> int | None:
    """A fencing token, if there is one.  Raises ValueError."""
    if not text:
        return None
    token = int(text, 16 if text[:2] in ("0x", "0X") else 10) if is_integer(text) else None
    if token is None or not -(1 << 63) <= token < 1 << 64:
        raise ValueError(f"the fencing token {text[:40]!r} is not an integer of at most 64 bits")
    return token


class Contract:
    """Finds the events in a line."""

    def __init__(self, patterns: Mapping[str, Sequence[str]]) -> None:
        self._patterns = [(kind, re.compile(text, re.ASCII)) for kind in KINDS for text in patterns.get(kind, ())]
        self._words = [kind.upper() for kind in KINDS if patterns.get(kind) == WORDS[kind]]

    def match(self, line: str) -> dict[str, int | None]:
        """The token of each kind of event in a `plain` line.

        Raises ValueError if a token is malformed, or if a word ends a line that other output began.  That may be an
        event or not, and either mistake could change the verdict.
        """
        tokens: dict[str, int | None] = {}
        for kind, pattern in self._patterns:
            match = None if kind in tokens else pattern.search(line, 0, MATCHED_MAX)
            if match:
                tokens[kind] = parse_token(match.groupdict().get("token"))
        word = None if tokens else _LAST_WORD.search(line[-MATCHED_MAX:])
        if word and word[1] in self._words:
            raise ValueError(NOT_ALONE)
        return tokens


class Folder:
    """Records events, and leaves out the acts that say nothing new (rule 4)."""

    def __init__(self, emit: Emit, lease_s: float) -> None:
        self._emit = emit
        self._lease_ns = round(lease_s * SECOND)
        self._gaps: collections.deque[int] = collections.deque([0] * PACE_GAPS, PACE_GAPS)
        self._last: Event | None = None
        """The latest act of this process, or of the probe."""
        self._held: Event | None = None
        """That act, while it is neither recorded nor folded."""
        self._to_record = FIRST_REPORTS
        self._recorded_ns = 0
        self._folded = self._gap_ns = 0
        self._wants = False
        """Whether the latest event is a `want`, which a program may repeat at each attempt."""

    def add(self, event: Event) -> None:
        if event.kind == "act":
            self._add_work_report(event)
        elif not (self._wants and event.kind == "want"):
            self._change()
            self._record(event)
        self._wants = event.kind == "want"

    def tick(self, now_ns: int) -> None:
        """No act has arrived until now."""
        if self._held is not None and self._is_silence(now_ns - self._held.until_ns):
            self._change(last=True)

    def interrupt(self) -> None:
        """A process has started or exited, or the run ends."""
        self._change()
        self._wants = False

    def _add_work_report(self, report: Event) -> None:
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
        """Whether the gap is long for the lease, and for a pace that three recent gaps have shown."""
        if gap_ns <= min(self._lease_ns // 4, SECOND):
            return False
        return gap_ns > min(2 * sorted(self._gaps)[-3], self._lease_ns, RECORD_EVERY_NS)

    def _change(self, **fields: Any) -> None:
        self.release(**fields)
        self._to_record = FIRST_REPORTS

    def release(self, **fields: Any) -> None:
        """Records the latest act, unless it is recorded."""
        if self._held is not None:
            if self._folded:
                fields.update(folded=self._folded, gap_ns=self._gap_ns)
            self._record(self._held, **fields)
            self._recorded_ns = self._held.until_ns
            self._held, self._folded, self._gap_ns = None, 0, 0

    def _record(self, event: Event, **fields: Any) -> None:
        if event.token is not None:
            fields["token"] = event.token
        quote = {"line": event.line[:QUOTED_MAX]} if event.line and event.kind == "act" else {}
        self._emit(f=event.kind, **quote, **fields, since_ns=event.since_ns, until_ns=event.until_ns)


class Suspicion:
    """A large burst, and whatever follows it at once: a buffer may arrive in pieces."""

    def __init__(self, first: Event) -> None:
        self.first = self.last = first
        self.report_count = 0


class Dater:
    """Turns the times at which lines appeared into the windows of their events (rules 1 to 3).

    Args:
        folder: Receives the events, a burst at a time.
        emit: Receives the record that output is buffered.
        on_work: Called with the time of acts, once this host's output has been steady.
    """

    def __init__(self, folder: Folder, emit: Emit, on_work: Callable[[int], None]) -> None:
        self._folder = folder
        self._emit = emit
        self._on_work = on_work
        self._burst: list[Event] = []
        self._floor_ns = 0
        """No later event happened before this time."""
        self._suspicion: Suspicion | None = None
        self._isolated = 0
        """Number of large bursts in a row that were followed by silence."""
        self._was_steady = False
        self._buffered = False

    def start(self, started_ns: int) -> None:
        """A new process prints from now on."""
        self.flush()
        self._floor_ns, self._suspicion, self._isolated, self._buffered = started_ns, None, 0, False

    def add(self, event: Event) -> None:
        """The times of the event are those at which its line appeared."""
        if self._burst:
            last_ns = self._burst[-1].until_ns
            is_apart = event.since_ns >= last_ns and event.until_ns - last_ns > BURST_GAP_NS
            if is_apart or event.until_ns - self._burst[0].until_ns > BURST_MAX_NS:
                self.flush()
        self._burst.append(event)

    def tick(self, now_ns: int) -> None:
        """No line has arrived until now."""
        if self._burst and now_ns - self._burst[-1].until_ns > BURST_GAP_NS:
            self.flush()
        suspicion = self._suspicion
        if suspicion is None or self._burst or now_ns - suspicion.last.until_ns <= QUIET_NS:
            return
        self._suspicion = None
        if suspicion.first.until_ns - suspicion.first.since_ns > BURST_MAX_NS:
            return  # the reader was late
        self._isolated += 1
        is_proof = self._isolated > 1 or (suspicion.report_count >= FIRST_BURST_REPORTS and not self._was_steady)
        if is_proof and not self._buffered:
            self._buffered = True
            self._emit(buffered=suspicion.report_count, line=suspicion.last.line[:QUOTED_MAX])

    def flush(self) -> None:
        """Date the lines of the present burst."""
        burst, self._burst = self._burst, []
        if not burst:
            return
        report_count = sum(event.kind == "act" for event in burst)
        self._review(burst, report_count)
        trusted = self._suspicion is None and not self._buffered
        for event in burst:
            self._date(event, alone=trusted and report_count <= 1)
        if trusted and report_count:
            self._mark_steady(burst[0].since_ns)
        if report_count and self._was_steady and not self._buffered:
            self._on_work(burst[-1].until_ns)

    def _review(self, burst: list[Event], report_count: int) -> None:
        """A suspicion ends if lines keep coming: the loop is fast, or has caught up after a pause."""
        if self._suspicion is not None and burst[0].since_ns - self._suspicion.first.until_ns > QUIET_NS:
            self._mark_steady(self._suspicion.first.since_ns)
            self._suspicion = None
        if self._suspicion is None and report_count >= BURST_REPORTS:
            self._suspicion = Suspicion(burst[0])
        if self._suspicion is not None:
            self._suspicion.last = burst[-1]
            self._suspicion.report_count += report_count

    def _mark_steady(self, floor_ns: int) -> None:
        if not self._buffered:
            self._floor_ns, self._isolated, self._was_steady = max(self._floor_ns, floor_ns), 0, True

    def _date(self, event: Event, *, alone: bool) -> None:
        """A candidate prints `want` and `lead` before what they announce, and `act` after it."""
        own_ns = max(self._floor_ns, event.since_ns)
        self._folder.add(event._replace(since_ns=own_ns if alone and event.kind != "act" else self._floor_ns))
        if alone:
            self._floor_ns = own_ns
