"""What a kind of fault is: the seam between what goes wrong and everybody who has to know about it.

The model.  A `Fault` is data: a line of a schedule.  A `Kind` answers every question that depends on the kind:

    check, params      which parameters it takes, and within which bounds
    needs              the capability that each host must have
    effects            what it takes from whom, as plain data, for the history
    orders             the requests to the injectors of the hosts
    parts              the faults that it consists of, if it is more than one
    deposing, others, for_good, long, restarting, draw, outlasts      how a storm draws it
    simplicity         how early the shrinker prefers it
    look, tell         how reports draw it, and what they say

Most kinds derive from `OnServers` or `OnLinks` and only set attributes.  The rules:

1.  A kind holds no state, and does no I/O.
2.  Nothing outside a kind's file compares kinds by name.  What carries a kind out is registered under its name: in
    the simulator in `harness.simulator.fault_models`; on a host, by the request (`do`) that `orders` makes.
3.  `effects` uses the words of the history (`docs/history.md`); `checker` owns what they mean.
4.  `draw` makes the same calls of its `rng` on every call.  `nemesis.storm` says why.

Example: `nemesis/kinds/loss.py` is a whole kind.
"""

from __future__ import annotations

import math
import random
from collections.abc import Mapping, Sequence
from typing import Any, ClassVar, NamedTuple

import msgspec

from onethrone.nemesis.formatting import describe_links, join_names

Params = dict[str, Any]
Request = dict[str, Any]
"""One request to one injector, as `nemesis.injector.operations` documents it; or, with `"by": POWER_COMMAND`, to
whoever has power over the whole host."""

POWER_COMMAND = "power-command"

Effects = list[dict[str, Any]]

LEAST_SIMPLE = 11
"""The simplicity of kinds that the shrinker has no preference for."""


class FaultError(ValueError):
    """A fault that makes no sense.  `field` is the field of `Fault` that is wrong."""

    def __init__(self, field: str, what: str) -> None:
        self.field = field
        super().__init__(what)


class When(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The event that a fault waits for, from its `at_s` on.

    `server` says whose event: a word of `nemesis.targets`, as it is at `at_s`; "" is any server.  `nth` counts the
    events of one server.  The event has to come within `within_s`, and the fault starts `after_ms` after it.
    """

    event: str
    server: str = ""
    nth: int = 1
    after_ms: float = 0.0
    within_s: float = 10.0


class Fault(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """One line of a schedule.  `at_s` is in seconds since the schedule's beginning.

    With `when`, the fault waits for an event from `at_s` on, and `for_s` begins when it starts.
    """

    id: str
    kind: str
    at_s: float
    for_s: float | None = None
    targets: str = ""
    shape: str = ""
    params: Params = msgspec.field(default_factory=dict)
    when: When | None = None

    @property
    def latest_s(self) -> float:
        """When it starts, at the latest."""
        return self.at_s if self.when is None else self.at_s + self.when.within_s + self.when.after_ms / 1000


class Param(NamedTuple):
    """A parameter of a kind: what it is, and its bounds or its choices.  Its name carries the unit."""

    doc: str
    low: float = 0.0
    high: float = 0.0
    choices: tuple[str, ...] = ()
    optional: bool = False


class FaultTemplate(NamedTuple):
    """A fault as a storm deals it, without its times.

    `low` and `high` bound its length, as shares of the time that its bout has for faults.  `variant` is for kinds that
    draw more than one thing (a clock jumps or freezes).  `place` orders the cards of different kinds where a seed's
    draw depends on the order; at the same place the order of the registry decides.
    """

    kind: str
    targets: str
    shape: str = ""
    low: float = 0.5
    high: float = 1.0
    variant: str = ""
    rank: int = 100


class Kind:
    """A kind of fault.  Subclasses set the attributes and override what differs."""

    name: ClassVar[str]
    doc: ClassVar[str]
    """One sentence: what goes wrong."""
    needs: ClassVar[str] = ""
    """The capability that each host must have (`nemesis.injector.capabilities`), or the system ("step-down"); "" is
    none."""
    shaped: ClassVar[bool] = False
    """Whether it acts on links, and so takes a shape (`nemesis.grudges`)."""
    params: ClassVar[Mapping[str, Param]] = {}
    effect: ClassVar[str]
    """The history's word for what it takes: down, paused, drops, degraded, clock or disk; "-" is nothing."""

    deposing: ClassVar[tuple[FaultTemplate, ...]] = ()
    """Cards that surely depose the leader if they last longer than the ensemble takes to notice."""
    others: ClassVar[tuple[FaultTemplate, ...]] = ()
    """All other cards."""
    permanent: ClassVar[tuple[FaultTemplate, ...]] = ()
    """Cards that break a server until the end, and separate it cleanly from the majority that is left."""
    long: ClassVar[tuple[FaultTemplate, ...]] = ()
    """Cards that a storm deals once for 20 to 60 s, with nothing beside them, where a run has the time."""
    restarting: ClassVar[tuple[FaultTemplate, ...]] = ()
    """Cards during which the ensemble starts again, elects and writes.  A storm deals one of them, with nothing beside
    it, against systems that say how long that takes."""
    outlasts: ClassVar[bool] = False
    """Whether one server may suffer it for several bouts."""

    by_default: ClassVar[bool] = True
    """Whether a storm draws it when no kinds are asked for."""

    on_request: ClassVar[bool] = False
    """Whether seeds draw it only if it is asked for by name, also in the simulator, which draws other rare kinds."""

    conflicts: ClassVar[Mapping[str, str]] = {}
    """Kinds that cannot be in one run on hosts with this one, and why."""

    whole_host: ClassVar[bool] = False
    """Whether somebody outside of the host carries it out, such as its hypervisor, and not the host's injector."""

    simplicity: ClassVar[int] = LEAST_SIMPLE
    """The shrinker's order of kinds: 0 is the simplest."""

    style: ClassVar[str] = "other"
    """How reports draw it: cut, down, paused, clock, poor or other."""

    def check_params(self, fault: Fault) -> None:
        """Rules beyond the bounds of each parameter, which hold by now.  Raises FaultError."""

    def parts(self, fault: Fault, servers: int) -> Sequence[Fault]:
        """What such a fault consists of in an ensemble of so many servers: itself, or several that follow each other.

        Each part is resolved, carried out and judged by itself.  One of them has the fault's own id.
        """
        return (fault,)

    def effects(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]]) -> Effects:
        """What a resolved fault on these hosts, or with these links, takes from whom."""
        raise NotImplementedError

    def history_fields(self, params: Params) -> dict[str, Any]:
        """Further fields of the history's ops on a fault with these parameters."""
        return {}

    def requests(
        self,
        fault: Fault,
        hosts: Sequence[str],
        grudge: Mapping[str, Sequence[str]],
        addresses: Mapping[str, Sequence[str]],
    ) -> dict[str, Request]:
        """One request for each host that has to act.  `addresses` are all IP addresses of each host, as literals."""
        raise NotImplementedError

    def acting(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]]) -> Sequence[str]:
        """The hosts that `orders` names."""
        return hosts

    def draw(self, rng: random.Random, variant: str) -> Params:
        """Parameters for a card of this kind."""
        return {}

    def describe(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        """A clause for a narrative, from the history's op: the fault begins, or is over."""
        raise NotImplementedError


class OnServers(Kind):
    """A kind that acts on the servers of its targets."""

    request: ClassVar[Request]
    """The request, without the fault's id and parameters."""
    start_verbs: ClassVar[tuple[str, str]]
    """The verb that follows one server, and several, when the fault begins."""
    stop_verbs: ClassVar[tuple[str, str]] = ("is started again", "are started again")

    def effects(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]]) -> Effects:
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


