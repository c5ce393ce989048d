"""The scenarios for candidates that compete for a lease (docs/lease-files.md, "Faults").

They are what every lease-based election has to survive. Nothing happens to a lease until it expires, so a script's
timeout is one lease here, the faults of a scenario come one at a time, and a quiet period follows each.

The rules:

1.  A fault that should depose the holder stays active until another candidate has taken over, and somewhat longer.
2.  If a candidate loses its place in the queue, that shows only when its turn comes. So a fault on the waiting
    candidates is followed by two handovers, and by nothing that would restart them.
3.  After an earlier fault, a candidate may be stuck working as leader, and so no longer compete. Scenarios for waiting
    candidates therefore first kill all except the holder, which puts them back into the queue.
4.  If a fault type is not available, a scenario uses the next suitable type, or leaves the fault out.
5.  If the lock service is a replicated database, each pass begins with three failovers of that database. Its primary is
    killed, is paused, and is partitioned together with the lease holder. In the last case, the holder can still renew
    its lease on the old primary, while its rivals find the new one.
6.  If a paused or isolated holder may keep its lock, the scenario that stops and kills the holder comes before the
    other faults on candidates. Only those two must cause a failover, and a session that lingers could hide the result.

Example: the faults of one scenario, for one lock server and three candidates that can only be killed or paused.

    >>> from onethrone.plugins.leases.nemesis.generation import lease_context
    >>> context = lease_context(LeaseRoles(1, 3, ("kill", "pause"), ("kill", "pause")), lease_s=4.0)
    >>> faults = partitioned_waiters.generate(ScenarioScript(random.Random(1), context))
    >>> [(fault.type, fault.targets) for fault in faults]
    [('kill', 'followers'), ('pause', 'followers'), ('kill', 'working'), ('kill', 'working')]
"""

from __future__ import annotations

import math
import random
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from onethrone.nemesis import scenarios, templates
from onethrone.nemesis.fault_types.clock import JUMP
from onethrone.nemesis.fault_types.interface import FaultSpec, FaultTemplate
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.nemesis.scenario import Scenario, ScenarioSign, scenario, scenarios_in
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.script import GAP, Among, Context, Impossible, ScenarioScript, ScriptRules
from onethrone.nemesis.targets import STORE, STORE_LEADER
from onethrone.plugins.leases.nemesis.lease_roles import (
    CLOCK,
    LOSE_REPLIES,
    OUTLASTS_LEASE,
    WITHIN_LEASE,
    LeaseRoles,
    LeaseScriptRules,
    roles_in,
)
from onethrone.plugins.leases.nemesis.view import WAITING, WORKING

JITTER = 1.2
"""Each fault's duration is multiplied by a random factor between 1 and this value."""
QUIET, QUIET_MIN_S = 0.5, 1.5
"""The shortest quiet period after a fault: in leases, and in seconds. The next wait adds what is needed."""
WAITER_QUIET = 1.25
"""The quiet period after isolating a waiting candidate, in leases. It must reconnect before its turn comes."""
CLOCK_STEP = 3.0
"""How far a wall clock steps, in leases."""
START_S = 2.0
"""About how many seconds a candidate takes from its start to its first request."""

PARTITION, REFUSE, STOP, SLOW_STORE = ("partition",), ("refuse",), ("stop",), ("slow-store",)
PAUSE, KILL = ("pause", "freeze"), ("kill", "power-cut")
PRIMARY_AND_HOLDER = f"{STORE_LEADER},{WORKING}"
_NOUNS = {WORKING: "the lease holder", STORE: "the lock service", STORE_LEADER: "the lock service's leader"}


class LeaseSign(ScenarioSign):
    """The sign of the scenarios for lease tests."""

    LEASE_FAILOVER = "another candidate took over the lease"


def _lease_scenario(
    *shows: ScenarioSign, suits: Callable[[LeaseRoles], bool] = lambda roles: True
) -> Callable[[Callable[[ScenarioScript], None]], Scenario]:
    """Like `scenario`, for lease tests whose lock service `suits` the scenario."""

    def lacks(context: Context) -> str | None:
        if not isinstance(context.rules(ScriptRules), LeaseScriptRules):
            return "candidates that compete for a lease"
        return None if suits(roles_in(context)) else "another type of lock service (docs/leases.md)"

    return scenario(*shows, among=Among.OTHER, lacks=lacks)


