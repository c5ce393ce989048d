"""What zoo.cfg says of client connections is what clients meet: session timeouts and maxClientCnxns."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Iterator

import pytest

from onethrone.harness.workloads.zookeeper import ZooKeeperClient
from onethrone.node.wire import jute, packets
from tests.node.client_requests import answers, create, request, session
from tests.support.ensembles import Servers

SETTINGS = "minSessionTimeout=16000\nmaxSessionTimeout=90000\nmaxClientCnxns=3\n"


@pytest.fixture(scope="module")
def one(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    with Servers(tmp_path_factory.mktemp("one"), {"n1": "onethrone"}) as servers:
        with (servers.directories["n1"] / "zoo.cfg").open("a") as file:
            file.write(SETTINGS)
        servers.start()
        servers.wait_until_all_serve()
        yield servers


@pytest.mark.parametrize(
    ("requested_ms", "granted_ms"), [(1000, 16_000), (60_000, 60_000), (16_001, 16_001), (1 << 30, 90_000)]
)
def test_the_session_timeout_is_the_one_asked_for_within_the_configured_bounds(
    one: Servers, requested_ms: int, granted_ms: int
) -> None:
    with ZooKeeperClient.connect(one.connect("n1"), 30.0, session_timeout_ms=requested_ms) as client:
        assert client.session_timeout_ms == granted_ms


def test_a_client_that_sends_credentials_can_go_on(one: Servers) -> None:
    """The request is kazoo's `add_auth`.  kazoo gives up for good (AUTH_FAILED) if the answer has any error."""
    credentials = bytes(4) + jute.buffer(b"digest") + jute.buffer(b"user:secret")
    with session(one, "n1") as connection:
        connection.sendall(request(-4, 100, credentials) + create(1, "/after-auth"))
        assert list(answers(connection, 2)) == [(-4, packets.OK), (1, packets.OK)]


def test_conf_prints_what_is_configured(one: Servers) -> None:
    conf = dict(line.partition("=")[::2] for line in one.ask("n1", "conf").splitlines())
    assert (conf["minSessionTimeout"], conf["maxSessionTimeout"], conf["maxClientCnxns"]) == ("16000", "90000", "3")


def test_more_clients_than_maxclientcnxns_from_one_address_are_closed_and_others_are_not(one: Servers) -> None:
    there = (one.nodes["n1"].address, one.client_port)

    def answer(connection: socket.socket) -> bytes:
        with contextlib.suppress(OSError):
            connection.sendall(b"ruok")
            return connection.recv(4)
        return b""

    with contextlib.ExitStack() as stack:
        first, second, third, fourth = (
            stack.enter_context(socket.create_connection(there, 30, ("127.99.0.1", 0))) for _ in range(4)
        )
        other = stack.enter_context(socket.create_connection(there, 30, ("127.99.0.2", 0)))
        assert answer(fourth) == b""
        assert [answer(connection) for connection in (first, second, third, other)] == [b"imok"] * 4
        assert answer(stack.enter_context(socket.create_connection(there, 30, ("127.99.0.1", 0)))) == b"imok"
