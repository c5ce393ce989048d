"""The resolver's answers on a real socket (nemesis/injector/network/resolver.py). test_dns_control.py uses a host."""

from __future__ import annotations

import contextlib
import fcntl
import os
import socket
import struct
import time
import types
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from onethrone.nemesis.injector.network import resolver
from onethrone.nemesis.injector.network.resolver import NOERROR, NXDOMAIN, SERVFAIL, LabResolver

ADDRESSES = {f"n{number}": f"10.42.0.{number}" for number in range(1, 51)}
AAAA = 28
STALE = {"answer": "stale", "addresses": {"n2": "10.42.0.254"}}


class Host:
    """A resolver that takes a step whenever a test wants one, and its client."""

    def __init__(self, folder: Path, server: socket.socket, client: socket.socket) -> None:
        self.folder, self.server, self.client = folder, server, client
        self.resolver = LabResolver([server], ADDRESSES, str(folder), str(folder))
        client.connect(server.getsockname())
        client.settimeout(30)

    def put(self, name: str, **content: Any) -> None:
        resolver.write(str(self.folder / name), content)

    def receive(self) -> bytes | None:
        """What the resolver sends in one step.  An empty packet marks the end of that."""
        self.resolver.step()
        self.server.sendto(b"", self.client.getsockname())
        return b"".join(iter(lambda: self.client.recv(4096), b"")) or None

    def exchange(self, name: str, record_type: int = resolver.A) -> bytes | None:
        self.client.send(resolver.pack_query(7, name)[:-4] + struct.pack("!HH", record_type, 1))
        return self.receive()

    def ask(self, name: str, record_type: int = resolver.A) -> tuple[int, list[str]] | None:
        reply = self.exchange(name, record_type)
        return None if reply is None else resolver.parse_reply(reply)[1:]


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Host]:
    with resolver.listen(0) as server, socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        host = Host(tmp_path, server, client)
        host.put("records", names={"my_db.1": ["n2"], "n3": ["n2"], "pair": ["n1", "n2"], "many": list(ADDRESSES)})
        yield host


def test_names_lead_to_the_present_addresses_of_their_hosts(host: Host) -> None:
    for name in ("n2", "n2.lab.internal", "My_DB.1", "n3"):  # a service may have the name of another host
        assert host.ask(name) == (NOERROR, ["10.42.0.2"]), name
    assert host.ask("pair") == (NOERROR, ["10.42.0.1", "10.42.0.2"])
    assert (host.ask("n2", AAAA), host.ask("example.com")) == ((NOERROR, []), (NXDOMAIN, []))
    assert 400 < len(host.exchange("many") or b"") <= 512
    host.put("records", addresses={"n2": "10.42.0.51"})
    assert host.ask("n2.lab.internal") == host.ask("n2") == (NOERROR, ["10.42.0.51"])
    assert (host.exchange("51.0.42.10.in-addr.arpa", resolver.PTR) or b"").endswith(b"\2n2\3lab\10internal\0")
    assert host.ask("2.0.42.10.in-addr.arpa", resolver.PTR) == (NXDOMAIN, [])


@pytest.mark.parametrize(
    ("fault", "answer", "shared"),
    [
        ({"answer": "nxdomain"}, (NXDOMAIN, []), "10.42.0.2"),
        ({"answer": "servfail"}, (SERVFAIL, []), "10.42.0.2"),
        ({"answer": "timeout"}, None, "10.42.0.2"),
        (STALE, (NOERROR, ["10.42.0.254"]), "10.42.0.254"),
    ],
)
def test_a_fault_hits_and_counts_only_the_names_of_its_hosts(
    host: Host, fault: dict[str, Any], answer: object, shared: str
) -> None:
    host.put("f1.fault", hosts=["n2"], **fault)
    assert host.ask("n2.lab.internal") == host.ask("my_db.1") == host.ask("my_db.1") == answer
    host.ask("my_db.1", AAAA)
    assert (host.ask("n2"), host.ask("n1.lab.internal")) == ((NOERROR, ["10.42.0.2"]), (NOERROR, ["10.42.0.1"]))
    assert resolver.read(str(host.folder / "f1.met")) == {"n2.lab.internal": 1, "my_db.1": 2}
    assert host.ask("pair") == (NOERROR, ["10.42.0.1", shared])


