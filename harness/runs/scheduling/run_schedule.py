"""Loads the schedule that a plan names, or generates one from the plan's seed, for a run on hosts.

Before the run starts, the schedule is rejected or reduced if the hosts cannot inject a fault, if a fault makes no sense
for the system, or if a fault would exceed the plan's limits (`nemesis.limits`).
"""

from __future__ import annotations

import random
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import takewhile
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from onethrone.checker import catalog
from onethrone.checker.conclusions.scenarios import needs_enabling
from onethrone.checker.conclusions.summary import Untestable
from onethrone.checker.model.extensions import parse_run
from onethrone.checker.model.schema import CLIENT_TIMEOUT_S, LIMITS
from onethrone.checker.text.plural import plural
from onethrone.harness import Message, Option, UsageError, joined
from onethrone.harness.hosts import clock_permission
from onethrone.harness.hosts.provision.registry import is_lab
from onethrone.harness.plan import (
    custom,
    generated_schedule,
    latency,
    run_length,
    speedup,
    warning_policy,
    written_schedule,
)
from onethrone.harness.plan.checks import (
    MIN_PARTICIPANTS,
    has_changing_members,
    power_capabilities,
    unsupported_in_every_role,
    why_fixed_members,
    why_no_membership,
)
from onethrone.harness.plan.hosts import host_spec, spares_of
from onethrone.harness.plan.platform import platform_traits
from onethrone.harness.plan.resolved import resolved_once
from onethrone.harness.plan.schedule_rules import schedule_extensions
from onethrone.harness.plan.schema import (
    Plan,
    ensemble_of,
    host_names,
    hosts_of_services,
    low_thresholds,
    plugins_of,
    roles_of,
    service_hosts,
    system_of,
)
from onethrone.harness.results.run_op import client_guarantees, run_value, with_plugins
from onethrone.harness.runs.activity import activities_of, rules_of
from onethrone.harness.runs.servers import releases
from onethrone.harness.systems import mixed, services
from onethrone.harness.systems.interface import (
    Ensemble,
    Profile,
    System,
    Versioned,
)
from onethrone.nemesis import member_rounds, membership_validation, target_lists
from onethrone.nemesis.fault_types.backends import (
    CLIENTS,
    DATA_COPY,
    DATA_DIR,
    MEMBERS,
    MOUNT,
    RELEASES,
    RESOLVER,
    STEP_DOWN,
)
from onethrone.nemesis.fault_types.data import COPIES_MAX, copy_times
from onethrone.nemesis.fault_types.members import SAME, MembershipFaultType
from onethrone.nemesis.faults import FAULT_TYPES, FaultSpec, backends_of, conflicts, fault_types_of
from onethrone.nemesis.limits import NO_LIMITS, Limits, within
from onethrone.nemesis.scenarios import SCENARIOS, scenarios_of
from onethrone.nemesis.schedule import Mistake, Schedule, ScheduleError, TooShort
from onethrone.nemesis.script import LONG_MAX_S, Context, Impossible
from onethrone.nemesis.targets import REMOVED, TARGETS

OVERHEAD_S = 12.0
"""Seconds that a run usually needs to set up its hosts, start its servers, collect their logs, and be checked."""

Capabilities = Mapping[str, Mapping[str, str]]
"""For each host and fault back end, the reason why the back end is unavailable, or "" if it is available."""


class FilteredSchedule(NamedTuple):
    """A schedule, and a comma-separated list of the faults that had to be left out of it."""

    schedule: Schedule
    left_out: str = ""


def limits_of(plan: Plan) -> Limits:
    """Returns the plan's limits on faults: how many servers may be down at once, and which hosts are off limits."""
    return Limits(plan.nemesis.max_down, plan.nemesis.never)


def load_schedule(plan: Plan) -> tuple[Schedule | None, str]:
    """Loads the schedule that the plan names, keeping only the fault types that the plan selects.

    Returns:
        The schedule (None if the plan names none), and a comma-separated list of the faults that were left out.

    Raises:
        UsageError: The schedule is invalid, or exceeds the plan's limits.
    """
    if not plan.nemesis.schedule:
        return None, ""
    schedule = _read_schedule(plan)
    if plan.nemesis.repeat == "times":
        schedule = generated_schedule.with_recorded_times(schedule, written_schedule.name_of(plan.nemesis.schedule))
    for extension in schedule_extensions(plugins_of(plan)):
        schedule = extension.adapt_written(plan, schedule)
    fault_types = plan.nemesis.faults or _fault_types_of(schedule)
    faults = tuple(fault for fault in schedule.faults if fault.type in fault_types)
    if schedule.faults and not faults:
        raise UsageError(
            f"the schedule has no fault of type {' or '.join(fault_types)}",
            where=written_schedule.name_of(plan.nemesis.schedule),
            remedy=f"Its fault types are: {', '.join(_fault_types_of(schedule))}.",
        )
    whole, schedule = schedule, schedule.only(faults)
    left_out = _left_out(whole, schedule)
    if len(copy_times(schedule.faults)) > COPIES_MAX:
        remedy = "Use the same copy_at_s for some of these faults."
        raise UsageError(
            f"the schedule has more than {COPIES_MAX} different values of copy_at_s",
            where=written_schedule.name_of(plan.nemesis.schedule),
            remedy=remedy,
        )
    if together := conflicts(_fault_types_of(schedule), power_capabilities(plan)):
        raise UsageError(
            "\n".join(together),
            where=written_schedule.name_of(plan.nemesis.schedule),
            remedy=Message("Exclude one of these fault types with ", Option("faults"), "."),
        )
    if refused := over_limits(plan, schedule):
        raise UsageError(
            "\n".join(
                f"{written_schedule.name_of(plan.nemesis.schedule)}: {fault}: {why}" for fault, why in refused.items()
            ),
            remedy=Message(
                "Remove these faults, or change the limits (", Option("max_down"), ", ", Option("never"), ")."
            ),
        )
    return schedule, left_out


