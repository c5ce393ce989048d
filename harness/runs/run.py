"""A run, from its plan to its verdict.

The order of things:

    schedule read, or drawn for a try   ->  refused if there is no time for it, before anything is created
    hosts up, checked, connected        ->  schedule drawn (or taken) and refused if a host cannot do it
    programs fetched, uploaded, checked ->  refused if a host cannot run one
    history begun with the op `run`     ->  injectors up, servers started, a first leader seen
    (with a lease: candidates started   ->  a first act seen; the servers above are their store)
    warm-up, storm, recovery phases     ->  the nemesis, while the workload writes and reads
    final reads, servers stopped        ->  everything that hosts reported counted against what arrived
    history closed with the op `end`    ->  logs and journals fetched, hosts left as they were found
    history checked                     ->  results.json, report.html

The rules:

1.  Whatever happens, hosts are left as they were found, and what was recorded is judged: a run that was interrupted or
    failed half-way ends with a verdict on what there is (`unknown` at best), and a harness that failed says so.
2.  Each wait has a bound: `boot_timeout`, the schedule's own length and its conditions' bounds, `collect_s`.
3.  The verdict is made from the history file alone, by the very code of `onethrone check`.  Rule 1 has the last
    word where the failure came after the history was closed.
4.  Servers without a common leader break `convergence`, unless their hosts kept them from electing one, at the start or
    when the servers are stopped: then the history says so (`hindered`, in its op `end`), and no promise about time is
    judged.
5.  A server whose log is not understood at all is not accused either.  The run is refused before its first fault.
6.  A fault that cannot be undone ends the run.  The last line of the outcome says what is still broken.
"""

from __future__ import annotations

import contextlib
import copy
import dataclasses
import errno
import logging
import os
import shlex
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import FrameType
from typing import Any, NoReturn

import msgspec

from onethrone.checker.failovers import why_no_deadline
from onethrone.checker.guarantees import catch_up
from onethrone.checker.plural import plural
from onethrone.checker.results import Valid
from onethrone.checker.schema import RunOp
from onethrone.checker.summary import Untestable
from onethrone.checker.verdict import Verdict
from onethrone.checker.watch import PAST_DEADLINE
from onethrone.harness import (
    ConnectionRefused,
    HarnessError,
    HostError,
    Message,
    Option,
    Spelling,
    Text,
    UsageError,
    describe_unexpected,
    joined,
)
from onethrone.harness.common import exit_codes, files, signals
from onethrone.harness.common.progress import LogFile, Progress
from onethrone.harness.common.rerun import confirm_command
from onethrone.harness.hosts import STATE_DIRECTORY, reachability
from onethrone.harness.plan import custom, generated_schedule, latency, run_length
from onethrone.harness.plan.checks import MAX_PATH
from onethrone.harness.plan.file import save
from onethrone.harness.plan.hosts import spec_with_spares
from onethrone.harness.plan.schema import Plan, all_hosts, ensemble_of, events_of, roles_of, system_of
from onethrone.harness.report.changes import incident_file
from onethrone.harness.report.formatting import sentence
from onethrone.harness.results import folder as folders
from onethrone.harness.results.best_effort import report_in
from onethrone.harness.results.folder import RunFolder
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.runs import programs
from onethrone.harness.runs.attach import AttachedDeployment, attach
from onethrone.harness.runs.checking import write_verdict
from onethrone.harness.runs.cluster import Cluster, open_cluster
from onethrone.harness.runs.deployment import Deployment
from onethrone.harness.runs.elections import rules_of
from onethrone.harness.runs.elections.first_work import NoWorkReported
from onethrone.harness.runs.elections.interface import ElectionRules, RunWatch
from onethrone.harness.runs.endpoints import Endpoints
from onethrone.harness.runs.faults.loads import Loads
from onethrone.harness.runs.member_changes import MemberChanges
from onethrone.harness.runs.scheduling import run_schedule
from onethrone.harness.runs.scheduling.live_faults import LiveFaults
from onethrone.harness.runs.scheduling.live_nemesis import LiveNemesis
from onethrone.harness.runs.scheduling.nemesis_driver import NemesisDriver
from onethrone.harness.runs.servers import boot_timeout
from onethrone.harness.runs.servers.dns_names import nodes_of
from onethrone.harness.runs.servers.intake import NoEpochs
from onethrone.harness.runs.servers.releases import Release, Releases, check_same_guarantees
from onethrone.harness.runs.servers.startup import RECHECK_S, SetupFailed
from onethrone.harness.systems.attached import AttachedSystem
from onethrone.harness.systems.interface import Ensemble, System
from onethrone.harness.systems.logs.log_parsing import IncompleteLog, UnreadableLog, by_hosts, printable
from onethrone.harness.systems.services import WithServices
from onethrone.harness.watch import screen
from onethrone.harness.workloads.custom import CustomOperations
from onethrone.harness.workloads.interface import SocketLike
from onethrone.harness.workloads.registers import ClusterNews, RegisterWorkload
from onethrone.harness.workloads.workers import GENTLE_RATE_PER_S, UnusableClients, Workload, WorkloadOptions
from onethrone.nemesis.fault_types.backends import DATA_COPY
from onethrone.nemesis.fault_types.data import copy_times
from onethrone.nemesis.faults import BACKENDS, FAULT_TYPES, Fault, check_actions
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.scheduler import UndoFailure

LOG = logging.getLogger("onethrone.run")

MAKE_ROOM = Message("Free up disk space, or save results elsewhere with ", Option("results"), ".")

REFUSALS: dict[type, str] = {
    UnreadableLog: "a server's log was not recognized",
    IncompleteLog: "a log file cannot be read",
    UnusableClients: "the client did not start",
    programs.UnrunnableCommand: "a server's command cannot be run",
    NoWorkReported: "no candidate produced usable ACT lines",
    NoEpochs: "the leader reports no epoch",
    SetupFailed: "the setup failed",
}

