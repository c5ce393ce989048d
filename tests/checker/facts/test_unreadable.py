"""A line that could not be used may have said anything: its host's events are missing."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.checker.history_builder import good
from tests.checker.led_history import led


def test_a_line_that_could_not_be_used_makes_the_verdict_inconclusive_though_the_counts_agree(tmp_path: Path) -> None:
    builder = good()
    builder.add("n2", "info", "unreadable", {"line": "{", "why": "it is cut"}, at=2.0)
    verdict = builder.check(tmp_path)
    assert (verdict.valid, list(verdict.violated)) == ("unknown", [])
    assert "1 line from n2 could not be parsed (it is cut)" in verdict.reasons


@pytest.mark.parametrize(
    ("value", "why"), [({"why": "x\n" * 500}, f" ({'x ' * 98}x...)"), ({"why": 7}, ""), (None, "")], ids=range(3)
)
def test_the_verdict_gives_the_first_reason_in_one_short_line(value: object, why: str, tmp_path: Path) -> None:
    builder = good()
    builder.add("n2", "info", "unreadable", value, at=2.0)
    builder.add("n2", "info", "unreadable", {"line": "{", "why": "it is cut"}, at=2.1)
    assert f"2 lines from n2 could not be parsed{why}" in builder.check(tmp_path).reasons


@pytest.mark.parametrize("unreadable", [False, True])
def test_a_second_leader_after_an_unreadable_line_is_seen(unreadable: bool, tmp_path: Path) -> None:
    builder = led()
    if unreadable:
        builder.add("n2", "info", "unreadable", {"line": "{", "why": "it is cut"}, at=1.9)
    builder.elect("n2", epoch=1, at=2.1)
    builder.end(at=9.0)
    assert "unique-leader" in builder.check(tmp_path).violated
