"""What the controller makes of an injector's words: answers, streams and events (harness/hosts/injector_client.py)."""

from __future__ import annotations

import json
import threading
import time
from pathlib import Path
from typing import Any

import pytest

from onethrone.harness import DeadlinePassed, HostError
from onethrone.harness.hosts.injector_client import Injector, InjectorAnswer, Line
from onethrone.harness.hosts.injectors import Injectors
from onethrone.harness.hosts.ssh.remote import Remote
from onethrone.nemesis.injector.daemon import timestamps
from tests.support.deadlines import returns_within

MS = 1_000_000
DEADLINE_S = 30.0


def injector() -> tuple[Injector, list[Line], list[int]]:
    """One that never connects, and what it tells of."""
    lines: list[Line] = []
    events: list[int] = []
    client = Injector(
        Remote("nowhere"),
        "/run/x",
        on_lines=lambda host, stream, new: lines.extend(new),
        on_event=lambda host, event: events.append(event["seq"]),
    )
    client._streams["s"] = ("/x", 0)
    return client, lines, events


def receive(client: Injector, **message: Any) -> None:
    client._on_message(json.dumps({**timestamps(), **message}).encode())
    client.catch_up(DEADLINE_S)


def test_lines_that_come_again_are_not_taken() -> None:
    client, lines, _ = injector()
    receive(client, stream="s", offset=0, next=4, lines=["a", "b"])
    receive(client, stream="s", offset=0, next=4, lines=["a", "b"])
    receive(client, stream="s", offset=4, next=6, lines=["c"])
    assert lines == ["a", "b", "c"]
    assert client.received["s"] == 3


def test_where_lines_are_missing_a_new_channel_is_made_and_they_come_again() -> None:
    client, lines, _ = injector()
    receive(client, stream="s", offset=0, next=4, lines=["a", "b"])
    with pytest.raises(HostError, match="gap from byte 4 to byte 8"):  # which ends the channel, as any error of it
        receive(client, stream="s", offset=8, next=10, lines=["d"])
    assert client._streams["s"] == ("/x", 4)
    assert lines == ["a", "b"]


def test_an_event_that_comes_again_is_not_reported_again() -> None:
    client, _, events = injector()
    for seq in (0, 1, 1, 0, 2):
        receive(client, event="toggle", seq=seq)
    assert events == [0, 1, 2]


def test_an_event_about_a_stream_is_an_event() -> None:
    client, lines, events = injector()
    receive(client, event="tail-failed", seq=0, stream="s", error="Input/output error")
    receive(client, stream="s", offset=0, next=2, lines=["a"])
    assert events == [0]
    assert lines == ["a"]


def test_events_that_the_host_no_longer_had_are_reported() -> None:
    client, _, _ = injector()
    reported: list[dict[str, Any]] = []
    client._on_event = lambda host, event: reported.append(event)
    for seq in (0, 5):
        receive(client, event="toggle", seq=seq)
    assert [(event["event"], event.get("count")) for event in reported] == [
        ("toggle", None),
        ("missed", 4),
        ("toggle", None),
    ]


def test_lines_count_as_received_when_they_were_used_and_not_before() -> None:
    client, _, _ = injector()

    def use(host: str, stream: str, new: list[Line]) -> None:
        raise ValueError(new)

    client._on_lines = use
    client._on_event = None
    receive(client, stream="s", offset=0, next=2, lines=["a"])
    assert client.received.get("s", 0) == 0
    assert "ValueError" in client.lost


