"""Executes a run on hosts, from its plan to its verdict. Start at `execute`.

A run takes these steps:

1. Load the schedule, or generate a trial one. A plan that cannot work is rejected before any host is created.
2. Create the hosts, check them and connect to them. Choose the schedule, and reject it if a host cannot follow it.
3. Fetch the programs, upload them, and check that the hosts can run them.
4. Begin the history with the `run` op, and start an injector on each host.
5. Start the servers, inject the faults and finish the run (`harness.runs.phases`).
6. Clean up the hosts, check the history, and write results.json and report.html.

These rules always hold:

- The hosts are left as they were found. If a fault cannot be undone, the run ends, and the last line of its outcome
  says what is still broken.
- Whatever was recorded is checked. A run that was interrupted, or in which the harness failed, still gets a verdict,
  but it cannot pass.
- Every wait has a limit: `boot_timeout`, the schedule's length and the deadlines of its conditions, or `collect_s`.
- The verdict comes from the history file alone, through the same code as in `onethrone check`. The only exception is a
  harness failure after the history was closed, which turns a pass into an inconclusive run.
- The system is not blamed for a problem with the test setup. If the hosts keep the servers from electing a leader, the
  `end` op says so in its field `hindered`, and no deadline is checked. If nothing in a server's log is recognized, the
  run ends before its first fault.
"""

from __future__ import annotations

import contextlib
import copy
import dataclasses
import errno
import logging
import math
import os
import shlex
import signal
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import FrameType
from typing import Any, NoReturn

import msgspec

from onethrone.checker.analysis.failovers import why_no_deadline
from onethrone.checker.conclusions.summary import Untestable
from onethrone.checker.model.extensions import parse_run
from onethrone.checker.model.results import Valid
from onethrone.checker.model.schema import RunOp
from onethrone.checker.text.plural import plural
from onethrone.checker.verdict import Verdict
from onethrone.harness import HarnessError, HostError, Message, Option, Spelling, UsageError
from onethrone.harness.hosts import STATE_DIRECTORY
from onethrone.harness.plan import generated_schedule, latency, run_length
from onethrone.harness.plan.checks import MAX_PATH
from onethrone.harness.plan.file import save
from onethrone.harness.plan.hosts import spec_with_spares
from onethrone.harness.plan.schema import (
    Plan,
    all_hosts,
    ensemble_of,
    events_of,
    is_default_pod_run,
    roles_of,
    system_of,
)
from onethrone.harness.report.formatting import sentence
from onethrone.harness.results import folder as folders
from onethrone.harness.results import verdict_file
from onethrone.harness.results.best_effort import report_in
from onethrone.harness.results.folder import RunFolder
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.results.rerun import confirm_command
from onethrone.harness.runs import programs
from onethrone.harness.runs.checking import write_verdict
from onethrone.harness.runs.cluster import ConnectedHosts, open_cluster
from onethrone.harness.runs.deployment import Deployment
from onethrone.harness.runs.elections import rules_of
from onethrone.harness.runs.error_text import describe_error, first_line
from onethrone.harness.runs.live_view import screen
from onethrone.harness.runs.phases.context import RunContext
from onethrone.harness.runs.phases.failed_start import NoFirstLeader
from onethrone.harness.runs.phases.faults import LiveHandler
from onethrone.harness.runs.phases.sequence import run_phases
from onethrone.harness.runs.scheduling import run_schedule
from onethrone.harness.runs.scheduling.live_faults import LiveFaults
from onethrone.harness.runs.servers import boot_timeout
from onethrone.harness.runs.servers.dns_names import nodes_of
from onethrone.harness.runs.servers.intake import NoEpochs
from onethrone.harness.runs.servers.releases import InstalledRelease, Releases
from onethrone.harness.runs.servers.startup import SetupFailed
from onethrone.harness.systems.interface import Ensemble, System
from onethrone.harness.systems.logs.log_parsing import IncompleteLog, UnreadableLog
from onethrone.harness.systems.services import WithServices
from onethrone.harness.util.process import exit_codes, signals
from onethrone.harness.util.terminal.progress import LogFile, Progress
from onethrone.harness.workloads.workers import UnusableClients
from onethrone.nemesis.faults import BACKENDS, FAULT_TYPES, check_actions
from onethrone.nemesis.generator import POD_SLACK
from onethrone.nemesis.schedule import Schedule
from onethrone.plugins.applications.plan.schema import CLIENT_HOST
from onethrone.plugins.applications.runs.hint import application_hint
from onethrone.plugins.attach.deployment import AttachedDeployment, attach
from onethrone.plugins.attach.system import AttachedSystem
from onethrone.plugins.incidents.analysis import summary_file
from onethrone.plugins.kubernetes.runs.deployment import PodDeployment
from onethrone.plugins.leases.checker.failover import describe_unenforced
from onethrone.plugins.leases.runs.first_work import NoWorkReported

