"""Compares two campaigns: failures that are new or gone, coverage, and times without a leader.

The rules:

1.  Everything is compared system by system. Two targets are the same system if they have the same program and planted
    bug, so one release can be compared with the next. A system file is identified by its file name, not its path.
    If a plan has several such targets, their names must match too. A failure is identified by the code of its first
    violation. It is neither new nor gone if the other campaign also had that violation, even as a later one in a run.
2.  The p-value of a failure that only one campaign shows is the probability that all its runs fall into that campaign
    if both are equally bad (Fisher's exact test).
3.  A failure of the earlier campaign is *gone* only if the later campaign tried its cause often enough
    (`harness.campaign.analysis.retest`). Otherwise it was *not tested enough*, or *not run* if its system had no run.
    If it still occurred, as a warning or as a violation that awaits its confirmation, it is *still seen*.
4.  A new failure is *worse* if the plan does not expect it, and either its system did not fail in the earlier campaign,
    or its p-value is below `ALPHA` divided by the number of failures. One bug violates guarantees in several ways, some
    of them rarely, so a campaign that happens to show one more of them says nothing about the code.
5.  Times without a leader are compared for each fault type, with the rank test and the rules of
    `plugins.failover_times.baseline`.
6.  The later campaign is worse if a failure or a time is worse. The comparison is inconclusive if the later campaign
    could not have shown that: its self-test missed the planted bug, or it skipped a system or a fault type that the
    earlier campaign tested.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path, PurePath
from typing import Literal, NamedTuple

import msgspec

from onethrone.checker.model.election_kinds import ElectionKind
from onethrone.checker.model.results import Valid
from onethrone.checker.text.plural import join_with_and
from onethrone.harness import UsageError
from onethrone.harness.campaign.analysis import results
from onethrone.harness.campaign.analysis.by_system import Rate, SystemResult, impact, in_sentence, label
from onethrone.harness.campaign.analysis.failure_groups import FailureGroup
from onethrone.harness.campaign.analysis.previous import SavedCampaign, codes_without_failure
from onethrone.harness.campaign.analysis.related_groups import split
from onethrone.harness.campaign.analysis.retest import Exposure, cause_of, retest
from onethrone.harness.campaign.analysis.totals import quantity
from onethrone.harness.campaign.jobs.coverage import BINS_PER_DECADE, Coverage, Histogram
from onethrone.harness.campaign.jobs.outcome import Failure
from onethrone.harness.campaign.outputs.figures import describe_after
from onethrone.harness.campaign.planning.plan import PLAN, CampaignPlan
from onethrone.plugins.failover_times.baseline import ALPHA, Change, classify_change

FailureStatus = Literal["new", "gone", "still seen", "not tested enough", "not run", "in both"]


class FailureChange(msgspec.Struct, frozen=True):
    """A failure of one campaign, and whether the other one shows it."""

    change: FailureStatus
    worse: bool
    """The failure is new, unexpected, and statistically significant."""
    guarantee: str
    code: str
    """Empty where a campaign has no codes."""
    message: str
    impact: list[str]
    system: str
    bug: str
    expected: bool
    """Whether the plan of its campaign expects it."""
    failed: int
    """Number of runs with this failure: in the later campaign if it has the failure, or else in the earlier one."""
    runs: int
    """Number of runs in the same campaign that could have had the failure."""
    failed_in_other: int
    runs_of_other: int
    p_value: float
    folder: str
    missing_tests: str = ""
    """If the failure was not tested enough, how often its cause was tried, and how often it has to be."""


class WarningChange(msgspec.Struct, frozen=True):
    """How many runs of one system had a warning, in each campaign. Warnings never make a campaign worse."""

    system: str
    code: str
    runs_before: int
    runs_after: int

    def __str__(self) -> str:
        if not self.runs_before:
            return f"New warning: {self.code} in {quantity(self.runs_after, 'run')}."
        if not self.runs_after:
            return f"The {self.code} warning did not occur again."
        return f"Still warns of {self.code}, in {quantity(self.runs_after, 'run')} ({self.runs_before:,} before)."


class ElectionTimeChange(msgspec.Struct, frozen=True):
    """The times without a leader after one fault type, in both campaigns."""

    system: str
    after: str
    before_ms: float
    """The median in the earlier campaign. `after_ms` is the median in the later one."""
    after_ms: float
    count_before: int
    count_after: int
    p_value: float
    result: Change


class CoverageSummary(msgspec.Struct, frozen=True):
    """What a campaign covered, of one system or in all."""

    runs: int
    failed: int
    faults: int
    """Number of verified faults."""
    epochs: int
    only: list[str]
    """Faults by target that the other campaign never had."""


class SystemChange(msgspec.Struct, frozen=True):
    """One system, in both campaigns."""

    name: str
    """With both versions, if they differ."""
    result: Literal["worse", "inconclusive", "better", "same"]
    outcome: str
    """What changed, in sentences."""
    inconclusive: list[str]
    failures: list[FailureChange]
    times: list[ElectionTimeChange]
    coverage: tuple[CoverageSummary, CoverageSummary]
    """The coverage of the earlier campaign, and of the later one."""
    warnings: list[WarningChange] = []


class CampaignComparison(msgspec.Struct, frozen=True, kw_only=True):
    """What `onethrone compare --json` prints.  `failures`, `times` and `coverage` are those of all `systems`."""

    before: str
    after: str
    valid: Valid
    """False: something got worse.  "unknown": the later campaign could not have shown it."""
    outcome: str
    """The verdict in one word. It is "warnings" if nothing got worse, but the later campaign has warnings."""
    summary: str
    systems: list[SystemChange]
    """The worse ones first."""
    inconclusive: list[str]
    notes: list[str]
    failures: list[FailureChange]
    """The failures that only one campaign shows."""
    in_both: int
    times: list[ElectionTimeChange]
    alpha: float
    """The significance level of each comparison of times."""
    coverage: tuple[CoverageSummary, CoverageSummary]


def _later_warnings(systems: Iterable[SystemChange]) -> list[WarningChange]:
    """Returns the warnings that occurred in the later of two compared campaigns, the new warnings first."""
    warnings = (warning for system in systems for warning in system.warnings if warning.runs_after)
    return sorted(warnings, key=lambda warning: warning.runs_before > 0)


class _Key(NamedTuple):
    """What makes a system the same in two campaigns.  `target` is empty unless it is needed to tell two apart."""

    system: str
    bug: str
    is_fast: bool
    target: str


class _Side(msgspec.Struct):
    """The results of one system in one of the two campaigns."""

    name: str = ""
    runs: int = 0
    failed: int = 0
    expected: bool = False
    covered: Coverage = msgspec.field(default_factory=Coverage)
    failures: dict[str, tuple[Failure, int]] = {}
    """By code: the first run, and the number of runs."""
    codes: Counter[str] = msgspec.field(default_factory=Counter)
    """The number of runs with each violation, first or not."""
    warnings: Counter[str] = msgspec.field(default_factory=Counter)
    """The number of runs with each warning, the worst first."""
    codes_without_failure: set[str] = set()
    """The codes that occurred as warnings, or that await their confirmation, with any timeouts."""
    groups: list[FailureGroup] = []
    campaign: Path = Path()


class _Campaign:
    """One of the two campaigns, read from its folder."""

    def __init__(self, folder: Path) -> None:
        self._results = results.read(folder)
        self.plan, totals, self.verdict = self._results.plan, self._results.totals, self._results.verdict
        self.programs = {
            target.name: (
                PurePath(target.system_name).name,
                totals.planted.get(target.name, target.ensemble.bug),
                target.is_fast,
            )
            for target in self.plan.all_targets
            if target in self.plan.targets or totals.of(target.name).runs
        }
        for target, _ in totals.by_target:
            if target not in self.programs:
                message = f"the campaign ran the target {target!r}, which is missing from this plan"
                raise UsageError(message, where=str(folder / PLAN), remedy="Restore the campaign's original plan.")

    def sides(self, ambiguous: set[tuple[str, str, bool]]) -> dict[_Key, _Side]:
        """Returns the results of each system that had a passed or failed run. `ambiguous` programs are keyed by target
        too.
        """
        sides = {}
        for system in self.verdict.systems:
            program = self.programs[system.target]
            if system.counts.passed or system.counts.failed:
                key = _Key(*program, system.target if program in ambiguous else "")
                sides[key] = self._side(system)
        return sides

    def _side(self, system: SystemResult) -> _Side:
        """Collects one system's run counts, coverage and failures in this campaign."""
        counts, expected = system.counts, system.target in self.verdict.expected
        covered = self._results.totals.of(system.target).coverage
        side = _Side(
            label(system.name, system.speedup),
            counts.passed + counts.failed,
            counts.failed,
            expected,
            covered,
            campaign=self._results.folder,
        )
        saved = SavedCampaign(self._results.folder, self.plan, self._results.totals)
        side.codes_without_failure = codes_without_failure(saved, [self.plan.target(system.target)])
        if not expected:
            side.warnings.update({warning.code: warning.counted.runs for warning in system.warnings})
        for group in split(self.verdict.groups):
            if seen := group.occurrences.get(system.target):
                side.groups.append(group)
                code = group.failure.signature.code
                first, runs = side.failures.get(code, (seen.notable[0], 0))
                side.failures[code] = (first, runs + seen.runs)
                side.codes.update(seen.impact | {code: seen.runs})
        return side


