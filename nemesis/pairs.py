"""Fault pairs: every family of faults, on every role, during and just after every other one (docs/scenarios.md).

Many bugs need two faults in the right order. The first puts a server into an unusual state, and the second forces a
recovery that depends on that state. Nobody can write a scenario for each such bug, so this module enumerates them:

    with    first   |----------|              then    first   |-------|
            second        |-----------|               second            |-----------|

A pair is a scenario whose name says what it does. In `partition-leader-then-crash-same`, the leader is partitioned, and
that same server crashes soon after the partition has healed.

The rules:

1.  A pair fixes only two families, two roles and the order. The fault types, shapes and times vary with each attempt.
2.  The first fault hits the leader, a follower or some coordinators. The second may also hit the same server again, or
    all the other servers.
3.  There are hundreds of pairs, and a short campaign has time for a few dozen. `least_tried` therefore begins with the
    pairs that disturb the most, and spreads them over the roles and families. It gets to every pair in the end.
    A slow network, a bad disk or a wrong clock comes first only in pairs that overlap (see `nemesis.sweep`).
4.  With a primary and replicas, the roles have their own weights. A failover involves the primary, its replicas and
    the coordinators, so the pairs that hit two of these parties come first.

Example: the first pairs for three voting servers, if the run can only kill them.

    >>> names = least_tried(possible_pairs(Context(3, ("kill",))), {}, random.Random(1), count=2)
    >>> names[0]
    'crash-leader-then-crash-same'
"""

from __future__ import annotations

import functools
import itertools
import random
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from onethrone.nemesis import templates
from onethrone.nemesis.fault_types.clock import JUMP, SKEW
from onethrone.nemesis.fault_types.interface import FaultTemplate, log_uniform
from onethrone.nemesis.grudges import FROM_PEERS, FROM_STORE
from onethrone.nemesis.scenario import Scenario
from onethrone.nemesis.scenarios import BRIEF
from onethrone.nemesis.schedule import with_scaled_params
from onethrone.nemesis.script import DETECTED, Among, Context, GeneratorRules, Impossible, ScenarioScript

LEADER, FOLLOWER, COORDINATORS, SAME, OTHERS = "leader", "follower", "coordinators", "same", "others"
FIRST_ROLES = {LEADER: 1.0, FOLLOWER: 0.7, COORDINATORS: 0.5}
SECOND_ROLES = {SAME: 1.0, OTHERS: 0.8, LEADER: 0.7, FOLLOWER: 0.4, COORDINATORS: 0.4}
"""The roles that each fault of a pair can hit, with their weights in `FaultPair.weight`."""
DURING, AFTER = "with", "then"

PRIMARY_ROLES = {
    LEADER: {SAME: 0.6, OTHERS: 0.8, LEADER: 0.8, FOLLOWER: 0.6, COORDINATORS: 0.6},
    FOLLOWER: {SAME: 0.25, OTHERS: 1.0, LEADER: 1.0, FOLLOWER: 0.4, COORDINATORS: 0.7},
    COORDINATORS: {OTHERS: 0.3, LEADER: 0.9, FOLLOWER: 0.7, COORDINATORS: 0.2},
}
"""The weights in `FaultPair.primary_weight`, by the role of the first fault and then by that of the second.

A replica does not vote, so a pair that leaves the primary and the coordinators alone forces no decision.
"""

LATENCY = (0.2, 0.6)
"""The range of a slow link's or disk's delay, in timeouts: long enough to matter, but too short to be a failure."""
VARIETY = 4
"""How strongly `least_tried` avoids the roles and families that have had a large share of the attempts."""


class FaultFamily(NamedTuple):
    """Fault types that have a similar effect on a server.

    Attributes:
        variants: The faults to pick from, without targets. One that is listed twice is picked twice as often.
        first_weight: How likely the family is to leave a server in an unusual state, from 0 to 1.
        second_weight: How likely it is to force a recovery.
    """

    variants: tuple[FaultTemplate, ...]
    first_weight: float
    second_weight: float


def _variants(*fault_types: str, shapes: Iterable[str] = ("",), variant: str = "") -> tuple[FaultTemplate, ...]:
    """Returns a template without targets for each of these fault types in each of these shapes."""
    return tuple(FaultTemplate(name, "", shape, variant=variant) for shape in shapes for name in fault_types)


