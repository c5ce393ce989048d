"""The logs of five fault phases each of ZooKeeper and etcd, imported alone, against the histories of those runs."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.plugins.incidents.importer import truth

pytestmark = [pytest.mark.incidents, pytest.mark.lab, pytest.mark.system, pytest.mark.timeout(700)]


@pytest.mark.parametrize("seed", range(1, 6))
@pytest.mark.parametrize("system", ["zookeeper", "etcd"])
def test_the_logs_alone_give_the_same_leaders_and_a_forged_one_is_found(system: str, seed: int, tmp_path: Path) -> None:
    command = [sys.executable, "-c", "from onethrone.harness.cli import main; main()", "run", "--json", "--quiet"]
    command += ["--hosts", "lab:3", "--system", system, "--seed", str(seed), "--time-limit", "60"]
    process = subprocess.run([*command, "--results", str(tmp_path)], capture_output=True, text=True, check=False)
    assert process.returncode in (0, 1, 2), process.stderr
    run = Path(json.loads(process.stdout)["run"])
    for shift_s in truth.SHIFTS_S:
        truth.assert_same_leaders(run, shift_s, tmp_path)
    truth.assert_forgery_is_found(run, tmp_path)