def compare(before: Path, after: Path) -> CampaignComparison:
    """Compare two campaigns' folders.  Raises UsageError."""
    old, new = _Campaign(before), _Campaign(after)
    ambiguous = {program for each in (old, new) for program, n in Counter(each.programs.values()).items() if n > 1}
    earlier, later = old.sides(ambiguous), new.sides(ambiguous)
    pairs = {key: (earlier.get(key, _Side()), later.get(key, _Side())) for key in later | earlier}
    failure_alpha = ALPHA / max(1, sum(len(one.failures | other.failures) for one, other in pairs.values()))
    alpha = ALPHA / max(1, sum(len(_commonly_timed_actions(*pair)) for pair in pairs.values()))
    had_failed = {key for key, side in earlier.items() if side.failures}
    systems = [
        _compare_system(key, *pair, failure_alpha if key in had_failed else math.inf, alpha)
        for key, pair in pairs.items()
    ]
    systems.sort(key=lambda system: ("worse", "inconclusive", "better", "same").index(system.result))
    inconclusive = [
        *(reason for system in systems for reason in system.inconclusive),
        *_inconclusive_reasons(earlier, new),
    ]
    if earlier and later and not {key.system for key in earlier} & {key.system for key in later}:
        inconclusive.insert(0, "the two campaigns have no system in common")
    failures = [failure for system in systems for failure in system.failures]
    old_total, new_total = _total(earlier.values()), _total(later.values())
    valid: Valid = True
    outcome = "warnings" if _later_warnings(systems) else "passed"
    if any(system.result == "worse" for system in systems):
        valid, outcome = False, "failed"
    elif inconclusive:
        valid, outcome = "unknown", "inconclusive"
    return CampaignComparison(
        before=str(before),
        after=str(after),
        valid=valid,
        outcome=outcome,
        summary=_summary(systems, inconclusive),
        systems=systems,
        inconclusive=inconclusive,
        notes=["the two plans have different targets or fault sets"] if _plans_differ(old.plan, new.plan) else [],
        failures=[failure for failure in failures if failure.change != "in both"],
        in_both=sum(failure.change == "in both" for failure in failures),
        times=[time for system in systems for time in system.times],
        alpha=alpha,
        coverage=(_coverage_summary(old_total, new_total), _coverage_summary(new_total, old_total)),
    )


