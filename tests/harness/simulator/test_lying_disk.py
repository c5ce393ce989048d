"""A disk that lies makes a correct server forget, and never gets it accused.  `make vms` has real disks lie."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from onethrone.checker.verdict import check
from onethrone.harness.replay.run import replay_run
from onethrone.harness.shrink import case_file
from onethrone.harness.simulator.simulated_run import SimulatedRun
from onethrone.nemesis.faults import Fault
from tests.support.paths import TESTS

CASE = case_file.load(TESTS / "bugs" / "log-not-synced.json")
ALL_LIE = Fault("lie", "disk-lying", 4.0, 5.0, "all")
ELECTION = Fault("kill", "kill", 5.0, 1.0, "leader")


def simulated(*faults: Fault, bug: str = "", seed: int = 1, keep: Path | None = None) -> SimulatedRun:
    schedule = msgspec.structs.replace(
        CASE.schedule, faults=faults, majority_at_s=12, full_recovery_at_s=22, duration_s=32
    )
    return msgspec.structs.replace(CASE, bug=bug, seed=seed, schedule=schedule).run(save_to=keep)


@pytest.mark.parametrize("seed", range(3))
def test_what_breaks_after_a_lie_is_named_and_not_held_against_anybody(seed: int) -> None:
    run = simulated(ALL_LIE, ELECTION, seed=seed)
    assert run.valid == "unknown"
    excused = {
        reason.partition(":")[0]
        for reason in run.verdict.reasons
        if "because an injected disk fault lost synced data" in reason
    }
    assert excused >= {"durability", "epochs"}


def test_a_run_is_valid_if_the_leader_gives_back_what_one_disk_dropped() -> None:
    assert simulated(Fault("lie", "disk-lying", 4.0, 5.0, "follower")).valid is True


def test_what_broke_before_a_lie_still_counts() -> None:
    assert "stored" in simulated(Fault("cut", "host-kill", 1.5, 0.5, "leader"), ALL_LIE, bug="epoch-not-synced").broken


def test_a_run_with_a_lie_is_checked_and_replayed_from_its_files(tmp_path: Path) -> None:
    simulated(ALL_LIE, ELECTION, keep=tmp_path)
    assert check(tmp_path).valid == "unknown"
    assert replay_run(tmp_path).same
