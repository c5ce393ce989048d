"""One server of a described system, started on this machine for a while, to try its commands without hosts.

It is an ensemble of its own, on loopback, in a folder that is removed in the end.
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

from onethrone.harness.systems.base import Ensemble, Node
from onethrone.harness.systems.toml_system.log import LOG
from onethrone.harness.systems.toml_system.schema import SystemFile
from onethrone.harness.systems.toml_system.system import COMMANDS, TomlSystem
from onethrone.harness.workloads.base import ClientError

HOST = "n1"
STOP_S = 10.0
CLIENT_S = 5.0
LEFT_S = 60.0
"""Seconds after which the server ends by itself, if nobody is left to end it."""


def run_local_server(
    description: SystemFile, for_s: float, address: str = "127.0.0.1"
) -> tuple[TomlSystem, str, list[str]]:
    """The system, the server's log, and what else is to be said, in sentences."""
    folder = Path(tempfile.mkdtemp(prefix="onethrone-"))
    folder.chmod(0o755)  # commands run as another user
    try:
        described = TomlSystem(description, Ensemble({HOST: Node(HOST, 1, address, str(folder))}))
        for name, content in described.files(HOST).items():
            (folder / name).write_bytes(content)
        began = time.monotonic()
        commands = json.loads((folder / COMMANDS).read_text(encoding="utf-8"))
        (folder / COMMANDS).write_text(json.dumps(commands | {"for_s": for_s + LEFT_S}), encoding="utf-8")
        with (folder / LOG).open("ab") as log:
            process = subprocess.Popen(
                described.command(HOST).argv,
                cwd=folder,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        said = []
        try:
            with contextlib.suppress(subprocess.TimeoutExpired):
                code = process.wait(for_s)
                said.append(f"the server ended after {time.monotonic() - began:.1f} s, with exit code {code}")
            if process.returncode is None:
                said += _clients(described, address)
        finally:
            _end(process)
        return described, (folder / LOG).read_text(encoding="utf-8", errors="replace"), said
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _clients(described: TomlSystem, address: str) -> Iterator[str]:
    """Each command of the clients, once."""
    clients = described.clients()
    if clients is None:
        return
    value = 1
    for what in ("write", "read", "read_all"):
        try:
            client = clients.connect(lambda port: socket.create_connection((address, port), CLIENT_S), CLIENT_S)
            if what == "write":
                client.write(value)
                yield f"[clients] write: wrote {value}"
            else:
                found = [client.read(value)] if what == "read" else client.read_all(CLIENT_S)
                yield f"[clients] {what}: found {', '.join(str(one) for one in found if one is not None) or 'nothing'}"
            client.close()
        except (OSError, ClientError) as error:
            yield f"[clients] {what}: failed: {error}"


def _end(process: subprocess.Popen[bytes]) -> None:
    """As an injector does."""
    for number in (signal.SIGTERM, signal.SIGKILL):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, number)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(STOP_S)
            return