def with_spares(plan: Plan) -> Plan:
    """Returns the plan with as many spare hosts as its schedule needs. Raises UsageError if it lists too few hosts.

    If the plan lists its hosts by name, each additional spare means one member fewer, so spares are added one at a time
    until there are enough. A generated schedule makes do with the spares that are available.
    """
    is_generated = not plan.nemesis.schedule
    if is_generated and plan.hosts.names and plan.hosts.spares is not None:
        return plan
    while (needed := _spares_needed(plan)) > (spares := plan.hosts.spares or 0):
        if plan.hosts.names and len(host_names(plan)) <= MIN_PARTICIPANTS:
            if is_generated:
                break
            raise UsageError(
                f"the schedule needs {plural(needed, 'spare host')} in addition to {MIN_PARTICIPANTS} members, but "
                f"you specified only {plural(len(plan.hosts.names), 'host')}",
                remedy=Message(
                    "List more hosts with ", Option("hosts"), ". The last hosts in the list become the spares."
                ),
            )
        plan = plan.with_key("hosts.spares", spares + 1 if plan.hosts.names else needed)
    return plan


def _spares_needed(plan: Plan) -> int:
    """Returns how many spare hosts the plan's faults need, or 0 if the run will reject its schedule anyway."""
    try:
        needed = member_rounds.spares_for(plan.nemesis.faults)
        if plan.nemesis.schedule:
            schedule = _read_schedule(plan)
            schedule = schedule.only(
                fault for fault in schedule.faults if fault.type in (plan.nemesis.faults or FAULT_TYPES)
            )
            schedule = replace(schedule, servers=len(host_names(plan)))
            needed = max(schedule.spares, _named_spares(schedule, plan.hosts.names))
        return needed if needed and has_changing_members(plan, system_of(plan)) else 0
    except UsageError:
        return 0


def _named_spares(schedule: Schedule, hosts: Sequence[str]) -> int:
    """Returns how many hosts at the end of `hosts` must be spares, to cover those that the schedule adds by name.

    Only additions before the first removal count, because later ones may reuse a removed server's host.
    """
    fault_types = [(FAULT_TYPES[fault.type], fault.targets) for fault in schedule.faults]
    changes = [
        (fault_type, targets) for fault_type, targets in fault_types if isinstance(fault_type, MembershipFaultType)
    ]
    named = {target_lists.host_of(targets) for _, targets in takewhile(lambda change: not change[0].removes, changes)}
    return next((len(hosts) - index for index, host in enumerate(hosts) if host in named), 0)


def may_change_members(plan: Plan, schedule: Schedule | None) -> bool:
    """Returns True if the run may change the membership, because it has spares or membership faults.

    This is the value for `Ensemble.changes_members`. `schedule` is None if it is generated or the cluster is live.
    """
    fault_types = plan.nemesis.faults if schedule is None else [fault.type for fault in schedule.faults]
    return plan.hosts.spares is not None or any(FAULT_TYPES[fault_type].changes_members for fault_type in fault_types)


@resolved_once
def _read_schedule(plan: Plan) -> Schedule:
    """Reads the schedule file that the plan names, without filtering it. Raises UsageError."""
    hosts = _known_hosts(plan)
    return written_schedule.load_named(plan.nemesis, hosts, plan.seed, hosts_of_services(plan) if hosts else {})


def _known_hosts(plan: Plan) -> tuple[str, ...]:
    """Returns the names of the plan's hosts, or an empty tuple if the plan does not specify any."""
    try:
        return host_names(plan)
    except UsageError:  # the plan is for a simulated run, or is only being displayed
        return ()


def weaknesses(plan: Plan) -> Iterator[str]:
    """Yields warnings about parts of the plan's schedule that cannot test anything. Yields none if it is invalid."""
    try:
        schedule, _ = load_schedule(plan)
    except UsageError:  # the run reports it
        return
    if schedule is None:
        return
    system = system_of(plan)
    if not schedule.faults:
        yield "the schedule has no faults, so the run cannot pass"
    elif not schedule.unknown_hosts(roles_of(plan, system).hosts):
        yield from rules_of(system).schedules(plan).weaknesses(schedule, run_op_value(plan, system, ensemble_of(plan)))


