"""The relay, which connects its stdin and stdout (an SSH channel) to the daemon's Unix socket."""

from __future__ import annotations

import json
import os
import select
import socket

NO_INJECTOR = 254
"""The relay's exit code when no injector listens in its folder, so retrying is pointless."""


def relay(path: str) -> str | None:
    """Copies data between stdin/stdout and the daemon's socket at `path`, until either side closes.

    Returns None if stdin was closed, and otherwise an error message. Raises OSError if no injector listens at `path`.
    """
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    sock.connect(path)
    try:
        sock.sendall(json.dumps({"relay": os.environ.get("SSH_CONNECTION", "")}).encode() + b"\n")
        while True:
            ready, _, _ = select.select([0, sock.fileno()], [], [])
            if sock.fileno() in ready:
                data = sock.recv(1 << 16)
                if not data:
                    return "the injector closed the connection"
                _write(1, data)
            if 0 in ready:
                data = os.read(0, 1 << 16)
                if not data:
                    return None
                sock.sendall(data)
    except OSError as error:
        return "the connection broke: %s" % error


def _write(descriptor: int, data: bytes) -> None:
    """Writes all of `data` to the descriptor, continuing after partial writes."""
    while data:
        data = data[os.write(descriptor, data) :]
