"""The traffic to an application, and the HTTP client, against a real HTTP server on loopback."""

from __future__ import annotations

import json
import socket
import ssl
import subprocess
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest

from onethrone.harness import ConnectionRefused
from onethrone.harness.workloads.interface import OperationFailed, OutcomeUnknown
from onethrone.harness.workloads.operations import ClientOperations
from onethrone.plugins.applications.http_client import HttpClient, HttpRequests
from onethrone.plugins.applications.runs import lists, traffic
from onethrone.plugins.applications.runs.traffic import ApplicationTraffic
from tests.support.deadlines import wait_until

FIRST = 700_000_001
PAGE = 50


class Shop(ThreadingHTTPServer):
    """Stores orders. It answers a write with `status`, and only while `is_answering` is set."""

    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.orders: list[str] = []
        self.status = 201
        self.is_answering = threading.Event()
        self.is_answering.set()
        self.last_headers: dict[str, str] = {}
        self.tls: ssl.SSLContext | None = None

    def finish_request(self, request: Any, client_address: Any) -> None:
        with self.tls.wrap_socket(request, server_side=True) if self.tls else request as connection:
            super().finish_request(connection, client_address)

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignores the clients that have hung up."""


class Handler(BaseHTTPRequestHandler):
    server: Shop

    def do_POST(self) -> None:
        self.server.last_headers = dict(self.headers)
        self.server.orders.append(json.loads(self.rfile.read(int(self.headers["Content-Length"])))["ref"])
        self.server.is_answering.wait(60)
        self.reply(self.server.status, {})

    def do_GET(self) -> None:
        url, orders = urlsplit(self.path), self.server.orders
        start = int(parse_qs(url.query).get("start", ["0"])[0])
        following = f"http://public.example{url.path}?start={start + PAGE}" if start + PAGE < len(orders) else None
        page = orders[start : start + PAGE]
        if url.path == "/linked":
            self.reply(200, page, f'<{following}>; rel="next"' if following else "")
        elif url.path == "/paged":
            self.reply(200, {"results": page, "next": following})
        elif url.path == "/records":
            self.reply(200, [{"ref": ref, "url": f"/orders/{ref}"} for ref in orders])
        else:
            self.reply(200, orders)

    def reply(self, status: int, body: object, link: str = "") -> None:
        self.send_response(status)
        self.send_header("Link", link)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, *_: Any) -> None:
        """Keeps the test's output clean."""


@pytest.fixture
def shop(monkeypatch: pytest.MonkeyPatch) -> Iterator[Shop]:
    monkeypatch.setattr(traffic, "RETRY_PAUSE_S", 0.05)
    monkeypatch.setattr(lists, "POLL_S", 0.05)
    monkeypatch.setattr(traffic, "BATCH_S", 60.0)
    with Shop() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.is_answering.set()
        server.shutdown()


def client_of(shop: Shop, scheme: str = "http", **fields: Any) -> HttpClient:
    usual: dict[str, Any] = {
        "write": f"{scheme}://api/orders",
        "body": '{"ref": "order-{value}"}',
        "list": f"{scheme}://api/orders",
    }
    requests = HttpRequests(timeout_s=60)._replace(**usual | fields)
    return HttpClient(requests, lambda _host, _port: socket.create_connection(("127.0.0.1", shop.server_port)))


def traffic_to(client: HttpClient, ops: list[tuple[Any, ...]], first: int = FIRST) -> ApplicationTraffic:
    operations = ClientOperations(lambda *op: ops.append(op))
    return ApplicationTraffic("api", client, operations, rate_per_s=100, writes=True, lists=True, first=first)


@pytest.mark.parametrize(
    ("status", "error"), [(409, OperationFailed), (302, OperationFailed), (408, OutcomeUnknown), (503, OutcomeUnknown)]
)
def test_a_failed_write_has_the_outcome_of_its_status_and_is_not_retried(shop: Shop, status: int, error: Any) -> None:
    shop.status = status
    with pytest.raises(error, match=f"HTTP {status}"):
        client_of(shop).send(FIRST)
    assert shop.orders == [f"order-{FIRST}"]


