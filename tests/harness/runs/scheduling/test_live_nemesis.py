"""The nemesis that takes requests, with hosts that answer at once and a watch that the test controls."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import read
from onethrone.harness import HarnessError, UsageError
from onethrone.harness.hosts.injector_client import InjectorAnswer
from onethrone.harness.plan.options import NemesisPlan
from onethrone.harness.plan.schema import ensemble_of, system_of
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.runs.options import plan_of
from onethrone.harness.runs.scheduling.live_faults import LiveFaults
from onethrone.harness.runs.scheduling.live_nemesis import LiveNemesis
from onethrone.harness.util.terminal.progress import Progress
from onethrone.nemesis import schedule as schedules
from onethrone.nemesis.faults import BACKENDS, FaultSpec, Request

HOSTS = ("n1", "n2", "n3")
DEADLINE_S = 120


@pytest.fixture(autouse=True)
def at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("onethrone.nemesis.scheduler.UNDO_AGAIN_S", 0.01)


class Bench:
    """Three hosts, of which n2 leads.  They can do everything but delay packets."""

    def __init__(self, folder: Path, **nemesis: Any) -> None:
        self.folder = folder
        self.refused = ""
        """The request that n1 refuses."""
        self.answer = "converged"
        self.awaited_clients: list[str] = []
        self.late_clients: list[str] = []
        self.in_force: set[tuple[str, str]] = set()
        plan = plan_of({"hosts": "lab:3", "seed": 1}, contextlib.ExitStack())[0].replace(nemesis=NemesisPlan(**nemesis))
        able = dict.fromkeys(BACKENDS, "") | dict.fromkeys(("netem", "delay-line"), "no netem here")
        live_faults = LiveFaults(plan, system_of(plan), ensemble_of(plan), dict.fromkeys(HOSTS, able))
        self.recorder, progress = Recorder(folder / "history.jsonl"), Progress(quiet=True)
        self.monitor = ClusterMonitor(self.recorder, HOSTS, (), progress)
        for host in HOSTS:
            self.report(host, "started", {})
        self.elect("n2")
        addresses = dict.fromkeys(HOSTS, ("127.0.0.1",))
        path = folder / "schedule.json"
        watch: Any = self
        self.nemesis = LiveNemesis(
            live_faults, path, self.send, addresses, self.recorder, self.monitor, progress, watch
        )

    def report(self, host: str, f: str, value: dict[str, Any]) -> None:
        self.monitor.report(host, f, value, controller_ns=time.monotonic_ns())

    def elect(self, leader: str) -> None:
        for host in HOSTS:
            role = {"role": "LEADING", "established": True} if host == leader else {"role": "FOLLOWING"}
            self.report(host, "state", role)

    def send(self, requests: Mapping[str, Request], deadline_s: float) -> dict[str, InjectorAnswer]:
        answers = {}
        for host, request in requests.items():
            refuses = (host, request["do"]) == ("n1", self.refused)
            answers[host] = InjectorAnswer(ok=not refuses, error="not today" if refuses else "")
            if not refuses:
                (self.in_force.discard if request["do"] == "undo" else self.in_force.add)((host, request["fault"]))
        return answers

    def catch_up(self) -> None:
        pass

    def awaited_restarts(self) -> None:
        return None

    def is_late(self) -> bool:
        return False

    def describe_deadline(self) -> str:
        return "the cluster did not recover in time"

    def outcome(self, needs_replicas: bool = True) -> str:
        return self.answer

    def saved(self) -> tuple[FaultSpec, ...]:
        return schedules.load(self.folder / "schedule.json").faults

    def history(self, process: str) -> list[Any]:
        self.recorder.sync()
        return [op.value for op in read(self.folder / "history.jsonl") if op.process == process]


@pytest.fixture
def bench(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Bench]:
    bench = Bench(tmp_path, **getattr(request, "param", {}))
    with contextlib.closing(bench.recorder), bench.nemesis:
        yield bench
    assert not bench.nemesis.errors


def eventually(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


def test_a_fault_is_in_force_and_saved_from_its_start_to_its_stop(bench: Bench) -> None:
    fault = bench.nemesis.start("partition", ["n2"])
    assert bench.nemesis.in_force() == [fault] == [("f1", "partition", ("n2",))]
    assert bench.in_force == {(host, "f1") for host in HOSTS}
    assert [(fault.targets, fault.shape) for fault in bench.saved()] == [("leader", "isolate")]
    bench.nemesis.stop("f1")
    bench.nemesis.stop("f1")
    assert not bench.in_force
    assert not bench.nemesis.in_force()
    assert [value["step"] for value in bench.history("nemesis")] == ["start", "start", "stop", "stop"]


def test_a_wait_becomes_the_condition_of_the_next_step_only(bench: Bench) -> None:
    nemesis = bench.nemesis
    nemesis.start("kill", ["n1"])
    nemesis.waited()
    nemesis.stop("f1")
    nemesis.start("kill", ["n1"])
    nemesis.start("pause", ["leader"])
    nemesis.heal()
    assert [(fault.after, fault.until) for fault in bench.saved()] == [("", "converged"), ("", ""), ("converged", "")]


@pytest.mark.parametrize(
    ("request_", "error"),
    [
        (("murder", ["n1"]), "unknown fault type 'murder'"),
        (("kill", ["n9"]), "unknown host or target 'n9'"),
        (("kill", []), "kill needs a target"),
        pytest.param(("kill", ["working"]), "working only applies to candidates", marks=pytest.mark.needs_plugins),
        (("loss", ["n1"]), "needs the parameter percent"),
        (("delay", ["n1"], "", {"delay_ms": 5}), "cannot inject delay on .*: no netem here"),
        (("clock", ["n1"], "", {"change": "freeze"}), r"(?s)before the servers start.*faults=\['clock'\]"),
        (("rolling-restart", ["n1"]), "picks its own servers"),
    ],
)
def test_a_wrong_request_says_why_and_leaves_no_trace(bench: Bench, request_: tuple[Any, ...], error: str) -> None:
    with pytest.raises(UsageError, match=error):
        bench.nemesis.start(*request_)
    assert not bench.saved()
    assert not bench.history("nemesis")


@pytest.mark.parametrize("bench", [{"faults": ("clock",)}], indirect=True)
def test_an_announced_fault_type_is_prepared_and_the_free_ones_stay(bench: Bench) -> None:
    bench.nemesis.start("clock", ["n1"], params={"change": "freeze"})
    bench.nemesis.start("kill", ["n3"])
    with pytest.raises(UsageError, match=r"faults=\['clock', 'disk-full'\]"):
        bench.nemesis.start("disk-full", ["n1"])


@pytest.mark.parametrize("bench", [{"max_down": 1, "never": ("n3",)}], indirect=True)
def test_requests_keep_to_the_limits(bench: Bench) -> None:
    bench.nemesis.start("pause", ["n1"])
    bench.nemesis.start("kill", ["n1"])
    for request, error in [
        (("kill", ["n2"]), "n1 and n2 would be down or degraded at the same time"),
        (("kill", ["n3"]), "n3 is excluded from all faults"),
        (("partition", ["n1"]), "`never` protects n3"),
    ]:
        with pytest.raises(UsageError, match=error):
            bench.nemesis.start(*request)
    assert bench.in_force == {("n1", "f1"), ("n1", "f2")}


def test_a_fault_that_one_host_refuses_is_undone_on_the_others_before_the_error(bench: Bench) -> None:
    bench.refused = "net"
    with pytest.raises(HarnessError, match="f1 partition did not take effect: n1: not today"):
        bench.nemesis.start("partition", ["n2"])
    assert not bench.in_force
    assert bench.nemesis.start("kill", ["n2"]).id == "f2"


def test_no_fault_begins_after_one_that_could_not_be_undone(bench: Bench) -> None:
    bench.refused = "undo"
    bench.nemesis.start("kill", ["n1"])
    with pytest.raises(HarnessError, match="f1 kill could not be undone on n1: not today"):
        bench.nemesis.stop("f1")
    with pytest.raises(HarnessError, match=r"cannot inject .*: f1 kill could not be undone"):
        bench.nemesis.start("kill", ["n3"])


def test_stopping_a_fault_of_several_parts_waits_for_the_last_one(bench: Bench) -> None:
    bench.nemesis.stop(bench.nemesis.start("rolling-restart", for_s=0.06).id)
    assert not bench.in_force
    [saved] = bench.saved()
    assert (saved.type, saved.targets) == ("rolling-restart", "oldest")
    assert {value["fault"] for value in bench.history("nemesis")} == {"f1", "f1_2", "f1_3"}


def test_healing_cuts_a_fault_of_several_parts_short(bench: Bench) -> None:
    bench.nemesis.start("rolling-restart", for_s=30_000)
    bench.nemesis.heal()
    assert not bench.in_force
    assert (bench.saved()[0].for_s or 0) < 5000


def test_a_fault_with_a_length_ends_by_itself(bench: Bench) -> None:
    bench.nemesis.start("pause", ["n1"], for_s=0.01)
    eventually(lambda: not bench.nemesis.in_force())


def test_random_faults_go_on_until_they_are_stopped_and_leave_the_tests_own_fault(bench: Bench) -> None:
    own = bench.nemesis.start("kill", ["n1"])
    bench.nemesis.start_random_faults(["pause"])
    with pytest.raises(UsageError, match="already being injected"):
        bench.nemesis.start_random_faults()
    eventually(lambda: len(bench.saved()) > 2)
    bench.nemesis.stop_random_faults()
    assert bench.nemesis.in_force() == [own]
    assert bench.in_force == {("n1", "f1")}
    assert {fault.type for fault in bench.saved()[1:]} == {"pause"}
    assert {fault.id for fault in bench.saved()} == {value["fault"] for value in bench.history("nemesis")}


def test_recovery_heals_and_a_later_fault_begins_the_fault_phase_again(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    with bench.nemesis as nemesis:
        nemesis.start("kill", ["n1"])
        assert nemesis.recover()
        assert not bench.in_force
        nemesis.start("kill", ["n1"])
        bench.answer = "bound"
        assert not nemesis.recover()
        assert not nemesis.recover()
    phases = [value["phase"] for value in bench.history("controller")]
    bench.recorder.close()
    assert phases == ["calm", *["storm", "majority", "everyone"] * 2, "end"]
    assert [fault.after for fault in bench.saved()] == ["", "converged"]


def test_leaving_undoes_everything_and_stops_random_faults(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    with contextlib.closing(bench.recorder), bench.nemesis as nemesis:
        nemesis.start("kill", ["n1"])
        nemesis.start_random_faults()
        eventually(lambda: len(nemesis.in_force()) > 1)
    assert not bench.in_force
    assert not [thread for thread in threading.enumerate() if thread.name == "nemesis-random-faults"]


def test_a_request_for_the_leader_waits_for_one_and_can_be_interrupted(bench: Bench) -> None:
    bench.elect("")
    with ThreadPoolExecutor(1) as pool:
        interrupted = pool.submit(bench.nemesis.start, "kill", ["leader"])
        eventually(lambda: (bench.nemesis.interrupt(), interrupted.done())[1])  # type: ignore[func-returns-value]
        assert "interrupted before it started" in str(interrupted.exception())
        started = pool.submit(bench.nemesis.start, "kill", ["leader"])
        bench.elect("n3")
        assert started.result(DEADLINE_S).hosts == ("n3",)
