"""A system file's image on a lab.  `test_every_fault` has the longer proofs."""

from __future__ import annotations

from pathlib import Path

import pytest

import onethrone
from tests.harness.systems.images import systems

pytestmark = [pytest.mark.containers, pytest.mark.lab]


def test_a_server_in_a_container_is_paused_killed_and_stopped_and_keeps_its_layer(tmp_path: Path) -> None:
    with onethrone.Cluster(systems.toy(tmp_path), hosts="lab:3", results=tmp_path) as cluster:
        for fault in (cluster.pause, cluster.kill, cluster.stop):
            fault("n2").heal()
            cluster.wait_for_convergence()
    [log] = cluster.folder.glob("**/n2/server.log")
    lines = [line for line in log.read_text().splitlines() if line.startswith(("life", "stops"))]
    assert lines == ["life .", "life +.", "stops", "life ++.", "stops"]
    assert cluster.result.violations == []