EXIT_GRACE_S = 5.0
"""Seconds that a run waits for the other servers to exit, once one has exited at the start."""

JOIN_ROUNDS = 3
"""How long a run waits for followers that it does not need, in multiples of the system's `detect_s`."""


class NoFirstLeader(HarnessError):
    """The servers elected no first leader, and their hosts are not to blame."""


@dataclass(frozen=True)
class RunOutcome:
    """How a run ended: one object, which the exit code, the terminal and the files of the run show."""

    verdict: Verdict
    folder: RunFolder
    failure: str = ""
    """What kept the harness from finishing the run; empty when nothing did."""
    interrupted: bool = False
    """It was Ctrl-C, or a signal."""
    error: BaseException | None = None
    """The exception that `failure` describes."""
    repair: str = ""
    """One line that says what is still broken on the hosts, and what to do; empty when they are as they were found."""

    @property
    def valid(self) -> Valid:
        return self.verdict.valid

    @property
    def hosts_failed(self) -> bool:
        """Whether the `failure` is a host's."""
        return isinstance(self.error, HostError)

    @property
    def headline(self) -> str:
        """The `failure` without its details."""
        return _first_line(self.failure)

    def spelled_failure(self, spelling: Spelling) -> str:
        """The `failure`, with the options that it names in this spelling."""
        if not isinstance(self.error, UsageError | HarnessError):
            return self.failure
        error = copy.copy(self.error)
        error.spell(spelling)
        return str(error)

    @property
    def exit_code(self) -> int:
        return exit_codes.of(self.valid, failed=bool(self.failure or self.repair))

    @property
    def summary(self) -> str:
        lines = [self.verdict.summary, report_in(self.folder.path) or str(self.folder.path)]
        if self.verdict.unconfirmed:
            lines.insert(1, f"To reproduce it with your normal timeouts: {confirm_command(self.folder.path)}")
        return self.around("\n".join(lines))

    def around(self, verdict: str) -> str:
        """The text of a verdict, after the `failure` and before the `repair`."""
        lines = [verdict]
        if self.interrupted:
            lines.insert(0, sentence(self.failure, ()))
        elif isinstance(self.error, NoFirstLeader):
            lines.insert(0, f"The cluster did not start: {self.failure}")
        elif self.failure:
            lines.insert(0, f"Onethrone could not finish the run: {self.failure}")
        return "\n".join(filter(None, [*lines, self.repair]))

    def to_json(self) -> dict[str, Any]:
        return {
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
            "counts": self.verdict.counts,
            "snapshots": self.verdict.snapshots,
            "low_thresholds": self.verdict.low_thresholds,
            "longest": msgspec.to_builtins(self.verdict.longest),
            **({"failover_cost": msgspec.to_builtins(cost)} if (cost := self.verdict.failover_cost) else {}),
            "scenarios": msgspec.to_builtins(self.verdict.scenarios),
            "untestable": msgspec.to_builtins(self.verdict.untestable),
        }


Live = Callable[["Phases", LiveNemesis, Workload | None], None]
"""Directs a live cluster in place of a schedule (`harness.runs.live`).  The run ends when it returns."""


def execute(
    plan: Plan,
    results: Path,
    progress: Progress,
    *,
    keep: bool = False,
    refuse_logs: bool = True,
    report: bool = True,
    live: Live | None = None,
    on_folder: Callable[[RunFolder], None] = lambda _: None,
) -> RunOutcome:
    """Run the plan on its hosts, and judge the history.

    Args:
        results: The folder that holds all runs.
        keep: Leave the hosts up, with the run's files on them.
        refuse_logs: Raise the last six errors below, instead of returning them as a `failure` like any other.
        report: False leaves `report.html` to the caller, if the run finishes.
        live: Called once the cluster has a leader, to inject the faults.
        on_folder: Called with the run's folder, as soon as that exists.

    Returns:
        The outcome.  Once the history has begun, a failure of the harness is no exception: the outcome has it in
        `failure`, beside the verdict on what was recorded.

    Raises:
        UsageError: The plan cannot run, or not on these hosts.  No folder is left.
        UnreadableLog: Nothing in a server's log was understood.  The folder stays, with the logs.
        UnusableClients: The system's client starts on no host.  The folder stays, too.
        UnrunnableCommand: A server's command needs a program that its host lacks.  The folder stays, too.
        NoWorkReported: No candidate for a lease acted.  The folder stays, too.
        SetupFailed: A service failed, or a dependency was never met.  The folder stays, too.
        NoEpochs: The system claims `unique-leader`, and its first leader names no epoch.  The folder stays, too.
    """
    progress.hold_clock()
    plan = plan if live else run_schedule.with_spares(plan)
    fixed_schedule = None if live else _check_schedule(plan, progress)
    with _interruptible() as release:
        folder = folders.create(results, plan.name)
        run, failure = _Run(plan, folder, progress, keep, live), None
        with _open_log(folder), folders.named_in_errors(folder.path):
            try:
                release()
                on_folder(folder)
                save_plan(plan, folder)
                run.execute(fixed_schedule)
            except (Exception, KeyboardInterrupt) as error:
                if not _has_history(folder):
                    _abandon(folder, error)
                LOG.exception("the run ended early")
                failure = error
            finally:
                folder.end()
            return _conclude(run, failure, refuse_logs, report)