FAMILIES = {
    "crash": FaultFamily(_variants("kill", "kill", "host-kill", "power-cut", "stop"), 0.7, 1.0),
    "partition": FaultFamily(
        _variants("partition", "refuse", shapes=("isolate", "isolate", FROM_PEERS, FROM_STORE))
        + _variants("partition", shapes=("mute", "mute", "deaf")),
        1.0,
        1.0,
    ),
    "pause": FaultFamily(_variants("pause", "freeze"), 0.6, 0.5),
    "latency": FaultFamily(_variants("delay", shapes=("isolate", "deaf")) + _variants("slow-store"), 0.8, 0.25),
    "disk": FaultFamily(_variants("disk-slow", "disk-failing", "disk-full"), 0.6, 0.25),
    "clock": FaultFamily(_variants("clock", variant=JUMP) + _variants("clock", variant=SKEW), 0.5, 0.25),
}
LEAVE_SERVER_BEHIND = ("crash", "partition", "pause")
"""The families after which a server has to catch up, so that the timing of a later fault matters."""
_ON_LINKS = ("partition", "latency")
"""The families that work on a server which is not running."""


class Aim(NamedTuple):
    """One half of a pair: a family of faults, and the role that it hits."""

    family: str
    role: str


class FaultPair(NamedTuple):
    """Two faults. `order` is `DURING` if the second begins while the first is active, and otherwise `AFTER`."""

    first: Aim
    order: str
    second: Aim

    @property
    def name(self) -> str:
        """The pair's name as a scenario, such as "latency-leader-with-partition-same"."""
        return "-".join([*self.first, self.order, *self.second])

    @property
    def weight(self) -> float:
        """A rough guess at how likely the pair is to expose a bug, from 0 to 1. It only decides which come first."""
        return self._families_weight * FIRST_ROLES[self.first.role] * SECOND_ROLES[self.second.role]

    @property
    def primary_weight(self) -> float:
        """A rough guess at how likely the pair is to expose a bug in a primary with replicas, used as its priority."""
        return self._families_weight * PRIMARY_ROLES[self.first.role][self.second.role]

    @property
    def _families_weight(self) -> float:
        """The factor in the pair's priority that comes from its two fault families."""
        return FAMILIES[self.first.family].first_weight * FAMILIES[self.second.family].second_weight

    @property
    def tests_margins(self) -> bool:
        """Whether the pair has a latency fault, which tests the safety margins within a timeout."""
        return "latency" in (self.first.family, self.second.family)

    @property
    def scenario(self) -> Scenario:
        """The pair as a scenario that the generator can schedule."""
        write = functools.partial(_write_during if self.order == DURING else _write_after, self)
        return Scenario(self.name, "A pair of faults.", write, among=Among.ANY, may_overlap=False)


def _is_meaningful(pair: FaultPair) -> bool:
    """Returns False if the pair repeats another one, or if its second fault could have no effect."""
    first, order, second = pair
    if first.role == COORDINATORS and second.role == SAME:
        return False
    hits_same_hosts = second.role == SAME or first.role == second.role == COORDINATORS
    if order == AFTER or not hits_same_hosts:
        return True
    if first.family == "crash":
        return second.family in _ON_LINKS
    if first.family == "pause":
        return second.family in ("crash", *_ON_LINKS)
    return first.family != second.family


def _aims(roles: Iterable[str]) -> list[Aim]:
    """Returns every combination of a fault family, such as "crash", and one of these target roles."""
    return [Aim(family, role) for role in roles for family in FAMILIES]


FIRST_AIMS, SECOND_AIMS = _aims(FIRST_ROLES), _aims(SECOND_ROLES)
"""The choices for the first and for the second fault of a pair."""
_GRID = itertools.starmap(FaultPair, itertools.product(FIRST_AIMS, (DURING, AFTER), SECOND_AIMS))
PAIRS = {pair.name: pair for pair in _GRID if _is_meaningful(pair)}
"""Every pair by its name."""


