"""What `harness.hosts.reachability` runs on each host: it listens where the server will, and connects to where others
listen.

    python3 -c SOURCE LIFE_S

It talks in lines, each a JSON object:

    <- {"token": "5f1c", "listen": [["tcp", "10.42.0.1", 3888]], "free": [["tcp", "0.0.0.0", 2181]]}
    -> {"listen": [0], "free": [98]}                             the errno of each, 0 where it listens or could
    <- {"reach": [["tcp", "10.42.0.2", 3888, "77e0"]]}
    -> {"reach": [["77e0", ""]]}                                 the token that came back, or why none did

Whoever connects is sent the token, so that a caller knows which host answered.  The program writes no file, and ends
with its input, or after LIFE_S seconds.  It uses the standard library alone, and runs on Python 3.9.
"""

from __future__ import annotations

import contextlib
import json
import os
import selectors
import signal
import socket
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

TRY_S = 1.0
"""Seconds that one try waits for a connection, and then for the token."""
TRIES = 3
PAUSE_S = 0.1
"""Seconds between two tries."""
AT_ONCE = 16
"""Maximum number of places that a host connects to at a time."""
BACKLOG = 128
TOKEN_MAX_BYTES = 64
TIMED_OUT = "timed out"


def listener(protocol: str, address: str, port: int) -> socket.socket:
    """A socket that listens there.  Raises OSError."""
    made = new(protocol, address)
    try:
        if made.type == socket.SOCK_STREAM:
            made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # as servers do: a closed connection may linger
        if made.family == socket.AF_INET6:
            made.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        made.bind((address, port))
        if made.type == socket.SOCK_STREAM:
            made.listen(BACKLOG)
        made.setblocking(False)
    except OSError:
        made.close()
        raise
    return made


def new(protocol: str, address: str) -> socket.socket:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    return socket.socket(family, socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM)


def answer(listeners: list[socket.socket], token: bytes) -> None:
    """Sends the token to everybody who connects, for ever."""
    with selectors.DefaultSelector() as selector:
        for listening in listeners:
            selector.register(listening, selectors.EVENT_READ, listening)
        while True:
            for key, _ in selector.select():
                one: socket.socket = key.data
                with contextlib.suppress(OSError):  # the caller is gone, and tries again if it wants to know
                    if one.type == socket.SOCK_STREAM:
                        with one.accept()[0] as connection:
                            connection.settimeout(TRY_S)
                            connection.sendall(token)
                    else:
                        one.sendto(token, one.recvfrom(TOKEN_MAX_BYTES)[1])


def reach(target: tuple[str, str, int, str]) -> tuple[str, str]:
    """The token that was sent back from there, or "" and the reason why none was."""
    protocol, address, port, expected = target
    reason = ""
    for number in range(TRIES):
        time.sleep(PAUSE_S if number else 0)
        came, why = reach_once(protocol, address, port)
        if came == expected:
            return came, ""
        if not reason or reason == TIMED_OUT:  # a firewall limits how often it says no, and then says nothing
            reason = why
    return came, "" if came else reason


def reach_once(protocol: str, address: str, port: int) -> tuple[str, str]:
    connected = False
    try:
        with new(protocol, address) as connection:
            connection.settimeout(TRY_S)
            connection.connect((address, port))
            connected = protocol == "tcp"
            if not connected:
                connection.send(b"?")
            came = connection.recv(TOKEN_MAX_BYTES).decode("ascii", "replace")
            return came, "" if came else "connected, but nothing was sent back"
    except socket.timeout:
        return "", "connected, but nothing was sent back" if connected else TIMED_OUT
    except OSError as error:
        return "", os.strerror(error.errno).lower() if error.errno else str(error)


def errno_of(place: list[Any], kept: list[socket.socket]) -> int:
    """0 if it can listen there: the socket is then among those kept."""
    try:
        kept.append(listener(*place))
    except OSError as error:
        return error.errno or -1
    return 0


def main() -> None:
    signal.alarm(int(sys.argv[1]))

    def say(**what: Any) -> None:
        print(json.dumps(what), flush=True)

    for line in iter(sys.stdin.readline, ""):
        asked = json.loads(line)
        if "reach" in asked:
            with ThreadPoolExecutor(AT_ONCE) as pool:
                say(reach=list(pool.map(reach, asked["reach"])))
        else:
            listeners: list[socket.socket] = []
            tried: list[socket.socket] = []
            errors = [errno_of(place, listeners) for place in asked["listen"]]
            free = [errno_of(place, tried) for place in asked["free"]]
            for one in tried:
                one.close()
            threading.Thread(target=answer, args=(listeners, asked["token"].encode()), daemon=True).start()
            say(listen=errors, free=free)


if __name__ == "__main__":
    TRY_S *= float(os.environ.get("ONETHRONE_SLOWNESS", "1"))
    main()
