"""Describes what a run would do, for `onethrone run --dry-run`. Nothing is created, and no host is changed.

Hosts are contacted only to find the servers that already run there, and are then only read. Nothing in an
untrusted plan (`harness.plan.trust`) is executed, even with --trust, so its hosts are never contacted.
"""

from __future__ import annotations

import shlex
import tomllib
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from onethrone.checker.model.extensions import parse_run
from onethrone.checker.text.plural import plural
from onethrone.harness.plan import generated_schedule, run_length, trust
from onethrone.harness.plan.hosts import host_spec
from onethrone.harness.plan.options import NemesisPlan
from onethrone.harness.plan.platform import platform_traits
from onethrone.harness.plan.schedule_rules import usual_length_s
from onethrone.harness.plan.schema import (
    Plan,
    all_hosts,
    events_of,
)
from onethrone.harness.runs import programs
from onethrone.harness.runs.activity import ActivityPreview, activities_of, rules_of
from onethrone.harness.runs.platform import PlatformPreview, check_possible, platform_of
from onethrone.harness.runs.scheduling import run_schedule
from onethrone.harness.systems.interface import (
    Ensemble,
    System,
)
from onethrone.harness.systems.services import describe_service
from onethrone.harness.util.terminal.progress import rounded
from onethrone.nemesis import grudges
from onethrone.nemesis.faults import FAULT_TYPES, FaultSpec
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.schedule import Schedule

RUN = "RUN"
"""The placeholder for the name of the run's folder."""
SETUP_S, HOST_S = 8.0, 1.5
"""The usual seconds before and after the schedule: a fixed part, and a part for each host."""
UNTRUSTED_NOTICE = (
    "This run is untrusted, because you did not create it on this machine. Nothing listed above was executed. To "
    f"execute it, use {trust.OPTION} without --dry-run."
)


class DryRun(NamedTuple):
    """The result of a dry run: the schedule that would be executed, and a description for the user."""

    schedule: Schedule
    text: str


def dry_run(plan: Plan, *, is_untrusted: bool = False, verbose: bool = False) -> DryRun:
    """Returns the schedule that a run of this plan would execute, and a description of everything it would do.

    Args:
        is_untrusted: The plan executes commands, and this user did not create it. This implies `verbose`.
        verbose: List throwaway hosts and generated faults in full, instead of summarizing them.

    Raises:
        UsageError: A real run would be refused, as far as can be told without starting it.
    """
    fixed_schedule, left_out = run_schedule.load_schedule(plan)
    check_possible(plan)
    directory = f"{plan.hosts.directory}/{RUN}"
    preview = platform_of(plan).preview(directory, is_untrusted=is_untrusted)
    system, ensemble = preview.system, preview.ensemble
    run_length.refuse_if_too_slow(plan, system)
    has_own_runner = fixed_schedule is not None and rules_of(system).own_runner(plan, fixed_schedule) is not None
    if fixed_schedule is not None and not has_own_runner:
        generated_schedule.check_events(fixed_schedule, events_of(plan, system), plan.nemesis.schedule)
    if preview.knows_programs:
        programs.require_files(system, ensemble.nodes)
    fault_types = plan.nemesis.faults if fixed_schedule is None else [fault.type for fault in fixed_schedule.faults]
    capabilities = run_schedule.expected_capabilities(plan, system, fault_types)
    if fixed_schedule is not None and has_own_runner:  # what the hosts support does not matter
        run_schedule.check_roles(plan, system, fixed_schedule)
        schedule, over_limits = fixed_schedule.in_units_of(rules_of(system).schedules(plan).time_unit_s), ""
    else:
        schedule, over_limits = run_schedule.choose(plan, system, ensemble, capabilities, fixed_schedule)
    run_op = parse_run(run_schedule.run_op_value(plan, system, ensemble))
    activities = [activity.preview(run_op) for activity in activities_of(plan, system)]
    is_whole = verbose or is_untrusted
    hosts = ["Runs without a lab."] if has_own_runner else _describe_hosts(plan, system, ensemble, is_whole)
    lines = [*_describe_commands(plan, activities, is_untrusted), *hosts]
    lines += [line for activity in activities for line in activity.steps]
    lines += preview.setup_steps
    if not platform_traits(plan).provides_hosts and (is_whole or not host_spec(plan.hosts).provisioned):
        lines += [*_describe_each_host(plan, preview, directory), ""]
    extent = _extent(schedule, ends_early=usual_length_s(plan, system) is not None)
    lines += _describe_schedule(schedule, extent) if is_whole or fixed_schedule else [_sum_up(schedule, extent)]
    lines += _describe_length(plan, system, schedule, activities)
    if left_out or over_limits:
        lines.append(f"Omitted from the schedule: {left_out or over_limits}.")
    is_default_mix = fixed_schedule is None and not plan.nemesis.scenarios
    if is_default_mix and (untried := rules_of(system).schedules(plan).describe_untried(schedule)):
        lines.append(f"{untried.capitalize()}.")
    lines += [f"Note: {line}." for line in system.profile().assumptions]
    lines += [f"{line}." for line in run_length.warnings(plan, system)]
    lines += [f"The run cannot test {line}." for line in run_schedule.untestable(plan, system, ensemble).reasons]
    if plan.nemesis.max_down is not None:
        limit = plural(plan.nemesis.max_down, "server")
        lines.append(f"At most {limit} may be down at a time (--max-down), so each fault waits for servers to rejoin.")
    if fixed_schedule is None:
        lines += _describe_dependence_on_hosts(is_whole)
    if not is_whole:
        lines.append("This was a dry run, so no host was changed. Add -v for details.")
    return DryRun(schedule, "\n".join(lines))


