"""What a kind of fault is: the seam between a fault and all code that has to know about it.

The model.  A `Fault` is data: a line of a schedule.  A `FaultType` answers every question that depends on the kind:

    params, check_params        which parameters it takes, and within which bounds
    effect, effects             what it takes from which servers, as plain data for the history
    size                        how much, so that the checker can tell a small fault from a gray one
    backends                    by what means a host can cause it (`nemesis.fault_types.backends`)
    request, requests           what the injectors of the hosts have to do
    simulation                  what the simulator does instead
    parts                       the faults that it consists of, if it is more than one
    default_use, templates      which storms draw it, and how
    simplicity                  how much the shrinker prefers it
    style, describe             how reports draw and describe it

Most kinds derive from `OnServers` or `OnLinks` and only set attributes.  The rules:

1.  A kind holds no state, and does no I/O.
2.  A kind is declared once, in a module of this package.  Nothing else has to list it.  Its request names an action of
    `nemesis.injector.actions`, and its simulation a fault model of `harness.simulator.fault_models`.
3.  `effects` uses the terms of the history (`docs/history.md`); `checker` defines what they mean.

Example: `nemesis/fault_types/loss.py` is a complete kind.  `docs/writing-a-fault.md` adds one with a new action.
"""

from __future__ import annotations

import enum
import math
import random
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, ClassVar, NamedTuple

import msgspec

from onethrone.nemesis.fault_types.backends import NFT, Backend
from onethrone.nemesis.formatting import describe_links, describe_packets, join_names
from onethrone.nemesis.targets import ClusterView

Params = dict[str, Any]
Request = dict[str, Any]
"""One request to one host's injector, as `nemesis.injector.actions` documents it.  With `"by": POWER_COMMAND` it
goes to the power command instead."""

POWER_COMMAND = "power-command"

CONVERGED = "converged"
"""The condition that a fault or a recovery phase can wait for."""

ENDLESS_S = 7 * 86_400.0
"""The `for_s` of a fault that lasts until a test stops it.  No schedule is longer."""

Effects = list[dict[str, Any]]

EFFECTS = ("down", "paused", "drops", "degraded", "clock", "disk", "data", "cpu", "names", "program")
"""The effects that the checkers know (`nemesis.faults` says what each means)."""
LINK_EFFECTS = ("drops", "degraded")
STYLES = {"down": "down", "paused": "paused", "drops": "partition", "degraded": "poor", "clock": "clock", "cpu": "poor"}
"""How reports draw each effect."""

LEAST_SIMPLE = 11
"""The simplicity of kinds that the shrinker has no preference for."""


class DefaultUse(enum.Flag):
    """Where seeds draw a kind although nobody asked for it by name."""

    NEVER = 0
    SERVERS = enum.auto()
    """Against servers that elect a leader among themselves."""
    STORES = enum.auto()
    """Against the store of a lease."""
    CANDIDATES = enum.auto()
    """Against the candidates for a lease."""
    SWARM = enum.auto()
    """In the subsets of kinds to which most simulated seeds restrict themselves."""
    SWARM_DEPOSING = enum.auto()
    """As the kind that deposes the leader, in such a subset that has none."""
    DURABLE = enum.auto()
    """Against servers that claim to survive a power cut."""
    SPARES = enum.auto()
    """In runs that have spare hosts."""
    ALWAYS = SERVERS | STORES | CANDIDATES | SWARM | SWARM_DEPOSING


class FaultError(ValueError):
    """A fault is invalid.

    Args:
        field: The wrong field of `Fault`, such as "params.percent".
        message: What is wrong with it.
    """

    def __init__(self, field: str, message: str) -> None:
        self.field = field
        super().__init__(message)


