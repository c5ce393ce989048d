"""Spare hosts: how many a run gets, and who counts as a member while servers come and go."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any, cast

import pytest

import onethrone
from onethrone.checker.history import read
from onethrone.checker.model.schema import Reconfigure
from onethrone.harness import UsageError
from onethrone.harness.campaign.planning import plan as campaigns
from onethrone.harness.plan import written_schedule
from onethrone.harness.plan.options import Options
from onethrone.harness.plan.schema import Plan, all_hosts, ensemble_of, host_names, system_of
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.runs.cluster import ConnectedHosts, spec_with_services
from onethrone.harness.runs.dry_run import dry_run
from onethrone.harness.runs.faults.moves import Moves
from onethrone.harness.runs.options import plan_of
from onethrone.harness.runs.scheduling import run_schedule
from onethrone.harness.systems.interface import Command, ServerSpec
from onethrone.harness.util.terminal.progress import Progress
from onethrone.nemesis.faults import FaultSpec, resolve
from onethrone.nemesis.limits import Limits, within
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.scheduler import NemesisScheduler
from onethrone.nemesis.targets import ClusterView

ADD, REMOVE = {"type": "add-member"}, {"type": "remove-member"}
VIEW = ClusterView(("n1", "n2", "n4"), leader="n1", removed=("n3",), spares=("n5", "n6"))


@pytest.fixture
def resources() -> Iterator[contextlib.ExitStack]:
    with contextlib.ExitStack() as stack:
        yield stack


def planned(resources: contextlib.ExitStack, **options: Any) -> Plan:
    return plan_of(cast(Options, {"system": "etcd", "seed": 1} | options), resources, dry_run=True)[0]


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "members", "spares"),
    [
        ({"hosts": "lab:3", "schedule": [REMOVE, ADD | {"targets": "removed"}]}, "n1 n2 n3", ""),
        ({"hosts": "lab:3", "schedule": [ADD, ADD]}, "n1 n2 n3", "n4 n5"),
        ({"hosts": "lab:3", "schedule": [ADD], "spares": 2}, "n1 n2 n3", "n4 n5"),
        ({"hosts": "containers:5", "schedule": [ADD]}, "n1 n2 n3 n4 n5", "n6"),
        ({"hosts": "a,b,c,d,e", "schedule": [ADD]}, "a b c d", "e"),
        ({"hosts": "a,b,c,d,e", "schedule": [ADD | {"targets": "host:d"}]}, "a b c", "d e"),
        ({"hosts": "n1,n2,n3,n4", "schedule": [ADD | {"targets": "n4"}]}, "n1 n2 n3", "n4"),
    ],
)
def test_a_run_gets_the_spares_that_its_schedule_needs(
    options: dict[str, Any], members: str, spares: str, resources: contextlib.ExitStack
) -> None:
    plan = planned(resources, **options)
    entries = run_schedule.run_op_value(plan, system_of(plan), ensemble_of(plan))["ensemble"]
    roles = dict.fromkeys(members.split(), "participant") | dict.fromkeys(spares.split(), "spare")
    assert {host: entry["role"] for host, entry in entries.items()} == roles
    assert list(spec_with_services(plan).names) == list(roles)
    assert run_schedule.with_spares(plan) == plan


@pytest.mark.needs_plugins
@pytest.mark.parametrize(
    ("options", "error"),
    [
        (
            {"hosts": "a,b,c,d", "schedule": [ADD, ADD]},
            "needs 2 spare hosts in addition to 3 members, but you specified only 4 hosts",
        ),
        ({"hosts": "a,b,c", "spares": 3}, "leaves no hosts"),
        ({"hosts": "a,b,c,d", "spares": 2}, "not counting 2 spare hosts"),
        ({"hosts": "lab:3", "spares": 1, "system": "onethrone"}, "spare hosts cannot be used: no membership commands"),
        ({"hosts": "lab:49", "schedule": [ADD, ADD]}, "lab:49 plus 2 spare hosts exceeds the maximum of 50"),
    ],
)
def test_impossible_spares_are_refused(options: dict[str, Any], error: str, resources: contextlib.ExitStack) -> None:
    with pytest.raises(UsageError, match=error):
        planned(resources, **options)


def test_a_spare_is_no_unknown_host_beside_another_mistake(tmp_path: Path) -> None:
    path = tmp_path / "schedule.toml"
    path.write_text('fault = [{ type = "add-member" }, { type = "kill", targets = "n4, n5", for = "soon" }]')
    with pytest.raises(UsageError, match="unknown host 'n5'") as raised:
        written_schedule.load(path, ("n1", "n2", "n3"))
    assert "unknown host 'n4'" not in str(raised.value)


def test_a_command_gets_current_addresses_and_a_host_that_it_names_stays() -> None:
    homes = {"n1": "10.42.0.1", "n2": "10.42.0.2", "n3": "10.42.0.10"}
    cluster = ConnectedHosts({}, {host: (home,) for host, home in homes.items()}, {}, {})
    unused: Any = None
    server = ServerSpec(identity="", command=Command((), "", ""), parser=unused)
    moves = Moves(cluster, cast(Any, {}), dict.fromkeys(homes, server), "")
    cluster.book.rotate(["n1", "n2"], homes)
    command = moves.with_current_addresses("n1", ["ask", "10.42.0.1:7000 to add 10.42.0.2,10.42.0.10"])
    assert command == ["ask", "10.42.0.2:7000 to add 10.42.0.1,10.42.0.10"]
    assert "n1 refer to n3 by address" in moves.send_all({"n3": {"do": "move", "fault": "f1"}}, 1.0)["n3"].error


@pytest.mark.needs_plugins
def test_a_generated_schedule_gets_its_spares_in_a_lab_and_makes_do_on_hosts_that_exist(
    resources: contextlib.ExitStack,
) -> None:
    options = {"faults": "replace-member,kill", "time_limit_s": 600}
    in_lab, on_own = (planned(resources, hosts=hosts, **options) for hosts in ("lab:3", "a,b,c,d"))
    assert dry_run(in_lab).schedule.spares == in_lab.hosts.spares
    assert "n4:" in dry_run(in_lab, verbose=True).text.partition("is a spare")[0]
    assert len(all_hosts(in_lab)) > len(all_hosts(on_own))
    assert (host_names(on_own), dry_run(on_own).schedule.spares) == (("a", "b", "c"), 1)


def test_a_campaign_takes_the_rest_of_an_ensemble_as_spares(tmp_path: Path) -> None:
    (tmp_path / "plan.toml").write_text(
        '[[targets]]\nsystem = "etcd"\nservers = [3]\n[hosts]\nensembles = ["a,b,c,d,e"]\n'
        '[fault_sets]\nchanges = ["add-member", "kill"]\nkills = ["kill"]\n'
    )
    plan = campaigns.read(tmp_path / "plan.toml")
    hosts = campaigns.hosts_of(plan, "a,b,c,d,e", 3)
    runs = [campaigns.run_plan(plan, hosts, plan.targets[0], name, 0, "") for name in ("changes", "kills")]
    assert [("".join(host_names(run)), "".join(all_hosts(run))) for run in runs] == [("abc", "abcde"), ("abc", "abc")]


def test_the_monitor_follows_the_members(tmp_path: Path) -> None:
    hosts = ("n1", "n2", "n3", "n4")
    with contextlib.closing(Recorder(tmp_path / "history.jsonl")) as recorder:
        monitor = ClusterMonitor(recorder, hosts, (), Progress(quiet=True), spares=["n4"])
        for host in hosts[:3]:
            monitor.report(host, "started", {}, controller_ns=0)
            role = "LEADING" if host == "n1" else "FOLLOWING"
            monitor.report(host, "state", {"role": role, "leader": 1, "epoch": 1}, controller_ns=0)
        assert (monitor.view().servers, monitor.view().spares, monitor.converged(hosts)) == (hosts[:3], ("n4",), True)

        add = Reconfigure("f1.1", "add-learner", "n4", empty=True)
        monitor.note_change("invoke", add)
        assert (monitor.view().servers, {*monitor.view().observers}, monitor.absent()) == (hosts, {"n4"}, {"n4"})
        monitor.note_change("fail", add)
        assert (monitor.view().servers, monitor.view().spares, monitor.converged(hosts)) == (hosts[:3], (), True)

        remove = Reconfigure("f2.1", "remove", "n3")
        monitor.note_change("invoke", remove)
        monitor.report("n3", "stopped", {"how": "exit", "code": 0}, controller_ns=0)
        assert (monitor.members.is_member("n3"), monitor.members.may_be_removed("n3"), monitor.converged(hosts)) == (
            True,
            True,
            False,
        )
        monitor.note_change("ok", remove)
        assert (monitor.view().removed[0], monitor.absent(), monitor.converged(hosts)) == ("n3", set(), True)
        assert monitor.members.membership.undecided == [remove]
        for host in hosts[:2]:
            monitor.report(host, "members", {"voters": ["n1", "n2"]}, controller_ns=0)
        assert monitor.members.membership.undecided == []


@pytest.mark.parametrize(
    ("targets", "hosts"),
    [("all", "n1 n2 n4"), ("followers", "n2 n4"), ("spare", "n5"), ("removed", "n3"), ("n6, n3", "n6 n3")],
)
def test_a_role_means_members_and_a_name_any_host(targets: str, hosts: str) -> None:
    assert list(resolve(FaultSpec("f1", "kill", 0.0, 1.0, targets), VIEW, 0).hosts) == hosts.split()


@pytest.mark.parametrize(("shape", "targets"), [("isolate", "leader"), ("isolate", "removed"), ("halves", "")])
def test_no_server_that_joins_can_bridge_a_partition(shape: str, targets: str) -> None:
    grudge = resolve(FaultSpec("f1", "partition", 0.0, 1.0, targets, shape), VIEW, 0).grudge
    alone = max(grudge, key=lambda host: len(grudge[host]))
    assert {alone, *grudge[alone]} == set(grudge) == set(VIEW.hosts)
    assert alone in (VIEW.removed if targets == "removed" else VIEW.servers)


@pytest.mark.parametrize("shape", ["link", "bridge", "majorities-ring"])
def test_a_partial_partition_is_among_the_members(shape: str) -> None:
    faults = [resolve(FaultSpec("f1", "partition", 0.0, 1.0, "", shape), VIEW, seed) for seed in range(10)]
    assert {host for fault in faults for host in fault.hosts} == set(VIEW.servers)


def test_only_members_count_against_max_down() -> None:
    faults = (
        FaultSpec("f1", "partition", 0.0, 5.0, "followers", "split"),
        FaultSpec("f2", "kill", 1.0, 1.0, "removed"),
        FaultSpec("f3", "kill", 2.0, 1.0, "follower"),
    )
    schedule, limits = Schedule.fault_phase_only(faults, servers=3, end_s=5.0), Limits(max_down=1)
    assert list(within(schedule, limits, ClusterView(VIEW.servers, spares=VIEW.spares))[1]) == ["f3"]
    scheduler = NemesisScheduler(schedule, limits)
    starts = [scheduler.on_due(entry, VIEW)[-1] for entry in scheduler.timeline() if entry.step == "start"]
    assert [type(command).__name__ for command in starts] == ["Dispatch", "Dispatch", "RecordOp"]


@pytest.mark.lab
@pytest.mark.members
@pytest.mark.timeout(600)
def test_faults_outlast_a_server_and_reach_a_spare_and_an_unused_spare_runs_nothing(tmp_path: Path) -> None:
    schedule: list[dict[str, Any]] = [
        {"type": "disk-slow", "delay_ms": 20, "targets": "n2", "at": 1, "for": 12},
        {"type": "clock", "change": "jump", "offset_ms": 50, "targets": "n2, spare", "at": 1, "for": 12},
        {"type": "replace-member", "targets": "n2", "onto": "same", "at": 5},
        {"type": "partition", "targets": "spare", "for": 3},
        {"type": "replace-member", "targets": "n1", "with": "f4"},
        {"type": "kill", "targets": "all", "for": 1},
    ]
    run = onethrone.run("etcd", hosts="lab:3", spares=2, schedule=schedule, results=tmp_path)
    assert run.valid is True, run.summary
    ops = list(read(run.folder))
    *_, kill = (op for op in ops if op.f == "kill")
    assert kill.value["hosts"] == ["n2", "n3", "n4"]
    assert {op.process for op in ops if op.f == "started"} == {"n1", "n2", "n3", "n4"}
    assert {op.server for op in ops[kill.index :] if op.server} == {"n2", "n3", "n4"}
    assert not any(op.server == "n5" for op in ops)
