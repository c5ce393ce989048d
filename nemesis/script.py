"""The language in which scenarios are written (`nemesis.scenarios`).

The model.  A scenario is a function that calls a `Script`: start a fault, sleep, wait, stop the fault.  Nothing happens
to a server then.  The script only writes down the lines of a schedule, so whatever a scenario finds can be repeated,
shrunk and packed like any other schedule.

The rules:

1.  Times count in *timeouts*: multiples of the time in which the cluster notices that its leader is gone.
2.  A fault is aimed by role.  `start` returns a reference to the servers that it chose, for later targets.
3.  A step names the kinds that would do, best first.  If the run has none of them, the scenario is `Impossible`.
4.  A step that waits for an event holds up all later steps.  If the system does not report that event, the step strikes
    at about the right time.
5.  What is still in force stops at the end.

Example: the leader is cut off until it is replaced, and then killed.

    >>> script = Script(random.Random(1), Context(3, ("partition", "kill"), detect_s=2.0))
    >>> old = script.start(PARTITION, "leader")
    >>> script.converge()
    >>> script.hit(CRASH, old, 0.5)
    >>> [(fault.type, fault.targets, fault.after) for fault in script.finish()]
    [('partition', 'leader', ''), ('kill', '@s1', 'converged')]
"""

from __future__ import annotations

import itertools
import random
from collections.abc import Collection, Iterable, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from onethrone.nemesis import dns_rounds, templates
from onethrone.nemesis.dns_rounds import DNS_FAULT_TYPES, DnsRounds
from onethrone.nemesis.fault_types.dns import ANSWERS
from onethrone.nemesis.fault_types.interface import CONVERGED, Fault, FaultTemplate, When
from onethrone.nemesis.faults import FAULT_TYPES, WHEN_BOUNDS
from onethrone.nemesis.member_rounds import MEMBERSHIP_FAULT_TYPES, Changes, MemberRounds
from onethrone.nemesis.schedule import with_scaled_params
from onethrone.nemesis.targets import REPORTER

CRASH = ("kill", "host-kill", "power-cut", "stop")
PARTITION = ("refuse", "partition")
"""A refusal is over the instant that it ends.  After a silent cut, TCP backs off, and then delivers what was lost."""
DELAY, LOAD, QUIET = ("delay",), ("load",), ("isolate-clients",)
SUPPORTING = ("refuse", *LOAD, *QUIET)
"""The kinds that scenarios use beside the default ones.  They set the scene, and are not drawn at random."""

LOOKING, VOTED, ELECTED = "looking", "vote granted", "elected"
_WITHOUT_EVENT = {LOOKING: (0.7, "follower"), ELECTED: (1.2, "elected")}
"""About how many timeouts after the loss of a leader an event comes, and the target that is most likely its server."""

GAP, DETECTED = 1 / 3, 1.2
"""The least calm between two scenarios, and the time by which a failure is surely noticed, in timeouts."""
EVENT_WITHIN = 3
"""How many timeouts an event may take, beside the start of a server."""
TIMEOUT_MIN_S = 0.4
"""The least length of a timeout in a script.  Hosts apply faults no faster when a system's timeouts are divided."""
STEP_S = 0.002
"""Seconds between two steps that follow each other at once, which keep them in order."""
SETTLE_S = 2.0


class Primary(NamedTuple):
    """Who replaces a primary, where the servers do not vote.

    Attributes:
        coordinators: The number of the store's servers, or of the Sentinels, that faults can reach.
        are_members: Whether they share the members' hosts, so that no fault hits one of them alone.
        agent: The program that promotes and demotes each server, if that is not the server itself.
    """

    coordinators: int = 0
    are_members: bool = False
    agent: str = ""

    @property
    def apart(self) -> int:
        """The number of deciders on hosts of their own."""
        return 0 if self.are_members else self.coordinators


class Context(NamedTuple):
    """What a storm knows of its cluster.  Times are in seconds.

    Attributes:
        servers: The number of voters, or of a primary and its replicas.
        fault_types: The kinds of fault to draw from.
        supporting: Further kinds that scenarios may name.
        events: The events that the system reports.
        detect_s: How long the cluster takes to notice that its leader is gone.
        settle_s: About how long it takes to converge after servers were started.
        recovery_s: How long an outage has to last to prove that a bound was missed.
        snapshot_writes: How many writes a follower has to miss to need a snapshot; 0 if unknown.
        answers: The wrong answers to lookups for which the run has time.
        changes: Which changes of members are possible.
        max_down: Maximum number of servers that are broken at once (`nemesis.limits`).
        primary: None if the servers vote.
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
    changes: Changes = Changes()
    max_down: int | None = None
    primary: Primary | None = None

    @property
    def timeout_s(self) -> float:
        """The unit of a script's times."""
        return max(TIMEOUT_MIN_S, self.detect_s)

    @property
    def independent_fault_types(self) -> list[str]:
        """The kinds that need no other fault beside them, and so can be drawn at random."""
        return [
            fault_type for fault_type in self.fault_types if fault_type not in DNS_FAULT_TYPES + MEMBERSHIP_FAULT_TYPES
        ]


class Impossible(Exception):
    """A scenario cannot be drawn.  Any one of the `fault_types` would make it possible; or else what `needs` says."""

    def __init__(self, fault_types: Sequence[str] = (), needs: str = "") -> None:
        super().__init__(needs or " or ".join(fault_types))
        self.fault_types = fault_types