class OnLinks(Kind):
    """A kind that acts on the links of a grudge: a host drops or loses what *comes to* it."""

    shaped = True
    needs = "nft"
    effect = "degraded"
    style = "poor"
    at_sender: ClassVar[bool] = False
    """Whether the kernel does it to what a host *sends* (queues: netem, tbf), so that the senders have to act."""

    def effects(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]]) -> Effects:
        return [{self.effect: grudge}]

    def acting(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]]) -> Sequence[str]:
        return list(_turned(grudge)) if self.at_sender else hosts

    def link(self, params: Params) -> dict[str, Any]:
        """What the injector does to the packets of a link."""
        raise NotImplementedError

    def more(self, params: Params) -> Request:
        """Further fields of the request."""
        return {}

    def requests(
        self,
        fault: Fault,
        hosts: Sequence[str],
        grudge: Mapping[str, Sequence[str]],
        addresses: Mapping[str, Sequence[str]],
    ) -> dict[str, Request]:
        link, more = self.link(fault.params), self.more(fault.params)
        return {
            host: {
                "do": "net",
                "fault": fault.id,
                "links": {address: link for other in others for address in addresses[other]},
                **({"routed": [addresses[other][0] for other in others]} if self.at_sender else {}),
                **more,
            }
            for host, others in (_turned(grudge) if self.at_sender else grudge).items()
        }

    def describe(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        links = describe_links(value.get("grudge") or {})
        return f"{links} disturbed ({self.name})" if begins else f"{links} calm again"


class AtSender(OnLinks):
    """A kind that a queue of the sender's kernel carries out, under the kind's own name."""

    at_sender = True

    def link(self, params: Params) -> dict[str, Any]:
        return {self.name: params}


def _turned(grudge: Mapping[str, Sequence[str]]) -> dict[str, list[str]]:
    turned: dict[str, list[str]] = {}
    for host, others in grudge.items():
        for other in others:
            turned.setdefault(other, []).append(host)
    return turned


def log_uniform(rng: random.Random, low: float, high: float) -> int:
    """A number between the two, on a logarithmic scale: for parameters of which a factor is what matters."""
    return round(math.exp(rng.uniform(math.log(low), math.log(high))))


PERCENT = Param("share of the packets", 0.01, 100)
DELAY_MS = Param("how much later each packet comes", 1, 60_000)
BYTES_PER_S = Param("what one direction of a link carries", 100, 1e9)
