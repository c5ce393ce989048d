"""Data faults: what a server forgot is not held against it, and everything else still is (docs/judging.md)."""

from __future__ import annotations

from itertools import takewhile
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker import custom
from onethrone.checker.verdict import Verdict, check
from tests.checker.forgetful import (
    Forgetful,
    elected_by_a_wiped_server,
    wiped_follower,
)
from tests.checker.lease_story import LeaseStory

WITHOUT_2 = [[1, 1], [3, 3]]


def outcome(verdict: Verdict) -> tuple[Any, set[str], set[str]]:
    """The verdict, the codes of the violations, and those of the damage beyond forgotten epochs."""
    damage = {one.code for one in verdict.fault_damage} - {"epoch-decreased"}
    return verdict.valid, {violation.code for violation in verdict.violations}, damage


def counts(code: str) -> tuple[Any, set[str], set[str]]:
    return False, {code}, set()


def is_damage(code: str) -> tuple[Any, set[str], set[str]]:
    return "unknown", set(), {code}


# ---- a server's own state ----


def test_a_wiped_follower_that_forgets_its_epochs_leaves_the_run_valid(tmp_path: Path) -> None:
    verdict = wiped_follower().finish(5).check(tmp_path)
    assert verdict.valid is True
    assert [(one.code, one.servers, one.faults[0]["f"]) for one in verdict.fault_damage] == [
        ("epoch-decreased", ["n2"], "wipe")
    ] * 2
    sentence = "Damage from the wipe of n2 (n2-2), not held against the system: n2 went back to an earlier epoch."
    assert sentence in verdict.summary
    assert sentence in verdict.details


@pytest.mark.parametrize(("host", "at"), [("n3", 3.5), ("n2", 3.5), ("n2", 1.6)])
def test_an_epoch_that_falls_on_another_server_or_at_another_time_counts(tmp_path: Path, host: str, at: float) -> None:
    story = wiped_follower()
    story.epochs[host] = (0, 0)
    story.state(host, at=at)
    story.follow(host, "n1", 1, at=at + 0.1)
    assert outcome(story.finish(5).check(tmp_path)) == counts("epoch-decreased")


@pytest.mark.parametrize(("answer", "valid"), [("fail", False), ("info", True)])
def test_a_fault_that_failed_excuses_nothing_and_one_in_doubt_does(tmp_path: Path, answer: str, valid: bool) -> None:
    story = wiped_follower()
    story.answer("n2-2", answer)
    story.isolate("n3", 4, 4.1)
    assert story.finish(5).check(tmp_path).valid is valid


@pytest.mark.parametrize("kind", ["wipe", "kill"])
def test_a_vote_may_vanish_from_reports_and_disk_only_with_the_data(tmp_path: Path, kind: str) -> None:
    story = Forgetful()
    story.follow("n2", "n1", 1, at=1.6).value["granted"] = {"epoch": 1, "to": 1}
    story.kill("n2", 2, 3, kind)
    story.add("n2", "info", "stored", {"granted": {"epoch": 0, "to": "nobody"}}, at=2.015)
    story.follow("n2", "n1", 1, at=3.2).value["granted"] = {"epoch": 1, "to": 3}
    codes = {"vote-not-stored", "double-vote"}
    expected = (True, set(), codes) if kind == "wipe" else (False, codes, set())
    assert outcome(story.finish(5).check(tmp_path)) == expected


def test_many_wipes_neither_fill_the_list_of_violations_nor_hide_one(tmp_path: Path) -> None:
    story = Forgetful()
    for at in range(2, 62):
        story.wipe("n2", at, at + 0.5)
        story.follow("n2", "n1", 1, at=at + 0.7)
    story.finish(65)
    assert check(story.write(tmp_path / "history.jsonl")).valid is True
    story.state("n3", "FOLLOWING", "broadcast", at=63, accepted_epoch=0, current_epoch=0)
    assert outcome(check(story.write(tmp_path / "history.jsonl"))) == counts("epoch-decreased")


