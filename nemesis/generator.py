"""Draws a schedule from a seed: a warm-up, a storm of scenarios (`nemesis.scenarios`), and two recovery phases.

The model.  A storm is a series of *rounds*, each of which begins when the cluster has converged after the last.
A round is one scenario, or two that overlap:

    random-faults | failover | uncommitted-tail | random-faults | stale-voter + split-vote | ...

The rules:

1.  A schedule is a function of its arguments.  Its times are minimums, so it has more rounds than a run has time for;
    `nemesis.timeline` leaves out the last ones.
2.  Every scenario comes once before any comes twice, and the `BASIC` ones first.  Every third round has random faults,
    so that all kinds get their turn.  Of the scenarios that last long, each pass has one, if the run has the time.
3.  What the user asks for comes most.  A storm of chosen scenarios has just those, and random faults of a few kinds:
    swarm testing (Groce et al., 2012).  Scenarios that introduce a chosen kind get every second round.
4.  During majority recovery a minority is down, paused or cut off.  The leader is cut off if partitions are allowed,
    so that every run tests `stepping-down`.
5.  A primary's rounds are long, so few fit.  Its storm begins with the `PRIMARY_BASIC` ones, a failover first, and
    only the primary is out during majority recovery.

Example: `generate(7, Context(5, ("kill", "partition")), 60.0)` is a minute for five servers.
"""

from __future__ import annotations

import itertools
import math
import random
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from msgspec.structs import replace

from onethrone.nemesis import scenarios, templates
from onethrone.nemesis.fault_types.interface import CONVERGED, Fault, FaultTemplate
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.nemesis.member_rounds import REMOVE
from onethrone.nemesis.membership_validation import VOTERS_MIN
from onethrone.nemesis.scenarios import SCENARIOS, Scenario
from onethrone.nemesis.schedule import Schedule, ScheduleError, TooShort
from onethrone.nemesis.script import DETECTED, GAP, Context, Impossible, Script

MIN_DURATION_S = 20.0
WARM_UP_S = 1.0
PERMANENT_APART_S = 0.1
ISOLATE = FaultTemplate("partition", "", "isolate")
"""What cuts the leader off during majority recovery."""
BASIC = (scenarios.failover, scenarios.uncommitted_tail, scenarios.stale_voter, scenarios.power_cut_in_sync)
"""The scenarios that find the most common bugs."""
PRIMARY_BASIC = (
    scenarios.dead_primary,
    scenarios.primary_loses_coordinators,
    scenarios.coordinators_down,
    scenarios.frozen_agent,
    scenarios.failover_without_coordinator,
)
"""Those that show whether a primary is replaced, what is lost, and whether there can be two."""
PRIMARY_TIMEOUTS, PRIMARY_EXTRA_S = 12, 90
"""About how long those and the recovery phases take: in timeouts, and in seconds for restarts."""
OPENING = 3 * len(BASIC) // 2
"""Number of rounds until each of those has had its turn.  Nothing overlaps them."""
OVERLAP = 0.15
"""The probability that a scenario begins before the last one is over.  It spoils their aim, and finds other bugs."""
SWARM = 4
"""Number of kinds of the random faults in a storm of chosen scenarios."""
LONG_SHARE = 1 / 3
"""The greatest share of a run that a scenario may take, unless it was chosen."""


class Round(NamedTuple):
    """Faults that belong together, timed from its beginning, and the least time from their end to the next round."""

    faults: list[Fault]
    gap_s: float


def generate(
    seed: int,
    context: Context,
    duration_s: float = 60.0,
    *,
    chosen: Sequence[str] = (),
    chosen_fault_types: Collection[str] = (),
    tolerated_failures: int | None = None,
    isolate_leader: bool | None = None,
) -> Schedule:
    """Draw a schedule.

    Args:
        seed: The source of all choices.
        context: The cluster, and the kinds of fault.
        duration_s: The time limit of the whole schedule.
        chosen: The names of the scenarios to draw.  Default: all.  Those that are impossible are left out.
        chosen_fault_types: The kinds that the user has named.
        tolerated_failures: How many voters, whichever they are, may fail and leave a quorum.  Default: a minority.
        isolate_leader: Whether the leader is cut off in majority recovery.  Default: if partitions are among the kinds.

    Raises:
        ScheduleError: There are too few servers, the time is too short, or nothing that was chosen is possible.
    """
    _check_size(context, duration_s)
    rng = random.Random(f"storm {seed} {context.servers}")
    fault_types = [fault_type for fault_type in context.independent_fault_types if FAULT_TYPES[fault_type].others]
    script = Script(
        rng, context, rng.sample(fault_types, min(SWARM, len(fault_types))) if chosen and not chosen_fault_types else ()
    )
    _check_changes(script)
    last = _permanent(script, tolerated_failures, isolate_leader)
    majority_s, full_s = round(GAP * context.detect_s, 3), round(DETECTED * context.detect_s, 3)
    rest_s = PERMANENT_APART_S * len(last) + majority_s + full_s

    possible = _possible(context, chosen)
    order = _chosen_order(rng, possible) if chosen else _usual_order(rng, possible)
    if stressed := [each for each in possible if set(each.introduces).intersection(chosen_fault_types)]:
        order = _interleaved(order, templates.shuffles(rng, stressed))
    rounds = _rounds(script, order, math.inf if chosen else LONG_SHARE * duration_s)
    faults, fault_phase_end_s = place(rounds, duration_s - rest_s)
    majority_at_s = round(fault_phase_end_s + PERMANENT_APART_S * len(last), 3)
    return Schedule(
        seed=seed,
        servers=context.servers,
        duration_s=round(majority_at_s + majority_s + full_s, 3),
        warm_up_s=WARM_UP_S,
        majority_at_s=majority_at_s,
        full_recovery_at_s=round(majority_at_s + majority_s, 3),
        faults=numbered(faults + starting_at(fault_phase_end_s, last)),
        until=CONVERGED,
        limit_s=duration_s,
    )


