"""The promises of an election through a lease (docs/judging.md, "Leases"), each rule from both sides.

Unless a test says otherwise, the lease and the grace are 10 s, the bound of a takeover is 15 s, and a boot takes 3 s.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker import catalog
from onethrone.checker.election_kinds import AMONG_SERVERS, THROUGH_LEASE
from onethrone.checker.history import HistoryError
from onethrone.harness.cli.check import render
from tests.checker.lease_story import LeaseStory, handover
from tests.checker.story import cut, good

Judge = Callable[[LeaseStory], str]


@pytest.fixture
def judge(tmp_path: Path) -> Judge:
    """The verdict in a few words: the codes of its violations, or else those of its doubts, or else its limits."""

    def outcome(story: LeaseStory) -> str:
        verdict = story.check(tmp_path)
        if verdict.valid is False:
            return " ".join(sorted({violation.code for violation in verdict.violations}))
        if verdict.valid == "unknown":
            return f"unknown: {' '.join(sorted({reason.code for reason in verdict.unknown}))}"
        return " ".join(["valid", *sorted({str(limit.excuse) for limit in verdict.limits})])

    return outcome


# ---- the verdict ----


def test_a_clean_handover_is_valid_and_measured(tmp_path: Path) -> None:
    verdict = handover().check(tmp_path)
    assert (verdict.valid, verdict.failovers, verdict.results[0].stats["tenures"]) == (True, 1, 2)
    assert tuple(result.name for result in verdict.results) == tuple(catalog.promises_of(THROUGH_LEASE))
    assert verdict.longest.leaderless_s == 3
    assert verdict.account_s == {"led": 86, "waiting": 3, "faulted": 0, "excused": 0, "unobserved": 0}
    assert verdict.results[-1].stats["takeover_times_s"] == [3]


def test_a_leader_that_is_cut_off_and_goes_on_is_invalid(tmp_path: Path) -> None:
    story = handover(stops_at=61.4)
    verdict = story.check(tmp_path)
    (overlap,) = verdict.violations
    assert overlap.numbers["overlap_s"] == 41.2
    assert (overlap.servers, overlap.leader, overlap.since) == (["n2", "n3"], "n3", 20 * 10**9)
    assert [story.ops[index].process for index in overlap.ops] == ["n2", "n3", "n2"]
    assert [fault["f"] for fault in overlap.faults] == ["partition"]


@pytest.mark.parametrize(("pace_s", "warned"), [(1, False), (3, True)])
def test_a_valid_run_says_what_slow_acts_could_hide(tmp_path: Path, pace_s: int, warned: bool) -> None:
    story = LeaseStory()
    story.cut_off("n2", 10, 40)
    for host, begin, end in (("n2", 4, 17), ("n3", 20, 90)):
        for at in range(begin, end, pace_s):
            story.act(host, at, pace_s)
    verdict = story.finish(90).check(tmp_path)
    assert verdict.valid is True
    assert verdict.results[0].stats.get("slow_pace_s") == (pace_s if warned else None)
    assert ("unnoticed" in verdict.summary) == warned


def test_dead_waiting_candidates_accuse_nobody_and_test_nothing(judge: Judge) -> None:
    story = LeaseStory()
    story.acts("n2", 1, 60)
    story.kill("n3", 10, 30)
    story.kill("n4", 10, 30)
    assert judge(story.finish(60)) == "unknown: lead-never-moved"


def test_a_handover_while_the_run_ends_is_no_move(judge: Judge) -> None:
    story = LeaseStory()
    story.acts("n2", 1, 60)
    story.kill("n4", 10, 30)
    story.acts("n3", 60.2, 60.8)
    assert judge(story.finish(60)) == "unknown: lead-never-moved"


@pytest.mark.parametrize(("length_s", "stops_at", "expected"), [
    (9, 17, "unknown: no-long-fault"), (11, 17, "valid"), (9, 25, "overlap"),
])  # fmt: skip
def test_some_fault_has_to_outlast_the_lease(length_s: float, stops_at: float, expected: str, judge: Judge) -> None:
    story = LeaseStory()
    story.acts("n2", 1, stops_at)
    story.cut_off("n2", 10, 10 + length_s)
    story.acts("n3", 20, 60)
    assert judge(story.finish(60)) == expected


def test_a_run_in_which_nobody_acts_is_unknown(judge: Judge) -> None:
    story = LeaseStory()
    story.cut_off("n2", 10, 40)
    assert judge(story.finish(90)) == "unknown: no-leader-ever"


def test_a_candidate_that_exits_has_not_crashed(tmp_path: Path) -> None:
    story = handover()
    story.restart("n2", 18)
    verdict = story.check(tmp_path)
    assert (verdict.valid, verdict.notes) == (True, [])


def test_a_limit_is_shown_with_its_length_and_the_advice_to_fence(tmp_path: Path) -> None:
    verdict = paused_leader(stops_at=45).check(tmp_path)
    assert "n2 and n3 both acted for 4.80 s after a candidate was paused. If that can do harm, fence" in verdict.summary
    assert json.loads(verdict.to_json())["limits"][0]["excuse"] == "paused"
    assert "both acted for 4.80 s" in render(verdict).split("which are not violations:")[1]


def test_an_overlap_that_is_only_reported_is_still_named(tmp_path: Path) -> None:
    verdict = handover(stops_at=60, run={"unjudged": ["mutual-exclusion"]}).check(tmp_path)
    assert verdict.valid is True
    assert "mutual-exclusion broke (not claimed" in verdict.headline


@pytest.mark.parametrize(("host", "expected"), [("n2", "unknown: events-missing"), ("n4", "overlap")])
def test_a_missing_line_may_have_been_a_lead(host: str, expected: str, judge: Judge) -> None:
    story = handover(stops_at=60)
    story.add(host, "info", "unreadable", {"line": "LE", "why": "truncated"}, at=30)
    assert judge(story) == expected


@pytest.mark.parametrize(("change", "error"), [
    (lambda run: run.pop("lease"), 'n2 is a candidate, but the run op has no "lease"'),
    (lambda run: run["lease"].update(duration_s=0), "duration_s has to be more than 0"),
    (lambda run: run["lease"].update(store="none"), "but the ensemble has participants"),
    (lambda run: run["ensemble"]["n2"].update(uses=["n3"]), "n2 uses 'n3', which is not a participant"),
    (lambda run: run["ensemble"]["n2"].update(role="observer"), "n2 reports 'act', but it is not a candidate"),
    (lambda run: run.update(groups={}), 'cannot have "groups"'),
])  # fmt: skip
def test_a_malformed_lease_is_refused(change: Callable[[Any], None], error: str, tmp_path: Path) -> None:
    story = handover()
    change(story.ops[0].value)
    with pytest.raises(HistoryError, match=error):
        story.check(tmp_path)


def test_a_run_without_a_lease_has_no_trace_of_one(tmp_path: Path) -> None:
    verdict = good().check(tmp_path).to_dict()
    assert "limits" not in verdict
    assert catalog.election_of(verdict["results"]) == AMONG_SERVERS


# ---- dating and leaderships ----


@pytest.mark.parametrize("at", [25, 35, 80], ids=["in its leadership", "after a long silence", "after the heal"])
@pytest.mark.parametrize(("late_acts", "expected"), [(1, "unknown: late-act"), (2, "overlap")])
def test_one_late_line_neither_accuses_nor_acquits(at: float, late_acts: int, expected: str, judge: Judge) -> None:
    story = handover()
    story.acts("n2", at, at + (late_acts - 1) * 0.2)
    assert judge(story) == expected


@pytest.mark.parametrize(("at", "terms", "happens", "expected"), [
    (20.1, {}, lambda story: None, "valid"),
    (20.3, {}, lambda story: None, "unknown: late-act"),
    (21, {"tolerance_s": 1}, lambda story: None, "valid"),
    (22, {"tolerance_s": 1}, lambda story: None, "unknown: late-act"),
    (35, {}, lambda story: story.pause("n2", 17.1, 35), "valid"),
    (35, {"strict": True}, lambda story: story.pause("n2", 17.1, 35), "valid"),
    (35, {}, lambda story: story.pause("n2", 25, 35), "unknown: late-act"),
    (35, {}, lambda story: story.pause("n4", 17.1, 35), "unknown: late-act"),
    (50, {}, lambda story: story.pause("n2", 17.1, 35), "unknown: late-act"),
    (22, {}, lambda story: story.starve("n2", 17, 23, late_s=2), "valid"),
    (35, {}, lambda story: story.starve("n2", 17, 36, late_s=0.3), "unknown: late-act"),
    (25, {"volatile": True}, lambda story: story.kill("n1", 15, 18), "valid"),
    (25, {"volatile": True, "strict": True}, lambda story: story.kill("n1", 15, 18), "unknown: late-act"),
])  # fmt: skip
def test_what_explains_a_late_act(at: float, terms: Any, happens: Any, expected: str, judge: Judge) -> None:
    story = handover(**terms)
    story.acts("n2", at, at)
    happens(story)
    assert judge(story) == expected


@pytest.mark.parametrize(("lead", "expected"), [(True, "unknown: late-act"), (False, "valid")])
def test_an_act_after_the_successor_has_gone_is_late_only_without_a_new_lead(
    lead: bool, expected: str, judge: Judge
) -> None:
    story = LeaseStory()
    story.acts("n2", 1, 17, lead=lead)
    story.cut_off("n2", 10, 22)
    story.acts("n3", 20, 30)
    story.acts("n2", 32, 32)
    story.acts("n4", 34, 60)
    assert judge(story.finish(60)) == expected


def test_a_proven_overlap_leaves_no_doubt_about_its_last_act(tmp_path: Path) -> None:
    story = handover(stops_at=25)
    story.acts("n2", 28, 28)
    verdict = story.check(tmp_path)
    assert (verdict.valid, verdict.unknown) == (False, [])


@pytest.mark.parametrize(("error_s", "expected"), [(0.4, "overlap"), (0.6, "valid")])
def test_clock_errors_accuse_nobody(error_s: float, expected: str, judge: Judge) -> None:
    story = handover()
    story.act("n2", 20.7, time_error=round(error_s * 1e9))
    assert judge(story) == expected


@pytest.mark.parametrize(("tolerance_s", "expected"), [(1, "valid"), (0.7, "overlap")])
def test_the_tolerance_allows_a_short_overlap(tolerance_s: float, expected: str, judge: Judge) -> None:
    assert judge(handover(stops_at=21, tolerance_s=tolerance_s)) == expected


@pytest.mark.parametrize(("back_at", "first", "second", "expected"), [
    (40, {}, {}, "valid"),
    (24, {}, {}, "unknown: tenure-unclear"),
    (24, {"lead": True}, {"lead": True}, "valid"),
    (24, {"token": 1}, {"token": 3}, "valid"),
    (40, {"lead": True}, {}, "overlap"),
    (40, {"token": 1}, {"token": 1}, "overlap"),
])  # fmt: skip
def test_the_lead_moves_away_and_back(back_at: float, first: Any, second: Any, expected: str, judge: Judge) -> None:
    story = LeaseStory()
    story.acts("n2", 1, 17, **first)
    story.cut_off("n2", 10, 22)
    story.acts("n3", 20, back_at - 1)
    story.acts("n2", back_at, 60, **second)
    assert judge(story.finish(60)) == expected


@pytest.mark.parametrize("announce", [LeaseStory.restart, LeaseStory.want])
def test_a_restart_or_a_want_begins_a_leadership(
    announce: Callable[[LeaseStory, str, float], None], judge: Judge
) -> None:
    story = LeaseStory()
    story.acts("n2", 1, 17)
    story.cut_off("n2", 10, 22)
    announce(story, "n2", 18)
    story.acts("n3", 20, 23)
    story.acts("n2", 24, 60)
    assert judge(story.finish(60)) == "valid"


@pytest.mark.parametrize(("late_acts", "expected"), [(1, "unknown: late-act"), (2, "overlap")])
def test_a_late_line_does_not_begin_the_next_leadership(late_acts: int, expected: str, judge: Judge) -> None:
    story = LeaseStory()
    story.acts("n2", 1, 10)
    story.cut_off("n2", 10, 40)  # its work blocks, and it prints ACT after the heal
    story.acts("n3", 20, 45)
    story.acts("n2", 40, 40 + (late_acts - 1) * 0.2)
    story.acts("n2", 45.2, 60)
    assert judge(story.finish(60)) == expected


@pytest.mark.parametrize(
    ("lead", "cut_off", "hinted"), [(False, "n4", True), (True, "n4", False), (False, "n2", False)]
)
def test_an_overlap_may_be_a_missing_lead(lead: bool, cut_off: str, hinted: bool, tmp_path: Path) -> None:
    story = LeaseStory()
    story.acts("n2", 1, 60, lead=lead)
    story.acts("n3", 15, 15.4)
    story.cut_off(cut_off, 10, 40)
    assert ("print LEAD" in story.finish(60).check(tmp_path).summary) == hinted


@pytest.mark.parametrize(("begins", "terms", "lines", "expected"), [
    (5, {}, {}, "unknown: turns-unclear"),
    (5, {"strict": True}, {}, "unknown: turns-unclear"),
    (5, {}, {"lead": True}, "overlap"),
    (5, {"probed": True}, {}, "overlap"),
    (11, {}, {}, "overlap"),
])  # fmt: skip
def test_candidates_that_act_together_before_any_fault_may_take_turns(
    begins: float, terms: Any, lines: Any, expected: str, judge: Judge
) -> None:
    story = LeaseStory(**terms)
    story.acts("n2", 1, 60, **lines)
    story.acts("n3", begins, 60, **lines)
    story.acts("n4", 45, 60, **lines)
    story.cut_off("n4", 10, 40)
    assert judge(story.finish(60)) == expected


def test_a_run_that_stops_before_any_fault_does_not_ask_for_faults(judge: Judge) -> None:
    story = LeaseStory()
    story.acts("n2", 1, 3)
    story.acts("n3", 1.1, 3.1)
    assert judge(story.finish(3.2)) == "unknown: turns-unclear"


def test_slow_turns_before_any_fault_put_later_overlaps_in_doubt(judge: Judge) -> None:
    story = LeaseStory()
    story.acts("n2", 1, 3)
    story.acts("n3", 3.2, 5)
    story.acts("n2", 5.2, 60)
    story.acts("n3", 20, 60)
    story.cut_off("n4", 10, 40)
    assert judge(story.finish(60)) == "unknown: turns-unclear"


def test_a_store_needs_no_epochs(judge: Judge) -> None:
    story = handover()
    story.add("n1", "info", "state", {"role": "LEADING", "established": True}, at=0.5)
    assert judge(story) == "valid"


def test_slow_candidates_that_take_turns_overlap(judge: Judge) -> None:
    story = LeaseStory()
    story.cut_off("n2", 10, 40)
    for at in range(2, 60, 2):
        story.act("n2", at, window_s=2)
        if at > 20:
            story.act("n3", at + 1, window_s=2)
    assert judge(story.finish(60)) == "overlap"


def test_the_end_of_an_older_leadership_does_not_divide_a_slow_one(tmp_path: Path) -> None:
    story = LeaseStory()
    story.acts("n2", 1, 21)
    for at in (20, 22, 24):
        story.act("n3", at, window_s=2)
    assert story.finish(25).check(tmp_path).results[0].stats["tenures"] == 2


def test_overlaps_of_other_leaderships_are_not_joined(judge: Judge) -> None:
    story = LeaseStory(tolerance_s=0.5)
    story.cut_off("n4", 10, 40)
    story.acts("n2", 1, 20.4, lead=True)
    story.acts("n3", 20, 20.6, lead=True)
    story.acts("n3", 20.7, 21.3, lead=True)
    story.acts("n2", 20.9, 60.1, lead=True)
    assert judge(story.finish(60)) == "valid"


def test_a_token_that_keeps_changing_makes_one_overlap(tmp_path: Path) -> None:
    story = LeaseStory()
    story.acts("n2", 1, 40, token=1)
    story.cut_off("n2", 10, 40)
    for at in range(20, 60, 2):
        story.acts("n3", at, at + 1.8, token=at)
    assert [violation.numbers["overlap_s"] for violation in story.finish(60).check(tmp_path).violations] == [19.6]


def test_leaderships_of_one_act_each_show_too_little(judge: Judge) -> None:
    story = LeaseStory()
    story.cut_off("n2", 10, 40)
    for at in range(1, 60):
        story.act(f"n{2 + at % 2}", at, window_s=2, token=at)
    assert judge(story.finish(60)) == "unknown: too-few-acts"


# ---- excuses ----


def paused_leader(stops_at: float, **terms: Any) -> LeaseStory:
    """n2 is paused from 10 to 40 s, and then acts until `stops_at`.  n3 acts from 20 s on."""
    story = LeaseStory(**terms)
    story.acts("n2", 1, 10)
    story.pause("n2", 10.1, 40)
    story.acts("n2", 40, stops_at)
    story.acts("n3", 20, 90)
    return story.finish(90)


@pytest.mark.parametrize(("stops_at", "terms", "expected"), [
    (40, {}, "valid"),
    (50, {}, "valid paused"),
    (51, {}, "overlap"),
    (43, {"grace_s": 2}, "overlap"),
    (41, {"strict": True}, "overlap"),
    (50, {"assumed": True}, "valid paused"),
    (51, {"assumed": True}, "unknown: lease-assumed"),
])  # fmt: skip
def test_a_long_pause_earns_a_grace(stops_at: float, terms: Any, expected: str, judge: Judge) -> None:
    assert judge(paused_leader(stops_at, **terms)) == expected


@pytest.mark.parametrize(("assumed", "expected"), [(False, "overlap"), (True, "unknown: lease-assumed")])
def test_a_short_pause_may_be_long_for_the_true_lease(assumed: bool, expected: str, judge: Judge) -> None:
    story = handover(stops_at=28, assumed=assumed)
    story.pause("n2", 17, 21)
    assert judge(story) == expected


@pytest.mark.parametrize(("host", "size", "syncs", "stops_at", "expected"), [
    ("n2", {"delay_s": 3600}, 1, 40, "valid paused"),
    ("n2", {"delay_s": 3600}, 1, 60, "overlap"),
    ("n2", {"delay_s": 3}, 5, 23, "valid stalled"),
    ("n2", {"delay_s": 3}, 5, 28, "overlap"),
    ("n2", {"delay_s": 3600}, 0, 23, "overlap"),  # it met no sync
    ("n2", None, 5, 23, "overlap"),  # a disk that fails holds nothing
    ("n4", {"delay_s": 3600}, 1, 23, "overlap"),
])  # fmt: skip
def test_a_held_sync_is_a_stall(host: str, size: Any, syncs: int, stops_at: float, expected: str, judge: Judge) -> None:
    story = handover(stops_at=stops_at)
    story.effect("disk-slow", [{"disk": [host]}], 10, 30, hosts=[host], size=size)
    for op in story.ops:
        if op.type == "ok" and op.process == "nemesis" and op.value["step"] == "stop":
            op.value["evidence"] = {host: {"syncs": syncs}}
    assert judge(story) == expected


def test_an_assumed_lease_still_accuses_where_its_length_does_not_matter(judge: Judge) -> None:
    story = handover(stops_at=60, assumed=True)
    story.pause("n2", 30, 50)
    assert judge(story) == "overlap"


@pytest.mark.parametrize(("stops_at", "expected"), [(50, "valid paused"), (60, "overlap")])
def test_a_cut_after_a_pause_adds_nothing(stops_at: float, expected: str, judge: Judge) -> None:
    story = paused_leader(stops_at)
    story.cut_off("n2", 40, 80)
    assert judge(story) == expected


@pytest.mark.parametrize(("stops_at", "expected"), [(63, "valid paused"), (68, "overlap")])
def test_a_second_pause_earns_no_second_grace(stops_at: float, expected: str, judge: Judge) -> None:
    story = LeaseStory()
    story.acts("n2", 1, 10, lead=True)
    story.pause("n2", 10.1, 40)
    story.acts("n2", 40, 46)
    story.pause("n2", 46.1, 60)
    story.acts("n2", 60, stops_at)
    story.acts("n3", 20, 90)
    assert judge(story.finish(90)) == expected


def test_a_pause_that_was_not_verified_acquits_nobody(judge: Judge) -> None:
    story = paused_leader(45)
    story.cut_off("n4", 50, 70)
    next(op for op in story.ops if op.f == "pause" and op.type == "ok").type = "info"
    assert judge(story) == "unknown: in-doubt"


def test_a_pause_does_not_excuse_what_came_before_it(judge: Judge) -> None:
    story = handover(stops_at=45)
    story.pause("n2", 25, 40)
    assert judge(story) == "overlap"


def test_the_newer_candidate_can_be_the_stale_one(judge: Judge) -> None:
    story = LeaseStory()
    story.acts("n2", 1, 5)
    story.pause("n3", 6, 30)  # between winning and its first line
    story.acts("n4", 17, 60)
    story.acts("n3", 30, 33, lead=True)
    assert judge(story.finish(60)) == "valid paused"


@pytest.mark.parametrize(("pauses", "stops_at", "expected"), [
    ([(16, 19)], 23, "valid stalled"),
    ([(16, 19)], 24, "overlap"),
    ([(2, 5)], 21, "overlap"),
    ([(at, at + 4) for at in range(16, 60, 5)], 25, "valid stalled"),
    ([(at, at + 4) for at in range(16, 60, 5)], 26, "overlap"),
])  # fmt: skip
def test_short_stalls_excuse_their_length_and_half_a_lease_at_most(
    pauses: list[tuple[float, float]], stops_at: float, expected: str, judge: Judge
) -> None:
    story = handover(stops_at)
    for begin, end in pauses:
        story.pause("n2", begin, end)
    assert judge(story) == expected


@pytest.mark.parametrize(("host", "delay_s", "stops_at", "expected"), [
    ("n2", 0.9, 21, "valid stalled"), ("n2", 0.9, 22, "overlap"), ("n2", 20, 35, "valid paused"),
    ("n2", 20, 60, "overlap"), ("n4", 20, 22, "overlap"), ("n1", 20, 22, "overlap"),
])  # fmt: skip
def test_a_throttled_candidate_stalls_for_as_long_as_its_work_is_delayed(
    host: str, delay_s: float, stops_at: float, expected: str, judge: Judge
) -> None:
    story = handover(stops_at)
    story.effect("cpu-throttle", [{"cpu": [host]}], 5, 30, size={"delay_s": delay_s, "drift": 0.9})
    assert judge(story) == expected


@pytest.mark.parametrize("effect", ["disk", "cpu"])
@pytest.mark.parametrize(("delay_s", "stops_at", "expected"), [
    (5, 34, "valid paused"), (5, 75, "unknown: in-doubt"), (3600, 75, "valid paused"),
])  # fmt: skip
def test_a_fault_that_lasts_acquits_for_no_more_than_one_delay_and_the_grace(
    effect: str, delay_s: float, stops_at: float, expected: str, judge: Judge
) -> None:
    story = handover(stops_at)
    story.effect("slow", [{effect: ["n2"]}], 5, 70, size={"delay_s": delay_s})
    assert judge(story) == expected


@pytest.mark.parametrize(("late_s", "stops_at", "expected"), [
    (0.5, 20.6, "valid stalled"), (0.5, 22, "overlap"), (8, 35, "valid paused"), (8, 60, "unknown: starved"),
])  # fmt: skip
def test_a_busy_machine_excuses_only_its_delay(late_s: float, stops_at: float, expected: str, judge: Judge) -> None:
    story = handover(stops_at)
    story.starve("n2", 5, 80, late_s)
    assert judge(story) == expected


@pytest.mark.parametrize(("fault", "stops_at", "expected"), [
    (LeaseStory.kill, 52, "valid outlived"),
    (LeaseStory.kill, 55, "overlap"),
    (LeaseStory.pause, 49, "valid outlived"),
    (LeaseStory.pause, 52, "overlap"),
    (LeaseStory.cut_off, 25, "overlap"),
])  # fmt: skip
def test_a_service_outlives_its_manager(fault: Any, stops_at: float, expected: str, judge: Judge) -> None:
    story = LeaseStory(probed=True)
    story.probes("n2", 1, stops_at)
    fault(story, "n2", 10, 40)
    story.probes("n3", 20, 90)
    assert judge(story.finish(90)) == expected


@pytest.mark.parametrize(("killed", "expected"), [("n2", "valid outlived"), ("n3", "overlap")])
def test_nothing_outlives_a_waiting_candidate(killed: str, expected: str, judge: Judge) -> None:
    story = LeaseStory(probed=True)
    story.probes("n2", 1, 30)
    story.kill(killed, 5, 18)
    story.cut_off("n2", 10, 70)
    story.probes("n3", 20, 90)
    assert judge(story.finish(90)) == expected


@pytest.mark.parametrize(("pieces", "expected"), [(1, "valid stalled"), (2, "unknown: starved")])
def test_stalls_that_break_up_an_overlap_do_not_acquit(pieces: int, expected: str, judge: Judge) -> None:
    story = LeaseStory(probed=True)
    story.cut_off("n2", 10, 40)
    story.starve("n2", 5, 80, late_s=2)
    story.probes("n2", 1, 18)
    for at in range(20, 20 + 4 * pieces, 4):
        story.probes("n2", at, at + 2)
    story.probes("n3", 19, 90)
    assert judge(story.finish(90)) == expected


@pytest.mark.parametrize(("volatile", "leaderships"), [(True, 3), (False, 2)])
def test_a_store_that_forgets_may_issue_a_token_again(volatile: bool, leaderships: int, tmp_path: Path) -> None:
    story = LeaseStory(volatile=volatile)
    story.acts("n2", 1, 17, token=1)
    story.cut_off("n2", 10, 40)
    story.acts("n3", 20, 55, token=2)
    story.kill("n1", 50, 60)
    story.acts("n2", 62, 90, token=1)
    exclusion = story.finish(90).check(tmp_path).results[0]
    assert (exclusion.valid, exclusion.stats["tenures"]) == (volatile, leaderships)


def test_a_service_outlives_the_end_of_the_run(judge: Judge) -> None:
    story = LeaseStory(probed=True)
    story.probes("n2", 1, 17)
    story.cut_off("n2", 10, 40)
    story.probes("n3", 20, 61)
    story.probes("n4", 60.2, 61)
    assert judge(story.finish(60)) == "valid outlived"


def test_a_probe_that_fails_ends_a_leadership(judge: Judge) -> None:
    story = LeaseStory(probed=True)
    story.probes("n2", 1, 17)
    story.cut_off("n2", 10, 22)
    story.probes("n3", 20, 23)
    story.probes("n2", 23, 60)
    assert judge(story.finish(60)) == "valid"


@pytest.mark.parametrize(("host", "jump", "stops_at", "expected"), [
    ("n2", False, 40, "valid clock"),
    ("n2", False, 41, "overlap"),
    ("n3", True, 25, "overlap"),
    ("n1", True, 25, "valid clock"),
])  # fmt: skip
def test_a_wrong_clock_is_an_excuse(host: str, jump: bool, stops_at: float, expected: str, judge: Judge) -> None:
    story = handover(stops_at)
    story.effect("clock", [{"clock": [host]}], 12, 30, runs_ordinarily=jump, size={"delay_s": 60})
    assert judge(story) == expected


@pytest.mark.parametrize(("host", "size", "stops_at", "expected"), [
    ("n2", {"drift": 0.5}, 27, "valid clock"),
    ("n2", {"drift": 0.5}, 30, "overlap"),
    ("n3", {"drift": 0.05}, 20.6, "valid clock"),
    ("n3", {"drift": 0.05}, 21, "overlap"),
    ("n1", {"delay_s": 2}, 22, "valid clock"),
    ("n1", {"delay_s": 2}, 23, "overlap"),
    ("n1", {"delay_s": 3600}, 41, "overlap"),
    ("n4", {"drift": 3}, 21, "overlap"),
    ("n2", None, 27, "unknown: in-doubt"),
    ("n2", None, 41, "overlap"),
])  # fmt: skip
def test_a_clock_excuses_only_what_it_gained_or_lost(
    host: str, size: Any, stops_at: float, expected: str, judge: Judge
) -> None:
    story = handover(stops_at)
    story.effect("clock", [{"clock": [host]}], 12, 30, size=size)
    assert judge(story) == expected


@pytest.mark.parametrize("effects", [[{"disk": ["n1"]}], [{"degraded": {"n1": ["n2", "n3", "n4"]}}]])
def test_a_slow_store_excuses_no_overlap(effects: Any, judge: Judge) -> None:
    story = handover(25)
    story.effect("slow", effects, 12, 30, size={"delay_s": 20})
    assert judge(story) == "overlap"


@pytest.mark.parametrize(("volatile", "stops_at", "expected"), [
    (True, 25, "valid store-lost-data"), (True, 30, "overlap"), (False, 25, "overlap"),
])  # fmt: skip
def test_only_a_store_that_forgets_excuses(volatile: bool, stops_at: float, expected: str, judge: Judge) -> None:
    story = handover(stops_at, volatile=volatile)
    story.kill("n1", 15, 18)
    assert judge(story) == expected


def test_a_store_that_crashes_accuses_nobody_and_makes_the_run_unknown(judge: Judge) -> None:
    story = handover(25, volatile=True)
    story.restart("n1", 15)
    story.elect("n1", 2, at=17, voters="n1")
    assert judge(story) == "unknown: crashed"


def test_a_lying_disk_never_accuses(judge: Judge) -> None:
    story = handover(60)
    story.effect("disk-lying", [{"disk": ["n1"]}], 15, 18, forgets=True)
    assert judge(story) == "unknown: data-fault"


def test_a_fault_with_unknown_effects_never_accuses(judge: Judge) -> None:
    story = handover(60)
    story.effect("novel", None, 15, 18)
    assert judge(story) == "unknown: in-doubt"


@pytest.mark.parametrize(("stops_at", "expected"), [(48, "valid no-store"), (50, "overlap")])
def test_without_a_store_there_is_one_again_after_the_heal(stops_at: float, expected: str, judge: Judge) -> None:
    story = LeaseStory(stores=0)
    story.acts("n1", 1, stops_at)
    story.cut_off("n1", 10, 22)  # then 12 s of back-off, and the bound
    story.acts("n2", 15, 90)
    assert judge(story.finish(90)) == expected


# ---- fencing-tokens ----


def with_tokens(first: int, second: int, asks_at: float = 5, **terms: Any) -> LeaseStory:
    story = LeaseStory(**terms)
    story.acts("n2", 1, 17, first)
    story.cut_off("n2", 10, 40)
    story.want("n3", asks_at)
    story.acts("n3", 20, 60, second)
    return story.finish(60)


@pytest.mark.parametrize(("second", "asks_at", "expected"), [
    (8, 5, "valid"), (7, 0.5, "token-reused"), (6, 5, "token-decreased"), (6, 0.5, "unknown: token-unclear"),
])  # fmt: skip
def test_tokens_are_unique_and_rise(second: int, asks_at: float, expected: str, judge: Judge) -> None:
    assert judge(with_tokens(7, second, asks_at)) == expected


@pytest.mark.parametrize(("stops_at", "expected"), [(40, "valid"), (41, "unknown: token-unclear")])
def test_a_short_leadership_with_a_lower_token_may_be_merely_late(stops_at: float, expected: str, judge: Judge) -> None:
    story = LeaseStory()
    story.pause("n3", 0.5, 30)  # between winning and its first line
    story.acts("n2", 11, 29, token=7)
    story.acts("n3", 30, stops_at, token=6)
    story.acts("n4", 42, 60, token=8)
    assert judge(story.finish(60)) == expected


@pytest.mark.parametrize(("second", "expected"), [(7, "token-reused"), (6, "unknown: events-missing")])
def test_a_missing_line_cannot_undo_a_shared_token(second: int, expected: str, judge: Judge) -> None:
    story = with_tokens(7, second)
    story.add("n3", "info", "unreadable", {"line": "AC", "why": "truncated"}, at=0.5)
    assert judge(story) == expected


def test_a_candidate_may_get_its_own_lease_back(judge: Judge) -> None:
    story = LeaseStory()
    story.acts("n2", 1, 3, token=7, lead=True)
    story.acts("n2", 4, 5, token=7, lead=True)
    story.restart("n2", 5.5)
    story.acts("n2", 7, 17, token=7, lead=True)
    story.cut_off("n2", 10, 40)
    story.acts("n3", 20, 60, token=8)
    assert judge(story.finish(60)) == "valid"


@pytest.mark.parametrize(("lead", "valid"), [(False, True), (True, False)])
def test_a_late_act_is_fenced_but_a_new_leadership_needs_a_new_token(lead: bool, valid: bool, tmp_path: Path) -> None:
    story = with_tokens(7, 8)
    story.want("n2", 30)
    story.acts("n2", 31, 33, token=7, lead=lead)
    tokens = story.check(tmp_path).results[1]
    assert (tokens.valid, tokens.stats["fenced_acts"]) == (valid, 11)


@pytest.mark.parametrize(("strict", "expected"), [(False, "unknown: store-lost-data"), (True, "token-reused")])
def test_a_store_that_forgets_may_forget_its_tokens(strict: bool, expected: str, judge: Judge) -> None:
    story = with_tokens(1, 1, volatile=True, strict=strict)
    story.kill("n1", 15, 18)
    assert judge(story) == expected


# ---- lease-expiry ----


def cut_leader(stops_at: float, heals_at: float = 60, **terms: Any) -> LeaseStory:
    """n2's lease expires at 20 s.  Its rivals are cut off too, so none takes over early."""
    story = LeaseStory(run={"claimed": ["lease-expiry"]}, **terms)
    story.acts("n2", 1, stops_at)
    story.effect("partition", cut("n1", "n2 n3 n4"), 10, heals_at)
    story.acts("n3", 70, 90)
    return story.finish(90)


