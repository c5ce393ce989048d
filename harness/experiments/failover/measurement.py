"""Executes the runs that a measurement's folder still lacks.

    failover.json   report.html           the results so far
    plans/1.toml                          the plan of each system, in the order of the command line
    tried.jsonl     runs/1-etcd/          the series (`harness.series.runner`)

All results are read back from the histories in `runs`. So it does not matter when or how a measurement stopped: the
next one counts the rounds that exist, and adds the rest.
"""

from __future__ import annotations

import os
import time
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

import msgspec

from onethrone.checker.history import HistoryError
from onethrone.checker.plural import plural
from onethrone.harness import HarnessError
from onethrone.harness.common.progress import Progress, time_left
from onethrone.harness.experiments.failover import metrics, report, schedules
from onethrone.harness.experiments.failover.baseline import Baseline
from onethrone.harness.experiments.failover.metrics import Failover, FailoverRow, InvalidRun
from onethrone.harness.experiments.failover.rounds import Round, RunRounds, read_rounds
from onethrone.harness.plan import checks, trust
from onethrone.harness.plan.file import load as load_plan
from onethrone.harness.plan.hosts import host_spec
from onethrone.harness.plan.schema import Plan, host_names, system_of
from onethrone.harness.results import version
from onethrone.harness.results.folder import check_name
from onethrone.harness.series.record import RunRecord
from onethrone.harness.series.runner import Series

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


def load_failover_plan(folder: Path, rounds: int | None, trusted: trust.Trust = trust.NO_TRUST) -> FailoverPlan:
    """The plan of the measurement in this folder; `rounds` overrides its number.  Raises UsageError."""
    failover = metrics.load(folder)
    paths = [folder / "plans" / f"{number}.toml" for number in range(1, len(failover.systems) + 1)]
    trust.admit_all(paths, trusted, folder)
    plans = [load_plan(path, trusted, resumed=folder) for path in paths]
    systems = tuple(map(MeasuredSystem, failover.systems, plans))
    return FailoverPlan(systems, tuple(failover.faults), rounds or failover.rounds_per_fault, failover.started)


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
        while remaining := failover.remaining:
            for measured in self._plan.systems:
                if missing := failover.missing(measured.system):
                    self._run(measured, missing)
            failover = self.result()
            fruitless = fruitless + 1 if failover.remaining == remaining else 0
            if fruitless == FRUITLESS_MAX and failover.broken:
                break  # a broken promise is an answer, and may be the reason
            if fruitless == FRUITLESS_MAX:
                raise HarnessError(
                    f"{FRUITLESS_MAX} runs of each system, one after the other, added no round",
                    remedy=f"Look at them in {self.folder / 'runs'}.",
                )
        return failover

    def _run(self, measured: MeasuredSystem, missing: Mapping[str, int]) -> None:
        plan, schedule = schedules.run_of(measured.plan, missing, len(self._records(measured)) + 1)
        left = self._time_left(schedule.duration_s / len(schedule.faults))
        self._progress.log(f"{measured.system}: {plural(sum(missing.values()), 'round')} to go; in all, {left}")
        try:
            record = self._series.run(plan, schedule, shown=True)
        finally:
            self._write()
        if record.failure:
            self._progress.log(f"the harness failed in this run: {record.error}")

    def _time_left(self, planned_round_s: float) -> str:
        """For all systems, at the pace of the rounds so far; before the first one, at the planned pace."""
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
                    self._progress.log(f"a run without rounds: {error}")
                    self._read[path] = RunRounds({})
        return [self._read[path] for path in paths]

    def _rounds(self, measured: MeasuredSystem, fault: str) -> list[Round]:
        return [round_ for run in self._runs(measured) for round_ in run.by_fault.get(fault, ())]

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
            broken=[run for measured in self._plan.systems for run in self._broken(measured)],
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

    def _broken(self, measured: MeasuredSystem) -> list[InvalidRun]:
        return [InvalidRun(record.run, record.summary) for record in self._records(measured) if record.broken]

    def _write(self) -> None:
        """Raises HarnessError where there is no room."""
        failover = self.result()
        self._series.publish(metrics.FILE, failover, lambda: report.render(failover))
