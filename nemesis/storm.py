"""Draws a schedule from a seed: a warm-up, a storm, and two recovery phases.

The model.  A storm is a series of *rounds*, each of which begins when the cluster has converged after the last:

    burst | held | held | burst | held | held | burst | held | held | held (a follower) | burst | ...

A *burst* is a few short faults that overlap.  One of them is meant to depose the leader, since an ensemble that keeps
its leader shows nothing.  Bursts test safety.  A *held* fault separates one server cleanly, and lasts until the others
have converged or the bound has passed.  Held faults test the promises about time.  The templates from which faults
are drawn are in each kind's own file (`nemesis.kinds`).

The rules:

1.  A schedule is a function of its arguments.  Its times are minimums, so it has more rounds than a run has time for;
    `nemesis.timeline` leaves out the last ones.
2.  Templates are drawn without replacement: every kind that the hosts support comes once before any comes twice.  So
    every seed has a good variety, even in a short run.
3.  Durations depend on `detect_s`, how long the ensemble takes to notice that its leader is gone (syncLimit times
    tickTime).  A deposing fault lasts longer than that; any other may be shorter.  Sizes that are times, such as a
    delay, are in proportion to it too (`sized`).
4.  A fault may outlast its burst (`lasting`) into one of the next bursts.  Its server then comes back in the middle of
    an election, with a stale history.
5.  Permanent faults leave a majority intact, and separate their servers from it cleanly (down, paused, or cut off in
    both directions).  Otherwise there would be no healthy majority during majority recovery.
6.  In every second run that has the time, one round is a single fault of 20 to 60 s (`Kind.long`).  The wait after it
    shows how servers recover that have backed off.
7.  What a seed draws depends on the kinds that it may use, and on no others.
8.  If a system declares how long it takes to elect a leader after a start (`restart_s`), each storm that has the time
    includes a single fault during which that happens (`Kind.restarting`).  It and the long fault come early, so that
    a slow run does not leave them out, but after the first held faults, which leave a later epoch on the disks.
9.  Some faults of one server may wait for an event (`triggers`) and then hit the server that reported it.  They have a
    generator of their own, so the other faults are drawn as without them.
10. The leader is isolated throughout majority recovery, if partitions are allowed.  A leader that is dead or paused
    cannot step down, so this cut makes sure that every run tests `stepping-down`.
11. A fault that changes data (`Kind.alone`) has a round of its own after a burst.  All of them hit one server, since
    nothing shows when a server has recovered what it lost.  So the others always have a quorum with all their data.
12. A fast run (`Pace.speedup`) has shorter bursts, and no long fault: back-offs do not scale, so a short one would show
    nothing.
13. A storm that prefers some pairs of a kind and a state (`nemesis.pairs`) has an *aimed* round before each burst but
    the first: the leader is deposed, and the next of these pairs are aimed at the election.  The other rounds are
    drawn as without them.
14. Faults of names have rounds of their own (`nemesis.name_rounds`): one before every third burst, from the second on;
    before each, if there are few other kinds.  The other rounds are drawn as without them.
15. Changes of membership have rounds of their own, too (`nemesis.member_rounds`): one before every second burst,
    from the second on, and the other rounds are drawn as without them.  With few other kinds, two come before each
    burst, and they get the time of rules 6 and 8.

Example: `draw(7, 5)` is a minute for five servers.  Our own server gets through about six bursts and 13 held faults.
"""

from __future__ import annotations

import itertools
import math
import random
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from onethrone.nemesis import name_rounds, pairs
from onethrone.nemesis.faults import KINDS, default_kinds
from onethrone.nemesis.kinds.backends import FRAMES, NFT, STEP_DOWN, TBF, VDSO
from onethrone.nemesis.kinds.interface import CONVERGED, Fault, FaultTemplate, When, log_uniform
from onethrone.nemesis.member_rounds import MEMBER_KINDS, REMOVE, Changes, MemberRounds
from onethrone.nemesis.name_rounds import NAME_KINDS, NameRounds
from onethrone.nemesis.pairs import Pair
from onethrone.nemesis.possible_changes import VOTERS_MIN
from onethrone.nemesis.schedule import Schedule, ScheduleError, TooShort, with_scaled_params
from onethrone.nemesis.targets import REPORTER