def usable_capabilities(of_hosts: Capabilities, system: System, plan: Plan | None = None) -> dict[str, dict[str, str]]:
    """Returns the hosts' capabilities, with a reason filled in for each one that this system cannot use.

    This also adds the capabilities that depend on the system, such as asking its leader to step down or having a data
    directory. If `plan` is given, `of_hosts` may include the hosts of its services.
    """
    servers = system
    plugins = plugins_of(plan, system) if plan else ()
    backends = backends_of(plugins).values()
    if plan:
        system = _with_services(plan, system)
    profile = system.profile()
    system_name, other_roles = profile.name, profile.host_roles
    clients = [host for each in schedule_extensions(plugins) for host in each.client_hosts(plan)] if plan else []
    of_cluster = [system.server(host) for host in of_hosts if host not in clients]
    uses_names = any(server.hostname or server.aliases for server in of_cluster)
    if clients and profile.replication:  # the clients use names, even if the members do not
        uses_names = True
    by_address = f"{system_name} identifies its servers by address, not by DNS name"
    capabilities = {}
    for name, of_host in of_hosts.items():
        server = system.server(name)
        unsupported = server.unsupported_faults
        needed = {
            backend
            for fault_type in fault_types_of(plugins)
            if fault_type not in unsupported
            for backend in FAULT_TYPES[fault_type].backends
        }
        reasons = {
            backend: why
            for fault_type, why in unsupported.items()
            if fault_type in FAULT_TYPES
            for backend in FAULT_TYPES[fault_type].backends
        }
        refused = {backend.name: why for backend, why in reasons.items() if backend not in needed}
        own = {DATA_DIR.name: "", DATA_COPY.name: ""}
        if not server.data_dir:
            why = f"{system_name} does not declare its data directory (`data_dir` in a system file or a plug-in)"
            why = f"a {other_roles[name]} has no data directory" if name in other_roles else why
            own = {backend.name: why for backend in backends if backend.needs_data_dir}
        elif obstacle := services.why_no_data_faults(server):
            own = {backend.name: obstacle for backend in backends if backend.needs_data_dir}
        own[STEP_DOWN.name] = "" if server.step_down else f"{system_name} has no way to ask its leader to step down"
        own[CLIENTS.name] = _why_no_clients(profile, name, plan or Plan())
        own[RELEASES.name] = mixed.why_no_upgrade(servers, name) or ""
        own[MEMBERS.name] = why_no_membership(system, name) or ""
        for backend in backends:
            if backend.off_platform and not (backend.name in of_host and plan and platform_traits(plan).provides_hosts):
                own[backend.name] = backend.off_platform
        own |= {} if uses_names else {RESOLVER.name: of_host.get(RESOLVER.name) or by_address}
        capabilities[name] = {**of_host, **own, **refused}
    return capabilities


def _with_services(plan: Plan, system: System) -> System:
    """Wraps the system so that it also describes the hosts of the plan's services."""
    return services.WithServices(system, list(service_hosts(plan, system).values()), plugins_of(plan, system))


def _of_servers(capabilities: Capabilities, ensemble: Ensemble) -> Capabilities:
    """Returns the capabilities without those of service hosts.

    Generated faults never need more from a service's host than a server's host can do.
    """
    return {host: own for host, own in capabilities.items() if host in ensemble.nodes}


def _why_no_clients(profile: Profile, host: str, plan: Plan) -> str:
    """Returns the entry for the host's `clients` capability: why its server has no clients, or "" if it has some."""
    if role := profile.host_roles.get(host):
        return f"a {role} has no clients"
    if not plan.workload.is_default:
        return "" if plan.workload.custom_client else "the run has no workload"
    return "" if profile.clients else f"{profile.name} has no clients ([clients] in a system file)"


def usual_fault_types(system: System, has_spares: bool = False, plan: Plan | None = None) -> list[str]:
    """Returns the fault types that a generated schedule for this system uses by default, in a run of `plan`."""
    return rules_of(system).schedules(plan or Plan()).usual_fault_types(has_spares)


def impossible_fault_types(system: System, capabilities: Capabilities, plugins: Collection[str] = ()) -> dict[str, str]:
    """Maps each fault type that cannot be generated for this system on these hosts to the reason.

    `capabilities` must come from `usable_capabilities`.
    """
    by_host = {
        host: {
            name: why for name, fault_type in fault_types_of(plugins).items() if (why := fault_type.why_not(of_host))
        }
        | dict(system.server(host).unsupported_faults)
        for host, of_host in capabilities.items()
    }
    of_links = {
        fault_type: why
        for own in by_host.values()
        for fault_type, why in own.items()
        if fault_type in FAULT_TYPES and FAULT_TYPES[fault_type].shaped
    }
    return of_links | unsupported_in_every_role(
        system, by_host
    )  # a network fault needs support on the hosts of both roles


