"""What counts as a failover, and what a run without one comes to (docs/judging.md, "Failovers")."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.verdict import Verdict, check
from tests.checker.lease_story import LeaseStory, handover
from tests.checker.story import Story, cut, good

Faults = list[tuple[str, list[dict[str, Any]]]]
SLOW_LEADER = ("cpu-throttle", [{"cpu": ["n3"]}])


def judged(story: Story, folder: Path) -> Verdict:
    return check(story.write(folder / "history.jsonl"))


def election_after(faults: Faults, winner: str, **run: Any) -> Story:
    """n3 leads.  After these brief faults, `winner` is elected."""
    story = Story(3, unjudged=["durability"], **run)
    story.elect("n3", epoch=1, at=0.5)
    for number, (kind, effects) in enumerate(faults):
        story.fault(f"f{number}", kind, effects, begin=2 + number / 10, end=2.5)
    for host in story.hosts:
        story.state(host, at=2.3)
    story.elect(winner, epoch=2, at=2.6)
    for at, phase in enumerate(("majority", "everyone", "end"), 5):
        story.phase(phase, at=at)
    story.end(at=9)
    return story


@pytest.mark.parametrize(
    ("faults", "winner", "failovers"),
    [
        ([("partition", cut("n3", "n1 n2"))], "n2", 1),
        ([("pause", [{"paused": ["n3"]}])], "n2", 1),
        ([SLOW_LEADER], "n2", 1),
        ([("partition", cut("n3", "n1 n2"))], "n3", 0),
        ([("partition", cut("n1", "n2 n3"))], "n2", 0),
        ([("step-down", [])], "n2", 0),
        ([SLOW_LEADER, ("step-down", [])], "n2", 0),
    ],
)
def test_a_fault_must_take_the_leader_away(faults: Faults, winner: str, failovers: int, tmp_path: Path) -> None:
    default = judged(election_after(faults, winner, default_faults=True, known_limits=[]), tmp_path)
    assert (default.failovers, default.valid) == (failovers, True if failovers else "unknown")
    assert [reason.code for reason in default.unknown] == ["no-failover"] * (not failovers)
    assert default.valid_among_many is True
    chosen = judged(election_after(faults, winner, known_limits=[]), tmp_path)
    assert (chosen.valid, "no failover was tested" in chosen.headline) == (True, not failovers)


def test_a_fault_that_was_not_verified_makes_no_failover(tmp_path: Path) -> None:
    for story in (good(), handover()):
        assert judged(story, tmp_path).failovers == 1
        for op in story.ops:
            if op.process == "nemesis":
                op.value.pop("evidence", None)
        verdict = judged(story, tmp_path)
        assert (verdict.failovers, verdict.valid_among_many) == (0, "unknown")


@pytest.mark.parametrize(
    ("story", "advice"),
    [
        (good(default_faults=True, unjudged=["convergence"]), "add convergence = "),
        (handover(run={"default_faults": True, "unjudged": ["takeover"]}), "add takeover = "),
    ],
)
def test_a_failover_without_a_bound_does_not_count(story: Story, advice: str, tmp_path: Path) -> None:
    verdict = judged(story, tmp_path)
    assert (verdict.valid, verdict.to_dict()["failovers"]) == ("unknown", 0)
    assert advice in verdict.headline


@pytest.mark.parametrize(("victim", "at", "valid"), [("n2", 10, True), ("n4", 10, "unknown"), ("n2", 30, "unknown")])
def test_a_lease_that_is_handed_over_freely_is_no_failover(victim: str, at: int, valid: Any, tmp_path: Path) -> None:
    story = LeaseStory(run={"default_faults": True})
    story.acts("n2", 1, 17)
    story.cut_off(victim, at, at + 30)
    story.acts("n3", 20, 90)
    assert judged(story.finish(90), tmp_path).valid == valid


def test_the_headline_names_the_services_of_the_members(tmp_path: Path) -> None:
    story = good(ensemble={f"n{sid}": {"sid": sid, "system": f"dcs{sid}"} for sid in (1, 2, 3)})
    assert judged(story, tmp_path).headline == "Valid: dcs1, dcs2 and dcs3 broke no promise in 1 failover"
