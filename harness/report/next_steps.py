"""What to do after a run: the commands that a report offers, the most useful first.

    invalid    try a known fix; shrink it, unless it is shrunk; run it again; bisect; send it
               (no command repeats a test's own operations: if it rests on them, only check it again, or send it)
    unknown    run it again, for longer or on a quieter machine as its reason suggests; or at the user's own settings
    valid      try another seed
    imported   run the guessed schedule; send it

Every command works as it stands, in the working directory: paths below that are relative.  None gives consent to touch
hosts: the reader adds that.
"""

from __future__ import annotations

import shlex
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from onethrone.checker.history import read
from onethrone.checker.history.custom import PREFIX, is_custom
from onethrone.checker.results import Violation
from onethrone.checker.verdict import Verdict
from onethrone.harness import UsageError
from onethrone.harness.common import files
from onethrone.harness.common.rerun import confirm_command, rerun_command
from onethrone.harness.common.timeline import Timeline
from onethrone.harness.report.causes.record import RunRecord
from onethrone.harness.report.explanation import tell
from onethrone.harness.report.formatting import as_dict
from onethrone.harness.results.folder import resolve
from onethrone.harness.results.run_op import run_of
from onethrone.harness.results.shrink_file import EXPLANATION_NAMES
from onethrone.harness.results.verdict_file import recheck
from onethrone.harness.systems import findings, registry
from onethrone.harness.systems.logs.log_formats import STORES
from onethrone.nemesis import SEED_MAX

TRY_FIX = "Try the release that has the fix"
_STARVED = {"starved", "clock-error", "slow-boot"}
_TOO_SHORT = {"not-tested", "no-recovery", "evidence-pending", "no-long-fault"}


class NextStep(NamedTuple):
    """A shell command, and what it is for."""

    label: str
    command: str


class KnownFinding(NamedTuple):
    """The entry of docs/findings.md that a run resembles."""

    title: str
    fixed_in: str
    """The nearest release with the fix; empty if we know of none."""
    url: str
    """The project's own issue or fix; may be empty."""
    page: str
    """Its section, such as `docs/findings.md#nats-forgets-votes-within-a-term`."""
    has_violation: bool
    """False if it shows only in the errors that the servers reported."""
    unless: str = ""
    """A mistake in the user's program that has the same symptom."""
    other_guarantee: str = ""
    """The broken promise that it shows in, if that is not the one whose story is told."""

    @property
    def sentence(self) -> str:
        """The finding and its fix, for a reader."""
        fix = f"Release {self.fixed_in} fixes it." if self.fixed_in else "There is no known fix."
        subject = "This looks" if self.has_violation else "The errors in the server logs look"
        subject = f"The {self.other_guarantee} violation looks" if self.other_guarantee else subject
        caveat = f" You would see the same symptom if {self.unless}." if self.unless else ""
        return f'{subject} like a known bug: "{self.title}". {fix}{caveat}'


def known_finding(verdict: Verdict, timeline: Timeline) -> KnownFinding | None:
    """The finding that a run resembles, if any."""
    match = findings.match(verdict, timeline)
    if match is None:
        return None
    finding, violation = match
    fixed_in = finding.fix_for(finding.version_in(timeline))
    known = KnownFinding(finding.title, fixed_in, finding.url, finding.page, violation is not None, finding.unless)
    if violation is None or violation.guarantee == verdict.worst_first[0].guarantee:
        return known
    # A system may have several bugs, and the fix for this one need not end the worst violation.
    return known._replace(other_guarantee=violation.guarantee)


def where_to_run(path: Path) -> str:
    """A sentence on the folder in which the commands about `path` work; empty if they work in any.

    >>> where_to_run(Path("results/etcd/1")), where_to_run(Path("/srv/results"))
    ('Run these commands in the folder that contains results/.', '')
    """
    path = resolve(path)
    if path.is_absolute():
        return ""
    if len(path.parts) < 2:
        return f"Run these commands in the folder that contains {path if path.parts else 'this page'}."
    return f"Run these commands in the folder that contains {path.parts[0]}/."


