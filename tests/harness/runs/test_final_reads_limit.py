"""How long a run keeps asking a server that gives no final read."""

from __future__ import annotations

from types import SimpleNamespace
from typing import cast

import pytest

from onethrone.checker.loading import load
from onethrone.checker.model.schema import OUT_OF_TIME, EarlyStop
from onethrone.harness.runs.phases.context import RunContext
from onethrone.harness.runs.phases.finish import _final_reads_s
from tests.checker.history_builder import good


@pytest.mark.parametrize(
    ("stopped_early", "expected_s"),
    [(None, 60), (EarlyStop(1, OUT_OF_TIME), 60), (EarlyStop(1, "no-leader"), 20)],
)
def test_only_a_run_that_has_already_failed_gives_up_early(stopped_early: EarlyStop | None, expected_s: float) -> None:
    plan = SimpleNamespace(time=SimpleNamespace(collect_s=120))
    context = SimpleNamespace(plan=plan, stopped_early=stopped_early, run_op=load(good().ops).run)
    assert _final_reads_s(cast(RunContext, context)) == expected_s
