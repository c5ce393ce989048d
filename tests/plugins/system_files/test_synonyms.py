"""A system file may say "term" wherever a name has "epoch"."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone import systems
from tests.support.toml_systems import load_system, refused

SYSTEM = r"""start = "thingd"
{word}_word = "view"
[patterns]
leads = 'leads (?P<{word}>\d+)'
{word} = {{ when = "view", {word} = "view" }}
[guarantees]
unique-leader = "always"
"""


@pytest.mark.parametrize("word", ["epoch", "term"])
def test_the_keys_and_groups_of_a_system_file(word: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    system = load_system(tmp_path, SYSTEM.format(word=word))
    parser = system.server("n1").parser()
    reports = [report for line in ("leads 3", '{"view": 4}') for report in parser.parse(line)]
    states = [(report.role, report.epoch) for report in reports if isinstance(report, systems.StateReport)]
    assert states == [("LEADING", 3), ("FOLLOWING", None)]
    assert system.profile().words.epoch == "view"
    assert capsys.readouterr().err == ""


def test_mistakes_in_a_system_file_are_found_under_either_word(tmp_path: Path) -> None:
    both = 'epoch_word = "view"\n' + SYSTEM.format(word="term")
    (problem,) = refused(tmp_path, both)
    assert problem.startswith("3: term_word: ")
    assert "epoch_word" in problem
