r"""Turns the lines of a file into log records, handling everything that depends on more than one line.

The rules:

1. An entry that spans lines is joined: indented JSON, the journal's export and verbose forms, partial lines of the CRI.
2. A line that holds several entries is split: glued JSON, a message with newlines, a stack trace in a field.
3. A line of a stack trace has no time of its own, and belongs to the writer of the line before it.
4. A time without a year takes it from the times before it. A time without a date moves on at midnight.
5. Every line starts a record, continues a record, or is counted as skipped, with a reason.

>>> stats = ReadStats()
>>> lines = [(1, '{"msg":"one"}{"msg":"two"}', False), (2, "", False)]
>>> [record.message for record in RecordStream(stats).records(entries(lines))], dict(stats.skipped)
(['one', 'two'], {'blank': 1})
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace

import msgspec

from onethrone.harness.systems.logs.log_envelopes import Envelope, source_of_path, unwrap
from onethrone.harness.systems.logs.log_layout import is_continuation, text_field
from onethrone.harness.systems.logs.log_timestamps import DAY_NS, combined, read_time
from onethrone.plugins.incidents.importer.log_text import LINE_CHARS_MAX, Line
from onethrone.systems import Record, Timestamp

WRITERS_MAX = 1000
"""Maximum number of writers in one file whose last record is remembered."""
PARTIAL_LINES_MAX = 32
"""Maximum number of partial lines that wait for their end."""
PARTS_MAX = 1000
"""Maximum number of entries into which one line is split."""

_HEADER = re.compile(r"==> (.{1,300}) <==$")
_REMARK = re.compile(r"-- .* --$|Attaching to \S+(?:, \S+)*$|[+-] \S+ (?:\S+ )?\u203a \S+$|[\[\],]$|--$")
_ENTRY_START = re.compile(r'[ \t\[,]{0,8}\{$|[\[,]\{"|__CURSOR=|[A-Z]\w\w [\d:. -]{19,30}\S+ \[s=[0-9a-f]+;')
_JOURNAL_FIELD = re.compile(r" *([A-Z_]+)=(.*)")
_FIRST_KEY = re.compile(r'\{"[^"]{1,40}":')
_TRACE_FIELDS = ("error.stack_trace", "stack_trace", "exception.stacktrace", "exception", "exc_info")


@dataclass
class ReadStats:
    """Statistics from one pass over a file.

    Attributes:
        lines: The number of lines.
        skipped: The number of lines that gave no record, by reason.
        forms: The number of records, by envelope and layout.
    """

    lines: int = 0
    skipped: Counter[str] = field(default_factory=Counter)
    forms: Counter[tuple[str, str]] = field(default_factory=Counter)

    @property
    def envelope(self) -> str:
        """The most common envelope (a log collector's wrapping), or "" if most lines have none."""
        return max(self.forms, key=self._rank, default=("", ""))[0]

    @property
    def layout(self) -> str:
        """The most common layout, or "" if no line has one."""
        return max(self.forms, key=self._rank, default=("", ""))[1]

    def _rank(self, form: tuple[str, str]) -> tuple[bool, bool, int]:
        """Returns the sort key of an (envelope, layout) pair: recognized layouts first, then frequency."""
        return form[1] not in ("", "text"), any(form), self.forms[form]


def entries(lines: Iterable[Line]) -> Iterator[Line]:
    """Yields the lines, with each entry that spans several lines joined into one line of JSON."""
    block: list[str] = []
    first = size = 0
    for number, line, is_truncated in lines:
        text = line
        if block:
            is_last = block[0].endswith("{") and text.startswith(_indent(block[0]) + "}")
            if not is_last and size < LINE_CHARS_MAX and _continues(block[0], text):
                block.append(text)
                size += len(text) + 1
                continue
            yield first, _joined([*block, "}"] if is_last else block), False
            block = []
            if is_last and not (text := text.lstrip()[1:].lstrip(", ")):
                continue
        if not _ENTRY_START.match(text):
            yield number, text, is_truncated
        elif text.startswith(('[{"', ',{"')):
            yield number, text[1:], is_truncated
        else:
            block, first, size = [text], number, 0
    if block:
        yield first, _joined(block), True


def _indent(text: str) -> str:
    """Returns the leading whitespace of the text."""
    return text[: len(text) - len(text.lstrip())]


def _continues(first: str, text: str) -> bool:
    """Returns True if the line `text` continues the multi-line entry that began with the line `first`."""
    return text != "" if first.startswith("__CURSOR=") else text.startswith((" ", "\t", '"'))


def _joined(block: list[str]) -> str:
    """Joins the lines of indented JSON or of a journal entry into one line of JSON."""
    if block[0].endswith("{"):
        return "{" + "".join(text.strip() for text in block[1:])
    fields = {match[1]: match[2] for text in block if (match := _JOURNAL_FIELD.match(text))}
    if time := read_time(block[0]):
        fields["_SOURCE_REALTIME_TIMESTAMP"] = block[0][: time[1]]
    return msgspec.json.encode({"MESSAGE": "", **fields}).decode()


class RecordStream:
    """Turns the entries of one file into records, and counts them in `stats`."""

    def __init__(self, stats: ReadStats) -> None:
        self._stats = stats
        self._header = ""
        """The file that `tail` has named above these lines."""
        self._previous = Record("", "")
        self._last_timed: dict[tuple[str, str], Record] = {}
        self._last_with_year: Timestamp | None = None
        self._partial: dict[tuple[str, str], Record] = {}

    def records(self, lines: Iterable[Line]) -> Iterator[Record]:
        """Yields the records of these entries in order, and counts the lines that are skipped."""
        stats = self._stats
        for number, text, is_truncated in lines:
            stats.lines = max(stats.lines, number)
            if not text:
                stats.skipped["blank"] += 1
                continue
            record, envelopes = unwrap(text)
            record.number, record.maybe_cut = number, is_truncated
            whole = self._whole_line(record, envelopes) if envelopes else record
            if whole is None or (not whole.layout and not envelopes and self._skips(text)):
                continue
            if whole.layout == "damaged JSON" or "\n" in whole.line or "message" in whole.fields:
                yield from map(self._complete, _split_record(whole))
            else:
                yield self._complete(whole)
        for record in self._partial.values():
            yield from map(self._complete, _split_record(_inner_record(record, record.line, maybe_cut=True)))

    def _skips(self, text: str) -> bool:
        """Returns True if the line is blank or was added by a log collector, and counts it as skipped.

        A file header from `tail` also sets the source of the following lines.
        """
        if header := _HEADER.match(text):
            self._header = source_of_path(header[1])
            self._previous = Record("", "")
        elif not text.isspace() and not _REMARK.match(text):
            return False
        self._stats.skipped["blank" if text.isspace() else "added by the collector"] += 1
        return True

    def _whole_line(self, record: Record, envelopes: list[Envelope]) -> Record | None:
        """Returns the record of a complete line, or None while a partial line waits for its end.

        stdout and stderr may each have a partial line.
        """
        part = next((envelope for envelope in envelopes if envelope.stream), None)
        if part is None or not (part.is_partial or self._partial):
            return record
        key = (envelopes[0].source, part.stream)
        start = self._partial.pop(key, None)
        line = (start.line if start else "") + part.text
        if part.is_partial and len(line) < LINE_CHARS_MAX and len(self._partial) < PARTIAL_LINES_MAX:
            self._partial[key] = replace(start or record, line=line)
            return None
        return _inner_record(start or record, line, record.maybe_cut or part.is_partial)

    def _complete(self, record: Record) -> Record:
        """Completes a record's source and time from the earlier records, counts it, and returns it."""
        if not record.layout or record.layout == "text":
            record = self._without_layout(record)
        record.source = record.source or self._header
        if record.time is not None:
            if record.time.has_year:
                self._last_with_year = record.time
            else:
                record.time = self._dated(record.time, self._last_timed.get((record.source, record.program)))
            if len(self._last_timed) >= WRITERS_MAX:
                self._last_timed.clear()
            self._last_timed[record.source, record.program] = record
        if record.maybe_cut:
            record.maybe_cut = not record.fields  # JSON shows where it ends
        elif record.line.endswith((">", "...", "\u2026")):
            record.maybe_cut = record.envelope.startswith("journal")  # by journalctl, or by its pager
        self._stats.forms[record.envelope, record.layout] += 1
        self._previous = record
        return record

    def _without_layout(self, record: Record) -> Record:
        """Returns a plain text record, with the source of the previous record if it has none.

        Removes the record's time if the line continues a stack trace, or if the time is unreliable.
        """
        previous = self._previous
        if not record.envelope and previous.source:
            marker = f"{previous.source} {previous.program} " if previous.program else f"{previous.source}: "
            _, prefix, rest = record.line.partition(marker)
            if prefix and previous.envelope.startswith(("stern", "host prefix")):
                record = _inner_record(replace(previous, time=None, number=record.number), rest, record.maybe_cut)
            record.source, record.program = previous.source, previous.program
        last = self._last_timed.get((record.source or self._header, record.program))
        if record.time is None or last is None or last.layout in ("", "text"):
            return record
        # A collector's time without a zone may be hours from the server's. With raft's layout, it is all we get.
        is_unsure = not record.layout and not record.time.has_zone and last.layout != "raft"
        if is_unsure or is_continuation(record.message[:300].encode()):
            record.time, record.line, record.layout = None, record.message, ""
        return record

    def _dated(self, time: Timestamp, last: Record | None) -> Timestamp | None:
        """Completes a timestamp without a year from earlier records. `last` is its writer's last record."""
        if time.has_date:
            return combined(time, self._last_with_year and replace(self._last_with_year, has_zone=False))
        if last is None or last.time is None or last.time.has_date:
            return time
        return replace(time, ns=time.ns + max(0, (last.time.ns - time.ns + DAY_NS // 2) // DAY_NS) * DAY_NS)


def _inner_record(outer: Record, line: str, maybe_cut: bool) -> Record:
    """Returns the record of a line that came inside the record `outer`, whose source and time it inherits."""
    record = unwrap(line)[0]
    record.time = combined(record.time, outer.time) if outer.envelope else record.time
    record.source, record.program = record.source or outer.source, record.program or outer.program
    record.envelope, record.number, record.maybe_cut = record.envelope or outer.envelope, outer.number, maybe_cut
    return record


def _split_record(record: Record) -> Iterator[Record]:
    """Yields the records in one line, which may hold embedded newlines, several JSON objects or a stack trace."""
    if "\n" in record.line:
        lines = record.line.split("\n", PARTS_MAX)[:PARTS_MAX]
        yield from (_inner_record(record, line.rstrip("\r"), False) for line in lines if line.strip())
    elif record.layout == "damaged JSON":
        yield from (_inner_record(record, line, False) for line in _split_json_objects(record.line))
    else:
        yield record
        if "message" in record.fields and (trace := _stack_trace(record)):
            yield Record(
                trace, trace, None, None, "", {}, record.source, record.program, record.envelope, "", record.number
            )


def _split_json_objects(line: str) -> list[str]:
    """Splits a line into its JSON objects. A truncated object ends where its first key appears again."""
    key = _FIRST_KEY.match(line)
    pieces = re.split(rf'(?<=\}}) ?(?=\{{")|(?<![:\[,])(?={re.escape(key[0])})', line) if key else [line]
    return [re.sub(r"\}(?:, ?|\])$", "}", piece) for piece in pieces if piece]


def _stack_trace(record: Record) -> str:
    """Returns the first line of the exception in a record's fields, or "" if there is no exception."""
    name = text_field(record.fields, ("thrown.name",))
    trace = f"{name}: {text_field(record.fields, ('thrown.message',))}" if name else ""
    return (text_field(record.fields, _TRACE_FIELDS) or trace).partition("\n")[0].removesuffix(": ")
