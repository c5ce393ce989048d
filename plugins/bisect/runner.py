"""Executes the runs of a bisection, and updates its folder after each run.

    bisect.json   report.html            the results so far, and the answer
    plan.toml     schedule.json          shared by all runs
    tried.jsonl   runs/0.3.14/           the series (`harness.runs.series.runner`)

The runs of one release may execute in parallel. Special cases:

*   An interrupted run counts only if it violated the guarantee. Otherwise it is repeated when the bisection resumes.
*   A run that was short of CPU time never shows that the guarantee held. Each release gets up to `runs_per_release`
    repeats for such runs. If that is not enough, the release is inconclusive.
*   A release that cannot be fetched or does not start is inconclusive, and the search continues with its neighbors.
*   A library's release with which no candidate ever works as leader is inconclusive too, and gets no second run.
"""

from __future__ import annotations

import math
import statistics
from collections.abc import Iterator

from onethrone.checker import catalog
from onethrone.checker.model.election_kinds import AMONG_SERVERS
from onethrone.checker.text.plural import plural
from onethrone.errors import UsageError
from onethrone.harness.plan import checks
from onethrone.harness.plan.schema import Plan, system_of
from onethrone.harness.plan.settings import with_settings
from onethrone.harness.report.outputs.standalone_page import StandalonePage
from onethrone.harness.runs.scheduling.run_schedule import OVERHEAD_S, load_schedule
from onethrone.harness.runs.series import goals
from onethrone.harness.runs.series.record import RunRecord
from onethrone.harness.runs.series.runner import Series, SeriesRequest, with_schedule
from onethrone.harness.systems import registry
from onethrone.harness.systems.packages.program_cache import UnavailableProgram
from onethrone.harness.util.terminal.progress import Progress, Work
from onethrone.plugins.bisect.bisection import FILE, BisectedRelease, Bisection, ReleaseRun
from onethrone.plugins.bisect.search import STATE_NAMES
from onethrone.plugins.bisect.subject import BisectSubject, subject_of

PLAN, SCHEDULE = "plan.toml", "schedule.json"


def release_plan(plan: Plan, version: str) -> Plan:
    """Returns a checked copy of the plan that tests this version of the system. Raises UsageError."""
    settings = registry.with_version(plan.system_settings, plan.system, version)
    return checks.check(plan.replace(name=version, system_settings=settings), "")