def _check_schedule(plan: Plan, progress: Progress) -> Schedule | None:
    """Refuse a schedule that no hosts could run, before any are created.  Returns the one that the plan names."""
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
    elif not plan.attach.enabled:  # its times are the same whatever the hosts can do
        run_length.refuse_if_too_slow(plan, system_of(plan))
        run_schedule.generate(plan.with_key("nemesis.scenarios", None), system_of(plan), set(BACKENDS))
    return schedule


def save_plan(plan: Plan, folder: RunFolder) -> None:
    """If the plan names a schedule, the saved plan names the folder's copy of it.  Its incident is copied too."""
    nemesis = msgspec.structs.replace(plan.nemesis, schedule=plan.nemesis.schedule and folder.schedule.name)
    save(plan.replace(nemesis=nemesis), folder.plan)
    if plan.nemesis.schedule and (incident := incident_file.read(Path(plan.nemesis.schedule).parent)):
        incident_file.write(folder.path, incident)


def _open_log(folder: RunFolder) -> LogFile:
    try:
        return LogFile(folder.log)
    except OSError as error:
        _abandon(folder, error)


def _abandon(folder: RunFolder, error: BaseException) -> NoReturn:
    """Give up a run that has no history.  Its folder stays only if the harness failed, for the sake of the log."""
    if not isinstance(error, HarnessError):
        folder.discard()
    if isinstance(error, OSError):
        full = error.errno in (errno.ENOSPC, errno.EDQUOT)
        raise HarnessError(_describe_error(error, folder), remedy=MAKE_ROOM if full else "") from None
    raise error


def _conclude(run: _Run, error: BaseException | None, refuse_logs: bool, report: bool) -> RunOutcome:
    """Judge a run that has a history.  `error` is what ended it early."""
    failure = "" if error is None else _describe_error(error, run.folder)
    refusal = error if refuse_logs and isinstance(error, tuple(REFUSALS)) else None
    if failure:
        run.progress.log(f"the run ended early: {REFUSALS.get(type(refusal), failure)}")
    if repair := run.repair():
        LOG.error("%s", repair)
    guarantees = () if run.live else run.plan.guarantees or ()  # those of a live cluster are in the test's process
    verdict = write_verdict(run.folder, run.progress, failure, guarantees, report=report)
    if refusal:
        raise refusal
    return RunOutcome(verdict, run.folder, failure, isinstance(error, KeyboardInterrupt), error, repair)


def _has_history(folder: RunFolder) -> bool:
    """Whether there is something to judge."""
    return folder.history.exists() and folder.history.stat().st_size > 0


def _describe_error(error: BaseException, folder: RunFolder) -> str:
    """Why the run ended early."""
    if isinstance(error, OSError):
        return f"cannot access {error.filename or folder.path}: {error.strerror or error}"
    if isinstance(error, KeyboardInterrupt):
        return str(error) or "interrupted"
    return str(error) if isinstance(error, HarnessError | UsageError) else describe_unexpected(error)


