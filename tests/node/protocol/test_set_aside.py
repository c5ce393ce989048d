"""A server does not vote again for a leader that has failed it (rules 5 to 8 in `election.py`)."""

from __future__ import annotations

import pytest

from onethrone.node import bugs
from onethrone.node.protocol.election import FRESH_START_ROUNDS
from onethrone.node.protocol.server import Server
from onethrone.node.wire import packets
from onethrone.node.wire.messages import DIFF, FOLLOWING, LEADERINFO, LEADING, LOOKING, NEWLEADER, PING, UPTODATE
from tests.node.following import following, serving
from tests.node.guarantees import Violated
from tests.node.probe import Probe, durable, z
from tests.node.world import established

INIT_LIMIT_MS = 2000


def gave_up_on_3(disk=None) -> Probe:
    """Server 1 of three in round 3, after it has waited in vain for the winner of round 1."""
    probe, _ = following(disk)
    probe.advance(INIT_LIMIT_MS)
    assert (probe.server.role, probe.server.round) == (LOOKING, 3)
    return probe


def test_the_next_best_candidate_wins_even_if_the_one_set_aside_has_the_highest_zxid() -> None:
    probe = gave_up_on_3(durable(1, 1, z(1, 1)))
    probe.vote(3, LOOKING, 3, z(1, 9), round=3, epoch=1)
    probe.vote(2, LOOKING, 2, z(1, 2), round=3, epoch=1)
    probe.advance(200)
    assert (probe.server.role, probe.server.vote.leader) == (FOLLOWING, 2)


def test_a_candidate_with_an_older_log_still_gets_no_vote() -> None:
    probe = gave_up_on_3(durable(1, 1, z(1, 1), z(1, 2)))
    probe.vote(3, LOOKING, 3, z(1, 9), round=4, epoch=1)
    probe.vote(2, LOOKING, 2, z(1, 1), round=4, epoch=1)
    probe.advance(1000)
    assert (probe.server.role, probe.server.proposal.leader) == (LOOKING, 1)


def test_a_failure_that_comes_at_once_sets_nobody_aside() -> None:
    probe, conn = following()
    probe.lose(conn)
    probe.vote(3, LOOKING, 3, round=3)
    assert probe.server.proposal.leader == 3


def test_a_candidate_that_a_quorum_needs_is_not_set_aside() -> None:
    probe = Probe(1)
    probe.vote(3, LOOKING, 3)
    probe.advance(200)
    probe.advance(1000)
    probe.lose(probe.server.learning.conn)
    probe.vote(3, LOOKING, 3, round=2)
    assert (probe.server.round, probe.server.proposal.leader) == (2, 3)


