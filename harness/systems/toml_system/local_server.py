"""Starts one server of a TOML system on this machine, to try its commands without hosts.

The server is an ensemble of one, on loopback, in a temporary folder.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.harness.systems.toml_system.log import LOG
from onethrone.harness.systems.toml_system.schema import SystemFile
from onethrone.harness.systems.toml_system.system import COMMANDS, TomlSystem
from onethrone.harness.workloads.interface import ClientError

HOST = "n1"
STOP_S = 10.0
CLIENT_S = 5.0
GRACE_S = 60.0
"""Extra seconds after which the server stops by itself, in case this process was killed."""


def run_local_server(file: SystemFile, for_s: float, address: str = "127.0.0.1") -> tuple[TomlSystem, str, list[str]]:
    """Run the server for `for_s` seconds.  Returns the system, the server's log, and notes for the user."""
    folder = Path(tempfile.mkdtemp(prefix="onethrone-"))
    folder.chmod(0o755)  # commands run as another user
    try:
        system = TomlSystem(file, Ensemble({HOST: Node(HOST, 1, address, str(folder))}))
        for name, content in system.files(HOST).items():
            (folder / name).write_bytes(content)
        started = time.monotonic()
        commands = json.loads((folder / COMMANDS).read_text(encoding="utf-8"))
        (folder / COMMANDS).write_text(json.dumps(commands | {"for_s": for_s + GRACE_S}), encoding="utf-8")
        with (folder / LOG).open("ab") as log:
            process = subprocess.Popen(
                system.command(HOST).argv,
                cwd=folder,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        notes = []
        try:
            with contextlib.suppress(subprocess.TimeoutExpired):
                code = process.wait(for_s)
                notes.append(f"the server exited after {time.monotonic() - started:.1f} s, with exit code {code}")
            if process.returncode is None:
                notes += _try_clients(system, address)
        finally:
            _stop(process)
        return system, (folder / LOG).read_text(encoding="utf-8", errors="replace"), notes
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _try_clients(system: TomlSystem, address: str) -> Iterator[str]:
    """Run each of the clients' commands once."""
    clients = system.clients()
    if clients is None:
        return
    value = 1
    for command in ("write", "read", "read_all"):
        try:
            client = clients.connect(lambda port: socket.create_connection((address, port), CLIENT_S), CLIENT_S)
            if command == "write":
                client.write(value)
                yield f"[clients] write: wrote {value}"
            else:
                values = [client.read(value)] if command == "read" else client.read_all(CLIENT_S)
                listing = ", ".join(str(value) for value in values if value is not None)
                yield f"[clients] {command}: found {listing or 'nothing'}"
            client.close()
        except (OSError, ClientError) as error:
            yield f"[clients] {command}: failed: {error}"


def _stop(process: subprocess.Popen[bytes]) -> None:
    """Stop the server as an injector would."""
    for signum in (signal.SIGTERM, signal.SIGKILL):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signum)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(STOP_S)
            return
