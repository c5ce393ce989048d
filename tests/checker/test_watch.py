"""When a wait for the cluster is over.  Each test is a short history, which the watch sees op by op."""

from __future__ import annotations

import pytest

from onethrone.checker.history import encode
from onethrone.checker.live.watch import CONVERGED, DEADLINE_PASSED, ConvergenceWatch
from tests.checker.history_builder import CONVERGENCE_S, STEPPING_DOWN_S, HistoryBuilder, partition
from tests.checker.membership_builder import FOUR, Changes
from tests.checker.primary_builder import behind_proxy
from tests.checker.shared_histories import about, isolated_leader, led

DETECT_S, STABLE_S, DETECTED_S = 0.6, 0.2, 0.72
POLL_NS = 10_000_000


def ending(builder: HistoryBuilder, since_s: float, lag_s: float = 0.0, next_s: float = 0.0) -> tuple[str, float]:
    """How and when a wait ends that begins at this time; or else the next one, which begins at `next_s`."""
    watch, arrivals = ConvergenceWatch(DETECT_S, lag_s), sorted(builder.entries, key=lambda entry: entry[:2])
    before = [encode(op) for op in builder.ops]
    for now_ns in range(round(since_s * 1e9), 100_000_000_000, POLL_NS):
        while arrivals and arrivals[0][0] * 1e9 <= now_ns:
            watch.feed([arrivals.pop(0)[2]])
        if now_ns >= since_s * 1e9 - 1 and (outcome := watch.outcome(now_ns)):
            if next_s:
                since_s, next_s = next_s, 0.0
                continue
            assert [encode(op) for op in builder.ops] == before
            return outcome, now_ns / 1e9
    raise AssertionError("the wait never ends")


def test_a_leader_that_is_isolated_is_answered_when_the_others_have_a_new_one_and_keep_it() -> None:
    assert ending(isolated_leader(), 2.0) == (CONVERGED, about(3.05 + STABLE_S))


@pytest.mark.parametrize(("elected_s", "end_s"), [(3.5, 3.55 + STABLE_S), (None, 2.02 + 4 * DETECT_S)])
def test_an_election_on_slow_links_gets_its_time_but_no_deadline(elected_s: float | None, end_s: float) -> None:
    builder = isolated_leader(elected_s=elected_s, known_limits=[])
    builder.fault("slow", "delay", [{"degraded": {"n1": ["n2"], "n2": ["n1"]}}], begin=1.9)
    assert ending(builder, 2.0) == (CONVERGED, about(end_s))


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize(("back_at", "end_s"), [(30, 30.6), (99, 15 + 66)])
def test_the_application_gets_its_time_to_find_a_new_primary(back_at: int, end_s: float) -> None:
    builder = behind_proxy(back_at, heals=False)
    builder.ops[0].value["plugins"] = ["applications"]  # as a run with a routed client records it
    outcome, ended_s = ending(builder, 11.0)
    assert outcome == CONVERGED
    assert ended_s == pytest.approx(end_s, abs=1.5)


def test_a_wait_that_cannot_be_over_yet_builds_no_table() -> None:
    watch = ConvergenceWatch(DETECT_S)
    watch.feed(op for at_s, _, op in sorted(isolated_leader().entries, key=lambda entry: entry[:2]) if at_s <= 2.1)
    assert watch.outcome(2_100_000_000) == ""
    assert watch.live._table is None


def test_a_leader_that_falls_at_once_has_not_stayed() -> None:
    builder = isolated_leader()
    builder.state("n2", at=3.15)
    builder.elect("n1", epoch=3, at=4.0, voters="n1 n2")
    assert ending(builder, 2.0) == (CONVERGED, about(4.05 + STABLE_S))


def test_the_old_leader_has_to_step_down_first() -> None:
    assert ending(isolated_leader(steps_down_s=3.6), 2.0) == (CONVERGED, about(3.6))


