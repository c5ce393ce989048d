"""The folder of a smallest case on hosts.

schedule.json   plan.toml    `onethrone run --schedule FOLDER` runs it again
test/                        the same as a pytest file (`harness.experiments.pytest_file`)
failing                      a link to a run that failed
"""

from __future__ import annotations

import os
from functools import lru_cache
from pathlib import Path

from msgspec.structs import replace

from onethrone.checker.history import HistoryError, read
from onethrone.checker.schema import InvalidValue
from onethrone.harness.common import files
from onethrone.harness.experiments import pytest_file
from onethrone.harness.plan.file import save
from onethrone.harness.plan.schema import Plan
from onethrone.harness.report.explanation import NO_EXPLANATION, Explanation, explanation_of
from onethrone.harness.results.best_effort import warn_on_error
from onethrone.harness.results.shrink_file import Case
from onethrone.harness.results.verdict_file import recheck
from onethrone.harness.runs.dry_run import describe_fault
from onethrone.harness.series.runner import with_schedule
from onethrone.nemesis.schedule import Schedule

PLAN, SCHEDULE, FAILING = "plan.toml", "schedule.json", "failing"


def write(case: Case, plan: Plan, schedule: Schedule, search: Path) -> Case:
    """Write a case's folder below that of its search.  Returns it with its words and its test.  Raises OSError."""
    folder = search / case.folder
    folder.mkdir(parents=True, exist_ok=True)
    files.write_atomically(folder / SCHEDULE, schedule.to_json().encode())
    save(with_schedule(plan, SCHEDULE), folder / PLAN)
    (folder / FAILING).unlink(missing_ok=True)
    (folder / FAILING).symlink_to(os.path.relpath(search / case.run, folder))
    case = described(case, schedule, search / case.run)
    _, explanation = _violation((search / case.run).resolve(), case.guarantee)
    test = ""
    with warn_on_error(f"{folder}: cannot write the test"):
        test = str(pytest_file.write(plan, schedule, case, str(explanation), folder).relative_to(search))
    return replace(case, test=test)


def described(case: Case, schedule: Schedule, run: Path) -> Case:
    """The case with the faults of its schedule, and the damage and the story of its failing run."""
    impact, explanation = _violation(run.resolve(), case.guarantee)
    sentences = list(filter(None, [explanation.why, *(line.text for line in explanation.lines)]))
    faults = [describe_fault(schedule, fault) for fault in schedule.faults]
    fault_types = [fault.type for fault in schedule.faults]
    return replace(case, impact=impact, explanation=sentences, faults=faults, fault_types=fault_types)


@lru_cache(maxsize=64)
def _violation(run: Path, guarantee: str) -> tuple[str, Explanation]:
    """The damage and the story of a promise's worst violation; empty if the history cannot be read."""
    try:
        verdict = recheck(run)
        explanation = explanation_of(read(run), verdict, guarantee, is_shrunk=True) or NO_EXPLANATION
    except (HistoryError, InvalidValue):
        return "", NO_EXPLANATION
    texts = (
        impact.text for impact in verdict.impact if verdict.worst_first[impact.violation - 1].guarantee == guarantee
    )
    return next(texts, ""), explanation
