"""Custom operations and workloads, with clients that need no server."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Any, NamedTuple

import pytest

from onethrone.harness import UsageError
from onethrone.harness.workloads import custom
from onethrone.harness.workloads.bursts import Burst
from onethrone.harness.workloads.custom import Client, CustomOperations, CustomWorkload, Operation
from onethrone.harness.workloads.endpoints import Endpoint
from onethrone.harness.workloads.interface import OperationFailed
from onethrone.harness.workloads.workers import WorkloadOptions
from tests.support.lab_runs import until

ENDPOINTS: dict[str, Any] = {"n1": "127.0.0.1:1", "n2": "127.0.0.1:2"}


class Row(NamedTuple):
    process: int
    type: str
    f: str
    value: Any
    server: str | None
    error: str | None
    age_ns: int
    via: str | None


class Puts(Client):
    def generate(self) -> tuple[str, Any]:
        return "put", self.unique()

    def invoke(self, op: Operation) -> None:
        op.value = [op.value, self.host]


def create(client: type[Client], deadline_s: float = 60) -> tuple[CustomWorkload, list[Row]]:
    rows: list[Row] = []
    operations = CustomOperations(lambda *fields: rows.append(Row(*fields)))
    return CustomWorkload(client, ENDPOINTS, operations, WorkloadOptions(1, 200, deadline_s)), rows


def run_until(workload: CustomWorkload, condition: Callable[[], bool]) -> None:
    workload.start()
    try:
        until(condition, 120, "the workload gets there", 0.01)
    finally:
        workload.stop()


def test_the_three_outcomes_and_their_processes() -> None:
    rows: list[Row] = []
    operations = CustomOperations(lambda *fields: rows.append(Row(*fields)))
    with operations.operation("get", {1: b"k"}) as op:
        op.value = ("\ud800", {2})
    for error in (OperationFailed("no"), KeyError("k"), KeyError("k")):
        with pytest.raises(type(error)), operations.operation("put", 1) as op:  # noqa: PT012
            op.value = "not its result"
            raise error
    assert [row.type for row in rows[1::2]] == ["ok", "fail", "info", "info"]
    assert [row.value for row in rows[:4]] == [{"1": "k"}, ["\\ud800", [2]], 1, 1]
    assert [row.process - rows[0].process for row in rows] == [0, 0, 0, 0, 0, 0, 1, 1]


@pytest.mark.parametrize(("f", "size"), [("", 1), (7, 1), ("put", custom.VALUE_BYTES_MAX)])
def test_what_cannot_be_recorded_is_refused(f: Any, size: int) -> None:
    with pytest.raises(UsageError), CustomOperations(lambda *_: pytest.fail("recorded")).operation(f, "x" * size):
        pass


def test_every_server_gets_a_worker_and_values_stay_unique_across_a_restart() -> None:
    workload, rows = create(Puts)
    run_until(workload, lambda: {row.server for row in rows if row.type == "ok"} == set(ENDPOINTS))
    before = len(rows)
    run_until(workload, lambda: len(rows) > before)
    invoked = [row.value for row in rows if row.type == "invoke"]
    assert len(set(invoked)) == len(invoked) == len(rows) / 2
    assert all(row.value[1] == row.server for row in rows if row.type == "ok")
    assert (workload.final(), workload.errors) == ({}, [])


def test_a_client_that_hangs_is_replaced_and_closed_when_it_returns() -> None:
    released, opened, closed = threading.Event(), [], []

    class Hangs(Puts):
        def open(self, endpoint: Endpoint) -> None:
            opened.append(self)

        def invoke(self, op: Operation) -> None:
            released.wait()

        def close(self) -> None:
            closed.append(self)

    workload, rows = create(Hangs, deadline_s=0.01)
    try:
        run_until(workload, lambda: len(opened) == 2 * custom.HUNG_MAX)
        assert len(opened) == 2 * custom.HUNG_MAX
        completions = [row for row in rows if row.type != "invoke"]
        assert {(row.type, row.error) for row in completions} == {("info", "no answer within 0.01 s")}
        assert len({row.process for row in completions}) == len(completions)
    finally:
        released.set()
    until(lambda: len(closed) == len(opened), 120, "every client is closed")


def test_a_client_that_opens_nowhere_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    class Refused(Puts):
        def open(self, endpoint: Endpoint) -> None:
            raise ConnectionRefusedError

    monkeypatch.setattr(custom, "FIRST_OPEN_S", 0.1)
    workload, _ = create(Refused, deadline_s=0.1)
    with pytest.raises(UsageError, match="Refused could not connect to any host"):
        workload.start()
    workload.stop()


@pytest.mark.parametrize(
    ("methods", "why"),
    [
        ({"generate": lambda self: 1 / 0}, "ZeroDivisionError"),
        ({"generate": lambda self: "put"}, "must be a (name, value) pair"),
        ({"invoke": lambda self, op: 7}, "assign the result to op.value"),
    ],
)
def test_a_mistake_in_the_client_is_an_error(methods: dict[str, Any], why: str) -> None:
    workload, _ = create(type("Wrong", (Puts,), methods))
    run_until(workload, lambda: bool(workload.errors))
    assert why in workload.errors[0]


@pytest.mark.parametrize("refusing", [{"n1"}, {"n1", "n2"}])
def test_final_operations_have_to_succeed_somewhere(refusing: set[str], monkeypatch: pytest.MonkeyPatch) -> None:
    class Lists(Puts):
        def final(self) -> list[tuple[str, Any]]:
            return [("list", None)]

        def invoke(self, op: Operation) -> None:
            if self.host in refusing:
                raise OperationFailed("not the leader")

    monkeypatch.setattr(custom, "FINAL_TRIES", 2)
    workload, rows = create(Lists)
    assert workload.final(120) == dict.fromkeys(refusing, "not the leader")
    assert sum(row.type == "fail" for row in rows) == 2 * len(refusing)
    assert bool(workload.errors) == (len(refusing) == 2)


def test_a_host_has_workers_only_while_its_server_is_a_member() -> None:
    rows, members = list[Row](), {"n1"}
    operations = CustomOperations(lambda *fields: rows.append(Row(*fields)))
    workload = CustomWorkload(
        Puts, ENDPOINTS, operations, WorkloadOptions(rate_per_s=200, is_member=members.__contains__)
    )
    run_until(workload, lambda: len(rows) > 20)
    assert {row.server for row in rows} == {"n1"}
    members.add("n2")
    run_until(workload, lambda: any(row.server == "n2" for row in rows))


def test_a_burst_performs_the_clients_own_operations() -> None:
    workload, rows = create(Puts)
    burst = Burst(workload, "n2")
    burst.start(sessions=3, writes=10)
    until(lambda: burst.acknowledged >= 10, 120, "the burst ends", 0.01)
    assert workload.stop()
    assert sorted(row.value for row in rows if row.type == "ok") == [[value, "n2"] for value in range(1, 11)]