def test_a_leader_that_never_steps_down_is_held_past_its_deadline_unless_the_system_does_not_guarantee_that() -> None:
    assert ending(isolated_leader(steps_down_s=None), 2.0) == (DEADLINE_PASSED, about(2.02 + 4 / 3 * STEPPING_DOWN_S))
    unenforced = isolated_leader(steps_down_s=None, unjudged=["stepping-down"])
    assert ending(unenforced, 2.0) == (CONVERGED, about(3.05 + STABLE_S))


@pytest.mark.parametrize("unchecked", [[], ["convergence"]])
def test_followers_that_keep_their_lost_leader_are_held_past_the_deadline(unchecked: list[str]) -> None:
    builder = isolated_leader(elected_s=None, unjudged=unchecked)
    assert ending(builder, 2.0) == (DEADLINE_PASSED, about(2.02 + 4 / 3 * CONVERGENCE_S))


def test_between_faults_a_leader_that_is_not_guaranteed_is_waited_for_only_briefly() -> None:
    for unchecked, wait_s in ((["convergence"], 2 * DETECT_S), ([], 4 / 3 * CONVERGENCE_S)):
        builder = HistoryBuilder(3, unjudged=unchecked)
        builder.fault("f1", "pause", [{"paused": ["n1"]}], begin=1.0, end=2.0)
        assert ending(builder, 2.0) == (DEADLINE_PASSED, about(2.02 + wait_s))


def test_a_leader_that_is_not_guaranteed_is_waited_for_in_full_only_once_unless_clients_need_it() -> None:
    builder = isolated_leader(elected_s=None, unjudged=["convergence"])
    builder.fault("f2", "pause", [{"paused": ["n3"]}], begin=20.0)
    assert ending(builder, 2.0, next_s=20.0) == (DEADLINE_PASSED, about(20.02 + 2 * DETECT_S))
    builder.create(1, at=1.0)
    assert ending(builder, 2.0, next_s=20.0) == (DEADLINE_PASSED, about(20.02 + 4 / 3 * CONVERGENCE_S))


def test_a_deadline_for_stepping_down_is_waited_out_however_short_the_others_are() -> None:
    builder = isolated_leader(steps_down_s=None, bounds={"convergence_s": 2.0, "stepping_down_s": 15.0, "boot_s": 1.0})
    assert ending(builder, 2.0) == (DEADLINE_PASSED, about(2.02 + 20))


def test_a_wait_that_begins_long_after_the_last_step_still_asks_the_cluster() -> None:
    builder = isolated_leader(bounds={"boot_s": 3.0})
    assert ending(builder, 80.0) == (CONVERGED, about(80.0))
    builder.state("n2", at=79.0)
    assert ending(builder, 80.0) == (DEADLINE_PASSED, about(79.0 + 4 / 3 * CONVERGENCE_S))


def test_a_state_that_is_only_assumed_is_no_answer() -> None:
    builder = led()
    builder.fault("f1", "pause", [{"paused": ["n1"]}], begin=1.0, end=3.0)
    builder.add("n1", "info", "state", {"role": "FOLLOWING", "assumed": True}, at=1.5)
    assert ending(builder, 1.0) == (CONVERGED, about(1.5 + DETECTED_S)), "it is paused, so nobody expects one"
    assert ending(builder, 3.0) == (DEADLINE_PASSED, about(3.02 + 4 / 3 * CONVERGENCE_S))
    builder.follow("n1", "n3", 1, at=5.0)
    assert ending(builder, 3.0) == (CONVERGED, about(5.0 + STABLE_S))


def test_an_allowance_moves_the_deadline_by_its_length() -> None:
    builder = isolated_leader(elected_s=None)
    builder.add("n1", "info", "starved", {"late_ns": 100_000_000}, at=3.0)
    builder.add("n1", "info", "recovered", {}, at=4.5)
    assert ending(builder, 2.0) == (DEADLINE_PASSED, about(2.02 + 4 / 3 * CONVERGENCE_S + 1.5))


