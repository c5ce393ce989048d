"""Finds the log line that each op came from, in a log for which the run recorded no index.

Such a log comes from an older version of Onethrone, or is not the log in which the server reports its state.

Matching works as follows:

1.  A server's ops and log lines are in the same order.
2.  The log's timestamps differ from the ops' times by an offset. The best offset puts the most ops on a line, above all
    on a line that contains the op's own text. It is chosen again when ops stop fitting, such as after a clock fault.
3.  Of several lines with the same time, an op gets the line that contains most of its words.
4.  In a log without timestamps, an op gets the next line that contains its words.
5.  An op that fits no line gets none. A match that rests only on a nearby time or on common words is *uncertain*.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Collection, Iterator, Sequence
from functools import lru_cache
from itertools import islice
from typing import NamedTuple

from onethrone.checker.history import Op
from onethrone.harness.report.formatting import as_dict
from onethrone.harness.report.server_logs.log_file import NO_STAMP, ServerLogFile

SLACK_NS = 2_000_000
"""How long a server may take from reading its clock for an op to reading it for the line."""
SAME_TIME_NS = 20_000
"""If an op's time was taken from a line's timestamp, the two are at most this far apart."""
PRECISE_NS = 5_000_000
"""An op with a larger time error may have been dated by when its line was read, not by its timestamp."""
QUOTED = 4
"""The score for a line that contains an op's own text. Each keyword scores 1."""
VOTING_OPS = 12
"""Number of ops that are used to choose an offset."""
LOOKAHEAD_LINES = 3_000
"""Number of upcoming lines that one search covers."""
NEXT_LINES = 5
"""Number of lines after the last match in which an op's text matches regardless of the timestamp."""
SEARCHES_MAX = 60
"""Maximum number of searches through LOOKAHEAD_LINES lines for one log."""
MISSES_MAX = 200
"""Matching in a log without timestamps gives up after this many ops without a line."""
CANDIDATES_MAX = 100
"""Maximum number of lines with the right time whose words are compared."""

_QUOTE = re.compile(r"[^\"'\\<>&:]{6,60}")
"""Matches a part of a message that has no characters which a log format might escape."""
_ROLE_WORDS = {"LEADING": "lead", "FOLLOWING": "follow", "LOOKING": "looking", "OBSERVING": "observ"}


class ServerOp(NamedTuple):
    """The parts of an op that are needed to find its log line."""

    op: int
    time: int
    host_time: int | None
    error_ns: int
    quote: bytes
    """A piece of the server's own message, in lowercase. Empty if the op has none."""
    keywords: tuple[bytes, ...]
    """Words that the op's line probably contains."""
    is_error: bool

    @property
    def clock(self) -> int:
        """The op's time on its host's clock if that is known, or else on the run's clock."""
        return self.time if self.host_time is None else self.host_time

    def likeness(self, line: bytes) -> int:
        """Scores how well a lowercase line matches the op: `QUOTED` for its quote, plus 1 per keyword."""
        return (QUOTED if self.quote and self.quote in line else 0) + sum(word in line for word in self.keywords)


def server_op(op: Op, also_logged: Collection[str] = ()) -> ServerOp | None:
    """Extracts what is needed to find the op's log line. Returns None if the op does not come from a log.

    `also_logged` has the `f` of further ops that do, and whose lines contain that word.
    """
    value = as_dict(op.value)
    is_from_disk = "count" in value and op.f != "symptom"  # errors found on the disk are counted
    if op.f not in ("state", "started", "complaint", "symptom", *also_logged) or is_from_disk:
        return None
    quote = _QUOTE.search(str(value.get("line" if op.f in ("complaint", "symptom") else "reason") or "")[:500])
    role = "start" if op.f == "started" else _ROLE_WORDS.get(str(value.get("role")))
    words = (op.f if op.f in also_logged else role, value.get("phase"), value.get("epoch") and f" {value['epoch']}")
    text, keywords = _lower(quote[0].strip() if quote else ""), tuple(_lower(word) for word in words if word)
    return ServerOp(op.index, op.time, op.host_time, op.time_error or 0, text, keywords, op.f == "complaint")


def _lower(value: object) -> bytes:
    """Returns the first 60 characters of the value's text as lowercase bytes."""
    return _encoded(str(value)[:60])


@lru_cache(maxsize=1024)
def _encoded(text: str) -> bytes:
    """Returns the text as lowercase bytes. The cache lets ops share one copy of each word."""
    return text.encode(errors="replace").lower()