class When(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The event that a fault waits for, from its `at_s` on (`docs/schedules.md`).

    Attributes:
        event: An event of the system under test, such as "elected".
        server: Whose event: a target of `nemesis.targets`, resolved at `at_s`.  Empty means any server.
        nth: How many times one server has to report the event.
        after_ms: Milliseconds from the event to the start of the fault.
        within_s: Seconds from `at_s` in which the event has to occur.
        blocks: Whether the rest of the schedule waits for the event, too.
    """

    event: str
    server: str = ""
    nth: int = 1
    after_ms: float = 0.0
    within_s: float = 10.0
    blocks: bool = False


class Fault(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """One line of a schedule.

    Attributes:
        id: Unique in its schedule: up to 64 letters, digits and underscores.
        type: A key of `nemesis.faults.FAULT_TYPES`.
        at_s: When it starts, or starts to wait for `when`, in seconds since the start of the schedule.
        for_s: How many seconds it lasts.  None is permanent: it lasts until full recovery begins.
        targets: Which servers it hits: a key of `nemesis.targets.TARGETS`, or a list (`nemesis.target_lists`).
        shape: Which links it hits: a key of `nemesis.grudges.SHAPES`.  Empty for faults of servers.
        params: Values for the kind's `params`.
        when: The event that it waits for, if any.
        after: "converged": it starts only when the cluster has converged and stayed so, or the bound has passed.
        until: "converged": after `for_s`, it is held until the cluster has done so, or the bound has passed.
        scenario: The scenario that drew it, and the number of that draw, as in "stale-voter.3".
    """

    id: str
    type: str
    at_s: float
    for_s: float | None = None
    targets: str = ""
    shape: str = ""
    params: Params = msgspec.field(default_factory=dict)
    when: When | None = None
    after: str = ""
    until: str = ""
    scenario: str = ""

    @property
    def has_own_timer(self) -> bool:
        """Whether it waits for an event while the schedule goes on, so that `for_s` counts from that event."""
        return self.when is not None and not self.when.blocks

    @property
    def latest_s(self) -> float:
        """The latest time at which it starts, in seconds since the start of the schedule."""
        if self.when is None or self.when.blocks:
            return self.at_s
        return self.at_s + self.when.within_s + self.when.after_ms / 1000


class Param(NamedTuple):
    """A parameter of a kind.  Its name, the key in `FaultType.params`, ends with the unit.

    Attributes:
        doc: What it means, for the catalog and for errors.
        low: The lowest value of a number, inclusive.
        high: The highest value of a number, inclusive.
        choices: The allowed values, if it is a string and not a number.
        optional: Whether a fault may leave it out.
        text: If it is free text, a regular expression that all of it must match.
        whole: Whether it is a whole number that names something, such as a port.  The shrinker does not round it.
        target: Whether it is a target of `nemesis.targets`: the servers that the grudge lists for each host.
    """

    doc: str
    low: float = 0.0
    high: float = 0.0
    choices: tuple[str, ...] = ()
    optional: bool = False
    text: str = ""
    whole: bool = False
    target: bool = False


PROCESS = "process"
PORT = Param("affect only connections to this port, in both directions", 1, 65_535, optional=True, whole=True)


class FaultTemplate(NamedTuple):
    """A fault without its times, from which a storm draws faults.

    Attributes:
        type: The name of the kind.
        targets: As in `Fault`.
        shape: As in `Fault`.
        low: Its shortest duration, as a fraction of the time that `random-faults` has for it.
        high: Its longest duration, likewise.
        variant: Passed to `FaultType.pick_params`, for kinds that have several forms (a clock jumps or freezes).
    """

    type: str
    targets: str
    shape: str = ""
    low: float = 0.5
    high: float = 1.0
    variant: str = ""


class Change(NamedTuple):
    """A step after which a fault has other effects.

    Attributes:
        after_s: Seconds from its verified start.  If the fault stops earlier, there is no such step.
        requests: What hosts have to do then, by host.
        effects: Its effects from then on.
    """

    after_s: float
    requests: dict[str, Request]
    effects: Effects


class FaultType:
    """A kind of fault.  Subclasses set the attributes and override what differs."""

    name: ClassVar[str]
    doc: ClassVar[str]
    """One sentence: what goes wrong."""
    noun: ClassVar[str] = ""
    """What a sentence calls it, such as "packet loss", if its name would not do."""
    synonyms: ClassVar[tuple[str, ...]] = ()
    """What else people call it.  The error about such a word suggests this kind."""
    shaped: ClassVar[bool] = False
    """Whether it acts on links, and so takes a shape (`nemesis.grudges`)."""
    params: ClassVar[Mapping[str, Param]] = {}
    effect: ClassVar[str]
    """Its effect in the history: one of `EFFECTS`, or "-" for none."""

    request: ClassVar[Request]
    """The request to a host, without the fault's id and parameters.  Its `do` names the action."""
    backends: ClassVar[tuple[Backend, ...]] = ()
    """The means by which a host can cause it, best first.  Empty if every host can."""
    simulation: ClassVar[str] = ""
    """The name of its fault model in the simulator.  Empty if it cannot be simulated."""
    not_attached: ClassVar[str] = ""
    """Why it never hits a server that somebody else runs.  Empty if it may."""
    hits_services: ClassVar[bool] = True
    """Whether it can hit a service, of which a run knows no state, clients or releases."""

    deposing: ClassVar[tuple[FaultTemplate, ...]] = ()
    """Templates that always depose the leader if they last longer than the ensemble takes to notice."""
    others: ClassVar[tuple[FaultTemplate, ...]] = ()
    """All other templates for the scenario `random-faults`."""
    permanent: ClassVar[tuple[FaultTemplate, ...]] = ()
    """Templates that separate a server cleanly from the remaining majority: until full recovery, or as a held fault."""
    alone: ClassVar[tuple[FaultTemplate, ...]] = ()
    """Templates that damage a server permanently.  A storm gives each its own round, and aims all at one server."""

    usual_targets: ClassVar[str] = ""
    """Its targets when a test asks for it and names none."""

    default_use: ClassVar[DefaultUse] = DefaultUse.NEVER
    """Where seeds draw it although nobody asked for it."""

    conflicts: ClassVar[Mapping[str, str]] = {}
    """The kinds that cannot be in one run on hosts with this one, each with the reason."""

    moves: ClassVar[bool] = False
    """Whether its hosts get other addresses.  That takes all hosts, so none can start it alone at a trigger."""

    changes_members: ClassVar[bool] = False
    """Whether it is a procedure that adds or removes a member (`nemesis.fault_types.members`)."""

    is_load: ClassVar[bool] = False
    """Whether it only adds work for the servers.  It then counts as no fault, and only scenarios draw it."""

    hides_server: ClassVar[bool] = False
    """Whether clients lose the server although it has no effect.  The limits then count the server as down."""

    refuses: ClassVar[bool] = False
    """Whether its links answer with a reset, so that reports say "refused" instead of "cut off"."""

    simplicity: ClassVar[int] = LEAST_SIMPLE
    """The shrinker's order of kinds: 0 is the simplest."""

    @property
    def style(self) -> str:
        """How reports draw it: partition, down, paused, clock, poor or other.  By default, its effect decides."""
        return STYLES.get(self.effect, "other")

    @property
    def templates(self) -> tuple[FaultTemplate, ...]:
        """All its templates."""
        return self.deposing + self.others + self.permanent + self.alone

    @property
    def target_param(self) -> str:
        """The name of its parameter that is a target; empty if it has none."""
        return next((name for name, param in self.params.items() if param.target), "")

    @property
    def needs(self) -> str:
        """The names of its back ends as text, such as "netem".  Empty if every host can do it."""
        return " or ".join(backend.name for backend in self.backends)

    def works_with(self, capabilities: Collection[str]) -> bool:
        """Whether a host can do it that has the capabilities with these names."""
        return not self.backends or any(backend.name in capabilities for backend in self.backends)

    def backend_on(self, capabilities: Mapping[str, str]) -> Backend | None:
        """The back end that a host uses; None if it has none of them, or needs none.

        Args:
            capabilities: For each capability, "" if the host has it, otherwise the reason why not.
        """
        return next((backend for backend in self.backends if capabilities.get(backend.name) == ""), None)

    def why_not(self, capabilities: Mapping[str, str]) -> str:
        """Why a host cannot do it; empty if it can.

        Args:
            capabilities: As for `backend_on`.
        """
        reasons = [
            capabilities.get(backend.name, f"the host did not report whether it supports {backend.name}")
            for backend in self.backends
        ]
        return "; ".join(dict.fromkeys(reasons)) if all(reasons) else ""

    def simulation_of(self, params: Params) -> str:
        """The fault model for a fault with these parameters.  Empty if that fault cannot be simulated."""
        return self.simulation

    def declaration_problems(self) -> Iterator[str]:
        """What is missing or wrong in this kind's declaration."""
        yield from (f"it has no `{name}`" for name in ("name", "doc", "effect", "request") if not hasattr(self, name))
        if getattr(self, "effect", "-") not in (*EFFECTS, "-"):
            yield f"unknown effect {self.effect!r}; use one of {', '.join(EFFECTS)}, or '-' for no effect"
        if hasattr(self, "request") and "do" not in self.request:
            yield "its `request` has no `do`, the name of an action"
        if self.backends and all(backend.is_prepared for backend in self.backends) and not self.not_attached:
            yield "it needs `not_attached`, because its backends only work on servers that Onethrone starts"
        if not (self.templates or self.is_load):
            yield "it can never be generated; add a template, such as `others = (FaultTemplate(name, 'leader'),)`"
        if not self._overrides(FaultType, "effects", "requests", "describe"):
            yield "derive it from OnServers or OnLinks, or define `effects`, `requests` and `describe`"

    def _overrides(self, base: type[FaultType], *names: str) -> bool:
        return all(getattr(type(self), name) is not getattr(base, name) for name in names)

    def check_params(self, fault: Fault) -> None:
        """Check rules beyond the bounds of single parameters.

        Args:
            fault: A fault of this kind, whose parameters are all within their bounds.

        Raises:
            FaultError: The fault is invalid.
        """

    def parts(self, fault: Fault, servers: int) -> Sequence[Fault]:
        """Split a fault into the faults that are resolved, applied and judged separately.

        Args:
            fault: A fault of this kind.
            servers: The number of servers in the ensemble.

        Returns:
            The fault itself, or several with ids of their own.  Exactly one has the id of `fault`.
        """
        return (fault,)

    def effects(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]], params: Params) -> Effects:
        """What a resolved fault takes from which servers.  The checker reads nothing else about it.

        Args:
            hosts: The hosts that it hits.
            grudge: For each host, the hosts whose packets it drops or degrades.  Empty for faults of servers.
            params: The fault's parameters.

        Returns:
            Effects as `docs/history.md` defines them, such as `[{"down": ["n1"]}]`.
        """
        raise NotImplementedError

    def change(self, fault: Fault, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]]) -> Change | None:
        """The step between its start and its stop, if it has one.  The arguments are as for `requests`."""
        return None

    def size(self, params: Params) -> dict[str, float] | None:
        """How much it disturbs each link, clock, disk or CPU that it hits.  A small fault excuses nothing.

        Args:
            params: The fault's parameters.

        Returns:
            Any of `loss` (a share of the packets), `delay_s` and `drift` (a share of a clock's rate, or of a server's
            time).  None if it is never small.
        """
        return None

    def history_fields(self, params: Params) -> dict[str, Any]:
        """Extra fields for the values of the fault's ops in the history.

        Args:
            params: The fault's parameters.

        Returns:
            JSON values by name.
        """
        return {}

    def verified_fields(self, params: Params, evidence: Mapping[str, Mapping[str, Any]]) -> dict[str, Any]:
        """Like `history_fields`, for the `ok` of its start.  `evidence` is what each host has read back."""
        return {}

    def requests(
        self,
        fault: Fault,
        hosts: Sequence[str],
        grudge: Mapping[str, Sequence[str]],
        addresses: Mapping[str, Sequence[str]],
    ) -> dict[str, Request]:
        """Build the requests that start a resolved fault.

        Args:
            fault: A fault of this kind.
            hosts: As for `effects`.
            grudge: As for `effects`.
            addresses: All IP addresses of each host, as literals.  The first is the one that its server uses.

        Returns:
            One request for each host that has to act, by its name.
        """
        raise NotImplementedError

    def aim(
        self, params: Params, hosts: tuple[str, ...], view: ClusterView, rng: random.Random
    ) -> tuple[tuple[str, ...], dict[str, list[str]]]:
        """The hosts that a kind without a shape hits, and its grudge.  By default, its targets and `grudge`.

        Args:
            params: The fault's parameters.
            hosts: The hosts that its targets mean now.
            view: What is known of the ensemble.
            rng: The source of the fault's choices.
        """
        return hosts, self.grudge(
            hosts, [host for host in view.servers if host not in view.candidates], view.candidates
        )

    def grudge(self, hosts: Sequence[str], stores: Sequence[str], candidates: Sequence[str]) -> dict[str, list[str]]:
        """The links that a kind without a shape cuts as well.

        Args:
            hosts: The hosts that it hits.
            stores: The hosts of the store, in a run with a lease.
            candidates: The hosts that compete for a lease.
        """
        return {}

    def acting(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]]) -> Sequence[str]:
        """The hosts that `requests` will name, for the limits to check before any address is known.

        Args:
            hosts: As for `effects`.
            grudge: As for `effects`.
        """
        return hosts

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        """Draw the parameters of a fault.

        Args:
            rng: The storm's generator.
            variant: The `variant` of one of this kind's templates.

        Returns:
            Values for `params`.
        """
        return {}

    def describe(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        """Describe the start or the end of a fault for a report.

        Args:
            begins: True for its start, False for its end.
            hosts: The hosts that it hits.
            value: The value of its op in the history.

        Returns:
            A clause without a capital or a period, such as "n1 is killed".
        """
        raise NotImplementedError

    def describe_change(self, hosts: list[str]) -> str:
        """Like `describe`, for the step `change`."""
        return f"the {self.noun or self.name} of {join_names(hosts)} changes"

    def describe_evidence(self, evidence: Mapping[str, Any]) -> str:
        """Say what the fault changed on one host, if its parameters leave that open.

        Args:
            evidence: What that host read back at the fault's start.

        Returns:
            A phrase such as "3 files deleted"; empty if there is nothing to add.

        Raises:
            KeyError, TypeError, ValueError: The evidence is not that of this kind.
        """
        return ""

    def describe_measurement(self, evidence: Mapping[str, Any]) -> str:
        """Like `describe_evidence`, for what a host measured while the fault held, and reported at its end."""
        return ""


class OnServers(FaultType):
    """A kind that acts on the servers of its targets."""

    start_verbs: ClassVar[tuple[str, str]]
    """The verb that follows one server, and several, when the fault begins."""
    stop_verbs: ClassVar[tuple[str, str]] = ("is restarted", "are restarted")
    """The same when it ends.  The default suits only a server that was down."""

    def declaration_problems(self) -> Iterator[str]:
        yield from super().declaration_problems()
        effect = getattr(self, "effect", "down")
        if effect in LINK_EFFECTS and not self._overrides(OnServers, "effects"):
            yield f"{effect!r} is an effect on links; derive it from OnLinks"
        if not self._overrides(OnServers, "describe"):
            if not hasattr(self, "start_verbs"):
                yield 'it has no `start_verbs`, such as ("is paused", "are paused")'
            if effect != "down" and not self._overrides(OnServers, "stop_verbs"):
                yield 'it has no `stop_verbs`, such as ("resumes", "resume")'

    def effects(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]], params: Params) -> Effects:
        return [] if self.effect == "-" else [{self.effect: list(hosts)}]

    def requests(
        self,
        fault: Fault,
        hosts: Sequence[str],
        grudge: Mapping[str, Sequence[str]],
        addresses: Mapping[str, Sequence[str]],
    ) -> dict[str, Request]:
        return {host: {**self.request, "fault": fault.id, **fault.params} for host in hosts}

    def describe(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        return f"{join_names(hosts)} {(self.start_verbs if begins else self.stop_verbs)[len(hosts) > 1]}"

    def describe_evidence(self, evidence: Mapping[str, Any]) -> str:
        return "its daemon process runs in a separate session and was not affected" if "daemons" in evidence else ""


class OnPrograms(OnServers):
    """A kind that signals a whole server, or with the parameter `process` only one of its programs."""

    params: ClassVar[Mapping[str, Param]] = {
        PROCESS: Param("the name of a single program to target, such as patroni", optional=True, text=r"[\w.+-]{1,100}")
    }

    def simulation_of(self, params: Params) -> str:
        return "" if PROCESS in params else self.simulation

    def effects(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]], params: Params) -> Effects:
        return [{"program" if PROCESS in params else self.effect: list(hosts)}]

    def describe(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        return (f"{value[PROCESS]} on " if PROCESS in value else "") + super().describe(begins, hosts, value)


class OnLinks(FaultType):
    """A kind that acts on the links of a grudge: a host drops or loses what *comes to* it.

    Every such kind whose action is `net` takes the parameter `port`.  Other traffic then passes, so the links are
    degraded and never cut.
    """

    shaped = True
    effect = "degraded"
    request = {"do": "net"}
    backends: ClassVar[tuple[Backend, ...]] = (NFT,)
    at_sender: ClassVar[bool] = False
    """Whether the kernel does it to what a host *sends* (queues, routes), so that the senders have to act."""
    link_state: ClassVar[str] = ""
    """The state of its links, to follow "are": "losing packets"."""
    healed_state: ClassVar[str] = "back to normal"

    def __init_subclass__(cls) -> None:
        if cls.request == OnLinks.request:
            cls.params = {**cls.params, "port": cls.params.get("port", PORT)}

    def declaration_problems(self) -> Iterator[str]:
        yield from super().declaration_problems()
        if self.effect not in LINK_EFFECTS and not self._overrides(OnLinks, "effects"):
            yield f"the effect of a network fault must be {' or '.join(LINK_EFFECTS)}"
        if self.request == OnLinks.request and not self._overrides(OnLinks, "link"):
            yield "it has no `link`, which says what happens to the packets"

    def simulation_of(self, params: Params) -> str:
        return "" if "port" in params else self.simulation

    def effects(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]], params: Params) -> Effects:
        loses_all = (self.size(params) or {}).get("loss") == 1
        return [{"degraded" if "port" in params else "drops" if loses_all else self.effect: grudge}]

    def acting(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]]) -> Sequence[str]:
        return list(by_sender(grudge)) if self.at_sender else hosts

    def link(self, params: Params) -> dict[str, Any]:
        """What the injector does to the packets of each link.

        Args:
            params: The fault's parameters.

        Returns:
            A value for `links` in a `net` request (`nemesis.injector.actions`), such as `{"drop": True}`.
            By default the parameters themselves, for another action.
        """
        return params

    def extra_fields(self, params: Params) -> Request:
        """Extra fields of the `net` request, given the fault's parameters."""
        return {}

    def requests(
        self,
        fault: Fault,
        hosts: Sequence[str],
        grudge: Mapping[str, Sequence[str]],
        addresses: Mapping[str, Sequence[str]],
    ) -> dict[str, Request]:
        own = {name: value for name, value in fault.params.items() if name != "port"}
        link = self.link(own)
        extra = self.extra_fields(own) | {name: value for name, value in fault.params.items() if name == "port"}
        return {
            host: {
                **self.request,
                "fault": fault.id,
                "links": {address: link for other in others for address in addresses[other]},
                **({"routed": [addresses[other][0] for other in others]} if self.at_sender else {}),
                **extra,
            }
            for host, others in (by_sender(grudge) if self.at_sender else grudge).items()
        }

    def describe(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        links = describe_links(value.get("grudge") or {})
        state = (self.link_state or f"degraded ({self.name})") if begins else self.healed_state
        return f"{links} {state}{on_port(value)}"


class AtSender(OnLinks):
    """A kind that a queue in the sender's kernel applies.  The queue has the kind's name."""

    at_sender = True

    def link(self, params: Params) -> dict[str, Any]:
        return {self.name: params}

    def describe_measurement(self, evidence: Mapping[str, Any]) -> str:
        return describe_packets(evidence)


def on_port(params: Mapping[str, Any]) -> str:
    """The words " on port 2888" if these parameters of a fault name a port; otherwise empty."""
    return f" on port {params['port']}" if params.get("port") else ""


def by_sender(grudge: Mapping[str, Sequence[str]]) -> dict[str, list[str]]:
    """The links of a grudge, as the receivers of each sender."""
    receivers: dict[str, list[str]] = {}
    for host, others in grudge.items():
        for other in others:
            receivers.setdefault(other, []).append(host)
    return receivers


def log_uniform(rng: random.Random, low: float, high: float) -> int:
    """Draw a whole number on a logarithmic scale, for parameters whose order of magnitude is what matters.

    Args:
        rng: The generator; it is called once.
        low: The lower bound, above 0.
        high: The upper bound.
    """
    return round(math.exp(rng.uniform(math.log(low), math.log(high))))


PERCENT = Param("percentage of packets affected", 0.01, 100)
DELAY_MS = Param("delay added to each packet", 1, 60_000)
BYTES_PER_S = Param("bandwidth in each direction", 100, 1e9)
BURST_BYTES = 65_536
"""A limit of bandwidth counts as the delay of this many bytes: TCP's greatest window without scaling."""