LOG = logging.getLogger("onethrone.run")

DISK_FULL_REMEDY = Message("Free up disk space, or save results elsewhere with ", Option("results"), ".")

SETUP_ERRORS: dict[type, str] = {
    UnreadableLog: "a server's log was not recognized",
    IncompleteLog: "a log file cannot be read",
    UnusableClients: "the client did not start",
    programs.UnrunnableCommand: "a server's command cannot be run",
    NoWorkReported: "no candidate produced usable ACT lines",
    NoEpochs: "the leader reports no epoch",
    SetupFailed: "the setup failed",
}
"""The errors that point to a mistake in how the system was described, each with a short text for the log."""

_AVAILABLE = ""
"""A host's capabilities map each fault backend to the reason why it is unavailable, or to this value."""


@dataclass(frozen=True)
class RunOutcome:
    """How a run ended. The exit code, the terminal output and the JSON output are all derived from this object."""

    verdict: Verdict
    folder: RunFolder
    failure: str = ""
    """The error that kept the harness from finishing the run. Empty if the run finished."""
    interrupted: bool = False
    """Whether Ctrl-C or a signal ended the run."""
    error: BaseException | None = None
    """The exception that `failure` describes."""
    repair: str = ""
    """One line that says what is still broken on the hosts, and how to fix it. Empty if nothing is broken."""

    @property
    def valid(self) -> Valid:
        """True if the run passed, False if it failed, and "unknown" if it is inconclusive."""
        return self.verdict.valid

    @property
    def hosts_failed(self) -> bool:
        """Whether the run ended early because of an error on a host."""
        return isinstance(self.error, HostError)

    @property
    def headline(self) -> str:
        """The first line of `failure`. Empty if the run finished."""
        return first_line(self.failure)

    def spelled_failure(self, spelling: Spelling) -> str:
        """Returns `failure`, with any options in it written as `spelling` says: as flags, or as Python keywords."""
        if not isinstance(self.error, UsageError | HarnessError):
            return self.failure
        error = copy.copy(self.error)
        error.spell(spelling)
        return str(error)

    @property
    def exit_code(self) -> int:
        """The exit code of `onethrone run`, which also reflects a harness failure or a host that is still broken."""
        if self.repair:  # even after Ctrl-C, because a script must not take a broken host for a clean stop
            return exit_codes.for_verdict(self.valid, failed=True)
        return exit_codes.for_verdict(self.valid, failed=bool(self.failure), interrupted=self.interrupted)

    @property
    def summary(self) -> str:
        """A few lines for the terminal: any harness failure, the verdict, the report's path, and any repair advice."""
        lines = [self.verdict.summary, report_in(self.folder.path) or str(self.folder.path)]
        if self.verdict.unconfirmed:
            lines.insert(1, f"To reproduce it with your normal timeouts: {confirm_command(self.folder.path)}")
        return self.with_failure_and_repair("\n".join(lines))

    def with_failure_and_repair(self, verdict_text: str) -> str:
        """Returns `verdict_text`, preceded by any harness failure and followed by any repair advice."""
        lines = [verdict_text]
        if self.interrupted:
            lines.insert(0, sentence(self.failure, ()))
        elif isinstance(self.error, NoFirstLeader):
            lines.insert(0, f"The cluster did not start: {self.failure}")
        elif self.failure:
            lines.insert(0, f"Onethrone could not finish the run: {self.failure}")
        return "\n".join(filter(None, [*lines, self.repair]))

    def to_json(self) -> dict[str, Any]:
        """Returns the object that `onethrone run --json` prints."""
        document: dict[str, Any] = {
            "valid": self.verdict.valid,
            "summary": self.verdict.summary,
            "cluster_under_test": self.verdict.cluster_under_test,
            "failovers": self.verdict.failovers,
            "failure": self.failure,
            exit_codes.HOSTS_FAILED: self.hosts_failed,
            "repair": self.repair,
            "run": str(self.folder.path),
            "folder": str(self.folder.path),
            "report": report_in(self.folder.path),
            "violations": len(self.verdict.violations),
            "outcome": self.verdict.outcome,
            "warnings": [warning._asdict() for warning in self.verdict.warning_impact],
            "counts": self.verdict.counts,
            "snapshots": self.verdict.snapshots,
            "low_thresholds": self.verdict.low_thresholds,
            "longest": msgspec.to_builtins(self.verdict.longest),
        }
        document |= self.verdict.brief_parts()
        document["scenarios"] = msgspec.to_builtins(self.verdict.scenarios)
        document["untestable"] = msgspec.to_builtins(self.verdict.untestable)
        return document


