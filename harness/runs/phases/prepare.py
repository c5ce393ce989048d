"""The steps of a run before its servers start: choose the faults, install the programs, and begin the history."""

from __future__ import annotations

import contextlib
import dataclasses
import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from onethrone.checker.analysis.failovers import why_no_deadline
from onethrone.checker.conclusions.insufficient_testing import why_locked_out
from onethrone.checker.conclusions.summary import Untestable
from onethrone.checker.model.extensions import parse_run
from onethrone.checker.model.schema import RunOp
from onethrone.checker.text.plural import plural
from onethrone.harness.plan import latency, run_length
from onethrone.harness.plan.checks import MAX_PATH
from onethrone.harness.plan.file import save
from onethrone.harness.plan.option_steps import PLANNING
from onethrone.harness.plan.platform import platform_traits
from onethrone.harness.plan.schema import (
    Plan,
    all_hosts,
    roles_of,
)
from onethrone.harness.results.folder import RunFolder
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.runs import programs
from onethrone.harness.runs.activity import activities_of, rules_of
from onethrone.harness.runs.cluster import ConnectedHosts
from onethrone.harness.runs.election_rules import ElectionRules
from onethrone.harness.runs.phases.context import RunContext
from onethrone.harness.runs.phases.faults import LiveHandler
from onethrone.harness.runs.platform import PlacedSystem, Platform
from onethrone.harness.runs.scheduling import run_schedule
from onethrone.harness.runs.servers import boot_timeout
from onethrone.harness.runs.servers.releases import InstalledRelease, Releases
from onethrone.harness.systems.interface import System
from onethrone.harness.systems.services import WithServices
from onethrone.harness.util.terminal.progress import Progress
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.nemesis.schedule import Schedule

if TYPE_CHECKING:
    from onethrone.harness.runs.scheduling.live_faults import LiveFaults

_AVAILABLE = ""
"""A host's capabilities map each fault backend to the reason why it is unavailable, or to this value."""


@dataclass(frozen=True)
class RunAttempt:
    """A run that has a folder, but no hosts yet. See `harness.runs.run.execute` for most of the fields."""

    plan: Plan
    platform: Platform
    folder: RunFolder
    progress: Progress
    keep: bool
    live: LiveHandler | None
    end_by: float
    still_broken: list[str] = field(default_factory=list)
    """After the run, a sentence for each change to a host that could not be undone."""


@dataclass(frozen=True)
class ChosenFaults:
    """The faults of a run."""

    source: Schedule | LiveFaults
    capabilities: dict[str, dict[str, str]]
    """The capabilities of the hosts that these faults may need."""
    generation_info: dict[str, Any] = field(default_factory=dict)
    """The fields of the `run` op that say how the schedule was generated. Empty if the user supplied it."""

    @property
    def schedule(self) -> Schedule:
        """The schedule to follow, or the one that a live cluster starts with."""
        return self.source if isinstance(self.source, Schedule) else self.source.schedule


@dataclass(frozen=True)
class InstalledSystem(PlacedSystem):
    """A system whose programs are on the hosts, with the other releases that faults upgrade it to."""

    releases: Releases


def save_plan(plan: Plan, folder: RunFolder) -> None:
    """Saves the plan in the run's folder. If the plan names a schedule, the saved plan names the folder's copy.

    A file that a plug-in keeps next to the schedule is copied too (`Planning.copy_file`).
    """
    nemesis = msgspec.structs.replace(plan.nemesis, schedule=plan.nemesis.schedule and folder.schedule.name)
    save(plan.replace(nemesis=nemesis), folder.plan)
    if not plan.nemesis.schedule:
        return
    source = Path(plan.nemesis.schedule).parent
    for _, planning in PLANNING.installed():
        if planning.copy_file and os.path.exists(source / planning.file):
            planning.copy_file()(source, folder.path)


def place_system(run: RunAttempt, cluster: ConnectedHosts, supplied_schedule: Schedule | None) -> PlacedSystem:
    """Configures the system under test for the hosts, or looks for its running servers."""
    plan, path = run.plan, run.folder.path
    # The injector's Unix socket is in this folder, and the path of a socket has a length limit.
    name = path.parent.name[: MAX_PATH - len(plan.hosts.directory)]
    directory = f"{plan.hosts.directory}/{name}-{path.name}"
    changes_members = False
    if platform_traits(plan).manages_servers:
        changes_members = run_schedule.may_change_members(plan, supplied_schedule)
    else:
        run.progress.log("looking for running servers on the hosts")
    return run.platform.place_system(cluster, directory, changes_members=changes_members)


