"""Draws a schedule for candidates that compete for a lease.

The model.  Nothing happens to a lease before it runs out, so these faults come one at a time, their lengths count in
leases, and a calm follows each.  A *scenario* is one or more faults that belong together.  A storm is a series of
passes:

    the basic scenarios, shuffled | as many other faults | the basic scenarios again | other faults | ...

The basic scenarios are what every election through a lease has to survive.  The other faults come from the templates of
every kind (`nemesis.fault_types`), and every third has a second one on top of it.

The rules:

1.  A schedule is a function of its arguments.  Its times are minimums, as in `nemesis.generator`.
2.  A run of `default_s` has time for the first pass.  The holder is cut off once more during majority recovery, so
    even the shortest run has that fault.
3.  A fault that is meant to depose the holder is held until a rival has taken over, and somewhat longer.
4.  A candidate that lost its place in the queue shows that only when its turn comes.  So the fault of the waiting
    candidates is followed by two handovers, and by nothing that would restart them.
5.  An earlier fault may have left a candidate that acts for ever, and so no longer competes.  The scenario of rule 4
    first kills all candidates but the holder, which brings them back into the queue.
6.  Where a kind is not available, a scenario takes the next one that will do, or leaves the fault out.
7.  Each pass has one paired round of a fault of names (`nemesis.dns_rounds`) after its basic scenarios, or before
    each if there are few other kinds.

Example: the beginning of a schedule for one store and three candidates, with a lease of 4 s.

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
from onethrone.nemesis.fault_types.interface import CONVERGED, Fault, FaultTemplate, When
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.nemesis.generator import Round
from onethrone.nemesis.grudges import FROM_STORE
from onethrone.nemesis.limits import NO_LIMITS, Limits
from onethrone.nemesis.schedule import Schedule, ScheduleError, TooShort
from onethrone.nemesis.targets import CANDIDATE, STORE, STORE_LEADER, WAITING, WORKING

BRIEF, OUTLASTING, LONG = 0.3, 1.5, 3.0
"""The lengths of faults, in leases."""
JITTER = 1.2
"""A fault lasts up to this many times its length."""
CALM, CALM_MIN_S = 0.5, 1.5
"""The least time after a fault: in leases, and in seconds.  The wait before the next fault adds what is needed."""
WAITER_CALM = 1.25
"""The calm after a waiting candidate was cut off, in leases.  It has to reconnect before its turn comes."""
MAJORITY, EVERYONE = 2.0, 1.5
"""The least lengths of the recovery phases, in leases."""
SHORTEST, DEFAULT, DEFAULT_EXTRA_S = 8, 36, 50.0
"""The shortest and the default time limit, in leases; and the seconds that are added to the default for restarts."""
STORE_LEADER_LEASES, STORE_LEADER_EXTRA_S = 9, 30.0
"""What the faults of the store's leader add to the default: in leases, and in seconds for the store's elections."""
FEW_FAULT_TYPES = 3
"""With no more other kinds than this, the user has asked for the faults of names."""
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


class Roles(NamedTuple):
    """How many hosts have each role, and the kinds of fault that may hit them."""

    stores: int
    candidates: int
    store_fault_types: Collection[str]
    candidate_fault_types: Collection[str]
    allowances_s: Mapping[str, float] = {}
    """By answer, how long a wrong name may outlast its fault."""

    @property
    def has_few_fault_types(self) -> bool:
        """Whether faults of names, if there are any, are what the user has asked for."""
        return (
            len({*self.store_fault_types, *self.candidate_fault_types}.difference(DNS_FAULT_TYPES)) <= FEW_FAULT_TYPES
        )

    def allow(self, fault_type: str, target: str) -> bool:
        """Whether this kind can hit everybody whom the target may mean, and that is somebody."""
        role = targets.role_of(target)
        if role == STORE:
            return fault_type in self.store_fault_types and self.stores >= (3 if target in _NEED_THREE_STORES else 1)
        return fault_type in self.candidate_fault_types and (
            role == CANDIDATE or not self.stores or fault_type in self.store_fault_types
        )


_NEED_THREE_STORES = ("minority", "majority-without-leader")
_NOUNS = {WORKING: "the lease holder", STORE: "the lock service", STORE_LEADER: "the lock service's leader"}


class _Step(NamedTuple):
    """A fault of a scenario, of the first of `fault_types` that is available.  `length` and `calm` count in leases."""

    fault_types: tuple[str, ...]
    target: str
    length: float = OUTLASTING
    held: bool = False
    calm: float = CALM


def default_s(lease_s: float, stores: int = 1) -> float:
    """The time limit in which the basic scenarios fit.  A store of several servers has two more scenarios."""
    leases, extra_s = (STORE_LEADER_LEASES, STORE_LEADER_EXTRA_S) if stores > 1 else (0, 0.0)
    return float(math.ceil((DEFAULT + leases) * lease_s + DEFAULT_EXTRA_S + extra_s))


def partition_shape(limits: Limits) -> str:
    """How to cut a host off.  Isolating it takes rules on every host, and making it deaf only on its own."""
    return "deaf" if limits.never else "isolate"


def waiters(roles: Roles, limits: Limits) -> str:
    """The target for all waiting candidates, which covers every place in a queue; or for one, if only one may fail."""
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
    """Draw a schedule.

    Args:
        seed: The source of all choices.
        roles: The hosts, and the kinds to draw from.
        lease_s: The duration of the lease.
        duration_s: The time limit of the whole schedule.
        events: The events that the system under test reports.
        limits: The basic scenarios choose faults that can keep to them.  `nemesis.limits.within` enforces them.

    Raises:
        ScheduleError: The time is too short, or none of the kinds can hit these hosts.
    """
    least_s = max(generator.MIN_DURATION_S, math.ceil(SHORTEST * lease_s))
    if duration_s < least_s:
        raise TooShort(
            f"{duration_s:g} s is too short for faults that last longer than the lease; use at least {least_s:g} s"
        )
    _refuse_data_faults_on_small_store(roles)
    fault_generator = _FaultGenerator(random.Random(f"lease {seed}"), roles, lease_s, limits)
    answers = dns_rounds.affordable({} if roles.has_few_fault_types else roles.allowances_s, duration_s)
    pairings = [one if roles.stores else one._replace(params={}) for one in dns_rounds.LEASES]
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
    if 0 < roles.stores < 3 and (
        damaging := [fault_type for fault_type in roles.store_fault_types if FAULT_TYPES[fault_type].alone]
    ):
        raise ScheduleError(
            f"random {damaging[0]} faults need a lock service with at least 3 servers, so that its data survives; "
            "use more servers, or write a schedule"
        )


def untried(schedule: Schedule, stores: int) -> list[str]:
    """The basic faults that a schedule lacks, as in "pause of the holder".  Those of the store must outlast the lease.

    >>> untried(generate(1, Roles(1, 3, ("kill", "stop"), ("kill", "stop", "pause", "refuse")), 4.0, 194.0), stores=1)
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
    """The store as a whole, and its leader if it has several servers."""
    return [STORE, STORE_LEADER][: min(stores, 2)]


