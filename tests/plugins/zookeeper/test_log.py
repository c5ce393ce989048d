"""The log of ZooKeeper, read line by line: what must not be believed, and every layout that people have."""

from __future__ import annotations

import re
from collections.abc import Callable
from itertools import groupby
from pathlib import Path

import pytest

from onethrone.harness.systems.reports import ProcessStarted, ReportedError, StateReport, UnreadableLine
from tests.plugins.zookeeper.log_lines import (
    LEADER,
    LEARNER,
    PEER,
    RECEIVER,
    Lines,
    Server,
    elected,
    phase,
    supported,
    vote,
)


def acked(sid: int, connection: str = "/10.42.0.{}:45224") -> tuple[str, str]:
    return (
        f"LearnerHandler-{connection.format(sid)}:LearnerHandler",
        f"Synchronizing with Learner sid: {sid} maxCommittedLog=0x0 minCommittedLog=0x0 "
        "lastProcessedZxid=0x400000009 peerLastZxid=0x400000009",
    )


def newleader(epoch: int, connection: str) -> tuple[str, str]:
    return f"Sender-{connection}:LearnerHandler", f"o NEWLEADER {epoch << 32:x} null"


# ---- when a server can take part, and what is on its disk ------------------------------------------------------------


def test_a_process_reports_nothing_of_itself_before_its_first_own_vote() -> None:
    """Until then a JVM boots, which takes up to ten seconds where it gets little of the processor."""
    server = Server(1).logs(
        ("main:QuorumPeerMain", "Starting quorum peer, myid=1"),
        ("main:ZKDatabase", "Snapshot loaded in 44 ms, highest zxid is 0x400000009, digest is 1371985504"),
        vote(2, 3),  # of a peer: the receiver runs before the election does
        (PEER, "LOOKING"),
    )
    assert [type(report) for report in server.reports] == [ProcessStarted]
    server.logs(vote(1, 1))
    assert server.last.role == "LOOKING"


@pytest.mark.parametrize("role", ["follower", "leader"])
def test_the_trace_of_many_writes_completes_the_error_before_it_and_moves_the_last_zxid(role: str) -> None:
    server = Server(3).logs(*elected(3, 3, 1, 3)) if role == "leader" else Server(1).logs(*elected(1, 3, 1, 3))
    source, direction = ("Sender-/10.42.0.1:4:LearnerHandler", "o") if role == "leader" else (LEARNER, "i")
    server.parse(server.line(PEER, "something broke").replace("INFO ", "ERROR"))
    for packet in ("PROPOSAL 500000001", "COMMIT 500000001", "PROPOSAL 500000002", "COMMIT 500000002"):
        server.parse(server.line(source, f"{direction} {packet} null").replace("INFO ", "TRACE"))
    assert isinstance(server.reports[-1], ReportedError)
    assert server.logs((PEER, "LOOKING")).last.extra["last_zxid"] == 0x500000002


def test_the_version_that_a_server_logs_goes_into_its_next_report_only() -> None:
    environment = ("main:ZooKeeperServer", "Server environment:zookeeper.version=3.8.0-${mvngit.commit.id}, built on")
    server = Server(1).logs(environment, *elected(1, 3, 1, 3))
    versions = [report.extra.get("version") for report in server.reports if isinstance(report, StateReport)]
    assert versions[0] == "3.8.0"
    assert set(versions[1:]) == {None}


def test_an_epoch_is_accepted_from_the_line_after_it_was_written() -> None:
    """LEADERINFO arrives up to 41 ms before the epoch is on disk; a kill between the two leaves the old one."""
    server = Server(1).logs(*elected(1, 3, 1, 3), (LEARNER, "i UNKNOWN17 500000000 null"))
    assert server.last.epoch == 5
    assert server.last.extra["accepted_epoch"] is None
    server.logs(phase("following - synchronization"))
    assert server.last.extra["accepted_epoch"] == 5
    assert server.last.extra["current_epoch"] == 4
    server.logs((LEARNER, "i NEWLEADER 500000000 null"), phase("following - synchronization - diff"))
    assert server.last.extra["current_epoch"] == 5


