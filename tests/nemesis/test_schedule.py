"""Schedules: drawn from a seed, saved, read again, and refused with the file, the fault and the field."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from onethrone.nemesis import schedule as schedules
from onethrone.nemesis.faults import KINDS, Fault, Kind, check
from onethrone.nemesis.schedule import Schedule, ScheduleError, parse
from onethrone.nemesis.storm import LONG_MAX_S, LONG_MIN_S, Pace, Variety, draw, permanent

NETEM = ("nft", "tbf", "frames", "vdso", "netem", "dup")


@pytest.mark.parametrize("act_s", [12.0, 20.0])
@pytest.mark.parametrize("servers", [3, 5])
def test_a_minute_holds_at_least_12_faults_of_at_least_7_kinds_whatever_the_seed(servers: int, act_s: float) -> None:
    for seed in range(300):
        faults = draw(seed, servers, 60.0, pace=Pace(recovery_s=act_s)).faults
        assert len(faults) >= 12, seed
        assert len({fault.kind for fault in faults}) >= 7, seed


@given(
    st.integers(0, 2**31 - 1),
    st.integers(3, 51),
    st.floats(30, 200),
    st.floats(0.3, 5),
    st.sampled_from([(), ("nft",), ("vdso",), ("nft", "vdso"), NETEM]),
)
def test_every_schedule_keeps_its_rules(
    seed: int, servers: int, duration_s: float, detect_s: float, capabilities: tuple[str, ...]
) -> None:
    drawn = draw(seed, servers, duration_s, capabilities=capabilities, pace=Pace(detect_s=detect_s))
    assert parse(drawn.to_json()) == drawn
    for fault in drawn.faults:
        check(fault)
        assert drawn.warm_up_s <= fault.at_s < drawn.majority_at_s
        assert (
            drawn.end_s(fault) == drawn.full_recovery_at_s
            if fault.for_s is None
            else drawn.end_s(fault) <= drawn.majority_at_s
        )
    held = [fault for fault in drawn.faults if fault.for_s is None]
    assert 1 <= len(held) <= (servers - 1) // 2
    assert all(fault.kind in {template.kind for template in permanent()} for fault in held)
    assert not drawn.refusals({"n1": dict.fromkeys(capabilities, "")})


@given(st.integers(0, 10_000), st.sampled_from([3, 5, 7]))
def test_the_storm_alternates_bursts_with_held_faults_and_waits_between_them(seed: int, servers: int) -> None:
    drawn = draw(seed, servers, 60.0)
    rounds: list[list[Fault]] = []
    for fault in drawn.faults:
        if fault.after:
            assert all(drawn.end_s(earlier) < fault.at_s for round_ in rounds for earlier in round_)
            rounds.append([])
        rounds[-1].append(fault)
    held = [round_ for round_ in rounds if any(fault.until for fault in round_)]
    assert [round_ in held for round_ in rounds[:7]] == [False, True, True, False, True, True, False]
    assert all(len(round_) == 1 for round_ in held)
    assert {fault.targets for [fault] in held} == {"leader", "follower"}
    assert (drawn.until, drawn.limit_s) == ("converged", 60.0)


def test_each_burst_deposes_the_leader_for_longer_than_it_takes_to_notice() -> None:
    for seed in range(50):
        drawn = draw(seed, 5, 60.0, pace=Pace(detect_s=1.5))
        lasting = [
            fault
            for fault in drawn.faults
            if "leader" in fault.targets and fault.for_s is not None and fault.for_s > 1.5
        ]
        assert len(lasting) >= 4, seed


@pytest.mark.parametrize("servers", [3, 5])
def test_the_leader_is_cut_off_for_all_of_majority_recovery_where_partitions_are_allowed(servers: int) -> None:
    for seed in range(50):
        for kinds, allowed in (((), True), (("kill", "pause"), False)):
            first = next(fault for fault in draw(seed, servers, kinds=kinds).faults if fault.for_s is None)
            assert first.targets == "leader"
            assert ((first.kind, first.shape) == ("partition", "isolate")) == allowed


def test_the_same_seed_draws_the_same_in_another_process_and_another_seed_another() -> None:
    script = "from onethrone.nemesis.storm import draw; print(draw(7, 5).to_json())"
    texts = {
        subprocess.run(
            [sys.executable, "-c", script],
            env={"PYTHONHASHSEED": hash_seed, "PYTHONPATH": ":".join(sys.path)},
            capture_output=True,
            check=True,
            timeout=60,
            text=True,
        ).stdout.rstrip("\n")
        + "\n"
        for hash_seed in ("1", "2")
    }
    assert texts == {draw(7, 5).to_json()}
    assert draw(8, 5).to_json() not in texts


def test_only_the_kinds_that_were_asked_for_are_drawn() -> None:
    drawn = draw(1, 5, kinds=("pause", "loss"))
    assert {fault.kind for fault in drawn.faults} == {"pause", "loss"}


def test_a_kind_that_no_host_can_do_is_refused_by_name() -> None:
    with pytest.raises(ScheduleError, match="delay needs netem"):
        draw(1, 5, kinds=("delay",))
    with pytest.raises(ScheduleError, match="there is no kind 'meteor'"):
        draw(1, 5, kinds=("meteor",))


def test_a_host_that_lacks_what_a_fault_needs_is_named_with_the_reason() -> None:
    drawn = draw(1, 5, capabilities=NETEM, kinds=("delay", "kill"))
    refused = drawn.refusals({"n1": {"netem": ""}, "n2": {"netem": "no netem", "delay-line": "too old"}})
    assert len(refused) == 1
    assert refused[0].startswith("n2 cannot do delay (f")
    assert refused[0].endswith("): no netem; too old")


@pytest.mark.parametrize("act_s", [None, 0.0, 12.0, 40.0])
@pytest.mark.parametrize("detect_s", [0.1, 1.5, 20.0])
def test_the_duration_that_is_advised_to_who_gave_too_little_is_enough(act_s: float | None, detect_s: float) -> None:
    with pytest.raises(ScheduleError) as caught:
        draw(1, 5, 1.0, pace=Pace(recovery_s=act_s, detect_s=detect_s))
    least_s = float(re.findall(r"use (\S+) s or more", str(caught.value))[0])
    assert draw(1, 5, least_s, pace=Pace(recovery_s=act_s, detect_s=detect_s)).faults
    if least_s > 20:
        with pytest.raises(ScheduleError):
            draw(1, 5, least_s - 0.1, pace=Pace(recovery_s=act_s, detect_s=detect_s))


def test_too_short_or_too_small_is_refused_with_what_would_do() -> None:
    with pytest.raises(ScheduleError, match="use 20 s or more"):
        draw(1, 5, 10.0)
    with pytest.raises(ScheduleError, match="at least 3"):
        draw(1, 2)


def test_steps_come_in_the_order_of_their_times_and_phases_cover_the_whole() -> None:
    drawn = draw(3, 5)
    steps = drawn.steps()
    assert [step.at_s for step in steps] == sorted(step.at_s for step in steps)
    assert sorted((step.fault.id, step.step) for step in steps) == sorted(
        (part_id, step) for part_id in drawn.faults_by_part() for step in ("start", "stop")
    )
    assert [name for _, name in drawn.phases()] == ["calm", "storm", "majority", "everyone", "end"]


def test_a_saved_schedule_is_read_again_as_it_was(tmp_path: Path) -> None:
    drawn = draw(11, 5)
    drawn.save(tmp_path / "schedule.json")
    assert schedules.load(tmp_path / "schedule.json") == drawn


def document(**changes: Any) -> tuple[dict[str, Any], dict[str, Any]]:
    fault = {"id": "f1", "kind": "kill", "at_s": 5.0, "for_s": 1.0, "targets": "leader"}
    head = {
        "schema": 2,
        "seed": 1,
        "servers": 3,
        "duration_s": 60,
        "calm_s": 3,
        "majority_at_s": 36,
        "everyone_at_s": 48,
        "faults": [fault],
    }
    return head | changes, fault


@pytest.mark.parametrize(
    ("change", "says"),
    [
        ({"kind": "meteor"}, "s.json: faults[0] (f1): kind: there is no kind 'meteor'"),
        ({"at_s": "soon"}, "s.json: Expected `float`, got `str` - at `$.faults[0].at_s`"),
        ({"targets": "boss"}, "s.json: faults[0] (f1): targets: there is no target 'boss'"),
        ({"until_s": 9}, "s.json: Object contains unknown field `until_s`"),
        ({"for_s": 33.0}, "s.json: fault f1: for_s: it lasts until 38 s, but has to be over by majority_at_s, 36 s"),
        ({"at_s": 50.0, "for_s": None}, "s.json: fault f1: at_s: it lasts until 50 s"),
    ],
)
def test_a_wrong_fault_is_named_with_file_place_and_field(change: dict[str, Any], says: str) -> None:
    whole, fault = document()
    with pytest.raises(ScheduleError) as raised:
        parse(json.dumps(whole | {"faults": [fault | change]}), "s.json")
    assert str(raised.value).startswith(says)


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("{", "s.json: this is not JSON"),
        ("[" * 100_000, "s.json: this is not JSON"),
        ("[]", 's.json: a schedule is an object with a list of "faults"'),
        (json.dumps(document(schema=9)[0]), "s.json: schema: 9 is not known"),
        (json.dumps(document(majority_at_s=50)[0]), "s.json: 0 <= calm_s"),
        (json.dumps(document(seed="x")[0]), "s.json: Expected `int`, got `str` - at `$.seed`"),
        (json.dumps(document(length_s=60)[0]), "s.json: Object contains unknown field `length_s`"),
        (json.dumps(document(seed=-5)[0]), "s.json: seed: from 0 to 2147483647, not -5"),
        (json.dumps(document(seed=10**20)[0]), "s.json: seed: from 0 to 2147483647, not 100000000000000000000"),
        (json.dumps(document(servers=2)[0]), "s.json: servers: from 3 to 99, not 2"),
        (json.dumps(document(servers=1_000_000)[0]), "s.json: servers: from 3 to 99, not 1000000"),
        (json.dumps(document(duration_s=1e308)[0]), "s.json: duration_s: from 0 to 604800, not 1e+308"),
        (json.dumps(document(duration_s=float("inf"))[0]), "s.json: duration_s: from 0 to 604800, not inf"),
        (json.dumps(document(duration_s=float("nan"))[0]), "s.json: duration_s: from 0 to 604800, not nan"),
        (json.dumps(document(calm_s=float("nan"))[0]), "s.json: 0 <= calm_s"),
        (json.dumps(document(faults=[document()[1], document()[1]])[0]), "s.json: two faults have the id 'f1'"),
    ],
)
def test_a_wrong_file_is_named_with_what_is_wrong(text: str, says: str) -> None:
    with pytest.raises(ScheduleError) as raised:
        parse(text, "s.json")
    assert str(raised.value).startswith(says)


def test_a_file_of_release_0_1_is_read_with_the_new_names_of_its_phases() -> None:
    drawn = draw(11, 5)
    old = json.loads(drawn.to_json()) | {"schema": 1}
    old["core_at_s"], old["all_at_s"] = old.pop("majority_at_s"), old.pop("everyone_at_s")
    assert parse(json.dumps(old), "old.json") == drawn
    del old["schema"]
    assert parse(json.dumps(old), "old.json") == drawn
    with pytest.raises(ScheduleError, match="core_at_s"):
        parse(json.dumps(old | {"schema": 2}), "new.json")


def test_a_file_that_is_not_there_is_named(tmp_path: Path) -> None:
    with pytest.raises(ScheduleError, match=r"none\.json: No such file"):
        schedules.load(tmp_path / "none.json")


def test_a_schedule_may_be_empty() -> None:
    empty = Schedule(seed=1, servers=3, duration_s=5, warm_up_s=1, majority_at_s=2, full_recovery_at_s=3, faults=())
    assert parse(empty.to_json()) == empty
    assert empty.steps() == []


def test_at_one_time_what_ends_comes_before_what_begins() -> None:
    first = Fault(id="f1", kind="kill", at_s=1.0, for_s=1.0, targets="leader")
    second = Fault(id="f2", kind="kill", at_s=2.0, for_s=1.0, targets="leader")
    both = Schedule(
        seed=1, servers=3, duration_s=9, warm_up_s=1, majority_at_s=5, full_recovery_at_s=7, faults=(first, second)
    )
    assert [(step.step, step.fault.id) for step in both.steps()] == [
        ("start", "f1"),
        ("stop", "f1"),
        ("start", "f2"),
        ("stop", "f2"),
    ]


@pytest.mark.parametrize("tolerated", [0, 1, 2])
def test_no_more_servers_break_permanently_than_are_tolerated(tolerated: int) -> None:
    for seed in range(50):
        held = [fault for fault in draw(seed, 7, tolerated_failures=tolerated).faults if fault.for_s is None]
        assert len(held) <= tolerated
        assert bool(held) == bool(tolerated)


def assert_alone_and_early(drawn: Schedule, single: Fault) -> None:
    others = [fault for fault in drawn.faults if fault is not single]
    assert all(drawn.end_s(fault) < single.at_s or drawn.end_s(single) < fault.at_s for fault in others)
    assert single.at_s < 10


def test_where_a_run_has_the_time_every_second_storm_has_a_long_cut_and_nothing_beside_it() -> None:
    long = 0
    for seed in range(60):
        drawn = draw(seed, 3, 200.0, variety=Variety(lasting=0.5))
        early = [fault for fault in drawn.faults if fault.after][:4]  # the first faults of the first rounds
        cuts = [fault for fault in early if fault.kind == "partition" and (fault.for_s or 0) >= LONG_MIN_S]
        long += len(cuts)
        for cut in cuts:
            assert (cut.for_s or 0) <= LONG_MAX_S
            assert_alone_and_early(drawn, cut)
    assert 15 < long < 45
    assert all((fault.for_s or 0) < LONG_MIN_S for seed in range(20) for fault in draw(seed, 3, 60.0).faults)


def test_a_fast_storm_has_only_brief_faults_and_some_still_wait_for_events() -> None:
    pace, variety = Pace(detect_s=0.2, recovery_s=5.0, speedup=10), Variety(triggers=0.3, events=("elected",))
    for seed in range(6):
        faults = draw(seed, 3, 60.0, pace=pace, variety=variety).faults
        assert max(fault.for_s or 0 for fault in faults) < 3 * pace.detect_s
        assert sum(fault.when is not None for fault in faults) >= 10


def test_where_the_time_for_a_restart_is_known_each_storm_has_one_that_a_server_misses_and_then_votes() -> None:
    for seed in range(40):
        drawn = draw(seed, 3, 60.0, pace=Pace(detect_s=1.4, recovery_s=12.0, restart_s=4.4))
        [restart] = [fault for fault in drawn.faults if fault.params.get("start") == "stale-voter"]
        assert_alone_and_early(drawn, restart)
        assert sum(bool(fault.until) for fault in drawn.faults if fault.at_s < restart.at_s) == 2, "epochs to forget"
        parts = {part.targets: part for part in KINDS[restart.kind].parts(restart, 3)}
        late, down, killed = parts["follower"], parts["all"], parts["leader"]
        assert killed.at_s - drawn.end_s(down) >= 4.4, "the others have the time to elect and to write"
        assert killed.at_s < drawn.end_s(late) < drawn.end_s(killed), "the late one starts while the leader is down"
    for schedule in (
        draw(7, 3, 25.0, pace=Pace(restart_s=9.0)),
        draw(7, 3, kinds=("pause",), pace=Pace(restart_s=4.4)),
        draw(7, 3),
    ):
        assert not any(fault.params.get("start") == "stale-voter" for fault in schedule.faults)


def test_a_fault_of_several_parts_is_a_line_of_the_schedule_and_steps_of_each_part() -> None:
    rolling = Fault("f1", "rolling-restart", 2.0, 6.0, "oldest")
    steps = Schedule(
        seed=1,
        servers=3,
        duration_s=30.0,
        warm_up_s=1.0,
        majority_at_s=10.0,
        full_recovery_at_s=20.0,
        faults=(rolling,),
    ).steps()
    assert [(step.at_s, step.step, step.fault.id) for step in steps] == [
        (2.0, "start", "f1"),
        (3.0, "stop", "f1"),
        (4.0, "start", "f1_2"),
        (5.0, "stop", "f1_2"),
        (6.0, "start", "f1_3"),
        (7.0, "stop", "f1_3"),
    ]


@pytest.mark.parametrize("kind", [kind for kind in KINDS.values() if kind.name in ("cold-start", "rolling-restart")])
def test_parts_are_faults_of_their_own_within_the_time_of_the_whole(kind: Kind) -> None:
    for seed in range(40):
        for fault in draw(seed, 5, kinds=(kind.name,)).faults:
            if fault.for_s is not None:
                parts = kind.parts(fault, 5)
                assert len({part.id for part in parts}) == len(parts)
                assert fault.id in {part.id for part in parts}
                for part in parts:
                    check(part)
                    assert fault.at_s <= part.at_s
                    assert part.at_s + (part.for_s or 0) <= fault.at_s + fault.for_s + 0.002
