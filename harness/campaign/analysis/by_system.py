"""A campaign's results by system: each system's verdict, and its distinct failures.

A *system* here is a target of the plan, since two targets may be two releases of one program, or two configurations.
The runs of a target and of its fast variant (with shortened timeouts) are counted separately. They share their
failures, and each failure has a separate rate for each of them.

A *failure* is one or more of the journal's groups (`related_groups`).

A rate is shown only next to what it counts. "Lost 35 of 164 writes" describes one run, so it never gets a rate.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from onethrone.checker import catalog
from onethrone.checker.conclusions.insufficient_testing import NO_CHANGE
from onethrone.checker.conclusions.summary import Untestable
from onethrone.checker.history.custom import PREFIX
from onethrone.checker.model.ledger import LOST_WRITE
from onethrone.checker.model.results import Severity
from onethrone.checker.model.wording import describe_cluster
from onethrone.checker.text.plural import join_with_and
from onethrone.harness.campaign.analysis.failure_groups import FailureGroup, Occurrences
from onethrone.harness.campaign.analysis.failure_order import Familiarity, badness, familiarity, worst_code
from onethrone.harness.campaign.analysis.related_groups import failures_among, origin, split
from onethrone.harness.campaign.analysis.run_list import RunList
from onethrone.harness.campaign.analysis.totals import Totals, quantity
from onethrone.harness.campaign.jobs.outcome import Failure
from onethrone.harness.campaign.jobs.warning_counts import WarningCount
from onethrone.harness.campaign.planning.plan import VIOLATION, CampaignPlan, fault_sets_of, system_label
from onethrone.harness.plan import warning_policy
from onethrone.harness.systems.notation import FILE

_WORDS = ("failed", "inconclusive", "expected", "passed")


class Rate(NamedTuple):
    """How many of a target's runs failed."""

    failed: int
    runs: int
    speedup: float = 1

    def __str__(self) -> str:
        return f"{self.failed:,} of {quantity(self.runs, 'run')}{self.qualifier}"

    @property
    def qualifier(self) -> str:
        """The words that follow "runs" if the runs had shortened timeouts, with a leading space."""
        return "" if self.speedup == 1 else " with shortened timeouts"

    def describe_for(self, system: str) -> str:
        """Returns the rate together with the system's name, such as "2 of 30 runs of etcd"."""
        if self.failed == self.runs == 1:
            return f"1 run of {in_sentence(system)}{self.qualifier}"
        return f"{self.failed:,} of {quantity(self.runs, 'run')} of {in_sentence(system)}{self.qualifier}"


def describe_rates(rates: Iterable[Rate], *, has_fast_variant: bool = False) -> str:
    """Joins the nonzero rates into text, such as "1 of 2 runs with normal timeouts".

    Normal timeouts are named if another rate is for shortened timeouts, or if the system `has_fast_variant`, because
    the system's total of runs is then higher.
    """
    nonzero = [rate for rate in rates if rate.failed]
    normal = " with normal timeouts" if has_fast_variant or any(rate.qualifier for rate in nonzero) else ""
    return join_with_and([str(rate) if rate.qualifier else f"{rate}{normal}" for rate in nonzero])


class ImpactRate(NamedTuple):
    """How often a failure had one kind of impact."""

    guarantee: str
    code: str
    title: str
    """Such as "Committed values were lost"."""
    rates: tuple[Rate, ...]
    """One for each rate of the failure."""

    def __str__(self) -> str:
        return f"{self.title} in {describe_rates(self.rates)}."


