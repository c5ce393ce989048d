"""Every scenario is a valid schedule on any cluster, and the fault phase gives each its turn."""

from __future__ import annotations

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from onethrone.declarations.scenarios import ScenarioNames
from onethrone.nemesis import generator
from onethrone.nemesis.faults import FAULT_TYPES, DefaultUse, default_fault_types
from onethrone.nemesis.scenario import SCENARIO_SETS, Scenario, ScenarioSet, scenario
from onethrone.nemesis.scenarios import CORE_SCENARIOS, LONG_PARTITION_S, SCENARIOS, Sign
from onethrone.nemesis.schedule import Schedule, ScheduleError, parse
from onethrone.nemesis.schedule_cursor import WAIT, ScheduleCursor, entries, timed
from onethrone.nemesis.script import (
    CRASH,
    ELECTED,
    LOOKING,
    PARTITION,
    SUPPORTING,
    Context,
    Primary,
    ScenarioScript,
)
from onethrone.plugin import Plugin
from tests.support.generated_schedules import check_chosen_scenario, generate
from tests.support.plugins import installed_plugins

EVENTS = (LOOKING, ELECTED, "snapshot")
FULL = Context(3, default_fault_types(DefaultUse.SERVERS | DefaultUse.DURABLE), SUPPORTING, EVENTS, detect_s=2.0)
SHORT = [name for name, each in SCENARIOS.items() if not (each.lasts_long or each.why_not(FULL))]


def names(schedule: Schedule) -> list[str]:
    """Its scenarios in their order, with repeats."""
    return [each.partition(".")[0] for each in dict.fromkeys(fault.scenario for fault in schedule.faults) if each]


@pytest.mark.slow
@given(
    st.integers(0, 2**31 - 1),
    st.integers(3, 51),
    st.floats(0.05, 30),
    st.lists(st.sampled_from([*FULL.fault_types, "wipe"]), min_size=1, unique=True),
    st.sampled_from([(), EVENTS]),
)
def test_a_generated_schedule_is_valid_and_has_only_the_allowed_fault_types(
    seed: int, servers: int, detect_s: float, fault_types: list[str], events: tuple[str, ...]
) -> None:
    generated = generate(seed, servers, 20 + 60 * detect_s, fault_types=fault_types, detect_s=detect_s, events=events)
    assert parse(generated.to_json()) == generated
    assert set() < {fault.type for fault in generated.faults} <= set(fault_types)
    assert {fault.when.event for fault in generated.faults if fault.when} <= set(events)
    assert sum(fault.for_s is None for fault in generated.faults) <= (servers - 1) // 2


@pytest.mark.parametrize("name", CORE_SCENARIOS)
def test_each_scenario_can_be_chosen_and_cut_down(name: str) -> None:
    context = FULL._replace(servers=5, fault_types=[*FULL.fault_types, *SCENARIOS[name].introduces])
    primary = Primary(3, agent="a", ineligible=("n2",), needs_replicas_s=5.0, skips_sync=True)
    context = context if SCENARIOS[name].suits(context) else context._replace(servers=2, primary=primary)
    check_chosen_scenario(name, context)


def test_every_scenario_comes_once_before_any_comes_twice_and_some_overlap() -> None:
    generated = generator.generate(1, FULL, 600.0)
    short = [name for name in names(generated) if name in SHORT and name != "random-faults"]
    assert sorted([*short[: len(SHORT) - 1], "random-faults"]) == sorted(SHORT)
    assert {"long-partition", "gray-failure"} <= set(names(generated))
    assert {fault.type for fault in generated.faults} == {*FULL.fault_types, *SUPPORTING}
    assert sum(entry.begins_round for entry in entries(generated)) < len(names(generated))