def without_system(plan: Plan, untrusted: trust.Untrusted) -> tuple[Schedule | None, str]:
    """Describes an untrusted plan without loading its system. Returns its schedule, if any, and the description."""
    nemesis = NemesisPlan(schedule=plan.nemesis.schedule)
    hosts = msgspec.structs.replace(plan.hosts, systems={})  # these may be plug-ins, too
    schedule, _ = run_schedule.load_schedule(Plan(seed=plan.seed, hosts=hosts, nemesis=nemesis))
    lines = _describe_unsafe(untrusted.unsafe, untrusted.path.resolve().parent, is_untrusted=True)
    lines.append(
        f"A dry run does not load the system, even with {trust.OPTION}. "
        "It could run any code, as you on this machine and as root on each host."
    )
    if schedule:
        lines += ["", *_describe_schedule(schedule, _extent(schedule, ends_early=False))]
    return schedule, "\n".join(lines)


def _describe_commands(plan: Plan, activities: Sequence[ActivityPreview], is_untrusted: bool) -> list[str]:
    """Lists a plan's commands. Those that an activity describes better are left out, but only from the user's own."""
    document = tomllib.loads(plan.to_toml())
    if not is_untrusted:
        explained = {key for activity in activities for key in activity.explained_keys}
        document = {key: value for key, value in document.items() if key not in explained}
    return _describe_unsafe(trust.unsafe_values(document), Path(), is_untrusted)


def _describe_unsafe(unsafe: list[trust.UnsafeValue], folder: Path, is_untrusted: bool) -> list[str]:
    """Returns the lines that list a plan's commands and other side effects, or [] if it has none."""
    if not unsafe:
        return []
    lines = ["This plan executes commands or has other side effects:", *trust.listing(unsafe, folder)]
    if is_untrusted:
        lines.append(UNTRUSTED_NOTICE)
    return [*lines, ""]


