"""Sends HTTP requests to the user's application, and interprets the responses. Implements `ApplicationClient`.

Each request has its own connection, and is sent exactly once:

    2xx, or 303 after a write                       it succeeded (`ok`)
    the connection is refused, or a 4xx or 3xx      it certainly did not happen (`fail`)
    408, 5xx, a timeout or a broken connection      it may have happened (`info`)

The values that we write have nine digits, so they can be found in any response without knowing its format:

>>> find_values('[{"id": 1, "ref": "order-700000017", "at": "12:00:01.700000018"}]')
[700000017]
"""

from __future__ import annotations

import contextlib
import http.client
import io
import json
import re
import socket
import ssl
import threading
import time
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple
from urllib.parse import urljoin, urlsplit

import jmespath

from onethrone.errors import ConnectionRefused
from onethrone.harness.workloads.connections import describe_error, disconnect, remaining_s
from onethrone.harness.workloads.endpoints import Relay
from onethrone.systems import ClientError, OperationFailed, OutcomeUnknown, SocketLike

VALUE = "{value}"
IN_FLIGHT_MAX = 128
"""With the default rate and timeout, this is enough to keep sending while every request hangs."""
RESPONSE_BYTES_MAX = 64 << 20
PAGES_MAX = 10_000
QUOTED_CHARS = 120

_VALUE = re.compile(r"(?<![0-9])(?<![0-9]\.)[1-9][0-9]{8}(?![0-9])")
_NEXT_LINK = re.compile(r"""<([^>]*)>[^,<]*;\s*rel\s*=\s*"?next\b""")


class HttpRequest(NamedTuple):
    """A method and a URL."""

    method: str
    url: str

    @classmethod
    def parse(cls, text: str, default_method: str = "GET") -> HttpRequest:
        """Splits a text such as "POST http://api:8080/orders". The method is optional."""
        first, _, rest = text.strip().partition(" ")
        return cls(first.upper(), rest.strip()) if first.isalpha() and rest else cls(default_method, text.strip())

    @property
    def host(self) -> str:
        """The host name in the URL, in the case in which it is written, because service names are case-sensitive."""
        return urlsplit(self.url).netloc.rpartition("@")[2].partition(":")[0]

    @property
    def is_https(self) -> bool:
        """Whether the URL asks for TLS."""
        return urlsplit(self.url).scheme == "https"

    @property
    def port(self) -> int:
        """The URL's port, by default 80, or 443 for HTTPS. Raises ValueError if the port is not a number."""
        return urlsplit(self.url).port or (443 if self.is_https else 80)


class HttpRequests(NamedTuple):
    """The requests of one application. The fields are those of `plugins.applications.plan.schema.ApplicationPlan`."""

    write: str = ""
    body: str = ""
    list: str = ""
    values: str = ""
    next_page: str = ""
    read: str = ""
    headers: Mapping[str, str] = {}
    timeout_s: float = 10.0


class _Response(NamedTuple):
    """A complete HTTP response."""

    status: int
    text: str
    link: str
    """The `Link` header, or ""."""


def find_values(text: str) -> list[int]:
    """Returns every nine-digit number in a text, in order, except for the fractions of decimal numbers."""
    return [int(digits) for digits in _VALUE.findall(text)]


