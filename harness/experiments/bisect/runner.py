"""Carries out the runs of a bisection, and keeps its folder as they go.

    bisect.json   report.html            what the runs showed so far, and the answer
    plan.toml     schedule.json          what every run has in common
    runs/0.3.14/<UTC time>/              each run, a folder as `onethrone run` leaves it

A run that was interrupted counts only if it broke the promise.  Otherwise it is made again when the bisection goes on.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import msgspec

from onethrone.harness import HarnessError
from onethrone.harness.common import files
from onethrone.harness.common.progress import Progress
from onethrone.harness.experiments.bisect.bisection import FILE, Bisection, Release, ReleaseRun, outcome_of
from onethrone.harness.plan import checks
from onethrone.harness.plan.schema import Plan
from onethrone.harness.plan.settings import with_settings
from onethrone.harness.report.document import Document
from onethrone.harness.results.best_effort import warn_on_error
from onethrone.harness.runs.run import execute
from onethrone.harness.systems import registry

PLAN, SCHEDULE = "plan.toml", "schedule.json"


def of_release(plan: Plan, version: str) -> Plan:
    """The plan of a run with this release.  Raises UsageError."""
    settings = registry.with_version(plan.system_settings, plan.system, version)
    return checks.check(plan.replace(name=version, system_settings=settings), "")


class BisectRunner:
    """The runs of one bisection, in one folder, which has the plan and the schedule already."""

    def __init__(self, folder: Path, plan: Plan, found: Bisection, say: Callable[[str], None]) -> None:
        """Raises HarnessError where nothing can be written."""
        self.folder = folder
        self.found = found
        self._plan = plan.replace(nemesis=msgspec.structs.replace(plan.nemesis, schedule=str(folder / SCHEDULE)))
        self._say = say
        self._write()

    def carry_out(self) -> Bisection:
        """Try releases until there is an answer.

        KeyboardInterrupt: a run was interrupted; what the others showed is in the folder.
        """
        while (release := self.found.next()) is not None:
            plan = self._prepare(release.version)
            while self.found.next() is release:
                self._run(release, plan)
        return self.found

    def _prepare(self, version: str) -> Plan:
        """Installs the version if there is a command for that, and returns the plan of its runs."""
        if self.found.installer is None:
            return of_release(self._plan, version)
        self._say(f"installing {version}")
        plan = with_settings(self._plan, self.found.installer.install(version), "--install")
        return checks.check(plan.replace(name=version), "--install")

    def _run(self, release: Release, plan: Plan) -> None:
        # A release whose log is not understood is unknown, and the search goes on around it.
        outcome = execute(plan, self.folder / "runs", Progress(quiet=True), refuse_logs=False)
        shown = outcome_of(outcome.verdict, self.found.promise)
        if shown == "broken" or not outcome.interrupted:
            run = str(outcome.folder.path.relative_to(self.folder))
            why = outcome.verdict.summary if shown == "broken" else outcome.failure or outcome.verdict.summary
            release.runs.append(ReleaseRun(shown, run, why))
            self._write()
        if outcome.repair:
            raise HarnessError(outcome.repair)
        if outcome.interrupted:
            raise KeyboardInterrupt(outcome.failure)
        words = {"broken": f"{self.found.promise} is broken", "held": f"{self.found.promise} holds"}
        number = f"run {len(release.runs)} of {self.found.asked}"
        self._say(f"{release.version}, {number}: {words.get(shown, f'unknown: {release.runs[-1].summary}')}")

    def _write(self) -> None:
        try:
            text = msgspec.json.format(msgspec.json.encode(self.found.to_dict()), indent=1) + b"\n"
            files.write_atomically(self.folder / FILE, text)
        except OSError as error:
            raise HarnessError(
                f"{self.folder}: cannot be written: {error.strerror}", remedy="Make room there."
            ) from None
        with warn_on_error(f"{self.folder}: the report cannot be written"):
            files.write_atomically(self.folder / "report.html", render(self.found).encode("utf-8", errors="replace"))


# A bisection as a page: one file that needs nothing beside it, in the style of the reports of runs.

_PAGE = Document("onethrone.harness.experiments.bisect", "page.html", "page.css")


def render(found: Bisection) -> str:
    """The page as text."""
    return _PAGE.render(
        {
            "found": found,
            "answer": found.answer(),
            "complete": found.next() is None,
            "rows": list(zip(found.releases, found.states, strict=True)),
        }
    )