def execute(
    plan: Plan,
    results: Path,
    progress: Progress,
    *,
    keep: bool = False,
    raise_setup_errors: bool = True,
    report: bool = True,
    live: LiveHandler | None = None,
    on_folder: Callable[[RunFolder], None] = lambda _: None,
    end_by: float = math.inf,
) -> RunOutcome:
    """Runs the plan on its hosts, checks the history, and saves everything in a new folder.

    Args:
        results: The folder that holds all runs.
        keep: Leave the hosts running, with the run's files on them.
        raise_setup_errors: Raise the errors in `SETUP_ERRORS`. If False, they are returned as the outcome's `failure`.
        report: If False, and the run finishes, the caller is responsible for writing `report.html`.
        live: Called once the cluster has a leader, to inject faults in place of a schedule.
        on_folder: Called with the run's folder as soon as it exists.
        end_by: The `time.monotonic` value by which the final reads should begin. A run that is behind skips faults.

    Returns:
        The outcome. Once the history has begun, a failure of the harness is not raised. The outcome then has it in
        `failure`, along with the verdict on what was recorded.

    Raises:
        UsageError: The plan cannot run, or cannot run on these hosts. This leaves no folder behind, whereas the
            errors below leave the folder with the logs.
        UnreadableLog: Nothing in a server's log was recognized.
        IncompleteLog: A server's log file cannot be read.
        UnusableClients: The system's client does not start on any host.
        UnrunnableCommand: A server's command needs a program that its host does not have.
        NoWorkReported: No candidate for a lease worked as leader.
        SetupFailed: A service failed, or a dependency was never met.
        NoEpochs: The system guarantees `unique-leader`, but its first leader reports no epoch.
    """
    progress.hold_clock()
    supplied_schedule = None
    if not live:
        plan = run_schedule.with_spares(plan)
        supplied_schedule = _load_and_check_schedule(plan, progress)
    with _interrupt_on_signals() as allow_interrupts:
        folder = folders.create(results, plan.name)
        run, failure = _Run(plan, folder, progress, keep, live, end_by), None
        with _open_log(folder), folders.named_in_errors(folder.path):
            try:
                # Not earlier: only from here on does an interrupt remove the empty folder.
                allow_interrupts()
                on_folder(folder)
                save_plan(plan, folder)
                run.execute(supplied_schedule)
            except (Exception, KeyboardInterrupt) as error:
                if not _has_history(folder):
                    _abandon(folder, error)
                LOG.exception("the run ended early")
                failure = error
            finally:
                folder.end()
            return _conclude(run, failure, raise_setup_errors, report)


def _load_and_check_schedule(plan: Plan, progress: Progress) -> Schedule | None:
    """Returns the schedule that the plan names, or None if one is to be generated.

    Raises:
        UsageError: The schedule could not run on any hosts, so there is no point in creating them.
    """
    check_actions()
    schedule, left_out = run_schedule.load_schedule(plan)
    if left_out:
        progress.announce(
            f"omitted from the schedule, because you selected only {', '.join(plan.nemesis.faults)}: {left_out}"
        )
    if schedule is not None:
        system = system_of(plan)
        generated_schedule.check_events(schedule, events_of(plan, system), plan.nemesis.schedule)
        run_schedule.check_roles(plan, system, schedule)
    elif not plan.is_attached:
        # A schedule's timing does not depend on the hosts, so a trial schedule shows whether the time is enough.
        run_length.refuse_if_too_slow(plan, system_of(plan))
        run_schedule.generate(plan.with_key("nemesis.scenarios", None), system_of(plan), set(BACKENDS))
    return schedule