@pytest.mark.parametrize(("stops_at", "heals_at", "terms", "expected"), [
    (20, 60, {}, "valid"),
    (20.4, 60, {}, "acted-after-expiry"),
    (20.4, 60, {"tolerance_s": 1}, "valid"),
    (20.4, 60, {"assumed": True}, "unknown: lease-assumed"),
    (69, 22, {}, "acted-after-expiry"),  # only folded acts show it
    (69, 20.2, {}, "valid"),
])  # fmt: skip
def test_a_leader_stops_before_its_lease_ends(
    stops_at: float, heals_at: float, terms: Any, expected: str, judge: Judge
) -> None:
    assert judge(cut_leader(stops_at, heals_at, **terms)) == expected


def test_a_pause_excuses_acts_after_the_expiry(judge: Judge) -> None:
    story = cut_leader(30)
    story.pause("n2", 12, 25)
    assert judge(story) == "valid"


def test_an_expiry_that_is_not_claimed_is_only_mentioned(tmp_path: Path) -> None:
    story = cut_leader(25)
    del story.ops[0].value["claimed"]
    verdict = story.check(tmp_path)
    assert verdict.summary.startswith("Valid: ")
    assert "n2 acted 4.78 s after its lease had expired (lease-expiry is not claimed)." in verdict.summary


