"""The procedures that change the members: against servers in memory, and against etcd in a lab."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

import onethrone
from onethrone.checker.conclusions.script_crashes import crash_in
from onethrone.checker.history import read
from onethrone.checker.model.membership import ROLE_AFTER, Membership
from onethrone.checker.model.schema import Members
from onethrone.harness import UsageError
from onethrone.harness.hosts.injector_client import InjectorAnswer
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.runs.dry_run import dry_run
from onethrone.harness.runs.member_changes import MemberChanges
from onethrone.harness.runs.member_polls import MemberPolls
from onethrone.harness.runs.options import plan_of
from onethrone.harness.runs.scheduling.nemesis_driver import NemesisDriver
from onethrone.harness.systems.interface import Timing
from onethrone.harness.systems.members import MemberChange, Reconfiguration, ServerAccess
from onethrone.harness.util.terminal.progress import Progress
from onethrone.harness.workloads.interface import OperationFailed, OutcomeUnknown
from onethrone.nemesis.faults import FaultSpec, Request
from onethrone.nemesis.schedule import Schedule
from tests.journeys import command
from tests.support import lab_runs
from tests.support.injectors import wait_for
from tests.support.paths import ROOT

HOSTS, SPARES = ("n1", "n2", "n3", "n4"), ("n4",)


@pytest.fixture
def brisk(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("member_changes.POLL_S", "member_changes.RETRY_S", "member_polls.PERIOD_S"):
        monkeypatch.setattr(f"onethrone.harness.runs.{name}", 0.002)
    monkeypatch.setattr("onethrone.harness.runs.scheduling.nemesis_driver.POLL_S", 0.002)


class Servers:
    """Stands in for a deployment.  n1 leads, and all servers know each change at once."""

    def __init__(self, folder: Path, deadline_s: float = 60.0, **rules: Any) -> None:
        self.recorder = Recorder(folder / "history.jsonl")
        self.progress = Progress()
        self.progress.verbose = True
        self.monitor = ClusterMonitor(self.recorder, HOSTS, (), self.progress, spares=SPARES)
        self.config = Membership(self.monitor.members.membership.roles)
        self.faults = self
        self.calls: list[str] = []
        self.synced: list[str] = []
        self.asked: list[str] = []
        self.respond: Callable[[MemberChange], None] = self.apply
        self.lists: Callable[[str], Members] = lambda _: self.config.members
        spec = SimpleNamespace(membership=Reconfiguration(lambda server: self.lists(server.host), self.ask, **rules))
        profile = SimpleNamespace(timing=Timing(detect_s=0.01, boot_deadline_s=deadline_s))
        system = SimpleNamespace(profile=lambda: profile, server=lambda _: spec)
        self.changes = MemberChanges(cast(Any, system), HOSTS, cast(Any, self), self.monitor)
        for host in HOSTS[:3]:
            self.report(host, "started")
        self.report("n1", "state", role="LEADING", leader=1, epoch=1, established=True, phase="broadcast")

    def report(self, host: str, f: str, **value: Any) -> None:
        self.monitor.report(host, f, value, controller_ns=time.monotonic_ns())

    def ask(self, server: ServerAccess, step: MemberChange) -> None:
        self.asked.append(server.host)
        self.respond(step)

    def apply(self, step: MemberChange) -> None:
        if self.config.roles[step.host] != ROLE_AFTER[step.action]:
            self.calls.append(f"{step.action} {step.host}")
            self.config.roles[step.host] = ROLE_AFTER[step.action]

    @contextlib.contextmanager
    def access(self, host: str, deadline_s: float) -> Iterator[ServerAccess]:
        yield ServerAccess(host, cast(Any, None), cast(Any, None), deadline_s)

    def join(self, host: str, members: Members, deadline_s: float) -> None:
        self.calls.append(f"start {host}")
        self.report(host, "started")

    def sync_data(self, hosts: list[str], deadline_s: float) -> None:
        self.synced += hosts

    def leave(self, host: str, deadline_s: float) -> None:
        if self.monitor.processes.all_running([host]):
            self.calls.append(f"stop {host}")
            self.report(host, "stopped")

    def send_all(self, requests: Mapping[str, Request], deadline_s: float) -> dict[str, InjectorAnswer]:
        for host, request in requests.items():
            self.calls.append(f"{request['do']} {host}")
            if request["do"] == "step-down":
                self.report(host, "state", role="LOOKING")
        return {host: InjectorAnswer(True) for host in requests}

    def run(self, *faults: FaultSpec) -> list[str]:
        """The outcomes of the steps and of the faults' starts, in order."""
        schedule, addresses = (
            Schedule.fault_phase_only(faults, servers=3, end_s=0.01),
            dict.fromkeys(HOSTS, ("127.0.0.1",)),
        )
        driver = NemesisDriver(schedule, self.changes.send_all, addresses, self.recorder, self.monitor, self.progress)
        driver.run()
        self.changes.stop()
        self.recorder.close()
        assert not driver.errors
        ops = [op for op in read(self.recorder.path) if op.type != "invoke"]
        ops = [op for op in ops if op.f == "reconfigure" or op.value.get("step") == "start"]
        return [f"{op.value.get('change', op.value['fault'])} {op.type}" for op in ops]