class PairRules(GeneratorRules):
    """Decides the weights, targets and timing of pairs."""

    latency = LATENCY
    everyone = "all"
    """The target for all hosts that could lead."""
    reaction_share = 0.7
    """How often the cluster gets to react to a first fault that ends before the second begins."""
    held_to_the_end: tuple[str, ...] = ()
    """The families that, as the first of two overlapping faults, last as long as the second."""

    def rivals(self, context: Context) -> int:
        """Returns the number of hosts that could lead."""
        return context.servers

    def weight(self, context: Context, pair: FaultPair) -> float:
        """Returns a rough guess at how likely the pair is to expose a bug, from 0 to 1."""
        return pair.primary_weight if context.primary else pair.weight

    def faults(self, script: ScenarioScript, aim: Aim) -> list[FaultTemplate]:
        """Returns the templates of `aim.family` that this run can inject on `aim.role`, with targets set, or []."""
        primary = script.context.primary
        has_coordinators = bool(primary and primary.apart)
        if aim.role == COORDINATORS and not has_coordinators:
            return []
        targets = {LEADER: ["leader"], FOLLOWER: ["follower"], COORDINATORS: ["majority", "majority", "minority"]}
        aimed = [
            template._replace(targets=target)
            for template in FAMILIES[aim.family].variants
            if template.type not in script.context.set_aside
            if script.available([template.type]) and _suits_shape(template.shape, aim.role, has_coordinators)
            for target in targets.get(aim.role, ["all"])
        ]
        suited = set(script.suited(aimed))
        return [template for template in aimed if template in suited]

    def second_faults(self, script: ScenarioScript, pair: FaultPair, first: str) -> list[FaultTemplate]:
        """Returns the templates to pick a pair's second fault from, with targets relative to its first fault.

        `first` is the script's reference to the first fault.
        """
        usable = self.faults(script, resolved_second(pair))
        if pair.first.role == COORDINATORS:
            return usable
        relative = {SAME: first, OTHERS: f"{self.everyone} except {first}", FOLLOWER: f"follower except {first}"}
        return [template._replace(targets=relative.get(pair.second.role, template.targets)) for template in usable]

    def await_reaction(self, script: ScenarioScript, aim: Aim) -> None:
        """Adds a wait in which the cluster can react to the active fault, whose family and role are `aim`."""
        if aim.family == "latency":
            script.sleep(DETECTED)  # slow links may leave no leader, and a wait for one would take four timeouts
        else:
            script.converge()

    def await_second_reaction(self, script: ScenarioScript, pair: FaultPair) -> None:
        """Adds a wait in which the cluster can react to the pair's second fault."""
        if pair.second.role in (OTHERS, COORDINATORS) and pair.second.family != "latency":
            script.sleep(DETECTED)  # no failover is required, so the wait below may end before anybody has noticed
        self.await_reaction(script, pair.second)


# ---- which pairs to try ----------------------------------------------------------------------------------------------


def possible_pairs(context: Context) -> dict[str, float]:
    """Returns the weight of each pair that can run on this cluster, with its fault types and limits, by name.

    The weight is a guess at how likely that pair of faults is to expose a bug.
    """
    script = ScenarioScript(random.Random(0), context)
    rules = context.rules(PairRules)
    usable = {aim for aim in SECOND_AIMS if rules.faults(script, aim)}
    pairs = [pair for pair in PAIRS.values() if pair.first in usable and resolved_second(pair) in usable]
    # The sweep finds what the other families leave behind. A plan can still name those pairs, as saved plans do.
    pairs = [pair for pair in pairs if pair.order == DURING or pair.first.family in LEAVE_SERVER_BEHIND]
    if rules.rivals(context) < 3:  # the only other server is already covered as the leader or a follower
        pairs = [pair for pair in pairs if _suits_two_servers(pair)]
    if context.max_down is not None:
        pairs = [pair for pair in pairs if not pair.scenario.why_not(context)]
    return {pair.name: rules.weight(context, pair) for pair in pairs}


def resolved_second(pair: FaultPair) -> Aim:
    """Returns the fault family and target role of a pair's second fault, with `SAME` replaced by the first's role."""
    return pair.second._replace(role=pair.first.role) if pair.second.role == SAME else pair.second


def _suits_two_servers(pair: FaultPair) -> bool:
    """Returns False if the pair's second fault would find no server in a cluster of two, or repeat another pair."""
    return pair.first.role == COORDINATORS or pair.second.role != FOLLOWER


def least_tried(
    possible: Mapping[str, float], attempts: Mapping[str, float], rng: random.Random, count: int
) -> list[str]:
    """Returns the names of up to `count` fault pairs to try next, preferring high weights, few attempts and variety.

    Args:
        possible: The weights of the pairs to choose from, by name.
        attempts: How often each pair has been tried or planned so far, by name.
        rng: Breaks ties, so that campaigns with different seeds begin differently.
    """
    candidates = {name: weight * rng.uniform(0.8, 1) for name, weight in possible.items()}
    by_trait: Counter[object] = Counter()
    for name, tried in attempts.items():
        by_trait.update(dict.fromkeys(_traits(PAIRS[name]), tried))
    total = sum(attempts.values())
    traits = {name: _traits(PAIRS[name]) for name in candidates}

    def urgency(name: str) -> float:
        roles, families = traits[name]
        share = (by_trait[roles] + by_trait[families]) / (total + 1)
        # Each attempt has other details, so repeats are worth something. A pair with a ninth of the weight of another
        # gets its first attempt when that one gets its third.
        return candidates[name] / (1 + attempts.get(name, 0)) ** 2 / (1 + VARIETY * share)

    chosen: list[str] = []
    while candidates and len(chosen) < count:
        chosen.append(max(candidates, key=urgency))
        del candidates[chosen[-1]]
        by_trait.update(traits[chosen[-1]])
        total += 1
    return chosen


