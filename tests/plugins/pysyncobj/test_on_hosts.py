"""A real run of pysyncobj: its votes and its disks are checked, and nothing that it does rightly is held against it."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import Op, read
from onethrone.checker.verdict import check
from tests.support.lab_runs import uncertain_reasons

PLAN = """
name = "pysyncobj"
seed = 7
hosts.make = "lab:3"
nemesis.faults = ["kill", "pause", "partition", "cold-start"]
time.limit_s = 30
[system.pysyncobj]
version = "0.3.17"
raft_max_timeout_s = 0.9
connection_retry_s = 0.5
leader_fallback_s = 3
config = "appendEntriesPeriod = 0.05"
"""

pytestmark = [pytest.mark.lab, pytest.mark.pypi, pytest.mark.timeout(500)]


@pytest.fixture(scope="module")
def checked_run(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Any]:
    """A run of 30 s, and its `results.json`."""
    folder = tmp_path_factory.mktemp("pysyncobj")
    (folder / "plan.toml").write_text(PLAN)
    command = [sys.executable, "-c", "from onethrone.harness.cli import main; main()", "run", "--quiet"]
    arguments = ["--plan", str(folder / "plan.toml"), "--results", str(folder / "results")]
    process = subprocess.run([*command, *arguments], capture_output=True, text=True, timeout=400, check=False)
    assert process.returncode in (0, 2), process.stderr + process.stdout
    result: dict[str, Any] = json.loads((folder / "results" / "latest" / "results.json").read_text())
    return result | {"folder": folder / "results" / "latest"}


@pytest.fixture(scope="module")
def ops(checked_run: dict[str, Any]) -> list[Op]:
    return list(read(Path(checked_run["folder"])))


def test_pysyncobj_is_not_blamed(checked_run: dict[str, Any]) -> None:
    """A run on a busy machine may be unknown, but then for that reason alone."""
    assert checked_run["valid"] is not False
    assert not uncertain_reasons(check(checked_run["folder"]))


def test_its_votes_its_disks_and_its_values_were_checked(checked_run: dict[str, Any]) -> None:
    results = checked_run["results"]
    held = {name for name, result in results.items() if result["checked"] and result["valid"] is True}
    assert {"unique-leader", "epochs", "votes", "stored", "durability"} <= held
    assert results["votes"]["stats"]["votes"] >= 3
    assert results["stored"]["stats"]["disks_compared"] >= 3
    assert results["durability"]["stats"]["acknowledged"] >= 20


def test_every_line_was_read_and_every_server_answered(ops: list[Op]) -> None:
    assert not [op for op in ops if op.f == "unreadable"]
    assert {op.server for op in ops if (op.f, op.type) == ("read-all", "ok")} == {"n1", "n2", "n3"}
