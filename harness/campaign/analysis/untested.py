"""What a campaign did not test, and why.  A green night is worth only what is not on this list.

    faults      that the hosts or the system cannot do; that no run drew; that never took effect; that the plan lacks
    promises    that cannot be judged; that no run put to the test
    scenarios   that are impossible; that no run drew; that no try reached
    runs        sizes, fault sets and timeouts that got no run

A target and its faster twin count together.  The most important gap comes first, and what holds for every
system is said once:

    etcd 3.4.23    the promises votes and stored: etcd does not log the data that it needs
    All systems    the faults wipe and restore: not in the plan's fault sets
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Literal, NamedTuple

from onethrone.checker import scenarios
from onethrone.checker.plural import join_with_and
from onethrone.harness.campaign.analysis.by_system import SystemResult
from onethrone.harness.campaign.analysis.outcome_sum import OutcomeSum
from onethrone.harness.campaign.analysis.totals import Totals
from onethrone.harness.campaign.analysis.verdict import CampaignVerdict
from onethrone.harness.campaign.jobs.coverage import Coverage
from onethrone.harness.campaign.planning import plan as plans
from onethrone.harness.campaign.planning.plan import CampaignPlan, Target
from onethrone.nemesis.faults import FAULT_TYPES, default_fault_types

ALL = "All systems"
TOO_SHORT = "the campaign is too short for runs of that length"
_NO_RUN = "no run completed"
_OLD_REASONS = {"the hosts cannot do it": plans.HOSTS_CANNOT}
"""The current wording of reasons that earlier releases saved in the journal."""
_UNTRIED, _NO_EFFECT, _NOT_GENERATED = "not exercised by any run", "never took effect", "not selected in any run"
_IMPORTANT = ("everything", "timeouts", _UNTRIED, plans.HOSTS_CANNOT, _NO_EFFECT, _NOT_GENERATED, _NO_RUN, "scenario")
"""Subjects and reasons, the most important first.  Other gaps are the plan's choice, or the system's nature."""
NAMED_MAX = 3

Subject = Literal["fault", "guarantee", "scenario", "size", "fault set", "timeouts", "everything"]


class Gap(NamedTuple):
    """Things of one sort that were not tested, for one reason."""

    system: str
    """Its label, or `ALL`."""
    subject: Subject
    names: tuple[str, ...]
    why: str

    @property
    def rank(self) -> int:
        """A sort key: the most important first."""
        return next((n for n, each in enumerate(_IMPORTANT) if each in (self.subject, self.why)), len(_IMPORTANT))

    @property
    def is_important(self) -> bool:
        return self.rank < len(_IMPORTANT)

    @property
    def what(self) -> str:
        """Such as "the faults delay and reorder"."""
        names = join_with_and(list(self.names))
        own = {"size": f"clusters of {names} servers", "timeouts": f"{names} timeouts", "everything": "everything"}
        noun = f"{self.subject}s" if len(self.names) > 1 else self.subject
        return own.get(self.subject) or f"the {noun} {names}"

    @property
    def brief(self) -> str:
        """`what`, or only a number if it has many names."""
        nouns = {"fault": "fault types", "scenario": "fault scenarios"}.get(self.subject, f"{self.subject}s")
        return f"{len(self.names)} {nouns}" if len(self.names) > NAMED_MAX else self.what

    def __str__(self) -> str:
        return f"{self.what}: {self.why}"


def gaps(plan: CampaignPlan, totals: Totals, outcomes: OutcomeSum, verdict: CampaignVerdict) -> list[Gap]:
    """All gaps, the most important first."""
    targets = {target.name: target for target in plan.targets}
    variants: dict[str, list[SystemResult]] = {}
    for row in verdict.systems:
        if row.target in targets and not row.bug:  # the faults of a run with a planted bug are not counted
            variants.setdefault(row.name, []).append(row)
    untested = {
        system: list(_of_system(plan, targets[rows[0].target], rows, totals, outcomes, verdict))
        for system, rows in variants.items()
    }
    first = next(iter(untested.values()), [])
    common = [item for item in first if len(untested) > 1 and all(item in items for items in untested.values())]
    own = (_grouped(system, (item for item in items if item not in common)) for system, items in untested.items())
    return sorted((gap for each in (*own, _grouped(ALL, common)) for gap in each), key=lambda gap: gap.rank)


_Item = tuple[Subject, str, str]
"""The subject, its name, and why it was not tested."""


def _grouped(system: str, items: Iterable[_Item]) -> list[Gap]:
    names: dict[tuple[Subject, str], list[str]] = {}
    for subject, name, why in items:
        names.setdefault((subject, why), []).append(name)
    return [Gap(system, subject, tuple(filter(None, same)), why) for (subject, why), same in names.items()]


def _of_system(
    plan: CampaignPlan,
    target: Target,
    rows: Sequence[SystemResult],
    totals: Totals,
    outcomes: OutcomeSum,
    verdict: CampaignVerdict,
) -> Iterator[_Item]:
    untestable, covered = rows[0].untestable, Coverage()
    for row in rows:
        covered.add(outcomes.of(row.target).coverage)
    has_runs = any(row.counts.completed for row in rows)
    if has_runs:
        yield from _runs(plan, target, rows, totals)
    else:
        yield "everything", "", _NO_RUN
    yield from (("fault", name, _OLD_REASONS.get(why, why)) for name, why in untestable.faults.items())
    fault_sets = [plan.fault_sets[name] or default_fault_types() for name in plans.fault_sets_of(plan, target)]
    planned = totals.fault_types.get(target.name) or set().union(*fault_sets)
    yield from (item for item in _faults(planned, covered) if has_runs and item[1] not in untestable.faults)
    yield from (("scenario", name, why) for name, why in scenarios.unreached(covered.scenarios).items())
    yield from (("guarantee", name, why) for name, why in untestable.declarable.items())
    untried = dict.fromkeys(name for row in rows for name in row.counts.untried)
    yield from (("guarantee", name, _UNTRIED) for name in untried if name not in _tested(rows, verdict))


def _runs(plan: CampaignPlan, target: Target, rows: Sequence[SystemResult], totals: Totals) -> Iterator[_Item]:
    yield from (
        ("timeouts", "your normal" if row.speedup == 1 else "shortened", _NO_RUN)
        for row in rows
        if not row.counts.completed
    )
    if all(row.speedup > 1 for row in rows):
        yield "timeouts", "your normal", TOO_SHORT if target.fast_variant_of else "not in the plan"
    ran = {size for row in rows for size in totals.sizes.get(row.target, ())}
    fitting = {size for ensemble in plan.hosts.ensembles for size in plans.sizes_on(plan, target, ensemble)}
    for size in sorted(set(target.servers) - ran):
        yield "size", str(size), _NO_RUN if size in fitting else "not enough hosts"
    for name in plans.fault_sets_of(plan, target):
        counts = [totals.by_target.get((row.target, name)) for row in rows]
        if not any(runs and runs.completed for runs in counts):
            yield "fault set", name, _NO_RUN


def _faults(planned: Collection[str], covered: Coverage) -> Iterator[_Item]:
    missing = [
        fault_type
        for fault_type in FAULT_TYPES
        if fault_type not in covered.faults and not FAULT_TYPES[fault_type].is_load
    ]
    yield from (("fault", fault_type, _NO_EFFECT) for fault_type in missing if fault_type in covered.refused)
    missing = [fault_type for fault_type in missing if fault_type not in covered.refused]
    yield from (("fault", fault_type, _NOT_GENERATED) for fault_type in missing if fault_type in planned)
    yield from (
        ("fault", fault_type, "not in the plan's fault sets") for fault_type in missing if fault_type not in planned
    )


def _tested(rows: Sequence[SystemResult], verdict: CampaignVerdict) -> set[str]:
    """The promises that held or broke in some run."""
    held = {name for row in rows for name in row.counts.checked}
    failures = [failure for failure in verdict.failures if rows[0].target in failure.targets]
    return held | {impact.guarantee for failure in failures for impact in failure.impact}