def serve_again(probe: Probe, round_: int, for_ms: int) -> int:
    """Joins server 3, which a quorum follows, and serves for a while. Returns the connection."""
    conn = probe.follow(3, round=round_)
    probe.packet(conn, LEADERINFO, z(1, 0), packets.encode_int32(0x10000))
    for kind, zxid in ((DIFF, 0), (NEWLEADER, z(1, 0)), (UPTODATE, -1)):
        probe.packet(conn, kind, zxid)
    for _ in range(for_ms // 500):
        probe.advance(500)
        probe.packet(conn, PING)
    assert probe.server.serving
    return conn


def test_a_candidate_that_a_quorum_follows_is_joined_and_taken_back_by_serving() -> None:
    probe = gave_up_on_3()
    probe.lose(serve_again(probe, 3, 2 * INIT_LIMIT_MS))
    probe.vote(3, LOOKING, 3, round=4, epoch=1)
    assert probe.server.proposal.leader == 3


def test_a_leader_that_falls_silent_gets_no_vote_but_is_joined_at_once() -> None:
    probe, _ = serving()
    probe.advance(1000)
    probe.vote(3, LOOKING, 3, round=3, epoch=1)
    assert probe.server.proposal.leader == 1
    serve_again(probe, 1, 0)


def test_a_leader_that_is_lost_twice_is_joined_only_after_a_wait() -> None:
    probe, conn = serving()
    probe.lose(conn)
    probe.lose(serve_again(probe, 1, 500))
    probe.vote(2, FOLLOWING, 3, epoch=1)
    probe.vote(3, LEADING, 3, epoch=1)
    probe.advance(INIT_LIMIT_MS + 499)
    assert probe.server.role == LOOKING
    probe.advance(1)
    assert (probe.server.role, probe.server.vote.leader) == (FOLLOWING, 3)


def test_failing_again_to_join_a_leader_that_is_set_aside_does_not_take_it_back() -> None:
    probe = gave_up_on_3()
    probe.follow(3, round=3)
    probe.advance(INIT_LIMIT_MS)
    assert (probe.server.round, probe.server.set_aside) == (5, {3})


@pytest.mark.parametrize(("next_round", "voted_for"), [(2, 3), (3, 2)])
def test_a_follower_learns_from_another_that_skips_a_round(next_round: int, voted_for: int) -> None:
    probe, conn = serving()
    probe.lose(conn)
    probe.vote(2, LOOKING, 2, round=next_round, epoch=1)
    probe.vote(3, LOOKING, 3, round=next_round, epoch=1)
    assert probe.server.proposal.leader == voted_for


def test_an_election_that_is_stuck_starts_afresh_in_a_round_that_the_others_recognize() -> None:
    probe = gave_up_on_3()
    probe.vote(3, LOOKING, 3, round=3)
    probe.advance(INIT_LIMIT_MS + 499)
    assert (probe.server.round, probe.server.proposal.leader) == (3, 1)
    probe.advance(1)
    probe.connect(3)  # it was silent for too long
    probe.vote(3, LOOKING, 3, round=FRESH_START_ROUNDS)
    assert (probe.server.round, probe.server.proposal.leader) == (FRESH_START_ROUNDS, 3)


def test_a_second_failure_that_sets_nobody_aside_starts_afresh() -> None:
    probe = gave_up_on_3()
    probe.vote(2, LOOKING, 2, round=3)
    probe.advance(200)
    probe.advance(1000)
    probe.lose(probe.server.learning.conn)
    assert (probe.server.round, probe.server.set_aside) == (FRESH_START_ROUNDS, set())


def test_a_server_that_fails_to_lead_takes_its_candidates_back() -> None:
    probe = gave_up_on_3()
    probe.vote(2, LOOKING, 1, round=3)
    probe.advance(200 + INIT_LIMIT_MS)
    assert (probe.server.role, probe.server.round, probe.server.set_aside) == (LOOKING, 4, set())


def test_an_election_that_is_about_to_end_does_not_start_afresh() -> None:
    probe = gave_up_on_3()
    probe.advance(INIT_LIMIT_MS + 400)
    probe.connect(2)  # it was silent for too long
    probe.vote(2, LOOKING, 2, round=3)
    probe.advance(200)
    assert (probe.server.role, probe.server.vote.leader) == (FOLLOWING, 2)


@pytest.mark.parametrize(("round_", "voted_for"), [(FRESH_START_ROUNDS - 1, 1), (FRESH_START_ROUNDS, 3)])
def test_only_a_fresh_start_of_another_voter_takes_the_candidate_back(round_: int, voted_for: int) -> None:
    probe = gave_up_on_3()
    probe.vote(2, LOOKING, 3, round=round_)
    assert probe.server.proposal.leader == voted_for


@pytest.mark.parametrize(("next_round", "voted_for"), [(2, 5), (3, 3)])
def test_a_server_that_missed_the_attempt_learns_from_a_follower_that_skips_a_round(next_round: int, voted_for: int):
    probe = Probe(1, 5)
    probe.vote(5, LOOKING, 5, round=next_round)
    probe.vote(3, LOOKING, 3, round=next_round)
    probe.vote(2, FOLLOWING, 5, round=1)
    assert probe.server.proposal.leader == 5
    probe.vote(2, LOOKING, 2, round=next_round)
    assert probe.server.proposal.leader == voted_for


@pytest.mark.parametrize(("winner", "round_", "role"), [(5, 1, FOLLOWING), (4, 1, LOOKING), (5, 0, LOOKING)])
def test_a_voter_that_sees_no_quorum_joins_only_its_own_candidate_of_this_round(winner: int, round_: int, role: int):
    probe = Probe(1, 5)
    probe.vote(5, LOOKING, 5)
    probe.vote(winner, LEADING, winner, round=round_)
    assert probe.server.role == role


def leader_with_one_link(server_class: type[Server]):
    """Four servers. Only server 1 can reach the old leader 4, whose last write is in no other log."""
    world = established(4, server_class=server_class)
    committed = world.create(4, "/committed")
    world.run_until(lambda: world.reply(committed) is not None, 1)
    world.isolate([4])
    world.create(4, "/uncommitted")
    world.run(0.1)
    world.reset_connections(1, 4)
    world.blocked -= {(1, 4), (4, 1)}
    for sid in world.hosts:
        world.restart(sid)
    return world


def test_a_majority_elects_without_the_newest_log_and_keeps_what_was_committed() -> None:
    world = leader_with_one_link(Server)
    assert world.server(4).database.last_zxid > world.server(3).database.last_zxid
    world.run_until(lambda: world.settled([1, 2, 3]), 2)
    world.heal()
    world.run_until(world.settled, 5)
    assert world.server(3).role == LEADING
    assert all(set(world.server(sid).database.nodes) == {"/", "/committed"} for sid in world.hosts)


def test_without_the_rule_that_majority_never_has_a_leader() -> None:
    world = leader_with_one_link(bugs.load("unreachable-winner-reelected"))
    with pytest.raises(Violated, match="convergence"):
        world.run_until(lambda: world.leader() is not None, 30)