@pytest.mark.parametrize("kind", ["wipe", "bitflip"])
def test_only_corrupt_data_explains_an_epoch_that_the_server_never_had(tmp_path: Path, kind: str) -> None:
    story = Forgetful()
    getattr(story, kind)("n2")
    story.state("n2", at=3.1, accepted_epoch=1, current_epoch=9)
    story.follow("n2", "n1", 1, at=3.2)
    assert check(story.finish(5).write(tmp_path / "history.jsonl")).valid is (kind == "bitflip")


# ---- rejoining ----


@pytest.mark.parametrize("how", ["exits", "looks", "boots", "drops out"])
def test_a_server_that_never_rejoins_is_damage_and_the_others_recover_without_it(tmp_path: Path, how: str) -> None:
    story = Forgetful() if how in ("looks", "boots") else wiped_follower()
    if how in ("looks", "boots"):
        story.wipe("n2")
    if how == "boots":
        story.drop("state", 3.05)
    if how == "exits":
        story.exit("n2", at=3.3)
    if how == "drops out":
        story.state("n2", at=3.3)
    verdict = story.finish(30, n2=None).check(tmp_path)
    assert outcome(verdict) == (True, set(), {"not-rejoined", *(["refused-data"] if how == "exits" else [])})
    assert not verdict.notes


def test_a_server_that_was_never_started_again_did_not_fail_to_rejoin(tmp_path: Path) -> None:
    wiped_follower().finish(30, n2=None).check(tmp_path)
    (history,) = tmp_path.glob("*.jsonl")
    lines = history.read_text().splitlines(keepends=True)
    history.write_text("".join(takewhile(lambda line: '"stop"' not in line, lines)))
    assert outcome(check(history)) == ("unknown", set(), set())


def test_a_server_that_drops_out_long_after_it_rejoined_is_accused(tmp_path: Path) -> None:
    story = wiped_follower()
    story.state("n2", at=20)
    assert outcome(story.finish(30).check(tmp_path)) == counts("no-leader")


def test_an_exit_long_after_it_rejoined_is_a_crash(tmp_path: Path) -> None:
    story = wiped_follower()
    story.exit("n2", at=20)
    verdict = story.finish(30, n2=None).check(tmp_path)
    assert outcome(verdict) == counts("crash")


@pytest.mark.parametrize("rejoins", [True, False])
def test_a_repaired_server_forgets_again_and_then_has_to_rejoin(tmp_path: Path, rejoins: bool) -> None:
    story = Forgetful()
    story.wipe("n2")
    story.state("n2", at=3.1, accepted_epoch=2)
    story.exit("n2", at=3.3)
    story.repair("n2", at=3.4)
    if rejoins:
        story.follow("n2", "n1", 1, at=3.6)
    verdict = story.finish(10).check(tmp_path)
    assert outcome(verdict) == (rejoins or "unknown", set(), {"refused-data"})
    assert "n2 exited on its changed data, so its good data was put back" in verdict.fault_damage[-2].message


def test_the_others_must_converge_while_a_wiped_server_stays_away(tmp_path: Path) -> None:
    story = Forgetful()
    story.wipe("n2")
    story.state("n1", at=4)
    story.state("n3", at=4)
    story.elect("n1", 2, at=10)
    verdict = story.finish(12).check(tmp_path)
    assert outcome(verdict) == counts("no-leader")
    assert verdict.violations[0].servers == ["n1", "n3"]


@pytest.mark.parametrize("rejoined", [True, False])
def test_a_wiped_server_counts_toward_a_majority_once_it_has_rejoined(tmp_path: Path, rejoined: bool) -> None:
    story = Forgetful()
    story.wipe("n2")
    if rejoined:
        story.follow("n2", "n1", 1, at=3.2)
    story.kill("n1", 4, 10)
    story.state("n2", at=4.1)
    story.state("n3", at=4.1)
    story.elect("n1", 2, at=10.2)
    assert story.finish(12).check(tmp_path).valid is not rejoined


# ---- lost writes ----


def test_a_write_that_an_election_with_a_wiped_voter_lost_is_damage(tmp_path: Path) -> None:
    verdict = elected_by_a_wiped_server().finish(6, WITHOUT_2).check(tmp_path)
    assert outcome(verdict) == is_damage("lost-write")
    assert {reason.code for reason in verdict.unknown} == {"data-fault"}
    assert "Lost 1 of 3 acknowledged writes." in verdict.summary