def test_epochs_are_unknown_after_a_leadership_whose_epoch_was_not_logged() -> None:
    """Without TRACE a follower's epoch is nowhere, so what it had accepted before is out of date afterwards."""
    server = Server(1).logs(*elected(1, 1, 1, 3), phase("leading - synchronization"), supported("[1, 3]", 5))
    assert server.last.extra["accepted_epoch"] == 5
    server.logs(*elected(1, 3, 1, 3, epoch=5), phase("following - synchronization"), phase("following - broadcast"))
    assert (server.last.leader, server.last.epoch) == ("3", None)
    server.logs((PEER, "LOOKING"), vote(1, 1, epoch=6))
    assert (server.last.extra["current_epoch"], server.last.extra["accepted_epoch"]) == (6, None)


def test_without_phases_newleader_shows_that_the_epoch_was_accepted() -> None:
    """Real 3.4.14 was wrongly failed for a current epoch above its accepted one, after it had led and then followed."""
    server = Server(1).logs(vote(1, 1), (PEER, "LEADING"), supported(" 1,3 ", 5), (PEER, "LOOKING"))
    server.logs(vote(1, 3), vote(3, 3), (PEER, "FOLLOWING"), (LEARNER, "i UNKNOWN17 600000000 null"))
    assert server.last.extra["accepted_epoch"] == 5
    server.logs((LEARNER, "i NEWLEADER 600000000 null"))
    assert server.last.extra["accepted_epoch"] == 6


def test_the_accepted_epoch_is_unknown_after_leading_an_epoch_that_was_not_logged() -> None:
    server = Server(1).logs(*elected(1, 1, 1, 3), supported("[1, 3]", 5))
    server.logs(*elected(1, 1, 1, 3, epoch=5), phase("leading - synchronization"))
    server.logs((PEER, "LOOKING"), vote(1, 1, epoch=6))
    assert (server.last.extra["current_epoch"], server.last.extra["accepted_epoch"]) == (6, None)


# ---- who acknowledged ------------------------------------------------------------------------------------------------


def test_an_observer_reports_its_roles_although_it_never_receives_a_vote_of_its_own() -> None:
    server = Server(4, "n1 n2 n3 n4", observers="n4")
    peer = "QuorumPeer[myid={sid}]:QuorumPeer"
    assert server.logs(("main:ZKDatabase", "Snapshot loaded in 5 ms, highest zxid is 0x0")).states == []
    server.logs((peer, "LOOKING"), (peer, "Peer state changed: observing - broadcast"))
    assert [(state.role, state.serving) for state in server.states] == [("LOOKING", False), ("OBSERVING", True)]


def test_an_observer_is_no_part_of_the_majority_that_acknowledges_an_epoch() -> None:
    server = Server(1, "n1 n2 n3 n4 n5", observers="n4 n5")
    server.logs(*elected(1, 1, 1, 2, 3), phase("leading - synchronization"))
    server.logs(acked(4), acked(5), newleader(5, "/10.42.0.4:45224"))
    assert server.established() == []
    server.logs(acked(2))
    assert server.established() == [5]


def test_groups_and_weights_say_who_is_a_quorum() -> None:
    """n1 to n6 in three groups of two; n1 and n3 weigh 2, so each is its whole group."""
    groups = (("n1", "n2"), ("n3", "n4"), ("n5", "n6"))

    def server() -> Server:
        instance = Server(1, "n1 n2 n3 n4 n5 n6", groups=groups, weights={"n1": 2, "n3": 2})
        instance.logs(*elected(1, 1, 1, 2, 3), phase("leading - synchronization"), newleader(5, "/10.42.0.9:1"))
        return instance

    majority = server().logs(acked(2), acked(4), acked(6))  # four of six, and one group
    assert majority.established() == []
    assert server().logs(acked(3)).established() == [5]  # two of six, and two groups


def test_a_follower_knows_its_leader_from_the_votes_of_a_quorum() -> None:
    server = Server(1, "n1 n2 n3 n4 n5", observers="n4 n5")
    votes = [vote(sid, 2) for sid in (1, 4, 5)]  # three of five, but one voter
    server.logs((PEER, "LOOKING"), *votes, phase("following"))
    assert server.last.leader is None


@pytest.mark.parametrize("connection", ["/10.42.0.2:45224", "/10.42.0.9:999"])
def test_what_a_connection_of_the_last_leadership_still_logs_establishes_nothing(connection: str) -> None:
    """One that was heard in that leadership, and one that was not."""
    first = "/10.42.0.2:45224"
    server = Server(1).logs(*elected(1, 1, 1, 2), newleader(5, first), acked(2), phase("leading - synchronization"))
    assert server.established() == [5]
    server.logs((LEADER, "Shutdown called. For the reason Not sufficient followers synced"))
    server.logs(*elected(1, 1, 1, 3, epoch=5), newleader(5, connection), acked(2, connection))
    server.logs(phase("leading - synchronization"))
    assert server.established() == [5], "an epoch has one leader, once"
    server.logs(newleader(6, "/10.42.0.3:50100"), acked(3, "/10.42.0.3:50100"))
    assert server.established() == [5, 6]
    assert server.last.epoch == 6


