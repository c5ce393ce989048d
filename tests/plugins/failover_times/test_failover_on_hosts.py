"""`onethrone failover` on real hosts: one short measurement, which goes on where it was left."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

pytestmark = [pytest.mark.lab, pytest.mark.slow, pytest.mark.timeout(300)]


def failover(*words: str) -> dict[str, Any]:
    """What `--json` prints."""
    command = [sys.executable, "-c", "from onethrone.harness.cli import main; main()", "failover", "--json", "--quiet"]
    process = subprocess.run([*command, *words], capture_output=True, text=True, timeout=250, check=False)
    assert process.returncode in (0, 2), process.stderr + process.stdout  # 2: a host was starved in the only round
    result: dict[str, Any] = json.loads(process.stdout)
    return result


@pytest.mark.long_journey
def test_a_killed_and_an_isolated_leader_are_replaced(tmp_path: Path) -> None:
    results = ("--results", str(tmp_path))
    result = failover("--hosts", "lab:3", "--faults", "kill,isolate", "--rounds", "1", *results)
    rounds = {row["fault"]: row["rounds"] for row in result["rows"]}
    assert {fault: len(measured) for fault, measured in rounds.items()} == {"kill": 1, "isolate": 1}
    for [only] in rounds.values():
        assert only["outcome"] in ("led", "starved")
        if only["outcome"] == "led":
            assert 0 < only["without_leader_ms"] < 9000  # the deadline of `convergence`
            assert only["without_writes_ms"] > only["without_leader_ms"] / 2

    assert Path(result["folder"]) == (tmp_path / "failover/latest").resolve()

    again = failover("--resume", *results)
    assert again["rows"] == result["rows"]  # read from the same histories: nothing was left to measure
    assert len(list(tmp_path.glob("failover/2*/runs/1-onethrone/2*"))) == 1
