"""Read-only requests to a server that responds once and closes the connection, as with HTTP/1.0.

>>> json_body('HTTP/1.0 200 OK\\r\\nContent-Type: application/json\\r\\n\\r\\n{"term": 3}')
{'term': 3}
"""

from __future__ import annotations

import re
import time
from typing import Annotated, Any

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.harness.workloads.interface import SocketLike

RESPONSE_BYTES_MAX = 8 << 20

Term = Annotated[int, msgspec.Meta(ge=0, lt=2**62)]
"""The type of a term in a response. A history cannot hold numbers outside this range."""

_OK = re.compile(r"HTTP/1\.[01] 200 .*?\r?\n\r?\n", re.DOTALL)


def request(connection: SocketLike, text: str, deadline_s: float) -> str:
    """Sends `text`, and returns everything that the server sends until it closes the connection.

    Raises OSError. It is a TimeoutError if that takes more than `deadline_s` seconds, or if the response is too large.
    """
    deadline, response = time.monotonic() + deadline_s, bytearray()
    connection.settimeout(deadline_s)
    connection.sendall(text.encode())
    while len(response) < RESPONSE_BYTES_MAX and (remaining_s := deadline - time.monotonic()) > 0:
        connection.settimeout(remaining_s)
        if not (part := connection.recv(1 << 16)):
            return response.decode("utf-8", "replace")
        response += part
    raise TimeoutError


def http_get(path: str) -> str:
    """Returns the text of an HTTP/1.0 GET request for this path."""
    return f"GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n"


def json_body(response: str, kind: Any = dict) -> Any:
    """Returns the JSON body of an HTTP response, decoded as the type `kind`.

    Returns None if the status is not 200, or if the body is malformed or does not match `kind`.
    """
    head = _OK.match(response)
    try:
        return head and msgspec.json.decode(response[head.end() :], type=kind)
    except JSON_ERRORS:
        return None
