"""The schedule of a run on hosts: the one that its plan names, or one drawn from its seed.

Before the run it is refused, or made smaller, where hosts cannot do a fault, where a fault makes no sense for the
system, and where a fault cannot keep to the plan's limits (`nemesis.limits`).
"""

from __future__ import annotations

import random
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import takewhile
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from onethrone.checker import catalog
from onethrone.checker.plural import plural
from onethrone.checker.schema import CLIENT_TIMEOUT_S, LIMITS, RunOp
from onethrone.checker.summary import Untestable
from onethrone.harness import Message, Option, Text, UsageError, joined
from onethrone.harness.hosts import clock_permission
from onethrone.harness.plan import custom, generated_schedule, latency, run_length, speedup, written_schedule
from onethrone.harness.plan.checks import (
    MIN_PARTICIPANTS,
    has_changing_members,
    in_every_role,
    why_fixed_members,
    why_no_membership,
)
from onethrone.harness.plan.hosts import spares_of
from onethrone.harness.plan.schema import (
    Plan,
    ensemble_of,
    host_names,
    hosts_of_services,
    low_thresholds,
    roles_of,
    service_hosts,
    system_of,
)
from onethrone.harness.results.run_op import client_guarantees, run_value
from onethrone.harness.runs.elections import rules_of
from onethrone.harness.runs.servers import releases
from onethrone.harness.systems import mixed, services
from onethrone.harness.systems.interface import (
    Ensemble,
    Profile,
    System,
    Versioned,
)
from onethrone.nemesis import member_rounds, membership_validation, target_lists
from onethrone.nemesis.fault_types.backends import CLIENTS, DATA_COPY, DATA_DIR, MEMBERS, RELEASES, RESOLVER, STEP_DOWN
from onethrone.nemesis.fault_types.data import COPIES_MAX, copy_times
from onethrone.nemesis.fault_types.members import SAME, MembershipFaultType
from onethrone.nemesis.faults import BACKENDS, FAULT_TYPES, Fault, conflicts
from onethrone.nemesis.limits import NO_LIMITS, Limits, within
from onethrone.nemesis.scenarios import SCENARIOS
from onethrone.nemesis.schedule import Mistake, Schedule, ScheduleError, TooShort
from onethrone.nemesis.script import Impossible
from onethrone.nemesis.targets import REMOVED, TARGETS

OVERHEAD_S = 12.0
"""Seconds that a run usually needs to set up its hosts, start its servers, collect their logs, and be judged."""

Capabilities = Mapping[str, Mapping[str, str]]
"""By host and capability: "", or why it is not there."""


class UnsupportedFaults(UsageError):
    """The hosts or the system cannot do some faults of a schedule.  `reasons` says why, by kind."""

    def __init__(self, message: Text, *, remedy: Text, reasons: Mapping[str, str]) -> None:
        super().__init__(message, remedy=remedy)
        self.reasons = dict(reasons)


class FilteredSchedule(NamedTuple):
    """A schedule, and what had to be left out of it, as text."""

    schedule: Schedule
    left_out: str = ""


def limits_of(plan: Plan) -> Limits:
    """What the faults of a run may hit."""
    return Limits(plan.nemesis.max_down, plan.nemesis.never)


def load_schedule(plan: Plan) -> tuple[Schedule | None, str]:
    """The plan's schedule, if it names one, less the kinds of fault that it leaves out, and a list of these.

    Raises UsageError, also where it cannot keep to the plan's limits.
    """
    if not plan.nemesis.schedule:
        return None, ""
    schedule = _read_schedule(plan)
    if plan.nemesis.repeat == "times":
        schedule = generated_schedule.by_times(schedule, written_schedule.name_of(plan.nemesis.schedule))
    fault_types = plan.nemesis.faults or tuple(FAULT_TYPES)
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
    if together := conflicts(_fault_types_of(schedule)):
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
    """The plan with as many spare hosts as its schedule needs.  Raises UsageError if it names too few hosts.

    Of hosts that exist, each spare is one member fewer.  So their number grows one by one until it is enough.  A drawn
    schedule makes do with those that there are.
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
    """0 if the run will refuse its schedule anyway."""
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
    """How many of these hosts, counted from the last, include all that join by name before any server has left."""
    fault_types = [(FAULT_TYPES[fault.type], fault.targets) for fault in schedule.faults]
    changes = [
        (fault_type, targets) for fault_type, targets in fault_types if isinstance(fault_type, MembershipFaultType)
    ]
    named = {target_lists.host_of(targets) for _, targets in takewhile(lambda one: not one[0].removes, changes)}
    return next((len(hosts) - index for index, host in enumerate(hosts) if host in named), 0)


def may_change_members(plan: Plan, schedule: Schedule | None) -> bool:
    """The value of `Ensemble.changes_members`.  `schedule` is the plan's, unless it is drawn or the cluster is live."""
    fault_types = plan.nemesis.faults if schedule is None else [fault.type for fault in schedule.faults]
    return plan.hosts.spares is not None or any(FAULT_TYPES[fault_type].changes_members for fault_type in fault_types)


