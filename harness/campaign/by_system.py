"""A campaign's results by system: how each one fared, and its distinct failures.

A *system* here is a target of the plan, since two targets may be two releases of one program, or two sets of its
settings.  Its runs on hosts and its simulated runs are counted separately.

The journal groups runs by their first violation.  One bug often breaks several promises in one run, in an order
that varies.  So two groups of a system are one *failure* if the first violation of one also occurred in a run of the
other:

    g1  epoch-decreased, then two-leaders and lost-write     one failure: "Lost 35 of 164 acknowledged writes."
    g2  two-leaders
    g3  no-leader                                            another
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator
from typing import NamedTuple

from onethrone.checker import catalog
from onethrone.checker.election_kinds import THROUGH_LEASE
from onethrone.checker.plural import join_with_and
from onethrone.checker.results import Severity
from onethrone.checker.summary import Untestable
from onethrone.harness.campaign.journal import BACKENDS, HOSTS, SIMULATOR
from onethrone.harness.campaign.outcome import Failure
from onethrone.harness.campaign.plan import VIOLATION, CampaignPlan, system_label
from onethrone.harness.campaign.preference import Growth
from onethrone.harness.campaign.totals import FailureGroup, RunCounts, Totals, quantity
from onethrone.harness.systems.notation import FILE

WHERE = {HOSTS: "on hosts", SIMULATOR: "in the simulator"}
_WORDS = ("invalid", "unknown", "expected", "valid")


class Rate(NamedTuple):
    """How many of a system's runs failed, on one backend."""

    backend: str
    failed: int
    runs: int

    def __str__(self) -> str:
        noun = "simulated run" if self.backend == SIMULATOR else "run"
        return f"{self.failed:,} of {quantity(self.runs, noun)}"

    @property
    def phrase(self) -> str:
        """The rate as it follows "failed in"."""
        return "its only run" if self == (HOSTS, 1, 1) else str(self)


class SystemFailure(NamedTuple):
    """One way in which a system failed."""

    target: str
    name: str
    """What people call the system, as in `SystemResult`."""
    expected: bool
    groups: tuple[FailureGroup, ...]
    rates: tuple[Rate, ...]
    first: Failure
    worst: Failure
    """The first run, and the one with the worst damage."""

    @property
    def bug(self) -> str:
        return self.first.signature.bug

    @property
    def damage(self) -> list[str]:
        """What the worst run broke, in sentences, worst first."""
        return damage(self.worst)

    @property
    def severity(self) -> Severity | None:
        """None for a failure of a version without codes."""
        return catalog.severity_of(_worst_code(self.worst))

    @property
    def rate(self) -> str:
        """Such as "2 of 3 runs and 40 of 812 simulated runs"."""
        return " and ".join(rate.phrase for rate in self.rates)


class SystemResult(NamedTuple):
    """The runs of one system on one backend."""

    target: str
    backend: str
    name: str
    """Such as "etcd 3.4.23".  It includes the planted bug, and the target if that tells two systems apart."""
    bug: str
    counts: RunCounts
    word: str
    """"valid", "invalid", "unknown", or "expected": it failed, as the plan expects."""
    outcome: str
    """How it failed, or why it is unknown, or that no promise was broken; in sentences."""
    untestable: Untestable
    growth: Growth | None = None
    """Of its coverage on hosts; None if no pair was counted."""

    @property
    def rate(self) -> Rate:
        return Rate(self.backend, self.counts.invalid, self.counts.completed)

    @property
    def checked(self) -> str:
        """For a valid system, the promises that held and those that no run checked; empty if that was not recorded."""
        promises = catalog.promises_of(catalog.election_of(self.counts.checked))
        runs = {name: self.counts.checked.get(name, 0) for name in promises}
        runs |= {name: n for name, n in self.counts.checked.items() if name not in catalog.promises()}  # custom ones
        if self.word != "valid" or not (most := max(runs.values())):
            return ""
        held = [name if n == most else f"{name} (tested in {n:,} of {most:,} runs)" for name, n in runs.items() if n]
        unchecked = join_with_and([name for name, n in runs.items() if not n and name not in self.untestable.promises])
        return f"Held: {join_with_and(held)}." + (f" Not checked: {unchecked}." if unchecked else "")

    @property
    def facts(self) -> list[str]:
        """Sentences that hold whatever its verdict: its remarks, its longest times, and what could not be tested."""
        return [text for text in (self.counts.remarks, self.counts.longest.sentence, self.untestable.sentence) if text]

    @property
    def checked_lease(self) -> bool:
        """Whether its valid runs had a lease."""
        return catalog.election_of(self.counts.checked) == THROUGH_LEASE

    @property
    def writes_unchecked(self) -> bool:
        """Whether it is valid although no run looked for lost writes."""
        return bool(self.checked) and not self.checked_lease and "durability" not in self.counts.checked

    @property
    def label(self) -> str:
        """The name, and whether it was simulated."""
        return f"{self.name}, simulated" if self.backend == SIMULATOR else self.name