MIN_DURATION_S = 20.0
WARM_UP_S = 1.0
SETTLE_S = 2.0
"""About how long a cluster takes to converge after a burst."""
OTHERS_IN_BURST = (4, 4, 5)
"""The number of faults in a burst beside the deposing one is drawn from these."""
HELD_TARGETS = (("leader", "leader"), ("leader", "leader"), ("leader", "leader", "follower"))
"""The targets of the held faults after each burst, in turn."""
GAP, DETECTED = 1 / 3, 1.2
"""The least time between two rounds, and the time by which a failure is surely noticed, as multiples of `detect_s`."""
SPARE_S, SPARE_MIN_S = 1.0, 0.25
"""The time that a burst has beyond failure detection; and the least in a fast run, since processes start no faster."""
PERMANENT_APART_S = 0.1
TEMPLATE_DETECT_S = 1.5
"""The timeout for which kinds draw their parameters."""

ONE_SERVER = ("leader", "elected", "previous-leader", "follower", "random")
"""Targets that are a single server; only such a fault may outlast its burst."""
LONG_MIN_S, LONG_MAX_S = 20.0, 60.0
"""The length of a long fault, which takes at most half of the time that the storm is sure to have."""
RESTARTING = 3
"""The length of a fault during which the ensemble starts again, as a multiple of `restart_s`."""
LASTING_BURSTS_MAX = 3
"""Maximum number of bursts that a fault outlasts."""
ISOLATE = FaultTemplate("partition", "", "isolate")
"""What cuts the leader off during majority recovery."""
SHAPES_THAT_WAIT = ("isolate", "deaf", "mute")
WAIT_MIN_S, WAIT_MAX_S = 0.5, 20.0
"""How long a fault may wait for its event; one with less time than this does not wait for any."""
AIMED_IN_ROUND = 3
"""Number of preferred pairs in an aimed round.  More would leave no election to aim at."""
AIMED_LENGTHS = (0.2, 0.5, DETECTED)
"""The lengths of aimed faults, as multiples of `detect_s`.  A server may be back within the election, or after it."""
FEW_KINDS = 3
"""With no more other kinds than this, the user has asked for the faults of names, or for the changes."""


def deposing() -> list[FaultTemplate]:
    """The templates of all kinds that surely depose the leader, if they last longer than `detect_s`."""
    return _in_order(template for kind in KINDS.values() for template in kind.deposing)


def others() -> list[FaultTemplate]:
    """The templates of all kinds that may hit anybody."""
    return _in_order(template for kind in KINDS.values() for template in kind.others)


def permanent() -> list[FaultTemplate]:
    """The templates of all kinds that separate a server so cleanly that the majority without it is healthy."""
    return _in_order(template for kind in KINDS.values() for template in kind.permanent)


def alone() -> list[FaultTemplate]:
    """The templates of all kinds that damage a server permanently."""
    return _in_order(template for kind in KINDS.values() for template in kind.alone)


def of_one_server(kind: str) -> list[FaultTemplate]:
    """The templates of a kind that can hit any one server at an instant.  Their targets are yet to be chosen."""
    of_kind = KINDS[kind]
    if of_kind.changes_members:
        return []
    templates = [*of_kind.deposing, *of_kind.others] if of_kind.others else []  # the rest are several faults in a row
    if of_kind.shaped:
        return [each if each.shape in SHAPES_THAT_WAIT else each._replace(shape="isolate") for each in templates]
    return [template for template in templates if template.targets in ONE_SERVER]


