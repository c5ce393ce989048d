"""The parts of a live cluster that need no hosts."""

from __future__ import annotations

import contextlib
import json
import os
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import onethrone
from onethrone.checker.model.results import ViolationRecord
from onethrone.errors import HarnessError, HostError, UnusableHosts, UsageError, WaitTimeout
from onethrone.harness.results.cluster_status import ClusterStatus
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.runs.live import proxy
from onethrone.harness.runs.live.channel import decode_error, encode_error
from onethrone.harness.runs.live.reported import ReportedViolations
from onethrone.harness.util.terminal.progress import Progress

HOSTS = ("n1", "n2", "n3")


@pytest.fixture
def monitor(tmp_path: Path) -> Iterator[ClusterMonitor]:
    with contextlib.closing(Recorder(tmp_path / "history.jsonl")) as recorder:
        monitor = ClusterMonitor(recorder, HOSTS, (), Progress(quiet=True))
        for host in HOSTS:
            monitor.report(host, "started", {}, controller_ns=0)
        yield monitor


def leads(monitor: ClusterMonitor, host: str, epoch: int | None, **more: Any) -> None:
    monitor.report(host, "state", {"role": "LEADING", "established": True, "epoch": epoch, **more}, controller_ns=0)


def test_only_the_highest_epoch_leads_and_only_while_it_runs(monitor: ClusterMonitor) -> None:
    status = ClusterStatus(monitor, HOSTS)
    assert status.leader() is None
    leads(monitor, "n1", 2)
    leads(monitor, "n2", 1)
    assert (status.leader(), status.leader(other_than=["n2"]), status.leader(other_than=["n1"])) == ("n1", "n1", None)
    monitor.set_paused("f1", ["n1"])
    monitor.report("n3", "stopped", {}, controller_ns=0)
    assert status.leader() is None
    assert status.describe() == "n1 paused, n2 leader (epoch 1), n3 down"


def test_without_epochs_the_latest_leader_leads(monitor: ClusterMonitor) -> None:
    leads(monitor, "n3", None)
    leads(monitor, "n1", None)
    assert ClusterStatus(monitor, HOSTS).leader() == "n1"


def test_with_groups_every_group_needs_a_leader_unless_one_is_named(monitor: ClusterMonitor) -> None:
    status = ClusterStatus(monitor, HOSTS)
    monitor.add_group("g1", HOSTS)
    monitor.add_group("g2", HOSTS[1:])
    monitor.label_group("g2", "stream orders")
    leads(monitor, "n2", 1, group="g2")
    assert (status.leader(), status.leader(status.find_group("orders"))) == (None, "n2")
    leads(monitor, "n1", 1, group="g1")
    assert status.leader() == monitor.view().leader
    assert status.leader(other_than=["n1"]) is None
    assert status.followers("n2", "g2") == ["n3"]
    with pytest.raises(UsageError, match="g1 and stream orders"):
        status.find_group("invoices")
    for number in range(3, 13):
        monitor.add_group(f"g{number}", HOSTS)
    with pytest.raises(UsageError, match="and 2 more"):
        status.find_group("invoices")


def violation(guarantee: str, ops: list[int], **numbers: float) -> ViolationRecord:
    return ViolationRecord(guarantee, f"ops {ops}", ops, ["n1"], [], max(ops), code=guarantee, numbers=numbers)


def test_a_violation_that_goes_on_is_old_and_another_with_the_same_first_op_is_new() -> None:
    reported = ReportedViolations()
    assert reported.add([first := violation("mutual-exclusion", [3, 5])]) == [first]
    longer, second = violation("mutual-exclusion", [3, 8]), violation("mutual-exclusion", [3, 9])
    assert reported.add([longer]) == []
    assert reported.add([longer, second]) == [second]


def test_lost_values_are_new_only_if_there_are_more_of_them() -> None:
    reported = ReportedViolations()
    first, again, more = (violation("durability", [3, op], first=7, lost=lost) for op, lost in ((5, 1), (8, 1), (9, 2)))
    assert reported.add([first]) == [first]
    assert reported.add([first, again]) == []
    assert reported.add([first, again, more]) == [more]


@pytest.mark.parametrize(
    "error",
    [
        UsageError("wrong", where="seed", remedy="Do this."),
        UnusableHosts(["n1: no Python"]),
        HostError("n1", "failed", command="true", status=1),
        WaitTimeout("no leader"),
    ],
    ids=lambda error: type(error).__name__,
)
def test_an_error_crosses_the_channel_and_ends_with_the_state_of_the_cluster(error: Exception) -> None:
    copy = decode_error(json.loads(json.dumps(encode_error(error, "Cluster: n1 down."))))
    assert (type(copy), str(copy)) == (type(error), f"{error}\n  Cluster: n1 down.")


def test_any_other_error_is_a_failure_of_the_harness() -> None:
    assert isinstance(decode_error(encode_error(KeyError("n1"))), HarnessError)


def test_a_cluster_has_to_be_started_first() -> None:
    cluster = onethrone.Cluster()
    with pytest.raises(UsageError, match="has not started"):
        cluster.leader()
    cluster.close()
    assert not cluster.running


@pytest.mark.slow
def test_the_controller_refuses_a_schedule_and_imports_nothing_from_the_working_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    for name in ("node", "queue", "paramiko", "tomllib"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit(3)")
    with pytest.raises(UsageError, match="cannot use a schedule"):
        onethrone.Cluster(schedule=[{"type": "kill", "targets": "leader"}]).start()
    assert not (tmp_path / "results").exists()


def test_a_controller_that_hangs_is_killed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proxy, "SILENCE_MAX_S", 0.5)
    controller = proxy.Proxy()
    os.kill(controller.pid, signal.SIGSTOP)
    with pytest.raises(proxy.ControllerExited):
        controller.call("status")
    assert "did not respond" in controller.death
