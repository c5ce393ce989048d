"""ZooKeeper's logs that no run wrote: at level INFO, of an unknown ensemble, and without their start."""

from __future__ import annotations

import json
from itertools import groupby
from pathlib import Path

import pytest

from onethrone.harness.systems import registry
from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.harness.systems.logs.log_formats import ServerNames
from onethrone.harness.systems.reports import ReportedError, UnreadableLine
from tests.harness.systems.messages import Item, names, read, states, symptoms
from tests.plugins.zookeeper.log_lines import LEADER, LEARNER, PEER, Server, elected, phase, supported, vote

RECORDED = sorted(Path(__file__).parent.glob("logs/recorded/*.log"))
LOOKING = ("LOOKING", None, None, False)
LOST = (LEARNER, "Exception when following the leader")
HANDLER = "LearnerHandler-/10.0.0.3:40000:LearnerHandler"
TIMEOUT = "java.net.SocketTimeoutException: Read timed out"


def log(*lines: tuple[str, str] | str, sid: int = 1, cut: bool = False) -> list[Item]:
    server = Server(1)
    server.sid = sid
    return read("zookeeper", *(line if isinstance(line, str) else server.line(*line) for line in lines), cut=cut)


@pytest.mark.parametrize("sample", RECORDED, ids=lambda path: path.stem)
def test_every_release_shows_a_killed_leader_and_its_successor(sample: Path) -> None:
    items = read("zookeeper", *sample.read_text().splitlines())
    roles = [state for state, _ in groupby((role, leader) for role, leader, _, _ in states(items))]
    assert roles == [("LOOKING", None), ("FOLLOWING", "3"), ("LOOKING", None), ("LEADING", "me")]
    assert states(items)[-1] == ("LEADING", "me", 2, True)
    assert {("no-data", None), ("peer-closed", "3")} <= {*symptoms(items)}
    assert {(name.names, name.is_self) for name in names(items) if not name.version} == {
        (("1",), True),
        (("2",), False),
        (("3",), False),
    }


@pytest.mark.parametrize(
    ("line", "writer"),
    [
        ("[myid:] - INFO  [QuorumPeer[myid=0](plain=[::]:2181):o.a.z.s.q.QuorumPeer@1] - LOOKING", "0"),
        ("[myid:12] - INFO  [main:QuorumPeer@1] - tickTime set to 500", "12"),
        (
            "INFO org.apache.zookeeper.server.quorum.FastLeaderElection: New election. My id =  3, proposed zxid=0x0",
            "3",
        ),
        ("- WARN  [RecvWorker:3:QuorumCnxManager$RecvWorker@1] - Connection broken for id 3, my id = 1, error = ", "1"),
        ("[myid:] - WARN  [RecvWorker:3:QuorumCnxManager$RecvWorker@1] - Interrupting SendWorker", None),
        ("[myid:] - INFO  [NIOWorkerThread-1:NIOServerCnxn@1] - no node /[myid=7]", None),
    ],
)
def test_a_line_names_its_writer_in_its_thread_or_its_message(line: str, writer: str | None) -> None:
    assert registry.log_format("zookeeper").writer(parse_record(f"2031-03-04 10:00:00,000 {line}")) == writer


@pytest.mark.parametrize(
    ("line", "state"),
    [
        ((PEER, "Notification time out: 400"), LOOKING),
        (LOST, ("FOLLOWING", None, None, False)),
        (vote(2, 2, mine="FOLLOWING"), ("FOLLOWING", None, None, False)),
        (vote(2, 2, mine="LEADING"), ("LEADING", "me", None, None)),
        (phase("leading - broadcast"), ("LEADING", "me", None, None)),
        ((LEADER, "LEADING - LEADER ELECTION TOOK - 200"), ("LEADING", "me", None, False)),
        (supported("[1, 2]", 6), ("LEADING", "me", 6, True)),
    ],
)
def test_the_first_line_of_an_excerpt_may_imply_a_role(line: tuple[str, str], state: object) -> None:
    assert states(log((PEER, "tickTime set to 500"), line)) == [state]


def test_a_late_line_of_another_thread_changes_no_known_role() -> None:
    assert states(log(supported("[1, 2]", 6), vote(2, 2))) == [("LEADING", "me", 6, True)]


def test_server_0_leads_and_is_followed() -> None:
    assert states(log(*elected(0, 0, 0, 1), supported("[0, 1]", 5), sid=0))[-1] == ("LEADING", "me", 5, True)
    assert states(log(*elected(1, 0, 0, 1)))[-1] == ("FOLLOWING", "0", None, False)