class _Step(NamedTuple):
    """One fault of a scenario, which uses the first available type in `fault_types`.

    `length` and `quiet` (the quiet period afterward) are in leases. A `held` fault lasts until the cluster recovers.
    """

    fault_types: tuple[str, ...]
    target: str
    length: float = OUTLASTS_LEASE
    held: bool = False
    quiet: float = QUIET


_HANDOVERS = (
    _Step(STOP + KILL + REFUSE + PARTITION + PAUSE, WORKING, WITHIN_LEASE, held=True),
    _Step(KILL + STOP + REFUSE + PARTITION + PAUSE, WORKING, WITHIN_LEASE, held=True),
)


# ---- the lease holder ------------------------------------------------------------------------------------------------


@_lease_scenario(LeaseSign.LEASE_FAILOVER)
def isolated_holder(script: ScenarioScript) -> None:
    """The lease holder is isolated until another candidate takes over, so its renewal requests hang."""
    _write(script, _Step(PARTITION, WORKING, held=True))


@_lease_scenario()
def brief_refusal(script: ScenarioScript) -> None:
    """The holder's connections are refused briefly. The error may stop its renewals, but not its work."""
    _write(script, _Step(REFUSE, WORKING, WITHIN_LEASE))


@_lease_scenario(LeaseSign.LEASE_FAILOVER)
def refused_holder(script: ScenarioScript) -> None:
    """The holder's connections are refused until another candidate takes over."""
    _write(script, _Step(REFUSE, WORKING, held=True))


@_lease_scenario(LeaseSign.LEASE_FAILOVER)
def paused_holder(script: ScenarioScript) -> None:
    """The holder is paused until another candidate takes over, and must not resume its work afterward."""
    _write(script, _Step(PAUSE, WORKING, held=True))


@_lease_scenario(suits=lambda roles: roles.stores > 0)
def slow_replies(script: ScenarioScript) -> None:
    """The lock service executes the holder's requests, but responds late."""
    _write(script, _Step(SLOW_STORE, WORKING))


@_lease_scenario(LeaseSign.LEASE_FAILOVER)
def holder_clock_back(script: ScenarioScript) -> None:
    """The holder is isolated, and its wall clock steps back. A deadline on that clock then comes too late."""
    if not (
        script.available([CLOCK], WORKING) and (isolation := _fault_of(script, _Step(PARTITION + REFUSE, WORKING)))
    ):
        raise Impossible((CLOCK,) if script.available(PARTITION + REFUSE, WORKING) else PARTITION)
    holder = script.add(isolation)  # first, or a renewal would compute a new deadline from the new time
    step = script.add(
        FaultSpec("", CLOCK, 0.0, None, holder, params={"change": JUMP, "offset_ms": -script.ms(CLOCK_STEP)})
    )
    _converge_after(script, OUTLASTS_LEASE)
    script.stop(holder, step)
    _converge_after(script, WAITER_QUIET)


# ---- the waiting candidates ------------------------------------------------------------------------------------------


@_lease_scenario(LeaseSign.LEASE_FAILOVER)
def partitioned_waiters(script: ScenarioScript) -> None:
    """The waiting candidates are restarted and partitioned, which may cost them their turn. Two handovers follow."""
    _disrupt_waiters(script, WITHIN_LEASE, _Step(PARTITION + PAUSE + REFUSE, _waiters(script), quiet=WAITER_QUIET))


@_lease_scenario(LeaseSign.LEASE_FAILOVER)
def disrupted_waiter(script: ScenarioScript) -> None:
    """The next candidate in line is paused, refused or partitioned for longer than a lease. Two handovers follow."""
    target = script.rng.choice((WAITING, WAITING, _waiters(script)))
    fault_types = script.rng.choice((PARTITION, PAUSE, REFUSE)) + PARTITION + PAUSE + REFUSE
    _disrupt_waiters(script, OUTLASTS_LEASE, _Step(fault_types, target, quiet=WAITER_QUIET))


