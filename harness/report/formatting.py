"""Values, times and untrusted text, formatted for people.  `static/formatting.js` does the same in the browser."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable
from typing import Any

import msgspec

from onethrone.checker.results import format_duration, seconds

US = 1_000
"""Nanoseconds in a microsecond, the unit of the page's data."""
_MS = 1_000_000
_S = 1_000 * _MS

_CONTROL = {"Cc", "Cf", "Cs", "Zl", "Zp"}


def visible(text: str) -> str:
    """`text` with its control characters escaped, so that a host cannot redraw or reverse the line that it is in.

    Newlines and tabs stay.
    """
    if text.isascii() and text.isprintable():
        return text
    return "".join(f"\\u{ord(c):04x}" if unicodedata.category(c) in _CONTROL and c not in "\n\t" else c for c in text)


def truncate(text: str, length_max: int, ending: str = " ...") -> str:
    """`text`, or its beginning and `ending` if it is too long."""
    return text if len(text) <= length_max else text[:length_max] + ending


def sentence(clause: str, hosts: Iterable[str]) -> str:
    """A clause as a sentence that is safe to print.  If it begins with the name of a host, that keeps its case.

    >>> sentence("the partition ends", ["t", "n1"]), sentence("n1's disk is full", ["t", "n1"])
    ('The partition ends.', "n1's disk is full.")
    """
    is_name = any(clause.startswith(host) and not re.match(r"\w", clause[len(host) :]) for host in hosts)
    return visible(f"{clause if is_name else clause[:1].upper() + clause[1:]}.")


def compact(value: Any) -> str:
    """`value` as one line of JSON."""
    return visible(msgspec.json.encode(value).decode())


def pretty(value: Any) -> str:
    """`value` as indented JSON."""
    return visible(msgspec.json.format(msgspec.json.encode(value), indent=2).decode())


def as_dict(value: Any) -> dict[str, Any]:
    """`value` if it is a dict, else an empty one.  The checker does not validate fields that are only for people."""
    return value if isinstance(value, dict) else {}


def format_field(name: str, value: Any) -> tuple[str, str]:
    """A label and a value, with the unit moved from one to the other.

    >>> format_field("deadline_s", 3.2)
    ('deadline', '3.2 s')
    """
    for suffix, unit in (("_per_s", "/s"), ("_s", " s"), ("_ms", " ms")):
        if name.endswith(suffix) and isinstance(value, int | float):
            return visible(name.removesuffix(suffix).replace("_", " ")), format_value(value) + unit
    return visible(name.replace("_", " ")), format_value(value)


def format_value(value: Any) -> str:
    """`value` as a person writes it: yes and no, lists without brackets, at most three decimals."""
    if value is None:
        return ""
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, float):
        return f"{value:.3f}".rstrip("0").rstrip(".")
    if isinstance(value, list) and all(isinstance(member, str | int) for member in value):
        return visible(" ".join(map(str, value))) or "none"
    return visible(value) if isinstance(value, str) else compact(value)


def thousands(number: int) -> str:
    """A count with its thousands set apart by a thin space."""
    return f"{number:,}".replace(",", "\u202f")


def timestamp(ns: int | None) -> str:
    """A time of the run: `9.350 s`, or `12:09.350` from ten minutes on."""
    if ns is None:
        return "–"
    if abs(ns) < 600 * _S:
        return f"{ns / _S:.3f} s"
    minutes, rest = divmod((ns + _MS // 2) // _MS, 60_000)
    hours, minutes = divmod(minutes, 60)
    tail = f"{minutes:02}:{rest / 1000:06.3f}" if hours else f"{minutes}:{rest / 1000:06.3f}"
    return f"{hours}:{tail}" if hours else tail


def duration(ns: int | None) -> str:
    """A length of time: `412 ms`, `3.21 s`, `2 min 5 s`, `1 h 2 min`, `5 days 3 h`."""
    return "–" if ns is None else format_duration(seconds(ns))
