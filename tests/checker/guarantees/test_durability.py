"""The guarantee `durability`, and the validation of what clients report."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import HistoryError
from onethrone.checker.model.results import Result
from onethrone.checker.verdict import Verdict
from onethrone.harness.report.explanation import explanation_of
from tests.checker.history_builder import HistoryBuilder, good, partition


@pytest.mark.parametrize(("before", "now"), [("ok", "fail"), ("fail", "ok")])
@pytest.mark.parametrize("read_between", [False, True])
def test_a_create_with_two_outcomes_is_refused(before: Any, now: Any, read_between: bool, tmp_path: Path) -> None:
    """The record contradicts itself, so it blames nobody."""
    builder = good()
    builder.add(3, "invoke", "create", 77, at=3.4, server="n1")
    builder.add(3, before, "create", 77, at=3.5, server="n1")
    if read_between:
        builder.add(4, "ok", "read", [77, 77], at=3.6, server="n1")
    op = builder.add(3, now, "create", 77, at=3.7, server="n1")
    with pytest.raises(
        HistoryError, match=f"'create' of 77 completed twice, as '{before}' and then as '{now}'"
    ) as caught:
        builder.check(tmp_path)
    assert caught.value.line == op.index + 1


@pytest.mark.parametrize("answers", [["info", "ok", "ok"], ["info", "fail", "fail"], ["info", "fail", "info"]])
def test_a_create_may_be_answered_again_with_what_does_not_contradict(answers: list[Any], tmp_path: Path) -> None:
    """The final reads lack it, so it is lost if it was acknowledged."""
    builder = good()
    builder.add(3, "invoke", "create", 77, at=0.1, server="n1")
    for n, answer in enumerate(answers):
        builder.add(3, answer, "create", 77, at=0.2 + n / 10, server="n1")
    assert ("durability" in builder.check(tmp_path).violated) is ("ok" in answers)


@pytest.mark.needs_plugins
def test_a_value_that_an_application_wrote_is_not_garbage(tmp_path: Path) -> None:
    builder = good()
    builder.add(2_000_000, "invoke", "app-write", 700_000_001, at=3.4, via="app")
    builder.read_all("n1", [[1, 5], [700_000_001, 700_000_002]], at=8.5)
    (violation,) = builder.check(tmp_path).violations
    assert (violation.code, violation.numbers) == ("garbage-read", {"values": 1, "first": 700_000_002})


def test_a_huge_range_of_values_that_nobody_wrote_is_counted(tmp_path: Path) -> None:
    builder = good()
    builder.read_all("n1", [[1, 10**30]], at=8.5)
    (violation,) = builder.check(tmp_path).violations
    assert (violation.code, violation.numbers) == ("garbage-read", {"values": 10**30 - 5, "first": 6})


@pytest.mark.parametrize(
    "value", [[True, True], [True, 1], [1, True], [2, 2.0], [1, "1"], [77, "x"], [-1, None], [1], [1, 1, 1], "1", None]
)
def test_an_answer_to_a_read_that_is_no_pair_of_numbers_is_refused(value: Any, tmp_path: Path) -> None:
    """Also where it equals one: true is 1 to Python, and the create of 1 was acknowledged."""
    builder = good()
    op = builder.add(3, "ok", "read", value, at=8.5, server="n1")
    with pytest.raises(HistoryError, match="of 'read' must be") as caught:
        builder.check(tmp_path)
    assert caught.value.line == op.index + 1


def test_each_lost_value_counts(tmp_path: Path) -> None:
    builder = good()
    builder.entries = [entry for entry in builder.entries if entry[2].f != "read-all"]
    for host in builder.hosts:
        builder.read_all(host, [[1, 1], [5, 5]], at=8.1)
    losses = [(v.servers, v.numbers["lost"], v.numbers["first"]) for v in builder.check(tmp_path).violations]
    assert losses == [(builder.hosts, 2, 2)]


def test_a_read_of_a_committed_value_that_returns_another_is_wrong(tmp_path: Path) -> None:
    builder = good()
    builder.add(3, "ok", "read", [1, 2], at=8.5, server="n1")
    assert builder.check(tmp_path).violated == ["durability"]


def test_a_value_first_read_while_a_final_read_is_under_way_may_be_missing_from_it(tmp_path: Path) -> None:
    builder = good()
    builder.create(9, at=4.9, type="info")
    builder.add(3, "invoke", "read-all", at=8.4, server="n1")
    builder.add(4, "ok", "read", [9, 9], at=8.5, server="n2")
    builder.add(3, "ok", "read-all", [[1, 5]], at=8.6, server="n1")
    assert builder.check(tmp_path).valid is True


@pytest.mark.parametrize(
    ("leader_reads", "outcome", "is_enough"), [(True, "fail", True), (True, "info", False), (False, "fail", False)]
)
def test_followers_may_refuse_a_final_read_only_if_the_run_says_so(
    leader_reads: bool, outcome: Any, is_enough: bool, tmp_path: Path
) -> None:
    builder = HistoryBuilder(3, leader_reads=leader_reads)
    builder.create(1, at=1.0)
    builder.phase("end", at=3.0)
    builder.read_all("n1", [[1, 1]], at=4.0)
    for process, host in ((8, "n2"), (9, "n3")):
        builder.add(process, "invoke", "read-all", at=4.1, server=host)
        builder.add(process, outcome, "read-all", at=4.2, server=host, error="not the leader")
    builder.end(at=5.0)
    reasons = [reason.servers for reason in builder.check(tmp_path).inconclusive if reason.code == "no-final-read"]
    assert reasons == ([] if is_enough else [("n2", "n3")])


def test_where_two_servers_list_their_values_the_third_has_to(tmp_path: Path) -> None:
    builder = HistoryBuilder(3, leader_reads=True)
    builder.create(1, at=1.0)
    builder.phase("end", at=3.0)
    builder.read_all("n1", [[1, 1]], at=3.5)
    builder.read_all("n2", [[1, 1]], at=4.0)
    builder.add(9, "invoke", "read-all", at=4.1, server="n3")
    builder.add(9, "fail", "read-all", at=4.2, server="n3", error="corrupt snapshot")
    builder.end(at=5.0)
    reasons = [reason.servers for reason in builder.check(tmp_path).inconclusive if reason.code == "no-final-read"]
    assert reasons == [("n3",)]


@pytest.mark.parametrize("faults_follow", [False, True])
def test_the_reads_of_a_checkpoint_are_not_final_if_faults_follow(faults_follow: bool, tmp_path: Path) -> None:
    builder = HistoryBuilder(3)
    builder.create(1, at=1.0)
    builder.phase("everyone", at=3.0)
    for host in ("n1", "n2", "n3"):
        builder.read_all(host, [[1, 1]], at=3.5)
    if faults_follow:
        builder.phase("storm", at=4.0)
    builder.end(at=5.0)
    assert ("no-final-read" in [reason.code for reason in builder.check(tmp_path).inconclusive]) == faults_follow


@pytest.mark.parametrize("after_a_phase", [True, False])
def test_the_time_without_a_write_lasts_until_the_last_attempt(tmp_path: Path, after_a_phase: bool) -> None:
    """No phase `end` stops the clock here."""
    builder = HistoryBuilder(3)
    builder.add(1, "invoke", "create", 1, at=1.0, server="n1")
    if after_a_phase:
        builder.phase("majority", at=2.0)
    builder.add(2, "invoke", "create", 2, at=3.0, server="n1")
    builder.end(at=8.0)
    assert builder.check(tmp_path).without_write == (10**9, 3 * 10**9)


def checked(builder: HistoryBuilder, folder: Path) -> tuple[Verdict, dict[str, Result]]:
    """The verdict and its results by name."""
    verdict = builder.check(folder)
    return verdict, {result.name: result for result in verdict.results}


def one_write(at: float, effects: list[dict[str, Any]], **run: Any) -> HistoryBuilder:
    """A fault from 10 s to 12 s, and one write that is read at once."""
    builder = HistoryBuilder(3, bounds={"detection_s": 1.0}, **run)
    builder.elect("n3", epoch=1, at=0.5)
    builder.fault("f1", "partition", effects, begin=10.0, end=12.0, hosts=["n1"])
    builder.create(1, at=at)
    builder.add(5, "invoke", "read", [1, None], at=at + 0.1, server="n2")
    builder.add(5, "ok", "read", [1, 1], at=at + 0.11, server="n2")
    builder.phase("end", at=20.0)
    for host in builder.hosts:
        builder.read_all(host, [[1, 1]], at=20.1)
    builder.end(at=21.0)
    return builder


@pytest.mark.parametrize(
    ("at", "has_effects", "write", "read"),
    [
        (4.0, True, 0, 0),
        (6.0, True, 1, 0),
        (11.0, True, 1, 1),
        (12.3, True, 0, 1),
        (18.0, True, 0, 0),
        (6.0, False, 1, 0),
        (12.3, False, 0, 0),
    ],
)
def test_only_operations_exposed_to_a_fault_test_a_guarantee(
    at: float, has_effects: bool, write: int, read: int, tmp_path: Path
) -> None:
    builder = one_write(at, partition("n1", "n2 n3") if has_effects else [], claimed=["linearizable-reads"])
    results = checked(builder, tmp_path)[1]
    for name, count in (("durability", write), ("linearizable-reads", read)):
        assert (results[name].status, results[name].stats["exposed_to_fault"]) == (
            "passed" if count else "not tested",
            count,
        )


def test_a_loss_fails_the_run_although_the_write_was_exposed_to_no_fault(tmp_path: Path) -> None:
    builder = one_write(2.0, partition("n1", "n2 n3"))
    builder.create(2, at=3.0)
    assert checked(builder, tmp_path)[0].violated == ["durability"]


def with_dirty_read(outcome: Any, **run: Any) -> HistoryBuilder:
    """A client reads 9, which no final read has."""
    builder = good(**run)
    builder.add(7, "invoke", "create", 9, at=3.1, server="n2")
    builder.add(8, "invoke", "read", [9, None], at=3.2, server="n2")
    builder.add(8, "ok", "read", [9, 9], at=3.3, server="n2")
    builder.add(7, outcome, "create", 9, at=3.4, server="n2")
    return builder


@pytest.mark.parametrize(
    ("outcome", "run", "violated"),
    [
        ("info", {}, ["durability"]),
        ("fail", {}, ["durability"]),
        ("ok", {"dirty_reads": True}, ["durability"]),
        ("info", {"dirty_reads": True}, []),
        ("fail", {"dirty_reads": True}, []),
        ("info", {"dirty_reads": True, "claimed": ["linearizable-reads"]}, ["linearizable-reads"]),
        ("fail", {"dirty_reads": True, "claimed": ["linearizable-reads"]}, ["linearizable-reads"]),
    ],
)
def test_a_value_that_was_only_read_is_lost_only_under_a_guarantee_about_reads(
    outcome: str, run: dict[str, Any], violated: list[str], tmp_path: Path
) -> None:
    verdict, results = checked(with_dirty_read(outcome, **run), tmp_path)
    assert (verdict.violated, verdict.valid) == (violated, not violated)
    assert results["durability"].stats.get("dirty_reads") == (1 if run and outcome != "ok" else None)


def test_a_failed_write_in_a_final_read_fails_the_run_in_spite_of_dirty_reads(tmp_path: Path) -> None:
    builder = with_dirty_read("fail", dirty_reads=True)
    builder.read_all("n1", [[1, 5], [9, 9]], at=8.5)
    assert [violation.code for violation in checked(builder, tmp_path)[0].violations] == ["aborted-read"]


def test_with_dirty_reads_a_final_read_may_lack_what_is_acknowledged_meanwhile(tmp_path: Path) -> None:
    builder = good(dirty_reads=True)
    builder.add(7, "invoke", "create", 9, at=8.2, server="n2")
    builder.add(8, "ok", "read", [9, 9], at=8.3, server="n2")
    builder.add(9, "invoke", "read-all", at=8.4, server="n1")
    builder.add(7, "ok", "create", 9, at=8.5, server="n2")
    builder.add(9, "ok", "read-all", [[1, 5]], at=8.6, server="n1")
    assert checked(builder, tmp_path)[0].valid is True


@pytest.mark.parametrize(
    ("repeated", "valid"), [([4], False), ([6], False), ([2], "unknown"), ([2, 4], "unknown"), ([], True)]
)
def test_a_value_that_is_listed_twice_fails_the_run_if_its_write_may_have_been_retried(
    repeated: list[int], valid: object, tmp_path: Path
) -> None:
    builder = good()  # 4 got no answer
    builder.add(7, "invoke", "create", 6, at=2.1, server="n1")
    builder.add(7, "ok", "create", 6, at=2.9, server="n1")
    for op in (op for op in builder.ops if (op.f, op.type) == ("read-all", "ok")):
        op.value = [[1, 6]]
    builder.add(2, "ok", "repeats", repeated, at=8.2, server="n1")
    verdict = builder.check(tmp_path)
    assert verdict.valid == valid
    assert {one.code for one in verdict.violations} <= {"duplicate-write"}
    told = explanation_of(builder.ops, verdict)
    assert (told.faults[:1] if told else []) == ["f1"] * (valid is False)
