"""Which violations a disk that loses synced data explains."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.checker.history_builder import HistoryBuilder, good


def lost_sync(builder: HistoryBuilder, fault: str, answer: str, at: float) -> None:
    value = {"fault": fault, "step": "start", "effects": [], "forgets": True}
    builder.add("nemesis", "invoke", "disk-lying", value, at=at)
    if answer:
        builder.add("nemesis", answer, "disk-lying", value, at=at + 0.5)


@pytest.mark.parametrize("answers", [["ok"], ["info"], [""], ["fail"], ["fail", "ok"], ["ok", "fail"]], ids="+".join)
def test_a_lost_sync_explains_a_loss_unless_its_start_failed(tmp_path: Path, answers: list[str]) -> None:
    builder = good()
    builder.read_all("n1", [[2, 5]], at=8.5)
    for number, answer in enumerate(answers):
        lost_sync(builder, f"lie{number}", answer, at=3 + number / 10)
    assert builder.check(tmp_path).valid == (False if answers == ["fail"] else "unknown")


@pytest.mark.parametrize(("at", "violated"), [(2, []), (8, ["convergence"])])
def test_a_lost_sync_does_not_explain_a_deadline_that_ran_out_before_it(
    tmp_path: Path, at: float, violated: list[str]
) -> None:
    builder = HistoryBuilder(3)
    lost_sync(builder, "lie", "ok", at)
    builder.elect("n3", epoch=1, at=10)
    builder.end(at=11)
    assert builder.check(tmp_path).violated == violated
