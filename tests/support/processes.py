"""Programs that tests start: how to start `onethrone`, and how to wait for a program that may hang.

Programs that start at `harness.cli.main` dump their stacks when they receive SIGABRT.
"""

from __future__ import annotations

import signal
import subprocess
import sys

ONETHRONE = [sys.executable, "-c", "from onethrone.harness.cli import main; main()"]
"""The command line that starts `onethrone` with this Python."""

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
