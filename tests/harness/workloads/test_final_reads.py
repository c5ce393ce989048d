"""A final read that lacks a value counts only if the value is lost (harness/workloads/final_reads.py)."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import Writer, read
from onethrone.harness.workloads import final_reads
from onethrone.harness.workloads.appends import Appends
from onethrone.harness.workloads.final_reads import FinalListReads, FinalReads
from onethrone.harness.workloads.interface import OperationFailed
from onethrone.harness.workloads.operations import Caller, RegisterOperations
from tests.harness.workloads.replicas import HOSTS, Replicas, Session, recording


class Clock:
    """Time passes only in `sleep`."""

    def __init__(self) -> None:
        self._now_s = 0.0

    def monotonic(self) -> float:
        return self._now_s

    def sleep(self, seconds: float) -> None:
        self._now_s += seconds


class Run:
    """The values 1 to 3 are acknowledged."""

    def __init__(self, path: Path, history: Writer) -> None:
        self.path = path
        self.replicas = Replicas()
        self.operations = RegisterOperations(recording(history), lambda _: None)
        for _ in range(3):
            self.operations.write(Caller("n1", self.session("n1")))

    def session(self, host: str) -> Session:
        return Session(self.replicas, host, 60)

    def finish(self, *, leader_reads: bool = False) -> dict[str, str]:
        return FinalReads(HOSTS, self.operations, self.session, "n1", leader_reads=leader_reads).run(30)

    def final_reads(self) -> dict[str | None, object]:
        return {op.server: op.value for op in read(self.path) if (op.f, op.type) == ("read-all", "ok")}


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Run]:
    monkeypatch.setattr(final_reads, "time", Clock())
    with Writer(tmp_path / "history.jsonl") as history:
        yield Run(tmp_path / "history.jsonl", history)


def test_complete_lists_need_no_marker(run: Run) -> None:
    assert run.finish() == {}
    assert run.final_reads() == {host: [[1, 3]] for host in HOSTS}


@pytest.mark.parametrize(
    ("lists", "repeats"),
    [([[1, 2, 3, 2], [1, 2, 3, 2]], [[2]]), ([[1, 2, 3, 2], [1, 1, 2, 3]], []), ([[1, 1, 2, 2, 3, 3]] * 2, [])],
)
def test_only_a_value_that_is_repeated_in_two_lists_is_recorded(run: Run, lists: Any, repeats: object) -> None:
    answers = iter(lists)
    run.replicas.listing = lambda host: next(answers) if host == "n1" else {1, 2, 3}
    assert run.finish() == {}
    assert [op.value for op in read(run.path) if (op.f, op.type) == ("repeats", "ok")] == repeats


def test_a_follower_that_lags_is_asked_until_it_has_caught_up(run: Run) -> None:
    lists = iter([{1}, {1, 3}, {1, 2, 3}])
    run.replicas.listing = lambda host: (
        next(lists, run.replicas.copies[host]) if host == "n3" else run.replicas.copies[host]
    )
    assert run.finish() == {}
    assert run.final_reads()["n3"] == [[1, 4]]


@pytest.mark.parametrize(("due", "expected"), [({1}, [[1, 1]]), ({1, 2}, None)])
def test_a_delayed_replica_only_has_to_list_the_values_that_are_due(run: Run, due: set[int], expected: object) -> None:
    run.replicas.behind, run.replicas.copies["n3"] = {"n3"}, {1}
    reads = FinalReads(HOSTS, run.operations, run.session, "n1", lambda _: due, leader_reads=False)
    reads.run(30)
    assert run.final_reads().get("n3") == expected


def test_a_follower_that_stays_behind_has_no_final_read(run: Run) -> None:
    run.replicas.behind, run.replicas.copies["n3"] = {"n3"}, {1}
    assert run.finish() == {
        "n3": "read_all is missing 3 committed values (the first is 2); the server may not have caught up"
    }
    assert "n3" not in run.final_reads()


@pytest.mark.parametrize(("behind", "listed"), [(set(), [[1, 1], [3, 4]]), ({"n3"}, [[1, 1], [3, 3]])])
def test_a_value_that_one_server_has_skipped_is_lost(run: Run, behind: set[str], listed: object) -> None:
    run.replicas.behind = behind
    run.replicas.copies["n3"].remove(2)
    assert run.finish() == {}
    assert run.final_reads()["n3"] == listed


def test_a_follower_may_stop_between_two_concurrent_writes(run: Run) -> None:
    class Overtaken(Session):
        def write(self, value: int) -> None:
            run.operations.write(Caller("n1", run.session("n1")))
            run.replicas.behind = {"n3"}
            super().write(value)

    run.operations.write(Caller("n1", Overtaken(run.replicas, "n1", 60)))
    assert run.replicas.copies["n3"] == {1, 2, 3, 5}
    assert list(run.finish()) == ["n3"]
    assert "n3" not in run.final_reads()


def test_values_that_no_server_has_are_lost(run: Run) -> None:
    run.replicas.behind, run.replicas.copies = {*HOSTS}, {host: set() for host in HOSTS}
    assert run.finish() == {}
    assert run.final_reads() == {host: [] for host in HOSTS}


@pytest.mark.parametrize("named_leader", [None, "n4"], ids=["no leader", "leader is not asked"])
def test_a_cluster_without_a_leader_may_only_be_behind(run: Run, named_leader: str | None) -> None:
    """As with a Raft server that has the last value in its log, but cannot learn that the value is committed."""
    run.replicas.leader, run.replicas.copies = "", {host: {1, 2} for host in HOSTS}
    assert FinalReads(HOSTS, run.operations, run.session, named_leader, leader_reads=False).run(30).keys() == {*HOSTS}
    assert run.final_reads() == {}


def test_a_leader_that_lost_everything_is_read_although_it_refuses_writes(run: Run) -> None:
    run.replicas.leader, run.replicas.copies = "", {host: set() for host in HOSTS}
    assert FinalReads(HOSTS, run.operations, run.session, "n1", leader_reads=False).run(30) == {}
    assert run.final_reads() == {host: [] for host in HOSTS}


def test_a_read_all_that_stops_after_one_page_loses_nothing(run: Run) -> None:
    run.replicas.listing = lambda host: {*sorted(run.replicas.copies[host])[-2:]}
    assert "(the first is 1), but read finds that value" in run.finish()["n1"]
    assert run.final_reads() == {}


def test_followers_may_refuse_only_if_the_system_says_so(run: Run) -> None:
    def listing(host: str) -> set[int]:
        if host != run.replicas.leader:
            raise OperationFailed("not the leader")
        return run.replicas.copies[host]

    run.replicas.listing = listing
    assert run.finish(leader_reads=True) == {}
    assert run.finish() == {"n2": "not the leader", "n3": "not the leader"}
    run.replicas.leader = ""
    assert list(run.finish(leader_reads=True)) == [*HOSTS]


def test_a_refusal_is_an_error_if_a_follower_has_answered(run: Run) -> None:
    def listing(host: str) -> set[int]:
        if host == "n3":
            raise OperationFailed("corrupt snapshot")
        return run.replicas.copies[host]

    run.replicas.listing = listing
    assert run.finish(leader_reads=True) == {"n3": "corrupt snapshot"}


def test_an_empty_list_proves_nothing_while_no_other_request_works(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """As with `curl ... | jq`, which prints nothing and exits with 0 when the server is out of reach."""

    def refuse(session: Session, value: int) -> None:
        raise OperationFailed("no leader")

    monkeypatch.setattr(Session, "read", refuse)
    run.replicas.leader, run.replicas.listing = "", lambda host: set()
    assert list(run.finish()) == [*HOSTS]
    assert run.final_reads() == {}


def test_a_list_that_does_not_count_yet_is_recorded_all_the_same(run: Run) -> None:
    run.replicas.behind, run.replicas.copies["n3"] = {"n3"}, {1}
    run.finish()
    assert [op.value for op in read(run.path) if (op.f, op.type) == ("read-all", "info")][-1] == [[1, 1]]


def test_a_refused_connection_is_a_recorded_try(run: Run) -> None:
    def refuse(_: str) -> Session:
        raise ConnectionRefusedError

    FinalReads(["n1"], run.operations, refuse, "n1", leader_reads=True).run(1)
    assert {(op.server, op.type) for op in read(run.path) if op.f == "read-all"} == {("n1", "invoke"), ("n1", "info")}


class Lists:
    """A session on which appends to a list all succeed, and reads return the next of these answers."""

    def __init__(self, *answers: list[int]) -> None:
        self._answers = list(answers)

    def append(self, key: int, value: int) -> list[int]:
        if value:
            return []
        return self._answers.pop(0) if len(self._answers) > 1 else self._answers[0]

    def close(self) -> None:
        pass


def test_a_list_is_read_on_every_server_until_it_is_complete_or_time_is_up(run: Run) -> None:
    appends = Appends()
    appends.invoke(Lists(), [1, 101, None])  # type: ignore[arg-type]
    sessions = {"n1": Lists([101]), "n2": Lists([], [101]), "n3": Lists([])}
    FinalListReads(HOSTS, run.operations, sessions.__getitem__, appends).run(30)
    answers = [op for op in read(run.path) if (op.f, op.type) == ("read-list", "ok")]
    lists = {host: [op.value[2] for op in answers if op.server == host] for host in HOSTS}
    assert lists == {"n1": [[101]], "n2": [[], [101]], "n3": 6 * [[]]}