def test_such_an_election_that_loses_nothing_is_valid(tmp_path: Path) -> None:
    assert elected_by_a_wiped_server().finish(6).check(tmp_path).valid is True


@pytest.mark.parametrize("raft", [False, True])
def test_a_wiped_follower_excuses_no_loss_while_the_leader_stays(tmp_path: Path, raft: bool) -> None:
    assert outcome(wiped_follower(raft).finish(5, WITHOUT_2).check(tmp_path))[:2] == (False, {"lost-write"})


def test_nor_if_the_same_leader_is_elected_again(tmp_path: Path) -> None:
    story = Forgetful()
    story.wipe("n2")
    story.elect("n1", 2, at=3.2, voters="n1 n2")
    story.follow("n3", "n1", 2, at=3.4)
    assert outcome(story.finish(5, WITHOUT_2, n2=[[1, 3]]).check(tmp_path)) == counts("lost-write")


def test_a_wiped_leader_excuses_no_loss_if_the_others_elect_while_it_is_down(tmp_path: Path) -> None:
    story = Forgetful()
    story.wipe("n1")
    story.elect("n2", 2, at=2.4, voters="n2 n3")
    story.follow("n1", "n2", 2, at=3.2)
    assert outcome(story.finish(5, WITHOUT_2).check(tmp_path)) == counts("lost-write")


@pytest.mark.parametrize(
    ("n", "voters", "expected"),
    [
        (3, "n2 n3", is_damage("lost-write")),
        (4, "n2 n3 n4", counts("lost-write")),
        (5, "n2 n3 n4", is_damage("lost-write")),
        (5, "n2 n3 n4 n5", counts("lost-write")),
    ],
)
def test_a_loss_counts_if_the_quorums_met_in_a_server_that_remembers(
    tmp_path: Path, n: int, voters: str, expected: Any
) -> None:
    assert outcome(elected_by_a_wiped_server(n, voters).finish(6, WITHOUT_2).check(tmp_path)) == expected


@pytest.mark.parametrize(("weight", "expected"), [(1, is_damage("lost-write")), (0, counts("lost-write"))])
def test_quorums_are_those_of_the_run(tmp_path: Path, weight: int, expected: Any) -> None:
    quorum = {"kind": "hierarchical", "groups": {"1": [1, 2, 3, 4, 5]}, "weights": {"2": weight}}
    story = elected_by_a_wiped_server(5, "n2 n3 n4 n5", raft=True, quorum=quorum)
    assert outcome(story.finish(6, WITHOUT_2, n2=[[1, 3]]).check(tmp_path)) == expected


@pytest.mark.parametrize(
    ("raft", "at", "expected"),
    [(False, 3.5, counts("lost-write")), (True, 3.5, is_damage("lost-write")), (True, 7, counts("lost-write"))],
)
def test_a_loss_counts_if_the_server_had_caught_up_before_the_election(
    tmp_path: Path, raft: bool, at: float, expected: Any
) -> None:
    story = wiped_follower(raft)
    story.fail_over("n1", "n3", 2, at=at, voters="n2 n3")
    assert outcome(story.finish(10, WITHOUT_2, n2=[[1, 3]]).check(tmp_path)) == expected


def test_a_write_after_the_wipe_counts_although_the_election_was_unsafe(tmp_path: Path) -> None:
    story = elected_by_a_wiped_server()
    story.create(4, at=2.5)
    assert outcome(story.finish(6).check(tmp_path)) == counts("lost-write")


@pytest.mark.parametrize(("at", "violations"), [(4.5, set()), (9, {"lost-write"})])
def test_after_a_loss_later_writes_are_safe_again_once_the_cluster_has_settled(
    tmp_path: Path, at: float, violations: set[str]
) -> None:
    story = elected_by_a_wiped_server()
    story.create(4, at=at)
    verdict = story.finish(10, WITHOUT_2).check(tmp_path)
    assert outcome(verdict)[1:] == (violations, {"lost-write"})
    assert [violation.numbers["lost"] for violation in verdict.violations] == [1] * 3 * len(violations)


