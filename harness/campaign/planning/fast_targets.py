"""Adds *fast variants* to a new campaign: copies of its targets with shortened timeouts (`harness.plan.speedup`).

A fast variant is a target like any other, so no statistic mixes its runs with runs that have normal timeouts. The saved
plan lists the variants, and is never expanded again.

The rules:

1.  A variant is as fast as its system allows, unless the plan gives a speedup. A target with its own speedup gets no
    variant. By default, neither does a target that is expected to fail, nor the built-in server.
2.  Variants run first, and each gets `FAST_TIMES` as much time as its original target.
3.  The first runs of the originals may take half of the time that is left after the first runs of the other targets.
    If they need more, the originals with the longest runs are left out.

Example: etcd's runs take 132 s with their labs, and those of `etcd-fast` 52 s. So `etcd-fast` gets a share of 11.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from itertools import chain, count

from msgspec.structs import replace

from onethrone.harness.campaign.planning import plan as plans
from onethrone.harness.campaign.planning.plan import NAME_MAX, SHARE_MAX, VIOLATION, CampaignPlan, Target
from onethrone.harness.formats import durations, toml
from onethrone.harness.plan import checks, speedup
from onethrone.harness.runs.scheduling.run_schedule import OVERHEAD_S
from onethrone.harness.systems import registry

FAST_TIMES = 4
WORTHWHILE = 1.5
"""The smallest possible speedup for which a target gets a fast variant by default."""


def with_fast_variants(plan: CampaignPlan, wanted: float | None) -> tuple[CampaignPlan, list[str]]:
    """Returns the plan with fast variants added, and notices about them. `wanted` is the user's speedup, if any.

    Raises UsageError if a system does not allow that speedup.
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
        name = _free_name(target, [*plan.targets, *variants.values()])
        variants[target.name] = replace(
            target, name=name, limit_s=None, speedup=fast.time.speedup, fast_variant_of=target.name
        )
        notices.append(f"{name} runs with {fast.time.speedup:g}x shorter timeouts: {speedup.changes(fast)}")
    if not variants:
        return plan, notices
    lengths_s = plans.run_lengths_s(replace(plan, targets=(*variants.values(), *plan.targets)))
    takes_s = {name: length_s + OVERHEAD_S for name, length_s in lengths_s.items()}
    others_s = sum(run_s for name, run_s in takes_s.items() if name not in variants)
    left_out = list(_too_long({name: takes_s[name] for name in variants}, plan.length_s - others_s))
    notices += [
        f"{name} will not be tested with its normal timeouts: the campaign is too short for runs "
        f"that take about {durations.text(takes_s[name])} each"
        for name in left_out
    ]
    originals = (
        _with_fair_share(target, target.name in variants) for target in plan.targets if target.name not in left_out
    )
    shared = (
        _with_share(variant, FAST_TIMES * takes_s[name] / takes_s[variant.name]) for name, variant in variants.items()
    )
    return replace(plan, targets=(*shared, *originals)), notices


def _has_variant_by_default(target: Target) -> bool:
    """Returns True if the target gets a fast variant by default: it is a real system that is not expected to fail."""
    return target.expect != VIOLATION and not registry.is_simulated(target.system_name)


def _free_name(target: Target, others: list[Target]) -> str:
    """Returns a name for the target's fast variant that none of `others` has, such as "etcd-fast" or "etcd-fast-2"."""
    endings = chain(["-fast"], (f"-fast-{number}" for number in count(2)))
    names = (target.name[: NAME_MAX - len(ending)] + ending for ending in endings)
    return next(name for name in names if all(other.name != name for other in others))


def _too_long(takes_s: dict[str, float], length_s: float) -> Iterator[str]:
    """Yields the targets to leave out, so that one run of each remaining target fits into half of `length_s`.

    `takes_s` has the duration of each target's run. The targets with the shortest runs are kept.
    """
    sum_s = 0.0
    for name in sorted(takes_s, key=takes_s.__getitem__):
        sum_s += takes_s[name]
        if sum_s > length_s / 2:
            yield name


def _with_fair_share(target: Target, has_fast_variant: bool) -> Target:
    """Returns the target, with a larger share if it has no fast variant, so that every system gets the same time."""
    return target if has_fast_variant else _with_share(target, FAST_TIMES + 1)


def _with_share(target: Target, times: float) -> Target:
    """Returns the target with its share multiplied by `times`, rounded up and capped at `SHARE_MAX`."""
    return replace(target, share=min(SHARE_MAX, math.ceil(target.share * times)))
