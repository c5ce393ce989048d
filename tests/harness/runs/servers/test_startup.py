"""The order of starts, services, and what the history has of the set-up."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from onethrone import api
from onethrone.checker.history import read
from onethrone.checker.model.extensions import parse_run
from onethrone.checker.verdict import check
from onethrone.harness import UsageError
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.results.run_op import run_value
from onethrone.harness.runs.servers.boot_timeout import BootTimeout
from onethrone.harness.runs.servers.startup import SetupFailed, StartOrder
from onethrone.harness.systems import services
from onethrone.harness.util.terminal.progress import Progress
from onethrone.systems import Ensemble, Node, ServerSpec, Startup
from tests.support.lab_runs import latest_run, onethrone
from tests.toys.claimant import Claimant, ClaimantSettings

SERVED = ("run", "--system", "tests.toys.served:Served")
HOSTS = ("n1", "n2", "n3")
ENSEMBLE = Ensemble({host: Node(host, sid) for sid, host in enumerate(HOSTS, 1)})
SYSTEM = Claimant(ClaimantSettings(), ENSEMBLE)
AN_HOUR = BootTimeout(3600)


def spec(name: str, **depends_on: Any) -> ServerSpec:
    return services.service(("true",), "/run1", Startup(name=name, depends_on=depends_on))


def schedule_that_kills(target: str, folder: Path) -> Path:
    (path := folder / "kill.toml").write_text(f'[[fault]]\ntype = "kill"\ntargets = "{target}"\nat = 0.5\nfor = 1.5\n')
    return path


# ---- what is refused before a run ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("specs", "problem"),
    [
        ([spec("a", b="service_started"), spec("b", a="service_started")], "cycle.*: a -> b -> a"),
        ([spec("a", db="service_started")], "a depends on 'db'"),
        ([spec("a", n1="up")], "unknown depends_on condition 'up'"),
        ([spec("n1")], "'n1' is already in use"),
        ([spec("../a")], "'../a' is already in use, or is not a valid name"),
        ([replace(spec("a"), startup=Startup(name="a", restart="often"))], "unknown restart policy 'often'"),
    ],
)
def test_an_order_that_cannot_be_kept_is_refused(specs: list[ServerSpec], problem: str) -> None:
    with pytest.raises(UsageError, match=problem):
        services.check({"n1": SYSTEM.server("n1")}, specs)


def test_a_role_that_no_service_has_and_hosts_that_are_no_lab_are_refused(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="a host for the service store"):
        api.run(SERVED[-1], hosts="vms:3", results=tmp_path / "results")
    with pytest.raises(UsageError, match="The services are: host:store, setup"):
        api.run(
            SERVED[-1], hosts="lab:3", schedule=schedule_that_kills("store", tmp_path), results=tmp_path / "results"
        )


# ---- the order, and the history --------------------------------------------------------------------------------------


class Run:
    """Three servers and the service `job` on n4, then `more` services, without hosts.  The run began 100 s ago."""

    def __init__(
        self,
        folder: Path,
        checked: Sequence[str] = (),
        more: Sequence[ServerSpec] = (),
        timeout: BootTimeout = AN_HOUR,
        **depends_on: Any,
    ) -> None:
        self.path = folder / "history.jsonl"
        self.recorder = Recorder(self.path)
        value = self.recorder.note("controller", "info", "run", run_value("a", 0, SYSTEM, ENSEMBLE), at=0).value
        self.recorder.origin_ns -= 100 * 10**9
        self.run_op = parse_run(value)
        self.monitor = ClusterMonitor(self.recorder, HOSTS, (), Progress(quiet=True))
        specs = {host: spec(host, **depends_on) for host in HOSTS} | {"n4": spec("job")}
        specs |= {f"n{number}": one for number, one in enumerate(more, 5)}
        self.hosts, self.output = list(specs), ["its last words"]
        self.order = StartOrder(specs, self.hosts[3:], checked, self.monitor, lambda _: self.output, timeout)
        self.recorder.hold_reports()

    def report(self, host: str, f: str, value: dict[str, Any], ago_s: float) -> None:
        self.monitor.report(host, f, value, controller_ns=time.monotonic_ns() - round(ago_s * 1e9))

    def boot(self, host: str, ago_s: float) -> None:
        self.report(host, "started", {}, ago_s)
        self.report(host, "state", {"role": "LOOKING"}, ago_s)

    def elect(self, ago_s: float) -> None:
        self.report("n1", "state", {"role": "LEADING", "leader": 1, "epoch": 1, "established": True}, ago_s)
        for host in HOSTS[1:]:
            self.report(host, "state", {"role": "FOLLOWING", "leader": 1, "epoch": 1}, ago_s)

    def violated(self) -> list[str]:
        self.order.end_setup(self.recorder, self.run_op)
        self.recorder.note("controller", "info", "phase", {"phase": "calm"})
        streams = {host: {"sent": 1, "received": 1} for host in HOSTS}
        self.recorder.note("controller", "info", "end", {"streams": streams, **self.order.end_fields()})
        self.recorder.close()
        return check(self.path).violated


def test_servers_that_wait_long_for_a_job_are_not_blamed(tmp_path: Path) -> None:
    run = Run(tmp_path)
    for host in HOSTS:
        run.boot(host, ago_s=60)
    run.elect(ago_s=1)
    assert run.violated() == []
    assert run.order.end_fields()["setup_s"] >= 60


@pytest.mark.parametrize(("exit_ago_s", "violated", "counted"), [(3.5, [], {"n2": 1}), (1.5, ["no-crash"], None)])
def test_only_an_exit_before_a_server_first_joins_is_no_crash(
    exit_ago_s: float, violated: list[str], counted: dict[str, int] | None, tmp_path: Path
) -> None:
    run = Run(tmp_path)
    for host in HOSTS:
        run.boot(host, ago_s=4)
    if exit_ago_s < 2:
        run.elect(ago_s=2)
    run.report("n2", "stopped", {"how": "exit", "code": 1, "restarts": True}, exit_ago_s)
    run.boot("n2", ago_s=1)
    run.elect(ago_s=0.5)
    assert run.violated() == violated
    assert run.order.end_fields().get("setup_exits") == counted


def test_the_exits_and_restarts_of_a_service_after_the_set_up_are_ops(tmp_path: Path) -> None:
    run, event = Run(tmp_path), {"event": "stopped", "how": "exit", "code": 1, "restarts": True}
    run.order.on_event("n4", event)
    run.order.end_setup(run.recorder, run.run_op)
    run.recorder.note("controller", "info", "phase", {"phase": "calm"})
    for _ in range(2):
        run.order.on_event("n4", {"event": "service-started"})
        run.order.on_event("n4", event)
    run.recorder.close()
    assert [op.f for op in read(run.path)] == ["run", "phase", "service-exited", "service-started", "service-exited"]


@pytest.mark.parametrize(("early", "late", "is_loop"), [(2, 1, True), (0, 3, True), (9, 0, False), (1, 1, False)])
def test_a_restart_loop_counts_even_with_exit_code_0(early: int, late: int, is_loop: bool, tmp_path: Path) -> None:
    run = Run(tmp_path, more=[spec("app", n1="service_started")])
    for number in range(early + late):
        if number == early:
            run.order.end_setup(run.recorder, run.run_op)
        for host in ("n4", "n5"):
            run.order.on_event(host, {"event": "service-started"})
            run.order.on_event(host, {"event": "stopped", "how": "exit", "code": 0, "restarts": True})
    run.recorder.close()
    loops = {name: one["loop"] for name, one in run.order.end_fields()["services"].items() if "loop" in one}
    expected = {"job": (3, False), "app": (3, True)} if is_loop else {}
    assert {name: (loop["restarts"], loop["uses_servers"]) for name, loop in loops.items()} == expected


@pytest.mark.parametrize(
    ("condition", "event", "problem"),
    [
        ("service_completed_successfully", {"event": "starved"}, "(?s)has completed, but .* within 0.05 s.*last words"),
        ("service_healthy", {"event": "health", "status": "unhealthy", "output": "no"}, "too many times.*printed: no"),
        ("service_healthy", {"event": "stopped", "how": "exit", "code": 0}, "is healthy, but it exited with status 0"),
    ],
)
def test_a_wait_in_vain_starts_no_server(condition: str, event: dict[str, Any], problem: str, tmp_path: Path) -> None:
    run, started = Run(tmp_path, ["n4"], timeout=BootTimeout(0.05), job=condition), list[str]()

    def start(hosts: Sequence[str]) -> None:
        started.extend(hosts)
        run.order.on_event("n4", event)

    with contextlib.closing(run.recorder), pytest.raises(SetupFailed, match=problem):
        run.order.start([*HOSTS, "n4"], start)
    assert started == ["n4"]


@pytest.mark.parametrize(
    ("timeout", "first_status", "problem"),
    [
        (BootTimeout(0.05, health_budgets_s={"n4": 3600}), "starting", ""),
        (BootTimeout(0.05, health_budgets_s={"n4": 3600}), "unhealthy", "(?s)failed too many times.*--start-timeout"),
        (BootTimeout(0.05, health_budgets_s={"n4": 0.1}), "starting", "did not happen within"),
        (BootTimeout(3600, is_from_user=True), "unhealthy", ""),
        (BootTimeout(0.05, is_from_user=True, health_budgets_s={"n4": 3600}), "starting", "within 0.05 s"),
    ],
)
def test_a_slow_service_gets_its_health_budget_unless_the_user_sets_a_timeout(
    timeout: BootTimeout, first_status: str, problem: str, tmp_path: Path
) -> None:
    run, started = Run(tmp_path, ["n4"], timeout=timeout, job="service_healthy"), list[str]()
    event = {"event": "health", "status": "healthy", "output": ""}
    recovery = threading.Timer(3600 if problem else 0.3, run.order.on_event, ["n4", event])

    def start(hosts: Sequence[str]) -> None:
        started.extend(hosts)
        if "n4" in hosts:
            run.order.on_event("n4", event | {"status": first_status})
            recovery.start()

    expected = pytest.raises(SetupFailed, match=problem) if problem else contextlib.nullcontext()
    with contextlib.ExitStack() as stack, contextlib.closing(run.recorder), expected:
        stack.callback(recovery.cancel)
        run.order.start(run.hosts, start)
    assert started == (["n4"] if problem else ["n4", *HOSTS])


def test_a_failed_boot_quotes_a_fatal_error_that_many_lines_follow(tmp_path: Path) -> None:
    run = Run(tmp_path, ["n4"], timeout=BootTimeout(0.05), job="service_healthy")
    run.output = [
        'FATAL:  could not create lock file "/run/.s.PGSQL.5432.lock"',
        "FATAL:  the database system is starting up",
        *(f"ERROR: postmaster is not running after {number} s" for number in range(20)),
    ]
    with contextlib.closing(run.recorder), pytest.raises(SetupFailed) as raised:
        run.order.start(run.hosts, lambda _: None)
    assert "job logged: FATAL:  could not create lock file" in str(raised.value)
    assert "starting up" not in str(raised.value)


def test_a_restart_loop_gets_no_advice_to_wait_longer(tmp_path: Path) -> None:
    run = Run(tmp_path, ["n4"], timeout=BootTimeout(0.05), job="service_healthy")
    for _ in range(3):
        run.order.on_event("n4", {"event": "stopped", "how": "exit", "code": 1, "restarts": True})
    with contextlib.closing(run.recorder), pytest.raises(SetupFailed, match="exited 3 times") as raised:
        run.order.start(run.hosts, lambda _: None)
    assert "--start-timeout" not in str(raised.value)


def start_with_a_failing_job(run: Run) -> list[str]:
    started = list[str]()

    def start(hosts: Sequence[str]) -> None:
        started.extend(hosts)
        if "n4" in hosts:
            run.order.on_event("n4", {"event": "stopped", "how": "exit", "code": 1, "last_lines": ["no internet"]})

    with contextlib.closing(run.recorder):
        run.order.start(run.hosts, start)
    return started


def test_a_service_that_no_server_depends_on_may_fail(tmp_path: Path) -> None:
    run = Run(
        tmp_path, more=[spec("charts", job="service_completed_successfully"), spec("ui", charts="service_started")]
    )
    assert start_with_a_failing_job(run) == [*HOSTS, "n4"]
    assert run.order.end_fields()["services"] == {"job": {"host": "n4", "exits": 1, "last_line": "no internet"}}
    run.order.refuse_failed()
    with pytest.raises(SetupFailed, match="no leader was elected, and the service job exited with status 1"):
        run.order.refuse_failed(no_leader=True)


def test_a_service_that_a_server_depends_on_through_another_may_not_fail(tmp_path: Path) -> None:
    run = Run(tmp_path, more=[spec("store", job="service_started")], store="service_started")
    with pytest.raises(SetupFailed, match=r"^the service job exited with status 1"):
        start_with_a_failing_job(run)


def test_nobody_waits_for_a_health_check_that_is_not_there(tmp_path: Path) -> None:
    run = Run(tmp_path, job="service_healthy")
    with contextlib.closing(run.recorder), pytest.raises(SetupFailed, match="has no health check"):
        run.order.start([*HOSTS, "n4"], print)


# ---- on a lab --------------------------------------------------------------------------------------------------------


@pytest.mark.lab
@pytest.mark.slow
def test_services_start_in_order_have_names_and_are_restarted(tmp_path: Path) -> None:
    schedule = schedule_that_kills("n1", tmp_path)
    result = onethrone(*SERVED, "--hosts", "lab:3", "--schedule", schedule, "--results", tmp_path)
    assert result.returncode in (0, 2), result.stderr
    run = latest_run(tmp_path)
    first, *ops, end = read(run)
    users = {one["name"]: one["used_by"] for one in first.value["ensemble"].values() if one["role"] == "service"}
    assert users == {"store": ["n1"], "setup": ["store"]}
    assert [op.value for op in ops if op.f == "connected"] == [{"host": "n1", "to": "store"}]
    assert end.value["complete"], end.value
    assert end.value["setup_exits"] == {"n2": 1}
    store = {"host": "store", "exits": 1, "restarted": True, "last_line": "told to go"}
    assert end.value["services"] == {"store": store, "setup": {"host": "setup", "completed": True}}
    steps = ["setup has completed", "starting the service store", "store is healthy", "started the servers"]
    assert [result.stderr.rindex(step) for step in steps] == sorted(map(result.stderr.rindex, steps))
    assert (run / "services/setup/service.log").read_text() == "set up\n"


@pytest.mark.lab
@pytest.mark.slow
def test_a_job_that_fails_ends_the_run_with_its_last_lines(tmp_path: Path) -> None:
    result = onethrone(*SERVED, "--hosts", "lab:3", "--set", "job=echo no certificate; exit 7", "--results", tmp_path)
    assert result.returncode == 254, result.stderr
    assert "the service setup exited with status 7" in result.stderr
    assert "    no certificate\n" in result.stderr
    assert check(latest_run(tmp_path)).valid == "unknown"
    assert not [
        op for op in read(latest_run(tmp_path)) if op.process == "nemesis" or (op.process, op.f) == ("n1", "started")
    ]


def test_a_restart_loop_is_explained_by_its_error_and_not_by_the_usage_text_after_it(tmp_path: Path) -> None:
    run = Run(tmp_path)
    run.output = ["flag provided but not defined: -x", "Usage:", "  Run the proxy."]
    event = {"event": "stopped", "how": "exit", "code": 2, "restarts": True, "last_lines": run.output[-1:]}
    with contextlib.closing(run.recorder):
        run.order.on_event("n4", event)
    assert run.order.hints() == ["the service job has exited 1 time: flag provided but not defined: -x"]
