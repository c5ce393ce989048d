"""Lines of a host that cannot become history, and what is shown of them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

UNREADABLE_MAX = 1000
"""Maximum number of a host's unreadable lines that go into the history; all of them are counted."""
LINE_SHOWN = 500
"""Maximum number of characters of an unreadable line that go into the history."""
LEVELS_MAX = 32
"""Maximum nesting of a value.  Decoders end at some depth, which depends on who calls them."""


def shown(text: str) -> str:
    """As much of it as goes into the history."""
    return text[:LINE_SHOWN].encode("utf-8", "backslashreplace").decode()


def nests(value: Any, levels: int = LEVELS_MAX) -> bool:
    """Whether it nests deeper than the given number of levels."""
    if not isinstance(value, dict | list | tuple):
        return False
    inner = value.values() if isinstance(value, Mapping) else value
    return levels == 0 or any(nests(one, levels - 1) for one in inner)
