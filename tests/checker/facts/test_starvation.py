"""A host that is starved of CPU time: its server is not accused of being late, and everybody else still is."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from onethrone.checker.schema import Recovered
from onethrone.checker.verdict import Verdict, check
from tests.checker.comparison import verdict_labels
from tests.checker.story import CONVERGENCE_S, STEPPING_DOWN_S, Story, cut, good

ALONE = cut("n3", "n1 n2")


def led() -> Story:
    """n3 leads n1 and n2 in epoch 1."""
    story = Story(3)
    story.elect("n3", epoch=1, at=0.5)
    return story


def leaderless() -> Story:
    """Nobody leads from 1 s to 1 s after the bound."""
    story = led()
    for host in story.hosts:
        story.state(host, at=1.0)
    story.elect("n2", epoch=2, at=2.0 + CONVERGENCE_S)
    story.end(at=3.0 + CONVERGENCE_S)
    return story


def starve(story: Story, hosts: str, begin: float, end: float | None = None) -> None:
    for host in hosts.split():
        story.add(host, "info", "starved", {"late_ns": 400_000_000}, at=begin, time_error=200_000)
        if end is not None:
            value = {"lasted_ns": round((end - begin) * 1e9), "longest_ns": 700_000_000}
            story.add(host, "info", "recovered", value, at=end, host_time=round(end * 1e9), time_error=200_000)


def broken(verdict: Verdict) -> set[str]:
    return set(verdict.broken)


# ---- convergence -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("hosts", ["n1", "n1 n2 n3"])
def test_no_majority_is_late_whose_host_was_starved(hosts: str, tmp_path: Path) -> None:
    story = leaderless()
    assert broken(story.check(tmp_path)) == {"convergence"}, "it is late when nobody was starved"
    starve(story, hosts, 2.0, 3.0)
    assert broken(story.check(tmp_path)) == set()


@pytest.mark.parametrize(("begin", "end"), [(0.2, 0.9), (2.5 + CONVERGENCE_S, None)])
def test_a_majority_is_late_though_its_hosts_were_starved_at_another_time(
    begin: float, end: float | None, tmp_path: Path
) -> None:
    story = leaderless()
    starve(story, "n1 n2 n3", begin, end)
    assert broken(story.check(tmp_path)) == {"convergence"}


def test_a_majority_that_has_recovered_has_its_whole_bound_again_and_no_more(tmp_path: Path) -> None:
    for late_s, expected in ((-0.1, set()), (0.1, {"convergence"})):
        story = led()
        for host in story.hosts:
            story.state(host, at=1.0)
        starve(story, "n1", 1.5, 3.0)
        story.elect("n2", epoch=2, at=3.0 + CONVERGENCE_S + late_s)
        story.end(at=9.0)
        assert broken(story.check(tmp_path)) == expected


def test_a_stall_is_dated_back_to_its_beginning(tmp_path: Path) -> None:
    """The whole host stood still for longer than the bound, and its injector says so only afterwards."""
    story = led()
    for host in story.hosts:
        story.state(host, at=1.0)
    story.elect("n2", epoch=2, at=1.5 + CONVERGENCE_S)
    for host in story.hosts:
        starved = story.add(host, "info", "starved", {"late_ns": 10**9}, at=1.6 + CONVERGENCE_S, time_error=200_000)
        starved.time = 1_100_000_000
        story.add(host, "info", "recovered", {}, at=2.6 + CONVERGENCE_S)
    story.end(at=9.0)
    verdict = story.check(tmp_path)
    assert broken(verdict) == set()
    assert not any("late" in reason for reason in verdict.reasons), "a report without host_time is in its order"


def outage(story: Story, length_s: float) -> Story:
    """The story `good`, with another election from 7.6 s on, which takes this long."""
    story.drop("phase", 8.0)
    story.drop("end", 9.0)
    story.create(6, at=7.55)  # n1 has followed only since 7.5 s
    for host in story.hosts:
        story.state(host, at=7.6)
    story.elect("n3", epoch=3, at=7.55 + length_s)
    story.end(at=9 + length_s)
    return story


def convergence(story: Story, folder: Path) -> str:
    return verdict_labels(story.check(folder))["convergence"]


@pytest.mark.parametrize(("length_s", "verdict"), [(CONVERGENCE_S + 0.15, "valid"), (CONVERGENCE_S + 0.16, "invalid")])
def test_a_host_that_stood_still_is_excused_for_its_delay_only(length_s: float, verdict: str, tmp_path: Path) -> None:
    story = outage(good(), length_s)
    story.add("n1", "info", "starved", {"late_ns": 150_000_000, "stood_still": True}, at=8)
    story.add("n1", "info", "recovered", {"stood_still": True}, at=10)
    assert convergence(story, tmp_path) == verdict


@pytest.mark.parametrize(("stall_at", "verdict"), [(7.7, "unknown"), (10, "valid")])
def test_a_stall_explains_an_outage_only_if_what_follows_it_keeps_the_bound(
    stall_at: float, verdict: str, tmp_path: Path
) -> None:
    """Two servers crash, so nobody can be accused."""
    story = outage(good(), 6)
    for host in ("n1", "n2"):
        story.stopped(host, at=7.65)
        story.started(host, at=13.4)
        story.state(host, at=13.45, accepted_epoch=2, current_epoch=2)
    story.add("n3", "info", "starved", {"late_ns": 700_000_000, "stood_still": True}, at=stall_at)
    story.add("n3", "info", "recovered", {"stood_still": True}, at=stall_at + 0.7)
    assert convergence(story, tmp_path) == verdict


# ---- stepping down ---------------------------------------------------------------------------------------------------


def alone() -> Story:
    """n3 leads on without a quorum from 1.02 s to 1 s after the bound."""
    story = led()
    story.fault("p", "partition", ALONE, begin=1.0)
    story.state("n3", at=2.02 + STEPPING_DOWN_S)
    story.end(at=9.0)
    return story


def test_a_leader_whose_host_was_starved_need_not_step_down(tmp_path: Path) -> None:
    story = alone()
    assert "stepping-down" in broken(story.check(tmp_path))
    starve(story, "n3", 1.5, 2.5)
    assert "stepping-down" not in broken(story.check(tmp_path))


@pytest.mark.parametrize(("unjudged", "accused"), [([], True), (["convergence"], False)])
def test_followers_that_boot_are_no_quorum_if_the_system_reports_followers(
    unjudged: list[str], accused: bool, tmp_path: Path
) -> None:
    story = Story(3, unjudged=unjudged)
    story.lead("n3", epoch=1, at=0.5)
    for host in ("n1", "n2"):
        story.drop("state", 0.15, host)
    story.end(at=9.0)
    assert ("stepping-down" in broken(story.check(tmp_path))) is accused


def test_a_leader_has_to_step_down_though_the_hosts_of_others_were_starved(tmp_path: Path) -> None:
    story = alone()
    starve(story, "n1 n2", 1.5, 2.5)
    assert "stepping-down" in broken(story.check(tmp_path))


# ---- the verdict -----------------------------------------------------------------------------------------------------


def test_a_run_whose_every_host_was_starved_throughout_is_unknown_and_says_so(tmp_path: Path) -> None:
    story = good()
    starve(story, "n1 n2 n3", 0.05)
    verdict = story.check(tmp_path)
    assert verdict.valid == "unknown"
    assert "every host was starved of CPU time for as long as its server took part" in verdict.reasons
    assert "every host was starved" in verdict.summary


def test_a_recovery_phase_counts_if_its_majority_converged_on_a_starved_host(tmp_path: Path) -> None:
    story = good()
    starve(story, "n2", 4.5, 7.3)
    assert story.check(tmp_path).valid is True


def test_a_host_that_was_starved_for_a_while_leaves_a_note(tmp_path: Path) -> None:
    story = good()
    starve(story, "n2", 3.0, 3.5)
    starve(story, "n2", 4.0, 4.25)
    verdict = story.check(tmp_path)
    assert verdict.valid is True
    assert verdict.notes == [
        "n2 was starved of CPU time for 0.75 s (2 times; late by up to 0.7 s); that time is not held against its server"
    ]


def test_safety_is_judged_despite_starvation(tmp_path: Path) -> None:
    story = good()
    starve(story, "n1 n2 n3", 0.05)
    story.lead("n1", epoch=2, at=7.8)
    verdict = story.check(tmp_path)
    assert "unique-leader" in broken(verdict)


def test_a_host_that_is_not_of_the_ensemble_cannot_be_starved(tmp_path: Path) -> None:
    story = good()
    story.add("n9", "info", "starved", {}, at=3.0)
    with pytest.raises(Exception, match="'n9' reports 'starved', but it is not a host of the run's ensemble"):
        check(story.write(tmp_path / "history.jsonl"))


def test_a_delay_that_no_float_can_hold_is_refused() -> None:
    with pytest.raises(msgspec.ValidationError, match="longest_ns"):
        msgspec.convert({"longest_ns": 10**400}, Recovered)
