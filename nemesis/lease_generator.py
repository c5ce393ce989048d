"""Generates a schedule for candidates that compete for a lease.

Nothing happens to a lease until it expires, so these faults come one at a time, their durations are measured in leases,
and a quiet period follows each. Here, a *scenario* is one or more faults that belong together. The fault phase is a
series of passes:

    the basic scenarios, shuffled | as many other faults | the basic scenarios again | other faults | ...

The basic scenarios are what every lease-based election has to survive. The other faults come from the templates of all
fault types (`nemesis.fault_types`), and every third overlaps with a second fault.

The rules:

1.  The same arguments always give the same schedule. Its times are minimums, as in `nemesis.generator`.
2.  A run of `default_s` has time for the first pass. The lease holder is isolated once more during majority recovery,
    so even the shortest run has that fault.
3.  A fault that should depose the holder stays active until another candidate has taken over, and somewhat longer.
4.  If a candidate loses its place in the queue, that shows only when its turn comes. So the fault on the waiting
    candidates is followed by two handovers, and by nothing that would restart them.
5.  After an earlier fault, a candidate may be stuck working as leader, and so no longer compete. The scenario of rule 4
    therefore first kills all candidates except the holder, which puts them back into the queue.
6.  If a fault type is not available, a scenario uses the next suitable type, or leaves the fault out.
7.  Each pass has one DNS round (`nemesis.dns_rounds`) after its basic scenarios. If there are few other fault types,
    there is also one before each scenario.
8.  If the lock service is a replicated database (`Roles.store_detect_s`), each pass begins with three failovers of that
    database. Its primary is killed, is paused, and is partitioned together with the lease holder. In the last case, the
    holder can still renew its lease on the old primary, while its rivals find the new one.

Example: the beginning of a schedule for one lock server and three candidates, with a lease of 4 s.

    >>> faults = generate(1, Roles(1, 3, ("kill", "stop"), ("kill", "stop")), 4.0, 150.0).faults
    >>> [(fault.type, fault.targets) for fault in faults[:4]]
    [('kill', 'followers'), ('stop', 'working'), ('kill', 'working'), ('kill', 'store')]
"""

from __future__ import annotations

import itertools
import math
import random
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from onethrone.nemesis import dns_rounds, generator, targets, templates
from onethrone.nemesis.dns_rounds import DNS_FAULT_TYPES, DnsRounds
from onethrone.nemesis.fault_types.interface import CONVERGED, FaultSpec, FaultTemplate, When
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.nemesis.generator import FaultRound
from onethrone.nemesis.grudges import FROM_STORE
from onethrone.nemesis.limits import NO_LIMITS, Limits
from onethrone.nemesis.schedule import Schedule, ScheduleError, TooShort
from onethrone.nemesis.targets import CANDIDATE, STORE, STORE_LEADER, WAITING, WORKING

BRIEF, OUTLASTING, LONG = 0.3, 1.5, 3.0
"""The lengths of faults, in leases."""
JITTER = 1.2
"""Each fault's duration is multiplied by a random factor between 1 and this value."""
CALM, CALM_MIN_S = 0.5, 1.5
"""The least time after a fault: in leases, and in seconds.  The wait before the next fault adds what is needed."""
WAITER_CALM = 1.25
"""The quiet period after isolating a waiting candidate, in leases. It must reconnect before its turn comes."""
MAJORITY, EVERYONE = 2.0, 1.5
"""The least lengths of the recovery phases, in leases."""
SHORTEST, DEFAULT, DEFAULT_EXTRA_S = 8, 36, 50.0
"""The shortest and the default time limit, in leases; and the seconds that are added to the default for restarts."""
STORE_LEADER_LEASES, STORE_LEADER_EXTRA_S = 9, 30.0
"""The extra default time for faults of the lock service's leader: in leases, plus seconds for its elections."""
STORE_FAILOVERS, STORE_REJOIN_S = 3, 20.0
"""The number of failovers of a replicated database in a pass, and the seconds for its old primary to rejoin."""
FEW_FAULT_TYPES = 3
"""With at most this many other fault types, we assume that the user asked for DNS faults explicitly."""
TRIGGERED, WAIT_MAX_S = 0.5, 20.0
"""The probability that a fault on top of another waits for an event, and the longest that it waits."""

PARTITION, REFUSE, PAUSE, KILL, STOP = (
    ("partition",),
    ("refuse",),
    ("pause", "freeze"),
    ("kill", "power-cut"),
    ("stop",),
)
SLOW_STORE = ("slow-store",)
PRIMARY_AND_HOLDER = f"{STORE_LEADER},{WORKING}"