def next_steps(path: Path, verdict: Verdict, timeline: Timeline, failure: Path | None = None) -> list[NextStep]:
    """The commands for a run, at least one.

    Args:
        path: Its folder, or a bare history.
        failure: A campaign's name for it, which commands accept in place of its folder.
    """
    path = resolve(path)
    if timeline.run and timeline.run.imported:
        return steps_after_import(path)
    folder = path if path.is_dir() else path.parent
    simulated, again = (folder / "simulated.json").exists(), rerun_command(path, str(failure or ""))
    if not simulated and not (folder / "schedule.json").exists():
        return [NextStep("Check the history again", again)]
    if verdict.violated and needs_its_test(path, verdict.worst_first[0]):
        return [
            _step("Check the history again (only your test can reproduce this run)", "check", str(folder)),
            *_to_send(folder),
        ]
    if verdict.valid is False:
        return list(_after_failure(folder, verdict, timeline, NextStep("Repeat the run", again), failure or folder))
    if not (simulated or verdict.unconfirmed) and {reason.code for reason in verdict.inconclusive} & _STARVED:
        return [NextStep("Repeat the run on a less busy machine", again)]
    return [*([] if simulated else _variations(folder, verdict)), NextStep("Repeat the run", again)]


def steps_after_import(path: Path) -> list[NextStep]:
    """The commands for imported logs, at least one.  `path` is their folder, or a bare history."""
    path = resolve(path)
    if not path.is_dir():
        return [_step("Write a report", "report", str(path))]
    run = run_of(path)
    store = STORES.get(run.system) if run else None
    if not ((path / "schedule.toml").exists() and (store or (path / "plan.toml").exists())):
        return list(_to_send(path))
    again = ("run", "--schedule", str(path), *(("--store", store, "--candidate", "./YOUR-PROGRAM") if store else ()))
    return [
        _step("Replay the inferred faults on local test hosts", *again),
        _step("Show the inferred faults", *again, "--dry-run"),
        *_to_send(path),
    ]


def _variations(folder: Path, verdict: Verdict) -> Iterator[NextStep]:
    plan, seed = folder / "plan.toml", verdict.run.get("seed")
    if verdict.unconfirmed:
        yield NextStep("Repeat the run with your normal timeouts", confirm_command(folder))
    if not _generates_faults(plan):
        return
    if verdict.valid is True:
        other_seed = seed % SEED_MAX + 1 if isinstance(seed, int) else 1
        yield _step("Try other faults", "run", "--plan", str(plan), "--seed", str(other_seed))
    elif {reason.code for reason in verdict.inconclusive} & _TOO_SHORT:
        limit_s = max(60, 2 * round(verdict.run.get("length_s", 0)))
        yield _step("Run for longer", "run", "--plan", str(plan), "--time-limit", str(limit_s))


def _generates_faults(plan: Path) -> bool:
    """Whether the plan leaves its faults to the seed."""
    try:
        return not as_dict(tomllib.loads(files.read(plan).decode()).get("nemesis")).get("schedule")
    except (OSError, ValueError, RecursionError):
        return False


def has_given_schedule(path: Path) -> bool:
    """Whether this is the folder of a run on hosts whose faults were not drawn."""
    plan = resolve(path) / "plan.toml"
    return plan.exists() and not plan.with_name("simulated.json").exists() and not _generates_faults(plan)


def _after_failure(
    folder: Path, verdict: Verdict, timeline: Timeline, again: NextStep, name: Path
) -> Iterator[NextStep]:
    worst = ["--guarantee", verdict.worst_first[0].guarantee] if len(verdict.violated) > 1 else []
    if fix := release_with_fix(verdict, timeline):
        system = f"{verdict.run.get('system', '')}@{fix}"
        release = ("--set", f"version={fix}") if _is_library(timeline) else ("--system", system)
        yield _step(TRY_FIX, "run", "--schedule", str(name), *release)
    if verdict.counts.get("faults_verified") and not is_shrunk(folder):
        yield _step("Find the fewest faults that reproduce the failure", "shrink", str(name), *worst)
    yield again
    if _has_releases(verdict, timeline):
        yield _step("Find the release that fixes it", "bisect", str(name), "--versions", f"{timeline.version}..")
    yield from _to_send(name)


