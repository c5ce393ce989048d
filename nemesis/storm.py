"""Draws a schedule from a seed: a warm-up, a storm, and two recovery phases.

The model.  A storm is a series of *bursts*.  Each burst is a few overlapping faults, and then a gap in which the
ensemble may settle, so that the next burst has a leader to hit.  One fault of each burst is meant to depose the leader,
since an ensemble that keeps its leader shows nothing.  The templates from which faults are drawn are in each kind's own
file (`nemesis.kinds`).

The rules:

1.  A schedule is a function of its arguments.
2.  Templates are drawn without replacement: every kind that the hosts support comes once before any comes twice.  So
    every seed has a good variety, even in a short run.
3.  Durations depend on `detect_s`, how long the ensemble takes to notice that its leader is gone (syncLimit times
    tickTime).  A deposing fault lasts longer than that; any other may be shorter.
4.  A fault may outlast its burst (`lasting`) into one of the next bursts.  Its server then comes back in the middle of
    an election, with a stale history.
5.  Permanent faults leave a majority intact, and separate their servers from it cleanly (down, paused, or cut off in
    both directions).  Otherwise there would be no healthy majority during majority recovery.
6.  In every second run that has the time, the storm ends with a single fault of 20 to 60 s (`Kind.long`).  Majority
    recovery then shows how servers recover that have backed off.
7.  A new kind changes what every seed draws.
8.  If a system declares how long it takes to elect a leader after a start (`restart_s`), each storm that has the time
    includes a single fault during which that happens (`Kind.restarting`).
9.  Some faults of one server may wait for an event (`triggers`) and then hit the server that reported it.  They have a
    generator of their own, so everything else is drawn as without them.
10. The leader is isolated throughout majority recovery, if partitions are allowed.  No fault of a burst outlasts a
    bound, and a leader that is dead or paused cannot step down: only this cut tests `stepping-down` in every run.  Some
    bugs need a leader that is dead or paused for as long, so the cut is left out if a long fault has isolated it.

Example: `draw(7, 5)` is a minute for five servers, 24 faults of 13 kinds, with recovery phases of 12 s.
"""

from __future__ import annotations

import math
import random
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

import msgspec

from onethrone.nemesis.faults import KINDS, default_kinds
from onethrone.nemesis.kinds.interface import Fault, FaultTemplate, Params, When, log_uniform
from onethrone.nemesis.schedule import Schedule, ScheduleError, TooShort
from onethrone.nemesis.targets import REPORTER

NFT, TBF, FRAMES, FAKETIME, NETEM, MOUNT, STEP_DOWN = "nft", "tbf", "frames", "faketime", "netem", "mount", "step-down"
FREEZE, POWER, HOST_CLOCK, DEVICE_MAPPER, DUP = "freeze", "power", "host-clock", "device-mapper", "dup"

MIN_DURATION_S = 20.0
FAULTS_PER_MINUTE = 18
"""Faults that a storm aims for, counted over the whole schedule, or over the bursts alone if their gaps are long."""
SETTLE_S = 2.0
"""The usual gap at the end of a burst."""

ONE_SERVER = ("leader", "elected", "previous-leader", "follower", "random")
"""Targets that are a single server; only such a fault may outlast its burst."""
LONG_MIN_S, LONG_MAX_S = 20.0, 60.0
"""The length of a long fault, which takes at most half of the storm."""
RESTARTING = 3
"""The length of a fault during which the ensemble starts again, as a multiple of `restart_s`."""
LASTING_BURSTS_MAX = 3
"""Maximum number of bursts that a fault outlasts."""
ISOLATE = FaultTemplate("partition", "", "isolate")
"""What cuts the leader off during majority recovery."""
SHAPES_THAT_WAIT = ("isolate", "deaf", "mute")
WAIT_MIN_S, WAIT_MAX_S = 0.5, 20.0
"""How long a fault may wait for its event; one with less time than this does not wait for any."""


def deposing() -> list[FaultTemplate]:
    """The templates of all kinds that surely depose the leader, if they last longer than `detect_s`."""
    return _in_order(template for kind in KINDS.values() for template in kind.deposing)


def others() -> list[FaultTemplate]:
    """The templates of all kinds that may hit anybody."""
    return _in_order(template for kind in KINDS.values() for template in kind.others)