@pytest.mark.parametrize(("raft", "expected"), [(True, is_damage("lost-write")), (False, counts("lost-write"))])
def test_the_wiped_server_may_lack_old_writes_unless_it_reported_a_sync(
    tmp_path: Path, raft: bool, expected: Any
) -> None:
    assert outcome(wiped_follower(raft).finish(5, n2=WITHOUT_2).check(tmp_path)) == expected


def test_the_wiped_server_may_not_lack_only_new_writes(tmp_path: Path) -> None:
    story = wiped_follower(raft=True)
    story.create(4, at=4)
    assert outcome(story.finish(5, [[1, 4]], n2=[[1, 3]]).check(tmp_path)) == counts("lost-write")


@pytest.mark.parametrize("kind", ["wipe", "bitflip"])
def test_a_leader_with_corrupt_data_may_spread_it(tmp_path: Path, kind: str) -> None:
    story = Forgetful()
    getattr(story, kind)("n2")
    story.follow("n2", "n1", 1, at=3.2)
    story.fail_over("n1", "n2", 2, at=8, voters="n2 n3")
    verdict = story.finish(10, [*WITHOUT_2, [66, 66]]).check(tmp_path)
    codes = {"lost-write", "garbage-read"}
    assert outcome(verdict) == (("unknown", set(), codes) if kind == "bitflip" else (False, codes, set()))


def test_a_repair_ends_the_excuse_for_corrupt_data(tmp_path: Path) -> None:
    story = Forgetful()
    story.bitflip("n2")
    story.exit("n2", at=3.3)
    story.repair("n2", at=3.4)
    story.follow("n2", "n1", 1, at=3.6)
    story.fail_over("n1", "n2", 2, at=8, voters="n2 n3")
    assert outcome(story.finish(10, [[1, 3], [66, 66]]).check(tmp_path))[:2] == (False, {"garbage-read"})


def test_corrupt_data_excuses_no_outage_if_the_others_are_a_quorum_without_a_leader(tmp_path: Path) -> None:
    story = Forgetful()
    story.bitflip("n2")
    story.follow("n2", "n1", 1, at=3.2)
    for host in story.hosts:
        story.state(host, at=20)
    assert outcome(story.finish(30).check(tmp_path))[:2] == (False, {"no-leader"})


@pytest.mark.parametrize("breach", [False, True])
def test_refused_writes_are_damage_only_if_a_leader_may_lack_what_they_build_on(tmp_path: Path, breach: bool) -> None:
    story = elected_by_a_wiped_server() if breach else wiped_follower()
    for value in range(20, 40):
        story.create(value, at=value, type="fail", server="n3")
    expected = is_damage("not-serving") if breach else counts("not-serving")
    assert outcome(story.finish(40).check(tmp_path)) == expected


def test_after_a_loss_one_final_read_cannot_prove_the_loss_of_a_later_write(tmp_path: Path) -> None:
    story = elected_by_a_wiped_server()
    story.create(4, at=9)
    assert outcome(story.finish(10, WITHOUT_2, n1=None, n2=None).check(tmp_path)) == is_damage("lost-write")


@pytest.mark.parametrize(("epoch", "expected"), [(2, counts("lost-write")), (3, is_damage("lost-write"))])
def test_incomplete_reports_may_hide_another_leader_in_a_skipped_epoch(
    tmp_path: Path, epoch: int, expected: Any
) -> None:
    story = Forgetful(raft=True, complete_reports=False)
    story.wipe("n2")
    story.elect("n1", epoch, at=3.2)
    assert outcome(story.finish(5, WITHOUT_2, n2=[[1, 3]]).check(tmp_path)) == expected


@pytest.mark.parametrize(("accepted", "expected"), [(1, counts("lost-write")), (5, is_damage("lost-write"))])
def test_an_election_below_a_forgotten_epoch_endangers_later_writes(
    tmp_path: Path, accepted: int, expected: Any
) -> None:
    story = Forgetful()
    story.state("n2", at=1.7, accepted_epoch=accepted)
    story.wipe("n2")
    story.kill("n1", 2.5, 4)
    story.elect("n3", 2, at=3.4, voters="n2 n3")
    story.follow("n1", "n3", 2, at=4.2)
    story.create(4, at=4.5)
    assert outcome(story.finish(6).check(tmp_path)) == expected


