"""A connection to the Kafka server on this host, and the loop of a driver (docs/system-files.md, "Drivers").

Kafka's clients look for the leader and retry, but a driver has to ask one server once. So we use only the messages of
kafka-python, and send them ourselves.
"""

from __future__ import annotations

import socket
import sys
from collections.abc import Callable, Iterable
from typing import Any, BinaryIO

from kafka import errors
from kafka.protocol.api_header import ResponseClassRegistry


class KafkaError(Exception):
    """The server answered with an error code, or could not be asked."""


class NotWritten(KafkaError):
    """A write certainly did not happen."""


def error_name(code: int) -> str:
    """Returns Kafka's name for an error code, such as NOT_ENOUGH_REPLICAS."""
    return str(errors.for_code(code).message)


def check(code: int) -> None:
    """Raises KafkaError unless a response's error code means success."""
    if code:
        raise KafkaError(error_name(code))


class Connection:
    """Sends one request at a time to a port of this host. After an error, the next request connects again."""

    def __init__(self, port: int, timeout_s: float | None = None) -> None:
        self._port, self._timeout_s = port, timeout_s
        self._stream: BinaryIO | None = None

    def call(self, request: Any) -> Any:
        """Returns the response to a request, or None for a request that gets no response. Raises KafkaError."""
        request.with_header(client_id="onethrone")
        try:
            return self._exchange(request)
        except OSError as error:
            self._stream = None
            raise KafkaError(error.strerror or str(error)) from None

    def _exchange(self, request: Any) -> Any:
        if self._stream is None:
            with socket.create_connection(("127.0.0.1", self._port), self._timeout_s) as connection:
                self._stream = connection.makefile("rwb")  # type: ignore[assignment]
        assert self._stream is not None
        self._stream.write(request.encode(header=True, framed=True))
        self._stream.flush()
        if not request.expect_response():
            return None
        size = int.from_bytes(_read(self._stream, 4), "big")
        response_class = ResponseClassRegistry.get_response_class(request.header)
        return response_class.decode(_read(self._stream, size), header=True)


def _read(stream: BinaryIO, size: int) -> bytes:
    data = stream.read(size)
    if len(data) < size:
        raise OSError("the server closed the connection")
    return data


def serve(write: Callable[[int], None], has: Callable[[int], bool], read_all: Callable[[], Iterable[int]]) -> None:
    """Answers each request on standard input with one line. The three functions raise KafkaError."""
    for request, *arguments in map(str.split, sys.stdin):
        try:
            values: Iterable[object] = []
            if request == "write":
                write(int(arguments[0]))
            elif request == "read_all":
                values = list(read_all())
            elif has(int(arguments[0])):
                values = arguments
            print("ok", *values, flush=True)
        except KafkaError as error:
            is_unknown = request == "write" and not isinstance(error, NotWritten)
            print("info" if is_unknown else "fail", error, flush=True)
