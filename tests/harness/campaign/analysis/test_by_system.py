"""Every output of a campaign says which system failed and how, and no figure mixes two systems."""

from __future__ import annotations

import contextlib
import json
import re
import shutil
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as ET

import msgspec
import pytest

from onethrone.checker.conclusions.summary import LongestTimes
from onethrone.checker.text.vocabulary import RAFT
from onethrone.checker.verdict import check
from onethrone.harness.campaign.analysis.failure_details import kept
from onethrone.harness.campaign.analysis.results import read as read_results
from onethrone.harness.campaign.analysis.totals import Totals, read_totals
from onethrone.harness.campaign.jobs.coverage import Coverage, Histogram
from onethrone.harness.campaign.jobs.outcome import JobOutcome
from onethrone.harness.campaign.jobs.warning_counts import WarningCount
from onethrone.harness.campaign.journal import CampaignJournal
from onethrone.harness.campaign.outputs import markdown, report, terminal, webhook
from onethrone.harness.campaign.planning.plan import Target
from tests.checker.history_builder import HistoryBuilder
from tests.support.campaign_folders import WITH_FAST_VARIANTS, counted_campaign, failing, run_of_target, saved_in
from tests.support.outputs import command, texts
from tests.support.paths import HISTORIES

pytestmark = pytest.mark.needs_plugins

TARGETS = tuple(
    Target(name=name, system=system, servers=(3,))
    for name, system in (("etcd", "etcd"), ("old", "pysyncobj"), ("new", "pysyncobj"))
)


def held(system: str, *election_ms: float) -> JobOutcome:
    times = Histogram()
    for ms in election_ms:
        times.record(ms)
    covered = Coverage({"kill": {"leader": 1}}, elections={"kill": times})
    return JobOutcome("passed", system=system, words=RAFT, coverage=covered)


def violating(*codes: str, version: str = "0.3.14", seed: int = 7) -> JobOutcome:
    return msgspec.structs.replace(failing(*codes, system="pysyncobj", seed=seed), system=f"pysyncobj {version}")


def summary_of(folder: Path) -> dict[str, Any]:
    report.write(folder)
    fields: dict[str, Any] = json.loads((folder / "summary.json").read_bytes())
    return fields


@pytest.fixture
def campaign(tmp_path: Path) -> Path:
    return counted_campaign(
        tmp_path / "nightly" / "1",
        TARGETS,
        ("etcd", held("etcd 3.4.23", *6 * [1000.0])),
        ("old", violating("epoch-decreased")),
        ("new", held("pysyncobj 0.3.16", 100.0)),
        ("old", violating("epoch-decreased", "two-leaders", "lost-write", seed=9)),
        ("old", held("pysyncobj 0.3.14")),
    )