def choose_faults(run: RunAttempt, placed: PlacedSystem, supplied_schedule: Schedule | None) -> ChosenFaults:
    """Generates a schedule for the hosts, or checks that they can follow the supplied one. Raises UsageError."""
    plan, progress, system, ensemble = run.plan, run.progress, placed.system, placed.ensemble
    capabilities = run_schedule.usable_capabilities(placed.cluster.capabilities, system, plan)
    run_schedule.check_latency(plan, capabilities)
    if run.live:
        from onethrone.harness.runs.scheduling.live_faults import LiveFaults

        live_faults = LiveFaults(plan, system, ensemble, capabilities)
        return ChosenFaults(live_faults, live_faults.capabilities)
    run_length.refuse_if_too_slow(plan, system)  # the timeouts of running servers were not known until now
    schedule, left_out = run_schedule.choose(plan, system, ensemble, capabilities, supplied_schedule)
    for line in run_length.warnings(plan, system):
        progress.announce(line)
    generation_info = {}
    if supplied_schedule is None:
        generation_info = run_schedule.describe_generation(plan, system, ensemble, capabilities)
        for line in run_schedule.describe_unsupported_on_hosts(plan, system, ensemble, capabilities):
            progress.announce(f"these hosts rule out {line}")
    needed = _needed_capabilities(capabilities, plan, system, schedule)
    if left_out:
        progress.announce(f"omitted from the schedule to stay within the limits on faults: {left_out}")
    return ChosenFaults(schedule, needed, generation_info)


@contextlib.contextmanager
def install_programs(run: RunAttempt, placed: PlacedSystem, faults: ChosenFaults) -> Iterator[InstalledSystem]:
    """Fetches the programs, uploads them, and pins their versions in the saved plan."""
    plan, folder, progress, schedule = run.plan, run.folder, run.progress, faults.schedule
    cluster, system, ensemble = placed.cluster, placed.system, placed.ensemble
    with_services = WithServices(system, cluster.services)
    with (
        programs.installed(
            cluster.remotes,
            cluster.privilege,
            with_services,
            plan.hosts.directory,
            progress,
            plan.parts,
            alike=cluster.alike,
            temporary_hosts=platform_traits(plan).provides_hosts,
        ) as installed,
        Releases(plan, ensemble, cluster, progress) as releases,
    ):
        upgraded = [host for release in releases.fetch(schedule.faults) for host in release.programs.values()]
        if pins := programs.pins_of(installed.values(), upgraded):
            save_plan(plan.replace(parts=plan.parts.including(*pins)), folder)
        ready_cluster = dataclasses.replace(cluster, capabilities=faults.capabilities, programs=installed)
        if not isinstance(faults.source, Schedule):
            ready_cluster = dataclasses.replace(ready_cluster, fault_plugins=faults.source.fault_plugins)
        yield InstalledSystem(system, ensemble, ready_cluster, placed.directory, releases)


@contextlib.contextmanager
def begin_history(run: RunAttempt, setup: InstalledSystem, faults: ChosenFaults) -> Iterator[RunContext]:
    """Records the `run` op, tells the user what is being tested, and yields the state that the later steps share."""
    plan, progress = run.plan, run.progress
    with contextlib.closing(Recorder(run.folder.history)) as recorder:
        run.folder.begin()
        progress.log(f"saving this run in {run.folder.path}")
        first_op = recorder.note("controller", "info", "run", _run_op_value(run, setup, faults))
        # Decoded from the recorded op, so that the run goes by the same values as the checker.
        run_op = parse_run(first_op.value)
        rules, activities = rules_of(setup.system), activities_of(plan, setup.system)
        monitor = _create_monitor(run, setup, rules, recorder, run_op)
        _announce_run(run, run_op, len(monitor.contenders or run_op.voters))
        for activity in activities:
            for notice in activity.notices(run_op, is_live=run.live is not None):
                progress.announce(notice)
        platform = platform_traits(plan)
        # A platform with its own hosts brings them back at its own pace, so even a fixed schedule has to wait.
        needs_watch = faults.schedule.conditional or run_op.fast_deadlines or platform.provides_hosts
        watch = rules.watch(recorder, monitor, first_op) if needs_watch else None
        progress.start_clock()
        yield RunContext(
            plan=plan,
            folder=run.folder,
            progress=progress,
            host_names=all_hosts(plan),
            cluster=setup.cluster,
            system=setup.system,
            platform=platform,
            rules=rules,
            recorder=recorder,
            monitor=monitor,
            deployment=run.platform.deploy(setup, run_op, monitor),
            run_op=run_op,
            watch=watch,
            activities=activities,
            end_by=run.end_by,
        )


@contextlib.contextmanager
def start_injectors(run: RunAttempt, context: RunContext) -> Iterator[None]:
    """Runs an injector on each host. Afterward, it cleans up the hosts, and notes what is still broken."""
    deployment = context.deployment
    try:
        with deployment:
            yield
    finally:
        # A host that answered the cleanup has said what is still broken. For the others, the nemesis knows best.
        unhealed = [failure.message for failure in context.undo_failures if failure.host in deployment.unhealed]
        run.still_broken.extend([*deployment.still_broken, *unhealed])