def _basic_scenarios(rng: random.Random, stores: int, waiting: str, first: bool) -> list[list[_Step]]:
    """The scenarios of one pass, in a random order.  Later passes vary what the first keeps to the usual."""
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
    for target in _store_targets(stores):
        held = target == STORE_LEADER
        scenarios += [[_Step(KILL + STOP + REFUSE, target, held=held)], [_Step(PAUSE + PARTITION, target, held=held)]]
    rng.shuffle(scenarios)
    return [*scenarios, [_Step(SLOW_STORE, WORKING)]]


def _other_templates(roles: Roles) -> list[FaultTemplate]:
    """Every kind's templates, as far as they can hit somebody.  Those for a leader also hit the store's."""
    aimed = []
    for template in (*templates.deposing(), *templates.others()):
        aimed.append(template._replace(targets=targets.ALIASES.get(template.targets, template.targets)))
        if template.targets == "leader":
            aimed.append(template._replace(targets=STORE_LEADER))
        if template.targets == "leader" and template.shape == "isolate" and roles.stores:
            aimed.append(template._replace(targets=WORKING, shape=FROM_STORE))
    if roles.stores >= 3:  # a smaller store would lose its data permanently
        aimed += [template._replace(targets=STORE_LEADER) for template in templates.alone()]
    aimed = [template for template in aimed if template.type not in DNS_FAULT_TYPES]
    return [template for template in aimed if roles.allow(template.type, template.targets)]