def _describe_hosts(plan: Plan, system: System, ensemble: Ensemble, with_commands: bool) -> Iterator[str]:
    """Yields lines about the hosts that the run would create, including those for services."""
    spec = host_spec(plan.hosts)
    if spec.provisioned:
        spares = f", with {plural(len(ensemble.spares), 'spare host')}" if ensemble.spares else ""
        yield f"Creates {spec.text} on this machine{spares}, and removes the hosts at the end."
    if not platform_traits(plan).manages_servers:
        return
    for service in system.profile().services:
        command = " ".join(service.shell_commands.get("start", "").replace("\\\n", "").split())
        command = f": {command or _one_line(service.argv)}" if with_commands or not spec.provisioned else "."
        what = f": {service.sandbox.traits.title}" if service.sandbox else command
        yield f"An extra host runs {describe_service(service)}{what}"


def _describe_each_host(plan: Plan, preview: PlatformPreview, directory: str) -> Iterator[str]:
    """Yields, for each server host, a heading and lines about what the run would do there."""
    system, ensemble = preview.system, preview.ensemble
    for name in ensemble.nodes:
        yield f"{name}:"
        yield f"  creates the folder {directory}, and removes it at the end"
        silence_s = plan.nemesis.heal_after_s
        yield f"  runs a fault injector as root, which undoes all faults if it loses contact for {silence_s:g} s"
        if preview.knows_programs:
            yield from (f"  {programs.describe(program)}" for program in system.server(name).needed_programs)
        if preview.server_steps:
            yield from preview.server_steps[name]
        else:
            if name in ensemble.spares:
                yield (
                    "  is a spare: the steps below happen only when its server joins, using the membership at that time"
                )
            yield from _describe_server(system, name, first=name == next(iter(ensemble.nodes)))
        if name in plan.nemesis.never:
            yield "  is excluded from all faults (--never)"


def _describe_server(system: System, name: str, *, first: bool) -> Iterator[str]:
    """Yields the lines of a dry run that show how the server on host `name` would be run.

    `first` is True for the first host, the only host that shows the command that prepares the servers.
    """
    server, ports = system.server(name), [str(port.number) for port in system.profile().ports]
    listens = f", which listens on {join_names(ports)}" if ports else ""
    if commands := server.shell_commands:
        what = f"a server as {server.user}{listens}"
        if role := system.profile().host_roles.get(name):
            what = f"a {role} as {server.user}, and restarts it whenever it exits"
        yield f"  starts {what}, using these commands from the system file:"
        yield from (f"    {key}: " + command.replace("\n", "\n        ") for key, command in commands.items())
        return
    yield f"  starts a server as root{listens}: {_one_line(server.argv)}"
    if first and server.prepare:
        yield f"  prepares the servers with: {_one_line(server.prepare)}"
    if server.step_down:
        yield f"  runs this command for the step-down fault: {_one_line(server.step_down)}"


def _one_line(argv: Sequence[str]) -> str:
    """Formats a command as one shell line, with its newlines escaped."""
    return shlex.join(argv).replace("\n", "\\n")


def _extent(schedule: Schedule, *, ends_early: bool) -> str:
    """Returns a phrase such as "12 faults in 60 s". `ends_early` says that the schedule will not use its time limit."""
    faults = plural(len(schedule.faults), "fault")
    if ends_early:
        return faults
    if schedule.limit_s:
        return f"Up to {faults} in {schedule.limit_s:g} s"
    if schedule.waited_s:  # the waits of the original run can be most of its length
        return f"{faults} in about {schedule.expected_s:.0f} s"
    return f"{faults} in {'at least ' if schedule.conditional else ''}{schedule.duration_s:g} s"


def _describe_length(
    plan: Plan, system: System, schedule: Schedule, activities: Sequence[ActivityPreview]
) -> Iterator[str]:
    """Yields lines about how long the whole command takes, and what can make it take longer."""
    total_s = _usual_run_s(plan, system, schedule) + sum(activity.extra_s for activity in activities)
    yield (
        f"The whole run takes about {rounded(total_s)}, and longer if the {platform_traits(plan).hosts_noun} are slow "
        "to start or to recover."
    )
    if schedule.conditional:
        for activity in activities:
            yield from activity.delays


