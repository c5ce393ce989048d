"""The client for OVSDB. It sends transactions to this host's server as JSON-RPC (RFC 7047)."""

from __future__ import annotations

import json
import socket
import sys
from typing import Any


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


def main() -> None:
    """Answers each "write", "read" or "read_all" request on standard input with one line."""
    server = socket.socket(socket.AF_UNIX)
    if server.connect_ex("db.sock"):
        sys.exit("ovsdb-server is not accepting connections")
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


if __name__ == "__main__":
    main()