class SystemFailure(NamedTuple):
    """One way in which a system failed."""

    targets: tuple[str, ...]
    """The name of a target, followed by the names of its fast variants."""
    name: str
    """The system's display name, as in `SystemResult`."""
    expected: bool
    groups: tuple[FailureGroup, ...]
    rates: tuple[Rate, ...]
    impact: tuple[ImpactRate, ...]
    """The worst first."""
    first: Failure
    """The first run with this failure."""
    worst: Failure
    """The first run with the worst impact."""
    is_still_failing: bool = False
    """True if the previous campaign had this failure too."""

    @property
    def familiarity(self) -> Familiarity:
        """The reasons why this failure is no news."""
        return familiarity(self.worst, is_still_failing=self.is_still_failing)._replace(is_expected=self.expected)

    @property
    def own_groups(self) -> list[FailureGroup]:
        """The groups that this system hit first. Two releases may share a group, but only the first owns its id and
        shrink.
        """
        return [group for group in self.groups if group.target in self.targets]

    @property
    def id(self) -> str:
        """The failure's name in commands, such as "g1". Empty if it has no group of its own."""
        return next((group.id for group in self.own_groups), "")

    @property
    def probes(self) -> set[str]:
        """The probes during which this system's runs had the failure."""
        seen = (each for group in self.groups for target, each in group.occurrences.items() if target in self.targets)
        return {probe for each in seen for probe in each.probes}

    @property
    def beginning(self) -> str:
        """The title of its first run's first violation."""
        return _title(self.first.signature.guarantee, self.first.signature.code, self.first)

    @property
    def bug(self) -> str:
        """The name of the planted bug in the failing runs, or an empty string if there is none."""
        return self.first.signature.bug

    @property
    def severity(self) -> Severity | None:
        """The severity of the worst violation, or None if the failure was saved without violation codes."""
        return catalog.severity_of(worst_code(self.worst))

    @property
    def rate(self) -> str:
        """How often the failure occurred, as text such as "2 of 30 runs"."""
        return describe_rates(self.rates, has_fast_variant=len(self.targets) > 1)

    @property
    def runs(self) -> int:
        """The number of runs with this failure, with normal and shortened timeouts together."""
        return sum(rate.failed for rate in self.rates)


class SystemWarning(NamedTuple):
    """The warnings with one code in the runs of one target."""

    target: str
    name: str
    """The system's display name, as in `SystemResult`."""
    code: str
    counted: WarningCount
    rate: Rate
    """How many of the target's runs had this warning."""

    @property
    def worst(self) -> str:
        """A sentence on what happened in the worst run with this warning, or else the warning's general title."""
        title = catalog.title_of(self.code) or self.code
        return self.counted.worst or f"{title[:1].upper()}{title[1:]}."

    @property
    def frequency(self) -> str:
        """Text that says how many runs had this warning, and their total of lost writes unless `worst` says it all."""
        counted = self.counted
        text = f"Seen in {self.rate.describe_for(self.name)}."
        if counted.lost and (counted.runs > 1 or not counted.worst):
            text += f" Total of these runs: {counted.lost:,} of {counted.acknowledged:,} acknowledged writes lost."
        return text

    @property
    def text(self) -> str:
        """`worst` and `frequency`, with a label that keeps the worst run's numbers apart from the totals."""
        label = "Worst run: " if self.counted.runs > 1 and self.counted.worst else ""
        return f"{label}{self.worst} {self.frequency}"

    def __str__(self) -> str:
        return f"{self.code}: {self.text}"


def warning_rank(warning: SystemWarning) -> tuple[object, ...]:
    """Returns a sort key that puts the worst warning first."""
    rank = catalog.impact_rank(catalog.guarantee_of(warning.code, [warning.counted.guarantee]) or "", warning.code)
    return warning.counted.is_environment, rank, warning.rate.speedup, [-part for part in warning.counted.extent]


class SystemResult(NamedTuple):
    """The verdict and run counts of one target."""

    target: str
    name: str
    """Such as "etcd 3.4.23".  It includes the planted bug, and the target if that tells two systems apart."""
    bug: str
    counts: RunList
    word: str
    """"passed", "failed", "inconclusive", or "expected": it failed, as the plan expects."""
    outcome: str
    """Sentences that say how the system failed, why it is inconclusive, or that no guarantee was violated."""
    untestable: Untestable
    speedup: float
    """What its timeouts are divided by."""
    lacks_failover: bool = False
    """True if the system passed, but none of its runs tested a failover, with any timeouts."""
    tested_too_little: bool = False
    """True if the system is inconclusive for its experiments, or as no run tested a failover or membership change."""

    @property
    def rate(self) -> Rate:
        """How many of the runs failed."""
        return Rate(self.counts.failed, self.counts.completed, self.speedup)

    @property
    def status(self) -> str:
        """The verdict that people see: `word`, or "warnings" for a system that passed with warnings."""
        return "warnings" if self.word == "passed" and self.counts.warnings else self.word

    @property
    def warnings(self) -> list[SystemWarning]:
        """The warnings of the system's runs, one per code, the worst first."""
        runs = self.counts.checked_for_warnings
        listed = (
            SystemWarning(self.target, self.name, code, count, Rate(count.runs, runs, self.speedup))
            for code, count in self.counts.warnings.items()
        )
        return sorted(listed, key=warning_rank)

    @property
    def checked(self) -> str:
        """A sentence that lists the guarantees that held. Empty unless the system passed and they were recorded."""
        runs, most = self.counts.checked, max(self.counts.checked.values(), default=0)
        if self.word != "passed" or not most:
            return ""
        held = [
            name if runs[name] == most else f"{name} (tested in {runs[name]:,} of {most:,} runs)"
            for name in catalog.in_order(runs)
            if runs.get(name)
        ]
        return f"Guarantees that held: {join_with_and(held)}."

    @property
    def facts(self) -> list[str]:
        """Sentences that apply whatever the verdict is: findings that are not failures, and the longest times."""
        downtimes = [f"Downtime: {line}." for line in self.counts.downtime_lines]
        return [text for text in (self.counts.remarks, *downtimes, self.counts.longest.sentence) if text]

    @property
    def writes_unchecked(self) -> bool:
        """True if the system passed, although no run checked for lost writes."""
        counts = self.counts
        is_counted = counts.lost_writes_counted or LOST_WRITE in counts.warnings or LOST_WRITE in counts.accepted
        has_writes = catalog.election_of(counts.checked).tests_servers
        return bool(self.checked) and has_writes and not (is_counted or "durability" in counts.checked)

    @property
    def label(self) -> str:
        """The system's name, followed by its speedup if it had shortened timeouts."""
        return label(self.name, self.speedup)


