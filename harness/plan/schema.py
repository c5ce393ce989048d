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
`harness.plan.options` has most of the tables, `harness.plan.file` reads the file, and `harness.plan.checks` refuses
what cannot run.
"""

from __future__ import annotations

import contextlib
import math
from collections import Counter
from collections.abc import Mapping
from typing import Any

import msgspec

from onethrone.checker.model.schema import KnownLimit
from onethrone.extension import NO_PARTS, Parts, require
from onethrone.harness import UsageError
from onethrone.harness.plan import keys, toml_document
from onethrone.harness.plan.generated_schedule import primary_of
from onethrone.harness.plan.hosts import HostsPlan as HostsPlan  # noqa: PLC0414 - a table of the plan, known here as well
from onethrone.harness.plan.hosts import names_of, spares_of
from onethrone.harness.plan.options import (
    DeadlinesPlan,
    EnsemblePlan,
    LimitsPlan,
    NemesisPlan,
    Seed,
    TimePlan,
    WorkloadPlan,
)
from onethrone.harness.systems import mixed, notation, registry, thresholds, timeouts
from onethrone.harness.systems.interface import Ensemble, EventLines, Node, System, SystemSettings
from onethrone.harness.systems.services import host_of
from onethrone.nemesis import generator
from onethrone.nemesis.injector.network.resolver import name_of
from onethrone.nemesis.limits import Limits
from onethrone.nemesis.targets import ClusterView
from onethrone.plugins.applications import proxies
from onethrone.plugins.applications.plan.hosts import with_applications
from onethrone.plugins.applications.plan.schema import CLIENT_HOST, ApplicationPlan, applications_of
from onethrone.plugins.attach.plan import AttachPlan, attach_of
from onethrone.plugins.images.plan import images_of
from onethrone.plugins.kubernetes.plan.schema import KubernetesPlan, kubernetes_of
from onethrone.plugins.kubernetes.systems.in_pods import InPods
from onethrone.plugins.kubernetes.systems.labeled import CompletedSettings, LabeledSettings
from onethrone.plugins.pypi.plan import packages_of
from onethrone.plugins.pypi.pypi import Resolution

FAST_RUN_S, FAST_RUN_DETECTIONS = 40.0, 8
"""The minimum default length of a run with shortened timeouts, in seconds and in failure detection times.

