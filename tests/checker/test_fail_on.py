"""`--fail-on` for something that the run did not test is inconclusive."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from onethrone.checker.model.levels import NO_POLICY, WarningPolicy
from onethrone.checker.verdict import check
from onethrone.harness import UsageError
from onethrone.harness.plan import warning_policy
from tests.checker.history_builder import HistoryBuilder, good
from tests.checker.primary_builder import PrimaryHistoryBuilder


def without_clients() -> HistoryBuilder:
    builder = good(unjudged=["durability"])
    builder.entries = [entry for entry in builder.entries if not isinstance(entry[2].process, int)]
    return builder


def with_primary() -> HistoryBuilder:
    """n2 replaces n1, and n3 must never be promoted. No other setting is on."""
    builder = PrimaryHistoryBuilder(3, ineligible=["n3"])
    builder.writes("n1", 1, 1, 20)
    builder.kill("n1", 20, 30)
    builder.promote("n2", 24, "n3")
    builder.writes("n2", 20, 25, 62)
    builder.streams("n1", "n2", 31)
    return builder.finish(n1=[[1, 56]], n2=[[1, 56]], n3=[[1, 56]])


@pytest.mark.needs_plugins
@pytest.mark.parametrize(
    ("history", "tested", "untested"),
    [
        (without_clients, "all crash no-leader", "lost-write lost-write:cluster duplicate-write writes-rejected"),
        (
            good,
            "lost-write two-leaders",
            "lost-write:application two-primaries probe-kill failover-undone overlap gray-outage",
        ),
        (
            with_primary,
            "lost-write two-primaries failover-undone ineligible-promoted",
            "two-leaders not-rewound slow-reconnect",
        ),
    ],
)
def test_a_run_passes_only_with_the_codes_that_it_tested(
    history: Callable[[], HistoryBuilder], tested: str, untested: str, tmp_path: Path
) -> None:
    path = history().write(tmp_path / "history.jsonl")
    assert check(path, policy=WarningPolicy(tuple(tested.split()))).reasons == []
    verdict = check(path, policy=WarningPolicy(tuple(untested.split())))
    assert verdict.outcome == "inconclusive"
    assert [reason.split()[1] for reason in verdict.reasons] == untested.split()


@pytest.mark.needs_plugins
@pytest.mark.parametrize("name", ["lost-write:clustre", "crash:cluster"])
def test_an_unknown_cause_is_refused(name: str) -> None:
    with pytest.raises(UsageError, match="the codes with a cause are lost-write:application, lost-write:cluster"):
        warning_policy.overridden(NO_POLICY, {"accept": name})
