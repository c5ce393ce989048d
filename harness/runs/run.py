"""A run, from its plan to its verdict.

The order of things:

    schedule read, or drawn for a try   ->  refused if there is no time for it, before anything is made
    hosts up, looked at, connected      ->  schedule drawn (or taken) and refused if a host cannot do it
    history begun with the op `run`     ->  injectors up, servers started, a first leader seen
    calm, storm, act one, act two       ->  the conductor, while the workload writes and reads
    final reads, servers stopped        ->  everything that hosts reported counted against what arrived
    history closed with the op `end`    ->  logs and journals fetched, hosts left as they were found
    history checked                     ->  results.json, report.html

The rules:

1.  Whatever happens, hosts are left as they were found, and what was recorded is judged: a run that was interrupted or
    failed half-way ends with a verdict on what there is (`unknown` at best), and a harness that failed says so.
2.  Each wait has a bound: `start_s`, the schedule's own length, `collect_s`.
3.  The verdict is made from the history file alone, by the very code of `onethrone check`.  Rule 1 has the last
    word where the failure came after the history was closed.
4.  Servers without a common leader break `convergence`, unless their hosts kept them from electing one, at the start or
    when the servers are stopped: then the history says so (`hindered`, in its op `end`), and no promise about time is
    judged.
5.  A server of whose log nothing is understood is not accused either.  The run is refused before its first fault.
6.  A fault that cannot be undone ends the run.  The last line of the outcome says what is still broken.
"""

from __future__ import annotations

import contextlib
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

from onethrone.checker.plural import plural
from onethrone.checker.results import Reason, Valid
from onethrone.checker.schema import RunOp
from onethrone.checker.verdict import Verdict, check
from onethrone.harness import HarnessError, HostError, UsageError, describe_unexpected
from onethrone.harness.common import exit_codes, signals
from onethrone.harness.common.progress import LogFile, Progress
from onethrone.harness.hosts import reachability
from onethrone.harness.hosts.root import STATE_DIRECTORY
from onethrone.harness.plan import generator
from onethrone.harness.plan.file import save
from onethrone.harness.plan.hosts import host_spec
from onethrone.harness.plan.schema import Plan, ensemble_of, host_names, system_of
from onethrone.harness.report import report_run
from onethrone.harness.results import folder as folders
from onethrone.harness.results import verdict_file
from onethrone.harness.results.best_effort import report_in
from onethrone.harness.results.folder import RunFolder
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.runs import scheduling
from onethrone.harness.runs.attach import AttachedFleet, attach
from onethrone.harness.runs.cluster import Cluster, cluster
from onethrone.harness.runs.fleet import Fleet
from onethrone.harness.runs.nemesis_driver import ConductorOnHosts
from onethrone.harness.systems.attached import AttachedSystem
from onethrone.harness.systems.base import Ensemble, Node, System, events_of
from onethrone.harness.systems.unreadable_log import UnreadableLog
from onethrone.harness.watch import screen
from onethrone.harness.workloads.registers import Workload
from onethrone.nemesis import storm
from onethrone.nemesis.faults import KINDS
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.scheduler import UndoFailure

LOG = logging.getLogger("onethrone.run")

MAKE_ROOM = "Make room there, or keep results elsewhere with --results."


