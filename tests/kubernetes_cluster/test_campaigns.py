"""`campaign`, `shrink` and `pack` work on Kubernetes, and none of their runs sees the data of another."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone import Run, load
from tests.support.kubernetes_cluster import Cluster
from tests.support.kubernetes_cluster.runs import (
    ALLOW_CONTEXT,
    EXAMPLES,
    SEEDS,
    VARIANTS,
    finding_codes,
    onethrone,
)

pytestmark = [pytest.mark.kubernetes, pytest.mark.usefixtures("cluster"), pytest.mark.timeout(3600)]


def runs_in(folder: Path) -> list[Run]:
    """Returns the finished runs anywhere below a folder."""
    return [load(file.parent) for file in sorted(folder.rglob("results.json"))]


def fault_count(run: Run) -> int:
    return len({op.value["fault"] for op in run.ops() if op.process == "nemesis"})


def test_a_campaign_on_a_correct_etcd_passes(tmp_path: Path) -> None:
    options = [ALLOW_CONTEXT, f"--results={tmp_path}", f"--seed={SEEDS[0]}", "--for=8m", "--time-limit=30"]
    assert onethrone("campaign", EXAMPLES / "etcd/plan.toml", *options) == 0
    runs = runs_in(tmp_path)
    assert len([run for run in runs if run.outcome == "passed"]) >= 2
    assert not any(finding_codes(run) for run in runs)


def test_a_finding_goes_through_campaign_shrink_and_pack(cluster: Cluster, tmp_path: Path) -> None:
    variant, project = VARIANTS / "etcd-quorum-probe", tmp_path / "project"
    project.mkdir()
    (project / "etcd.yaml").write_text(cluster.kubectl("kustomize", str(variant)))
    (project / "plan.toml").write_text((EXAMPLES / "etcd/plan.toml").read_text())
    campaign, small, pack, repeated = (tmp_path / name for name in ("campaign", "small", "pack.zip", "repeated"))

    options = [ALLOW_CONTEXT, f"--results={campaign}"]
    search = [f"--seed={SEEDS[0]}", "--for=10m", "--fail-on=probe-kill"]
    assert onethrone("campaign", project / "plan.toml", *options, *search) == 1
    found = max((run for run in runs_in(campaign) if run.violations), key=fault_count)

    assert onethrone("shrink", found.folder, *options, f"--out={small}", "--tries=1") == 0
    # A run that read the writes of an earlier one would also violate a guarantee about the data.
    assert {code for run in runs_in(tmp_path) for code in finding_codes(run)} == {"probe-kill"}

    assert onethrone("pack", small, f"--out={pack}") == 0
    (project / "etcd.yaml").unlink()  # the recipient of a pack does not have this file
    assert onethrone("run", f"--schedule={pack}", "--trust", ALLOW_CONTEXT, f"--results={repeated}") == 1
    (again,) = runs_in(repeated)
    assert finding_codes(again) == {"probe-kill"}
    assert fault_count(again) < fault_count(found)
