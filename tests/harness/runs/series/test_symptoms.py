"""Which symptoms of a failed run its shrunk case no longer shows."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from onethrone.checker import catalog
from onethrone.checker.model.results import ViolationRecord
from onethrone.checker.verdict import check
from onethrone.harness.results import verdict_file
from onethrone.harness.runs.series.symptoms import missing_symptoms
from tests.support.paths import HISTORIES


def run_with(folder: Path, *violations: str) -> Path:
    """A run's folder with these violations, each given by its code and its servers."""
    verdict = check(HISTORIES / "good-run.jsonl")
    records = [
        ViolationRecord(str(catalog.guarantee_of(code)), "it broke", [], servers, [], 1, code=code)
        for code, *servers in map(str.split, violations)
    ]
    results = [
        replace(one, violations=[each for each in records if each.guarantee == one.name]) for one in verdict.results
    ]
    folder.mkdir()
    verdict_file.write(replace(verdict, results=results), folder / "results.json")
    return folder


@pytest.mark.parametrize(
    ("original", "shrunk", "missing"),
    [
        (
            ["not-following n1", "not-following n3"],
            ["not-following n2"],
            ["a member did not follow the leader (n1 and n3 originally, but only 1 server now)"],
        ),
        (["not-following n1", "not-following n1"], ["not-following n2"], []),
        (["no-leader n1 n2 n3 n4 n5"], ["no-leader n1 n2", "lost-write n1"], []),
        (["lost-write n1", "cannot-start n2"], ["lost-write n1"], ["a server could not restart"]),
    ],
)
def test_a_symptom_is_missing_if_its_code_or_one_of_its_broken_servers_is(
    tmp_path: Path, original: list[str], shrunk: list[str], missing: list[str]
) -> None:
    assert missing_symptoms(run_with(tmp_path / "a", *original), [run_with(tmp_path / "b", *shrunk)]) == missing


def test_nothing_is_missing_if_another_case_shows_it_or_a_run_cannot_be_read(tmp_path: Path) -> None:
    original = run_with(tmp_path / "a", "lost-write n1", "cannot-start n2")
    first, second = run_with(tmp_path / "b", "lost-write n1"), run_with(tmp_path / "c", "cannot-start n1")
    assert missing_symptoms(original, [first, second]) == []
    assert missing_symptoms(original, [first, tmp_path / "deleted"]) == []
