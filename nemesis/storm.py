"""Draws a schedule from a seed: a calm start, a storm, and an end in two acts.

The model.  A storm is a row of *bouts*.  Each bout is a few faults that overlap and are all over before the bout is.
The rest of the bout is a gap in which the ensemble may settle, so that the next bout has a leader to hit.  One fault of
each bout is meant to depose the leader, since an ensemble that keeps its leader shows nothing.  What each kind of fault
can be drawn as, its cards, is in the kind's own file (`nemesis.kinds`).

The rules:

1.  A schedule is a function of its arguments.
2.  Faults are dealt from shuffled decks: every kind that the hosts can do comes once before any comes twice.  So every
    seed mixes well, also in a short run.
3.  Lengths depend on `detect_s`, how long the ensemble takes to notice that its leader is gone (syncLimit times
    tickTime).  A deposing fault lasts longer than that; any other may be shorter.
4.  A fault may outlast its bout (`lasting`) into one of the next bouts.  Its server then comes back in the middle of an
    election, with a history from before.
5.  Servers that break for good leave a majority whole, and are separated from it cleanly (down, paused, or cut in both
    directions).  Otherwise there would be no healthy majority in act one.
6.  In every second run that has the time, the storm ends with one fault of 20 to 60 s and nothing beside it
    (`Kind.long`).  Act one shows how the ensemble recovers: servers that back off are slow by then.
7.  A new kind changes what every seed draws.
8.  Against a system that says how long it takes to elect a leader after a start (`restart_s`), each storm that has the
    time has one fault during which that happens (`Kind.restarting`), with nothing beside it.
9.  Some faults of one server may wait for an event (`triggers`) and then hit the server that reported it.  They have a
    generator of their own, and everything else is drawn as without them.
10. The leader is isolated for all of act one, if partitions are allowed.  No fault of a bout outlasts a bound, and a
    leader that is dead or paused cannot step down: only this cut tests `stepping-down` in every run.  Some bugs need
    a leader that is dead or paused for as long, so the cut is left out where a long fault has done its work.

Example: `draw(7, 5)` is a minute for five servers, 24 faults of 13 kinds, with acts of 12 s at the end.
"""

from __future__ import annotations

import math
import random
from collections.abc import Collection, Iterable, Sequence

import msgspec

from onethrone.nemesis.faults import KINDS, default_kinds
from onethrone.nemesis.kinds.base import Fault, FaultTemplate, Params, When, log_uniform
from onethrone.nemesis.schedule import Schedule, ScheduleError, TooShort
from onethrone.nemesis.targets import REPORTER

NFT, TBF, FRAMES, FAKETIME, NETEM, MOUNT, STEP_DOWN = "nft", "tbf", "frames", "faketime", "netem", "mount", "step-down"
FREEZE, POWER, HOST_CLOCK, DEVICE_MAPPER, DUP = "freeze", "power", "host-clock", "device-mapper", "dup"

MIN_DURATION_S = 20.0
FAULTS_A_MINUTE = 18
"""Faults that a storm aims for, counted over the whole schedule, or over the bouts alone if their gaps are long."""
SETTLE_S = 2.0
"""The usual gap at the end of a bout."""

ONE_SERVER = ("leader", "elected", "previous-leader", "follower", "random")
"""Targets that are a single server; only such a fault may outlast its bout."""
LONG_MIN_S, LONG_MAX_S = 20.0, 60.0
"""The length of a long fault, which takes at most half of the storm."""
RESTARTING = 3
"""The length of a fault during which the ensemble starts again, as a multiple of `restart_s`."""
LASTING_BOUTS_MAX = 3
"""Maximum number of bouts that a fault outlasts."""
ISOLATE = FaultTemplate("partition", "", "isolate")
"""What cuts the leader off for act one."""
SHAPES_THAT_WAIT = ("isolate", "deaf", "mute")
WAIT_MIN_S, WAIT_MAX_S = 0.5, 20.0
"""How long a fault may wait for its event; one with less time than this does not wait for any."""


