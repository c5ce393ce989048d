"""Compares two campaigns: failures that are new or gone, coverage, and times without a leader.

The rules:

1.  A failure is the same in both campaigns if its code, system and planted bug are. Versions before 0.3 had no codes,
    so against their campaigns the promise stands for the code.
2.  The p-value of a failure that only one campaign shows is the probability that all its runs fall into that campaign
    if both are equally bad (Fisher's exact test). Only runs of its system and planted bug count, on the backends where
    it occurred.
3.  A failure of the earlier campaign is *gone* only if the later one made such runs. Otherwise it was *not run*.
4.  A new failure is *worse* if the plan does not expect it, and either its system did not fail in the earlier campaign,
    or its p-value is below `ALPHA`, which all failures share. One bug breaks promises in several ways, some of them
    rarely: a campaign that happens to show one more of them says nothing about the code.
5.  Times without a leader are compared for each kind of fault, on each backend, with the rank test and the rules of
    `harness.experiments.failover.baseline`.
6.  The later campaign is worse if a failure or a time is. It is unknown if it could not have shown that: it missed its
    canary, made no runs of a system or backend of the earlier one, or left out a kind of fault.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import Literal, NamedTuple

import msgspec

from onethrone.checker.catalog import legacy_name
from onethrone.checker.results import Valid
from onethrone.harness import UsageError
from onethrone.harness.campaign import metrics
from onethrone.harness.campaign.coverage import BINS_PER_DECADE, Coverage, Histogram
from onethrone.harness.campaign.journal import BACKENDS
from onethrone.harness.campaign.metrics import CampaignMetrics
from onethrone.harness.campaign.plan import PLAN, CampaignPlan
from onethrone.harness.campaign.plan import read as read_plan
from onethrone.harness.campaign.totals import FailureGroup, quantity
from onethrone.harness.campaign.verdict import decide
from onethrone.harness.experiments.failover.baseline import ALPHA, Change, judge
from onethrone.nemesis.formatting import join_names

LISTED_MAX = 30
"""Maximum number of faults to list that only one campaign injected."""


class FailureChange(msgspec.Struct, frozen=True):
    """A failure that only one of the campaigns shows."""

    change: Literal["new", "gone", "not run"]
    worse: bool
    """The failure is new, unexpected, and statistically significant."""
    promise: str
    code: str
    """Empty where a campaign has no codes."""
    message: str
    system: str
    bug: str
    expected: bool
    """Whether the plan of its campaign expects it."""
    failed: int
    """Number of runs with this failure."""
    runs: int
    """Number of runs that could have had it, in its campaign and in the other one."""
    runs_of_other: int
    p_value: float
    folder: str


class ElectionTimeChange(msgspec.Struct, frozen=True):
    """Times without a leader after one kind of fault."""

    backend: str
    after: str
    before_ms: float
    """Medians."""
    after_ms: float
    count_before: int
    count_after: int
    p_value: float
    result: Change


class CoverageSummary(msgspec.Struct, frozen=True):
    """What a campaign covered."""

    runs: int
    faults: int
    """Number of verified faults."""
    epochs: int
    states: int
    """Distinct abstract states of the ensemble."""
    only: list[str]
    """Faults by target, and partitions, that the other campaign never had."""


class CampaignComparison(msgspec.Struct, frozen=True, kw_only=True):
    """What `onethrone compare --json` prints."""

    before: str
    after: str
    valid: Valid
    """False: something got worse.  "unknown": the later campaign could not have shown it."""
    summary: str
    doubts: list[str]
    notes: list[str]
    failures: list[FailureChange]
    in_both: int
    """Failures that both campaigns show."""
    times: list[ElectionTimeChange]
    alpha: float
    """The significance level of each comparison of times."""
    coverage: tuple[CoverageSummary, CoverageSummary]


class _Identity(NamedTuple):
    """What makes a failure the same in two campaigns. `code` is the promise if a campaign has no codes."""

    code: str
    system: str
    bug: str


class _Campaign:
    """One of the two campaigns, read from its folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.plan: CampaignPlan = read_plan(folder / PLAN)
        self.metrics: CampaignMetrics = metrics.read(folder)
        self.verdict = decide(self.plan, self.metrics.totals)
        self.covered = Coverage()
        for coverage in self.metrics.aggregate.coverage.values():
            self.covered.add(coverage)
        self.systems = {target.name: target.system_name for target in self.plan.targets}
        for _, target, _ in self.metrics.totals.by_target:
            if target not in self.systems:
                message = f"the campaign ran the target {target!r}, which this plan does not have"
                raise UsageError(message, where=str(folder / PLAN), remedy="Restore the plan that it ran with.")

    def failures(self, *, by_code: bool) -> dict[_Identity, list[FailureGroup]]:
        """The groups of each failure, unexpected ones first."""
        failures: dict[_Identity, list[FailureGroup]] = {}
        for group in self.verdict.groups:
            signature = group.failure.signature
            code = signature.code if by_code else legacy_name(signature.promise)
            failures.setdefault(_Identity(code, signature.system, signature.bug), []).append(group)
        return failures

    def runs(self) -> dict[tuple[str, str], int]:
        """By backend and system."""
        runs: dict[tuple[str, str], int] = {}
        for (backend, target, _), counts in self.metrics.totals.by_target.items():
            key = (backend, self.systems[target])
            runs[key] = runs.get(key, 0) + counts.valid + counts.invalid
        return {key: count for key, count in runs.items() if count}

    def runs_of(self, failure: _Identity, backends: Collection[str]) -> int:
        """The judged runs of its system, with the same planted bug, in these backends."""
        totals = self.metrics.totals
        return sum(
            counts.valid + counts.invalid
            for (backend, target, _), counts in totals.by_target.items()
            if backend in backends
            and (self.systems[target], totals.planted.get(target, "")) == (failure.system, failure.bug)
        )

    def has_failed(self, failure: _Identity) -> bool:
        """Whether its system, with the same planted bug, failed in any way."""
        signatures = (group.failure.signature for group in self.verdict.groups)
        return any((signature.system, signature.bug) == (failure.system, failure.bug) for signature in signatures)

    def injected(self) -> set[str]:
        """Every fault with its target, and every shape of partition, that took effect."""
        faults = {f"{kind} of {target}" for kind, targets in self.covered.faults.items() for target in targets}
        return faults | {f"partition {shape}" for shape in self.covered.partitions}