def test_servers_that_wait_for_a_cpu_get_more_time_so_that_a_stuck_cluster_still_fails() -> None:
    builder = isolated_leader(elected_s=None)
    builder.wait_for_cpu("n1 n2", 3, 6, ran=2 / 3, waited=1 / 3)
    assert ending(builder, 2.0) == (DEADLINE_PASSED, about(2.02 + 4 / 3 * CONVERGENCE_S + 1))


def test_waits_for_a_cpu_that_are_reported_after_the_deadline_also_give_more_time() -> None:
    builder = isolated_leader(elected_s=None)
    builder.wait_for_cpu("n1 n2", 3, 7.5, ran=1 / 2, waited=1 / 2)
    assert ending(builder, 2.0) == (DEADLINE_PASSED, about(2.02 + 4 / 3 * CONVERGENCE_S + 2.25))


@pytest.mark.slow
def test_a_host_that_is_starved_for_ever_does_not_hold_the_run_for_ever() -> None:
    builder = isolated_leader(elected_s=None, bounds={"boot_s": 3.0})
    builder.add("n1", "info", "starved", {}, at=3.0)
    assert ending(builder, 2.0) == (DEADLINE_PASSED, about(2.02 + 4 + 4 * CONVERGENCE_S))


def test_a_fault_that_leaves_the_leader_in_place_is_held_until_the_failure_detector_has_had_its_time() -> None:
    builder = led()
    builder.fault("f1", "pause", [{"paused": ["n1"]}], begin=2.0)
    assert ending(builder, 2.0) == (CONVERGED, about(2.02 + DETECTED_S))


def test_a_follower_that_returns_and_deposes_the_leader_is_waited_for() -> None:
    builder = led()
    builder.fault("f1", "partition", partition("n1", "n2 n3"), begin=1.0, end=3.0)
    builder.state("n1", at=1.5)
    builder.state("n3", at=4.0)
    builder.elect("n2", epoch=5, at=4.5)
    assert ending(builder, 3.0) == (CONVERGED, about(4.55 + STABLE_S))


def test_a_server_that_boots_is_waited_for_until_it_follows_or_is_late() -> None:
    builder = led(bounds={"boot_s": 6.0})
    builder.fault("f1", "kill", [{"down": ["n1"]}], begin=1.0, end=2.0)
    builder.started("n1", at=2.01)
    assert ending(builder, 2.0) == (DEADLINE_PASSED, about(2.0 + 8))
    builder.state("n1", at=7.0)
    builder.follow("n1", "n3", 1, at=7.5)
    assert ending(builder, 2.0) == (CONVERGED, about(7.5 + STABLE_S))


def test_a_restarted_server_has_its_head_start_even_if_a_wait_ended_while_it_was_down() -> None:
    builder = led(bounds={"boot_s": 30.0})
    builder.fault("f1", "kill", [{"down": ["n1"]}], begin=1.0, end=5.0)
    builder.stopped("n1", at=1.01)
    builder.started("n1", at=5.01)
    builder.state("n1", at=5.1)
    outcome, ended_s = ending(builder, 5.0)
    assert ended_s > 5.0 + 30
    assert ending(builder, 1.0, next_s=5.0) == (outcome, ended_s)


@pytest.mark.parametrize("exit_s", [1.5, 2.1], ids=["during the fault", "just after it"])
def test_a_server_that_exited_with_its_disk_is_waited_for_before_it_logs_its_start(exit_s: float) -> None:
    builder = led(bounds={"boot_s": 6.0})
    builder.fault("f1", "disk-failing", [{"disk": ["n1"]}], begin=1.0, end=2.0)
    builder.stopped("n1", at=exit_s)
    assert ending(builder, 2.0) == (DEADLINE_PASSED, about(max(2.01, exit_s) + 8))
    builder.started("n1", at=5.0)
    builder.follow("n1", "n3", 1, at=5.5)
    assert ending(builder, 2.0) == (CONVERGED, about(5.5 + STABLE_S))


