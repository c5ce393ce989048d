"""Parses timestamps in logs. Nothing is guessed: a `Timestamp` says whether the log gave a zone, a year and a date.

>>> read_time("1970-01-01T01:00:02.50+01:00 started")
(Timestamp(ns=2500000000, resolution_ns=10000000, has_zone=True, has_year=True, has_date=True), 28)
>>> read_time("Mar  4 10:00:00 n1")[0].has_year
False
"""

from __future__ import annotations

import re
from dataclasses import replace
from datetime import UTC, date, datetime, timedelta
from functools import lru_cache

from onethrone.harness.systems.logs.log_formats import Timestamp

SECOND_NS = 10**9
MINUTE_NS = 60 * SECOND_NS
DAY_NS = 86_400 * SECOND_NS
ZONE_STEP_NS = 15 * MINUTE_NS
"""Time zones differ by multiples of this."""
NO_YEAR = 1972
"""The year of a time that has none.  It is a leap year, so every date exists."""
YEARS = range(1970, 2200)
"""The years that we accept.  Their nanoseconds fit into 64 bits."""

_HOUR_NS = 3600 * SECOND_NS
_ZONE_MAX_NS = 15 * _HOUR_NS
_PROMPT_NS = 15 * SECOND_NS
_EPOCH = date(1970, 1, 1)
_UNITS_NS = tuple(10 ** (9 - digits) for digits in range(10))
_MONTHS = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")

_MONTH = "(?P<month>[A-Z][a-z][a-z])"
_DATES = (
    r"(?P<year>\d{4})[-/.]?(?P<month>\d\d)[-/.]?(?P<day>\d\d)(?: @ |[T _-])",
    rf"{_MONTH} +(?P<day>\d\d?),? (?:(?P<year>\d{{4}}),? (?:@ )?)?",  # syslog, Kibana
    rf"(?P<day>\d\d?)[ /-]{_MONTH}(?:[ /-](?P<year>\d{{4}}))?[ :]",  # log4j's DATE, Redis
    r"(?P<year>\d\d)[/-](?P<month>\d\d)[/-](?P<day>\d\d) ",  # Hadoop's console
    r"(?P<day>\d\d)\.(?P<month>\d\d)\.(?P<year>\d{4}) ",
    r"\d\d[/-]\d\d[/-]\d{4} ",  # the day or the month may be first, so we use neither
    r"[IWEF](?P<month>\d\d)(?P<day>\d\d) ",  # klog
)
_DATE_PATTERNS = tuple(re.compile(pattern) for pattern in _DATES)
_ANY_DATE = re.sub(r"\(\?P<\w+>", "(?:", "|".join(_DATES))
_TIME = re.compile(
    rf"(?:(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun),? )?((?:{_ANY_DATE})?\d\d:\d\d):([0-5]\d|60)(?:[.,](\d{{1,9}})\d*+)?+(?!:?\d)"
    r"(Z\b| ?[+-]\d\d:?\d\d\b|[+-]\d\d\b| [+-]\d\d(?= )| UTC\b| GMT\b(?![+-]))?"
    r"(?: (?:[A-Z]{1,3}[SD]T|[CEW]ET|MSK|HKT|SGT|BRT|UTC)\b)?",  # such names are ambiguous: CST is three zones
    re.ASCII,
)
_UNIX = re.compile(r"(\d{10})(\d{3}|\d{6}|\d{9})?(?:\.(\d{1,9})\d*)?\b|(\d)\.(\d{9})(\d{0,9})e\+0?9\b", re.ASCII)


def read_time(text: str, start: int = 0) -> tuple[Timestamp, int] | None:
    """Parses the timestamp at index `start`, and returns it with its end index. None if there is no valid timestamp."""
    match = _TIME.match(text, start)
    if match is None:
        return _unix_time(text, start)
    minute, seconds, fraction, zone = match.groups("")
    if (known := _minute(minute, zone)) is None:
        return None
    minute_ns, has_year, has_date = known
    unit_ns = _UNITS_NS[len(fraction)]
    return Timestamp(
        minute_ns + int(seconds + fraction) * unit_ns, unit_ns, zone != "", has_year, has_date
    ), match.end()


def _unix_time(text: str, start: int) -> tuple[Timestamp, int] | None:
    """Parses a Unix time at index `start`, like `read_time`. Seconds have 10 digits, milliseconds 13, and so on."""
    if (match := _UNIX.match(text, start)) is None:
        return None
    digits = "".join(match.groups(""))[:19]
    unit_ns = _UNITS_NS[len(digits) - 10]
    ns = int(digits) * unit_ns
    return (Timestamp(ns, unit_ns, True), match.end()) if ns < (YEARS.stop - 1970) * 365 * DAY_NS else None