def drawable(kinds: Collection[str]) -> list[Pair]:
    """The pairs at which a storm of these kinds can aim."""
    deposers = _deposers(kinds)
    states = [pairs.LEADER, pairs.FOLLOWER] + ([pairs.CANDIDATE, pairs.VOTER, pairs.NEW_LEADER] if deposers else [])
    states += [pairs.BOOTING] if any(map(_restarts, deposers)) else []
    return [
        Pair(kind, state)
        for kind in kinds
        for state in states
        if of_one_server(kind) and (state in (pairs.LEADER, pairs.NEW_LEADER) or not _is_for_leaders(kind))
    ]


def _deposers(kinds: Collection[str]) -> list[FaultTemplate]:
    """The templates that remove the leader, and disturb nobody else."""
    return [template._replace(targets="leader") for template in permanent() if template.kind in kinds]


def _restarts(template: FaultTemplate) -> bool:
    return KINDS[template.kind].effect == "down"


def _is_for_leaders(kind: str) -> bool:
    """Whether the kind is a request that only a leader can obey."""
    return STEP_DOWN in KINDS[kind].backends


def numbered(faults: Iterable[Fault], prefix: str = "f", damaged: str = "") -> tuple[Fault, ...]:
    """The faults with the ids f1, f2 and so on.  All that change data are aimed at the same server (rule 11).

    `damaged` is the id of an earlier fault that changed data, if there is one.  The partner of a fault of names, or
    of a change, still refers to that fault.
    """
    renamed = []
    references: dict[str, str] = {}
    for index, fault in enumerate(faults, 1):
        damages = bool(KINDS[fault.kind].alone)
        name, dot, position = fault.targets.partition(".")
        targets = f"@{damaged}" if damages and damaged else references.get(name, name) + dot + position
        renamed.append(replace(fault, id=f"{prefix}{index}", targets=targets))
        if fault.kind in NAME_KINDS + MEMBER_KINDS:
            references[f"@{fault.id}"] = f"@{prefix}{index}"
        damaged = damaged or (renamed[-1].id if damages else "")
    return tuple(renamed)


def sized(fault: Fault, timeout_s: float) -> Fault:
    """A drawn fault, with its parameters in milliseconds scaled to a system that has this timeout.

    >>> sized(Fault("f1", "reorder", 0, params={"percent": 5, "delay_ms": 100}), 15).params
    {'percent': 5, 'delay_ms': 1000}
    """
    return with_scaled_params(fault, timeout_s / TEMPLATE_DETECT_S)


def _in_order(templates: Iterable[FaultTemplate]) -> list[FaultTemplate]:
    return sorted(templates, key=lambda template: template.rank)


class Pace(NamedTuple):
    """How fast the system under test is, in seconds.

    Attributes:
        detect_s: How long the ensemble takes to notice that its leader is gone.
        settle_s: About how long the ensemble takes to converge after a burst.
        recovery_s: How long a recovery phase may take.  Default: a fifth of the whole, at most 30 s.
        restart_s: How long servers that start together take to elect a leader; 0 if unknown.
        speedup: The factor by which the system's timeouts were divided.
        allowances_s: By answer, how long a wrong name may outlast its fault.
    """

    detect_s: float = 1.5
    settle_s: float = SETTLE_S
    recovery_s: float | None = None
    restart_s: float = 0.0
    speedup: float = 1.0
    allowances_s: Mapping[str, float] = {}

    @property
    def spare_s(self) -> float:
        """See `SPARE_S`."""
        return max(SPARE_MIN_S, SPARE_S / self.speedup)

    @property
    def fault_s(self) -> float:
        """The time that a burst has for its faults."""
        return DETECTED * self.detect_s + self.spare_s


