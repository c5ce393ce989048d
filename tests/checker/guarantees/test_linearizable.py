"""The guarantee `linearizable`, and what a report shows of it.  In `good()`, n2 replaces n3 between 2.0 s and 2.6 s."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.guarantees.linearizable import GUARANTEE, HEALTHY_TRIES_MIN, TRIES_MIN
from onethrone.checker.history import HistoryError
from onethrone.harness.report import list_picture
from onethrone.harness.report.events.evidence import RunEvidence
from onethrone.harness.report.explanation import explain_violation
from tests.checker.forgetful import Forgetful
from tests.checker.history_builder import HistoryBuilder, good
from tests.checker.random_lists import compare

BOTH = ["linearizable", "linearizable-reads"]


def with_calls(*calls: tuple[int, Any], **run: Any) -> HistoryBuilder:
    """The first call goes to the old leader, and the others to the new one, each after the last."""
    builder = good(**{"claimed": BOTH, **run})
    for n, (value, answer) in enumerate(calls):
        builder.append(value, answer, *(("n2", 3 + n / 50) if n else ("n3", 1.9)))
    return builder


def test_it_agrees_with_an_exhaustive_search() -> None:
    assert compare(500).keys() == {"passed", *(kind.code for kind in GUARANTEE.violation_types)} - {"lost-write"}


@pytest.mark.parametrize(
    ("calls", "code", "marked"),
    [
        ([(1, [1]), (2, [2])], "forked-list", ["1", "2"]),
        ([(1, "info"), (2, [1, 1, 2])], "duplicate-append", ["1", "1"]),
        ([(1, "fail"), (0, [1])], "phantom-append", ["1"]),
        ([(0, [9])], "phantom-append", ["9"]),
        ([(1, []), (2, []), (0, [2, 1])], "reordered-append", ["2", "1"]),
        ([(0, [1]), (1, "info")], "reordered-append", ["1"]),
        ([(1, [1]), (0, [])], "stale-list", ["1"]),
    ],
)
def test_each_anomaly_has_a_proof_an_explanation_and_a_picture(
    calls: Any, code: str, marked: Any, tmp_path: Path
) -> None:
    builder = with_calls(*calls)
    verdict = builder.check(tmp_path)
    (violation,) = verdict.violations
    assert "lost" not in verdict.unharmed
    assert (violation.code, len(violation.ops)) == (code, 2 * len(calls))
    record = RunEvidence.of(builder.ops, [violation])
    assert sum(line.op in violation.ops for line in explain_violation(record, violation).lines) == len(calls)
    picture = list_picture.draw(violation, record.proof(violation))
    assert picture is not None
    assert [row.start < row.end for row in picture.rows] == [True] * len(calls)
    assert [text for row in picture.rows for text, is_marked in row.cells or () if is_marked] == marked


@pytest.mark.parametrize("is_killed", [False, True])
def test_an_append_without_an_outcome_applies_late_or_never(is_killed: bool, tmp_path: Path) -> None:
    builder = with_calls((1, "info"), (2, "info"), (3, [3]), (0, [3]), (0, [3, 1]))
    builder.entries = [
        one for one in builder.entries if not (is_killed and (one[2].f, one[2].type) == ("append", "info"))
    ]
    assert builder.check(tmp_path).to_dict()["results"]["linearizable"]["valid"] is True


@pytest.mark.parametrize(
    ("read", "run", "valid"),
    [
        ([], {"claimed": ["linearizable"]}, True),
        ([2], {"claimed": ["linearizable"]}, False),
        ([2], {"claimed": ["linearizable"], "dirty_reads": True}, True),
        ([2], {"dirty_reads": True}, False),
        ([2], {"claimed": []}, True),
    ],
)
def test_reads_are_checked_as_far_as_they_are_guaranteed(read: Any, run: Any, valid: bool, tmp_path: Path) -> None:
    assert with_calls((1, [1]), (2, "info"), (0, read), **run).check(tmp_path).valid is valid


@pytest.mark.parametrize(("tries", "valid"), [(TRIES_MIN - 1, True), (TRIES_MIN, "unknown")])
def test_a_client_whose_appends_never_work_makes_the_run_inconclusive(tries: int, valid: Any, tmp_path: Path) -> None:
    assert with_calls(*((n + 1, "fail") for n in range(tries))).check(tmp_path).valid == valid


@pytest.mark.parametrize(
    ("fault_type", "reader", "valid"), [("wipe", "n2", "unknown"), ("wipe", "n3", False), ("kill", "n2", False)]
)
def test_only_a_server_that_lost_its_data_may_lack_a_list(
    fault_type: str, reader: str, valid: Any, tmp_path: Path
) -> None:
    builder = Forgetful(claimed=BOTH)
    builder.append(1, [1], "n1", at=1.4)
    builder.kill("n2", 2, 3, fault_type)
    builder.append(0, [], reader, at=3.1)
    builder.follow("n2", "n1", 1, at=3.2)
    assert builder.finish(5).check(tmp_path).valid == valid


def long_run() -> HistoryBuilder:
    """Reads may be stale. List 1 is [1, 2] from 2.6 s on, and nothing disturbs the cluster from 7.5 s to 40 s."""
    builder = good(claimed=["linearizable"])
    builder.entries = [entry for entry in builder.entries if entry[0] < 8]
    builder.append(1, [1], "n3", at=1.9)
    builder.append(2, [1, 2], "n2", at=2.8)
    builder.create(6, at=30)
    builder.phase("end", at=40)
    for host in builder.hosts:
        builder.read_all(host, [[1, 6]], at=40.1)
    builder.end(at=45)
    return builder


ALL = ("n1", "n2", "n3")


@pytest.mark.parametrize(
    ("calls", "valid"),
    [
        pytest.param([], True, id="no final read"),
        pytest.param([(0, [1, 2], host, 41) for host in ALL], True, id="complete"),
        pytest.param([(0, [1], "n1", 41)], False, id="lost on a server that has caught up"),
        pytest.param([(0, [1], "n1", 41), (0, [1, 2], "n1", 43)], True, id="stale, then complete"),
        pytest.param([(0, [], "n1", 39)], True, id="stale on one server before its final read"),
        pytest.param([(0, [], host, 39) for host in ALL], False, id="empty everywhere"),
        pytest.param([(0, [], host, 9) for host in ALL], True, id="empty everywhere just after a restart"),
        pytest.param([(3, [1, 2], "n2", 10), (0, [1, 2], "n1", 39)], False, id="never in any list"),
        pytest.param([(3, [1, 2], "n2", 39)], "unknown", id="only its own answer lacks it"),
        pytest.param([(3, [1, 2], "n2", 39), (0, [1, 2, 3], "n2", 41)], True, id="its own answer was stale"),
        pytest.param([(3, [], "n2", 39)], True, id="an append need not return the list"),
        pytest.param([(3, [1, 2, 3], "n2", 39), (0, [1, 2], "n1", 41)], True, id="newer than the final read-all"),
        pytest.param([(3, "info", "n2", 10), (0, [1, 2], "n2", 41)], True, id="not acknowledged"),
        pytest.param([(0, "info", host, 41) for host in ALL], "unknown", id="every final read fails"),
    ],
)
def test_an_append_is_lost_only_if_no_stale_read_explains_its_absence(calls: Any, valid: Any, tmp_path: Path) -> None:
    builder = long_run()
    for n, (value, answer, host, at) in enumerate(calls):
        builder.append(value, answer, host, at + n / 10)
    verdict = builder.check(tmp_path)
    assert verdict.valid == valid
    (appends,) = (counts for counts in verdict.writes if counts.noun == "append")
    assert appends.lost == sum(violation.numbers["lost"] for violation in verdict.violations)
    for violation in verdict.violations:
        record = RunEvidence.of(builder.ops, [violation])
        assert violation.code == "lost-write"
        assert explain_violation(record, violation).lines
        assert list_picture.draw(violation, record.proof(violation))


@pytest.mark.parametrize(("until", "valid"), [(10, False), (39, "unknown")])
def test_a_cpu_shortage_leaves_a_lost_append_unproven(until: int, valid: Any, tmp_path: Path) -> None:
    builder = long_run()
    for n, host in enumerate(ALL):
        builder.append(0, [], host, 39 + n / 10)
    builder.add("n1", "info", "starved", {"late_ns": 10**9}, at=9)
    builder.add("n1", "info", "recovered", {}, at=until)
    assert builder.check(tmp_path).valid == valid


@pytest.mark.parametrize("outcome", ["fail", "info"])
@pytest.mark.parametrize(
    ("tries", "pause_s", "valid"),
    [(HEALTHY_TRIES_MIN, 1, "unknown"), (HEALTHY_TRIES_MIN - 1, 1, True), (HEALTHY_TRIES_MIN, 0.05, True)],
)
def test_appends_that_stop_working_in_a_healthy_cluster_make_the_run_inconclusive(
    outcome: str, tries: int, pause_s: float, valid: Any, tmp_path: Path
) -> None:
    builder = long_run()
    for n in range(tries):
        builder.append(3 + n, outcome, "n2", at=20 + n * pause_s)
    assert builder.check(tmp_path).to_dict()["results"]["linearizable"]["valid"] == valid


@pytest.mark.parametrize("value", [7, [1, 0, None], [1, 2, ["x"]], [1, 1, None]])
def test_a_malformed_or_repeated_append_is_refused(value: Any, tmp_path: Path) -> None:
    builder = with_calls((1, [1]))
    builder.add(5, "invoke", "append", value, at=3, server="n1")
    with pytest.raises(HistoryError, match="append"):
        builder.check(tmp_path)