class Roles(NamedTuple):
    """The numbers of lock service servers and of candidates, and the fault types that may target each group."""

    stores: int
    candidates: int
    store_fault_types: Collection[str]
    candidate_fault_types: Collection[str]
    allowances_s: Mapping[str, float] = {}
    """For each DNS answer, how many seconds its effect may last after the fault ends."""
    store_detect_s: float = 0.0
    """How long the lock service takes to notice a failed primary, if it is a replicated database. Otherwise 0."""

    @property
    def has_few_fault_types(self) -> bool:
        """True if there are so few other fault types that the user must have asked for any DNS faults."""
        return (
            len({*self.store_fault_types, *self.candidate_fault_types}.difference(DNS_FAULT_TYPES)) <= FEW_FAULT_TYPES
        )

    def allow(self, fault_type: str, target: str) -> bool:
        """Returns True if the run has hosts for this target, and the fault type may be used on all of them."""
        role = targets.role_of(target)
        if role == STORE:
            return fault_type in self.store_fault_types and self.stores >= (3 if target in _NEED_THREE_STORES else 1)
        return fault_type in self.candidate_fault_types and (
            role == CANDIDATE or not self.stores or fault_type in self.store_fault_types
        )


_NEED_THREE_STORES = ("minority", "majority-without-leader")
_NOUNS = {WORKING: "the lease holder", STORE: "the lock service", STORE_LEADER: "the lock service's leader"}


class _Step(NamedTuple):
    """One fault of a basic scenario, which uses the first available type in `fault_types`.

    `length` and `calm` (the quiet period afterward) are in leases. A `held` fault lasts until the cluster recovers.
    """

    fault_types: tuple[str, ...]
    target: str
    length: float = OUTLASTING
    held: bool = False
    calm: float = CALM


def default_s(lease_s: float, stores: int = 1, store_detect_s: float = 0.0) -> float:
    """Returns a time limit in seconds that fits the basic scenarios. See `Roles` for the other arguments."""
    leases, extra_s = (STORE_LEADER_LEASES, STORE_LEADER_EXTRA_S) if stores > 1 else (0, 0.0)
    if store_detect_s:
        extra_s += STORE_FAILOVERS * (store_detect_s + STORE_REJOIN_S)
    return float(math.ceil((DEFAULT + leases) * lease_s + DEFAULT_EXTRA_S + extra_s))


def partition_shape(limits: Limits) -> str:
    """Returns "isolate", or "deaf" if any host is protected, because isolating needs rules on every host."""
    return "deaf" if limits.never else "isolate"


def waiters(roles: Roles, limits: Limits) -> str:
    """Returns the target for all waiting candidates, or for a single one if `max_down` does not allow all."""
    return "followers" if limits.max_down is None or limits.max_down >= roles.candidates - 1 else WAITING


def generate(
    seed: int,
    roles: Roles,
    lease_s: float,
    duration_s: float,
    *,
    events: Sequence[str] = (),
    limits: Limits = NO_LIMITS,
) -> Schedule:
    """Generates a random schedule for a lock test.

    Args:
        seed: The source of all choices.
        roles: The hosts, and the fault types to pick from.
        lease_s: The duration of the lease.
        duration_s: The time limit of the whole schedule.
        events: The events that the system under test reports.
        limits: The basic scenarios choose faults that can keep to them.  `nemesis.limits.within` enforces them.

    Raises:
        ScheduleError: The time is too short, or none of the fault types applies to these hosts.
    """
    least_s = max(generator.MIN_DURATION_S, math.ceil(SHORTEST * lease_s))
    if duration_s < least_s:
        raise TooShort(
            f"{duration_s:g} s is too short for faults that last longer than the lease; use at least {least_s:g} s"
        )
    _refuse_data_faults_on_small_store(roles)
    fault_generator = _FaultGenerator(random.Random(f"lease {seed}"), roles, lease_s, limits)
    answers = dns_rounds.affordable({} if roles.has_few_fault_types else roles.allowances_s, duration_s)
    pairings = [pairing if roles.stores else pairing._replace(params={}) for pairing in dns_rounds.LEASES]
    paired = DnsRounds(random.Random(f"names {seed}"), pairings, roles.allow, lease_s, OUTLASTING * lease_s, answers)
    last = fault_generator.fault_of(_Step(PARTITION + REFUSE + PAUSE + KILL + STOP, WORKING))
    recovery_s = generator.PERMANENT_APART_S + (MAJORITY + EVERYONE) * lease_s
    warm_up_s = round(max(CALM_MIN_S, CALM * lease_s), 3)
    faults, end_s = generator.place(fault_generator.rounds(paired, events), duration_s - recovery_s, warm_up_s)
    faults += generator.starting_at(end_s, [replace(last, for_s=None)] if last else [])
    majority_at_s = round(end_s + generator.PERMANENT_APART_S, 3)
    return Schedule(
        seed=seed,
        servers=roles.stores + roles.candidates,
        duration_s=round(end_s + recovery_s, 3),
        warm_up_s=warm_up_s,
        majority_at_s=majority_at_s,
        full_recovery_at_s=round(majority_at_s + MAJORITY * lease_s, 3),
        faults=generator.numbered(faults),
        until=CONVERGED,
        limit_s=duration_s,
        lease_time_s=lease_s,
    )