class Variety(NamedTuple):
    """How often the faults of one server, other than deposing ones, depart from the times of their bursts.

    Attributes:
        lasting: The probability that such a fault outlasts its burst.
        triggers: The probability that it waits for one of the `events`.
        events: The events that the system under test reports.
        prefer: The pairs to aim at, such as "kill:voter".  Those that are not `drawable` are ignored.
    """

    lasting: float = 0.0
    triggers: float = 0.0
    events: Sequence[str] = ()
    prefer: Sequence[str] = ()


USUAL_PACE, NO_VARIETY, USUAL_CHANGES = Pace(), Variety(), Changes()


def draw(
    seed: int,
    servers: int,
    duration_s: float = 60.0,
    *,
    capabilities: Collection[str] = (NFT.name, TBF.name, FRAMES.name, VDSO.name),
    kinds: Collection[str] = (),
    pace: Pace = USUAL_PACE,
    variety: Variety = NO_VARIETY,
    tolerated_failures: int | None = None,
    isolate_leader: bool | None = None,
    changes: Changes = USUAL_CHANGES,
) -> Schedule:
    """Draw a schedule.

    Args:
        seed: The source of all choices.
        servers: The number of voters.
        duration_s: The time limit of the whole schedule.
        capabilities: What every host can do (`Kind.backends`).
        kinds: The kinds to draw from.  Empty means the `default_kinds` that the hosts support.
        pace: How fast the system is.
        variety: How often rules 4, 9 and 13 apply.
        tolerated_failures: How many voters, whichever they are, may fail and leave a quorum.  Default: a minority.
        isolate_leader: Whether rule 10 applies.  Default: if partitions are among the kinds.
        changes: Which changes of membership are possible.

    Raises:
        ScheduleError: A kind is unknown or unsupported, there are too few servers, or the time is too short.
    """
    check_kinds(kinds, capabilities)
    if servers < 3:
        raise ScheduleError(f"an ensemble of {servers} loses its quorum with any server; a schedule needs at least 3")
    _check_duration(duration_s, pace)
    requested, detect_s = kinds or default_kinds(), pace.detect_s
    allowed = [name for name, kind in KINDS.items() if name in requested and kind.works_with(capabilities)]
    changing = MemberRounds(random.Random(f"members {seed} {servers}"), allowed, servers, changes, detect_s)
    fewest = VOTERS_MIN if REMOVE in allowed else servers
    allowed = [name for name in allowed if name not in MEMBER_KINDS]
    usable = [name for name in allowed if name not in NAME_KINDS]
    rng = random.Random(f"storm {seed} {servers} {duration_s} {detect_s} {usable}")

    isolate_leader = ISOLATE.kind in usable if isolate_leader is None else isolate_leader
    tolerated = (servers - 1) // 2 if tolerated_failures is None else tolerated_failures
    last = _permanent(rng, usable, tolerated if fewest == servers else min(tolerated, 1), isolate_leader)
    majority_s, full_s = round(GAP * detect_s, 3), round(DETECTED * detect_s, 3)
    rest_s = PERMANENT_APART_S * len(last) + majority_s + full_s

    is_about_changes = bool(changing.kinds) and len(allowed) <= FEW_KINDS
    rounds = _rounds(rng, usable, [] if is_about_changes else _singles(seed, servers, usable, duration_s, pace), pace)
    if variety.triggers and variety.events:
        rounds = _with_triggers(random.Random(f"triggers {seed} {servers}"), rounds, pace, variety)
    if allowed != usable:
        rounds = _with_names(random.Random(f"names {seed} {servers}"), rounds, allowed, pace, duration_s)
    if variety.prefer:
        rounds = _with_aimed(random.Random(f"aimed {seed} {servers}"), rounds, allowed, detect_s, variety)
    if changing.kinds:
        rounds = _with_changes(rounds, changing, is_about_changes, GAP * detect_s)
    placed, storm_end_s = place(rounds, duration_s - rest_s)
    faults = _with_lasting(random.Random(f"lasting {seed} {servers}"), placed, detect_s, variety.lasting)
    faults += starting_at(storm_end_s, last)
    majority_at_s = round(storm_end_s + PERMANENT_APART_S * len(last), 3)
    return Schedule(
        seed=seed,
        servers=servers,
        duration_s=round(majority_at_s + majority_s + full_s, 3),
        warm_up_s=WARM_UP_S,
        majority_at_s=majority_at_s,
        full_recovery_at_s=round(majority_at_s + majority_s, 3),
        faults=numbered(sized(fault, detect_s) for fault in sorted(faults, key=lambda fault: fault.at_s)),
        until=CONVERGED,
        limit_s=duration_s,
    )


