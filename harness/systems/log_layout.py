"""The layout of a line of any system's log: its timestamp, its level and its message.

There is no list of formats.  A timestamp is the first time of day near the start of a line, a number of seconds that
opens it, or a time field of a JSON object.  Its date and its zone are ignored: whoever compares the lines with another
clock has to find the offset between the two anyway.

>>> line = b"2031-03-04 00:00:01,250 [myid:2] - WARN  [main:Follower] - lost the leader"
>>> timestamp(line), level(line), message(line.decode())
((1250000000, 1000000), 'warn', 'lost the leader')
>>> message('{"level":"info","ts":"2031-03-04T10:00:00.100Z","msg":"became leader","term":7}')
'became leader term=7'
"""

from __future__ import annotations

import re
from typing import Any, Literal

import msgspec

from onethrone.checker.history import JSON_ERRORS

Level = Literal["error", "warn", "info", "debug"]
LEVELS: tuple[Level, ...] = ("error", "warn", "info", "debug")
"""From the most severe to the least."""

SECOND_NS = 10**9
DAY_NS = 86_400 * SECOND_NS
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
_CONTINUATION = re.compile(
    rb"\s|$|Caused by|Traceback |goroutine |created by |[\w.$]*(?:Error|Exception)\b|[\w./*-]{1,200}\(.*\)$"
)

_TIME_OF_DAY = re.compile(rb"(?<![\d:])([01]\d|2[0-3]):([0-5]\d):([0-5]\d)(?:[.,](\d{1,9})\d*)?(?![\d:]\d)")
_SECONDS = re.compile(rb"\[? *(\d{1,10})\.(\d{3,9})[\] ]")
_JSON_TIME = re.compile(rb'"(ts|time|@?timestamp|\$date|at|host_time)": ?(?:"([^"]{8,40})"|(\d{1,19})(?:\.(\d{1,9}))?)')
_MONOTONIC_FIELDS = (b"at", b"host_time")
"""The fields in which the servers that we bring report nanoseconds of their host's clock."""

_AFTER_PREFIX = re.compile(rb"(?:Z|[+-]\d\d:?\d\d)?[\]:|\"]* *(?:\[.{0,200}?\] - |- )?")
_MESSAGE_FIELDS = ("msg", "message", "@message")
_PREFIX_FIELDS = {"ts", "time", "timestamp", "@timestamp", "t", "at", "host_time", "level", "@level", "s", "caller"}


def timestamp(line: bytes) -> tuple[int, int] | None:
    """A line's time on its server's clock, modulo a day, and its resolution, in nanoseconds.  None if absent."""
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
    match = _SECONDS.match(line)
    return _with_fraction(int(match[1]), match[2]) if match else None


def _number(whole: bytes, fraction: bytes | None, *, nanoseconds: bool) -> tuple[int, int]:
    """Since 1970, seconds have 10 digits, milliseconds 13, and so on."""
    if nanoseconds and not fraction:
        return int(whole) % DAY_NS, 1
    return _with_fraction(int(whole[:10]), (whole[10:] + (fraction or b""))[:9])


def _with_fraction(seconds: int, fraction: bytes | None) -> tuple[int, int]:
    resolution_ns: int = 10 ** (9 - len(fraction or b""))
    return (seconds * SECOND_NS + int(fraction or 0) * resolution_ns) % DAY_NS, resolution_ns


def level(line: bytes) -> Level | None:
    """The level that a line states.  The first line of a crash is an error."""
    match = _JSON_LEVEL.search(line) if line.startswith(b"{") else _LEVEL.search(line, 0, HEAD_BYTES)
    if match:
        return _LEVEL_OF.get(match[match.lastindex or 0].lower())
    return "error" if _CRASH.match(line) else None


def is_continuation(line: bytes) -> bool:
    """Whether a line without a timestamp continues the one before it, as a stack trace does."""
    return _CONTINUATION.match(line) is not None


def message(line: str) -> str:
    """A line without its timestamp, level and thread.  Of a JSON object, its message and then its other fields."""
    if line.startswith("{"):
        try:
            return _json_message(msgspec.json.decode(line))
        except JSON_ERRORS:
            return line
    head = line.encode("ascii", "replace")  # one byte for each character
    stamp = _TIME_OF_DAY.search(head, 0, HEAD_BYTES) or _SECONDS.match(head)
    marker = _LEVEL.search(head, 0, HEAD_BYTES)
    end = stamp.end() if stamp and not _has_words(head[: stamp.start()]) else 0
    if marker and not _has_words(head[end : marker.start()]):
        end = max(end, marker.end())
    rest = _AFTER_PREFIX.match(head, end) if end else None
    return (line[rest.end() :] if rest else "") or line


def _has_words(text: bytes) -> bool:
    """Whether this is part of a sentence, which must not be cut off.  A prefix has a day, a month or a zone at most."""
    return any(word.islower() and word.isalpha() for word in text.split())


def _json_message(fields: dict[str, Any]) -> str:
    texts = [fields.pop(name) for name in _MESSAGE_FIELDS if isinstance(fields.get(name), str)]
    others = (f"{name}={_compact(value)}" for name, value in fields.items() if name not in _PREFIX_FIELDS)
    return " ".join([*texts, *others])


def _compact(value: Any) -> str:
    return value if isinstance(value, str) else msgspec.json.encode(value).decode()
