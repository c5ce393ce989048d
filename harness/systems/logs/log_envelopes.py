r"""What collectors put around a server's lines: the journal, syslog, Docker, Compose, the CRI, kubectl and the like.

An envelope is a prefix, a JSON object, or a line of any layout whose message is a line itself.  It may give
a time and the writer's name, and it may hold another envelope.  We take envelopes off from the outside until a layout
remains.  The innermost time and name count, because they were taken nearest to the server.

>>> record = parse_record("[pod/db-1/db] 2031-03-04T09:00:00.100200300Z 2031-03-04 10:00:00,100 INFO: promoted")
>>> record.envelope, record.source, record.layout, record.message, record.time.has_zone
('kubectl + timestamps', 'db-1', 'python', 'promoted', True)
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from onethrone.harness.systems.logs.log_formats import Record, Timestamp
from onethrone.harness.systems.logs.log_layout import json_fields, json_record, parse_layout, text_field, time_field
from onethrone.harness.systems.logs.log_timestamps import DAY_NS, SECOND_NS, combined, read_time, time_of_value

DEPTH_MAX = 12
"""Maximum number of envelopes around one line."""
DOCKER_CHUNK_BYTES = 16_384
"""Docker splits longer lines into parts of this size."""


class Envelope(NamedTuple):
    """One layer that a log collector added, and the `text` inside. If `is_partial`, the next envelope continues it.

    Only an envelope that can split lines has a `stream`.
    """

    name: str
    text: str
    time: Timestamp | None = None
    source: str = ""
    program: str = ""
    is_partial: bool = False
    stream: str = ""


_COLOR = re.compile(r"\x1b\[[\d;?]{0,40}[A-Za-z]")
_NAME = r"[A-Za-z0-9][\w.@-]{0,252}+"
_NOT_A_LEVEL = r"(?!(?i:info|warn(?:ing)?|error|debug|trace|fatal|notice)[ :]|[CEWNIDTF] )"
_PATH_PREFIX = re.compile(rf"\[pod/({_NAME})/({_NAME})\](?: |$)")
_NAME_AND_BAR = re.compile(rf"{_NOT_A_LEVEL}(?:[ap]m|({_NAME})|\[({_NAME})\]) ++\|(?: |$)")
_GREP = re.compile(r"([\w./@-]{1,300}?[./](?:log|out|txt|json)(?:[.-][\w.-]{1,40}+)?):(?:\d+:(?![XCMS] |\d\d[.,]))?")
_PROGRAM = r"[\w(/][\w./@()-]{0,200}+"
_UNIT = rf" {_NOT_A_LEVEL}(?:({_NAME}) |(?={_PROGRAM}\[))({_PROGRAM})(\[\d+\])?:(?: |$)"
_JOURNAL = re.compile(_UNIT, re.ASCII)
_MONOTONIC = re.compile(rf"\[ *(\d{{1,9}})\.(\d{{6}})\](?={_UNIT})", re.ASCII)
_SYSLOG_LEAD = re.compile(r"(<\d{1,3}>)(1 )?|[\w.]{2,6} +\d\d? (?=\d\d:)")
"""A priority, or a month in the user's language."""
_LAYOUT_AHEAD = re.compile(
    r'.{1,300}?(?:[\s}](?=\{"(?:level|@level|t|log)":)|(?=(?:[IWEF]\d{4}|\[\d{1,9}\] [\d/]{10}) [\d:]{8}\.\d{6} ))'
)
"""Matches any prefix before an unmistakable layout: JSON, klog or that of NATS."""
_RFC_5424 = re.compile(r" (\S+) (\S+) \S+ \S+ (?:-|(?:\[[^\]]*\])+) ?\ufeff?")
_CRI = re.compile(r" (stdout|stderr) ([FP])(?: |$)")
_WORDS = re.compile(
    rf"{_NOT_A_LEVEL}(?:[a-z0-9][a-z0-9.-]{{0,252}}+ ){{1,2}}[a-z0-9][a-z0-9-]{{0,62}}+ |"
    rf"({_NAME}): |\[([a-z][a-z\d.]*+(?:-[a-z\d.]++)*+(?<=\d)|[a-z\d]++(?:-[a-z\d]++){{2,9}})\] "
)
_LINE_NUMBER = re.compile(r"Line +\d{1,9}: |\d{1,9}[:\t -]")
_HOST = re.compile(rf"(?=[A-Za-z][\w.-]{{0,252}}?\d)({_NAME})[ \t]++")
"""A name with a digit, which a sentence rarely begins with."""
_TIME_AHEAD = re.compile(r'(?:\S{1,300}+\s)?\{"|\d\.\d{9}|.{0,40}?:\d\d:\d\d')
"""A quick test that saves parsing most lines twice."""
_EARLY_KLOG = "ERROR: logging before flag.Parse: "
_TEXT_FIELDS = ("log", "MESSAGE", "textPayload", "line", "_raw", "message")
_SOURCE_FIELDS = ("kubernetes.pod_name", "kubernetes.pod.name", "resource.labels.pod_name", "labels.pod")
_HOST_FIELDS = ("CONTAINER_NAME", "container_name", "_HOSTNAME", "host.name", "hostname", "host")