def label(name: str, speedup: float) -> str:
    """Returns a system's name for a table row, such as "etcd" or "etcd (10x shorter timeouts)"."""
    return name if speedup == 1 else f"{name} ({speedup:g}x shorter timeouts)"


def variants_by_name(systems: Iterable[SystemResult]) -> dict[str, list[SystemResult]]:
    """Groups the results of each target and its fast variants under their system's name, in the same order."""
    variants: dict[str, list[SystemResult]] = {}
    for system in systems:
        variants.setdefault(system.name, []).append(system)
    return variants


def combined_rate(systems: Collection[SystemResult]) -> Rate:
    """Returns how many of these targets' completed runs failed, as one `Rate`.

    Its speedup is the lowest of the targets that completed a run, so it is 1 if any of them had normal timeouts.
    """
    speedup = min((system.speedup for system in systems if system.counts.completed), default=1)
    failed, runs = sum(each.counts.failed for each in systems), sum(each.counts.completed for each in systems)
    return Rate(failed, runs, speedup)


def combined_rate_note(systems: Collection[SystemResult]) -> str:
    """Returns a remark to follow a `combined_rate` that adds up runs with normal and shortened timeouts, or else "".

    Reports also show the two rates separately, and the numbers would otherwise seem to disagree.
    """
    is_mixed = len({system.speedup == 1 for system in systems if system.counts.completed}) > 1
    return " (normal and shortened timeouts combined)" if is_mixed else ""


def impact(failure: Failure) -> list[str]:
    """Returns sentences about a failed run's impact, worst first, or else the title of its first violation."""
    return failure.impact or [f"{_title(failure.signature.guarantee, failure.signature.code, failure)}."]


def _title(guarantee: str, code: str, example: Failure) -> str:
    """Returns the capitalized title of a violation type, in the terms of the system that had the `example` failure."""
    words = example.words
    owner = "your custom" if code.startswith(PREFIX) else "the"
    unknown = f"{owner} guarantee {guarantee} was violated"
    own = {"epoch": words.epoch, "leader": words.leader, "leaders": words.leaders}
    own["an epoch"] = f"{'an' if words.epoch[0] in 'aeiou' else 'a'} {words.epoch}"
    title = re.sub(r"\b(an epoch|epoch|leaders?)\b", lambda word: own[word[0]], catalog.title_of(code)) or unknown
    return f"{title[0].upper()}{title[1:]}"


def speedups(plan: CampaignPlan) -> dict[str, float]:
    """Maps each target's name to the factor by which its timeouts are divided."""
    return {target.name: target.speedup or 1 for target in plan.targets}


def variant_groups(plan: CampaignPlan, totals: Totals) -> list[tuple[str, ...]]:
    """Returns one tuple of target names per system: the original target, followed by its fast variants."""
    originals = {target.name: target.original for target in plan.targets}
    same: dict[str, list[str]] = {}
    for name in dict.fromkeys([*(target for target, _ in totals.by_target), *originals]):
        same.setdefault(originals.get(name, name), []).append(name)
    # False sorts before True, so the original target comes first.
    return [tuple(sorted(targets, key=original.__ne__)) for original, targets in same.items()]


