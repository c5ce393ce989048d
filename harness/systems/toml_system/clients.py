"""The clients of a TOML system: what the output of its commands, or of its driver, means.

`clients_on_host` runs them on a server's host.  Only an answer that is exactly what was asked for counts as a result.
Anything else has an unknown outcome, because a misread answer would accuse the system.

                          a driver's line        a command, with exit code 0
    write 7: done         ok                     anything but an error message
    read 7: found         ok 7                   7
    read 7: not found     ok                     nothing, and nothing unusual on stderr
    read_all              ok 1 2 3               the values
    append 3 7: done      ok 5 7, or ok          the list, with 7
    append 3 0            ok 5 7                 the list
    it did not happen     fail REASON            (an exit code in `not_written`, except after an append)
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Collection

import msgspec

from onethrone.harness.systems.toml_system.clients_on_host import QUOTED_MAX, READ_ALL_MAX
from onethrone.harness.workloads.connections import ClientSession, describe_error
from onethrone.harness.workloads.interface import (
    BurstLimits,
    ClientError,
    ClientNotStarted,
    Connect,
    OperationFailed,
    SocketLike,
)

_NUMBER = re.compile(r"[0-9]{1,18}")
_WORD = re.compile(r"""[^\s,;"'\[\]]+""")
_KEY = re.compile(r"(?!-[0-9])[^0-9]*([0-9]{1,18})")
"""A value, or a key that ends with it, such as `k7`."""
_ERROR = re.compile(r"""\W{0,9}(err|errors?|fail|failed|fatal)\b(?!"?: ?(null|false|0|""|\[\]))""", re.IGNORECASE)
"""How the output of a program begins that reports an error and still exits with 0, as curl and redis-cli do."""
_RESPONSE_BYTES_MAX = 6 * READ_ALL_MAX
"""JSON may need six bytes to escape one."""
_TRANSIT_S = 0.5
"""Seconds that the host has to report that a driver is still starting."""
_TIMED_OPENS = 8
"""Number of sessions after which we know how long a driver takes to start."""
_BURST_CPU_S = 2.0
"""A host has as many drivers for bursts as start in this much CPU time.  That bounds their memory, too."""
_COMMAND_BURSTS = BurstLimits(sessions=24, rate_per_s=20.0)


class Response(msgspec.Struct, frozen=True):
    """What `clients_on_host` responds."""

    code: int = -1
    stdout: str = ""
    stderr: str = ""
    error: str = ""
    """Why there is no answer."""
    starting: bool = False
    start_s: float = 0.0
    """The shortest time that a driver has taken to start; 0 if none was timed."""
    cpu_s: float = 0.0
    """The CPU time of the last start that was timed."""


class CommandClients:
    """Implements `Clients` and `CostlyClients`.  With `driver`, a `command` answers requests line by line.

    With `via`, the drivers are those of the application's client.
    """

    def __init__(
        self, port: int, not_written: Collection[int] = (), *, driver: bool = False, via: bool = False
    ) -> None:
        self._port = port
        self._not_written = not_written
        self._driver = driver
        self._via = via
        self._warnings: set[str] = set()
        self._starts_s: list[float] = []
        self._start_cpu_s = math.inf

    def connect(
        self, connect: Connect, deadline_s: float, *, burst: bool = False
    ) -> DriverRegisters | CommandRegisters:
        if not self._driver:
            return CommandRegisters(connect(self._port), deadline_s, self._not_written, self._warnings)
        session = DriverRegisters(connect(self._port), deadline_s)
        try:
            opened = session.open(burst=burst, via=self._via, start_s=self._known_start_s())
        except (ClientError, TimeoutError):
            session.close()
            raise
        if opened.start_s and opened.cpu_s:
            self._start_cpu_s = min(self._start_cpu_s, opened.cpu_s)
            self._starts_s = sorted([*self._starts_s, opened.start_s])[:_TIMED_OPENS]
        return session

    def connect_for_burst(self, connect: Connect, deadline_s: float) -> DriverRegisters | CommandRegisters:
        return self.connect(connect, deadline_s, burst=True)

    def burst_limits(self) -> BurstLimits:
        if not self._starts_s:
            return _COMMAND_BURSTS
        return BurstLimits(sessions=min(BurstLimits().sessions, math.ceil(_BURST_CPU_S / self._start_cpu_s)))

    def _known_start_s(self) -> float:
        """We remember it for the hosts, which forget it when their server restarts."""
        return self._starts_s[0] if len(self._starts_s) == _TIMED_OPENS else 0.0


class _HostSession(ClientSession):
    def _exchange(
        self, operation: str, value: int, within_s: float, transit_s: float = 0.0, key: int = 0, **fields: float
    ) -> Response:
        """Raises `OperationFailed` or `OutcomeUnknown`."""
        self._check_usable()
        request = json.dumps({"do": operation, "key": key, "value": value, "within_s": within_s, **fields}).encode()
        try:
            line = self._exchange_line(request, within_s + transit_s, _RESPONSE_BYTES_MAX)
            return msgspec.convert(json.loads(line), Response)
        except (OSError, EOFError, ValueError, RecursionError, msgspec.ValidationError) as error:
            raise self._fail(describe_error(error)) from None


