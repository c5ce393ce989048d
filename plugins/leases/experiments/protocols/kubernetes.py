"""Splits the HTTP/1.1 requests to a Kubernetes API server, and moves them into the experiment's namespace."""

import asyncio
import contextlib
import json
import re
from collections.abc import AsyncIterator, Iterator, Mapping
from http import HTTPStatus
from typing import NamedTuple
from urllib.parse import parse_qs

import h11

from onethrone.plugins.leases.experiments.protocols.interface import (
    ErrorReply,
    RequestReader,
    StoreProtocol,
    StoreRequest,
    request_name,
    split_requests,
)
from onethrone.plugins.leases.injector.lookups.interface import Connect
from onethrone.plugins.leases.injector.lookups.kubernetes import ApiServerConnection

_DEFAULT = "default"
_RESOURCE_PATH = re.compile(
    r"(?P<api>/api/[^/]+|/apis/[^/]+/[^/]+)(?P<watch>/watch)?(?:/namespaces/(?P<namespace>[^/]+))?"
    r"/(?P<resource>[^/]+)(?:/[^/]+(?:/(?P<subresource>[^/]+).*)?)?/?"
)
_NAMESPACE_SELECTOR = re.compile(r"(metadata\.namespace(?:=|%3[Dd]){1,2})default(?=$|[&,]|%2[Cc])")
_ROUTINE_RESOURCES = {
    "events",
    "selfsubjectaccessreviews",
    "selfsubjectreviews",
    "subjectaccessreviews",
    "tokenreviews",
}

_USUAL_COLLECTIONS = {
    ("/apis/coordination.k8s.io/v1", "leases"),
    ("/api/v1", "configmaps"),
    ("/api/v1", "endpoints"),
    ("/api/v1", "events"),
}
"""What leader election writes. These are emptied even if another process passed on the requests."""
_COLLECTIONS_MAX = 100

# The server rejects an event about an object in another namespace, so that reference has to move too.
_JSON_FIELDS = ("metadata", "involvedObject", "regarding")
_PROTOBUF_MAGIC = b"k8s\0"
# Field numbers, from the envelope `runtime.Unknown` down to the namespace. See `generated.proto` in k8s.io/api.
_METADATA_NAMESPACE = (2, 1, 3)
_EVENT_NAMESPACES = {"/api/v1": (2, 2, 2), "/apis/events.k8s.io/v1": (2, 8, 2)}


class Http1Request(NamedTuple):
    """A complete HTTP/1.1 request: its bytes as they arrived, its request line and headers, and its decoded body."""

    data: bytes
    head: h11.Request
    body: bytes


async def http_requests(incoming: RequestReader) -> AsyncIterator[Http1Request]:
    """Yields requests until the connection changes to WebSocket or the like. Raises ValueError if it is not HTTP."""
    while True:
        try:
            request = await _read_http_request(incoming)
        except h11.RemoteProtocolError as error:
            raise ValueError(str(error)) from error
        yield request
        # Java's client offers h2c on every connection, but these servers decline it.
        if dict(request.head.headers).get(b"upgrade", b"h2c") != b"h2c":
            return


async def _read_http_request(incoming: RequestReader) -> Http1Request:
    # A parser only accepts a second request after it has seen the reply to the first, so each request gets a new one.
    parser = h11.Connection(h11.SERVER)
    head = None
    body = bytearray()
    while True:
        match parser.next_event():
            case h11.Request() as event:
                head = event
            case h11.Data(data=data):
                body += data
            case h11.EndOfMessage() if head is not None:
                incoming.unread(len(parser.trailing_data[0]))
                return Http1Request(incoming.take(), head, bytes(body))
            case _:
                parser.receive_data(await incoming.read_some())


def http_error(status: HTTPStatus, document: Mapping[str, object]) -> ErrorReply:
    """Returns an error with a JSON body that is answered at once. Clients do not pipeline HTTP/1.1 requests."""
    body = json.dumps(document)
    head = f"HTTP/1.1 {status.value} {status.phrase}\r\nContent-Type: application/json\r\nContent-Length: {len(body)}"
    return ErrorReply(to_candidate=f"{head}\r\n\r\n{body}".encode())


# With a 429 and its Retry-After header, client-go would retry the request itself, and hide the error from its caller.
_ERROR = http_error(
    HTTPStatus.INTERNAL_SERVER_ERROR,
    {
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Failure",
        "message": "etcdserver: leader changed",
        "code": 500,
    },
)


