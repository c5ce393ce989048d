"""Sends ZooKeeper's four-letter words."""

from __future__ import annotations

import time

from onethrone.harness.workloads.connections import describe_error, disconnect
from onethrone.harness.workloads.interface import OperationFailed, SocketLike

FOUR_LETTER_BYTES_MAX = 1 << 20


def four_letter_word(connection: SocketLike, word: str, deadline_s: float = 5.0) -> str:
    """Send `word` ("ruok", "srvr", "mntr") and return the whole answer.  Takes ownership of `connection`.

    Raises `OperationFailed` when the answer does not end in time, or the connection is lost.
    """
    deadline = time.monotonic() + deadline_s
    response = bytearray()
    try:
        connection.settimeout(deadline_s)
        connection.sendall(word.encode("ascii"))
        while True:
            remaining_s = deadline - time.monotonic()
            if remaining_s <= 0 or len(response) > FOUR_LETTER_BYTES_MAX:
                raise OperationFailed(f"{word}: no end of the answer after {deadline_s} s and {len(response)} bytes")
            connection.settimeout(remaining_s)
            data = connection.recv(65536)
            if not data:
                return response.decode("utf-8", "replace")
            response += data
    except (OSError, EOFError) as error:
        if response.endswith((b"\n", b"imok")):  # ZooKeeper closes at once after its answer, now and then with a reset
            return response.decode("utf-8", "replace")
        raise OperationFailed(f"{word}: {describe_error(error)}") from None
    finally:
        disconnect(connection)