def damage(failure: Failure) -> list[str]:
    """What a run broke, in sentences, worst first.  Of an earlier version's run, only the first violation is known."""
    signature = failure.signature
    title = catalog.title_of(signature.code) or f"the promise {signature.promise} broke"
    return failure.damage or [f"{title[0].upper()}{title[1:]}."]


def names(plan: CampaignPlan, totals: Totals) -> dict[str, str]:
    """What people call each target's system."""
    systems = {target: target for _, target, _ in totals.by_target}
    for each in plan.targets:
        systems[each.name] = system_label(each.system) if each.system.endswith(FILE) else each.system_name
    systems |= totals.systems
    bugs = {target.name: target.ensemble.bug for target in plan.targets} | totals.planted
    labels = {
        target: f"{system} with the planted bug {bugs[target]}" if bugs.get(target) else system
        for target, system in systems.items()
    }
    uses = Counter(labels.values())
    return {target: label if uses[label] == 1 else f"{label} ({target})" for target, label in labels.items()}


def failures(plan: CampaignPlan, totals: Totals) -> list[SystemFailure]:
    """All distinct failures: unexpected ones first, real before planted, then by severity, then the most frequent."""
    runs, labels, expected = counts(plan, totals), names(plan, totals), expecting(plan)
    distinct = []
    for target, name in labels.items():
        for groups in _related([group for group in totals.groups.values() if _notable(group, target)], target):
            failed = {backend: sum(_runs(group, backend, target) for group in groups) for backend in BACKENDS}
            rates = tuple(Rate(backend, n, runs[backend, target].completed) for backend, n in failed.items() if n)
            notable = [failure for group in groups for failure in _notable(group, target)]
            worst = min(notable, key=lambda failure: (badness(failure), not failure.folder))
            distinct.append(SystemFailure(target, name, target in expected, groups, rates, notable[0], worst))
    return sorted(distinct, key=lambda f: (f.expected, bool(f.bug), badness(f.worst), -f.rates[0].failed))


