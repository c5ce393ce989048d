"""With a lease too, a fault explains only the time without a failover that it can cause."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.checker.lease_builder import LeaseHistoryBuilder


def idle(stores: int = 1, killed: bool = True, **run: Any) -> LeaseHistoryBuilder:
    """The first candidate works as leader until 10 s, and nobody does until 205 s."""
    builder, holder, successor = LeaseHistoryBuilder(stores), f"n{stores + 1}", f"n{stores + 2}"
    builder.ops[0].value |= {"known_limits": []} | run
    builder.works(holder, 1, 10)
    if killed:
        builder.kill(holder, 10.1, 200)
    builder.works(successor, 205, 230)
    return builder


@pytest.mark.parametrize(
    ("effect", "valid"),
    [({"disk": ["n2"]}, "unknown"), ({"drops": {"n2": ["n3"]}}, "unknown"), ({"disk": ["n1"]}, True)],
    ids=["a follower", "a link between followers", "the leader"],
)
def test_something_gray_in_the_store_explains_it_only_at_its_leader(effect: Any, valid: Any, tmp_path: Path) -> None:
    (builder := idle(stores=3)).effect("some", [effect], 5, 200)
    assert builder.finish(230).check(tmp_path).valid == valid


@pytest.mark.parametrize(("drift", "valid"), [(0.15, "unknown"), (1, True)])
def test_the_clock_of_the_store_explains_the_time_that_it_lost(drift: float, valid: Any, tmp_path: Path) -> None:
    (builder := idle()).effect("clock", [{"clock": ["n1"]}], 5, 200, size={"drift": drift})
    assert builder.finish(230).check(tmp_path).valid == valid


@pytest.mark.parametrize("killed", [True, False])
def test_a_gray_holder_can_keep_its_lease_only_while_it_runs(killed: bool, tmp_path: Path) -> None:
    (builder := idle(killed=killed)).effect("clock", [{"clock": ["n2"]}], 5, 200, size={"drift": 0.3})
    assert builder.finish(230).check(tmp_path).violated == ["failover"] * killed


def test_a_gray_holder_that_is_isolated_cannot_keep_its_lease(tmp_path: Path) -> None:
    (builder := idle(killed=False)).effect("clock", [{"clock": ["n2"]}], 5, 200, size={"drift": 0.3})
    builder.isolate("n2", 10.1, 200)
    assert builder.finish(230).check(tmp_path).violated == ["failover"]


@pytest.mark.parametrize(("jump_s", "violated"), [(60, ["failover"]), (3600, [])])
def test_a_dead_holder_may_have_dated_its_lease_by_a_wrong_clock(jump_s: int, violated: Any, tmp_path: Path) -> None:
    (builder := idle()).effect("clock", [{"clock": ["n2"]}], 5, 200, size={"delay_s": jump_s})
    assert builder.finish(230).check(tmp_path).violated == violated


@pytest.mark.parametrize("effect", [{"degraded": {"n1": ["n3", "n4"]}}, {"disk": ["n1"]}])
@pytest.mark.parametrize(("known_limits", "valid"), [(None, "unknown"), ([], True)])
def test_in_an_old_history_a_fault_that_may_have_been_small_explains_nothing(
    effect: Any, known_limits: Any, valid: Any, tmp_path: Path
) -> None:
    (builder := idle(known_limits=known_limits)).effect("some", [effect], 5, 200)
    assert builder.finish(230).check(tmp_path).valid == valid
