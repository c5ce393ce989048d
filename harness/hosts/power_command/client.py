"""The command that has power over whole hosts: a hypervisor's, a cloud's, or our own for hosts that are made here.

    COMMAND freeze v1         the host stands still            COMMAND power-off v1      ... loses its power
    COMMAND thaw v1           ... and goes on                  COMMAND power-on v1       ... and boots
    COMMAND status v1         prints "running", "frozen" or "off"

The rules:

1.  Each call is over within `DEADLINE_S`.  An exit status other than 0 is a refusal, and what the command wrote to
    standard error is the reason.
2.  What a call did counts when `status` says so.  A call that prints the new status itself saves us to ask.
    A host that was given back already stays so, whatever the command says to a second call.
3.  Before a host is frozen or its power is cut, a guardian is told how to undo that (`guardian`).
"""

from __future__ import annotations

import contextlib
import logging
import shlex
import subprocess
import threading
import time
from collections.abc import Sequence
from types import TracebackType

from onethrone.harness import HostError
from onethrone.harness.hosts.power_command import watchdog
from onethrone.harness.hosts.provision.base import PowerCommand

LOG = logging.getLogger("onethrone.outside")

FREEZE, THAW, POWER_OFF, POWER_ON, STATUS = "freeze", "thaw", "power-off", "power-on", "status"
RUNNING, FROZEN, OFF = "running", "frozen", "off"
BECOMES = {FREEZE: FROZEN, THAW: RUNNING, POWER_OFF: OFF, POWER_ON: RUNNING}
UNDOES = {FREEZE: THAW, POWER_OFF: POWER_ON}
DEADLINE_S = 60.0


def status(power_command: PowerCommand, host: str) -> str:
    """What the host is.  Raises HostError."""
    said = _call(power_command.command, STATUS, host).strip()
    if said not in (RUNNING, FROZEN, OFF):
        raise HostError(
            host, f"`{_shown(power_command, STATUS, host)}` prints {said[:60]!r}, not running, frozen or off"
        )
    return said


def capabilities(power_command: PowerCommand | None, host: str) -> dict[str, str]:
    """What the host can suffer as a whole: by capability, "" or the reason why not."""
    reason = "nobody has power over these hosts from outside ([hosts] outside in a plan names a command that has)"
    if power_command is not None:
        try:
            found = status(power_command, host)
            reason = "" if found == RUNNING else f"it is {found}"
        except HostError as error:
            reason = error.message
    capabilities = power_command.capabilities if power_command is not None else ()
    of_others = reason or "only a host with a kernel of its own can lose its power (vms:3)"
    return {
        capability: "" if capability in capabilities and not reason else of_others for capability in ("freeze", "power")
    }


class PowerController:
    """Calls the command, with a guardian that undoes what is left when we die or are silent for a lease."""

    def __init__(self, power_command: PowerCommand, lease_s: float) -> None:
        self._outside = power_command
        self._lease_s = lease_s
        self._lock = threading.Lock()
        self._guardian: subprocess.Popen[bytes] | None = None
        self._owed: dict[tuple[str, str], None] = {}
        """What the guardian would undo: (word, host)."""
        self._ending = threading.Event()

    def __enter__(self) -> PowerController:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for problem in self.close():
            LOG.warning("%s", problem)

    def close(self) -> list[str]:
        """What is left is undone by the guardian, which is waited for.  Returns what it could not undo, in sentences.

        A guardian that takes longer goes on trying.
        """
        self._ending.set()
        with self._lock:
            if self._guardian is None or self._guardian.stdin is None:
                return []
            with contextlib.suppress(OSError):  # it is gone, and a line to it was never read
                self._guardian.stdin.close()
            with contextlib.suppress(subprocess.TimeoutExpired):
                if self._guardian.wait(watchdog.ENDS_S) == 0:
                    return []
            return [problem for word, host in self._owed if (problem := self._unfinished(word, host))]

    def _unfinished(self, word: str, host: str) -> str:
        try:
            found = status(self._outside, host)
        except HostError as error:
            found = f"in an unknown state ({error.message})"
        return "" if found == RUNNING else f"{host} is still {found}: run `{_shown(self._outside, word, host)}`"

    def do(self, word: str, host: str) -> None:
        """Returns when the host is what `word` makes of it.  HostError: it is not, or nobody knows."""
        if word in UNDOES:
            self._owe(UNDOES[word], host)
        try:
            found = _call(self._outside.command, word, host).strip()
        except HostError:  # `virsh start` refuses a machine that runs
            if word in UNDOES or status(self._outside, host) != RUNNING:
                raise
            found = RUNNING
        until = time.monotonic() + DEADLINE_S
        while found != BECOMES[word]:
            if time.monotonic() > until:
                raise HostError(host, f"it is {found} after `{_shown(self._outside, word, host)}`")
            time.sleep(0.1)
            found = status(self._outside, host)
        if word not in UNDOES:
            self._is_done(word, host)

    def was_refused(self, word: str, host: str) -> bool:
        """Whether the host runs on, so that there is nothing to undo of `word`.  Raises HostError."""
        if status(self._outside, host) != RUNNING:
            return False
        self._is_done(UNDOES[word], host)
        return True

    def _owe(self, word: str, host: str) -> None:
        """Raises HostError: what nobody would undo is not begun."""
        with self._lock:
            if self._guardian is None or self._guardian.poll() is not None:
                # The first one, or the next after we were silent for a lease: that one has undone all, and ended.
                self._guardian = watchdog.start(self._outside.command, self._lease_s)
                self._owed.clear()
                threading.Thread(
                    target=self._beat, args=(self._guardian,), name="outside-heartbeat", daemon=True
                ).start()
            if not _told(self._guardian, f"owe {word} {host}\n"):
                raise HostError(host, "the guardian that would undo it is gone; nothing is begun")
            self._owed[word, host] = None

    def _is_done(self, word: str, host: str) -> None:
        with self._lock:
            self._owed.pop((word, host), None)
            if self._guardian is not None:
                _told(self._guardian, f"done {word} {host}\n")  # one that is gone has undone it, too

    def _beat(self, listener: subprocess.Popen[bytes]) -> None:
        while not self._ending.wait(self._lease_s / 6):
            with self._lock:
                if not _told(listener, "\n"):
                    return


def _told(listener: subprocess.Popen[bytes], line: str) -> bool:
    """Whether the guardian lives, and was told."""
    assert listener.stdin is not None
    try:
        listener.stdin.write(line.encode())
        listener.stdin.flush()
    except (OSError, ValueError):
        return False
    return True


def _call(command: Sequence[str], word: str, host: str) -> str:
    """What the command prints.  Raises HostError."""
    shown = shlex.join([*command, word, host])
    try:
        done = subprocess.run(
            [*command, word, host], capture_output=True, text=True, stdin=subprocess.DEVNULL, timeout=DEADLINE_S,
            check=False, env=watchdog.environment(), errors="replace",
        )  # fmt: skip
    except subprocess.TimeoutExpired:
        raise HostError(host, f"`{shown}` did not end within {DEADLINE_S:.0f} s") from None
    except OSError as error:
        raise HostError(host, f"`{shown}` cannot be run: {error.strerror}") from None
    if done.returncode != 0:
        said = " ".join(done.stderr.split())[-300:] or f"exit status {done.returncode}"
        raise HostError(host, f"`{shown}` failed: {said}")
    return done.stdout


def _shown(power_command: PowerCommand, word: str, host: str) -> str:
    return shlex.join([*power_command.command, word, host])