class Matcher:
    """Matches the ops of one server with the lines of one log.

    `offset` is how far its timestamps are ahead of the run's clock, if that is known and never changes.
    """

    def __init__(self, file: ServerLogFile, ops: Sequence[ServerOp], offset: int | None = None) -> None:
        self._file = file
        self._known_offset = offset
        self._ops = [op for op in ops if op.host_time is not None] or ops
        self._row = 0
        """The row of the last match."""
        self._scanned = 0
        """The lines before this one are too early for the next op."""
        self._searches = 0
        self.uncertain: set[int] = set()
        """The ops whose match is good enough to estimate a time, but not to name the line."""

    def matches(self) -> list[tuple[ServerOp, int]]:
        """Returns (op, row) for each op whose log line was found. Raises OSError."""
        return list(self._by_time() if self._file.has_stamps else self._by_words())

    def _by_time(self) -> Iterator[tuple[ServerOp, int]]:
        """Yields (op, row) by comparing timestamps, and looks for a new clock offset when ops stop fitting."""
        offset, known = None, self._known_offset
        misses = {False: 0, True: 0}  # Errors are counted separately, because a log may contain only errors.
        for position, op in enumerate(self._ops):
            if known is not None:
                offset = known + op.time - op.clock
            row = None if offset is None else self._line_at(op, offset)
            # An op may have no line at all. So search only after 0, 1, 2, 4, ... misses in a row.
            should_search = row is None and known is None and misses[op.is_error].bit_count() <= 1
            if should_search and (vote := self._vote(position, offset)) is not None:
                offset, self._scanned = vote, self._row
                row = self._line_at(op, offset)
            if row is None and offset is not None:
                row = self._next_quote(op)
            misses[op.is_error] = misses[op.is_error] + 1 if row is None else 0
            if row is not None:
                self._row = row
                yield op, row

    def _next_quote(self, op: ServerOp) -> int | None:
        """Returns the first of the next few rows that contains the op's own text, or None.

        This ignores timestamps, because no fixed offset fits while a clock runs fast.
        """
        end = len(self._file) if op.quote else 0
        rows = range(self._row + 1, end)[:NEXT_LINES]
        lines = zip(rows, self._file.read(rows), strict=True)
        return next((row for row, line in lines if op.quote in line.lower()), None)

    def _tolerance_ns(self, op: ServerOp) -> int:
        """Returns how far a line's timestamp may be from the op's time and still match."""
        return op.error_ns + self._file.resolution_ns + SLACK_NS

    def _line_at(self, op: ServerOp, offset: int) -> int | None:
        """Returns the row that best matches the op at its time plus `offset`, or None if no line is that close.

        A weak match is also added to `uncertain`.
        """
        stamps, stamp, tolerance_ns = self._file.stamps, op.clock + offset, self._tolerance_ns(op)
        while self._scanned < len(stamps) and stamps[self._scanned] < stamp - tolerance_ns:
            self._scanned += 1
        first = max(self._row, self._scanned)
        nearby = range(first, min(len(stamps), first + CANDIDATES_MAX))
        rows = [row for row in nearby if abs(stamps[row] - stamp) <= tolerance_ns]
        if not rows or (len(rows) == 1 and op.error_ns <= PRECISE_NS):
            return rows[0] if rows else None
        ranks = []
        for row, line in zip(rows, self._file.read(rows), strict=True):
            likeness, distance_ns = op.likeness(line.lower()), abs(stamps[row] - stamp)
            ranks.append((likeness >= QUOTED, distance_ns < SAME_TIME_NS, likeness, row != self._row, -distance_ns))
        best = max(ranks)
        _, is_same_time, likeness, *_ = best
        if not is_same_time and likeness < (1 if op.error_ns <= PRECISE_NS else 2):
            self.uncertain.add(op.op)
        return rows[ranks.index(best)]

    def _lines_ahead(self) -> dict[int, bytes]:
        """Returns the next `LOOKAHEAD_LINES` lines in lowercase, by row, or {} after `SEARCHES_MAX` calls."""
        self._searches += 1
        rows = range(self._row, len(self._file) if self._searches <= SEARCHES_MAX else 0)[:LOOKAHEAD_LINES]
        return {row: line.lower() for row, line in zip(rows, self._file.read(rows), strict=True)}

    def _vote(self, position: int, current: int | None) -> int | None:
        """Returns the clock offset that best fits the op at `position` and the ops after it.

        Returns None if no offset is clearly better than the `current` one.
        """
        stamps, voters = self._file.stamps, self._ops[position : position + VOTING_OPS]
        lines = sorted((stamps[row], line) for row, line in self._lines_ahead().items() if stamps[row] != NO_STAMP)
        likenesses = [[op.likeness(line) for _, line in lines] for op in voters]
        times = [stamp for stamp, _ in lines]

        def support(offset: int) -> float:
            return sum(self._fit(op, offset, times, of_op) for op, of_op in zip(voters, likenesses, strict=True))

        ranked = sorted(range(len(times)), key=likenesses[0].__getitem__, reverse=True)
        offsets = [times[index] - voters[0].clock for index in ranked[:CANDIDATES_MAX]]
        best = max(offsets, key=support, default=None)
        # A single op fits some line under any offset, so that proves nothing unless the line quotes it.
        needed = QUOTED if current is None else QUOTED + support(current)
        return best if best is not None and support(best) > needed else None

    def _fit(self, op: ServerOp, offset: int, times: Sequence[int], likenesses: Sequence[int]) -> float:
        """Scores the best line at the op's time plus `offset`, by its words and its closeness. 0 if there is none.

        `times` are the sorted timestamps of the lines, and `likenesses` are their word scores for this op.
        """
        stamp, tolerance_ns = op.clock + offset, self._tolerance_ns(op)
        nearby = range(bisect_left(times, stamp - tolerance_ns), bisect_left(times, stamp + tolerance_ns))
        fits = (1 + likenesses[i] - abs(times[i] - stamp) / tolerance_ns for i in islice(nearby, CANDIDATES_MAX))
        return max(fits, default=0.0)

    def _by_words(self) -> Iterator[tuple[ServerOp, int]]:
        """Yields (op, row) for a log without timestamps: each op gets the next line that contains its words."""
        lines: dict[int, bytes] = {}
        start = misses = 0

        def is_new(row: int) -> bool:
            return lines[row] != lines.get(row - 1)

        for op in self._ops:
            if not lines or (len(lines) == LOOKAHEAD_LINES and start - self._row > LOOKAHEAD_LINES // 2):
                self._row = start
                lines = self._lines_ahead()
            needed = QUOTED if op.quote else max(1, min(2, len(op.keywords)))
            rows = range(start, self._row + len(lines))
            row = next((row for row in rows if op.likeness(lines[row]) >= needed and is_new(row)), None)
            if row is not None:
                start = row + 1
                if not op.quote:
                    self.uncertain.add(op.op)
                yield op, row
            else:
                misses += 1
                if misses > MISSES_MAX:
                    return
