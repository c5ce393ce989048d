"""Formats counts and lists as English for messages."""

from __future__ import annotations

from collections.abc import Sequence


def plural(count: int, one: str, many: str = "") -> str:
    """Returns the count followed by the singular or the plural of a noun.

    Args:
        count: How many there are.
        one: The singular.
        many: The plural, if it is not the singular plus "s".

    >>> plural(1, "run"), plural(2, "run"), plural(0, "lost batch", "lost batches")
    ('1 run', '2 runs', '0 lost batches')
    >>> plural(3433, "write")
    '3,433 writes'
    """
    return f"{count:,} {one if count == 1 else many or f'{one}s'}"


def join_with_and(parts: Sequence[str], last_comma: bool = False) -> str:
    """Joins words or clauses with commas and a final "and". `last_comma` adds the serial comma.

    >>> join_with_and(["n1", "n2", "n3"])
    'n1, n2 and n3'
    """
    if len(parts) < 2:
        return "".join(parts)
    return f"{', '.join(parts[:-1])}{',' if last_comma and len(parts) > 2 else ''} and {parts[-1]}"
