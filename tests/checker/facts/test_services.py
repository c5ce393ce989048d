"""A service's failure casts doubt on the outages and crashes of its users, for a time, and on nothing else."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.verdict import Verdict
from onethrone.harness.report.outputs.page import write_report
from tests.checker.gray_story import outage
from tests.checker.lease_story import LeaseStory
from tests.checker.story import Story, cut, good

RAN = {"store": {"host": "n4"}}
EXITED = {"store": {"host": "n4", "exits": 2, "restarted": True, "last_line": "out of memory"}}


def judged(story: Story, folder: Path, **end: Any) -> Verdict:
    story.entries = [entry for entry in story.entries if entry[2].f != "end"]
    if end["services"] is EXITED:
        story.add("controller", "info", "service-exited", {"service": "store"}, at=2.5)
    story.end(at=9.0, **end)
    return story.check(folder)


def crashed() -> Story:
    story = Story(3)
    story.elect("n3", epoch=1, at=0.5)
    story.add("n1", "info", "stopped", {"how": "exit", "code": 2, "restarts": True}, at=2)
    return story


@pytest.mark.parametrize(("story", "promise"), [(Story(3), "convergence"), (crashed(), "no-crash")])
def test_a_server_is_not_accused_of_what_a_service_may_have_caused(story: Story, promise: str, tmp_path: Path) -> None:
    assert judged(story, tmp_path, services=RAN).broken == [promise]
    verdict = judged(story, tmp_path, services=EXITED)
    assert verdict.valid == "unknown"
    assert (promise, "service-exited") in [(reason.promise, reason.code) for reason in verdict.unknown]


def served(used_by: list[str]) -> Story:
    """n1 crashes at 20 s, and nobody leads from 3 s to 30 s.  The bound is about 10 s."""
    ensemble: dict[str, Any] = {f"n{sid}": {"sid": sid} for sid in (1, 2, 3)}
    ensemble["n4"] = {"sid": 4, "role": "service", "name": "store", "used_by": used_by}
    ensemble["n5"] = {"sid": 5, "role": "service", "name": "proxy", "used_by": ["n1"]}
    story = outage(ensemble=ensemble)
    story.add("n1", "info", "child-exited", {"how": "signal", "code": 11}, at=20)
    return story


BOTH = ["convergence", "no-crash"]


@pytest.mark.parametrize(
    ("used_by", "connects", "back_at", "broken"),
    [
        (["n1"], None, 15, []),
        (["n1"], None, 4, BOTH),
        ([], None, 15, BOTH),
        (["n2"], None, 15, ["no-crash"]),
        ([], "n1", 15, []),
        ([], "n5", 15, []),
    ],
)
def test_an_exit_concerns_only_its_users_and_only_until_one_bound_after_the_restart(
    used_by: list[str], connects: str | None, back_at: int, broken: list[str], tmp_path: Path
) -> None:
    story = served(used_by)
    for f, at in (("service-exited", 3), ("service-started", back_at)):
        story.add("controller", "info", f, {"service": "store"}, at=at)
    if connects:
        story.add("controller", "info", "connected", {"host": connects, "to": "n4"}, at=40)
    verdict = story.check(tmp_path)
    assert sorted(verdict.broken) == broken
    assert {one.promise for one in verdict.unknown if one.code == "service-exited"} >= set(BOTH) - set(broken)


@pytest.mark.parametrize(
    ("effects", "broken"),
    [([{"down": ["n4"]}], []), (cut("n1", "n4"), []), (cut("n2", "n4"), ["no-crash"]), (cut("n3", "n4"), BOTH)],
)
def test_a_fault_on_a_service_concerns_the_users_that_it_cuts_off(
    effects: Any, broken: list[str], tmp_path: Path
) -> None:
    story = served(["n1", "n2"])
    story.fault("f1", "some", effects, 2, 28)
    verdict = story.check(tmp_path)
    assert sorted(verdict.broken) == broken
    assert {one.promise for one in verdict.unknown if one.code == "service-faulted"} >= set(BOTH) - set(broken)
    assert write_report(tmp_path, verdict, tmp_path / "report.html", "").exists()


def test_two_leaders_stay_a_violation(tmp_path: Path) -> None:
    story = good()
    story.lead("n1", 2, at=4.5)
    assert "unique-leader" in judged(story, tmp_path, services=EXITED).broken


def test_a_valid_run_says_what_exited(tmp_path: Path) -> None:
    verdict = judged(good(), tmp_path, services=EXITED, setup_exits={"n2": 3})
    assert verdict.valid is True
    assert "out of memory" in verdict.summary
    assert "n2 3 times" in verdict.summary
    assert "out of memory" in write_report(tmp_path, verdict, tmp_path / "report.html", "").read_text()


@pytest.mark.parametrize("is_cut_off", [False, True])
@pytest.mark.parametrize(("exits_at", "broken"), [(5, []), (11, ["no-crash"]), (20, ["convergence", "no-crash"])])
def test_an_exit_excuses_nothing_that_came_before_it(
    exits_at: int, broken: list[str], is_cut_off: bool, tmp_path: Path
) -> None:
    """n1 crashes at 3.5 s, and the bound runs out at about 13 s."""
    story = outage()
    story.add("n1", "info", "stopped", {"how": "exit", "code": 2}, at=3.5)
    story.started("n1", at=3.6)
    story.state("n1", at=3.7)
    story.add("controller", "info", "service-exited", {"service": "store"}, at=exits_at)
    story.entries = [entry for entry in story.entries if not (is_cut_off and entry[2].f == "end")]
    assert sorted(story.check(tmp_path).broken) == broken


@pytest.mark.parametrize(("exits_at", "broken"), [(12, []), (60, ["takeover"])])
def test_the_same_holds_for_a_takeover(exits_at: int, broken: list[str], tmp_path: Path) -> None:
    story = LeaseStory()
    story.acts("n2", 1, 10)
    story.kill("n2", 10.1, 100)
    story.add("controller", "info", "service-exited", {"service": "proxy"}, at=exits_at)
    story.acts("n3", 70, 120)
    assert story.finish(120).check(tmp_path).broken == broken


@pytest.mark.parametrize(
    ("must_recover", "led_at", "valid"), [(True, 71.5, True), (True, None, "unknown"), (False, None, True)]
)
def test_without_a_bound_a_cluster_must_still_recover(
    must_recover: bool, led_at: float | None, valid: Any, tmp_path: Path
) -> None:
    story = outage(until=led_at or 1000, unjudged=["durability", "convergence"], must_recover=must_recover)
    story.entries = [entry for entry in story.entries if entry[0] < 100]
    story.fault("f1", "pause", [{"paused": ["n3"]}], 2, 4)
    verdict = story.check(tmp_path)
    assert (verdict.valid, [reason.code for reason in verdict.unknown]) == (
        valid,
        ["no-recovery"] * (valid is not True),
    )


@pytest.mark.parametrize(
    ("names", "differs", "valid"),
    [
        (["pg1", "pg2"], {}, "unknown"),
        (["app"], {"succeeded": False}, "unknown"),
        (["job"], {}, True),
        (["app1", "app2"], {"longest_up_s": 12}, True),
        (["chart1", "chart2"], {"uses_servers": False}, True),
    ],
)
def test_a_restart_loop_is_in_the_headline(
    names: list[str], differs: dict[str, Any], valid: Any, tmp_path: Path
) -> None:
    loop = {"restarts": 3, "longest_up_s": 2, "succeeded": True, "uses_servers": True} | differs
    verdict = judged(good(), tmp_path, services={name: {"loop": loop} for name in names})
    assert (verdict.valid, [one.code for one in verdict.unknown]) == (valid, ["never-stayed-up"] * (valid is not True))
    assert verdict.headline.startswith(f"Valid, but {names[0]}" if valid is True else f"Unknown: {names[0]}")
    assert f"in a restart loop ({3 * len(names)} restarts)" in verdict.headline
    assert verdict.summary.startswith(verdict.headline)
