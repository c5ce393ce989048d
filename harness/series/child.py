"""A child process with a deadline for each step.

    child = ChildProcess(["report", ...], folder, end_s=60)   # `harness.cli.worker`, in a session of its own
    child.allow(180, "writing the report")                    # it has 180 s for its current step
    child.poll()                                              # None while it runs; stops it when the time is up

The rules:

1.  At the deadline the child receives SIGTERM, on which a run heals its hosts and judges what it has recorded. SIGKILL
    follows `end_s` later.  Time in which the parent stood still does not count.
2.  Whatever is left in its session is killed before its process id can be reused.
3.  A child receives SIGTERM when its parent dies.  The parent's successor recognizes such orphans by their command
    lines, which name their folder. Their process ids may belong to other processes by then.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import time
from itertools import pairwise
from pathlib import Path
from typing import Any

from onethrone.checker.history import JSON_ERRORS
from onethrone.harness.common import files
from onethrone.harness.common.standstill import RunningClock

CHILD_MODULE = "onethrone.harness.cli.worker"
POLL_S = 0.05
KILLED_S = 10.0
"""Seconds to wait for a killed process to disappear."""
OUTPUT_BYTES_MAX = 4 << 20
INTERRUPTED = "interrupted"
"""The `why` of a child that is stopped because its parent has to stop."""


class ChildProcess:
    """One process and its session."""

    def __init__(
        self, argv: list[str], folder: Path, end_s: float, out_name: str = "out", *, shares_stderr: bool = False
    ) -> None:
        """Standard output goes to `out_name` in the folder, and standard error to `log` or ours.  Raises OSError."""
        self.why = ""
        """Why the child is being stopped; empty if it is not."""
        self._end_s = end_s
        self._clock = RunningClock()
        self._deadline = float("inf")
        self._kill_at = float("inf")
        self._timeout_message = ""
        command = [sys.executable, "-P", "-m", CHILD_MODULE, str(os.getpid()), *argv]
        with (folder / out_name).open("wb") as out, (folder / "log").open("ab") as log:
            self._process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=None if shares_stderr else log,
                start_new_session=True,
            )
        self.pid = self._process.pid

    def allow(self, seconds: float, step: str) -> None:
        """Set the deadline of the child's current step, in seconds from now."""
        self._deadline = self._clock.now() + seconds
        self._timeout_message = f"{step} took longer than {seconds:g} s"

    def poll(self) -> int | None:
        """The exit code (minus the signal, if one killed it), or None while the child runs."""
        if self._process.returncode is not None:
            return self._process.returncode
        now = self._clock.now()
        if os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None:
            kill_session(self.pid)
            return self._process.wait()
        if now >= self._kill_at:
            kill_session(self.pid)
        elif now >= self._deadline and not self.why:
            self.stop(self._timeout_message)
        return None

    def wait(self) -> int:
        """Poll until the child has exited, which its deadline bounds.  Returns the exit code."""
        while (code := self.poll()) is None:
            time.sleep(POLL_S)
        return code

    def stop(self, why: str) -> None:
        """Send SIGTERM. SIGKILL follows `end_s` later."""
        if not self.why and self._process.returncode is None:
            self.why = why
            self._kill_at = self._clock.now() + self._end_s
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGTERM)

    def kill(self) -> None:
        self.why = self.why or "the process was killed"
        kill_session(self.pid)


def kill_session(pid: int) -> None:
    """Kill a session's whole process group. Its leader is not reaped yet, so the id cannot have been reused."""
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(pid, signal.SIGKILL)


def alive(folder: Path) -> list[int]:
    """The processes that work in this folder: one of their arguments is it, or a path inside it."""
    pids = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit() and int(entry.name) != os.getpid():
            with contextlib.suppress(OSError):
                argv = os.fsdecode((entry / "cmdline").read_bytes()).split("\0")
                if ("-m", CHILD_MODULE) in pairwise(argv) and any(Path(word).is_relative_to(folder) for word in argv):
                    pids.append(int(entry.name))
    return pids


def stop_orphans(folder: Path, end_s: float) -> int:
    """Wait for the children of a dead parent to exit, and return their number.

    The kernel has sent them SIGTERM. Those that remain after `end_s` are killed.
    """
    orphans = alive(folder)
    kill_at = time.monotonic() + end_s
    remaining = orphans
    while remaining and (now := time.monotonic()) < kill_at + KILLED_S:
        for pid in remaining if now >= kill_at else ():
            kill_session(pid)
        time.sleep(POLL_S)
        remaining = alive(folder)
    return len(orphans)


def json_output(folder: Path, out_name: str = "out") -> dict[str, Any]:
    """The JSON object that the child of this folder printed, its result or its error; empty if there is none."""
    try:
        output = json.loads(files.read(folder / out_name, OUTPUT_BYTES_MAX))
    except (OSError, *JSON_ERRORS):
        return {}
    return output if isinstance(output, dict) else {}


def exit_reason(code: int, folder: Path, out_name: str = "out") -> str:
    """Why the child of this folder exited: its signal, its error, its last logged line, or its exit code.

    The last line of a killed process is no reason.
    """
    if code < 0:
        return f"the process was killed by {_signal_name(-code)}"
    result = json_output(folder, out_name)
    error = str(result.get("error") or result.get("failure") or "")
    return (error.partition("\n")[0] or last_line(folder / "log") or f"the process exited with code {code}")[:500]


def _signal_name(number: int) -> str:
    try:
        return signal.Signals(number).name
    except ValueError:  # a real-time signal
        return f"signal {number}"


def last_line(log: Path) -> str:
    """Empty if the file is empty or unreadable."""
    try:
        with log.open("rb") as file:
            size = file.seek(0, 2)
            file.seek(max(0, size - 8192))
            return file.read().decode(errors="replace").strip().rpartition("\n")[2].strip()
    except OSError:
        return ""
