"""Which run a worker does next: a function of the plan, the worker, and the number of its earlier runs.

A worker rotates through every target that can run on it, in every size that it is large enough for, with every fault
set, as many times as the target's share. Each rotation is shuffled from the plan's seed. So every combination runs once
before any runs twice, even if the campaign is killed and resumed in between.
"""

from __future__ import annotations

import random
from typing import NamedTuple

from onethrone.harness.campaign.journal import HOSTS, SIMULATOR
from onethrone.harness.campaign.plan import CampaignPlan, capacity, fault_sets_of


class Combination(NamedTuple):
    target: str
    servers: int
    fault_set: str


def nth_combination(plan: CampaignPlan, worker: str, number: int) -> Combination:
    """The combination with this number (from 0) on an ensemble of hosts, or on `SIMULATOR`."""
    order = list(combinations(plan, worker))
    rounds, index = divmod(number, len(order))
    random.Random(f"deck {plan.seed} {worker} {rounds}").shuffle(order)
    return order[index]


def combinations(plan: CampaignPlan, worker: str) -> tuple[Combination, ...]:
    """One rotation of a worker, in the plan's order."""
    backend, largest = (SIMULATOR, 1 << 30) if worker == SIMULATOR else (HOSTS, capacity(plan, worker))
    return tuple(
        Combination(target.name, servers, fault_set)
        for target in plan.targets
        if backend in target.on
        for servers in target.servers
        if servers <= largest
        for fault_set in fault_sets_of(plan, target)
        for _ in range(target.share)
    )
