"""Clients of real etcd: what is acknowledged is there, and a call without an answer is unknown."""

from __future__ import annotations

import signal
import socket
import subprocess
from collections.abc import Iterator
from functools import partial

import pytest

from onethrone.harness.workloads.interface import OutcomeUnknown
from onethrone.plugins.etcd.client import EtcdClients, EtcdRegisters
from onethrone.plugins.etcd.settings import EtcdSettings
from tests.support.ensembles import Servers

pytestmark = pytest.mark.system

SETTINGS = EtcdSettings(peer_port=22380, client_port=22379)
DEADLINE_S = 60.0


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    with Servers(tmp_path_factory.mktemp("etcd"), dict.fromkeys(("n1", "n2", "n3"), "etcd"), SETTINGS) as servers:
        servers.start()
        leader_of(servers)
        yield servers


def leader_of(servers: Servers) -> str:
    """Waits until all follow one leader: its host."""

    def led() -> str | None:
        states = [[e["value"] for e in servers.events(host) if e["f"] == "state"][-1:] for host in servers.hosts]
        leaders = {(state["leader"], state["epoch"]) for said in states for state in said}
        if [] in states or len(leaders) != 1:
            return None
        ((sid, _),) = leaders
        return None if sid is None else servers.hosts[sid - 1]

    found: str = servers.wait_for("a leader whom all follow", led)
    return found


def session(servers: Servers, host: str, deadline_s: float = DEADLINE_S) -> EtcdRegisters:
    connect = partial(servers.connect_to, host)
    return EtcdClients(SETTINGS.client_port).connect(connect, deadline_s)


def test_what_one_server_acknowledged_every_server_has(etcd: Servers) -> None:
    values = range(1, 30)
    writer = session(etcd, "n1")
    for value in values:
        writer.write(value)
    assert writer.usable
    assert [writer.append(1, value) for value in (0, 109, 107, 0)] == [[], [109], [109, 107], [109, 107]]
    for host in etcd.hosts:
        reader = session(etcd, host)
        assert sorted(reader.read_all(DEADLINE_S)) == [*values]
        assert reader.read(7) == 7
        assert reader.read(1000) is None
        reader.close()
        assert not reader.usable


def ask_to_step_down(servers: Servers, host: str) -> str:
    return subprocess.check_output(servers.systems[host].server(host).step_down, text=True, timeout=DEADLINE_S)


def test_a_leader_steps_down_when_it_is_asked_and_then_answers_that_it_does_not_lead(etcd: Servers) -> None:
    first = leader_of(etcd)
    etcd.wait_for("its refusal", lambda: "not leader" in ask_to_step_down(etcd, first))
    etcd.wait_for("another leader", lambda: leader_of(etcd) != first)


def test_a_write_that_nobody_answers_is_unknown_and_ends_the_session(etcd: Servers) -> None:
    host = next(name for name in etcd.hosts if name != leader_of(etcd))
    client = session(etcd, host, deadline_s=1.0)
    etcd.kill(host, signal.SIGSTOP)
    try:
        with pytest.raises(OutcomeUnknown, match="no answer in time"):
            client.write(500)
        assert not client.usable
    finally:
        etcd.kill(host, signal.SIGCONT)


@pytest.mark.parametrize(
    "answer",
    [
        b"",
        b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n{}",
        b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n[]",
        b'HTTP/1.1 503 Service Unavailable\r\nContent-Length: 11\r\n\r\n{"code": 14}',
        b"SSH-2.0-OpenSSH_9.2\r\n",
    ],
)
def test_an_answer_that_settles_nothing_is_unknown(answer: bytes) -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        theirs.sendall(answer)
        theirs.shutdown(socket.SHUT_WR)
        client = EtcdClients(1).connect(lambda port: ours, DEADLINE_S)
        with pytest.raises(OutcomeUnknown):
            client.write(1)
        assert not client.usable
