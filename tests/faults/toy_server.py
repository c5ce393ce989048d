#!/usr/bin/python3
"""A server whose only purpose is to show what a fault does to it.  n1 always leads.

    toy serve HOST             starts the process toy-main on port 7000, and each toy-worker on the next port
    toy ask ADDRESS WORD...    sends one request to toy-main at that address, and prints the answer
    toy drive                  a client driver, which sends each write to the local toy-main

Each process answers the request `check` by reading its clock, syncing a write and looking up a name.
toy-main also echoes UDP packets.  The last worker runs in a session of its own, as a daemon does.
"""

from __future__ import annotations

import errno
import json
import os
import signal
import socket
import socketserver
import sys
import threading
import time
from typing import Any

PORT = 7000
WORKERS = {"n1": 0, "n2": 0, "n3": 2}
"""The number of processes beside toy-main, by host."""
counts = {"write": 0, "step-down": 0}
members = {"n1", "n2", "n3"}


def check() -> dict[str, Any]:
    answer: dict[str, Any] = {"clock_s": time.time(), "write_error": "", "resolves": True, **counts}
    path, began_s = f"data/check-{os.getpid()}-{threading.get_ident()}", time.monotonic()
    try:
        with open(path, "wb", buffering=0) as file:
            os.unlink(path)
            file.write(b"x" * 4096)
            os.fsync(file.fileno())
    except OSError as error:
        answer["write_error"] = errno.errorcode[error.errno or 0]
    answer["sync_s"] = time.monotonic() - began_s
    try:
        socket.getaddrinfo("n1.lab.internal.", PORT, socket.AF_INET)
    except OSError:
        answer["resolves"] = False
    return answer


class Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        request, _, member = self.rfile.readline().decode().strip().partition(" ")
        if request in counts:
            counts[request] += 1
        elif request == "add":
            members.add(member)
        elif request == "remove":
            members.discard(member)
        self.wfile.write((json.dumps(check()) if request == "check" else "\n".join(sorted(members))).encode())


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Clients that a fault has made wait are gone before they get their answer."""


def listen(name: str, port: int) -> Server:
    with open("/proc/self/comm", "w") as comm:
        comm.write(name)
    return Server(("", port), Handler)


def serve(host: str, workers: int) -> None:
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))  # process 1 of a container needs a handler
    os.makedirs("data", exist_ok=True)
    with open("data/log", "ab") as log:  # something for the data faults to corrupt
        log.write(b"started\n" * 100)
    for number in range(1, workers + 1):
        if os.fork() == 0:
            if number == workers:
                os.setsid()
            listen("toy-worker", PORT + number).serve_forever(3600)
    threading.Thread(target=listen("toy-main", PORT).serve_forever, args=(3600,), daemon=True).start()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as echo:
        echo.bind(("", PORT))
        print("leads" if host == "n1" else "follows n1", flush=True)
        while True:
            packet, sender = echo.recvfrom(2000)
            try:
                echo.sendto(packet, sender)
            except OSError:  # a firewall rule has dropped it
                continue


def ask(address: str, *words: str) -> str:
    with socket.create_connection((address, PORT), 5) as connection:
        connection.sendall(" ".join(words).encode() + b"\n")
        return connection.makefile().read()


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        serve(sys.argv[2], WORKERS[sys.argv[2]])
    elif sys.argv[1] == "ask":
        print(ask(*sys.argv[2:]))
    else:
        for line in sys.stdin:
            if line.startswith("write"):
                ask("127.0.0.1", "write")
            print("ok", flush=True)