def _compare_system(key: _Key, old: _Side, new: _Side, failure_alpha: float, alpha: float) -> SystemChange:
    """Compares one system in the two campaigns, at the significance levels `failure_alpha` and, for times, `alpha`."""
    name = new.name or old.name
    if new.name and old.name not in ("", key.system, new.name):
        name = f"{old.name} → {new.name}"
    codes = [*new.failures, *(code for code in old.failures if code not in new.codes)]
    failures = [_compare_failure(key, code, old, new, failure_alpha) for code in codes]
    times = [_compare_times(key, after, old, new, alpha) for after in _commonly_timed_actions(old, new)]
    inconclusive = []
    if not new.runs:
        inconclusive.append(f"the later campaign has no runs of {in_sentence(name)}")
    elif fault_types := sorted(old.covered.faults.keys() - new.covered.faults.keys()):
        inconclusive.append(f"only the earlier campaign tested {new.name} with {join_with_and(fault_types)} faults")
    is_fixed = old.failed and not new.failed and all(failure.change == "gone" for failure in failures)
    result: Literal["worse", "inconclusive", "better", "same"] = "same"
    if any(failure.worse for failure in failures) or any(time.result == "worse" for time in times):
        result = "worse"
    elif inconclusive:
        result = "inconclusive"
    elif is_fixed and failure_p_value(old.failed, old.runs, new.runs) < ALPHA:
        result = "better"
    unchanged = "No change was seen." if inconclusive else "No change."
    if not (old.runs and new.runs):
        unchanged = f"Only the {'later' if new.runs else 'earlier'} campaign tested this system."
    warnings = [
        WarningChange(name, code, old.warnings[code], new.warnings[code])
        for code in dict.fromkeys([*new.warnings, *old.warnings])
        if new.warnings[code] or (new.runs and code not in new.codes)  # with --fail-on, it is now a failure
    ]
    outcome = " ".join([*_changes(failures, times, new.covered.election), *map(str, warnings)]) or unchanged
    coverage = (_coverage_summary(old, new), _coverage_summary(new, old))
    return SystemChange(name, result, outcome, inconclusive, failures, times, coverage, warnings)


