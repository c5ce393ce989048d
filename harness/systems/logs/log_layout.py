"""The layout of a line of any system's log: its time, its level, its thread and logger, and its message.

A line is a JSON object, pairs of `key=value`, or text.  Text has a time near its start, and what follows
the time has one of a few shapes (`_SHAPES`).  A logging library's pattern is free, so the shapes accept its parts in
any usual order.  A part that could also be the first word of a message stays in the message.

>>> record = parse_layout("2031-03-04 00:00:01,250 [myid:2] - WARN  [main:Follower@9] - lost the leader")
>>> record.layout, record.level, record.context, record.message
('log4j', 'warn', '[myid:2] - [main:Follower@9] -', 'lost the leader')

`parse_layout` is strict, because verdicts rest on it.  The report only displays logs, so `timestamp`, `level` and
`message` also guess at lines of no known layout.  They ignore the date and the zone.

>>> line = b"node 3 00:00:01,250 WARN lost the leader"
>>> timestamp(line), level(line)
((1250000000, 1000000), 'warn')
>>> message('{"level":"info","ts":"2031-03-04T10:00:00.100Z","msg":"became leader","term":7}')
'became leader term=7'
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.harness.systems.logs.log_formats import Level, Record, Timestamp
from onethrone.harness.systems.logs.log_timestamps import DAY_NS, SECOND_NS, read_time, time_of_value

LEVELS: tuple[Level, ...] = ("error", "warn", "info", "debug")
"""From the most severe to the least."""

HEAD_BYTES = 120
"""How far into a line of plain text its timestamp and its level may be."""

_LEVEL_WORDS: dict[Level, str] = {
    "error": "error err e fatal ftl f panic dpanic critical crit c severe emerg emer alert",
    "warn": "warn warning wrn w",
    "info": "info inf i notice log",
    "debug": "debug dbg d trace trc fine verbose",
}
_LEVEL_OF = {word.encode(): level for level, words in _LEVEL_WORDS.items() for word in words.split()}
_WORDS = b"|".join(word for word in _LEVEL_OF if len(word) > 1)
_LEVEL = re.compile(
    rb"\b(%b)\b|\[(%b)\]|\blevel=\"?(\w+)|^([IWEF])\d{4} | ([IWECD]) \| " % (_WORDS.upper(), _WORDS),
)
_JSON_LEVEL = re.compile(rb'"(?:@?level|log\.level|severity|lvl|s)": ?"([A-Za-z]+)')
_CRASH = re.compile(rb"panic: |fatal error: |Traceback |Exception in thread |thread '.*' panicked ")
_ERROR_MESSAGE = re.compile(r"(?:(?<![Nn]o )\berror|Error|Exception)(?: \[\w+\])?: (?!(?i:<?nil|null|none|false|0)\b)")
_MEASURED_ERROR = re.compile(r"(?<=\w )(?<![Tt]imeout )[Ee]rror: [-+±]?\d+(?:\.\d+)? ?[nuµμm]?s\s*(?:$|[,;)])")
_CONTINUATION = re.compile(
    rb"\s|$|Caused by|Traceback |goroutine |created by |[\w.$]*(?:Error|Exception)\b|[\w./*-]{1,200}\(.*\)$"
)

_TIME_OF_DAY = re.compile(rb"(?<![\d:])([01]\d|2[0-3]):([0-5]\d):([0-5]\d)(?:[.,](\d{1,9})\d*)?(?![\d:]\d)")
_SECONDS = re.compile(rb"\[? *(\d{1,10})\.(\d{3,9})[\] ]")
_UNIX_TIME = re.compile(rb"(?:[A-Z]{2,20} +)?\[?([12]\d{9})(\d{3}|\d{6}|\d{9})[\] ]")
"""Milliseconds, microseconds or nanoseconds since 1970, at the start of a line or after a tag such as LIBRAFT."""
_JSON_TIME = re.compile(rb'"(ts|time|@?timestamp|\$date|at|host_time)": ?(?:"([^"]{8,40})"|(\d{1,19})(?:\.(\d{1,9}))?)')
_MONOTONIC_FIELDS = (b"at", b"host_time")
"""The fields in which Onethrone's own test servers report their host's monotonic time, in nanoseconds."""

_AFTER_PREFIX = re.compile(rb"(?:Z|[+-]\d\d:?\d\d)?[\]:|\"]* *(?:\[.{0,200}?\] - |- |\d+ \S+:\d+\] )?")
_MESSAGE_FIELDS = ("msg", "message", "@message")
_PREFIX_FIELDS = {"ts", "time", "timestamp", "@timestamp", "t", "at", "host_time", "level", "@level", "s", "caller"}

_LEVEL_BY_WORD: dict[str, Level] = {
    **{
        spelling.decode(): level for word, level in _LEVEL_OF.items() for spelling in (word, word.upper(), word.title())
    },
    **dict.fromkeys(("N", "*"), "info"),
    **dict.fromkeys(("T", ".", "-", "D1", "D2", "D3", "D4", "D5"), "debug"),
    "#": "warn",
}
_WORD = "(?:INFO|WARN(?:ING)?|ERROR|DEBUG|TRACE|FATAL|CRITICAL|SEVERE|NOTICE|PANIC)"
_BRACKETS = r"(?>\[[^\s]{0,300}\](?= )|\[[^\[\]]{0,200}\])"
_DOTTED = r"[A-Za-z_][\w$]{0,80}+(?:\.[A-Za-z_][\w$]{0,80}+){1,20}+"
_CLASS = rf"(?:{_DOTTED}|(?:[A-Z][a-z\d]*+){{1,9}}(?<=[a-z])[A-Z][\w$]{{1,80}}+)"
_PLACE = r"(?::\d+|\([\w$.<>:]{1,200}\)|:[\w$<>]{1,80}\(\d+\))?"
_BEFORE_LEVEL = rf"(?:[-|] ++|{_BRACKETS} *+|[\w.$-]{{1,200}}+ ++- ++){{0,5}}?"
_AFTER_LEVEL = "|".join(
    (
        r" +\[.{0,400}?\] +- ",  # [thread:class@line] -
        rf" +\[{_DOTTED}\] \(\S{{1,300}}\) ",  # JBoss
        r" +\d+ --- (?:\[.{0,200}?\] )+\S+ +: ",  # Spring Boot
        rf"(?: +-)? *(?:{_BRACKETS} *){{0,3}}(?:\(?{_CLASS}{_PLACE}\)?(?::| +[-:])|[A-Z][a-z]+(?::\d+)? +-) ",
        rf" +{_BRACKETS} +{_DOTTED}{_PLACE} ",
        r" *(?:\|[^|]{1,200}(?=\|)){0,5}\| ",
        r"(?: *\[\S{1,300}\](?= )){0,3} *(?:[-:] +)?",
    )
)
_SHAPES = {
    "capnslog": r"()([CEWNIDT]) \| ((?:[\w./-]{1,80}: )?)",
    "hclog": r"()\[(INFO|WARN|ERROR|DEBUG|TRACE|ERR(?=\] [a-z][\w.-]*: ))\] +(?![\[-])((?:[a-z][\w.-]*: )?)",
    "nats": r"()\[(INF|WRN|ERR|FTL|DBG|TRC)\]() ",
    "python": rf"()({_WORD}):( )",
    "zap": r"()(?i:(debug|info|warn|error|d?panic|fatal))\t((?:[^\s{]+\t(?!\{)){0,2})",
    "log4j": rf"({_BEFORE_LEVEL})\[? ?({_WORD})\b(?: ?\])?({_AFTER_LEVEL})",
    "mongodb": r"()([FEWID]|D\d) +((?:[A-Z_]+|-) +\[[^\]]{1,200}\] )",
    "text": r"()\[(debug|info|notice|warn(?:ing)?|error|critical)\]() ",
    "pasted zap": r"(?:(?<=  )|(?=\w+  |\w+ (?:\S+ )?\S+\.go:\d))() *+(?i:(debug|info|warn|error|d?panic|fatal)) ++"
    r"((?:(?:\S+ )?\S+\.go:\d+ ++|[^\s{]+  ++(?!\{)){0,2})",  # its tabs have become blanks
}
"""What follows the time.  The groups are the context before the level, the level, and the context after it."""
_SHAPE_NAMES = tuple(_SHAPES)
_ANY_SHAPE = re.compile("|".join(_SHAPES.values()), re.ASCII)
_TRAILING_LOGGER = re.compile(r" (\([a-z]\w*(?:\.[\w$]+)+\)(?: \[.*\])?)")
_AFTER_TIME = re.compile(r"\]?[:;]?[ \t]?")
_LEAD = re.compile(
    r"(?P<redis>\d+:[XCMS] )|(?P<pid>\[\d+\] )|(?P<raft>raft)(?=\d)| *\[?(?=[\dA-Z])"
    rf"(?:(?P<level>{_WORD})\b ?\]?(?: +-)? *(?:\[\S{{1,300}}\] +)?\[?)?",
    re.ASCII,
)
"""What may precede the time."""
_LEVEL_MARK = re.compile(r"([#*.-]) ")
_KLOG = re.compile(r" *(\d+ \S+:\d+)\] ")
_LEVEL_FIRST = re.compile(_AFTER_LEVEL, re.ASCII)
_PYTHON_DEFAULT = re.compile(rf"({_WORD}):([\w.]+):")
_PAIR = re.compile(r'(?<!\S)([\w.@-]+)=(?:"((?:[^"\\]|\\.)*+)"|([^\s"]*+)(?!"))')
_LOGFMT = re.compile(r"(?:[\w.@-]{1,80}=\S{0,300}+ ){0,9}(?:time|timestamp|ts|level)=")
_ESCAPE = re.compile(r'\\(["\\tn])')

TIME_FIELDS = ("ts", "@timestamp", "t", "time", "timestamp", "instant", "timeMillis", "asctime", "date")
_LEVEL_FIELDS = ("level", "@level", "log.level", "s", "severity", "levelname", "lvl")
_THREAD_FIELDS = ("thread", "thread_name", "threadName", "process.thread.name", "ctx")
_LOGGER_FIELDS = ("logger", "@module", "logger_name", "loggerName", "log.logger", "c")
_JSON_NAMES = {"caller": "zap", "@message": "hclog", "ctx": "mongodb", "log.level": "ECS", "loggerName": "log4j2"}
_JSON_NAMES |= {"logger_name": "logstash"}
_JSON_KEY = re.compile(r'[{,] *"([^"\\]*)" *: *')
_decode = msgspec.json.Decoder(dict[str, Any]).decode
_decode_value = json.JSONDecoder().raw_decode


def parse_layout(line: str, time: tuple[Timestamp, int] | None = None) -> Record:
    """Parses a line that has no envelope. If it has no known layout, the record's message is the whole line.

    `time` is the result of `read_time(line)`, if the caller already has it.
    """
    if time := time or read_time(line):
        return _after_time(line, *time)
    if line.startswith("{"):
        return json_record(line, *json_fields(line))
    if _LOGFMT.match(line):
        fields = {key: _unescaped(quoted) or bare for key, quoted, bare in _PAIR.findall(line)}
        return _fields_record(line, fields, "logfmt")
    lead = _LEAD.match(line)
    if lead and lead.end() and (time := read_time(line, lead.end())):
        return _after_lead(line, lead, *time)
    if match := _PYTHON_DEFAULT.match(line):
        return Record(line, line[match.end() :], None, _LEVEL_BY_WORD[match[1]], match[2], layout="python")
    return _shaped(line, None, lead.end() if lead and lead["pid"] else 0) or Record(line, line)


def _unescaped(text: str) -> str:
    """Decodes the backslash escapes in a quoted logfmt value."""
    return _ESCAPE.sub(lambda match: {"t": "\t", "n": "\n"}.get(match[1], match[1]), text)


def _after_time(line: str, time: Timestamp, end: int) -> Record:
    """Returns the record for a line whose timestamp has been parsed, and ends at index `end`."""
    if line[0] in "IWEF" and (klog := _KLOG.match(line, end)):
        return Record(line, line[klog.end() :], time, _LEVEL_BY_WORD[line[0]], klog[1], layout="klog")
    start = end + 1 if line[end : end + 1] == " " else _end_of(_AFTER_TIME, line, end)
    if record := _shaped(line, time, start):
        return record
    return Record(line, line) if line[:end].isdigit() else Record(line, line[start:], time, layout="text")


def _after_lead(line: str, lead: re.Match[str], time: Timestamp, end: int) -> Record:
    """Returns the record for a line with a level, a process ID or the like (`lead`) before its timestamp."""
    if lead["level"]:
        after_bracket = end + 1 if line.startswith("]", end) else end
        start = _end_of(_LEVEL_FIRST, line, after_bracket)
        context = line[lead.end("level") : lead.end()] + line[end:start]
        return Record(line, line[start:], time, _LEVEL_BY_WORD[lead["level"]], context.strip(), layout="log4j")
    process = (lead["redis"] or lead["pid"] or "").rstrip()
    if process and (mark := _LEVEL_MARK.match(line, end + 1)):
        return Record(line, line[mark.end() :], time, _LEVEL_BY_WORD[mark[1]], process, layout="redis")
    record = _after_time(line, time, end)
    if lead["raft"]:
        record.layout, record.context = "raft", "raft:"
    elif process:
        record.context = f"{process} {record.context}".rstrip()
    return record


def _end_of(pattern: re.Pattern[str], line: str, start: int) -> int:
    """Returns where the pattern's match at index `start` ends, or `start` if it does not match there."""
    match = pattern.match(line, start)
    return match.end() if match else start


