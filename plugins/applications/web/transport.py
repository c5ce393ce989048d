"""Sends one HTTP request over a connection of its own."""

from __future__ import annotations

import contextlib
import http.client
import io
import json
import re
import socket
import ssl
import threading
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple
from urllib.parse import quote, urljoin, urlsplit

from onethrone.errors import ConnectionRefused
from onethrone.harness.workloads.connections import describe_error, disconnect, remaining_s
from onethrone.harness.workloads.endpoints import Relay
from onethrone.plugins.applications.web.responses import HttpResponse
from onethrone.systems import OperationFailed, OutcomeUnknown, SocketLike

VALUE = "{value}"
RESPONSE_BYTES_MAX = 64 << 20

Connect = Callable[[str, int], SocketLike]


class HttpRequest(NamedTuple):
    """A method, a URL and a body."""

    method: str
    url: str
    body: str = ""

    @classmethod
    def parse(cls, text: str, body: str = "", *, is_write: bool = False) -> HttpRequest:
        """Splits a text such as "POST http://api:8080/orders". The method is optional."""
        first, _, rest = text.strip().partition(" ")
        if first.isalpha() and rest:
            return cls(first.upper(), rest.strip(), body)
        return cls("POST" if body or is_write else "GET", text.strip(), body)

    def has(self, placeholder: str) -> bool:
        """Returns True if the URL or the body contains the placeholder."""
        return placeholder in self.url or bool(self._in_body(placeholder).search(self.body))

    def _in_body(self, placeholder: str) -> re.Pattern[str]:
        """Returns a pattern for the placeholder, whose first group is the text before it that has to stay."""
        # In GraphQL, `order {id}` and `edges {cursor}` select fields.
        is_ambiguous = placeholder != VALUE and '"query"' in self.body
        return re.compile((r"""([:="'\[]\s*)""" if is_ambiguous else "()") + re.escape(placeholder))

    def without(self, placeholder: str) -> HttpRequest:
        """Returns the request without the parameter that has the placeholder, or with null for it in JSON."""

        def others(query: str) -> str:
            return "&".join(part for part in query.split("&") if part.partition("=")[2] != placeholder)

        path, _, query = self.url.partition("?")
        url = f"{path}?{others(query)}".removesuffix("?").replace(placeholder, "")
        # The quotes are escaped if the placeholder is inside the text of a GraphQL query.
        unquoted = re.sub(rf'(\\?"){re.escape(placeholder)}\1', placeholder, self.body)
        return self._replace(url=url, body=unquoted if self.has_json else others(self.body)).filled(placeholder, None)

    @property
    def has_json(self) -> bool:
        """Whether the body is JSON. Any other body is sent as a form."""
        return self.body.lstrip().startswith(("{", "["))

    def filled(self, placeholder: str, value: object) -> HttpRequest:
        """Returns the request with `value` in place of the placeholder, escaped for a URL, a form or JSON."""
        text = value if isinstance(value, str) else json.dumps(value)
        in_url = in_body = quote(text, safe="", errors="replace")
        if self.has_json:
            in_body = json.dumps(value)[1:-1] if isinstance(value, str) else text
        body = self._in_body(placeholder).sub(lambda match: match[1] + in_body, self.body)
        return self._replace(url=self.url.replace(placeholder, in_url), body=body)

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


def exchange(connect: Connect, request: HttpRequest, headers: Mapping[str, str], deadline: float) -> HttpResponse:
    """Sends one request over a new connection, and reads the whole response by `deadline` (`time.monotonic`).

    Raises `OperationFailed` if the connection is refused, and `OutcomeUnknown` for a later error or a timeout. The
    HTTP status is not checked.
    """
    try:
        connection = connect(request.host, request.port)
    except ConnectionRefused:
        raise OperationFailed(f"connection refused by {request.host}:{request.port}") from None
    with contextlib.ExitStack() as stack:
        stack.callback(disconnect, connection)
        try:
            if request.is_https:
                connection = stack.enter_context(_with_tls(connection, request.host, deadline))
            return _round_trip(_Stream(connection, deadline), request, _headers(request, headers))
        except (OSError, EOFError, ValueError, http.client.HTTPException) as error:
            raise OutcomeUnknown(describe_error(error)) from None


def _headers(request: HttpRequest, given: Mapping[str, str]) -> dict[str, str]:
    """Returns default headers, with a JSON or form content type for a body, overridden by the user's headers."""
    headers = {"User-Agent": "onethrone", "Accept": "application/json, */*", "Connection": "close"}
    if request.body:
        headers["Content-Type"] = "application/json" if request.has_json else "application/x-www-form-urlencoded"
    return headers | {name.title(): value for name, value in given.items()}


def on_same_server(request: HttpRequest, next_url: str) -> HttpRequest:
    """Returns the request with the path and query of `next_url`, but with its current scheme, host and port.

    An application may not know its own address, so the host in its link to the next page cannot be trusted.
    """
    current, following = urlsplit(request.url), urlsplit(urljoin(request.url, next_url))
    return request._replace(url=following._replace(scheme=current.scheme, netloc=current.netloc).geturl())


def _round_trip(stream: _Stream, request: HttpRequest, headers: dict[str, str]) -> HttpResponse:
    """Sends a request over an open connection, and returns the response.

    Raises EOFError if the body is truncated or longer than `RESPONSE_BYTES_MAX`.
    """
    client = http.client.HTTPConnection(request.host, request.port)
    client.sock = stream
    url = urlsplit(request.url)
    path = url._replace(scheme="", netloc="", fragment="", path=url.path or "/").geturl()
    client.request(request.method, path, request.body.encode() or None, headers)
    with client.getresponse() as response:
        content = response.read(RESPONSE_BYTES_MAX)
        if response.length or response.read(1):
            raise EOFError("the response is truncated or too long")
        link, location = response.getheader("Link", ""), response.getheader("Location", "")
        return HttpResponse(response.status, content.decode(errors="replace"), link, location)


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
