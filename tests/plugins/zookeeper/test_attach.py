"""ZooKeeper servers that run already say themselves who takes part, where, with which limits, and who leads."""

from __future__ import annotations

from typing import Any

import pytest

from onethrone.harness import UsageError
from onethrone.harness.systems.logs.log_parsing import UnreadableLog
from onethrone.plugins.attach.system import RunningServer
from onethrone.plugins.zookeeper.attach import read_ensemble

ZOO_CFG = """
tickTime=2000
initLimit=5
syncLimit=2
dataDir=/data
clientPort=2182
server.1=zk1:2888:3888
server.2=10.0.0.2:2888:3888:participant
server.7=[fd00::7]:2888:3888:observer
"""
COMMAND = ("java", "-cp", "x", "org.apache.zookeeper.server.quorum.QuorumPeerMain", "/etc/zoo.cfg")
SAYS = "Zookeeper version: 3.8.0\nZxid: 0x{zxid}\nMode: {mode}\nNode count: 5\n"


def server(host: str, sid: str, message: str = "", config: str = ZOO_CFG, **more: object) -> RunningServer:
    files = {"/etc/zoo.cfg": config, "/data/myid": sid + "\n", "/etc/zoo.dynamic": ZOO_CFG}
    fields = {"argv": COMMAND, "listens": frozenset({3888, 2182}), "backlog": list, **more}
    return RunningServer(
        host=host,
        label="zk.service",
        pid=38,
        read=lambda path: files[path].encode(),
        query=lambda port, text: message if (port, text) == (2182, "srvr") else "",
        log=["true"],
        attach={},
        **fields,  # type: ignore[arg-type]
    )


def ensemble(**changes: RunningServer) -> dict[str, RunningServer]:
    """The hosts are in another order than the ids of their servers."""
    return {
        "a": server("a", "7", SAYS.format(zxid="500000001", mode="observer")),
        "b": server("b", "1", SAYS.format(zxid="500000000", mode="leader")),
        "c": server("c", "2", "srvr is not executed because it is not in the whitelist."),
        **changes,
    }


def test_everything_comes_from_the_servers_own_configuration() -> None:
    found = read_ensemble(ensemble())
    assert found.sids == {"a": 7, "b": 1, "c": 2}
    assert found.addresses == {"a": "fd00::7", "b": "zk1", "c": "10.0.0.2"}
    assert found.observers == ["a"]
    assert (found.settings.tick_ms, found.settings.client_port, found.settings.detect_s) == (2000, 2182, 4.5)


def test_a_leader_reports_its_epoch_and_a_silent_server_reports_nothing() -> None:
    expected: dict[str, Any] = dict(read_ensemble(ensemble()).states)
    assert {host: (item.role, item.epoch) for host, item in expected.items()} == {
        "a": ("OBSERVING", None),
        "b": ("LEADING", 5),
    }


KNOWN = "2026-12-18 15:04:27,965 [myid:1] - INFO  [main:QuorumPeer@1] - "
UNKNOWN = "15:04:27 | INFO | "


@pytest.mark.parametrize(
    ("log", "sample"),
    [
        ([UNKNOWN + "LEADING", UNKNOWN + "Snapshotting"], UNKNOWN + "LEADING"),
        ([UNKNOWN + "Snapshotting\x1b[0m", ""], UNKNOWN + "Snapshotting [0m"),
        ([KNOWN + "LOOKING", *[UNKNOWN + "LOOKING"] * 3], UNKNOWN + "LOOKING"),
    ],
    ids=["another layout", "quiet", "the layout has changed"],
)
def test_a_log_in_an_unknown_layout_is_refused_although_the_server_answers(log: list[str], sample: str) -> None:
    leader = server("b", "1", SAYS.format(zxid="500000000", mode="leader"), backlog=lambda: log)
    with pytest.raises(UnreadableLog, match="default layout") as refused:
        read_ensemble(ensemble(b=leader))
    assert refused.value.message == f"b: cannot parse the server's state from its output, for example: {sample}"


@pytest.mark.parametrize(
    "log",
    [[], [KNOWN + "Snapshotting", *["[gc] Pause Young"] * 500], [UNKNOWN + "LOOKING", KNOWN + "LOOKING"]],
    ids=["just rotated", "quiet", "the layout was corrected"],
)
def test_a_log_that_gives_no_reason_for_suspicion_is_accepted(log: list[str]) -> None:
    assert read_ensemble(ensemble(b=server("b", "1", backlog=lambda: log))).sids["b"] == 1


def test_a_role_may_be_in_capitals_as_for_zookeeper() -> None:
    """An observer that counted as a voter would change every quorum that the checkers ask for."""
    assert read_ensemble(ensemble(a=server("a", "7", config=ZOO_CFG.replace("observer", "OBSERVER")))).observers == [
        "a"
    ]


def test_numbers_and_groups_are_read_as_zookeeper_reads_them() -> None:
    config = ZOO_CFG + "tickTime=+500\ngroup.1=1:2:\nweight.1=3\nweight.9=1\n"
    found = read_ensemble(ensemble(a=server("a", "7", config=config)))
    assert (found.settings.tick_ms, found.groups, found.weights) == (500, [["b", "c"]], {"b": 3})


def test_members_may_stand_in_the_dynamic_file() -> None:
    static = "dataDir=/data\nclientPort=2182\ndynamicConfigFile=/etc/zoo.dynamic\n"
    assert read_ensemble(ensemble(b=server("b", "1", config=static))).sids["b"] == 1


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ({"b": server("b", "2")}, "b and c both have the server ID 2"),
        ({"b": server("b", "4")}, "b has the server ID 4, which is not in the configuration of a"),
        ({"b": server("b", "rm -rf")}, "b: /data/myid contains 'rm -rf', which is not a server ID"),
        ({"a": server("a", "7", config="dataDir=/data\n")}, "zk.service is not part of an ensemble"),
        ({"b": server("b", "1", listens=frozenset({80}))}, "which does not listen on the election port 3888"),
        (
            {"b": server("b", "1", argv=("nginx", "-g"))},
            "b: zk.service is process 38 (nginx), which is not a ZooKeeper",
        ),
        ({"a": server("a", "7", config=ZOO_CFG + "server.3=nonsense\n")}, "cannot parse server.3=nonsense"),
        ({"a": server("a", "7", config=ZOO_CFG + "server.3=zk3:2888:3888\n")}, "also includes server 3 (zk3)"),
        ({"a": server("a", "7", config=ZOO_CFG + "server.x=zk3:2888:3888\n")}, "cannot parse server.x=zk3:2888:3888"),
        ({"a": server("a", "7", config=ZOO_CFG + "group.1=1:2:9\n")}, "group.1 names '9', which is not a server"),
        ({"a": server("a", "7", config=ZOO_CFG + "group.1=1:2\nweight.1=x\n")}, "weight.1=x is not a number"),
        ({"b": server("b", "1" * 5000)}, "which is not a server ID"),
    ],
)
def test_servers_that_are_no_whole_ensemble_are_refused(changed: dict[str, RunningServer], expected: str) -> None:
    with pytest.raises(UsageError) as refused:
        read_ensemble(ensemble(**changed))
    assert expected in refused.value.message
