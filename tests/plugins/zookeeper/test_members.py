"""ZooKeeper's dynamic reconfiguration: its configuration, and roles that change without an election."""

from __future__ import annotations

import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from onethrone.checker.model.schema import Members
from onethrone.harness.systems import mixed
from onethrone.harness.systems.interface import Ensemble
from onethrone.harness.systems.reports import ReportedError
from onethrone.plugins.zookeeper.release import ReleaseSettings
from onethrone.plugins.zookeeper.system import ZooKeeper
from tests.plugins.zookeeper.log_lines import LEADER, LEARNER, NODES, PEER, Server, elected, phase, supported

FIXED = Ensemble({host: NODES[host] for host in ("n1", "n2", "n3")})
CHANGING = Ensemble(NODES, spares=("n4", "n5", "n6", "n7"), changes_members=True)
JOINED = replace(CHANGING, joined={"n4": Members(("n2", "n3"), ("n4",))})


def config(ensemble: Ensemble, host: str) -> list[str]:
    return ZooKeeper(ReleaseSettings(), ensemble).server(host).read_files()["zoo.cfg"].decode().splitlines()


def test_only_a_run_that_may_change_members_enables_reconfiguration() -> None:
    assert ["reconfigEnabled=true" in config(ensemble, "n1") for ensemble in (FIXED, CHANGING)] == [False, True]
    assert config(FIXED, "n1")[-1] == "server.3=10.42.0.3:2888:3888:participant"


def test_a_server_that_joins_is_configured_with_the_present_members() -> None:
    assert [line for line in config(JOINED, "n4") if line.startswith("server.")] == [
        "server.2=10.42.0.2:2888:3888:participant;0.0.0.0:2181",
        "server.3=10.42.0.3:2888:3888:participant;0.0.0.0:2181",
        "server.4=10.42.0.4:2888:3888:observer;0.0.0.0:2181",
    ]


@pytest.mark.parametrize(
    ("stored", "added"),
    [("server.2=a", ["server.4=10.42.0.4:2888:3888:observer;0.0.0.0:2181"]), ("server.4=a", [])],
)
def test_a_joining_server_gets_its_line_back_only_if_it_has_none(tmp_path: Path, stored: str, added: list[str]) -> None:
    (tmp_path / "zoo.cfg").write_text(f"tickTime=1\ndynamicConfigFile={tmp_path}/dynamic\n")
    (tmp_path / "dynamic").write_text(stored)
    (wrapper,) = ZooKeeper(ReleaseSettings(), JOINED).server("n4").wrappers
    result = subprocess.run([*wrapper, "cat", "dynamic"], cwd=tmp_path, capture_output=True, text=True, check=True)
    assert result.stdout.splitlines() == [stored, *added]


def test_members_are_fixed_beside_our_own_server_and_with_groups() -> None:
    assert mixed.create("zookeeper", {}, None, FIXED).server("n1").membership
    assert not mixed.create("zookeeper", {"n2": "onethrone"}, None, FIXED).server("n1").membership
    assert not mixed.create("zookeeper", {}, None, replace(FIXED, groups=[["n1", "n2", "n3"]])).server("n1").membership


def test_the_successor_of_a_removed_leader_does_not_lead_the_old_epoch() -> None:
    server = Server(1, changes_members=True).logs(
        *elected(1, 3, 1, 3), (LEARNER, "i UNKNOWN17 500000000 null"), phase("following - broadcast")
    )
    server.logs((LEARNER, "Exception when following the leader"))
    server.parse("java.lang.Exception: changes proposed in reconfig")
    server.parse("\tat org.apache.zookeeper.server.quorum.Follower.processPacket(Follower.java:222)")
    server.logs(phase("leading - broadcast"), (PEER, "LEADING"))
    assert (server.last.role, server.last.leader, server.last.epoch, server.last.serving) == (
        "LEADING",
        "1",
        None,
        False,
    )
    server.logs(phase("leading - discovery"), phase("leading - synchronization"), supported("[1, 2]", 6))
    assert server.established() == [6]
    assert not any(isinstance(report, ReportedError) for report in server.reports)


def test_a_removed_leader_is_established_no_more() -> None:
    server = Server(3, changes_members=True).logs(
        *elected(3, 3, 1, 3), supported("[1, 3]", 5), phase("leading - broadcast")
    )
    server.logs((LEADER, "Shutdown called. For the reason Not sufficient followers"), phase("following - broadcast"))
    last = server.last
    assert (last.role, last.leader, last.epoch, last.established) == ("FOLLOWING", None, None, False)


def test_acks_of_a_majority_of_the_first_members_establish_nobody_once_members_may_change() -> None:
    handler = "LearnerHandler-/10.42.0.1:40000:LearnerHandler"
    lines = [
        *elected(3, 3, 1, 3),
        phase("leading - synchronization"),
        (handler, "Synchronizing with Learner sid: 1 maxCommittedLog=0x0 peerLastZxid=0x400000009"),
        (handler, "o NEWLEADER 500000000 null"),
    ]
    assert Server(3).logs(*lines).established() == [5]
    assert Server(3, changes_members=True).logs(*lines).established() == []