def primary_s(detect_s: float) -> float:
    """The time limit in which a primary's basic scenarios fit, rounded up to half a minute."""
    return 30.0 * math.ceil((PRIMARY_TIMEOUTS * detect_s + PRIMARY_EXTRA_S) / 30)


def _possible(context: Context, chosen: Sequence[str]) -> list[Scenario]:
    lacks = {name: SCENARIOS[name].why_not(context) for name in chosen or SCENARIOS}
    if chosen and all(lacks.values()):
        raise ScheduleError("; ".join(f"the scenario {name} needs {lack}" for name, lack in lacks.items()))
    return [SCENARIOS[name] for name, lack in lacks.items() if not lack]


def _usual_order(rng: random.Random, possible: Sequence[Scenario]) -> Iterator[Scenario]:
    """The order of rule 2.  A long scenario comes early in its pass, since the storm ends at one that does not fit."""
    basic = [each for each in BASIC if each in possible]
    long = templates.shuffles(rng, [each for each in possible if each.lasts_long])
    rest = [each for each in possible if not (each in basic or each.lasts_long or each is scenarios.random_faults)]
    opening = [each for each in PRIMARY_BASIC if each in possible]
    yield from opening
    while True:
        fresh, opening = [each for each in rest if each not in opening], []
        in_pass = [*basic, *itertools.islice(long, 1), *rng.sample(fresh, len(fresh))]
        for index in range(0, len(in_pass) or 1, 2):
            yield from (scenarios.random_faults, *in_pass[index : index + 2])


def _chosen_order(rng: random.Random, chosen: Sequence[Scenario]) -> Iterator[Scenario]:
    """Those that last long come once, and first: the first round always runs."""
    short = dict.fromkeys([*(each for each in chosen if not each.lasts_long), scenarios.random_faults])
    return itertools.chain((each for each in chosen if each.lasts_long), short, templates.shuffles(rng, list(short)))


def _interleaved(first: Iterator[Scenario], second: Iterator[Scenario]) -> Iterator[Scenario]:
    return itertools.chain.from_iterable(zip(first, second, strict=True))


def _rounds(script: Script, order: Iterator[Scenario], longest_s: float) -> Iterator[Round]:
    """Rounds, until no scenario is possible any more.  Each fault names its scenario, and the number of that draw."""
    gap_s, misses, is_open = GAP * script.context.detect_s, 0, False
    current: list[Fault] = []
    for number, scenario in enumerate(order, 1):
        faults = [replace(fault, scenario=f"{scenario.name}.{number}") for fault in _written(script, scenario)]
        may_overlap = not (scenario.lasts_long or scenario.introduces)
        if not faults or (scenario.lasts_long and _end_s(faults) > longest_s):
            if (misses := misses + 1) > 2 * len(SCENARIOS):
                break
        elif is_open and may_overlap and not _blocks(faults) and script.rng.random() < OVERLAP:
            current, is_open = current + _later(script.rng.uniform(0.6, 1) * _end_s(current), faults), False
        else:
            if current:
                yield Round(current, gap_s)
            current, misses, is_open = faults, 0, may_overlap and number > OPENING
    yield Round(current, gap_s)


def _written(script: Script, scenario: Scenario) -> list[Fault]:
    """Its faults; none if it has become impossible, as a change of members does when the spare hosts run out."""
    with suppress(Impossible):
        return scenario.generate(script)
    return []


def _blocks(faults: Iterable[Fault]) -> bool:
    """A wait for an event would prolong the faults of the scenario before, and those may be what prevents the event."""
    return any(fault.when and fault.when.blocks for fault in faults)


def _end_s(faults: Iterable[Fault]) -> float:
    return max((fault.latest_s + (fault.for_s or 0) for fault in faults), default=0)