class HttpClient:
    """Sends an application's requests. Thread-safe.

    Args:
        connect: Opens a connection to a port of the named service. Raises ConnectionRefused if nothing listens there,
            and another HarnessError if the host cannot be reached.
    """

    in_flight_max = IN_FLIGHT_MAX

    def __init__(self, requests: HttpRequests, connect: Callable[[str, int], SocketLike]) -> None:
        self._requests = requests
        self._connect = connect
        self.finish_s = requests.timeout_s

    def send(self, value: int | None) -> None:
        """Sends the `write` request for `value`, or the `read` request if it is None. Raises `ClientError`."""
        requests = self._requests
        deadline = time.monotonic() + requests.timeout_s
        if value is None:
            _check_status(self._exchange(HttpRequest.parse(requests.read), None, deadline))
            return
        request = HttpRequest.parse(requests.write.replace(VALUE, str(value)), default_method="POST")
        response = self._exchange(request, requests.body.replace(VALUE, str(value)), deadline)
        if response.status != http.client.SEE_OTHER:  # the usual answer to a form that was accepted
            _check_status(response)

    def list_values(self, timeout_s: float, *, is_final: bool = False) -> list[int]:
        """Sends the `list` request, follows it through all pages, and returns the values. Raises `ClientError`.

        `timeout_s` is for all pages together. `is_final` has no effect for HTTP.
        """
        deadline = time.monotonic() + timeout_s
        request, values, seen = HttpRequest.parse(self._requests.list), [], set[str]()
        while len(seen) < PAGES_MAX:
            seen.add(request.url)
            response = self._exchange(request, None, deadline)
            _check_status(response)
            values += self._values_in(response)
            if not (next_url := self._next_page(response)):
                return values
            request = _on_same_server(request, next_url)
            if request.url in seen:
                raise OperationFailed(f"the next page of the list is {request.url} again")
        raise OperationFailed(f"the list has more than {PAGES_MAX} pages")

    def abandon(self) -> None:
        """Does nothing, because every request ends by itself within its timeout."""

    def _values_in(self, response: _Response) -> list[int]:
        """Returns the nine-digit values in a response, or in the part that the JMESPath expression `values` selects.

        Raises `OperationFailed` if there is such an expression, and it selects no list.
        """
        if not (expression := self._requests.values):
            return find_values(response.text)
        selected = _search(expression, response.text)
        if not isinstance(selected, list):
            raise OperationFailed(f"values = {expression!r} selects no list in the response {_quoted(response.text)!r}")
        return find_values(json.dumps(selected))

    def _next_page(self, response: _Response) -> str | None:
        """Returns the URL of the next page, which may be relative, or None after the last page."""
        if self._requests.next_page:
            url = _search(self._requests.next_page, response.text)
            return str(url) if url else None
        link = _NEXT_LINK.search(response.link)
        return link[1] if link else None

    def _exchange(self, request: HttpRequest, body: str | None, deadline: float) -> _Response:
        """Sends one request over a new connection, and reads the whole response by `deadline` (`time.monotonic`).

        Raises `OperationFailed` if the connection is refused, and `OutcomeUnknown` for a later error or a timeout. The
        HTTP status is not checked.
        """
        try:
            connection = self._connect(request.host, request.port)
        except ConnectionRefused:
            raise OperationFailed(f"connection refused by {request.host}:{request.port}") from None
        with contextlib.ExitStack() as stack:
            stack.callback(disconnect, connection)
            try:
                if request.is_https:
                    connection = stack.enter_context(_with_tls(connection, request.host, deadline))
                return _round_trip(_Stream(connection, deadline), request, self._headers(body), body)
            except (OSError, EOFError, ValueError, http.client.HTTPException) as error:
                raise OutcomeUnknown(describe_error(error)) from None

    def _headers(self, body: str | None) -> dict[str, str]:
        """Returns default headers, with a JSON or form content type for a body, overridden by the user's headers."""
        headers = {"User-Agent": "onethrone", "Accept": "application/json, */*", "Connection": "close"}
        if body:
            is_json = body.lstrip().startswith(("{", "["))
            headers["Content-Type"] = "application/json" if is_json else "application/x-www-form-urlencoded"
        return headers | {name.title(): value for name, value in self._requests.headers.items()}


def _on_same_server(request: HttpRequest, next_url: str) -> HttpRequest:
    """Returns the request with the path and query of `next_url`, but with its current scheme, host and port.

    An application may not know its own address, so the host in its link to the next page cannot be trusted.
    """
    current, following = urlsplit(request.url), urlsplit(urljoin(request.url, next_url))
    return request._replace(url=following._replace(scheme=current.scheme, netloc=current.netloc).geturl())