def _refuse_data_faults_on_small_store(roles: Roles) -> None:
    """Raises ScheduleError if data faults are selected for a lock service with only one or two servers."""
    if 0 < roles.stores < 3 and (
        damaging := [fault_type for fault_type in roles.store_fault_types if FAULT_TYPES[fault_type].permanent_damage]
    ):
        raise ScheduleError(
            f"random {damaging[0]} faults need a lock service with at least 3 servers, so that its data survives; "
            "use more servers, or write a schedule"
        )


def missing_basic_faults(schedule: Schedule, stores: int) -> list[str]:
    """Describes the basic faults that a schedule lacks. Lock service faults count only if they outlast the lease.

    >>> roles = Roles(1, 3, ("kill", "stop"), ("kill", "stop", "pause", "refuse"))
    >>> missing_basic_faults(generate(1, roles, 4.0, 194.0), stores=1)
    ['partition of the lease holder', 'pause of the lock service', 'slow lock service for the lease holder']
    """
    basic = [(fault_types, WORKING) for fault_types in (PARTITION, REFUSE, PAUSE, KILL, STOP)]
    basic += [(fault_types, target) for target in _store_targets(stores) for fault_types in (KILL, PAUSE)]
    basic += [(SLOW_STORE, WORKING)] if stores else []
    tried = {
        (fault.type, fault.targets)
        for fault in schedule.faults
        if fault.targets == WORKING or (fault.for_s or math.inf) > schedule.lease_time_s
    }
    return [
        f"{FAULT_TYPES[fault_types[0]].noun or fault_types[0]} "
        f"{'for' if fault_types == SLOW_STORE else 'of'} {_NOUNS[target]}"
        for fault_types, target in basic
        if not any((fault_type, target) in tried for fault_type in fault_types)
    ]


def _store_targets(stores: int) -> list[str]:
    """Returns the targets for the lock service, if any: all its servers, and also its leader if it is replicated."""
    return [STORE, STORE_LEADER][: min(stores, 2)]


def _basic_scenarios(rng: random.Random, roles: Roles, waiting: str, first: bool) -> list[list[_Step]]:
    """Returns the basic scenarios of one pass, shuffled. Passes after the `first` vary some of the faults.

    `waiting` is the target for the waiting candidates.
    """
    separated = waiting
    separate: tuple[str, ...] = PARTITION + PAUSE + REFUSE
    if not first:
        separated, separate = rng.choice((WAITING, WAITING, waiting)), rng.choice((PARTITION, PAUSE, REFUSE)) + separate
    scenarios = [
        [_Step(PARTITION, WORKING, held=True)],
        [_Step(REFUSE, WORKING, BRIEF)],
        [_Step(REFUSE, WORKING, held=True)],
        [_Step(PAUSE, WORKING, held=True)],
        [
            _Step(KILL + STOP, waiting, BRIEF if first else OUTLASTING, calm=1.0),
            _Step(separate, separated, calm=WAITER_CALM),
            _Step(STOP + KILL + REFUSE + PARTITION + PAUSE, WORKING, BRIEF, held=True),
            _Step(KILL + STOP + REFUSE + PARTITION + PAUSE, WORKING, BRIEF, held=True),
        ],
    ]
    store_failovers = []
    for target in _store_targets(roles.stores):
        held = target == STORE_LEADER
        outages = [[_Step(KILL + STOP + REFUSE, target, held=held)], [_Step(PAUSE + PARTITION, target, held=held)]]
        if held and roles.store_detect_s:
            store_failovers = [*outages, [_Step(PARTITION, PRIMARY_AND_HOLDER, held=True)]]
        else:
            scenarios += outages
    rng.shuffle(scenarios)
    return [*store_failovers, *scenarios, [_Step(SLOW_STORE, WORKING)]]


def _other_templates(roles: Roles) -> list[FaultTemplate]:
    """Returns the non-DNS templates that apply to these hosts, with copies for the lock service's leader."""
    aimed = []
    for template in (*templates.deposing(), *templates.others()):
        aimed.append(template._replace(targets=targets.ALIASES.get(template.targets, template.targets)))
        if template.targets == "leader":
            aimed.append(template._replace(targets=STORE_LEADER))
        if template.targets == "leader" and template.shape == "isolate" and roles.stores:
            aimed.append(template._replace(targets=WORKING, shape=FROM_STORE))
    if roles.stores >= 3:  # a smaller store would lose its data permanently
        aimed += [template._replace(targets=STORE_LEADER) for template in templates.permanent_damage_templates()]
    aimed = [template for template in aimed if template.type not in DNS_FAULT_TYPES]
    return [template for template in aimed if roles.allow(template.type, template.targets)]