def fault(verb: str, targets: str, for_s: float | None = None, id: str = "f1", **params: Any) -> FaultSpec:
    return FaultSpec(id, f"{verb}-member", 0.0, for_s, targets, params=params)


LIKE_ETCD: Any = {"joins_as": ("learner", "voter"), "starts_first": False, "replacement": "remove-first"}


@pytest.mark.usefixtures("brisk")
@pytest.mark.parametrize("crashing", ["change", "list", "step-down", "nothing"])
def test_a_crash_is_recorded_as_one_even_if_refusals_follow(tmp_path: Path, crashing: str) -> None:
    servers = Servers(tmp_path, deadline_s=0.3, removes_leader=crashing != "step-down")
    errors: list[Exception] = [KeyError("name")] if crashing == "change" else []

    def refuse(_: MemberChange) -> None:
        raise errors.pop() if errors else OperationFailed("the cluster is unhealthy")

    def crash(requests: Mapping[str, Request], _: float) -> dict[str, InjectorAnswer]:
        return {host: InjectorAnswer(False, error='File "c.py", line 1: KeyError: 1') for host in requests}

    servers.respond = refuse
    if crashing == "list":
        servers.respond, servers.lists = servers.apply, lambda host: dict[str, Members]()[host]
    if crashing == "step-down":
        vars(servers)["send_all"] = crash
    assert "f1 ok" not in servers.run(fault("remove", "leader"))
    crashes = [crash_in(op.error or "") for op in read(servers.recorder.path) if op.process == "nemesis"]
    assert any(crashes) == (crashing != "nothing")


@pytest.mark.usefixtures("brisk")
@pytest.mark.parametrize(
    ("rules", "change", "calls"),
    [
        ({}, fault("replace", "n2"), "start n4, add-voter n4, remove n2, stop n2"),
        (LIKE_ETCD, fault("replace", "n2"), "remove n2, stop n2, add-learner n4, start n4, promote n4"),
        (LIKE_ETCD, fault("add", "spare", join="voter"), "add-voter n4, start n4"),
        ({}, fault("replace", "n2", onto="same"), "remove n2, stop n2, start n2, add-voter n2"),
        ({}, fault("remove", "n2", removed="running"), "remove n2"),
        ({}, fault("remove", "n2", 0.001, removed="returns"), "kill n2, remove n2, undo n2"),
        ({"removes_leader": False}, fault("remove", "leader"), "step-down n1, remove n1, stop n1"),
    ],
)
def test_a_procedure_keeps_the_systems_order(tmp_path: Path, rules: Any, change: FaultSpec, calls: str) -> None:
    servers = Servers(tmp_path, **rules)
    assert {outcome.split()[1] for outcome in servers.run(change)} == {"ok"}
    assert ", ".join(servers.calls) == calls
    assert servers.synced == [call.split()[1] for call in servers.calls if call.startswith("start")]