def test_no_overlap_spoils_the_basic_scenarios_or_a_wait_for_an_event(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(generator, "OVERLAP", 1.0)
    generated = generator.generate(1, FULL, 600.0)
    alone = {entry.fault.scenario for entry in entries(generated) if entry.begins_round and entry.fault}
    overlapping = [fault for fault in generated.faults if fault.scenario not in {"", *alone}]
    assert min(int(fault.scenario.partition(".")[2]) for fault in overlapping) > len(generator.BASIC) + 2
    assert not any(fault.when and fault.when.blocks for fault in overlapping)


def test_servers_with_long_timeouts_can_still_shake_hands_when_they_restart() -> None:
    faults = SCENARIOS["stale-voter"].generate(ScenarioScript(random.Random(1), FULL._replace(detect_s=9.0)))
    assert [fault.params["delay_ms"] for fault in faults if fault.type == "delay"] == [200]


def test_chosen_scenarios_have_random_faults_of_few_fault_types_which_vary() -> None:
    schedules = [generator.generate(seed, FULL, chosen=["random-faults"]) for seed in range(5)]
    swarms = {
        frozenset(fault.type for fault in one.faults if not FAULT_TYPES[fault.type].deposing) for one in schedules
    }
    assert len(swarms) > 2
    assert max(map(len, swarms)) <= generator.SWARM


def test_a_long_partition_keeps_its_length_in_a_fast_run_and_comes_unasked_only_with_the_time_for_it() -> None:
    partition = generator.generate(1, FULL._replace(detect_s=0.2), 20.0, chosen=["failover", "long-partition"]).faults[
        0
    ]
    assert (partition.for_s or 0) >= LONG_PARTITION_S[0]
    assert not any("long-partition" in names(generator.generate(seed, FULL, 60.0)) for seed in range(6))


def test_an_impossible_scenario_names_what_it_needs() -> None:
    with pytest.raises(ScheduleError, match="power-cut-in-sync needs power-cut"):
        generate(1, 3, chosen=["power-cut-in-sync"])


def test_a_scenario_is_one_function_and_only_runs_with_its_plugin() -> None:
    @scenario(Sign.FAILOVER)
    def restart_of_all(script: ScenarioScript) -> None:
        """All servers crash at once."""
        script.hit(CRASH, "all", 0.5)

    assert isinstance(restart_of_all, Scenario)
    added, before = ScenarioSet(), generator.generate(1, FULL, 400.0)
    added.scenarios = {restart_of_all.name: restart_of_all}
    declared = ScenarioNames(lambda: added, scenarios=("restart-of-all",))
    with installed_plugins(Plugin(name="restarts", summary="", scenarios=(declared,))):
        assert SCENARIOS["restart-of-all"] is restart_of_all
        assert generator.generate(1, FULL, 400.0) == before
        assert "restart-of-all" in names(generator.generate(1, FULL._replace(plugins=("restarts",)), 400.0))


@pytest.mark.needs_plugins
def test_each_plugin_declares_the_names_of_its_scenarios_and_targets() -> None:
    for _, declared in SCENARIO_SETS.installed():
        assert list(declared.scenarios) == list(declared.load().scenarios)
        assert [name.word for name in declared.targets] == list(declared.load().targets)


@pytest.mark.parametrize("limit_s", range(34, 74, 7))
def test_a_fault_phase_that_runs_out_of_time_ends_between_scenarios(limit_s: int) -> None:
    generated = generator.generate(1, FULL, limit_s, chosen=["stale-voter", "leads-again"])
    cursor = ScheduleCursor(generated)
    while cursor.next is not None:
        cursor.advance(1.5)
    ran = [fault for fault in cursor.recorded().faults if fault.scenario]
    assert ran == [fault for fault in generated.faults if fault.scenario in {each.scenario for each in ran}]
    assert len(cursor.recorded().faults) < len(generated.faults)


def test_the_steps_after_an_event_wait_for_it_also_in_a_repeat_by_times() -> None:
    script = ScenarioScript(random.Random(1), FULL)
    old = script.start(PARTITION, "leader")
    script.on(ELECTED, CRASH)
    script.stop(old)
    schedule = Schedule.fault_phase_only(script.finish(), servers=3, end_s=1.0)
    for _ in range(2):
        cursor, times_s = ScheduleCursor(schedule), {}
        while (entry := cursor.next) is not None:
            times_s[entry.step, entry.fault and entry.fault.type] = round(entry.at_s)
            cursor.advance(3.0 if entry.step == WAIT else 0.0)
        assert (times_s["start", "kill"], times_s["stop", "refuse"], times_s["stop", "kill"]) == (0, 3, 3)
        schedule = timed(cursor.recorded())


def test_a_follower_that_crashes_in_a_snapshot_has_a_slow_disk() -> None:
    context = FULL._replace(fault_types=[*FULL.fault_types, "disk-slow"])
    attempts = [SCENARIOS["snapshot"].generate(ScenarioScript(random.Random(seed), context)) for seed in range(10)]
    crashes = [(fault, faults) for faults in attempts for fault in faults if fault.when]
    assert crashes
    for crash, faults in crashes:
        (disk,) = (fault for fault in faults if fault.type == "disk-slow")
        assert disk.targets == crash.when.server
        assert disk.at_s <= crash.at_s < disk.at_s + disk.for_s


def test_a_step_after_an_event_is_stretched_with_its_scenario() -> None:
    script = ScenarioScript(random.Random(1), FULL)
    script.on(ELECTED, CRASH, after=0.1)
    schedule = Schedule.fault_phase_only(script.finish(), servers=3, end_s=1.0)
    triggers = [schedule.stretched(scale).faults[0].when for scale in (0.5, 10, 100)]
    assert [when.after_ms for when in triggers if when] == [100, 2000, 10_000]