@pytest.mark.parametrize("healed_s", [None, 2.0], ids=["still failing", "long healed"])
def test_a_server_that_nothing_is_about_to_start_is_not_waited_for(healed_s: float | None) -> None:
    builder = led(bounds={"boot_s": 6.0})
    builder.fault("f1", "disk-failing", [{"disk": ["n1"]}], begin=1.0, end=healed_s)
    builder.stopped("n1", at=9.0)
    assert ending(builder, 10.0) == (CONVERGED, about(10.0))


@pytest.mark.parametrize(("write_s", "ends_s"), [(3.1, 3.05 + STABLE_S), (4.0, 4.01), (9.0, 3.05 + 2.5)])
def test_clients_get_time_for_a_write_under_the_new_leader(write_s: float, ends_s: float) -> None:
    builder = isolated_leader()
    builder.create(1, at=1.0)
    builder.create(2, at=write_s)
    assert ending(builder, 2.0) == (CONVERGED, about(ends_s))


def test_a_write_from_before_a_fault_does_not_show_that_the_same_leader_still_serves() -> None:
    builder = led()
    builder.create(1, at=1.0)
    builder.fault("f1", "partition", partition("n1", "n2 n3"), begin=2.0)
    builder.create(2, at=4.0)
    assert ending(builder, 2.0) == (CONVERGED, about(4.01))


def test_without_a_majority_only_stepping_down_is_owed() -> None:
    builder = led()
    builder.fault("f1", "partition", partition("n1", "n2", "n3"), begin=2.0)
    builder.state("n3", at=3.2)
    assert ending(builder, 2.0) == (CONVERGED, about(3.2))


def test_full_recovery_needs_every_server_and_watches_them_for_longer() -> None:
    builder = led()
    builder.stopped("n1", at=1.0)
    builder.fault("f1", "pause", [{"paused": ["n2"]}], begin=1.5, end=2.0)
    assert ending(builder, 2.0) == (CONVERGED, about(2.02 + STABLE_S))
    builder.phase("everyone", at=2.0)
    assert ending(builder, 2.0) == (DEADLINE_PASSED, about(2.02 + 4 / 3 * CONVERGENCE_S))
    builder.started("n1", at=3.0)
    builder.follow("n1", "n3", 1, at=3.1)
    assert ending(builder, 2.0) == (CONVERGED, about(3.1 + DETECTED_S))


def test_every_group_has_to_answer() -> None:
    builder = HistoryBuilder(3, groups={"a": ["n1", "n2", "n3"], "b": ["n1", "n2", "n3"]})
    builder.drop("state", at=0.15)
    builder.fault("f1", "kill", [{"down": ["n3"]}], begin=2.0)
    for group, leader, epoch, at_s in (("a", 3, 1, 0.5), ("b", 3, 1, 0.5), ("a", 1, 2, 2.5), ("b", 2, 2, 4.0)):
        for sid in (1, 2, 3) if epoch == 1 else (1, 2):
            fields = {"group": group, "leader": leader, "epoch": epoch, "established": sid == leader}
            builder.state(f"n{sid}", "LEADING" if sid == leader else "FOLLOWING", "broadcast", at=at_s, **fields)
    assert ending(builder, 2.0) == (CONVERGED, about(4.0 + STABLE_S))


def test_a_start_that_is_reported_after_the_first_state_is_sorted_ahead_of_it() -> None:
    builder = led()
    builder.fault("f1", "kill", [{"down": ["n1"]}], begin=1.0, end=2.0)
    builder.follow("n1", "n3", 1, at=2.1)
    builder.add("n1", "info", "started", {"sid": 1, "pid": 7}, at=2.15).time = 2_050_000_000
    assert ending(builder, 2.0, lag_s=0.1) == (CONVERGED, about(2.1 + STABLE_S))