@_lease_scenario(LeaseSign.LEASE_FAILOVER, suits=lambda roles: roles.stores > 0)
def waiters_lose_replies(script: ScenarioScript) -> None:
    """The waiting candidates restart and lose replies, so they may ask for the lock twice. Two handovers follow."""
    target = _waiters(script)
    if not script.available([LOSE_REPLIES], target):
        raise Impossible((LOSE_REPLIES,))
    waiters = script.start(KILL + STOP, target)
    template = FaultTemplate(LOSE_REPLIES, waiters, variant="early")
    losses = script.add(templates.generate_fault(script.rng, template, script.context.detect_s))
    script.sleep(WITHIN_LEASE)
    script.stop(waiters)
    script.sleep(OUTLASTS_LEASE, seconds=START_S)
    script.stop(losses)
    _converge_after(script, WAITER_QUIET)
    _write(script, *_HANDOVERS)


def _disrupt_waiters(script: ScenarioScript, downtime: float, disruption: _Step) -> None:
    """Adds steps to the script that restart the waiting candidates, apply `disruption`, and force two failovers.

    `downtime` is how long the waiting candidates stay down, as a multiple of the lease duration.
    """
    _write(script, _Step(KILL + STOP, _waiters(script), downtime, quiet=1.0), disruption, *_HANDOVERS)


def _waiters(script: ScenarioScript) -> str:
    """Returns the target for all waiting candidates, or for a single one if `max_down` does not allow all."""
    max_down = script.context.max_down
    return "followers" if max_down is None or max_down >= roles_in(script.context).candidates - 1 else WAITING


# ---- the lock service ------------------------------------------------------------------------------------------------


@_lease_scenario(suits=lambda roles: roles.stores > 0)
def store_down(script: ScenarioScript) -> None:
    """The whole lock service is down for longer than a lease, and the candidates have to reconnect."""
    _write(script, _Step(KILL + STOP + REFUSE, STORE))


@_lease_scenario(suits=lambda roles: roles.stores > 0)
def store_paused(script: ScenarioScript) -> None:
    """The whole lock service is paused for longer than a lease, and then answers old requests."""
    _write(script, _Step(PAUSE + PARTITION, STORE))


@_lease_scenario(suits=lambda roles: roles.stores > 1)
def store_leader_down(script: ScenarioScript) -> None:
    """The leader or primary of the lock service is down until it has been replaced."""
    _write(script, _Step(KILL + STOP + REFUSE, STORE_LEADER, held=True))


@_lease_scenario(suits=lambda roles: roles.stores > 1)
def store_leader_paused(script: ScenarioScript) -> None:
    """The leader or primary of the lock service is paused until it has been replaced."""
    _write(script, _Step(PAUSE + PARTITION, STORE_LEADER, held=True))


@_lease_scenario(suits=lambda roles: roles.stores > 1 and roles.store_detect_s > 0)
def holder_beside_primary(script: ScenarioScript) -> None:
    """A replicated database fails over, while a partition leaves the lease holder with the old primary."""
    _write(script, _Step(PARTITION, PRIMARY_AND_HOLDER, held=True))


# ---- the faults of a step --------------------------------------------------------------------------------------------


def _write(script: ScenarioScript, *steps: _Step) -> None:
    """Adds each step to the script in turn: start its fault, wait, stop the fault, and wait for a steady leader.

    It skips steps that have no available fault type, and raises Impossible if that leaves none.
    """
    usable = [(step, fault) for step in steps if (fault := _fault_of(script, step))]
    if not usable:
        raise Impossible(steps[0].fault_types)
    for step, fault in usable:
        reference = script.add(fault)
        length = step.length * script.rng.uniform(1, JITTER)
        if step.held:
            _converge_after(script, length)
        else:
            script.sleep(length)
        script.stop(reference)
        _converge_after(script, max(step.quiet, QUIET_MIN_S / script.context.timeout_s))