def perfect_capabilities(
    hosts: Iterable[str], system: System, plugins: Collection[str] = ()
) -> dict[str, dict[str, str]]:
    """Returns the capabilities that this system could use on hosts that support every fault back end."""
    return usable_capabilities({host: dict.fromkeys(backends_of(plugins), "") for host in hosts}, system)


def expected_capabilities(plan: Plan, system: System, fault_types: Iterable[str] = ()) -> dict[str, dict[str, str]]:
    """Returns the capabilities that a run of this plan will probably find, without creating or contacting a host.

    The hosts are assumed to have what is usual for their type, and whatever the user's `fault_types` need.
    """
    spec = host_spec(plan.hosts)
    backends = {backend for backend in backends_of(plugins_of(plan, system)).values() if backend.common}
    needed = {backend for fault_type in fault_types for backend in FAULT_TYPES[fault_type].backends}
    backends.update(needed)
    if is_lab(spec):
        backends.update((RESOLVER, MOUNT))
    of_host = {backend.name: "" for backend in backends} | dict.fromkeys(power_capabilities(plan), "")
    capabilities = usable_capabilities(dict.fromkeys(roles_of(plan, system).hosts, of_host), system, plan)
    if system.profile().provisional:  # only the first boot shows which system this is, and so what it offers
        for own in capabilities.values():
            own.update({backend.name: "" for backend in needed & {STEP_DOWN, CLIENTS}})
    return capabilities


def impossible_usual_fault_types(plan: Plan, system: System, capabilities: Capabilities) -> dict[str, str]:
    """Maps each default fault type that the generated schedule must omit to the reason.

    The result is empty if the plan names a schedule or fault types, because an impossible fault is then an error. On
    a platform with its own default fault types, it has every fault type that is unavailable there.
    """
    if plan.nemesis.schedule or plan.nemesis.faults:
        return {}
    impossible, platform = (
        impossible_fault_types(system, capabilities, plugins_of(plan, system)),
        platform_traits(plan),
    )
    if platform.default_fault_types is not None:
        known = fault_types_of(plugins_of(plan, system))  # an unused plug-in must not show up in the history
        return {name: why for name, why in {**impossible, **platform.unsupported_faults}.items() if name in known}
    return {
        name: impossible[name] for name in rules_of(system).schedules(plan).usual_fault_types() if name in impossible
    }


def describe_unsupported_on_hosts(
    plan: Plan, system: System, ensemble: Ensemble, capabilities: Capabilities
) -> list[str]:
    """Returns one line per reason for the default fault types that these hosts lack but better hosts would support."""
    anywhere = impossible_usual_fault_types(
        plan, system, perfect_capabilities(ensemble.nodes, system, plugins_of(plan, system))
    )
    here = impossible_usual_fault_types(plan, system, _of_servers(capabilities, ensemble))
    return Untestable({fault_type: why for fault_type, why in here.items() if fault_type not in anywhere}).reasons


def untestable(plan: Plan, system: System, ensemble: Ensemble) -> Untestable:
    """Returns what a run of this plan cannot test even on ideal hosts. Empty while the profile is provisional."""
    if system.profile().provisional:
        return Untestable()
    run = parse_run(run_op_value(plan, system, ensemble))
    run.impossible_faults = impossible_usual_fault_types(
        plan, system, perfect_capabilities(ensemble.nodes, system, plugins_of(plan, system))
    )
    return Untestable.of(run)


def choose(
    plan: Plan, system: System, ensemble: Ensemble, capabilities: Capabilities, fixed_schedule: Schedule | None
) -> FilteredSchedule:
    """Returns the run's schedule: `fixed_schedule` after validation, or one generated from the seed if that is None.

    Raises UsageError if the hosts or the system do not support one of its faults.
    """
    profile = system.profile()
    if fixed_schedule is None:
        of_servers = _of_servers(capabilities, ensemble)
        _refuse_impossible_fault_types(plan, of_servers, profile.host_roles)
        schedule, left_out = _generate(plan, system, _available_backends(of_servers), ensemble)
    else:
        check_roles(plan, system, fixed_schedule)
        schedule, left_out = fixed_schedule.in_units_of(rules_of(system).schedules(plan).time_unit_s), ""
    view, whole = roles_of(plan, system), _with_services(plan, system)
    inapplicable = {
        fault_type: why
        for name in capabilities
        for fault_type, why in whole.server(name).unsupported_faults.items()
        if name in schedule.hosts_exposed(fault_type, view)
    }
    unsupported = platform_traits(plan).unsupported_faults  # in a dry run, the servers do not say so yet
    inapplicable |= {name: unsupported[name] for name in _fault_types_of(schedule) if name in unsupported}
    refusals = [f"{fault_type}: {why}" for fault_type, why in inapplicable.items()] or schedule.refusals(
        capabilities, view
    )
    if refusals:
        remaining = [
            fault_type
            for fault_type in _fault_types_of(schedule)
            if fault_type not in inapplicable and _possible(fault_type, capabilities)
        ]
        leave_out = Message("To skip the unsupported fault types, use ", Option("faults", ",".join(remaining)))
        permission = clock_permission.remedy(capabilities.values(), _fault_types_of(schedule))
        remedy = joined(
            "\n  ", [leave_out if remaining else "None of the schedule's faults can run on these hosts.", permission]
        )
        message = _one_per_line([f"schedule: {refusal}" for refusal in refusals])
        raise UsageError(message, remedy=remedy)
    if together := conflicts(_fault_types_of(schedule), power_capabilities(plan)):
        raise UsageError(
            "\n".join(together), remedy=Message("Exclude one of these fault types with ", Option("faults"), ".")
        )
    for version in releases.versions_in(schedule.faults):
        releases.system_at(plan, ensemble, version)
    return FilteredSchedule(schedule, left_out)