def in_sentence(name: str) -> str:
    """Returns a system's display name for use after "a run of", where a bare "onethrone" would read as this tool."""
    first, space, rest = name.partition(" ")
    return describe_cluster(first) + space + rest


def names(plan: CampaignPlan, totals: Totals) -> dict[str, str]:
    """Maps each target's name to its system's display name. A target and its fast variants share that name."""
    planned = {
        each.name: system_label(each.system) if each.system.endswith(FILE) else each.system_name
        for each in plan.all_targets
    }
    bugs = {target.name: target.ensemble.bug for target in plan.all_targets} | totals.planted
    labels = {}
    for same in variant_groups(plan, totals):
        versions = [totals.of(target).system for target in same if totals.of(target).system]
        system, bug = max(versions, key=len, default=planned.get(same[0], same[0])), bugs.get(same[0])
        labels[same] = f"{system} with the planted bug {bug}" if bug else system
    uses = Counter(labels.values())
    return {
        target: name if uses[name] == 1 else f"{name} ({same[0]})" for same, name in labels.items() for target in same
    }


def failures(plan: CampaignPlan, totals: Totals, still_failing: Collection[SystemFailure] = ()) -> list[SystemFailure]:
    """Returns all distinct failures, the new ones first (`failure_order`), and among equals the most frequent.

    `still_failing` are those of the failures that the previous campaign had too.
    """
    labels, expected, distinct = names(plan, totals), targets_expecting_violation(plan), []
    completed = {
        target: Rate(0, runs.completed, speedups(plan).get(target, 1)) for target, runs in counts(plan, totals).items()
    }
    for same in variant_groups(plan, totals):
        for groups in failures_among(split(totals.groups.values()), same):
            seen = {target: [(g, g.occurrences[target]) for g in groups if target in g.occurrences] for target in same}
            rows = [(completed[target], seen[target]) for target in same if seen[target]]
            rates = tuple(rate._replace(failed=min(rate.runs, _failed_runs(row))) for rate, row in rows)
            notable = [failure for group in groups for failure in _notable(group, same)]
            worst = min(notable, key=lambda failure: (badness(failure), not failure.folder))
            name, harm = labels[same[0]], _impact_rates(rows, worst)
            found = SystemFailure(same, name, same[0] in expected, groups, rates, harm, notable[0], worst)
            distinct.append(found._replace(is_still_failing=found in still_failing))
    return sorted(distinct, key=lambda failure: (failure.familiarity, badness(failure.worst), -failure.runs))


_Seen = list[tuple[FailureGroup, Occurrences]]
"""The runs of one target that belong to a failure, by group."""


def _failed_runs(seen: _Seen) -> int:
    """Returns the number of failed runs in these groups. Groups that were split from one group share runs, so count
    once.
    """
    runs: Counter[str] = Counter()
    for group, each in seen:
        runs |= Counter({origin(group): each.runs})
    return runs.total()


def _impact_rates(rows: list[tuple[Rate, _Seen]], worst: Failure) -> tuple[ImpactRate, ...]:
    """Returns the rates of each kind of impact of a failure, the worst first. `rows` has an entry per target."""
    counted = [sum((_impact_counts(*each) for each in seen), Counter[tuple[str, str]]()) for _, seen in rows]
    kinds = sorted(dict.fromkeys(kind for runs in counted for kind in runs), key=lambda k: catalog.impact_rank(*k))
    return tuple(
        ImpactRate(
            *kind,
            _title(*kind, worst),
            tuple(rate._replace(failed=runs[kind]) for (rate, _), runs in zip(rows, counted, strict=True)),
        )
        for kind in kinds
    )


def _impact_counts(group: FailureGroup, seen: Occurrences) -> Counter[tuple[str, str]]:
    """Counts a target's runs in one failure group, by (guarantee, violation code)."""
    signature = group.failure.signature
    others = {
        (group.failure.guarantee_of(code) or code.removeprefix(PREFIX), code): n for code, n in seen.impact.items()
    }
    if origin(group) != group.id:  # its runs need not all have its signature's code
        return Counter(others)
    first = {(signature.guarantee, signature.code): seen.runs - seen.without_first}
    return Counter({kind: n for kind, n in others.items() if kind[1] != signature.code} | first)


