"""The injector's side of sync faults: starts a server's sync supervisor, and sends it requests.

`nemesis.injector.disk.sync_supervisor` explains how it works. A server gets a supervisor if its definition has `syncs`:

    "syncs": {"wrap_at": 0}     the index in `argv` for the wrapper: after our own programs, before the real server

With `"snapshots": true`, the supervisor also tracks what a power cut would take from the server's `data`.
"""

from __future__ import annotations

import contextlib
import glob
import itertools
import json
import os
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Generator, Iterable
from typing import Any

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.disk import durable_calls, seccomp
from onethrone.nemesis.injector.disk.sync_supervisor import MESSAGE_BYTES, TRAPS
from onethrone.nemesis.injector.errors import Refused

ANSWER_S = 10.0
"""Maximum seconds for the supervisor to answer a request."""
UNCERTAINTY_S = 1.0
"""Maximum seconds from an EINTR that we caused to an exit that we take the blame for."""
_EINTR = re.compile(r"EINTR|interrupted|(errno|os error)\W{0,3}4\b", re.IGNORECASE)

_SUPERVISOR = """# onethrone: supervisor of syncs
import os, sys
sys.path.insert(0, os.environ["ONETHRONE_CODE"])
from onethrone.nemesis.injector.disk.sync_supervisor import main
main()
"""
"""The archive's path is in the environment, so that the supervisor survives a `pkill -f` of the injector's archive."""


class SyncSupervisorClient:
    """Starts a server's sync supervisor in its own session, and talks to it. Raises OSError.

    `run_folder` holds the server's data. `faults` are active from the start: by id, the fields of their `begin`
    requests.
    """

    def __init__(self, run_folder: str, definition: dict[str, Any], faults: dict[str, dict[str, Any]]) -> None:
        self.has_snapshots = bool(definition["syncs"].get("snapshots"))
        self._door = "onethrone-syncs-" + os.urandom(8).hex()
        self._ids = itertools.count()
        self._answers: dict[int, dict[str, Any]] = {}
        self._uncertainties: dict[bool, dict[str, Any]] = {}
        """The supervisor's latest permanent (True) and latest momentary (False) risk of an EINTR."""
        self._control, control = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._spares, spares = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with control, spares, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as door:
            door.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
            door.bind("\0" + self._door)
            descriptors = [sock.fileno() for sock in (control, door, spares)]
            self._process = subprocess.Popen(
                [sys.executable, "-I", "-S", "-c", _SUPERVISOR, *map(str, descriptors)],
                env={**os.environ, "ONETHRONE_CODE": __file__.rsplit("/", __name__.count(".") + 1)[0]},
                stdin=subprocess.DEVNULL,
                pass_fds=descriptors,
                start_new_session=True,
            )
        if self.has_snapshots:  # the supervisor reads this before it lets the first wrapper go on
            follow = {"id": next(self._ids), "do": "follow", "folder": run_folder, "data": definition.get("data")}
            self._control.send(json.dumps(follow).encode())
        for fault, change in faults.items():
            self._control.send(json.dumps({"id": next(self._ids), "do": "begin", "fault": fault, **change}).encode())
        self._control.setblocking(False)
        self._spares.setblocking(False)

    def wrapped(self, definition: dict[str, Any]) -> list[str]:
        """Returns the server's command with the seccomp wrapper inserted, and drops earlier starts' listeners."""
        with contextlib.suppress(BlockingIOError):
            while self._spares.recv(1):
                pass
        argv, at = definition["argv"], definition["syncs"]["wrap_at"]
        traps = {**TRAPS, **(durable_calls.TRAPS if self.has_snapshots else {})}
        return [*argv[:at], *seccomp.wrapper(self._door, traps), *argv[at:]]

    @property
    def pid(self) -> int:
        """The process id of the supervisor."""
        return self._process.pid

    def exit_code(self) -> int | None:
        """Returns the supervisor's exit code, or None while it is running."""
        return self._process.poll()

    def ask(self, do: str, **fields: Any) -> Generator[float, None, dict[str, Any]]:
        """Sends the supervisor a request, and returns its response. Raises Refused if none comes."""
        request_id, until = next(self._ids), time.monotonic() + DEADLINES.scaled(ANSWER_S)
        try:
            self._control.send(json.dumps({"id": request_id, "do": do, **fields}).encode())
            while request_id not in self._answers:
                if not self._receive():
                    if time.monotonic() > until:
                        raise Refused("the process that intercepts the server's disk syncs is not responding")
                    yield 0.001
        except (OSError, ValueError):
            raise Refused("the process that intercepts the server's disk syncs has exited") from None
        return self._answers.pop(request_id)

    def _receive(self) -> bool:
        """Reads and stores one message from the supervisor. Returns False if none was waiting.

        Raises OSError or ValueError if the supervisor is gone.
        """
        try:
            message = json.loads(self._control.recv(MESSAGE_BYTES))
        except BlockingIOError:
            return False
        if "uncertainty" in message:
            self._uncertainties[message["lasts"]] = message
        else:
            self._answers[message.pop("id")] = message
        return True

    def blame(self, last_lines: list[str]) -> str | None:
        """Returns why our seccomp filter may have caused the server's exit just now, or None if nothing suggests it.

        The supervisor must have reported a risk of an EINTR, and either the server's `last_lines` mention one, or the
        report is very recent. The reports are cleared.
        """
        with contextlib.suppress(OSError, ValueError):
            while self._receive():
                pass
        uncertainties, self._uncertainties = self._uncertainties, {}
        for lasts, uncertainty in uncertainties.items():
            mentions_eintr = any(map(_EINTR.search, last_lines))
            was_just_interrupted = not lasts and time.monotonic() - uncertainty["at"] < UNCERTAINTY_S
            if mentions_eintr or was_just_interrupted:
                return str(uncertainty["uncertainty"])
        return None

    def close(self) -> None:
        """Kills the supervisor, and closes its sockets. Call this once the server's processes are gone."""
        self._process.kill()
        self._process.wait()
        self._control.close()
        self._spares.close()