def permanent() -> list[FaultTemplate]:
    """The templates of all kinds that separate a server so cleanly that the majority without it is healthy."""
    return _in_order(template for kind in KINDS.values() for template in kind.permanent)


def _in_order(templates: Iterable[FaultTemplate]) -> list[FaultTemplate]:
    return sorted(templates, key=lambda template: template.rank)


def draw(
    seed: int,
    servers: int,
    duration_s: float = 60.0,
    *,
    capabilities: Collection[str] = (NFT, TBF, FRAMES, FAKETIME),
    kinds: Collection[str] = (),
    detect_s: float = 1.5,
    settle_s: float = SETTLE_S,
    recovery_s: float | None = None,
    tolerated_failures: int | None = None,
    restart_s: float = 0.0,
    lasting: float = 0.0,
    triggers: float = 0.0,
    events: Sequence[str] = (),
    isolate_leader: bool | None = None,
) -> Schedule:
    """Draw a schedule.

    Args:
        seed: The source of all choices.
        servers: The number of voters.
        duration_s: The length of the whole schedule.
        capabilities: What every host can do (`Kind.needs`).
        kinds: The kinds to draw from.  Empty means all that the hosts support and that are drawn `by_default`.
        detect_s: How long the ensemble takes to notice that its leader is gone.
        settle_s: The gap at the end of each burst.
        recovery_s: The length of each recovery phase.  Default: a fifth of the whole, at most 30 s.
        tolerated_failures: How many voters, whichever they are, may fail and leave a quorum.  Default: a minority.
        restart_s: How long servers that start together take to elect a leader; 0 if unknown.
        lasting: The probability that a fault of one server, other than a deposing one, outlasts its burst.
        triggers: The probability that such a fault waits for one of the `events`.
        events: The events that the system under test reports.
        isolate_leader: Whether rule 10 applies.  Default: if partitions are among the kinds.

    Raises:
        ScheduleError: A kind is unknown or unsupported, there are too few servers, or the time is too short.
    """
    _check_kinds(kinds, capabilities)
    if servers < 3:
        raise ScheduleError(f"an ensemble of {servers} loses its quorum with any server; a schedule needs at least 3")
    burst_s = _burst_s(detect_s, settle_s)
    _check_duration(duration_s, recovery_s, burst_s)
    warm_up, majority_at, recovery = _phases(duration_s, recovery_s)
    requested = kinds or default_kinds()
    usable = [name for name, kind in KINDS.items() if kind.needs in ("", *capabilities) and name in requested]
    rng = random.Random(f"storm {seed} {servers} {duration_s} {detect_s} {settle_s} {recovery} {usable}")

    room_s = min((majority_at - warm_up) / 2, majority_at - warm_up - burst_s)
    faults = _long(random.Random(f"long {seed} {servers}"), usable, room_s, majority_at)
    bursts_end = faults[0].at_s if faults else majority_at
    faults += _restarting(random.Random(f"restart {seed} {servers}"), usable, restart_s, warm_up + burst_s, bursts_end)
    bursts_end = min((fault.at_s for fault in faults), default=majority_at)

    lasting_rng, trigger_rng = random.Random(f"lasting {seed} {servers}"), random.Random(f"triggers {seed} {servers}")
    counted_s = duration_s - (majority_at - bursts_end)
    for burst in _bursts(rng, usable, warm_up, bursts_end, counted_s, detect_s, settle_s):
        faults += burst.deposing
        for fault in burst.others:
            extended = _lasting(lasting_rng, fault, burst, _fault_s(detect_s), bursts_end, lasting)
            faults.append(_triggered(trigger_rng, extended, burst.start_s + burst.length_s, triggers, events))

    isolate_leader = ISOLATE.kind in usable if isolate_leader is None else isolate_leader
    isolate_leader = isolate_leader and not any(_cuts_leader(fault, recovery) for fault in faults)
    tolerated = (servers - 1) // 2 if tolerated_failures is None else tolerated_failures
    faults += _permanent(rng, usable, tolerated, majority_at, isolate_leader)
    faults.sort(key=lambda fault: fault.at_s)
    numbered = tuple(msgspec.structs.replace(fault, id=f"f{index}") for index, fault in enumerate(faults, 1))
    calm_s, majority_at_s, everyone_at_s = round(warm_up, 3), round(majority_at, 3), round(majority_at + recovery, 3)
    return Schedule(seed, servers, duration_s, calm_s, majority_at_s, everyone_at_s, numbered)


