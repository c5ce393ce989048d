"""The small language in which scenarios are written (`nemesis.scenarios`).

A scenario is a function that calls a `ScenarioScript` to start faults, sleep, wait, and stop faults. These calls affect
no server. They only write the lines of a schedule, so whatever a scenario finds can be repeated, shrunk and packed like
any other schedule.

The rules:

1.  Times are in *timeouts*: multiples of the time that the cluster takes to detect that its leader is gone.
2.  Faults target roles. `start` returns a reference to the servers that the fault picks, for use in later targets.
3.  A step lists suitable fault types, best first. If the run has none of them, the scenario is `Impossible`.
4.  A step that waits for an event delays all later steps. If the system does not report that event, the step runs at
    about the time when the event would occur.
5.  Faults that are still active stop at the end of the scenario.

Example: the leader is isolated until it is replaced, and then killed.

    >>> script = ScenarioScript(random.Random(1), Context(3, ("partition", "kill"), detect_s=2.0))
    >>> old = script.start(PARTITION, "leader")
    >>> script.converge()
    >>> script.hit(CRASH, old, 0.5)
    >>> [(fault.type, fault.targets, fault.after) for fault in script.finish()]
    [('partition', 'leader', ''), ('kill', '@s1', 'converged')]
"""

from __future__ import annotations

import enum
import itertools
import math
import random
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import cached_property
from typing import Any, NamedTuple

from msgspec.structs import replace

from onethrone.nemesis import dns_rounds, templates
from onethrone.nemesis.dns_rounds import DNS_FAULT_TYPES, DnsRounds
from onethrone.nemesis.fault_types.dns import ANSWERS
from onethrone.nemesis.fault_types.interface import CONVERGED, FaultSpec, FaultTemplate, When
from onethrone.nemesis.faults import FAULT_TYPES, WHEN_RANGES
from onethrone.nemesis.member_rounds import MEMBERSHIP_FAULT_TYPES, MemberRounds, MembershipOptions
from onethrone.nemesis.schedule import with_scaled_params
from onethrone.nemesis.targets import REPORTER, ClusterView

CRASH = ("kill", "host-kill", "power-cut", "stop")
PARTITION = ("refuse", "partition")
"""`refuse` comes first because it heals instantly. After a silent partition, TCP backs off and resends old data."""
DELAY, LOAD, QUIET = ("delay",), ("load",), ("isolate-clients",)
SUPPORTING = ("refuse", *LOAD, *QUIET)
"""Fault types that scenarios use in addition to the defaults to set up a situation. Never picked at random."""

LOOKING, VOTED, ELECTED = "looking", "vote granted", "elected"
_WITHOUT_EVENT = {LOOKING: (0.7, "follower"), ELECTED: (1.2, "elected")}
"""For each event: about how many timeouts after losing the leader it occurs, and its most likely server."""

GAP, DETECTED = 1 / 3, 1.2
"""The minimum gap between two scenarios, and the time by which a failure is certainly detected, in timeouts."""
EVENT_WITHIN = 3
"""How many timeouts to wait for an event, in addition to the time that a server takes to start."""
TIMEOUT_MIN_S = 0.4
"""The minimum length of a timeout in a script. Shortening a system's timeouts does not speed up the hosts."""
STEP_S = 0.002
"""Seconds between two steps that follow each other at once, which keep them in order."""
SETTLE_S = 2.0
LONG_TIMEOUTS, LONG_MAX_S = (11, 15), 45.0
"""How long a long fault lasts. Retries and failovers tend to give up after ten timeouts. If a long fault would take
more seconds than this, it is left to the runs with shortened timeouts."""
LONG_CHANCE = 0.2


class Among(enum.Flag):
    """The types of cluster: voting servers, a primary with replicas, or a kind of election that a plug-in adds."""

    VOTERS = enum.auto()
    REPLICAS = enum.auto()
    OTHER = enum.auto()
    SERVERS = VOTERS | REPLICAS
    ANY = SERVERS | OTHER


