"""Looks at the toy server from a host, and prints what is wrong with it.  It shares nothing with the injector.

    observer.py processes WORKERS               reads /proc
    observer.py requests WORKERS PATIENCE_S     asks each process to read its clock, sync a write and look up a name
    observer.py packets ADDRESS PATIENCE_S      on a peer: sends UDP packets to the server, and connects to it
    observer.py writes                          measures how many writes the server gets

The output maps each symptom to the processes that show it, such as {"stopped": ["toy-worker", "toy-worker"]}.
"""

from __future__ import annotations

import json
import os
import socket
import sys
import time
from collections.abc import Iterator
from typing import Any

PORT = 7000
SLOW_S = 0.15
"""A sync or a round trip that takes longer is a symptom."""
PACKETS = 20
BURST_WRITES_PER_S = 30

Symptoms = Iterator[tuple[str, str]]
"""Each symptom, with the name of the process that shows it."""


def expected_names(workers: str) -> list[str]:
    return ["toy-main"] + ["toy-worker"] * int(workers)


def processes(workers: str) -> Symptoms:
    missing = expected_names(workers)
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            with open(f"/proc/{pid}/stat") as stat:
                name, _, fields = stat.read().partition("(")[2].rpartition(") ")
        except OSError:
            continue
        if not name.startswith("toy-") or fields[0] in "ZX":
            continue
        if name in missing:
            missing.remove(name)
        else:
            yield "left over", name
        if fields[0] in "Tt":
            yield "stopped", name
    for name in missing:
        yield "missing", name


def check(port: int, patience_s: float) -> dict[str, Any]:
    with socket.create_connection(("127.0.0.1", port), patience_s) as connection:
        connection.sendall(b"check\n")
        return dict(json.loads(connection.makefile().read()))


def requests(workers: str, patience_s: str) -> Symptoms:
    for port, name in enumerate(expected_names(workers), PORT):
        asked_s = time.time()
        try:
            answer = check(port, float(patience_s))
        except (OSError, ValueError):
            yield "no answer", name
            continue
        if not asked_s - 1 < answer["clock_s"] < time.time() + 1:
            yield "wrong clock", name
        if answer["write_error"]:
            yield answer["write_error"], name
        if answer["sync_s"] > SLOW_S:
            yield "slow sync", name
        if not answer["resolves"]:
            yield "lookup fails", name


def echoes(address: str, patience_s: float) -> list[tuple[int, float]]:
    """The number of each packet that came back, and how many seconds after the first one was sent."""
    received: list[tuple[int, float]] = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        began_s = time.monotonic()
        for number in range(PACKETS):
            try:
                sock.sendto(b"%1000d" % number, (address, PORT))
            except OSError:  # a firewall rule has dropped it
                continue
        while True:
            is_complete = len(dict(received)) == PACKETS
            sock.settimeout(0.01 if is_complete else max(0.001, began_s + patience_s - time.monotonic()))
            try:
                received.append((int(sock.recv(2000)), time.monotonic() - began_s))
            except (OSError, ValueError):
                return received


def packets(address: str, patience_s: str) -> Symptoms:
    received = echoes(address, float(patience_s))
    numbers = list(dict(received))
    if len(numbers) < PACKETS:
        yield "packets lost", "toy-main"
    if len(received) > len(numbers):
        yield "packets doubled", "toy-main"
    if numbers != sorted(numbers):
        yield "packets reordered", "toy-main"
    if any(delay_s > SLOW_S for _, delay_s in received):
        yield "packets late", "toy-main"
    try:
        socket.create_connection((address, PORT), float(patience_s)).close()
    except ConnectionRefusedError:
        yield "connection refused", "toy-main"
    except OSError:
        yield "no connection", "toy-main"


def writes() -> Symptoms:
    before, began_s = check(PORT, 30), time.monotonic()
    time.sleep(0.3)  # the length of the sample
    if (check(PORT, 30)["write"] - before["write"]) / (time.monotonic() - began_s) > BURST_WRITES_PER_S:
        yield "burst of writes", "toy-main"


if __name__ == "__main__":
    found: dict[str, list[str]] = {}
    for symptom, process in sorted(globals()[sys.argv[1]](*sys.argv[2:])):
        found.setdefault(symptom, []).append(process)
    print(json.dumps(found))