def check_roles(plan: Plan, system: System, schedule: Schedule) -> None:
    """Raises UsageError if the schedule does not fit the cluster's roles, hosts or membership.

    For example, a fault may target a role that the system does not have, name an unknown host, or make a
    membership change that is impossible.
    """
    where = written_schedule.name_of(plan.nemesis.schedule)
    if reasons := {fault.id: why for fault in schedule.faults if (why := why_no_change(plan, system, fault))}:
        raise UsageError(
            _one_per_line([f"{where}: {fault}: {why}" for fault, why in reasons.items()]),
            remedy="Change or remove these faults.",
        )
    roles = roles_of(plan, system)
    if (
        mistakes := missing_roles(plan, system, schedule)
        + schedule.unknown_hosts(roles.hosts)
        + schedule.unwatched(roles)
    ):
        others = " or ".join(system.profile().election.usual_targets)
        # The prefix tells a host from a symbolic target with the same name.
        names = [target_lists.HOST_PREFIX + name if name in TARGETS else name for name in service_hosts(plan, system)]
        raise UsageError(
            _one_per_line([f"{where}: {wrong.fault}: {wrong.message}" for wrong in mistakes]),
            remedy=f"Remove these faults, or give them another target, such as {others}."
            + (f" The services are: {', '.join(names)}." if names else ""),
        )
    if reasons := impossible_faults(plan, schedule):
        raise UsageError(
            _one_per_line([f"{where}: {fault}: {why}" for fault, why in reasons.items()]),
            remedy="Change the order or the targets of these faults (see docs/membership.md).",
        )


def _one_per_line(mistakes: list[str]) -> str:
    """Lists the first mistakes of a schedule, and counts the rest. A generated file can have thousands."""
    listed, rest = mistakes[: written_schedule.PROBLEMS_MAX], mistakes[written_schedule.PROBLEMS_MAX :]
    if rest:
        listed.append(f"and {len(rest)} more errors")
    return "\n".join(listed)


def missing_roles(plan: Plan, system: System, schedule: Schedule) -> list[Mistake]:
    """Returns a Mistake for each target or shape in the schedule that needs a role which none of the hosts has."""
    roles = roles_of(plan, system)
    coordinators = len(roles.coordinators)
    if not coordinators and system.profile().provisional:
        coordinators = len(roles.services)  # until the first boot, any service may turn out to be a coordinator
    stores, replication = len(roles.servers) - len(roles.contenders), system.profile().replication
    has_store_leader = bool(roles.contenders) or not replication or replication.holds_lock
    return schedule.missing_roles(stores, len(roles.contenders), coordinators, has_store_leader)


def impossible_faults(plan: Plan, schedule: Schedule) -> dict[str, str]:
    """Maps the ID of each fault that is impossible, given the membership at that point, to the reason."""
    roles = roles_of(plan, system_of(plan))
    return membership_validation.impossible(
        schedule.faults, len(host_names(plan)), roles.servers, services=roles.services
    )


def why_no_change(plan: Plan, system: System, fault: FaultSpec) -> str | None:
    """Returns why the system cannot make the fault's membership change, or None if it can or the fault makes none."""
    if not FAULT_TYPES[fault.type].changes_members:
        return None
    if why := why_fixed_members(plan, system):
        return why
    name, rules = system.profile().name, system.server(host_names(plan)[0]).membership
    assert rules is not None
    if (join := fault.params.get("join")) and join not in rules.joins_as:
        return f"a server cannot join {name} as a {join}; omit `join`"
    reuses_host = fault.params.get("onto") == SAME or fault.targets == REMOVED
    if reuses_host and not rules.same_host:
        return f"{name} cannot reuse the host of a removed server; use a spare host"
    return None


