"""The releases that a bisection is about, as people name them: `0.3.11..0.3.17`, or `0.3.11,0.3.14,0.3.17`."""

from __future__ import annotations

import re
from collections.abc import Sequence

from onethrone.harness import UsageError
from onethrone.harness.common.toml import did_you_mean

_VERSION = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,39}")
"""Safe in a shell command, and as the name of a folder."""


def chosen(words: str, released: Sequence[str]) -> list[str]:
    """The versions that are meant, in the order of `released`, which are all there are.  Raises UsageError."""
    first, dots, last = words.partition("..")
    named = [first.strip(), last.strip()] if dots else [word.strip() for word in words.split(",")]
    for version in named:
        if version not in released:
            raise UsageError(f"there is no release {version!r}{did_you_mean(version, released)}")
    if dots and released.index(named[0]) > released.index(named[1]):
        raise UsageError(f"{named[0]} is newer than {named[1]}: give the older release first")
    wanted = released[released.index(named[0]) : released.index(named[1]) + 1] if dots else named
    found = [version for version in released if version in wanted]
    if len(found) < 2:
        raise UsageError(f"{words!r} is one release; give two or more, as in 0.3.11,0.3.17")
    return found


def as_listed(words: str) -> list[str]:
    """The versions for an install command, in the order given.  Raises UsageError."""
    if ".." in words:
        raise UsageError("--install needs a list of versions, oldest first, as in 3.8.4,3.9.2,3.9.3")
    named = list(dict.fromkeys(word.strip() for word in words.split(",")))
    for version in named:
        if not _VERSION.fullmatch(version):
            raise UsageError(f"{version!r} is not a version: use up to 40 letters, digits, dots, dashes or underscores")
    return chosen(words, named)
