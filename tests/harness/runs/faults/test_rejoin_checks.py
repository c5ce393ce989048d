"""Faults that change data on hosts: whether a server keeps the changed data, or gets its good data back."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import onethrone
from onethrone.errors import UsageError
from onethrone.harness.hosts.injector_client import InjectorAnswer
from onethrone.harness.replay.run import replay_run
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.runs.faults.rejoin_checks import RejoinChecks
from onethrone.harness.systems.interface import Profile, Timing
from onethrone.harness.util.terminal.progress import Progress
from onethrone.nemesis.faults import Request
from tests.support.injectors import wait_for

DEADLINE_S = 240


def test_a_server_that_serves_keeps_its_data_and_an_absent_one_is_repaired_after_the_faults(tmp_path: Path) -> None:
    decisions: dict[str, str] = {}

    def send_all(requests: Mapping[str, Request], deadline_s: float) -> dict[str, InjectorAnswer]:
        decisions.update({host: request["do"] for host, request in requests.items()})
        return {host: InjectorAnswer(ok=True) for host in requests}

    with closing(Recorder(tmp_path / "history.jsonl")) as recorder:
        monitor = ClusterMonitor(recorder, ("n1", "n2"), (), Progress(quiet=True))
        monitor.report("n1", "started", {}, controller_ns=recorder.origin_ns)
        leads = {"sid": 1, "role": "LEADING", "leader": 1, "epoch": 1, "established": True}
        monitor.report("n1", "state", leads, controller_ns=recorder.origin_ns)
        monitor.faults_in_force = True
        checks = RejoinChecks(
            Profile("toy", (), Timing(detect_s=1.0, boot_deadline_s=0.01)), monitor, send_all, decisions.__setitem__
        )
        for host in ("n2", "n1"):
            checks.begin(host, "f1")
        assert wait_for(decisions.copy, "a decision") == {"n1": "keep-data"}
        monitor.faults_in_force = False
        assert wait_for(lambda: decisions.get("n2"), "a decision on n2") == "repair"
        checks.stop()


@pytest.mark.lab
@pytest.mark.slow
@pytest.mark.timeout(900)
def test_a_live_cluster_recovers_from_each_fault_type(tmp_path: Path) -> None:
    fault_types: dict[str, dict[str, Any]] = {
        "restore": {},
        "bitflip": {"file": "txnlog", "offset": 0},
        "truncate": {"file": "txnlog", "bytes": 1},
        "wipe": {},
    }
    with onethrone.Cluster(results=tmp_path, faults=["restore"]) as cluster:
        with pytest.raises(UsageError, match="one copy"):
            cluster.fault("restore", "n1", copy_at_s=1)
        for fault_type, params in fault_types.items():
            with cluster.fault(fault_type, "n1", **params):
                assert cluster.status()["n1"].role == "down"
            cluster.wait_until(lambda: cluster.status()["n1"].role in ("leader", "follower"), timeout_s=DEADLINE_S)
            cluster.wait_for_convergence(timeout_s=DEADLINE_S)
    run = cluster.result
    assert not run.violations
    assert "f2" in [op.value["fault"] for op in run.ops() if op.f == "repaired"]
    assert "of byte 0 in version-2/txnlog flipped" in (cluster.folder / "report.html").read_text()
    assert replay_run(cluster.folder).same