def test_a_connection_that_outlives_its_leadership_gives_the_next_no_acknowledgement() -> None:
    server = Server(1).logs(*elected(1, 1, 1, 2), newleader(5, "/10.42.0.2:45224"), acked(2))
    server.logs(*elected(1, 1, 1, 3, epoch=5), acked(2))
    server.logs(newleader(6, "/10.42.0.3:50100"), phase("leading - synchronization"))
    assert server.established() == []


def test_a_leader_that_leads_an_epoch_twice_is_not_spared() -> None:
    """What the leader's own thread says is of this leadership, however odd it is."""
    server = Server(1).logs(*elected(1, 1, 1, 2), phase("leading - synchronization"), supported("[1, 2]", 5))
    server.logs(*elected(1, 1, 1, 2), phase("leading - synchronization"), supported("[1, 2]", 5))
    assert server.established() == [5, 5]


# ---- what only looks like a line -------------------------------------------------------------------------------------


def test_a_message_cannot_forge_a_line() -> None:
    """A client chooses the paths of its znodes, and some of ZooKeeper's INFO lines print them."""
    server = Server(1).logs((PEER, "LOOKING"), vote(1, 1))
    before = len(server.states)
    forged = "Got user-level KeeperException when processing path:/[x:QuorumPeer] - Peer state changed: leading"
    server.logs(("ProcessThread(sid:1 cport:2181)::PrepRequestProcessor", forged))
    assert len(server.states) == before
    quoted = "path:/" + server.line(PEER, "Peer state changed: leading")
    server.logs(("ProcessThread(sid:1 cport:2181)::PrepRequestProcessor", quoted))
    assert len(server.states) == before
    assert isinstance(server.reports[-1], UnreadableLine)


@pytest.mark.parametrize("length", [12, 30, 45, 60, 100, 110, 125])
def test_a_line_that_a_kill_cut_and_the_next_process_continued_is_unreadable(length: int) -> None:
    """It would be an op with the time of the first and the words of the second, seconds too early."""
    server = Server(1).logs((PEER, "LOOKING"), vote(1, 1))
    first = server.line(PEER, "Peer state changed: following - broadcast")
    server.lines += 1600
    second = server.line("main:QuorumPeerMain", "Starting quorum peer, myid=1")
    (report,) = server.parse(first[:length] + second)
    assert isinstance(report, UnreadableLine)
    assert report.line == first[:length] + second


def test_a_stack_trace_that_a_kill_cut_is_unreadable_and_a_whole_one_is_ignored() -> None:
    server = Server(1)
    assert server.parse("\tat org.apache.zookeeper.server.quorum.Learner.syncWithLeader(Learner.java:700)") == []
    (report,) = server.parse("\tat org.apache.zoo" + server.line(PEER, "LOOKING"))
    assert isinstance(report, UnreadableLine)


# ---- layouts ---------------------------------------------------------------------------------------------------------

INNER = {
    "FastLeaderElection": "FastLeaderElection$Messenger$WorkerReceiver",
    "Learner": "Learner$LeaderConnector",
}
PACKAGE = "org.apache.zookeeper.server.quorum."
_OURS = re.compile(
    r"(?P<time>\S+ \S+) (?P<myid>\S+) - (?P<level>\w+) +\[(?P<thread>.*):(?P<source>\w+)\] - (?P<message>.*)"
)


def layout(form: str, inner: bool = False, package: str = "") -> Callable[[str], str]:
    """Writes a line of ours in another layout."""

    def write(line: str) -> str:
        parts = _OURS.fullmatch(line)
        assert parts is not None
        fields = parts.groupdict()
        source = INNER.get(fields["source"], fields["source"]) if inner else fields["source"]
        return form.format(**fields | {"source": package + source}, iso=fields["time"].replace(" ", "T"))

    return write


