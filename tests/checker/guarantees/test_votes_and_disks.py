"""Guarantees `epochs`, `votes` and `stored`: what a server granted, what it says of that, and what its disk holds."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.verdict import Verdict
from tests.checker.history_builder import HistoryBuilder, good, partition

Vote = tuple[int, Any]


def granted(vote: Vote) -> dict[str, Any]:
    return {"epoch": vote[0], "to": vote[1]}


def report_vote(builder: HistoryBuilder, host: str, at: float, **fields: Any) -> None:
    builder.epochs[host] = (2, 2)
    builder.state(host, "FOLLOWING", "broadcast", at=at, leader=2, epoch=2, **fields)


def valid(verdict: Verdict, guarantee: str) -> Any:
    """What came out of the guarantee; None: it is not checked."""
    result = next(result for result in verdict.results if result.name == guarantee)
    return result.valid if result.checked else None


TRANSITIONS: dict[tuple[Vote, Vote], bool] = {
    ((4, 2), (5, 3)): True,
    ((5, 3), (5, 3)): True,
    ((5, "nobody"), (5, 3)): True,
    ((5, 3), (6, "nobody")): True,
    ((5, 3), (5, 2)): False,
    ((5, 3), (5, "nobody")): False,
    ((5, 3), (4, 3)): False,
    ((5, "nobody"), (4, 2)): False,
}


@pytest.mark.parametrize(("before", "after"), TRANSITIONS)
def test_a_vote_neither_changes_nor_vanishes_over_a_restart(before: Vote, after: Vote, tmp_path: Path) -> None:
    """NATS 2.9.17 to 2.12.3 clears it (nats-io/nats-server#7698)."""
    builder = good()
    report_vote(builder, "n1", 4.5, granted=granted(before))
    report_vote(builder, "n1", 7.6, granted=granted(after))  # it was killed at 5.1 s
    assert valid(builder.check(tmp_path), "votes") is TRANSITIONS[before, after]


@pytest.mark.parametrize(("before", "after"), TRANSITIONS)
def test_the_disk_of_a_dead_server_holds_the_vote_that_it_reported(before: Vote, after: Vote, tmp_path: Path) -> None:
    """NATS 2.9.10 writes it later (nats-io/nats-server, `fileWriter`)."""
    builder = good()
    report_vote(builder, "n1", 4.5, granted=granted(before))
    builder.add("n1", "info", "stored", {"granted": granted(after)}, at=5.12)
    verdict = builder.check(tmp_path)
    assert valid(verdict, "stored") is TRANSITIONS[before, after]
    assert valid(verdict, "votes") is ((before, after) != ((5, 3), (5, 2))), "only a double vote breaks both"


@pytest.mark.parametrize(
    ("disk", "holds"),
    [
        ({"accepted_epoch": 2, "current_epoch": 2}, True),
        ({"accepted_epoch": 3, "current_epoch": 2}, True),
        ({"accepted_epoch": 1, "current_epoch": 2}, False),
        ({"accepted_epoch": 2, "current_epoch": 1}, False),
        ({"current_epoch": 2}, True),
        ({}, None),
    ],
)
def test_a_dead_server_has_its_epochs_on_the_disk(disk: dict[str, int], holds: Any, tmp_path: Path) -> None:
    builder = good()
    builder.add("n1", "info", "stored", disk, at=5.12)
    assert valid(builder.check(tmp_path), "stored") is holds


@pytest.mark.parametrize("at", [4.9, 7.115])
def test_a_disk_that_was_read_while_its_server_ran_blames_nobody(at: float, tmp_path: Path) -> None:
    builder = good()
    builder.add("n1", "info", "stored", {"accepted_epoch": 1}, at=at)
    assert valid(builder.check(tmp_path), "stored") is None


def test_a_report_that_arrives_after_the_disk_was_read_counts_by_its_own_time(tmp_path: Path) -> None:
    builder = good()
    clock = {"host_time": 4_000_000_000, "time_error": 1000}
    builder.add("n3", "info", "state", {"role": "FOLLOWING", "accepted_epoch": 9}, at=7.9, **clock).time = 4_400_000_000
    builder.add("n3", "info", "stopped", at=4.5, host_time=4_100_000_000, time_error=1000)
    builder.add("n3", "info", "stored", {"accepted_epoch": 8}, at=4.6, host_time=4_200_000_000, time_error=1000)
    assert valid(builder.check(tmp_path), "stored") is False


def test_reports_out_of_their_own_order_do_not_show_that_a_vote_is_gone(tmp_path: Path) -> None:
    builder = good()
    for at, host_time, epoch in ((4.5, 2, 5), (4.6, 1, 4)):
        fields = {"role": "FOLLOWING", "granted": {"epoch": epoch, "to": 2}}
        builder.add("n3", "info", "state", fields, at=at, host_time=host_time)
    assert valid(builder.check(tmp_path), "votes") == "unknown"


def test_a_run_that_reports_neither_votes_nor_disks_still_passes(tmp_path: Path) -> None:
    verdict = good().check(tmp_path)
    assert verdict.valid is True
    assert [valid(verdict, guarantee) for guarantee in ("votes", "stored")] == [None, None]
    assert "not checked" not in verdict.summary


# ---- logs that may be ahead of the disk ----


def log(builder: HistoryBuilder, host: str, at: float, role: str = "LOOKING", **fields: Any) -> None:
    builder.add(host, "info", "state", {"role": role, **fields}, at=at)


def restarted(killed_at: float = 2.01, **run: Any) -> HistoryBuilder:
    """Nobody has logged anything.  n1 is killed, and starts again at 5 s."""
    builder = HistoryBuilder(3, complete_reports=False, **run)
    builder.drop("state", at=0.15)
    builder.stopped("n1", at=killed_at)
    builder.started("n1", at=5)
    builder.end(at=7)
    return builder


def lose_a_vote(builder: HistoryBuilder, candidate: int) -> None:
    """n1 logs a vote in epoch 5 at 2 s.  Its disk, and its next process, are still in epoch 4."""
    log(builder, "n1", 2, accepted_epoch=5, granted=granted((5, candidate)))
    builder.add("n1", "info", "stored", {"accepted_epoch": 4, "granted": granted((4, 3))}, at=4.9)
    log(builder, "n1", 5.1, accepted_epoch=4, granted=granted((4, 3)))


def all_three(builder: HistoryBuilder, folder: Path) -> set[Any]:
    verdict = builder.check(folder)
    return {valid(verdict, guarantee) for guarantee in ("epochs", "votes", "stored")}


@pytest.mark.parametrize(
    ("killed_at", "why", "expected"),
    [(2.01, "", True), (2.01, "binding", False), (4, "", "unknown"), (4, "slow disk", True)],
)
def test_a_line_alone_fails_the_run_only_if_it_follows_the_sync(
    killed_at: float, why: str, expected: Any, tmp_path: Path
) -> None:
    builder = restarted(killed_at, binding_reports=why == "binding")
    lose_a_vote(builder, 2)
    if why == "slow disk":
        builder.fault("f1", "disk-slow", [{"disk": ["n1"]}], 1, 4.5)
    assert all_three(builder, tmp_path) == {expected}


@pytest.mark.parametrize(("vote", "at", "holds"), [((5, 1), 2.1, False), ((5, 3), 2.1, True), ((5, 1), 6, True)])
def test_a_vote_for_a_candidate_shows_that_it_had_campaigned(
    vote: Vote, at: float, holds: bool, tmp_path: Path
) -> None:
    builder = restarted()
    lose_a_vote(builder, 1)
    log(builder, "n2", at, granted=granted(vote))
    assert all_three(builder, tmp_path) == {holds}


@pytest.mark.parametrize(
    ("third", "holds"),
    [
        ("silent", True),
        ("agrees", True),
        ("isolated later", True),
        ("rival", False),
        ("isolated", False),
        ("down", False),
    ],
)
def test_a_winner_shows_a_vote_only_if_it_needed_it(third: str, holds: bool, tmp_path: Path) -> None:
    builder = restarted()
    lose_a_vote(builder, 2)
    log(builder, "n2", 2.1, "LEADING", epoch=5, established=True)
    if third in ("agrees", "rival"):
        log(builder, "n3", 2, granted=granted((5, 2 if third == "agrees" else 3)))
    elif third == "down":
        builder.stopped("n3", at=1)
    elif third != "silent":
        builder.fault("f1", "partition", partition("n3", "n1 n2"), 1 if third == "isolated" else 2.05, 3)
    assert all_three(builder, tmp_path) == {holds}


@pytest.mark.parametrize(("winner", "holds"), [("n2", False), ("n3", True)])
def test_another_vote_after_a_restart_counts_if_the_first_was_used(winner: str, holds: bool, tmp_path: Path) -> None:
    builder = restarted()
    log(builder, "n1", 2, granted=granted((5, 2)))
    log(builder, "n1", 5.1, granted=granted((5, 3)))
    log(builder, winner, 5.2, "LEADING", epoch=5, established=True)
    assert valid(builder.check(tmp_path), "votes") is holds


@pytest.mark.parametrize(
    ("epoch", "why", "violates"), [(4, "", True), (5, "", False), (4, "alone", False), (4, "wiped", False)]
)
def test_a_leader_with_a_follower_keeps_its_epoch(epoch: int, why: str, violates: bool, tmp_path: Path) -> None:
    builder = restarted()
    log(builder, "n1", 2, "LEADING", epoch=5, established=True)
    log(builder, "n1", 5.1, epoch=epoch)
    if why != "alone":
        log(builder, "n2", 2.1, "FOLLOWING", leader=1, epoch=5)
    if why == "wiped":
        builder.fault("f1", "wipe", [{"down": ["n1"]}, {"data": ["n1"]}], 2.005, 4.99)
    assert ("epochs" in builder.check(tmp_path).violated) is violates