@pytest.mark.usefixtures("brisk")
def test_the_progress_says_what_is_awaited_and_who_replaces_whom(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    Servers(tmp_path).run(fault("replace", "leader"), fault("remove", "n2", 0.001, id="f2", removed="returns"))
    lines = capsys.readouterr().err
    assert lines.index("f1.1 n4 is being added as a voter") < lines.index("f1.1 n4 was added as a voter")
    assert "f1 replace-member on n1 (leader) with n4: the voters are now n2, n3 and n4" in lines
    assert "f2 remove-member: n2 returns with its old data" in lines


@pytest.mark.usefixtures("brisk")
def test_the_polls_notice_a_voter_that_the_system_drops(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("onethrone.harness.runs.member_polls.RECHECK_S", 0.01)
    servers = Servers(tmp_path)
    polls = MemberPolls(HOSTS, servers.lists, servers.monitor)
    polls.on_invoke(lambda: None)
    try:
        wait_for(lambda: len(polls.lists()) == 3, "all list the decided members")
        servers.config.roles["n3"] = "none"
        wait_for(lambda: polls.lists()["n1"].voters == ("n1", "n2"), "n1 lists the others")
    finally:
        polls.stop()
        servers.recorder.close()


@pytest.mark.usefixtures("brisk")
def test_an_addition_runs_alone_and_before_the_recovery(tmp_path: Path) -> None:
    servers = Servers(tmp_path)
    outcomes = servers.run(fault("add", "spare"), fault("remove", "n4", id="f2"), fault("replace", "n4", id="f3"))
    assert outcomes == ["f1.1 ok", "f1 ok", "f2.1 ok", "f2 ok", "f3 fail"]
    ops = list(read(servers.recorder.path))
    recovery = next(op for op in ops if op.value == {"phase": "majority"})
    assert all(op.index < recovery.index for op in ops if op.f == "reconfigure")


@pytest.mark.usefixtures("brisk")
@pytest.mark.parametrize(("do_exit", "outcome"), [(True, "ok"), (False, "info")])
def test_one_server_confirms_two_removals_only_if_the_others_are_gone(
    tmp_path: Path, do_exit: bool, outcome: str
) -> None:
    servers, both_asked = Servers(tmp_path, deadline_s=20.0 if do_exit else 0.1), threading.Barrier(2, timeout=20)

    def respond(step: MemberChange) -> None:
        if servers.config.roles[step.host] == "voter":
            both_asked.wait()
            servers.apply(step)
            if do_exit:
                servers.report(step.host, "stopped")

    servers.respond = respond
    servers.lists = lambda host: servers.config.members if host == "n1" else Members(HOSTS[:3])
    outcomes = servers.run(fault("remove", "n2"), fault("remove", "n3", id="f2"))
    assert {line.split()[1] for line in outcomes} == {outcome}
    assert sorted(servers.calls) == ["remove n2", "remove n3"]
    assert servers.monitor.members.membership.has_undecided != do_exit


@pytest.mark.usefixtures("brisk")
@pytest.mark.parametrize(("params", "begun"), [({}, 2), ({"min_voters": 2}, 1)])
def test_removals_that_may_still_commit_count_against_the_next(tmp_path: Path, params: Any, begun: int) -> None:
    servers = Servers(tmp_path, deadline_s=0.05)
    servers.respond = lambda _: None
    outcomes = servers.run(*(fault("remove", host, id=host, **params) for host in HOSTS[:3]))
    assert sum(line.endswith(".1 info") for line in outcomes) == begun


@pytest.mark.usefixtures("brisk")
def test_a_change_that_the_chosen_server_drops_goes_to_the_leader(tmp_path: Path) -> None:
    servers = Servers(tmp_path)
    servers.respond = lambda step: servers.apply(step) if servers.asked[-1] == "n1" else None
    assert servers.run(fault("remove", "n2", via="n3")) == ["f1.1 ok", "f1 ok"]
    assert servers.asked[:2] == ["n3", "n1"]


@pytest.mark.usefixtures("brisk")
def test_a_step_is_repeated_and_is_ok_if_only_its_answer_was_lost(tmp_path: Path) -> None:
    servers, refusals = Servers(tmp_path, **LIKE_ETCD), [OperationFailed("busy")] * 2

    def respond(step: MemberChange) -> None:
        if refusals:
            raise refusals.pop()
        servers.apply(step)
        raise OutcomeUnknown("timeout")

    servers.respond = respond
    assert servers.run(fault("add", "spare")) == ["f1.1 ok", "f1.2 ok", "f1 ok"]
    assert servers.calls == ["add-learner n4", "start n4", "promote n4"]


@pytest.mark.usefixtures("brisk")
@pytest.mark.parametrize(
    ("first", "outcome", "calls"),
    [(OperationFailed, "fail", ["start n4", "stop n4"]), (OutcomeUnknown, "info", ["start n4"])],
)
def test_a_step_fails_only_if_every_try_was_refused(tmp_path: Path, first: Any, outcome: str, calls: Any) -> None:
    servers, errors = Servers(tmp_path, deadline_s=0.05), [first("no")]

    def respond(step: MemberChange) -> None:
        raise errors.pop() if errors else OperationFailed("busy")

    servers.respond = respond
    assert servers.run(fault("replace", "n2")) == [f"f1.1 {outcome}", f"f1 {outcome}"]
    assert servers.calls == calls


@pytest.mark.usefixtures("brisk")
def test_a_removal_that_only_the_leader_lists_stops_no_server(tmp_path: Path) -> None:
    servers = Servers(tmp_path, deadline_s=0.1)
    servers.lists = lambda host: servers.config.members if host == "n1" else Members(HOSTS[:3])
    assert servers.run(fault("remove", "n2")) == ["f1.1 info", "f1 info"]
    assert servers.calls == ["remove n2"]
    reporters = [op.process for op in read(servers.recorder.path) if op.f == "members" and op.process != "n1"]
    assert len(reporters) == len(set(reporters)), "a list is recorded only when it changes"


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "change", "error"),
    [
        ({"system": "nats"}, {}, "nats elects a leader per group"),
        ({"system": "onethrone"}, {}, "no membership commands are defined for onethrone"),
        ({"system": "pysyncobj"}, {"join": "learner"}, "a server cannot join pysyncobj as a learner"),
    ],
)
def test_a_change_that_the_system_cannot_make_is_refused(options: Any, change: Any, error: str) -> None:
    with contextlib.ExitStack() as resources, pytest.raises(UsageError, match=error):  # noqa: PT012 - either may raise
        plan, _ = plan_of(options | {"schedule": [{"type": "add-member", **change}]}, resources, dry_run=True)
        dry_run(plan)


