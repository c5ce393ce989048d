"""When a server is asked for its status, and what becomes of the answer.  The servers here only answer `srvr`."""

from __future__ import annotations

import queue
import socket
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import Op, read
from onethrone.harness import ConnectionRefused
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.runs.servers.status_poller import StatusPoller
from onethrone.harness.systems import mixed
from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.harness.util.terminal.progress import Progress

pytestmark = pytest.mark.needs_plugins

HOSTS = ("n1", "n2", "n3")
DEADLINE_S = 60
LEADER, FOLLOWER = (f"Zxid: 0x500000000\nMode: {mode}\n" for mode in ("leader", "follower"))
NOT_SERVING = "This ZooKeeper instance is not currently serving requests\n"


class Watched:
    """Three ZooKeepers that have reported n2 as their leader.  n1 listens only at its own address."""

    def __init__(self, folder: Path, **systems: str) -> None:
        ensemble = Ensemble({host: Node(host, sid) for sid, host in enumerate(HOSTS, 1)})
        self.record = Recorder(folder / "history.jsonl")
        self.monitor = ClusterMonitor(self.record, HOSTS, (), Progress(quiet=True))
        addresses = {host: (f"10.0.0.{sid}",) for sid, host in enumerate(HOSTS, 1)}
        system = mixed.create("zookeeper", systems, None, ensemble)
        queries = {host: status for host in HOSTS if (status := system.server(host).status)}
        self.witness = StatusPoller(queries, addresses, {"1": 1, "2": 2, "3": 3}, self.forward, self.monitor)
        self.answers: dict[str, str | None] = {"n1": FOLLOWER, "n2": LEADER, "n3": FOLLOWER}
        """By host; None: the server is paused."""
        self.asked: queue.SimpleQueue[str] = queue.SimpleQueue()
        self.sockets: list[socket.socket] = []
        for host in HOSTS:
            self.report(host, role="LEADING" if host == "n2" else "FOLLOWING", leader=2, phase="broadcast")

    def report(self, host: str, **state: Any) -> None:
        self.monitor.report(host, "state", state, controller_ns=time.monotonic_ns())

    def forward(self, host: str, address: str, port: int, deadline_s: float) -> socket.socket:
        if (host, address) == ("n1", "127.0.0.1"):
            raise ConnectionRefused(host, "nothing listens there")
        ours, theirs = socket.socketpair()
        self.sockets += [ours, theirs]
        if (answer := self.answers[host]) is not None:
            theirs.sendall(answer.encode())
            theirs.shutdown(socket.SHUT_WR)
        self.asked.put(host)
        return ours

    def statuses(self, *hosts: str) -> list[Op]:
        """The ops `status`, once each of these hosts has been asked twice."""
        self.witness.start()
        requests: list[str] = []
        while any(requests.count(host) < 2 for host in hosts):
            requests.append(self.asked.get(timeout=DEADLINE_S))
        self.witness.stop()
        for one in self.sockets:
            one.close()
        return [op for op in read(self.record.path) if op.f == "status"]


@pytest.fixture(autouse=True)
def quickly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("onethrone.harness.runs.servers.status_poller.PERIOD_S", 0.01)
    monkeypatch.setattr("onethrone.harness.runs.servers.status_poller.DEADLINE_S", 0.25)


@pytest.fixture
def watched(tmp_path: Path) -> Iterator[Watched]:
    created = Watched(tmp_path)
    yield created
    created.record.close()


def by_host(ops: list[Op]) -> dict[Any, Any]:
    return {op.process: op.value for op in ops}


def test_no_report_is_distrusted_while_all_follow_one_leader_and_no_fault_is_in_force(watched: Watched) -> None:
    assert not any(watched.monitor.reports_to_confirm(host) for host in HOSTS)


def test_under_a_fault_every_server_is_asked_and_its_answer_changes_no_state(watched: Watched) -> None:
    watched.monitor.faults_in_force = True
    watched.answers |= {"n2": NOT_SERVING, "n3": LEADER}
    ops = watched.statuses(*HOSTS)
    assert by_host(ops) == {
        "n1": {"role": "FOLLOWING"},
        "n2": {"role": "LOOKING"},
        "n3": {"role": "LEADING", "leader": 3, "epoch": 5},
    }
    assert all(op.type == "info" and op.time_error for op in ops)
    assert watched.monitor.converged(HOSTS)


@pytest.mark.parametrize(("f", "value"), [("state", {"role": "LOOKING"}), ("started", {})], ids=["looking", "silent"])
def test_a_server_that_reports_no_leader_is_asked(watched: Watched, f: str, value: dict[str, str]) -> None:
    watched.monitor.report("n3", f, value, controller_ns=time.monotonic_ns())
    assert by_host(watched.statuses("n3"))["n3"] == {"role": "FOLLOWING"}


@pytest.mark.parametrize("answer", [None, "", "srvr is not executed because it is not in the whitelist.\n"])
def test_a_server_that_does_not_answer_writes_no_op(watched: Watched, answer: str | None) -> None:
    watched.monitor.report("n2", "stopped", {}, controller_ns=time.monotonic_ns())
    watched.answers["n2"] = answer
    assert by_host(watched.statuses(*HOSTS)).keys() == {"n1", "n3"}


def test_a_server_that_is_still_synchronizing_is_not_contradicted_by_not_serving(watched: Watched) -> None:
    watched.report("n2", role="LEADING", leader=2, phase="synchronization")
    watched.answers["n2"] = NOT_SERVING
    assert "n2" not in by_host(watched.statuses("n2"))


def test_in_a_mixed_ensemble_our_own_server_is_not_asked(tmp_path: Path) -> None:
    watched = Watched(tmp_path, n1="onethrone")
    watched.monitor.faults_in_force = True
    assert by_host(watched.statuses("n2", "n3")).keys() == {"n2", "n3"}
    watched.record.close()
