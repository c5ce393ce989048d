"""Lets a campaign change how many labs its `onethrone shrink` may use, so that both stay within one limit.

The campaign keeps the number in a file, and names that file in the child's environment. A series reads the file before
it starts a run. Without the variable, only the series' own pool limits it.
"""

from __future__ import annotations

import math
import os
from pathlib import Path

from onethrone.harness.filesystem import files

_VARIABLE = "_ONETHRONE_LAB_GRANT"
_FILE = "labs"


def environment(folder: Path) -> dict[str, str]:
    """Returns the environment variables that make a child process obey the grant in `folder`."""
    return {_VARIABLE: str(folder.absolute() / _FILE)}


def write(folder: Path, labs: int) -> None:
    """Allows the child that obeys the grant in `folder` to use this many labs at once. Raises OSError."""
    files.write_atomically(folder / _FILE, str(labs).encode())


def granted_labs() -> float:
    """Returns how many labs this process may use at once: infinity if no campaign started it."""
    if _VARIABLE not in os.environ:
        return math.inf
    try:
        return int(Path(os.environ[_VARIABLE]).read_bytes())
    except (OSError, ValueError):
        return 1
