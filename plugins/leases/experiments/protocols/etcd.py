"""Splits what a client sends to etcd: gRPC over HTTP/2, or HTTP/1.1 to the JSON gateway."""

import asyncio
import re
from collections.abc import AsyncIterator
from dataclasses import dataclass
from http import HTTPStatus

import hpack
from hyperframe.exceptions import HyperframeError
from hyperframe.frame import (
    ContinuationFrame,
    DataFrame,
    Frame,
    HeadersFrame,
    RstStreamFrame,
    SettingsFrame,
    WindowUpdateFrame,
)

from onethrone.plugins.leases.experiments.protocols.interface import (
    ErrorReply,
    RequestReader,
    StoreProtocol,
    StoreRequest,
    request_name,
    split_requests,
)
from onethrone.plugins.leases.experiments.protocols.kubernetes import http_error, http_requests

_HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_FRAME_HEADER_BYTES = 9
_MESSAGE_PREFIX_BYTES = 5  # whether the gRPC message is compressed, and its length
_HEADER_BYTES_MAX = 1 << 16
_OPEN_CALLS_MAX = 10_000
_CANCEL = 8  # an error code of HTTP/2
_UNAVAILABLE = 14  # a status code of gRPC
_NO_LEADER = "etcdserver: no leader"

_GATEWAY_PATH = re.compile(r"/v3(?:alpha|beta)?/(.*)")
_GATEWAY_METHODS = {
    "auth/authenticate": "Authenticate",
    "cluster/member/list": "MemberList",
    "election/campaign": "Campaign",
    "election/leader": "Leader",
    "election/observe": "Observe",
    "election/proclaim": "Proclaim",
    "election/resign": "Resign",
    "kv/compaction": "Compact",
    "kv/deleterange": "DeleteRange",
    "kv/lease/leases": "LeaseLeases",
    "kv/lease/revoke": "LeaseRevoke",
    "kv/lease/timetolive": "LeaseTimeToLive",
    "kv/put": "Put",
    "kv/range": "Range",
    "kv/txn": "Txn",
    "lease/grant": "LeaseGrant",
    "lease/keepalive": "LeaseKeepAlive",
    "lease/leases": "LeaseLeases",
    "lease/revoke": "LeaseRevoke",
    "lease/timetolive": "LeaseTimeToLive",
    "lock/lock": "Lock",
    "lock/unlock": "Unlock",
    "maintenance/alarm": "Alarm",
    "maintenance/status": "Status",
    "watch": "Watch",
}
_ROUTINE = {"Alarm", "Authenticate", "Check", "MemberList", "Status"}
_UNARY = set(_GATEWAY_METHODS.values()) - {"LeaseKeepAlive", "Observe", "Watch"}
"""The methods that have an error. How to end a stream depends on what the server has sent, which we do not see."""
_GATEWAY_ERROR = http_error(
    HTTPStatus.SERVICE_UNAVAILABLE, {"error": _NO_LEADER, "message": _NO_LEADER, "code": _UNAVAILABLE}
)


class EtcdProtocol(StoreProtocol):
    """Names a request after its gRPC method, such as "Txn". Each message on a stream is a request."""

    def requests(self, reader: asyncio.StreamReader) -> AsyncIterator[StoreRequest]:
        return split_requests(reader, _requests)


async def _requests(incoming: RequestReader) -> AsyncIterator[StoreRequest]:
    """Yields the requests of one connection."""
    if await incoming.peek(4) != _HTTP2_PREFACE[:4]:
        async for request in http_requests(incoming):
            yield _gateway_request(request.data, request.head.method.decode(), request.head.target.decode())
        return
    await incoming.read(len(_HTTP2_PREFACE))
    yield StoreRequest(incoming.take())
    connection = _GrpcConnection()
    while True:
        try:
            frame, size = Frame.parse_frame_header(memoryview(await incoming.read(_FRAME_HEADER_BYTES)))
            frame.parse_body(memoryview(await incoming.read(size)))
            connection.follow(frame)
        except (HyperframeError, hpack.HPACKError) as error:
            raise ValueError(str(error)) from error
        for part in connection.split(frame, incoming.take()):
            yield part


def _gateway_request(data: bytes, http_method: str, target: str) -> StoreRequest:
    """Names an HTTP/1.1 request like the gRPC request that the gateway turns it into."""
    path = target.partition("?")[0]
    match = _GATEWAY_PATH.fullmatch(path)
    if match is None:
        # Only the first part is safe to quote: a path of the v2 API contains a key.
        first_part = path.lstrip("/").partition("/")[0]
        return StoreRequest(data, request_name(http_method, first_part), is_routine=first_part != "v2")
    name = _GATEWAY_METHODS.get(match[1]) or request_name(http_method, match[1])
    return StoreRequest(data, name, name in _ROUTINE, _GATEWAY_ERROR if name in _UNARY else None)


