"""ZooKeeper releases from Maven run on hosts, and can be upgraded."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.harness.runs.programs import recorded
from onethrone.plugins.zookeeper.release import ReleaseSettings
from onethrone.plugins.zookeeper.system import ZooKeeper
from onethrone.systems import Ensemble
from tests.support.lab_runs import assert_passed_unless_starved, faults, latest_run, onethrone

pytestmark = [pytest.mark.java, pytest.mark.timeout(600)]

FAST = "tick_ms=500/init_limit=4/sync_limit=2/max_notification_interval_ms=1000"


def test_the_supported_releases_are_listed() -> None:
    releases = ZooKeeper(ReleaseSettings(), Ensemble({})).releases()
    assert releases[0] == "3.4.0"
    assert releases[releases.index("3.4.14") + 1] == "3.5.5"  # those in between are alphas and betas


@pytest.mark.lab
def test_the_leader_is_upgraded(tmp_path: Path) -> None:
    old, new = "3.9.6", "3.9.7"
    schedule, results = tmp_path / "upgrade.toml", tmp_path / "results"
    schedule.write_text(f'[[fault]]\ntype = "upgrade"\ntargets = "leader"\nversion = "{new}"\nfor = "3s"\n')
    system = f"zookeeper@{old}/{FAST}"
    result = onethrone("run", "--hosts", "lab:3", "--system", system, "--schedule", schedule, "--results", results)
    assert_passed_unless_starved(result, results)
    run = latest_run(results)
    assert len(faults(run / "history.jsonl", "ok")) == 1
    assert f"org.apache.zookeeper:zookeeper=={old}" in recorded(run)[0].installed
    logs = "".join(log.read_text() for log in run.rglob("*.log"))
    assert f"zookeeper.version={old}" in logs
    assert f"zookeeper.version={new}" in logs
