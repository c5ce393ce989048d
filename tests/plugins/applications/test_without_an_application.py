"""What the plug-in does for runs that have no application."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone import Cluster


@pytest.mark.lab
def test_a_live_cluster_loses_replies_without_declaring_it(tmp_path: Path) -> None:
    with Cluster(hosts="lab:3", results=tmp_path, workload=None) as cluster:
        cluster.fault("lose-replies", "follower").heal()
    run, *ops = cluster.result.ops()
    assert "plugins" not in run.value
    assert any(op.type == "ok" and "lose-replies" in op.f for op in ops)
