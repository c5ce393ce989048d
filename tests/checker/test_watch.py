"""When a wait for the cluster is over.  Each test is a short history, which the watch sees op by op."""

from __future__ import annotations

import pytest

from onethrone.checker.history import encode
from onethrone.checker.watch import BOUND, CONVERGED, ConvergenceWatch
from tests.checker.change_story import FOUR, Changes
from tests.checker.primary_story import behind_proxy
from tests.checker.shared_stories import about, leader_cut_off, led
from tests.checker.story import CONVERGENCE_S, STEPPING_DOWN_S, Story, cut

DETECT_S, STABLE_S, DETECTED_S = 0.6, 0.2, 0.72
POLL_NS = 10_000_000


def ending(story: Story, since_s: float, lag_s: float = 0.0, next_s: float = 0.0) -> tuple[str, float]:
    """How and when a wait ends that begins at this time; or else the next one, which begins at `next_s`."""
    watch, arrivals = ConvergenceWatch(DETECT_S, lag_s), sorted(story.entries, key=lambda entry: entry[:2])
    before = [encode(op) for op in story.ops]
    for now_ns in range(round(since_s * 1e9), 100_000_000_000, POLL_NS):
        while arrivals and arrivals[0][0] * 1e9 <= now_ns:
            watch.feed([arrivals.pop(0)[2]])
        if now_ns >= since_s * 1e9 - 1 and (outcome := watch.outcome(now_ns)):
            if next_s:
                since_s, next_s = next_s, 0.0
                continue
            assert [encode(op) for op in story.ops] == before
            return outcome, now_ns / 1e9
    raise AssertionError("the wait never ends")


def test_a_leader_that_is_cut_off_is_answered_when_the_others_have_a_new_one_and_keep_it() -> None:
    assert ending(leader_cut_off(), 2.0) == (CONVERGED, about(3.05 + STABLE_S))


@pytest.mark.parametrize(("elected_s", "end_s"), [(3.5, 3.55 + STABLE_S), (None, 2.02 + 4 * DETECT_S)])
def test_an_election_on_slow_links_gets_its_time_but_no_bound(elected_s: float | None, end_s: float) -> None:
    story = leader_cut_off(elected_s=elected_s, known_limits=[])
    story.fault("slow", "delay", [{"degraded": {"n1": ["n2"], "n2": ["n1"]}}], begin=1.9)
    assert ending(story, 2.0) == (CONVERGED, about(end_s))


@pytest.mark.parametrize(("back_at", "end_s"), [(30, 30.6), (99, 14 + 80)])
def test_the_application_gets_its_time_to_find_a_new_primary(back_at: int, end_s: float) -> None:
    outcome, ended_s = ending(behind_proxy(back_at, heals=False), 11.0)
    assert outcome == CONVERGED
    assert ended_s == pytest.approx(end_s, abs=1.5)


def test_a_leader_that_falls_at_once_has_not_stayed() -> None:
    story = leader_cut_off()
    story.state("n2", at=3.15)
    story.elect("n1", epoch=3, at=4.0, voters="n1 n2")
    assert ending(story, 2.0) == (CONVERGED, about(4.05 + STABLE_S))


def test_the_old_leader_has_to_step_down_first() -> None:
    assert ending(leader_cut_off(steps_down_s=3.6), 2.0) == (CONVERGED, about(3.6))


def test_a_leader_that_never_steps_down_is_held_past_its_bound_unless_the_system_does_not_promise_that() -> None:
    assert ending(leader_cut_off(steps_down_s=None), 2.0) == (BOUND, about(2.02 + 4 / 3 * STEPPING_DOWN_S))
    unclaimed = leader_cut_off(steps_down_s=None, unjudged=["stepping-down"])
    assert ending(unclaimed, 2.0) == (CONVERGED, about(3.05 + STABLE_S))


@pytest.mark.parametrize("unjudged", [[], ["convergence"]])
def test_followers_that_keep_their_lost_leader_are_held_past_the_bound(unjudged: list[str]) -> None:
    story = leader_cut_off(elected_s=None, unjudged=unjudged)
    assert ending(story, 2.0) == (BOUND, about(2.02 + 4 / 3 * CONVERGENCE_S))