def test_an_op_that_the_checker_cannot_read_ends_no_wait_early() -> None:
    builder = isolated_leader()
    builder.add("n1", "info", "state", {"role": 7}, at=2.1)
    assert ending(builder, 2.0) == (DEADLINE_PASSED, about(2.02 + 4 / 3 * CONVERGENCE_S))


@pytest.mark.parametrize(("rejoins_s", "outcome", "ends_s"), [(4.0, CONVERGED, 4.2), (None, DEADLINE_PASSED, 3.02 + 4)])
def test_a_wiped_server_has_its_time_to_boot_in_which_to_rejoin(
    rejoins_s: float | None, outcome: str, ends_s: float
) -> None:
    builder = led(bounds={"boot_s": 3})
    builder.fault("f1", "wipe", [{"down": ["n1"]}, {"data": ["n1"]}], begin=2.0, end=3.0)
    builder.started("n1", at=3.01)
    builder.state("n1", at=3.05)
    if rejoins_s is not None:
        builder.follow("n1", "n3", 1, at=rejoins_s)
    assert ending(builder, 3.1) == (outcome, about(ends_s))


def test_leaders_that_fall_at_once_are_held_past_the_deadline_without_their_time() -> None:
    builder = isolated_leader(elected_s=None)
    for number in range(9):
        builder.elect("n2", epoch=2 + number, at=3.0 + number, voters="n1 n2")
        builder.state("n2", at=3.15 + number)
    assert ending(builder, 2.0) == (DEADLINE_PASSED, about(2.02 + 4 / 3 * CONVERGENCE_S + 4 * 0.1))


@pytest.mark.parametrize(
    ("written_s", "outcome", "ends_s"), [(7.0, CONVERGED, 7.01), (99, DEADLINE_PASSED, 1.01 + 4 / 3 * 5.2)]
)
def test_a_recovery_phase_ends_with_a_write_or_past_the_deadline(written_s: float, outcome: str, ends_s: float) -> None:
    builder = led()
    builder.create(1, at=1.0)
    builder.phase("majority", at=3.0)
    builder.create(2, at=written_s)
    assert ending(builder, 3.0) == (outcome, about(ends_s))


def test_a_report_waits_for_the_declaration_of_its_group_even_if_that_has_a_later_time() -> None:
    builder, watch = HistoryBuilder(3, groups={}), ConvergenceWatch(DETECT_S, lag_s=0.15)
    builder.drop("state", at=0.15)
    builder.add("controller", "info", "group", {"group": "a", "members": builder.hosts}, at=1.0)
    watch.feed(builder.ops)
    for host, role in (("n3", "LEADING"), ("n1", "FOLLOWING"), ("n2", "FOLLOWING")):
        fields = {"group": "a", "leader": 3, "epoch": 1, "established": role == "LEADING"}
        watch.feed([builder.state(host, role, "broadcast", at=0.99, **fields)])
    assert watch.outcome(2_000_000_000) == CONVERGED


@pytest.mark.parametrize(
    ("listed_at", "outcome", "at"), [(4.0, CONVERGED, 4.0), (50.0, DEADLINE_PASSED, 2.1 + 4 / 3 * CONVERGENCE_S)]
)
def test_a_wait_lasts_until_a_change_is_decided_or_the_deadline(listed_at: float, outcome: str, at: float) -> None:
    builder = Changes()
    builder.join("n4", at=2)
    builder.create(9, at=2.5)
    builder.lists(FOUR, FOUR, at=listed_at)
    assert ending(builder, 2.0) == (outcome, about(at))


def test_a_removed_server_that_boots_is_not_waited_for() -> None:
    builder = Changes()
    builder.remove("n1", at=2, remaining="n2 n3")
    builder.started("n1", at=2.3)
    builder.create(9, at=2.5)
    assert ending(builder, 2.0) == (CONVERGED, about(2.1 + DETECTED_S))


