"""Two nights side by side: failures that are new or gone, what was covered, and times without a leader.

The rules:

1.  A failure is the same in both nights if its code, system and planted bug are.  A night of a version before 0.3 has
    no codes, so against it the promise stands for the code.
2.  `chance` of a failure that came in one night alone: that all its runs fall into that night, if both nights were
    equally bad (Fisher's exact test).  Only runs of its system and planted bug count, in the worlds where it came.
3.  A failure of the earlier night is *gone* only if the later one made such runs.  Otherwise it was *not run*.
4.  A new failure is *worse* if the plan does not expect it, and either its system did not fail in the earlier night, or
    its chance is below `ALPHA`, which all failures share.  One bug breaks promises in several ways, some of them
    rarely: a night that happens to show one more of them says nothing about the code.
5.  Times without a leader are compared for each kind of fault, in each world, with the rank test and the rules of
    `harness.experiments.failover.baseline`.
6.  The later night is worse if a failure or a time is.  It is unknown, and not "not worse", if it could not have shown
    that: it is blind, made no runs of a system or world of the earlier one, or left out a kind of fault.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import Literal, NamedTuple

import msgspec

from onethrone.checker.catalog import legacy_name
from onethrone.checker.results import Valid
from onethrone.harness import UsageError
from onethrone.harness.campaign import metrics
from onethrone.harness.campaign.coverage import BINS_PER_DECADE, Coverage, Histogram
from onethrone.harness.campaign.metrics import CampaignMetrics
from onethrone.harness.campaign.plan import BACKENDS, PLAN, CampaignPlan
from onethrone.harness.campaign.plan import read as read_plan
from onethrone.harness.campaign.totals import FailureGroup, quantity
from onethrone.harness.campaign.verdict import decide
from onethrone.harness.experiments.failover.baseline import ALPHA, Change, judge
from onethrone.nemesis.formatting import join_names

LISTED_MAX = 30
"""Maximum number of things that only one night reached, in lists."""


class FailureChange(msgspec.Struct, frozen=True):
    """A failure that only one of the nights shows."""

    change: Literal["new", "gone", "not run"]
    worse: bool
    """Of a new one: chance does not explain it, and nobody expected it."""
    promise: str
    code: str
    """Empty where a night has no codes."""
    message: str
    system: str
    bug: str
    expected: bool
    """By the plan of its night."""
    failed: int
    """Runs that failed so, in its night."""
    runs: int
    """The runs that could have failed so, in its night and in the other one."""
    runs_of_other: int
    chance: float
    folder: str


class ElectionTimeChange(msgspec.Struct, frozen=True):
    """Times without a leader after one kind of fault."""

    world: str
    after: str
    before_ms: float
    """Medians."""
    after_ms: float
    count_before: int
    count_after: int
    chance: float
    result: Change


class CoverageSummary(msgspec.Struct, frozen=True):
    """What a night covered."""

    runs: int
    faults: int
    """That were verified."""
    epochs: int
    states: int
    """Distinct abstract states of the ensemble."""
    only: list[str]
    """Faults by target, and partitions, that the other night never had."""


class CampaignComparison(msgspec.Struct, frozen=True, kw_only=True):
    """What `onethrone compare --json` prints."""

    before: str
    after: str
    valid: Valid
    """False: something got worse.  "unknown": the later night could not have shown it."""
    summary: str
    doubts: list[str]
    notes: list[str]
    failures: list[FailureChange]
    in_both: int
    """Failures that both nights show."""
    times: list[ElectionTimeChange]
    level: float
    """The chance below which a change of a time is none by chance."""
    reached: tuple[CoverageSummary, CoverageSummary]


class _Identity(NamedTuple):
    """What makes a failure the same in two nights; `what` is its code, or its promise."""

    what: str
    system: str
    bug: str


class _Campaign:
    """One of the two."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.plan: CampaignPlan = read_plan(folder / PLAN)
        self.found: CampaignMetrics = metrics.read(folder)
        self.verdict = decide(self.plan, self.found.tally)
        self.covered = Coverage()
        for coverage in self.found.sum.coverage.values():
            self.covered.add(coverage)
        self.systems = {setting.name: setting.system_name for setting in self.plan.settings}
        for _, setting, _ in self.found.tally.by:
            if setting not in self.systems:
                what = f"the campaign ran the setting {setting!r}, which this plan does not have"
                raise UsageError(what, where=str(folder / PLAN), remedy="Restore the plan that it ran with.")

    def failures(self, *, by_code: bool) -> dict[_Identity, list[FailureGroup]]:
        """The groups of each failure, those that nobody expected first."""
        failures: dict[_Identity, list[FailureGroup]] = {}
        for group in self.verdict.groups:
            signature = group.failure.signature
            what = signature.code if by_code else legacy_name(signature.promise)
            failures.setdefault(_Identity(what, signature.system, signature.bug), []).append(group)
        return failures

    def runs(self) -> dict[tuple[str, str], int]:
        """By world and system."""
        runs: dict[tuple[str, str], int] = {}
        for (world, setting, _), counted in self.found.tally.by.items():
            key = (world, self.systems[setting])
            runs[key] = runs.get(key, 0) + counted.valid + counted.invalid
        return {key: count for key, count in runs.items() if count}

    def runs_of(self, failure: _Identity, worlds: Collection[str]) -> int:
        """The judged runs of its system, with the same planted bug, in these worlds."""
        tally = self.found.tally
        return sum(
            counted.valid + counted.invalid
            for (world, setting, _), counted in tally.by.items()
            if world in worlds
            and (self.systems[setting], tally.planted.get(setting, "")) == (failure.system, failure.bug)
        )

    def broke(self, failure: _Identity) -> bool:
        """Whether its system, with the same planted bug, failed in any way."""
        signatures = (group.failure.signature for group in self.verdict.groups)
        return any((signature.system, signature.bug) == (failure.system, failure.bug) for signature in signatures)

    def cells(self) -> set[str]:
        """Every fault with its target, and every shape of partition, that came into force."""
        faults = {f"{kind} of {target}" for kind, targets in self.covered.faults.items() for target in targets}
        return faults | {f"partition {shape}" for shape in self.covered.partitions}