@dataclass(frozen=True)
class RunOutcome:
    """How a run ended: one object, which the exit code, the terminal and the files of the run show."""

    verdict: Verdict
    folder: RunFolder
    failure: str = ""
    """What kept the harness from carrying the plan out; empty when nothing did."""
    interrupted: bool = False
    """It was Ctrl-C, or a signal."""
    hosts_failed: bool = False
    """The `failure` is a host's."""
    repair: str = ""
    """One line that says what is still broken on the hosts, and what to do; empty when they are as they were found."""

    @property
    def valid(self) -> Valid:
        return self.verdict.valid

    @property
    def exit_code(self) -> int:
        return exit_codes.of(self.valid, failed=bool(self.failure or self.repair))

    @property
    def summary(self) -> str:
        lines = [self.verdict.summary, report_in(self.folder.path) or str(self.folder.path)]
        if self.interrupted:
            lines.insert(0, f"I{self.failure[1:]}.")
        elif self.failure:
            lines.insert(0, f"The harness failed: {self.failure}")
        return "\n".join(filter(None, [*lines, self.repair]))

    def to_json(self) -> dict[str, Any]:
        return {
            "valid": self.verdict.valid,
            "summary": self.verdict.summary,
            "failure": self.failure,
            exit_codes.HOSTS_FAILED: self.hosts_failed,
            "repair": self.repair,
            "run": str(self.folder.path),
            "folder": str(self.folder.path),
            "report": report_in(self.folder.path),
            "violations": len(self.verdict.violations),
            "counts": self.verdict.counts,
        }


def execute(
    plan: Plan, results: Path, progress: Progress, *, keep: bool = False, refuse_logs: bool = True
) -> RunOutcome:
    """Carry the plan out and judge what was seen.  `keep`: leave the hosts up, with the run's files on them.

    UsageError: the plan cannot be carried out, which is said before anything is made, or not on these hosts; no folder
    is left then, nor of a run that was interrupted before its history began.  A harness that fails once it has is no
    error here: the outcome says so in `failure`, beside the verdict on what there is.  UnreadableLog is raised
    even then, and the folder stays, with the logs.  Without `refuse_logs` it is a `failure` like any other.
    """
    progress.hold_clock()
    given, left_out = scheduling.load_schedule(plan)
    if left_out:
        progress.log(f"left out of the schedule, as only {', '.join(plan.nemesis.kinds)} are asked for: {left_out}")
    if given is None:
        if not plan.attach.wanted:  # whatever the hosts will be able to do, its times are the same
            scheduling.draw(plan, system_of(plan), {kind.needs for kind in KINDS.values()})
    else:
        generator.check_events(given, events_of(system_of(plan)), plan.nemesis.schedule)
    failure, interrupted, hosts_failed, refusal = "", False, False, None
    with _interruptible() as from_now_on:
        folder = folders.create(results, plan.name)
        try:
            log = LogFile(folder.log)
        except OSError as error:
            folder.discard()
            raise _unusable(folder, error) from None
        run = _HostsRun(plan, folder, progress, keep)
        with log, folders.named_in_errors(folder.path):
            try:
                from_now_on()
                own = msgspec.structs.replace(plan.nemesis, schedule=plan.nemesis.schedule and folder.schedule.name)
                save(plan.replace(nemesis=own), folder.plan)  # the folder has a copy of a schedule that was given
                with screen.view(folder.history, folder.schedule, progress):
                    run.carry_out(given)
            except (Exception, KeyboardInterrupt) as error:
                if not _begun(folder):
                    if not isinstance(error, HarnessError):
                        folder.discard()
                    if isinstance(error, OSError):
                        raise _unusable(folder, error) from None
                    raise
                failure, interrupted = _in_words(error, folder), isinstance(error, KeyboardInterrupt)
                hosts_failed = isinstance(error, HostError)
                LOG.exception("the run ended before its time")
                refusal = error if refuse_logs and isinstance(error, UnreadableLog) else None
                progress.log(f"the run ended before its time: {'a log is not understood' if refusal else failure}")
            finally:
                folder.end()
            repair = run.repair()
            if repair:
                LOG.error("%s", repair)
            outcome = judge(folder, progress, failure, interrupted=interrupted)
            if refusal:
                raise refusal
            return dataclasses.replace(outcome, hosts_failed=hosts_failed, repair=repair)


