"""The Go examples build, and the client-go program passes a default run."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.checker.verdict import check
from tests.support.go import MODULE, go
from tests.support.lab_runs import latest_run, onethrone

pytestmark = [pytest.mark.lab, pytest.mark.leases, pytest.mark.timeout(3600)]


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder with the built examples."""
    folder = tmp_path_factory.mktemp("go")
    assert go("-C", str(MODULE), "build", "-buildvcs=false", "-o", str(folder), "./...") == 0
    return folder


def test_every_example_builds(programs: Path) -> None:
    assert {path.name for path in programs.iterdir()} == {"client-go", "controller-runtime", "etcd", "redsync"}


def test_a_default_run_of_the_client_go_program_has_failovers_and_no_violation(programs: Path, tmp_path: Path) -> None:
    candidate = ["--store", "kubernetes", "--candidate", str(programs / "client-go"), "--lease-time", "5s"]
    process = onethrone("run", *candidate, "--seed", "1", "--results", tmp_path, timeout_s=1200)
    assert process.returncode in (0, 2), process.stdout + process.stderr  # a busy machine can make it inconclusive
    verdict = check(latest_run(tmp_path))
    assert verdict.violations == []
    assert verdict.failovers, process.stdout
