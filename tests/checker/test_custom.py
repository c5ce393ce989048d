"""Custom guarantees, and the ops of one's own code (docs/custom-checks.md)."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.guarantees.custom import COUNTED_MAX, NotTested, Violation
from onethrone.checker.history import HistoryError, Op
from onethrone.checker.history.custom import FIRST_PROCESS
from onethrone.checker.verdict import check
from tests.checker.history_builder import good
from tests.checker.shared_histories import checked, no_put_fails, with_put


def test_own_ops_are_never_taken_for_ours(tmp_path: Path) -> None:
    builder = good()
    for f in ("create", "read", "read-all", "state", "end", "run", "phase", "note"):
        builder.add(FIRST_PROCESS, "invoke", f"own:{f}", 1, at=2.5)
        builder.add(FIRST_PROCESS, "ok", f"own:{f}", {"any": "thing"}, at=2.6, server="n1")
    builder.add("controller", "info", "note", {"text": "hello"}, at=2.7)
    ours, mixed = (check(each.write(tmp_path / "history.jsonl")) for each in (good(), builder))
    assert (mixed.valid, mixed.summary, mixed.notes, mixed.counts) == (True, ours.summary, ours.notes, ours.counts)


def test_a_violation_fails_the_run(tmp_path: Path) -> None:
    verdict = checked(with_put(), tmp_path)
    (violation,) = verdict.violations
    assert (violation.guarantee, violation.code, violation.servers) == ("mine", "own:mine", ["n2"])
    assert (violation.time, len(violation.ops)) == (2_600_000_000, 1)
    assert verdict.summary.startswith("FAILED: Your guarantee mine was violated. At 2.6 s: put k failed.")
    assert verdict.to_dict()["results"]["mine"]["description"] == "Every put succeeds."


def test_a_guarantee_that_holds_is_named(tmp_path: Path) -> None:
    verdict = checked(with_put("ok"), tmp_path)
    assert verdict.valid is True
    assert "Your guarantee mine held." in verdict.summary


def test_a_guarantee_reads_plain_values_as_often_as_it_likes(tmp_path: Path) -> None:
    def twice(ops: Iterable[Op]) -> None:
        assert list(ops) == list(ops)
        assert {type(op.value) for op in ops if op.f in ("state", "run")} == {dict}
        assert [op.f for op in ops if op.custom] == ["put", "put"]

    assert checked(with_put(), tmp_path, twice).valid is True


@pytest.mark.parametrize(
    ("guarantee", "why"),
    [
        (lambda ops: 1 / 0, "ZeroDivisionError: division by zero (test_custom.py:"),
        (lambda ops: sys.exit(0), "SystemExit"),
        (lambda ops: False, "this one returned bool"),
        (lambda ops: ["lost"], "not str"),
        (lambda ops: [Violation("lost", [3])], "must be ops from the history"),  # type: ignore[list-item]
        (lambda: None, "TypeError"),
    ],
)
def test_a_faulty_guarantee_is_inconclusive(tmp_path: Path, guarantee: Callable[..., Any], why: str) -> None:
    verdict = checked(with_put(), tmp_path, guarantee)
    assert (verdict.valid, [reason.code for reason in verdict.inconclusive]) == ("unknown", ["guarantee-failed"])
    assert why in verdict.summary


def test_a_failed_assert_is_a_violation(tmp_path: Path) -> None:
    def no_puts(ops: Iterable[Op]) -> None:
        assert not any(op.custom for op in ops), "there is a put"

    (violation,) = checked(with_put(), tmp_path, no_puts).violations
    assert violation.message.startswith("AssertionError: there is a put")
    assert checked(good(), tmp_path, no_puts).valid is True


def test_violations_before_an_exception_count(tmp_path: Path) -> None:
    def half(ops: Iterable[Op]) -> Iterator[Violation]:
        yield from no_put_fails(ops)
        raise KeyError

    assert checked(with_put(), tmp_path, half).valid is False


def test_an_endless_guarantee_is_stopped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("onethrone.checker.guarantees.custom.COUNTED_MAX", COUNTED_MAX // 500)
    verdict = checked(with_put(), tmp_path, lambda ops: iter(lambda: Violation("again"), None))
    assert verdict.results[-1].violation_count == COUNTED_MAX // 500


def test_an_untested_guarantee_neither_holds_nor_is_violated(tmp_path: Path) -> None:
    def untested(ops: Iterable[Op]) -> None:
        raise NotTested

    verdict = checked(with_put(), tmp_path, untested)
    assert (verdict.valid, verdict.results[-1].status) == (True, "not tested")
    assert "mine held" not in verdict.summary


def test_a_guarantee_that_the_run_names_has_to_be_checked(tmp_path: Path) -> None:
    builder = with_put("ok", promises={"mine": "checks.py:mine"})
    assert checked(builder, tmp_path).valid is True
    assert [reason.code for reason in check(tmp_path).inconclusive] == ["guarantee-not-loaded"]
    with pytest.raises(HistoryError, match="built-in"):
        checked(with_put(promises={"epochs": "checks.py:epochs"}), tmp_path)


def test_missing_lines_withdraw_a_violation(tmp_path: Path) -> None:
    file = with_put().write(tmp_path / "history.jsonl")
    file.write_text("".join(line for line in file.read_text().splitlines(True) if '"invoke","f":"own:' not in line))
    assert check(file, guarantees={"mine": no_put_fails}).valid == "unknown"


@pytest.mark.parametrize(("outcome", "codes"), [("ok", []), ("info", ["workload-failed"])])
def test_a_workload_has_to_succeed_once(tmp_path: Path, outcome: str, codes: list[str]) -> None:
    verdict = checked(with_put(outcome, workload="checks.py:Puts"), tmp_path)
    assert [reason.code for reason in verdict.inconclusive] == codes
