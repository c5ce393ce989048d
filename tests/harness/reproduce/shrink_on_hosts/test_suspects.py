"""The faults that a shrink on hosts tries first, given the history of the run that failed."""

from __future__ import annotations

from pathlib import Path

from onethrone.harness.reproduce.shrink_on_hosts.suspects import Suspects, find_suspects
from onethrone.nemesis.faults import FAULT_TYPES, FaultSpec
from onethrone.nemesis.schedule import Schedule
from tests.checker.shared_histories import led

# Each row has a fault's round, start, type and targets, and the server that it hit. Every fault lasts a second.
ROWS = (
    (1, 2.0, "disk-full", "follower", "n1"),
    (1, 2.1, "load", "leader", "n3"),
    (1, 4.0, "pause", "follower except @f1", "n2"),
    (2, 6.0, "pause", "follower", "n1"),
    (3, 8.0, "pause", "follower", "n1"),
    (3, 10.0, "pause", "follower except @f5", "n2"),
    (3, 10.1, "load", "leader", "n3"),
    (3, 12.0, "pause", "all except @f6 and n3", "n1"),
    (3, 14.0, "kill", "@f5", "n1"),
    (4, 20.0, "pause", "follower", "n2"),
)
FAULTS = tuple(
    FaultSpec(
        f"f{number}",
        name,
        at_s,
        1.0,
        targets,
        params={"writers": 1} if name == "load" else {},
        scenario=f"probe.{in_round}",
    )
    for number, (in_round, at_s, name, targets, _) in enumerate(ROWS, 1)
)
SCHEDULE = Schedule(
    seed=1, servers=3, faults=FAULTS, warm_up_s=1.0, majority_at_s=30.0, full_recovery_at_s=40.0, duration_s=100.0
)


def suspects_of_failed_restart(folder: Path) -> Suspects:
    """n1 never starts again after f9, which is only certain long after the next round."""
    builder = led()
    for fault, (*_, host) in zip(FAULTS, ROWS, strict=True):
        effects = FAULT_TYPES[fault.type].effects([host], {}, fault.params)
        builder.fault(fault.id, fault.type, effects, fault.at_s, fault.at_s + 1, hosts=[host], targets=[host])
    builder.stopped("n1", at=14.01)
    for second in range(15, 99, 10):
        builder.started("n1", at=second)
        builder.add("n1", "info", "stopped", {"how": "exit", "code": 1, "pid": second}, at=second + 0.5)
    builder.end(100.0)
    verdict = builder.check(folder)
    assert [violation.code for violation in verdict.violations] == ["cannot-start"]
    return find_suspects(folder, verdict, SCHEDULE, "no-crash")


def test_the_round_in_which_the_failure_began_comes_first_and_then_the_faults_on_its_server(tmp_path: Path) -> None:
    guesses = [" ".join(sorted(guess)) for guess in suspects_of_failed_restart(tmp_path).guesses]
    assert guesses[:5] == ["f5 f6 f7 f8 f9", "f1 f2 f9", "f5 f9", "f5 f8 f9", "f1 f2 f4 f5 f8 f9"]


def test_faults_on_the_affected_server_hit_one_server_again_once_the_others_are_gone(tmp_path: Path) -> None:
    suspects = suspects_of_failed_restart(tmp_path)

    def targets(ids: str) -> list[str]:
        return [fault.targets for fault in suspects.reduced(SCHEDULE, ids.split()).faults]

    assert targets("f1 f2 f9") == ["follower", "leader", "@f1"]
    assert targets("f8 f9") == ["random", "@f8"]
    assert targets("f1 f3 f4") == ["follower", "follower except @f1", "follower"]
