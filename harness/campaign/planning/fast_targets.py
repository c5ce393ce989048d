"""Gives the targets of a new campaign their fast twins, which have shorter timeouts (`harness.plan.speedup`).

The model.  A twin is a target like any other, so no figure mixes its runs with those at the user's own settings.  The
saved plan lists it, and is never expanded again.

The rules:

1.  A twin is as fast as its system allows, unless the plan gives a speedup.  A target with a speedup of its own has no
    twin.  By default, neither has one that is meant to fail, nor our own server.
2.  Twins run first, and each gets `FAST_TIMES` as much time as its original.
3.  The originals' first runs may take half of the time that those of the other targets leave.  If they need more, the
    longest are left out.

Example: etcd's runs take 132 s with their labs, and those of `etcd-fast` 52 s.  So `etcd-fast` gets a share of 11.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from itertools import chain, count

from msgspec.structs import replace

from onethrone.harness.campaign.planning import plan as plans
from onethrone.harness.campaign.planning.plan import NAME_MAX, SHARE_MAX, VIOLATION, CampaignPlan, Target
from onethrone.harness.common import durations, toml
from onethrone.harness.plan import checks, speedup
from onethrone.harness.runs.scheduling.run_schedule import OVERHEAD_S
from onethrone.harness.systems import registry

FAST_TIMES = 4
WORTHWHILE = 1.5
"""The least speedup for which a target gets a twin by default."""


def expanded(plan: CampaignPlan, wanted: float | None) -> tuple[CampaignPlan, list[str]]:
    """The plan with its twins, and a line on the speed of each target.  `wanted` is the speedup that the user gave.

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
        toml.refuse(f"target {target.name}", checks.problems(fast))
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
    originals = (_original(target, target.name in variants) for target in plan.targets if target.name not in left_out)
    shared = (
        _with_share(variant, FAST_TIMES * takes_s[name] / takes_s[variant.name]) for name, variant in variants.items()
    )
    return replace(plan, targets=(*shared, *originals)), notices


def _has_variant_by_default(target: Target) -> bool:
    return target.expect != VIOLATION and not registry.is_simulated(target.system_name)


def _free_name(target: Target, others: list[Target]) -> str:
    endings = chain(["-fast"], (f"-fast-{number}" for number in count(2)))
    names = (target.name[: NAME_MAX - len(ending)] + ending for ending in endings)
    return next(name for name in names if all(other.name != name for other in others))


def _too_long(takes_s: dict[str, float], length_s: float) -> Iterator[str]:
    """The originals that rule 3 leaves out."""
    sum_s = 0.0
    for name in sorted(takes_s, key=takes_s.__getitem__):
        sum_s += takes_s[name]
        if sum_s > length_s / 2:
            yield name


def _original(target: Target, has_fast_variant: bool) -> Target:
    """A target without a twin gets as much time as it would with one."""
    return target if has_fast_variant else _with_share(target, FAST_TIMES + 1)


def _with_share(target: Target, times: float) -> Target:
    return replace(target, share=min(SHARE_MAX, math.ceil(target.share * times)))