def _compare_failure(key: _Key, code: str, old: _Side, new: _Side, alpha: float) -> FailureChange:
    """Classifies the failure with this code by how it changed, and computes its p-value."""
    side, other = (new, old) if code in new.failures else (old, new)
    first, failed = side.failures[code]
    change: FailureStatus
    missing_tests = ""
    if side is new:
        change = "new"
    elif code in new.codes_without_failure:
        change = "still seen"
    elif new.runs:
        cause = cause_of(old.campaign, (each for each in old.groups if each.failure.signature.code == code), first)
        tested = retest(cause, failed, Exposure(old.runs, old.covered), Exposure(new.runs, new.covered))
        change, missing_tests = ("gone", "") if tested.is_enough else ("not tested enough", str(tested))
    else:
        change = "not run"
    failed_in_other, p_value = 0, failure_p_value(failed, side.runs, other.runs)
    if change == "still seen":
        p_value = 1.0
    if code in other.codes:
        change, failed_in_other, p_value = "in both", other.codes[code], 1.0
    return FailureChange(
        change=change,
        worse=change == "new" and not new.expected and p_value < alpha,
        guarantee=first.signature.guarantee,
        code=first.signature.code,
        message=first.message,
        impact=impact(first),
        system=key.system,
        bug=key.bug,
        expected=side.expected,
        failed=failed,
        runs=side.runs,
        failed_in_other=failed_in_other,
        runs_of_other=other.runs,
        p_value=p_value,
        folder=first.folder,
        missing_tests=missing_tests,
    )


def _changes(failures: list[FailureChange], times: list[ElectionTimeChange], election: ElectionKind) -> Iterator[str]:
    """Yields sentences about what changed for one system, the worst change first."""
    new = sorted((failure for failure in failures if failure.change == "new"), key=lambda failure: not failure.worse)
    if new:
        if new[0].worse:
            chance = ""
        elif new[0].expected:
            chance = " (expected)"
        else:
            chance = " (may be due to chance)"
        more = f" Plus {quantity(len(new) - 1, 'more new failure')}." if len(new) > 1 else ""
        yield f"New failure{chance}: {new[0].impact[0]}{more}"
    if slower := [describe_after(time.after) for time in times if time.result == "worse"]:
        yield f"{election.changes.capitalize()} are slower after {join_with_and(slower)}."
    if gone := [failure for failure in failures if failure.change == "gone"]:
        yield f"{quantity(len(gone), 'failure is', 'failures are')} gone."
    if still_seen := [failure for failure in failures if failure.change == "still seen"]:
        yield f"Still seen, but without failing a run: {still_seen[0].impact[0]}"
    if unseen := [failure for failure in failures if failure.change == "not tested enough"]:
        count = quantity(len(unseen), "failure was", "failures were")
        yield f"{count} not seen, but not tested enough: {unseen[0].missing_tests}."
    if shared := [failure for failure in failures if failure.change == "in both"]:
        yield f"Still failing: {shared[0].impact[0]}"