LAYOUTS = {
    "3.4, without myid": layout("{time} - {level}  [{thread}:{source}@774] - {message}"),
    "3.4 to 3.7": layout("{time} {myid} - {level}  [{thread}:{source}@390] - {message}", inner=True),
    "one blank": layout("{time} {myid} - {level} [{thread}:{source}@390] - {message}", inner=True),
    "Docker Compose": layout("zoo1_1  | {time} {myid} - {level}  [{thread}:{source}@390] - {message}", inner=True),
    "Docker Compose 2": layout("zoo-1  | {time} {myid} - {level}  [{thread}:{source}@390] - {message}", inner=True),
    "3.8, 3.9: logback": layout("{time} {myid} - {level}  [{thread}:{source}@384] - {message}", True, "o.a.z.s.q."),
    "a T, and no sid": layout("{iso} [myid:] - {level}  [{thread}:{source}@751] - {message}", inner=True),
    "Kafka's": layout("[{time}] {level} {message} ({source})", package=PACKAGE),
}


@pytest.mark.parametrize("write", LAYOUTS.values(), ids=LAYOUTS.keys())
def test_every_layout_gives_the_same_reports(write: Callable[[str], str]) -> None:
    follower: Lines = [
        *elected(1, 3, 1, 2, 3),
        ("LeaderConnector-/10.42.0.3:2888:Learner", "Successfully connected to leader, using address: /10.42.0.3:2888"),
        phase("following - synchronization"),
        phase("following - broadcast"),
    ]
    leader: Lines = [*elected(1, 1, 1, 2), phase("leading - synchronization"), supported("[1, 2]", 5)]
    leader += [phase("leading - broadcast"), (PEER, "LOOKING")]
    ours, theirs = Server(1), Server(1)
    for source, message in [*leader, *follower]:
        line = ours.line(source, message)
        ours.parse(line)
        theirs.parse(write(line))
    assert len(ours.states) >= 10
    assert theirs.reports == ours.reports


OLD_VOTES = {
    "3.4.5": "Notification: {leader} (n.leader), 0x400000009 (n.zxid), 0x3 (n.round), LOOKING (n.state), "
    "{sid} (n.sid), 0x4 (n.peerEPoch), LOOKING (my state)",
    "3.4.14": "Notification: 1 (message format version), {leader} (n.leader), 0x400000009 (n.zxid), 0x3 (n.round), "
    "LOOKING (n.state), {sid} (n.sid), 0x4 (n.peerEpoch) LOOKING (my state)",
    "3.5.8": "Notification: 2 (message format version), {leader} (n.leader), 0x400000009 (n.zxid), 0x3 (n.round), "
    "LOOKING (n.state), {sid} (n.sid), 0x4 (n.peerEPoch), LOOKING (my state)0 (n.config version)",
}


@pytest.mark.parametrize("form", OLD_VOTES.values(), ids=OLD_VOTES.keys())
@pytest.mark.parametrize("acks", [" 1,2 ", " [1, 2],[1, 2] "])
def test_versions_without_phases_show_roles_votes_and_the_epoch_of_a_leader(form: str, acks: str) -> None:
    def votes(leader: int) -> Lines:
        return [(RECEIVER, form.format(sid=sid, leader=leader)) for sid in (1, 2)]

    server = Server(1).logs((PEER, "LOOKING"), *votes(1))
    assert server.last.extra["vote"] == {"leader": 1, "zxid": 0x400000009, "round": 3, "epoch": 4}
    server.logs((PEER, "LEADING"), (LEADER, "LEADING - LEADER ELECTION TOOK - 253"), supported(acks, 5))
    assert (server.last.role, server.last.epoch, server.last.established, server.last.serving) == (
        "LEADING",
        5,
        True,
        None,
    )
    server.logs((PEER, "LOOKING"), *votes(2), (PEER, "FOLLOWING"))
    last = server.last
    assert (last.role, last.leader, last.epoch, last.serving) == ("FOLLOWING", "2", None, None), "unknown is not false"
    assert last.value(1, {"2": 2})["phase"] is None


# ---- samples ---------------------------------------------------------------------------------------------------------

RECORDED = sorted(Path(__file__).parent.glob("logs/recorded/*.log"))
"""What real servers logged at level INFO: server 1 of three joins server 3, which is killed, and then leads.

3.8.0 is Debian's, run with the log4j patterns of Kafka and Strimzi.  The others ran with ZooKeeper's default pattern,
except `3.9.3-iso-time-no-myid`.
3.5.9 and 3.7.1 are from Apache Flink, which renames their packages.  The rest are Apache's jars as PySpark ships them.
The journald files are the output of journalctl, from systemd 252.  3.7.1 ran in a podman container, and its files are
the output of `podman logs` and of Docker Compose 5.5.1.

No line was changed.  Left out are the lines before the start, those with local paths, the INFO lines of classes that
have no part in elections, and in some files the warnings `Cannot open channel`."""

