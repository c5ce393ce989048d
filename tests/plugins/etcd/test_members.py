"""The ids of etcd's added members, and how a real etcd takes or refuses a change."""

from __future__ import annotations

import contextlib
import json
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from onethrone.checker.model.schema import ChangeAction, Members
from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.harness.systems.members import MemberChange, ServerAccess
from onethrone.harness.systems.reports import StateReport
from onethrone.harness.workloads.interface import ClientError, OperationFailed
from onethrone.plugins.etcd.client import EtcdClients
from onethrone.plugins.etcd.settings import EtcdSettings
from onethrone.plugins.etcd.system import Etcd
from tests.support import addresses
from tests.support.lab_runs import until

NODES = {f"n{sid}": Node(f"n{sid}", sid, f"10.0.0.{sid}", "/run") for sid in range(1, 6)}


def line(message: str, more: dict[str, object] | None = None) -> str:
    return json.dumps({"level": "info", "ts": "2026-12-18T15:31:30.419Z", "msg": message, **(more or {})})


def test_only_a_server_that_joins_is_told_that_the_cluster_exists() -> None:
    ensemble = Ensemble(NODES, spares=("n4", "n5"), joined={"n4": Members(("n2", "n3"), ("n4",))})
    first, joining = (Etcd(EtcdSettings(), ensemble).server(host).command for host in ("n2", "n4"))
    assert "--initial-cluster=n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380,n3=http://10.0.0.3:2380" in first.argv
    assert "--initial-cluster=n2=http://10.0.0.2:2380,n3=http://10.0.0.3:2380,n4=http://10.0.0.4:2380" in joining.argv
    assert ["--initial-cluster-state=existing" in command.argv for command in (first, joining)] == [False, True]
    assert [bool(command.exits) for command in (first, joining)] == [False, True]


def test_a_follower_names_an_added_leader_that_only_another_server_has_logged() -> None:
    etcd = Etcd(EtcdSettings(), Ensemble(NODES, spares=("n4", "n5")))

    def leader(member: str) -> str | None:
        (report,) = etcd.server("n2").parser().parse(line(f"raft.node: b2 elected leader {member} at term 3"))
        assert isinstance(report, StateReport)
        return report.leader

    for member in ("a4", "c4"):  # the host joins twice
        assert leader(member) == member
        added: dict[str, object] = {"added-peer-id": member, "added-peer-peer-urls": ["http://10.0.0.4:2380"]}
        assert not list(etcd.server("n1").parser().parse(line("added member", added)))
    assert leader("a4") == leader("c4") == etcd.server("n4").identity


class Alone:
    """A real etcd on n1, which is the only member."""

    def __init__(self, folder: Path) -> None:
        network = addresses.network()
        nodes = {f"n{sid}": Node(f"n{sid}", sid, f"{network}.{sid}", str(folder)) for sid in (1, 2)}
        settings = EtcdSettings(heartbeat_ms=20, election_ms=100, peer_port=22380, client_port=22379)
        self.spec = Etcd(settings, Ensemble(nodes, spares=("n2",))).server("n1")
        self.access = ServerAccess("n1", lambda port: socket.create_connection((f"{network}.1", port), 60), str, 60)

    def members(self) -> Members | None:
        assert self.spec.membership
        with contextlib.suppress(OSError, ClientError):
            return self.spec.membership.members(self.access)
        return None

    def change(self, action: ChangeAction, host: str) -> None:
        assert self.spec.membership
        self.spec.membership.change(self.access, MemberChange(action, host, Members(("n1",))))
        # etcd answers before Raft counts the change as applied, and would drop the next one until it does.
        with contextlib.closing(EtcdClients(22379).connect(self.access.connect, 60)) as client:
            client.write(1)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        with subprocess.Popen(self.spec.argv, stderr=subprocess.DEVNULL) as process:
            try:
                until(lambda: self.members() is not None, 120, "etcd answers")
                yield
            finally:
                process.kill()


@pytest.mark.system
def test_a_real_etcd_takes_steps_and_its_refusals_are_certain(tmp_path: Path) -> None:
    etcd = Alone(tmp_path)
    with pytest.raises(OperationFailed, match="not sent"):
        etcd.change("add-learner", "n2")
    with etcd.running():
        etcd.change("add-learner", "n2")
        assert etcd.members() == Members(("n1",), ("n2",))
        with pytest.raises(OperationFailed, match="already exist"):
            etcd.change("add-learner", "n2")
        with pytest.raises(OperationFailed, match="in sync with leader"):
            etcd.change("promote", "n2")
        etcd.change("promote", "n1")  # as if the answer to an earlier try was lost
        etcd.change("remove", "n2")
        assert etcd.members() == Members(("n1",))
        with pytest.raises(OperationFailed, match="n2 is not in"):
            etcd.change("remove", "n2")