def _singles(seed: int, servers: int, usable: Collection[str], duration_s: float, pace: Pace) -> list[Fault]:
    """The faults of rules 6 and 8.  They have to fit even if both recovery phases take as long as they may."""
    recovery_s = min(30.0, duration_s / 5) if pace.recovery_s is None else pace.recovery_s
    storm_s = duration_s - WARM_UP_S - 2 * recovery_s
    room_s = storm_s - _burst_s(pace)
    long_s = min(storm_s / 2, room_s) if pace.speedup == 1 else 0.0
    singles = _long(random.Random(f"long {seed} {servers}"), usable, long_s)
    room_s -= sum(fault.for_s or 0 for fault in singles)
    return singles + _restarting(random.Random(f"restart {seed} {servers}"), usable, pace.restart_s, room_s)


class Round(NamedTuple):
    """Faults that belong together, and the least time between their end and the next round."""

    faults: list[Fault]
    gap_s: float
    burst: bool = False
    """Whether it is a burst.  The first of its faults is then the one that deposes."""
    alone: bool = False
    """Whether no fault of another round may overlap it."""


def _rounds(rng: random.Random, usable: Collection[str], singles: list[Fault], pace: Pace) -> Iterator[Round]:
    """Rounds without end.  The times of each count from its own beginning."""
    deposing_pool, pool = TemplatePool(rng, deposing(), usable), TemplatePool(rng, others(), usable)
    held_pools = {target: TemplatePool(rng, permanent(), usable) for target in ("leader", "follower")}
    alone_pool = TemplatePool(rng, alone(), usable)
    detect_s, fault_s, gap_s = pace.detect_s, pace.fault_s, GAP * pace.detect_s
    for number, targets in enumerate(itertools.cycle(HELD_TARGETS)):
        first = deposing_pool.next() or pool.next()
        rest = [pool.next() for _ in range(rng.choice(OTHERS_IN_BURST))]
        faults = [_timed(rng, other, rng.uniform(0, 0.4 * fault_s), 0.6 * fault_s) for other in rest if other]
        if first:
            faults.insert(
                0, _timed(rng, first, rng.uniform(0, 0.3 * pace.spare_s), fault_s, least_s=DETECTED * detect_s)
            )
        yield Round(faults, gap_s, burst=True)
        if template := alone_pool.next():
            yield Round([_timed(rng, template, 0, fault_s)], DETECTED * detect_s, alone=True)
        for target in targets:
            if template := held_pools[target].next():
                yield _held(rng, template._replace(targets=target), detect_s)
        if number == 0:
            yield from (Round([fault], gap_s, alone=True) for fault in singles)


def _held(rng: random.Random, template: FaultTemplate, detect_s: float) -> Round:
    """A fault that is held.  A follower's return gets time to show whether it disturbs the leader."""
    least_s = (GAP if template.targets == "leader" else DETECTED) * detect_s
    fault = _timed(rng, template._replace(low=1, high=1.5), 0, least_s)
    return Round([replace(fault, until=CONVERGED)], least_s)


