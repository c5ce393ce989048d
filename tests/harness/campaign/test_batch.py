"""A campaign's batch of simulated runs: guided or random, killed and continued."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from onethrone.checker.verdict import check
from onethrone.harness.campaign import batch, journal, outcome
from onethrone.harness.campaign.journal import SIMULATOR, Job, JobSpec
from onethrone.harness.campaign.outcome import JobOutcome, Signature
from onethrone.harness.campaign.plan import PLAN, load
from onethrone.harness.campaign.state import CampaignState
from onethrone.harness.simulator.guided import search
from onethrone.harness.simulator.recipe import RunRecipe
from onethrone.harness.simulator.simulated_run import SimulatedRun
from tests.support.campaigns import QUICK

RUNS = 24


class Killed(BaseException):
    """Stands for SIGKILL."""


def begun(campaign: Path, name: str = "s1", bug: str = "") -> Path:
    """The folder of a guided batch of crashes."""
    (campaign / PLAN).write_text(QUICK)
    folder = campaign / "runs" / name
    folder.mkdir(parents=True)
    job = Job(name, "simulate", SIMULATOR, "plain", 3, "crashes", 100, RUNS, "onethrone", bug, guided=True)
    (folder / journal.SPEC).write_bytes(msgspec.json.encode(JobSpec(job)))
    return folder


def finished(campaign: Path, folder: Path) -> JobOutcome:
    batch.simulate(campaign, folder)
    loaded = outcome.load(folder)
    assert loaded is not None
    return msgspec.structs.replace(loaded, bytes=0)


def kill_at(monkeypatch: pytest.MonkeyPatch, number: int) -> None:
    """The batch's first search dies in the run with this number."""
    usual = search.runs

    def runs(base: RunRecipe, **more: Any) -> Iterator[tuple[RunRecipe, SimulatedRun]]:
        for count, made in enumerate(usual(base, **more)):
            if (base.seed, count) == (100, number):
                raise Killed
            yield made

    monkeypatch.setattr(search, "runs", runs)


@pytest.mark.slow
def test_a_guided_batch_that_was_killed_comes_to_the_same_as_one_that_was_not(tmp_path: Path) -> None:
    whole = finished(tmp_path, begun(tmp_path))
    assert whole.valid == RUNS
    assert whole.seconds < RUNS * 40 * 0.8, "some runs are short"
    assert set(whole.coverage.faults) <= set(load(tmp_path / PLAN).fault_sets["crashes"])
    folder = begun(tmp_path, "s2")
    with pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):  # noqa: PT012
        kill_at(patch, 17)
        batch.simulate(tmp_path, folder)
    assert finished(tmp_path, folder) == whole


@pytest.mark.slow
def test_a_run_of_a_search_that_keeps_killing_its_process_is_unknown_and_the_others_are_made(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = begun(tmp_path)
    kill_at(monkeypatch, 13)
    for _ in range(batch.TRIES):
        with pytest.raises(Killed):
            batch.simulate(tmp_path, folder)
    result = finished(tmp_path, folder)
    assert (result.valid, result.unknown, [problem.seed for problem in result.harness]) == (RUNS - 1, 1, [100])
    assert result.harness[0].why.startswith("in run 14 of this seed's search")


@pytest.mark.slow
def test_a_failure_of_a_short_run_is_kept_with_its_schedule(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(search, "DRAWN_FIRST", 1)
    monkeypatch.setattr(search, "DRAWN_EVERY", search.RUNS)
    result = finished(tmp_path, begun(tmp_path, bug="promise-given-up"))
    verdicts = [(failure, check(tmp_path / failure.folder)) for failure in result.failures if failure.folder]
    assert any(verdict.run["length_s"] < 40 for _, verdict in verdicts)
    assert all(failure.signature.promise in verdict.broken for failure, verdict in verdicts)


@pytest.mark.slow
def test_a_failure_counts_even_if_its_folder_cannot_be_made(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def dies(words: list[str], **how: object) -> None:
        raise subprocess.CalledProcessError(-9, words)

    monkeypatch.setattr(subprocess, "run", dies)
    result = finished(tmp_path, begun(tmp_path, bug="half-quorum"))
    assert result.invalid == len(result.failures) == len(result.harness) > 0


def test_a_batch_that_is_given_up_keeps_what_it_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folder = begun(tmp_path)
    kill_at(monkeypatch, 3)
    with pytest.raises(Killed):
        batch.simulate(tmp_path, folder)
    result = batch.abandon(folder, journal.read_spec(folder).job, outcome.JobProblem("it does not start", 100))
    assert (result.valid, result.unknown, len(result.harness)) == (3, RUNS - 3, 1)


def test_a_common_failure_does_not_hide_a_rare_one_late_in_the_batch() -> None:
    total = JobOutcome()
    for seed, promise in enumerate(["epochs"] * (outcome.LISTED_MAX + 5) + ["votes"]):
        one = JobOutcome(invalid=1)
        one.failed(outcome.Failure(Signature(promise, "a shape", "onethrone", ""), "a message", seed, 1.0))
        total.add(one)
    assert [failure.signature.promise for failure in total.failures] == ["epochs"] * outcome.LISTED_MAX + ["votes"]


@pytest.mark.parametrize("how", ["guided", "random"])
def test_batches_grow_with_each_round_of_the_deck(tmp_path: Path, how: str) -> None:
    (tmp_path / PLAN).write_text(QUICK.replace("batch = 6", f'batch = 300\nsearch = "{how}"'))
    state = CampaignState(tmp_path, load(tmp_path / PLAN), print)
    canary, *jobs = (state.next_run("simulate", SIMULATOR).job for _ in range(5))
    state.close()
    assert (canary.canary, canary.guided) == (True, False)
    assert [(job.seeds, job.guided) for job in jobs] == [(length, how == "guided") for length in (50, 100, 200, 300)]
