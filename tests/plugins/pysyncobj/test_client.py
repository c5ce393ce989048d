"""How a call of a client ends, for every way in which a server of JSON lines may answer, or not."""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from onethrone.harness.workloads.interface import OperationFailed, OutcomeUnknown
from onethrone.plugins.pysyncobj.client import JsonLinesClients, JsonLinesRegisters


@contextmanager
def session(*answers: bytes, deadline_s: float = 60.0) -> Iterator[JsonLinesRegisters]:
    """A client of a server that gives these answers, one a request, and then hangs up."""
    ours, theirs = socket.socketpair()

    def serve() -> None:
        with theirs:
            for answer in answers:
                theirs.recv(4096)
                theirs.sendall(answer)

    thread = threading.Thread(target=serve)
    thread.start()
    try:
        yield JsonLinesClients(1).connect(lambda port: ours, deadline_s)
    finally:
        ours.close()
        thread.join(10)


def test_what_the_server_did_is_returned() -> None:
    with session(b'{"done": true}\n', b'{"done": true}\n', b'{"done": false}\n', b'{"done": [1, 7]}\n') as client:
        client.write(7)
        assert (client.read(7), client.read(8)) == (7, None)
        assert list(client.read_all(60)) == [1, 7]


def test_what_was_refused_did_not_happen_and_the_session_goes_on() -> None:
    with session(b'{"refused": "there is no leader"}\n', b'{"done": true}\n') as client:
        with pytest.raises(OperationFailed, match="there is no leader"):
            client.write(7)
        client.write(8)


@pytest.mark.parametrize(
    "answer", [b"", b'{"unknown": "reason 5"}\n', b'{"done": tr', b"[]\n", b"{}\n", b"\xff\n", b'{"a": 1, "b": 2}\n']
)
def test_nobody_knows_about_anything_else_and_nothing_more_is_sent(answer: bytes) -> None:
    with session(answer) as client:
        with pytest.raises(OutcomeUnknown):
            client.write(7)
        assert not client.usable
        with pytest.raises(OperationFailed, match="not sent"):
            client.write(8)


def test_a_list_with_anything_but_numbers_is_no_answer() -> None:
    with session(b'{"done": [1, "2"]}\n') as client, pytest.raises(OutcomeUnknown, match="not a list of numbers"):
        client.read_all(60)


def test_an_answer_that_trickles_in_does_not_hold_a_call_beyond_its_deadline() -> None:
    ours, theirs = socket.socketpair()
    over = threading.Event()

    def trickle() -> None:
        with theirs:
            while not over.wait(0.05):
                theirs.sendall(b" ")

    thread = threading.Thread(target=trickle)
    thread.start()
    started = time.monotonic()
    try:
        with pytest.raises(OutcomeUnknown, match="no answer in time"):
            JsonLinesRegisters(ours, 0.3).write(7)
    finally:
        over.set()
        thread.join(10)
        ours.close()
    assert time.monotonic() - started < 60
