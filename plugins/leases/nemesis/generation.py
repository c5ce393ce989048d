"""Generates the schedule of a lease test, by overriding the rules of `nemesis.generator`.

A script's timeout is one lease. The first pass has the basic scenarios of `lease_scenarios`, and the default time limit
fits them. Rounds never overlap. The lease holder is isolated during majority recovery, so even the shortest run has
that fault.
"""

from __future__ import annotations

import math
import random
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from onethrone.nemesis import templates
from onethrone.nemesis.fault_types.interface import FaultSpec, When
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.nemesis.generator import MIN_DURATION_S, RoundRules, SchedulePauses
from onethrone.nemesis.scenario import Scenario
from onethrone.nemesis.scenarios import RandomFaults
from onethrone.nemesis.schedule import ScheduleError, TooShort
from onethrone.nemesis.script import CRASH, Context, Impossible, ScenarioScript
from onethrone.nemesis.targets import REPORTER
from onethrone.plugins.leases.nemesis import lease_scenarios
from onethrone.plugins.leases.nemesis.lease_pairs import LeasePairs
from onethrone.plugins.leases.nemesis.lease_roles import (
    OUTLASTS_LEASE,
    STORES_WITH_MINORITY,
    WITHIN_LEASE,
    LeaseRoles,
    LeaseScriptRules,
    roles_in,
)
from onethrone.plugins.leases.nemesis.lease_sweep import LeaseSweep
from onethrone.plugins.leases.nemesis.view import WAITING, WORKING

LONG_LEASES = 3.0
"""The length of a long random fault in a lease test, in leases."""
LEASE_EVENT_MAX_S = 20.0
"""The longest that a random fault in a lease test waits for an event."""
LEASES_MIN, LEASES_DEFAULT, LEASE_EXTRA_S = 8, 45, 60.0
"""The shortest and the default time limit of a lease test, in leases; and the default's extra seconds for restarts."""
STORE_LEADER_LEASES, STORE_LEADER_EXTRA_S = 9, 30.0
"""The extra default time for faults of the lock service's leader: in leases, plus seconds for its elections."""
STORE_FAILOVERS, STORE_REJOIN_S = 3, 20.0
"""The number of failovers of a replicated database in a pass, and the seconds for its old primary to rejoin."""
MAJORITY_LEASES, FULL_RECOVERY_LEASES = 2.0, 1.5
"""The minimum lengths of a lease test's two recovery phases, in leases."""


def lease_context(roles: LeaseRoles, lease_s: float) -> Context:
    """Returns the generator's context for a lease test whose lease lasts `lease_s` seconds."""
    overrides = (LeaseScriptRules(roles), _LeaseRounds(), _RandomLeaseFaults(), LeasePairs(), LeaseSweep())
    servers = roles.stores + roles.candidates
    return Context(servers, roles.fault_types, detect_s=lease_s, plugins=("leases",), overrides=overrides)


def default_lease_limit_s(lease_s: float, stores: int = 1, store_detect_s: float = 0.0) -> float:
    """Returns a time limit that fits a lease test's basic scenarios, in seconds.

    It grows with the lease, if the lock service has several servers (`stores`), and with the time that a replicated
    lock service needs to detect a failed primary (`store_detect_s`).
    """
    leases, extra_s = LEASES_DEFAULT, LEASE_EXTRA_S
    if stores > 1:
        leases, extra_s = leases + STORE_LEADER_LEASES, extra_s + STORE_LEADER_EXTRA_S
    if store_detect_s:
        extra_s += STORE_FAILOVERS * (store_detect_s + STORE_REJOIN_S)
    return float(math.ceil(leases * lease_s + extra_s))


class _LeaseRounds(RoundRules):
    may_overlap = False
    scales_with_timeout = True

    def check(self, context: Context, duration_s: float) -> None:
        _check_lock_test(roles_in(context), context.detect_s, duration_s)

    def pauses(self, context: Context) -> SchedulePauses:
        lease_s = context.detect_s
        quiet_s = round(max(lease_scenarios.QUIET_MIN_S, lease_scenarios.QUIET * lease_s), 3)
        return SchedulePauses(quiet_s, quiet_s, MAJORITY_LEASES * lease_s, FULL_RECOVERY_LEASES * lease_s)

    def passes(self, context: Context, rng: random.Random, possible: Sequence[Scenario]) -> Iterator[list[Scenario]]:
        if not possible:
            raise ScheduleError("none of the selected fault types applies to the candidates or their lock service")
        return lease_scenarios.passes(rng, possible, roles_in(context))

    def permanent_faults(
        self, script: ScenarioScript, tolerated: int | None, isolate_leader: bool | None
    ) -> list[FaultSpec]:
        return lease_scenarios.permanent_faults(script)


def _check_lock_test(roles: LeaseRoles, lease_s: float, duration_s: float) -> None:
    """Raises TooShort if the time is too short, or ScheduleError if a fault would destroy the lock service's data."""
    least_s = max(MIN_DURATION_S, math.ceil(LEASES_MIN * lease_s))
    if duration_s < least_s:
        raise TooShort(
            f"{duration_s:g} s is too short for faults that last longer than the lease; use at least {least_s:g} s"
        )
    damaging = [fault_type for fault_type in roles.store_fault_types if FAULT_TYPES[fault_type].permanent_damage]
    if damaging and 0 < roles.stores < STORES_WITH_MINORITY:
        raise ScheduleError(
            f"random {damaging[0]} faults need a lock service with at least {STORES_WITH_MINORITY} servers, so that "
            "its data survives; use more servers, or write a schedule"
        )


class _RandomLeaseFaults(RandomFaults):
    def write(self, script: ScenarioScript) -> None:
        """Adds one random fault. Half of the time, a second starts during it, or at an event soon after."""
        rng, context = script.rng, script.context
        first = _random_lease_fault(script)
        script.add(first)
        if rng.random() < 0.5:
            return
        second, first_s = _random_lease_fault(script), first.for_s or 0.0
        may_wait = (
            second.targets in (WORKING, WAITING)
            and second.shape in ("", *templates.SHAPES_OF_ONE)
            and len(FAULT_TYPES[second.type].parts(second, context.servers)) == 1
            and script.available([second.type], REPORTER)
        )
        if may_wait and context.events and rng.random() < 0.5:
            within_s = round(min(LEASE_EVENT_MAX_S, first_s + context.timeout_s), 3)
            script.add(replace(second, targets=REPORTER, when=When(rng.choice(context.events), within_s=within_s)))
        else:
            script.add(replace(second, at_s=rng.uniform(0.1, 0.9) * first_s))


def _random_lease_fault(script: ScenarioScript) -> FaultSpec:
    """Generates a random fault for a lease test, with a random duration that is shorter or longer than the lease.

    It does not add the fault to the script. Raises Impossible if no fault type is available.
    """
    if not (template := next(script.others, None)):
        raise Impossible(CRASH)
    lease_s = script.context.timeout_s
    leases = script.rng.choice((WITHIN_LEASE, OUTLASTS_LEASE, OUTLASTS_LEASE, LONG_LEASES))
    for_s = leases * lease_s * script.rng.uniform(1, 1.2)
    fault = templates.generate_fault(script.rng, template, script.context.detect_s, for_s)
    parts = len(FAULT_TYPES[fault.type].parts(fault, script.context.servers))
    return fault if parts == 1 else replace(fault, for_s=round(max(LONG_LEASES, parts) * lease_s, 3))
