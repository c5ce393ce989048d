"""Random histories hold what the checkers might stumble over: else a million of them would show little."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from itertools import pairwise

import pytest

from tests.checker.random_histories import RandomHistory, random_history, shrinks
from tests.checker.referee_account import Account
from tests.checker.referee_case import Case
from tests.checker.referee_reports import leaderships
from tests.checker.referee_time import measured, partial_connectivity
from tests.checker.referee_world import ANYTHING, effects_of, in_order

HISTORIES = 1_000


class Told:
    """What a random history tells of."""

    def __init__(self, history: RandomHistory) -> None:
        self.ops = list(history.ops)
        self.run = self.ops[0]["value"]
        self.case = Case(self.ops, *in_order(self.ops))
        self.faults = [op for op in self.ops if op["process"] == "nemesis"]
        self.leaderships = [led for reports in self.case.reports.values() for led in leaderships(reports)]
        self.errors = [op["time_error"] for op in self.ops if "time_error" in op]

    def outcome(self, *types: str) -> bool:
        return any(op["type"] in types for op in self.faults)

    def has_error(self, more_s: float, less_s: float) -> bool:
        return any(more_s * 1e9 <= error < less_s * 1e9 for error in self.errors)

    def changes_epoch(self) -> bool:
        """Whether a host leads two epochs without another report in between."""
        return any(
            one["f"] == two["f"] == "state"
            and one["value"]["role"] == two["value"]["role"] == "LEADING"
            and one["value"].get("epoch") != two["value"].get("epoch")
            and None not in (one["value"].get("epoch"), two["value"].get("epoch"))
            for reports in self.case.reports.values()
            for one, two in pairwise(reports)
        )

    def majorities(self) -> set[frozenset[str] | None]:
        """Those that had to have a leader."""
        return {world.situation.majority for world in self.case.worlds}

    def has_failed_step(self) -> bool:
        windows = measured(self.case, [world.situation.majority for world in self.case.worlds], of_leader=False)
        return any(window.failed for window in windows)

    def shows_in_pieces(self) -> bool:
        return any(
            sum(bool((op["value"].get("evidence") or {}).get(kind)) for op in led) > 1
            for led in self.leaderships
            for kind in ("votes", "epoch_acks", "newleader_acks")
        )


HOLDS: dict[str, Callable[[Told], bool]] = {
    "hierarchical quorum": lambda told: "quorum" in told.run,
    "weights": lambda told: bool(told.run.get("quorum", {}).get("weights")),
    "observers": lambda told: len(told.run["ensemble"]) > len(told.case.ensemble.voters),
    "fault of unknown outcome": lambda told: told.outcome("info"),
    "fault that did not happen": lambda told: told.outcome("fail"),
    "fault without an answer": lambda told: any(
        one["type"] == two["type"] == "invoke" and one["value"]["fault"] == two["value"]["fault"]
        for one, two in pairwise(told.faults)
    ),
    "unknown effect": lambda told: any((effects_of(op["value"]) or set()) & ANYTHING for op in told.faults),
    "effects not listed": lambda told: any(effects_of(op["value"]) is None for op in told.faults),
    "healed": lambda told: any(op["f"] == "healed" for op in told.ops),
    "toggle": lambda told: any(op["f"] == "toggle" for op in told.ops),
    "unreadable": lambda told: any(op["f"] == "unreadable" for op in told.ops),
    "exact clock": lambda told: 0 in told.errors,
    "clock error under 1 ms": lambda told: told.has_error(1e-9, 1e-3),
    "clock error under 1 s": lambda told: told.has_error(1e-3, 1),
    "clock error under 20 s": lambda told: told.has_error(1, 20),
    "clock error under 2 min": lambda told: told.has_error(20, 120),
    "clock error above 2 min": lambda told: told.has_error(120, float("inf")),
    "epochs without LOOKING in between": lambda told: told.changes_epoch(),
    "evidence in pieces": lambda told: told.shows_in_pieces(),
    "events missing": lambda told: bool(told.case.events_missing),
    "lines missing": lambda told: told.case.lines_missing,
    "late": lambda told: bool(told.case.late),
    "cut": lambda told: told.case.end is None,
    "ended early": lambda told: (told.case.end or {}).get("complete") is False,
    "nothing judged": lambda told: len(told.run.get("unjudged", ())) > 2,
    "majority of some": lambda told: any(m and len(m) < len(told.case.ensemble.voters) for m in told.majorities()),
    "hiccup": lambda told: not all(map(told.case.is_stall, told.case.periods)),
    "stall": lambda told: any(map(told.case.is_stall, told.case.periods)),
    "standstill": lambda told: any(period.stood_still for period in told.case.periods),
    "failed step in a window": lambda told: told.has_failed_step(),
    "unverified fault": lambda told: any(world.faults.sure != world.faults.verified for world in told.case.worlds),
    "crash": lambda told: any(world.crashed for world in told.case.worlds),
    "slow boot": lambda told: Account(told.case).has_slow_boot(),
    "server that may be back": lambda told: any(world.situation.back for world in told.case.worlds),
    "second witness": lambda told: "complete_reports" in told.run and any(op["f"] == "status" for op in told.ops),
    "lie": lambda told: bool(told.case.lies),
    "partly connected": lambda told: partial_connectivity(told.case)["windows"] > 0,
}


@pytest.fixture(scope="module")
def counts() -> Counter[str]:
    found: Counter[str] = Counter()
    for seed in range(HISTORIES):
        told = Told(random_history(seed))
        found.update(what for what, holds in HOLDS.items() if holds(told))
    return found


@pytest.mark.parametrize("what", HOLDS)
def test_random_histories_hold(what: str, counts: Counter[str]) -> None:
    assert HISTORIES > counts[what] >= HISTORIES // 200


def test_a_seed_makes_the_same_history_each_time() -> None:
    assert random_history(5) == random_history(5)
    assert random_history(5) != random_history(6)


def test_a_smaller_history_is_still_a_history() -> None:
    """So that a minimal file can be judged: the run op stays, and no line is missing that was not."""
    history = next(h for h in map(random_history, range(100)) if h.ops[-1]["index"] == len(h.ops) - 1)
    smaller = list(shrinks(history))
    assert min(len(h.ops) for h in smaller) < len(history.ops) * 2 // 3
    for h in smaller:
        assert h.ops[0]["f"] == "run"
        assert [op["index"] for op in h.ops] == list(range(len(h.ops)))
