"""Sums and products of settings in a system file."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.plugins.system_files.placeholders import with_settings
from onethrone.plugins.system_files.schema import read

THING = """
start = "thingd"
detect_s = "{1.2 * election_s}"
settings.election_s = 10
patterns.leads = "I lead"
guarantees.convergence = "{3 * election_s + 15}s"
"""


def test_deadlines_follow_from_a_setting(tmp_path: Path) -> None:
    path = tmp_path / "thing.toml"
    path.write_text(THING)
    default, changed = read(path), read(path, {"election_s": 0.1})
    assert (default.detect_s, default.deadline_s("convergence")) == (12, 45)
    assert (changed.detect_s, changed.deadline_s("convergence")) == (0.12, 15.3)


@pytest.mark.parametrize("text", ["{1 + 2}", "{n+1}", "{ n + 1 }", "${n + 1}", "{n + m}", "{word * 2}", "{flag + 1}"])
def test_other_braces_are_left_alone(text: str) -> None:
    assert with_settings({"start": text}, {"n": 1, "word": "7", "flag": True})["start"] == text