def _usual_run_s(plan: Plan, system: System, schedule: Schedule) -> float:
    """Returns about how long a run takes from its first host to its report, if the system recovers as it should."""
    profile = system.profile()
    schedule_s = usual_length_s(plan, system) or schedule.expected_s
    if not (schedule.limit_s or schedule.waited_s):  # a written schedule does not say how long its failovers take
        schedule_s += profile.timing.detect_s * sum(1 for fault in schedule.faults if fault.until)
    settle_s = profile.replication.settle_s if profile.replication else 0.0
    host_count = len(all_hosts(plan)) + len(profile.services)
    return SETUP_S + HOST_S * host_count + settle_s + schedule_s


def _describe_dependence_on_hosts(with_advice: bool) -> Iterator[str]:
    """Yields lines that say that a generated schedule rests on a guess about the hosts."""
    yield "If the hosts do not support one of these faults, the run generates a different schedule."
    if with_advice:
        yield "To run exactly this schedule, save it with --dry-run --json, and pass the file to --schedule."


def _sum_up(schedule: Schedule, extent: str) -> str:
    """Returns a one-line summary of the schedule: its number of faults, its duration, and its fault types."""
    fault_types = ", ".join(dict.fromkeys(fault.type for fault in schedule.faults))
    return f"{extent}: {fault_types or 'none'}."


def _describe_schedule(schedule: Schedule, extent: str) -> Iterator[str]:
    """Yields one line per fault with its start time, and then explanations of the fault types and shapes."""
    yield f"{extent}, timed from the election of the first leader:"
    id_width = max([4, *(len(fault.id) for fault in schedule.faults)])
    for fault in schedule.faults:
        yield f"  {fault.at_s:6.1f} s  {fault.id:<{id_width}} {describe_fault(schedule, fault)}"
    yield ""
    if scenarios := dict.fromkeys(fault.scenario.partition(".")[0] for fault in schedule.faults if fault.scenario):
        yield from (f"Scenarios: {', '.join(scenarios)}.", "")
    yield from _describe_conditions(schedule)
    for fault_type in dict.fromkeys(fault.type for fault in schedule.faults):
        yield f"{fault_type}: {FAULT_TYPES[fault_type].doc}"
    for shape in dict.fromkeys(fault.shape for fault in schedule.faults if fault.shape):
        yield f"{shape}: {(grudges.SHAPES[shape].__doc__ or '').strip().splitlines()[0]}"


def _describe_conditions(schedule: Schedule) -> Iterator[str]:
    """Yields lines that explain how waits for convergence shift the times, if the schedule has any."""
    if not schedule.conditional:
        return
    yield "These are the earliest start times. Some faults stay active until the cluster converges and stays stable,"
    yield "or until the deadline passes. Each such wait delays all later faults."
    if schedule.until:
        yield "The two recovery phases at the end wait in the same way."
    if schedule.limit_s:
        yield "If the run reaches its time limit, the last faults before the recovery phases are skipped."
    yield ""


def describe_fault(schedule: Schedule, fault: FaultSpec) -> str:
    """Returns a short phrase about what a fault does and for how long, such as "kill (leader) for 3.0 s"."""
    targets = f" ({fault.targets})" if fault.targets else ""
    params = "".join(f", {name} {value}" for name, value in fault.params.items())
    waits = "" if fault.when is None else f', when the server reports "{fault.when.event}"'
    waits += " (later faults wait for this)" if fault.when and fault.when.blocks else ""
    if fault.after and fault.after_s:
        waits += f", {fault.after_s:g} s after the cluster has converged"
    elif fault.after and not fault.until:
        waits += ", once the cluster has converged"
    if fault.for_s is None and FAULT_TYPES[fault.type].changes_members:
        lasts = "permanently"
    elif fault.for_s is None:
        lasts = "until full recovery" if schedule.conditional else f"until {schedule.full_recovery_at_s:g} s"
    elif fault.until:
        lasts = f"until the cluster converges (at least {fault.for_s:.1f} s)"
    else:
        lasts = f"for {fault.for_s:.1f} s"
    return f"{fault.type}{' ' if fault.shape else ''}{fault.shape}{targets} {lasts}{params}{waits}"