# ---- takeover ----


def dead_leader(taken_over_at: float, **options: Any) -> LeaseStory:
    """The first candidate leads, and is killed permanently at 10 s."""
    story = LeaseStory(**options)
    leader, heir, *_ = story.candidates
    story.acts(leader, 1, 10)
    story.kill(leader, 10)
    story.acts(heir, taken_over_at, taken_over_at + 10)
    return story.finish(taken_over_at + 10)


@pytest.mark.parametrize(("at", "options", "expected"), [
    (25, {}, "valid"),
    (26, {}, "no-takeover"),
    (26, {"stores": 0}, "no-takeover"),
    (26, {"assumed": True}, "unknown: lease-assumed"),
    (26, {"assumed": True, "takeover_stated": True}, "no-takeover"),
])  # fmt: skip
def test_somebody_takes_over_within_the_bound(at: float, options: Any, expected: str, judge: Judge) -> None:
    assert judge(dead_leader(at, **options)) == expected


@pytest.mark.parametrize(("at", "expected"), [(22, "valid"), (24, "unknown: clock-error"), (28, "no-takeover")])
def test_a_takeover_is_timed_in_both_readings(at: float, expected: str, judge: Judge) -> None:
    story = dead_leader(at + 3)
    story.act("n3", at, time_error=2 * 10**9)
    assert judge(story) == expected