class Primary(NamedTuple):
    """Describes how failover works in a system with a primary and replicas, whose servers do not vote.

    Attributes:
        coordinators: The number of DCS servers or Sentinels that faults can reach.
        are_members: Whether they share the members' hosts, so that no fault hits one of them alone.
        agent: The program that promotes and demotes each server, if that is not the server itself.
        ineligible: The hosts that are configured never to be promoted.
        needs_replicas_s: If the primary needs replicas to acknowledge writes, how long it must be without them to show
            that, in seconds. Otherwise None.
        is_synchronous: Whether each commit waits for a standby.
        skips_sync: Whether it acknowledges writes that are not on disk yet, and relies on its replicas instead.
    """

    coordinators: int = 0
    are_members: bool = False
    agent: str = ""
    ineligible: tuple[str, ...] = ()
    needs_replicas_s: float | None = None
    is_synchronous: bool = False
    skips_sync: bool = False

    @property
    def apart(self) -> int:
        """The number of coordinators that run on their own hosts."""
        return 0 if self.are_members else self.coordinators


class RunEnvironment:
    """Something around the cluster, such as a platform or a client, that changes which faults suit a run.

    A plug-in adds a subclass to `Context.environments`. The defaults change nothing. Scenarios are given by name, and
    those that are impossible are skipped.
    """

    basic: tuple[str, ...] = ()
    """Scenarios that move to the front of the first pass."""
    longest_rest_s = math.inf
    """Limits the minimum length of the gaps between scenarios, of waits for convergence, and of the recovery phases."""
    warm_up_s = 0.0
    """How long it has to be observed before the first fault."""
    quick_restarts_need = ""
    """If restarts are too slow to be timed, what the scenarios that time them would need."""

    def opening(self, context: Context) -> Sequence[str]:
        """Returns scenarios to run before the first pass. In a run that has only its opening, they replace `basic`."""
        return ()

    def allows(self, fault_type: str, target: str) -> bool:
        """Returns False if this fault type must not be generated for this target."""
        return True

    def substitute(self, fault: FaultSpec, script: ScenarioScript) -> FaultSpec:
        """Returns the fault to use in place of one that a scenario is adding to `script`."""
        return fault

    def permanent_faults(self, context: Context, chosen: list[FaultTemplate]) -> list[FaultTemplate]:
        """Returns the faults for majority recovery, given the generator's choice. The first hits the leader."""
        return chosen


class GeneratorRules:
    """A group of the generator's decisions that another kind of election can replace (`Context.overrides`).

    There are five groups, each defined next to the code that it steers: `ScriptRules`, `scenarios.RandomFaults`,
    `pairs.PairRules`, `sweep.SweepRules` and `generator.RoundRules`. Their defaults are for an election among servers.
    """