@lru_cache(maxsize=1024)
def _minute(text: str, zone: str) -> tuple[int, bool, bool] | None:
    """Parses a timestamp up to its minutes, or returns None if it is invalid.

    The result is the start of that minute in nanoseconds since 1970, whether the text has a year, and whether it has a
    date.
    """
    day = text[:-5]
    parts = next((match.groupdict() for pattern in _DATE_PATTERNS if (match := pattern.fullmatch(day))), {})
    year, month = parts.get("year"), parts.get("month", "1")
    hours, minutes = int(text[-5:-3]), int(text[-2:])
    try:
        number = int(month) if month.isdigit() else _MONTHS.index(month) + 1
        when = date(int(f"20{year}"[-4:]) if year else NO_YEAR, number, int(parts.get("day", 1)))
    except ValueError:
        return None
    if when.year not in YEARS or hours > 23 or minutes > 59:
        return None
    minutes += hours * 60 - _offset_minutes(zone)
    return (when - _EPOCH).days * DAY_NS + minutes * MINUTE_NS, bool(year), bool(parts)


def _offset_minutes(zone: str) -> int:
    """Returns the offset from UTC in minutes for a zone such as "+01:00". It is 0 for "Z", "UTC" and ""."""
    digits = "".join(filter(str.isdigit, zone)).ljust(4, "0")
    return (int(digits[:2]) * 60 + int(digits[2:])) * (-1 if "-" in zone else 1)


def time_of_value(value: object) -> Timestamp | None:
    """Returns the timestamp in a decoded JSON value (a string, a number or `{"$date": ...}`), or None."""
    if isinstance(value, dict):
        seconds, nanoseconds = value.get("epochSecond"), value.get("nanoOfSecond")
        if isinstance(seconds, int) and isinstance(nanoseconds, int):
            value = f"{seconds}.{nanoseconds:09}"
            value = value.removesuffix("000").removesuffix("000")  # the clock's precision, not the field's
        else:
            value = value.get("$date")
    if isinstance(value, float):
        value = f"{value:.6f}"
    result = read_time(str(value)) if isinstance(value, str | int) else None
    return result[0] if result else None


def to_datetime(ns: int) -> datetime:
    """Converts nanoseconds since 1970 to a datetime in UTC."""
    return datetime(1970, 1, 1, tzinfo=UTC) + timedelta(microseconds=ns // 1000)


def with_year(stamp: Timestamp, year: int) -> Timestamp:
    """Returns the same day and time in another year. February 29 becomes March 1 if that is not a leap year."""
    days, rest_ns = divmod(stamp.ns, DAY_NS)
    day = _EPOCH + timedelta(days)
    moved = date(year if stamp.has_year else year + day.year - NO_YEAR, day.month, 1) + timedelta(day.day - 1)
    return replace(stamp, ns=(moved - _EPOCH).days * DAY_NS + rest_ns, has_year=True)


def combined(inner: Timestamp | None, outer: Timestamp | None) -> Timestamp | None:
    """Returns the server's timestamp (`inner`), with a missing date, year or zone taken from the envelope's (`outer`).

    The envelope's time is when the line was collected, which may be seconds later, so the server's time of day is kept.
    If either timestamp is None, the other is returned.
    """
    if inner is None or outer is None or not outer.has_date:
        return inner or outer
    if not inner.has_date:
        days = (outer.ns - inner.ns + DAY_NS // 2) // DAY_NS
        inner = Timestamp(inner.ns + days * DAY_NS, inner.resolution_ns, inner.has_zone, outer.has_year)
    elif outer.has_year and not inner.has_year:
        year = (_EPOCH + timedelta(outer.ns // DAY_NS)).year
        choices = [with_year(inner, year + step) for step in (-1, 0, 1)]
        inner = min(choices, key=lambda choice: abs(choice.ns - outer.ns))
    if inner.has_zone or not outer.has_zone or abs(outer.ns - inner.ns) > _ZONE_MAX_NS:
        return inner
    return Timestamp(inner.ns + _zone_ns(outer.ns - inner.ns), inner.resolution_ns, True, inner.has_year)


def _zone_ns(lag_ns: int) -> int:
    """Estimates a time zone's offset from `lag_ns`, the collector's UTC time minus the server's local time.

    A few zones are offset by quarters of an hour, but a line that sat in a buffer is more likely. So the lag is rounded
    to whole hours, unless it is within seconds of a quarter.
    """
    quarters_ns = (lag_ns + ZONE_STEP_NS // 2) // ZONE_STEP_NS * ZONE_STEP_NS
    return quarters_ns if abs(lag_ns - quarters_ns) < _PROMPT_NS else (lag_ns + _HOUR_NS // 4) // _HOUR_NS * _HOUR_NS