def compare(before: Path, after: Path) -> CampaignComparison:
    """Compare two campaigns' folders.  Raises UsageError."""
    old, new = _Campaign(before), _Campaign(after)
    by_code = all(group.failure.signature.code for night in (old, new) for group in night.verdict.groups)
    earlier, later = old.failures(by_code=by_code), new.failures(by_code=by_code)
    failure_level = ALPHA / max(1, len(earlier | later))
    failures = [
        *(_new(key, groups, new, old, failure_level) for key, groups in later.items() if key not in earlier),
        *(_only_in(old, new, key, groups) for key, groups in earlier.items() if key not in later),
    ]
    pairs = list(_pairs(old.found.sum.coverage, new.found.sum.coverage))
    level = ALPHA / max(1, len(pairs))
    times = [_time(world, fault, was, now, level) for world, fault, was, now in pairs]
    fresh = [failure for failure in failures if failure.worse]
    longer = [time for time in times if time.result == "worse"]
    doubts = list(_doubts(old, new))
    valid: Valid = False if fresh or longer else "unknown" if doubts else True
    worse = [
        *([quantity(len(fresh), "new failure")] if fresh else []),
        *([f"{quantity(len(longer), 'time')} without a leader got longer"] if longer else []),
    ]
    rare = sum(failure.change == "new" and not (failure.worse or failure.expected) for failure in failures)
    fine = "Nothing got worse" + (f", but for {quantity(rare, 'new failure')} that chance can explain" if rare else "")
    return CampaignComparison(
        before=str(before),
        after=str(after),
        valid=valid,
        summary=f"Worse: {', '.join(worse)}" if worse else f"Unknown: {doubts[0]}" if doubts else fine,
        doubts=doubts,
        notes=["the settings or mixes of the two plans differ"] if _differ(old.plan, new.plan) else [],
        failures=failures,
        in_both=len(earlier.keys() & later.keys()),
        times=times,
        level=level,
        reached=(_reached(old, new), _reached(new, old)),
    )


def _only_in(night: _Campaign, other: _Campaign, key: _Identity, groups: list[FailureGroup]) -> FailureChange:
    """A failure that only `night` shows, as if that were the earlier one."""
    first = groups[0]
    failed = sum(count for group in groups for count in group.runs.values())
    worlds = {world for group in groups for world in group.runs}
    runs, others = night.runs_of(key, worlds), other.runs_of(key, worlds)
    return FailureChange(
        change="gone" if others else "not run",
        worse=False,
        promise=first.failure.signature.promise,
        code=first.failure.signature.code,
        message=first.failure.message,
        system=key.system,
        bug=key.bug,
        expected=first.setting in night.verdict.expected,
        failed=failed,
        runs=runs,
        runs_of_other=others,
        chance=failure_p_value(failed, runs, others),
        folder=first.failure.folder,
    )


def _new(key: _Identity, groups: list[FailureGroup], new: _Campaign, old: _Campaign, level: float) -> FailureChange:
    failure = _only_in(new, old, key, groups)
    worse = not failure.expected and (not old.broke(key) or failure.chance < level)
    return msgspec.structs.replace(failure, change="new", worse=worse)


def failure_p_value(failed: int, runs: int, others: int) -> float:
    """The chance that `failed` runs, drawn from those of both nights, are all among the `runs` of one.

    >>> all_in_one(2, 10, 10)  # 10/20 * 9/19
    0.23684210526315788
    """
    chance = 1.0
    for drawn in range(min(failed, runs)):
        chance *= (runs - drawn) / (runs + others - drawn)
        if chance < 1e-12:
            return 0.0
    return chance


