"""Parses and formats durations as people write them: 500ms, 90s, 10m, 8h, 1d, or plain seconds.

Options (`--for`, `--until`, `--budget`) and the plan keys that end in `_s` share this syntax.
"""

from __future__ import annotations

import math
import re

from onethrone.harness import UsageError

_UNITS_S = {"": 1, "ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86_400}
_GRAMMAR = re.compile(r"(\d+(?:\.\d+)?(?:e\+?\d+)?)(ms|[smhd]?)")
EXAMPLES = "90s, 10m, 8h or 1d"


def seconds(text: str) -> float | None:
    """Parses a duration such as "10m" into seconds, which may be 0 or infinite. Returns None for invalid text."""
    match = _GRAMMAR.fullmatch(text.strip())
    return None if match is None else float(match[1]) * _UNITS_S[match[2]]


def duration_s(text: str, option: str) -> float:
    """Parses the value of `option` into seconds. Raises UsageError unless it is a positive, finite duration."""
    length_s = seconds(text)
    if length_s is None:
        raise UsageError(f"{option} {text!r}: expected a duration such as {EXAMPLES}")
    if not 0 < length_s < math.inf:
        wrong = "finite" if length_s else "greater than zero"
        raise UsageError(
            f"{option} {text[:50]}: the duration must be {wrong}", remedy=f"Use a value such as {EXAMPLES}."
        )
    return length_s


def text(length_s: float) -> str:
    """Formats seconds for people to read, in at most two units.

    >>> text(72), text(600), text(150), text(28_800), text(5_430)
    ('72 s', '10 min', '2 min 30 s', '8 h', '1 h 30 min')
    """
    if length_s < 120:
        return f"{length_s:.3g} s"
    larger, smaller, count = ("min", "s", length_s) if length_s < 3600 else ("h", "min", length_s / 60)
    whole, rest = divmod(round(count), 60)
    return f"{whole} {larger} {rest} {smaller}" if rest else f"{whole} {larger}"


def notation(length_s: float) -> str:
    """Formats seconds as options and plans accept them, in the largest unit that divides the duration evenly.

    >>> notation(28_800), notation(90)
    ('8h', '90s')
    """
    unit = next((unit for unit in "dhm" if length_s % _UNITS_S[unit] == 0), "s")
    return f"{length_s / _UNITS_S[unit]:f}".rstrip("0").rstrip(".") + unit