@pytest.mark.slow
def test_every_output_names_the_release_that_failed_its_rate_and_its_worst_impact(
    campaign: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    headline = (
        "FAILED: committed writes were lost in 1 of the 2 failed runs of pysyncobj 0.3.14; "
        "the other run failed in a different way."
    )
    summary = summary_of(campaign)
    outputs = {
        "json": summary["summary"],
        "page": texts('<span id="verdict">.*?</span>', (campaign / "report.html").read_text())[0],
        "markdown": markdown.markdown(read_results(campaign)).removeprefix("## "),
        "junit": next(ET.parse(campaign / "junit.xml").iter("failure")).attrib["message"],
        "webhook": webhook.body(campaign, "end")["summary"],
    }
    assert {name: text[: len(headline)] for name, text in outputs.items()} == dict.fromkeys(outputs, headline)
    assert command(capsys, "check", campaign)[1].splitlines()[:2] == [
        headline,
        "  Failure g1  Committed writes were lost.",
    ]
    assert [(row["system"], row["verdict"], row["failed"], row["runs"]) for row in summary["by_system"]] == [
        ("pysyncobj 0.3.14", "failed", 2, 3),
        ("etcd 3.4.23", "passed", 0, 1),
        ("pysyncobj 0.3.16", "passed", 0, 1),
    ]


def test_election_times_are_those_of_one_system_and_a_median_needs_samples(campaign: Path) -> None:
    summary = summary_of(campaign)
    assert [row["without_leader"] and row["without_leader"]["max_ms"] for row in summary["by_system"]] == [
        None, 1000, 100
    ]  # fmt: skip
    elections = (campaign / "report.html").read_text().partition('id="elections"')[2].partition("<details")[0]
    assert texts("<tr>.*?</tr>", elections.replace("</t", " </t"))[1:] == [
        "etcd 3.4.23 6 1.0 s 1.0 s",
        "pysyncobj 0.3.16 1 – 100 ms",
    ]


def test_the_page_has_the_systems_words_and_nothing_of_what_did_not_run(campaign: Path) -> None:
    report.write(campaign)
    (text,) = texts("<body>.*</body>", (campaign / "report.html").read_text())
    assert "Two leaders were elected in the same term" in text
    assert [word for word in ("LOOKING", "simulat", "canary", "self-test", "not yet") if word in text] == []


@pytest.mark.parametrize(
    ("runs", "failures"),
    [
        ([("epoch-decreased", "two-leaders"), ("two-leaders",)], [("critical", 2)]),
        ([("epoch-decreased",), ("two-leaders",), ("epoch-decreased", "two-leaders")], [("critical", 3)]),
        ([("no-leader",), ("no-leader",), ("two-leaders",)], [("critical", 1), ("medium", 2)]),
        ([("double-vote", "lost-write"), ("leader-behind", "lost-write")], [("critical", 1), ("critical", 1)]),
        (
            [("lost-write",), ("double-vote", "lost-write"), ("leader-behind", "lost-write")],
            [("critical", 2), ("critical", 1)],
        ),
        (
            [*3 * [("no-leader",)], *3 * [("two-leaders",)], ("two-leaders", "no-leader")],
            [("critical", 4), ("medium", 3)],
        ),
    ],
)
def test_violations_that_come_in_the_same_runs_are_one_failure_and_others_are_not(
    tmp_path: Path, runs: list[tuple[str, ...]], failures: list[tuple[str, int]]
) -> None:
    campaign = counted_campaign(tmp_path / "n", TARGETS[1:2], *(("old", violating(*codes)) for codes in runs))
    assert [(each["severity"], each["runs"]) for each in summary_of(campaign)["failures"]] == failures


@pytest.mark.parametrize(
    ("fault_types", "complete", "failures"), [(["pause"], True, 2), (["stop", "pause"], True, 1), (["pause"], False, 1)]
)
def test_violations_whose_smallest_cases_need_other_faults_are_two_failures(
    tmp_path: Path, fault_types: list[str], complete: bool, failures: int
) -> None:
    runs = [violating("epoch-decreased", "two-leaders"), violating("two-leaders")]
    saved_in("runs/h00001", runs[0])
    campaign = counted_campaign(tmp_path / "n", TARGETS[1:2], *(("old", run) for run in runs))
    cases = [
        {"guarantee": "epochs", "fault_types": ["kill"]},
        {"guarantee": "unique-leader", "fault_types": fault_types},
    ]
    with contextlib.closing(CampaignJournal(campaign)) as journal:
        journal.write(
            "count", id="g1-shrink", result={"ok": True, "status": "shrunk", "complete": complete, "cases": cases}
        )
    assert len(summary_of(campaign)["failures"]) == failures


@pytest.mark.parametrize(
    ("fault_type", "cards"),
    [
        ("pause", {"g1": (["epochs"], 2), "g1b": (["linearizable-reads"], 1)}),
        ("stop", {"g1": (["epochs", "linearizable-reads"], 2)}),
    ],
)
def test_a_bug_that_never_comes_first_in_a_run_gets_its_own_card(
    tmp_path: Path, fault_type: str, cards: dict[str, tuple[list[str], int]]
) -> None:
    runs = [violating("epoch-decreased", "stale-read"), violating("epoch-decreased")]
    saved_in("runs/h00001", runs[0])
    campaign = counted_campaign(tmp_path / "n", TARGETS[1:2], *(("old", run) for run in runs))
    cases = [
        {"guarantee": "epochs", "fault_types": ["kill"]},
        {"guarantee": "linearizable-reads", "fault_types": [fault_type]},
    ]
    with contextlib.closing(CampaignJournal(campaign)) as journal:
        journal.write(
            "count", id="g1-shrink", result={"ok": True, "status": "shrunk", "complete": True, "cases": cases}
        )
    assert cards == {
        card.failure.id: (sorted(each.case.guarantee for each in card.cases), card.failure.runs)
        for card in read_results(campaign).failures
    }


def test_a_passing_campaign_says_that_writes_were_lost_although_nobody_guaranteed_to_keep_them(tmp_path: Path) -> None:
    history = HistoryBuilder(3, unjudged=["durability"])
    history.elect("n3", epoch=1, at=0.5)
    history.create(1, at=1)
    history.phase("end", at=5)
    for host in history.hosts:
        history.read_all(host, [], at=6)
    history.end(at=7)
    run = held("etcd 3.4.23")
    run.note_checked(verdict := check(history.write(tmp_path / "history.jsonl")))
    run.note_findings(verdict)
    ending = terminal.result(read_results(counted_campaign(tmp_path / "n", TARGETS[:1], ("etcd", run))))
    assert "lost-write: Lost " in ending
    assert "whether writes are lost" not in ending


def test_the_headline_counts_an_impact_in_all_failures_that_did_it(tmp_path: Path) -> None:
    runs = [violating("double-vote", "lost-write"), violating("leader-behind", "lost-write"), violating("no-leader")]
    verdict = read_results(counted_campaign(tmp_path / "n", TARGETS[1:2], *(("old", run) for run in runs))).verdict
    assert "were lost in 2 of the 3 failed runs" in verdict.summary.headline
    assert verdict.systems[0].outcome.startswith("Committed writes were lost in 2 runs.")


def test_one_failure_of_two_releases_has_a_rate_for_each(tmp_path: Path) -> None:
    runs = [
        ("old", violating("lost-write")),
        ("new", violating("lost-write", version="0.3.15")),
        ("new", held("pysyncobj")),
    ]
    failures = summary_of(counted_campaign(tmp_path / "n", TARGETS[1:], *runs))["failures"]
    assert [(each["name"], each["rates"][0]["failed"], each["rates"][0]["runs"]) for each in failures] == [
        ("pysyncobj 0.3.14", 1, 1),
        ("pysyncobj 0.3.15", 1, 2),
    ]


@pytest.mark.parametrize("complete", [True, False])
def test_a_shrunk_failure_has_its_case_and_a_command_to_finish_the_search(tmp_path: Path, complete: bool) -> None:
    outcome, small = violating("two-leaders"), "failures/g1/small"
    saved_in("runs/h00001", outcome)
    campaign = counted_campaign(tmp_path / "n", TARGETS[1:2], ("old", outcome))
    attempt = campaign / small / "runs" / "a" / "1"
    attempt.mkdir(parents=True)
    shutil.copy(HISTORIES / "bad-two-leaders-in-one-epoch.jsonl", attempt / "history.jsonl")
    for file in (attempt / "schedule.json", campaign / small / "search.json"):
        file.touch()
    assert "Use --resume to shrink" in summary_of(campaign)["failures"][0]["follow_up"]
    case = {"guarantee": "unique-leader", "folder": small, "run": f"{small}/runs/a/1"}
    result = {"ok": True, "status": "shrunk", "message": "Shrunk.", "cases": [case]}
    with contextlib.closing(CampaignJournal(campaign)) as journal:
        journal.write("count", id="g1-shrink", result=result | {"complete": complete})
    (failure,) = summary_of(campaign)["failures"]
    commands = [step["command"] for step in failure["next_steps"]]
    assert (failure["follow_up"], failure["smallest"]) == ("Shrunk.", f"{small}/runs/a/1")
    assert f"onethrone run --schedule {campaign}/failures/g1" in commands
    assert (f"onethrone campaign --resume {campaign} --for 1h" in commands) is not complete


@pytest.mark.parametrize("with_client", [True, False])
def test_a_passing_campaign_says_what_held_and_what_was_not_checked(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], with_client: bool
) -> None:
    runs = [held("etcd 3.4.23"), held("etcd 3.4.23")]
    runs[0].checked = ["unique-leader", "stepping-down"] + (["durability"] if with_client else [])
    runs[1].checked, runs[1].untried = ["unique-leader"], ["epochs", "votes", "stepping-down"]
    campaign = counted_campaign(tmp_path / "n", TARGETS[:1], *(("etcd", run) for run in runs))
    report.write(campaign)
    page = (campaign / "report.html").read_text()
    for output in (page, command(capsys, "check", "-v", campaign)[1], markdown.markdown(read_results(campaign))):
        assert "stepping-down (tested in 1 of 2 runs)." in output
        assert re.search("guarantees epochs and votes.*not exercised", output)
    assert ("Lost writes were not checked." in page) is not with_client
    assert ("Not tested  whether writes are lost" in terminal.result(read_results(campaign))) is not with_client
    assert 'id="time"' not in page


