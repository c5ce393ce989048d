"""The clients of a TOML system: its commands, which `commands_on_host` runs on a server's host."""

from __future__ import annotations

import json
import re
from collections.abc import Collection

from onethrone.harness.systems.toml_system.commands_on_host import READ_ALL_MAX
from onethrone.harness.workloads.connections import ClientSession, describe_error
from onethrone.harness.workloads.interface import Connect, OperationFailed, SocketLike

_NUMBERS = re.compile(r"\d{1,18}")
_RESPONSE_BYTES_MAX = 6 * READ_ALL_MAX
"""JSON may need six bytes to escape one."""


class CommandClients:
    """Implements `Clients`."""

    def __init__(self, port: int, not_written: Collection[int]) -> None:
        self._port = port
        self._not_written = not_written

    def connect(self, connect: Connect, deadline_s: float) -> CommandRegisters:
        return CommandRegisters(connect(self._port), deadline_s, self._not_written)


class CommandRegisters(ClientSession):
    """Implements `RegisterClient`."""

    def __init__(self, connection: SocketLike, deadline_s: float, not_written: Collection[int]) -> None:
        super().__init__(connection, deadline_s)
        self._not_written = not_written

    def write(self, value: int) -> None:
        self._call("write", self._deadline_s, value)

    def read(self, value: int) -> int | None:
        numbers = _NUMBERS.findall(self._call("read", self._deadline_s, value))
        return int(numbers[-1]) if numbers else None

    def read_all(self, deadline_s: float) -> list[int]:
        return [int(number) for number in _NUMBERS.findall(self._call("read_all", deadline_s))]

    def _call(self, command: str, deadline_s: float, value: int = 0) -> str:
        """Run a command, and return its output.  Raises `OperationFailed` or `OutcomeUnknown`."""
        self._check_usable()
        request = {"do": command, "value": value, "within_s": deadline_s}
        try:
            response = json.loads(self._exchange_line(json.dumps(request).encode(), deadline_s, _RESPONSE_BYTES_MAX))
            code, output = int(response["code"]), response["printed"]
        except (OSError, EOFError, ValueError, KeyError, TypeError) as error:
            raise self._fail(describe_error(error)) from None
        if code == 0 and isinstance(output, str):
            return output
        reason = "it took too long, or printed too much" if output is None else str(output).strip()[:200]
        if command == "write" and code in self._not_written:
            raise OperationFailed(reason or f"exit code {code}", code)
        raise self._fail(reason or f"exit code {code}", code)
