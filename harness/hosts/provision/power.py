"""The power over hosts that are made here, as a command (`harness.hosts.power_command.client` has its words).

    python -m onethrone.harness.hosts.provision.power DIRECTORY freeze n1

A virtual machine is asked through qemu's monitor (QMP).  Its power is cut by a reset while it stands still: the memory
of its kernel is gone, and with it all that was not synced.  The processes of any other host are stopped one by one.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import socket
import sys
import time
from pathlib import Path
from typing import Any

QMP_DEADLINE_S = 20.0
STOP_DEADLINE_S = 10.0


class Monitor:
    """The monitor of one virtual machine."""

    def __init__(self, path: Path) -> None:
        self._socket = socket.socket(socket.AF_UNIX)
        self._socket.settimeout(QMP_DEADLINE_S)
        folder = os.open(path.parent, os.O_RDONLY)
        try:
            self._socket.connect(f"/proc/self/fd/{folder}/{path.name}")  # the name of a socket is 107 bytes at most
        finally:
            os.close(folder)
        self._lines = self._socket.makefile("rb")
        self._lines.readline()
        self.ask("qmp_capabilities")

    def ask(self, what: str) -> Any:
        """Raises OSError."""
        self._socket.sendall(json.dumps({"execute": what}).encode() + b"\n")
        while line := self._lines.readline():
            answer = json.loads(line)
            if "return" in answer:
                return answer["return"]
            if "error" in answer:
                raise OSError(f"qemu: {answer['error'].get('desc')}")
        raise OSError("qemu has ended")


def of_machine(monitor: Monitor, word: str) -> str:
    """Carries the word out on a virtual machine; what `status` prints."""
    if word in ("freeze", "power-off"):
        monitor.ask("stop")
    if word == "power-off":
        monitor.ask("system_reset")
    if word in ("thaw", "power-on"):
        monitor.ask("cont")
    state = monitor.ask("query-status")["status"]
    return {"running": "running", "paused": "frozen", "prelaunch": "off"}.get(state, str(state))


def of_processes(first: int, stopped_file: Path, word: str) -> str:
    """Carries the word out on all processes of the host whose process 1 is `first`; what `status` prints.

    Those that were stopped before, as a fault stops a server, stay stopped when the others go on.
    """
    stopped = json.loads(stopped_file.read_text()) if stopped_file.exists() else []
    if word == "freeze" and not stopped:
        until = time.monotonic() + STOP_DEADLINE_S
        while running := [pid for pid in _processes(first) if _state(pid) not in "TZX"]:
            if time.monotonic() > until:
                raise OSError(f"process {running[0]} does not stop")
            stopped = sorted({*stopped, *running})
            stopped_file.write_text(json.dumps(stopped))
            _signal(running, signal.SIGSTOP)
            time.sleep(0.005)
    elif word == "thaw":
        _signal(stopped, signal.SIGCONT)
        stopped_file.unlink(missing_ok=True)
        stopped = []
    elif word in ("power-off", "power-on"):
        raise OSError("this host has no power of its own; a virtual machine has (--hosts vms:3)")
    return "frozen" if stopped else "running"


def _processes(first: int) -> list[int]:
    """Those in the host's own namespace of processes, and in those below: that is where its process 1 is."""
    own = os.readlink(f"/proc/{first}/ns/pid")
    found = []
    for entry in os.listdir("/proc"):
        with contextlib.suppress(OSError):  # it has ended
            if entry.isdigit() and os.readlink(f"/proc/{entry}/ns/pid") == own:
                found.append(int(entry))
    return found


def _state(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return "X"


def _signal(pids: list[int], number: signal.Signals) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def main(directory: Path, word: str, host: str) -> str:
    """What `status` prints, after the word was carried out.  Raises OSError, KeyError."""
    facts = json.loads((directory / "lab.json").read_text())
    own = directory / "hosts" / host
    if facts.get("scheme") == "vms":
        return of_machine(Monitor(own / "qmp"), word)
    return of_processes(facts["hosts"][host], own / "stopped.json", word)


if __name__ == "__main__":
    try:
        print(main(Path(sys.argv[1]), *sys.argv[2:]))
    except (OSError, KeyError, ValueError) as error:
        sys.exit(f"{sys.argv[3]}: {error}")
