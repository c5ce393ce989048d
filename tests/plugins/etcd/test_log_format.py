"""etcd's logs that no run wrote: who wrote them, the names in them, and the symptoms of faults."""

from __future__ import annotations

import json

import pytest

from onethrone.harness.systems import registry
from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.harness.systems.logs.log_formats import ServerNames
from onethrone.harness.systems.reports import ProcessStarted, ProcessStopped, ReportedError, UnreadableLine
from onethrone.plugins.etcd.log import EtcdLog
from tests.harness.systems.messages import names, read, states, symptoms

FOLLOWS = "raft.node: a1 elected leader c3 at term 7"
LOSES = "raft.node: a1 lost leader c3 at term 8"
INACTIVE = "peer became inactive (message send to peer failed)"


def plain(message: str, second: int = 0) -> str:
    return f"2031-03-04 10:00:{second:02}.100000 I | raft: {message}"


def zap(message: str, **fields: object) -> str:
    more = {name.replace("_", "-"): value for name, value in fields.items()}
    return json.dumps({"level": "info", "ts": "2031-03-04T10:00:00.100+0100", "msg": message, **more})


@pytest.mark.parametrize(
    "line",
    [
        plain(FOLLOWS),
        f"raft2031/03/04 10:00:00 INFO: {FOLLOWS}",
        f"Mar 04 10:00:00 host etcd[7]: {FOLLOWS}",
        f"Mar 04 10:00:00 host k3s[7]: {zap(FOLLOWS)}",
        f"2031-03-04T09:00:00.100000000Z stderr F {zap(FOLLOWS)}",
    ],
)
def test_imports_and_runs_read_every_layout(line: str) -> None:
    assert states(read("etcd", line)) == states([*EtcdLog().parse(line)]) == [("FOLLOWING", "c3", 7, False)]
    assert [known.name for known in registry.log_formats() if known.recognizes(parse_record(line))] == ["etcd"]


@pytest.mark.parametrize(
    ("line", "writer"),
    [
        (plain(FOLLOWS), "a1"),
        (plain("a1 [term: 1] received a MsgVote message with higher term from b2 [term: 2]"), "a1"),
        (plain("restarting member a1 in cluster ff at commit index 9"), "a1"),
        (zap("added member", local_member_id="a1", added_peer_id="b2"), "a1"),
        (zap("added member", local_member_id="0", added_peer_id="b2"), None),
        (plain("added member b2 [http://b:2380] to cluster ff"), None),
        (plain("peer b2 became inactive"), None),
    ],
)
def test_a_line_names_its_writer_and_not_the_peer_that_it_is_about(line: str, writer: str | None) -> None:
    assert registry.log_format("etcd").writer(parse_record(line)) == writer


def test_both_styles_give_the_release_the_cluster_and_the_names() -> None:
    members = "a=http://a:2380,b=http://b:2380"
    own = "{Name:a ClientURLs:[http://a:2379]}"
    old = ["etcd Version: 3.3.25", f"initial cluster = {members}", "starting member a1 in cluster ff"]
    old += ["added member b2 [http://b:2380] to cluster ff", "added member d4 [http://removed:2380] to cluster ff"]
    old += [f"published {own} to cluster ff", "published {Name:other ClientURLs:[]} to cluster ff"]
    new = [
        zap("starting an etcd server", etcd_version="3.3.25", initial_cluster=members),
        zap("starting local member", local_member_id="a1", cluster_id="ff"),
        zap("added member", added_peer_id="b2", added_peer_peer_urls=["http://b:2380"]),
        zap("published local member to cluster through raft", local_member_attributes=own, cluster_id="ff"),
    ]
    for items in (read("etcd", *map(plain, old)), read("etcd", *new)):
        assert [item.extra for item in items if isinstance(item, ProcessStarted)] == [{"version": "3.3.25"}]
        assert names(items) == [
            ServerNames(("a1",), True),
            ServerNames(("a1",), True, "ff"),
            ServerNames(("b", "b2")),
            ServerNames(("a", "a1"), True, "ff"),
        ]


