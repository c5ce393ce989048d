"""Runs the `onethrone` command on the test cluster, and reads its results.

To choose the seeds of the tests that repeat a default run: ONETHRONE_TEST_SEEDS=6,7 make suite NAME=kubernetes
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

from onethrone import Run, load
from tests.support.kubernetes_cluster.files import CONTEXT, DEADLINE_S
from tests.support.paths import ROOT
from tests.support.processes import ONETHRONE

EXAMPLES = ROOT / "examples/kubernetes"
VARIANTS = ROOT / "tests/kubernetes_cluster/variants"
SCHEDULES = ROOT / "tests/kubernetes_cluster/schedules"
SEEDS = [int(seed) for seed in os.environ.get("ONETHRONE_TEST_SEEDS", "1,2,3,4,5").split(",")]
ALLOW_CONTEXT = f"--allow-context={CONTEXT}"
COMMAND_DEADLINE_S = 1800
_EXIT_CODES = {"passed": 0, "warnings": 0, "failed": 1, "inconclusive": 2}


@contextlib.contextmanager
def started(*arguments: str | Path) -> Iterator[subprocess.Popen[bytes]]:
    """Starts `onethrone`, whose output pytest shows if the test fails. Leaving the block interrupts it like Ctrl-C."""
    with subprocess.Popen([*ONETHRONE, *map(str, arguments)], stdin=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.send_signal(signal.SIGINT)
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(DEADLINE_S)
            process.kill()


def onethrone(*arguments: str | Path) -> int:
    """Runs `onethrone` to its end, and returns its exit code."""
    with started(*arguments) as process:
        return process.wait(COMMAND_DEADLINE_S)


def run_plan(plan: Path, results: Path, *, seed: int = SEEDS[0], schedule: str | None = None) -> Run:
    """Runs a plan, with the default faults or a file in `SCHEDULES`, and checks that the exit code fits the verdict."""
    options = [f"--schedule={SCHEDULES / schedule}"] if schedule else []
    code = onethrone("run", f"--plan={plan}", ALLOW_CONTEXT, f"--results={results}", f"--seed={seed}", *options)
    assert code in _EXIT_CODES.values(), f"onethrone exited with code {code}"
    run = load((results / "latest").resolve())
    assert code == _EXIT_CODES[run.outcome]
    return run


def finding_codes(run: Run) -> set[str]:
    """Returns the codes of a run's violations and warnings."""
    return {finding.code for finding in (*run.violations, *run.warnings)}


def failover_faults(run: Run) -> list[str | None]:
    """Returns, for each time that another server took over as leader, the ID of the fault that caused it."""
    changes = [change for change in run.elections if change.old_leader and change.new_leader]
    return [change.fault for change in changes if change.new_leader != change.old_leader]


def report_text(run: Run) -> str:
    """Returns the source of a run's HTML report."""
    assert run.report is not None
    return run.report.read_text()
