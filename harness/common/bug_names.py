"""What a command says about a name that is no planted bug's."""

from __future__ import annotations

import difflib

from onethrone.harness import UsageError
from onethrone.node import bugs


def check_bug(name: str, *also: str) -> None:
    """Raises UsageError unless `--bug` names a planted bug, or one of the words that the command takes `also`."""
    known = [*bugs.names(), *also]
    if name not in known:
        guess = "".join(f"Did you mean {close}? " for close in difflib.get_close_matches(name, known, n=1))
        raise UsageError(f"--bug {name}: there is no such bug", remedy=f"{guess}docs/bugs.md lists all planted bugs.")