DERIVED = sorted(Path(__file__).parent.glob("logs/derived/*.log"))
"""These are not recordings: one stretch of the log of server 2 of three, rewritten in each layout and wording.

No recording shows the timestamps of Docker's own engine."""

TOLD = [
    ("LOOKING", None, None, False),
    ("FOLLOWING", "3", None, False),
    ("LOOKING", None, None, False),
    ("LEADING", "2", None, False),
    ("LEADING", "2", 3, True),
]
"""Role, leader, epoch, and whether it is established.  A follower's epoch is in no INFO line."""


@pytest.mark.parametrize("sample", DERIVED, ids=lambda path: path.stem)
def test_every_derived_sample_shows_roles_leaders_and_the_epoch_of_a_leader(sample: Path) -> None:
    server = Server(2)
    for line in sample.read_text().splitlines():
        server.parse(line)
    assert [type(s) for s in server.reports if not isinstance(s, StateReport)] == [ProcessStarted]
    states = [(state.role, state.leader, state.epoch, state.established) for state in server.states]
    assert [item for item, _ in groupby(states)] == TOLD
    serving = {state.role: state.serving for state in server.states}
    unknown = sample.stem in ("3.4", "3.5.8")
    assert serving["LEADING"] is (None if unknown else True)


@pytest.mark.parametrize("sample", RECORDED, ids=lambda path: path.stem)
def test_every_recording_shows_a_failover_with_its_reason_and_without_errors(sample: Path) -> None:
    server = Server(1)
    for line in sample.read_text().splitlines():
        server.parse(line)
    assert [type(s) for s in server.reports if not isinstance(s, StateReport)] == [ProcessStarted]
    states = [(state.role, state.leader, state.epoch, state.established) for state in server.states]
    assert [item for item, _ in groupby(states)] == [
        *TOLD[:3],
        ("LEADING", "1", None, False),
        ("LEADING", "1", 2, True),
    ]
    assert any("following the leader: java.io.EOFException" in state.extra["reason"] for state in server.states)


@pytest.mark.parametrize(
    "layout",
    [r"\1 \2 \4\5: \3", r"\1 \2  [QuorumPeer[myid=2](plain=[::]:2181)] quorum.\5: \3"],
    ids=["Hadoop", "HBase"],
)
def test_the_layouts_of_hadoop_and_hbase_parse_the_same_as_kafkas(layout: str) -> None:
    server = Server(2)
    for line in (Path(__file__).parent / "logs/derived/kafka.log").read_text().splitlines():
        server.parse(re.sub(r"^\[(.*?)\] (\w+) (.*) \(([\w.]+\.)(\w+)\)$", layout, line))
    states = [(state.role, state.leader, state.epoch, state.established) for state in server.states]
    assert [item for item, _ in groupby(states)] == TOLD


def test_a_stack_trace_with_a_prefix_is_a_reported_error_as_well() -> None:
    for prefix in ("zoo1_1  | ", "Dec  8 15:04:28 zoo2 zookeeper[871]: ", "2026-12-18T15:04:28.114184257Z "):
        server = Server(1)
        server.parse(prefix + server.line(LEARNER, "Exception when following the leader"))
        server.parse(prefix + 'java.lang.NullPointerException: Cannot read field "hdr" because "pif" is null')
        (report,) = server.parse(
            prefix + "\tat org.apache.zookeeper.server.quorum.Learner.syncWithLeader(Learner.java:655)"
        )
        assert isinstance(report, ReportedError)
        assert report.signature == "NullPointerException in Learner.syncWithLeader"


@pytest.mark.parametrize("mode", ["diff", "snap", "trunc"])
def test_the_mode_of_a_synchronization_that_failed_is_not_a_phase(mode: str) -> None:
    """ZooKeeper 3.8.0 appends it to every later state, until a synchronization succeeds."""
    server = Server(1).logs((PEER, "LOOKING"), vote(1, 1))
    for state, expected in (
        ("following - synchronization", "synchronization"),
        ("looking", "election"),
        ("following", "discovery"),
        ("looking", "election"),
        ("leading", "discovery"),
        ("leading - broadcast", "broadcast"),
    ):
        assert server.logs((PEER, f"Peer state changed: {state} - {mode}")).last.extra["phase"] == expected