def _converge_after(script: ScenarioScript, leases: float) -> None:
    """Makes the script's next step wait for `leases` lease durations, and then for a steadily working leader."""
    script.sleep(max(0.0, leases - GAP))  # `converge` sleeps for the rest
    script.converge()


def _fault_of(script: ScenarioScript, step: _Step) -> FaultSpec | None:
    """Generates the fault for a step, without a duration. Returns None if none of its fault types is available."""
    if not (available := script.available(step.fault_types, step.target)):
        return None
    shape = ""
    if FAULT_TYPES[available[0]].shaped:
        shape = "split" if step.target == PRIMARY_AND_HOLDER else roles_in(script.context).partition_shape(step.target)
    template = FaultTemplate(available[0], step.target, shape)
    return templates.generate_fault(script.rng, template, script.context.detect_s)


# ---- the scenarios in a schedule -------------------------------------------------------------------------------------

LEASE_SCENARIOS = scenarios_in(globals())
_OF_CANDIDATES = (
    isolated_holder,
    brief_refusal,
    refused_holder,
    paused_holder,
    partitioned_waiters,
    waiters_lose_replies,
)
_STORE_OUTAGES = (store_down, store_paused)
_STORE_FAILOVERS = (store_leader_down, store_leader_paused, holder_beside_primary)
BASIC = (*_OF_CANDIDATES, *_STORE_OUTAGES, *_STORE_FAILOVERS, slow_replies)
"""The scenarios for which a run of the default length has time."""


def passes(rng: random.Random, possible: Sequence[Scenario], roles: LeaseRoles) -> Iterator[list[Scenario]]:
    """Endlessly yields passes, which are lists of `possible` scenarios to run in order, the `BASIC` scenarios first.

    Random faults end the first pass, and are every second round of later passes.
    """
    opening: tuple[Scenario, ...] = _STORE_FAILOVERS if roles.store_detect_s else ()
    if not roles.expires:
        opening += (partitioned_waiters,)
    shuffled = [each for each in BASIC if each not in (*opening, slow_replies)]
    closing = (slow_replies, holder_clock_back, scenarios.dns_fault, scenarios.damaged_data)

    def one_pass(*extra: Scenario) -> list[Scenario]:
        in_order = (*opening, *rng.sample(shuffled, len(shuffled)), *closing, *extra)
        return [each for each in in_order if each in possible]

    yield one_pass(scenarios.random_faults, disrupted_waiter)
    while True:
        rounds = [scenarios.random_faults]
        for each in one_pass(disrupted_waiter):
            rounds += [each, scenarios.random_faults]
        yield rounds


def permanent_faults(script: ScenarioScript) -> list[FaultSpec]:
    """Generates the fault that takes out the lease holder during majority recovery, or [] if no fault type can."""
    fault = _fault_of(script, _Step(PARTITION + REFUSE + PAUSE + KILL + STOP, WORKING))
    return [fault] if fault else []


def missing_basic_faults(schedule: Schedule, stores: int) -> list[str]:
    """Describes the basic faults that a schedule lacks. Lock service faults count only if they outlast the lease.

    >>> faults = [FaultSpec("", name, 0.0, 6.0, WORKING) for name in ("partition", "refuse", "kill")]
    >>> missing_basic_faults(Schedule.fault_phase_only(faults, servers=3), stores=0)
    ['pause of the lease holder', 'graceful stop of the lease holder']
    """
    basic = [(fault_types, WORKING) for fault_types in (PARTITION, REFUSE, PAUSE, KILL, STOP)]
    basic += [(fault_types, target) for target in [STORE, STORE_LEADER][:stores] for fault_types in (KILL, PAUSE)]
    if stores:
        basic.append((SLOW_STORE, WORKING))
    tried = {
        (fault.type, fault.targets)
        for fault in schedule.faults
        if fault.targets == WORKING or (fault.for_s or math.inf) > schedule.time_unit_s
    }
    return [
        f"{FAULT_TYPES[fault_types[0]].noun or fault_types[0]} "
        f"{'for' if fault_types == SLOW_STORE else 'of'} {_NOUNS[target]}"
        for fault_types, target in basic
        if not any((fault_type, target) in tried for fault_type in fault_types)
    ]
