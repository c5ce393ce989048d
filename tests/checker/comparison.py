"""Holds the checkers against the referee on random histories; `python -m tests.checker` does so with a million."""

from __future__ import annotations

import tempfile
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from onethrone.checker.history import HistoryError
from onethrone.checker.results import Result
from onethrone.checker.verdict import Verdict, check
from tests.checker.random_changes import RandomChanges
from tests.checker.random_histories import RandomHistory, random_history, shrinks
from tests.checker.random_leases import random_lease_history
from tests.checker.referee.case import DAMAGE_OR_BUG, INVALID, NOT_TESTED, UNKNOWN, VALID
from tests.checker.referee.client_reads import Reads
from tests.checker.referee.client_values import exposed_writes
from tests.checker.referee.cluster import read
from tests.checker.referee.trial import LEASE_PROMISES, PROMISES, LeaseTrial, Trial, broken_at_fast_bounds, has_lease

LABELS = {True: VALID, False: INVALID, "unknown": UNKNOWN}
Verdicts = dict[str, str]
ROWS = (*PROMISES, *LEASE_PROMISES, "verdict")
GENERATORS: dict[str, Callable[[int], RandomHistory]] = {
    "servers": random_history,
    "members": partial(random_history, kind=RandomChanges),
    "leases": random_lease_history,
}
"""By who holds the election: the same servers all along, members that change, or candidates for a lease."""


def checked(path: Path) -> Verdicts:
    """The checkers' verdicts, in the words of the referee."""
    return verdict_labels(check(path))


def label(result: Result) -> str:
    return NOT_TESTED if {reason.code for reason in result.unknown} == {"not-tested"} else LABELS[result.valid]


def verdict_labels(verdict: Verdict) -> Verdicts:
    judged = {result.name: label(result) for result in verdict.results if result.judged}
    return {name: judged[name] for name in ROWS if name in judged} | {"verdict": LABELS[verdict.valid]}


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
        for name in ROWS
        if checkers.get(name) != referee.get(name)
        if referee.get(name) != DAMAGE_OR_BUG or checkers.get(name) not in (INVALID, UNKNOWN)
    ]
    return [kind for kind in kinds if kind.promise != "verdict"] or kinds


def compare(history: RandomHistory, path: Path) -> tuple[Verdicts, list[Kind]]:
    """Writes the history to the path; returns the referee's verdicts, and where the checkers' differ."""
    history.write(path)
    return compare_file(path)


def compare_file(path: Path) -> tuple[Verdicts, list[Kind]]:
    """The referee's verdicts on a history, and where the checkers' differ; what they refuse is a disagreement too."""
    ops = read(path)
    trial = LeaseTrial(ops) if has_lease(ops) else Trial(ops)
    referee = trial.verdicts()
    try:
        verdict = check(path)
    except HistoryError:
        return referee, [Kind("verdict", "no history", referee["verdict"])]
    kinds = differences(verdict_labels(verdict), referee)
    if ops[0]["value"].get("fast_bounds"):
        missed, listed = broken_at_fast_bounds(read(path)), {miss.promise for miss in verdict.fast_misses}
        kinds += [Kind(name, "a fast miss", "none") for name in listed - missed]
        kinds += [Kind(name, "no fast miss", "one") for name in missed - listed if referee["verdict"] == VALID]
    if isinstance(trial, LeaseTrial):
        return referee, kinds or lease_differences(verdict, trial)
    reads = next(result.stats for result in verdict.results if result.name == "linearizable-reads")
    if tuple(reads.get(name, 0) for name in ("checked", "stale", "longest_stale_s")) != Reads(trial.run).figures():
        kinds.append(Kind("linearizable-reads", "one figure", "another"))
    writes = next(result.stats for result in verdict.results if result.name == "durability")
    exposed_reads = Reads(trial.run).exposed() if "linearizable-reads" in referee else None
    if (writes["met_a_fault"], reads.get("met_a_fault")) != (exposed_writes(trial.run), exposed_reads):
        kinds.append(Kind("met a fault", "one figure", "another"))
    stats = next(result.stats for result in verdict.results if result.name == "convergence")
    if stats and {**stats["account_s"], "longest_leaderless": stats.get("longest_leaderless_s", 0)} != trial.account():
        kinds.append(Kind("account", "one figure", "another"))
    return referee, kinds


def lease_differences(verdict: Verdict, trial: LeaseTrial) -> list[Kind]:
    """Where they differ on the code and time of a violation, on a limit, or on the account of time."""
    results = {result.name: result for result in verdict.results}
    kinds = [
        Kind(name, "some violations", "others")
        for name, judgment in trial.judgments.items()
        if sorted((one.code, one.time) for one in (*results[name].violations, *results[name].unconfirmed))
        != sorted(judgment.violations)
    ]
    if exclusion := trial.judgments.get("mutual-exclusion"):
        limits = sorted((limit.since or 0, limit.until or 0, limit.excuse or "") for limit in verdict.limits)
        kinds += [Kind("mutual-exclusion", "some limits", "others")] if limits != sorted(exclusion.limits) else []
    stats = results["takeover"].stats
    figures = {**stats.get("account_s", {}), "longest_leaderless": stats.get("longest_leaderless_s", 0)}
    if any(figures.get(name, 0) != seconds for name, seconds in trial.takeover.figures().items()):
        kinds.append(Kind("account", "one figure", "another"))
    return kinds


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


def compare_seeds(seeds: range, histories: str = "servers") -> tuple[Counts, list[tuple[int, Kind]]]:
    """How often each promise came out how, and the seeds on which the two disagree."""
    counts: Counts = Counter()
    disagreements: list[tuple[int, Kind]] = []
    with tempfile.TemporaryDirectory(prefix="referee-") as folder:
        for seed in seeds:
            verdicts, kinds = compare(GENERATORS[histories](seed), Path(folder) / "history.jsonl")
            counts.update(verdicts.items())
            disagreements += [(seed, kind) for kind in kinds]
    return counts, disagreements


def table(counts: Counts) -> str:
    rows: list[tuple[str, ...]] = [("promise", VALID, INVALID, UNKNOWN, NOT_TESTED)]
    judged = [name for name in ROWS if any(name == counted for counted, _ in counts)]
    rows += [(name, *(f"{counts[name, label]:,}" for label in rows[0][1:])) for name in judged]
    return "\n".join(f"{row[0]:18}" + "".join(f"{number:>12}" for number in row[1:]) for row in rows)
