"""The kinds of HTTP APIs, and the check before the first fault, against a real server on loopback."""

from __future__ import annotations

import json
import socket
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pytest

from onethrone.harness.util import masking
from onethrone.harness.workloads.operations import ClientOperations
from onethrone.harness.workloads.workers import UnusableClients
from onethrone.plugins.applications.http_client import HttpClient
from onethrone.plugins.applications.plan.checks import own_problems
from onethrone.plugins.applications.plan.schema import ApplicationPlan
from onethrone.plugins.applications.runs import preflight, traffic
from onethrone.plugins.applications.runs.activity import http_requests
from onethrone.systems import ClientError, OutcomeUnknown

FIRST = 700_000_001
ALL = list(range(FIRST, FIRST + 12))
ERRORS = {"data": None, "errors": [{"message": "no primary"}]}
LIST = "http://api/orders"

Reply = tuple[int, object]
Reader = Callable[[list[int], str], Reply]
"""Answers a read, given the stored values, and the request's body or the last part of its URL."""


class Api(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.rows: list[int] = []
        self.read: Reader = lambda rows, _: (200, {"items": rows})
        self.forced: Reply | None = None

    def checked(self, *, is_stopped: bool = False, **keys: Any) -> HttpClient:
        """Returns a client that has passed the check before the first fault."""
        application = ApplicationPlan(write="PUT http://api/orders/{value}", **keys)
        assert all(problem.key == "max_delay_s" for problem in own_problems(application))  # tests go below 1 s
        address = ("127.0.0.1", self.server_port)
        client = HttpClient(http_requests(application, str), lambda *_: socket.create_connection(address))
        operations = ClientOperations(lambda *_: None)
        sender = traffic.ApplicationTraffic(
            "api", client, operations, rate_per_s=100, writes=True, lists=True, first=FIRST
        )
        if is_stopped:
            sender.stop()
        preflight.Preflight(application, sender, client).run(600)
        self.rows.sort()
        return client

    def refusal(self, **keys: Any) -> str:
        with pytest.raises(UnusableClients) as caught:
            self.checked(**keys)
        return f"{caught.value.texts['message']}\n{caught.value.texts['remedy']}"


class Handler(BaseHTTPRequestHandler):
    server: Api

    def do_PUT(self) -> None:
        value = int(self.path[-9:])
        self.server.rows.append(value)
        self.reply((200, {"ok": True, "order": {"id": value - FIRST}}), f"/orders/{value - FIRST}")

    def do_GET(self) -> None:
        self.reply(self.server.read(self.server.rows, self.path.partition("=")[2]))

    def do_POST(self) -> None:
        self.reply(self.server.read(self.server.rows, self.rfile.read(int(self.headers["Content-Length"])).decode()))

    def reply(self, reply: Reply, location: str = "") -> None:
        status, body = self.server.forced or (reply if self.path.startswith("/orders") else (404, "Cannot GET"))
        self.send_response(status)
        self.send_header("Location", location)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, *_: Any) -> None:
        """Keeps the test's output clean."""


