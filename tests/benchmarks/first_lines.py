"""How long a command takes to print a line."""

from __future__ import annotations

import subprocess
import time
from pathlib import Path

from tests.support.processes import wait_for_exit


def seconds_until(command: list[str], words: str, folder: Path) -> float:
    """The time until the command prints a line with these words.  Then it is interrupted."""
    started = time.monotonic()
    process = subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert process.stdout is not None
    assert any(words in line for line in process.stdout)
    took_s = time.monotonic() - started
    process.terminate()
    wait_for_exit(process, 120)
    return took_s