def _run_op_value(run: RunAttempt, setup: InstalledSystem, faults: ChosenFaults) -> dict[str, Any]:
    """Returns the plan's value of the `run` op, with the fields that depend on the hosts."""
    plan, upgrades = run.plan, list(setup.releases.by_version.values())
    value = run_schedule.run_op_value(plan, setup.system, setup.ensemble, [release.system for release in upgrades])
    value |= _describe_programs(run, setup.cluster, upgrades)
    value |= faults.generation_info
    timeout = boot_timeout.of_run(plan, setup.system, setup.cluster)
    value["start_timeout_s"] = timeout.total_s
    if timeout.restart_s > value["bounds"]["boot_s"]:
        value["bounds"]["restart_s"] = timeout.restart_s
    if isinstance(faults.source, Schedule) and not (plan.nemesis.schedule or plan.nemesis.faults):
        # With the default faults, the checker does not pass a run that had no failover.
        value["default_faults"] = True
    elif isinstance(faults.source, Schedule) and (requested := _requested_fault_types(plan, faults.source)):
        value["requested_faults"] = requested
    return value


def _requested_fault_types(plan: Plan, schedule: Schedule) -> list[str]:
    """Returns the fault types that the user named. In a saved schedule, those of scenarios were our choice."""
    if plan.nemesis.faults:
        return [name for name in dict.fromkeys(plan.nemesis.faults) if name not in (plan.nemesis.set_aside or ())]
    if any(fault.scenario for fault in schedule.faults):
        return []
    return list(dict.fromkeys(fault.type for fault in schedule.faults))


def _describe_programs(
    run: RunAttempt, cluster: ConnectedHosts, upgrades: Sequence[InstalledRelease]
) -> dict[str, Any]:
    """Returns the `programs` field of the `run` op, which says where each program came from, or an empty dict.

    In a rerun, this also warns about each program that differs from the one in the original run.
    """
    records = programs.provenance(cluster.programs)
    records += [new for release in upgrades for new in programs.provenance(release.programs) if new not in records]
    if records and run.plan.nemesis.schedule:
        records = programs.with_original_hashes(records, Path(run.plan.nemesis.schedule).parent)
    for record in records:
        if record.original_sha256:
            run.progress.announce(
                f"{record.label} is a different build than in the original run: its SHA-256 begins with "
                f"{record.sha256[:16]}, not {record.original_sha256[:16]}"
            )
    return {"programs": msgspec.to_builtins(records)} if records else {}


def _create_monitor(
    run: RunAttempt, setup: PlacedSystem, rules: ElectionRules, recorder: Recorder, run_op: RunOp
) -> ClusterMonitor:
    monitor = rules.create_monitor(recorder, all_hosts(run.plan), setup.ensemble.spares, run_op, run.progress)
    roles = roles_of(run.plan, setup.system)
    monitor.services = tuple(host for host in run_op.services if host in roles.services)
    monitor.coordinators = tuple(run_op.coordinators)
    monitor.clients, monitor.proxies = roles.clients, roles.proxies
    return monitor


def _announce_run(run: RunAttempt, run_op: RunOp, competitors: int) -> None:
    """Tells the user what is being tested, what the run assumes, and what it cannot test."""
    progress, size = run.progress, plural(competitors, run_op.election.contender)
    progress.announce(f"testing {run_op.cluster_under_test} ({size}) with seed {run_op.seed}")
    for line in (*run_op.assumptions, *_describe_roles(run_op), *run.platform.limitations(run_op)):
        progress.announce(line)
    for line in Untestable.of(run_op).reasons:
        progress.log(f"this run cannot test {line}")
    if run_op.default_faults and (reason := why_no_deadline(run_op)):
        progress.announce(f"this run cannot pass: {reason.message}")
    if reason := why_locked_out(run_op):
        progress.announce(f"this run cannot pass: {reason.message}")


def _describe_roles(run_op: RunOp) -> list[str]:
    """Returns a line for each witness, learner and delayed replica, which says how the run treats that server."""
    return [
        *(f"{host} is a witness: it votes, but gets no clients" for host in run_op.without_data),
        *(f"{host} does not vote, so it never counts toward a quorum" for host in run_op.learners),
        *(f"{host} is a delayed replica: it may lag by {delay_s:g} s" for host, delay_s in run_op.delays_s.items()),
    ]


def _needed_capabilities(
    capabilities: run_schedule.Capabilities, plan: Plan, system: System, schedule: Schedule
) -> dict[str, dict[str, str]]:
    """Returns the hosts' capabilities, with every fault backend that the schedule does not use marked as unavailable.

    The servers then need not be set up for those backends.
    """
    fault_types = {FAULT_TYPES[fault.type] for fault in schedule.faults}
    if plan.nemesis.latency_s:
        # Latency for the whole run is not in the schedule, but needs a backend like any fault.
        fault_types.add(FAULT_TYPES[latency.FAULT_TYPE])
    roles = roles_of(plan, system)
    unaffected_services = {
        fault_type: set(roles.services) - schedule.hosts_exposed(fault_type.name, roles) for fault_type in fault_types
    }
    needed = {}
    for host, backends in capabilities.items():
        needed[host] = {name: why_not or "no fault in this run needs it" for name, why_not in backends.items()}
        for fault_type in fault_types:
            if host not in unaffected_services[fault_type] and (backend := fault_type.backend_on(backends)):
                needed[host][backend.name] = _AVAILABLE
    return needed
