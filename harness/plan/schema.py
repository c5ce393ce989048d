"""The plan of a run: everything that is needed to run it again, as one TOML file.

A plan has a table for each thing that it decides.  Every key has a default; a key that is not known is an error that
names it.  A key that ends in `_s` takes seconds, or a length of time such as "10m".  Example:

    name = "nightly"
    seed = 7

    [system.onethrone]           # or, with the settings that it has by itself: system = "onethrone"
    tick_ms = 500

    [hosts]
    make = "lab:5"               # hosts made of namespaces on this machine; or:
    # names = ["n1", "n2", "n3"]
    # ssh_config = "cluster/ssh_config"

    [ensemble]
    observers = ["n5"]

    [time]
    limit_s = "1m"

A run writes its complete plan into its folder, so `onethrone run --plan RUN/plan.toml` is the same run once more.
`harness.plan.file` reads the file, `harness.plan.checks` refuses what cannot run.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any, ClassVar, Literal

import msgspec
from msgspec import Meta

from onethrone.checker import synonyms
from onethrone.harness.plan import toml_document
from onethrone.harness.plan.attach import AttachPlan
from onethrone.harness.plan.hosts import HostsPlan as HostsPlan  # noqa: PLC0414 - a table of the plan, known here as well
from onethrone.harness.plan.hosts import names_of
from onethrone.harness.systems import mixed, registry
from onethrone.harness.systems.interface import Ensemble, EventLines, Node, System, SystemSettings
from onethrone.nemesis.limits import Limits
from onethrone.nemesis.schedule import SEED_MAX

DAY_S = 86_400.0
WEEK_S = 7 * DAY_S
MAX_WORKERS = 16
MAX_RATE_PER_S = 1000.0

NO_WORKLOAD, DEFAULT_WORKLOAD = "none", "default"
"""The values of `[workload] client` that name no class: no clients at all, and the system's."""

UpToADay = Annotated[float, Meta(gt=0, le=DAY_S)]
Seed = Annotated[int, Meta(ge=0, le=SEED_MAX)]


class EnsemblePlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Who takes part.  How the servers are configured is the system's own table."""

    observers: tuple[str, ...] = ()
    """Hosts whose servers take part without a vote."""
    groups: tuple[tuple[str, ...], ...] = ()
    """Hierarchical quorums: each group's hosts; empty is majority quorums."""
    weights: dict[str, Annotated[int, Meta(ge=0)]] = msgspec.field(default_factory=dict)
    bug: str = ""
    """A planted bug, for tests of the harness itself; empty is the correct server."""

    def __post_init__(self) -> None:
        msgspec.structs.force_setattr(self, "bug", synonyms.canonical(self.bug))


class TimePlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """How long things may take, in seconds."""

    limit_s: Annotated[float, Meta(gt=0, le=WEEK_S)] | None = None
    """The limit from the first established leader to the end of full recovery.  None: the system's default."""
    start_s: UpToADay = 60.0
    """For the hosts, injectors and servers to be up."""
    collect_s: UpToADay = 60.0
    """For final reads, stopping, and fetching what the hosts hold."""


class NemesisPlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What goes wrong."""

    RENAMED: ClassVar = {"lease_s": "heal_after_s"}

    kinds: tuple[str, ...] = ()
    """The kinds of fault to draw from; empty is every usual kind that the hosts can do."""
    heal_after_s: UpToADay = 30.0
    """How long a host keeps its faults without contact with the controller."""
    schedule: str = ""
    """A schedule to run as it is, instead of one drawn from the seed."""
    repeat: Literal["conditions", "times"] = "conditions"
    """How to run a schedule that has conditions: by those, or by the times that its run recorded."""
    triggers: Annotated[float, Meta(ge=0, le=1)] = 0.0
    """The probability that a fault of one server waits for an event, such as "elected", instead of a time."""
    max_down: Annotated[int, Meta(ge=1, le=99)] | None = None
    """Maximum number of servers that are broken, or have not rejoined.  None: whatever the schedule wants."""
    never: tuple[str, ...] = ()
    """Hosts on which no fault does anything."""
    settle_s: UpToADay | None = None
    """Before each fault and each phase, wait until every server follows one leader, at most this long.  The rest of
    the schedule is delayed by as much.  None: no waiting."""


class WorkloadPlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What clients do."""

    workers: Annotated[int, Meta(gt=0, le=MAX_WORKERS)] = 3
    rate_per_s: Annotated[float, Meta(gt=0, le=MAX_RATE_PER_S)] = 10.0
    """Operations a second, of all workers together."""
    deadline_s: Annotated[float, Meta(gt=0, le=60)] | None = None
    """A worker gives up on an operation without an answer after this long.  None: after 2 s."""
    client: str | None = None
    """A class of your own (`harness.plan.custom`), or "none" for no clients.  None: the system's clients."""

    @property
    def custom_client(self) -> str:
        """The reference of your class; empty if there is none."""
        return "" if self.client in (NO_WORKLOAD, DEFAULT_WORKLOAD) else self.client or ""

    @property
    def is_default(self) -> bool:
        """Whether the system's own clients run."""
        return self.client != NO_WORKLOAD and not self.custom_client


class BoundsPlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Bounds in seconds that replace those that the system claims; 0 is the system's."""

    convergence_s: Annotated[float, Meta(ge=0, le=DAY_S)] = 0.0
    stepping_down_s: Annotated[float, Meta(ge=0, le=DAY_S)] = 0.0


class Plan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A run, before it happens."""

    name: str = ""
    """The folder of its runs under the results folder; empty is the system's name."""
    seed: Seed = 0
    system: str = registry.DEFAULT
    system_settings: SystemSettings | None = None
    """The system's own settings; None where all of them are its defaults."""
    promises: tuple[str, ...] | None = None
    """Custom promises, as references (`harness.plan.custom`)."""
    hosts: HostsPlan = HostsPlan()
    attach: AttachPlan = AttachPlan()
    ensemble: EnsemblePlan = EnsemblePlan()
    time: TimePlan = TimePlan()
    nemesis: NemesisPlan = NemesisPlan()
    workload: WorkloadPlan = WorkloadPlan()
    bounds: BoundsPlan = BoundsPlan()

    def replace(self, **changes: Any) -> Plan:
        return msgspec.structs.replace(self, **changes)

    def limited(self, max_down: int | None, never: tuple[str, ...]) -> Plan:
        """The plan with these limits on top of its own: it can only become stricter."""
        both = Limits(self.nemesis.max_down, self.nemesis.never).combined(Limits(max_down, never))
        return self.replace(nemesis=msgspec.structs.replace(self.nemesis, max_down=both.max_down, never=both.never))

    def to_toml(self) -> str:
        return toml_document.dumps(self)


def host_names(plan: Plan) -> tuple[str, ...]:
    """The hosts in the order of their sids: the first is server 1.  Raises UsageError."""
    return names_of(plan.hosts)


def system_name(plan: Plan) -> str:
    """The name of the system under test, or of all of them.  Raises UsageError."""
    return mixed.name(plan.hosts.systems.get(name, plan.system) for name in host_names(plan))


def ensemble_of(plan: Plan, nodes: Mapping[str, Node] | None = None) -> Ensemble:
    """Who takes part; without `nodes`, as it is known before there are hosts."""
    if nodes is None:
        nodes = {name: Node(name, sid) for sid, name in enumerate(host_names(plan), 1)}
    ensemble = plan.ensemble
    return Ensemble(nodes, ensemble.observers, ensemble.groups, ensemble.weights, ensemble.bug)


def system_of(plan: Plan, ensemble: Ensemble | None = None) -> System:
    """The system under test, for this ensemble (by default the plan's).  Raises UsageError where there is none."""
    return mixed.create(plan.system, plan.hosts.systems, plan.system_settings, ensemble or ensemble_of(plan))


def events_of(plan: Plan, system: System) -> Mapping[str, EventLines]:
    """The events that can trigger a fault, with their lines on the first host.  All hosts have the same names."""
    return system.server(host_names(plan)[0]).events


def usual_hosts(system: str, settings: SystemSettings | None) -> int:
    """The number of hosts for a store and its candidates; 0 for a system without a lease.  Raises UsageError."""
    return (
        registry.create(system, settings, Ensemble({})).profile().candidate_traits.usual_hosts
        if registry.is_lease(system)
        else 0
    )


def time_limit_s(plan: Plan, system: System) -> float:
    """The length of a drawn schedule: the plan's, or else the system's default."""
    return plan.time.limit_s or system.profile().timing.run_s
