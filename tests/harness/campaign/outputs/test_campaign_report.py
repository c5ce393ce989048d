"""Every campaign report says what failed, how often, with which fewest faults, and what was not tested."""

from __future__ import annotations

import html
import json
import re
from pathlib import Path
from xml.etree import ElementTree as ET

import msgspec
import pytest

from onethrone.checker.conclusions.summary import LongestTimes
from onethrone.harness.campaign.analysis import results
from onethrone.harness.campaign.jobs.downtime import DowntimeTotals
from onethrone.harness.campaign.jobs.outcome import JobOutcome
from onethrone.harness.campaign.jobs.warning_counts import WarningCount
from onethrone.harness.campaign.outputs import junit, markdown, report, terminal, webhook
from tests.support.campaign_folders import (
    WITH_FAST_VARIANTS,
    campaign_with_fast_variants,
    counted_campaign,
    run_of_target,
)
from tests.support.outputs import texts

pytestmark = pytest.mark.needs_plugins


@pytest.fixture(scope="module")
def campaign(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return campaign_with_fast_variants(tmp_path_factory.mktemp("home") / "results" / "nightly")


@pytest.fixture(scope="module")
def campaign_report(campaign: Path) -> results.CampaignResults:
    """As it is read in the folder in which the campaign started."""
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(campaign.parent.parent)
        report.write(campaign)
        read = results.read(Path("results/nightly"))
        assert read.failures
    return read


@pytest.mark.slow
def test_each_impact_has_its_own_rate_and_each_guarantee_its_smallest_case(
    campaign: Path, campaign_report: results.CampaignResults
) -> None:
    assert campaign_report.verdict.summary.headline == (
        "FAILED: committed writes were lost in 1 of the 4 failed runs of pysyncobj 0.3.14; "
        "the other 3 failed in a different way."
    )
    lines = [
        "Committed writes were lost in 1 of 4 runs with shortened timeouts.",
        "A server's term decreased in 1 of 2 runs with normal timeouts and 3 of 4 runs with shortened timeouts.",
        "Smallest case: 1 fault in a cluster of 3 servers (kill). "
        'That case violated the "epochs" guarantee in 3 of 3 runs with shortened timeouts.',
        "test_epochs.py",
    ]
    for output in (
        terminal.result(campaign_report, verbose=True),
        markdown.markdown(campaign_report),
        junit.junit(campaign_report).decode(),
    ):
        assert [line for line in lines if line not in html.unescape(output).replace("\\", "")] == []
    (table,) = re.findall('<table class="impact">.*?</table>', (campaign / "report.html").read_text(), re.DOTALL)
    row = texts("<tr>.*?</tr>", table.replace("</t", " </t"))[-1]
    assert re.fullmatch(r"epochs .* term decreased 1 of 2 3 of 4 1 fault .* 3 of 3 runs with .* test_epochs.py", row)
    summary = json.loads((campaign / "summary.json").read_bytes())
    for (failure,) in (summary["failures"], webhook.body(campaign, "end")["failures"]):
        assert [rate["failed"] for rate in failure["impact_rates"][0]["rates"]] == [0, 1]
        assert [(case["guarantee"], case["size"]) for case in failure["cases"]] == [("durability", 4), ("epochs", 1)]
    assert [row["epochs"] for row in summary["by_system"]] == [24, 48, 12, 12]


def test_the_terminal_has_a_few_lines_and_reports_begin_with_the_systems(
    campaign: Path, campaign_report: results.CampaignResults, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(campaign.parent.parent)
    lines = terminal.result(campaign_report).splitlines()
    assert lines[:5] == [
        "FAILED: committed writes were lost in 1 of the 4 failed runs of pysyncobj 0.3.14; "
        "the other 3 failed in a different way.",
        "  Failure g1  Committed writes were lost.",
        "              Smallest case that still fails: 1 fault in a cluster of 3 servers (kill). "
        'It violates the "epochs" guarantee.',
        "              That case is saved as a regression test for pytest.",
        '              This looks like a known bug: "pysyncobj forgets its term on restart, and loses acknowledged '
        'writes". Release 0.3.16 fixes it.',
    ]
    assert [line[:12].strip() for line in lines[5:]] == ["Runs", "", "", "Tested", "Not tested", "Report", "Next"]
    for output in ((campaign / "report.html").read_text(), markdown.markdown(campaign_report)):
        assert output.index("No violations were found.") < output.index("Failure g1") < output.rindex("Not tested")


def test_a_known_bug_does_not_cover_a_case_that_violates_another_guarantee(tmp_path: Path) -> None:
    campaign = campaign_with_fast_variants(tmp_path / "n", smallest_violates="convergence")
    result = terminal.result(results.read(campaign))
    assert 'It violates the "convergence" guarantee.' in result
    assert "The durability violation looks like a known bug" in result


def test_an_inconclusive_campaign_suggests_reading_such_a_run_instead_of_going_on(tmp_path: Path) -> None:
    runs = [run_of_target("etcd"), ("etcd", JobOutcome("inconclusive", folder="runs/h00002"))]
    campaign = counted_campaign(tmp_path / "n", WITH_FAST_VARIANTS[3:], *runs)
    (run := campaign / "runs" / "h00002").mkdir(parents=True, exist_ok=True)
    assert terminal.result(results.read(campaign)).endswith(f"Next        onethrone check {run}")


def test_the_terminal_names_the_most_important_gap_and_no_guarantee_that_cannot_apply(tmp_path: Path) -> None:
    target, run = run_of_target("etcd")
    campaign = counted_campaign(tmp_path / "n", WITH_FAST_VARIANTS[3:], (target, run))
    lines = terminal.result(results.read(campaign)).splitlines()
    assert lines[1] == "  Outage      up to 3.4 s without a write"
    assert lines[4] == "  Not tested  the guarantees epochs and stepping-down (not exercised by any run)"
    assert [gap.names for gap in results.read(campaign).gaps if gap.subject == "guarantee"] == [tuple(run.untried)]


def test_a_card_tells_of_one_run_and_offers_the_test_that_shows_a_fix_soonest(
    campaign: Path, campaign_report: results.CampaignResults
) -> None:
    (card,) = campaign_report.failures
    assert card.example.folder == "failures/g1/small/cases/epochs/run"
    assert card.example.impact == ["n1, n2 and n3 went back to an earlier term."]
    assert card.example.why.startswith("n1's term decreased from 3 to 0")
    test = "results/nightly/failures/g1/small/cases/epochs/test_epochs.py"
    assert card.steps[0] == (
        "Try the release that has the fix (3 runs)",
        f"pytest {test} --onethrone-system pysyncobj@0.3.16",
    )
    assert len(card.steps) == 3
    assert card.steps[-1].command == "onethrone pack results/nightly/failures/g1"
    page = (campaign / "report.html").read_text()
    assert str(campaign) not in page
    assert "Run these commands in the folder that contains results/." in page


def test_every_output_says_what_was_not_tested_and_why(
    campaign: Path, campaign_report: results.CampaignResults
) -> None:
    lines = [f"{gap.system}: {gap}" for gap in campaign_report.gaps]
    assert {
        "pysyncobj 0.3.14: the fault step-down: pysyncobj has no way to ask its leader to step down",
        "All systems: clusters of 5 servers: not enough hosts",
        "All systems: the fault disk-slow: never took effect",
    } <= set(lines)
    reasons = {(gap.system, name): gap.why for gap in campaign_report.gaps for name in gap.names}
    assert reasons["All systems", "cpu-throttle"] == "not selected in any run"
    assert ("pysyncobj 0.3.14", "linearizable-reads") in reasons
    untried = {
        (gap.system, name)
        for gap in campaign_report.gaps
        if gap.why == "not exercised by any run"
        for name in gap.names
    }
    assert {("etcd 3.4.23", "epochs"), ("All systems", "stepping-down")} <= untried
    assert not {("pysyncobj 0.3.14", "epochs"), ("All systems", "epochs")} & untried  # it broke
    (page,) = texts('<section id="untested".*?</section>', (campaign / "report.html").read_text())
    for output in (
        page,
        terminal.result(campaign_report, verbose=True),
        markdown.markdown(campaign_report),
        junit.junit(campaign_report).decode(),
    ):
        plain = html.unescape(output).replace("\\", "")
        assert [gap for gap in campaign_report.gaps if gap.what[1:] not in plain or gap.why not in plain] == []
    assert len(webhook.body(campaign, "end")["not_tested"]) == len(lines)


@pytest.mark.parametrize(
    ("targets", "why"),
    [(2, "the campaign completed no such run"), (1, "the campaign is too short for runs of that length")],
)
def test_a_campaign_of_fast_runs_alone_has_not_tested_your_own_timeouts(tmp_path: Path, targets: int, why: str) -> None:
    campaign = counted_campaign(tmp_path / "n", WITH_FAST_VARIANTS[:targets], run_of_target("pysyncobj-fast"))
    assert str(results.read(campaign).gaps[0]) == f"your normal timeouts: {why}"
    report.write(campaign)
    assert ("start a new, longer campaign" in (campaign / "report.html").read_text()) == (targets == 1)


def with_lost_writes(target: str, lost: int, *violations: str) -> tuple[str, JobOutcome]:
    _, run = run_of_target(target, *violations)
    text = f"Lost {lost} of 900 acknowledged writes."
    run.warnings = {"lost-write": WarningCount(1, text, f"runs/lost-{lost}", (lost,), lost, 900)}
    return target, run


def test_a_warning_about_the_environment_does_not_take_the_headline(tmp_path: Path) -> None:
    target, run = run_of_target("etcd")
    run.warnings = {"crash": WarningCount(1, "n1 crashed.", "runs/crash", is_environment=True)}
    run.downtimes = {"api": DowntimeTotals(1, 3.0, 3.0, 1)}
    output = terminal.result(results.read(counted_campaign(tmp_path / "n", WITH_FAST_VARIANTS[3:], (target, run))))
    assert output.startswith("PASSED WITH WARNINGS: api was down for 3.0 s in the worst failover")
    assert "Cluster     crash in " in output


def test_a_failed_campaign_lists_its_warnings_too(tmp_path: Path) -> None:
    campaign = counted_campaign(tmp_path / "n", WITH_FAST_VARIANTS[3:], with_lost_writes("etcd", 102, "no-leader"))
    output = terminal.result(results.read(campaign))
    assert output.startswith("FAILED")
    assert "lost-write: Lost 102 of 900 acknowledged writes." in output


def test_junit_is_well_formed_with_control_characters_in_any_text(tmp_path: Path) -> None:
    read = results.read(counted_campaign(tmp_path / "n", WITH_FAST_VARIANTS[3:], run_of_target("etcd")))
    msgspec.structs.force_setattr(read.plan, "name", "night\x1b[0m\0")
    assert ET.fromstring(junit.junit(read)).get("name") == "night\ufffd[0m\ufffd"


def test_every_output_of_a_campaign_with_warnings_is_about_the_worst_run(tmp_path: Path) -> None:
    runs = [with_lost_writes("etcd", 7), with_lost_writes("etcd", 102), run_of_target("etcd")]
    campaign = counted_campaign(tmp_path / "n", WITH_FAST_VARIANTS[3:], *runs)
    (campaign / "runs/lost-102").mkdir(parents=True)
    report.write(campaign)
    read = results.read(campaign)
    summary = json.loads((campaign / "summary.json").read_bytes())
    assert (read.verdict.exit_code, summary["outcome"], summary["warnings"][0]["lost"]) == (0, "warnings", 109)
    page = (campaign / "report.html").read_text()
    for text in (terminal.result(read), markdown.markdown(read), page, junit.junit(read).decode()):
        assert "PASSED WITH WARNINGS: etcd 3.4.23 lost 102 of 900 acknowledged writes" in text
        assert "Total of these runs: 109 of 1,800 acknowledged writes lost" in text
        assert text is page or "Worst run: Lost 102 of 900" in text  # the page has a column with that title
        assert "runs/lost-102" in text
    assert b'failures="0"' in junit.junit(read).splitlines()[1]
    assert results.read(campaign, {"fail_on": "lost-write"}).verdict.result.startswith("FAILED: etcd 3.4.23 lost 102")
    assert results.read(campaign, {"accept": "all"}).verdict.word == "passed"


@pytest.mark.parametrize(("cause", "word"), [("cluster", "passed"), ("unknown", "failed")])
def test_a_campaign_can_accept_only_the_losses_that_the_cluster_caused(cause: str, word: str, tmp_path: Path) -> None:
    target, run = run_of_target("etcd")
    run.warnings = {"lost-write": WarningCount(1, "Lost 3 of 9 acknowledged writes.", causes=("cluster", cause))}
    campaign = counted_campaign(tmp_path / "n", WITH_FAST_VARIANTS[3:], (target, run))
    assert results.read(campaign, {"fail_on": "lost-write", "accept": "lost-write:cluster"}).verdict.word == word


@pytest.mark.parametrize(("tested", "word"), [(["lost-write"], "passed"), (["crash"], "inconclusive")])
def test_one_run_of_a_campaign_must_test_what_fail_on_names(tested: list[str], word: str, tmp_path: Path) -> None:
    first, second = run_of_target("etcd"), run_of_target("etcd")
    first[1].tested_codes, second[1].tested_codes = [], tested
    campaign = counted_campaign(tmp_path / "n", WITH_FAST_VARIANTS[3:], first, second)
    assert results.read(campaign, {"fail_on": "lost-write"}).verdict.word == word


def test_a_passing_campaign_shows_the_longest_outage_of_any_speed(tmp_path: Path) -> None:
    normal, fast = run_of_target("etcd"), run_of_target("etcd-fast")
    fast[1].longest = LongestTimes(30.0)
    output = terminal.result(results.read(counted_campaign(tmp_path / "n", WITH_FAST_VARIANTS[2:], normal, fast)))
    assert "up to 30.0 s without a leader (etcd 3.4.23 (" in output
