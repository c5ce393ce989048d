"""`onethrone shrink`, from a run that broke a promise to its story and its test."""

from __future__ import annotations

import ast
import json
import re
import shutil
import signal
import subprocess
import time
from importlib import metadata
from pathlib import Path

import pytest

from onethrone.checker import catalog
from onethrone.checker.verdict import check
from onethrone.harness import UsageError
from onethrone.harness.shrink import NotReproduced, ShrinkResult, case_file, shrink
from onethrone.harness.shrink.predicate import FailurePredicate
from onethrone.harness.shrink.search import Case
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.simulator.run import simulate
from onethrone.nemesis import schedule as schedules
from onethrone.nemesis.faults import Fault
from tests.journeys.command import onethrone
from tests.support.paths import TESTS
from tests.support.processes import ONETHRONE
from tests.support.simulations import killed_leader

BUG, GUARANTEE, SEED = "forgets-epoch", "epochs", 3


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder of a simulated run with a planted bug, which breaks its promise."""
    folder = tmp_path_factory.mktemp("run")
    needless = (Fault(f"p{n}", "pause", 1 + n / 4, 0.1, "follower") for n in range(7))
    result = simulate(
        SEED, schedule=killed_leader(*needless), bug=BUG, parameters=SimulationParameters(), save_to=folder
    )
    assert GUARANTEE in result.violated
    return folder


@pytest.fixture(scope="module")
def shrunk(run: Path, tmp_path_factory: pytest.TempPathFactory) -> ShrinkResult:
    logged: list[str] = []
    done = shrink(run, tmp_path_factory.mktemp("shrunk") / "small", runs_max=250, log=logged.append)
    assert any(" left: " in line for line in logged)
    return done


def like_hosts(run: Path, folder: Path) -> Path:
    """The same as a run on hosts leaves it: nobody knows of a seed that shows it."""
    shutil.copytree(run, folder)
    (folder / "simulated.json").unlink()
    return folder


def test_what_is_left_is_an_ordinary_run_that_violates_the_same_guarantee(shrunk: ShrinkResult, run: Path) -> None:
    assert shrunk.guarantee == GUARANTEE
    assert shrunk.faults <= 6 < shrunk.faults_before == len(schedules.load(run / "schedule.json").faults)
    assert len(schedules.load(shrunk.folder / "schedule.json").faults) == shrunk.faults
    verdict = check(shrunk.folder)
    assert [v.guarantee for v in verdict.violations].count(GUARANTEE)
    for name in ("plan.toml", "results.json", "report.html", "n1/journal.jsonl"):
        assert (shrunk.folder / name).stat().st_size > 0
    assert shrunk.runs <= 250
    assert not shrunk.interrupted


def test_the_explanation_says_who_led_what_went_wrong_and_what_was_violated(shrunk: ShrinkResult) -> None:
    assert (shrunk.folder / "explanation.txt").read_text(encoding="utf-8").strip() == shrunk.explanation
    opening, *lines = shrunk.explanation.splitlines()
    assert opening.startswith(check(shrunk.folder).impact[0].text)
    assert 1 < len(lines) <= 6


def test_the_emitted_test_says_how_to_install_onethrone_and_imports_only_its_public_module(
    shrunk: ShrinkResult,
) -> None:
    module = ast.parse(shrunk.test.read_text(encoding="utf-8"))
    docstring = ast.get_docstring(module) or ""
    assert "pip install pytest " in docstring
    assert f"Onethrone {metadata.version('onethrone')} wrote this test" in docstring
    imported = {node.module for node in ast.walk(module) if isinstance(node, ast.ImportFrom)}
    assert imported == {"__future__", "onethrone.testing"}


@pytest.mark.slow
def test_more_cores_give_the_same_result(run: Path, tmp_path: Path) -> None:
    outcome = [
        shrink(run, tmp_path / str(jobs), runs_max=12, jobs=jobs, log=lambda text: None).folder for jobs in (1, 2)
    ]
    assert (outcome[0] / "schedule.json").read_bytes() == (outcome[1] / "schedule.json").read_bytes()
    assert (outcome[0] / "history.jsonl").read_bytes() == (outcome[1] / "history.jsonl").read_bytes()


@pytest.mark.slow
def test_of_a_run_on_hosts_a_seed_is_searched_that_violates_the_guarantee(run: Path, tmp_path: Path) -> None:
    logged: list[str] = []
    hosts = like_hosts(run, tmp_path / "hosts")
    done = shrink(hosts, tmp_path / "small", runs_max=20, log=logged.append)
    assert done.guarantee == GUARANTEE
    assert done.faults <= done.faults_before
    assert any("searching for a seed" in line for line in logged)


@pytest.mark.slow
def test_where_no_seed_violates_it_the_command_says_so(run: Path, tmp_path: Path) -> None:
    hosts = like_hosts(run, tmp_path / "hosts")
    with pytest.raises(NotReproduced, match=f"did not break .*{GUARANTEE}.* in 3 simulated runs"):
        shrink(hosts, tmp_path / "small", bug="", runs_max=6, log=lambda text: None)
    assert not (tmp_path / "small").exists()
    argv = ["shrink", str(hosts), "--bug", "none", "--runs", "4", "--out", str(tmp_path / "small")]
    result = onethrone(*argv).expect(2)
    assert "did not break" in result.stderr


@pytest.mark.slow
@pytest.mark.parametrize("runs_max", [1, 2])
def test_a_budget_that_ends_before_the_first_step_saves_the_case_that_was_found(
    runs_max: int, run: Path, tmp_path: Path
) -> None:
    logged: list[str] = []
    done = shrink(run, tmp_path / "small", runs_max=runs_max, log=logged.append)
    assert (done.guarantee, done.runs, done.complete, done.interrupted) == (GUARANTEE, runs_max, False, False)
    assert done.faults == done.faults_before
    assert done.test.exists()
    assert logged[-1].endswith("the budget is spent")


def test_a_budget_that_ends_before_anything_is_found_says_so(run: Path, tmp_path: Path) -> None:
    argv = ["shrink", str(like_hosts(run, tmp_path / "hosts")), "--budget", "0.01s", "--out", str(tmp_path / "small")]
    result = onethrone(*argv).expect(2)
    assert re.search(f"did not break .*{GUARANTEE}.* in 0 simulated runs", result.stderr)
    assert "--budget" in result.stderr


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_interrupted_it_saves_the_best_so_far(number: signal.Signals, run: Path, tmp_path: Path) -> None:
    small = tmp_path / "small"
    shrinking = subprocess.Popen(
        [*ONETHRONE, "shrink", str(run), "--out", str(small), "--jobs", "1", "--json", "-v"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    try:
        assert shrinking.stderr is not None
        for line in shrinking.stderr:  # the first with fewer faults
            if " left: with" in line:
                break
        shrinking.send_signal(number)
        out, err = shrinking.communicate(timeout=120)
    finally:
        shrinking.kill()
    assert shrinking.returncode == 255, err
    printed = json.loads(out)
    assert printed["interrupted"]
    assert not printed["complete"]
    assert printed["faults"] < printed["faults_before"]
    assert GUARANTEE in {violation.guarantee for violation in check(small).violations}
    assert Path(printed["test"]).exists()


@pytest.mark.slow
def test_a_killed_shrink_leaves_no_worker_behind(run: Path, tmp_path: Path) -> None:
    shrinking = subprocess.Popen(
        [*ONETHRONE, "shrink", str(run), "--out", str(tmp_path / "small"), "--jobs", "2", "-v"],
        stderr=subprocess.PIPE,
        text=True,
    )
    assert shrinking.stderr is not None
    next(line for line in shrinking.stderr if " left: " in line)
    children = Path(f"/proc/{shrinking.pid}/task/{shrinking.pid}/children").read_text().split()
    assert len(children) >= 2
    shrinking.kill()
    shrinking.wait()
    shrinking.stderr.close()
    deadline = time.monotonic() + 60
    while any(_runs(child) for child in children):
        assert time.monotonic() < deadline, "a worker outlives its campaign"
        time.sleep(0.05)


def _runs(pid: str) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def refused(*argv: str | Path) -> str:
    return onethrone("shrink", *argv).expect(254).stderr


@pytest.mark.slow
def test_what_cannot_be_shrunk_is_refused_with_the_reason(run: Path, tmp_path: Path) -> None:
    assert "there is no such file or folder" in refused(tmp_path / "nowhere")
    garbage = tmp_path / "garbage"
    shutil.copytree(run, garbage)
    (garbage / "simulated.json").write_text("{", encoding="utf-8")
    assert "simulated.json" in refused(garbage)
    (garbage / "schedule.json").write_bytes(b"\x00\xff")
    assert "schedule.json" in refused(garbage)
    with pytest.raises(UsageError, match="there is something in it already"):
        shrink(run, run, log=lambda text: None)
    with pytest.raises(UsageError, match="did not break convergence"):
        shrink(run, tmp_path / "small", guarantee="convergence", log=lambda text: None)


def test_a_run_that_violated_nothing_is_refused(run: Path, tmp_path: Path) -> None:
    fine = tmp_path / "fine"
    fine.mkdir()
    assert simulate(1, schedule=killed_leader(), save_to=fine).valid is True
    with pytest.raises(UsageError, match="broke no promise"):
        shrink(fine, tmp_path / "small", log=lambda text: None)
    (fine / "results.json").unlink()  # judged anew
    with pytest.raises(UsageError, match="broke no promise"):
        shrink(fine, tmp_path / "small", log=lambda text: None)


def test_a_run_that_is_refused_leaves_no_folder_in_the_results(run: Path, tmp_path: Path) -> None:
    assert "did not break convergence" in refused(run, "--guarantee", "convergence", "--results", tmp_path / "results")
    assert not (tmp_path / "results").exists()


@pytest.mark.parametrize("text", ["garbage", "{}", '{"results": {"epochs": {"valid": false}}}', "[]", ""])
def test_a_verdict_that_is_none_is_bad_input_and_not_a_run_that_violated_nothing(
    text: str, run: Path, tmp_path: Path
) -> None:
    shutil.copytree(run, tmp_path / "run")
    path = tmp_path / "run" / "results.json"
    path.write_text(text, encoding="utf-8")
    with pytest.raises(UsageError) as refused:
        shrink(tmp_path / "run", tmp_path / "small", log=lambda text: None)
    assert str(refused.value).startswith(f"{path}: this is not a verdict")
    assert "onethrone check --json" in str(refused.value)


def test_a_case_has_to_violate_the_guarantee_in_the_same_way() -> None:
    saved = case_file.load(TESTS / "bugs" / "trunc-skipped.json")
    case = Case(saved.schedule, (saved.seed,), saved.parameters)
    failing = FailurePredicate("durability", saved.bug, saved.settings, runs_max=3)
    (code, *_) = (
        code for code in failing.outcome(case, saved.seed).codes if catalog.guarantee_of(code) == "durability"
    )
    failing.code = code
    assert failing.fails(case, saved.seed)
    failing.code = "garbage-read"
    assert not failing.fails(case, saved.seed)