def test_a_membership_change_that_is_refused_holds_no_fault_beyond_the_deadline() -> None:
    builder = led()
    builder.fault("f1", "kill", [{"down": ["n1"]}], begin=1.0)
    builder.stopped("n1", at=1.01)
    builder.add(
        "nemesis", "invoke", "remove-member", {"fault": "f2", "step": "start", "hosts": [], "effects": []}, at=2
    )
    builder.add(
        "controller", "invoke", "reconfigure", {"change": "c", "action": "remove", "host": "n1", "fault": "f2"}, at=2
    )
    assert ending(builder, 2.0) == (DEADLINE_PASSED, about(2.0 + 4 / 3 * CONVERGENCE_S))


def with_straggler() -> HistoryBuilder:
    """n1 stops following at 1 s, and never follows again. It is paused from 20 s to 21 s, which does not help."""
    builder = led()
    builder.state("n1", at=1.0)
    builder.fault("f1", "pause", [{"paused": ["n1"]}], begin=20.0, end=21.0)
    return builder


def test_a_member_that_did_not_rejoin_is_waited_for_once_and_in_full_recovery() -> None:
    builder = with_straggler()
    assert ending(builder, 1.0) == (DEADLINE_PASSED, about(1.0 + 4 / 3 * CONVERGENCE_S))
    assert ending(builder, 1.0, next_s=21.0) == (DEADLINE_PASSED, about(21.02 + STABLE_S))
    builder.phase("everyone", at=21.0)
    assert ending(builder, 1.0, next_s=21.0) == (DEADLINE_PASSED, about(21.02 + 4 / 3 * CONVERGENCE_S))


def test_the_others_still_get_their_time_while_a_member_is_stuck() -> None:
    builder = with_straggler()
    builder.state("n2", at=21.0)
    assert ending(builder, 1.0, next_s=21.0) == (DEADLINE_PASSED, about(21.02 + 4 / 3 * CONVERGENCE_S))


def test_a_miss_under_a_fault_does_not_shorten_the_wait_after_that_fault() -> None:
    builder = led()
    builder.fault("f1", "pause", [{"paused": ["n3"]}], begin=2.0, end=20.0)
    for host in builder.hosts:
        builder.state(host, at=2.0)
    assert ending(builder, 2.0, next_s=20.0) == (DEADLINE_PASSED, about(20.02 + 4 / 3 * CONVERGENCE_S))


@pytest.mark.parametrize(("shape", "wait_s"), [("bridge", 4 * DETECT_S), ("one-way", 4 / 3 * CONVERGENCE_S)])
def test_the_same_gray_failure_is_waited_out_only_once(shape: str, wait_s: float) -> None:
    builder, drops = led(known_limits=[]), [{"drops": {"n1": ["n3"], "n3": ["n1"]}}]
    builder.fault("f1", "partition", drops, begin=2.0, end=10.0, shape="bridge")
    builder.fault("f2", "partition", drops, begin=20.0, shape=shape)
    for host in builder.hosts:
        builder.state(host, at=2.5)
    assert ending(builder, 2.0, next_s=20.0) == (DEADLINE_PASSED, about(20.02 + wait_s))


@pytest.mark.slow
@pytest.mark.parametrize(("phase", "end_s"), [("storm", 10.0), ("everyone", 2.02 + 40)])
def test_servers_that_crash_at_each_start_get_one_boot_and_in_the_end_one_deadline(phase: str, end_s: float) -> None:
    builder = led(bounds={"convergence_s": 30.0, "stepping_down_s": 30.0, "boot_s": 5.0})
    builder.fault("f1", "kill", [{"down": ["n1", "n2"]}], begin=1.0, end=2.0)
    builder.phase(phase, at=2.0)
    builder.state("n3", at=1.5)
    for host, offset_s in (("n1", 0.0), ("n2", 0.5)):
        builder.stopped(host, at=1.01)
        for second in range(3, 99):
            builder.started(host, at=second + offset_s)
            builder.add(host, "info", "stopped", {"how": "exit", "code": 1}, at=second + offset_s + 0.9)
    outcome, ended_s = ending(builder, 2.0)
    assert outcome == DEADLINE_PASSED
    assert ended_s == pytest.approx(end_s, abs=0.6)


