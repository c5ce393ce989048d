"""A driver for etcd (see docs/system-files.md). It keeps one connection to the JSON gateway of this host's server."""

from __future__ import annotations

import base64
import http.client
import json
import sys
from typing import Any

ERRORS = (OSError, http.client.HTTPException)

server = http.client.HTTPConnection("127.0.0.1", 2379)


def call(endpoint: str, **request: Any) -> Any:
    """Sends one request, and returns the decoded response. Raises one of ERRORS."""
    server.request("POST", f"/v3/kv/{endpoint}", json.dumps(request).encode())
    response = server.getresponse()
    body = response.read()
    if response.status != 200:
        raise http.client.HTTPException(body.decode())
    return json.loads(body)


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def words_of(pair: dict[str, str]) -> list[str]:
    return base64.b64decode(pair.get("value", "")).decode().split()


def append(key: str, value: str) -> list[str]:
    """Appends `value` to a list by compare-and-set, and returns the words of the answer. The value 0 only reads."""
    name = encoded(f"lists/{key}")
    try:
        (pair,) = call("range", key=name).get("kvs", [{}])
    except ERRORS as error:
        server.close()
        return ["fail", *str(error).split()]
    values = words_of(pair)
    if value == "0":
        return ["ok", *values]
    compare = {"key": name, "target": "VERSION", "result": "EQUAL", "version": pair.get("version", 0)}
    put = {"request_put": {"key": name, "value": encoded(" ".join([*values, value]))}}
    if call("txn", compare=[compare], success=[put]).get("succeeded"):
        return ["ok", *values, value]
    return ["fail", "another client changed the list first"]


def answer(operation: str, *arguments: str) -> list[str]:
    """Performs one operation, and returns the words of the answer. Raises one of ERRORS."""
    if operation == "append":
        return append(*arguments)
    if operation == "write":
        call("put", key=encoded(f"values/{arguments[0]}"), value=encoded(arguments[0]))
        return ["ok"]
    if operation == "read":
        found = call("range", key=encoded(f"values/{arguments[0]}"))
    else:
        found = call("range", key=encoded("values/"), range_end=encoded("values0"))
    return ["ok", *(word for pair in found.get("kvs", []) for word in words_of(pair))]


def serve() -> None:
    """Answers each request on standard input with one line."""
    for line in sys.stdin:
        try:
            print(*answer(*line.split()), flush=True)
        except ERRORS as error:
            server.close()
            is_uncertain = line.startswith(("write", "append")) and not isinstance(error, ConnectionRefusedError)
            print("info" if is_uncertain else "fail", *str(error).split(), flush=True)


if __name__ == "__main__":
    serve()
