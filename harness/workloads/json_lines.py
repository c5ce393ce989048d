"""Registers in servers of ours that run on somebody's library: one JSON object a line, and one back.

    {"write": 7}      {"done": true}, {"refused": why} or {"unknown": why}
    {"read": 7}       {"done": true} or {"done": false}
    {"read_all": 1}   {"done": [1, 2, 7]}

A call ends in one of three ways (`harness.workloads.base`).  `OperationFailed`: the request never left, or the server refused
it.  `Unknown`: anything else.
"""

from __future__ import annotations

import json
import time
from typing import Any

from onethrone.harness.workloads.base import Connect, OperationFailed
from onethrone.harness.workloads.connections import ClientSession, describe_error

ANSWER_BYTES_MAX = 64 << 20


class JsonLinesClients:
    """See `harness.workloads.base.Clients`."""

    def __init__(self, port: int) -> None:
        self._port = port

    def connect(self, connect: Connect, deadline_s: float) -> JsonLinesRegisters:
        return JsonLinesRegisters(connect(self._port), deadline_s)


class JsonLinesRegisters(ClientSession):
    """See `harness.workloads.base.RegisterClient`."""

    def write(self, value: int) -> None:
        self._call("write", value, self._deadline_s)

    def read(self, value: int) -> int | None:
        return value if self._call("read", value, self._deadline_s) is True else None

    def read_all(self, deadline_s: float) -> list[int]:
        found = self._call("read_all", 1, deadline_s)
        if not isinstance(found, list) or not all(type(value) is int for value in found):
            raise self._break("the answer is not a list of numbers")
        return found

    def _call(self, what: str, value: int, deadline_s: float) -> Any:
        """What was done.  Raises `OperationFailed` or `Unknown`."""
        self._check_usable()
        try:
            answer = json.loads(self._exchange(json.dumps({what: value}).encode() + b"\n", deadline_s))
            ((how, result),) = answer.items()
        except (OSError, EOFError, ValueError, AttributeError, RecursionError) as error:
            raise self._break(describe_error(error)) from None
        if how == "refused":
            raise OperationFailed(str(result))
        if how != "done":
            raise self._break(str(result))
        return result

    def _exchange(self, request: bytes, deadline_s: float) -> bytes:
        """The answer, a whole line.  The server sends nothing without a request."""
        deadline = time.monotonic() + deadline_s
        self._connection.settimeout(deadline_s)
        self._connection.sendall(request)
        answer = bytearray()
        while not answer.endswith(b"\n"):
            left_s = deadline - time.monotonic()
            if left_s <= 0:
                raise TimeoutError
            self._connection.settimeout(left_s)
            data = self._connection.recv(65536)
            if not data or len(answer) > ANSWER_BYTES_MAX:
                raise EOFError("the answer is cut off, or too long")
            answer += data
        return bytes(answer)