def _pairs(old: dict[str, Coverage], new: dict[str, Coverage]) -> Iterator[tuple[str, str, Histogram, Histogram]]:
    """World, fault, and the times of both nights, where both have any."""
    for world in BACKENDS:
        for after, lengths in sorted(new[world].elections.items()):
            before = old[world].elections.get(after)
            if before is not None and before.count and lengths.count:
                yield world, after, before, lengths


def _time(world: str, fault: str, old: Histogram, new: Histogram, level: float) -> ElectionTimeChange:
    chance, result = judge(_sample(new), _sample(old), level)
    return ElectionTimeChange(world, fault, old.quantile(0.5), new.quantile(0.5), old.count, new.count, chance, result)


def _sample(lengths: Histogram) -> dict[float, int]:
    """How many lengths there are, by the middle of their bin."""
    return {10 ** ((place + 0.5) / BINS_PER_DECADE): count for place, count in lengths.bins.items()}


def _doubts(old: _Campaign, new: _Campaign) -> Iterator[str]:
    """Why the later night could have missed what the earlier one would have shown."""
    for world, system in sorted(old.runs().keys() - new.runs().keys()):
        yield f"the later night made no runs of {system} ({world})"
    if not old.runs():
        yield "the earlier night made no runs"
    if new.verdict.blind:
        yield "the later night did not find its canary, so it may have missed failures"
    if kinds := sorted(old.covered.faults.keys() - new.covered.faults.keys()):
        yield f"only the earlier night injected {join_names(kinds)}, runs with a planted bug aside"


def _differ(old: CampaignPlan, new: CampaignPlan) -> bool:
    return (old.settings, old.mixes) != (new.settings, new.mixes)


def _reached(night: _Campaign, other: _Campaign) -> CoverageSummary:
    covered = night.covered
    only = sorted(night.cells() - other.cells())
    return CoverageSummary(sum(night.runs().values()), covered.verified(), covered.epochs, len(covered.states), only)


# ---- in words --------------------------------------------------------------------------------------------------------


_TITLES = {"new": "New failures:", "gone": "Gone failures:", "not run": "Failures that the later night did not test:"}


def table(found: CampaignComparison) -> str:
    """The comparison for the terminal."""
    lines = [f"{found.summary}.", "", *_columns(found)]
    for change, title in _TITLES.items():
        of_it = [failure for failure in found.failures if failure.change == change]
        if of_it:
            lines += ["", title, *map(_failure, of_it)]
    if found.in_both:
        lines += ["", f"{quantity(found.in_both, 'failure')} in both nights."]
    if found.times:
        lines += ["", f"Median time without a leader, by the fault before it (worse is p < {found.level:.2g}):"]
        lines += map(_times, found.times)
    for night, reached in zip(("earlier", "later"), found.reached, strict=True):
        if reached.only:
            left_out = f" and {len(reached.only) - LISTED_MAX} more" if len(reached.only) > LISTED_MAX else ""
            lines += ["", f"Only the {night} night had: {', '.join(reached.only[:LISTED_MAX])}{left_out}."]
    return "\n".join([*lines, *_listed("Not shown:", found.doubts), *_listed("Notes:", found.notes)])


def _listed(title: str, lines: Iterable[str]) -> list[str]:
    items = [f"  - {line}" for line in lines]
    return ["", title, *items] if items else []


def _columns(found: CampaignComparison) -> list[str]:
    before, after = found.reached
    rows = [(name, getattr(before, name), getattr(after, name)) for name in ("runs", "faults", "epochs", "states")]
    return [f"{name:8}{then:>10}{now:>10}" for name, then, now in [("", "earlier", "later"), *rows]]


def _failure(failure: FailureChange) -> str:
    planted = f" (planted: {failure.bug})" if failure.bug else ""
    expected = ", expected" if failure.expected else ""
    chance = f"{failure.chance:.0%}" if failure.chance >= 0.01 else "under 1%"
    other = f"none of {failure.runs_of_other} in the other night; by chance: {chance}"
    return (
        f"  {failure.promise}: {failure.message}{planted}{expected}\n"
        f"    {failure.failed} of {quantity(failure.runs, 'run')}, "
        f"{other if failure.runs_of_other else 'and the other night made no such runs'}"
    )


def _times(time: ElectionTimeChange) -> str:
    lengths = f"{_length(time.before_ms)} ({time.count_before}) -> {_length(time.after_ms)} ({time.count_after})"
    return f"  {time.world}, {time.after}: {lengths}, {time.result.replace('rounds', 'times')} (p = {time.chance:.2g})"


def _length(ms: float) -> str:
    return f"{ms:.0f} ms" if ms < 1000 else f"{ms / 1000:.2f} s"
