"""Whole ensembles under random faults: no guarantee is violated, and planted bugs are found."""

from __future__ import annotations

import pytest

from onethrone.node.bugs import load, names
from onethrone.node.protocol.server import Server
from tests.node.chaos import RandomFaultRun, run_random_faults
from tests.node.guarantees import Violated
from tests.node.world import SmallWorld

RANDOM_RUNS = 100


@pytest.mark.slow
def test_random_faults_violate_no_guarantee() -> None:
    """Partitions, crashes between effects, resets, pauses and writes; unique leaders, epochs, prefixes, convergence."""
    for seed in range(RANDOM_RUNS):
        try:
            run_random_faults(seed)
        except Violated as violated:
            raise AssertionError(f"seed {seed}: {violated}") from violated


@pytest.mark.slow
def test_random_faults_violate_no_guarantee_when_logs_become_snapshots() -> None:
    """With a snapshot every few transactions SNAP is as common as DIFF."""
    coverage_points: set[str] = set()
    for seed in range(9000, 9030):
        try:
            coverage_points |= RandomFaultRun(seed, snap_count=4).run().coverage_points
        except Violated as violated:
            raise AssertionError(f"seed {seed}: {violated}") from violated
    assert {"log-compacted", "snapshot-sync"} <= coverage_points


def test_a_log_that_became_a_snapshot_is_found_again_after_a_crash() -> None:
    world = SmallWorld(3, snap_count=4)
    world.start_all()
    world.run_until(world.settled, 2)
    for _ in range(11):
        world.create(1)
        world.run(0.05)
    for sid, host in world.hosts.items():
        assert len(host.disk.log) < 4
        world.restart(sid)
        world.run_until(world.settled, 3)
        world.run(0.1)
        assert len(world.server(sid).database.nodes) == 12


RARE = {
    "back-off-reset", "better-vote-in-finalize-wait", "commit-held", "dial-back-waits", "dial-overtaken",
    "disloyal-voters", "epoch-answered-minus-one", "handshake-timed-out", "joined-in-round", "joined-out-of-election",
    "leader-dial-retried", "learner-held", "lower-round-answered", "non-voter-asks",
    "quorum-lost-in-finalize-wait", "round-jump", "silent-connection", "snapshot-sync", "truncation",
}  # fmt: skip


def test_random_faults_reach_the_rare_branches() -> None:
    coverage_points: set[str] = set()
    for seed in range(5000, 5400):
        coverage_points |= run_random_faults(seed).coverage_points
        if coverage_points >= RARE:
            return
    assert coverage_points >= RARE, f"never reached: {sorted(RARE - coverage_points)}"


@pytest.mark.parametrize(
    ("bug", "guarantees"),
    [
        ("half-quorum", {"unique-leader", "best-history", "prefix"}),
        ("forgets-epoch", {"epochs"}),
        ("never-steps-down", {"stepping-down"}),
    ],
)
def test_random_faults_find_each_planted_bug(bug: str, guarantees: set[str]) -> None:
    for seed in range(60):
        try:
            run_random_faults(seed, load(bug))
        except Violated as violated:
            if violated.guarantee in guarantees:
                return
    pytest.fail(f"{bug} was not found in 60 seeds")


def test_the_catalog_names_its_bugs_and_nothing_else() -> None:
    assert {"forgets-epoch", "half-quorum", "never-steps-down"} <= set(names())
    for name in names():
        assert issubclass(load(name), Server)
    with pytest.raises(KeyError, match="unknown planted bug 'nosuch'"):
        load("nosuch")
