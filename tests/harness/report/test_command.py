"""`onethrone report`: a run's folder or a bare history, and what it says when there is nothing to report on."""

from __future__ import annotations

import json
import re
import shutil
from importlib import resources
from pathlib import Path

import pytest

from onethrone.checker.verdict import check
from onethrone.harness.report import write_report
from onethrone.harness.report.outputs.page import scripts
from onethrone.harness.results import version
from onethrone.harness.simulator.run import simulate
from tests.journeys.command import onethrone
from tests.support.outputs import texts
from tests.support.paths import HISTORIES
from tests.support.simulations import killed_leader


@pytest.fixture
def run(tmp_path: Path) -> Path:
    folder = tmp_path / "a run"
    folder.mkdir()
    shutil.copy(HISTORIES / "good-run.jsonl", folder / "history.jsonl")
    (folder / "schedule.json").write_text("[]")
    return folder


def test_a_runs_folder_gets_its_report_and_the_command_that_runs_its_schedule_again(run: Path) -> None:
    process = onethrone("report", run)
    assert (process.code, process.stdout, process.stderr) == (0, f"{run}/report.html\n", "")
    page = (run / "report.html").read_text()
    assert f"onethrone run --schedule &#39;{run}&#39;" in page
    assert check(run).headline in page


def test_a_bare_history_gets_its_report_beside_it(tmp_path: Path) -> None:
    history = shutil.copy(HISTORIES / "bad-two-leaders-in-one-epoch.jsonl", tmp_path / "x.jsonl")
    process = onethrone("report", "--json", history)
    assert json.loads(process.stdout) == {"report": str(tmp_path / "x.html"), "valid": False, "outcome": "failed"}
    assert process.code == 0
    assert 'id="violated"' in (tmp_path / "x.html").read_text()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("make", "message"),
    [
        (lambda folder: None, "no such file"),
        (lambda folder: (folder / "x").write_text("{nonsense\n"), "x:1: not a valid op"),
        (lambda folder: (folder / "x").mkdir(), "there is no history in this folder"),
        (lambda folder: (folder / "x").write_text(""), "the history contains no ops"),
    ],
)
def test_bad_input_is_one_clear_error_and_leaves_nothing_behind(tmp_path: Path, make: object, message: str) -> None:
    make(tmp_path)  # type: ignore[operator]
    before = sorted(tmp_path.rglob("*"))
    process = onethrone("report", tmp_path / "x")
    assert process.code == 254
    assert message in process.stderr
    assert "Traceback" not in process.stderr
    assert sorted(tmp_path.rglob("*")) == before


@pytest.mark.slow
def test_a_report_that_cannot_be_written_says_where(run: Path) -> None:
    process = onethrone("report", run, "--out", run / "none" / "report.html")
    assert process.code == 254
    assert f"{run}/none/report.html: cannot write the report" in process.stderr


def test_the_page_asks_for_nothing_and_lets_only_its_own_blocks_run(run: Path) -> None:
    page = write_report(run, check(run), run / "report.html", "again").read_text()
    policy = re.search(r'Content-Security-Policy" content="([^"]*)"', page)
    assert policy
    assert policy[1].startswith("default-src 'none'; script-src 'sha256-")
    assert "unsafe" not in policy[1]
    assert not re.search(r"(?:src|href)=\"?(?!#)[^\"]*//|@import|url\(", page)


@pytest.mark.parametrize("name", [*scripts(), "report.css", "board.css"])
def test_the_blocks_that_are_put_in_as_they_are_hold_no_closing_tag(name: str) -> None:
    assert "</" not in (resources.files("onethrone.harness.report") / "static" / name).read_text()


@pytest.mark.slow
def test_a_report_says_what_was_tested_when_where_and_by_which_version(tmp_path: Path) -> None:
    """Whoever is sent the file must not blame the real server for a planted bug."""
    folder = tmp_path / "20261201T180000Z"
    folder.mkdir()
    run = simulate(1, bug="forgets-epoch", schedule=killed_leader(), save_to=folder)
    page = (folder / "report.html").read_text(encoding="utf-8")
    assert "with the planted bug <bdi>forgets-epoch</bdi>" in page
    assert f"Onethrone {version.full()}" in page
    assert "<bdi>n1</bdi> <bdi>10.42.0.1</bdi>" in page
    assert run.bug == "forgets-epoch"
    history = (folder / "history.jsonl").read_text(encoding="utf-8")
    (folder / "history.jsonl").write_text(history.replace('"simulated":true,', "", 1), encoding="utf-8")
    write_report(folder, check(folder), folder / "report.html", "onethrone run")
    assert "2026-12-01 18:00:00 UTC" in (folder / "report.html").read_text(encoding="utf-8")
    fine = tmp_path / "fine"
    fine.mkdir()
    simulate(1, schedule=killed_leader(), save_to=fine)
    assert "planted bug" not in (fine / "report.html").read_text(encoding="utf-8").partition("</header>")[0]


@pytest.mark.parametrize("history", ["good-run", "bad-two-leaders-in-one-epoch"])
def test_the_headline_states_the_fact_once(history: str, tmp_path: Path) -> None:
    verdict = check(HISTORIES / f"{history}.jsonl")
    page = write_report(HISTORIES / f"{history}.jsonl", verdict, tmp_path / "report.html", "").read_text()
    (header,) = texts("<header>.*?</header>", page)
    assert len(verdict.headline.split()) < 15
    assert texts("<h1>.*?(<span.*?)</h1>", page) == [verdict.headline]
    assert header.count(verdict.headline.partition(": ")[2]) == 1
    assert verdict.details in header
    assert header.lower().count("longest time without a leader") <= 2  # the figure, and the title of its explanation