def deposing() -> list[FaultTemplate]:
    """The cards of all kinds that surely depose the leader, if they last longer than `detect_s`."""
    return _in_order(card for kind in KINDS.values() for card in kind.deposing)


def others() -> list[FaultTemplate]:
    """The cards of all kinds that may hit anybody."""
    return _in_order(card for kind in KINDS.values() for card in kind.others)


def permanent() -> list[FaultTemplate]:
    """The cards of all kinds that separate a server so cleanly that the majority without it is healthy."""
    return _in_order(card for kind in KINDS.values() for card in kind.permanent)


def _in_order(cards: Iterable[FaultTemplate]) -> list[FaultTemplate]:
    return sorted(cards, key=lambda card: card.rank)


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
    """A schedule for `servers` voters.

    `capabilities` are what every host is able to do (`Kind.needs`), `kinds` narrows the kinds down (empty is all that
    are able and drawn `by_default`), `settle_s` is the gap at the end of each bout, `recovery_s` the length of each of
    the two acts at the end (a fifth of the whole, at most 30 s, if it is not given), `tolerated_failures` how many
    voters, whichever they are, may be broken for good and leave a quorum (a minority of them if it is not given),
    `restart_s` how long servers that start together take to elect a leader (0: nobody says so), `lasting` the chance
    that a fault of one server, other than a deposing one, outlasts its bout, `triggers` the chance that it waits for
    one of the `events`, `isolate_leader` whether rule 10 applies (by default, if partitions are among the kinds).
    Raises ScheduleError.
    """
    _check_kinds(kinds, capabilities)
    if servers < 3:
        raise ScheduleError(f"an ensemble of {servers} loses its quorum with any server; a schedule needs at least 3")
    fault_s = 1.2 * detect_s + 1.0
    bout_s = 0.4 + fault_s + settle_s
    calm, majority_at, act = _phases(duration_s, recovery_s)
    bouts = int((majority_at - calm) / bout_s)
    if duration_s < MIN_DURATION_S or bouts < 1:
        least = _least_s(bout_s, recovery_s)
        raise TooShort(f"{duration_s:g} s is too short for a storm and two acts of {act:g} s; take {least:g} s or more")
    wanted = kinds or default_kinds()
    able = [name for name, kind in KINDS.items() if kind.needs in ("", *capabilities) and name in wanted]
    rng = random.Random(f"storm {seed} {servers} {duration_s} {detect_s} {settle_s} {act} {able}")
    longer = random.Random(f"lasting {seed} {servers}")
    waiting = random.Random(f"triggers {seed} {servers}")
    first_deck, deck = _Deck(rng, deposing(), able), _Deck(rng, others(), able)
    room_s = min((majority_at - calm) / 2, majority_at - calm - bout_s)
    drawn = _long(random.Random(f"long {seed} {servers}"), able, room_s, majority_at)
    bouts_end = drawn[0].at_s if drawn else majority_at
    drawn += _restarting(random.Random(f"restart {seed} {servers}"), able, restart_s, calm + bout_s, bouts_end)
    bouts_end = min((fault.at_s for fault in drawn), default=majority_at)
    bouts = int((bouts_end - calm) / bout_s)
    bout_s = (bouts_end - calm) / bouts  # what is left over goes to the gaps
    in_bouts_s = duration_s - (majority_at - bouts_end)
    if settle_s > SETTLE_S:
        in_bouts_s = bouts * (0.4 + fault_s + SETTLE_S)
    beside = max(2, round(FAULTS_A_MINUTE * in_bouts_s / 60 / bouts) - 1)  # the deposing one
    for begins in (calm + bout_s * index for index in range(bouts)):
        first, rest = (
            first_deck.deal() or deck.deal(),
            [deck.deal() for _ in range(beside + rng.choice((-1, 0, 0, 0, 1)))],
        )
        if first is not None:
            drawn.append(_timed(rng, first, begins + rng.uniform(0, 0.3), fault_s, least_s=1.2 * detect_s))
        passing = [
            _timed(rng, card, begins + rng.uniform(0, 0.4 * fault_s), 0.6 * fault_s)
            for card in rest
            if card is not None
        ]
        passing = [_lasting(longer, fault, begins, bout_s, fault_s, bouts_end, lasting) for fault in passing]
        drawn += [_waiting(waiting, fault, begins + bout_s, triggers, events) for fault in passing]
    isolate_leader = ISOLATE.kind in able if isolate_leader is None else isolate_leader
    isolate_leader = isolate_leader and not any(_cuts_leader(fault, act) for fault in drawn)
    drawn += _for_good(
        rng, able, (servers - 1) // 2 if tolerated_failures is None else tolerated_failures, majority_at, isolate_leader
    )
    drawn.sort(key=lambda fault: fault.at_s)
    return Schedule(
        seed=seed,
        servers=servers,
        duration_s=duration_s,
        calm_s=round(calm, 3),
        majority_at_s=round(majority_at, 3),
        everyone_at_s=round(majority_at + act, 3),
        faults=tuple(msgspec.structs.replace(fault, id=f"f{index}") for index, fault in enumerate(drawn, 1)),
    )