def test_a_holder_is_cut_off_and_nobody_ever_takes_over(judge: Judge) -> None:
    story = LeaseStory()
    story.acts("n2", 1, 17)
    story.cut_off("n2", 10, 40)
    assert judge(story.finish(45)) == "no-takeover"


def test_the_old_leader_may_be_the_one_who_acts(judge: Judge) -> None:
    story = LeaseStory()
    story.acts("n2", 1, 70)
    story.cut_off("n2", 10, 60)
    story.acts("n3", 71, 90)
    assert judge(story.finish(90)) == "valid"


@pytest.mark.parametrize(("at", "expected"), [(66, "valid"), (68, "no-takeover")])
def test_the_clock_waits_for_the_store_and_for_the_back_off(at: float, expected: str, judge: Judge) -> None:
    story = dead_leader(at)
    story.kill("n1", 10, 30)  # it serves from 31 s on, so clients may wait until 52 s
    assert judge(story) == expected


@pytest.mark.parametrize(("effects", "expected"), [
    (cut("n1", "n3 n4"), "valid"),
    (cut("n1", "n3"), "no-takeover"),
    ([{"drops": {"n1": ["n3"], "n4": ["n1"]}}], "valid"),
    ([{"paused": ["n3"]}, {"down": ["n4"]}], "valid"),
    ([{"paused": ["n3"]}], "no-takeover"),
    ([{"degraded": {"n1": ["n2"]}}], "no-takeover"),
    ([{"paused": ["n1"]}], "valid"),
])  # fmt: skip
def test_the_clock_runs_only_while_a_candidate_can_take_over(effects: Any, expected: str, judge: Judge) -> None:
    story = dead_leader(60)
    story.effect("fault", effects, 12, 50)
    assert judge(story) == expected


