"""Every pair of faults is a valid schedule, does what its name says, and gets its turn."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from onethrone.nemesis import generator
from onethrone.nemesis.faults import DefaultUse, default_fault_types
from onethrone.nemesis.pairs import PAIRS, least_tried, possible_pairs
from onethrone.nemesis.script import SUPPORTING, Context, Primary
from tests.support.nemesis_checks import check_pairs

VOTERS = Context(3, default_fault_types(DefaultUse.SERVERS | DefaultUse.DURABLE), SUPPORTING, detect_s=2.0)
PRIMARY = VOTERS._replace(servers=2, primary=Primary(coordinators=3), detect_s=20.0)


@pytest.mark.parametrize("context", [VOTERS, PRIMARY], ids=["voters", "primary"])
def test_each_possible_pair_is_a_valid_schedule_of_two_faults_in_its_order(context: Context) -> None:
    check_pairs(context)


def test_only_the_available_fault_types_roles_and_limits_make_a_pair_possible() -> None:
    assert not any("coordinators" in name for name in possible_pairs(VOTERS))
    assert "pause-coordinators-with-crash-leader" in possible_pairs(PRIMARY)
    assert {PAIRS[name].first.family for name in possible_pairs(Context(3, ["pause", "stop"]))} == {"pause", "crash"}
    limited = possible_pairs(Context(3, ["kill"], max_down=1))
    assert "crash-leader-then-crash-same" in limited
    assert "crash-leader-with-crash-others" not in limited


def test_a_degraded_server_comes_first_only_in_pairs_that_overlap() -> None:
    possible = possible_pairs(VOTERS)
    assert {"disk-leader-with-crash-same", "pause-leader-then-crash-same"} <= possible.keys()
    assert "disk-leader-then-crash-same" not in possible
    assert generator.generate(1, VOTERS, chosen=["disk-leader-then-crash-same"]).faults


@pytest.mark.slow
def test_the_first_pairs_cover_all_roles_and_every_pair_gets_its_turn() -> None:
    possible, attempts, rng = possible_pairs(VOTERS), Counter[str](), random.Random(1)
    attempts.update(least_tried(possible, attempts, rng, 30))
    assert len({(PAIRS[name].first.role, PAIRS[name].second.role) for name in attempts}) >= 6
    while attempts.total() < 4 * len(possible):
        attempts.update(least_tried(possible, attempts, rng, 100))
    assert attempts.keys() == set(possible)


def test_a_long_default_run_gets_to_the_pairs_after_its_scenarios() -> None:
    names = [fault.scenario.partition(".")[0] for fault in generator.generate(1, VOTERS, 600.0).faults]
    first_pair = next(index for index, name in enumerate(names) if name in PAIRS)
    assert {"stale-voter", "split-vote", "snapshot"} <= set(names[:first_pair])


def test_a_primary_begins_with_pairs_that_force_a_decision_about_it() -> None:
    first = map(PAIRS.__getitem__, least_tried(possible_pairs(PRIMARY._replace(servers=3)), {}, random.Random(1), 20))
    roles = {(pair.first.role, pair.second.role) for pair in first}
    assert {("follower", "leader"), ("coordinators", "leader"), ("leader", "leader")} <= roles
    assert ("follower", "same") not in roles
