"""Random histories hold what the checkers might stumble over: else a million of them would show little."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from itertools import pairwise

import pytest

from tests.checker.random_changes import RandomChanges
from tests.checker.random_histories import RandomHistory, random_history, shrinks
from tests.checker.referee.case import Case
from tests.checker.referee.client_reads import Reads
from tests.checker.referee.cluster import ANYTHING, effects_of, in_order
from tests.checker.referee.liveness import measured
from tests.checker.referee.safety import leaderships
from tests.checker.referee.time_account import Account

HISTORIES = 1_000


class Sample:
    """What a random history tells of."""

    def __init__(self, history: RandomHistory) -> None:
        self.ops = list(history.ops)
        self.run = self.ops[0]["value"]
        self.case = Case(self.ops, *in_order(self.ops))
        self.faults = [op for op in self.ops if op["process"] == "nemesis"]
        self.leaderships = [led for reports in self.case.reports.values() for led in leaderships(reports)]
        self.reads = Reads(self.case)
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
        return {snapshot.situation.majority for snapshot in self.case.snapshots}

    def has_failed_step(self) -> bool:
        windows = measured(
            self.case, [snapshot.situation.majority for snapshot in self.case.snapshots], of_leader=False
        )
        return any(window.failed for window in windows)

    def shows_in_pieces(self) -> bool:
        return any(
            sum(bool((op["value"].get("evidence") or {}).get(kind)) for op in led) > 1
            for led in self.leaderships
            for kind in ("votes", "epoch_acks", "newleader_acks")
        )


FEATURES: dict[str, Callable[[Sample], bool]] = {
    "hierarchical quorum": lambda sample: "quorum" in sample.run,
    "weights": lambda sample: bool(sample.run.get("quorum", {}).get("weights")),
    "observers": lambda sample: len(sample.run["ensemble"]) > len(sample.case.ensemble.voters),
    "fault of unknown outcome": lambda sample: sample.outcome("info"),
    "fault that did not happen": lambda sample: sample.outcome("fail"),
    "fault without an answer": lambda sample: any(
        one["type"] == two["type"] == "invoke" and one["value"]["fault"] == two["value"]["fault"]
        for one, two in pairwise(sample.faults)
    ),
    "unknown effect": lambda sample: any((effects_of(op["value"]) or set()) & ANYTHING for op in sample.faults),
    "effects not listed": lambda sample: any(effects_of(op["value"]) is None for op in sample.faults),
    "healed": lambda sample: any(op["f"] == "healed" for op in sample.ops),
    "toggle": lambda sample: any(op["f"] == "toggle" for op in sample.ops),
    "unreadable": lambda sample: any(op["f"] == "unreadable" for op in sample.ops),
    "exact clock": lambda sample: 0 in sample.errors,
    "clock error under 1 ms": lambda sample: sample.has_error(1e-9, 1e-3),
    "clock error under 1 s": lambda sample: sample.has_error(1e-3, 1),
    "clock error under 20 s": lambda sample: sample.has_error(1, 20),
    "clock error under 2 min": lambda sample: sample.has_error(20, 120),
    "clock error above 2 min": lambda sample: sample.has_error(120, float("inf")),
    "epochs without LOOKING in between": lambda sample: sample.changes_epoch(),
    "evidence in pieces": lambda sample: sample.shows_in_pieces(),
    "events missing": lambda sample: bool(sample.case.events_missing),
    "lines missing": lambda sample: sample.case.lines_missing,
    "late": lambda sample: bool(sample.case.late),
    "cut": lambda sample: sample.case.end is None,
    "ended early": lambda sample: (sample.case.end or {}).get("complete") is False,
    "nothing judged": lambda sample: len(sample.run.get("unjudged", ())) > 2,
    "majority of some": lambda sample: any(
        m and len(m) < len(sample.case.ensemble.voters) for m in sample.majorities()
    ),
    "hiccup": lambda sample: not all(map(sample.case.is_stall, sample.case.periods)),
    "stall": lambda sample: any(map(sample.case.is_stall, sample.case.periods)),
    "standstill": lambda sample: any(period.stood_still for period in sample.case.periods),
    "failed step in a window": lambda sample: sample.has_failed_step(),
    "unverified fault": lambda sample: any(
        snapshot.faults.sure != snapshot.faults.verified for snapshot in sample.case.snapshots
    ),
    "crash": lambda sample: any(snapshot.crashed for snapshot in sample.case.snapshots),
    "slow boot": lambda sample: Account(sample.case).has_slow_boot(),
    "server that may have restarted": lambda sample: any(
        snapshot.situation.maybe_restarted for snapshot in sample.case.snapshots
    ),
    "status to cross-check": lambda sample: (
        "complete_reports" in sample.run and any(op["f"] == "status" for op in sample.ops)
    ),
    "lie": lambda sample: bool(sample.case.lost_syncs),
    "stale read": lambda sample: bool(sample.reads.stale) and "claimed" in sample.run,
    "stale read that is not claimed": lambda sample: bool(sample.reads.stale) and "claimed" not in sample.run,
    "read that is stale by 1 ns": lambda sample: any(read.age_ns == 1 for read in sample.reads.stale),
    "stale read-all": lambda sample: any(read.answer["f"] == "read-all" for read in sample.reads.stale),
    "stale read and a lie": lambda sample: bool(sample.reads.stale and sample.case.lost_syncs),
    "read of a lost value": lambda sample: bool(sample.reads.of_lost_values),
    "gray majority": lambda sample: any(one.conditions and one.conditions.is_gray for one in sample.case.snapshots),
    "small fault": lambda sample: any(snapshot.faults.small for snapshot in sample.case.snapshots),
    "own name": lambda sample: any(e[0] == "name" for one in sample.case.snapshots for e in one.faults.possible),
    "allowance after wrong names": lambda sample: any(one.wrong_since for one in sample.case.names.all),
    "allowance after a move": lambda sample: any(one.wrong_since is None for one in sample.case.names.all),
    "idle fault": lambda sample: any("idle" in op for op in sample.case.sorted),
}


@pytest.fixture(scope="module")
def counts() -> Counter[str]:
    totals: Counter[str] = Counter()
    for seed in range(HISTORIES):
        sample = Sample(random_history(seed))
        totals.update(feature for feature, holds in FEATURES.items() if holds(sample))
    return totals


@pytest.mark.parametrize("feature", FEATURES)
def test_random_histories_hold(feature: str, counts: Counter[str]) -> None:
    assert HISTORIES > counts[feature] >= HISTORIES // 200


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


def test_histories_with_changes_hold_each_outcome_and_each_kind_of_server() -> None:
    seen: set[str] = set()
    for seed in range(100):
        ops = list(random_history(seed, RandomChanges).ops)
        case = Case(ops, *in_order(ops))
        seen |= {change.outcome for change in case.members.changes.values()}
        seen |= {"contradicted" for _ in case.members.contradicted}
        seen |= {"lingering" for one in case.snapshots if one.conditions and one.conditions.lingering}
        seen |= {"used host" for op in case.sorted if "new" in op and op["process"] not in case.ensemble.spares}
    assert seen >= {"decided", "undecided", "failed", "contradicted", "lingering", "used host"}
