"""Running `onethrone` on a lab as a user does, and reading what the run wrote."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from onethrone.checker.history import Op, read
from onethrone.checker.model.results import Reason
from onethrone.checker.verdict import Verdict, check
from onethrone.harness.hosts.provision.lab import Lab
from tests.support.paths import SCHEDULES
from tests.support.processes import ONETHRONE


def onethrone(*arguments: str | Path, timeout_s: float = 240) -> subprocess.CompletedProcess[str]:
    """A run shows every step and detail, which explains a failed test.  The journeys test the default output."""
    if arguments[0] in ("run", "check"):
        arguments = (*arguments, "-v")
    return subprocess.run(
        [*ONETHRONE, *map(str, arguments)], capture_output=True, text=True, timeout=timeout_s, check=False
    )


def run_and_check(folder: Path, command: str) -> Verdict:
    """Runs an `onethrone` command that makes one run, on three hosts, and returns its verdict."""
    process = onethrone(*command.split(), "--hosts", "lab:3", "--results", folder, timeout_s=1200)
    assert process.returncode in (0, 1, 2), process.stdout + process.stderr
    return check(folder / "latest")


def latest_run(results: Path) -> Path:
    return (results / "latest").resolve()


def uncertain_reasons(verdict: Verdict) -> list[Reason]:
    """Why a run is inconclusive, apart from a lack of CPU time, which can affect any run on a busy machine.

    If it is the controller that lacks the time, it reads the hosts' clocks too late to date their reports.
    """
    return [reason for reason in verdict.inconclusive if reason.code not in ("starved", "spinning", "clock-error")]


def assert_passed_unless_starved(result: subprocess.CompletedProcess[str], results: Path) -> None:
    """The latest run passed.  On a busy machine it may be inconclusive, but then for that reason alone."""
    output = result.stdout + result.stderr
    assert result.returncode in (0, 2), output
    verdict = check(latest_run(results))
    assert (result.returncode == 0) is (verdict.valid is True), output
    assert not uncertain_reasons(verdict), output


def longest_stall_s(run: Path) -> float:
    """The longest delay that a host of this run reported for lack of CPU time; 0 if none did."""
    values = [op.value for op in read(run) if op.f in ("starved", "recovered")]
    return float(max((value.get("late_ns") or value.get("longest_ns") or 0 for value in values), default=0) / 1e9)


def until(condition: Callable[[], bool], deadline_s: float, why: str, every_s: float = 0.05) -> None:
    end = time.monotonic() + deadline_s
    while not condition():
        assert time.monotonic() < end, f"not within {deadline_s} s: {why}"
        time.sleep(every_s)


def faults(history: Path, kind: str) -> list[Op]:
    return [op for op in read(history) if op.process == "nemesis" and op.type == kind and op.value["step"] == "start"]


def on_host(lab: Lab, host: str, command: str) -> str:
    process = subprocess.run(
        ["ssh", "-F", lab.ssh_config, host, command], capture_output=True, text=True, timeout=60, check=True
    )
    return process.stdout


def stopped_processes(lab: Lab, host: str) -> list[str]:
    return [line for line in on_host(lab, host, "ps -eo stat=,args=").splitlines() if line.startswith(("T", "t"))]


def onethrone_processes(lab: Lab, host: str) -> list[str]:
    return [line for line in on_host(lab, host, "ps -eo args=").splitlines() if "onethrone" in line and ".pyz" in line]


def start_run_with_faults(lab: Lab, results: Path, heal_after_s: float) -> subprocess.Popen[str]:
    """A run that holds a partition and a pause, both verified, seen from outside too."""
    controller = subprocess.Popen(
        [*ONETHRONE, "run", "-F", str(lab.ssh_config), "--hosts", "n1,n2,n3", "--results", str(results),
         "--schedule", str(SCHEDULES / "hold.json"), "--heal-after", str(heal_after_s)],
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
    )  # fmt: skip
    history = results / "current" / "history.jsonl"

    def in_force() -> bool:
        assert controller.poll() is None, f"the run ended early: {controller.communicate()[0]}"
        return history.exists() and len(faults(history, "ok")) == 2

    try:
        until(in_force, 120, "two faults are in force")
        assert any("onethrone" in on_host(lab, host, "nft list tables") for host in lab.hosts)
        assert any(stopped_processes(lab, host) for host in lab.hosts)
    except BaseException:
        controller.kill()
        controller.communicate(timeout=30)
        raise
    return controller