def results(
    plan: CampaignPlan, totals: Totals, distinct: Collection[SystemFailure], canary_missed: Collection[str]
) -> list[SystemResult]:
    """A result for each system and backend: the failed ones first, in the order of `distinct`."""
    labels = names(plan, totals)
    ours = {target.name for target in plan.targets if target.system_name == plan.canary.system}
    rows = []
    for (backend, target), runs in counts(plan, totals).items():
        its_failures = [f for f in distinct if f.target == target and any(rate.backend == backend for rate in f.rates)]
        bug, expected = totals.planted.get(target, ""), target in expecting(plan)
        if runs.invalid:
            word, outcome = "expected" if expected else "invalid", _describe_failures(its_failures)
        elif runs.with_errors and plan.fail_on_reported_errors and not expected:
            word, outcome = "invalid", f"Its servers reported errors in {quantity(runs.with_errors, 'run')}."
        elif doubt := _doubt(runs, bool(bug) or expected, target in ours and backend in canary_missed):
            word, outcome = "unknown", doubt
        else:
            word, outcome = "valid", "No promise was broken."
        if runs.with_errors and word != "invalid":
            outcome += f" Its servers reported errors in {quantity(runs.with_errors, 'run')}."
        untestable = totals.untestable.get(target, Untestable()) if backend == HOSTS else Untestable()
        growth = totals.pairs[target].growth() if backend == HOSTS else None
        rows.append(SystemResult(target, backend, labels[target], bug, runs, word, outcome, untestable, growth))
    order = [*(failure.target for failure in distinct), *labels]
    return sorted(rows, key=lambda row: (_WORDS.index(row.word), order.index(row.target), row.backend))


def expecting(plan: CampaignPlan) -> frozenset[str]:
    """The targets that expect a violation."""
    return frozenset(target.name for target in plan.targets if target.expect == VIOLATION)


def counts(plan: CampaignPlan, totals: Totals) -> dict[tuple[str, str], RunCounts]:
    """By backend and target.  A target without any run is there too."""
    sums = {(backend, name): totals.of(backend=backend, target=name) for backend, name, _ in totals.by_target}
    for target in plan.targets:
        if not any((backend, target.name) in sums for backend in BACKENDS):
            sums[HOSTS if HOSTS in target.on and plan.hosts.ensembles else SIMULATOR, target.name] = RunCounts()
    return sums


def _describe_failures(its_failures: list[SystemFailure]) -> str:
    if not its_failures:  # there are more groups than `GROUPS_MAX`
        return "It broke a promise."
    others = f" It failed in {quantity(len(its_failures) - 1, 'other way')}, too." if len(its_failures) > 1 else ""
    return " ".join(its_failures[0].damage[:2]) + others


def _doubt(runs: RunCounts, should_fail: bool, canary_missed: bool) -> str:
    """Why a system that broke no promise is not valid; empty if it is."""
    if not runs.completed:
        return "No run was completed."
    if runs.unknown:
        harness = f" The harness failed in {runs.harness}." if runs.harness else ""
        return f"{quantity(runs.unknown, 'run')} showed too little to tell.{harness}"
    if should_fail:
        return "It should have failed, and did not."
    return "No promise was broken, but the planted test bug was missed too." if canary_missed else ""


def _related(groups: list[FailureGroup], target: str) -> Iterator[tuple[FailureGroup, ...]]:
    """The groups of each distinct failure, in their order."""
    remaining = list(groups)
    while remaining:
        related = [remaining.pop(0)]
        for member in related:  # it grows
            linked = [group for group in remaining if _shows(member, group, target) or _shows(group, member, target)]
            related += linked
            remaining = [group for group in remaining if group not in linked]
        yield tuple(group for group in groups if group in related)


def _shows(group: FailureGroup, other: FailureGroup, target: str) -> bool:
    """Whether a run of `group` had the first violation of `other`.  Without codes, the promise stands for it."""
    first = other.failure.signature
    return group.failure.signature.bug == first.bug and any(
        first.code in failure.codes if failure.codes else first.promise in failure.also
        for failure in _notable(group, target)
    )


def _notable(group: FailureGroup, target: str) -> list[Failure]:
    return [failure for (_, name), seen in group.occurrences.items() if name == target for failure in seen.notable]


def _runs(group: FailureGroup, backend: str, target: str) -> int:
    seen = group.occurrences.get((backend, target))
    return seen.runs if seen else 0


def _worst_code(failure: Failure) -> str:
    return failure.codes[0] if failure.codes else failure.signature.code


def badness(failure: Failure) -> tuple[int, int]:
    """A sort key: the worst first."""
    code = _worst_code(failure)
    return catalog.damage_rank(catalog.promise_of(code) or failure.signature.promise, code)
