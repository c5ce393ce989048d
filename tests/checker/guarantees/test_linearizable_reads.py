"""`linearizable-reads`.  In `good()`, n3 is isolated at 2.0 s, and n2 acknowledges the value 5 at 3.01 s."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import HistoryError
from onethrone.checker.model.results import Result
from onethrone.checker.verdict import Verdict, check
from tests.checker.history_builder import HistoryBuilder, good

NAME = "linearizable-reads"


def enforcing(**run: Any) -> HistoryBuilder:
    return good(claimed=[NAME], **run)


def deposed(**run: Any) -> HistoryBuilder:
    """n3 notices only at 3.5 s that it has lost its quorum."""
    builder = enforcing(**run)
    builder.drop("state", 2.3, "n3")
    builder.state("n3", at=3.5)
    return builder


def result_of(verdict: Verdict) -> Result:
    return next(result for result in verdict.results if result.name == NAME)


def lose_5(builder: HistoryBuilder) -> None:
    for _, _, op in builder.entries:
        if (op.f, op.type) == ("read-all", "ok"):
            op.value = [[1, 4]]


@pytest.mark.parametrize(("after_ns", "violated"), [(-1, []), (0, []), (1, [NAME])])
def test_a_read_must_see_a_write_only_if_it_begins_after_the_acknowledgement(
    after_ns: int, violated: list[str], tmp_path: Path
) -> None:
    """Its `invoke` is later in the file each time."""
    builder = enforcing()
    builder.add(3, "invoke", "read", [5, None], at=3.1, server="n3").time = 3_010_000_000 + after_ns
    builder.add(3, "ok", "read", [5, None], at=3.2, server="n3")
    assert builder.check(tmp_path).violated == violated


@pytest.mark.parametrize(("seen_at", "violated"), [(3.1, [NAME]), (3.195, []), (3.3, [])])
def test_a_write_without_an_acknowledgement_counts_once_a_read_saw_it(
    seen_at: float, violated: list[str], tmp_path: Path
) -> None:
    builder = enforcing()
    builder.read(4, "n2", at=seen_at, found=True, client=4)
    builder.read(4, "n1", at=3.2)
    verdict = builder.check(tmp_path)
    assert verdict.violated == violated
    assert ("was returned to a client 90 ms earlier" in verdict.summary) is bool(violated)


@pytest.mark.parametrize("outcome", ["fail", "info"])
def test_a_read_without_an_answer_proves_nothing(outcome: str, tmp_path: Path) -> None:
    builder = enforcing()
    builder.read(5, "n3", at=3.2, type=outcome)
    verdict = builder.check(tmp_path)
    assert (verdict.valid, result_of(verdict).status) == (True, "not tested")
    assert f"Not tested: {NAME}," in verdict.summary


@pytest.mark.parametrize(
    "invokes",
    [[], [(3.1, 1, "n3")], [(3.1, 5, "n1")], [(2.9, 5, "n3"), (3.1, 5, "n3")]],
    ids=["none", "of another key", "of another server", "two"],
)
def test_an_answer_blames_nobody_if_its_request_may_have_come_before_the_write(
    invokes: list[tuple[float, int, str]], tmp_path: Path
) -> None:
    builder = enforcing()
    for at, key, server in invokes:
        builder.add(3, "invoke", "read", [key, None], at=at, server=server)
    builder.add(3, "ok", "read", [5, None], at=3.2, server="n3")
    assert builder.check(tmp_path).valid is True


@pytest.mark.parametrize(("ranges", "violated"), [([[1, 3]], [NAME]), ([[1, 3], [5, 5]], [])])
def test_a_read_of_all_values_may_be_stale_too(ranges: list[list[int]], violated: list[str], tmp_path: Path) -> None:
    builder = enforcing()
    builder.read_all("n3", ranges, at=3.2)
    assert builder.check(tmp_path).violated == violated


@pytest.mark.parametrize("run", [{}, {"claimed": [NAME], "unjudged": [NAME]}])
def test_stale_reads_of_a_system_that_does_not_declare_the_guarantee_are_only_reported(
    run: dict[str, Any], tmp_path: Path
) -> None:
    builder = good(**run)
    builder.read(1, "n3", at=3.1, found=True)
    builder.read(5, "n3", at=3.2)
    builder.read(5, "n3", at=3.51)
    verdict = builder.check(tmp_path)
    result = result_of(verdict)
    assert (verdict.valid, result.status, result.violations) == (True, "reported", [])
    assert result.stats["stale_by_server"] == {"n3": 2}
    assert verdict.summary.startswith("PASSED: ")
    assert "is not enforced): 2 of 3, missing writes up to 500 ms old." in verdict.summary


def test_a_misspelled_guarantee_is_refused(tmp_path: Path) -> None:
    with pytest.raises(HistoryError, match="claimed: unknown guarantee 'linearisable-reads'"):
        check(good(claimed=["linearisable-reads"]).write(tmp_path / "history.jsonl"))


@pytest.mark.parametrize(
    ("unchecked", "violated", "status"), [([], ["durability"], "inconclusive"), (["durability"], [NAME], "failed")]
)
def test_a_lost_value_is_told_once(unchecked: list[str], violated: list[str], status: str, tmp_path: Path) -> None:
    builder = enforcing(unjudged=unchecked)
    builder.read(5, "n1", at=4.5)
    lose_5(builder)
    verdict = builder.check(tmp_path)
    assert (verdict.violated, result_of(verdict).status) == (violated, status)
    assert len(verdict.impact) == 1


def test_a_lost_value_does_not_hide_a_stale_read_of_another(tmp_path: Path) -> None:
    builder = enforcing()
    builder.read(5, "n1", at=4.5)
    builder.read(3, "n1", at=4.6)
    lose_5(builder)
    assert [impact.text for impact in builder.check(tmp_path).impact] == [
        "Lost 1 of 4 acknowledged writes.",
        "n1 served 1 stale read, missing a write 3.3 s old (not counting 4 reads of lost writes).",
    ]


@pytest.mark.parametrize(("times", "valid"), [([3.2], False), ([4.6], "unknown"), ([3.2, 4.6], False)])
def test_a_disk_that_lost_synced_data_explains_only_later_reads(times: list[float], valid: Any, tmp_path: Path) -> None:
    builder = enforcing()
    builder.fault("f9", "disk", [{"disk": ["n3"]}], begin=4.4, end=4.5, forgets=True)
    for at in times:
        builder.read(5, "n3", at=at)
    verdict = builder.check(tmp_path)
    assert verdict.valid == valid
    assert [violation.numbers["reads"] for violation in verdict.violations] == [1] * (valid is False)
    assert ("data-fault" in {reason.code for reason in verdict.inconclusive}) is (4.6 in times)


def test_missing_reports_of_servers_explain_no_stale_read(tmp_path: Path) -> None:
    builder = enforcing()
    builder.read(5, "n3", at=3.2)
    builder.drop("end", 9.0)
    builder.end(at=9.0, streams={})
    assert builder.check(tmp_path).violated == [NAME]


def test_thousands_of_stale_reads_are_a_few_violations_that_name_the_deposed_leader(tmp_path: Path) -> None:
    builder = deposed(read_mode="serializable")
    for client in range(10, 1010):
        for server, at in (("n3", 3.11), ("n3", 3.41), ("n3", 3.61), ("n1", 3.03)):
            builder.read(5, server, at=at, client=client)
    verdict = check(builder.write(tmp_path / "history.jsonl"))
    assert [(v.servers, v.leader, v.numbers["reads"], v.numbers["age_s"]) for v in verdict.worst_first] == [
        (["n3"], "n2", 2000, 0.4),
        (["n3"], None, 1000, 0.6),
        (["n1"], None, 1000, 0.02),
    ]
    assert [fault["fault"] for fault in verdict.worst_first[0].faults] == ["f1"]
    assert verdict.headline == "FAILED: n1 and n3 served 4,000 stale reads, missing writes up to 600 ms old."
    assert "(read mode: serializable)" in verdict.summary


def test_the_deposed_leader_is_found_in_the_group_that_clients_use(tmp_path: Path) -> None:
    builder = deposed(groups={"idle": ["n1", "n2", "n3"], "used": ["n1", "n2", "n3"]})
    for _, _, op in builder.entries:
        if op.f == "state":
            op.value["group"] = "used"
    builder.read(5, "n3", at=3.2)
    assert (
        builder.check(tmp_path).impact[0].text == "Deposed leader n3 served 1 stale read, missing a write 190 ms old."
    )


@pytest.mark.parametrize(
    ("server", "at", "phrase"),
    [
        ("n3", 2.1, "and an isolated leader correctly refused 1 more"),
        ("n3", 1.9, "but no isolated leader had to refuse a read"),
        ("n3", 3.6, "but no isolated leader had to refuse a read"),
        ("n2", 3.2, "but no isolated leader had to refuse a read"),
    ],
)
def test_a_guarantee_that_held_says_whether_an_isolated_leader_was_asked(
    server: str, at: float, phrase: str, tmp_path: Path
) -> None:
    builder = deposed()
    builder.read(5, "n1", at=3.1, found=True)
    builder.read(1, server, at=at, type="info")
    assert f"None of 1 read was stale (1 during or just after a fault), {phrase}." in builder.check(tmp_path).summary
