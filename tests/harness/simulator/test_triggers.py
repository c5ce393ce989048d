"""Simulated faults that wait for an event: they begin at exactly that instant, and find what only it shows."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.checker.history import Op
from onethrone.harness import UsageError
from onethrone.harness.replay.run import replay_run
from onethrone.harness.reproduce.shrink import shrink
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.simulator.run import simulate
from onethrone.harness.simulator.simulated_run import SimulatedRun
from onethrone.nemesis.faults import FaultSpec, When
from onethrone.nemesis.schedule import Schedule, load

LEADER_DIES = FaultSpec("f1", "kill", 2.0, 2.0, "leader")
ACCEPTED = When("epoch accepted", within_s=5.0)


def run_of(*faults: FaultSpec, seed: int = 1, bug: str = "") -> SimulatedRun:
    """With the default simulation parameters."""
    schedule = Schedule(
        seed=seed, servers=3, duration_s=20.0, warm_up_s=1.0, majority_at_s=9.0, full_recovery_at_s=14.0, faults=faults
    )
    return simulate(seed, schedule=schedule, bug=bug, parameters=SimulationParameters())


def ops_of(run: SimulatedRun, fault_id: str) -> list[Op]:
    return [op for op in run.ops if op.process == "nemesis" and op.value["fault"] == fault_id]


@pytest.mark.slow
def test_a_bug_that_only_a_crash_at_one_instant_shows_is_found_by_a_trigger() -> None:
    """A follower answers LEADERINFO first, and writes the epoch when it is synchronized (ZOOKEEPER-1291)."""
    at_the_instant = FaultSpec("f2", "kill", 1.5, 1.0, "reporter", when=ACCEPTED)
    at_some_time = FaultSpec("f2", "kill", 2.3, 1.0, "follower")
    for seed in range(3):
        assert run_of(LEADER_DIES, at_the_instant, seed=seed, bug="promise-after-answer").violated == [
            "epochs",
            "stored",
        ]
        assert run_of(LEADER_DIES, at_some_time, seed=seed, bug="promise-after-answer").violated == []
        assert run_of(LEADER_DIES, at_the_instant, seed=seed).valid is True


@pytest.mark.slow
def test_a_vote_lost_on_a_trigger_is_found_shrunk_with_its_trigger_and_replayed(tmp_path: Path) -> None:
    voter_dies = FaultSpec("f2", "kill", 1.5, 1.0, "reporter", when=When("vote granted", within_s=5.0))
    harmless = FaultSpec("f3", "pause", 6.0, 0.5, "follower"), FaultSpec("f4", "pause", 7.0, 0.5, "leader")
    bug, file = "promise-after-answer", tmp_path / "schedule.json"
    failing_run = run_of(voter_dies, LEADER_DIES, *harmless, bug=bug)
    assert "stored" in failing_run.violated

    failing_run.schedule.save(file)
    shrunk = shrink(file, tmp_path / "small", bug=bug, guarantee="stored", log=lambda text: None)
    remaining = load(shrunk.folder / "schedule.json").faults
    assert len(remaining) <= 3
    assert [fault.when.event for fault in remaining if fault.when] == ["vote granted"]

    replayed = replay_run(shrunk.folder)
    assert replayed.same
    assert replayed.verdict is not None
    assert "stored" in replayed.verdict.violated


def test_a_fault_begins_exactly_so_long_after_the_nth_event() -> None:
    when = When("looking", "follower", nth=2, after_ms=30, within_s=7.0)
    second_kill = FaultSpec("f3", "kill", 4.5, 1.0, "leader")
    run = run_of(LEADER_DIES, second_kill, FaultSpec("f2", "pause", 1.0, 0.5, "reporter", when=when))
    armed, came, invoke, ok, *_ = ops_of(run, "f2")
    assert [(op.type, op.value["step"]) for op in (armed, came, invoke, ok)] == [
        ("invoke", "arm"), ("ok", "arm"), ("invoke", "start"), ("ok", "start"),
    ]  # fmt: skip
    [server] = armed.value["hosts"]
    looking = [op.time for op in run.ops if op.f == "state" and op.value["role"] == "LOOKING" and op.process == server]
    assert invoke.time == [time for time in looking if time > armed.time][1] + 30_000_000
    assert ok.value["late_ms"] == 0


def test_an_event_that_does_not_come_is_a_fault_that_did_not_happen() -> None:
    run = run_of(LEADER_DIES, FaultSpec("f2", "kill", 1.0, 1.0, "reporter", when=When("elected", nth=9, within_s=5.0)))
    armed, missed = ops_of(run, "f2")
    assert (missed.type, missed.value["step"]) == ("fail", "arm")
    assert "the event did not occur within 5 s" in str(missed.error)
    assert missed.time == armed.time + 5_000_000_000
    assert run.verdict.counts["faults_verified"] == {"kill": 1}


def test_an_armed_fault_makes_no_server_unfit() -> None:
    """A majority without a leader is reported while a fault waits."""
    waits = FaultSpec("f2", "kill", 0.5, 1.0, "reporter", when=When("elected", nth=99, within_s=7.0))
    schedule = Schedule(
        seed=1,
        servers=3,
        duration_s=40.0,
        warm_up_s=0.4,
        majority_at_s=20.0,
        full_recovery_at_s=30.0,
        faults=(waits, LEADER_DIES),
    )
    alone = Schedule(
        seed=1,
        servers=3,
        duration_s=40.0,
        warm_up_s=0.4,
        majority_at_s=20.0,
        full_recovery_at_s=30.0,
        faults=(LEADER_DIES,),
    )
    windows = [
        next(result.stats for result in simulate(1, schedule=one, parameters=SimulationParameters()).verdict.results
             if result.name == "convergence")
        for one in (schedule, alone)
    ]  # fmt: skip
    assert windows[0] == windows[1]


def test_an_event_that_the_system_does_not_have_is_refused_with_those_that_it_has() -> None:
    with pytest.raises(UsageError, match="no event 'crowned'") as error:
        run_of(FaultSpec("f2", "kill", 1.0, 1.0, "reporter", when=When("crowned")))
    assert "NEWLEADER acknowledged" in error.value.remedy