def test_between_faults_a_leader_that_is_not_promised_is_waited_for_only_briefly() -> None:
    for unjudged, wait_s in ((["convergence"], 2 * DETECT_S), ([], 4 / 3 * CONVERGENCE_S)):
        story = Story(3, unjudged=unjudged)
        story.fault("f1", "pause", [{"paused": ["n1"]}], begin=1.0, end=2.0)
        assert ending(story, 2.0) == (BOUND, about(2.02 + wait_s))


def test_a_leader_that_is_not_promised_is_waited_for_in_full_only_once_unless_clients_need_it() -> None:
    story = leader_cut_off(elected_s=None, unjudged=["convergence"])
    story.fault("f2", "pause", [{"paused": ["n3"]}], begin=20.0)
    assert ending(story, 2.0, next_s=20.0) == (BOUND, about(20.02 + 2 * DETECT_S))
    story.create(1, at=1.0)
    assert ending(story, 2.0, next_s=20.0) == (BOUND, about(20.02 + 4 / 3 * CONVERGENCE_S))


def test_a_bound_for_stepping_down_is_waited_out_however_short_the_others_are() -> None:
    story = leader_cut_off(steps_down_s=None, bounds={"convergence_s": 2.0, "stepping_down_s": 15.0, "boot_s": 1.0})
    assert ending(story, 2.0) == (BOUND, about(2.02 + 20))


def test_a_wait_that_begins_long_after_the_last_step_still_asks_the_cluster() -> None:
    story = leader_cut_off(bounds={"boot_s": 3.0})
    assert ending(story, 80.0) == (CONVERGED, about(80.0))
    story.state("n2", at=79.0)
    assert ending(story, 80.0) == (BOUND, about(79.0 + 4 / 3 * CONVERGENCE_S))


def test_a_state_that_is_only_assumed_is_no_answer() -> None:
    story = led()
    story.fault("f1", "pause", [{"paused": ["n1"]}], begin=1.0, end=3.0)
    story.add("n1", "info", "state", {"role": "FOLLOWING", "assumed": True}, at=1.5)
    assert ending(story, 1.0) == (CONVERGED, about(1.5 + DETECTED_S)), "it is paused, so nobody expects one"
    assert ending(story, 3.0) == (BOUND, about(3.02 + 4 / 3 * CONVERGENCE_S))
    story.follow("n1", "n3", 1, at=5.0)
    assert ending(story, 3.0) == (CONVERGED, about(5.0 + STABLE_S))


def test_an_excuse_moves_the_bound_by_its_length() -> None:
    story = leader_cut_off(elected_s=None)
    story.add("n1", "info", "starved", {"late_ns": 100_000_000}, at=3.0)
    story.add("n1", "info", "recovered", {}, at=4.5)
    assert ending(story, 2.0) == (BOUND, about(2.02 + 4 / 3 * CONVERGENCE_S + 1.5))


def test_servers_that_wait_for_a_cpu_get_more_time_so_that_a_stuck_cluster_still_fails() -> None:
    story = leader_cut_off(elected_s=None)
    story.wait_for_cpu("n1 n2", 3, 6, ran=2 / 3, waited=1 / 3)
    assert ending(story, 2.0) == (BOUND, about(2.02 + 4 / 3 * CONVERGENCE_S + 1))


def test_a_host_that_is_starved_for_ever_does_not_hold_the_run_for_ever() -> None:
    story = leader_cut_off(elected_s=None, bounds={"boot_s": 3.0})
    story.add("n1", "info", "starved", {}, at=3.0)
    assert ending(story, 2.0) == (BOUND, about(2.02 + 4 + 4 * CONVERGENCE_S))


def test_a_fault_that_leaves_the_leader_in_place_is_held_until_the_failure_detector_has_had_its_time() -> None:
    story = led()
    story.fault("f1", "pause", [{"paused": ["n1"]}], begin=2.0)
    assert ending(story, 2.0) == (CONVERGED, about(2.02 + DETECTED_S))