@pytest.mark.parametrize(("host", "until", "at", "expected"), [
    ("n1", 11, 40, "valid"),
    ("n1", 9.5, 40, "valid"),
    ("n1", 11, 60, "no-takeover"),
    ("n4", 11, 40, "no-takeover"),
])  # fmt: skip
def test_a_lease_outlasts_its_holder_by_what_the_stores_clock_went_back(
    host: str, until: float, at: float, expected: str, judge: Judge
) -> None:
    story = dead_leader(at)
    story.effect("clock", [{"clock": [host]}], 5, until, size={"delay_s": 20})
    assert judge(story) == expected


EVERY_LINK = [{"degraded": {"n1": ["n2", "n3", "n4"]}}]


@pytest.mark.parametrize(("effects", "size", "at", "expected"), [
    (EVERY_LINK, {"loss": 0.01}, 26, "valid"),
    (EVERY_LINK, {"loss": 0.01}, 27, "no-takeover"),
    (EVERY_LINK, {}, 26, "no-takeover"),
    (EVERY_LINK, {"delay_s": 0.2}, 60, "no-takeover"),
    (EVERY_LINK, {"delay_s": 0.3}, 60, "valid"),
    ([{"disk": ["n1"]}], {"delay_s": 0.01}, 60, "no-takeover"),
    ([{"disk": ["n1"]}], {"delay_s": 8}, 60, "valid"),
    ([{"cpu": ["n1"]}], {"drift": 0.05}, 60, "no-takeover"),
    ([{"cpu": ["n1"]}], {"drift": 0.9}, 60, "valid"),
    ([{"cpu": ["n3", "n4"]}], {"drift": 0.9}, 60, "valid"),
    ([{"clock": ["n1", "n3", "n4"]}], {"drift": 0.01}, 60, "no-takeover"),
    ([{"clock": ["n2"]}], {"drift": 3}, 60, "no-takeover"),
    ([{"clock": ["n4"]}], {"drift": 3}, 60, "no-takeover"),
    ([{"degraded": {"n4": ["n1", "n2", "n3"]}}], {"loss": 0.5}, 60, "no-takeover"),
    ([{"degraded": {"n4": ["n1", "n2", "n3"]}}], {"loss": 0.5}, 40, "unknown: in-doubt"),
    ([{"degraded": {"n3": ["n4"]}}], {"loss": 0.5}, 40, "no-takeover"),
])  # fmt: skip
def test_a_fault_stops_the_clock_only_if_it_can_prevent_a_takeover(
    effects: Any, size: Any, at: float, expected: str, judge: Judge
) -> None:
    story = dead_leader(at)
    story.ops[0].value["known_limits"] = []  # as in every history whose faults have sizes
    story.effect("fault", effects, 12, min(55, at + 5), size=size)
    assert judge(story) == expected