class _Burst(NamedTuple):
    start_s: float
    length_s: float
    deposing: list[Fault]
    others: list[Fault]


def _bursts(
    rng: random.Random,
    usable: Collection[str],
    start_s: float,
    end_s: float,
    counted_s: float,
    detect_s: float,
    settle_s: float,
) -> Iterator[_Burst]:
    """The bursts from `start_s` to `end_s`.  They have `FAULTS_PER_MINUTE` for a time of `counted_s`."""
    deposing_pool, pool = _TemplatePool(rng, deposing(), usable), _TemplatePool(rng, others(), usable)
    fault_s = _fault_s(detect_s)
    count = int((end_s - start_s) / _burst_s(detect_s, settle_s))
    length_s = (end_s - start_s) / count  # what is left over goes to the gaps
    if settle_s > SETTLE_S:
        counted_s = count * _burst_s(detect_s, SETTLE_S)
    other_count = max(2, round(FAULTS_PER_MINUTE * counted_s / 60 / count) - 1)  # less the deposing one
    for at_s in (start_s + length_s * index for index in range(count)):
        first = deposing_pool.next() or pool.next()
        rest = [pool.next() for _ in range(other_count + rng.choice((-1, 0, 0, 0, 1)))]
        yield _Burst(
            at_s,
            length_s,
            [_timed(rng, first, at_s + rng.uniform(0, 0.3), fault_s, least_s=1.2 * detect_s)] if first else [],
            [_timed(rng, other, at_s + rng.uniform(0, 0.4 * fault_s), 0.6 * fault_s) for other in rest if other],
        )


def _fault_s(detect_s: float) -> float:
    """The time that a burst has for its faults."""
    return 1.2 * detect_s + 1.0


def _burst_s(detect_s: float, settle_s: float) -> float:
    """The shortest length of a burst, with its gap."""
    return 0.4 + _fault_s(detect_s) + settle_s


def _check_duration(duration_s: float, recovery_s: float | None, burst_s: float) -> None:
    warm_up, majority_at, recovery = _phases(duration_s, recovery_s)
    if duration_s < MIN_DURATION_S or int((majority_at - warm_up) / burst_s) < 1:
        raise TooShort(
            f"{duration_s:g} s is too short for a storm and two recovery phases of {recovery:g} s; "
            f"take {_shortest_duration_s(burst_s, recovery_s):g} s or more"
        )


def _phases(duration_s: float, recovery_s: float | None) -> tuple[float, float, float]:
    """When the warm-up and the storm are over, and how long a recovery phase is."""
    recovery = min(30.0, duration_s / 5) if recovery_s is None else recovery_s
    return min(3.0, duration_s / 20), duration_s - 2 * recovery, recovery


def _shortest_duration_s(burst_s: float, recovery_s: float | None) -> float:
    """The shortest duration, in tenths of a second, that has room for one burst: the warm-up, too, grows with it.

    The room grows by more than half of what the duration grows by, so this ends.
    """
    tenths = math.ceil(10 * max(MIN_DURATION_S, burst_s + 2 * (recovery_s or 0)))
    while True:
        warm_up, majority_at, _ = _phases(tenths / 10, recovery_s)
        if int((majority_at - warm_up) / burst_s) >= 1:
            return tenths / 10
        tenths += 1


class _TemplatePool:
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
            self._kinds = list(self._templates)
            self._rng.shuffle(self._kinds)
        kind = self._kinds.pop()
        if not self._remaining[kind]:
            self._remaining[kind] = list(self._templates[kind])
            self._rng.shuffle(self._remaining[kind])
        return self._remaining[kind].pop()


def _timed(rng: random.Random, template: FaultTemplate, at_s: float, fault_s: float, least_s: float = 0.05) -> Fault:
    for_s = max(least_s, fault_s * rng.uniform(template.low, template.high))
    return Fault(
        id="",
        kind=template.kind,
        at_s=round(at_s, 3),
        for_s=round(for_s, 3),
        targets=template.targets,
        shape=template.shape,
        params=_params(rng, template),
    )