def test_the_default_name_joins_no_two_members() -> None:
    items = read("etcd", plain(FOLLOWS), plain("published {Name:default ClientURLs:[]} to cluster ff"))
    assert {name.names for name in names(items)} == {("a1",)}


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ([zap(INACTIVE, peer_id="c3", error="failed to read c3 (unexpected EOF)")] * 2, [("peer-closed", "c3")]),
        ([zap(INACTIVE, peer_id="c3", error="dial tcp 10.0.0.3:2380: i/o timeout")], [("peer-timeout", "c3")]),
        ([zap(INACTIVE, peer_id="c3", error="dial tcp: lookup c: i/o timeout")], [("peer-unresolved", "c3")]),
        ([zap(INACTIVE, peer_id="c3", error="context canceled")], []),
        (
            [plain("health check for peer c3 could not connect: connection refused", second) for second in (0, 5)],
            [("peer-refused", "c3")] * 2,
        ),
        (
            [plain("peer c3 became inactive"), plain("peer c3 became active")],
            [("peer-lost", "c3"), ("peer-back", "c3")],
        ),
        ([plain("a1 became pre-candidate at term 7"), plain(LOSES)], [("leader-timeout", "c3")]),
        ([plain("a1 became follower at term 8"), plain(LOSES)], []),
        (
            [plain("a1 [term 7] received MsgTimeoutNow from c3"), plain("a1 became candidate at term 8"), plain(LOSES)],
            [("transfer", "c3")],
        ),
        ([plain("a1 stepped down to follower since quorum is not active")], [("lost-quorum", None)]),
        ([plain("failed to send out heartbeat on time (exceeded the 100ms timeout for 1m2.5s)")], [("stall", 62.5)]),
        ([zap("leader failed to send out heartbeat on time; took", exceeded_duration="250ms")], [("stall", 0.25)]),
        (
            [plain("sync duration of 1.5s, expected less than 1s"), zap("slow fdatasync", took="1.5s")],
            [("slow-disk", 1.5)] * 2,
        ),
        ([plain("a1 became follower at term 0"), plain("a1 became follower at term 10", 9)], [("no-data", None)]),
    ],
)
def test_symptoms(lines: list[str], expected: object) -> None:
    assert symptoms(read("etcd", *lines)) == expected


@pytest.mark.parametrize("start", [plain("etcd Version: 3.3.25"), plain("newRaft a1 [peers: []]"), plain("other", 45)])
def test_a_server_that_shuts_down_blames_nobody_until_it_runs_again(start: str) -> None:
    trouble = [plain("peer c3 became inactive"), plain(LOSES)]
    stopped = [plain(FOLLOWS), plain("received terminated signal, shutting down..."), *trouble]
    assert isinstance(read("etcd", *stopped)[-1], ProcessStopped)
    assert symptoms(read("etcd", *stopped, start, *trouble)) == [("peer-lost", "c3")]


def test_a_failed_connection_is_one_symptom_and_no_error() -> None:
    messages = [
        "failed to read c3 on stream Message (unexpected EOF)",
        "peer c3 became inactive",
        "bad entry of 6ebada0",
    ]
    items = read(
        "etcd", *(plain(message).replace(" I | ", " E | ") for message in messages[::2]), plain(messages[1], 9)
    )
    assert symptoms(items) == [("peer-closed", "c3")]
    assert [item.signature for item in items if isinstance(item, ReportedError)] == ["bad entry of N"]


def test_a_restart_ends_following_even_if_its_first_lines_are_missing() -> None:
    items = read("etcd", plain(FOLLOWS), plain("newRaft a1 [peers: [a1,c3], term: 7]"))
    assert states(items)[-1] == ("LOOKING", None, None, False)


def test_a_term_that_may_lack_a_digit_counts_only_if_it_is_that_of_the_campaign() -> None:
    campaign = plain("a1 became candidate at term 12")
    whole = read("etcd", campaign, plain("a1 became leader at term 12"), cut=True)
    assert states(whole)[-1] == ("LEADING", "me", 12, True)
    assert isinstance(read("etcd", campaign, plain("a1 became leader at term 1"), cut=True)[-1], UnreadableLine)
