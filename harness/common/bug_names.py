"""Checks the value of `--bug`."""

from __future__ import annotations

import difflib

from onethrone.checker import synonyms
from onethrone.harness import Message, Option, UsageError
from onethrone.node import bugs


def check_bug(name: str, *keywords: str) -> str:
    """Return our name for a planted bug, or one of the command's `keywords`, such as "none".  Raises UsageError."""
    names = [*bugs.names(), *keywords]
    name = synonyms.resolve(name, names)
    if name not in names:
        guess = "".join(f"Did you mean {close}? " for close in difflib.get_close_matches(name, names, n=1))
        raise UsageError(
            Message(Option("bug"), f" {name}: unknown bug"),
            remedy=f"{guess}docs/node/bugs.md lists all planted bugs.",
        )
    return name
