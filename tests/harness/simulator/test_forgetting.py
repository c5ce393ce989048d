"""The checkers against the truth: data faults never fail the correct built-in server, and do not hide a planted bug."""

from __future__ import annotations

import pytest

from onethrone.harness.simulator.run import simulate
from tests.harness.simulator.data_fault_schedules import data_fault_schedule


@pytest.mark.parametrize(
    "seeds",
    [pytest.param(range(240, 260), marks=pytest.mark.slow), pytest.param(range(1000), marks=pytest.mark.incidents)],
    ids=["sample", "all"],
)
def test_the_correct_server_never_fails_however_much_data_is_lost(seeds: range) -> None:
    impact: set[str] = set()
    for seed in seeds:
        verdict = simulate(seed, schedule=data_fault_schedule(seed)).verdict
        assert verdict.valid is not False, f"seed {seed}: {verdict.summary}"
        impact.update(one.code for one in verdict.fault_impact)
    assert impact >= {"lost-write", "two-leaders", "epoch-decreased"}


@pytest.mark.slow
@pytest.mark.parametrize("bug", ["half-quorum"])
def test_a_planted_bug_is_found_in_a_run_that_also_has_fault_impact(bug: str) -> None:
    verdicts = (simulate(seed, schedule=data_fault_schedule(seed), bug=bug).verdict for seed in range(100))
    assert any(verdict.valid is False and verdict.fault_impact for verdict in verdicts)
