"""Real ZooKeeper and our own servers in one ensemble on hosts: the server that violates a guarantee is named with its
system, and what can be repeated of the run is repeated."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from onethrone.checker.history import read
from tests.harness.systems.runs import run
from tests.support.paths import SCHEDULES

SCHEDULE = SCHEDULES / "kill-all.json"

pytestmark = [pytest.mark.lab, pytest.mark.system, pytest.mark.timeout(300)]


def test_a_bug_of_one_system_is_found_and_named_in_a_mixed_ensemble(tmp_path: Path) -> None:
    """Our servers forget their epochs when they are killed; ZooKeeper's does not."""
    mix = ("--system", "onethrone,n1=zookeeper", "--bug", "forgets-epoch")
    result = run(tmp_path, 1, *mix, "--schedule", str(SCHEDULE))
    assert "(Onethrone" in result["summary"]
    folder = Path(result["run"])
    states = [op for op in read(folder) if op.f == "state"]
    followed = {(op.process, op.value["leader"]) for op in states if op.value["phase"] == "broadcast"}
    assert {process for process, _ in followed} == {"n1", "n2", "n3"}, "all took part in one ensemble"
    results = json.loads((folder / "results.json").read_text())
    assert results["run"]["systems"] == {"n1": "ZooKeeper 3.8.0", "n2": "Onethrone", "n3": "Onethrone"}
    violations = results["results"]["epochs"]["violations"]
    assert {server for violation in violations for server in violation["servers"]} <= {"n2", "n3"}
    messages = [violation["message"] for violation in violations]
    assert any(message.endswith("(Onethrone)") for message in messages)
    assert (folder / "n1" / "server.log").stat().st_size
    assert (folder / "n2" / "journal.jsonl").stat().st_size
    assert not list(folder.glob("n1/*.jsonl"))

    command = [sys.executable, "-c", "from onethrone.harness.cli import main; main()", "replay", str(folder), "--json"]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    repeated = json.loads(ended.stdout)
    assert (repeated["without"], repeated["missing"]) == ({"n1": "ZooKeeper 3.8.0"}, [])
    assert repeated["verdict_same"] is True