def _lasting(
    rng: random.Random, fault: Fault, burst: _Burst, fault_s: float, bursts_end: float, probability: float
) -> Fault:
    """The fault, or a longer one that is over while the faults of a later burst are in force."""
    eligible = KINDS[fault.kind].outlasts and fault.targets in ONE_SERVER and fault.shape in ("", "isolate")
    if not eligible or rng.random() >= probability:
        return fault
    end_s = burst.start_s + rng.randint(1, LASTING_BURSTS_MAX) * burst.length_s + rng.uniform(0, fault_s)
    if end_s > bursts_end:
        return fault
    return msgspec.structs.replace(fault, for_s=round(end_s - fault.at_s, 3))


def _long(rng: random.Random, usable: Collection[str], room_s: float, majority_at_s: float) -> list[Fault]:
    """The fault that ends the storm, or none."""
    templates = [template for name in usable for template in KINDS[name].long]
    if not templates or room_s < LONG_MIN_S or rng.random() < 0.5:
        return []
    for_s = rng.uniform(LONG_MIN_S, min(LONG_MAX_S, room_s))
    at_s = majority_at_s - for_s - 0.01  # rounded, it has to be over in time
    return [_timed(rng, rng.choice(templates)._replace(low=1, high=1), at_s, for_s)]


def _restarting(
    rng: random.Random, usable: Collection[str], restart_s: float, after_s: float, until_s: float
) -> list[Fault]:
    """The fault after the last burst during which the ensemble starts again, or none."""
    templates = [template for name in usable for template in KINDS[name].restarting]
    for_s = RESTARTING * restart_s
    at_s = until_s - for_s - 0.01  # rounded, it has to be over in time
    return [_timed(rng, rng.choice(templates), at_s, for_s)] if templates and restart_s and at_s >= after_s else []


def _triggered(rng: random.Random, fault: Fault, until_s: float, probability: float, events: Sequence[str]) -> Fault:
    """The fault, or one half as long that waits for an event as long as its burst has time for it."""
    eligible = fault.targets in ONE_SERVER and fault.shape in ("", *SHAPES_THAT_WAIT)
    if not events or fault.for_s is None or not eligible or rng.random() >= probability:
        return fault
    for_s = round(fault.for_s / 2, 3)
    after_ms = rng.choice((0, 0, log_uniform(rng, 1, 200)))
    within_s = round(min(WAIT_MAX_S, until_s - fault.at_s - for_s - after_ms / 1000) - 0.001, 3)
    if within_s < WAIT_MIN_S:
        return fault
    when = When(rng.choice(events), rng.choice(("", "voter")), after_ms=float(after_ms), within_s=within_s)
    return msgspec.structs.replace(fault, for_s=for_s, targets=REPORTER, when=when)


def _params(rng: random.Random, template: FaultTemplate) -> Params:
    """The parameters of the template's kind.

    Every kind draws, and only the result of the template's kind is used.  So the rest of the storm does not depend on
    which template was drawn.  Kinds of servers draw first; seeds depend on it.
    """
    ordered = sorted(KINDS.values(), key=lambda kind: kind.shaped)
    return {kind.name: kind.draw(rng, template.variant) for kind in ordered}[template.kind]


def _cuts_leader(fault: Fault, least_s: float) -> bool:
    """Whether the fault isolates the leader for at least this long."""
    isolates = (fault.kind, fault.targets, fault.shape) == (ISOLATE.kind, "leader", ISOLATE.shape)
    return isolates and (fault.for_s or 0) >= least_s


def _permanent(
    rng: random.Random, usable: Collection[str], tolerated_failures: int, majority_at_s: float, isolate_leader: bool
) -> list[Fault]:
    """Permanent faults for the leader and, if more failures are tolerated, others; half a second before the storm is
    over."""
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
            at_s=round(majority_at_s - 0.5 + 0.1 * index, 3),
            targets=target,
            shape=template.shape,
        )
        for index, (target, template) in enumerate(zip(targets, chosen, strict=False))
    ]


def _check_kinds(kinds: Collection[str], capabilities: Collection[str]) -> None:
    for kind in kinds:
        if kind not in KINDS:
            raise ScheduleError(f"there is no kind {kind!r} of fault; there are: {', '.join(KINDS)}")
        needs = KINDS[kind].needs
        if needs and needs not in capabilities:
            raise ScheduleError(f"{kind} needs {needs}, which not all hosts have")