def save_plan(plan: Plan, folder: RunFolder) -> None:
    """Saves the plan in the run's folder. If the plan names a schedule, the saved plan names the folder's copy.

    If that schedule came from imported logs, their `incident.json` is copied too, so that the report can compare them
    with the run.
    """
    nemesis = msgspec.structs.replace(plan.nemesis, schedule=plan.nemesis.schedule and folder.schedule.name)
    save(plan.replace(nemesis=nemesis), folder.plan)
    if plan.nemesis.schedule and (incident := summary_file.read(Path(plan.nemesis.schedule).parent)):
        summary_file.write(folder.path, incident)


def _open_log(folder: RunFolder) -> LogFile:
    """Opens the run's log file. If that fails, it removes the folder and raises HarnessError."""
    try:
        return LogFile(folder.log)
    except OSError as error:
        _abandon(folder, error)


def _abandon(folder: RunFolder, error: BaseException) -> NoReturn:
    """Gives up on a run that has no history yet, and raises `error`. An OSError is raised as a HarnessError.

    The run's folder is removed, unless `error` is a HarnessError, which the log in the folder may explain.
    """
    if not isinstance(error, HarnessError):
        folder.discard()
    if isinstance(error, OSError):
        is_disk_full = error.errno in (errno.ENOSPC, errno.EDQUOT)
        raise HarnessError(describe_error(error, folder), remedy=DISK_FULL_REMEDY if is_disk_full else "") from None
    raise error


def _conclude(run: _Run, error: BaseException | None, raise_setup_errors: bool, report: bool) -> RunOutcome:
    """Checks the run's history, saves the verdict, and returns the outcome.

    `error` is the exception that ended the run early, if any. See `execute` for the other arguments.
    """
    failure = "" if error is None else describe_error(error, run.folder)
    setup_error = error if raise_setup_errors and isinstance(error, tuple(SETUP_ERRORS)) else None
    if failure:
        run.progress.log(f"the run ended early: {SETUP_ERRORS.get(type(setup_error), failure)}")
    if repair := run.repair_advice():
        LOG.error("%s", repair)
    # The custom guarantees of a live cluster are checked in the test's process.
    guarantees = () if run.live else run.plan.guarantees or ()
    try:
        verdict = write_verdict(run.folder, run.progress, failure, guarantees, report=report)
    except KeyboardInterrupt as interrupt:
        # The report can take many seconds, and by then a violation is already proven and saved.
        saved = verdict_file.read(run.folder.verdict)
        if saved is None or saved.valid is not False:
            raise
        verdict, error, failure = saved, interrupt, describe_error(interrupt, run.folder)
    if setup_error:
        raise setup_error
    return RunOutcome(verdict, run.folder, failure, isinstance(error, KeyboardInterrupt), error, repair or "")


def _has_history(folder: RunFolder) -> bool:
    """Returns True if the run's history file exists and is not empty."""
    return folder.history.exists() and folder.history.stat().st_size > 0


@dataclass(frozen=True)
class _Setup:
    """A system whose programs are installed on the hosts, and the faults to inject into it."""

    cluster: ConnectedHosts
    system: System
    ensemble: Ensemble
    directory: str
    """The run's directory on each host."""
    faults: Schedule | LiveFaults
    releases: Releases


