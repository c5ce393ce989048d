"""Holds the checkers against the referee on random histories; `python -m tests.checker` does so with a million."""

from __future__ import annotations

import tempfile
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from onethrone.checker.history import HistoryError
from onethrone.checker.model.results import Result
from onethrone.checker.verdict import Verdict, check
from tests.checker.random_histories import RandomHistory, random_history, shrinks
from tests.checker.random_membership_changes import RandomChanges
from tests.checker.random_primaries import random_primary_history
from tests.checker.random_recoveries import random_recovery_history
from tests.checker.referee.answers import ACCEPTED, FAILED, HELD, INCONCLUSIVE, LEVELS, PASSED, WARNINGS, Answer
from tests.checker.referee.levels import CODES
from tests.checker.referee.primaries.trial import PRIMARY_CODES
from tests.checker.referee.trial import CHECKS, LEASE_CHECKS, referee_answers

LABELS = {True: PASSED, False: FAILED, "unknown": INCONCLUSIVE}
NOT_TESTED, INEXACT = "not tested", "inexact"
Verdicts = dict[str, str]
ALL_CODES = tuple(dict.fromkeys(code for codes in (*CODES.values(), PRIMARY_CODES) for code in codes))
ROWS = (*CHECKS, *LEASE_CHECKS, *ALL_CODES, "verdict", "outcome")


def _random_lease_history(seed: int) -> RandomHistory:
    from tests.plugins.leases.checker.random_leases import random_lease_history  # the other kinds need no plug-in

    return random_lease_history(seed)


GENERATORS: dict[str, Callable[[int], RandomHistory]] = {
    "servers": random_history,
    "members": partial(random_history, kind=RandomChanges),
    "leases": _random_lease_history,
    "recoveries": random_recovery_history,
    "primaries": random_primary_history,
}
"""By who holds the election: the same servers all along, members that change, or candidates for a lease.

"recoveries" has servers with busy clients, and long calm times between faults. In "primaries", coordinators decide.
"""


def checked(path: Path) -> Verdicts:
    """The checkers' verdicts, the run's outcome and the worst level of each code, in the words of the referee."""
    verdict = check(path)
    levels: Verdicts = {}
    for level, name in ("accepted", ACCEPTED), ("warning", WARNINGS), ("failure", FAILED):
        levels |= {one.code: name for result in verdict.results for one in result.findings if one.level == level}
    return verdict_labels(verdict) | levels | {"outcome": verdict.outcome}


def label(result: Result) -> str:
    return NOT_TESTED if {reason.code for reason in result.inconclusive} == {"not-tested"} else LABELS[result.valid]


def verdict_labels(verdict: Verdict) -> Verdicts:
    checked = {result.name: label(result) for result in verdict.results if result.checked or result.affects_verdict}
    return {name: checked[name] for name in ROWS if name in checked} | {"verdict": LABELS[verdict.valid]}


@dataclass(frozen=True, order=True)
class Kind:
    """A way to disagree on a guarantee."""

    guarantee: str
    checker: str
    referee: str

    def __str__(self) -> str:
        return f"{self.guarantee}: {self.checker} say the checkers, {self.referee} says the referee"


def differences(checkers: Verdicts, referee: dict[str, Answer]) -> list[Kind]:
    """Where they differ; on a code or on the whole run only if they agree on every guarantee.

    To the referee, a guarantee that is not enforced or not tested has passed: nothing speaks against it.
    For a primary, it only gives the level of each code and the outcome.
    """
    rows = ROWS if "verdict" in referee else (*ALL_CODES, "outcome")
    kinds = [
        Kind(name, checkers.get(name, "not checked"), " or ".join(sorted(referee.get(name, ["not checked"]))))
        for name in rows
        if checkers.get(name, PASSED).replace(NOT_TESTED, PASSED) not in referee.get(name, HELD)
    ]
    return [kind for kind in kinds if kind.guarantee in CHECKS | LEASE_CHECKS] or kinds[:1]


def compare(history: RandomHistory, path: Path) -> tuple[dict[str, Answer], list[Kind]]:
    """Writes the history to the path; returns the referee's answers, and where the checkers' differ."""
    history.write(path)
    return compare_file(path)


def compare_file(path: Path) -> tuple[dict[str, Answer], list[Kind]]:
    """The referee's answers on a history, and where the checkers' differ; what they refuse is a disagreement too."""
    try:
        checkers = checked(path)
    except HistoryError:
        return {}, [Kind("verdict", "no history", "a history")]
    referee = referee_answers(path)
    return referee, differences(checkers, referee)


def shrink(history: RandomHistory, kind: Kind, path: Path) -> RandomHistory:
    """A history in which no op can be dropped, on which the two disagree in the same way."""
    if "replication" in history.ops[0]["value"]:  # The referee for primaries only reads complete histories.
        history.write(path)
        return history
    history = _without_blocks(history, lambda smaller: kind in compare(smaller, path)[1])
    while True:
        for smaller in shrinks(history):
            if kind in compare(smaller, path)[1]:
                history = smaller
                break
        else:
            history.write(path)
            return history


def _without_blocks(history: RandomHistory, disagrees: Callable[[RandomHistory], bool]) -> RandomHistory:
    """Drops most of the needless ops in one pass for each block size, which is much faster than `shrinks`."""
    size = len(history.ops)
    while size := size // 2:
        for first in range(len(history.ops) - size, 0, -size):
            if disagrees(smaller := history.without(range(first, first + size))):
                history = smaller
    return history


Counts = Counter[tuple[str, str]]


def compare_seeds(seeds: range, histories: str = "servers") -> tuple[Counts, list[tuple[int, Kind]]]:
    """How often the referee gave each answer, and the seeds on which the two disagree."""
    counts: Counts = Counter()
    disagreements: list[tuple[int, Kind]] = []
    with tempfile.TemporaryDirectory(prefix="referee-") as folder:
        for seed in seeds:
            answers, kinds = compare(GENERATORS[histories](seed), Path(folder) / "history.jsonl")
            counts.update((name, min(answer) if len(answer) == 1 else INEXACT) for name, answer in answers.items())
            disagreements += [(seed, kind) for kind in kinds]
    return counts, disagreements


def table(counts: Counts) -> str:
    rows: list[tuple[str, ...]] = [("guarantee or code", *LEVELS, INEXACT)]
    checked = [name for name in ROWS if any(name == counted for counted, _ in counts)]
    rows += [(name, *(f"{counts[name, label]:,}" for label in rows[0][1:])) for name in checked]
    return "\n".join(f"{row[0]:20}" + "".join(f"{number:>13}" for number in row[1:]) for row in rows)
