"""What version 0.1 saved under the name of `best-history`, which is now two promises, can still be used."""

from __future__ import annotations

import json
from pathlib import Path

import msgspec
import pytest

from onethrone.harness.campaign.outcome import Signature
from onethrone.harness.shrink import case_file, shrink
from onethrone.harness.simulator.source_run import load_source_run
from tests.support.paths import TESTS

CASES = TESTS / "bugs"


@pytest.mark.parametrize("bug", ["ahead-follower-accepted", "trunc-skipped"])
def test_a_case_that_names_the_old_promise_fails_with_its_bug_and_passes_without(bug: str) -> None:
    text = (CASES / f"{bug}.json").read_text(encoding="utf-8")
    new = case_file.parse(text).promise
    case = case_file.parse(text.replace(f'"promise": "{new}"', '"promise": "best-history"'))
    assert case.promise == new
    assert case.promise in case.run().broken
    assert case.promise not in case.run(bug="").broken


@pytest.mark.slow
def test_a_run_that_broke_the_old_promise_is_shrunk_to_the_part_that_breaks(tmp_path: Path) -> None:
    folder = tmp_path / "run"
    folder.mkdir()
    case_file.load(CASES / "trunc-skipped.json").run(save_to=folder)
    results = json.loads((folder / "results.json").read_text()) if (folder / "results.json").exists() else {}
    violation = {"time": 1, "ops": [1]}
    results["results"] = {"best-history": {"valid": False, "judged": True, "violations": [violation]}}
    (folder / "results.json").write_text(json.dumps(results))
    assert load_source_run(folder).broken == ("leader-history", "durability")
    done = shrink(folder, tmp_path / "small", runs_max=8, log=lambda text: None, promise="best-history")
    assert done.promise == "durability"
    assert done.story.startswith("Lost ")


def test_a_group_of_a_campaign_that_0_1_began_keeps_its_key() -> None:
    old = msgspec.json.decode(
        b'{"promise":"best-history","shape":"N committed value is lost on HOST: N","system":"onethrone","bug":""}',
        type=Signature,
    )
    assert old.key == "best-history|N committed value is lost on HOST: N|onethrone|"
