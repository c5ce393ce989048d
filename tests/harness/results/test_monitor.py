"""The controller's view of the ensemble, as it tells a person why a run did not begin."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import read
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.util.terminal.progress import Progress


@pytest.mark.parametrize(
    ("reports", "expected"),
    [
        ([], "n1 was never started"),
        ([("started", {"pid": 1})], "n1 has reported no state"),
        ([("started", {}), ("state", {"role": "LOOKING", "phase": "election"})], "n1 is LOOKING"),
        ([("started", {}), ("state", {"role": "FOLLOWING", "phase": "discovery"})], "n1 is in phase discovery"),
        (
            [("started", {}), ("state", {"role": "FOLLOWING", "phase": "broadcast", "leader": 3})],
            "n1 follows server 3",
        ),
        ([("started", {}), ("state", {"role": "FOLLOWING"})], "n1 follows an unnamed leader"),
        (
            [("started", {}), ("state", {"role": "FOLLOWING", "leader": None, "stranger": "b71f"})],
            "n1 follows 'b71f', which is not one of the servers",
        ),
        ([("started", {}), ("state", {"role": "LEADING", "phase": "broadcast"})], "n1 is the leader"),
        ([("started", {}), ("stopped", {"how": "exit", "code": 254})], "n1 is not running (exit 254)"),
    ],
)
def test_what_a_server_is_by_its_last_report_is_described(
    reports: list[tuple[str, dict[str, Any]]], expected: str, tmp_path: Path
) -> None:
    record = Recorder(tmp_path / "history.jsonl")
    monitor = ClusterMonitor(record, ["n1"], [], Progress(quiet=True))
    for f, value in reports:
        monitor.report("n1", f, value, controller_ns=0, host_time=0, error_ns=0)
    assert monitor.describe(["n1"]) == expected
    record.close()


@pytest.mark.parametrize(
    ("follower", "converged"),
    [
        ({"role": "FOLLOWING", "leader": 1, "epoch": 4}, True),
        ({"role": "FOLLOWING", "leader": None, "epoch": 4}, True),
        ({"role": "FOLLOWING", "leader": 1, "epoch": None}, True),
        ({"role": "FOLLOWING", "leader": 1, "epoch": 3}, False),
        ({"role": "FOLLOWING", "leader": 2, "epoch": 4}, False),
        ({"role": "LOOKING"}, False),
    ],
)
def test_a_follower_follows_whom_it_may_as_far_as_it_says(
    follower: dict[str, Any], converged: bool, tmp_path: Path
) -> None:
    record = Recorder(tmp_path / "history.jsonl")
    monitor = ClusterMonitor(record, ["n1", "n2"], [], Progress(quiet=True))
    leader = {"role": "LEADING", "leader": 1, "epoch": 4, "established": True}
    for host, state in (("n1", leader), ("n2", follower)):
        monitor.report(host, "state", state, controller_ns=0)
    assert monitor.converged(["n1", "n2"]) is converged
    record.close()


def test_of_servers_that_lead_as_many_groups_the_one_that_leads_the_newest_is_the_leader(tmp_path: Path) -> None:
    """So a fault on the leader hits that of the clients' group, and not that of the group of all servers."""
    record = Recorder(tmp_path / "history.jsonl")
    hosts = ["n1", "n2", "n3"]
    monitor = ClusterMonitor(record, hosts, [], Progress(quiet=True))
    for group, leader in (("all", "n3"), ("clients", "n1")):
        monitor.add_group(group, hosts)
        monitor.report(leader, "started", {}, controller_ns=record.origin_ns)
    for group, leader in (("clients", "n1"), ("all", "n3")):
        state = {"role": "LEADING", "epoch": 1, "established": True, "group": group}
        monitor.report(leader, "state", state, controller_ns=record.origin_ns)
    assert monitor.view().leader == "n1"
    record.close()


def test_a_group_of_which_a_member_has_said_nothing_is_named(tmp_path: Path) -> None:
    record = Recorder(tmp_path / "history.jsonl")
    monitor = ClusterMonitor(record, ["n1", "n2"], [], Progress(quiet=True))
    monitor.report("n1", "started", {}, controller_ns=record.origin_ns)
    for group, members in (("q1", ["n2"]), ("q2", ["n1", "n2"]), ("q3", ["n1", "n2"])):
        monitor.add_group(group, members)
    monitor.report("n1", "state", {"role": "LEADING", "group": "q3"}, controller_ns=record.origin_ns)
    assert monitor.describe(["n1"]) == "n1 has reported no state for 1 group (the first is q2)"
    record.close()


def test_what_a_host_reports_after_the_end_is_left_out(tmp_path: Path) -> None:
    """An op after `end` would make the history malformed: a starved host may recover as late as that."""
    record = Recorder(tmp_path / "history.jsonl")
    monitor = ClusterMonitor(record, ["n1"], [], Progress(quiet=True))
    monitor.report("n1", "starved", {}, controller_ns=record.origin_ns)
    record.note("controller", "info", "end", {})
    monitor.report("n1", "recovered", {}, controller_ns=record.origin_ns)
    record.close()
    assert [op.f for op in read(record.path)] == ["starved", "end"]


def test_servers_have_ended_when_none_runs_any_more(tmp_path: Path) -> None:
    """Then nobody waits for their first leader."""
    record = Recorder(tmp_path / "history.jsonl")
    monitor = ClusterMonitor(record, ["n1", "n2"], [], Progress(quiet=True))
    result = []
    for host, f in (("n1", "started"), ("n1", "stopped"), ("n2", "stopped"), ("n1", "started"), ("n2", "started")):
        monitor.report(host, f, {}, controller_ns=0, host_time=0, error_ns=0)
        result.append((monitor.processes.all_exited(["n1", "n2"]), monitor.processes.all_running(["n1", "n2"])))
    assert result == [(False, False), (False, False), (True, False), (False, False), (False, True)]
    record.close()


def test_a_leader_whose_poll_failed_is_still_the_target_but_is_not_known_to_serve(tmp_path: Path) -> None:
    record = Recorder(tmp_path / "history.jsonl")
    monitor = ClusterMonitor(record, ["n1"], [], Progress(quiet=True))
    leader = {"role": "LEADING", "leader": 1, "epoch": 4, "established": True}
    monitor.report("n1", "started", {}, controller_ns=0)
    for state, absent in ((leader, set()), (leader | {"established": None, "assumed": True}, {"n1"})):
        monitor.report("n1", "state", state, controller_ns=0)
        assert (monitor.view().leader, monitor.absent()) == ("n1", absent)
    record.close()
