"""Fault pairs in a lease test (`nemesis.pairs`).

The leader is the lease holder, a follower is a waiting candidate, the others are the remaining candidates, and the
coordinators are the lock service. The weights differ, because only a holder that keeps running can cause an overlap.
"""

from __future__ import annotations

from onethrone.nemesis.fault_types.interface import FaultTemplate
from onethrone.nemesis.pairs import (
    COORDINATORS,
    DURING,
    FAMILIES,
    FOLLOWER,
    LEADER,
    LEAVE_SERVER_BEHIND,
    OTHERS,
    SAME,
    Aim,
    FaultPair,
    PairRules,
    resolved_second,
)
from onethrone.nemesis.script import DETECTED, Context, ScenarioScript
from onethrone.plugins.leases.nemesis.lease_roles import OUTLASTS_LEASE, roles_in
from onethrone.plugins.leases.nemesis.lease_scenarios import SLOW_STORE
from onethrone.plugins.leases.nemesis.view import CANDIDATES, WAITING, WORKING

LEASE_ROLES = {LEADER: 1.0, COORDINATORS: 0.4, OTHERS: 0.3, FOLLOWER: 0.15}
LEASE_FIRST_FAMILIES = {"latency": 1.0, "partition": 0.8, "pause": 0.7, "crash": 0.5, "clock": 0.3, "disk": 0.3}
LEASE_SECOND_FAMILIES = {"partition": 1.0, "pause": 0.5, "latency": 0.4, "crash": 0.4, "clock": 0.2, "disk": 0.2}
"""The weights of each role, and of each family as the first and as the second fault.

Clock faults weigh little, because no lease is safe against them, and the checker has to allow for the overlaps.
"""

LEASE_LATENCY = (1 / 3, 2 / 3)
"""Delays, in leases. Most holders have a margin of up to a third of a lease, and give up at two thirds."""


class LeasePairs(PairRules):
    """The weights, targets and timing of pairs in a lease test."""

    latency = LEASE_LATENCY
    everyone = CANDIDATES
    reaction_share = 0.4  # a holder that has lost its lease is only another waiting candidate
    held_to_the_end = ("latency",)  # or the last replies would no longer be late

    def rivals(self, context: Context) -> int:
        return roles_in(context).candidates

    def weight(self, context: Context, pair: FaultPair) -> float:
        first = LEASE_FIRST_FAMILIES[pair.first.family] * LEASE_ROLES[pair.first.role]
        second = LEASE_SECOND_FAMILIES[pair.second.family] * LEASE_ROLES[resolved_second(pair).role]
        if pair.first.role == pair.second.role == LEADER:
            second /= 2  # unless the lease has moved by then, this repeats the pair that hits the same holder again
        return first * second

    def faults(self, script: ScenarioScript, aim: Aim) -> list[FaultTemplate]:
        roles = roles_in(script.context)
        targets = {LEADER: [WORKING], FOLLOWER: [WAITING], OTHERS: ["candidates"], COORDINATORS: roles.store_targets}
        shapes = ("", "deaf") if roles.has_protected_hosts else ("", "isolate", "deaf", "mute")
        usable = [
            template._replace(targets=target)
            for template in FAMILIES[aim.family].variants
            for target in targets.get(aim.role, ())
            if template.shape in shapes and roles.allows(template.type, target)
        ]
        if aim.role == COORDINATORS:
            return usable
        # A `delay` this long also slows a candidate's handshakes, so that it loses its lease before the second fault.
        return [template for template in usable if template.type in SLOW_STORE] or usable

    def second_faults(self, script: ScenarioScript, pair: FaultPair, first: str) -> list[FaultTemplate]:
        usable = super().second_faults(script, pair, first)
        if (pair.first.family, pair.order, pair.second.role) == ("latency", DURING, SAME):
            # Any other partition drops the late replies too, and the pair would be no more than that partition.
            return [template for template in usable if template.shape == "mute"] or usable
        return usable

    def await_reaction(self, script: ScenarioScript, aim: Aim) -> None:
        if aim.family not in LEAVE_SERVER_BEHIND:
            script.sleep(OUTLASTS_LEASE)  # a degraded holder may keep its lease, so there is no failover to wait for
        elif aim == Aim("crash", LEADER):
            script.converge()
        else:
            script.sleep(DETECTED)  # until a lease or a session has expired, even if its owner has not noticed
            script.converge()

    def await_second_reaction(self, script: ScenarioScript, pair: FaultPair) -> None:
        self.await_reaction(script, resolved_second(pair))