def release_with_fix(verdict: Verdict, timeline: Timeline) -> str:
    """The release that fixes the known bug which a run resembles; empty if we know of none, or cannot fetch it."""
    match = findings.match(verdict, timeline) if _has_releases(verdict, timeline) else None
    if match is None or match.finding.version_in(timeline) != timeline.version:
        return ""
    return match.finding.fix_for(timeline.version)


def _has_releases(verdict: Verdict, timeline: Timeline) -> bool:
    return _is_library(timeline) or (bool(timeline.version) and registry.has_releases(verdict.run.get("system", "")))


def _is_library(timeline: Timeline) -> bool:
    """Whether the run's version is that of its candidates' library."""
    return bool(timeline.version) and timeline.run is not None and timeline.version in timeline.run.libraries.values()


def _to_send(folder: Path) -> Iterator[NextStep]:
    yield _step("Write a bug report", "report", str(folder), "--to", "md")
    yield _step("Pack the run to share it", "pack", str(folder))


def refuse_if_it_needs_its_test(folder: Path, guarantee: str, command: str) -> None:
    """Raise UsageError if a command that repeats the run's schedule could never break this promise again."""
    worst = next((violation for violation in recheck(folder).worst_first if violation.guarantee == guarantee), None)
    if worst and needs_its_test(folder, worst):
        raise UsageError(
            f"the {guarantee} violation involves operations that your test performed itself, "
            f"which {command} cannot repeat",
            where=str(folder),
            remedy=(
                "Move those operations into a custom workload (docs/custom-checks.md), "
                f"then {command} a run of that workload."
            ),
        )


def needs_its_test(path: Path, violation: Violation) -> bool:
    """Whether a violation rests on operations that a test made itself, which no schedule repeats.

    In a run with a workload of the user's, we cannot tell them from the workload's, and assume that it repeats them.

    Raises:
        HistoryError: The history cannot be read.
    """
    if not violation.code.startswith(PREFIX):
        return False
    for op in read(path):
        if op.f == "run" and as_dict(op.value).get("workload"):
            return False
        if is_custom(op) and (op.index in violation.ops or not violation.ops):
            return True
    return False


class Briefing(NamedTuple):
    """What goes with a verdict: the story of its worst violation, a known bug like it, and what to do next."""

    explanation: str = ""
    finding: str = ""
    step: NextStep | None = None

    def __str__(self) -> str:
        step = f"{self.step.label}:\n  {self.step.command}" if self.step else ""
        return "\n\n".join(filter(None, [self.explanation, self.finding, step]))


def brief(path: Path, verdict: Verdict) -> Briefing:
    """That of a run's folder, or of a bare history.  Only a failed run's history is read.  Raises HistoryError."""
    if not verdict.violations:
        return Briefing(step=next_steps(path, verdict, Timeline.of(()))[0])
    record = RunRecord.of(read(path), verdict.worst_first, is_shrunk(path))
    finding, step = known_finding(verdict, record.timeline), next_steps(path, verdict, record.timeline)[0]
    explanation = str(tell(record, verdict.worst_first[0])).replace("\n", "\n  ")
    return Briefing(explanation, finding.sentence if finding else "", step)


def explanation_of(folder: Path, guarantee: str = "") -> str:
    """For a terminal: the story of a run's worst violation, or a promise's; empty if none.  Raises HistoryError."""
    worst_first = [violation for violation in recheck(folder).worst_first if guarantee in ("", violation.guarantee)]
    return str(tell(RunRecord.of(read(folder), worst_first, is_shrunk(folder)), worst_first[0])) if worst_first else ""


def is_shrunk(folder: Path) -> bool:
    """Whether `shrink` made this run: as a simulated case, or in a search on hosts (`OUT/runs/NAME/TIME`)."""
    has_explanation = any((folder / name).exists() for name in EXPLANATION_NAMES)
    return has_explanation or (folder / "../../../search.json").exists()


def _step(label: str, *arguments: str) -> NextStep:
    return NextStep(label, shlex.join(["onethrone", *arguments]))