def check_latency(plan: Plan, capabilities: Capabilities) -> None:
    """Raises UsageError if the plan adds network latency, and a host cannot delay packets."""
    reasons = {
        host: FAULT_TYPES[latency.FAULT_TYPE].why_not(own)
        for host, own in capabilities.items()
        if plan.nemesis.latency_s
    }
    if lines := [f"cannot add latency on {host}: {why}" for host, why in reasons.items() if why]:
        raise UsageError("\n".join(lines), remedy=Message("Omit ", Option("latency_s"), ", or use other hosts."))


def _refuse_impossible_fault_types(plan: Plan, capabilities: Capabilities, other_roles: Collection[str]) -> None:
    """Raises UsageError if the plan asks for a fault type that a host does not support.

    If some hosts have `other_roles` than server, a server fault only has to be supported by one of the two groups.
    """
    roles = [
        {name: own for name, own in capabilities.items() if (name in other_roles) == side} for side in (True, False)
    ]
    why = [
        f"cannot inject {fault_type} on {name}: {reason}"
        for fault_type in dict.fromkeys(plan.nemesis.faults)
        if FAULT_TYPES[fault_type].shaped or not any(role and _possible(fault_type, role) for role in roles)
        for name, of_host in capabilities.items()
        if (reason := FAULT_TYPES[fault_type].why_not(of_host))
    ]
    if why:
        raise UsageError("\n".join(why), remedy=Message("Remove these fault types from ", Option("faults"), "."))


def generate(plan: Plan, system: System, capabilities: set[str], ensemble: Ensemble | None = None) -> FilteredSchedule:
    """Generates a schedule from the plan's seed, assuming that every host has `capabilities`. Raises UsageError."""
    return _generate(plan, system, dict.fromkeys(host_names(plan), capabilities), ensemble or ensemble_of(plan))


def _generate(plan: Plan, system: System, capabilities: Mapping[str, set[str]], ensemble: Ensemble) -> FilteredSchedule:
    """Generates a schedule from the plan's seed, and drops the faults that exceed its limits. Raises UsageError.

    `capabilities` maps each host to the names of its available back ends.
    """
    capabilities = _capabilities_for_generator(plan, system, capabilities)
    try:
        generated = rules_of(system).schedules(plan).generate(capabilities, run_op_value(plan, system, ensemble))
    except TooShort as error:
        why = f"\n{run_length.explanation(plan, system)}" if run_length.is_too_slow(plan, system) else ""
        remedy = "If you use a plan, the time limit is `limit_s` under [time]."
        raise UsageError(f"{error}{why}", where=Option("time_limit_s"), remedy=remedy) from None
    except ScheduleError as error:
        raise UsageError(str(error)) from None
    generated = _for_system(generated, system, next(iter(capabilities)))
    schedule, _ = _within_limits(plan, generated)
    if generated.faults and not schedule.faults:
        raise UsageError(
            Message("every generated fault exceeds the limits set by ", Option("max_down"), " and ", Option("never")),
            remedy=Message("Relax the limits, or pass a ", Option("schedule"), " whose faults stay within them."),
        )
    return FilteredSchedule(schedule, _left_out(generated, schedule))


def _available_backends(capabilities: Capabilities) -> dict[str, set[str]]:
    """Returns the names of the available back ends for each host."""
    return {host: {name for name, why in own.items() if not why} for host, own in capabilities.items()}


def _capabilities_for_generator(
    plan: Plan, system: System, capabilities: Mapping[str, set[str]]
) -> dict[str, set[str]]:
    """Returns the capabilities without the back ends that move a server's data, unless the plan asks for them."""
    is_asked = plan.nemesis.faults or plan.nemesis.campaign_faults
    backends = backends_of(plugins_of(plan, system)).values()
    moving = {backend.name for backend in backends if backend.prepare and not is_asked}
    return {host: own - moving for host, own in capabilities.items()}


def scenarios(plan: Plan, system: System, ensemble: Ensemble, capabilities: Capabilities) -> dict[str, str]:
    """Maps each scenario to what it would need, or to "" if the plan can generate it. Raises ScheduleError."""
    impossible = impossible_fault_types(system, _of_servers(capabilities, ensemble), plugins_of(plan, system))
    context = generator_context(plan, system, ensemble, capabilities)
    lacks = {name: each.why_not(context) for name, each in scenarios_of(context.plugins).items() if each.suits(context)}
    return {name: _describe_lack(lack, impossible) if lack else "" for name, lack in lacks.items()}


def generator_context(plan: Plan, system: System, ensemble: Ensemble, capabilities: Capabilities) -> Context:
    """Returns what the schedule generator would know about a run of this plan. Raises ScheduleError.

    The run's length is not known yet, so it has the DNS answers whose effect lasts no longer than a long fault.
    """
    present = _capabilities_for_generator(plan, system, _available_backends(_of_servers(capabilities, ensemble)))
    run = run_op_value(plan, system, ensemble)
    costs_s = generated_schedule.allowances_s(parse_run(run))
    answers = [answer for answer, cost_s in costs_s.items() if cost_s <= LONG_MAX_S]
    return rules_of(system).schedules(plan).context(present, run)._replace(answers=answers)


