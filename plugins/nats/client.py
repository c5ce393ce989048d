"""Registers in NATS JetStream: a value is a message in a stream.

The value 7 is a message with the subject `S8.7`, in the stream S8. Values go to all streams in turn. A write raises
`OperationFailed` if no server accepted the message because the stream had no leader. Any other error, including one
that the server reports, is `OutcomeUnknown`.

Only a stream's leader serves reads, whichever server the session is on. A server that knows no leader may answer
`read_all` from its own copy. We reject such a response, because it may lack values that the other servers have.

The list 3 is the last message with the subject `S4.list.3`. An append names the sequence number that it expects that
message to have, as an update in NATS's key-value store does.
"""

from __future__ import annotations

import base64
import json
import time
from collections.abc import Mapping
from typing import Any

from onethrone.harness.workloads.appends import append_by_cas
from onethrone.harness.workloads.connections import ClientSession, describe_error, disconnect
from onethrone.plugins.nats.session import USER, NatsError, NatsSession, NoResponders
from onethrone.systems import Connect, OperationFailed, SocketLike

NOT_FOUND = 10037
"""JetStream's error code for a message that is not in the stream."""
WRONG_SEQUENCE = (10071, 10164)
"""JetStream's error codes for a conflict: the subject's last message is not the expected one, or another is pending."""


class NatsClients:
    """Opens sessions with NATS JetStream. Implements `Clients`. `streams` is the number of streams.

    Their names are `prefix` and a number.
    """

    def __init__(self, port: int, streams: int, login: str | Mapping[str, str] = USER, prefix: str = "S") -> None:
        self._prefix = prefix
        self._port = port
        self._streams = streams
        self._login = login

    def with_login(self, login: Mapping[str, str]) -> NatsClients:
        """Returns a copy that logs in with these fields of the CONNECT message."""
        return NatsClients(self._port, self._streams, login, self._prefix)

    def with_one_stream(self, prefix: str) -> NatsClients:
        """Returns a copy that uses only the first stream with this prefix."""
        return NatsClients(self._port, 1, self._login, prefix)

    def connect(self, connect: Connect, deadline_s: float) -> NatsRegisters:
        connection = connect(self._port)
        try:
            return NatsRegisters(
                connection, NatsSession(connection, self._login, deadline_s), self._streams, deadline_s, self._prefix
            )
        except (OSError, EOFError, NatsError) as error:
            disconnect(connection)
            raise OperationFailed(f"could not open a session: {describe_error(error)}") from None


class NatsRegisters(ClientSession):
    """A session that stores registers and lists as JetStream messages. Implements `ListClient`."""

    def __init__(
        self, connection: SocketLike, session: NatsSession, streams: int, deadline_s: float, prefix: str = "S"
    ) -> None:
        super().__init__(connection, deadline_s)
        self._session = session
        self._prefix = prefix
        self._streams = streams

    def write(self, value: int) -> None:
        """Publishes a message for `value`, and waits until its stream acknowledges it."""
        response = self._request(f"{self._stream(value)}.{value}", {"value": value}, self.deadline_s)
        self._check_acknowledged(response)

    def read(self, value: int) -> int | None:
        """Returns `value` if its stream has the message for it, and otherwise None."""
        message = self._last_message(f"{self._stream(value)}.{value}")
        return _value(message["subject"]) if message else None

    def append(self, key: int, value: int) -> list[int]:
        """Appends to list `key` by a publish that expects the last sequence number, and returns the list.

        The value 0 only reads.
        """
        subject = f"{self._stream(key)}.list.{key}"

        def read() -> tuple[bytes, int]:
            if not (message := self._last_message(subject)):
                return b"", 0
            return json.loads(base64.b64decode(message["data"]))["list"].encode(), message["seq"]

        def swap(data: bytes, sequence: int, deadline_s: float) -> bool:
            header = f"Nats-Expected-Last-Subject-Sequence: {sequence}"
            response = self._request(subject, {"list": data.decode()}, deadline_s, header)
            if response.get("error", {}).get("err_code") in WRONG_SEQUENCE:
                return False
            self._check_acknowledged(response)
            return True

        return append_by_cas(value, self.deadline_s, read, swap)

    def _check_acknowledged(self, response: dict[str, Any]) -> None:
        """Raises `OutcomeUnknown`, and makes the session unusable, unless the response acknowledges a publish."""
        if not response.get("seq"):  # an error comes with the sequence number 0
            raise self.fail(_error_text(response))

    def _last_message(self, subject: str) -> dict[str, Any] | None:
        """Returns the last stored message with this NATS subject, or None if there is none. Raises `ClientError`."""
        stream, body = subject.partition(".")[0], {"last_by_subj": subject}
        response = self._request(f"$JS.API.STREAM.MSG.GET.{stream}", body, self.deadline_s)
        if "message" in response:
            return dict(response["message"])
        if response.get("error", {}).get("err_code") == NOT_FOUND:
            return None
        raise OperationFailed(_error_text(response))

    def read_all(self, deadline_s: float) -> list[int]:
        """Returns the values in all streams, as their leaders report them."""
        deadline = time.monotonic() + deadline_s
        return [value for number in range(self._streams) for value in self._values(self._stream(number), deadline)]

    def _stream(self, value: int) -> str:
        """Returns the name of the stream, such as "S3", that holds this value or list key."""
        return f"{self._prefix}{1 + value % self._streams}"

    def _values(self, stream: str, deadline: float) -> list[int]:
        """Returns every value in a stream, page by page. Raises `OperationFailed` unless its leader answers."""
        subjects: set[str] = set()
        while True:
            body = {"subjects_filter": ">", "offset": len(subjects)}
            response = self._request(f"$JS.API.STREAM.INFO.{stream}", body, deadline - time.monotonic())
            if not _is_from_leader(response.get("cluster") or {}):
                raise OperationFailed(f"the leader of {stream} did not answer: {_error_text(response)}")
            part = response["state"].get("subjects") or {}
            subjects.update(part)
            if not part or len(subjects) >= response.get("total", 0):
                return [_value(subject) for subject in subjects if ".list." not in subject]

    def _request(self, subject: str, body: dict[str, Any], deadline_s: float, header: str = "") -> dict[str, Any]:
        """Sends a JSON request, and returns the JSON response.

        Raises `OperationFailed` if the session is closed or there are no responders, and `OutcomeUnknown` for other
        errors.
        """
        self.check_usable()
        try:
            return self._session.request_json(subject, body, deadline_s, header)
        except NoResponders as error:
            raise OperationFailed(str(error)) from None
        except (OSError, EOFError, NatsError) as error:
            raise self.fail(describe_error(error)) from None


def _is_from_leader(cluster: dict[str, Any]) -> bool:
    """Returns True if a stream's cluster info came from its leader. A server lists only the others as replicas."""
    leader = cluster.get("leader")
    return bool(leader) and leader not in [replica.get("name") for replica in cluster.get("replicas") or ()]


def _value(subject: str) -> int:
    """Returns the value at the end of a NATS subject: 7 for "S8.7"."""
    return int(subject.rpartition(".")[2])


def _error_text(response: dict[str, Any]) -> str:
    """Returns the description of the error in a JetStream response, or "no reason given"."""
    return str((response.get("error") or {}).get("description") or "no reason given")