def _read_schedule(plan: Plan) -> Schedule:
    hosts = _known_hosts(plan)
    return written_schedule.load(
        Path(plan.nemesis.schedule), hosts, plan.seed, hosts_of_services(plan) if hosts else {}
    )


def _known_hosts(plan: Plan) -> tuple[str, ...]:
    try:
        return host_names(plan)
    except UsageError:  # the plan of a simulated run, or one that is only being shown
        return ()


def weaknesses(plan: Plan) -> Iterator[str]:
    """Warnings about the parts of the plan's schedule that cannot prove anything.  A wrong schedule has none."""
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
        yield from rules_of(system).weaknesses(schedule, run_op_value(plan, system, ensemble_of(plan)))


def usable_capabilities(of_hosts: Capabilities, system: System, plan: Plan | None = None) -> dict[str, dict[str, str]]:
    """The hosts' capabilities, without those that no fault can use on this system.

    Some capabilities are the system's as well: its leader can be asked to step down, its data is in a folder of its
    own.  With a `plan`, the hosts of its services may be among them.
    """
    servers, system = system, _with_services(plan, system) if plan else system
    system_name, candidates = system.profile().name, system.profile().candidates
    uses_names = any(server.hostname or server.aliases for server in map(system.server, of_hosts))
    by_address = f"{system_name} identifies its servers by address, not by DNS name"
    capabilities = {}
    for name, of_host in of_hosts.items():
        server = system.server(name)
        unsupported = server.unsupported_faults
        needed = {
            backend
            for fault_type in FAULT_TYPES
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
            why = "a candidate has no data directory" if name in candidates else why
            own = {backend.name: why for backend in BACKENDS.values() if backend.needs_data_dir}
        elif why := services.why_no_data_faults(server):
            own = {backend.name: why for backend in BACKENDS.values() if backend.needs_data_dir}
        own[STEP_DOWN.name] = "" if server.step_down else f"{system_name} has no way to ask its leader to step down"
        own[CLIENTS.name] = _why_no_clients(system, name, plan or Plan())
        own[RELEASES.name] = mixed.why_no_upgrade(servers, name)
        own[MEMBERS.name] = why_no_membership(system, name)
        own |= {} if uses_names else {RESOLVER.name: of_host.get(RESOLVER.name) or by_address}
        capabilities[name] = {**of_host, **own, **refused}
    return capabilities


def _with_services(plan: Plan, system: System) -> System:
    return services.WithServices(system, list(service_hosts(plan, system).values()))


def _of_servers(capabilities: Capabilities, ensemble: Ensemble) -> Capabilities:
    """Without those of services.  A storm gives them only faults that need no more than a server's host can do."""
    return {host: own for host, own in capabilities.items() if host in ensemble.nodes}


def _why_no_clients(system: System, host: str, plan: Plan) -> str:
    if host in system.profile().candidates:
        return "a candidate has no clients"
    if not plan.workload.is_default:
        return "" if plan.workload.custom_client else "the run has no workload"
    return "" if system.profile().clients else f"{system.profile().name} has no clients ([clients] in a system file)"


def usual_fault_types(system: System, has_spares: bool = False) -> list[str]:
    """The kinds that a schedule for this system is drawn from if none are asked for."""
    return generated_schedule.usual_fault_types(system.profile(), has_spares)


def impossible_fault_types(system: System, capabilities: Capabilities) -> dict[str, str]:
    """The kinds of fault that no schedule is drawn with, each with the reason.  `capabilities` are the usable ones."""
    by_host = {
        host: {name: why for name, fault_type in FAULT_TYPES.items() if (why := fault_type.why_not(of_host))}
        | dict(system.server(host).unsupported_faults)
        for host, of_host in capabilities.items()
    }
    of_links = {
        fault_type: why
        for own in by_host.values()
        for fault_type, why in own.items()
        if fault_type in FAULT_TYPES and FAULT_TYPES[fault_type].shaped
    }
    return of_links | in_every_role(system, by_host)  # a link has ends on hosts of both roles


def perfect_capabilities(hosts: Iterable[str], system: System) -> dict[str, dict[str, str]]:
    """The usable capabilities of hosts that lack nothing."""
    return usable_capabilities({host: dict.fromkeys(BACKENDS, "") for host in hosts}, system)


def impossible_usual_fault_types(plan: Plan, system: System, capabilities: Capabilities) -> dict[str, str]:
    """The usual kinds that the plan's schedule cannot have.  A kind that a plan asks for is refused instead."""
    impossible = {} if plan.nemesis.schedule or plan.nemesis.faults else impossible_fault_types(system, capabilities)
    return {fault_type: impossible[fault_type] for fault_type in usual_fault_types(system) if fault_type in impossible}


def lost_on_hosts(plan: Plan, system: System, ensemble: Ensemble, capabilities: Capabilities) -> list[str]:
    """The usual kinds that these hosts cannot do although others could, in one line for each reason."""
    anywhere = impossible_usual_fault_types(plan, system, perfect_capabilities(ensemble.nodes, system))
    here = impossible_usual_fault_types(plan, system, _of_servers(capabilities, ensemble))
    return Untestable({fault_type: why for fault_type, why in here.items() if fault_type not in anywhere}).reasons


def untestable(plan: Plan, system: System, ensemble: Ensemble) -> Untestable:
    """What a run of this plan cannot test, even on hosts that lack nothing.  Nothing, if that is not known yet."""
    if system.profile().provisional:
        return Untestable()
    run = msgspec.convert(run_op_value(plan, system, ensemble), RunOp)
    run.impossible_faults = impossible_usual_fault_types(plan, system, perfect_capabilities(ensemble.nodes, system))
    return Untestable.of(run)


def choose(
    plan: Plan, system: System, ensemble: Ensemble, capabilities: Capabilities, fixed_schedule: Schedule | None
) -> FilteredSchedule:
    """The schedule that is given, or one drawn from the seed.  Raises UsageError if a host cannot do a fault of it."""
    profile = system.profile()
    if fixed_schedule is None:
        of_servers = _of_servers(capabilities, ensemble)
        _refuse_impossible_fault_types(plan, of_servers, profile.candidates)
        schedule, left_out = _generate(plan, system, _present(of_servers), ensemble)
    else:
        check_roles(plan, system, fixed_schedule)
        schedule, left_out = fixed_schedule.for_lease(profile.lease_time_s), ""
    view, whole = roles_of(plan, system), _with_services(plan, system)
    inapplicable = {
        fault_type: why
        for name in capabilities
        for fault_type, why in whole.server(name).unsupported_faults.items()
        if name in schedule.hosts_exposed(fault_type, view)
    }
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
        lacking = {
            fault_type: why
            for fault_type in _fault_types_of(schedule)
            for host in sorted(schedule.hosts_exposed(fault_type, view).intersection(capabilities))
            if (why := FAULT_TYPES[fault_type].why_not(capabilities[host]))
        }
        message = "\n".join(f"schedule: {refusal}" for refusal in refusals)
        raise UnsupportedFaults(message, remedy=remedy, reasons=lacking | inapplicable)
    if together := conflicts(_fault_types_of(schedule)):
        raise UsageError(
            "\n".join(together), remedy=Message("Exclude one of these fault types with ", Option("faults"), ".")
        )
    for version in releases.versions_in(schedule.faults):
        releases.system_at(plan, ensemble, version)
    return FilteredSchedule(schedule, left_out)


def check_roles(plan: Plan, system: System, schedule: Schedule) -> None:
    """Raises UsageError if the schedule aims at candidates or at a store, and the system has none; or at no host.

    Likewise for a change of members that the system cannot make.
    """
    where = written_schedule.name_of(plan.nemesis.schedule)
    if reasons := {fault.id: why for fault in schedule.faults if (why := why_no_change(plan, system, fault))}:
        raise UnsupportedFaults(
            "\n".join(f"{where}: {fault}: {why}" for fault, why in reasons.items()),
            remedy="Change or remove these faults.",
            reasons={fault.type: reasons[fault.id] for fault in schedule.faults if fault.id in reasons},
        )
    roles = roles_of(plan, system)
    if (
        mistakes := missing_roles(plan, system, schedule)
        + schedule.unknown_hosts(roles.hosts)
        + schedule.unwatched(roles)
    ):
        others = " or ".join(system.profile().election.usual_targets)
        names = [target_lists.HOST_PREFIX * (name in TARGETS) + name for name in service_hosts(plan, system)]
        raise UsageError(
            "\n".join(f"{where}: {wrong.fault}: {wrong.message}" for wrong in mistakes),
            remedy=f"Remove these faults, or give them another target, such as {others}."
            + (f" The services are: {', '.join(names)}." if names else ""),
        )
    if reasons := impossible_faults(plan, schedule):
        raise UsageError(
            "\n".join(f"{where}: {fault}: {why}" for fault, why in reasons.items()),
            remedy="Change the order or the targets of these faults (see docs/membership.md).",
        )


def missing_roles(plan: Plan, system: System, schedule: Schedule) -> list[Mistake]:
    """A mistake for each target or shape that needs a role which no host of the plan has."""
    roles = roles_of(plan, system)
    coordinators = len(
        roles.coordinators or (roles.services if system.profile().provisional else ())
    )  # a first boot knows
    stores, replication = len(roles.servers) - len(roles.candidates), system.profile().replication
    return schedule.missing_roles(
        stores, len(roles.candidates), coordinators, not replication or replication.holds_lock
    )


def impossible_faults(plan: Plan, schedule: Schedule) -> dict[str, str]:
    """By id, why a fault is impossible on the plan's hosts because of who is a member by then."""
    roles = roles_of(plan, system_of(plan))
    return membership_validation.impossible(
        schedule.faults, len(host_names(plan)), roles.servers, services=roles.services
    )


def why_no_change(plan: Plan, system: System, fault: Fault) -> str:
    """Why the system cannot make this change of members; empty if it can, or if the fault is none."""
    if not FAULT_TYPES[fault.type].changes_members:
        return ""
    if why := why_fixed_members(plan, system):
        return why
    name, rules = system.profile().name, system.server(host_names(plan)[0]).membership
    assert rules is not None
    if (join := fault.params.get("join")) and join not in rules.joins_as:
        return f"a server cannot join {name} as a {join}; omit `join`"
    reuses_host = fault.params.get("onto") == SAME or fault.targets == REMOVED
    if reuses_host and not rules.same_host:
        return f"{name} cannot reuse the host of a removed server; use a spare host"
    return ""


def check_latency(plan: Plan, capabilities: Capabilities) -> None:
    """Raises UsageError if the plan has a latency, and a host cannot delay packets."""
    reasons = {
        host: FAULT_TYPES[latency.FAULT_TYPE].why_not(own)
        for host, own in capabilities.items()
        if plan.nemesis.latency_s
    }
    if lines := [f"cannot add latency on {host}: {why}" for host, why in reasons.items() if why]:
        raise UsageError("\n".join(lines), remedy=Message("Omit ", Option("latency_s"), ", or use other hosts."))


def _refuse_impossible_fault_types(plan: Plan, capabilities: Capabilities, candidates: Collection[str]) -> None:
    """Raises UsageError for kinds that are asked for and that a host cannot do, with its reason.

    With a lease, it is enough that all candidates can do a fault of servers, or all servers of the store.
    """
    roles = [
        {name: own for name, own in capabilities.items() if (name in candidates) == side} for side in (True, False)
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
    """A schedule from the plan's seed, of faults that hosts with these capabilities can do.  Raises UsageError."""
    return _generate(plan, system, dict.fromkeys(host_names(plan), capabilities), ensemble or ensemble_of(plan))


def _generate(plan: Plan, system: System, capabilities: Mapping[str, set[str]], ensemble: Ensemble) -> FilteredSchedule:
    """`capabilities` are by host."""
    capabilities = _capabilities_for_generator(plan, capabilities)
    try:
        generated = rules_of(system).generate(plan, capabilities, run_op_value(plan, system, ensemble), limits_of(plan))
    except TooShort as error:
        where = Message(Option("time_limit_s"), " (in a plan, [time] limit_s)")
        why = f"\n{run_length.explanation(plan, system)}" if run_length.is_too_slow(plan, system) else ""
        raise UsageError(f"{error}{why}", where=where) from None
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


def _present(capabilities: Capabilities) -> dict[str, set[str]]:
    return {host: {name for name, why in own.items() if not why} for host, own in capabilities.items()}


def _capabilities_for_generator(plan: Plan, capabilities: Mapping[str, set[str]]) -> dict[str, set[str]]:
    """A back end that moves the server's data is only for kinds that are asked for."""
    moving = {backend.name for backend in BACKENDS.values() if backend.prepare and not plan.nemesis.faults}
    return {host: own - moving for host, own in capabilities.items()}


def scenarios(plan: Plan, system: System, ensemble: Ensemble, capabilities: Capabilities) -> dict[str, str]:
    """By scenario, "" if the plan's storm can draw it, or else what would make it possible.  Raises ScheduleError."""
    capabilities = _of_servers(capabilities, ensemble)
    present, impossible = (
        _capabilities_for_generator(plan, _present(capabilities)),
        impossible_fault_types(system, capabilities),
    )
    lacks = rules_of(system).scenarios(plan, present, run_op_value(plan, system, ensemble))
    return {name: _describe_lack(lack, impossible) if lack else "" for name, lack in lacks.items()}


def _describe_lack(lack: Impossible, impossible: Mapping[str, str]) -> str:
    if unused := [fault_type for fault_type in lack.fault_types if fault_type not in impossible]:
        return f"needs the fault type {unused[0]} to be enabled"
    return (
        f"needs {lack.fault_types[0]}, but {impossible[lack.fault_types[0]]}" if lack.fault_types else f"needs {lack}"
    )


def describe_generation(plan: Plan, system: System, ensemble: Ensemble, capabilities: Capabilities) -> dict[str, Any]:
    """The fields of the op `run` that say what a drawn schedule could have, and what not."""
    lacks = scenarios(plan, system, ensemble, capabilities)
    fields = {
        "impossible_faults": impossible_usual_fault_types(plan, system, _of_servers(capabilities, ensemble)),
        "scenarios": {name: [sign.key for sign in SCENARIOS[name].shows] for name, why in lacks.items() if not why},
        "impossible_scenarios": {name: why for name, why in lacks.items() if why},
    }
    return {name: field for name, field in fields.items() if field}


def _left_out(whole: Schedule, part: Schedule) -> str:
    kept = {fault.id for fault in part.faults}
    return ", ".join(f"{fault.id} {fault.type}" for fault in whole.faults if fault.id not in kept)


def _for_system(generated: Schedule, system: System, host: str) -> Schedule:
    """The schedule, with the parameters that only the system can give: its ports, and its next release."""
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
    if ports := [port.number for port in system.profile().ports if port.peers]:
        return ports
    raise UsageError(
        f"{fault_type}: the ports that the servers use to talk to each other are unknown",
        remedy=Message("Pass a ", Option("schedule"), " that specifies the port."),
    )


def _next_release(system: System, host: str, fault_type: str) -> str:
    if why := mixed.why_no_upgrade(system, host):
        raise UsageError(f"{fault_type}: {why}", remedy=Message("Remove this fault type from ", Option("faults"), "."))
    profile = system.profile()
    version = profile.settings.get("version", "")
    versions = list(system.releases() if version and isinstance(system, Versioned) else ())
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
    """By fault id, why a fault of the schedule cannot keep to the plan's limits."""
    return _within_limits(plan, schedule)[1]


def _within_limits(plan: Plan, schedule: Schedule) -> tuple[Schedule, dict[str, str]]:
    limits = limits_of(plan)
    if limits == NO_LIMITS:
        return schedule, {}
    roles = roles_of(plan, system_of(plan))
    beside = {"services": roles.services, "coordinators": roles.coordinators}
    return within(schedule, limits, host_names(plan), roles.candidates, spares_of(plan.hosts), **beside)


def run_op_value(plan: Plan, system: System, ensemble: Ensemble, upgrades: Sequence[System] = ()) -> dict[str, Any]:
    """The value of the run's op `run`.  `upgrades` are the system's other releases in this run."""
    deadlines = {"convergence_s": plan.deadlines.convergence_s, "stepping_down_s": plan.deadlines.stepping_down_s}
    profiles = [release.profile() for release in (system, *upgrades)]
    profile = mixed.weakest_of(profiles) if upgrades else profiles[0]
    own_deadlines = {name: deadline_s for name, deadline_s in deadlines.items() if deadline_s}
    own_deadlines |= {name: limit for name in LIMITS if (limit := getattr(plan.limits, name)) is not None}
    value = run_value(plan.name, plan.seed, system, ensemble, own_deadlines, profile=profile)
    sids = {host: node.sid for host, node in ensemble.nodes.items()}
    value["ensemble"] |= services.service_entries(system, sids, list(service_hosts(plan, system).values()))
    if upgrades:
        value["upgrades"] = [dict(profile.settings) for profile in profiles[1:]]
    value["known_limits"] += msgspec.to_builtins(list(plan.known_limits or ()))
    if lowered := low_thresholds(plan):
        value["low_thresholds"] = lowered
    if plan.guarantees:
        value["promises"] = {custom.name_of(reference): reference for reference in plan.guarantees}
    if plan.workload.custom_client:
        value |= _custom_workload_fields(plan, profile, value)
    elif plan.workload.is_default and profile.clients is not None:
        value["client_timeout_s"] = speedup.client_timeout_s(plan)
    if not plan.workload.is_default:
        of_clients = [name for name in client_guarantees() if name != "availability" or not plan.workload.custom_client]
        value["unjudged"] += [name for name in of_clients if not (name in value["unjudged"] or catalog.is_opt_in(name))]
        value["claimed"] = [guarantee for guarantee in value.get("claimed", ()) if guarantee not in of_clients]
        value["why"] |= dict.fromkeys(of_clients, "the system's default workload did not run")
    value = speedup.with_allowance(value, plan)
    stated = deadlines | {"client_timeout_s": plan.workload.deadline_s}
    value = latency.with_latency(value, plan.nemesis, [name for name, deadline_s in stated.items() if deadline_s])
    if plan.time.speedup > 1:
        own = plan.with_key(speedup.KEY, 1.0)
        value = _with_own_deadlines(value, run_op_value(own, system_of(own, ensemble), ensemble), plan.time.speedup)
    return value | {"lease_s": plan.nemesis.heal_after_s}  # the name that histories have always had


def _custom_workload_fields(plan: Plan, profile: Profile, value: dict[str, Any]) -> dict[str, Any]:
    """What a custom workload changes in the op `run`.  It brings `availability` to a system without clients."""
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
    """The op `run` of a fast run, from its values at both speeds.  The user's own bounds judge it."""
    names = ("convergence_s", "stepping_down_s")
    fast_deadlines = {name: fast["bounds"][name] for name in names}
    longer = [name for name in (*names, "boot_s", "availability_s") if name in own["bounds"]]
    deadlines = fast["bounds"] | {name: max(fast["bounds"].get(name, 0), own["bounds"][name]) for name in longer}
    if lease := fast.get("lease"):
        fast_deadlines["takeover_s"] = lease["takeover_s"]
        fast = fast | {"lease": lease | {"takeover_s": max(lease["takeover_s"], own["lease"]["takeover_s"])}}
    return fast | {
        "speedup": factor,
        "bounds": deadlines,
        "fast_bounds": fast_deadlines,
        "why": fast["why"] | own["why"],
    }


def _fault_types_of(schedule: Schedule) -> list[str]:
    return list(dict.fromkeys(fault.type for fault in schedule.faults))


def _possible(fault_type: str, capabilities: Capabilities) -> bool:
    return not any(map(FAULT_TYPES[fault_type].why_not, capabilities.values()))