class DriverRegisters(_HostSession):
    """Implements `ListClient` with a long-lived process."""

    def open(self, *, burst: bool, via: bool, start_s: float) -> Response:
        """Wait for a driver that has started.  Raises `ClientError` or TimeoutError."""
        response = self._exchange("open", 0, self._deadline_s, _TRANSIT_S, burst=burst, via=via, start_s=start_s)
        if response.error:
            raise ClientNotStarted(f"[clients] command: {_excerpt(response.error, 2 * QUOTED_MAX)}")
        if response.starting:
            raise TimeoutError("the client is still starting")
        return response

    def write(self, value: int) -> None:
        self._call("write", value, self._deadline_s)

    def read(self, value: int) -> int | None:
        return value if self._call("read", value, self._deadline_s) else None

    def read_all(self, deadline_s: float) -> list[int]:
        return self._call("read_all", 0, deadline_s)

    def append(self, key: int, value: int) -> list[int]:
        return self._call("append", value, self._deadline_s, key)

    def _call(self, operation: str, value: int, deadline_s: float, key: int = 0) -> list[int]:
        """The values after `ok`.  Raises `OperationFailed` or `OutcomeUnknown`."""
        response = self._exchange(operation, value, deadline_s, key=key)
        if response.error:
            raise self._fail(_excerpt(response.error, 2 * QUOTED_MAX))
        outcome, *words = response.stdout.split() or [""]
        if outcome in ("fail", "info"):
            reason = _excerpt(" ".join(words)) or "no reason given"
            raise OperationFailed(reason) if outcome == "fail" else self._fail(reason)
        if operation in ("read_all", "append"):
            fits, expected = all(map(_NUMBER.fullmatch, words)), "`ok` followed by the values"
        else:
            fits, expected = words in ([], [str(value)]), "`ok`" if operation == "write" else f"`ok {value}`, `ok`"
        if outcome != "ok" or not fits:
            raise self._fail(
                f"the client answered `{operation}` with {_excerpt(response.stdout)!r}; expected {expected}, `fail "
                "REASON` or `info REASON`"
            )
        return [int(word) for word in words]


class CommandRegisters(_HostSession):
    """Implements `ListClient` with one command for each operation.

    `warnings` is shared by all sessions.  It holds what the last successful read printed on stderr, without numbers.
    """

    def __init__(
        self, connection: SocketLike, deadline_s: float, not_written: Collection[int], warnings: set[str]
    ) -> None:
        super().__init__(connection, deadline_s)
        self._not_written = not_written
        self._warnings = warnings

    def write(self, value: int) -> None:
        stdout = self._call("write", value, self._deadline_s).stdout
        if _ERROR.match(stdout):
            raise self._fail(f"`write` exited with 0, but printed {_excerpt(stdout)!r}")

    def read(self, value: int) -> int | None:
        response = self._call("read", value, self._deadline_s)
        if response.stdout.strip():
            if set(parse_values(response.stdout) or ()) != {value}:
                raise self._fail(f"`read` printed {_excerpt(response.stdout)!r}, but must print {value} or nothing")
            if (warning := _warning(response)) not in self._warnings:
                self._warnings.clear()
                self._warnings.add(warning)
            return value
        self._check_stderr("read", response)
        return None

    def append(self, key: int, value: int) -> list[int]:
        response = self._call("append", value, self._deadline_s, key)
        values = parse_values(response.stdout)
        if values is None or (value and value not in values):  # of `push; print`, only the second may have worked
            expected = "the list, including the appended value" if value else "the list"
            raise self._fail(f"`append` printed {_excerpt(response.stdout)!r}, but must print {expected}")
        if not values:
            self._check_stderr("append", response)
        return values

    def _check_stderr(self, operation: str, response: Response) -> None:
        """A pipeline prints nothing, and exits with 0, when its first command fails."""
        if (warning := _warning(response)) and warning not in self._warnings:
            raise self._fail(f"`{operation}` exited with 0, but wrote to stderr: {_excerpt(response.stderr)}")

    def read_all(self, deadline_s: float) -> list[int]:
        stdout = self._call("read_all", 0, deadline_s).stdout
        values = parse_values(stdout)
        if values is None:
            stray = next((line for line in stdout.splitlines() if parse_values(line) is None), stdout)
            raise self._fail(f"`read_all` printed {_excerpt(stray)!r}, but must print only values")
        return values

    def _call(self, operation: str, value: int, deadline_s: float, key: int = 0) -> Response:
        """Run a command that has to exit with 0.  Raises `OperationFailed` or `OutcomeUnknown`."""
        response = self._exchange(operation, value, deadline_s, key=key)
        if response.code == 0:
            return response
        reason = _excerpt(response.error or response.stderr or response.stdout) or f"exit code {response.code}"
        has_two_steps = operation == "append" and value  # of `push; print`, only the second may have been refused
        if response.code in self._not_written and not response.error and not has_two_steps:
            raise OperationFailed(reason, response.code)
        raise self._fail(reason, response.code)


def parse_values(output: str) -> list[int] | None:
    """The values that a command printed, or None if it printed something else.

    Values may stand in quotes, in brackets, or at the end of keys.  Beside them, a line without a digit is a heading.
    """
    values = []
    words = False
    for line in output.splitlines():
        keys = [_KEY.fullmatch(word) for word in _WORD.findall(line)]
        words = words or bool(keys)
        if _ERROR.match(line) or (_NUMBER.search(line) and not all(keys)):
            return None
        values += [int(key[1]) for key in keys if key]
    return values if values or not words else None


def _warning(response: Response) -> str:
    return _NUMBER.sub("", response.stderr)[-QUOTED_MAX // 2 :]


def _excerpt(text: str, length: int = 200) -> str:
    """A host's text on one line, safe for a terminal."""
    line = " ".join(text[: 4 * length].split())[:length]
    return "".join(character if character.isprintable() else "?" for character in line)
