"""How a worker backs off while its driver keeps being restarted (harness/workloads/driver_restarts.py)."""

from __future__ import annotations

import time
from collections.abc import Sequence

import pytest

from onethrone.checker.deadlines import forwarding
from onethrone.checker.history import OpType
from onethrone.checker.model.schema import CLIENT_TIMEOUT_S
from onethrone.harness.workloads.driver_restarts import backoff_limit_s
from onethrone.harness.workloads.operations import Caller, ClientOperations
from onethrone.harness.workloads.workers import ClientWorker, Steps, Workload, WorkloadOptions


class ScriptedDriver(Workload):
    """A workload that is its own session. Each operation takes `operation_s` on a clock that only it advances."""

    def __init__(self, start_cpu_s: float, operation_s: float) -> None:
        super().__init__(["n1"], ClientOperations(lambda *_: None), WorkloadOptions())
        self.start_cpu_s = start_cpu_s
        self.operation_s = operation_s
        self.has_timed_out = operation_s >= self.options.deadline_s
        self.usable = True
        self.now_s = 0.0
        self.waits_s: list[float] = []

    def open(self, worker: ClientWorker) -> ScriptedDriver:
        return self

    def close(self, worker: ClientWorker) -> None:
        pass

    def await_late_answer(self, within_s: float) -> None:
        self.waits_s.append(max(0.0, within_s))
        self.now_s += self.waits_s[-1]

    def backoffs_s(self, outcomes: Sequence[OpType], *, in_burst: bool = False, via: str | None = None) -> list[float]:
        """Runs a worker whose operations have these outcomes, and returns how long it waited after each `info`."""
        remaining = list(outcomes)

        def step(_: Caller) -> OpType:
            self.now_s += self.operation_s
            self.usable = remaining[0] != "info"
            return remaining.pop(0)

        def generate(worker: ClientWorker) -> Steps:
            worker.in_burst, worker.via = in_burst, via
            yield from [step] * len(outcomes)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(time, "monotonic", lambda: self.now_s)
            patch.setattr(ClientWorker, "sleep", lambda _, seconds: self.await_late_answer(seconds))
            self.spawn("worker", "n1", generate).join(60)
        assert self.errors == []
        return self.waits_s


@pytest.mark.parametrize(
    ("start_cpu_s", "operation_s", "expected_s"),
    [(1.0, 2.0, [0, 2, 6, 6, 6]), (0.01, 2.0, [0, 0.5, 0.5, 0.5, 0.5]), (1.0, 0.5, [0, 0, 0.5, 1.5, 1.5])],
    ids=["costly driver that times out", "cheap driver that times out", "costly driver that answers info"],
)
def test_the_backoff_grows_with_the_cost_of_a_start(
    start_cpu_s: float, operation_s: float, expected_s: list[float]
) -> None:
    assert ScriptedDriver(start_cpu_s, operation_s).backoffs_s(["info"] * 5) == pytest.approx(expected_s)


def test_a_definite_outcome_ends_the_backoff() -> None:
    outcomes: list[OpType] = ["info", "info", "ok", "info", "info", "fail", "info"]
    assert ScriptedDriver(1.0, 2.0).backoffs_s(outcomes) == [0, 2, 0, 2, 0]


def test_a_burst_waits_for_its_first_late_answer_and_the_applications_client_for_none() -> None:
    assert ScriptedDriver(1.0, 2.0).backoffs_s(["info"], in_burst=True) == [6]
    assert ScriptedDriver(1.0, 2.0).backoffs_s(["info"] * 3, via="haproxy:5000") == []


@pytest.mark.parametrize("convergence_s", [1.0, 20.0, 600.0])
def test_the_checker_counts_a_client_that_backs_off_as_trying(convergence_s: float) -> None:
    assert backoff_limit_s(convergence_s) < convergence_s / 3
    assert CLIENT_TIMEOUT_S + backoff_limit_s(convergence_s) < forwarding.RETRY_NS / 1e9
