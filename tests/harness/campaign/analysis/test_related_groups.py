"""A group that is split into two cards lends neither of them the other's figures."""

from __future__ import annotations

import contextlib
import shutil
from pathlib import Path
from typing import Any

import pytest

from onethrone.harness.campaign.analysis import results
from onethrone.harness.campaign.analysis.failure_details import FailureDetails
from onethrone.harness.campaign.journal import CampaignJournal
from tests.support.campaign_folders import WITH_FAST_VARIANTS, counted_campaign, run_of_target, saved_in
from tests.support.paths import RECORDED

pytestmark = pytest.mark.needs_plugins

BOTH = ("epoch-decreased", "stale-read")


def cards(
    folder: Path, runs: list[tuple[str, ...]], fault_types: dict[str, str], **search: Any
) -> dict[str, FailureDetails]:
    """Each run is a target and its codes.  `fault_types` has the only fault of each smallest case of g1."""
    outcomes = [run_of_target(*run) for run in runs]
    saved_in("runs/h00001", outcomes[0][1])
    campaign = counted_campaign(folder / "nightly", WITH_FAST_VARIANTS[:2], *outcomes)
    shutil.copy(RECORDED / "forgets-term.jsonl.gz", campaign / "runs/h00001/history.jsonl.gz")
    cases = [{"guarantee": guarantee, "fault_types": [fault_type]} for guarantee, fault_type in fault_types.items()]
    with contextlib.closing(CampaignJournal(campaign)) as journal:
        shrink = {"ok": True, "status": "shrunk", "complete": True, "cases": cases}
        journal.write("count", id="g1-shrink", result=shrink | search)
    return {card.failure.id: card for card in results.read(campaign).failures}


def test_each_card_has_its_own_cases_and_says_whose_search_it_was(tmp_path: Path) -> None:
    fault_types = {"epochs": "kill", "mine": "kill", "linearizable-reads": "pause"}
    split = cards(
        tmp_path, [("pysyncobj", *BOTH)], fault_types, guarantee="epochs", message="It failed in 3 of 3 runs."
    )
    assert [each.case.guarantee for each in split["g1"].cases] == ["epochs", "mine"]
    assert split["g1b"].shrink == "Shrinking focused on the epochs violation. It failed in 3 of 3 runs."


@pytest.mark.slow
@pytest.mark.parametrize(("fault_type", "name", "is_known"), [("pause", "g1b", False), ("kill", "g1", True)])
def test_a_card_does_not_take_the_known_bug_of_another(
    fault_type: str, name: str, is_known: bool, tmp_path: Path
) -> None:
    split = cards(tmp_path, [("pysyncobj", *BOTH)], {"epochs": "kill", "linearizable-reads": fault_type})
    assert bool(split[name].finding) is is_known


def test_an_impact_counts_only_at_the_speed_at_which_it_was_done(tmp_path: Path) -> None:
    runs: list[tuple[str, ...]] = [*2 * [("pysyncobj", *BOTH)], ("pysyncobj-fast", "epoch-decreased", "stale-list")]
    split = cards(tmp_path, runs, {"epochs": "kill", "linearizable-reads": "pause", "linearizable": "pause"})
    rates = {each.code: [rate.failed for rate in each.rates] for each in split["g1b"].failure.impact}
    assert rates == {"stale-read": [2, 0], "stale-list": [0, 1]}


def test_a_run_counts_once_if_the_parts_of_its_group_meet_again(tmp_path: Path) -> None:
    codes = [("epoch-decreased", "stale-read", "lost-write"), *3 * [("lost-write", *BOTH)], (), ()]
    split = cards(tmp_path, [("pysyncobj", *each) for each in codes], {"epochs": "kill", "linearizable-reads": "pause"})
    assert max(card.failure.runs for card in split.values()) == 4