def place(rounds: Iterable[Round], until_s: float, at_s: float = WARM_UP_S) -> tuple[list[Round], float]:
    """The rounds that fit from the warm-up to this time, at least one; and the end of the last one's gap."""
    placed: list[Round] = []
    for round_ in rounds:
        length_s = max((fault.latest_s + (fault.for_s or 0) for fault in round_.faults), default=0) + round_.gap_s
        if placed and at_s + length_s > until_s:
            break
        placed.append(round_._replace(faults=starting_at(at_s, round_.faults)))
        at_s = round(at_s + length_s + 0.001, 3)
    return placed, at_s


def starting_at(at_s: float, faults: Sequence[Fault]) -> list[Fault]:
    """The faults, later by this much.  The one that starts first waits for the cluster."""
    first = min(faults, key=lambda fault: fault.at_s, default=None)
    return [
        replace(fault, at_s=round(at_s + fault.at_s, 3), after=CONVERGED if fault is first else "") for fault in faults
    ]


def _burst_s(pace: Pace) -> float:
    """About how long a burst takes, until the cluster has converged."""
    return 0.4 + pace.fault_s + pace.settle_s


def _check_duration(duration_s: float, pace: Pace) -> None:
    """A recovery phase ends with convergence, so it rarely takes longer than a burst, however long the bounds are."""
    burst_s = _burst_s(pace)
    phase_s = burst_s if pace.recovery_s is None else min(burst_s, pace.recovery_s)
    least_s = max(MIN_DURATION_S, math.ceil(WARM_UP_S + burst_s + 2 * phase_s))
    if duration_s < least_s:
        raise TooShort(f"{duration_s:g} s is too short for a storm and two recovery phases; use {least_s:g} s or more")


class TemplatePool:
    """Yields templates so that every kind comes once before any comes twice, and within a kind every template."""

    def __init__(self, rng: random.Random, templates: Sequence[FaultTemplate], usable: Collection[str]) -> None:
        self._rng = rng
        self._templates = {kind: [template for template in templates if template.kind == kind] for kind in usable}
        self._templates = {kind: of_kind for kind, of_kind in self._templates.items() if of_kind}
        self._kinds: list[str] = []
        self._remaining: dict[str, list[FaultTemplate]] = {kind: [] for kind in self._templates}

    def next(self) -> FaultTemplate | None:
        """The next template; None if there are none."""
        if not self._templates:
            return None
        if not self._kinds:
            self._kinds = sorted(self._templates, key=self._turn, reverse=True)
        kind = self._kinds.pop()
        if not self._remaining[kind]:
            self._remaining[kind] = list(self._templates[kind])
            self._rng.shuffle(self._remaining[kind])
        return self._remaining[kind].pop()

    def _turn(self, kind: str) -> float:
        """A kind that only deposes gets one chance a burst.  It tends to come early, or a slow run would lack it."""
        return self._rng.random() * (1 if KINDS[kind].others else 0.4)


def _timed(rng: random.Random, template: FaultTemplate, at_s: float, fault_s: float, least_s: float = 0.05) -> Fault:
    for_s = max(least_s, fault_s * rng.uniform(template.low, template.high))
    return Fault(
        id="",
        kind=template.kind,
        at_s=round(at_s, 3),
        for_s=round(for_s, 3),
        targets=template.targets,
        shape=template.shape,
        params=KINDS[template.kind].draw(rng, template.variant),
    )


def _with_lasting(rng: random.Random, rounds: Sequence[Round], detect_s: float, probability: float) -> list[Fault]:
    """The faults of all rounds.  Some are longer, and are over while the faults of a later burst are in force."""
    faults = []
    for index, round_ in enumerate(rounds):
        if not (round_.burst and probability):
            faults += round_.faults
            continue
        following = itertools.takewhile(lambda later: not later.alone, itertools.islice(rounds, index + 1, None))
        bursts = list(itertools.islice((later for later in following if later.burst), LASTING_BURSTS_MAX))
        faults += round_.faults[:1]
        for fault in round_.faults[1:]:
            eligible = KINDS[fault.kind].outlasts and fault.targets in ONE_SERVER and fault.shape in ("", "isolate")
            if bursts and eligible and fault.when is None and rng.random() < probability:
                deposing_fault = rng.choice(bursts).faults[0]
                end_s = deposing_fault.at_s + rng.uniform(0, (deposing_fault.for_s or 0) + GAP * detect_s)
                faults.append(replace(fault, for_s=round(end_s - fault.at_s, 3)))
            else:
                faults.append(fault)
    return faults