class _Run:
    """Sets up a run on its hosts, runs its phases, and remembers what is still broken on the hosts afterward."""

    def __init__(
        self, plan: Plan, folder: RunFolder, progress: Progress, keep: bool, live: LiveHandler | None, end_by: float
    ) -> None:
        self.plan = plan
        self.end_by = end_by
        self.live = live
        self.keep = keep
        self.folder = folder
        self.progress = progress
        self.host_names = all_hosts(plan)
        self.still_broken: list[str] = []
        """A sentence for each change to a host that could not be undone."""
        self.generation_info: dict[str, Any] = {}
        """The fields of the `run` op that say how the schedule was generated. Empty if the user supplied it."""

    def execute(self, supplied_schedule: Schedule | None) -> None:
        """Connects to the hosts, installs the programs, and records the run. Without a schedule, it generates one."""
        plan, folder, progress = self.plan, self.folder, self.progress
        with (
            screen.view(folder.history, folder.schedule, progress, POD_SLACK if is_default_pod_run(plan) else 1),
            open_cluster(plan, progress, keep=self.keep) as cluster,
        ):
            name = folder.path.parent.name[: MAX_PATH - len(plan.hosts.directory)]
            directory = f"{plan.hosts.directory}/{name}-{folder.path.name}"
            system, ensemble = self._create_system(cluster, directory, supplied_schedule)
            faults, capabilities = self._choose_faults(cluster, system, ensemble, supplied_schedule)
            schedule = _schedule_of(faults)
            schedule.save(folder.schedule)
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
                    temporary_hosts=plan.kubernetes.enabled,
                ) as installed,
                Releases(plan, ensemble, cluster, progress) as releases,
            ):
                upgraded = [host for release in releases.fetch(schedule.faults) for host in release.programs.values()]
                if pins := programs.pins_of(installed.values(), upgraded):
                    save_plan(plan.replace(parts=plan.parts.including(*pins)), folder)
                ready_cluster = dataclasses.replace(cluster, capabilities=capabilities, programs=installed)
                with contextlib.closing(Recorder(folder.history)) as recorder:
                    self._deploy(_Setup(ready_cluster, system, ensemble, directory, faults, releases), recorder)

    def repair_advice(self) -> str | None:
        """Returns a line that says what is still broken on the hosts and how to fix it, or None if nothing is."""
        spec, directory = spec_with_spares(self.plan.hosts), self.plan.hosts.directory
        # Hosts that were created for this run are gone, along with whatever was broken on them.
        if not self.still_broken or (spec.provisioned and not self.keep):
            return None
        problems = " ".join("; ".join(self.still_broken).split())
        if (table := self.plan.kubernetes).enabled:
            if not (table.namespace or self.keep):  # the run's namespace is gone too
                return None
            return f"STILL BROKEN: {problems}. Replace these pods with `kubectl delete pod`, one at a time."
        heal = ["onethrone", "heal", "--hosts", ",".join(self.host_names)]
        if spec.ssh_config:
            heal += ["-F", str(spec.ssh_config)]
        if directory != STATE_DIRECTORY:
            heal += ["--directory", directory]
        return f"STILL BROKEN: {problems}. Fix this by hand, then run `{shlex.join(heal)}`."

    def _create_system(
        self, cluster: ConnectedHosts, directory: str, schedule: Schedule | None
    ) -> tuple[System, Ensemble]:
        """Returns the system under test and its members. For an attached run, it looks for the running servers."""
        if self.plan.is_attached:
            self.progress.log("looking for running servers on the hosts")
            return attach(self.plan, cluster, directory, dry_run=False)
        ensemble = dataclasses.replace(
            ensemble_of(self.plan, nodes_of(cluster, directory)),
            owners=cluster.book.owners,
            changes_members=run_schedule.may_change_members(self.plan, schedule),
        )
        return system_of(self.plan, ensemble), ensemble

    def _choose_faults(
        self, cluster: ConnectedHosts, system: System, ensemble: Ensemble, supplied_schedule: Schedule | None
    ) -> tuple[Schedule | LiveFaults, dict[str, dict[str, str]]]:
        """Returns the faults to inject, and the capabilities of the hosts that those faults may need."""
        plan, progress = self.plan, self.progress
        capabilities = run_schedule.usable_capabilities(cluster.capabilities, system, plan)
        run_schedule.check_latency(plan, capabilities)
        if self.live:
            live_faults = LiveFaults(plan, system, ensemble, capabilities)
            return live_faults, live_faults.capabilities
        run_length.refuse_if_too_slow(plan, system)  # the timeouts of attached servers were not known until now
        schedule, left_out = run_schedule.choose(plan, system, ensemble, capabilities, supplied_schedule)
        for line in run_length.warnings(plan, system):
            progress.announce(line)
        if supplied_schedule is None:
            self.generation_info = run_schedule.describe_generation(plan, system, ensemble, capabilities)
            for line in run_schedule.describe_unsupported_on_hosts(plan, system, ensemble, capabilities):
                progress.announce(f"these hosts rule out {line}")
        needed = _needed_capabilities(capabilities, plan, system, schedule)
        if left_out:
            progress.announce(f"omitted from the schedule to stay within the limits on faults: {left_out}")
        return schedule, needed

    def _deploy(self, setup: _Setup, recorder: Recorder) -> None:
        """Begins the history, starts the injectors, runs the phases, and notes what could not be cleaned up."""
        self.folder.begin()
        self.progress.log(f"saving this run in {self.folder.path}")
        first_op = recorder.note("controller", "info", "run", self._run_op_value(setup))
        run_op = parse_run(first_op.value)
        _announce_run(run_op, self.progress)
        if not (run_op.applications or self.live) and (hint := application_hint(setup.system, self.host_names)):
            self.progress.announce(hint)
        monitor = self._create_monitor(setup, recorder, run_op)
        rules = rules_of(setup.system)
        needs_watch = _schedule_of(setup.faults).conditional or run_op.fast_deadlines or run_op.kubernetes
        watch = rules.watch(recorder, monitor, first_op) if needs_watch else None
        self.progress.start_clock()
        deployment = self._create_deployment(setup, run_op, monitor)
        context = RunContext(
            plan=self.plan,
            folder=self.folder,
            progress=self.progress,
            host_names=self.host_names,
            cluster=setup.cluster,
            system=setup.system,
            rules=rules,
            recorder=recorder,
            monitor=monitor,
            deployment=deployment,
            run_op=run_op,
            end_by=self.end_by,
        )
        try:
            with deployment:
                run_phases(context, setup.faults, watch, self.live, setup.releases)
        finally:
            unhealed = [failure.message for failure in context.undo_failures if failure.host in deployment.unhealed]
            self.still_broken = [*deployment.still_broken, *unhealed]

    def _run_op_value(self, setup: _Setup) -> dict[str, Any]:
        """Returns the value of the `run` op, which begins the history and describes the run to the checker."""
        plan, upgrades = self.plan, list(setup.releases.by_version.values())
        value = run_schedule.run_op_value(plan, setup.system, setup.ensemble, [release.system for release in upgrades])
        value |= self._describe_programs(setup.cluster, upgrades)
        value |= self.generation_info
        timeout = boot_timeout.of_run(plan, setup.system, setup.cluster)
        value["start_timeout_s"] = timeout.total_s
        if timeout.restart_s > value["bounds"]["boot_s"]:
            value["bounds"]["restart_s"] = timeout.restart_s
        if isinstance(setup.faults, Schedule) and not (plan.nemesis.schedule or plan.nemesis.faults):
            value["default_faults"] = True
        return value

    def _describe_programs(self, cluster: ConnectedHosts, upgrades: Sequence[InstalledRelease]) -> dict[str, Any]:
        """Returns the `programs` field of the `run` op, which says where each program came from, or an empty dict.

        In a rerun, this also warns about each program that differs from the one in the original run.
        """
        records = programs.provenance(cluster.programs)
        records += [new for release in upgrades for new in programs.provenance(release.programs) if new not in records]
        if records and self.plan.nemesis.schedule:
            records = programs.with_original_hashes(records, Path(self.plan.nemesis.schedule).parent)
        for record in records:
            if record.original_sha256:
                self.progress.announce(
                    f"{record.name} is a different build than in the original run: its SHA-256 begins with "
                    f"{record.sha256[:16]}, not {record.original_sha256[:16]}"
                )
        return {"programs": msgspec.to_builtins(records)} if records else {}

    def _create_monitor(self, setup: _Setup, recorder: Recorder, run_op: RunOp) -> ClusterMonitor:
        """Returns the monitor that keeps track of the servers' states while the run is in progress."""
        monitor = ClusterMonitor(
            recorder,
            self.host_names,
            run_op.learners,
            self.progress,
            setup.system.profile().words.epoch,
            run_op.candidates,
            run_op.lease,
            setup.ensemble.spares,
        )
        monitor.services = tuple(host for host in run_op.services if host != CLIENT_HOST)
        monitor.coordinators = tuple(run_op.coordinators)
        monitor.applications, monitor.proxies = tuple(run_op.application_services), tuple(run_op.proxies)
        return monitor

    def _create_deployment(self, setup: _Setup, run_op: RunOp, monitor: ClusterMonitor) -> Deployment:
        """Returns the object that controls the servers and injectors. Nothing starts until it is entered."""
        plan, cluster, system = self.plan, setup.cluster, setup.system
        if isinstance(system, AttachedSystem):
            deployment_class = PodDeployment if cluster.pods else AttachedDeployment
            return deployment_class(plan, cluster, system, setup.directory, run_op, monitor)
        return Deployment(plan, cluster, system, setup.directory, run_op, monitor, setup.ensemble.joined)


