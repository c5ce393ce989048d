"""A line that could not be used may have said anything: its host's events are missing."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.checker.led_history import led
from tests.checker.story import good


def test_a_line_that_could_not_be_used_makes_the_verdict_unknown_though_the_counts_agree(tmp_path: Path) -> None:
    story = good()
    story.add("n2", "info", "unreadable", {"line": "{", "why": "it is cut"}, at=2.0)
    verdict = story.check(tmp_path)
    assert (verdict.valid, list(verdict.broken)) == ("unknown", [])
    assert "1 line of n2 could not be used" in verdict.reasons


@pytest.mark.parametrize("unreadable", [False, True])
def test_a_second_leader_after_an_unreadable_line_is_seen(unreadable: bool, tmp_path: Path) -> None:
    story = led()
    if unreadable:
        story.add("n2", "info", "unreadable", {"line": "{", "why": "it is cut"}, at=1.9)
    story.elect("n2", epoch=1, at=2.1)
    story.end(at=9.0)
    assert "unique-leader" in story.check(tmp_path).broken
