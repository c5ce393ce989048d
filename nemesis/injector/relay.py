"""The relay: joins its standard input and output, an SSH channel, to the daemon's socket, until either ends."""

from __future__ import annotations

import json
import os
import select
import socket

NO_INJECTOR = 254
"""The exit code of a relay whose folder has no injector: to try again is of no use."""


def relay(path: str) -> str:
    """Returns why it ended.  Raises OSError if no injector listens at `path`."""
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    sock.connect(path)
    try:
        sock.sendall(json.dumps({"attach": os.environ.get("SSH_CONNECTION", "")}).encode() + b"\n")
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
                    return ""
                sock.sendall(data)
    except OSError as error:
        return "the connection broke: %s" % error


def _write(descriptor: int, data: bytes) -> None:
    while data:
        data = data[os.write(descriptor, data) :]