@dataclass
class _GrpcCall:
    """The client's side of one call, and how far its current message has arrived."""

    method: str
    prefix: bytes = b""
    missing_bytes: int = 0

    def message_ends(self, data: bytes) -> list[int]:
        """Takes the next part of the stream, and returns the offsets in it at which a message ends."""
        ends = []
        offset = 0
        while offset < len(data):
            if len(self.prefix) < _MESSAGE_PREFIX_BYTES:
                part = data[offset : offset + _MESSAGE_PREFIX_BYTES - len(self.prefix)]
                self.prefix += part
                offset += len(part)
                if len(self.prefix) < _MESSAGE_PREFIX_BYTES:
                    break
                self.missing_bytes = int.from_bytes(self.prefix[1:])
            size = min(self.missing_bytes, len(data) - offset)
            self.missing_bytes -= size
            offset += size
            if self.missing_bytes == 0:
                ends.append(offset)
                self.prefix = b""
        return ends


class _GrpcConnection:
    """The client's side of an HTTP/2 connection.

    A request is the DATA frame that completes a message, since the server does nothing before that frame. All other
    frames pass at once, so the server's header compression never misses one.
    """

    def __init__(self) -> None:
        self._decoder = hpack.Decoder(max_header_list_size=_HEADER_BYTES_MAX)
        self._decoder.max_allowed_table_size = _HEADER_BYTES_MAX  # we do not see what the server allows
        self._header_block = b""
        self._calls: dict[int, _GrpcCall] = {}
        self._has_server_settings = False

    def follow(self, frame: Frame) -> None:
        """Notes the call that a frame starts or cancels. Raises ValueError or HPACKError."""
        match frame:
            case HeadersFrame() | ContinuationFrame():
                self._header_block += frame.data
                if len(self._header_block) > _HEADER_BYTES_MAX or len(self._calls) > _OPEN_CALLS_MAX:
                    raise ValueError("too many headers or calls")
                if "END_HEADERS" in frame.flags:
                    self._start_call(frame.stream_id)
            case RstStreamFrame():
                self._calls.pop(frame.stream_id, None)
            case SettingsFrame() if "ACK" in frame.flags:
                self._has_server_settings = True

    def split(self, frame: Frame, data: bytes) -> list[StoreRequest]:
        """Returns the requests in a frame whose bytes are `data`. Several messages get a frame each."""
        call = self._calls.get(frame.stream_id)
        if call is None or not isinstance(frame, DataFrame):
            return [StoreRequest(data)]
        if "END_STREAM" in frame.flags:
            del self._calls[frame.stream_id]
        ends = call.message_ends(frame.data)
        if not ends:
            return [StoreRequest(data)]
        is_routine = call.method in _ROUTINE
        if len(ends) == 1:
            return [StoreRequest(data, call.method, is_routine, self._error(call, frame))]
        frames = []
        start = 0
        for end in ends[:-1]:
            frames.append(DataFrame(frame.stream_id, frame.data[start:end]))
            start = end
        # The last frame keeps the flags and the padding, so flow control counts the same number of bytes.
        frames.append(DataFrame(frame.stream_id, frame.data[start:], flags=frame.flags, pad_length=frame.pad_length))
        return [StoreRequest(each.serialize(), call.method, is_routine) for each in frames]

    def _start_call(self, stream_id: int) -> None:
        for name, value in self._decoder.decode(self._header_block, raw=True):
            if name == b":path":
                self._calls[stream_id] = _GrpcCall(request_name(value.rpartition(b"/")[2].decode(errors="replace")))
        self._header_block = b""

    def _error(self, call: _GrpcCall, frame: DataFrame) -> ErrorReply | None:
        """Returns how to cancel a call on the server, and to tell the client that etcd is unavailable.

        The reply must come between two of the server's frames. It does unless a reply of many kilobytes is under way,
        because the server writes smaller frames in one piece.
        """
        # The first frame that a client receives must be the server's settings.
        if call.method not in _UNARY or not self._has_server_settings:
            return None
        fields = {
            ":status": "200",
            "content-type": "application/grpc",
            "grpc-status": str(_UNAVAILABLE),
            "grpc-message": _NO_LEADER,
        }
        # Headers that are never indexed leave the client's compression table as the server knows it.
        block = hpack.Encoder().encode([hpack.NeverIndexedHeaderTuple(*field) for field in fields.items()])
        trailers = HeadersFrame(frame.stream_id, block, flags=["END_HEADERS", "END_STREAM"])
        # The server never sees this frame, so it would never give those bytes back to the client's window.
        refund = WindowUpdateFrame(0, window_increment=frame.flow_controlled_length)
        return ErrorReply(
            to_store=RstStreamFrame(frame.stream_id, error_code=_CANCEL).serialize(),
            to_candidate=trailers.serialize() + refund.serialize(),
        )