This is long enough that creating the lab and checking the run add little, and too short for a long fault, during which
no elections would be tested."""


class Plan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A run, before it happens."""

    name: str = ""
    """The subfolder of the results in which the run is saved. Default: the system's name."""
    seed: Seed = 0
    """The random seed that generates the faults. Default: a new seed for each run, or 0 with a written schedule."""
    system: str = registry.DEFAULT
    """The system under test."""
    system_settings: SystemSettings | None = None
    """The system's own settings; None where all of them are its defaults."""
    guarantees: tuple[str, ...] | None = None
    """Custom guarantees to check, as FILE.py:NAME (`harness.plan.custom`)."""
    known_limits: tuple[KnownLimit, ...] | None = None
    """The gray failures, such as a one-way partition, that are known to cause an outage in this system. An outage
    during a listed failure is a warning, and does not fail the run."""
    fail_on: tuple[str, ...] | None = None
    """The codes of the warnings that fail a run, or "all"."""
    accept: tuple[str, ...] | None = None
    """The codes of the warnings that are expected, or "all". They are listed, but do not change the verdict."""
    plugins: tuple[str, ...] | None = None
    """Plug-ins to use even though nothing else in the plan names them, such as one that only adds a guarantee."""
    hosts: HostsPlan = HostsPlan()
    parts: Parts = NO_PARTS
    """The values of the keys that plug-ins add (`harness.plan.keys`)."""
    ensemble: EnsemblePlan = EnsemblePlan()
    time: TimePlan = TimePlan()
    nemesis: NemesisPlan = NemesisPlan()
    workload: WorkloadPlan = WorkloadPlan()
    deadlines: DeadlinesPlan = DeadlinesPlan()
    limits: LimitsPlan = LimitsPlan()

    @property
    def is_attached(self) -> bool:
        """True if something other than Onethrone starts the servers: their owner, or the kubelet."""
        return self.attach.enabled or self.kubernetes.enabled

    @property
    def why_not_configurable(self) -> str:
        """The reason why the settings of attached servers cannot be changed."""
        if self.kubernetes.enabled:
            return "the servers' settings come from your manifests or chart, and can only be changed there"
        return "[attach] cannot reconfigure running servers"

    @property
    def attach(self) -> AttachPlan:
        """Use `attach_of`."""
        return attach_of(self)

    @property
    def kubernetes(self) -> KubernetesPlan:
        """Use `kubernetes_of`."""
        return kubernetes_of(self)

    @property
    def applications(self) -> tuple[ApplicationPlan, ...] | None:
        """Use `applications_of`."""
        return applications_of(self) or None

    @property
    def images(self) -> tuple[str, ...] | None:
        """Use `images_of`."""
        return images_of(self) or None

    @property
    def packages(self) -> tuple[Resolution, ...] | None:
        """Use `packages_of`."""
        return packages_of(self) or None

    def replace(self, **changes: Any) -> Plan:
        """Returns a copy of the plan with these top-level keys changed. They may be keys of plug-ins."""
        own = {key: value for key, value in changes.items() if key in self.__struct_fields__}
        others = {key: value for key, value in changes.items() if key not in own}
        own[keys.FIELD] = keys.with_values(own.get(keys.FIELD, self.parts), others)
        return msgspec.structs.replace(self, **own)

    def with_part(self, part: keys.PlanPart) -> Plan:
        """Returns a copy of the plan with another value for a plug-in's key."""
        return self.replace(parts=self.parts.including(part))

    def with_key(self, key: str, value: object) -> Plan:
        """Returns a copy of the plan with another value for a key such as "seed" or "nemesis.faults"."""
        table, _, name = key.rpartition(".")
        if not table:
            return self.replace(**{name: value})
        old = getattr(self, table) if table in self.__struct_fields__ else keys.value_in(self.parts, table)
        return self.replace(**{table: msgspec.structs.replace(old, **{name: value})})

    def limited(self, limits: Limits) -> Plan:
        """Returns the plan with these safety limits combined with its own. The result is never less strict."""
        both = Limits(self.nemesis.max_down, self.nemesis.never).combined(limits)
        return self.with_key("nemesis.max_down", both.max_down).with_key("nemesis.never", both.never)

    def to_toml(self) -> str:
        """Returns the plan as TOML text, including default values."""
        return toml_document.dumps(self)


def named_plugins(plan: Plan) -> tuple[str, ...]:
    """Returns the plug-ins that the plan's systems and keys name. Unlike `plugins_of`, this creates no system."""
    systems = [plan.system, *map(notation.name_in, plan.hosts.systems.values())]
    names = [name for system in systems for name in registry.plugins_of(system)]
    names += [*keys.owners(keys.values_in(plan.parts)), *(plan.plugins or ())]
    return tuple(plugin.name for plugin in require(names))


def plugins_of(plan: Plan) -> tuple[str, ...]:
    """Returns the plug-ins that a run of this plan uses. Raises PluginError if one of them is missing."""
    names = [*named_plugins(plan)]
    with contextlib.suppress(UsageError):  # reported as a problem of the system or its hosts
        names += system_of(plan).profile().plugins
    return tuple(plugin.name for plugin in require(names))


def host_names(plan: Plan) -> tuple[str, ...]:
    """Returns the hosts of the initial members, in the order of their server IDs (from 1). Raises UsageError."""
    names, members = names_of(plan.hosts), registry.member_hosts(plan.system)
    if not members or plan.hosts.names:
        return names
    candidates = names[len(members) :] if registry.is_lease(plan.system) else ()
    renamed = tuple(dict.fromkeys([*members, *candidates]))
    return renamed if len(renamed) == len(names) else names