class _Run:
    """Sets a run up on its hosts, and remembers what is still broken there afterwards."""

    def __init__(self, plan: Plan, folder: RunFolder, progress: Progress, keep: bool, live: Live | None) -> None:
        self.plan = plan
        self.live = live
        self.keep = keep
        self.folder = folder
        self.progress = progress
        self.names = all_hosts(plan)
        self.still_broken: list[str] = []
        self.generation_info: dict[str, Any] = {}

    def execute(self, fixed_schedule: Schedule | None) -> None:
        plan, folder, progress = self.plan, self.folder, self.progress
        with (
            screen.view(folder.history, folder.schedule, progress),
            open_cluster(plan, progress, keep=self.keep) as cluster,
        ):
            name = folder.path.parent.name[: MAX_PATH - len(plan.hosts.directory)]
            directory = f"{plan.hosts.directory}/{name}-{folder.path.name}"
            system, ensemble = self.create_system(cluster, directory, fixed_schedule)
            capabilities = run_schedule.usable_capabilities(cluster.capabilities, system, plan)
            run_schedule.check_latency(plan, capabilities)
            faults: Schedule | LiveFaults
            if self.live:
                faults = LiveFaults(plan, system, ensemble, capabilities)
                schedule, capabilities = faults.schedule, faults.capabilities
            else:
                run_length.refuse_if_too_slow(plan, system)  # attached servers have only now shown their timeouts
                schedule, left_out = run_schedule.choose(plan, system, ensemble, capabilities, fixed_schedule)
                for line in run_length.warnings(plan, system):
                    progress.announce(line)
                if fixed_schedule is None:
                    self.generation_info = run_schedule.describe_generation(plan, system, ensemble, capabilities)
                    for line in run_schedule.lost_on_hosts(plan, system, ensemble, capabilities):
                        progress.announce(f"these hosts rule out {line}")
                faults, capabilities = schedule, _needed_capabilities(capabilities, plan, system, schedule)
                if left_out:
                    progress.announce(f"omitted from the schedule to stay within the limits on faults: {left_out}")
            schedule.save(folder.schedule)
            whole = WithServices(system, cluster.services)
            with (
                programs.installed(
                    cluster.remotes, cluster.privilege, whole, plan.hosts.directory, progress, plan.images or ()
                ) as ready,
                Releases(plan, ensemble, cluster, progress) as releases,
            ):
                if pins := programs.pins(ready):
                    save_plan(plan.replace(images=pins), folder)
                releases.fetch(schedule.faults)
                needed = dataclasses.replace(cluster, capabilities=capabilities, programs=ready)
                with contextlib.closing(Recorder(folder.history)) as recorder:
                    self.deploy(needed, system, ensemble, directory, faults, recorder, releases)

    def deploy(
        self,
        cluster: Cluster,
        system: System,
        ensemble: Ensemble,
        directory: str,
        faults: Schedule | LiveFaults,
        recorder: Recorder,
        releases: Releases,
    ) -> None:
        """Begin the history, and go through the phases with the injectors up."""
        self.folder.begin()
        self.progress.log(f"saving this run in {self.folder.path}")
        profile = system.profile()
        schedule = faults if isinstance(faults, Schedule) else faults.schedule
        upgrades = list(releases.by_version.values())
        value = run_schedule.run_op_value(self.plan, system, ensemble, [release.system for release in upgrades])
        value |= self.describe_programs(cluster, upgrades)
        value |= self.generation_info
        timeout = boot_timeout.of_run(self.plan, system, cluster)
        value["start_timeout_s"] = timeout.total_s
        if timeout.restart_s > value["bounds"]["boot_s"]:
            value["bounds"]["restart_s"] = timeout.restart_s
        if isinstance(faults, Schedule) and not (self.plan.nemesis.schedule or self.plan.nemesis.faults):
            value["default_faults"] = True
        first_op = recorder.note("controller", "info", "run", value)
        run = msgspec.convert(first_op.value, RunOp)
        size = plural(len(run.candidates), "candidate") if run.candidates else plural(len(run.voters), "server")
        self.progress.announce(f"testing {run.cluster_under_test} ({size}) with seed {run.seed}")
        for line in run.assumptions:
            self.progress.announce(line)
        for line in Untestable.of(run).reasons:
            self.progress.log(f"this run cannot test {line}")
        if run.default_faults and (reason := why_no_deadline(run)):
            self.progress.announce(f"this run cannot pass: {reason.message}")
        monitor = ClusterMonitor(
            recorder,
            self.names,
            ensemble.observers,
            self.progress,
            profile.words.epoch,
            run.candidates,
            run.lease,
            ensemble.spares,
        )
        monitor.services, monitor.coordinators = tuple(run.services), tuple(run.coordinators)
        rules = rules_of(system)
        watch = rules.watch(recorder, monitor, first_op) if schedule.conditional or run.fast_deadlines else None
        self.progress.start_clock()
        if isinstance(system, AttachedSystem):
            deployment: Deployment = AttachedDeployment(self.plan, cluster, system, directory, run, monitor)
        else:
            deployment = Deployment(self.plan, cluster, system, directory, run, monitor, ensemble.joined)
        phases = Phases(
            self.plan,
            self.folder,
            self.progress,
            self.names,
            cluster,
            system,
            rules,
            recorder,
            monitor,
            deployment,
            run,
        )
        try:
            with deployment:
                phases.run(faults, watch, self.live, releases)
        finally:
            unconfirmed = [failure.message for failure in phases.not_undone if failure.host in deployment.unhealed]
            self.still_broken = [*deployment.still_broken, *unconfirmed]

    def describe_programs(self, cluster: Cluster, upgrades: Sequence[Release]) -> dict[str, Any]:
        """The field `programs` of the op `run`.  A rerun warns of each program that differs from the original's."""
        records = programs.provenance(cluster.programs)
        records += [new for release in upgrades for new in programs.provenance(release.programs) if new not in records]
        if records and self.plan.nemesis.schedule:
            records = programs.compared(records, Path(self.plan.nemesis.schedule).parent)
        for record in (record for record in records if record.original_sha256):
            self.progress.announce(
                f"{record.name} is a different build than in the original run: its SHA-256 begins with "
                f"{record.sha256[:16]}, not {record.original_sha256[:16]}"
            )
        return {"programs": msgspec.to_builtins(records)} if records else {}

    def repair(self) -> str:
        """See `RunOutcome.repair`.  Hosts that were made for the run are gone, with whatever was broken on them."""
        spec, directory = spec_with_spares(self.plan.hosts), self.plan.hosts.directory
        if not self.still_broken or (spec.provisioned and not self.keep):
            return ""
        heal = ["onethrone", "heal", "--hosts", ",".join(self.names)]
        heal += ["-F", str(spec.ssh_config)] if spec.ssh_config else []
        heal += ["--directory", directory] if directory != STATE_DIRECTORY else []
        problems = " ".join("; ".join(self.still_broken).split())
        return f"STILL BROKEN: {problems}. Fix this by hand, then run `{shlex.join(heal)}`."

    def create_system(self, cluster: Cluster, directory: str, schedule: Schedule | None) -> tuple[System, Ensemble]:
        """The system under test on these hosts, and who takes part."""
        if self.plan.attach.enabled:
            self.progress.log("looking for running servers on the hosts")
            return attach(self.plan, cluster, directory, dry_run=False)
        ensemble = dataclasses.replace(
            ensemble_of(self.plan, nodes_of(cluster, directory)),
            owners=cluster.book.owners,
            changes_members=run_schedule.may_change_members(self.plan, schedule),
        )
        return system_of(self.plan, ensemble), ensemble