@pytest.mark.parametrize(("host", "expected"), [("n2", "valid"), ("n4", "no-takeover")])
def test_a_gray_holder_may_keep_its_lease_and_not_act(host: str, expected: str, judge: Judge) -> None:
    story = LeaseStory()
    story.acts("n2", 1, 13)
    story.effect("loss", [{"degraded": {host: ["n1"]}}], 12, 55, size={"loss": 0.5})
    story.acts("n3", 60, 70)
    assert judge(story.finish(70)) == expected


@pytest.mark.parametrize(("peers", "expected"), [("n4", "no-takeover"), ("n3 n4", "valid")])
def test_only_a_candidate_that_was_cut_off_backs_off(peers: str, expected: str, judge: Judge) -> None:
    story = dead_leader(35)
    story.effect("partition", cut("n1", peers), 0.5, 11)
    assert judge(story) == expected


@pytest.mark.parametrize(("used", "expected"), [("n3", "valid"), ("n2", "no-takeover")])
def test_a_candidate_needs_a_server_that_it_uses(used: str, expected: str, judge: Judge) -> None:
    story = dead_leader(60, stores=3, candidates=2, uses={"n5": [used]})
    story.pause("n3", 12, 50)
    assert judge(story) == expected


@pytest.mark.parametrize(("restarts", "at", "expected"), [
    ([20], 38, "valid"), ([20], 40, "no-takeover"), (range(20, 58, 2), 60, "no-takeover"),
])  # fmt: skip
def test_one_restart_is_allowed_for_and_a_crash_loop_hides_nothing(
    restarts: list[float], at: float, expected: str, judge: Judge
) -> None:
    story = dead_leader(at, candidates=2)
    for time in restarts:
        story.restart("n3", time)
    assert judge(story) == expected


