"""Counts with the right plural, for messages."""

from __future__ import annotations


def plural(count: int, one: str, many: str = "") -> str:
    """Returns the count followed by the noun in the right number.

    Args:
        count: How many there are.
        one: The singular.
        many: The plural, if it is not the singular plus "s".

    >>> plural(1, "run"), plural(2, "run"), plural(0, "lost batch", "lost batches")
    ('1 run', '2 runs', '0 lost batches')
    """
    return f"{count} {one if count == 1 else many or f'{one}s'}"
