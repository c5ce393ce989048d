"""Waits for a program that a test started, and shows the stacks of its threads if it hangs.

Programs that start at `harness.cli.main` dump their stacks when they receive SIGABRT.
"""

from __future__ import annotations

import signal
import subprocess

DUMP_S = 30.0
"""Seconds for a program to dump its stacks."""


def wait_for_exit(process: subprocess.Popen[str], deadline_s: float) -> tuple[str, str]:
    """Return its standard output and standard error.  After the deadline, kill it and raise AssertionError."""
    try:
        return process.communicate(timeout=deadline_s)
    except subprocess.TimeoutExpired:
        process.send_signal(signal.SIGABRT)
    try:
        output = process.communicate(timeout=DUMP_S)
    except subprocess.TimeoutExpired:
        process.kill()
        output = process.communicate(timeout=DUMP_S)
    raise AssertionError("\n".join([f"it did not end within {deadline_s:g} s", *filter(None, output)]))
