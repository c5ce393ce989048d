"""The test process's handle on the controller of a live cluster.

Nothing here reads a clock or opens a socket, because tests may mock both. Time is measured by counting timed waits on
a lock. That also keeps a process that was suspended from concluding that its controller has hung.
"""

from __future__ import annotations

import contextlib
import itertools
import logging
import os
import signal
import subprocess
import sys
import tempfile
import threading
from typing import Any

from onethrone.harness import HarnessError, UsageError
from onethrone.harness.runs.live.channel import HEARTBEAT_S, Channel, Message, decode_error

LOG = logging.getLogger("onethrone")

MODULE = "onethrone.harness.runs.live.controller"
SILENCE_MAX_S = 90.0
"""A controller that sends no heartbeat for this long has hung, and is killed."""
EXIT_S = 30.0
"""Seconds that a controller has to exit after its last message."""
QUOTED_BYTES = 2000


class ControllerExited(Exception):
    """The controller has exited, so the request has no answer."""


class Proxy:
    """Starts the controller process, and sends it requests. Thread-safe.

    Attributes:
        ending: The controller's final message. None while it runs, or if it died.
        death: How the controller died, such as "was killed by signal 9", or "" if it did not.
    """

    def __init__(self) -> None:
        self.ending: Message | None = None
        self.death = ""
        self._owner = os.getpid()
        self._ids = itertools.count(1)
        self._pending: dict[int, _Call] = {}
        self._received = 0
        self._exited = threading.Event()
        self._stderr = tempfile.TemporaryFile()  # noqa: SIM115 - `_reap` closes it
        (its_input, our_output), (our_input, its_output) = os.pipe(), os.pipe()
        self._channel = Channel(our_input, our_output)
        try:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", MODULE, str(self._owner)],
                stdin=its_input,
                stdout=its_output,
                stderr=self._stderr,
                start_new_session=True,
            )
        except OSError as error:
            self._channel.close()
            self._stderr.close()
            os.close(our_input)
            raise HarnessError(f"cannot start the cluster's controller: {error.strerror}") from None
        finally:
            os.close(its_input)
            os.close(its_output)
        threading.Thread(target=self._receive, name="onethrone-receive", daemon=True).start()

    @property
    def pid(self) -> int:
        """The process ID of the controller."""
        return self._process.pid

    @property
    def running(self) -> bool:
        """Whether the controller process has not exited yet."""
        return not self._exited.is_set()

    @property
    def is_inherited(self) -> bool:
        """Whether this process is a fork of the one that started the controller."""
        return os.getpid() != self._owner

    def call(self, do: str, /, **arguments: Any) -> Any:
        """Sends the request `do`, waits for its answer, and returns the value.

        Raises the error in the answer, or `ControllerExited` if the controller exits first.
        """
        if self.is_inherited:
            raise UsageError(
                "a cluster can be used only by the process that started it",
                remedy="Pass its endpoints to other processes instead.",
            )
        number, call = next(self._ids), _Call()
        self._pending[number] = call
        try:
            if self.running:
                self._channel.send({"id": number, "do": do, "arguments": arguments})
                self._wait(call.done)
        finally:
            del self._pending[number]
        if call.answer is None:
            raise ControllerExited
        if "error" in call.answer:
            raise decode_error(call.answer["error"])
        return call.answer["value"]

    def post(self, do: str, /, **arguments: Any) -> None:
        """Sends the request `do` without waiting for an answer. Does nothing in a fork or after the exit."""
        if self.running and not self.is_inherited:
            self._channel.send({"id": 0, "do": do, "arguments": arguments})

    def wait(self) -> None:
        """Waits until the controller has exited, and kills it if it hangs."""
        self._wait(self._exited)

    def _wait(self, event: threading.Event) -> None:
        """Waits until `event` is set or the controller exits. Kills the controller if it stays silent too long."""
        received, silent_s = self._received, 0.0
        while not event.wait(HEARTBEAT_S) and self.running:
            previous, received = received, self._received
            silent_s = silent_s + HEARTBEAT_S if received == previous else 0.0
            if silent_s >= SILENCE_MAX_S:
                self.death = f"did not respond for {SILENCE_MAX_S:g} s, and was killed"
                self._kill()

    def _kill(self) -> None:
        """Kills the controller's process group, unless the controller has already exited."""
        if self._process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)

    def _receive(self) -> None:
        """Delivers the controller's answers and log lines until it ends, and then wakes all pending calls."""
        try:
            for message in self._channel.receive():
                self._received += 1
                if "ended" in message:
                    self.ending = message["ended"]
                    break
                if "log" in message:
                    LOG.info("%s", message["log"])
                elif call := self._pending.get(message.get("id", 0)):
                    call.answer = message
                    call.done.set()
        finally:
            self._reap()
            self._exited.set()
            for call in list(self._pending.values()):
                call.done.set()

    def _reap(self) -> None:
        """Waits for the controller to exit, killing it after EXIT_S. Sets `death` if it sent no final message."""
        self._channel.close()
        watchdog = threading.Timer(EXIT_S, self._kill)
        watchdog.daemon = True
        watchdog.start()
        code = self._process.wait()
        watchdog.cancel()
        with self._stderr as stderr:
            if self.ending is None and not self.death:
                stderr.seek(max(0, stderr.seek(0, os.SEEK_END) - QUOTED_BYTES))
                last_line = stderr.read().decode(errors="replace").strip().rpartition("\n")[2]
                how = f"was killed by signal {-code}" if code < 0 else f"exited with code {code}"
                self.death = f"{how}: {last_line}" if last_line and code >= 0 else how


class _Call:
    """A pending request. `done` is set when its `answer` arrives, or when the controller exits without one."""

    def __init__(self) -> None:
        self.done = threading.Event()
        self.answer: Message | None = None