def _describe_lack(lack: Impossible, impossible: Mapping[str, str]) -> str:
    """Returns a phrase that says what a scenario needs. `impossible` maps unsupported fault types to the reason."""
    if unused := [fault_type for fault_type in lack.fault_types if fault_type not in impossible]:
        return needs_enabling(unused[0])
    return (
        f"needs {lack.fault_types[0]}, but {impossible[lack.fault_types[0]]}" if lack.fault_types else f"needs {lack}"
    )


def describe_generation(plan: Plan, system: System, ensemble: Ensemble, capabilities: Capabilities) -> dict[str, Any]:
    """Returns the `run` op's fields that list the possible scenarios, and the impossible scenarios and fault types."""
    lacks = scenarios(plan, system, ensemble, capabilities)
    fields = {
        "impossible_faults": impossible_usual_fault_types(plan, system, _of_servers(capabilities, ensemble)),
        "scenarios": {name: [sign.key for sign in SCENARIOS[name].shows] for name, why in lacks.items() if not why},
        "impossible_scenarios": {name: why for name, why in lacks.items() if why},
    }
    return {name: field for name, field in fields.items() if field}


def _left_out(whole: Schedule, part: Schedule) -> str:
    """Returns a comma-separated list of the faults that are in `whole` but not in `part`, by ID and type."""
    kept = {fault.id for fault in part.faults}
    return ", ".join(f"{fault.id} {fault.type}" for fault in whole.faults if fault.id not in kept)


def _for_system(generated: Schedule, system: System, host: str) -> Schedule:
    """Returns the generated schedule with its system-specific parameters filled in: ports and upgrade versions."""
    rng, faults, version = random.Random(f"ports {generated.seed}"), [], ""
    for fault in generated.faults:
        params = dict(fault.params)
        if "port" in params:
            params["port"] = rng.choice(_peer_ports(system, fault.type))
        if RELEASES in FAULT_TYPES[fault.type].backends:
            params["version"] = version = version or _next_release(system, host, fault.type)
        faults.append(replace(fault, params=params))
    return replace(generated, faults=tuple(faults))


def _peer_ports(system: System, fault_type: str) -> list[int]:
    """Returns the ports on which the servers talk to each other. Raises UsageError if none are known."""
    if ports := [port.number for port in system.profile().ports if port.peers]:
        return ports
    raise UsageError(
        f"{fault_type}: the ports that the servers use to talk to each other are unknown",
        remedy=Message("Pass a ", Option("schedule"), " that specifies the port."),
    )


def _next_release(system: System, host: str, fault_type: str) -> str:
    """Returns the version that follows the system's current one. Raises UsageError if it cannot be upgraded."""
    if why := mixed.why_no_upgrade(system, host):
        raise UsageError(f"{fault_type}: {why}", remedy=Message("Remove this fault type from ", Option("faults"), "."))
    profile = system.profile()
    version = profile.settings.get("version", "")
    own = services.unwrapped(system)
    versions = list(own.releases() if version and isinstance(own, Versioned) else ())
    if version in versions[:-1]:
        return versions[versions.index(version) + 1]
    raise UsageError(
        f"{fault_type}: Onethrone knows no release newer than {profile.title or profile.name}",
        remedy=Message(
            "Start with an earlier release (",
            Option("system"),
            " NAME@VERSION), or pass a ",
            Option("schedule"),
            " that specifies the version.",
        ),
    )


def over_limits(plan: Plan, schedule: Schedule) -> dict[str, str]:
    """Maps the ID of each fault in the schedule that would exceed the plan's limits to the reason."""
    return _within_limits(plan, schedule)[1]


def _within_limits(plan: Plan, schedule: Schedule) -> tuple[Schedule, dict[str, str]]:
    """Returns the schedule without the faults that exceed the plan's limits, and the reason for each by fault ID."""
    limits = limits_of(plan)
    if limits == NO_LIMITS:
        return schedule, {}
    roles = roles_of(plan, system_of(plan))
    return within(
        schedule,
        limits,
        replace(roles, servers=host_names(plan), spares=tuple(spares_of(plan.hosts)), clients=(), proxies=()),
    )