def check(definition: dict[str, Any]) -> None:
    """Raises Refused if a server's definition has an invalid `syncs`."""
    trapped = definition.get("syncs", {"wrap_at": 0})
    if not isinstance(trapped, dict) or trapped.get("wrap_at") not in range(len(definition["argv"]) + 1):
        raise Refused("server: syncs: must be an object with wrap_at, an index into argv")


def stop_sibling_threads(held: Iterable[int], pids: Iterable[int]) -> None:
    """Sends SIGSTOP to every thread of each process in `pids` that has one of the `held` threads.

    The kernel may give a process's SIGSTOP to the held thread, and then the others run on until the sync returns.
    """
    for pid in pids:
        threads = set(linux.thread_states(pid))
        if threads.intersection(held):
            for thread in threads:
                seccomp.signal_thread(pid, thread, signal.SIGSTOP)


def untrapped_ways(pids: Iterable[int]) -> list[str]:
    """Returns how these processes can sync without a call that we trap: "io_uring", "O_SYNC" or "O_DSYNC".

    The result is based on the files that they have open now.
    """
    ways = set()
    for link in (link for pid in pids for link in glob.glob("/proc/%d/fd/*" % pid)):
        with contextlib.suppress(OSError, IndexError), open(link.replace("/fd/", "/fdinfo/"), "rb") as info:
            flags = int(info.read().split(b"flags:")[1].split()[0], 8)
            if os.readlink(link) == "anon_inode:[io_uring]":
                ways.add("io_uring")
            elif flags & os.O_DSYNC and flags & os.O_ACCMODE != os.O_RDONLY:
                ways.add("O_SYNC" if flags & os.O_SYNC == os.O_SYNC else "O_DSYNC")
    return sorted(ways)