def test_a_voter_that_was_ahead_of_the_leader_does_not_make_its_election_safe(tmp_path: Path) -> None:
    story = Forgetful(5)
    story.wipe("n2")
    story.zxid["n5"] += 1
    story.fail_over("n1", "n3", 2, at=3.1, voters="n2 n3 n4 n5")
    assert outcome(story.finish(6, WITHOUT_2).check(tmp_path)) == is_damage("lost-write")


def test_missing_events_may_hide_an_election(tmp_path: Path) -> None:
    story = wiped_follower().finish(5, WITHOUT_2)
    story.ops[-1].value["streams"]["n3"]["received"] = 9
    assert outcome(story.check(tmp_path)) == is_damage("lost-write")


# ---- stale reads and second leaders ----


@pytest.mark.parametrize(("kind", "expected"), [("wipe", is_damage("stale-read")), ("kill", counts("stale-read"))])
def test_a_deposed_leader_may_regain_a_quorum_from_a_server_that_forgot_its_successor(
    tmp_path: Path, kind: str, expected: Any
) -> None:
    story = Forgetful(claimed=["linearizable-reads"])
    story.fault("p", "pause", [{"paused": ["n1"]}], 1.6, 3.1)
    story.elect("n3", 2, at=1.7, voters="n2 n3")
    story.create(4, at=1.9)
    story.kill("n2", 2, 3, kind)
    story.read(4, "n1", at=3.3)
    for host in ("n1", "n2"):
        story.follow(host, "n3", 2, at=3.5)
    assert outcome(story.finish(5, [[1, 4]]).check(tmp_path)) == expected


def test_a_stale_read_of_another_follower_counts(tmp_path: Path) -> None:
    story = Forgetful(claimed=["linearizable-reads"])
    story.wipe("n2")
    story.read(2, "n2", at=3.1)
    story.read(2, "n3", at=3.15)
    story.follow("n2", "n1", 1, at=3.2)
    verdict = story.finish(5).check(tmp_path)
    assert outcome(verdict) == (False, {"stale-read"}, {"stale-read"})
    assert verdict.violations[0].servers == ["n3"]


def second_leader(at: float, first_voters: str = "n1 n2", n: int = 3) -> Forgetful:
    """`first_voters` elect n1 in epoch 2.  n2 is wiped from 2 to 3 s.  The others elect n3 in the same epoch."""
    story = Forgetful(n, raft=n > 3)
    story.elect("n1", 2, at=1.6, voters=first_voters)
    story.wipe("n2")
    story.lead("n3", 2, at=at, voters=" ".join(story.hosts[1:]))
    story.elect("n1", 3, at=4.5)
    return story


@pytest.mark.parametrize(
    ("story", "expected"),
    [
        pytest.param(second_leader(3.2), is_damage("two-leaders"), id="with the wiped server's vote"),
        pytest.param(second_leader(1.8), counts("two-leaders"), id="before the wipe"),
        pytest.param(second_leader(2.5), counts("two-leaders"), id="while it is down"),
        pytest.param(second_leader(3.2, "n1 n2 n3"), counts("two-leaders"), id="n3 elected both"),
        pytest.param(second_leader(3.2, "n1 n2 n4", n=4), counts("two-leaders"), id="quorums of 4 share 2"),
    ],
)
def test_a_second_leader_counts_unless_it_needed_a_forgotten_vote(
    tmp_path: Path, story: Forgetful, expected: Any
) -> None:
    assert outcome(story.finish(6).check(tmp_path)) == expected


def test_a_clock_error_cannot_turn_that_damage_into_a_violation(tmp_path: Path) -> None:
    story = second_leader(2.9).finish(6)
    for op in story.ops:
        op.time_error = 200_000_000 if op.process == "n3" else None
    assert outcome(story.check(tmp_path)) == is_damage("two-leaders")


