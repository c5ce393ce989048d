"""The process that thaws what a killed controller left frozen.  Standard library only.

It is a child of the controller, in a session of its own, and hears from it on standard input:

    owe thaw v1      before the host is frozen: how to undo that
    done thaw v1     it was undone
    (an empty line)  the controller is alive

When the input ends, or nothing comes for a lease, it undoes what it was told and was not undone, and ends.
"""

from __future__ import annotations

import os
import select
import signal
import subprocess
import sys
import time
from collections.abc import Sequence

CALL_S = 60.0
TRIES = 3
ENDS_S = TRIES * CALL_S + 10
"""Maximum seconds from the end of its input to its own, for one host."""


def start(command: Sequence[str], lease_s: float) -> subprocess.Popen[bytes]:
    """A guardian for what this command does."""
    words = [sys.executable, "-P", "-m", __name__, str(lease_s), *command]
    return subprocess.Popen(words, stdin=subprocess.PIPE, start_new_session=True, env=environment())


def environment() -> dict[str, str]:
    """Ours, and where a command that is a module of ours finds it."""
    return {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))}


def watch(lease_s: float) -> list[tuple[str, str]]:
    """Returns, when the controller is gone or silent, what is still to be undone: (word, host)."""
    owed: dict[tuple[str, str], None] = {}
    rest = b""
    while select.select([0], [], [], lease_s)[0]:
        data = os.read(0, 4096)
        if not data:
            break
        *lines, rest = (rest + data).split(b"\n")
        for line in filter(None, lines):
            what, word, host = line.decode().split(" ", 2)
            if what == "owe":
                owed[word, host] = None
            else:
                owed.pop((word, host), None)
    return list(owed)


def undo(command: Sequence[str], owed: Sequence[tuple[str, str]]) -> bool:
    """Whether all of it worked."""
    left = list(owed)
    for attempt in range(TRIES):
        time.sleep(attempt)
        left = [(word, host) for word, host in left if not _works([*command, word, host])]
    return not left


def _works(words: Sequence[str]) -> bool:
    try:
        return subprocess.run(words, stdin=subprocess.DEVNULL, timeout=CALL_S, check=False).returncode == 0
    except (OSError, subprocess.TimeoutExpired):
        return False


if __name__ == "__main__":
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    sys.exit(0 if undo(sys.argv[2:], watch(float(sys.argv[1]))) else 1)