def _long(rng: random.Random, usable: Collection[str], room_s: float) -> list[Fault]:
    """The long fault, or none."""
    templates = [template for name in usable for template in KINDS[name].long]
    if not templates or room_s < LONG_MIN_S or rng.random() < 0.5:
        return []
    for_s = rng.uniform(LONG_MIN_S, min(LONG_MAX_S, room_s))
    return [_timed(rng, rng.choice(templates)._replace(low=1, high=1), 0, for_s)]


def _restarting(rng: random.Random, usable: Collection[str], restart_s: float, room_s: float) -> list[Fault]:
    """The fault during which the ensemble starts again, or none."""
    templates = [template for name in usable for template in KINDS[name].restarting]
    for_s = RESTARTING * restart_s
    return [_timed(rng, rng.choice(templates), 0, for_s)] if templates and 0 < for_s <= room_s else []


def _with_triggers(rng: random.Random, rounds: Iterable[Round], pace: Pace, variety: Variety) -> Iterator[Round]:
    """The rounds, with some faults of bursts waiting for events, also for those of the election after the burst."""
    for round_ in rounds:
        rest = [_triggered(rng, fault, pace, variety.triggers, variety.events) for fault in round_.faults[1:]]
        yield round_._replace(faults=round_.faults[:1] + rest)


def _triggered(rng: random.Random, fault: Fault, pace: Pace, probability: float, events: Sequence[str]) -> Fault:
    """The fault, or one half as long that waits for an event as long as its burst has time for it."""
    eligible = fault.targets in ONE_SERVER and fault.shape in ("", *SHAPES_THAT_WAIT)
    if fault.for_s is None or not eligible or rng.random() >= probability:
        return fault
    for_s = round(fault.for_s / 2, 3)
    after_ms = rng.choice((0, 0, log_uniform(rng, 1, 200)))
    until_s = pace.fault_s + pace.detect_s
    within_s = round(min(WAIT_MAX_S, until_s - fault.at_s - for_s - after_ms / 1000) - 0.001, 3)
    if within_s < WAIT_MIN_S * pace.spare_s / SPARE_S:
        return fault
    when = When(rng.choice(events), rng.choice(("", "voter")), after_ms=float(after_ms), within_s=within_s)
    return replace(fault, for_s=for_s, targets=REPORTER, when=when)


def _with_names(
    rng: random.Random, rounds: Iterator[Round], allowed: Collection[str], pace: Pace, duration_s: float
) -> Iterator[Round]:
    """The rounds, and the paired ones of rule 14.  Lookups take no less time in a fast run, so it has fewer."""
    is_asked = sum(kind not in NAME_KINDS for kind in allowed) <= FEW_KINDS
    answers = name_rounds.affordable({} if is_asked else pace.allowances_s, duration_s)
    paired = NameRounds(
        rng, name_rounds.SERVERS, lambda kind, _: kind in allowed, pace.detect_s, pace.settle_s, answers
    )
    turns = itertools.cycle((True,) if is_asked else [turn == 1 for turn in range(round(3 * pace.speedup))])
    for round_ in rounds:
        if round_.burst and next(turns) and (faults := paired.next()):
            yield Round(faults, GAP * pace.detect_s, alone=True)
        yield round_