class Script:
    """Writes down the scenarios of one storm, one after another.

    Args:
        rng: The source of all choices.
        context: The cluster.
        swarm: The kinds of the faults that hit anybody at random.  Default: all.
    """

    def __init__(self, rng: random.Random, context: Context, swarm: Collection[str] = ()) -> None:
        self.rng, self.context = rng, context
        self.minority = (context.servers - 1) // 2
        fault_types, detect_s = context.independent_fault_types, context.detect_s
        self.deposing = templates.pool(rng, self._suited(templates.deposing()), fault_types)
        self.others = templates.pool(rng, self._suited(templates.others()), swarm or fault_types)
        self.separating = templates.pool(rng, templates.permanent(), fault_types)
        self.damaging = templates.pool(rng, templates.alone(), fault_types)
        self.members = MemberRounds(rng, context.fault_types, context.servers, context.changes, detect_s)
        self.names = DnsRounds(
            rng,
            dns_rounds.SERVERS,
            lambda fault_type, _: fault_type in context.fault_types,
            detect_s,
            context.settle_s,
            context.answers,
        )
        self._ids = (f"s{number}" for number in itertools.count(1))
        self.begin()

    def _suited(self, usual: list[FaultTemplate]) -> list[FaultTemplate]:
        primary = self.context.primary
        return usual if primary is None else templates.with_coordinators(usual, self.context.servers, primary.apart)

    def begin(self) -> None:
        """Begins a scenario, at time 0."""
        self._faults: dict[str, Fault] = {}
        self._now_s, self._condition = 0.0, ""

    def finish(self) -> list[Fault]:
        """Ends a scenario, and returns its faults."""
        self.stop(*self._faults)
        return sorted(self._faults.values(), key=lambda fault: fault.at_s)

    def available(self, fault_types: Iterable[str]) -> list[str]:
        """Those of these kinds that the run has."""
        return [
            fault_type
            for fault_type in fault_types
            if fault_type in self.context.fault_types or fault_type in self.context.supporting
        ]

    def any_of(self, *fault_types: str) -> list[str]:
        """These kinds in a random order, for a step that prefers none of them."""
        return self.rng.sample(fault_types, len(fault_types))

    def ms(self, timeouts: float) -> int:
        """A parameter in milliseconds.  It follows the system's real timeout, however short that is."""
        return round(1000 * timeouts * self.context.detect_s)

    def start(self, fault_types: Sequence[str], targets: str = "", shape: str = "isolate", **params: Any) -> str:
        """Starts a fault of the first available kind, and returns its reference.  Raises Impossible."""
        if not (available := self.available(fault_types)):
            raise Impossible(fault_types)
        fault_type = FAULT_TYPES[available[0]]
        fault = Fault("", fault_type.name, 0.0, None, targets, shape if fault_type.shaped else "", params)
        return self.add(with_scaled_params(fault, 1))  # keeps its times within their ranges

    def maybe(self, fault_types: Sequence[str], targets: str = "", shape: str = "isolate", **params: Any) -> str:
        """Like `start`, for a fault that the scenario can do without.  Returns "" if the run lacks it."""
        return self.start(fault_types, targets, shape, **params) if self.available(fault_types) else ""

    def on(
        self, event: str, fault_types: Sequence[str], shape: str = "isolate", *, of: str = "", after: float = 0
    ) -> str:
        """Waits for an event `of` these servers, and hits its server `after` so many timeouts, like `start`."""
        if event not in self.context.events:
            usually, likely = _WITHOUT_EVENT.get(event, (self.rng.random(), "follower"))
            self.sleep(usually + after)
            return self.start(fault_types, of or likely, shape)
        within_s = min(WHEN_BOUNDS["within_s"][1], EVENT_WITHIN * self.context.timeout_s + self.context.settle_s)
        after_ms = float(min(WHEN_BOUNDS["after_ms"][1], self.ms(after)))
        when = When(event, of, after_ms=after_ms, within_s=round(within_s, 3), blocks=True)
        reference = self.start(fault_types, REPORTER, shape)
        self._faults[reference] = replace(self._faults[reference], when=when)
        return reference

    def hit(
        self, fault_types: Sequence[str], targets: str, timeouts: float, shape: str = "isolate", **params: Any
    ) -> None:
        """Starts a fault, sleeps, and stops it."""
        fault = self.start(fault_types, targets, shape, **params)
        self.sleep(timeouts)
        self.stop(fault)

    def add(self, fault: Fault) -> str:
        """Adds a fault whose `at_s` counts from now, and returns its reference.  With a length, it stops by itself."""
        name, at_s = fault.id or next(self._ids), round(self._now_s + fault.at_s, 3)
        self._faults[f"@{name}"] = replace(fault, id=name, at_s=at_s, after=self._step())
        return f"@{name}"

    def stop(self, *references: str) -> None:
        """Stops these faults, if they are in force."""
        for reference in filter(None, references):
            if (fault := self._faults[reference]).for_s is None:
                for_s = round(self._now_s - fault.at_s, 3)
                self._faults[reference] = replace(fault, for_s=for_s, until=self._step())

    def sleep(self, timeouts: float = 0.0, *, seconds: float = 0.0) -> None:
        """Lets time pass.  `seconds` are for what does not scale with a system's timeouts."""
        self._now_s += timeouts * self.context.timeout_s + seconds

    def converge(self) -> None:
        """The next step waits until a healthy majority has a leader and takes writes, or the bound has passed."""
        self.sleep(GAP)
        self._condition = CONVERGED

    def _step(self) -> str:
        """Moves past a step, and returns its condition."""
        condition, self._condition = self._condition, ""
        self._now_s += STEP_S
        return condition


def several(count: int, target: str) -> str:
    """The targets for this many different servers of a role."""
    return ", ".join([target] * count)


def all_but(*references: str) -> str:
    """The targets for every server that none of these faults chose."""
    return f"all except {' and '.join(filter(None, references))}"
