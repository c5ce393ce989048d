"""The client for our small test servers that embed a third-party library. Requests and responses are JSON lines.

    {"write": 7}      {"done": true}, {"refused": reason} or {"unknown": reason}
    {"read": 7}       {"done": true} or {"done": false}
    {"read_all": 1}   {"done": [1, 2, 7]}

A call raises `OperationFailed` if the request was never sent, or if the server refused it. Any other error is
`OutcomeUnknown`.
"""

from __future__ import annotations

import json
from typing import Any

from onethrone.harness.workloads.connections import ClientSession, describe_error
from onethrone.systems import Connect, OperationFailed

RESPONSE_BYTES_MAX = 64 << 20


class JsonLinesClients:
    """Opens sessions with a server that speaks the JSON lines protocol. Implements `Clients`."""

    def __init__(self, port: int) -> None:
        self._port = port

    def connect(self, connect: Connect, deadline_s: float) -> JsonLinesRegisters:
        return JsonLinesRegisters(connect(self._port), deadline_s)


class JsonLinesRegisters(ClientSession):
    """A session that writes and reads registers by the JSON lines protocol. Implements `RegisterClient`."""

    def write(self, value: int) -> None:
        self.call("write", value, self.deadline_s)

    def read(self, value: int) -> int | None:
        return value if self.call("read", value, self.deadline_s) is True else None

    def read_all(self, deadline_s: float) -> list[int]:
        values = self.call("read_all", 1, deadline_s)
        if not isinstance(values, list) or not all(type(value) is int for value in values):
            raise self.fail("the response is not a list of numbers")
        return values

    def call(self, operation: str, value: int | str, deadline_s: float) -> Any:
        """Send one request, and return its result. Raises `ClientError`."""
        self.check_usable()
        request = json.dumps({operation: value}).encode()
        try:
            response = json.loads(self.exchange_line(request, deadline_s, RESPONSE_BYTES_MAX))
            ((outcome, result),) = response.items()
        except (OSError, EOFError, ValueError, AttributeError, RecursionError) as error:
            raise self.fail(describe_error(error)) from None
        if outcome == "refused":
            raise OperationFailed(str(result))
        if outcome != "done":
            raise self.fail(str(result))
        return result