@dataclass
class Phases:
    """The phases of a run whose injectors are up: start the servers, inject the faults, and collect the results."""

    plan: Plan
    folder: RunFolder
    progress: Progress
    names: Sequence[str]
    cluster: Cluster
    system: System
    rules: ElectionRules
    recorder: Recorder
    monitor: ClusterMonitor
    deployment: Deployment
    run_op: RunOp
    host_problems: dict[str, str] = dataclasses.field(default_factory=dict)
    """By host, what kept its server from taking part in an election."""
    not_undone: list[UndoFailure] = dataclasses.field(default_factory=list)
    own_errors: list[str] = dataclasses.field(default_factory=list)
    """What went wrong with a workload that runs in a test's process."""

    def __post_init__(self) -> None:
        self.changes = MemberChanges(self.system, self.names, self.deployment, self.monitor, self.boot_s)

    @property
    def boot_s(self) -> float:
        """How long a server may take to restart."""
        return self.run_op.boot_deadline_ns / 1e9

    @property
    def servers(self) -> Sequence[str]:
        """The hosts that elect a leader among themselves: the members, and no candidates for a lease."""
        return self.monitor.members.electors

    def run(self, faults: Schedule | LiveFaults, watch: RunWatch | None, live: Live | None, releases: Releases) -> None:
        """The run proper; every host is healed, and its servers are stopped, when this returns or raises."""
        workload, resources = None, contextlib.ExitStack()
        reason = "it was interrupted"
        try:
            for release in releases.by_version.values():
                self.deployment.installation.stage(release)
            self.start_servers()
            self.deployment.order.end_setup(self.recorder, self.run_op)
            self.let_replicas_settle()
            self.deployment.faults.sync_data(
                list(filter(self.monitor.members.is_member, self.names)), self.plan.time.request_s
            )
            self.rules.start_candidates(self.deployment, self.monitor, self.plan.time.request_s, self.folder.path)
            if workload := self.register_workload() or (None if live else self.custom_workload(resources)):
                self.deployment.faults.loads = Loads(workload)
                workload.start()
            self.deployment.intake.has_formed = True
            self.copy_data(faults)
            if isinstance(faults, Schedule):
                driver = self.run_schedule(faults, watch)
            else:
                assert live is not None
                assert watch is not None
                driver = self.run_live(faults, watch, live, workload, releases)
            reason = self.problems(driver, workload)
            if self.recorder.failure:
                raise HarnessError(self.recorder.failure)
        except Exception as error:
            reason = _first_line(_describe_error(error, self.folder))
            raise
        finally:
            with resources:
                self.finish(workload, reason)

    def run_schedule(self, schedule: Schedule, watch: RunWatch | None) -> NemesisDriver:
        driver = NemesisDriver(
            schedule,
            self.changes.send_all,
            self.cluster.addresses,
            self.recorder,
            self.monitor,
            self.progress,
            self.deployment.faults.arm,
            settle_s=self.plan.nemesis.settle_s,
            limits=run_schedule.limits_of(self.plan),
            detect_s=self.system.profile().timing.detect_s,
            rejoin_s=max(self.plan.time.request_s, self.boot_s),
            watch=watch,
            election=self.run_op.election,
            objection=lambda: self.rules.objection(self.deployment, self.monitor, self.folder.history),
        )
        self.not_undone, self.changes.cancelled = driver.not_undone, driver.finished
        if self.deployment.faults.loads and any(FAULT_TYPES[fault.type].is_load for fault in schedule.faults):
            self.deployment.faults.loads.prepare(driver.cursor)
        untried = self.log_untried(schedule)
        try:
            with self.showing_time_left(schedule):
                driver.run()
        finally:
            self.save_times(driver.cursor.recorded())
        self.log_untried(driver.cursor.recorded(), known=untried)
        return driver

    def log_untried(self, schedule: Schedule, known: str = "") -> str:
        """Log which of the usual faults a drawn schedule lacks, unless that is `known`.  Returns the line."""
        untried = "" if self.plan.nemesis.schedule else self.rules.describe_untried(schedule)
        if untried != known:
            self.progress.log(untried)
        return untried

    def run_live(
        self,
        live_faults: LiveFaults,
        watch: RunWatch,
        live: Live,
        workload: Workload | None,
        releases: Releases,
    ) -> NemesisDriver:
        def stage_releases(faults: Sequence[Fault]) -> None:
            for release in releases.fetch(faults):
                check_same_guarantees(self.system, release)
                self.deployment.installation.stage(release)

        live_faults.prepare = stage_releases
        send_all, addresses = self.changes.send_all, self.cluster.addresses
        nemesis = LiveNemesis(
            live_faults, self.folder.schedule, send_all, addresses, self.recorder, self.monitor, self.progress, watch
        )
        self.not_undone, self.changes.cancelled = nemesis.not_undone, nemesis.finished
        try:
            with nemesis:
                live(self, nemesis, workload)
        finally:
            self.recorder.listener = None
        return nemesis

    def problems(self, driver: NemesisDriver, workload: Workload | None) -> str:
        """What has made the run incomplete so far; empty if nothing has."""
        errors = [
            *(failure.message for failure in self.not_undone),
            *driver.errors,
            *self.deployment.intake.errors,
            *(workload.errors if workload else ()),
            *self.own_errors,
        ]
        return "; ".join(map(_first_line, errors))

    def save_times(self, recorded: Schedule) -> None:
        """Replace a schedule that has conditions with what ran of it, and how long each wait took."""
        self.recorder.listener = None
        if recorded.conditional:
            try:
                files.write_atomically(self.folder.schedule, recorded.to_json().encode())
            except OSError as error:
                self.progress.announce(
                    f"could not save the actual fault times of this run: {_describe_error(error, self.folder)}"
                )

    def showing_time_left(self, schedule: Schedule) -> contextlib.AbstractContextManager[object]:
        """Show the schedule's time left, unless a terminal's live view already does."""
        if self.progress.terminal is not None:
            return contextlib.nullcontext()
        return self.progress.working("running the schedule", usually_s=schedule.expected_s)

    def start_servers(self) -> None:
        """Returns when the cluster has a leader.  Raises HarnessError and SetupFailed."""
        if self.deployment.order.has_setup:
            self.recorder.hold_reports()
        self.deployment.set_names(self.plan.time.request_s)
        self.deployment.faults.prepare_backends(self.plan.time.request_s)
        self.deployment.faults.start_latency(self.plan.time.request_s)
        self.deployment.start_servers(self.plan.time.request_s)
        self.deployment.init()
        if not self.servers:
            return
        self.progress.log(self.rules.describe_start())
        if self.system.profile().features.groups_prepared:
            self.wait_for(lambda monitor, names: monitor.processes.all_running(names))
        else:
            self.wait_for_leader()
        if self.prepare():
            self.wait_for_leader()

    def copy_data(self, faults: Schedule | LiveFaults) -> None:
        """Order the copies that `restore` needs, from every server that it may hit.  Raises HostError."""
        if hosts := self.cluster.hosts_with(DATA_COPY):
            times_s = copy_times(faults.faults) if isinstance(faults, Schedule) else [0.0]
            self.deployment.faults.copy_data(
                set(hosts).difference(self.plan.nemesis.never), times_s, self.plan.time.request_s
            )

    @property
    def start_s(self) -> float:
        """The timeout of a step of the boot, unless a health check extends it."""
        return self.deployment.order.timeout.step_s

    def wait_for_leader(self) -> None:
        """All servers must follow it only if the system claims `convergence`.  Raises HarnessError."""
        if self.enforces_convergence():
            self.wait_for(ClusterMonitor.converged)
            return
        self.wait_for(lambda monitor, names: monitor.converged(names) or monitor.has_leader(names))
        # A first leader may be alone, until the others have joined it.
        patience_s = min(JOIN_ROUNDS * self.system.profile().timing.detect_s, self.start_s)
        if not self.monitor.wait(lambda monitor: monitor.converged(self.servers), patience_s):
            self.progress.log(
                f"starting although the servers do not agree on a leader: {self.monitor.describe(self.servers)}"
            )

    def let_replicas_settle(self) -> None:
        """No failover is due before the deciders know the replicas, so an earlier fault would test nothing."""
        if self.run_op.replication and (settle_s := self.run_op.replication.settle_s):
            self.progress.log(f"waiting {settle_s:g} s for the replicas to become eligible for promotion")
            self.monitor.wait(lambda _: False, settle_s)

    def enforces_convergence(self) -> bool:
        guarantees = self.system.profile().guarantees
        return not any(spec.guarantee == "convergence" and spec.kind == "reported" for spec in guarantees)

    def prepare(self) -> bool:
        """Run the system's `prepare` command, if it has one.  Returns whether it has.  Raises HostError."""
        start_s = self.start_s
        try:
            return self.deployment.prepare(start_s)
        except HostError as error:
            if error.status is None:
                raise
            why = f"`prepare` did not succeed within {start_s:g} s (exit code {error.status})"
            last_line = error.output.rpartition("\n")[2]
            raise HostError(error.host, f"{why}: {last_line}" if last_line else why) from None

    def wait_for(
        self,
        condition: Callable[[ClusterMonitor, Sequence[str]], bool],
    ) -> None:
        """Raises HarnessError if the condition does not hold for all servers in time, or if one has exited."""
        monitor, names, intake, order = self.monitor, self.servers, self.deployment.intake, self.deployment.order

        def is_decided(_: ClusterMonitor) -> bool:
            return condition(monitor, names) or bool(self.exited() or intake.refusal or order.failed())

        began_s, reached = time.monotonic(), False
        while not reached and (left_s := order.time_left_s(began_s)) > 0:
            reached = monitor.wait(is_decided, min(left_s, RECHECK_S))
        waited_s = order.waited_s(began_s)
        order.refuse_failed(no_leader=not reached)
        if intake.refusal:
            raise intake.refusal
        if self.exited():  # the others may be about to exit for the same reason
            monitor.wait(lambda _: monitor.processes.all_exited(names), EXIT_GRACE_S)
        if self.exited() or not reached:
            self.fail_without_leader(waited_s)

    def exited(self) -> list[str]:
        """The servers that are gone before the first fault.  An attached one may be restarted by its own service."""
        exited = [name for name in self.servers if self.monitor.processes.all_exited([name])]
        exited = [name for name in exited if not self.monitor.processes.last_stop(name).get("restarts")]
        return exited if len(exited) == len(self.servers) or not self.plan.attach.enabled else []

    def fail_without_leader(self, waited_s: float) -> NoReturn:
        """No first leader came: finds out whether the servers can be blamed, and ends the run."""
        situation, order = self.monitor.describe(self.servers), self.deployment.order
        why = f"the servers did not agree on a leader within {waited_s:g} s of starting"
        remedy: Text = Message(f"Check the servers' logs in {self.folder.path}. ", boot_timeout.more_time(waited_s))
        if exited := self.exited():
            who = "every server" if len(exited) == len(self.servers) else join_names(exited)
            why = f"{who} exited before a leader was elected"
            remedy = f"Check the servers' logs in {self.folder.path}."
            if line := self.deployment.files.exit_reason(exited[0]):
                remedy = f"{remedy} The log of {exited[0]} says: {line}"
        self.refuse_unrunnable()
        unreadable, incomplete = self.unreadable_logs(), self.deployment.files.log_problems()
        silent, hints = self.monitor.silent(self.servers), [*self.quote_errors(exited), *order.hints()]
        remedy = joined("\n  ", [remedy, *by_hosts(incomplete).splitlines(), *hints])
        # The servers hold the ports that are to be tried.
        self.begin_shutdown()
        self.deployment.stop_servers(self.plan.time.collect_s)
        self.progress.log("no leader was elected; rechecking the network between the hosts")
        self.host_problems = network_problems(self.cluster, self.system)
        for name, identity in self.monitor.unknown_leaders().items():
            self.host_problems[name] = f"{name} reports {identity!r} as its leader, but no server has that identity"
        if self.host_problems:
            first, *others = self.host_problems.values()
            more = f" (and similar problems on {plural(len(others), 'more host')})" if others else ""
            raise HarnessError(
                f"no leader was elected, because of a problem with the test setup: {first}{more}",
                remedy=(
                    "Run `onethrone hosts check` to test the hosts, or `onethrone system check` to test the "
                    "system's log patterns."
                ),
            )
        if incomplete.keys() & silent and not exited:  # a server that has exited may have had no time to create it
            self.host_problems = {name: f"{name}: {problem}" for name, problem in incomplete.items()}
            raise IncompleteLog(incomplete, str(self.folder.path))
        if unreadable:
            self.host_problems = {name: f"could not read any state from the output of {name}" for name in unreadable}
            source = self.system.profile().reports_from or "the output that the plug-in reads"
            advice: list[Text] = [
                f"No fault was injected. The logs are in {self.folder.path}.",
                Message(boot_timeout.more_time(waited_s), f" Otherwise, check {source}."),
            ]
            raise UnreadableLog(unreadable, remedy=joined("\n  ", [*advice, *hints]))
        raise NoFirstLeader(self.rules.describe_failed_start(f"{why}: {situation}"), remedy=remedy)

    def quote_errors(self, exited: Sequence[str]) -> list[str]:
        """The last errors of the servers, for a message.  If some have exited, the others' errors only follow."""
        reported = sorted(self.deployment.intake.last_errors.items())
        quotes = self.deployment.order.quote_errors(exited or self.servers)
        for host, line in reported:
            if not any(printable(line) in quote for quote in quotes):  # such as the failure of a poll
                quotes.append(f"{host} logged: {printable(line)}")
        return quotes

    def refuse_unrunnable(self) -> None:
        """Raise UnrunnableCommand if a server has ended because a shell or the loader could not run a program."""
        hosts = [name for name in self.servers if self.monitor.processes.exit_code(name) in programs.UNRUNNABLE_CODES]
        if hosts:
            self.host_problems = {name: f"the command of {name} could not be run" for name in hosts}
            raise programs.UnrunnableCommand({name: self.deployment.files.exec_error(name) for name in hosts})

    def unreadable_logs(self) -> dict[str, str]:
        """A sample line by host, of each server whose log has given no state although nothing else went wrong."""
        profile = self.system.profile()
        if (
            profile.complete_reports
            or self.deployment.intake.errors
            or any(self.monitor.processes.all_exited([name]) for name in self.servers)
        ):
            return {}
        silent = self.monitor.silent(self.servers)
        if profile.features.groups_prepared and not self.monitor.processes.all_running(
            self.servers
        ):  # no group exists yet
            silent = [name for name in silent if not self.monitor.processes.all_running([name])]
        return {name: self.deployment.files.sample_log_line(name) for name in silent}

    def custom_workload(self, resources: contextlib.ExitStack) -> Workload | None:
        """The user's clients, if the plan has any.  Raises UsageError."""
        if not self.plan.workload.custom_client:
            return None
        port = custom.load(self.plan.workload.custom_client, "workload").port
        hosts = [host for host in self.names if host not in self.run_op.candidates] or self.names
        endpoints = resources.enter_context(Endpoints(self.cluster, self.system))
        by_host = {host: endpoints.endpoint(host, port) for host in hosts}
        operations = CustomOperations(self.recorder.append_client)
        return custom.workload_of(self.plan, by_host, operations, self.monitor.members.is_member)

    def register_workload(self) -> Workload | None:
        """The system's own clients, if it has any and the plan runs them."""
        clients = self.system.profile().clients
        if clients is None or not self.plan.workload.is_default:
            return None
        is_brisk = clients.lightweight and not self.plan.attach.enabled
        usual_port = self.system.profile().default_port
        own_ports = {(host, usual_port): self.system.server(host).client_port for host in self.names}

        def connect(host: str, port: int) -> SocketLike:
            """A server that somebody else has configured has its own port, and may not listen on loopback."""
            remote, own_port = self.cluster.remotes[host], own_ports.get((host, port))
            if not own_port:
                return remote.forward("127.0.0.1", port)
            with contextlib.suppress(ConnectionRefused):
                return remote.forward("127.0.0.1", own_port)
            return remote.forward(self.cluster.current_addresses[host][0], own_port)

        options = WorkloadOptions(
            workers=self.plan.workload.workers,
            rate_per_s=self.plan.workload.rate_per_s or (None if is_brisk else GENTLE_RATE_PER_S),
            deadline_s=self.run_op.client_timeout_ns / 1e9,
            seed=self.plan.seed,
            is_member=self.monitor.members.is_member,
        )
        news = ClusterNews(
            leader=(lambda: None) if self.system.profile().features.many_leaders else self.monitor.leader,
            is_paused=self.monitor.processes.is_paused,
            restarts=self.monitor.processes.restarts,
            wait=lambda condition, seconds: self.monitor.wait(lambda _: condition(), seconds),
        )
        record, appends = self.recorder.append_client, "linearizable" in self.run_op.enforced_opt_ins
        return RegisterWorkload(
            [host for host in self.names if host not in clients.without],
            clients.sessions,
            connect,
            record,
            options,
            news,
            leader_reads=clients.leader_reads,
            appends=appends,
            application=clients.application,
        )

    def begin_shutdown(self) -> None:
        """Enter the phase `end`, if the schedule did not get there: what follows is our doing, not the system's."""
        if self.recorder.phase != "end":
            with contextlib.suppress(HarnessError):  # the recorder keeps its failure, and the servers must still stop
                self.deployment.order.end_setup(self.recorder, self.run_op)
                self.recorder.note("controller", "info", "phase", {"phase": "end"})

    def finish(
        self,
        workload: Workload | None,
        reason: str,
    ) -> None:
        """Final reads, a graceful end of the servers, and the count of what they reported; then everything fetched."""
        if workload:
            self.final_reads(workload, reason)
            reason = reason or "; ".join(map(_first_line, workload.errors))
        deadline = time.monotonic() + self.plan.time.collect_s
        self.changes.stop()
        self.begin_shutdown()  # not earlier: in that phase, reads count as final even if the cluster has not recovered
        if line := self.rules.describe_end(self.monitor):
            self.progress.log(line)
        self.deployment.stop_servers(max(5.0, deadline - time.monotonic()))
        measured = self.deployment.faults.stop_latency(max(5.0, deadline - time.monotonic()))
        streams = self.deployment.intake.drain(max(5.0, deadline - time.monotonic()))
        reason = reason or "; ".join(map(_first_line, self.deployment.intake.errors))
        if not reason:  # where a host was lost, nothing is judged that rests on its silence
            self.progress.log("rechecking the network between the hosts")
            self.host_problems = network_problems(self.cluster, self.system)
            for why in self.host_problems.values():
                self.progress.log(why)
        host_folders: dict[str, Path] = {}
        try:
            host_folders = {name: self.folder.host(name) for name in self.names}
            for host, service in zip(self.cluster.services, self.system.profile().services, strict=False):
                host_folders[host] = self.folder.service(service.startup.name)
        except OSError as error:
            self.progress.announce(f"cannot download the logs and journals: {_describe_error(error, self.folder)}")
        else:
            self.deployment.files.inspect(host_folders, max(5.0, deadline - time.monotonic()))
        for problem in () if reason else by_hosts(self.deployment.files.log_problems()).splitlines():
            self.progress.announce(f"warning: {problem}")
        # Before logs are fetched, which may fill the disk.
        value = {"complete": not reason, "streams": streams} | ({"reason": reason} if reason else {})
        value |= {"hindered": self.host_problems} if self.host_problems else {}
        value |= {"own_errors": own_errors} if (own_errors := self.deployment.own_errors.collect()) else {}
        value |= {"latency": measured} if measured else {}
        shutdown_ns = self.deployment.intake.shutdown_ns
        value |= {"stopping_at": shutdown_ns - self.recorder.origin_ns} if shutdown_ns else {}
        value |= self.deployment.order.end_fields() | self.deployment.intake.end_fields()
        self.recorder.note("controller", "info", "end", value)
        for problem in (
            self.deployment.files.collect(host_folders, max(5.0, deadline - time.monotonic())) if host_folders else ()
        ):
            self.progress.log(problem)

    def final_reads(self, workload: Workload, reason: str) -> None:
        """The end of the clients: final reads, unless the run failed."""
        workload.stop()
        if not reason:
            self.progress.log("reading all values back from every server")
            ruined = [host for host in self.deployment.intake.changed_data if self.monitor.processes.all_exited([host])]
            collect_s, proof_s = self.plan.time.collect_s, PAST_DEADLINE * catch_up.deadline_ns(self.run_op) / 1e9
            reading_s = min(collect_s, max(collect_s / 2, proof_s))
            for host, problem in workload.final(reading_s, ruined).items():
                self.progress.log(f"the final read from {host} failed: {problem}")
        self.progress.log(workload.describe())