def test_a_server_that_joins_follows_the_leader_and_not_its_own_vote() -> None:
    items = log((PEER, "LOOKING"), vote(1, 1), vote(2, 2, state="LEADING"), phase("following"))
    assert states(items)[-1] == ("FOLLOWING", "2", None, False)


def test_acks_establish_nobody_while_the_size_of_the_ensemble_is_unknown() -> None:
    ack = (HANDLER, "Synchronizing with Learner sid: 2 maxCommittedLog=0x0 peerLastZxid=0x400000009")
    items = log(*elected(1, 1, 1, 2), ack, phase("leading - synchronization"), (HANDLER, "o NEWLEADER 500000000 null"))
    assert not any(established for *_, established in states(items))


def test_an_epoch_does_not_outlive_its_leadership_if_lines_are_missing() -> None:
    items = log(supported("[1, 2]", 5), (PEER, "FOLLOWING"), supported("[1, 2]", 7), phase("following - broadcast"))
    assert [(role, epoch) for role, _, epoch, _ in states(items)] == [
        ("LEADING", 5),
        ("FOLLOWING", None),
        ("LEADING", 7),
        ("FOLLOWING", None),
    ]


def test_an_epoch_that_may_lack_a_digit_counts_only_above_the_servers_own() -> None:
    assert states(log(*elected(1, 1, 1, 2, epoch=15), supported("[1, 2]", 16), cut=True))[-1][2] == 16
    assert isinstance(log(*elected(1, 1, 1, 2, epoch=15), supported("[1, 2]", 1), cut=True)[-1], UnreadableLine)


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ([LOST, "java.io.EOFException"], [("peer-closed", "3")]),
        ([LOST, TIMEOUT], [("leader-timeout", "3")]),
        ([LOST, (PEER, "LOOKING")], [("peer-lost", "3")]),
        ([LOST, "java.lang.NullPointerException"], [("failure", None)]),
        ([(PEER, "Connection broken for id 2, my id = 1"), "java.net.SocketException: Socket closed"], []),
        ([(PEER, "Connection broken for id 188978561024, my id = 1"), "java.io.EOFException"], []),
        (
            [(PEER, "Cannot open channel to 2 at b:3888"), "java.net.UnknownHostException: b"],
            [("peer-unresolved", "2")],
        ),
        ([(LEARNER, "Unexpected exception, tries=0"), "java.net.ConnectException: Connection refused"], []),
        ([(LEARNER, "Unexpected exception, tries=0"), TIMEOUT], [("peer-timeout", "3")]),
        (
            [(HANDLER, "Follower sid: 2 : info"), (HANDLER, "Unexpected exception in LearnerHandler: "), TIMEOUT],
            [("peer-timeout", "2")],
        ),
        ([(LEADER, "Shutdown called. For the reason Not sufficient followers synced")], [("lost-quorum", None)]),
        (["java.lang.Exception: shutdown Leader! reason: Only 0 followers, need 1"], [("lost-quorum", None)]),
        ([(LEADER, "Shutdown called. For the reason Forcing shutdown")], []),
        ([(PEER, "fsync-ing the write ahead log in SyncThread:1 took 2500ms which will")], [("slow-disk", 2.5)]),
        ([(PEER, "Detected pause in JVM or host machine (eg GC): pause of approximately 9000 ms")], [("stall", 9.0)]),
    ],
)
def test_symptoms(lines: list[tuple[str, str] | str], expected: object) -> None:
    assert symptoms(log(*elected(1, 3, 1, 3), *lines)) == expected


def test_json_has_its_stack_trace_in_a_field() -> None:
    def line(trace: str) -> str:
        fields = {"@timestamp": "2031-03-04T10:00:00.100Z", "log.level": "WARN", "message": LOST[1]}
        return json.dumps({**fields, "error.stack_trace": f"{trace}\n\tat org.apache.zookeeper.Learner.sync(L.java:1)"})

    items = log(line(TIMEOUT), line("java.lang.NullPointerException"))
    assert symptoms(items) == [("leader-timeout", None), ("failure", None)]
    assert [item.signature for item in items if isinstance(item, ReportedError)] == [
        "NullPointerException in Learner.sync"
    ]


def test_the_release_is_the_servers_and_not_that_of_its_client_library() -> None:
    lines = [
        ("main:Environment", f"{side} environment:zookeeper.version=3.4.{len(side)}-1") for side in ("Server", "C")
    ]
    assert names(log(*lines))[1:] == [ServerNames(("me",), is_self=True, version="3.4.6")]
