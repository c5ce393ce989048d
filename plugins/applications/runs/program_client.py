"""Sends requests to the user's client program, and interprets its answers. Implements `ApplicationClient`.

`plugins.applications.application_on_host` relays each request to the program's stdin. The program gets one request at a
time, and may take as long as it likes:

    ok                                              it succeeded (`ok`)
    fail REASON, or the program is not running      it certainly did not happen (`fail`)
    info REASON, or the program exits meanwhile     it may have happened (`info`)

A program that is stuck or dead at the end cannot list its values. We then ask a second copy of it, so that lost and
duplicate writes can still be found. The copy never gets a write, so it cannot make the program look recovered.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterator

import msgspec

from onethrone.checker.text.plural import plural
from onethrone.errors import ConnectionRefused
from onethrone.harness.workloads.connections import describe_error, disconnect, remaining_s
from onethrone.plugins.system_files import driver_protocol
from onethrone.systems import ClientError, OperationFailed, OutcomeUnknown, SocketLike

RESPONSE_BYTES_MAX = 64 << 20
FINAL_ANSWER_S = 10.0
"""Seconds that the program gets for an answer at the end of a run, before we turn to a second copy."""
FINAL_ATTEMPTS = 4
"""How often in a row the program may fail the final list. One failure may only be a stale connection in its pool."""
FIRST_VALUES = 20
"""How many of the first acknowledged values we remember, to recognize a copy that has started with an empty table."""
_NEVER_ANSWERED = (
    "the program has not answered any request. It must read each line from stdin as it arrives, and print and flush "
    "a line on stdout that begins with ok, fail or info"
)


class _Response(msgspec.Struct, frozen=True):
    """A response of `application_on_host`."""

    answer: str | None
    """The program's answer, or None if it gave none."""
    surplus: str = ""
    """An answer that the program has printed without a request, or "" if it never has."""


