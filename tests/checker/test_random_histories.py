"""Random histories hold what the checkers might stumble over: else a million of them would show little."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable
from itertools import pairwise

import pytest

from tests.checker.random_histories import RandomHistory, random_history, shrinks
from tests.checker.random_membership_changes import RandomChanges
from tests.checker.referee.case import Case, parse
from tests.checker.referee.faults import allowances, faults, periods, with_effect
from tests.checker.referee.members import changes
from tests.checker.referee.safety import leaderships

HISTORIES = 200


class Sample:
    """What a random history tells of."""

    def __init__(self, history: RandomHistory) -> None:
        self.ops = parse(json.dumps(history.ops))
        self.run = self.ops[0]["value"]
        self.case = Case(self.ops)
        self.faults = [op for op in self.ops if op["process"] == "nemesis"]
        self.errors = [op["time_error"] for op in self.ops if "time_error" in op]

    def outcome(self, *types: str) -> bool:
        return any(op["type"] in types for op in self.faults)

    def has_error(self, more_s: float, less_s: float) -> bool:
        return any(more_s * 1e9 <= error < less_s * 1e9 for error in self.errors)

    def shows_in_pieces(self) -> bool:
        return any(
            sum(bool((op["value"].get("evidence") or {}).get(kind)) for op in led) > 1
            for led in leaderships(self.case)
            for kind in ("votes", "epoch_acks", "newleader_acks")
        )


FEATURES: dict[str, Callable[[Sample], bool]] = {
    "hierarchical quorum": lambda sample: "quorum" in sample.run,
    "weights": lambda sample: bool(sample.run.get("quorum", {}).get("weights")),
    "observers": lambda sample: len(sample.run["ensemble"]) > len(sample.case.voters),
    "fault of unknown outcome": lambda sample: sample.outcome("info"),
    "fault that did not happen": lambda sample: sample.outcome("fail"),
    "fault without an answer": lambda sample: any(
        one["type"] == two["type"] == "invoke" and one["value"]["fault"] == two["value"]["fault"]
        for one, two in pairwise(sample.faults)
    ),
    "unknown effect": lambda sample: bool(with_effect(sample.case, "unknown")),
    "healed": lambda sample: any(op["f"] == "healed" for op in sample.ops),
    "toggle": lambda sample: any(op["f"] == "toggle" for op in sample.ops),
    "unreadable": lambda sample: any(op["f"] == "unreadable" for op in sample.ops),
    "exact clock": lambda sample: 0 in sample.errors,
    "clock error under 1 ms": lambda sample: sample.has_error(1e-9, 1e-3),
    "clock error under 1 s": lambda sample: sample.has_error(1e-3, 1),
    "clock error under 20 s": lambda sample: sample.has_error(1, 20),
    "clock error above 20 s": lambda sample: sample.has_error(20, float("inf")),
    "evidence in pieces": lambda sample: sample.shows_in_pieces(),
    "events missing": lambda sample: bool(sample.case.silent),
    "lines missing": lambda sample: sample.case.lines_missing,
    "reports against their own clock": lambda sample: bool(sample.case.disordered),
    "cut": lambda sample: sample.case.is_truncated,
    "ended early": lambda sample: sample.case.end.get("complete") is False,
    "hiccup": lambda sample: any(period.delay < sample.case.detection for period in periods(sample.case)),
    "stall": lambda sample: any(period.delay >= sample.case.detection for period in periods(sample.case)),
    "standstill": lambda sample: any(period.stood_still for period in periods(sample.case)),
    "witness": lambda sample: "complete_reports" in sample.run and bool(sample.case.those("status")),
    "unverified fault": lambda sample: not all(fault.verified for fault in faults(sample.case)),
    "fault with a size": lambda sample: any(fault.value.get("size") for fault in faults(sample.case)),
    "fault that had no effect": lambda sample: any(fault.had_no_effect for fault in faults(sample.case)),
    "own name": lambda sample: bool(with_effect(sample.case, "name")),
    "allowance": lambda sample: any(allowances(sample.case)),
}


@pytest.mark.slow
def test_some_random_histories_have_each_feature_and_some_lack_it() -> None:
    counts: Counter[str] = Counter()
    for seed in range(HISTORIES):
        sample = Sample(random_history(seed))
        counts.update(feature for feature, holds in FEATURES.items() if holds(sample))
    assert [feature for feature in FEATURES if not 0 < counts[feature] < HISTORIES] == []


def test_a_seed_makes_the_same_history_each_time() -> None:
    assert random_history(5) == random_history(5)
    assert random_history(5) != random_history(6)


def test_a_smaller_history_is_still_a_history() -> None:
    """So that a minimal file can be checked: the run op stays, and no line is missing that was not."""
    history = next(h for h in map(random_history, range(100)) if h.ops[-1]["index"] == len(h.ops) - 1)
    smaller = list(shrinks(history))
    assert min(len(h.ops) for h in smaller) < len(history.ops) * 2 // 3
    for h in smaller:
        assert h.ops[0]["f"] == "run"
        assert [op["index"] for op in h.ops] == list(range(len(h.ops)))


def test_histories_with_changes_hold_each_outcome_and_each_kind_of_server() -> None:
    seen: set[str] = set()
    for seed in range(15):
        case = Sample(random_history(seed, RandomChanges)).case
        seen |= {op["type"] for op in case.those("reconfigure")}
        seen |= {name for _, members in changes(case).timeline for name, value in members._asdict().items() if value}
    assert seen >= {"ok", "fail", "info", "changing", "joining", "removed"}