def _later(by_s: float, faults: Iterable[Fault]) -> list[Fault]:
    return [replace(fault, at_s=round(by_s + fault.at_s, 3)) for fault in faults]


def place(rounds: Iterable[Round], until_s: float, at_s: float = WARM_UP_S) -> tuple[list[Fault], float]:
    """The faults of the rounds that fit from the warm-up to this time, at least one; and the end of the last gap."""
    placed: list[Fault] = []
    for round_ in rounds:
        length_s = _end_s(round_.faults) + round_.gap_s
        if placed and at_s + length_s > until_s:
            break
        placed += starting_at(at_s, round_.faults)
        at_s = round(at_s + length_s + 0.001, 3)
    return placed, at_s


def starting_at(at_s: float, faults: Iterable[Fault]) -> list[Fault]:
    """The faults in the order of their starts, later by this much.  The first waits for the cluster."""
    moved = sorted(_later(at_s, faults), key=lambda fault: fault.at_s)
    return [replace(fault, after=CONVERGED) for fault in moved[:1]] + moved[1:]


def numbered(faults: Iterable[Fault], prefix: str = "f", damaged: str = "") -> tuple[Fault, ...]:
    """The faults with the ids f1, f2 and so on, also in their references.

    All that change data are aimed at one server, since nothing shows when a server has recovered what it lost.
    `damaged` is the id of an earlier fault that changed data, if there is one.
    """
    renamed = []
    ids: dict[str, str] = {}
    for index, old in enumerate(faults, 1):
        fault = replace(_with_references(old, ids), id=f"{prefix}{index}")
        if FAULT_TYPES[fault.type].alone:
            fault, damaged = (replace(fault, targets=f"@{damaged}"), damaged) if damaged else (fault, fault.id)
        ids[old.id] = fault.id
        renamed.append(fault)
    return tuple(renamed)


def _with_references(fault: Fault, ids: Mapping[str, str]) -> Fault:
    def renamed(targets: str) -> str:
        return re.sub(r"(?<=@)\w+", lambda old: ids.get(old[0], old[0]), targets)

    return replace(
        fault,
        targets=renamed(fault.targets),
        when=fault.when and replace(fault.when, server=renamed(fault.when.server)),
        params={name: renamed(value) if isinstance(value, str) else value for name, value in fault.params.items()},
    )


def _permanent(script: Script, tolerated: int | None, isolate_leader: bool | None) -> list[Fault]:
    """The faults of rule 4.  A cluster that may have shrunk loses only its leader."""
    fault_types = script.context.fault_types
    tolerated = min(script.minority if tolerated is None else tolerated, 1 if REMOVE in fault_types else 4)
    tolerated = 1 if script.context.primary else tolerated
    if not tolerated:
        return []
    pool = templates.pool(script.rng, templates.permanent(), fault_types)
    chosen = list(itertools.islice(pool, script.rng.randint(max(1, tolerated - 1), tolerated)))
    if ISOLATE.type in fault_types if isolate_leader is None else isolate_leader:
        chosen[:1] = [ISOLATE]
    faults = (templates.fault_of(script.rng, template, script.context.detect_s) for template in chosen)
    return [
        replace(fault, at_s=PERMANENT_APART_S * index, targets="follower" if index else "leader")
        for index, fault in enumerate(faults)
    ]


def _check_size(context: Context, duration_s: float) -> None:
    """A recovery phase ends with convergence, so it rarely takes longer than a round, however long the bounds are."""
    if context.servers < VOTERS_MIN and not context.primary:
        raise ScheduleError(
            f"a cluster of {context.servers} loses its quorum when any server fails; "
            f"random faults need at least {VOTERS_MIN} servers"
        )
    round_s = DETECTED * context.detect_s + 1.4 + context.settle_s
    least_s = max(MIN_DURATION_S, math.ceil(WARM_UP_S + round_s + 2 * min(round_s, context.recovery_s)))
    if duration_s < least_s:
        raise TooShort(
            f"{duration_s:g} s is too short for the fault phase and both recovery phases; use at least {least_s:g} s"
        )


def _check_changes(script: Script) -> None:
    if script.members.fault_types and not script.members.is_possible:
        raise ScheduleError(
            f"cannot generate {' or '.join(script.members.fault_types)} faults: "
            f"at least {VOTERS_MIN} voters must remain, "
            "and each new server needs a spare host; add hosts, or choose other fault types"
        )


def check_fault_types(fault_types: Collection[str], capabilities: Collection[str]) -> None:
    """Raises ScheduleError for a kind that is unknown, or that needs another capability."""
    for fault_type in fault_types:
        if fault_type not in FAULT_TYPES:
            raise ScheduleError(f"unknown fault type {fault_type!r}; valid fault types: {', '.join(FAULT_TYPES)}")
        if not FAULT_TYPES[fault_type].works_with(capabilities):
            raise ScheduleError(f"{fault_type} needs {FAULT_TYPES[fault_type].needs}, which is missing on some hosts")