def _traits(pair: FaultPair) -> tuple[object, object]:
    """Returns what a pair has in common with similar pairs: its two roles, and its two families."""
    return (pair.first.role, pair.second.role), (pair.first.family, pair.second.family)


def endless_pairs(context: Context, rng: random.Random) -> Iterator[Scenario]:
    """Endlessly yields fault pairs as scenarios, promising and rarely tried pairs first, or nothing if none can run."""
    possible, attempts = possible_pairs(context), Counter[str]()
    while names := least_tried(possible, attempts, rng, count=10):
        attempts.update(names)
        yield from (PAIRS[name].scenario for name in names)


# ---- the faults of a pair --------------------------------------------------------------------------------------------


def _write_during(pair: FaultPair, script: ScenarioScript) -> None:
    """Adds steps to the script that start the pair's second fault while its first fault is active.

    Chance decides whether the cluster gets to react to the first fault before that. The first fault usually ends soon
    after the second starts, and the second ends once the cluster has reacted to it. Now and then, both last for long.
    """
    rules = script.context.rules(PairRules)
    first = _start(script, rules.faults(script, pair.first), pair.first)
    if script.rng.random() < 0.4:
        rules.await_reaction(script, pair.first)
    else:
        script.sleep(script.rng.uniform(0.3, 1))
    second = _start(script, rules.second_faults(script, pair, first), pair.second)
    script.maybe_linger()
    if pair.first.family not in rules.held_to_the_end:
        script.sleep(script.rng.uniform(0.1, 0.8))
        script.stop(first)
    _hold_second(script, pair)
    script.stop(second)


def _write_after(pair: FaultPair, script: ScenarioScript) -> None:
    """Adds steps to the script that start and stop the pair's first fault, and then start and hold its second fault.

    Chance decides whether the second fault starts while the cluster is recovering, or as soon as it has recovered.
    """
    rules = script.context.rules(PairRules)
    first = _start(script, rules.faults(script, pair.first), pair.first)
    if script.rng.random() < rules.reaction_share:
        rules.await_reaction(script, pair.first)
    else:
        script.sleep(script.rng.uniform(BRIEF, 0.6))
    script.stop(first)
    if script.rng.random() < 0.5:
        script.converge()
    else:
        script.sleep(seconds=log_uniform(script.rng, 30, 1000 * script.context.settle_s) / 1000)
    _start(script, rules.second_faults(script, pair, first), pair.second)
    _hold_second(script, pair)


def _hold_second(script: ScenarioScript, pair: FaultPair) -> None:
    """Adds a wait to the script that keeps the pair's second fault active until the cluster has reacted to it.

    A quarter of the crashes only get a brief wait, which makes them quick restarts.
    """
    if pair.second.family == "crash" and script.rng.random() < 0.25:
        script.sleep(script.rng.uniform(BRIEF, 0.4))
    else:
        script.context.rules(PairRules).await_second_reaction(script, pair)


def _start(script: ScenarioScript, usable: list[FaultTemplate], aim: Aim) -> str:
    """Adds a fault from a random `usable` template to the script, and returns the reference that later steps use.

    If `usable` is empty, it raises Impossible with the fault types of the family in `aim`.
    """
    if not usable:
        raise Impossible([template.type for template in FAMILIES[aim.family].variants])
    fault = templates.generate_fault(script.rng, script.rng.choice(usable), script.context.detect_s)
    if "delay_ms" in fault.params:
        latency = script.context.rules(PairRules).latency
        params = {"delay_ms": script.ms(script.rng.uniform(*latency))}
        fault = with_scaled_params(replace(fault, params=params), 1)  # keeps the delay within its range
    return script.add(fault)


def _suits_shape(shape: str, role: str, has_coordinators: bool) -> bool:
    """Returns True if a partition shape can be used on this role.

    `FROM_PEERS` and `FROM_STORE` need coordinators on separate hosts, and cannot target them. All other shapes can be
    used anywhere.
    """
    return shape not in (FROM_PEERS, FROM_STORE) or (has_coordinators and role != COORDINATORS)
