"""The ledger of writes. The tests of the applications plug-in also check it on recordings of real runs."""

from __future__ import annotations

from pathlib import Path

from onethrone.checker.verdict import check
from onethrone.harness.report.conclusion import conclusion
from tests.checker.history_builder import good


def test_a_missing_final_read_of_a_list_does_not_make_all_writes_untested(tmp_path: Path) -> None:
    builder = good(claimed=["linearizable"])
    builder.append(1, [1], "n1", 1.5)
    read_at = max(op.time for op in builder.ops if op.f == "read-all") / 1e9
    builder.append(0, "info", "n1", read_at + 0.01)
    path = builder.write(tmp_path / "history.jsonl")
    verdict = check(path)
    assert [reason.code for reason in verdict.inconclusive] == ["no-final-read"]
    assert "lost writes" not in conclusion(path, verdict)