def test_two_leaders_in_an_epoch_that_began_after_the_wipe_count(tmp_path: Path) -> None:
    story = Forgetful(raft=True)
    story.wipe("n2")
    story.elect("n1", 2, at=3.2)
    story.lead("n3", 2, at=3.5)
    story.elect("n1", 3, at=4)
    assert outcome(story.finish(6).check(tmp_path)) == counts("two-leaders")


@pytest.mark.parametrize(("wiped", "expected"), [("n1", is_damage("epoch-reused")), ("n2", counts("epoch-reused"))])
def test_only_a_leader_that_forgot_its_epoch_may_lead_it_again(tmp_path: Path, wiped: str, expected: Any) -> None:
    story = Forgetful(raft=True)
    story.wipe(wiped)
    story.state("n1", at=3.1)
    story.elect("n1", 1, at=3.2)
    assert outcome(story.finish(6).check(tmp_path)) == expected


@pytest.mark.parametrize(("leader", "expected"), [("n2", is_damage("leader-behind")), ("n3", counts("leader-behind"))])
def test_only_the_wiped_server_may_lead_from_behind(tmp_path: Path, leader: str, expected: Any) -> None:
    story = Forgetful()
    story.wipe("n2")
    story.zxid["n1"] = 7
    story.lead(leader, 2, at=3.2, voters=f"n1 {leader}")
    story.elect("n1", 3, at=4)
    assert outcome(story.finish(6).check(tmp_path)) == expected


# ---- groups, and custom promises ----


def test_damage_names_its_group_and_a_server_outside_the_group_explains_nothing(tmp_path: Path) -> None:
    for members, valid in ((["n1", "n2", "n3"], "unknown"), (["n1", "n3", "n4"], False)):
        story = elected_by_a_wiped_server(4, "n2 n3 n4", raft=True, groups={"a": members})
        for op in story.finish(6, WITHOUT_2).ops:
            if op.f == "state":
                op.value["group"] = "a"
        verdict = check(story.write(tmp_path / "history.jsonl"))
        assert (verdict.valid, verdict.fault_damage[0].group) == (valid, "a")


@pytest.mark.parametrize(("story", "valid"), [(elected_by_a_wiped_server(), "unknown"), (wiped_follower(), False)])
def test_your_own_promise_is_excused_only_after_an_unsafe_election(
    tmp_path: Path, story: Forgetful, valid: Any
) -> None:
    path = story.finish(6).write(tmp_path / "history.jsonl")
    assert check(path, promises={"mine": lambda _: [custom.Violation("it broke")]}).valid == valid


@pytest.mark.parametrize(("voter", "expected"), [("n4", counts("two-leaders")), ("n2", is_damage("two-leaders"))])
def test_a_reported_vote_shows_who_cannot_have_elected_the_second_leader(
    tmp_path: Path, voter: str, expected: Any
) -> None:
    story = second_leader(3.2, "n1 n2 n5", n=5)
    for host in ("n5", voter):
        story.follow(host, "n1", 2, at=1.7).value["granted"] = {"epoch": 2, "to": 1}
    assert outcome(story.finish(6).check(tmp_path)) == expected


@pytest.mark.parametrize(("stores", "excuses"), [(1, ["store-lost-data"]), (3, [])])
def test_a_wiped_store_excuses_an_overlap_only_if_it_may_have_lost_the_lease(
    tmp_path: Path, stores: int, excuses: list[str]
) -> None:
    story = LeaseStory(stores)
    wiped, (old, new, _) = story.stores[-1], story.candidates
    story.acts(old, 1, 25)
    story.effect("wipe", [{"down": [wiped]}, {"data": [wiped]}], 15, 16)
    story.restart(wiped, 16.1)
    if stores == 1:
        story.elect("n1", 1, at=17, voters="n1")
    else:
        story.follow(wiped, "n1", 1, at=17)
    story.acts(new, 20, 90)
    verdict = check(story.finish(90).write(tmp_path / "history.jsonl"))
    assert [limit.excuse for limit in verdict.limits] == excuses
    assert bool(verdict.violations) is not bool(excuses)
