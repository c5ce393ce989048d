"""The small language in which scenarios are written (`nemesis.scenarios`, `plugins.leases.nemesis.lease_scenarios`).

A scenario is a function that calls a `ScenarioScript` to start faults, sleep, wait, and stop faults. These calls affect
no server. They only write the lines of a schedule, so whatever a scenario finds can be repeated, shrunk and packed like
any other schedule.

The rules:

1.  Times are in *timeouts*: multiples of the time that the cluster takes to detect that its leader is gone. In a
    lease test, a timeout is one lease.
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

import itertools
import random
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
from onethrone.nemesis.targets import REPORTER
from onethrone.plugins.kubernetes.nemesis.pod_faults import DELETE_POD, KILLS_MAX, PodTraits
from onethrone.plugins.leases.nemesis.lease_roles import LeaseRoles

CRASH = ("kill", "host-kill", "power-cut", "stop")
PARTITION = ("refuse", "partition")
"""`refuse` comes first because it heals instantly. After a silent partition, TCP backs off and resends old data."""
DELAY, LOAD, QUIET = ("delay",), ("load",), ("isolate-clients",)
SUPPORTING = ("refuse", *LOAD, *QUIET)
"""Fault types that scenarios use in addition to the defaults to set up a situation. Never picked at random."""
LOSE_REPLIES, NEW_ADDRESS = ("lose-replies",), ("new-address",)
AGAINST_CLIENTS = LOSE_REPLIES + NEW_ADDRESS
"""More such fault types, for a run with an application."""

LOOKING, VOTED, ELECTED = "looking", "vote granted", "elected"
_WITHOUT_EVENT = {LOOKING: (0.7, "follower"), ELECTED: (1.2, "elected")}
"""For each event: about how many timeouts after losing the leader it occurs, and its most likely server."""

GAP, DETECTED = 1 / 3, 1.2
"""The minimum gap between two scenarios, and the time by which a failure is certainly detected, in timeouts."""
WITHIN_LEASE, OUTLASTS_LEASE = 0.3, 1.5
"""The lengths of a fault that a lease should survive, and of a fault during which it certainly expires, in leases."""
EVENT_WITHIN = 3
"""How many timeouts to wait for an event, in addition to the time that a server takes to start."""
TIMEOUT_MIN_S = 0.4
"""The minimum length of a timeout in a script. Shortening a system's timeouts does not speed up the hosts."""
STEP_S = 0.002
"""Seconds between two steps that follow each other at once, which keep them in order."""
SETTLE_S = 2.0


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
    """

    coordinators: int = 0
    are_members: bool = False
    agent: str = ""
    ineligible: tuple[str, ...] = ()
    needs_replicas_s: float | None = None
    is_synchronous: bool = False

    @property
    def apart(self) -> int:
        """The number of coordinators that run on their own hosts."""
        return 0 if self.are_members else self.coordinators


class ApplicationRoute(NamedTuple):
    """Describes how the user's application reaches the cluster.

    Attributes:
        has_own_host: False if the requests go straight to a member, so that no fault can come between the two.
        proxies: The hosts of the proxies that the application is known to connect to, or else of all proxies.
        sentinels: The hosts of the coordinators that clients ask for the primary, in the order of their seed lists.
        first_member: The member that comes first in a seed list.
        behind_service: Whether an application runs in the user's own pods, which no partition separates from a member.
    """

    has_own_host: bool = True
    proxies: tuple[str, ...] = ()
    sentinels: tuple[str, ...] = ()
    first_member: str = "n1"
    behind_service: bool = False


class Context(NamedTuple):
    """What the schedule generator knows about the cluster. Times are in seconds.

    Attributes:
        servers: The number of voters, of a primary and its replicas, or of all hosts of a lease test.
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
        application: How the user's application reaches the cluster, or None if the run has no application.
        lease: The lock service and the candidates, or None if this is no lease test.
        pods: What is known about the members' pods, or None if the run is not on Kubernetes.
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
    application: ApplicationRoute | None = None
    lease: LeaseRoles | None = None
    pods: PodTraits | None = None

    @classmethod
    def of_lease(cls, roles: LeaseRoles, lease_s: float) -> Context:
        """Returns the context of a lease test whose lease lasts `lease_s` seconds."""
        return cls(roles.stores + roles.candidates, roles.fault_types, detect_s=lease_s, lease=roles)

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
        self.names = _dns_rounds(rng, context)
        self._ids = (f"s{number}" for number in itertools.count(1))
        self._kills = 0
        self.begin()

    # The pools are built at first use, because most scripts only find out whether one scenario is possible.

    @cached_property
    def deposing(self) -> Iterator[FaultTemplate]:
        """An endless random stream of faults that depose the leader."""
        return templates.pool(self.rng, self.suited(templates.deposing()), self.context.independent_fault_types)

    @cached_property
    def others(self) -> Iterator[FaultTemplate]:
        """An endless random stream of general-purpose fault templates, plus leader-deposing ones in a lease test."""
        others = templates.others()
        if self.context.lease:  # its random faults come one at a time, from a single pool
            others = templates.deposing() + others
        return templates.pool(self.rng, self.suited(others), self._swarm or self.context.independent_fault_types)

    @cached_property
    def separating(self) -> Iterator[FaultTemplate]:
        """An endless random stream of faults that take a server out of the cluster."""
        return templates.pool(self.rng, templates.permanent(), self.context.independent_fault_types)

    @cached_property
    def damaging(self) -> Iterator[FaultTemplate]:
        """An endless random stream of faults that damage a server's data."""
        damaging = templates.permanent_damage_templates()
        if self.context.lease:
            damaging = self.context.lease.adapted_data_faults(damaging)
        return templates.pool(self.rng, damaging, self.context.independent_fault_types)

    def suited(self, usual: list[FaultTemplate]) -> list[FaultTemplate]:
        """Returns the templates, adapted to the hosts of a lease test, or to the coordinators of a primary."""
        if self.context.lease:
            return self.context.lease.adapted(usual)
        if primary := self.context.primary:
            usual = templates.with_coordinators(usual, self.context.servers, primary.apart)
        if pods := self.context.pods:
            usual = [template for template in usual if pods.allows(template.type, template.targets)]
        return usual

    def begin(self) -> None:
        """Begins a scenario, at time 0."""
        self._faults: dict[str, FaultSpec] = {}
        self._now_s, self._condition = 0.0, ""

    def finish(self) -> list[FaultSpec]:
        """Stops all active faults, and returns the scenario's faults in the order of their starts."""
        self.stop(*self._faults)
        return sorted(self._faults.values(), key=lambda fault: fault.at_s)

    def available(self, fault_types: Iterable[str], target: str = "") -> list[str]:
        """Returns the given fault types that this run may use, in the same order.

        In a lease test, that depends on `target`. Unless it names one role, all hosts must support the fault type.
        """
        if lease := self.context.lease:
            return [fault_type for fault_type in fault_types if lease.allows(fault_type, target)]
        if pods := self.context.pods:
            fault_types = [fault_type for fault_type in fault_types if pods.allows(fault_type, target)]
        return [
            fault_type
            for fault_type in fault_types
            if fault_type in self.context.fault_types or fault_type in self.context.supporting
        ]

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
        if self.context.pods:
            fault = self._avoid_back_off(fault)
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

    def converge(self) -> None:
        """Makes the next step wait until a healthy majority has a leader and accepts writes, or the deadline passes."""
        self.sleep(GAP)
        self._condition = CONVERGED

    def _avoid_back_off(self, fault: FaultSpec) -> FaultSpec:
        """Counts the kills and stops on Kubernetes, and turns those after `KILLS_MAX` into pod deletions or pauses.

        The run would otherwise spend its time in CrashLoopBackOff. A new pod starts without any back-off.
        """
        if fault.type not in CRASH:
            return fault
        self._kills += 1
        substitutes = [name for name in (DELETE_POD, "pause") if name in self.context.fault_types]
        return replace(fault, type=substitutes[0]) if substitutes and self._kills > KILLS_MAX else fault

    def _step(self) -> str:
        """Advances the clock by one step, and returns and clears the pending condition ("converged" or "")."""
        condition, self._condition = self._condition, ""
        self._now_s += STEP_S
        return condition


def _dns_rounds(rng: random.Random, context: Context) -> DnsRounds:
    """Returns the generator of DNS faults and their partner faults for this type of cluster."""
    detect_s, answers = context.detect_s, context.answers
    if (lease := context.lease) is None:
        return DnsRounds(
            rng, dns_rounds.SERVERS, lambda name, _: name in context.fault_types, detect_s, context.settle_s, answers
        )
    # Without a lock service, the candidates look up each other's names.
    pairings = [pairing if lease.stores else pairing._replace(params={}) for pairing in dns_rounds.LEASES]
    return DnsRounds(rng, pairings, lease.allows, detect_s, OUTLASTS_LEASE * detect_s, answers)


def several(count: int, target: str) -> str:
    """Returns a target list that selects `count` different servers of one role, such as "follower, follower"."""
    return ", ".join([target] * count)


def all_but(*references: str) -> str:
    """Returns a target that selects every server except the targets of the referenced faults."""
    return f"all except {' and '.join(filter(None, references))}"
