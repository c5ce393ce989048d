"""A host that does not get the processor: its server is not accused of being late, and everybody else still is."""

from __future__ import annotations

import doctest
from pathlib import Path

import msgspec
import pytest

import checker.excuses
from checker.verdict import Verdict, check
from checker.vocabulary import Recovered
from tests.checker.story import CONVERGENCE_S, STEPPING_DOWN_S, Story, cut, good
from tests.checker.test_fitness import Told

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
        story.tell(host, "info", "starved", {"late_ns": 400_000_000}, at=begin, time_error=200_000)
        if end is not None:
            value = {"lasted_ns": round((end - begin) * 1e9), "longest_ns": 700_000_000}
            story.tell(host, "info", "recovered", value, at=end, host_time=round(end * 1e9), time_error=200_000)


def broken(verdict: Verdict) -> set[str]:
    return set(verdict.broken)


def test_the_docs_of_the_module_are_right() -> None:
    assert doctest.testmod(checker.excuses).failed == 0


def test_a_host_is_fit_again_when_it_has_recovered() -> None:
    told = Told()
    assert told.majority == "n1 n2 n3"
    told("n2", "info", "starved", {"late_ns": 5})
    assert told.majority is None, "n2 may join late"
    told("n2", "info", "starved", None)
    told("n1", "info", "recovered", {})
    assert told.majority is None
    told("n2", "info", "recovered", None)
    assert told.majority == "n1 n2 n3"


def test_a_starved_host_that_is_cut_off_spares_nobody_else() -> None:
    told = Told()
    told.fault("ok", "start", ALONE)
    told("n3", "info", "starved", {})
    assert told.majority == "n1 n2"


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
        starved = story.tell(host, "info", "starved", {"late_ns": 10**9}, at=1.6 + CONVERGENCE_S, time_error=200_000)
        starved.time = 1_100_000_000
        story.tell(host, "info", "recovered", {}, at=2.6 + CONVERGENCE_S)
    story.end(at=9.0)
    verdict = story.check(tmp_path)
    assert broken(verdict) == set()
    assert not any("late" in reason for reason in verdict.reasons), "a report without host_time is in its order"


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
    assert "every host was starved of the processor for as long as its server took part" in verdict.reasons
    assert "every host was starved" in verdict.summary


def test_an_act_in_which_a_host_was_starved_shows_nothing_and_says_why(tmp_path: Path) -> None:
    story = good()
    starve(story, "n2", 4.5, 7.3)
    verdict = story.check(tmp_path)
    assert verdict.valid == "unknown"
    (reason,) = verdict.reasons
    assert "in phase 'majority'" in reason
    assert reason.endswith("(n2 did not get the processor then)")


def test_a_host_that_was_starved_for_a_while_leaves_a_note(tmp_path: Path) -> None:
    story = good()
    starve(story, "n2", 3.0, 3.5)
    starve(story, "n2", 4.0, 4.25)
    verdict = story.check(tmp_path)
    assert verdict.valid is True
    assert verdict.notes == [
        "n2 was starved of the processor for 0.75 s (2 times; late by up to 0.7 s), so its server was not judged by "
        "time then"
    ]


def test_safety_needs_no_processor(tmp_path: Path) -> None:
    story = good()
    starve(story, "n1 n2 n3", 0.05)
    story.lead("n1", epoch=2, at=7.8)
    verdict = story.check(tmp_path)
    assert "unique-leader" in broken(verdict)


def test_a_host_that_is_not_of_the_ensemble_cannot_be_starved(tmp_path: Path) -> None:
    story = good()
    story.tell("n9", "info", "starved", {}, at=3.0)
    with pytest.raises(Exception, match="'n9' reports 'starved', but it is not a host of the run's ensemble"):
        check(story.write(tmp_path / "history.jsonl"))


def test_a_delay_that_no_float_can_hold_is_refused() -> None:
    with pytest.raises(msgspec.ValidationError, match="longest_ns"):
        msgspec.convert({"longest_ns": 10**400}, Recovered)
