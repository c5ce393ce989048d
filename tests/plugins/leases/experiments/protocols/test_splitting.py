"""How the protocols split bytes that real clients seldom send: fragments, batches and nonsense."""

import asyncio
import random
import re
import struct

import hpack
import pytest
from hyperframe.frame import ContinuationFrame, DataFrame, HeadersFrame

from onethrone.plugins.leases.experiments.protocols.catalog import PROTOCOLS
from onethrone.plugins.leases.experiments.protocols.interface import StoreRequest
from onethrone.plugins.leases.injector.lookups.catalog import LOOKUPS
from onethrone.plugins.leases.injector.lookups.postgres import encode_query
from onethrone.plugins.leases.injector.lookups.redis import encode_command

STARTUP = struct.pack(">iiii", 8, 80877103, 8, 196608)  # an SSLRequest, and the startup message
GRPC_MESSAGE = b"\0\0\0\0\2ab"


class Fragments:
    """A stream whose bytes arrive `size` at a time."""

    def __init__(self, data: bytes, size: int) -> None:
        self._parts = (data[start : start + size] for start in range(0, len(data), size))

    async def read(self, _: int) -> bytes:
        return next(self._parts, b"")


def split(store: str, data: bytes, size: int = 1 << 16, namespace: str = "") -> list[StoreRequest]:
    async def collect():
        return [request async for request in PROTOCOLS[store](namespace).requests(Fragments(data, size))]

    return asyncio.run(collect())


def names(requests: list[StoreRequest]) -> list[str]:
    return [request.name for request in requests if request.name and not request.is_routine]


def keep_alive_stream(*parts: bytes) -> bytes:
    """Returns an HTTP/2 connection with one call, and a DATA frame for each part."""
    block = hpack.Encoder().encode({":path": "/etcdserverpb.Lease/LeaseKeepAlive"})
    frames = [HeadersFrame(1, block[:5]), ContinuationFrame(1, block[5:], flags=["END_HEADERS"])]
    frames += [DataFrame(1, part) for part in parts]
    return b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"".join(frame.serialize() for frame in frames)


def postgres_messages(*messages: bytes) -> bytes:
    """Adds its length to each message, whose first byte is its type."""
    return b"".join(message[:1] + struct.pack(">i", len(message) + 3) + message[1:] for message in messages)


CONVERSATIONS = {
    "redis": (encode_command("set", "a", "\r\n*1") + b"PING\r\nGET a\r\n", ["SET", "GET"]),
    "etcd": (
        keep_alive_stream(GRPC_MESSAGE[:3], GRPC_MESSAGE[3:6], GRPC_MESSAGE[6:], bytes(5)),
        ["LeaseKeepAlive"] * 2,
    ),
    "zookeeper": (struct.pack(">ii iii iii", 4, 0, 8, -2, 11, 8, 1, 999), ["connect", "ping"]),
    "kubernetes": (
        b"PUT /api/v1/namespaces/default/configmaps/a HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n"
        b"2\r\n{}\r\n0\r\n\r\nGET /version HTTP/1.1\r\nHost: a\r\n\r\n"
        b"POST /api/v1/namespaces/default/pods HTTP/1.1\r\nHost: a\r\nContent-Length: 17\r\n\r\n"
        b"k8s\0\x12\x0b\n\t\x1a\7default",
        ["PUT configmaps", "POST pods"],
    ),
    "postgres": (
        STARTUP
        + postgres_messages(b"Ps1\0DELETE FROM a\0\0\0", b"H", b"P\0BEGIN\0\0\0", b"B\0\0", b"E\0")
        + postgres_messages(b"B\0s1\0", b"E\0", b"S", b"X"),
        ["prepare DELETE a", "DELETE a", "terminate"],
    ),
}


def test_each_protocol_has_a_lookup():
    assert set(PROTOCOLS) == set(LOOKUPS) == set(CONVERSATIONS)


@pytest.mark.parametrize("store", CONVERSATIONS)
@pytest.mark.parametrize("size", [1, 1000])
def test_names_do_not_depend_on_how_the_bytes_arrive(store, size):
    data, expected = CONVERSATIONS[store]
    assert names(split(store, data, size)) == expected


@pytest.mark.parametrize("store", CONVERSATIONS)
def test_damaged_requests_pass_unchanged_and_have_valid_names(store):
    rng = random.Random(0)
    for _ in range(100):
        data = bytearray(CONVERSATIONS[store][0])
        data[rng.randrange(len(data))] = rng.randrange(256)
        data = bytes(data[: rng.randint(len(data) // 2, 2 * len(data))])

        requests = split(store, data)

        assert b"".join(request.data for request in requests) == data
        assert all(re.fullmatch(r"[A-Za-z0-9 _./-]{1,50}", name) for name in names(requests))


def test_a_chunked_request_is_moved_as_one_with_a_length():
    first, _, last = split("kubernetes", CONVERSATIONS["kubernetes"][0], namespace="abc1234")
    assert (
        first.data == b"PUT /api/v1/namespaces/abc1234/configmaps/a HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n{}"
    )
    assert last.data.endswith(b"\7abc1234")


def test_each_grpc_message_in_a_frame_is_a_request():
    requests = split("etcd", keep_alive_stream(GRPC_MESSAGE * 2))
    assert [request.data for request in requests if request.name] == [DataFrame(1, GRPC_MESSAGE).serialize()] * 2


@pytest.mark.parametrize(
    ("sql", "name"),
    [
        ("select coalesce(pg_catalog.pg_try_advisory_lock(1), false)", "SELECT pg_try_advisory_lock"),
        ('/* from x */ INSERT INTO public."Leases" (a) VALUES (now())', "INSERT leases"),
        ("BEGIN; SET x = ';'; UPDATE leases SET until = now(); COMMIT", "UPDATE leases"),
        ("SELECT 'secret(1)', $a$ from secret $a$, E'\\' secret(' FROM leases FOR UPDATE", "SELECT leases"),
        ("WITH old AS (DELETE FROM leases) SELECT 1", "WITH leases"),
        ("LISTEN candidate_17", "LISTEN"),
        ("-- ping", "empty query"),
    ],
)
def test_a_query_is_named_by_its_verb_and_its_first_function_or_table(sql, name):
    assert names(split("postgres", STARTUP + encode_query(sql))) == [name]


def test_postgres_has_no_error_where_the_conversation_would_go_wrong():
    before_sync = postgres_messages(b"P\0SELECT 1\0\0\0", b"B\0\0", b"E\0", b"H")
    requests = split("postgres", STARTUP + encode_query("COMMIT") + before_sync + encode_query("BEGIN"))
    assert [request.name for request in requests if request.error] == ["BEGIN"]