def test_a_longest_time_links_to_the_run_that_had_it(tmp_path: Path) -> None:
    runs = [JobOutcome("passed", longest=LongestTimes(*times_s)) for times_s in ((3.0, None, 1.0), (2.0, None, 4.0))]
    runs[0].folder, runs[1].folder = "runs/h00001/h00001/1Z", "runs/h00002/h00002/1Z"
    campaign = counted_campaign(tmp_path / "n", TARGETS[:1], *(("etcd", run) for run in runs))
    for name in ("h00001", "h00002"):
        (campaign / "runs" / name / name / "1Z").mkdir(parents=True)
    report.write(campaign)
    links = re.findall(r'<a href="runs/(\w+)/[^"]*"><bdi>([\d.]+) s', (campaign / "report.html").read_text())
    assert links == [("h00001", "3.0"), ("h00002", "4.0")]


def test_the_report_of_a_run_links_to_its_campaign_and_that_of_another_run_does_not(
    campaign: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    links = []
    for run in (campaign / "runs" / "h00001", campaign.parent):
        shutil.copy(HISTORIES / "good-run.jsonl", run / "history.jsonl")
        command(capsys, "report", run)
        links.append(re.findall('href="([^"]*)">Campaign report', (run / "report.html").read_text()))
    assert links == [["../../report.html"], []]


def test_the_status_counts_the_runs_of_all_systems(campaign: Path) -> None:
    assert terminal.status(read_totals(campaign)) == "5 runs, 2 failed"
    assert terminal.status(Totals()) == "no run has finished yet"


def test_a_journal_cannot_lead_the_report_out_of_its_campaign(campaign: Path) -> None:
    (campaign / "away").symlink_to(campaign.parent)
    folders = ["runs/h00001", "..", "away", str(campaign / "runs"), "runs/gone", "\0"]
    assert [kept(campaign, folder) for folder in folders] == ["runs/h00001", "", "", "", "", ""]


def test_a_rate_that_leaves_out_the_runs_with_shortened_timeouts_says_so(tmp_path: Path) -> None:
    failed, fast = run_of_target("etcd", "no-leader"), run_of_target("etcd-fast")
    mixed = counted_campaign(tmp_path / "mixed", WITH_FAST_VARIANTS, failed, fast)
    normal = counted_campaign(tmp_path / "normal", TARGETS[:1], failed)
    rates = [read_results(folder).verdict.failures[0].rate for folder in (mixed, normal)]
    assert rates == ["1 of 1 run with normal timeouts", "1 of 1 run"]


def test_the_row_of_a_system_that_passed_names_its_warnings(tmp_path: Path) -> None:
    target, outcome = run_of_target("etcd")
    outcome.warnings = {"lost-write": WarningCount(1, "Lost 3 of 90 acknowledged writes.")}
    (system, *_) = read_results(counted_campaign(tmp_path / "night", TARGETS[:1], (target, outcome))).verdict.systems
    assert system.outcome == "No violations were found, but 1 run had warnings (lost-write)."
