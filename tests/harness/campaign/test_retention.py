"""What a long campaign keeps on disk, and that its outputs stay small."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterable
from pathlib import Path

import msgspec
import pytest

from onethrone.checker.analysis.reported_errors import LoggedError
from onethrone.checker.conclusions.summary import LongestTimes
from onethrone.harness.campaign.analysis import results, run_tables
from onethrone.harness.campaign.analysis.totals import read_totals
from onethrone.harness.campaign.jobs.coverage import Coverage, SlowElection
from onethrone.harness.campaign.jobs.outcome import JobOutcome
from onethrone.harness.campaign.jobs.warning_counts import WarningCount
from onethrone.harness.campaign.journal import Job
from onethrone.harness.campaign.outputs import report
from onethrone.harness.campaign.planning.plan import PLAN, Retention
from onethrone.harness.campaign.state import CampaignState
from tests.support.campaign_folders import PLAN_OF_ONE, failing, make_job

RUN_BYTES = 100_000


def kept_runs(folder: Path, runs: Iterable[JobOutcome], *waiting: Job) -> list[int]:
    """Count these runs, of which 4 passing ones and 3 of each other sort may stay.  Returns those that did."""
    plan = msgspec.structs.replace(PLAN_OF_ONE, retention=Retention(passing=4, failing=3))
    (folder / PLAN).write_text(plan.to_toml())
    with contextlib.closing(CampaignState(folder, plan, lambda _: None)) as state:
        for job in waiting:
            state.append("plan", job=msgspec.to_builtins(job))
        for number, outcome in enumerate(runs, 1):
            job = make_job(number)
            outcome.folder, outcome.bytes, outcome.coverage.epochs = f"runs/{job.id}/{job.id}/1Z", RUN_BYTES, 10
            if outcome.failure:
                outcome.failure.folder = outcome.folder
            (folder / outcome.folder).mkdir(parents=True)
            state.append("plan", job=msgspec.to_builtins(job))
            state.count(job, outcome)
    return sorted(int(path.name[1:]) for path in folder.glob("runs/h*"))


def unknown() -> JobOutcome:
    return JobOutcome("inconclusive", summary="too little")


def test_the_runs_that_stay_are_spread_and_a_common_failure_does_not_push_out_a_rare_one(tmp_path: Path) -> None:
    runs = [run for _ in range(10) for run in (failing("epoch-decreased"), JobOutcome("passed"), unknown())]
    runs[15] = failing("no-leader")
    kept = kept_runs(tmp_path, runs)
    failed, passed, unclear = ([n for n in kept if n % 3 == rest] for rest in (1, 2, 0))
    assert (len(failed), len(passed), len(unclear)) == (3 + 1, 4, 3)
    assert {1, 16} <= set(failed)
    assert passed[0] < 15 < passed[-1]
    assert read_totals(tmp_path).kept_bytes == len(kept) * RUN_BYTES


def test_the_worst_run_of_a_warning_stays(tmp_path: Path) -> None:
    runs = [JobOutcome("passed") for _ in range(20)]
    for number, run in enumerate(runs, 1):
        lost = 50 if number == 2 else 1
        run.warnings = {"lost-write": WarningCount(1, "Lost writes.", f"runs/{make_job(number).id}/x/1Z", (lost,))}
    assert 2 in kept_runs(tmp_path, runs)


def test_a_run_stays_if_the_page_points_to_it_or_a_shrink_needs_it(tmp_path: Path) -> None:
    runs = [failing("epoch-decreased") for _ in range(12)]
    runs[1] = failing("epoch-decreased", "lost-write")
    runs[2].longest = LongestTimes(5.0)
    runs[3].coverage = Coverage(slowest=[SlowElection(900.0, "kill", 1.0)])
    runs[4].reported_errors = runs[7].reported_errors = [LoggedError("panic", 1, ["n1"], 0, 0, "")]
    shrink = Job("g9-shrink", "shrink", "lab:3", group="g9", run="runs/h00006/h00006/1Z")
    assert kept_runs(tmp_path, runs, shrink) == [1, 2, 3, 4, 5, 6]


def test_a_removed_run_still_counts_and_no_output_links_to_it(tmp_path: Path) -> None:
    kept = kept_runs(tmp_path, [run for _ in range(6) for run in (failing("two-leaders"), unknown())])
    report.write(tmp_path)
    assert json.loads((tmp_path / "summary.json").read_bytes())["by_system"][0]["epochs"] == 120
    for name in ("report.html", "summary.json", "junit.xml"):
        text = (tmp_path / name).read_text()
        assert {n for n in range(1, 13) if f"runs/h{n:05}" in text} == set(kept), name


def test_the_rows_of_a_long_campaign_keep_its_rare_verdicts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run_tables, "ROWS_MAX", 5)
    kept_runs(tmp_path, [unknown(), JobOutcome("passed"), *(failing("two-leaders") for _ in range(8))])
    rows = results.read(tmp_path).tables.rows
    assert [int(row.job.id[1:]) for row in rows] == [1, 2, 8, 9, 10]