def results(
    plan: CampaignPlan, totals: Totals, distinct: Collection[SystemFailure], canary_missed: bool
) -> list[SystemResult]:
    """Returns the verdict of each target. Failed systems come first, in the order of `distinct`, next to their
    variants.
    """
    labels, factors = names(plan, totals), speedups(plan)
    ours = {target.name for target in plan.targets if target.system_name == plan.canary.system}
    rows = []
    for target, runs in counts(plan, totals).items():
        bug, expected = totals.planted.get(target, ""), target in targets_expecting_violation(plan)
        speedup = factors.get(target, 1)
        if runs.failed:
            its_failures = [failure for failure in distinct if target in failure.targets]
            word = "expected" if expected else "failed"
            outcome = describe_failures(its_failures, runs.completed, speedup)
        elif runs.promoted and not expected:
            word, outcome = "failed", f"Its runs had warnings that --fail-on names: {join_with_and(runs.promoted)}."
        elif runs.with_errors and plan.fail_on_reported_errors and not expected:
            word, outcome = "failed", describe_errors(runs)
        elif reason := _why_inconclusive(runs, bool(bug) or expected, target in ours and canary_missed):
            word, outcome = "inconclusive", reason
        else:
            word, outcome = "passed", describe_passed(runs)
        if runs.with_errors and word != "failed":
            outcome += f" {describe_errors(runs)}"
        untestable = totals.untestable.get(target, Untestable())
        rows.append(SystemResult(target, labels[target], bug, runs, word, outcome, untestable, speedup))
    rows = [_require_enough_testing(plan, totals, _require_experiments(plan, totals, row), rows) for row in rows]
    return _in_order(rows, [*(failure.name for failure in distinct), *labels.values()])


def _require_experiments(plan: CampaignPlan, totals: Totals, row: SystemResult) -> SystemResult:
    """Returns `row`, but makes a target that has not failed inconclusive if its experiments do not let it pass."""
    counts = totals.experiments.get(row.target)
    if counts is None or row.word in ("failed", "expected"):
        return row
    why = counts.why_inconclusive(in_sentence(row.name))
    if counts.failed and not totals.of(row.target, plan.fast_variant(row.target) or row.target).failed:
        why = f"{quantity(counts.failed, 'experiment')} on {in_sentence(row.name)} failed, but no saved run shows that"
    if why is None:
        return row
    return row._replace(word="inconclusive", outcome=f"{why[0].upper()}{why[1:]}.", tested_too_little=True)


def _require_enough_testing(
    plan: CampaignPlan, totals: Totals, row: SystemResult, rows: list[SystemResult]
) -> SystemResult:
    """Returns `row`, but makes a passed system inconclusive if none of its runs tested a failover or membership change.

    The runs of all its variants in `rows` count. A membership change is required only if runs requested one. If the
    user chose the fault types, they need not cause a failover, so a missing failover may only add a remark.
    Each code that `--fail-on` names must have been tested too.
    """
    variants = [other.counts for other in rows if other.name == row.name]
    untested = row.counts.untested_codes(warning_policy.of_plan(plan))
    for runs in (runs for runs in variants if runs.completed):
        untested = [code for code in runs.untested_codes(warning_policy.of_plan(plan)) if code in untested]
    if row.word == "passed" and untested:
        outcome = f"No run of {in_sentence(row.name)} tested {join_with_and(untested)}, which --fail-on names."
        return row._replace(word="inconclusive", outcome=outcome, tested_too_little=True)
    if row.word == "passed" and row.counts.without_change and not any(runs.with_change for runs in variants):
        return row._replace(
            word="inconclusive",
            outcome=f"In every run of {in_sentence(row.name)}, {NO_CHANGE.message}.",
            tested_too_little=True,
        )
    if row.word != "passed" or not row.counts.passed or any(runs.passed > runs.without_failover for runs in variants):
        return row
    # The experiments of a sweep force failovers, but the one passed run that is kept may have had no fault.
    of_system = (totals.experiments.get(other.target) for other in rows if other.name == row.name)
    if any(counts and counts.sweep_finished > counts.untested for counts in of_system):
        return row
    why = next(filter(None, (runs.why_no_failover for runs in variants)), "")
    fault_sets = [name for target in plan.targets if target.name == row.target for name in fault_sets_of(plan, target)]
    if why or any(plan.fault_sets.get(name) == () for name in fault_sets):
        if why:
            outcome = f"In every run of {in_sentence(row.name)}, {why}."
        else:
            outcome = f"No run of {in_sentence(row.name)} tested a failover, so the campaign needs more time."
        return row._replace(word="inconclusive", outcome=outcome, tested_too_little=True)
    return row._replace(outcome=f"{row.outcome} No failover was tested.", lacks_failover=True)


