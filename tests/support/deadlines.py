"""Deadlines and waits for the tests of the SSH transport."""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from tests.support.sshd import Sshd

SLACK_S = 30.0
"""Allowance for a slow machine.  A call that missed its deadline would take minutes, or never return."""

DEADLINE_S = 6.0
"""Long enough for a command to begin before it passes, on a slow machine too; and short enough to pass before
OpenSSH gives up a silent session, which takes it 15 s."""


@contextlib.contextmanager
def returns_within(seconds: float) -> Iterator[None]:
    start = time.monotonic()
    yield
    assert time.monotonic() - start < seconds + SLACK_S


@contextlib.contextmanager
def stopped(sshd: Sshd, *, listener: bool = False) -> Iterator[None]:
    """Inside the block sshd does not respond, though the kernel still accepts data for it."""
    os.kill(sshd.process.pid, signal.SIGSTOP) if listener else sshd.signal_sessions(signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(sshd.process.pid, signal.SIGCONT) if listener else sshd.signal_sessions(signal.SIGCONT)


def wait_until(condition: Callable[[], bool]) -> None:
    """Wait for the condition, at most `SLACK_S`.  It does not fail: the caller asserts the outcome."""
    deadline = time.monotonic() + SLACK_S
    while not condition() and time.monotonic() < deadline:
        time.sleep(0.01)


def runs(pid: int) -> bool:
    """Whether this `sleep` is still running; its pid may be another process's by now."""
    try:
        return b"sleep" in Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        return False