def parse_record(line: str) -> Record:
    """Parses one log line, whatever its envelopes and its layout. This never fails: any text gives a record."""
    return unwrap(line.rstrip("\r\n"))[0]


def unwrap(line: str) -> tuple[Record, list[Envelope]]:
    """Parses one log line, and returns its record together with its envelopes, outermost first."""
    envelopes: list[Envelope] = []
    while True:
        if "\x1b" in line:
            line = _COLOR.sub("", line)
        record = _relayed(_outermost(line)) if len(envelopes) < DEPTH_MAX else parse_layout(line)
        if isinstance(record, Record):
            break
        envelopes.append(record)
        line = record.text
    record.message = record.message.rstrip(" \t")
    for envelope in reversed(envelopes):
        if envelope.name != "JSON" or record.time is None or not record.time.has_year:  # a shipper may be hours behind
            record.time = combined(record.time, envelope.time)
        record.source, record.program = record.source or envelope.source, record.program or envelope.program
        record.envelope = f"{envelope.name} + {record.envelope}" if record.envelope else envelope.name
    return record, envelopes


def _relayed(record: Envelope | Record) -> Envelope | Record:
    """Returns the record as an envelope if its message is itself a log line, and otherwise unchanged.

    A supervisor such as k0s logs each line of its child processes as a message.
    """
    if isinstance(record, Envelope) or not record.layout:
        return record
    text, child = record.message or text_field(record.fields, _TEXT_FIELDS), text_field(record.fields, ("component",))
    inner = _outermost(text) if _TIME_AHEAD.match(text) else None
    is_line = isinstance(inner, Envelope) or (inner and inner.time and inner.message and inner.layout != "text")
    if is_line or (child and "stream" in record.fields):
        source = record.source or text_field(record.fields, (*_SOURCE_FIELDS, "pod", *_HOST_FIELDS))
        return Envelope(record.layout, text.rstrip("\n"), record.time, source, child)
    return record


def _outermost(line: str) -> Envelope | Record:
    """Returns the line's outermost envelope, or its parsed record if it has no envelope."""
    if line.startswith("{"):
        return _json(line)
    time = read_time(line)
    if time is not None:
        return _after_time(line, *time) or parse_layout(line, time)
    if line.startswith("\tat "):  # a frame of a stack trace: this only saves time
        return Record(line, line)
    if result := _named(line) or _syslog(line) or (line.startswith((" ", "\t", ">", "*", "`")) and _quoted(line)):
        return result
    record = parse_layout(line)
    if record.time:
        return record
    return _numbered(line) or _bare_names(line) or _host(line) or _any_prefix(line) or record


def _after_time(line: str, time: Timestamp, end: int) -> Envelope | None:
    """Returns the envelope of a line whose leading timestamp ends at `end`, or None if the server wrote the time."""
    following = line[end + 1 : end + 2]
    if following == "s" and (cri := _CRI.match(line, end)):
        return Envelope("CRI", line[cri.end() :], time, is_partial=cri[2] == "P", stream=cri[1])
    # Without a process id, "host unit:" could be the start of a message, unless the time is syslog's.
    if (unit := _JOURNAL.match(line, end)) and (unit[3] or not time.has_year or _has_time(line[unit.end() :])):
        return Envelope("journal", line[unit.end() :], time, unit[1] or "", unit[2])
    if not line[end : end + 1].isspace():
        return None
    text = line[end + 1 :]
    is_dockers = time.resolution_ns == 1 and time.has_zone and line[end] == " "
    is_envelope = is_dockers or (_TIME_AHEAD.match(text) and (_has_time(text.lstrip()) or _any_prefix(text)))
    return Envelope("timestamps", text, time) if is_envelope else None


def _has_time(text: str) -> bool:
    """Returns True if the text is a timestamped log line, in any envelopes, and not a sentence that ends in a date."""
    for _ in range(DEPTH_MAX):
        if text.startswith('{"'):
            fields = json_fields(text)[0]
            if time_field(fields) is not None:
                return True
            text = text_field(fields, _TEXT_FIELDS)
        elif (record := parse_layout(text)).time is not None:
            return record.time.has_date and record.message != ""
        elif envelope := _named(text.lstrip()) or _syslog(text):
            text = envelope.text
        elif prefix := _LINE_NUMBER.match(text.lstrip()) or _WORDS.match(text):
            text = prefix.string[prefix.end() :]
        else:
            break
    return False


def _named(line: str) -> Envelope | None:
    """Returns the envelope if the line has the prefix of kubectl, Compose, grep or early klog output, or else None."""
    if line.startswith(_EARLY_KLOG):
        return Envelope("prefix", line.removeprefix(_EARLY_KLOG))
    if match := _PATH_PREFIX.match(line):
        return Envelope("kubectl", line[match.end() :], None, match[1], match[2])
    if match := _NAME_AND_BAR.match(line):
        return Envelope("Compose", line[match.end() :], None, match[1] or match[2] or "")
    if match := _GREP.match(line):
        return Envelope("grep", line[match.end() :], None, source_of_path(match[1]))
    return None


