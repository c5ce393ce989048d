"""A client program for Redis with Sentinel. Its bug: it repeats a write that timed out, which may store it twice."""

from __future__ import annotations

import os
import socket
import sys
from typing import BinaryIO

ATTEMPTS = 3
TIMEOUT_S = 0.3


def read_reply(stream: BinaryIO) -> list[str]:
    """Reads one reply in the Redis protocol, and returns its strings. Raises OSError for an error reply."""
    line = stream.readline().decode().strip()
    if not line or line.startswith("-"):
        raise OSError(line or "the connection was closed")
    if line.startswith("*"):
        return [text for _ in range(int(line[1:])) for text in read_reply(stream)]
    return [stream.readline().decode().strip() if line.startswith("$") else line[1:]]


def call(address: list[str], command: str) -> list[str]:
    """Sends a command to [host, port] over a new connection, and returns the reply. Raises OSError."""
    host, port = address
    with socket.create_connection((host, int(port)), TIMEOUT_S) as connection, connection.makefile("rb") as stream:
        connection.sendall(f"{command}\r\n".encode())
        return read_reply(stream)


def find_primary() -> list[str]:
    """Asks the first Sentinel that answers for the primary's address. Raises OSError."""
    for sentinel in os.environ["ONETHRONE_COORDINATORS"].split(","):
        try:
            return call(sentinel.split(":"), "SENTINEL get-master-addr-by-name main")
        except OSError:
            continue
    raise OSError("no Sentinel answers")


def answer(request: list[str]) -> str:
    """Carries out a request, with retries, and returns the line to print."""
    for _ in range(ATTEMPTS):
        try:
            if request[0] == "read_all":
                return " ".join(["ok", *call(find_primary(), "LRANGE orders 0 -1")])
            call(find_primary(), f"RPUSH orders {request[1]}")
        except OSError as error:
            print(error, file=sys.stderr)
        else:
            return "ok"
    return "fail gave up" if request[0] == "read_all" else "info gave up"


if __name__ == "__main__":
    for request_line in sys.stdin:
        print(answer(request_line.split()), flush=True)