def test_a_follower_that_returns_and_deposes_the_leader_is_waited_for() -> None:
    story = led()
    story.fault("f1", "partition", cut("n1", "n2 n3"), begin=1.0, end=3.0)
    story.state("n1", at=1.5)
    story.state("n3", at=4.0)
    story.elect("n2", epoch=5, at=4.5)
    assert ending(story, 3.0) == (CONVERGED, about(4.55 + STABLE_S))


def test_a_server_that_boots_is_waited_for_until_it_follows_or_is_late() -> None:
    story = led(bounds={"boot_s": 6.0})
    story.fault("f1", "kill", [{"down": ["n1"]}], begin=1.0, end=2.0)
    story.started("n1", at=2.01)
    assert ending(story, 2.0) == (BOUND, about(2.0 + 8))
    story.state("n1", at=7.0)
    story.follow("n1", "n3", 1, at=7.5)
    assert ending(story, 2.0) == (CONVERGED, about(7.5 + STABLE_S))


@pytest.mark.parametrize(("write_s", "ends_s"), [(3.1, 3.05 + STABLE_S), (4.0, 4.01), (9.0, 3.05 + 2.5)])
def test_clients_get_time_for_a_write_under_the_new_leader(write_s: float, ends_s: float) -> None:
    story = leader_cut_off()
    story.create(1, at=1.0)
    story.create(2, at=write_s)
    assert ending(story, 2.0) == (CONVERGED, about(ends_s))


def test_a_write_from_before_a_fault_does_not_show_that_the_same_leader_still_serves() -> None:
    story = led()
    story.create(1, at=1.0)
    story.fault("f1", "partition", cut("n1", "n2 n3"), begin=2.0)
    story.create(2, at=4.0)
    assert ending(story, 2.0) == (CONVERGED, about(4.01))


def test_without_a_majority_only_stepping_down_is_owed() -> None:
    story = led()
    story.fault("f1", "partition", cut("n1", "n2", "n3"), begin=2.0)
    story.state("n3", at=3.2)
    assert ending(story, 2.0) == (CONVERGED, about(3.2))


def test_full_recovery_needs_every_server_and_watches_them_for_longer() -> None:
    story = led()
    story.stopped("n1", at=1.0)
    story.fault("f1", "pause", [{"paused": ["n2"]}], begin=1.5, end=2.0)
    assert ending(story, 2.0) == (CONVERGED, about(2.02 + STABLE_S))
    story.phase("everyone", at=2.0)
    assert ending(story, 2.0) == (BOUND, about(2.02 + 4 / 3 * CONVERGENCE_S))
    story.started("n1", at=3.0)
    story.follow("n1", "n3", 1, at=3.1)
    assert ending(story, 2.0) == (CONVERGED, about(3.1 + DETECTED_S))


def test_every_group_has_to_answer() -> None:
    story = Story(3, groups={"a": ["n1", "n2", "n3"], "b": ["n1", "n2", "n3"]})
    story.drop("state", at=0.15)
    story.fault("f1", "kill", [{"down": ["n3"]}], begin=2.0)
    for group, leader, epoch, at_s in (("a", 3, 1, 0.5), ("b", 3, 1, 0.5), ("a", 1, 2, 2.5), ("b", 2, 2, 4.0)):
        for sid in (1, 2, 3) if epoch == 1 else (1, 2):
            fields = {"group": group, "leader": leader, "epoch": epoch, "established": sid == leader}
            story.state(f"n{sid}", "LEADING" if sid == leader else "FOLLOWING", "broadcast", at=at_s, **fields)
    assert ending(story, 2.0) == (CONVERGED, about(4.0 + STABLE_S))


def test_a_start_that_is_reported_after_the_first_state_is_sorted_ahead_of_it() -> None:
    story = led()
    story.fault("f1", "kill", [{"down": ["n1"]}], begin=1.0, end=2.0)
    story.follow("n1", "n3", 1, at=2.1)
    story.add("n1", "info", "started", {"sid": 1, "pid": 7}, at=2.15).time = 2_050_000_000
    assert ending(story, 2.0, lag_s=0.1) == (CONVERGED, about(2.1 + STABLE_S))


def test_an_op_that_the_checker_cannot_read_ends_no_wait_early() -> None:
    story = leader_cut_off()
    story.add("n1", "info", "state", {"role": 7}, at=2.1)
    assert ending(story, 2.0) == (BOUND, about(2.02 + 4 / 3 * CONVERGENCE_S))


