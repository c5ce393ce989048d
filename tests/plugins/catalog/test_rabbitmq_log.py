"""What the plug-in of `examples/rabbitmq` reads in a log, by lines that RabbitMQ 3.10.8 wrote."""

from __future__ import annotations

from onethrone.harness.systems.reports import (
    GrantedEpoch,
    GroupCreated,
    ProcessStarted,
    ReportedError,
    ServerReport,
    StateReport,
)
from onethrone_rabbitmq.log import RabbitLog

N1, N2, N3 = (f"rabbit@10.42.0.{number}" for number in (1, 2, 3))


def read(*texts: str, level: str = "info") -> list[ServerReport]:
    """What the log of N2 says with these messages."""
    reader = RabbitLog(N2, (N1, N2, N3))
    lines = (f"2026-12-21 11:21:48.{100000 + at}+00:00 [{level}] <0.742.0> {text}" for at, text in enumerate(texts))
    return [reported for line in lines for reported in reader.parse(line)]


def of_q1(*texts: str) -> list[StateReport]:
    return [
        reported
        for reported in read(*(f"queue 'q1' in vhost '/': {text}" for text in texts))
        if isinstance(reported, StateReport)
    ]


def test_a_candidate_that_wins_leads_its_term() -> None:
    candidate, leader = of_q1(
        "election called for in term 2",
        "pre_vote -> candidate in term: 2 machine version: 2",
        "vote granted for term 2 votes 2",
        "candidate -> leader in term: 2 machine version: 2",
    )
    assert (candidate.role, candidate.granted) == ("LOOKING", GrantedEpoch(2, N2))
    assert (leader.role, leader.leader, leader.epoch, leader.established) == ("LEADING", N2, 2, True)


def test_a_vote_counts_when_the_next_line_shows_that_it_is_stored() -> None:
    votes = f"granting vote for {{'%2F_q1','{N3}'}} with last indexterm {{2,1}} for term 2 previous term was 1"
    assert of_q1(votes) == []
    (reported,) = of_q1(votes, "enabling ra cluster changes in 2")
    assert (reported.granted, reported.extra["accepted_epoch"]) == (GrantedEpoch(2, N3), 2)


def test_a_follower_that_names_its_old_leader_with_the_new_term_blames_nobody() -> None:
    """Ra does so for a moment after a vote."""
    old, new = of_q1(
        f"detected a new leader {{'%2F_q1','{N1}'}} in term 2", f"detected a new leader {{'%2F_q1','{N3}'}} in term 2"
    )
    assert [(reported.role, reported.leader, reported.epoch) for reported in (old, new)] == [
        ("FOLLOWING", N1, None),
        ("FOLLOWING", N3, None),
    ]


def test_a_follower_without_its_leader_is_looking_and_one_that_waits_for_entries_does_not() -> None:
    reported = of_q1(
        f"detected a new leader {{'%2F_q1','{N1}'}} in term 1",
        "follower -> await_condition in term: 1 machine version: 2",
        "await_condition -> follower in term: 1 machine version: 2",
        "Leader monitor down with noconnection, setting election timeout",
    )
    assert [item.role for item in reported] == ["FOLLOWING", "LOOKING"]


def test_a_follower_whose_leader_can_be_reached_again_follows_it() -> None:
    """A leader without clients sends nothing that would make it say so otherwise."""
    reported = of_q1(
        "Leader monitor down with noconnection, setting election timeout",
        f"Leader node '{N1}' is back up, cancelling pre-vote timeout",
    )
    assert [(item.role, item.leader) for item in reported] == [("LOOKING", None), ("FOLLOWING", N1)]


def test_a_start_forgets_the_queues_and_each_is_named_before_it_is_spoken_of() -> None:
    recovers = "queue 'q1' in vhost '/': recovered -> follower in term: 1 machine version: 2"
    reported = read(recovers, recovers, " Starting RabbitMQ 3.10.8 on Erlang 25.2.3 [jit]", recovers)
    assert [type(item) for item in reported] == [
        GroupCreated,
        StateReport,
        StateReport,
        ProcessStarted,
        GroupCreated,
        StateReport,
    ]


def test_an_error_of_many_lines_is_one_reported_error() -> None:
    reader = RabbitLog(N2, (N1, N2, N3))
    begins = "2026-12-21 11:32:05.652436+00:00 [error] <0.130.0> "
    reported = [item for text in ("", "crasher:", "  pid: <0.130.0>") for item in reader.parse(begins + text)]
    assert [item.signature for item in reported if isinstance(item, ReportedError)] == ["crasher:"]
