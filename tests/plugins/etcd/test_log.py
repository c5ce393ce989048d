"""What etcd's log says of roles and terms, and what it does not."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.harness.systems.reports import ProcessStarted, ReportedError, ServerReport, StateReport, UnreadableLine
from onethrone.plugins.etcd.log import EtcdLog
from onethrone.plugins.etcd.settings import EtcdSettings
from onethrone.plugins.etcd.system import Etcd

N1, N2 = "be19309e40994e9a", "8b54340dcad5306"


def line(message: str, level: str = "info", **more: str) -> str:
    return json.dumps(
        {"level": level, "ts": "2026-12-18T15:31:30.419Z", "caller": "raft/raft.go:1", "msg": message, **more}
    )


def read(*lines: str) -> list[ServerReport]:
    log = EtcdLog()
    return [report for text in lines for report in log.parse(text)]


def states(*messages: str) -> Iterator[tuple[str, str | None, int | None, bool | None]]:
    for report in read(*map(line, messages)):
        assert isinstance(report, StateReport)
        yield report.role, report.leader, report.epoch, report.established


def test_a_server_that_becomes_leader_leads_its_term_and_reports_it_once() -> None:
    assert [*states(f"{N2} became leader at term 2", f"raft.node: {N2} elected leader {N2} at term 2")] == [
        ("LEADING", N2, 2, True)
    ]


def test_a_server_follows_the_leader_that_it_logs() -> None:
    assert [
        *states(
            f"{N2} became follower at term 3",
            f"raft.node: {N2} elected leader {N1} at term 3",
            f"raft.node: {N2} lost leader {N1} at term 4",
            f"raft.node: {N2} changed leader from {N1} to {N2} at term 4",
        )
    ] == [("LOOKING", None, None, False), ("FOLLOWING", N1, 3, False), ("LOOKING", None, None, False),
          ("LEADING", N2, 4, True)]  # fmt: skip


def test_only_a_leaders_term_counts_as_stored() -> None:
    """etcd logs a follower's term before it is on disk: after a kill the log may go back (etcd issue 10000)."""
    before, after = read(
        line(f"{N2} became follower at term 4"),
        line(f"raft.node: {N2} elected leader {N1} at term 4"),
    )
    assert isinstance(before, StateReport)
    assert isinstance(after, StateReport)
    assert "accepted_epoch" not in before.extra
    assert "accepted_epoch" not in after.extra
    (leads,) = read(line(f"{N2} became leader at term 5"))
    assert isinstance(leads, StateReport)
    assert leads.extra["accepted_epoch"] == 5


def test_each_campaign_is_reported_with_its_term_and_a_pre_vote_is_none() -> None:
    messages = ["became pre-candidate at term 2", "became candidate at term 3", "became candidate at term 4"]
    reports = read(*(line(f"{N2} {message}") for message in [*messages, "became follower at term 5"]))
    assert [report.extra.get("candidate_epoch") for report in reports if isinstance(report, StateReport)] == [
        None,
        3,
        4,
    ]


def test_a_leader_reports_whose_higher_term_deposed_it() -> None:
    higher = f"{N1} [term: 2] received a MsgAppResp message with higher term from {N2} [term: 8]"
    messages = [higher, f"{N1} became leader at term 2", f"{N1} became follower at term 2"]
    messages += [f"{N1} became leader at term 3", higher, f"{N1} became follower at term 8"]
    values = [r.value(1, {N1: 1, N2: 2}) for r in read(*map(line, messages)) if isinstance(r, StateReport)]
    assert [value.get("deposed_by") for value in values] == [None, None, None, {"epoch": 8, "sid": 2}]
    assert values[-1]["reason"] == higher


def test_a_line_is_dated_within_its_millisecond() -> None:
    (started,) = read(line("starting an etcd server"))
    assert isinstance(started, ProcessStarted)
    assert started.at.wall_ns == 1_797_607_890_419_500_000
    assert started.at.error_ns == 500_000


def test_what_etcd_reports_as_wrong_is_a_reported_error_with_one_signature() -> None:
    reports = read(
        line("failed to save", "error", error="write wal: 17 bytes short"),
        line("failed to save", "error", error="write wal: 4 bytes short"),
        "panic: tocommit(17) is out of range [lastIndex(12)]",
        "goroutine 1 [running]:",
    )
    assert [error.signature for error in reports if isinstance(error, ReportedError)] == [
        "failed to save: write wal: N bytes short",
        "failed to save: write wal: N bytes short",
        "panic: tocommit(N) is out of range [lastIndex(N)]",
    ]


@pytest.mark.parametrize(
    "text", ['{"level":"info","ts":"2026-12-18T15:3', "{}", line("x").replace("419Z", "419"), '{"ts":"","msg":"x"}']
)
def test_a_line_that_was_cut_is_unreadable(text: str) -> None:
    (report,) = read(text)
    assert isinstance(report, UnreadableLine)


def test_a_message_that_quotes_another_reports_nothing() -> None:
    assert not read(line(f'apply request took too long: "{N2} became leader at term 9"'))


def test_a_follower_whose_leader_wins_the_next_term_goes_on_following() -> None:
    """etcd names the leader only when it changes.  A real run was wrongly failed for 14 s without a common leader."""
    log = EtcdLog()
    messages = (
        "raft.node: c3 elected leader a1 at term 21",
        "c3 became follower at term 26",
        "c3 became follower at term 27",
        "raft.node: c3 lost leader a1 at term 27",
        "c3 became follower at term 28",
    )
    lines = [f'{{"ts": "2026-12-25T02:10:27.800Z", "msg": "{message}"}}' for message in messages]
    reports = [
        (item.role, item.leader, item.epoch)
        for text in lines
        for item in log.parse(text)
        if isinstance(item, StateReport)
    ]
    assert reports == [
        ("FOLLOWING", "a1", 21),
        ("FOLLOWING", None, 26),
        ("FOLLOWING", None, 27),
        ("LOOKING", None, None),
    ]


@pytest.mark.parametrize(
    ("pre_vote", "options"), [(None, []), (False, ["--pre-vote=false"]), (True, ["--pre-vote=true"])]
)
def test_pre_vote_is_left_to_the_release_unless_the_plan_sets_it(pre_vote: bool | None, options: list[str]) -> None:
    settings = EtcdSettings() if pre_vote is None else EtcdSettings(pre_vote=pre_vote)
    command = Etcd(settings, Ensemble({"n1": Node("n1", 1)})).server("n1").command
    assert [word for word in command.argv if "pre-vote" in word] == options


def test_the_plain_text_of_etcd_3_4_says_the_same() -> None:
    started, error, looking, leading = read(
        "2026-12-26 23:32:30.237070 I | etcdmain: etcd Version: 3.4.23",
        "2026-12-26 23:32:30.241054 I | embed: name = default",
        "2026-12-26 23:32:30.286368 E | etcdserver: publish error: etcdserver: request timed out",
        "raft2026/12/26 23:32:30 INFO: 8e9e05c52164694d became candidate at term 2",
        "raft2026/12/26 23:32:30 INFO: 8e9e05c52164694d became leader at term 2",
    )
    assert (type(started), type(error), type(looking)) == (ProcessStarted, ReportedError, StateReport)
    assert isinstance(leading, StateReport)
    assert (leading.role, leading.epoch, leading.at.wall_ns) == ("LEADING", 2, None)
