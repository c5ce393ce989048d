"""Messages between a test's process and its controller: one JSON object per line, over two pipes.

    {"id": 3, "do": "leader", "arguments": {...}}       a request
    {"id": 3, "value": "n2"}                            its answer, or one with "error"; answers come in any order
    {"log": "n2 became leader in epoch 1"}              a progress message
    {}                                                  a heartbeat
    {"ended": {...}}                                    the controller's last message

A background thread does the writing, so a sender never blocks, and Ctrl-C cannot leave half a line in the pipe.
"""

from __future__ import annotations

import contextlib
import json
import queue
import threading
from collections.abc import Iterator
from typing import Any

from onethrone import harness

Message = dict[str, Any]

HEARTBEAT_S = 0.5
BACKLOG_MAX = 1000
"""Above this many unsent messages, those that are optional are dropped."""


class Channel:
    """One end of the two pipes.  It owns both file descriptors.  One thread receives; any may send."""

    def __init__(self, read_fd: int, write_fd: int) -> None:
        self._read_fd = read_fd
        self._lines: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        self._writer = threading.Thread(target=self._write, args=(write_fd,), name="onethrone-send", daemon=True)
        self._writer.start()

    def send(self, message: Message, *, optional: bool = False) -> None:
        """Queues a message without blocking. An `optional` message is dropped if the backlog is large.

        Raises TypeError, ValueError or RecursionError if the message cannot be encoded as JSON.
        """
        if not optional or self._lines.qsize() < BACKLOG_MAX:
            self._lines.put(json.dumps(message).encode() + b"\n")

    def receive(self) -> Iterator[Message]:
        """Yields messages until the other end is closed."""
        with open(self._read_fd, "rb") as pipe:
            for line in pipe:
                if line.endswith(b"\n"):
                    yield json.loads(line)

    def close(self, deadline_s: float = 0.0) -> None:
        """Closes the sending pipe after the queued messages, and waits up to `deadline_s` seconds for that."""
        self._lines.put(b"")
        self._writer.join(deadline_s)

    def _write(self, fd: int) -> None:
        """Writes queued messages to the pipe until the channel is closed or the other end is gone."""
        with contextlib.suppress(OSError), open(fd, "wb") as pipe:
            while line := self._lines.get():
                pipe.write(line)
                pipe.flush()


def encode_error(error: BaseException, context: str = "") -> Message:
    """Serializes an exception as its nearest public error class, or as HarnessError, with `context` appended."""
    kind = next((kind for kind in type(error).__mro__ if getattr(harness, kind.__name__, None) is kind), None)
    if kind is None:
        failure = harness.HarnessError(f"the controller failed: {harness.describe_unexpected(error)}")
        return encode_error(failure, context)
    if isinstance(error, harness.UsageError | harness.HarnessError):
        error.spell(harness.as_keyword)
    fields: Message = {name: value for name, value in vars(error).items() if isinstance(value, str | int | list | None)}
    text = "\n  ".join(filter(None, (fields.get("remedy", str(error)), context)))
    if "remedy" in fields:
        return {"class": kind.__name__, "args": [fields["message"]], "fields": fields | {"remedy": text}}
    return {"class": kind.__name__, "args": [text], "fields": fields}


def decode_error(message: Message) -> Exception:
    """Rebuilds the exception that `encode_error` serialized."""
    kind: type[Exception] = getattr(harness, message["class"])
    error = kind.__new__(kind)
    vars(error)["texts"] = {}  # the controller has already formatted the option names in the text
    error.args = tuple(message["args"])
    vars(error).update(message["fields"])
    return error
