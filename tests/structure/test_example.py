"""Installs `examples/plugin` as a package of its own, and runs it on a lab."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from onethrone.checker.history import read
from tests.support.lab_runs import faults, latest_run, onethrone
from tests.support.paths import ROOT

# The fault comes before the first sample, which would stop the run early. It lasts for several samples.
SCHEDULE = """
[[fault]]
type = "forget-neighbors"
targets = "all"
at = "0s"
for = "5s"
"""


@pytest.mark.lab
@pytest.mark.slow
def test_an_outside_package_adds_a_fault_an_op_a_guarantee_and_a_section(tmp_path: Path) -> None:
    site, schedule, results = tmp_path / "site", tmp_path / "schedule.toml", tmp_path / "results"
    install = [sys.executable, "-m", "pip", "install", "--quiet", "--no-index", "--no-build-isolation"]
    subprocess.run([*install, f"--target={site}", ROOT / "examples/plugin"], check=True, timeout=240)
    schedule.write_text(SCHEDULE)

    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", str(site), prepend=os.pathsep)
        # A lack of CPU time can make a passing run inconclusive, but any packet exceeds this limit.
        ran = onethrone("run", "--hosts=lab:3", "--schedule", schedule, "--max-packet-rate=0", "--results", results)
    assert ran.returncode == 1, ran.stdout + ran.stderr

    run = latest_run(results)
    [fault] = faults(run / "history.jsonl", "ok")
    assert fault.f == "forget-neighbors"
    assert "flush" in fault.value["evidence"]["n1"]["output"].lower()
    assert {op.value["limit"] for op in read(run) if op.f == "traffic"} == {0}
    assert json.loads((run / "results.json").read_text())["results"]["no-packet-storm"]["valid"] is False
    report = (run / "report.html").read_text(encoding="utf-8")
    assert re.search(r"n\d sends \d+ packets a second", report)
    assert "Peak traffic" in report

    refused = onethrone("check", run)
    assert refused.returncode == 254
    assert "the plug-in 'traffic' is needed, but is not installed" in refused.stderr
