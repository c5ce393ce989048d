"""The end of a program that a test started; of one that does not end, where each of its threads was.

Programs that begin at `harness.cli.main` say that themselves when they are sent SIGABRT.
"""

from __future__ import annotations

import signal
import subprocess

SAYING_S = 30.0
"""Seconds for a program to say where its threads were."""


def until_it_ends(process: subprocess.Popen[str], deadline_s: float) -> tuple[str, str]:
    """What it said on standard output and standard error.  AssertionError: it did not end in time; it is killed."""
    try:
        return process.communicate(timeout=deadline_s)
    except subprocess.TimeoutExpired:
        process.send_signal(signal.SIGABRT)
    try:
        said = process.communicate(timeout=SAYING_S)
    except subprocess.TimeoutExpired:
        process.kill()
        said = process.communicate(timeout=SAYING_S)
    raise AssertionError("\n".join([f"it did not end within {deadline_s:g} s", *filter(None, said)]))
