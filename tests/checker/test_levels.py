"""One table decides whether a finding fails the run, is a warning, or is only listed (docs/warnings.md)."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker import catalog, levels
from onethrone.checker.levels import WarningPolicy
from onethrone.checker.verdict import check
from onethrone.harness.report.conclusion import conclusion
from tests.checker.guarantees.test_failover_cost import KEPT, enforcing, split_brain
from tests.checker.lease_builder import LeaseHistoryBuilder


def lossy(folder: Path, run: dict[str, Any] | None = None) -> Path:
    """Writes the history of a primary that lost 20 writes in a split brain, and returns its path."""
    return split_brain(run).finish(n1=KEPT, n2=KEPT).write(folder / "history.jsonl")


def paused_leader(old_token: int | None, new_token: int | None) -> LeaseHistoryBuilder:
    """n2 is paused from 10 to 40 s, and then works for five more seconds, although n3 has taken over."""
    builder = LeaseHistoryBuilder()
    builder.works("n2", 1, 10, old_token)
    builder.pause("n2", 10.1, 40)
    builder.works("n2", 40, 45, old_token)
    builder.works("n3", 20, 90, new_token)
    return builder.finish(90)


def test_the_table_lists_only_real_codes() -> None:
    assert levels.LEVELS.keys() <= catalog.violation_types().keys()


@pytest.mark.parametrize(
    ("fail_on", "accept", "outcome", "failures", "warnings"),
    [
        ("", "", "warnings", "", "lost-write two-primaries"),
        ("two-primaries", "", "failed", "two-primaries", "lost-write"),
        ("all", "", "failed", "lost-write two-primaries", ""),
        ("all", "lost-write", "failed", "two-primaries", ""),
        ("lost-write", "all", "failed", "lost-write", ""),
        ("", "lost-write", "warnings", "", "two-primaries"),
        ("overlap", "all", "passed", "", ""),
    ],
)
def test_a_policy_promotes_and_accepts_warnings_by_code(
    fail_on: str, accept: str, outcome: str, failures: str, warnings: str, tmp_path: Path
) -> None:
    verdict = check(lossy(tmp_path), policy=WarningPolicy(tuple(fail_on.split()), tuple(accept.split())))
    assert verdict.outcome == outcome
    assert [finding.code for finding in verdict.worst_first if finding.is_promoted] == failures.split()
    assert [finding.code for finding in verdict.warnings] == warnings.split()
    assert json.loads(verdict.to_json())["outcome"] == outcome


def test_a_violation_cannot_be_accepted(tmp_path: Path) -> None:
    verdict = check(lossy(tmp_path, enforcing("durability")), policy=WarningPolicy(accept=("all",)))
    assert [(finding.code, finding.is_promoted) for finding in verdict.violations] == [("lost-write", False)]


@pytest.mark.parametrize("run", [None, enforcing("durability", lost_writes=20)])
def test_an_accepted_loss_is_still_shown_and_never_denied(run: dict[str, Any] | None, tmp_path: Path) -> None:
    path = lossy(tmp_path, (run or {}) | {"warning_policy": {"accept": ["all"]}})
    verdict = check(path)
    text = f"{conclusion(path, verdict)} {verdict.summary}"
    assert text.count("ost 20 of 76") == 2
    assert ("none lost" in text, "was lost" in text) == (False, False)


@pytest.mark.parametrize(("fail_on", "outcome"), [((), "passed"), (("all",), "inconclusive")])
def test_a_loss_that_nobody_counted_cannot_pass_a_run_that_fails_on_it(
    fail_on: tuple[str, ...], outcome: str, tmp_path: Path
) -> None:
    path = split_brain(until=10).finish().write(tmp_path / "history.jsonl")
    verdict = check(path, policy=WarningPolicy(fail_on))
    assert verdict.outcome == outcome
    assert ("Not tested  lost writes" if outcome == "passed" else "final read") in conclusion(path, verdict)


@pytest.mark.parametrize(
    ("tokens", "level"), [((None, None), "warning"), ((None, 2), "warning"), ((1, 2), "statistic")]
)
def test_an_overlap_after_a_pause_is_a_warning_unless_it_is_fenced(
    tokens: tuple[int | None, int | None], level: str, tmp_path: Path
) -> None:
    verdict = paused_leader(*tokens).check(tmp_path)
    assert (verdict.valid, [overlap.level for overlap in verdict.allowed_overlaps]) == (True, [level])
    assert "n2 and n3 were both leader for 4.8" in verdict.summary
    assert "fencing token" in verdict.summary
