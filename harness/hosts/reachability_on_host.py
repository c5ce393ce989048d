"""The network probe that `harness.hosts.reachability` runs on each host, to listen and to connect to the other hosts.

    python3 -c SOURCE LIFE_S

It talks in lines, each a JSON object:

    <- {"token": "5f1c", "listen": [["tcp", "10.42.0.1", 3888]], "free": [["tcp", "0.0.0.0", 2181]]}
    -> {"listen": [0], "free": [98]}                             the errno of each, 0 where it listens or could
    <- {"reach": [["tcp", "10.42.0.2", 3888, "77e0"]]}
    -> {"reach": [["77e0", ""]]}                                 the token that came back, or why none did
    <- {"exit": true}                                            no answer; the ports are free once it has exited

Whoever connects is sent the token, so that a caller knows which host answered. The program writes no file, and ends
with its input, or after LIFE_S seconds. It uses the standard library alone, and runs on Python 3.9.

Every TCP connection ends with a reset. After an ordinary close, the kernel keeps the connection in the state TIME_WAIT
for a minute. That would block the port for a server that binds without SO_REUSEADDR, and it would look like a
connection that the server had made.
"""

from __future__ import annotations

import contextlib
import errno
import json
import os
import selectors
import signal
import socket
import struct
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
"""Maximum number of endpoints that a host connects to at a time."""
BACKLOG = 128
TOKEN_MAX_BYTES = 64
TIMED_OUT = "timed out"
LINGERING = -2
"""In place of an errno: the port is blocked only by the closed connections of a server without SO_REUSEADDR."""


def listener(protocol: str, address: str, port: int) -> socket.socket:
    """Returns a non-blocking TCP or UDP socket that listens at the address and port. Raises OSError."""
    sock = new_socket(protocol, address)
    try:
        if sock.type == socket.SOCK_STREAM:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # as servers do: a closed connection may linger
        if sock.family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        sock.bind((address, port))
        if sock.type == socket.SOCK_STREAM:
            sock.listen(BACKLOG)
        sock.setblocking(False)
    except OSError:
        sock.close()
        raise
    return sock


def new_socket(protocol: str, address: str) -> socket.socket:
    """Returns a TCP or UDP socket for the address's IP version. A TCP socket resets its connection when closed."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    if protocol != "tcp":
        return socket.socket(family, socket.SOCK_DGRAM)
    sock = socket.socket(family, socket.SOCK_STREAM)
    # A linger time of zero turns a close into a reset. The connections that a listener accepts inherit the option.
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    return sock


def answer(listeners: list[socket.socket], token: bytes) -> None:
    """Sends the token to every client that connects to one of the listeners. Never returns."""
    with selectors.DefaultSelector() as selector:
        for listening in listeners:
            selector.register(listening, selectors.EVENT_READ, listening)
        while True:
            for key, _ in selector.select():
                ready: socket.socket = key.data
                with contextlib.suppress(OSError):  # the caller is gone, and tries again if it wants to know
                    if ready not in listeners:  # the caller has hung up
                        selector.unregister(ready)
                        ready.close()
                    elif ready.type == socket.SOCK_STREAM:
                        # It stays open until the caller hangs up, because our reset could overtake the token.
                        connection = ready.accept()[0]
                        selector.register(connection, selectors.EVENT_READ, connection)
                        connection.sendall(token)
                    else:
                        ready.sendto(token, ready.recvfrom(TOKEN_MAX_BYTES)[1])


def reach(target: tuple[str, str, int, str]) -> tuple[str, str]:
    """Connects to a (protocol, address, port, expected token) target, with retries until the expected token comes back.

    Returns the last token received and "", or "" and the reason why no token came.
    """
    protocol, address, port, expected = target
    reason = ""
    for number in range(TRIES):
        time.sleep(PAUSE_S if number else 0)
        token_received, why = reach_once(protocol, address, port)
        if token_received == expected:
            return token_received, ""
        if not reason or reason == TIMED_OUT:  # a firewall limits how often it rejects, and then drops
            reason = why
    return token_received, "" if token_received else reason


def reach_once(protocol: str, address: str, port: int) -> tuple[str, str]:
    """Connects once, and returns the token received and "", or "" and the reason why no token came."""
    connected = False
    try:
        with new_socket(protocol, address) as connection:
            connection.settimeout(TRY_S)
            connection.connect((address, port))
            connected = protocol == "tcp"
            if not connected:
                connection.send(b"?")
            token_received = connection.recv(TOKEN_MAX_BYTES).decode("ascii", "replace")
            return token_received, "" if token_received else "connected, but nothing was sent back"
    except socket.timeout:
        return "", "connected, but nothing was sent back" if connected else TIMED_OUT
    except OSError as error:
        return "", os.strerror(error.errno).lower() if error.errno else str(error)


def errno_of(endpoint: list[Any], sockets: list[socket.socket]) -> int:
    """Tries to listen at a [protocol, address, port] endpoint, and on success appends the socket to `sockets`.

    Returns 0 on success, and otherwise the errno, LINGERING, or -1 for an error without an errno.
    """
    try:
        sockets.append(listener(*endpoint))
    except OSError as error:
        protocol, _, port = endpoint
        if error.errno == errno.EADDRINUSE and protocol == "tcp" and only_closed_connections_use(port):
            return LINGERING
        return error.errno or -1
    return 0


def only_closed_connections_use(port: int) -> bool:
    """Whether the host has TCP sockets on this port, and no process has any of them open."""
    inodes = []
    for table in ("/proc/net/tcp", "/proc/net/tcp6"):
        with contextlib.suppress(OSError), open(table, encoding="ascii") as lines:
            inodes += [fields[9] for fields in map(str.split, lines) if fields[1].endswith(":%04X" % port)]
    return set(inodes) == {"0"}


def main() -> None:
    """Answers requests from standard input until it ends, "exit" is requested, or the lifetime has passed."""
    signal.alarm(int(sys.argv[1]))

    def reply(**fields: Any) -> None:
        print(json.dumps(fields), flush=True)

    for line in iter(sys.stdin.readline, ""):
        request = json.loads(line)
        if "exit" in request:
            return
        if "reach" in request:
            with ThreadPoolExecutor(AT_ONCE) as pool:
                reply(reach=list(pool.map(reach, request["reach"])))
        else:
            listeners: list[socket.socket] = []
            tried: list[socket.socket] = []
            errors = [errno_of(endpoint, listeners) for endpoint in request["listen"]]
            free = [errno_of(endpoint, tried) for endpoint in request["free"]]
            for ready in tried:
                ready.close()
            threading.Thread(target=answer, args=(listeners, request["token"].encode()), daemon=True).start()
            reply(listen=errors, free=free)


if __name__ == "__main__":
    TRY_S *= float(os.environ.get("ONETHRONE_SLOWNESS", "1"))
    main()