def compare(before: Path, after: Path) -> CampaignComparison:
    """Compare two campaigns' folders.  Raises UsageError."""
    old, new = _Campaign(before), _Campaign(after)
    by_code = all(group.failure.signature.code for campaign in (old, new) for group in campaign.verdict.groups)
    earlier, later = old.failures(by_code=by_code), new.failures(by_code=by_code)
    failure_alpha = ALPHA / max(1, len(earlier | later))
    failures = [
        *(_new(key, groups, new, old, failure_alpha) for key, groups in later.items() if key not in earlier),
        *(_only_in(old, new, key, groups) for key, groups in earlier.items() if key not in later),
    ]
    pairs = list(_pairs(old.metrics.aggregate.coverage, new.metrics.aggregate.coverage))
    alpha = ALPHA / max(1, len(pairs))
    times = [_time(backend, fault, old_times, new_times, alpha) for backend, fault, old_times, new_times in pairs]
    regressions = [failure for failure in failures if failure.worse]
    slower = [time for time in times if time.result == "worse"]
    doubts = list(_doubts(old, new))
    valid: Valid = False if regressions or slower else "unknown" if doubts else True
    worse = [
        *([quantity(len(regressions), "new failure")] if regressions else []),
        *([f"{quantity(len(slower), 'time')} without a leader got longer"] if slower else []),
    ]
    rare = sum(failure.change == "new" and not (failure.worse or failure.expected) for failure in failures)
    fine = "Nothing got worse" + (
        f", except for {quantity(rare, 'new failure')} that may be due to chance" if rare else ""
    )
    return CampaignComparison(
        before=str(before),
        after=str(after),
        valid=valid,
        summary=f"Worse: {', '.join(worse)}" if worse else f"Unknown: {doubts[0]}" if doubts else fine,
        doubts=doubts,
        notes=["the two plans have different targets or fault sets"] if _differ(old.plan, new.plan) else [],
        failures=failures,
        in_both=len(earlier.keys() & later.keys()),
        times=times,
        alpha=alpha,
        coverage=(_coverage_summary(old, new), _coverage_summary(new, old)),
    )


def _only_in(campaign: _Campaign, other: _Campaign, key: _Identity, groups: list[FailureGroup]) -> FailureChange:
    """A failure that only `campaign` shows, as if that were the earlier one."""
    first = groups[0]
    failed = sum(count for group in groups for count in group.runs.values())
    backends = {backend for group in groups for backend in group.runs}
    runs, others = campaign.runs_of(key, backends), other.runs_of(key, backends)
    return FailureChange(
        change="gone" if others else "not run",
        worse=False,
        promise=first.failure.signature.promise,
        code=first.failure.signature.code,
        message=first.failure.message,
        system=key.system,
        bug=key.bug,
        expected=first.target in campaign.verdict.expected,
        failed=failed,
        runs=runs,
        runs_of_other=others,
        p_value=failure_p_value(failed, runs, others),
        folder=first.failure.folder,
    )


def _new(key: _Identity, groups: list[FailureGroup], new: _Campaign, old: _Campaign, alpha: float) -> FailureChange:
    failure = _only_in(new, old, key, groups)
    worse = not failure.expected and (not old.has_failed(key) or failure.p_value < alpha)
    return msgspec.structs.replace(failure, change="new", worse=worse)


def failure_p_value(failed: int, runs: int, other_runs: int) -> float:
    """The probability that `failed` runs, drawn from both campaigns, are all among the `runs` of one.

    >>> round(failure_p_value(2, 10, 10), 4)  # 10/20 * 9/19
    0.2368
    """
    from scipy import stats

    drawn = min(failed, runs)
    if not drawn or not other_runs:
        return 1.0
    return math.exp(stats.hypergeom.logpmf(drawn, runs + other_runs, runs, drawn))