def _summary(systems: list[SystemChange], inconclusive: list[str]) -> str:
    """Returns the comparison's one-line verdict, which starts with FAILED, INCONCLUSIVE or PASSED."""
    worse = []
    for system in systems:
        regressions = sum(failure.worse for failure in system.failures)
        changes = [quantity(regressions, "new failure")] if regressions else []
        if any(time.result == "worse" for time in system.times):
            changes.append("slower elections")
        if changes:
            worse.append(f"{join_with_and(changes)} in {system.name}")
    if worse:
        return f"FAILED: {'; '.join(worse)}"
    failing = join_with_and([_still_fails(system) for system in systems if any(map(_persists, system.failures))])
    if inconclusive:
        return f"INCONCLUSIVE: {failing}, and {inconclusive[0]}" if failing else f"INCONCLUSIVE: {inconclusive[0]}"
    rare = sum(failure.change == "new" and not failure.expected for system in systems for failure in system.failures)
    chance = f", except for {quantity(rare, 'new failure')} that may be due to chance" if rare else ""
    if warnings := _later_warnings(systems):
        first = warnings[0]
        has = f"still has the {first.code} warning" if first.runs_before else f"has a new {first.code} warning"
        remarks = join_with_and(list(filter(None, [failing, f"{first.system} {has}"])))
        return f"PASSED WITH WARNINGS: no failure or election time got worse{chance}, but {remarks}"
    return f"PASSED: nothing got worse{chance}" + (f", but {failing}" if failing else "")


def _persists(failure: FailureChange) -> bool:
    """Returns True if the failure is unexpected, and occurred in both campaigns."""
    return failure.change == "in both" and not failure.expected


def _still_fails(system: SystemChange) -> str:
    """Returns a phrase such as "etcd still fails in 2 of 30 runs", about the later campaign."""
    later = system.coverage[1]
    return f"{system.name} still fails in {Rate(later.failed, later.runs)}"


def failure_p_value(failed: int, runs: int, other_runs: int) -> float:
    """Returns the probability that `failed` runs, picked at random from both campaigns, are all among one's `runs`.

    >>> round(failure_p_value(2, 10, 10), 4)  # 10/20 * 9/19
    0.2368
    """
    from scipy import stats

    sample_size = min(failed, runs)
    if not sample_size or not other_runs:
        return 1.0
    return math.exp(stats.hypergeom.logpmf(sample_size, runs + other_runs, runs, sample_size))


def _commonly_timed_actions(old: _Side, new: _Side) -> list[str]:
    """Returns the nemesis actions, such as "kill", after which both campaigns measured an election."""
    earlier, later = ({after for after, times in side.covered.elections.items() if times.count} for side in (old, new))
    return sorted(earlier & later)


def _compare_times(key: _Key, after: str, old_side: _Side, new_side: _Side, alpha: float) -> ElectionTimeChange:
    """Compares the two campaigns' election times after the nemesis action `after`, at significance level `alpha`."""
    old, new = old_side.covered.elections[after], new_side.covered.elections[after]
    p_value, result = classify_change(_sample(new), _sample(old), alpha)
    medians = (old.quantile(0.5), new.quantile(0.5))
    return ElectionTimeChange(key.system, after, *medians, old.count, new.count, p_value, result)


def _sample(histogram: Histogram) -> dict[float, int]:
    """Returns the histogram's counts, keyed by the middle of their bin in milliseconds."""
    return {10 ** ((index + 0.5) / BINS_PER_DECADE): count for index, count in histogram.bins.items()}


def _inconclusive_reasons(earlier: dict[_Key, _Side], new: _Campaign) -> Iterator[str]:
    """Yields the reasons why the comparison as a whole could miss a regression."""
    if not earlier:
        yield "the earlier campaign has no runs"
    if new.verdict.canary_missed:
        yield "the later campaign's self-test did not find its planted bug, so real failures may have been missed too"


def _plans_differ(old: CampaignPlan, new: CampaignPlan) -> bool:
    """Returns True if the plans have different targets or fault sets. Ignores target names and system file paths."""
    earlier, later = (
        [msgspec.structs.replace(target, name="", system=PurePath(target.system_name).name) for target in plan.targets]
        for plan in (old, new)
    )
    return (earlier, old.fault_sets) != (later, new.fault_sets)


def _total(sides: Iterable[_Side]) -> _Side:
    """Returns the summed run counts and coverage of several systems in one campaign."""
    total = _Side()
    for side in sides:
        total.runs, total.failed = total.runs + side.runs, total.failed + side.failed
        total.covered.add(side.covered)
    return total


def _coverage_summary(side: _Side, other: _Side) -> CoverageSummary:
    """Summarizes what `side` covered, including the faults that `other` never injected."""
    covered, only = side.covered, sorted(_injected(side.covered) - _injected(other.covered))
    return CoverageSummary(side.runs, side.failed, covered.verified(), covered.epochs, only)


def _injected(covered: Coverage) -> set[str]:
    """Returns every verified fault type with its target, such as "kill (leader)"."""
    return {f"{fault_type} ({target})" for fault_type, targets in covered.faults.items() for target in targets}