def _shaped(line: str, time: Timestamp | None, start: int) -> Record | None:
    """Returns the record if the line has one of the known `_SHAPES` from index `start`, or else None."""
    if time is not None and line.startswith(" ", start):  # a level that is padded on the left
        start += 1
    if match := _ANY_SHAPE.match(line, start):
        last = match.lastindex or 0
        name = _SHAPE_NAMES[last // 3 - 1]  # each shape has three groups
        before, word, after = match.group(last - 2, last - 1, last)
        record = Record(line, line[match.end() :], time, _LEVEL_BY_WORD.get(word), (before + after.lstrip()).rstrip())
        record.layout = name
        if name == "log4j" and not before and line.endswith((")", "]")):
            _take_trailing_logger(record, match.start(last))
        elif name.endswith("zap"):
            _take_trailing_fields(record)
        return record
    return None


def _take_trailing_logger(record: Record, start: int) -> None:
    """Moves a logger name at the end of the message into the record's context. The message begins at `start`.

    Kafka's pattern puts the logger after the message, and Strimzi's adds the thread after that.
    """
    line = record.line
    if match := _TRAILING_LOGGER.fullmatch(line, max(start, line.rfind(" ("))):
        record.message, record.context, record.layout = line[start : match.start()].lstrip(), match[1], "kafka"


def _take_trailing_fields(record: Record) -> None:
    """Moves the JSON object at the end of a zap message into the record's fields."""
    text, separator, rest = record.message.partition("\t{" if record.layout == "zap" else ' {"')
    if separator:
        record.message, record.fields = text, json_fields(separator[1:] + rest)[0]


def json_fields(line: str) -> tuple[dict[str, Any], bool]:
    """Returns the fields of a JSON object, and whether it is intact. If not, parsing stops at the first error.

    >>> json_fields('{"msg":"became leader","term":1')
    ({'msg': 'became leader'}, False)
    """
    try:
        return _decode(line), True
    except JSON_ERRORS:
        pass
    fields, end = {}, 0
    while key := _JSON_KEY.match(line, end):
        try:
            end = _decode_value(line, key.end())[1]
            value = msgspec.json.decode(line[key.end() : end])  # stricter: no NaN, no lone surrogates
        except (ValueError, *JSON_ERRORS):
            break
        if line.startswith((",", "}"), end) or not isinstance(value, int | float):
            fields[key[1]] = value
    return fields, False


def json_record(line: str, fields: dict[str, Any], is_whole: bool) -> Record:
    """Returns the record for a JSON line, given the result of `json_fields`."""
    if not is_whole:
        return _fields_record(line, fields, "damaged JSON") if line.startswith('{"') else Record(line, line)
    for key, name in _JSON_NAMES.items():
        if key in fields:
            return _fields_record(line, fields, f"{name} JSON")
    return _fields_record(line, fields, "JSON")


def _fields_record(line: str, fields: dict[str, Any], layout: str) -> Record:
    """Returns the record for a JSON or logfmt line, with its message, time and level from the usual field names."""
    thread, logger = text_field(fields, _THREAD_FIELDS), text_field(fields, _LOGGER_FIELDS)
    return Record(
        line,
        text_field(fields, _MESSAGE_FIELDS),
        time_field(fields),
        _LEVEL_BY_WORD.get(text_field(fields, _LEVEL_FIELDS)),
        f"[{thread}] {logger}".rstrip() if thread else logger,
        fields,
        layout=layout,
    )


def time_field(fields: Mapping[str, Any]) -> Timestamp | None:
    """Returns the timestamp in a JSON object under any of the usual field names, or None."""
    for name in TIME_FIELDS:
        if name in fields and (time := time_of_value(fields[name])):
            return time
    return None


def text_field(fields: Mapping[str, Any], names: tuple[str, ...]) -> str:
    """Returns the first of the named fields that is a nonempty string, or "". Dotted names can be nested."""
    for name in names:
        value = fields.get(name)
        if value is None and "." in name:
            head, _, rest = name.partition(".")
            value = text_field(fields[head], (rest,)) if isinstance(fields.get(head), dict) else None
        if value and isinstance(value, str):
            return value
    return ""


def timestamp(line: bytes) -> tuple[int, int] | None:
    """Returns a line's time of day on its server's clock and its resolution, both in nanoseconds, or None."""
    if line.startswith(b"{"):
        field = _JSON_TIME.search(line)
        if field is None:
            return None
        if field[3]:
            return _number(field[3], field[4], nanoseconds=field[1] in _MONOTONIC_FIELDS)
        line = field[2]
    if match := _TIME_OF_DAY.search(line, 0, HEAD_BYTES):
        hours, minutes, seconds, fraction = match.groups()
        return _with_fraction(int(hours) * 3600 + int(minutes) * 60 + int(seconds), fraction)
    match = _SECONDS.match(line) or _UNIX_TIME.match(line)
    return _with_fraction(int(match[1]), match[2]) if match else None


def guess_unix_time(line: str) -> Timestamp | None:
    """Returns the integer at the start of a line as a Unix time, or None. It may really be an ID, so verify it."""
    match = _UNIX_TIME.match(line[:HEAD_BYTES].encode("ascii", "replace"))
    return time_of_value(int(match[1] + match[2])) if match else None


def _number(whole: bytes, fraction: bytes | None, *, nanoseconds: bool) -> tuple[int, int]:
    """Returns the time of day and the resolution of a numeric timestamp, both in nanoseconds.

    Unless `nanoseconds` is set, the length gives the unit: Unix seconds have 10 digits, milliseconds 13, and so on.
    """
    if nanoseconds and not fraction:
        return int(whole) % DAY_NS, 1
    return _with_fraction(int(whole[:10]), (whole[10:] + (fraction or b""))[:9])


def _with_fraction(seconds: int, fraction: bytes | None) -> tuple[int, int]:
    """Returns the time of day and the resolution, in nanoseconds, for whole seconds and their decimal digits."""
    resolution_ns: int = 10 ** (9 - len(fraction or b""))
    return (seconds * SECOND_NS + int(fraction or 0) * resolution_ns) % DAY_NS, resolution_ns


def level(line: bytes) -> Level | None:
    """Returns the log level that a line states, or None. A crash or a plain error message counts as an error."""
    match = _JSON_LEVEL.search(line) if line.startswith(b"{") else _LEVEL.search(line, 0, HEAD_BYTES)
    if match:
        return _LEVEL_OF.get(match[match.lastindex or 0].lower())
    if _CRASH.match(line):
        return "error"
    # An exception in a stack trace belongs to the line above it, and has that line's level.
    return "error" if is_plain_error(line.decode(errors="replace")) and not is_continuation(line) else None


def is_plain_error(line: str) -> bool:
    """Returns True if a line has no log level, but reads like "redis error: ..." or "TimeoutError: ...".

    A named error whose whole value is a duration, as in "clock error: 3ms", is a measurement and does not count.
    """
    if "rror" not in line and "Exception" not in line:  # much faster than the pattern
        return False
    errors = _ERROR_MESSAGE.finditer(line, 0, HEAD_BYTES)
    return any(not _MEASURED_ERROR.match(line, error.start()) for error in errors) and parse_layout(line).level is None


def is_continuation(line: bytes) -> bool:
    """Returns True if a line without a timestamp continues the previous line, as in a stack trace."""
    return _CONTINUATION.match(line) is not None


def message(line: str) -> str:
    """Returns a line without its timestamp, level and thread. For JSON, it returns the message and the other fields."""
    if line.startswith("{"):
        try:
            return _json_message(msgspec.json.decode(line))
        except JSON_ERRORS:
            return line
    head = line.encode("ascii", "replace")  # one byte for each character
    stamp = _TIME_OF_DAY.search(head, 0, HEAD_BYTES) or _SECONDS.match(head) or _UNIX_TIME.match(head)
    marker = _LEVEL.search(head, 0, HEAD_BYTES)
    end = stamp.end() if stamp and not _has_words(head[: stamp.start()]) else 0
    if marker and not _has_words(head[end : marker.start()]):
        end = max(end, marker.end())
    rest = _AFTER_PREFIX.match(head, end) if end else None
    return (line[rest.end() :] if rest else "") or line


def _has_words(text: bytes) -> bool:
    """Returns True if the text has a lowercase word, which makes it part of a sentence and not a log prefix."""
    return any(word.islower() and word.isalpha() for word in text.split())


def _json_message(fields: dict[str, Any]) -> str:
    """Returns the message, followed by the other fields as name=value. It removes the message from `fields`."""
    texts = [fields.pop(name) for name in _MESSAGE_FIELDS if isinstance(fields.get(name), str)]
    others = (f"{name}={_compact(value)}" for name, value in fields.items() if name not in _PREFIX_FIELDS)
    return " ".join([*texts, *others])


def details(fields: Mapping[str, Any]) -> str:
    """Returns the fields that add to a line's message, as name=value. The error comes last, where a quote keeps it.

    >>> details({"level": "warn", "msg": "lost a peer", "error": "EOF", "peer": "n2"})
    'peer=n2 error=EOF'
    """
    usual = {*_PREFIX_FIELDS, *_MESSAGE_FIELDS, *TIME_FIELDS, *_LEVEL_FIELDS, *_THREAD_FIELDS, *_LOGGER_FIELDS}
    names = sorted((name for name in fields if name not in usual), key=lambda name: name in ("error", "err"))
    return " ".join(f"{name}={_compact(fields[name])}" for name in names)


def _compact(value: Any) -> str:
    """Returns a string unchanged, and any other value as compact JSON."""
    return value if isinstance(value, str) else msgspec.json.encode(value).decode()