@pytest.mark.parametrize(("rejoins_s", "outcome", "ends_s"), [(4.0, CONVERGED, 4.2), (None, BOUND, 3.02 + 4)])
def test_a_wiped_server_has_its_time_to_boot_in_which_to_rejoin(
    rejoins_s: float | None, outcome: str, ends_s: float
) -> None:
    story = led(bounds={"boot_s": 3})
    story.fault("f1", "wipe", [{"down": ["n1"]}, {"data": ["n1"]}], begin=2.0, end=3.0)
    story.started("n1", at=3.01)
    story.state("n1", at=3.05)
    if rejoins_s is not None:
        story.follow("n1", "n3", 1, at=rejoins_s)
    assert ending(story, 3.1) == (outcome, about(ends_s))


def test_leaders_that_fall_at_once_are_held_past_the_bound_without_their_time() -> None:
    story = leader_cut_off(elected_s=None)
    for number in range(9):
        story.elect("n2", epoch=2 + number, at=3.0 + number, voters="n1 n2")
        story.state("n2", at=3.15 + number)
    assert ending(story, 2.0) == (BOUND, about(2.02 + 4 / 3 * CONVERGENCE_S + 4 * 0.1))


@pytest.mark.parametrize(("written_s", "outcome", "ends_s"), [(7.0, CONVERGED, 7.01), (99, BOUND, 1.01 + 4 / 3 * 5.2)])
def test_a_recovery_phase_ends_with_a_write_or_past_the_bound(written_s: float, outcome: str, ends_s: float) -> None:
    story = led()
    story.create(1, at=1.0)
    story.phase("majority", at=3.0)
    story.create(2, at=written_s)
    assert ending(story, 3.0) == (outcome, about(ends_s))


def test_a_report_waits_for_the_declaration_of_its_group_even_if_that_has_a_later_time() -> None:
    story, watch = Story(3, groups={}), ConvergenceWatch(DETECT_S, lag_s=0.15)
    story.drop("state", at=0.15)
    story.add("controller", "info", "group", {"group": "a", "members": story.hosts}, at=1.0)
    watch.feed(story.ops)
    for host, role in (("n3", "LEADING"), ("n1", "FOLLOWING"), ("n2", "FOLLOWING")):
        fields = {"group": "a", "leader": 3, "epoch": 1, "established": role == "LEADING"}
        watch.feed([story.state(host, role, "broadcast", at=0.99, **fields)])
    assert watch.outcome(2_000_000_000) == CONVERGED


@pytest.mark.parametrize(
    ("listed_at", "outcome", "at"), [(4.0, CONVERGED, 4.0), (50.0, BOUND, 2.1 + 4 / 3 * CONVERGENCE_S)]
)
def test_a_wait_lasts_until_a_change_is_decided_or_the_bound(listed_at: float, outcome: str, at: float) -> None:
    story = Changes()
    story.join("n4", at=2)
    story.create(9, at=2.5)
    story.lists(FOUR, FOUR, at=listed_at)
    assert ending(story, 2.0) == (outcome, about(at))


def test_a_removed_server_that_boots_is_not_waited_for() -> None:
    story = Changes()
    story.remove("n1", at=2, remaining="n2 n3")
    story.started("n1", at=2.3)
    story.create(9, at=2.5)
    assert ending(story, 2.0) == (CONVERGED, about(2.1 + DETECTED_S))


def test_a_change_of_members_that_is_refused_holds_no_fault_beyond_the_bound() -> None:
    story = led()
    story.fault("f1", "kill", [{"down": ["n1"]}], begin=1.0)
    story.stopped("n1", at=1.01)
    story.add("nemesis", "invoke", "remove-member", {"fault": "f2", "step": "start", "hosts": [], "effects": []}, at=2)
    story.add(
        "controller", "invoke", "reconfigure", {"change": "c", "action": "remove", "host": "n1", "fault": "f2"}, at=2
    )
    assert ending(story, 2.0) == (BOUND, about(2.0 + 4 / 3 * CONVERGENCE_S))