def _schedule_of(faults: Schedule | LiveFaults) -> Schedule:
    """Returns `faults` if it is a schedule, and otherwise the schedule that a live cluster starts with."""
    return faults if isinstance(faults, Schedule) else faults.schedule


def _describe_roles(run_op: RunOp) -> list[str]:
    """Returns a line for each witness, learner and delayed replica, which says how the run treats that server."""
    return [
        *(f"{host} is a witness: it votes, but gets no clients" for host in run_op.without_data),
        *(f"{host} does not vote, so it never counts toward a quorum" for host in run_op.learners),
        *(f"{host} is a delayed replica: it may lag by {delay_s:g} s" for host, delay_s in run_op.delays_s.items()),
    ]


def _announce_run(run_op: RunOp, progress: Progress) -> None:
    """Tells the user what is being tested, what the run assumes, and what it cannot test."""
    if run_op.candidates:
        size = plural(len(run_op.candidates), "candidate")
    else:
        size = plural(len(run_op.voters), "server")
    progress.announce(f"testing {run_op.cluster_under_test} ({size}) with seed {run_op.seed}")
    for line in (*run_op.assumptions, *_describe_roles(run_op)):
        progress.announce(line)
    if run_op.kubernetes and run_op.impossible_faults:
        progress.announce(f"fault types unavailable on these pods: {', '.join(sorted(run_op.impossible_faults))}")
    for line in Untestable.of(run_op).reasons:
        progress.log(f"this run cannot test {line}")
    if remark := describe_unenforced(run_op):
        progress.announce(remark)
    if run_op.default_faults and (reason := why_no_deadline(run_op)):
        progress.announce(f"this run cannot pass: {reason.message}")


