"""Adds *fast variants* to a new campaign: copies of its targets with shortened timeouts (`harness.plan.speedup`).

A fast variant is a target like any other, so no statistic mixes its runs with runs that have normal timeouts. The saved
plan lists the variants, and is never expanded again.

The rules:

1.  A variant is as fast as its system allows, unless the plan gives a speedup. A target with its own speedup gets no
    variant. By default, neither does a target that is expected to fail, nor the built-in server.
2.  Variants run first, and each gets `FAST_TIMES` as much time as its original target. Both get the same time if the
    system needs that (`TargetTraits`).
3.  Every system gets the same share of the machine, so a system with cheap labs gets more of them (`lab_cost`).
4.  A short campaign is mostly for the variants. An original is left out if one run would take more than half of the
    campaign, or if the first runs of the originals would take more than `ORIGINALS_SHARE_MAX` of the machine.
    An original with experiments always stays, because they are short, and need its normal timeouts.

Example: etcd's runs take 132 s with their labs, and those of `etcd-fast` 72 s. So `etcd-fast` gets a share of 7.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain, count
from typing import NamedTuple

from msgspec.structs import replace

from onethrone.harness.campaign.planning import experiments, lab_cost
from onethrone.harness.campaign.planning import plan as plans
from onethrone.harness.campaign.planning.extension import (
    target_traits,
)
from onethrone.harness.campaign.planning.plan import NAME_MAX, SHARE_MAX, VIOLATION, CampaignPlan, Target
from onethrone.harness.plan import checks, option_steps, speedup
from onethrone.harness.runs.scheduling.run_schedule import OVERHEAD_S
from onethrone.harness.systems import registry
from onethrone.harness.util.formats import durations, toml

FAST_TIMES = 4
WORTHWHILE = 1.5
"""The smallest possible speedup for which a target gets a fast variant by default."""
ORIGINALS_SHARE_MAX = 1 / 4


class _RunCost(NamedTuple):
    """How long a run takes with its lab, and how many such runs can go on at once."""

    takes_s: float
    parallel: float

    @property
    def machine_s(self) -> float:
        """A run's cost in seconds of campaign time: its duration divided by the number of runs that fit in parallel."""
        return self.takes_s / self.parallel


def with_fast_variants(
    plan: CampaignPlan, wanted: float | None, *, may_start: bool = False
) -> tuple[CampaignPlan, list[str]]:
    """Returns the plan with fast variants added, and notices about them. `wanted` is the user's speedup, if any.

    With `may_start`, a plug-in may run a system to try its speedup. Raises UsageError if a system does not allow the
    user's speedup.
    """
    plan = replace(plan, time=replace(plan.time, speedup=1.0))
    variants: dict[str, Target] = {}
    notices = []
    for target in plan.targets:
        run = plans.any_run(plan, target)
        if run is None or target.speedup or wanted == 1 or not (wanted or _has_variant_by_default(target)):
            continue
        if not wanted and speedup.fastest(run) < WORTHWHILE:
            notices.append(f"{target.name} runs only with its normal timeouts: {speedup.why_no_faster(run)}")
            continue
        fast = run.with_key(speedup.KEY, wanted or speedup.fastest(run))
        toml.raise_problems(f"target {target.name}", checks.problems(fast))
        if may_start and wanted:
            option_steps.require_speedup(fast)
        elif may_start and (why := option_steps.try_speedup(fast, needs_proof=True)):
            notices.append(f"{target.name} runs only with its normal timeouts: {why}")
            continue
        name = _free_name(target, [*plan.targets, *variants.values()])
        variant = replace(target, name=name, limit_s=None, speedup=fast.time.speedup, fast_variant_of=target.name)
        variants[target.name] = plans.with_sufficient_length(plan, variant)
        notices.append(f"{name} runs with {fast.time.speedup:g}x shorter timeouts: {speedup.changes(fast)}")
    if not variants:
        return plan, notices
    plan = replace(plan, targets=(*variants.values(), *plan.targets))
    costs = _costs_of(plan)
    with_experiments = experiments.setups(plan)
    left_out = list(_too_long(costs, [name for name in variants if name not in with_experiments], plan.length_s))
    notices += [
        f"{name} will not be tested with its normal timeouts: the campaign is too short for runs "
        f"that take about {durations.text(costs[name].takes_s)} each"
        for name in left_out
    ]
    kept = [target for target in plan.targets if target.name not in left_out]
    kept.sort(key=lambda target: target.name in variants)  # every system gets a run before any gets a second one
    return replace(plan, targets=_with_fair_shares(kept, costs, variants)), notices


def _has_variant_by_default(target: Target) -> bool:
    """Returns True if the target gets a fast variant by default: it is a real system that is not expected to fail."""
    return target.expect != VIOLATION and not registry.is_simulated(target.system_name)


def _free_name(target: Target, others: list[Target]) -> str:
    """Returns a name for the target's fast variant that none of `others` has, such as "etcd-fast" or "etcd-fast-2"."""
    endings = chain(["-fast"], (f"-fast-{number}" for number in count(2)))
    names = (target.name[: NAME_MAX - len(ending)] + ending for ending in endings)
    return next(name for name in names if all(other.name != name for other in others))


def _costs_of(plan: CampaignPlan) -> dict[str, _RunCost]:
    """Maps each target's name to how long one of its runs takes with overhead, and how many can run in parallel."""
    return {
        name: _RunCost(length_s + OVERHEAD_S, lab_cost.parallel_runs(plan, plan.target(name)))
        for name, length_s in plans.run_lengths_s(plan).items()
    }


def _too_long(costs: dict[str, _RunCost], originals: Iterable[str], length_s: float) -> Iterator[str]:
    """Yields the `originals` for which a campaign of `length_s` has no time. Those with the cheapest runs are kept."""
    left_s = ORIGINALS_SHARE_MAX * length_s
    for name in sorted(originals, key=lambda name: costs[name].machine_s):
        if costs[name].machine_s <= left_s and costs[name].takes_s <= length_s / 2:
            left_s -= costs[name].machine_s
        else:
            yield name


def _with_fair_shares(
    targets: list[Target], costs: dict[str, _RunCost], variants: dict[str, Target]
) -> tuple[Target, ...]:
    """Returns the targets with each `share` (relative number of runs) set so that systems get equal machine time.

    A target with cheaper runs gets more runs, and a share that the user set multiplies its time. A system's time is
    split between its normal target and its variant with shortened timeouts, which `variants` has by the normal name.
    """
    rates = []
    for target in targets:
        parts, machine_s = FAST_TIMES + 1.0, costs[target.name].machine_s
        original_parts = parts / 2 if target_traits(target.system_name).needs_normal_timeouts else 1.0
        if target in variants.values():
            parts -= original_parts
        elif variant := variants.get(target.name):
            # Its labs are cheaper than the variant's, but that must not give it more than its part of their time.
            parts, machine_s = original_parts, costs[target.name].takes_s / costs[variant.name].parallel
        rates.append(target.share * parts / machine_s)
    return tuple(
        replace(target, share=min(SHARE_MAX, round(rate / min(rates))))
        for target, rate in zip(targets, rates, strict=True)
    )
