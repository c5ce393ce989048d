"""The examples that no test runs on hosts are at least valid files."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.journeys.command import onethrone
from tests.support.paths import ROOT

EXAMPLES = ROOT / "examples"


@pytest.mark.parametrize("name", sorted(path.stem for path in EXAMPLES.glob("hunt/*.toml")))
def test_a_system_file_plans_its_schedules(name: str, tmp_path: Path) -> None:
    hunt = shutil.copytree(EXAMPLES / "hunt", tmp_path / "hunt")
    (hunt / "jgroups-raft/2.0.0.Beta1").mkdir(parents=True)  # for the user's jars
    for schedule in [EXAMPLES / "schedules/common-faults.toml", *hunt.glob(f"schedules/{name}-*.toml")]:
        options = ("--system", hunt / f"{name}.toml", "--hosts", "lab:3", "--schedule", schedule)
        onethrone("run", *options, "--dry-run").expect(0)


def test_candidates_can_have_the_common_faults() -> None:
    system, schedule = EXAMPLES / "leases/etcdctl.toml", EXAMPLES / "leases/schedules/common-faults.toml"
    onethrone("run", "--system", system, "--schedule", schedule, "--dry-run").expect(0)