def _with_changes(rounds: Iterator[Round], changing: MemberRounds, is_asked: bool, gap_s: float) -> Iterator[Round]:
    """The rounds, and those of rule 15.  Raises ScheduleError if no change is possible."""
    if not changing.is_possible:
        raise ScheduleError(
            f"no {' or '.join(changing.kinds)} can be drawn: a storm keeps {VOTERS_MIN} voters, and a new server "
            "needs a spare host; use more hosts, or draw other kinds"
        )
    turns = itertools.cycle((2,) if is_asked else (0, 1))
    for round_ in rounds:
        drawn = (changing.next() for _ in range(next(turns) if round_.burst else 0))
        yield from (Round(faults, gap_s, alone=True) for faults in drawn if faults)
        yield round_


def _with_aimed(
    rng: random.Random, rounds: Iterator[Round], usable: Collection[str], detect_s: float, variety: Variety
) -> Iterator[Round]:
    """The rounds, and the aimed ones of rule 13."""
    preferred = pairs.among(variety.prefer, drawable(usable))
    turns = itertools.cycle(preferred)
    yield next(rounds)
    for round_ in rounds:
        if round_.burst and preferred:
            chosen = list(itertools.islice(turns, min(AIMED_IN_ROUND, len(preferred))))
            yield _aimed(rng, chosen, _deposers(usable), detect_s, variety.events)
        yield round_


def _aimed(
    rng: random.Random, chosen: Sequence[Pair], deposers: list[FaultTemplate], detect_s: float, events: Sequence[str]
) -> Round:
    """A round that aims at these pairs.  A fault of names lasts until the deposed leader is back."""
    states, faults, deposed_s = {pair.state for pair in chosen}, [], pairs.ELECTED_BY * detect_s
    needs_restart = pairs.BOOTING in states or (
        any(pair.kind == name_rounds.DNS for pair in chosen) and any(map(_restarts, deposers))
    )
    if needs_restart or states - {pairs.LEADER, pairs.FOLLOWER}:
        deposer = rng.choice([each for each in deposers if _restarts(each) or not needs_restart])
        faults.append(_timed(rng, deposer._replace(low=1, high=1), pairs.ARMED_S, deposed_s))
    for pair in chosen:
        aim = pairs.aim(rng, pair, events, detect_s, deposed_s)
        template = rng.choice(of_one_server(pair.kind))._replace(targets=aim.targets, low=0.8, high=1)
        for_s = deposed_s + SETTLE_S if pair.kind == name_rounds.DNS else rng.choice(AIMED_LENGTHS) * detect_s
        faults.append(replace(_timed(rng, template, aim.at_s, for_s), when=aim.when))
    return Round(faults, GAP * detect_s)


def _permanent(
    rng: random.Random, usable: Collection[str], tolerated_failures: int, isolate_leader: bool
) -> list[Fault]:
    """Permanent faults for the leader and, if more failures are tolerated, others."""
    templates = [template for template in permanent() if template.kind in usable]
    if not tolerated_failures or not (templates or isolate_leader):
        return []
    targets = ["leader", *["follower"] * (tolerated_failures - 1)][
        : rng.randint(max(1, tolerated_failures - 1), tolerated_failures)
    ]
    chosen = [rng.choice(templates) for _ in targets[:4] if templates]
    if isolate_leader:
        chosen[:1] = [ISOLATE]
    return [
        Fault(
            id="",
            kind=template.kind,
            at_s=PERMANENT_APART_S * index,
            targets=target,
            shape=template.shape,
            params=KINDS[template.kind].draw(rng, template.variant),
        )
        for index, (target, template) in enumerate(zip(targets, chosen, strict=False))
    ]


def check_kinds(kinds: Collection[str], capabilities: Collection[str]) -> None:
    """Raises ScheduleError for a kind that is unknown, or that needs another capability."""
    for kind in kinds:
        if kind not in KINDS:
            raise ScheduleError(f"there is no kind {kind!r} of fault; there are: {', '.join(KINDS)}")
        if not KINDS[kind].works_with(capabilities):
            raise ScheduleError(f"{kind} needs {KINDS[kind].needs}, which not all hosts have")