@pytest.mark.parametrize(("exits", "now_s", "hosts"), [(1, 4, set()), (3, 6, {"n1"}), (3, 9, set())])
def test_a_server_fails_to_start_while_it_keeps_exiting(exits: int, now_s: int, hosts: set[str]) -> None:
    builder = led(bounds={"convergence_s": 6.0, "stepping_down_s": 6.0, "boot_s": 15.0})
    builder.fault("f1", "kill", [{"down": ["n1"]}], begin=1.0, end=2.0)
    for second in range(3, 3 + exits):
        builder.started("n1", at=second)
        builder.add("n1", "info", "stopped", {"how": "exit", "code": 1}, at=second + 0.9)
    watch = ConvergenceWatch(DETECT_S)
    watch.feed(builder.ops)
    assert watch.failing_starts(now_s * 10**9) == (frozenset(hosts), 22_020_000_000)


def test_a_second_leader_and_a_crash_are_alarms_but_a_kill_and_an_election_are_not() -> None:
    builder, alarms = isolated_leader(), []
    builder.stopped("n3", at=5.0)
    builder.elect("n1", epoch=2, at=6.0, voters="n1")
    builder.add("n2", "info", "stopped", {"how": "exit", "code": 1}, at=7.0)
    for until_s in (5.5, 6.5, 7.5):
        watch = ConvergenceWatch(DETECT_S)
        watch.feed(op for op in builder.ops if op.time < until_s * 1e9)
        alarms.append(watch.alarms)
    assert alarms == [0, 1, 2]


@pytest.mark.parametrize(("elected_s", "end_s"), [(None, 20.02 + 4 / 3 * CONVERGENCE_S), (23.0, 23.05 + STABLE_S)])
def test_a_stuck_member_does_not_shorten_the_wait_for_followers_that_keep_a_lost_leader(
    elected_s: float | None, end_s: float
) -> None:
    builder = HistoryBuilder(5, unjudged=["stepping-down"])
    builder.elect("n5", epoch=1, at=0.5)
    builder.state("n1", at=1.0)
    builder.fault("f1", "pause", [{"paused": ["n5"]}], begin=20.0)
    if elected_s:
        builder.elect("n4", epoch=2, at=elected_s, voters="n2 n3 n4")
    assert ending(builder, 1.0, next_s=20.0) == (DEADLINE_PASSED, about(end_s))


@pytest.mark.slow
def test_a_wait_does_not_give_up_during_a_leadership_that_may_turn_out_to_be_brief() -> None:
    builder = isolated_leader(elected_s=None, bounds={"detection_s": DETECT_S})
    for epoch in range(2, 60):
        builder.elect("n2", epoch, at=2 + 0.3 * epoch, voters="n1 n2")
        builder.state("n2", at=2.2 + 0.3 * epoch)
    outcome, ended_s = ending(builder, 2.0)
    assert outcome == DEADLINE_PASSED
    assert ended_s > 2 + 2 * CONVERGENCE_S  # only half of the time counts


@pytest.mark.slow
def test_a_restarted_member_gets_back_the_time_that_it_waited_for_a_cpu() -> None:
    builder = led(bounds={"boot_s": 6 + CONVERGENCE_S})
    builder.fault("f1", "kill", [{"down": ["n1"]}], 2, 3)
    builder.stopped("n1", 2.01)
    builder.started("n1", 3.01)
    builder.state("n1", at=3.1)
    builder.wait_for_cpu("n1", 4, 8, ran=0.5, waited=0.5)
    assert ending(builder, 9.0) == (DEADLINE_PASSED, about(3.02 + 6 + 2 + 4 / 3 * CONVERGENCE_S))
