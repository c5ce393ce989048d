"""Registers in NATS JetStream: a value is a message that a stream has.

The value 7 is a message with the subject `S8.7`, which the stream S8 takes.  Values go to all streams in turn.  A call
ends in one of three ways (`harness.workloads.base`).  `OperationFailed`: no server took the message, since the stream had no
leader.  `Unknown`: anything else, an error that the server answers among it.

Only the leader of a stream answers reads, whichever server the session is on.  A server that knows of no leader may
answer from its own copy when it is asked for everything.  Such an answer is refused: values may be missing there that
the others have.
"""

from __future__ import annotations

import time
from typing import Any

from onethrone.harness.workloads.base import Connect, OperationFailed, SocketLike
from onethrone.harness.workloads.connections import ClientSession, describe_error, disconnect
from onethrone.harness.workloads.nats_session import USER, NatsError, NatsSession, NobodyAnswers

NOT_FOUND = 10037
"""The code for: the stream has no such message."""


class NatsClients:
    """See `harness.workloads.base.Clients`."""

    def __init__(self, port: int, streams: int) -> None:
        self._port = port
        self._streams = streams

    def connect(self, connect: Connect, deadline_s: float) -> NatsRegisters:
        connection = connect(self._port)
        try:
            return NatsRegisters(connection, NatsSession(connection, USER, deadline_s), self._streams, deadline_s)
        except (OSError, EOFError, NatsError) as error:
            disconnect(connection)
            raise OperationFailed(f"no session: {describe_error(error)}") from None


class NatsRegisters(ClientSession):
    """See `harness.workloads.base.RegisterClient`."""

    def __init__(self, connection: SocketLike, session: NatsSession, streams: int, deadline_s: float) -> None:
        super().__init__(connection, deadline_s)
        self._session = session
        self._streams = streams

    def write(self, value: int) -> None:
        answer = self._ask(f"{self._stream(value)}.{value}", {"value": value}, self._deadline_s)
        if "seq" not in answer:
            raise self._break(_why(answer))

    def read(self, value: int) -> int | None:
        stream = self._stream(value)
        asked = {"last_by_subj": f"{stream}.{value}"}
        answer = self._ask(f"$JS.API.STREAM.MSG.GET.{stream}", asked, self._deadline_s)
        if "message" in answer:
            return _value(answer["message"]["subject"])
        if answer.get("error", {}).get("err_code") == NOT_FOUND:
            return None
        raise OperationFailed(_why(answer))

    def read_all(self, deadline_s: float) -> list[int]:
        until = time.monotonic() + deadline_s
        return [value for number in range(1, self._streams + 1) for value in self._values(f"S{number}", until)]

    def _stream(self, value: int) -> str:
        return f"S{1 + value % self._streams}"

    def _values(self, stream: str, until: float) -> list[int]:
        """All that this stream has, by its leader.  Long lists come in parts."""
        subjects: set[str] = set()
        while True:
            asked = {"subjects_filter": ">", "offset": len(subjects)}
            answer = self._ask(f"$JS.API.STREAM.INFO.{stream}", asked, until - time.monotonic())
            if not _is_of_leader(answer.get("cluster") or {}):
                raise OperationFailed(f"the leader of {stream} did not answer: {_why(answer)}")
            part = answer["state"].get("subjects") or {}
            subjects.update(part)
            if not part or len(subjects) >= answer.get("total", 0):
                return [_value(subject) for subject in subjects]

    def _ask(self, subject: str, asked: dict[str, Any], deadline_s: float) -> dict[str, Any]:
        """Raises `OperationFailed` or `Unknown`."""
        self._check_usable()
        try:
            return self._session.ask(subject, asked, deadline_s)
        except NobodyAnswers as error:
            raise OperationFailed(str(error)) from None
        except (OSError, EOFError, NatsError) as error:
            raise self._break(describe_error(error)) from None


def _is_of_leader(cluster: dict[str, Any]) -> bool:
    """Whether the leader itself described its group: it names all others as its replicas."""
    leader = cluster.get("leader")
    return bool(leader) and leader not in [replica.get("name") for replica in cluster.get("replicas") or ()]


def _value(subject: str) -> int:
    return int(subject.rpartition(".")[2])


def _why(answer: dict[str, Any]) -> str:
    return str((answer.get("error") or {}).get("description") or "no reason given")