def test_a_reply_overtakes_log_lines_that_are_slow_to_parse_and_events_do_not(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("onethrone.harness.hosts.injector_client.CATCH_UP_S", 0.01)
    client, _, _ = injector()
    may_parse, delivered = threading.Event(), list[object]()

    def parse(host: str, stream: str, new: list[Line]) -> None:
        may_parse.wait(DEADLINE_S)
        delivered.extend(new)

    client._on_lines, client._on_event = parse, lambda host, event: delivered.append(event["event"])
    pending = client.prepare({"do": "undo"})
    client.send(pending)
    client._on_message(message(stream="s", offset=0, next=2, lines=["a"]))
    client._on_message(message(event="stopped", seq=0))
    client._on_message(message(id=pending.number, ok=True, received=time.monotonic_ns()))
    assert client.wait(pending, time.monotonic() + DEADLINE_S).ok
    assert delivered == []
    with pytest.raises(DeadlinePassed, match="make the server log less"):
        client.catch_up(0.01)
    may_parse.set()
    client.close()
    assert delivered == ["a", "stopped"]


class Channel:
    """What a daemon said, line by line, and then nothing more."""

    stderr = ""

    def __init__(self, *lines: bytes) -> None:
        self.lines = list(lines)

    def read_line(self, deadline_s: float) -> bytes:
        if not self.lines:
            raise DeadlinePassed("nowhere", "no line came")
        return self.lines.pop(0)

    def close(self) -> None:
        pass


def message(**fields: Any) -> bytes:
    return json.dumps({**timestamps(), **fields}).encode()


@pytest.mark.parametrize(
    ("message", "why"),
    [
        (message(stream="s", offset=0, next=2, lines=["bad"]), "ValueError: bad"),
        (message(event="toggle", seq=0), "KeyError: 'toggle'"),
        (b'{"stream": "s"}', "KeyError: 'sent'"),
        (message(stream="s"), "KeyError: 'offset'"),
    ],
    ids=["a reader that fails", "an event that lacks a field", "no time", "no offset"],
)
def test_a_thread_that_reads_and_fails_makes_the_host_lost_at_once_with_the_reason(message: bytes, why: str) -> None:
    client, _, _ = injector()
    reported: list[dict[str, Any]] = []

    def use(host: str, stream: str, new: list[Line]) -> None:
        raise ValueError(new[0])

    def on_event(host: str, event: dict[str, Any]) -> None:
        if event["event"] != "lost":
            raise KeyError(event["event"])
        reported.append(event)

    client._on_lines, client._on_event = use, on_event
    client._process = Channel(message)  # type: ignore[assignment]
    waiting = client.prepare({"do": "ping"})
    client._pending[waiting.number] = waiting
    thread = threading.Thread(target=client._read)
    thread.start()
    thread.join(20)
    assert not thread.is_alive()
    client.catch_up(DEADLINE_S)
    assert why in client.lost
    assert reported == [{"event": "lost", "reason": client.lost}]
    assert waiting.answer is not None
    assert waiting.answer.unknown
    assert not client.request("ping").ok


def test_a_config_that_vanishes_makes_the_host_lost_when_its_connection_is_needed_again(tmp_path: Path) -> None:
    """The connection breaks, and the ssh_config that would make a new one is gone."""
    reported: list[dict[str, Any]] = []
    client = Injector(
        Remote("n1", tmp_path / "gone"), "/run/x", heal_after_s=600, on_event=lambda host, event: reported.append(event)
    )
    client._read()
    assert "UsageError" in client.lost
    assert "gone" in client.lost
    assert [event["event"] for event in reported] == ["lost"]


def test_one_host_to_which_no_heartbeat_can_be_sent_is_lost_and_the_others_get_theirs() -> None:
    hosts = Injectors({name: Remote(name) for name in ("n1", "n2", "n3")}, "/run/x", heal_after_s=0.3)
    beats: dict[str, int] = {"n1": 0, "n3": 0}

    def beat(name: str) -> None:
        beats[name] += 1
        if min(beats.values()) > 3:
            hosts._stopping.set()

    for name in beats:
        hosts[name].ping = lambda name=name: beat(name)  # type: ignore[method-assign,misc]
    hosts["n2"].prepare = lambda *_: 1 / 0  # type: ignore[method-assign,assignment]
    hosts["n2"]._process = Channel()  # type: ignore[assignment]
    hosts._heartbeat.start()
    hosts._heartbeat.join(30)
    assert min(beats.values()) > 3
    assert "ZeroDivisionError" in hosts["n2"].lost


@pytest.mark.parametrize(("heal_after_s", "share"), [(30, 1 / 3), (3, 1)])
def test_a_service_gets_fewer_heartbeats_unless_its_faults_would_end(
    heal_after_s: float, share: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    remotes = {name: Remote(name) for name in ("n1", "etcd1")}
    hosts = Injectors(remotes, "/run/x", heal_after_s=heal_after_s, services=["etcd1"])
    pinged: list[str] = []
    monkeypatch.setattr(Injector, "ping", lambda injector: pinged.append(injector.host))
    monkeypatch.setattr(hosts._stopping, "wait", lambda _: pinged.count("n1") == 12)
    hosts._send_heartbeats()
    assert pinged.count("etcd1") == 12 * share


def test_a_host_that_is_ready_gets_heartbeats_while_another_still_starts() -> None:
    """It would seem silent otherwise, and lose its connection."""
    hosts = Injectors({name: Remote(name) for name in ("n1", "n2")}, "/run/x")
    beat, beats = threading.Event(), []
    hosts["n1"].ping = beat.set  # type: ignore[method-assign]
    hosts["n1"].start = lambda *_: None  # type: ignore[method-assign]
    hosts["n2"].start = lambda *_: beats.append(beat.wait(DEADLINE_S))  # type: ignore[method-assign]
    hosts.start()
    hosts._stopping.set()
    hosts._heartbeat.join(DEADLINE_S)
    assert beats == [True]


def test_what_is_not_json_is_survived() -> None:
    client, lines, _ = injector()
    for garbage in (b"\xff garbage", b"[" * 100_000, b"7", b'"Welcome to n1"'):
        client._on_message(garbage)
    receive(client, stream="s", offset=0, next=2, lines=["a"])
    assert lines == ["a"]


def test_nothing_was_done_before_it_was_asked_for_or_after_its_answer_whatever_the_clocks_say() -> None:
    """All the way of the only good exchange was there: the host seems to be 50 ms ahead, and is not."""
    client, _, _ = injector()
    sent = time.monotonic_ns() - 300 * MS
    client.clock.exchange(sent - 500 * MS, sent - 400 * MS, sent - 400 * MS, sent - 400 * MS)
    pending = client.prepare({"do": "something"})
    pending.attempts, pending.sent_ns = 1, sent
    client._pending[pending.number] = pending
    receive(client, id=pending.number, ok=True, received=sent + 5 * MS, sent=sent + 5 * MS)
    assert pending.answer is not None
    assert sent <= pending.answer.began_ns <= pending.answer.done_ns <= time.monotonic_ns()


def test_a_refusal_is_an_error_with_the_host_and_an_answer_holds_what_was_verified() -> None:
    with pytest.raises(HostError, match="n1: nft is not installed"):
        InjectorAnswer(False, error="nft is not installed", host="n1").expect()
    assert InjectorAnswer(True, {"rules": 1}).expect() == {"rules": 1}


def test_an_injector_that_never_started_is_not_waited_for_at_the_end() -> None:
    injectors = Injectors({"nowhere": Remote("nowhere")}, "/run/x")
    with returns_within(1):
        (answer,) = injectors.shutdown(deadline_s=600).values()
    assert not answer.ok
    assert "did not start" in answer.error