def test_overlapping_faults_give_the_worst_answer_and_a_slow_one_comes_when_its_fault_ends(host: Host) -> None:
    host.put("a.fault", hosts=["n2"], **STALE)
    host.put("b.fault", hosts=["n1", "n2"], answer="nxdomain")
    assert host.ask("my_db.1") == host.ask("pair") == (NXDOMAIN, [])
    host.put("b.fault", hosts=["n2"], answer="slow", delay_s=600)
    assert (host.ask("my_db.1"), host.receive()) == (None, None)
    assert host.ask("n1") == (NOERROR, ["10.42.0.1"])
    (host.folder / "b.fault").unlink()
    assert resolver.parse_reply(host.receive() or b"") == (7, NOERROR, ["10.42.0.254"])


@pytest.mark.parametrize("was_quiet", [True, False])
def test_the_next_lookup_sees_a_change(host: Host, was_quiet: bool) -> None:
    """A change soon after another one may leave the folder's modification time as it was."""
    modified_ns = 0 if was_quiet else 2**62
    os.utime(host.folder, ns=(0, modified_ns))
    assert host.ask("my_db.1") == (NOERROR, ["10.42.0.2"])
    host.put("f1.fault", hosts=["n2"], answer="nxdomain")
    if not was_quiet:
        os.utime(host.folder, ns=(0, modified_ns))
    assert host.ask("my_db.1") == (NXDOMAIN, [])


def test_a_slow_answer_comes_by_itself(host: Host) -> None:
    host.put("f1.fault", hosts=["n2"], answer="slow", delay_s=2 * resolver.RECHECK_S)
    assert host.ask("my_db.1") is None
    reply = next(filter(None, (host.receive() for _ in range(10))))
    assert resolver.parse_reply(reply) == (7, NOERROR, ["10.42.0.2"])


def test_what_is_no_query_gets_no_answer(host: Host) -> None:
    query = resolver.pack_query(7, "n1")
    for packet in (b"", query[:-1], query[:12] + b"\xc0\x0c" + query[-4:], host.exchange("n1") or b""):
        host.client.send(packet)
        assert host.receive() is None, packet


@given(st.binary(max_size=300))
def test_any_bytes_after_a_header_are_ignored_or_answered(rest: bytes) -> None:
    query = resolver.parse_query(resolver.pack_query(7, "n1")[:12] + rest)
    assert query is None or rest.startswith(resolver.pack_reply(query, NXDOMAIN, [])[12:])


@contextlib.contextmanager
def asking(address: str, folder: Path) -> Iterator[Host]:
    """The container of n1 runs, that of n2 has stopped, and n3 has not started one."""
    with (
        resolver.listen(0, address) as server,
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client,
        (folder / "n1").open("w") as running,
    ):
        fcntl.flock(running, fcntl.LOCK_EX)
        (folder / "n2").touch()
        host = Host(folder, server, client)
        host.put("records", names={"db": ["n2"], "pair": ["n1", "n2"]})
        yield host


def test_only_containers_lose_the_name_of_a_stopped_container(tmp_path: Path) -> None:
    with asking(resolver.DOCKER_ADDRESS, tmp_path) as host:
        assert host.ask("db") == host.ask("db", AAAA) == (NXDOMAIN, [])
        assert host.ask("pair") == host.ask("n1") == (NOERROR, ["10.42.0.1"])
        assert host.ask("n3") == (NOERROR, ["10.42.0.3"])
        host.put("f1.fault", hosts=["n2"], **STALE)
        assert host.ask("db") == (NOERROR, ["10.42.0.254"])
        (tmp_path / "f1.fault").unlink()
    with asking(resolver.ADDRESS, tmp_path) as host:
        assert host.ask("db") == (NOERROR, ["10.42.0.2"])


def test_with_a_silent_outside_server_a_stopped_name_fails_after_4_s(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = types.SimpleNamespace(monotonic=lambda: 0.0, time_ns=time.time_ns)
    monkeypatch.setattr(resolver, "time", clock)
    with asking(resolver.SLOW_DOCKER_ADDRESS, tmp_path) as host:
        assert host.ask("db") is None
        clock.monotonic = lambda: 3.9
        assert (host.ask("pair"), host.ask("example.com")) == ((NOERROR, ["10.42.0.1"]), (NXDOMAIN, []))
        clock.monotonic = lambda: 4.0
        assert resolver.parse_reply(host.receive())[1:] == (resolver.SERVFAIL, [])
