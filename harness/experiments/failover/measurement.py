"""Carries out the runs of a measurement that its folder does not have yet.

    failover.json   report.html           what was measured so far
    plans/1.toml                          the plan of each system, in the order in which they were asked for
    schedules/1-etcd-3.json               the schedule of each run
    runs/1-etcd/<UTC time>/               each run, a folder as `onethrone run` leaves it

All that was measured is read from the histories in `runs` again.  So it does not matter when a measurement ended, or
how: the next one counts the rounds that are there, and goes on with the others.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from onethrone.checker.history import JSON_ERRORS, HistoryError
from onethrone.checker.plural import plural
from onethrone.harness import HarnessError
from onethrone.harness.common import files
from onethrone.harness.common.progress import Progress
from onethrone.harness.experiments.failover import metrics, page, schedules
from onethrone.harness.experiments.failover.baseline import Baseline
from onethrone.harness.experiments.failover.metrics import Failover, FailoverRow, InvalidRun
from onethrone.harness.experiments.failover.rounds import Round, RunRounds, read_rounds
from onethrone.harness.plan import checks, trust
from onethrone.harness.plan.file import load as load_plan
from onethrone.harness.plan.hosts import host_spec
from onethrone.harness.plan.schema import Plan, host_names, system_of
from onethrone.harness.results import version
from onethrone.harness.results.best_effort import warn_on_error
from onethrone.harness.results.folder import RunFolder, check_name
from onethrone.harness.runs.run import execute, judge

FRUITLESS_MAX = 3
"""Maximum number of runs of one system, one after the other, that add no round."""

PAGE = "report.html"


class MeasuredSystem(NamedTuple):
    """A system to measure: as it was asked for, and the plan of its runs."""

    system: str
    plan: Plan


class FailoverPlan(NamedTuple):
    """What is to be measured."""

    targets: tuple[MeasuredSystem, ...]
    faults: tuple[str, ...]
    rounds: int
    """Of each system with each fault."""
    began: str


def load_failover_plan(folder: Path, rounds: int | None, trusted: trust.Trust = trust.NO_TRUST) -> FailoverPlan:
    """What the measurement in this folder was to be; `rounds` changes their number.  Raises UsageError."""
    found = metrics.load(folder)
    paths = [folder / "plans" / f"{number}.toml" for number in range(1, len(found.systems) + 1)]
    trust.admit_all(paths, trusted, folder)
    plans = [load_plan(path, trusted, resumed=folder) for path in paths]
    targets = tuple(map(MeasuredSystem, found.systems, plans))
    return FailoverPlan(targets, tuple(found.faults), rounds or found.asked, found.began)


def check(plan: FailoverPlan, baseline: Baseline | None) -> None:
    """Refuse what cannot be measured, or not be compared, before anything is made.  Raises UsageError."""
    for target in plan.targets:
        checks.check(target.plan, "")
        check_name(target.plan.name)
        schedules.check_faults(target.plan, plan.faults)
        if baseline is not None:
            for fault in plan.faults:
                baseline.row(target.system, fault, len(host_names(target.plan)))


class Measurement:
    """The rounds of some systems with some faults, in one folder."""

    def __init__(self, folder: Path, plan: FailoverPlan, progress: Progress, baseline: Baseline | None = None) -> None:
        """`plan` and `baseline` were checked (`check`).  Raises HarnessError where the folder cannot be written."""
        self.folder = folder
        self._plan = plan
        self._progress = progress
        self._baseline = baseline
        self._read: dict[Path, RunRounds] = {}
        """What each run shows that was read already."""
        try:
            for name in ("plans", "schedules", "runs"):
                (folder / name).mkdir(exist_ok=True)
            for number, target in enumerate(plan.targets, 1):
                trust.write(folder / "plans" / f"{number}.toml", target.plan.to_toml())
        except OSError as error:
            raise _no_room(folder, error) from None
        self._write()

    def carry_out(self) -> Failover:
        """Measure what is missing.  The systems take turns, so that a busy machine is busy for all of them.

        HarnessError: the runs of a system add no rounds, and break no promise.  KeyboardInterrupt: a run was
        interrupted; what was measured until then is in the folder.
        """
        found, fruitless = self.found(), 0
        while to_go := found.to_go:
            for target in self._plan.targets:
                if missing := found.missing(target.system):
                    self._run(target, missing)
            found = self.found()
            fruitless = fruitless + 1 if found.to_go == to_go else 0
            if fruitless == FRUITLESS_MAX and found.broken:
                break  # a broken promise is an answer, and may be the reason
            if fruitless == FRUITLESS_MAX:
                raise HarnessError(
                    f"{FRUITLESS_MAX} runs of each system, one after the other, added no round",
                    remedy=f"Look at them in {self.folder / 'runs'}.",
                )
        return found

    def _run(self, target: MeasuredSystem, missing: Mapping[str, int]) -> None:
        number = len(list(self._folders(target))) + 1
        plan, schedule = schedules.run_of(target.plan, missing, number)
        file = self.folder / "schedules" / f"{plan.name}-{number}.json"
        schedule.save(file)
        nemesis = msgspec.structs.replace(plan.nemesis, schedule=str(file))
        self._progress.log(f"{target.system}: {plural(sum(missing.values()), 'round')} to go")
        outcome = execute(plan.replace(nemesis=nemesis), self.folder / "runs", self._progress)
        self._write()
        if outcome.repair:
            raise HarnessError(outcome.repair)
        if outcome.interrupted:
            raise KeyboardInterrupt(outcome.failure)
        if outcome.failure:
            self._progress.log(f"the harness failed in this run: {outcome.failure}")

    def _folders(self, target: MeasuredSystem) -> Iterator[Path]:
        for path in sorted((self.folder / "runs" / target.plan.name).glob("*")):
            if path.is_dir() and not path.is_symlink():
                yield path

    def _runs(self, target: MeasuredSystem) -> list[RunRounds]:
        for path in self._folders(target):
            if path not in self._read:
                try:
                    self._read[path] = read_rounds(path)
                except HistoryError as error:  # it was killed before its history began
                    self._progress.log(f"a run without rounds: {error}")
                    self._read[path] = RunRounds({})
        return [self._read[path] for path in self._folders(target)]

    def _rounds(self, target: MeasuredSystem, fault: str) -> list[Round]:
        return [each for run in self._runs(target) for each in run.by_fault.get(fault, ())]

    # ---- what was found ----------------------------------------------------------------------------------------------

    def found(self) -> Failover:
        """What was measured so far."""
        found = Failover(
            onethrone=version.full(),
            began=self._plan.began,
            hosts=host_spec(self._plan.targets[0].plan.hosts).text,
            cores=os.cpu_count() or 1,
            load=round(os.getloadavg()[2], 1),
            systems=[target.system for target in self._plan.targets],
            faults=list(self._plan.faults),
            asked=self._plan.rounds,
            rows=[self._row(target, fault) for target in self._plan.targets for fault in self._plan.faults],
            broken=[run for target in self._plan.targets for run in self._broken(target)],
        )
        return msgspec.structs.replace(found, compared=self._baseline.compare(found)) if self._baseline else found

    def _row(self, target: MeasuredSystem, fault: str) -> FailoverRow:
        profile = system_of(target.plan).profile()
        versions = dict.fromkeys(run.version for run in self._runs(target) if run.version)
        return metrics.row_of(
            self._rounds(target, fault),
            system=target.system,
            title=" ".join([profile.title or profile.name, *versions]),
            settings=dict(profile.settings),
            servers=len(host_names(target.plan)),
            fault=fault,
        )

    def _broken(self, target: MeasuredSystem) -> Iterator[InvalidRun]:
        for path in self._folders(target):
            verdict = self._verdict(RunFolder(path, self.folder / "runs"))
            if verdict is not None and verdict.valid is False:
                yield InvalidRun(str(path.relative_to(self.folder)), verdict.summary)

    def _verdict(self, run: RunFolder) -> _RunVerdict | None:
        """The verdict on a run.  One that was killed before it had any is judged now; None: it left no history."""
        with suppress(OSError, *JSON_ERRORS):
            return msgspec.json.decode(files.read(run.verdict), type=_RunVerdict)
        with suppress(HistoryError):
            verdict = judge(run, Progress(quiet=True)).verdict
            return _RunVerdict(verdict.valid, verdict.summary)
        return None

    def _write(self) -> None:
        """Raises HarnessError where there is no room."""
        found = self.found()
        try:
            text = msgspec.json.format(msgspec.json.encode(found), indent=1) + b"\n"
            files.write_atomically(self.folder / metrics.FILE, text)
        except OSError as error:
            raise _no_room(self.folder, error) from None
        with warn_on_error(f"{self.folder}: the report cannot be written"):
            files.write_atomically(self.folder / PAGE, page.render(found).encode("utf-8", errors="replace"))


def _no_room(folder: Path, error: OSError) -> HarnessError:
    return HarnessError(f"{folder}: cannot be written: {error.strerror}", remedy="Make room there.")


class _RunVerdict(msgspec.Struct):
    """What matters here of a run's `results.json`."""

    valid: bool | str
    summary: str