def _in_order(rows: list[SystemResult], order: list[str]) -> list[SystemResult]:
    """Sorts the results by each system's worst verdict, then by the names in `order`, and then by speedup."""

    def worst_of_variants(row: SystemResult) -> int:
        return min(_WORDS.index(other.word) for other in rows if other.name == row.name)

    return sorted(rows, key=lambda row: (worst_of_variants(row), order.index(row.name), row.speedup))


def targets_expecting_violation(plan: CampaignPlan) -> frozenset[str]:
    """Returns the names of the targets that expect a violation."""
    return frozenset(target.name for target in plan.all_targets if target.expect == VIOLATION)


def counts(plan: CampaignPlan, totals: Totals) -> dict[str, RunList]:
    """Maps each target's name to the summed counts of its runs, including targets without any run."""
    targets = [*(name for name, _ in totals.by_target), *(target.name for target in plan.targets)]
    return {name: totals.of(name) for name in dict.fromkeys(targets)}


def worst_impact(of_system: Sequence[SystemFailure], speedup: float | None = None) -> tuple[str, int]:
    """Returns the title of the first failure's worst impact, and the number of runs that had that impact.

    If `speedup` is given, only runs with that speedup count.
    """
    rates = [
        (each, rate.failed)
        for failure in of_system
        for each in failure.impact
        for rate in each.rates
        if rate.failed and speedup in (None, rate.speedup)
    ]
    worst = rates[0][0]
    return worst.title, sum(failed for each, failed in rates if each.code == worst.code)


def describe_failures(failures: list[SystemFailure], completed: int, speedup: float | None = None) -> str:
    """Returns sentences with the impact of a system's first failure, the runs that had it, and a count of the rest.

    The number of runs is omitted if only one run was `completed`. If `speedup` is given, only runs whose timeouts were
    shortened by that factor count. If no failure matches, the text is "A guarantee was violated."
    """
    here = [each for each in failures if any(rate.failed and speedup in (None, rate.speedup) for rate in each.rates)]
    if not here:  # there are more groups than `GROUPS_MAX`
        return "A guarantee was violated."
    title, runs = worst_impact(here, speedup)
    often = "" if completed == 1 else f" in {quantity(runs, 'run')}"
    # Two bugs with the same worst impact are both in `runs` already.
    uncounted = [failure for failure in here if title not in (each.title for each in failure.impact[:1])]
    others = f" It also had {quantity(len(uncounted), 'other failure')}." if uncounted else ""
    return f"{title}{often}.{others}"


def describe_passed(runs: RunList) -> str:
    """Says that these runs had no violations, how many of them had warnings, and which."""
    if runs.warnings:
        codes = ", ".join(sorted(runs.warnings))
        return f"No violations were found, but {quantity(runs.any_with_warnings, 'run')} had warnings ({codes})."
    return "No violations were found."


def describe_errors(runs: RunList) -> str:
    """Says in how many of these runs the servers logged errors.

    That can be more than the number of runs beside it, which leaves out the aborted and the repeated ones.
    """
    unfinished = runs.unfinished_with_errors
    including = f", including {unfinished} that did not complete" if unfinished else ""
    return f"The servers logged errors in {quantity(runs.with_errors, 'run')}{including}."


def describe_inconclusive(runs: RunList) -> str:
    """Says how many of these runs were inconclusive, and in how many the harness was at fault."""
    harness = f" Onethrone or its hosts failed in {quantity(runs.harness, 'run')}." if runs.harness else ""
    return f"{quantity(runs.inconclusive, 'run was', 'runs were')} inconclusive.{harness}"


def _why_inconclusive(runs: RunList, should_fail: bool, canary_missed: bool) -> str | None:
    """Returns why a system without a violation is inconclusive, or None if it passed."""
    if not runs.completed:
        return "No run completed."
    if runs.inconclusive:
        return describe_inconclusive(runs)
    if runs.suspected.runs and not runs.suspected.repeated:
        return "A run with shortened timeouts found a violation, and has not been rerun with your normal timeouts yet."
    if should_fail:
        return "A violation was expected, but none was found."
    return "No violations were found, but the self-test also missed its planted bug." if canary_missed else None


def _notable(group: FailureGroup, targets: Collection[str]) -> list[Failure]:
    """Returns the group's example failures (`Occurrences.notable`) for these targets."""
    return [failure for name, seen in group.occurrences.items() if name in targets for failure in seen.notable]
