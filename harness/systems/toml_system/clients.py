"""Clients of a described system: its commands, run on a server's host by `commands_on_host`."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Collection
from typing import Any

from onethrone.harness.systems.toml_system.commands_on_host import READ_ALL_MAX
from onethrone.harness.workloads.base import Connect, OperationFailed, SocketLike
from onethrone.harness.workloads.connections import ClientSession, describe_error

_NUMBERS = re.compile(r"\d{1,18}")
_ANSWER_MAX = 6 * READ_ALL_MAX
"""Maximum number of bytes of an answer: JSON may take six for one."""


class CommandClients:
    """See `harness.workloads.base.Clients`."""

    def __init__(self, port: int, not_written: Collection[int]) -> None:
        self._port = port
        self._not_written = not_written

    def connect(self, connect: Connect, deadline_s: float) -> CommandRegisters:
        return CommandRegisters(connect(self._port), deadline_s, self._not_written)


class CommandRegisters(ClientSession):
    """See `harness.workloads.base.RegisterClient`."""

    def __init__(self, connection: SocketLike, deadline_s: float, not_written: Collection[int]) -> None:
        super().__init__(connection, deadline_s)
        self._not_written = not_written

    def write(self, value: int) -> None:
        self._call("write", self._deadline_s, value)

    def read(self, value: int) -> int | None:
        found = _NUMBERS.findall(self._call("read", self._deadline_s, value))
        return int(found[-1]) if found else None

    def read_all(self, deadline_s: float) -> list[int]:
        return [int(number) for number in _NUMBERS.findall(self._call("read_all", deadline_s))]

    def _call(self, what: str, deadline_s: float, value: int = 0) -> str:
        """What the command printed.  Raises `OperationFailed` or `Unknown`."""
        self._check_usable()
        request = {"do": what, "value": value, "within_s": deadline_s}
        try:
            answer = self._answer(json.dumps(request).encode() + b"\n", time.monotonic() + deadline_s)
            code, printed = int(answer["code"]), answer["printed"]
        except (OSError, EOFError, ValueError, KeyError, TypeError) as error:
            raise self._break(describe_error(error)) from None
        if code == 0 and isinstance(printed, str):
            return printed
        why = "it took too long, or printed too much" if printed is None else str(printed).strip()[:200]
        if what == "write" and code in self._not_written:
            raise OperationFailed(why or f"exit code {code}", code)
        raise self._break(why or f"exit code {code}", code)

    def _answer(self, request: bytes, until: float) -> dict[str, Any]:
        """Raises OSError, EOFError, ValueError."""
        self._connection.settimeout(max(0.01, until - time.monotonic()))
        self._connection.sendall(request)
        parts: list[bytes] = []
        size = 0
        while not (parts and parts[-1].endswith(b"\n")):
            left_s = until - time.monotonic()
            if left_s <= 0:
                raise TimeoutError
            self._connection.settimeout(left_s)
            part = self._connection.recv(1 << 16)
            size += len(part)
            if not part or size > _ANSWER_MAX:
                raise EOFError("the answer is cut off, or too long")
            parts.append(part)
        found: dict[str, Any] = json.loads(b"".join(parts))
        return found