def judge(folder: RunFolder, progress: Progress, failure: str = "", *, interrupted: bool = False) -> RunOutcome:
    """Check the history of a run's folder, and write results.json and the report."""
    progress.log("checking the history")
    verdict = check(folder.history)
    if failure and verdict.valid is True:
        why = f"the history broke no promise, but the run did not finish: {_first_line(failure).rstrip('.')}"
        verdict = msgspec.structs.replace(
            verdict,
            valid="unknown",
            summary=f"Unknown: {why}.",
            unknown=[Reason("harness-failed", why)],
            headline="",
            details="",
        )
    try:
        verdict_file.write(verdict, folder.verdict)
    except OSError as error:
        raise HarnessError(
            f"{folder.path}: the verdict cannot be written: {error.strerror}; it is: {verdict.summary}",
            remedy=f"Make room there; `onethrone report {folder.path}` writes the report then.",
        ) from None
    report_run(folder.path, verdict)
    return RunOutcome(verdict, folder, failure, interrupted)


def _begun(folder: RunFolder) -> bool:
    """Whether there is something to judge."""
    return folder.history.exists() and folder.history.stat().st_size > 0


def _in_words(error: BaseException, folder: RunFolder) -> str:
    """Why the run ended before its time."""
    if isinstance(error, OSError):
        return f"{error.filename or folder.path}: cannot be used: {error.strerror or error}"
    if isinstance(error, KeyboardInterrupt):
        return str(error) or "interrupted"
    return str(error) if isinstance(error, HarnessError | UsageError) else describe_unexpected(error)


def _unusable(folder: RunFolder, error: OSError) -> HarnessError:
    full = error.errno in (errno.ENOSPC, errno.EDQUOT)
    return HarnessError(_in_words(error, folder), remedy=MAKE_ROOM if full else "")


