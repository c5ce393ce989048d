"""A data fault's impact appears in every output, and in none of them as a failure."""

from __future__ import annotations

from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

import onethrone
from onethrone.checker.verdict import check
from onethrone.harness.campaign.analysis.run_list import CampaignRun, RunList
from onethrone.harness.campaign.jobs.outcome import JobOutcome
from onethrone.harness.cli.check import render
from onethrone.harness.report.build import build
from onethrone.harness.report.outputs.junit import run_junit
from onethrone.harness.report.outputs.markdown import run_markdown
from onethrone.harness.report.outputs.page import render as render_page
from tests.support.campaign_folders import make_job
from tests.support.paths import HISTORIES

PASSED = HISTORIES / "good-wiped-follower-forgets-its-epochs.jsonl"
INCONCLUSIVE = HISTORIES / "inconclusive-value-lost-in-an-election-with-a-wiped-voter.jsonl"
FAILED = HISTORIES / "bad-value-lost-although-the-wiped-followers-leader-stayed.jsonl"
WITHOUT_IMPACT = HISTORIES / "good-run.jsonl"


@pytest.mark.parametrize("path", [PASSED, INCONCLUSIVE, FAILED, WITHOUT_IMPACT], ids=lambda path: path.stem)
def test_every_output_of_a_run_shows_the_impact(path: Path) -> None:
    verdict = check(path)
    junit, page = run_junit(path, verdict), render_page(build(path, verdict), "")
    for output in (render(verdict), run_markdown(path, verdict), page, junit.decode()):
        assert ("the wipe fault on n2" in output) is (path != WITHOUT_IMPACT)
        assert ("accepted epoch decreased from 1" in output) is (path != WITHOUT_IMPACT)
    assert (ET.fromstring(junit).get("failures") != "0") is (path == FAILED)


def test_the_api_has_the_impact_with_its_ops() -> None:
    run = onethrone.check(INCONCLUSIVE)
    assert not run.violations
    assert {impact.code for impact in run.fault_impact} == {"epoch-decreased", "lost-write"}
    assert run.fault_impact[-1].ops[-1].f == "read-all"


def test_a_campaign_counts_the_runs_with_fault_impact() -> None:
    assert not RunList().remarks
    outcomes = [JobOutcome("passed") for _ in range(3)]
    for outcome, path in zip(outcomes, (PASSED, INCONCLUSIVE, WITHOUT_IMPACT), strict=True):
        outcome.note_findings(check(path))
    counts = RunList(CampaignRun(make_job(1), outcome) for outcome in outcomes)
    assert counts.remarks.startswith("In 2 runs, ")
    assert "In 1 of" in counts.remarks