class Context(NamedTuple):
    """What the schedule generator knows about the cluster. Times are in seconds.

    Attributes:
        servers: The number of voters, or of a primary and its replicas, plus any contenders.
        fault_types: The fault types to pick from.
        supporting: Additional fault types that scenarios may use by name.
        events: The events that the system reports.
        detect_s: How long the cluster takes to detect that its leader is gone.
        settle_s: About how long the cluster takes to converge after servers have started.
        recovery_s: How long an outage must last to prove that a deadline was missed.
        snapshot_writes: How many writes a follower must miss to need a snapshot, or 0 if unknown.
        answers: The wrong DNS answers that the run has time for.
        changes: Which membership changes are possible.
        max_down: The maximum number of servers that may be broken at once (`nemesis.limits`).
        primary: How failover works, or None if the servers vote.
        plugins: The plug-ins whose scenarios take part.
        environments: What plug-ins have added around the cluster.
        overrides: The rules of another kind of election. Each replaces the class that it derives from.
        is_idle: Whether the clients write rarely, so that a scenario should not add more writes than it needs.
        set_aside: The fault types with which a campaign has already failed. Pairs of faults leave them out.
    """

    servers: int
    fault_types: Collection[str]
    supporting: Collection[str] = ()
    events: Sequence[str] = ()
    detect_s: float = templates.TEMPLATE_DETECT_S
    settle_s: float = SETTLE_S
    recovery_s: float = 12.0
    snapshot_writes: int = 0
    answers: Collection[str] = ANSWERS
    changes: MembershipOptions = MembershipOptions()
    max_down: int | None = None
    primary: Primary | None = None
    plugins: tuple[str, ...] = ()
    environments: tuple[RunEnvironment, ...] = ()
    overrides: tuple[GeneratorRules, ...] = ()
    is_idle: bool = False
    set_aside: Collection[str] = ()

    def within(self, plugin: str, environment: RunEnvironment) -> Context:
        """Returns a copy with a plug-in's scenarios and its environment, which replaces any of the same class."""
        others = [each for each in self.environments if type(each) is not type(environment)]
        return self._replace(plugins=(*self.plugins, plugin), environments=(*others, environment))

    def find[E: RunEnvironment](self, wanted: type[E]) -> E | None:
        """Returns the environment of this class, or None."""
        return next((each for each in self.environments if isinstance(each, wanted)), None)

    def rules[R: GeneratorRules](self, default: type[R]) -> R:
        """Returns the override of a class of rules, or else an instance of the class itself."""
        for override in self.overrides:
            if isinstance(override, default):
                return override
        return default()

    def allows(self, fault_type: str, target: str) -> bool:
        """Returns False if an environment forbids this fault type on this target."""
        return all(environment.allows(fault_type, target) for environment in self.environments)

    def rest_s(self, usual_s: float) -> float:
        """Returns the minimum length of a pause that ends with a wait for convergence."""
        return min([usual_s, *(environment.longest_rest_s for environment in self.environments)])

    @property
    def timeout_s(self) -> float:
        """The length of one timeout in seconds, which is the unit of a script's times."""
        return max(TIMEOUT_MIN_S, self.detect_s)

    @property
    def independent_fault_types(self) -> list[str]:
        """The fault types that can be picked at random. DNS and membership faults need a partner fault instead."""
        return [
            fault_type for fault_type in self.fault_types if fault_type not in DNS_FAULT_TYPES + MEMBERSHIP_FAULT_TYPES
        ]


class Impossible(Exception):
    """A scenario cannot run here. It needs any one of `fault_types`, or else whatever `needs` describes."""

    def __init__(self, fault_types: Sequence[str] = (), needs: str = "") -> None:
        super().__init__(needs or " or ".join(fault_types))
        self.fault_types = fault_types


class ScriptRules(GeneratorRules):
    """Decides which faults suit which hosts. These defaults are for servers that all support the same fault types."""

    def cluster_type(self, context: Context) -> Among:
        """Returns the type of cluster, which decides the scenarios that apply."""
        return Among.REPLICAS if context.primary else Among.VOTERS

    def roles(self, context: Context) -> ClusterView:
        """Returns made-up hosts by role, on which a scenario can be checked against `max_down`."""
        coordinators = tuple(f"d{index + 1}" for index in range(context.primary.apart if context.primary else 0))
        servers = tuple(f"n{index + 1}" for index in range(context.servers))
        return ClusterView(servers, services=coordinators, coordinators=coordinators)

    def supports(self, context: Context, fault_type: str, target: str) -> bool:
        """Returns True if the run has this fault type for all hosts that `target` could select."""
        return fault_type in context.fault_types or fault_type in context.supporting

    def adapted(self, context: Context, usual: list[FaultTemplate]) -> list[FaultTemplate]:
        """Returns the templates, adapted to the roles of the hosts."""
        return templates.with_coordinators(usual, context.servers, context.primary.apart) if context.primary else usual

    def general_faults(self, context: Context) -> list[FaultTemplate]:
        """Returns the templates for `ScenarioScript.others`, before they are adapted."""
        return templates.others(context.fault_types)

    def data_faults(self, context: Context) -> list[FaultTemplate]:
        """Returns the templates that damage a server's data, with their final targets."""
        return templates.permanent_damage_templates(context.fault_types)

    def dns_rounds(self, context: Context, rng: random.Random) -> DnsRounds:
        """Returns the generator of DNS faults and their partner faults."""

        def allows(fault_type: str, target: str) -> bool:
            return fault_type in context.fault_types

        return DnsRounds(rng, dns_rounds.SERVERS, allows, context.detect_s, context.settle_s, context.answers)


