"""`search.json`: how far a search on hosts has come.  It is saved after each run, so a kill loses nothing."""

from __future__ import annotations

import os
from pathlib import Path

import msgspec

from onethrone.checker.plural import plural
from onethrone.harness.common import files

FILE = "search.json"
EXPLANATION = "explanation.txt"
"""The file in which a shrunk simulated run says what happened."""
EXPLANATION_NAMES = (EXPLANATION, "story.txt")
"""The names of that file, including the one that releases before 0.6 used."""
TEST = "test"
"""The folder of the pytest file, in that of a case or in a pack."""
PACKED_TEST = ".packed-test"
"""What a pack gets in its place, if that test runs the user's live code.  pytest skips a hidden folder."""
CONFIRMATIONS = 3
"""Number of runs that each smallest case gets on hosts, to show how reliably it fails."""


class Case(msgspec.Struct, frozen=True):
    """The smallest known schedule that breaks one promise.  Its paths start at the folder whose file lists it."""

    guarantee: str
    impact: str = ""
    """How `run` broke the promise, as a sentence."""
    explanation: list[str] = []
    """The story of that violation in `run`: first its cause, and then what happened, a sentence for each step."""
    faults: list[str] = []
    """A short description of each fault."""
    servers: int = 0
    runs: int = 0
    failures: int = 0
    """The runs of this schedule, except starved ones, and those of them that broke the promise."""
    folder: str = ""
    """It has the schedule and the plan."""
    run: str = ""
    """The folder of a run that failed."""
    test: str = ""
    """The pytest file; empty if it could not be written."""
    fault_types: list[str] = []
    """The kind of each fault."""

    @property
    def is_confirmed(self) -> bool:
        """Whether it has had enough runs on hosts to give a rate."""
        return self.runs >= CONFIRMATIONS

    def below(self, parent: Path) -> Case:
        """The case with paths that start at `parent`."""
        paths = {name: str(parent / path) for name in ("folder", "run", "test") if (path := getattr(self, name))}
        return msgspec.structs.replace(self, **paths)


class ShrunkOnHosts(msgspec.Struct, frozen=True):
    """The result of the search so far."""

    guarantee: str
    """The promise that the smallest case breaks."""
    system: str
    servers: int
    faults: int
    faults_before: int
    fault_types: list[str]
    """Of the smallest case's faults, in order."""
    failing: str
    """The folder of a failing run of the smallest case, in the search's; empty if no run failed."""
    reruns: int
    reproduced: int
    """Runs of the original schedule, whole or up to the violation, and those of them that broke the promise."""
    case_runs: int
    case_failures: int
    """The same for the smallest case."""
    runs: int
    """Number of runs, including those of earlier searches in the same folder."""
    took_s: float
    whole: bool
    """The search finished: neither the budget nor an interruption ended it."""
    interrupted: bool = False
    impact: str = ""
    """The worst that happened in the failing run, as a sentence."""
    cases: list[Case] = []
    """One for each promise that any run broke, the worst first.  The fields above are about that of `guarantee`."""

    @property
    def rates(self) -> str:
        """How often the failure came back, in one or two sentences."""
        again = f"It failed again in {self.reproduced} of {plural(self.reruns, 'rerun')}."
        if not self.failing or (self.faults == self.faults_before and self.reruns >= self.case_runs):
            return again
        runs = plural(self.case_runs, "run")
        of_case = f"The smallest case violated the same guarantee in {self.case_failures} of {runs}."
        return f"{again} {of_case}" if self.reruns else of_case


def save(result: ShrunkOnHosts, folder: Path) -> None:
    """Raises OSError."""
    files.write_atomically(folder / FILE, msgspec.json.encode(result))


def load(folder: Path) -> ShrunkOnHosts | None:
    """The result in a search's folder; None if it is missing or unreadable."""
    return files.read_record(folder / FILE, ShrunkOnHosts)


def failing_run(folder: Path) -> Path | None:
    """The run that stands for the folder of a search, or of one of its cases; None if there is none."""
    if result := load(folder):
        return files.below(folder, result.failing)
    search = Path(os.path.realpath(folder)).parent.parent  # `SEARCH/cases/GUARANTEE`
    cases = result.cases if (result := load(search)) else []
    return next((files.below(search, case.run) for case in cases if _is_same(search, case.folder, folder)), None)


def tests_of(run: Path) -> list[Path]:
    """The folders with the tests to pack, of those cases whose failing run this is (`SEARCH/runs/NAME/TIME`)."""
    search = Path(os.path.realpath(run)).parent.parent.parent
    if (result := load(search)) is None:
        return []
    folders = [case.folder for case in result.cases if _is_same(search, case.run, run)]
    tests = (files.below(search, f"{each}/{PACKED_TEST}") or files.below(search, f"{each}/{TEST}") for each in folders)
    return list(filter(None, tests))


def _is_same(search: Path, name: str, folder: Path) -> bool:
    path = files.below(search, name)
    return path is not None and os.path.realpath(path) == os.path.realpath(folder)
