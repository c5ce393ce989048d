"""The power cut of a lab, held against a real ext4 and against real systems.

The first needs a quiet machine, because anybody's `sync` also reaches the disk that it copies.
`tests/benchmarks/test_syncs.py` measures what the snapshots cost.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

import onethrone
from tests.nemesis.injector.disk import power_cut_trial
from tests.nemesis.injector.disk.syncing_program import WAYS
from tests.support.paths import ROOT

pytestmark = [pytest.mark.benchmark, pytest.mark.timeout(900)]

NATS = "nats/ping_interval_s=2/streams=3"
ZOOKEEPER = "zookeeper/tick_ms=500/init_limit=4/sync_limit=2/max_notification_interval_ms=1000"


@pytest.mark.skipif(os.geteuid() != 0 or not os.path.exists("/dev/loop-control"), reason="needs root and loop devices")
def test_ext4_leaves_the_same_files(tmp_path: Path) -> None:
    argv = ["unshare", "--mount", sys.executable, "-m", power_cut_trial.__name__, str(tmp_path)]
    result = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, timeout=600, check=False)
    assert result.returncode == 0, result.stderr
    assert json.loads(result.stdout) == {way: [] for way in WAYS}


@pytest.mark.parametrize(
    ("system", "settings", "loses"),
    [
        pytest.param(NATS, {}, True, id="nats"),
        pytest.param(NATS, {"config": "jetstream { sync_interval: always }"}, False, id="nats-always"),
        pytest.param("etcd", {}, False, id="etcd"),
        pytest.param("etcd", {"flags": "--unsafe-no-fsync"}, True, id="etcd-no-fsync"),
        pytest.param(ZOOKEEPER, {}, False, id="zookeeper"),
    ],
)
def test_only_a_system_that_does_not_sync_loses_writes(
    system: str, settings: dict[str, str], loses: bool, tmp_path: Path
) -> None:
    schedule = ROOT / "examples/schedules/power-cut.toml"
    result = onethrone.run(system, hosts="lab:3", schedule=schedule, settings=settings, results=tmp_path)
    cuts = [op for op in result.ops() if (op.f, op.type) == ("power-cut", "ok") and op.value["step"] == "start"]
    lost_bytes = [own["lost_bytes"] for own in cuts[0].value["evidence"].values()]
    print(json.dumps({"benchmark": "power_cut", "system": system, "settings": settings, "lost_bytes": lost_bytes}))
    assert ("lost-write" in {violation.code for violation in result.violations}) is loses
    assert loses or result.valid is True