class ScenarioScript:
    """Records the steps of scenarios as faults. One script writes all scenarios of a schedule, one at a time.

    Args:
        rng: The source of all random choices.
        context: The cluster.
        swarm: The fault types to use for general random faults. Default: all.
    """

    def __init__(self, rng: random.Random, context: Context, swarm: Collection[str] = ()) -> None:
        self.rng, self.context = rng, context
        self.minority = (context.servers - 1) // 2
        self._swarm = swarm
        self.members = MemberRounds(rng, context.fault_types, context.servers, context.changes, context.detect_s)
        self._rules = context.rules(ScriptRules)
        self.names = self._rules.dns_rounds(context, rng)
        self._ids = (f"s{number}" for number in itertools.count(1))
        self.requested: Counter[str] = Counter()
        """How many faults of each type all scenarios have asked for so far."""
        self.begin()

    # The pools are built at first use, because most scripts only find out whether one scenario is possible.

    @cached_property
    def deposing(self) -> Iterator[FaultTemplate]:
        """An endless random stream of faults that depose the leader."""
        return templates.pool(
            self.rng, self.suited(templates.deposing(self.context.fault_types)), self.context.independent_fault_types
        )

    @cached_property
    def others(self) -> Iterator[FaultTemplate]:
        """An endless random stream of general-purpose fault templates."""
        others = self._rules.general_faults(self.context)
        return templates.pool(self.rng, self.suited(others), self._swarm or self.context.independent_fault_types)

    @cached_property
    def separating(self) -> Iterator[FaultTemplate]:
        """An endless random stream of faults that take a server out of the cluster."""
        return templates.pool(
            self.rng, templates.permanent(self.context.fault_types), self.context.independent_fault_types
        )

    @cached_property
    def damaging(self) -> Iterator[FaultTemplate]:
        """An endless random stream of faults that damage a server's data."""
        damaging = self._rules.data_faults(self.context)
        return templates.pool(self.rng, damaging, self.context.independent_fault_types)

    def suited(self, usual: list[FaultTemplate]) -> list[FaultTemplate]:
        """Returns the templates, adapted to the roles of the hosts, without those that an environment forbids."""
        adapted = self._rules.adapted(self.context, usual)
        return [template for template in adapted if self.context.allows(template.type, template.targets)]

    def begin(self) -> None:
        """Begins a scenario, at time 0."""
        self._faults: dict[str, FaultSpec] = {}
        self._now_s, self._condition = 0.0, ""

    def finish(self) -> list[FaultSpec]:
        """Stops all active faults, and returns the scenario's faults in the order of their starts."""
        self.stop(*self._faults)
        return sorted(self._faults.values(), key=lambda fault: fault.at_s)

    def available(self, fault_types: Iterable[str], target: str = "") -> list[str]:
        """Returns the given fault types that this run may use on `target`, in the same order."""
        supported = [name for name in fault_types if self._rules.supports(self.context, name, target)]
        return [name for name in supported if self.context.allows(name, target)]

    def any_of(self, *fault_types: str) -> list[str]:
        """Returns the fault types in random order, for a step that has no preference among them."""
        return self.rng.sample(fault_types, len(fault_types))

    def ms(self, timeouts: float) -> int:
        """Converts timeouts to milliseconds, using the system's real timeout even if it is below `TIMEOUT_MIN_S`."""
        return round(1000 * timeouts * self.context.detect_s)

    def start(self, fault_types: Sequence[str], targets: str = "", shape: str = "isolate", **params: Any) -> str:
        """Starts a fault of the first available type, and returns a reference such as "@s1". Raises Impossible."""
        if not (available := self.available(fault_types, targets)):
            raise Impossible(fault_types)
        fault_type = FAULT_TYPES[available[0]]
        fault = FaultSpec("", fault_type.name, 0.0, None, targets, shape if fault_type.shaped else "", params)
        return self.add(with_scaled_params(fault, 1))  # keeps its times within their ranges

    def maybe(self, fault_types: Sequence[str], targets: str = "", shape: str = "isolate", **params: Any) -> str:
        """Starts an optional fault like `start`, but returns "" if none of the fault types is available."""
        return self.start(fault_types, targets, shape, **params) if self.available(fault_types, targets) else ""

    def on(
        self, event: str, fault_types: Sequence[str], shape: str = "isolate", *, of: str = "", after: float = 0
    ) -> str:
        """Waits for an event, and starts a fault on the server that reports it. Returns the fault's reference.

        `of` is the target whose events count (default: any server), and `after` is the delay in timeouts. If the system
        does not report this event, the fault starts at about the right time, on the most likely server.
        """
        if event not in self.context.events:
            usually, likely = _WITHOUT_EVENT.get(event, (self.rng.random(), "follower"))
            self.sleep(usually + after)
            return self.start(fault_types, of or likely, shape)
        within_s = min(WHEN_RANGES["within_s"][1], EVENT_WITHIN * self.context.timeout_s + self.context.settle_s)
        after_ms = float(min(WHEN_RANGES["after_ms"][1], self.ms(after)))
        when = When(event, of, after_ms=after_ms, within_s=round(within_s, 3), blocks=True)
        reference = self.start(fault_types, REPORTER, shape)
        self._faults[reference] = replace(self._faults[reference], when=when)
        return reference

    def hit(
        self, fault_types: Sequence[str], targets: str, timeouts: float, shape: str = "isolate", **params: Any
    ) -> None:
        """Starts a fault, sleeps for this many timeouts, and stops the fault."""
        fault = self.start(fault_types, targets, shape, **params)
        self.sleep(timeouts)
        self.stop(fault)

    def add(self, fault: FaultSpec) -> str:
        """Adds a fault whose `at_s` counts from now, and returns its reference. With a duration, it stops by itself."""
        self.requested[fault.type] += 1
        for environment in self.context.environments:
            fault = environment.substitute(fault, self)
        name, at_s = fault.id or next(self._ids), round(self._now_s + fault.at_s, 3)
        self._faults[f"@{name}"] = replace(fault, id=name, at_s=at_s, after=self._step())
        return f"@{name}"

    def stop(self, *references: str) -> None:
        """Stops the referenced faults now. Ignores empty references, and faults that already have a duration."""
        for reference in filter(None, references):
            if (fault := self._faults[reference]).for_s is None:
                for_s = round(self._now_s - fault.at_s, 3)
                self._faults[reference] = replace(fault, for_s=for_s, until=self._step())

    def sleep(self, timeouts: float = 0.0, *, seconds: float = 0.0) -> None:
        """Advances the script's clock by `timeouts`, plus `seconds` for things that do not scale with timeouts."""
        self._now_s += timeouts * self.context.timeout_s + seconds

    def maybe_linger(self) -> None:
        """Now and then, keeps the active faults for many timeouts more."""
        timeouts = self.rng.uniform(*LONG_TIMEOUTS)
        if self.rng.random() < LONG_CHANCE and timeouts * self.context.timeout_s <= LONG_MAX_S:
            self.sleep(timeouts)

    def converge(self) -> None:
        """Makes the next step wait until a healthy majority has a leader and accepts writes, or the deadline passes."""
        self.sleep(seconds=self.context.rest_s(GAP * self.context.timeout_s))
        self._condition = CONVERGED

    def _step(self) -> str:
        """Advances the clock by one step, and returns and clears the pending condition ("converged" or "")."""
        condition, self._condition = self._condition, ""
        self._now_s += STEP_S
        return condition


def several(count: int, target: str) -> str:
    """Returns a target list that selects `count` different servers of one role, such as "follower, follower"."""
    return ", ".join([target] * count)


def all_but(*references: str) -> str:
    """Returns a target that selects every server except the targets of the referenced faults."""
    return f"all except {' and '.join(filter(None, references))}"