def run_op_value(plan: Plan, system: System, ensemble: Ensemble, upgrades: Sequence[System] = ()) -> dict[str, Any]:
    """Builds the value of the `run` op for this plan. `upgrades` are the system's other releases in this run."""
    profiles = [release.profile() for release in (system, *upgrades)]
    profile = mixed.weakest_of(profiles) if upgrades else profiles[0]
    # The plan's failover deadline is for the election under test. If that is not the servers', they keep their own.
    enforced = [profile.election.failover_guarantee] if plan.deadlines.convergence_s else []
    deadlines = {"convergence_s": plan.deadlines.convergence_s} if "convergence" in enforced else {}
    deadlines["stepping_down_s"] = plan.deadlines.stepping_down_s
    own_deadlines = {name: deadline_s for name, deadline_s in deadlines.items() if deadline_s}
    own_deadlines |= {name: limit for name in LIMITS if (limit := getattr(plan.limits, name)) is not None}
    value = run_value(plan.name, plan.seed, system, ensemble, own_deadlines, profile=profile, enforced=enforced)
    sids = {host: node.sid for host, node in ensemble.nodes.items()}
    value["ensemble"] |= services.service_entries(system, sids, list(service_hosts(plan, system).values()))
    if upgrades:
        value["upgrades"] = [dict(profile.settings) for profile in profiles[1:]]
    value["known_limits"] += msgspec.to_builtins(list(plan.known_limits or ()))
    if policy := msgspec.to_builtins(warning_policy.of_plan(plan)):
        value["warning_policy"] = policy
    if lowered := low_thresholds(plan):
        value["low_thresholds"] = lowered
    for activity in activities_of(plan, system):
        value |= activity.run_fields()
    if plan.guarantees:
        value["promises"] = {custom.name_of(reference): reference for reference in plan.guarantees}
    _add_workload(value, plan, profile)
    if "convergence_s" not in own_deadlines:
        value = speedup.with_allowance(value, plan)
    stated = deadlines | {"client_timeout_s": plan.workload.deadline_s}
    value = latency.with_latency(value, plan.nemesis, [name for name, deadline_s in stated.items() if deadline_s])
    if plan.time.speedup > 1:
        own = plan.with_key(speedup.KEY, 1.0)
        value = _with_own_deadlines(value, run_op_value(own, system_of(own, ensemble), ensemble), plan.time.speedup)
    value["lease_s"] = plan.nemesis.heal_after_s  # the name that histories have always had
    value = rules_of(system).amend_run_op(value, plan, ensemble)
    return with_plugins(value, {*plugins_of(plan), *profile.plugins}, profile.clients)


def _add_workload(value: dict[str, Any], plan: Plan, profile: Profile) -> None:
    """Records the workload in the `run` op, and which guarantees it cannot check."""
    if plan.workload.custom_client:
        value |= _custom_workload_fields(plan, profile, value)
    elif plan.workload.is_default and profile.clients is not None:
        value["client_timeout_s"] = speedup.client_timeout_s(plan)
    elif plan.workload.is_default and profile.why_locked_out:
        value["locked_out"] = profile.why_locked_out
    if not plan.workload.is_default:
        of_clients = [name for name in client_guarantees() if name != "availability" or not plan.workload.custom_client]
        value["unjudged"] += [name for name in of_clients if not (name in value["unjudged"] or catalog.is_opt_in(name))]
        value["claimed"] = [guarantee for guarantee in value.get("claimed", ()) if guarantee not in of_clients]
        value["why"] |= dict.fromkeys(of_clients, "the system's default workload did not run")


def _custom_workload_fields(plan: Plan, profile: Profile, value: dict[str, Any]) -> dict[str, Any]:
    """Returns the fields of the `run` op that a custom workload sets or overrides.

    A custom workload also enables the `availability` guarantee for a system that has no clients of its own.
    """
    table = plan.workload
    fields: dict[str, Any] = {"workload": table.custom_client, "client_timeout_s": table.deadline_s or CLIENT_TIMEOUT_S}
    if table.writes is not None:
        fields["writes"] = list(table.writes)
    if profile.clients is None and "convergence" not in value["unjudged"]:
        fields["unjudged"] = [name for name in value["unjudged"] if name != "availability"]
        fields["why"] = {name: why for name, why in value["why"].items() if name != "availability"}
        fields["leader_reads"] = True  # nothing says that its followers accept writes
    return fields


def _with_own_deadlines(fast: dict[str, Any], own: dict[str, Any], factor: float) -> dict[str, Any]:
    """Returns the `run` op for shortened timeouts, from its values with shortened (`fast`) and normal (`own`) timeouts.

    The longer of each pair of deadlines is enforced. The shortened deadlines are recorded separately.
    """
    names = ("convergence_s", "stepping_down_s")
    fast_deadlines = {name: fast["bounds"][name] for name in names}
    longer = [name for name in (*names, "boot_s", "availability_s") if name in own["bounds"]]
    deadlines = fast["bounds"] | {name: max(fast["bounds"].get(name, 0), own["bounds"][name]) for name in longer}
    return fast | {
        "speedup": factor,
        "bounds": deadlines,
        "fast_bounds": fast_deadlines,
        "why": fast["why"] | own["why"],
    }


def _fault_types_of(schedule: Schedule) -> list[str]:
    """Returns the distinct fault types in the schedule, in order of first use."""
    return list(dict.fromkeys(fault.type for fault in schedule.faults))


def _possible(fault_type: str, capabilities: Capabilities) -> bool:
    """Returns True if every host in `capabilities` supports the fault type."""
    return not any(map(FAULT_TYPES[fault_type].why_not, capabilities.values()))