def all_hosts(plan: Plan) -> tuple[str, ...]:
    """Returns the hosts of the initial members, followed by the spare hosts. Raises UsageError."""
    return host_names(plan) + spares_of(plan.hosts)


def system_name(plan: Plan) -> str:
    """Returns the name of the system under test, or a combined name for a mixed cluster. Raises UsageError."""
    return mixed.name(plan.hosts.systems.get(name, plan.system) for name in host_names(plan))


def ensemble_of(plan: Plan, nodes: Mapping[str, Node] | None = None) -> Ensemble:
    """Returns the plan's cluster: its servers and their roles.

    Without `nodes`, the servers have no addresses yet, as before the hosts are created.
    """
    if nodes is None:
        nodes = {name: Node(name, sid, name=name_of(name)) for sid, name in enumerate(all_hosts(plan), 1)}
    ensemble, spares = plan.ensemble, spares_of(plan.hosts)
    return Ensemble(
        nodes,
        ensemble.observers,
        ensemble.groups,
        ensemble.weights,
        ensemble.bug,
        spares=spares,
        start_timeout_s=plan.time.boot_limit_s or 0.0,
        has_remote_clients=any(application.command for application in plan.applications or ()),
    )


def own_settings(plan: Plan) -> SystemSettings:
    """Returns the system's settings before any speedup or lowered thresholds. Raises UsageError."""
    return plan.system_settings or registry.load(plan.system).Settings()


def low_thresholds(plan: Plan) -> dict[str, int]:
    """Maps the settings that --low-thresholds changes to their new values. Empty if the plan does not use it."""
    return thresholds.lowered(own_settings(plan)) if plan.nemesis.low_thresholds else {}


def settings_of(plan: Plan) -> SystemSettings:
    """Returns the settings that the servers get: the user's, with the plan's speedup and low thresholds applied."""
    return msgspec.structs.replace(timeouts.divided(own_settings(plan), plan.time.speedup), **low_thresholds(plan))


def system_of(plan: Plan, ensemble: Ensemble | None = None) -> System:
    """Creates the system under test for this cluster, by default the plan's. Raises UsageError if that fails.

    Its services include the applications that have a command.
    """
    ensemble = ensemble or ensemble_of(plan)
    if isinstance(own := own_settings(plan), LabeledSettings):
        table = plan.kubernetes
        settings = CompletedSettings(own.detect_s, table.leader_label, table.leader_lease, plan.deadlines.convergence_s)
        system = registry.create(plan.system, settings, ensemble)
    else:
        system = mixed.create(plan.system, plan.hosts.systems, settings_of(plan), ensemble)
    if plan.kubernetes.enabled:
        system = InPods(system, ensemble, plan.kubernetes.coordinator_hosts, plan.kubernetes.coordinator_hosts)
    return with_applications(system, plan.applications or (), ensemble, {} if plan.kubernetes.enabled else None)


def events_of(plan: Plan, system: System) -> Mapping[str, EventLines]:
    """Maps each event that can trigger a fault to its log lines on the first host. All hosts have the same events."""
    return system.server(host_names(plan)[0]).events


def hosts_of_services(plan: Plan) -> dict[str, str]:
    """Maps the name of each supporting service, and of each member in a Compose file, to its host. Raises UsageError.

    A member can also be found by its position, such as n1, and by any alias that no other member has.
    """
    system = system_of(plan)
    members = host_names(plan) if registry.member_hosts(plan.system) else ()
    aliases = [(alias, host) for host in members for alias in set(system.server(host).aliases)]
    uses = Counter(alias for alias, _ in aliases)
    hosts = {alias: host for alias, host in aliases if uses[alias] == 1}
    hosts |= zip(names_of(plan.hosts), members, strict=False)
    return hosts | {host: host for host in members} | service_hosts(plan, system)


def with_host_names_in_never(plan: Plan) -> Plan:
    """Returns the plan with the Compose aliases and positional names in `never` replaced by host names."""
    hosts = hosts_of_services(plan) if plan.nemesis.never else {}
    return plan.with_key("nemesis.never", tuple(dict.fromkeys(hosts.get(name, name) for name in plan.nemesis.never)))


