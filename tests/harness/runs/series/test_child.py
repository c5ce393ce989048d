"""Child processes: their deadlines, their orphans, and why they exited."""

from __future__ import annotations

import json
import os
import signal
import time
from pathlib import Path

import pytest

from onethrone.checker.history import Writer
from onethrone.harness.plan.schema import Plan
from onethrone.harness.runs.series.child import ChildProcess, exit_reason, stop_orphans, worker_pids_in
from onethrone.harness.runs.series.deadlines import PhaseTimer
from onethrone.harness.runs.series.runner import DEADLINES
from tests.support.campaigns import until


@pytest.mark.needs_plugins  # without `serve`, the child exits at once
def test_a_child_that_hangs_is_asked_to_end_and_then_forced(tmp_path: Path) -> None:
    child = ChildProcess(["command", "serve", "--port", "0", "--results", str(tmp_path)], tmp_path, end_s=0.3)
    os.kill(child.pid, signal.SIGSTOP)
    os.waitpid(child.pid, os.WUNTRACED)  # from now on SIGTERM cannot reach it
    child.allow(0.2, "a nap")
    code = None
    while code is None:
        code = child.poll()
        time.sleep(0.02)
    assert code == -signal.SIGKILL
    assert child.why == "a nap took longer than 0.2 s"


@pytest.mark.slow
@pytest.mark.needs_plugins  # without `serve`, the child exits at once
def test_a_campaign_that_is_resumed_ends_its_own_workers_and_no_others(tmp_path: Path) -> None:
    folders = [tmp_path / "X", tmp_path / "X-2"]
    workers = []
    for folder in folders:
        (folder / "runs").mkdir(parents=True)
        workers.append(
            ChildProcess(["command", "serve", "--port", "0", "--results", str(folder / "runs")], folder, end_s=0)
        )
    try:
        until(lambda: all(worker_pids_in(folder) for folder in folders), "both have their command lines")
        assert stop_orphans(folders[0], end_s=0) == 1
        assert until(workers[0].poll, "it is gone") == -signal.SIGKILL
        assert worker_pids_in(folders[1]) == [workers[1].pid]
    finally:
        workers[1].kill()
        until(workers[1].poll, "it is gone")


def test_a_child_that_was_killed_is_said_to_be_and_what_it_logged_last_is_no_reason(tmp_path: Path) -> None:
    (tmp_path / "log").write_text("1.00s  calm\n9.25s  fault phase: faults may overlap\n")
    assert exit_reason(1, tmp_path) == "9.25s  fault phase: faults may overlap"
    (tmp_path / "out").write_text('{"error": "hosts: n1: gone\\n  Start it."}')
    assert exit_reason(-9, tmp_path) == "the process was killed by SIGKILL"
    assert exit_reason(-40, tmp_path) == "the process was killed by signal 40"
    assert exit_reason(255, tmp_path) == "hosts: n1: gone"
    assert exit_reason(3, tmp_path / "nothing") == "the process exited with code 3"


def test_the_phases_of_a_run_are_seen_in_its_history_however_it_is_cut_into_writes(tmp_path: Path) -> None:
    steps: list[str] = []
    timer = PhaseTimer(Plan(), DEADLINES, lambda _, step: steps.append(step))
    lines = [
        {"index": n, "time": n, "process": "controller", "type": "info", "f": f, "value": value}
        for n, (f, value) in enumerate(
            [
                ("run", {}),
                ("phase", {"phase": "calm"}),
                ("phase", {"phase": "storm"}),
                ("phase", {"phase": "end"}),
                ("end", {"complete": True}),
            ]
        )
    ]
    text = "".join(json.dumps(line, separators=(",", ":")) + "\n" for line in lines).encode()
    with (tmp_path / "history.jsonl").open("ab", buffering=0) as file:
        for at in range(0, len(text), 5):
            file.write(text[at : at + 5])
            timer.read(tmp_path / "history.jsonl")
    assert [step.split()[0] for step in steps] == ["creating", "starting", "running", "collecting", "checking"]


def test_each_step_of_the_nemesis_renews_the_deadline_of_the_schedule(tmp_path: Path) -> None:
    steps: list[str] = []
    timer = PhaseTimer(Plan(), DEADLINES, lambda _, step: steps.append(step))
    with Writer(tmp_path / "history.jsonl") as history:
        history.append("controller", "info", "phase", {"phase": "calm"}, time=0)
        for process, deadlines_set in (("n1", 1), ("nemesis", 2), ("n1", 2)):
            history.append(process, "info", "kill", {}, time=0)
            timer.read(tmp_path / "history.jsonl")
            assert steps.count("running the schedule") == deadlines_set


@pytest.mark.parametrize("is_fast", [False, True])
def test_a_short_schedule_has_time_to_wait_for_the_users_own_deadlines(tmp_path: Path, is_fast: bool) -> None:
    allowed_s: list[float] = []
    timer = PhaseTimer(Plan(), DEADLINES, lambda seconds, _: allowed_s.append(seconds))
    run = {"ensemble": {}, "settings": {}, "bounds": {"convergence_s": 9000, "stepping_down_s": 1}}
    fast = {"fast_bounds": {"convergence_s": 9, "stepping_down_s": 1}} if is_fast else {}
    with Writer(tmp_path / "history.jsonl") as history:
        history.append("controller", "info", "run", run | fast, time=0)
        history.append("controller", "info", "phase", {"phase": "calm"}, time=0)
        timer.read(tmp_path / "history.jsonl")
    assert allowed_s[-1] > 4 * 9000