def _phases(duration_s: float, recovery_s: float | None) -> tuple[float, float, float]:
    """When the calm and the storm are over, and how long an act is."""
    act = min(30.0, duration_s / 5) if recovery_s is None else recovery_s
    return min(3.0, duration_s / 20), duration_s - 2 * act, act


def _least_s(bout_s: float, recovery_s: float | None) -> float:
    """The shortest duration, in tenths of a second, that has room for one bout: the calm, too, grows with it.

    The room grows by more than half of what the duration grows by, so this ends.
    """
    tenths = math.ceil(10 * max(MIN_DURATION_S, bout_s + 2 * (recovery_s or 0)))
    while True:
        calm, majority_at, _ = _phases(tenths / 10, recovery_s)
        if int((majority_at - calm) / bout_s) >= 1:
            return tenths / 10
        tenths += 1


class _Deck:
    """Deals cards so that every kind comes once before any comes twice, and within a kind every card."""

    def __init__(self, rng: random.Random, cards: Sequence[FaultTemplate], able: Collection[str]) -> None:
        self._rng = rng
        self._cards = {kind: [card for card in cards if card.kind == kind] for kind in able}
        self._cards = {kind: of_kind for kind, of_kind in self._cards.items() if of_kind}
        self._kinds: list[str] = []
        self._left: dict[str, list[FaultTemplate]] = {kind: [] for kind in self._cards}

    def deal(self) -> FaultTemplate | None:
        """The next card; None of an empty deck."""
        if not self._cards:
            return None
        if not self._kinds:
            self._kinds = list(self._cards)
            self._rng.shuffle(self._kinds)
        kind = self._kinds.pop()
        if not self._left[kind]:
            self._left[kind] = list(self._cards[kind])
            self._rng.shuffle(self._left[kind])
        return self._left[kind].pop()


def _timed(rng: random.Random, card: FaultTemplate, at_s: float, fault_s: float, least_s: float = 0.05) -> Fault:
    for_s = max(least_s, fault_s * rng.uniform(card.low, card.high))
    return Fault(
        id="",
        kind=card.kind,
        at_s=round(at_s, 3),
        for_s=round(for_s, 3),
        targets=card.targets,
        shape=card.shape,
        params=_params(rng, card),
    )


def _lasting(
    rng: random.Random, fault: Fault, begins: float, bout_s: float, fault_s: float, bouts_end: float, chance: float
) -> Fault:
    """The fault, or a longer one that is over while the faults of a later bout are in force."""
    alone = KINDS[fault.kind].outlasts and fault.targets in ONE_SERVER and fault.shape in ("", "isolate")
    if not alone or rng.random() >= chance:
        return fault
    over = begins + rng.randint(1, LASTING_BOUTS_MAX) * bout_s + rng.uniform(0, fault_s)
    if over > bouts_end:
        return fault
    return msgspec.structs.replace(fault, for_s=round(over - fault.at_s, 3))