def source_of_path(path: str) -> str:
    """Returns the server name for lines that `grep` or `tail` took from this file: its path without "./" and ".log"."""
    return path.removeprefix("./").removesuffix(".log")


def _syslog(line: str) -> Envelope | None:
    """Returns the envelope of a syslog or journal line that does not start with a known date format, or else None."""
    if uptime := _MONOTONIC.match(line):
        ns = 730 * DAY_NS + int(uptime[1]) * SECOND_NS + int(uptime[2]) * 1000  # from the start of NO_YEAR
        name, pattern, time = "journal", _JOURNAL, (Timestamp(ns, 1000, False, False, False), uptime.end())
    elif (lead := _SYSLOG_LEAD.match(line)) and (result := read_time(line, lead.end())):
        name, pattern, time = "syslog" if lead[1] else "journal", _RFC_5424 if lead[2] else _JOURNAL, result
    else:
        return None
    header = pattern.match(line, time[1])
    return Envelope(name, line[header.end() :], time[0], header[1] or "", header[2]) if header else None


def _quoted(line: str) -> Envelope | Record | None:
    """Parses a line that was indented or quoted, as in a ticket. Returns None unless a log line is inside.

    Indentation that belongs to the line's own layout also gives None.
    """
    text = line.lstrip(" \t>*`").removesuffix("`" if line.startswith("`") else "")
    result = _outermost(text)
    if isinstance(result, Envelope) or (result.time and (result.fields or parse_layout(line).time is None)):
        return result
    return None


def _numbered(line: str) -> Envelope | None:
    """Returns the envelope if a line number, as from `grep -n` or `cat -n`, precedes a log line, or else None."""
    match = _LINE_NUMBER.match(line)
    return Envelope("line numbers", line[match.end() :]) if match and _has_time(line[match.end() :]) else None


def _host(line: str) -> Envelope | None:
    """Returns the envelope if a bare hostname with a digit precedes a log line, or else None."""
    match = _HOST.match(line)
    text = line[match.end() :] if match else ""
    return Envelope("host prefix", text, None, match[1]) if match and _has_time(text) else None


def _bare_names(line: str) -> Envelope | None:
    """Returns the envelope if `host:`, `[pod]` or stern's `[namespace] pod container` precedes a log line, or None."""
    match = _WORDS.match(line)
    if match is None:
        return None
    if match.lastindex:
        text = line[match.end() :]
        return Envelope("host prefix", text, None, match[match.lastindex]) if _has_time(text) else None
    for count in (2, 3):
        *names, text = line.split(" ", count)
        if len(line) - len(text) <= match.end() and _has_time(text):
            return Envelope("stern", text, None, names[-2], names[-1])
    return None


def _any_prefix(line: str) -> Envelope | None:
    """Returns an envelope for any other prefix before an unmistakable layout, or None. It names no server."""
    match = _LAYOUT_AHEAD.match(line)
    return Envelope("prefix", line[match.end() :]) if match and _has_time(line[match.end() :]) else None


def _json(line: str) -> Envelope | Record:
    """Returns a JSON line as an envelope if a collector such as Docker wrote it, and otherwise as a record."""
    fields, is_whole = json_fields(line)
    if "msg" in fields or "@message" in fields:
        return json_record(line, fields, is_whole)
    if "MESSAGE" in fields:
        return _journal_entry(fields)
    text = text_field(fields, _TEXT_FIELDS)
    is_docker = isinstance(fields.get("log"), str)
    source = text_field(fields, _SOURCE_FIELDS + _HOST_FIELDS).lstrip("/") if text else ""
    if not is_docker and not (text and ("message" not in fields or _has_time(text))):
        record = json_record(line, fields, is_whole)
        record.source = source
        return record
    is_partial = is_docker and not text.endswith("\n") and len(text.encode()) >= DOCKER_CHUNK_BYTES - 4
    name, stream = "Docker" if is_docker else "JSON", text_field(fields, ("stream",)) or "stdout"
    return Envelope(
        name, text if is_partial else text.rstrip("\r\n"), time_field(fields), source, "", is_partial, stream
    )


def _journal_entry(fields: Mapping[str, Any]) -> Envelope:
    """Returns the envelope for the fields of one line of `journalctl -o json`."""
    text = fields["MESSAGE"]
    if isinstance(text, list):  # a message with control characters is a list of bytes
        text = bytes(byte for byte in text if isinstance(byte, int) and 0 <= byte < 256).decode(errors="replace")
    time = time_of_value(text_field(fields, ("_SOURCE_REALTIME_TIMESTAMP", "__REALTIME_TIMESTAMP")))
    source, program = text_field(fields, _HOST_FIELDS), text_field(fields, ("SYSLOG_IDENTIFIER", "_COMM"))
    is_partial = fields.get("CONTAINER_PARTIAL_MESSAGE") == "true"
    return Envelope("journal JSON", text if isinstance(text, str) else "", time, source, program, is_partial, "stdout")
