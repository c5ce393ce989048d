"""To whom ZooKeeper granted an epoch, by its log.  Only the first acknowledgement is a vote (protocol section 5.3)."""

from __future__ import annotations

from itertools import groupby

import pytest

from tests.plugins.zookeeper.log_lines import LEARNER, Lines, Server, elected, phase, supported

START = ("main:QuorumPeerMain", "Starting quorum peer, myid=1")
CUT = (LEARNER, "i UNKNO2026-12-01 16:09:11,000 [myid:1] - INFO  [main:QuorumPeerConfig] - Reading configuration")


def starts_without_files(epoch: int = 0) -> Lines:
    message = f"acceptedEpoch not found! Creating with a reasonable default of {epoch}. This should only happen when"
    return [START, ("main:QuorumPeer", f"{message} you are upgrading your installation")]


def is_offered(epoch: int, leader: int) -> Lines:
    return [*elected(1, leader, 1, leader), (LEARNER, f"i UNKNOWN17 {epoch << 32:x} null")]


def acknowledges(epoch: int, leader: int) -> Lines:
    return [*is_offered(epoch, leader), phase("following - synchronization")]


def votes(*lines: tuple[str, str]) -> list[tuple[int, str | None]]:
    """The votes of a new server that logs these lines."""
    states = Server(1).logs(*starts_without_files(), *lines).states
    return [(vote.epoch, vote.leader) for vote, _ in groupby(state.granted for state in states) if vote]


def test_a_follower_grants_a_new_epoch_to_its_leader_and_a_leader_to_itself() -> None:
    assert votes(*acknowledges(5, 3), *elected(1, 1, 1, 2), supported("[1, 2]", 6)) == [(5, "3"), (6, "1")]


def test_an_epoch_that_was_only_offered_is_not_granted() -> None:
    assert votes(*is_offered(5, 3)) == []


@pytest.mark.parametrize("between", [[], [START], starts_without_files(5)], ids=["running", "restarted", "upgraded"])
def test_acknowledging_an_epoch_again_grants_nothing(between: Lines) -> None:
    assert votes(*acknowledges(5, 3), *between, *acknowledges(5, 2)) == [(5, "3")]


UNLOGGED: dict[str, Lines] = {
    "killed between disk and log": [*is_offered(6, 3), START],
    "the acknowledgement failed": is_offered(6, 3),
    "led, and nobody acknowledged": elected(1, 1, 1, 2),
    "the offer is not in the log": [*elected(1, 3, 1, 3), phase("following - synchronization")],
    "a line is unreadable": [CUT],
}


@pytest.mark.parametrize("between", UNLOGGED.values(), ids=UNLOGGED.keys())
def test_an_epoch_that_may_be_on_disk_already_is_not_granted_but_the_next_is(between: Lines) -> None:
    assert votes(*acknowledges(5, 3), *between, *acknowledges(6, 2), *acknowledges(7, 3)) == [(5, "3"), (7, "3")]


def test_a_vote_for_an_unknown_leader_is_not_a_vote_for_nobody() -> None:
    assert votes(*elected(1, 3), (LEARNER, "i UNKNOWN17 500000000 null"), phase("following - synchronization")) == []


def test_a_server_that_lost_its_epoch_files_grants_an_epoch_twice() -> None:
    assert votes(*acknowledges(5, 3), *starts_without_files(), *acknowledges(5, 2)) == [(5, "3"), (5, "2")]