def network_problems(cluster: Cluster, system: System) -> dict[str, str]:
    """By host, why its server cannot be blamed for a missing leader: its host's network kept it from electing one.

    The servers are stopped.  A lack of CPU time is not listed here: the history already says that a host was
    starved (`checker.waits`).
    """
    ports = () if isinstance(system, AttachedSystem) else system.profile().ports  # attached servers still hold theirs
    remotes = {host: cluster.remotes[host] for host in cluster.servers}
    reachable = reachability.recheck(remotes, cluster.current_addresses, ports, cluster.privilege)
    by_host: dict[str, list[str]] = {}
    for problem in reachable.problems:
        by_host.setdefault(problem.host, []).append(problem.what)
    return {host: "; ".join(sentences) for host, sentences in by_host.items()}


def _needed_capabilities(
    capabilities: run_schedule.Capabilities, plan: Plan, system: System, schedule: Schedule
) -> dict[str, dict[str, str]]:
    """The hosts' capabilities, less those that this schedule does not use: no server has to be set up for them."""
    fault_types, needed = {FAULT_TYPES[fault.type] for fault in schedule.faults}, {}
    fault_types |= {FAULT_TYPES[latency.FAULT_TYPE]} if plan.nemesis.latency_s else set()
    roles = roles_of(plan, system)
    spared = {
        fault_type: set(roles.services) - schedule.hosts_exposed(fault_type.name, roles) for fault_type in fault_types
    }
    for host, of_host in capabilities.items():
        used = {
            backend.name
            for fault_type in fault_types
            if host not in spared[fault_type] and (backend := fault_type.backend_on(of_host))
        }
        unused = {name: reason or "no fault in this run needs it" for name, reason in of_host.items()}
        needed[host] = unused | dict.fromkeys(used, "")
    return needed


def _first_line(error: str) -> str:
    """The sentence; what follows it (command, output, remedy) was logged when it happened, and is in the log."""
    return error.partition("\n")[0]


@contextlib.contextmanager
def _interruptible() -> Iterator[Callable[[], None]]:
    """SIGTERM and SIGHUP end a run as Ctrl-C does; a second signal is ignored, so that it ends cleanly.

    Call what is yielded once a folder that was made would be discarded: a signal that came earlier is raised there.
    """
    received = 0
    held, ended = True, False

    def end() -> NoReturn:
        nonlocal ended
        ended = True
        raise KeyboardInterrupt(f"interrupted by {signal.Signals(received).name}")

    def interrupt(number: int, _: FrameType | None) -> None:
        nonlocal received
        if ended:
            os.write(2, b"onethrone: already shutting down; please wait\n")
            return
        received = received or number
        if not held:
            end()

    def release() -> None:
        nonlocal held
        held = False
        if received:
            end()

    with signals.handled(signals.TERMINATING, interrupt):
        yield release
