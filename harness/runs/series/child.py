"""A child process with a deadline for each step.

    child = ChildProcess(["report", ...], folder, end_s=60)   # runs `harness.cli.worker` in a new session
    child.allow(180, "writing the report")                    # the current step may take 180 s
    child.poll()                                              # None while it runs; stops it after the deadline

The rules:

1.  At the deadline, the child receives SIGTERM. A run then undoes its faults and checks what it has recorded. SIGKILL
    follows `end_s` seconds later. Time during which the parent was suspended does not count.
2.  Any process that remains in the child's session is killed before the child's process id can be reused.
3.  A child receives SIGTERM when its parent dies. The next parent recognizes such orphans by the folder on their
    command lines, because a saved process id could belong to another process by then.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Collection, Mapping
from itertools import pairwise
from pathlib import Path
from typing import Any

from onethrone.checker.history import JSON_ERRORS
from onethrone.harness.util.filesystem import files
from onethrone.harness.util.process.standstill import RunningClock

CHILD_MODULE = "onethrone.harness.cli.worker"
POLL_S = 0.05
KILLED_S = 10.0
"""Seconds to wait for a killed process to disappear."""
OUTPUT_BYTES_MAX = 4 << 20
INTERRUPTED = "interrupted"
"""The value of `ChildProcess.why` when the child is stopped because its parent has to stop."""


class ChildProcess:
    """A process that runs `harness.cli.worker` in its own session, and is stopped when it misses a deadline."""

    def __init__(
        self,
        argv: list[str],
        folder: Path,
        end_s: float,
        out_name: str = "out",
        *,
        shares_stderr: bool = False,
        environment: Mapping[str, str] | None = None,
    ) -> None:
        """Starts the worker with the arguments `argv`. Raises OSError.

        Args:
            folder: Receives the child's standard output in the file `out_name`, and its standard error in `log`.
            end_s: Seconds between SIGTERM and SIGKILL when the child is stopped.
            shares_stderr: Send the child's standard error to this process's standard error instead of `log`.
            environment: Variables that the child gets in addition to this process's own.
        """
        self.why = ""
        """Why the child is being stopped; empty if it is not."""
        self.has_timed_out = False
        """Whether the child is being stopped because it missed a deadline."""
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
                env={**os.environ, **environment} if environment else None,
            )
        self.pid = self._process.pid

    def allow(self, seconds: float, step: str) -> None:
        """Sets the child's deadline to `seconds` from now. `step` names the work in the timeout message."""
        self._deadline = self._clock.now() + seconds
        self._timeout_message = f"{step} took longer than {seconds:g} s"

    def poll(self) -> int | None:
        """Returns the exit code (the negative signal number if it was killed), or None while the child runs.

        Also enforces the deadline by signaling the child, and kills the rest of its session once it has exited.
        """
        if self._process.returncode is not None:
            return self._process.returncode
        now = self._clock.now()
        # WNOWAIT leaves the child unreaped, so its process id cannot be reused before its session is killed.
        if os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None:
            kill_session(self.pid)
            return self._process.wait()
        if now >= self._kill_at:
            kill_session(self.pid)
        elif now >= self._deadline and not self.why:
            self.has_timed_out = True
            self.stop(self._timeout_message)
        return None

    def wait(self) -> int:
        """Waits until the child exits or is stopped for missing its deadline, and returns its exit code."""
        while (code := self.poll()) is None:
            time.sleep(POLL_S)
        return code

    def stop(self, why: str) -> None:
        """Records the reason and sends SIGTERM, unless the child has exited or is already being stopped.

        `poll` sends SIGKILL if the child is still running `end_s` seconds later.
        """
        if not self.why and self._process.returncode is None:
            self.why = why
            self._kill_at = self._clock.now() + self._end_s
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGTERM)

    def kill(self) -> None:
        """Sends SIGKILL to the child and its whole process group immediately."""
        self.why = self.why or "the process was killed"
        kill_session(self.pid)


def stop_all(children: Collection[ChildProcess]) -> None:
    """Interrupts these children, and waits until each has exited or has been killed for taking too long."""
    for child in children:
        child.stop(INTERRUPTED)
    # Not `any()`, which would stop early: polling a child is what enforces its deadline.
    while [child for child in children if child.poll() is None]:
        time.sleep(POLL_S)


def kill_session(pid: int) -> None:
    """Sends SIGKILL to the process group that `pid` leads, and ignores a group that is already gone.

    Call this before the leader is reaped, so that its id cannot have been reused.
    """
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(pid, signal.SIGKILL)


def worker_pids_in(folder: Path) -> list[int]:
    """Returns the ids of the running workers that have this folder, or a path in it, as an argument."""
    pids = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit() and int(entry.name) != os.getpid():
            with contextlib.suppress(OSError):
                argv = os.fsdecode((entry / "cmdline").read_bytes()).split("\0")
                if ("-m", CHILD_MODULE) in pairwise(argv) and any(Path(word).is_relative_to(folder) for word in argv):
                    pids.append(int(entry.name))
    return pids


def stop_orphans(folder: Path, end_s: float) -> int:
    """Waits for the workers that a dead parent left in this folder to exit, and returns how many there were.

    The kernel has already sent them SIGTERM. Workers that are still running after `end_s` seconds are killed.
    """
    orphans = worker_pids_in(folder)
    kill_at = time.monotonic() + end_s
    remaining = orphans
    while remaining and (now := time.monotonic()) < kill_at + KILLED_S:
        if now >= kill_at:
            for pid in remaining:
                kill_session(pid)
        time.sleep(POLL_S)
        remaining = worker_pids_in(folder)
    return len(orphans)


def json_output(folder: Path, out_name: str = "out") -> dict[str, Any]:
    """Returns the JSON object (a result or an error) that a child wrote to this folder, or {} if there is none."""
    try:
        output = json.loads(files.read(folder / out_name, OUTPUT_BYTES_MAX))
    except (OSError, *JSON_ERRORS):
        return {}
    return output if isinstance(output, dict) else {}


def exit_reason(code: int, folder: Path, out_name: str = "out") -> str:
    """Returns one line that explains why the child that used this folder exited with `code`.

    If a signal killed the child, the line names the signal. Otherwise it is the child's reported error, its last log
    line, or its exit code, whichever is available first.
    """
    if code < 0:
        return f"the process was killed by {_signal_name(-code)}"
    result = json_output(folder, out_name)
    error = str(result.get("error") or result.get("failure") or "")
    return (error.partition("\n")[0] or last_line(folder / "log") or f"the process exited with code {code}")[:500]


def _signal_name(number: int) -> str:
    """Returns a name such as "SIGKILL", or "signal 35" for a signal that has no name."""
    try:
        return signal.Signals(number).name
    except ValueError:  # a real-time signal
        return f"signal {number}"


def last_line(log: Path) -> str:
    """Returns the last nonblank line of a log file, or "" if the file is empty or unreadable."""
    try:
        with log.open("rb") as file:
            size = file.seek(0, 2)
            file.seek(max(0, size - 8192))
            return file.read().decode(errors="replace").strip().rpartition("\n")[2].strip()
    except OSError:
        return ""