def test_a_timeout_has_an_unknown_outcome(shop: Shop) -> None:
    shop.is_answering.clear()
    with pytest.raises(OutcomeUnknown, match="no answer in time"):
        client_of(shop, timeout_s=0.1).send(FIRST)


def test_a_refused_connection_certainly_wrote_nothing() -> None:
    def refuse(host: str, _port: int) -> socket.socket:
        raise ConnectionRefused(host, "nothing listens")

    with pytest.raises(OperationFailed, match="connection refused by api:8080"):
        HttpClient(HttpRequests(write="http://api:8080/{value}"), refuse).send(FIRST)


def test_headers_are_sent_over_tls(shop: Shop, tmp_path: Path) -> None:
    key = str(tmp_path / "key.pem")
    options = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-subj", "/CN=other"]
    subprocess.run(["openssl", "req", "-x509", *options, "-keyout", key, "-out", f"{key}.crt"], check=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(f"{key}.crt", key)
    shop.tls = context
    client_of(shop, "https", headers={"authorization": "Bearer x"}).send(FIRST)
    assert (shop.last_headers["Authorization"], shop.last_headers["Content-Type"]) == ("Bearer x", "application/json")


@pytest.mark.slow
@pytest.mark.parametrize(
    "fields",
    [
        {},
        {"list": "http://api/linked"},
        {"list": "http://api/paged", "next_page": "next"},
        {"list": "http://api/records", "values": "[].ref"},
    ],
)
def test_the_final_list_has_the_values_and_the_duplicates(shop: Shop, fields: dict[str, str]) -> None:
    ops: list[tuple[Any, ...]] = []
    shop.orders.append("order-600000001")  # left over from an earlier run
    sender = traffic_to(client_of(shop, **fields), ops)
    sender.send_one()
    sender.send_batch()
    shop.orders.append(f"order-{FIRST + 3}")
    assert sender.final(60, lambda: 0.0) is None
    listed = {"values": [[FIRST, FIRST + 120]], "repeats": [FIRST + 3], "size": 123}
    assert ops[-1][1:4] == ("ok", "app-list", listed)


def test_a_value_may_follow_a_dot_in_a_name(shop: Shop) -> None:
    client = client_of(shop, body='{"ref": "user.{value}@example.com"}')
    client.send(FIRST)
    assert client.list_values(60) == [FIRST]


@pytest.mark.slow
def test_two_applications_that_share_a_table_do_not_write_the_same_values(shop: Shop) -> None:
    for first in traffic.first_values(2):
        traffic_to(client_of(shop), [], first).send_batch()
    assert len(set(shop.orders)) == len(shop.orders)


def test_a_single_url_also_gets_enough_requests_to_show_its_usual_errors(shop: Shop) -> None:
    ops: list[tuple[Any, ...]] = []
    client, operations = client_of(shop, read="http://api/orders"), ClientOperations(lambda *op: ops.append(op))
    ApplicationTraffic("api", client, operations, rate_per_s=10, writes=False, lists=False, first=FIRST).send_batch()
    assert len([op for op in ops if op[1] == "ok"]) == traffic.BATCH_WRITES


def test_the_first_batch_slows_down_to_the_rate_once_a_request_fails(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse_after_the_first_success(*op: Any) -> None:
        if op[1] == "ok":
            shop.status = 429

    monkeypatch.setattr(traffic, "BATCH_S", 1.0)
    operations = ClientOperations(refuse_after_the_first_success)
    sender = ApplicationTraffic("api", client_of(shop), operations, rate_per_s=2, writes=True, lists=False, first=FIRST)
    sender.send_one()
    sender.send_batch()
    assert len(shop.orders) <= 1 + traffic.BATCH_IN_FLIGHT + 3


def test_the_traffic_goes_on_while_requests_hang(shop: Shop) -> None:
    ops: list[tuple[Any, ...]] = []
    sender = traffic_to(client_of(shop), ops)
    shop.is_answering.clear()
    sender.start()
    wait_until(lambda: len(shop.orders) >= 20)
    sender.stop()
    shop.is_answering.set()
    sender.drain(is_patient=True)
    assert sorted(f"order-{op[3]}" for op in ops if op[1] == "ok") == sorted(shop.orders)