class _HostsRun:
    """One run while it is carried out: what its phases hand to each other."""

    def __init__(self, plan: Plan, folder: RunFolder, progress: Progress, keep: bool) -> None:
        self.plan = plan
        self.keep = keep
        self.folder = folder
        self.progress = progress
        self.names = host_names(plan)
        self.hindered: dict[str, str] = {}
        """By host, what kept its server from electing anybody."""
        self.not_undone: list[UndoFailure] = []
        self.still_broken: list[str] = []

    def carry_out(self, given: Schedule | None) -> None:
        with cluster(self.plan, self.progress, keep=self.keep) as found:
            directory = f"{self.plan.hosts.directory}/{self.folder.path.parent.name}-{self.folder.path.name}"
            system, ensemble = self.system(found, directory)
            hosts = dataclasses.replace(found, capabilities=scheduling.usable_capabilities(found.capabilities, system))
            schedule, left_out = scheduling.choose(self.plan, system, ensemble, hosts.capabilities, given)
            if left_out:
                self.progress.log(f"left out of the schedule, to keep to its limits: {left_out}")
            schedule.save(self.folder.schedule)
            record = Recorder(self.folder.history)
            try:
                self.folder.begin()
                self.progress.log(f"this run is kept in {self.folder.path}")
                begun = record.note("controller", "info", "run", scheduling.run_op_value(self.plan, system, ensemble))
                run = msgspec.convert(begun.value, RunOp)
                epoch = system.profile().epoch_word
                observer = ClusterMonitor(record, self.names, ensemble.observers, self.progress, epoch)
                self.progress.start_clock()
                fleet = self.fleet(_used(hosts, schedule), system, directory, run, observer)
                try:
                    with fleet:
                        self.run_schedule(fleet, schedule, system, hosts, record, observer)
                finally:
                    unconfirmed = [failure.message for failure in self.not_undone if failure.host in fleet.unhealed]
                    self.still_broken = [*fleet.still_broken, *unconfirmed]
            finally:
                record.close()

    def repair(self) -> str:
        """See `RunOutcome.repair`.  Hosts that were made for the run are gone, with whatever was broken on them."""
        spec, directory = host_spec(self.plan.hosts), self.plan.hosts.directory
        if not self.still_broken or (spec.provisioned and not self.keep):
            return ""
        heal = ["onethrone", "heal", "--hosts", ",".join(spec.names)]
        heal += ["-F", str(spec.ssh_config)] if spec.ssh_config else []
        heal += ["--directory", directory] if directory != STATE_DIRECTORY else []
        problems = " ".join("; ".join(self.still_broken).split())
        return f"STILL BROKEN: {problems}. Repair that by hand, then run `{shlex.join(heal)}`."

    def system(self, hosts: Cluster, directory: str) -> tuple[System, Ensemble]:
        """The system under test on these hosts, and who takes part."""
        if self.plan.attach.wanted:
            self.progress.log("looking for the servers that run there")
            return attach(self.plan, hosts, directory)
        places = {name: Node(name, sid, hosts.addresses[name][0], directory) for sid, name in enumerate(self.names, 1)}
        ensemble = ensemble_of(self.plan, places)
        return system_of(self.plan, ensemble), ensemble

    def fleet(self, hosts: Cluster, system: System, directory: str, run: RunOp, observer: ClusterMonitor) -> Fleet:
        """The servers of the run."""
        if isinstance(system, AttachedSystem):
            return AttachedFleet(self.plan, hosts, system, directory, run, observer)
        return Fleet(self.plan, hosts, system, directory, run, observer)

    def run_schedule(
        self,
        fleet: Fleet,
        schedule: Schedule,
        system: System,
        hosts: Cluster,
        record: Recorder,
        observer: ClusterMonitor,
    ) -> None:
        """The run proper; every host is healed, and its servers are stopped, when this returns or raises."""
        workload = self.workload(system, hosts, record)
        reason = "it was interrupted"
        try:
            mapped = schedule.needs(storm.DEVICE_MAPPER)
            if mapped or schedule.needs(storm.MOUNT):
                fleet.mount_data(self.plan.time.start_s, mapped=mapped)
            fleet.start_servers(self.plan.time.start_s)
            self.progress.log("servers are started; waiting for a first leader")
            prepared_first = system.profile().groups_prepared
            self.wait_for(
                ClusterMonitor.running if prepared_first else ClusterMonitor.converged, fleet, system, hosts, observer
            )
            if self.prepare(fleet):
                self.wait_for(ClusterMonitor.converged, fleet, system, hosts, observer)
            if workload:
                workload.start()
            settle_s = self.plan.nemesis.settle_s
            conductor = ConductorOnHosts(
                schedule,
                fleet.send_all,
                hosts.addresses,
                record,
                observer,
                self.progress,
                fleet.arm,
                settle_s=settle_s,
                limits=scheduling.limits_of(self.plan),
                detect_s=system.profile().detect_s,
                rejoin_s=self.plan.time.start_s,
            )
            self.not_undone = conductor.not_undone
            conductor.run()
            errors = [
                *(failure.message for failure in self.not_undone),
                *conductor.errors,
                *fleet.errors,
                *(workload.errors if workload else ()),
            ]
            reason = "; ".join(map(_first_line, errors))
            if record.failure:
                raise HarnessError(record.failure)
        except Exception as error:
            reason = _first_line(_in_words(error, self.folder))
            raise
        finally:
            self.finish(fleet, workload, system, hosts, record, observer, reason)

    def prepare(self, fleet: Fleet) -> bool:
        """Whether the servers needed anything else, which is there now.  Raises HostError."""
        start_s = self.plan.time.start_s
        try:
            return fleet.prepare(start_s)
        except HostError as error:
            if error.status is None:
                raise
            why = f"`prepare` did not succeed within {start_s:g} s (exit code {error.status})"
            said = error.output.rpartition("\n")[2]
            raise HostError(error.host, f"{why}: {said}" if said else why) from None

    def wait_for(
        self,
        what: Callable[[ClusterMonitor, Sequence[str]], bool],
        fleet: Fleet,
        system: System,
        hosts: Cluster,
        observer: ClusterMonitor,
    ) -> None:
        """Raises HarnessError where this is not so of all servers in time, or where all of them have ended."""
        come = observer.wait(lambda seen: what(seen, self.names) or seen.ended(self.names), self.plan.time.start_s)
        if not come or observer.ended(self.names):
            self.without_leader(fleet, system, hosts, observer)

    def without_leader(self, fleet: Fleet, system: System, hosts: Cluster, observer: ClusterMonitor) -> NoReturn:
        """No first leader came: finds out whether the servers can be blamed, and ends the run."""
        start_s, situation = self.plan.time.start_s, observer.situation(self.names)
        why = f"not every server follows one leader {start_s:g} s after the start"
        remedy = f"Look at the servers' logs in {self.folder.path}; [time] start_s gives them longer."
        if observer.ended(self.names):
            why = "every server ended before there was a leader"
            remedy = f"Look at the servers' logs in {self.folder.path}."
        unreadable = self.unreadable_logs(fleet, system, observer)
        # The servers hold the ports that are to be tried.
        fleet.stop_servers(self.plan.time.collect_s)
        self.progress.log("no first leader came; trying once more whether the hosts reach each other")
        self.hindered = hindrances(hosts, system)
        for name, stranger in observer.strangers().items():
            self.hindered[name] = (
                f"{name} names {stranger!r} as its leader, which is the identity of none of the servers"
            )
        if self.hindered:
            first, *others = self.hindered.values()
            more = f" (and so on, for {plural(len(others), 'more host')})" if others else ""
            raise HarnessError(
                f"no first leader came, and the servers are not to blame: {first}{more}",
                remedy="`onethrone hosts check` tries the hosts again, `onethrone system check` a system's patterns.",
            )
        if unreadable:
            self.hindered = {name: f"no state of {name} could be read from what it reports" for name in unreadable}
            raise UnreadableLog(
                unreadable,
                remedy=f"No fault was injected. Check {system.profile().reports_from or 'what the plug-in reads'}. "
                f"The logs are in {self.folder.path}. If the servers only need more than {start_s:g} s, raise "
                "[time] start_s.",
            )
        raise HarnessError(f"{why}: {situation}", remedy=remedy)

    def unreadable_logs(self, fleet: Fleet, system: System, observer: ClusterMonitor) -> dict[str, str]:
        """A sample line by host, of each server whose log has given no state although nothing else went wrong."""
        profile = system.profile()
        if profile.complete_reports or fleet.errors or any(observer.ended([name]) for name in self.names):
            return {}
        silent = observer.silent(self.names)
        if profile.groups_prepared and not observer.running(self.names):  # there is no group to report on yet
            silent = [name for name in silent if not observer.running([name])]
        return {name: fleet.sample(name) for name in silent}

    def workload(self, system: System, hosts: Cluster, record: Recorder) -> Workload | None:
        """The run's clients; None for a system that has none."""
        clients = system.clients()
        if clients is None:
            return None
        return Workload(
            self.names,
            clients,
            lambda host, port: hosts.remotes[host].forward("127.0.0.1", port),
            record,
            record.now,
            workers=self.plan.workload.workers,
            rate_per_s=self.plan.workload.rate_per_s,
            deadline_s=self.plan.workload.deadline_s or 2.0,
            seed=self.plan.seed,
        )

    def finish(
        self,
        fleet: Fleet,
        workload: Workload | None,
        system: System,
        hosts: Cluster,
        record: Recorder,
        observer: ClusterMonitor,
        reason: str,
    ) -> None:
        """Final reads, a graceful end of the servers, and the count of what they reported; then everything fetched."""
        deadline = time.monotonic() + self.plan.time.collect_s
        if workload:
            self.read_back(workload, reason)
        self.progress.log(f"{plural(observer.epochs, observer.epoch_word)} had an established leader")
        fleet.stop_servers(max(5.0, deadline - time.monotonic()))
        streams = fleet.drain(max(5.0, deadline - time.monotonic()))
        reason = reason or "; ".join(map(_first_line, fleet.errors))
        if not reason:  # where a host was lost, nothing is judged that rests on its silence
            self.progress.log("trying once more whether the hosts reach each other")
            self.hindered = hindrances(hosts, system)
            for why in self.hindered.values():
                self.progress.log(why)
        own: dict[str, Path] = {}
        try:
            own = {name: self.folder.host(name) for name in self.names}
        except OSError as error:
            self.progress.log(f"logs and journals are not fetched: {_in_words(error, self.folder)}")
        else:
            fleet.inspect(own, max(5.0, deadline - time.monotonic()))
        # Before logs are fetched, which may fill the disk.
        ended = {"complete": not reason, "streams": streams} | ({"reason": reason} if reason else {})
        ended |= {"hindered": self.hindered} if self.hindered else {}
        record.note("controller", "info", "end", ended)
        for problem in fleet.collect(own, max(5.0, deadline - time.monotonic())) if own else ():
            self.progress.log(problem)

    def read_back(self, workload: Workload, reason: str) -> None:
        """The end of the clients: final reads, unless the run failed."""
        workload.stop(10.0)
        if not reason:
            self.progress.log("reading everything back from every server")
            unread = workload.read_all(self.plan.time.collect_s / 2)
            if unread:
                self.progress.log(f"no final read of {', '.join(unread)}")
        counts = ", ".join(f"{count} {outcome}" for outcome, count in workload.counts["create"].items())
        self.progress.log(f"writes: {counts or 'none'}")