@pytest.mark.parametrize(("at", "expected"), [(24, "valid"), (27, "unknown: starved"), (60, "unknown: starved")])
def test_a_busy_machine_neither_accuses_nor_explains_an_outage(at: float, expected: str, judge: Judge) -> None:
    story = dead_leader(at)
    story.starve("n3", 12, at - 10, late_s=0.5)
    assert judge(story) == expected


@pytest.mark.parametrize("host", ["n3", "n1"], ids=["a candidate", "the lock service"])
@pytest.mark.parametrize(("at", "expected"), [(24, "valid"), (29, "unknown: starved"), (70, "no-takeover")])
def test_waiting_for_a_cpu_explains_a_late_takeover(host: str, at: float, expected: str, judge: Judge) -> None:
    story = dead_leader(at)
    story.wait_for_cpu(host, 15, 20)
    assert judge(story) == expected


@pytest.mark.parametrize("fault", [LeaseStory.kill, LeaseStory.pause, LeaseStory.cut_off])
@pytest.mark.parametrize(("at", "expected"), [(38, "valid"), (55, "unknown: in-doubt")])
def test_frequent_faults_hide_no_outage(fault: Any, at: float, expected: str, judge: Judge) -> None:
    story = dead_leader(at)
    for begin in range(20, int(at), 10):
        fault(story, "n4", begin, begin + 1)
    assert judge(story) == expected