def _long(rng: random.Random, able: Collection[str], room_s: float, majority_at_s: float) -> list[Fault]:
    """The fault that ends the storm, or none."""
    cards = [card for name in able for card in KINDS[name].long]
    if not cards or room_s < LONG_MIN_S or rng.random() < 0.5:
        return []
    for_s = rng.uniform(LONG_MIN_S, min(LONG_MAX_S, room_s))
    at_s = majority_at_s - for_s - 0.01  # rounded, it has to be over in time
    return [_timed(rng, rng.choice(cards)._replace(low=1, high=1), at_s, for_s)]


def _restarting(
    rng: random.Random, able: Collection[str], restart_s: float, after_s: float, until_s: float
) -> list[Fault]:
    """The fault after the last bout during which the ensemble starts again, or none."""
    cards = [card for name in able for card in KINDS[name].restarting]
    for_s = RESTARTING * restart_s
    at_s = until_s - for_s - 0.01  # rounded, it has to be over in time
    return [_timed(rng, rng.choice(cards), at_s, for_s)] if cards and restart_s and at_s >= after_s else []


def _waiting(rng: random.Random, fault: Fault, until_s: float, chance: float, events: Sequence[str]) -> Fault:
    """The fault, or one half as long that waits for an event as long as its bout has time for it."""
    one = fault.targets in ONE_SERVER and fault.shape in ("", *SHAPES_THAT_WAIT)
    if not events or fault.for_s is None or not one or rng.random() >= chance:
        return fault
    for_s = round(fault.for_s / 2, 3)
    after_ms = rng.choice((0, 0, log_uniform(rng, 1, 200)))
    within_s = round(min(WAIT_MAX_S, until_s - fault.at_s - for_s - after_ms / 1000) - 0.001, 3)
    if within_s < WAIT_MIN_S:
        return fault
    when = When(rng.choice(events), rng.choice(("", "voter")), after_ms=float(after_ms), within_s=within_s)
    return msgspec.structs.replace(fault, for_s=for_s, targets=REPORTER, when=when)


def _params(rng: random.Random, card: FaultTemplate) -> Params:
    """The parameters of the card's kind.

    Every kind draws, and only the card's own kind is heard: so the rest of the storm does not depend on which card was
    dealt.  Kinds of servers draw first; seeds depend on it.
    """
    in_turn = sorted(KINDS.values(), key=lambda kind: kind.shaped)
    return {kind.name: kind.draw(rng, card.variant) for kind in in_turn}[card.kind]


def _cuts_leader(fault: Fault, least_s: float) -> bool:
    """Whether the fault isolates the leader for at least this long."""
    isolates = (fault.kind, fault.targets, fault.shape) == (ISOLATE.kind, "leader", ISOLATE.shape)
    return isolates and (fault.for_s or 0) >= least_s


def _for_good(
    rng: random.Random, able: Collection[str], tolerated_failures: int, majority_at_s: float, isolate_leader: bool
) -> list[Fault]:
    """The leader and, where more may be spared, others; half a second before the storm is over."""
    cards = [card for card in permanent() if card.kind in able]
    if not tolerated_failures or not (cards or isolate_leader):
        return []
    words = ["leader", *["follower"] * (tolerated_failures - 1)][
        : rng.randint(max(1, tolerated_failures - 1), tolerated_failures)
    ]
    dealt = [rng.choice(cards) for _ in words[:4] if cards]
    if isolate_leader:
        dealt[:1] = [ISOLATE]
    return [
        Fault(id="", kind=card.kind, at_s=round(majority_at_s - 0.5 + 0.1 * index, 3), targets=word, shape=card.shape)
        for index, (word, card) in enumerate(zip(words, dealt, strict=False))
    ]


def _check_kinds(kinds: Collection[str], capabilities: Collection[str]) -> None:
    for kind in kinds:
        if kind not in KINDS:
            raise ScheduleError(f"there is no kind {kind!r} of fault; there are: {', '.join(KINDS)}")
        needs = KINDS[kind].needs
        if needs and needs not in capabilities:
            raise ScheduleError(f"{kind} needs {needs}, which not all hosts have")