@pytest.fixture
def api(monkeypatch: pytest.MonkeyPatch) -> Iterator[Api]:
    for name in ("PATIENCE_S", "MISTAKE_S", "RETRY_PAUSE_S"):
        monkeypatch.setattr(preflight, name, 0)
    monkeypatch.setattr(traffic, "BATCH_WRITES", len(ALL) - 1)
    with Api() as server:
        threading.Thread(target=server.serve_forever, args=(0.005,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize(
    ("success", "body"),
    [("", ERRORS), ("!(data.userErrors)", ERRORS), ("ok", {"ok": False}), ("length(order)", "busy")],
)
def test_an_unsuccessful_200_has_an_unknown_outcome(api: Api, success: str, body: object) -> None:
    client = api.checked(success=success)
    api.forced = 200, body
    with pytest.raises(OutcomeUnknown, match="HTTP 200"):
        client.send(FIRST)


@pytest.mark.parametrize("body", [{"ok": True, "order": None}, "try again"])
def test_an_acknowledgement_of_a_new_shape_is_noted_unless_success_is_defined(api: Api, body: object) -> None:
    client, defined = api.checked(), api.checked(success="@")
    assert client.send(FIRST + 500) is None
    api.forced = 200, body
    assert (client.send(FIRST), defined.send(FIRST)) == (f"HTTP 200 {json.dumps(body)}", None)


@pytest.mark.parametrize("success", ["", "!problems"])
def test_a_plain_error_is_noted_even_if_success_overlooks_it(api: Api, success: str) -> None:
    client = api.checked(success=success)
    api.forced = 200, {"ok": False}
    assert client.send(FIRST) == 'HTTP 200 {"ok": false}'


def test_an_error_is_never_an_empty_list(api: Api) -> None:
    client = api.checked(list=LIST)
    api.rows.clear()
    assert client.list_values(60) == []
    for body in (ERRORS, ERRORS | {"items": [FIRST]}, {"ok": False}, {"code": 5, "items": []}, "busy"):
        api.forced = 200, body
        with pytest.raises(OutcomeUnknown):
            client.list_values(60)


def by_cursor(rows: list[int], cursor: str) -> Reply:
    start = int(cursor.removesuffix("%2B") or 0)
    return 200, {"items": rows[start : start + 10], "next": f"{start + 10}+" if rows[start + 10 :] else None}


def relay(rows: list[int], body: str) -> Reply:
    assert json.loads(body)["query"] == "edges {cursor}"
    start = {None: 0, 'a"b': 10}[json.loads(body)["after"]]
    return 200, {"items": rows[start : start + 10], "info": {"hasNextPage": not start, "endCursor": 'a"b'}}


@pytest.mark.parametrize(
    ("read", "keys"),
    [
        (by_cursor, {"list": LIST + "?c={cursor}", "next_page": "next"}),
        (by_cursor, {"list": LIST + "?skip={offset}", "values": "items"}),
        (lambda rows, page: (200, rows[int(page) * 5 - 5 :][:5]), {"list": LIST + "?p={page}", "values": "@"}),
        (relay, {"list": LIST, "list_body": '{"query": "edges {cursor}", "after": "{cursor}"}', "next_page": "info"}),
    ],
)
def test_all_pages_are_read(api: Api, read: Reader, keys: dict[str, Any]) -> None:
    api.read = read
    assert api.checked(**keys).list_values(60) == ALL


@pytest.mark.parametrize(
    ("read", "keys", "parts"),
    [
        (
            by_cursor,
            {"next_page": "next"},
            ["> GET http://api/10+", "< HTTP 404", f'list = "{LIST}?cursor={{cursor}}"'],
        ),
        (by_cursor, {}, ["listed only 10 of 12 values", "seems to have more pages"]),
        (by_cursor, {"values": "orders"}, ["selects no list"]),
        (lambda rows, _: (200, rows * 2), {}, [f"listed the value {FIRST} 2 times"]),
        (lambda rows, _: (200, rows), {"list": LIST + "?p={page}", "values": "@"}, ["repeats an earlier page"]),
        (lambda *_: (200, []), {"max_delay_s": 0.01}, ["only 0 of 12", "> PUT", "`max_delay_s`", "`success`"]),
    ],
)
def test_a_wrong_list_is_explained(api: Api, read: Reader, keys: dict[str, Any], parts: list[str]) -> None:
    api.read = read
    error = api.refusal(**{"list": LIST} | keys)
    assert all(part in error for part in parts), error


def test_the_check_waits_while_values_arrive(api: Api) -> None:
    done = iter(range(100))
    api.read = lambda rows, _: (200, rows[: next(done)])
    api.checked(list=LIST, max_delay_s=1e-6)


def test_a_refused_write_is_shown_without_secrets(api: Api) -> None:
    masking.hide(["qq9" * 200])
    api.forced = 401, "bad token " + "qq9" * 200
    error = api.refusal(headers={"X-Key": "qq9literal"})
    assert f'> PUT http://api/orders/{FIRST}\n  > X-Key: ***\n  < HTTP 401 "bad token ***' in error
    assert "qq9" not in error


def test_ctrl_c_does_not_wait_for_an_application_that_is_still_starting(api: Api) -> None:
    api.forced = 503, "starting"
    assert "no request to the application api succeeded: HTTP 503" in api.refusal(is_stopped=True)


@pytest.mark.parametrize(
    ("absent", "found"),
    [
        (lambda key: (404, {"error": f"no order {key}"}), ""),
        (lambda key: (200, {"ref": key, "status": "pending"}), ""),
        (lambda _: (200, {"data": {"order": None}}), ""),
        (lambda key: (200, {"errors": [{"message": f"order {key} not found"}]}), ""),
        (lambda key: (200, {"ref": key}), "total"),
    ],
)
def test_a_lookup_tells_absent_from_unknown(api: Api, absent: Callable[[str], Reply], found: str) -> None:
    api.read = lambda rows, key: (200, {"ref": key, "total": 5}) if int(key) in rows else absent(key)
    client = api.checked(lookup=LIST + "?ref={value}", found=found)
    api.rows.remove(FIRST)
    assert client.look_up(ALL[:2], 60) == {FIRST: 0, FIRST + 1: 1}
    for reply in ((200, ERRORS), (200, {"code": 5}), (503, ""), (404, "no backend")):
        api.forced = reply
        with pytest.raises(ClientError):
            client.look_up(ALL[:1], 60)


def test_a_lookup_that_finds_everything_is_refused(api: Api) -> None:
    api.read = lambda _, key: (200, {"ref": key})
    assert "never written" in api.refusal(lookup=LIST + "?ref={value}")


@pytest.mark.parametrize("expression", ["order.id", ""])
def test_a_lookup_by_id_notices_a_reused_id_and_skips_writes_without_one(api: Api, expression: str) -> None:
    api.read = lambda rows, key: (200, {"ref": FIRST + int(key)}) if FIRST + int(key) in rows else (404, {})
    client = api.checked(lookup=LIST + "?id={id}", id=expression)
    api.forced = 200, {"ref": FIRST + 1}
    assert client.look_up([FIRST, FIRST + 1, FIRST + 99], 60) == {FIRST: 0, FIRST + 1: 1}


def test_only_a_search_can_rule_out_duplicates(api: Api) -> None:
    keys: dict[str, Any] = {"lookup": LIST + "?ref={value}", "rules_out": ("duplicate-write",)}
    assert [problem.key for problem in own_problems(ApplicationPlan(write=LIST + "/{value}", **keys))] == ["rules_out"]
    api.read = lambda rows, key: (200, {"query": key, "hits": [row for row in rows if row == int(key)]})
    client = api.checked(values="hits", **keys)
    api.rows.append(FIRST)
    assert client.look_up([FIRST, FIRST + 99], 60) == {FIRST: 2, FIRST + 99: 0}
