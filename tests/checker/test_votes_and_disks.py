"""Promises `votes` and `stored`: what a server granted, what it says of that, and what its disk holds."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.verdict import Verdict
from tests.checker.story import Story, good

Vote = tuple[int, Any]


def granted(vote: Vote) -> dict[str, Any]:
    return {"epoch": vote[0], "to": vote[1]}


def report_vote(story: Story, host: str, at: float, **fields: Any) -> None:
    story.epochs[host] = (2, 2)
    story.state(host, "FOLLOWING", "broadcast", at=at, leader=2, epoch=2, **fields)


def valid(verdict: Verdict, promise: str) -> Any:
    """What came out of the promise; None: it is not judged."""
    result = next(result for result in verdict.results if result.name == promise)
    return result.valid if result.judged else None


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
    story = good()
    report_vote(story, "n1", 4.5, granted=granted(before))
    report_vote(story, "n1", 7.6, granted=granted(after))  # it was killed at 5.1 s
    assert valid(story.check(tmp_path), "votes") is TRANSITIONS[before, after]


@pytest.mark.parametrize(("before", "after"), TRANSITIONS)
def test_the_disk_of_a_dead_server_holds_the_vote_that_it_reported(before: Vote, after: Vote, tmp_path: Path) -> None:
    """NATS 2.9.10 writes it later (nats-io/nats-server, `fileWriter`)."""
    story = good()
    report_vote(story, "n1", 4.5, granted=granted(before))
    story.add("n1", "info", "stored", {"granted": granted(after)}, at=5.12)
    verdict = story.check(tmp_path)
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
    story = good()
    story.add("n1", "info", "stored", disk, at=5.12)
    assert valid(story.check(tmp_path), "stored") is holds


@pytest.mark.parametrize("at", [4.9, 7.115])
def test_a_disk_that_was_read_while_its_server_ran_accuses_nobody(at: float, tmp_path: Path) -> None:
    story = good()
    story.add("n1", "info", "stored", {"accepted_epoch": 1}, at=at)
    assert valid(story.check(tmp_path), "stored") is None


def test_a_report_that_arrives_after_the_disk_was_read_counts_by_its_own_time(tmp_path: Path) -> None:
    story = good()
    clock = {"host_time": 4_000_000_000, "time_error": 1000}
    story.add("n3", "info", "state", {"role": "FOLLOWING", "accepted_epoch": 9}, at=7.9, **clock).time = 4_400_000_000
    story.add("n3", "info", "stopped", at=4.5, host_time=4_100_000_000, time_error=1000)
    story.add("n3", "info", "stored", {"accepted_epoch": 8}, at=4.6, host_time=4_200_000_000, time_error=1000)
    assert valid(story.check(tmp_path), "stored") is False


def test_reports_out_of_their_own_order_do_not_show_that_a_vote_is_gone(tmp_path: Path) -> None:
    story = good()
    for at, host_time, epoch in ((4.5, 2, 5), (4.6, 1, 4)):
        fields = {"role": "FOLLOWING", "granted": {"epoch": epoch, "to": 2}}
        story.add("n3", "info", "state", fields, at=at, host_time=host_time)
    assert valid(story.check(tmp_path), "votes") == "unknown"


def test_a_run_that_reports_neither_votes_nor_disks_is_as_valid_as_ever(tmp_path: Path) -> None:
    verdict = good().check(tmp_path)
    assert verdict.valid is True
    assert [valid(verdict, promise) for promise in ("votes", "stored")] == [None, None]
    assert "not judged" not in verdict.summary