def _needed_capabilities(
    capabilities: run_schedule.Capabilities, plan: Plan, system: System, schedule: Schedule
) -> dict[str, dict[str, str]]:
    """Returns the hosts' capabilities, with every fault backend that the schedule does not use marked as unavailable.

    The servers then need not be set up for those backends.
    """
    fault_types = {FAULT_TYPES[fault.type] for fault in schedule.faults}
    if plan.nemesis.latency_s:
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


@contextlib.contextmanager
def _interrupt_on_signals() -> Iterator[Callable[[], None]]:
    """Makes SIGINT, SIGTERM and SIGHUP raise KeyboardInterrupt, but only once, so that the run can clean up.

    Signals are held back until the caller calls the yielded function, which raises for a signal that came earlier.
    """
    first_signal: int | None = None
    is_holding, has_raised = True, False

    def raise_interrupt(number: int) -> NoReturn:
        nonlocal has_raised
        has_raised = True
        raise KeyboardInterrupt(f"interrupted by {signal.Signals(number).name}")

    def on_signal(number: int, _: FrameType | None) -> None:
        nonlocal first_signal
        if has_raised:
            os.write(2, b"onethrone: already shutting down; please wait\n")
            return
        if first_signal is None:
            first_signal = number
        if not is_holding:
            raise_interrupt(first_signal)

    def allow_interrupts() -> None:
        nonlocal is_holding
        is_holding = False
        if first_signal is not None:
            raise_interrupt(first_signal)

    with signals.handled(signals.TERMINATING, on_signal):
        yield allow_interrupts