def test_a_new_epoch_of_the_store_starts_the_clock_again(judge: Judge) -> None:
    story = dead_leader(34)
    story.state("n1", "LEADING", "broadcast", at=20, epoch=2, established=True)
    assert judge(story) == "valid"


def test_a_missing_line_of_any_host_may_have_been_an_act(judge: Judge) -> None:
    story = dead_leader(34)
    story.add("n2", "info", "unreadable", {"line": "AC", "why": "truncated"}, at=9)
    assert judge(story) == "unknown: events-missing"


def test_a_store_that_crashes_explains_nothing(judge: Judge) -> None:
    story = dead_leader(40)
    story.stopped("n1", 12)
    story.started("n1", 25)
    story.elect("n1", 2, at=26, voters="n1")
    assert judge(story) == "unknown: crashed killed"


@pytest.mark.parametrize(("boot_s", "expected"), [(20, "valid"), (30, "unknown: store-unavailable")])
def test_a_store_that_stays_away_explains_nothing(boot_s: float, expected: str, judge: Judge) -> None:
    story = dead_leader(60)
    story.kill("n1", 12, 20, serves_after_s=boot_s)
    assert judge(story) == expected


def test_a_fault_that_was_not_verified_explains_nothing(judge: Judge) -> None:
    story = dead_leader(60)
    story.pause("n1", 12, 50)
    next(op for op in story.ops if op.f == "pause" and op.type == "ok").type = "info"
    assert judge(story) == "unknown: in-doubt"


def test_a_run_that_ends_without_a_leader_is_unknown(judge: Judge) -> None:
    story = LeaseStory()
    story.acts("n2", 1, 17)
    story.cut_off("n2", 10, 40)
    story.acts("n3", 20, 52)
    story.cut_off("n1", 50, 80)
    assert judge(story.finish(100)) == "unknown: no-recovery"


def test_a_history_that_was_cut_off_may_lack_its_last_folded_acts(judge: Judge) -> None:
    story = LeaseStory()
    story.acts("n2", 1, 17)
    story.cut_off("n2", 10, 40)
    story.acts("n3", 20, 50)
    story.phase("everyone", 100)
    assert judge(story) == "unknown: cut-off"
