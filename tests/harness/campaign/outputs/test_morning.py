"""The four questions of a morning, in every output: what failed, how often, the fewest faults, what was not tested."""

from __future__ import annotations

import html
import json
import re
from pathlib import Path

import pytest

from onethrone.checker.failover_cost import FailoverCost
from onethrone.checker.schema import Replication
from onethrone.checker.summary import LongestTimes
from onethrone.harness.campaign.analysis import results
from onethrone.harness.campaign.jobs.outcome import Limited
from onethrone.harness.campaign.outputs import junit, markdown, report, terminal, webhook
from tests.support.campaign_folders import TWINS, counted_campaign, night_with_twins, run_of_twin
from tests.support.outputs import texts


@pytest.fixture(scope="module")
def night(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return night_with_twins(tmp_path_factory.mktemp("home") / "results" / "night")


@pytest.fixture(scope="module")
def morning(night: Path) -> results.CampaignResults:
    """As it is read in the folder in which the campaign started."""
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(night.parent.parent)
        report.write(night)
        read = results.read(Path("results/night"))
        assert read.failures
    return read


def test_each_damage_has_its_own_rate_and_each_promise_its_smallest_case(
    night: Path, morning: results.CampaignResults
) -> None:
    assert morning.verdict.summary.headline == (
        "Invalid: pysyncobj 0.3.14 failed in 1 of 2 runs and 3 of 4 fast runs. "
        "Committed values were lost in 1 of those 4."
    )
    lines = [
        "Committed values were lost in 1 of 4 fast runs.",
        "A server's term decreased in 1 of 2 runs and 3 of 4 fast runs.",
        "The smallest case of epochs: 1 fault on 3 servers (kill (leader) for 0.5 s). It failed in 3 of 3 fast runs.",
        "test_epochs.py",
    ]
    for output in (terminal.result(morning, verbose=True), markdown.markdown(morning), junit.junit(morning).decode()):
        assert [line for line in lines if line not in html.unescape(output).replace("\\", "")] == []
    (table,) = re.findall('<table class="damage">.*?</table>', (night / "report.html").read_text(), re.DOTALL)
    row = texts("<tr>.*?</tr>", table.replace("</t", " </t"))[-1]
    assert re.fullmatch(r"epochs .* term decreased 1 of 2 3 of 4 1 fault .* 3 of 3 fast runs test_epochs.py", row)
    summary = json.loads((night / "summary.json").read_bytes())
    for (failure,) in (summary["failures"], webhook.body(night, "end")["failures"]):
        assert [rate["failed"] for rate in failure["damage_rates"][0]["rates"]] == [0, 1]
        assert [(case["promise"], case["size"]) for case in failure["cases"]] == [("durability", 4), ("epochs", 1)]
    assert [row["epochs"] for row in summary["by_system"]] == [24, 48, 12, 12]


def test_the_terminal_has_a_few_lines_and_every_output_begins_with_the_failure(
    night: Path, morning: results.CampaignResults, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(night.parent.parent)
    lines = terminal.result(morning).splitlines()
    assert lines[:3] == [
        "Invalid: pysyncobj 0.3.14 failed in 1 of 2 runs and 3 of 4 fast runs.",
        "  Failure g1  Committed values were lost.",
        "              Smallest case of epochs: 1 fault on 3 servers (kill). "
        "It looks like a known bug, fixed in 0.3.16.",
    ]
    assert [line[:12].strip() for line in lines[3:]] == ["Tested", "Not tested", "Report", "Next"]
    for output in ((night / "report.html").read_text(), markdown.markdown(morning)):
        assert output.index("Failure g1") < output.index("No promise was broken.") < output.index("Not tested")


def test_the_terminal_names_the_most_important_gap_and_no_promise_that_cannot_apply(tmp_path: Path) -> None:
    target, run = run_of_twin("etcd")
    night = counted_campaign(tmp_path / "n", TWINS[3:], (target, run))
    lines = terminal.result(results.read(night)).splitlines()
    assert lines[1] == "  Outage      at most 3.40 s without a write"
    assert lines[3] == "  Not tested  the promises epochs and stepping-down (never put to the test)"
    assert [gap.names for gap in results.read(night).gaps if gap.subject == "promise"] == [tuple(run.untried)]


def test_a_card_tells_of_one_run_and_offers_the_test_that_shows_a_fix_soonest(
    night: Path, morning: results.CampaignResults
) -> None:
    (card,) = morning.failures
    assert card.example.folder == "failures/g1/small/cases/epochs/run"
    assert card.example.damage == ["n1, n2 and n3 went back to an earlier term."]
    assert card.example.why == "n1 went back to an earlier term after a restart."
    test = "results/night/failures/g1/small/cases/epochs/test_epochs.py"
    assert card.steps[0] == (
        "Try the release with the fix (3 runs)",
        f"pytest {test} --onethrone-system pysyncobj@0.3.16",
    )
    assert card.steps[-1].command == "onethrone pack results/night/failures/g1"
    page = (night / "report.html").read_text()
    assert str(night) not in page
    assert "Run commands in the folder that contains results/." in page


def test_every_output_says_what_was_not_tested_and_why(night: Path, morning: results.CampaignResults) -> None:
    lines = [f"{gap.system}: {gap}" for gap in morning.gaps]
    assert {
        "pysyncobj 0.3.14: the fault step-down: pysyncobj has no way to ask its leader to step down",
        "All systems: clusters of 5: there are too few hosts",
        "All systems: the fault disk-slow: never took effect",
    } <= set(lines)
    reasons = {(gap.system, name): gap.why for gap in morning.gaps for name in gap.names}
    assert reasons["All systems", "cpu-throttle"] == "never drawn"
    assert ("pysyncobj 0.3.14", "linearizable-reads") in reasons
    untried = {(gap.system, name) for gap in morning.gaps if gap.why == "never put to the test" for name in gap.names}
    assert {("etcd 3.4.23", "epochs"), ("All systems", "stepping-down")} <= untried
    assert not {("pysyncobj 0.3.14", "epochs"), ("All systems", "epochs")} & untried  # it broke
    (page,) = texts('<section id="untested".*?</section>', (night / "report.html").read_text())
    for output in (
        page,
        terminal.result(morning, verbose=True),
        markdown.markdown(morning),
        junit.junit(morning).decode(),
    ):
        plain = html.unescape(output).replace("\\", "")
        assert [gap for gap in morning.gaps if gap.what[1:] not in plain or gap.why not in plain] == []
    assert len(webhook.body(night, "end")["not_tested"]) == len(lines)


@pytest.mark.parametrize(
    ("targets", "why"), [(2, "no run was completed"), (1, "the campaign is too short for such runs")]
)
def test_a_night_of_fast_runs_alone_has_not_tested_your_own_timeouts(tmp_path: Path, targets: int, why: str) -> None:
    night = counted_campaign(tmp_path / "n", TWINS[:targets], run_of_twin("pysyncobj-fast"))
    assert str(results.read(night).gaps[0]) == f"your own timeouts: {why}"
    report.write(night)
    assert ("start a new, longer campaign" in (night / "report.html").read_text()) == (targets == 1)


@pytest.mark.parametrize(("code", "times"), [("no-leader", 1), ("lost-write", 0)])
def test_a_failure_does_not_hide_the_writes_that_a_primary_lost(code: str, times: int, tmp_path: Path) -> None:
    target, run = run_of_twin("etcd", code)
    run.failover_cost = FailoverCost(Replication(), 900, 102, windows=1, window_s=8.2)
    night = counted_campaign(tmp_path / "n", TWINS[3:], (target, run))
    assert terminal.result(results.read(night)).count("Damage      Lost 102 of 900 acknowledged writes.") == times


def test_a_valid_campaign_shows_its_overlaps_and_the_longest_outage_of_any_speed(tmp_path: Path) -> None:
    normal, fast = run_of_twin("etcd"), run_of_twin("etcd-fast")
    fast[1].limited, fast[1].longest = Limited(1, 4.8), LongestTimes(30.0)
    output = terminal.result(results.read(counted_campaign(tmp_path / "n", TWINS[2:], normal, fast)))
    assert "two candidates acted at once for up to 4.8 s" in output
    assert "at most 30.00 s without a leader (etcd 3.4.23, fast" in output
