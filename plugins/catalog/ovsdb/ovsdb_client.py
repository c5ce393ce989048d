"""The client and the poll for OVSDB. They talk to this host's server in JSON-RPC (RFC 7047).

python3 client.py serve                   answer "write 7", "read 7" and "read_all", line by line
python3 client.py poll CONTROL DATABASE   answer each line with the start of `ovs-appctl cluster/status`
"""

from __future__ import annotations

import json
import socket
import sys
import time
from typing import Any

LISTEN_S = 1.0
"""Seconds to wait for the server's socket. After a restart, a client is often ready before its server."""


def transact(server: socket.socket, operation: dict[str, Any]) -> Any:
    """Runs one operation on the table `values`, and returns its result. Exits if the server reports an error."""
    request = {"id": 0, "method": "transact", "params": ["onethrone", {"table": "values", **operation}]}
    server.sendall(json.dumps(request).encode())
    response = receive(server)
    results = response.get("result") or [response]
    if errors := [result["error"] for result in results if result.get("error")]:
        sys.exit(f"ovsdb-server answered: {errors[0]}")  # the outcome is unknown: it may have reached the log
    return results[0]


def receive(server: socket.socket) -> Any:
    """Returns the server's next message. JSON-RPC has no framing, so this reads until the JSON is complete."""
    text = b""
    while True:
        text += server.recv(1 << 20) or sys.exit("ovsdb-server closed the connection")
        try:
            return json.loads(text)
        except ValueError:
            continue


def select(server: socket.socket, *condition: object) -> list[int]:
    """Returns the stored values that meet a condition, such as `">", 0`."""
    rows = transact(server, {"op": "select", "where": [["value", *condition]], "columns": ["value"]})["rows"]
    return [row["value"] for row in rows]


def serve() -> None:
    """Answers each "write", "read" or "read_all" request on standard input with one line."""
    server = socket.socket(socket.AF_UNIX)
    deadline = time.monotonic() + LISTEN_S
    while server.connect_ex("db.sock"):
        if time.monotonic() > deadline:
            sys.exit("ovsdb-server is not accepting connections")
        time.sleep(0.02)
    for request, *argument in map(str.split, sys.stdin):
        if request == "write":
            transact(server, {"op": "insert", "row": {"value": int(argument[0])}})
            print("ok", flush=True)
        elif request == "read":
            print("ok", *select(server, "==", int(argument[0])), flush=True)
        else:
            # A write returns once this server has applied it, and with it every earlier write.
            transact(server, {"op": "insert", "row": {"value": -1}})
            print("ok", *select(server, ">", 0), flush=True)


def poll(control: str, database: str) -> None:
    """Prints the server's role, term, leader and vote for each line of input. A semicolon ends each field.

    `control` is the server's control socket. An attached server may restart meanwhile, so each poll connects anew.
    """
    request = json.dumps({"id": 0, "method": "cluster/status", "params": [database]}).encode()
    for _ in sys.stdin:
        try:
            with socket.socket(socket.AF_UNIX) as server:
                server.connect(control)
                server.sendall(request)
                response = receive(server)
            status = response.get("result") or response["error"]
        except OSError as error:
            status = f"cannot ask ovsdb-server at {control}: {error}"
        # The second paragraph has counters, with which no two answers would be the same.
        print(*(f"{line};" for line in status.partition("\n\n")[0].splitlines()), flush=True)


if __name__ == "__main__":
    if sys.argv[1] == "poll":
        poll(*sys.argv[2:])
    else:
        serve()