def _pairs(old: dict[str, Coverage], new: dict[str, Coverage]) -> Iterator[tuple[str, str, Histogram, Histogram]]:
    """Backend, fault, and the times of both campaigns, where both have any."""
    for backend in BACKENDS:
        for after, histogram in sorted(new[backend].elections.items()):
            before = old[backend].elections.get(after)
            if before is not None and before.count and histogram.count:
                yield backend, after, before, histogram


def _time(backend: str, fault: str, old: Histogram, new: Histogram, alpha: float) -> ElectionTimeChange:
    p_value, result = judge(_sample(new), _sample(old), alpha)
    return ElectionTimeChange(
        backend, fault, old.quantile(0.5), new.quantile(0.5), old.count, new.count, p_value, result
    )


def _sample(histogram: Histogram) -> dict[float, int]:
    """The histogram's counts, by the middle of their bin in milliseconds."""
    return {10 ** ((index + 0.5) / BINS_PER_DECADE): count for index, count in histogram.bins.items()}


def _doubts(old: _Campaign, new: _Campaign) -> Iterator[str]:
    """Why the later campaign could have missed what the earlier one would have shown."""
    for backend, system in sorted(old.runs().keys() - new.runs().keys()):
        yield f"the later campaign made no runs of {system} ({backend})"
    if not old.runs():
        yield "the earlier campaign made no runs"
    if new.verdict.canary_missed:
        yield "the later campaign did not detect its planted test bug (the canary), so it may have missed failures"
    if kinds := sorted(old.covered.faults.keys() - new.covered.faults.keys()):
        yield f"only the earlier campaign injected {join_names(kinds)}, runs with a planted bug aside"


def _differ(old: CampaignPlan, new: CampaignPlan) -> bool:
    return (old.targets, old.fault_sets) != (new.targets, new.fault_sets)


def _coverage_summary(campaign: _Campaign, other: _Campaign) -> CoverageSummary:
    covered = campaign.covered
    only = sorted(campaign.injected() - other.injected())
    return CoverageSummary(sum(campaign.runs().values()), covered.verified(), covered.epochs, len(covered.states), only)


# ---- the table -------------------------------------------------------------------------------------------------------


_TITLES = {
    "new": "New failures:",
    "gone": "Gone failures:",
    "not run": "Failures that the later campaign did not test:",
}


def table(comparison: CampaignComparison) -> str:
    """The comparison for the terminal."""
    lines = [f"{comparison.summary}.", "", *_columns(comparison)]
    for change, title in _TITLES.items():
        failures = [failure for failure in comparison.failures if failure.change == change]
        if failures:
            lines += ["", title, *map(_failure, failures)]
    if comparison.in_both:
        lines += ["", f"{quantity(comparison.in_both, 'failure')} in both campaigns."]
    if comparison.times:
        lines += ["", f"Median time without a leader, by the fault before it (worse is p < {comparison.alpha:.2g}):"]
        lines += map(_times, comparison.times)
    for campaign, covered in zip(("earlier", "later"), comparison.coverage, strict=True):
        if covered.only:
            left_out = f" and {len(covered.only) - LISTED_MAX} more" if len(covered.only) > LISTED_MAX else ""
            lines += ["", f"Only the {campaign} campaign had: {', '.join(covered.only[:LISTED_MAX])}{left_out}."]
    return "\n".join([*lines, *_bullets("Not shown:", comparison.doubts), *_bullets("Notes:", comparison.notes)])


def _bullets(title: str, lines: Iterable[str]) -> list[str]:
    items = [f"  - {line}" for line in lines]
    return ["", title, *items] if items else []


def _columns(comparison: CampaignComparison) -> list[str]:
    before, after = comparison.coverage
    rows = [(name, getattr(before, name), getattr(after, name)) for name in ("runs", "faults", "epochs", "states")]
    return [
        f"{name:8}{old_count:>10}{new_count:>10}" for name, old_count, new_count in [("", "earlier", "later"), *rows]
    ]


def _failure(failure: FailureChange) -> str:
    planted = f" (planted: {failure.bug})" if failure.bug else ""
    expected = ", expected" if failure.expected else ""
    other = f"none of {failure.runs_of_other} in the other campaign; p = {failure.p_value:.2g}"
    return (
        f"  {failure.promise}: {failure.message}{planted}{expected}\n"
        f"    {failure.failed} of {quantity(failure.runs, 'run')}, "
        f"{other if failure.runs_of_other else 'and the other campaign made no such runs'}"
    )


def _times(time: ElectionTimeChange) -> str:
    medians = f"{_duration(time.before_ms)} ({time.count_before}) -> {_duration(time.after_ms)} ({time.count_after})"
    return (
        f"  {time.backend}, {time.after}: {medians}, {time.result.replace('rounds', 'times')} (p = {time.p_value:.2g})"
    )


def _duration(ms: float) -> str:
    return f"{ms:.0f} ms" if ms < 1000 else f"{ms / 1000:.2f} s"
