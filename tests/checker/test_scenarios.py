"""Which scenarios a history has reached.  Each sign has a story that shows it, and one that just misses it."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.scenarios import Reach
from onethrone.checker.signs import SIGNS
from onethrone.nemesis.scenarios import Sign
from tests.checker.primary_story import PrimaryStory
from tests.checker.story import Story, cut


def led_by_n1(*signs: str, **run: Any) -> Story:
    story = Story(3, scenarios={"it": signs}, **run)
    story.elect("n1", epoch=1, at=0.5)
    return story


def isolate(story: Story, host: str, begin: float, end: float, scenario: str = "it.1") -> None:
    others = " ".join(other for other in story.hosts if other != host)
    story.fault(f"f{begin}", "partition", cut(host, others), begin, end, scenario=scenario)


def kill(story: Story, host: str, begin: float, end: float) -> None:
    story.fault(f"f{begin}", "kill", [{"down": [host]}], begin, end, scenario="it.1")
    story.stopped(host, begin + 0.01)
    story.started(host, end + 0.01)


def with_evidence(story: Story, kind: str, effect: dict[str, Any], **evidence: Any) -> None:
    story.fault("f1", kind, [effect], 5, 9, scenario="it.1")
    story.entries[-1][2].value["evidence"] = {"n2": evidence}


def remove(story: Story, host: str, at: float, outcome: str, via: str = "n1") -> None:
    story.fault(host, "remove-member", [], at, at + 0.2, scenario="it.1")
    change = {"change": host, "action": "remove", "host": host, "fault": host, "via": via}
    story.add("controller", "invoke", "reconfigure", change, at=at + 0.05)
    story.add("controller", outcome, "reconfigure", change, at=at + 0.1)


def failover(story: Story, hits: bool) -> None:
    isolate(story, "n1" if hits else "n3", 5, 9)
    story.elect("n2", epoch=2, at=7, voters="n2 n3")


def restart_in_election(story: Story, hits: bool) -> None:
    kill(story, "n1", 5, 6)
    story.state("n2", at=5.5)
    story.state("n3", at=5.5)
    kill(story, "n3", 6.5, 7 if hits else 9)
    story.elect("n2", epoch=2, at=8, voters="n1 n2")


def stale_voter(story: Story, hits: bool) -> None:
    kill(story, "n3", 5, 10 if hits else 6.5)
    story.create(1, at=6)
    kill(story, "n1", 9.99, 12)


def contested(story: Story, hits: bool) -> None:
    isolate(story, "n1", 5, 9)
    story.elect("n2", epoch=3 if hits else 2, at=7, voters="n2 n3")


def handover(story: Story, hits: bool) -> None:
    story.fault("f1", "step-down", [], 5, 5.1, hosts=["n1"], scenario="it.1")
    story.elect("n2", epoch=2, at=6, voters="n2 n3")
    isolate(story, "n1", 5.5 if hits else 6.5, 9)


def tail(story: Story, hits: bool) -> None:
    isolate(story, "n1", 5, 9)
    story.create(1, at=5.5, type="info" if hits else "fail")


def leaders_in_a_row(story: Story, hits: bool) -> None:
    tail(story, hits=True)
    story.elect("n2", epoch=2, at=7, voters="n2 n3")
    isolate(story, "n2", 8, 10)
    story.create(2, at=8.5, type="info", server="n2" if hits else "n3")


def absentee_led(story: Story, hits: bool) -> None:
    isolate(story, "n2", 5, 6)
    isolate(story, "n3", 7, 8)
    story.elect("n2" if hits else "n3", epoch=2, at=9)


def snapshot(story: Story, hits: bool) -> None:
    isolate(story, "n2", 5, 6)
    isolate(story, "n3", 8, 9, "another.2")
    story.add("n2", "info", "snapshot", {}, at=7 if hits else 10)


def held_sync(story: Story, hits: bool) -> None:
    with_evidence(story, "disk-slow", {"disk": ["n2"]}, syncs=3, killed=int(hits))
    kill(story, "n2", 6, 7)


def recovering(story: Story, hits: bool) -> None:
    kill(story, "n2", 5, 6)
    story.follow("n2", "n1", 1, at=9 if hits else 6.5)
    kill(story, "n2", 7, 8)


def long_cut(story: Story, hits: bool) -> None:
    isolate(story, "n2", 5, 35 if hits else 25)


def whole_bound(story: Story, hits: bool) -> None:
    story.fault("f1", "loss", [{"degraded": {"n2": ["n1"]}}], 5, 35 if hits else 6, scenario="it.1")


def wrong_name(story: Story, hits: bool) -> None:
    with_evidence(story, "dns", {"names": {"n2": ["n1"]}}, lookups=int(hits), looked_up={"n1": 1} if hits else {})
    kill(story, "n2", 6, 7)


def member_change(story: Story, hits: bool) -> None:
    remove(story, "n3", 5, "ok" if hits else "fail")
    for host in ("n1", "n2") if hits else ():
        story.add(host, "info", "members", {"voters": ["n1", "n2"]}, at=6)


def overlapping_changes(story: Story, hits: bool) -> None:
    remove(story, "n3", 5, "info" if hits else "fail")
    remove(story, "n2", 6, "fail")


def change_at_deposed(story: Story, hits: bool) -> None:
    isolate(story, "n1", 5, 9)
    remove(story, "n3", 6, "info", via="n1" if hits else "n2")


def deciders_out(story: PrimaryStory, hits: bool) -> None:
    story.fault("f1", "pause", [{"paused": ["d1", "d2"] if hits else ["d1"]}], 5, 9, scenario="it.1")


def decider_with_primary(story: PrimaryStory, hits: bool) -> None:
    sides = ("n1 d1", "n2 d2 d3") if hits else ("n1", "n2 d1 d2 d3")
    story.fault("f1", "partition", cut(*sides), 5, 9, scenario="it.1")


def decider_lost(story: PrimaryStory, hits: bool) -> None:
    story.fault("f1", "kill", [{"down": ["d1"]}], 3, 9 if hits else 6, scenario="it.1")
    kill(story, "n1", 5, 9)
    story.promote("n2", 7)


def lagging_replica(story: PrimaryStory, hits: bool) -> None:
    story.fault("f1", "partition", cut("n1", "n2"), 3, 6 if hits else 4, scenario="it.1")
    kill(story, "n1", 5, 9)


@pytest.mark.parametrize("hits", [True, False])
@pytest.mark.parametrize("sign", SIGNS)
def test_a_scenario_is_reached_only_if_the_history_shows_its_point(sign: str, hits: bool, tmp_path: Path) -> None:
    is_of_primary = sign.startswith(("decider", "lagging"))
    story = PrimaryStory(2, {"scenarios": {"it": [sign]}}) if is_of_primary else led_by_n1(sign)
    tell: Callable[[Story, bool], None] = globals()[sign.replace("-", "_")]
    tell(story, hits)
    story.end(at=40)
    verdict = story.check(tmp_path)
    assert verdict.scenarios == {"it": Reach(1, 1) if hits else Reach(1, 0, sign)}
    assert ("it" in verdict.untestable.scenarios) != hits


def refused_handover(story: Story) -> None:
    for outcome in ("invoke", "fail"):
        value = {"fault": "f1", "step": "start", "hosts": ["n1"], "scenario": "it.1"}
        story.add("nemesis", outcome, "step-down", value, at=5)
    isolate(story, "n3", 4, 5)
    isolate(story, "n1", 5.5, 9)


def removals_in_turn(story: Story) -> None:
    remove(story, "n3", 5, "ok")
    remove(story, "n2", 6, "ok")


def unreported_recovery(story: Story) -> None:
    kill(story, "n2", 5, 6)
    kill(story, "n2", 30, 31)


@pytest.mark.parametrize(
    ("sign", "tell"),
    [("handover", refused_handover), ("overlapping-changes", removals_in_turn), ("recovering", unreported_recovery)],
)
def test_what_only_resembles_a_sign_does_not_count(sign: str, tell: Callable[[Story], None], tmp_path: Path) -> None:
    tell(story := led_by_n1(sign))
    story.end(at=40)
    assert story.check(tmp_path).scenarios == {"it": Reach(1, 0, sign)}


def test_the_nemesis_and_the_checker_know_the_same_signs() -> None:
    assert {sign.key for sign in Sign} == set(SIGNS)


def test_each_occurrence_counts_once_and_only_with_a_verified_fault(tmp_path: Path) -> None:
    story = led_by_n1()
    isolate(story, "n2", 5, 6)
    isolate(story, "n3", 7, 8)
    for outcome in ("invoke", "fail"):
        story.add("nemesis", outcome, "kill", {"fault": "f9", "step": "start", "scenario": "it.2"}, at=9)
    assert story.check(tmp_path).scenarios == {"it": Reach(2, 1)}


def test_a_scenario_that_was_impossible_or_not_drawn_is_among_what_was_not_tested(tmp_path: Path) -> None:
    verdict = led_by_n1(impossible_scenarios={"long-cut": "it needs a partition"}).check(tmp_path)
    assert list(verdict.untestable.scenarios) == ["it", "long-cut"]
    assert verdict.untestable.scenarios["long-cut"] == "it needs a partition"
    assert "long cut" in verdict.summary
