"""Holds the checkers against the referee on random histories; `python -m tests.checker` does so with a million."""

from __future__ import annotations

import tempfile
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from onethrone.checker.history import HistoryError
from onethrone.checker.results import Result
from onethrone.checker.verdict import Verdict, check
from tests.checker.random_histories import RandomHistory, random_history, shrinks
from tests.checker.referee.case import INVALID, NOT_TESTED, UNKNOWN, VALID
from tests.checker.referee.client_reads import Reads
from tests.checker.referee.cluster import read
from tests.checker.referee.trial import JUDGED, PROMISES, Trial

LABELS = {True: VALID, False: INVALID, "unknown": UNKNOWN}
Verdicts = dict[str, str]


def checked(path: Path) -> Verdicts:
    """The checkers' verdicts, in the words of the referee."""
    return verdict_labels(check(path))


def label(result: Result) -> str:
    return NOT_TESTED if {reason.code for reason in result.unknown} == {"not-tested"} else LABELS[result.valid]


def verdict_labels(verdict: Verdict) -> Verdicts:
    judged = {result.name: label(result) for result in verdict.results if result.judged}
    return {name: judged[name] for name in PROMISES if name in judged} | {"verdict": LABELS[verdict.valid]}


@dataclass(frozen=True, order=True)
class Kind:
    """A way to disagree on a promise."""

    promise: str
    checker: str
    referee: str

    def __str__(self) -> str:
        return f"{self.promise}: {self.checker} say the checkers, {self.referee} says the referee"


def differences(checkers: Verdicts, referee: Verdicts) -> list[Kind]:
    """Where they differ; on the verdict of the run only if they agree on every promise."""
    kinds = [
        Kind(name, checkers.get(name, "not judged"), referee.get(name, "not judged"))
        for name in JUDGED
        if checkers.get(name) != referee.get(name)
    ]
    return [kind for kind in kinds if kind.promise != "verdict"] or kinds


def compare(history: RandomHistory, path: Path) -> tuple[Verdicts, list[Kind]]:
    """Writes the history to the path; returns the referee's verdicts, and where the checkers' differ."""
    history.write(path)
    return compare_file(path)


def compare_file(path: Path) -> tuple[Verdicts, list[Kind]]:
    """The referee's verdicts on a history, and where the checkers' differ; what they refuse is a disagreement too."""
    trial = Trial(read(path))
    referee = trial.verdicts()
    try:
        verdict = check(path)
    except HistoryError:
        return referee, [Kind("verdict", "no history", referee["verdict"])]
    kinds = differences(verdict_labels(verdict), referee)
    measured = next(result.stats for result in verdict.results if result.name == "partial-connectivity")
    if measured != trial.figures():
        kinds.append(Kind("partial-connectivity", "one figure", "another"))
    reads = next(result.stats for result in verdict.results if result.name == "linearizable-reads")
    if tuple(reads.get(name, 0) for name in ("checked", "stale", "longest_stale_s")) != Reads(trial.run).figures():
        kinds.append(Kind("linearizable-reads", "one figure", "another"))
    stats = next(result.stats for result in verdict.results if result.name == "convergence")
    if stats and {**stats["account_s"], "longest_leaderless": stats["longest_leaderless_s"]} != trial.account():
        kinds.append(Kind("account", "one figure", "another"))
    return referee, kinds


def shrink(history: RandomHistory, kind: Kind, path: Path) -> RandomHistory:
    """A history in which no op can be dropped, on which the two disagree in the same way."""
    while True:
        for smaller in shrinks(history):
            if kind in compare(smaller, path)[1]:
                history = smaller
                break
        else:
            history.write(path)
            return history


Counts = Counter[tuple[str, str]]


def compare_seeds(seeds: range) -> tuple[Counts, list[tuple[int, Kind]]]:
    """How often each promise came out how, and the seeds on which the two disagree."""
    counts: Counts = Counter()
    disagreements: list[tuple[int, Kind]] = []
    with tempfile.TemporaryDirectory(prefix="referee-") as folder:
        for seed in seeds:
            verdicts, kinds = compare(random_history(seed), Path(folder) / "history.jsonl")
            counts.update(verdicts.items())
            disagreements += [(seed, kind) for kind in kinds]
    return counts, disagreements


def table(counts: Counts) -> str:
    rows: list[tuple[str, ...]] = [("promise", VALID, INVALID, UNKNOWN, NOT_TESTED)]
    rows += [(name, *(f"{counts[name, label]:,}" for label in rows[0][1:])) for name in JUDGED]
    return "\n".join(f"{row[0]:18}" + "".join(f"{number:>12}" for number in row[1:]) for row in rows)