class _FaultGenerator:
    """Draws the faults of one schedule."""

    def __init__(self, rng: random.Random, roles: Roles, lease_s: float, limits: Limits) -> None:
        self._rng = rng
        self._roles = roles
        self._lease_s = lease_s
        self._partition_shape = partition_shape(limits)
        self._waiters = waiters(roles, limits)
        self._has_others = bool(_other_templates(roles))
        self._others = templates.pool(rng, _other_templates(roles), FAULT_TYPES)

    def rounds(self, paired: DnsRounds, events: Sequence[str]) -> Iterator[Round]:
        """Rounds without end."""
        for number in itertools.count():
            scenarios = _basic_scenarios(self._rng, self._roles.stores, self._waiters, first=number == 0)
            for scenario in scenarios:
                yield from self._paired(paired) if self._roles.has_few_fault_types else ()
                faults = [(self.fault_of(step), step.calm) for step in scenario]
                yield from (self._round([fault], calm) for fault, calm in faults if fault)
            yield from (dns_round := self._paired(paired))
            for has_second in (False, False, True) * 3 if self._has_others or not dns_round else ():
                first = self._other()
                yield self._round([first, self._on_top_of(first, events)] if has_second else [first], CALM)

    def _paired(self, paired: DnsRounds) -> list[Round]:
        return [self._round(faults, CALM)] if (faults := paired.next()) else []

    def fault_of(self, step: _Step) -> Fault | None:
        """None if none of the step's kinds is available."""
        fault_type = next(
            (fault_type for fault_type in step.fault_types if self._roles.allow(fault_type, step.target)), None
        )
        if fault_type is None:
            return None
        shape = "split" if step.target == STORE and self._partition_shape == "isolate" else self._partition_shape
        fault = self._timed(
            FaultTemplate(fault_type, step.target, shape if FAULT_TYPES[fault_type].shaped else ""), step.length
        )
        return replace(fault, until=CONVERGED if step.held else "")

    def _other(self) -> Fault:
        template = next(self._others, None)
        if template is None:
            raise ScheduleError("none of the selected fault types applies to the candidates or their lock service")
        fault = self._timed(template, self._rng.choice((BRIEF, OUTLASTING, OUTLASTING, LONG)))
        parts = len(FAULT_TYPES[fault.type].parts(fault, self._roles.stores + self._roles.candidates))
        return fault if parts == 1 else replace(fault, for_s=round(max(LONG, parts) * self._lease_s, 3))

    def _on_top_of(self, first: Fault, events: Sequence[str]) -> Fault:
        """A fault that starts while the first is in force, or at an event during it or the takeover after it."""
        second, first_s = self._other(), first.for_s or 0.0
        may_wait = second.targets in (WORKING, WAITING) and second.shape in ("", *templates.SHAPES_OF_ONE)
        may_wait &= len(FAULT_TYPES[second.type].parts(second, 3)) == 1
        if events and may_wait and self._roles.allow(second.type, targets.REPORTER) and self._rng.random() < TRIGGERED:
            when = When(self._rng.choice(events), within_s=round(min(WAIT_MAX_S, first_s + self._lease_s), 3))
            return replace(second, at_s=generator.PERMANENT_APART_S, targets=targets.REPORTER, when=when)
        return replace(second, at_s=round(self._rng.uniform(0.1, 0.9) * first_s, 3))

    def _round(self, faults: list[Fault], calm: float) -> Round:
        return Round(faults, max(CALM_MIN_S, calm * self._lease_s))

    def _timed(self, template: FaultTemplate, leases: float) -> Fault:
        for_s = leases * self._lease_s * self._rng.uniform(1, JITTER)
        return templates.fault_of(self._rng, template, self._lease_s, for_s)