class KubernetesProtocol(StoreProtocol):
    """Names a request after its verb and resource, as in "PUT leases".

    With a namespace, requests for the namespace `default` go there instead. Replies pass unchanged.
    """

    uses_tls = True
    is_shared = True

    def __init__(self, namespace: str = "") -> None:
        if namespace and not re.fullmatch(r"[a-z0-9]{7}", namespace):
            raise ValueError(f"the namespace must be seven lowercase letters and digits, not {namespace!r}")
        super().__init__(namespace)
        self._collections = set(_USUAL_COLLECTIONS)

    def requests(self, reader: asyncio.StreamReader) -> AsyncIterator[StoreRequest]:
        return split_requests(reader, self._requests)

    async def prepare(self, connect: Connect, environment: Mapping[str, str]) -> None:
        if not self.namespace:
            return
        with contextlib.closing(ApiServerConnection(connect, environment)) as server:
            namespace = {"metadata": {"name": self.namespace}}
            await server.request("POST", "/api/v1/namespaces", namespace, tolerate={HTTPStatus.CONFLICT})

    async def clean_up(self, connect: Connect, environment: Mapping[str, str]) -> None:
        """Empties, deletes and finalizes the namespace, as the controller manager would if there were one."""
        if not self.namespace:
            return
        absent = {HTTPStatus.NOT_FOUND, HTTPStatus.METHOD_NOT_ALLOWED}
        with contextlib.closing(ApiServerConnection(connect, environment)) as server:
            for api, resource in sorted(self._collections):
                await server.request("DELETE", f"{api}/namespaces/{self.namespace}/{resource}", tolerate=absent)
            path = f"/api/v1/namespaces/{self.namespace}"
            await server.request("DELETE", path, tolerate={HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT})
            without_finalizers = {"metadata": {"name": self.namespace}, "spec": {"finalizers": []}}
            await server.request("PUT", f"{path}/finalize", without_finalizers, tolerate=absent)

    async def _requests(self, incoming: RequestReader) -> AsyncIterator[StoreRequest]:
        async for request in http_requests(incoming):
            method = request.head.method.decode()
            path, _, query = request.head.target.decode().partition("?")
            parts = _RESOURCE_PATH.fullmatch(path)
            if parts is None:
                yield StoreRequest(request.data, request_name(method, "discovery"), is_routine=True)
                continue
            if parts["watch"] or parse_qs(query).get("watch", ["false"])[0].lower() not in {"false", "0"}:
                method = "WATCH"
            name = request_name(method, "/".join(filter(None, parts.group("resource", "subresource"))))
            data = self._moved(request, parts) if self.namespace else request.data
            error = None if method == "HEAD" else _ERROR
            yield StoreRequest(data, name, parts["resource"] in _ROUTINE_RESOURCES, error)

    def _moved(self, request: Http1Request, parts: re.Match[str]) -> bytes:
        """Returns the bytes of a request with the experiment's namespace in place of `default`."""
        path, question_mark, query = request.head.target.decode().partition("?")
        query = _NAMESPACE_SELECTOR.sub(rf"\g<1>{self.namespace}", query)
        body = request.body
        # A client that got the new namespace from a reply may use it in the path or in the body.
        if parts["namespace"] in {_DEFAULT, self.namespace}:
            path = path[: parts.start("namespace")] + self.namespace + path[parts.end("namespace") :]
            if body.startswith(_PROTOBUF_MAGIC):
                body = _moved_protobuf(body, parts, self.namespace)
            else:
                body = _moved_json(body, self.namespace)
            if body and len(self._collections) < _COLLECTIONS_MAX:
                self._collections.add((parts["api"], parts["resource"]))
        return _encode(request, path + question_mark + query, body)


def _encode(request: Http1Request, target: str, body: bytes) -> bytes:
    """Returns the bytes of a request with another target and body."""
    lines = [b"%s %s HTTP/%s" % (request.head.method, target.encode(), request.head.http_version)]
    for name, value in request.head.headers.raw_items():
        if name.lower() not in {b"content-length", b"transfer-encoding"}:
            lines.append(b"%s: %s" % (name, value))
    if body:
        lines.append(b"Content-Length: %d" % len(body))
    return b"\r\n".join([*lines, b"", body])


def _moved_json(body: bytes, namespace: str) -> bytes:
    """Returns a JSON object with `namespace` in place of `default`. Any other body stays as it is."""
    try:
        document = json.loads(body)
    except ValueError, RecursionError:
        return body
    if not isinstance(document, dict):
        return body
    for field in _JSON_FIELDS:
        value = document.get(field)
        if isinstance(value, dict) and value.get("namespace") == _DEFAULT:
            value["namespace"] = namespace
    return json.dumps(document).encode()


def _moved_protobuf(body: bytes, parts: re.Match[str], namespace: str) -> bytes:
    """Returns a protobuf object with `namespace` in place of `default`. Both are equally long, so no length changes."""
    field_paths = [_METADATA_NAMESPACE]
    if parts["resource"] == "events" and parts["api"] in _EVENT_NAMESPACES:
        field_paths.append(_EVENT_NAMESPACES[parts["api"]])
    moved = bytearray(body)
    for field_path in field_paths:
        value = memoryview(moved)[len(_PROTOBUF_MAGIC) :]
        for number in field_path:
            value = dict(_protobuf_fields(value)).get(number, value[:0])
        if value == _DEFAULT.encode():
            value[:] = namespace.encode()
    return bytes(moved)


def _protobuf_fields(message: memoryview) -> Iterator[tuple[int, memoryview]]:
    """Yields the number and value of each string or nested message. Kubernetes has only those and varints."""
    while message:
        tag, message = _split_varint(message)
        number, wire_type = divmod(tag, 8)
        if wire_type not in {0, 2}:
            return
        size_or_value, message = _split_varint(message)
        if wire_type == 2:
            yield number, message[:size_or_value]
            message = message[size_or_value:]


def _split_varint(data: memoryview) -> tuple[int, memoryview]:
    """Returns the varint at the start of `data`, and what follows it. Nothing follows a malformed one."""
    value = 0
    for index, byte in enumerate(data[:10]):
        value |= (byte & 0x7F) << (7 * index)
        if byte < 0x80:
            return value, data[index + 1 :]
    return 0, data[:0]