def hindrances(hosts: Cluster, system: System) -> dict[str, str]:
    """By host, why its server cannot be blamed that no first leader came: something of its host kept it from electing.

    The servers are stopped.  Time on its processors, which an election needs too, is none of these: that a host was
    starved is in the history already (`checker.excuses`).
    """
    found = reachability.recheck(hosts.remotes, hosts.addresses, system.profile().ports, hosts.privilege)
    why: dict[str, list[str]] = {}
    for problem in found.problems:
        why.setdefault(problem.host, []).append(problem.what)
    return {host: "; ".join(sentences) for host, sentences in why.items()}


def _used(hosts: Cluster, schedule: Schedule) -> Cluster:
    """The hosts, less the capabilities that this schedule has no use for: a server need not be prepared for them."""
    needed = {KINDS[fault.kind].needs for fault in schedule.faults}
    unused = "no fault of this run needs it"
    capabilities = {
        name: {capability: why or ("" if capability in needed else unused) for capability, why in able.items()}
        for name, able in hosts.capabilities.items()
    }
    return dataclasses.replace(hosts, capabilities=capabilities)


def _first_line(error: str) -> str:
    """The sentence; what follows it (command, output, remedy) was said when it happened, and is in the log."""
    return error.partition("\n")[0]


@contextlib.contextmanager
def _interruptible() -> Iterator[Callable[[], None]]:
    """SIGTERM and SIGHUP end a run as Ctrl-C does; a second signal is ignored, so that it ends cleanly.

    Call what is yielded once a folder that was made would be discarded: a signal that came earlier is raised there.
    """
    heard = 0
    held, ended = True, False

    def end() -> NoReturn:
        nonlocal ended
        ended = True
        raise KeyboardInterrupt(f"interrupted by {signal.Signals(heard).name}")

    def interrupt(number: int, _: FrameType | None) -> None:
        nonlocal heard
        if ended:
            os.write(2, b"onethrone: already ending; please wait\n")
            return
        heard = heard or number
        if not held:
            end()

    def from_now_on() -> None:
        nonlocal held
        held = False
        if heard:
            end()

    with signals.handled(signals.TERMINATING, interrupt):
        yield from_now_on