class _FaultGenerator:
    """Generates the faults of one lock test schedule."""

    def __init__(self, rng: random.Random, roles: Roles, lease_s: float, limits: Limits) -> None:
        self._rng = rng
        self._roles = roles
        self._lease_s = lease_s
        self._partition_shape = partition_shape(limits)
        self._waiters = waiters(roles, limits)
        self._has_others = bool(_other_templates(roles))
        self._others = templates.pool(rng, _other_templates(roles), FAULT_TYPES)

    def rounds(self, paired: DnsRounds, events: Sequence[str]) -> Iterator[FaultRound]:
        """Yields rounds endlessly. Each pass has the basic scenarios, a DNS round, and nine rounds of other faults."""
        for number in itertools.count():
            scenarios = _basic_scenarios(self._rng, self._roles, self._waiters, first=number == 0)
            for scenario in scenarios:
                if self._roles.has_few_fault_types:
                    yield from self._paired(paired)
                faults = [(self.fault_of(step), step.calm) for step in scenario]
                yield from (self._round([fault], calm) for fault, calm in faults if fault)
            dns_round = self._paired(paired)
            yield from dns_round
            if dns_round and not self._has_others:  # with neither, `_other` reports that no fault type applies
                continue
            for has_second in (False, False, True) * 3:
                first = self._other()
                yield self._round([first, self._on_top_of(first, events)] if has_second else [first], CALM)

    def _paired(self, paired: DnsRounds) -> list[FaultRound]:
        """Returns a list with the next DNS round, or [] if no DNS fault type is usable."""
        return [self._round(faults, CALM)] if (faults := paired.next()) else []

    def fault_of(self, step: _Step) -> FaultSpec | None:
        """Generates the fault for a step, or returns None if none of the step's fault types is available."""
        fault_type = next(
            (fault_type for fault_type in step.fault_types if self._roles.allow(fault_type, step.target)), None
        )
        if fault_type is None:
            return None
        shape = self._partition_shape
        if step.target == PRIMARY_AND_HOLDER or (step.target == STORE and shape == "isolate"):
            shape = "split"
        fault = self._timed(
            FaultTemplate(fault_type, step.target, shape if FAULT_TYPES[fault_type].shaped else ""), step.length
        )
        return replace(fault, until=CONVERGED if step.held else "")

    def _other(self) -> FaultSpec:
        """Generates a fault of random duration from the next template. Raises ScheduleError if there is no template."""
        template = next(self._others, None)
        if template is None:
            raise ScheduleError("none of the selected fault types applies to the candidates or their lock service")
        fault = self._timed(template, self._rng.choice((BRIEF, OUTLASTING, OUTLASTING, LONG)))
        parts = len(FAULT_TYPES[fault.type].parts(fault, self._roles.stores + self._roles.candidates))
        return fault if parts == 1 else replace(fault, for_s=round(max(LONG, parts) * self._lease_s, 3))

    def _on_top_of(self, first: FaultSpec, events: Sequence[str]) -> FaultSpec:
        """Generates a fault that starts during `first`, or at an event during `first` or the failover after it."""
        second, first_s = self._other(), first.for_s or 0.0
        may_wait = second.targets in (WORKING, WAITING) and second.shape in ("", *templates.SHAPES_OF_ONE)
        may_wait &= len(FAULT_TYPES[second.type].parts(second, 3)) == 1
        if events and may_wait and self._roles.allow(second.type, targets.REPORTER) and self._rng.random() < TRIGGERED:
            when = When(self._rng.choice(events), within_s=round(min(WAIT_MAX_S, first_s + self._lease_s), 3))
            return replace(second, at_s=generator.PERMANENT_APART_S, targets=targets.REPORTER, when=when)
        return replace(second, at_s=round(self._rng.uniform(0.1, 0.9) * first_s, 3))

    def _round(self, faults: list[FaultSpec], calm: float) -> FaultRound:
        """Returns a round of these faults, followed by a quiet period of `calm` leases (at least `CALM_MIN_S`)."""
        return FaultRound(faults, max(CALM_MIN_S, calm * self._lease_s))

    def _timed(self, template: FaultTemplate, leases: float) -> FaultSpec:
        """Generates a fault from a template, with a duration of this many leases plus random jitter."""
        for_s = leases * self._lease_s * self._rng.uniform(1, JITTER)
        return templates.generate_fault(self._rng, template, self._lease_s, for_s)