class BisectRunner:
    """Runs one bisection in a folder that already has the plan and the schedule."""

    def __init__(self, series: Series, plan: Plan, bisection: Bisection, progress: Progress) -> None:
        """Loads the earlier runs from the series and writes the results. Raises HarnessError if it cannot."""
        self.bisection = bisection
        self._series = series
        self._plan = with_schedule(plan, str(series.folder / SCHEDULE))
        self._progress = progress
        self._log = progress.log
        self._subject = BisectSubject()
        self._took_s: list[float] = []
        self._at_once = 1
        self._update()

    def run(self) -> Bisection:
        """Tests releases until the bisection has an answer, and returns the bisection.

        Raises KeyboardInterrupt if a run was interrupted. The results of the other runs are saved in the folder.
        """
        for earlier in self.bisection.releases:
            earlier.skipped = ""  # the network may be back
        with self._progress.working("bisecting") as work:
            while (release := self.bisection.next()) is not None:
                try:
                    self._try(release, work)
                except UnavailableProgram as error:
                    self._skip(release, error.message)
                except UsageError as error:
                    if (why := self._subject.why_untestable(error)) is None:
                        raise
                    self._skip(release, why)
                self._progress.announce(f"{release.version} is {STATE_NAMES[self.bisection.state(release)]}")
        return self.bisection

    def _skip(self, release: BisectedRelease, why: str) -> None:
        release.skipped = why
        self._log(f"skipping {release.version}: {why}")
        self._update()

    def _try(self, release: BisectedRelease, work: Work) -> None:
        """Executes runs of this release until it has enough, saving the results and logging after each run."""
        plan = self._prepare(release.version)
        self._subject = subject_of(system_of(plan).profile())
        # A release whose log is not understood is unknown, and the search skips it.
        request = SeriesRequest(plan, raise_setup_errors=self._subject.raises_setup_errors)
        while self.bisection.next() is release:
            self._estimate(work, release, plan)
            missing = self.bisection.runs_per_release - len(release.runs) - len(self._series.running)
            try:
                ended = self._series.advance([request] * missing)
                assert ended is not None
                ended.result()
            except BaseException:  # Ctrl-C, too: the other runs belong in the results
                self._series.stop()
                raise
            finally:
                counted = len(release.runs)
                self._update()
            self._took_s.append(ended.took_s)
            self._log_run(release, is_counted=len(release.runs) > counted)

    def _estimate(self, work: Work, release: BisectedRelease, plan: Plan) -> None:
        """Updates the progress display `work` with the current run and the estimated time left.

        It assumes that runs take the average time of the earlier runs, or the schedule's length if there are none yet.
        """
        runs = self.bisection.runs_left()
        schedule, _ = load_schedule(plan)
        number = f"run {len(release.runs) + 1} of {self.bisection.runs_per_release}"
        work.text = f"trying {release.version}, {number}; up to {plural(runs, 'run')} to go"
        run_s = statistics.fmean(self._took_s or [OVERHEAD_S + (schedule.expected_s if schedule else 0.0)])
        self._at_once = max(self._at_once, len(self._series.running) + 1)
        work.expect(math.ceil(runs / self._at_once) * run_s)

    def _prepare(self, version: str) -> Plan:
        """Returns the plan for this version, after running the `--install` command if there is one."""
        if self.bisection.installer is None:
            try:
                return release_plan(self._plan, version)
            except UsageError as error:  # a plug-in may fetch its release when it is created
                raise UnavailableProgram(error.message) from None
        self._log(f"installing {version}")
        plan = with_settings(self._plan, self.bisection.installer.install(version), "--install")
        return checks.check(plan.replace(name=version), "--install")

    def _log_run(self, release: BisectedRelease, *, is_counted: bool) -> None:
        """Logs the outcome of the release's latest run, or that the run is repeated if it did not count."""
        if not is_counted:
            self._log(f"{release.version}: repeating a run in which the hosts were short of CPU time")
            return
        goal = self.bisection.guarantee
        messages = {
            "violated": goals.describe_outcome(goal, is_reproduced=True),
            "held": goals.describe_outcome(goal, is_reproduced=False),
        }
        number, last = f"run {len(release.runs)} of {self.bisection.runs_per_release}", release.runs[-1]
        self._log(f"{release.version}, {number}: {messages.get(last.outcome, f'inconclusive: {last.summary}')}")

    def _runs_of(self, release: BisectedRelease) -> Iterator[ReleaseRun]:
        """Yields the runs of this release that count toward its result.

        Interrupted runs, and the first `runs_per_release` CPU-starved runs, count only if they violated the guarantee.
        """
        repeats = self.bisection.runs_per_release
        for record in self._series.records:
            run = _release_run(record, self.bisection.guarantee)
            if record.name != release.version or (record.interrupted and run.outcome != "violated"):
                continue
            if record.starved and run.outcome != "violated" and repeats:
                repeats -= 1
            else:
                yield run

    def _update(self) -> None:
        """Refreshes each release's runs from the series, and writes `bisect.json` and the report."""
        for release in self.bisection.releases:
            release.runs = list(self._runs_of(release))
        self._series.publish(FILE, self.bisection.to_dict(), lambda: render(self.bisection))


def _release_run(record: RunRecord, guarantee: str) -> ReleaseRun:
    """Converts a record of the series into a `ReleaseRun` with the run's outcome for this guarantee."""
    outcome = record.outcome(guarantee)
    guarantee = goals.guarantee_of(guarantee)
    needs_leader = catalog.is_liveness(guarantee) and guarantee in catalog.guarantees_of(AMONG_SERVERS)
    if record.failure and not record.has_faults and needs_leader:
        outcome = "unknown"  # servers that never came up say nothing about what the schedule does to them
    return ReleaseRun(outcome, record.run, record.summary if outcome == "violated" else record.error or record.summary)


_PAGE = StandalonePage("onethrone.plugins.bisect", "page.html", "page.css")


def render(bisection: Bisection) -> str:
    """Returns the bisection's report as a self-contained HTML page."""
    return _PAGE.render(
        {
            "bisection": bisection,
            "warning": goals.warning_code(bisection.guarantee),
            "answer": bisection.answer(),
            "state_names": STATE_NAMES,
            "complete": bisection.next() is None,
            "rows": list(zip(bisection.releases, bisection.states, strict=True)),
        }
    )
