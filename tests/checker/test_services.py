"""A service that exits by itself acquits of outages and crashes, and of nothing else.  The referee judges each, too."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.verdict import Verdict
from tests.checker.story import Story, good

RAN = {"store": {"host": "n4"}}
EXITED = {"store": {"host": "n4", "exits": 2, "restarted": True, "last_line": "out of memory"}}


def judged(story: Story, folder: Path, **end: Any) -> Verdict:
    story.entries = [entry for entry in story.entries if entry[2].f != "end"]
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


def test_two_leaders_stay_a_violation(tmp_path: Path) -> None:
    story = good()
    story.lead("n1", 2, at=4.5)
    assert "unique-leader" in judged(story, tmp_path, services=EXITED).broken


def test_a_valid_run_says_what_exited(tmp_path: Path) -> None:
    verdict = judged(good(), tmp_path, services=EXITED, setup_exits={"n2": 3})
    assert verdict.valid is True
    assert "store exited by itself 2 times ('out of memory'), and was restarted" in verdict.summary
    assert "n2 3 times" in verdict.summary