def _round_trip(stream: _Stream, request: HttpRequest, headers: dict[str, str], body: str | None) -> _Response:
    """Sends a request over an open connection, and returns the response's status, text and `Link` header.

    Raises EOFError if the body is truncated or longer than `RESPONSE_BYTES_MAX`.
    """
    client = http.client.HTTPConnection(request.host, request.port)
    client.sock = stream
    url = urlsplit(request.url)
    path = url._replace(scheme="", netloc="", fragment="", path=url.path or "/").geturl()
    client.request(request.method, path, None if body is None else body.encode(), headers)
    with client.getresponse() as response:
        content = response.read(RESPONSE_BYTES_MAX)
        if response.length or response.read(1):
            raise EOFError("the response is truncated or too long")
        return _Response(response.status, content.decode(errors="replace"), response.getheader("Link", ""))


def _check_status(response: _Response) -> None:
    """Raises `OutcomeUnknown` for HTTP status 5xx or 408, and `OperationFailed` for every other status except 2xx."""
    status = response.status
    if http.client.OK <= status < http.client.MULTIPLE_CHOICES:
        return
    is_unknown = status >= http.client.INTERNAL_SERVER_ERROR or status == http.client.REQUEST_TIMEOUT
    error: type[ClientError] = OutcomeUnknown if is_unknown else OperationFailed
    raise error(f"HTTP {status} {_quoted(response.text)}".strip(), status)


def _search(expression: str, text: str) -> Any:
    """Applies a JMESPath expression to a JSON response. Raises `OperationFailed` if that is not possible."""
    try:
        return jmespath.search(expression, json.loads(text))
    except (ValueError, RecursionError) as error:
        raise OperationFailed(f"cannot apply {expression!r} to the response {_quoted(text)!r}: {error}") from None


def _quoted(text: str) -> str:
    """Returns the start of a response on one line, without control characters."""
    line = " ".join(text[: 4 * QUOTED_CHARS].split())[:QUOTED_CHARS]
    return "".join(character if character.isprintable() else "?" for character in line)


def _with_tls(connection: SocketLike, host: str, deadline: float) -> ssl.SSLSocket:
    """Starts TLS on a connection. The certificate is not verified, because the connection never leaves the host."""
    # `ssl` needs a real socket, and the connection is an SSH channel.
    ours, theirs = socket.socketpair()

    def relay() -> None:
        with theirs:
            Relay(theirs, connection).run()

    threading.Thread(target=relay, daemon=True).start()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with ours:
        ours.settimeout(remaining_s(deadline))
        return context.wrap_socket(ours, server_hostname=host)


class _Stream(io.RawIOBase):
    """Makes a connection look like a socket to `http.client`, and applies one deadline to all reads and writes."""

    def __init__(self, connection: SocketLike, deadline: float) -> None:
        self._connection = connection
        self._deadline = deadline

    def sendall(self, data: bytes) -> None:
        """Sends all of `data`, with the time until the request's deadline as the timeout."""
        self._connection.settimeout(remaining_s(self._deadline))
        self._connection.sendall(data)

    def makefile(self, _mode: str) -> io.BufferedReader:
        # `http.client` closes its socket before it has read the body, so the reader needs a stream of its own.
        """Returns a buffered reader for the same connection and deadline, as `http.client` expects of a socket."""
        return io.BufferedReader(_Stream(self._connection, self._deadline))

    def readable(self) -> bool:
        """Returns True, which `io.BufferedReader` requires."""
        return True

    def readinto(self, buffer: Any) -> int:
        """Receives bytes into `buffer` by the request's deadline, and returns their number, or 0 at the end."""
        self._connection.settimeout(remaining_s(self._deadline))
        data = self._connection.recv(len(buffer))
        buffer[: len(data)] = data
        return len(data)