def hosts_of_applications(plan: Plan) -> dict[str, str]:
    """Maps the name of each application to the host that it runs on."""
    if plan.kubernetes.enabled:
        return {one.title: one.service if one.command else CLIENT_HOST for one in plan.applications or ()}
    hosts = hosts_of_services(plan) if plan.applications else {}
    return {one.title: hosts.get(one.service, one.service) for one in plan.applications or ()}


def service_hosts(plan: Plan, system: System) -> dict[str, str]:
    """Maps the name of each of the system's supporting services to its host. Empty with `[attach]`."""
    services = () if plan.attach.enabled else system.profile().services
    return {service.startup.name: host_of(service.startup.name) for service in services}


def roles_of(plan: Plan, system: System) -> ClusterView:
    """Returns the run's hosts by role, as a view without a leader. Its `servers` include the spares."""
    profile, servers, services = system.profile(), all_hosts(plan), service_hosts(plan, system)
    services.pop(CLIENT_HOST, None)
    names = profile.replication.coordinators if profile.replication else ()
    hosts = {server: server for server in servers} | services
    applications = hosts_of_applications(plan).values()
    return ClusterView(
        servers,
        candidates=tuple(profile.candidates),
        services=tuple(services.values()),
        coordinators=tuple(host for name, host in hosts.items() if name in names),
        applications=tuple(host for host in services.values() if host in applications),
        proxies=tuple(proxies.find(system, services, applications)) if applications else (),
    )


def usual_hosts(system: str, settings: SystemSettings | None) -> int:
    """Returns the default number of hosts for a lease test or a Compose file, and 0 for any other system.

    Raises UsageError.
    """
    if not (registry.is_lease(system) or registry.is_compose(system)):
        return 0
    profile = registry.create(system, settings, Ensemble({})).profile()
    return profile.fixed_hosts or profile.candidate_traits.usual_hosts


def replica_sizes(system: str, settings: SystemSettings | None) -> tuple[int, ...]:
    """Returns the default cluster sizes for a primary with replicas, or () if the servers vote. Raises UsageError."""
    plan = Plan(system=system, system_settings=settings, hosts=HostsPlan(make="lab:3"))
    return (3, 2) if not registry.is_lease(system) and system_of(plan).profile().replication else ()


def tests_clients_first(plan: Plan, system: System) -> bool:
    """Returns True if the run should start with the scenarios that test clients.

    That is so if the plan has an application, names no faults or scenarios, and is not a lease test.
    """
    return bool(plan.applications) and not (plan.nemesis.faults or plan.nemesis.scenarios or system.profile().lease)


def is_default_pod_run(plan: Plan) -> bool:
    """Returns True for a run on Kubernetes that ends after its opening scenarios, usually long before its limit."""
    nemesis = plan.nemesis
    is_customized = plan.time.limit_s or nemesis.faults or nemesis.scenarios or nemesis.schedule
    return plan.kubernetes.enabled and not is_customized


def time_limit_s(plan: Plan, system: System) -> float:
    """Returns the length of a generated schedule in seconds: the plan's time limit, or else the system's default."""
    if plan.time.limit_s:
        return plan.time.limit_s
    profile = system.profile()
    if plan.kubernetes.enabled:
        return generator.default_pod_limit_s(profile.timing.detect_s)
    if tests_clients_first(plan, system):
        return generator.default_application_limit_s(profile.timing.detect_s)
    # A primary's deadline allows for rare retries, and can be far longer than any usual failover.
    if profile.replication and not profile.lease:
        primary = primary_of(profile.replication, profile.roles.witnesses)
        return generator.default_primary_limit_s(profile.timing.detect_s, primary)
    if plan.time.speedup == 1 or profile.lease:  # a lease test's default already scales with the lease
        return profile.timing.run_s
    return max(FAST_RUN_S, 10.0 * math.ceil(FAST_RUN_DETECTIONS * profile.timing.detect_s / 10))
