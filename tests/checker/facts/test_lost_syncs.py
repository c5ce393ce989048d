"""Which violations a disk that loses synced data excuses."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.checker.story import Story, good


def lost_sync(story: Story, fault: str, answer: str, at: float) -> None:
    value = {"fault": fault, "step": "start", "effects": [], "forgets": True}
    story.add("nemesis", "invoke", "disk-lying", value, at=at)
    if answer:
        story.add("nemesis", answer, "disk-lying", value, at=at + 0.5)


@pytest.mark.parametrize("answers", [["ok"], ["info"], [""], ["fail"], ["fail", "ok"], ["ok", "fail"]], ids="+".join)
def test_a_lost_sync_excuses_a_loss_unless_its_start_failed(tmp_path: Path, answers: list[str]) -> None:
    story = good()
    story.read_all("n1", [[2, 5]], at=8.5)
    for number, answer in enumerate(answers):
        lost_sync(story, f"lie{number}", answer, at=3 + number / 10)
    assert story.check(tmp_path).valid == (False if answers == ["fail"] else "unknown")


@pytest.mark.parametrize(("at", "broken"), [(2, []), (8, ["convergence"])])
def test_a_lost_sync_does_not_excuse_a_bound_that_ran_out_before_it(
    tmp_path: Path, at: float, broken: list[str]
) -> None:
    story = Story(3)
    lost_sync(story, "lie", "ok", at)
    story.elect("n3", epoch=1, at=10)
    story.end(at=11)
    assert story.check(tmp_path).broken == broken
