"""Executes the runs that a measurement's folder still lacks.

    failover.json   report.html           the results so far
    plans/1.toml                          the plan of each system, in the order of the command line
    tried.jsonl     runs/1-etcd/          the series (`harness.series.runner`)

All results are read back from the histories in `runs`. So it does not matter when or how a measurement stopped: the
next one counts the rounds that exist, and adds the rest.  Only what no history has is taken from `failover.json`: the
time that was spent, why a fault cannot be injected, and how many runs went side by side.

Runs that share the machine lengthen each other's times.  So only different systems go side by side, only if the series
allows it, and the results say so.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

import msgspec

from onethrone.checker.history import HistoryError
from onethrone.checker.plural import plural
from onethrone.harness import HarnessError
from onethrone.harness.common import durations
from onethrone.harness.common.progress import Progress, time_left
from onethrone.harness.experiments.failover import metrics, report, schedules, tolerance_report
from onethrone.harness.experiments.failover.baseline import Baseline
from onethrone.harness.experiments.failover.metrics import Failover, FailoverRow, InvalidRun
from onethrone.harness.experiments.failover.rounds import Round, RunRounds, read_rounds
from onethrone.harness.experiments.failover.tolerance import SIZED, Tolerance
from onethrone.harness.plan import checks, trust
from onethrone.harness.plan.file import load as load_plan
from onethrone.harness.plan.hosts import host_spec
from onethrone.harness.plan.schema import Plan, host_names, system_of
from onethrone.harness.results import version
from onethrone.harness.results.folder import RunFolder, check_name
from onethrone.harness.runs.scheduling.run_schedule import UnsupportedFaults
from onethrone.harness.series.record import RunRecord
from onethrone.harness.series.runner import Ended, Request, Series
from onethrone.nemesis.schedule import Schedule, ScheduleError
from onethrone.nemesis.schedule import load as load_schedule

FRUITLESS_MAX = 3
"""Maximum number of consecutive runs of a system that add no round."""


class MeasuredSystem(NamedTuple):
    """A system as named on the command line, and the plan of its runs."""

    system: str
    plan: Plan


class FailoverPlan(NamedTuple):
    """What is to be measured."""

    systems: tuple[MeasuredSystem, ...]
    faults: tuple[str, ...]
    rounds: int
    """Of each system with each fault."""
    started: str
    sized_faults: tuple[str, ...] = ()
    """The faults whose tolerance is to be found, within `budget_s` for each system."""
    budget_s: float = 0.0
    resumed: Failover | None = None


def load_failover_plan(folder: Path, rounds: int | None, trusted: trust.Trust = trust.NO_TRUST) -> FailoverPlan:
    """The plan of the measurement in this folder; `rounds` overrides its number.  Raises UsageError."""
    failover = metrics.load(folder)
    paths = [folder / "plans" / f"{number}.toml" for number in range(1, len(failover.systems) + 1)]
    trust.admit_all(paths, trusted, folder)
    plans = [load_plan(path, trusted, resumed=folder) for path in paths]
    systems = tuple(map(MeasuredSystem, failover.systems, plans))
    sized = tuple(dict.fromkeys(tolerance.fault for tolerance in failover.tolerances))
    rounds = rounds or failover.rounds_per_fault
    return FailoverPlan(systems, tuple(failover.faults), rounds, failover.started, sized, failover.budget_s, failover)


def check(plan: FailoverPlan, baseline: Baseline | None) -> None:
    """Refuse what cannot be measured, or not be compared, before anything is made.  Raises UsageError."""
    for measured in plan.systems:
        checks.check(measured.plan, "")
        check_name(measured.plan.name)
        schedules.check_faults(measured.plan, plan.faults)
        if baseline is not None:
            for fault in plan.faults:
                baseline.row(measured.system, fault, len(host_names(measured.plan)))


class Measurement:
    """The rounds of some systems with some faults, in one folder."""

    def __init__(
        self, series: Series, plan: FailoverPlan, progress: Progress, baseline: Baseline | None = None
    ) -> None:
        """`plan` and `baseline` were checked (`check`).  Raises HarnessError where the folder cannot be written."""
        self.folder = folder = series.folder
        self._series = series
        self._plan = plan
        self._progress = progress
        self._baseline = baseline
        self._read: dict[Path, RunRounds] = {}
        """The rounds of each run that was already read."""
        self._started = time.monotonic()
        self._spent_s = dict(plan.resumed.spent_s if plan.resumed else {})
        self._running_since: dict[str, float] = {}
        """By system: when its run in progress started."""
        self._side_by_side = plan.resumed.side_by_side if plan.resumed else 1
        earlier = plan.resumed.tolerances if plan.resumed else []
        self._impossible = {(tolerance.system, tolerance.fault): tolerance.impossible for tolerance in earlier}
        try:
            for name in ("plans", "runs"):
                (folder / name).mkdir(exist_ok=True)
            for number, measured in enumerate(plan.systems, 1):
                trust.write(folder / "plans" / f"{number}.toml", measured.plan.to_toml())
        except OSError as error:
            raise series.write_error(error) from None
        self._write()
        self._rounds_at_start = self.result().remaining

    def run(self) -> Failover:
        """Measure what is missing.  The systems take turns, so that a busy machine is busy for all of them.

        HarnessError: the runs of a system add no rounds, and break no promise.  KeyboardInterrupt: a run was
        interrupted; the results so far are in the folder.
        """
        failover, fruitless = self.result(), 0
        while failover.remaining:
            self._take_turns(failover)
            before, failover = failover, self.result()
            has_progressed = failover.remaining != before.remaining or failover.tolerances != before.tolerances
            fruitless = 0 if has_progressed else fruitless + 1
            if fruitless == FRUITLESS_MAX and failover.violated:
                break  # a broken promise is an answer, and may be the reason
            if fruitless == FRUITLESS_MAX:
                raise HarnessError(
                    f"{FRUITLESS_MAX} consecutive runs of each system produced no usable round",
                    remedy=f"Inspect the runs in {self.folder / 'runs'}.",
                )
        return failover

    def _take_turns(self, failover: Failover) -> None:
        """Give one run to each system that needs one."""
        requests = self._requests(failover)
        try:
            while ended := self._series.advance(requests):
                self._count(ended)
        finally:
            self._series.stop()
            for system in list(self._running_since):
                self._add_time(system)
            self._write()

    def _requests(self, failover: Failover) -> Iterator[Request]:
        for measured in self._plan.systems:
            if missing := failover.missing(measured.system):
                plan, schedule = self._run(measured, missing)
            elif probes := failover.next_probes(measured.system):
                plan, schedule = self._probe(measured, probes, failover.probing_s(measured.system))
            else:
                continue
            self._running_since[measured.system] = time.monotonic()
            self._side_by_side = max(self._side_by_side, len(self._running_since))
            is_watched = self._progress.verbose or self._progress.terminal is not None
            yield Request(plan, schedule, shown=is_watched and self._series.pool.size == 1)

    def _run(self, measured: MeasuredSystem, missing: Mapping[str, int]) -> tuple[Plan, Schedule]:
        plan, schedule = schedules.run_of(measured.plan, missing, len(self._records(measured)) + 1)
        left = self._time_left(schedule.duration_s / len(schedule.faults))
        self._progress.announce(f"{measured.system}: {plural(sum(missing.values()), 'round')} to go ({left} overall)")
        return plan, schedule

    def _probe(
        self, measured: MeasuredSystem, probes: list[tuple[str, float]], limit_s: float
    ) -> tuple[Plan, Schedule]:
        sizes = ", ".join(tolerance_report.phrase(fault, size) for fault, size in dict.fromkeys(probes))
        self._progress.announce(f"{measured.system}: measuring fault tolerance ({self._time_left(0.0)} overall)")
        self._progress.log(f"{measured.system}: trying {sizes}")
        return schedules.probing_run_of(measured.plan, probes, len(self._records(measured)) + 1, limit_s)

    def _count(self, ended: Ended) -> None:
        system = next(each.system for each in self._plan.systems if each.plan.name == ended.request.plan.name)
        self._add_time(system)
        try:
            if (record := ended.result()).failure:
                self._progress.announce(f"Onethrone could not finish a run of {system}: {record.error}")
        except UnsupportedFaults as error:
            if not set(error.reasons) & set(self._plan.sized_faults):  # a fault that is timed must be possible
                raise
            for fault, why in error.reasons.items():
                self._progress.announce(f"{system}: skipping {fault}, because {why}")
                self._impossible[system, fault] = why
        self._write()

    def _add_time(self, system: str) -> None:
        spent_s = self._spent_s.get(system, 0.0) + time.monotonic() - self._running_since.pop(system)
        self._spent_s[system] = round(spent_s, 1)

    def _time_left(self, planned_round_s: float) -> str:
        """For all systems, at the pace of the rounds so far; before the first one, at the planned pace."""
        if self._plan.sized_faults:
            spent_s = [self._spent_s.get(measured.system, 0.0) for measured in self._plan.systems]
            return f"at most {durations.text(round(sum(max(0.0, self._plan.budget_s - s) for s in spent_s)))} left"
        remaining = self.result().remaining
        done = self._rounds_at_start - remaining
        return time_left(remaining * ((time.monotonic() - self._started) / done if done else planned_round_s))

    def _records(self, measured: MeasuredSystem) -> list[RunRecord]:
        return [record for record in self._series.records if record.name == measured.plan.name]

    def _runs(self, measured: MeasuredSystem) -> list[RunRounds]:
        paths = [self.folder / record.run for record in self._records(measured)]
        for path in paths:
            if path not in self._read:
                try:
                    self._read[path] = read_rounds(path)
                except HistoryError as error:  # its folder was removed, or is damaged
                    self._progress.log(f"ignoring a run whose history cannot be read: {error}")
                    self._read[path] = RunRounds({})
        return [self._read[path] for path in paths]

    def _rounds(self, measured: MeasuredSystem, fault: str) -> list[Round]:
        return [round_ for run in self._runs(measured) for round_ in run.by_fault.get(fault, ())]

    def _sized_rounds(self, measured: MeasuredSystem, fault: str) -> Iterator[tuple[float, Round]]:
        """Each round with its size.  That is in the run's schedule: a history has no fault's intended length."""
        for record, run in zip(self._records(measured), self._runs(measured), strict=True):
            if rounds := run.by_fault.get(fault):
                try:
                    schedule = load_schedule(RunFolder(self.folder / record.run, self.folder / "runs").schedule)
                except ScheduleError:  # it was removed, or is damaged
                    continue
                sizes = {hit.id: SIZED[fault].size_of(hit) for hit in schedule.faults if hit.type == fault}
                yield from ((sizes[round_.fault], round_) for round_ in rounds if sizes.get(round_.fault))

    # ---- results -----------------------------------------------------------------------------------------------------

    def result(self) -> Failover:
        """The results so far."""
        failover = Failover(
            onethrone=version.full(),
            started=self._plan.started,
            hosts=" and ".join(dict.fromkeys(host_spec(measured.plan.hosts).text for measured in self._plan.systems)),
            cores=os.cpu_count() or 1,
            load=round(os.getloadavg()[2], 1),
            systems=[measured.system for measured in self._plan.systems],
            faults=list(self._plan.faults),
            rounds_per_fault=self._plan.rounds,
            rows=[self._row(measured, fault) for measured in self._plan.systems for fault in self._plan.faults],
            violated=[run for measured in self._plan.systems for run in self._violated(measured)],
            tolerances=[
                self._tolerance(measured, fault) for measured in self._plan.systems for fault in self._plan.sized_faults
            ],
            budget_s=self._plan.budget_s,
            spent_s=dict(self._spent_s),
            side_by_side=self._side_by_side,
        )
        return (
            msgspec.structs.replace(failover, compared=self._baseline.compare(failover)) if self._baseline else failover
        )

    def _row(self, measured: MeasuredSystem, fault: str) -> FailoverRow:
        profile = system_of(measured.plan).profile()
        versions = dict.fromkeys(run.version for run in self._runs(measured) if run.version)
        return metrics.row_of(
            self._rounds(measured, fault),
            system=measured.system,
            title=" ".join([profile.title or profile.name, *versions]),
            settings=dict(profile.settings),
            servers=len(host_names(measured.plan)),
            fault=fault,
            lease=profile.lease is not None,
        )

    def _tolerance(self, measured: MeasuredSystem, fault: str) -> Tolerance:
        profile = system_of(measured.plan).profile()
        return Tolerance(
            system=measured.system,
            fault=fault,
            scale=SIZED[fault].scale(profile.timing.detect_s),
            lease=profile.lease is not None,
            impossible=self._impossible.get((measured.system, fault)) or schedules.why_no_probes(measured.plan, fault),
        ).with_rounds(list(self._sized_rounds(measured, fault)))

    def _violated(self, measured: MeasuredSystem) -> list[InvalidRun]:
        return [InvalidRun(record.run, record.summary) for record in self._records(measured) if record.violated]

    def _write(self) -> None:
        """Raises HarnessError where there is no room."""
        failover = self.result()
        self._series.publish(metrics.FILE, failover, lambda: report.render(failover))
