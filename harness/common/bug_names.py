"""Checks the value of `--bug`."""

from __future__ import annotations

import difflib

from onethrone.harness import Message, Option, UsageError
from onethrone.node import bugs


def check_bug(name: str, *keywords: str) -> None:
    """Raise UsageError unless `name` is a planted bug or one of the command's `keywords`, such as "none"."""
    names = [*bugs.names(), *keywords]
    if name not in names:
        guess = "".join(f"Did you mean {close}? " for close in difflib.get_close_matches(name, names, n=1))
        raise UsageError(
            Message(Option("bug"), f" {name}: there is no such bug"),
            remedy=f"{guess}docs/node/bugs.md lists all planted bugs.",
        )