class ProgramClient:
    """Sends requests to one client program. Thread-safe.

    Args:
        connect: Opens a connection to the relay on the program's host. Raises ConnectionRefused if it is not running.
        ask_copy: Asks a second copy of the program for `read_all` within the given seconds, and returns the response.
    """

    in_flight_max = 1
    finish_s = FINAL_ANSWER_S

    def __init__(self, connect: Callable[[], SocketLike], ask_copy: Callable[[float], bytes]) -> None:
        self._connect = connect
        self._ask_copy = ask_copy
        self._lock = threading.Lock()
        self._connections: set[SocketLike] = set()
        self._abandonments = 0
        self._has_answered = False
        self._surplus = ""
        self._first_values: set[int] = set()
        self._final_failures = 0

    def send(self, value: int | None) -> None:
        """Asks the program to write `value`, and waits for its answer without a timeout. Raises `ClientError`."""
        assert value is not None, "a client program only gets writes"
        driver_protocol.parse_answer("write", value, self._ask(f"write {value}", None))
        if len(self._first_values) < FIRST_VALUES:
            self._first_values.add(value)

    def list_values(self, timeout_s: float, *, is_final: bool = False) -> list[int]:
        """Asks the program for all stored values, and returns them. Raises `ClientError`.

        With `is_final`, a second copy of the program is asked instead once earlier final calls have hung or kept
        failing.
        """
        if not is_final:
            return self._own_list(timeout_s)
        # There is no way back from the copy: if it has recreated the table, the program's list would lack values, too.
        if self._final_failures >= FINAL_ATTEMPTS and not self._surplus:
            return self._list_of_copy(timeout_s)
        asked_at = time.monotonic()
        try:
            values = self._own_list(min(timeout_s, FINAL_ANSWER_S))
        except ClientError:
            is_stuck = time.monotonic() - asked_at >= FINAL_ANSWER_S
            self._final_failures = FINAL_ATTEMPTS if is_stuck else self._final_failures + 1
            raise
        self._final_failures = 0
        return values

    def abandon(self) -> None:
        """Stops waiting for the request in flight. The program keeps working on it, and its answer is dropped."""
        with self._lock:
            self._abandonments += 1
            for connection in self._connections:
                disconnect(connection)

    def _own_list(self, timeout_s: float) -> list[int]:
        """Sends `read_all` to the running program, and returns the values.

        Raises `ClientError` if that fails, or if the program has ever printed an answer without a request.
        """
        answer = self._ask("read_all", timeout_s)
        if self._surplus:
            raise OutcomeUnknown(
                f"the program printed {driver_protocol.excerpt(self._surplus)!r} without a request, so its answers may "
                "belong to other requests. It must print exactly one answer for each request, and log to stderr"
            )
        return driver_protocol.parse_answer("read_all", 0, answer)

    def _list_of_copy(self, timeout_s: float) -> list[int]:
        """Starts a second copy of the program, and returns the stored values that it lists.

        Raises `ClientError` if that fails, or if all of the first writes are missing, as the copy may have wiped them.
        """
        answer = _decode(self._ask_copy(timeout_s)).answer
        if answer is None:
            raise OutcomeUnknown("neither the program nor a second copy of it answered `read_all`")
        values = driver_protocol.parse_answer("read_all", 0, answer)
        if self._first_values and self._first_values.isdisjoint(values):
            raise OutcomeUnknown(
                f"the program did not answer `read_all`, and a second copy listed none of the first "
                f"{plural(len(self._first_values), 'value')}, so it may have recreated its table"
            )
        return values

    def _ask(self, request: str, timeout_s: float | None) -> str:
        """Sends one request, and returns the program's answer. Raises `ClientError` if there is none."""
        deadline = None if timeout_s is None else time.monotonic() + timeout_s
        abandonments = self._abandonments
        with self._connection(abandonments) as connection:
            try:
                connection.sendall(f"{request}\n".encode())
                line = _read_line(connection, deadline)
            except (OSError, EOFError) as error:
                raise OutcomeUnknown(self._why_no_answer(error, abandonments)) from None
        response = _decode(line)
        self._surplus = self._surplus or response.surplus
        if response.answer is None:
            raise OutcomeUnknown("the program exited or closed its stdout before it answered")
        self._has_answered = True
        return response.answer

    @contextlib.contextmanager
    def _connection(self, abandonments: int) -> Iterator[SocketLike]:
        """Yields a new connection to the program, which is closed after the block or by `abandon`.

        Raises `OperationFailed` if the program is not running, or if `abandon` was called since the request began.
        `abandonments` is the number of such calls at that time.
        """
        try:
            connection = self._connect()
        except ConnectionRefused:
            raise OperationFailed("the program is not running") from None
        try:
            with self._lock:
                if self._abandonments != abandonments:
                    raise OperationFailed("the traffic stopped before the request was sent")
                self._connections.add(connection)
            yield connection
        finally:
            with self._lock:
                self._connections.discard(connection)
                disconnect(connection)

    def _why_no_answer(self, error: Exception, abandonments: int) -> str:
        """Returns the reason to record for a request whose connection ended with `error`."""
        if self._abandonments != abandonments:
            return "the program had not answered when we stopped waiting" if self._has_answered else _NEVER_ANSWERED
        return describe_error(error)


def _read_line(connection: SocketLike, deadline: float | None) -> bytes:
    """Returns the response line, by `deadline` (`time.monotonic`) if there is one. Raises OSError or EOFError."""
    line = bytearray()
    while not line.endswith(b"\n"):
        connection.settimeout(None if deadline is None else remaining_s(deadline))
        data = connection.recv(1 << 16)
        if not data:
            raise EOFError("the program exited before it answered")
        line += data
        if len(line) > RESPONSE_BYTES_MAX:
            raise EOFError("the answer is too long")
    return bytes(line)


def _decode(line: bytes) -> _Response:
    """Parses the JSON line that carries the client program's answer. Raises `OutcomeUnknown` if it is invalid."""
    try:
        return msgspec.json.decode(line, type=_Response)
    except msgspec.DecodeError as error:
        raise OutcomeUnknown(f"the response from the program's host is invalid: {error}") from None
