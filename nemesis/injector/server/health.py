"""Runs a server's health check for as long as the server runs, following Docker's rules.

The server's definition has the check as `health`: {"test", "interval_s", "timeout_s", "retries", "start_period_s"}.

The rules:

1.  A process is `starting` until a check passes, and `healthy` from then on. It is `unhealthy` after `retries`
    failures in a row. Failures within the start period do not count, unless a check has passed.
2.  Until the first success, checks run more often than `interval_s`, so that nobody waits needlessly. Each pause is
    then a quarter of the process's age. The failures of these extra checks do not count.
3.  A check is our own process, so no fault affects it. No check starts while the server is down or paused.
4.  The event `health` reports each change, and each failure before the first success. Nothing is restarted.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import time
from typing import Any, Callable

PAUSE_MIN_S = 0.25
OUTPUT_BYTES = 600
"""How much of the end of a check's output is reported."""


class Health:
    """Runs the health check in a server's definition. Call `poll` several times a second."""

    def __init__(self, definition: dict[str, Any], notify: Callable[..., None]) -> None:
        self._definition = definition
        self._rules = definition["health"]
        self._notify = notify
        self._check: subprocess.Popen[bytes] | None = None
        self._output = b""
        self._has_passed = False
        self.on_start()

    def on_start(self) -> None:
        """Resets the status to "starting" and schedules the first check, because the server has restarted."""
        self.close()
        self._status, self._failures = "starting", 0
        self._started_at = self._counted_at = time.monotonic()
        self._plan_next()

    def poll(self, server_runs: bool) -> None:
        """Records the result of a finished check, or starts the next check if it is due and `server_runs`."""
        if self._check is None:
            if server_runs and time.monotonic() >= self._due_at:
                self._begin()
            return
        assert self._check.stdout is not None
        code = self._check.poll()
        self._output = (self._output + (self._check.stdout.read(1 << 16) or b""))[-OUTPUT_BYTES:]
        if code is not None:
            self.close()
            self._record(code == 0)

    def close(self) -> None:
        """Kills the running check, if there is one."""
        check, self._check = self._check, None
        if check is not None:
            with contextlib.suppress(OSError):
                os.killpg(check.pid, signal.SIGKILL)
            with check:  # closes its pipe and reaps it
                pass

    def _begin(self) -> None:
        """Starts the check's command in the background. If it cannot start, records a failure."""
        self._output = b""
        try:
            self._check = subprocess.Popen(
                ["timeout", "-s", "KILL", "%.3f" % max(0.1, self._rules["timeout_s"]), *self._rules["test"]],
                bufsize=0,
                cwd=self._definition.get("cwd") or None,
                env={**os.environ, **self._definition.get("env", {})},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        except (OSError, ValueError) as error:
            self._output = str(error).encode()
            self._record(False)
            return
        assert self._check.stdout is not None
        os.set_blocking(self._check.stdout.fileno(), False)

    def _record(self, passed: bool) -> None:
        """Updates the status with a check's result, sends a `health` event if needed, and schedules the next."""
        now, rules, before = time.monotonic(), self._rules, self._status
        in_start_period = before == "starting" and now - self._started_at < rules["start_period_s"]
        if passed:
            self._status, self._failures, self._has_passed = "healthy", 0, True
        elif not in_start_period and now - self._counted_at >= rules["interval_s"]:
            self._failures, self._counted_at = self._failures + 1, now
            self._status = "unhealthy" if self._failures >= rules["retries"] else before
        if self._status != before or not (self._has_passed or before == "unhealthy"):
            self._notify("health", status=self._status, output=self._output.decode("utf-8", "replace"))
        self._plan_next()

    def _plan_next(self) -> None:
        """Sets the time of the next check: after `interval_s`, or sooner if no check has passed yet."""
        now, interval_s = time.monotonic(), self._rules["interval_s"]
        pause_s = interval_s if self._has_passed else min(interval_s, (now - self._started_at) / 4)
        self._due_at = now + max(PAUSE_MIN_S, pause_s)