def test_only_the_first_of_many_refused_changes_are_listed() -> None:
    options: Any = {"system": "onethrone", "schedule": [{"type": "remove-member", "targets": "follower"}] * 60}
    with contextlib.ExitStack() as resources, pytest.raises(UsageError, match="and 10 more errors"):
        dry_run(plan_of(options, resources, dry_run=True)[0])


@pytest.mark.needs_plugins
@pytest.mark.parametrize("options", [{"schedule": [{"type": "remove-member"}]}, {"spares": 1}])
def test_the_members_of_an_attached_cluster_never_change(options: Any, tmp_path: Path) -> None:
    path = tmp_path / "plan.toml"
    path.write_text('system = "etcd"\nattach.unit = "etcd.service"\nhosts.names = ["a", "b", "c", "d"]\n')
    with pytest.raises(UsageError, match="never changes the membership"):
        onethrone.run(plan=path, yes_i_own_these_hosts=True, results=tmp_path, **options)


def test_the_simulator_refuses_a_change_once_and_not_for_each_seed(tmp_path: Path) -> None:
    schedule = ROOT / "examples/schedules/members-removed-returns.toml"
    result = command.onethrone("simulate", "--schedule", schedule, "--jobs", "1", "--results", tmp_path)
    assert (result.code, result.stderr.count("replace-member cannot be simulated")) == (254, 1), result.stderr


@pytest.mark.needs_plugins
@pytest.mark.lab
@pytest.mark.members  # in CI, live/test_members.py replaces etcd's leader
def test_etcd_replaces_its_leader(tmp_path: Path) -> None:
    schedule = tmp_path / "replace.toml"
    schedule.write_text('fault = [{ type = "replace-member", targets = "leader" }]')
    arguments = ("--system", "etcd", "--hosts", "lab:3", "--schedule", schedule, "--results", tmp_path)
    lab_runs.assert_passed_unless_starved(lab_runs.onethrone("run", *arguments), tmp_path)
    ops = read(lab_runs.latest_run(tmp_path))
    steps = [op.value["action"] for op in ops if (op.f, op.type) == ("reconfigure", "ok")]
    assert steps == ["remove", "add-learner", "promote"]


def outcomes_of_changes(run: onethrone.Run) -> list[str]:
    ops = [op for op in read(run.folder) if op.process == "nemesis" and op.f.endswith("-member")]
    return [op.type for op in ops if op.value["step"] == "start" and op.type != "invoke"]


@pytest.mark.members
@pytest.mark.timeout(900)
@pytest.mark.parametrize("seed", range(1, 6))
@pytest.mark.parametrize(("example", "changes"), [("grow-and-shrink", 4), ("replace-all", 3)])
def test_etcd_changes_its_members_under_faults(tmp_path: Path, example: str, changes: int, seed: int) -> None:
    schedule = ROOT / f"examples/schedules/members-{example}.toml"
    run = onethrone.run("etcd", hosts="lab:3", schedule=schedule, seed=seed, results=tmp_path)
    assert run.valid is True, run.summary
    assert outcomes_of_changes(run) == ["ok"] * changes
    last = next(op.value for op in reversed(list(read(run.folder))) if op.f == "members")
    assert len(last["voters"]) == 3
    assert example != "replace-all" or last["voters"] == ["n4", "n5", "n6"]
