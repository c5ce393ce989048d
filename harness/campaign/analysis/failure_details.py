"""Collects what the outputs say about a failure beyond the journal: its smallest cases, an example, and next steps.

Rates describe all runs of a failure. The impact with its numbers, the cause and the explanation describe one run, so
all three come from the same run, the *example*: a run of the smallest case, or else the worst run.
The commands are the same as in that run's own report (`harness.report.next_steps`).
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from onethrone.checker import catalog
from onethrone.checker.history import HistoryError, read
from onethrone.checker.model.schema import InvalidValue
from onethrone.checker.text.plural import plural
from onethrone.harness import UsageError
from onethrone.harness.campaign.analysis import by_system
from onethrone.harness.campaign.analysis.by_system import ImpactRate, Rate, SystemFailure
from onethrone.harness.campaign.analysis.failure_chart import FailureChart, chart
from onethrone.harness.campaign.analysis.failure_groups import FailureGroup, FollowUp
from onethrone.harness.campaign.analysis.totals import Totals
from onethrone.harness.campaign.analysis.verdict import CampaignVerdict
from onethrone.harness.plan import keys
from onethrone.harness.report import next_steps as steps
from onethrone.harness.report.advisors import KnownFinding
from onethrone.harness.report.explanation import NO_EXPLANATION, Explanation, explanation_of
from onethrone.harness.report.wording import NextStep
from onethrone.harness.reproduce.shrink_on_hosts.extension import (
    regression_tests,
)
from onethrone.harness.reproduce.shrink_on_hosts.pytest_file import runs_needed
from onethrone.harness.results import run_secrets
from onethrone.harness.results.folder import FAILURES, resolve
from onethrone.harness.results.rerun import rerun_command
from onethrone.harness.results.shrink_file import ShrunkCase
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.harness.results.verdict_file import recheck
from onethrone.harness.runs.series import symptoms
from onethrone.harness.util import redaction
from onethrone.harness.util.filesystem import files
from onethrone.harness.util.formats import toml

READ_MAX = 12
"""Maximum number of failures whose runs are read again.  The others get one command."""
STEPS_MAX = 3
"""Maximum number of commands for one failure."""


class SmallestCase(NamedTuple):
    """The smallest known schedule that violates a guarantee."""

    case: ShrunkCase
    """Its paths are empty if they are not in the campaign's folder."""
    rate: Rate
    group: str
    on_hosts: bool
    """False if it was shrunk in the simulator."""

    @property
    def size(self) -> int:
        """The number of faults in the case."""
        return self.case.size

    @property
    def extent(self) -> str:
        """The size of the case as text, such as "1 fault in a cluster of 3 servers"."""
        servers = plural(self.case.servers, "server" if self.on_hosts else "simulated server")
        if not self.size:
            return f"{servers}, with no faults needed"
        load = ", under load" if self.size < len(self.case.faults) else ""
        return f"{plural(self.size, 'fault')} in a cluster of {servers}{load}"

    @property
    def test_runs(self) -> int:
        """How many runs the case's regression test needs in order to pass."""
        has_rate = self.on_hosts and 0 < self.rate.failed <= self.rate.runs
        return runs_needed(self.rate.failed, self.rate.runs) if has_rate else 1

    def __str__(self) -> str:
        faults = f" ({', '.join(self.case.fault_types or self.case.faults)})" if self.case.faults else ""
        often = f" in {self.rate}" if self.rate.runs else ""
        return f'Smallest case: {self.extent}{faults}. That case violated the "{self.case.guarantee}" guarantee{often}.'


class ViolatedGuarantee(NamedTuple):
    """One guarantee that a failure violated, with its impact and its smallest case."""

    name: str
    impact: list[ImpactRate]
    """Empty if the guarantee was violated only in runs during shrinking."""
    smallest: SmallestCase | None


class Example(NamedTuple):
    """The run that the report shows as the example of a failure."""

    title: str
    """Which run it is."""
    folder: str
    impact: list[str]
    why: str
    """The checker's message."""
    explanation: str
    events: tuple[tuple[float, str], ...] = ()
    """The sentences of `explanation`, each after its time in seconds. Empty if the run could not be read."""
    context: str = ""
    """The sentences that introduce the events."""
    logs: tuple[str, ...] = ()
    """How the logs of the failure differ from the usual logs."""

    def __str__(self) -> str:
        return " ".join(filter(None, [f"{self.title}:", *self.impact, self.why]))


class FailureDetails(NamedTuple):
    """Everything that reports show about a failure. Folders are relative to the campaign, and empty if not kept."""

    failure: SystemFailure
    guarantees: list[ViolatedGuarantee]
    """The worst first."""
    example: Example
    first: str
    worst: str
    """The folder of the worst run, unless that is the first."""
    others: list[str]
    replay: str
    """A sentence about the result of the replay. Empty if there was no replay."""
    shrink: str
    """Sentences about the result of reproducing and shrinking the failure."""
    finding: KnownFinding | None
    steps: list[NextStep]
    chart: FailureChart | None
    """The timeline of the example."""
    missing_symptoms: list[str]
    """The symptoms of the run that was shrunk which none of the smallest cases shows."""

    @property
    def cases(self) -> list[SmallestCase]:
        """The smallest case of each violated guarantee that has one."""
        return [guarantee.smallest for guarantee in self.guarantees if guarantee.smallest]

    @property
    def fewest(self) -> SmallestCase | None:
        """The case with the fewest faults, or None if the failure has no shrunk case."""
        return min(self.cases, key=_smallness, default=None)

    @property
    def found_by(self) -> str:
        """A sentence that names the experiment which first had the failure, or "" if that was a lab run."""
        name = self.failure.first.experiment
        return f'Found by the experiment "{name}".' if name else ""

    def lines(self, campaign: Path) -> list[str]:
        """Returns the failure's section of the campaign report as lines of text, without its heading and commands."""
        cases = [
            f"{each} Regression test: {resolve(campaign) / each.case.test}" if each.case.test else str(each)
            for each in self.cases
        ]
        follow_up = f"{self.replay} {self.shrink}".strip()
        known = self.finding.sentence if self.finding else ""
        partial = symptoms.describe(self.missing_symptoms)
        lines = [*map(str, self.failure.impact), self.found_by, *cases, follow_up, partial, str(self.example), known]
        return list(filter(None, lines))


class _RecheckedRun(NamedTuple):
    """The results of rechecking one run's history."""

    explanation: Explanation = NO_EXPLANATION
    impact: tuple[str, ...] = ()
    finding: KnownFinding | None = None
    fix: str = ""
    steps: tuple[NextStep, ...] = ()
    violated: tuple[str, ...] = ()
    """The violated guarantees, the worst first."""
    chart: FailureChart | None = None

    @property
    def events(self) -> tuple[tuple[float, str], ...]:
        """A (time in seconds, text) pair for each line of the failure's explanation."""
        return tuple((round(line.time / 1e9, 3), line.text) for line in self.explanation.lines)


def details(campaign: Path, totals: Totals, verdict: CampaignVerdict) -> list[FailureDetails]:
    """Returns the details of each failure in the verdict. Reads the histories of the first `READ_MAX` failures."""
    speedups = {system.target: system.speedup for system in verdict.systems}
    return [
        _details(resolve(campaign), totals, failure, speedups, n < READ_MAX)
        for n, failure in enumerate(verdict.failures)
    ]


def _details(
    campaign: Path, totals: Totals, failure: SystemFailure, speedups: Mapping[str, float], read_runs: bool
) -> FailureDetails:
    """Collects one failure's smallest cases, example run and next steps. Reads histories only with `read_runs`."""
    groups = failure.own_groups
    all_cases = [case for group in groups for case in smallest_cases(campaign, group, speedups.get(group.target, 1))]
    guarantees = _guarantees(failure, all_cases)
    cases = [guarantee.smallest for guarantee in guarantees if guarantee.smallest]
    # `failure_names` must pick the same case, so that a name such as "g1" refers to the run that is shown.
    shown = min(cases, key=lambda each: (not each.case.is_confirmed, each.size), default=None)
    shrinks = {group.id: group.follow_ups["shrink"] for group in groups if "shrink" in group.follow_ups}
    best = min(shrinks.values(), key=lambda each: (not each["ok"], each.get("status") == "covered"), default={})
    shrink = shrinks[shown.group] if shown else best
    first, worst = kept(campaign, failure.first.folder), kept(campaign, failure.worst.folder)
    name = campaign / FAILURES / failure.id if groups and (shown or worst == first) else None
    is_split = any(group != totals.group(group.id) for group in failure.groups)
    of_worst = _recheck_run(campaign, worst, read_runs, None if shown else name)
    if is_split and not set(of_worst.violated) <= {each.name for each in guarantees}:
        # The run also belongs to another failure, and the known bug that it resembles may be that failure's.
        of_worst = of_worst._replace(finding=None, fix="")
    of_case = (
        _recheck_run(campaign, shown.case.run, read_runs, name, shown.case.guarantee) if shown else _RecheckedRun()
    )
    commands = [*_test_commands(campaign, cases, of_case.fix or of_worst.fix, failure.first.signature.system)]
    if shown and shrink.get("complete") is False:
        resume = ["onethrone", "campaign", "--resume", str(campaign), "--for", "1h"]
        commands.append(NextStep("Continue testing and shrinking", shlex.join(resume)))
    # One run of a schedule that fails only now and then cannot show a fix.
    commands += [step for step in of_case.steps or of_worst.steps if step.label != steps.TRY_FIX]
    saved = (kept(campaign, folder) for group in groups for folder in group.folders)
    return FailureDetails(
        failure,
        guarantees,
        _example_from_case(shown.case, of_case) if shown else _example_from_worst_run(failure, worst, of_worst),
        first,
        worst if worst != first else "",
        [folder for folder in saved if folder not in ("", first, worst)],
        _describe_replay(groups),
        _describe_search(shrink, cases) if shown else _describe_pending(groups, totals) or _describe_shrink(shrink),
        _known_finding(of_case if of_case.finding else of_worst, cases),  # a case may lack a part of the symptom
        _most_useful(commands),
        of_case.chart if shown else of_worst.chart,
        _missing_symptoms(campaign, failure, cases, shown) if shown and read_runs else [],
    )


def _known_finding(run: _RecheckedRun, cases: list[SmallestCase]) -> KnownFinding | None:
    """Returns the known bug that a run of a failure resembles, or None.

    A case that violates a guarantee which this run kept may show a new bug. So that it does not look known too, the
    finding then names its own guarantee.
    """
    if run.finding and run.violated and any(each.case.guarantee not in run.violated for each in cases):
        return run.finding._replace(other_guarantee=run.finding.other_guarantee or run.violated[0])
    return run.finding


def _most_useful(commands: list[NextStep]) -> list[NextStep]:
    """Returns at most `STEPS_MAX` commands: the first ones, and the last one, which packs the run to share it."""
    if len(commands) <= STEPS_MAX:
        return commands
    return [*commands[: STEPS_MAX - 1], commands[-1]]


def _missing_symptoms(
    campaign: Path, failure: SystemFailure, cases: list[SmallestCase], shown: SmallestCase
) -> list[str]:
    """Returns descriptions of the symptoms that the original run had, but that none of the shrunk `cases` shows.

    The original is the run from which `shown` was shrunk. The list is empty if that run or a case's run was deleted.
    """
    group = next(group for group in failure.own_groups if group.id == shown.group)
    original = kept(campaign, group.follow_ups["shrink"].get("source") or group.failure.folder)
    if not (original and all(each.case.run for each in cases)):
        return []
    guarantees = {impact.guarantee for impact in failure.impact}
    return symptoms.missing_symptoms(campaign / original, [campaign / each.case.run for each in cases], guarantees)


def smallest_cases(campaign: Path, group: FailureGroup, speedup: float = 1) -> Iterator[SmallestCase]:
    """Yields the smallest cases that shrinking found for a group. Paths that no longer exist are cleared.

    `speedup` is the factor by which the runs' timeouts were shortened. It only labels each case's failure rate.
    """
    result = msgspec.convert(group.follow_ups.get("shrink", {"ok": False}), FollowUp)
    for case in result.cases:
        test = case.test if kept(campaign, str(Path(case.test).parent)) and _is_test(campaign / case.test) else ""
        folder, run = kept(campaign, case.folder), kept(campaign, case.run)
        rate = Rate(case.failures, case.runs, speedup)
        yield SmallestCase(
            msgspec.structs.replace(case, folder=folder, run=run, test=test),
            rate,
            group.id,
            on_hosts=bool(result.status),
        )


def _is_test(path: Path) -> bool:
    """Returns True if the path is an existing Python file."""
    return path.suffix == ".py" and os.path.isfile(path)


def _smallness(each: SmallestCase) -> tuple[int, int, int]:
    """Returns a sort key for cases: fewest faults first, then fewest servers, then fewest test runs."""
    return each.size, each.case.servers, each.test_runs


def _guarantees(failure: SystemFailure, cases: list[SmallestCase]) -> list[ViolatedGuarantee]:
    """Returns each guarantee that the failure or its shrunk cases violated, with its impact and its smallest case."""
    names = [impact.guarantee for impact in failure.impact] + sorted(
        {c.case.guarantee for c in cases}, key=catalog.rank
    )
    return [
        ViolatedGuarantee(
            name,
            [impact for impact in failure.impact if impact.guarantee == name],
            min((each for each in cases if each.case.guarantee == name), key=_smallness, default=None),
        )
        for name in dict.fromkeys(names)
    ]


def _example_from_case(case: ShrunkCase, reading: _RecheckedRun) -> Example:
    """Builds the example from a run of the smallest case. Falls back on the saved text if the run was not read."""
    why, *explanation = case.explanation or [""]
    if reading.explanation.lines:
        why, explanation = reading.explanation.why, [line.text for line in reading.explanation.lines]
    impact = list(reading.impact or filter(None, [case.impact]))
    return Example(
        f"Example run of the smallest case that violates the {case.guarantee} guarantee",
        case.run,
        impact,
        why,
        " ".join(explanation),
        reading.events,
        reading.explanation.context,
        tuple(map(str, reading.explanation.logs)),
    )


def _example_from_worst_run(failure: SystemFailure, folder: str, reading: _RecheckedRun) -> Example:
    """Builds the example from the failure's worst run, which is saved in `folder`."""
    title = f"{'Failing run' if failure.runs == 1 else 'Worst run'} (seed {failure.worst.seed})"
    explanation = " ".join(line.text for line in reading.explanation.lines)
    return Example(
        title,
        folder,
        by_system.impact(failure.worst),
        reading.explanation.why,
        explanation,
        reading.events,
        reading.explanation.context,
        tuple(map(str, reading.explanation.logs)),
    )


def _consent_options(case: Path) -> list[str]:
    """Returns the pytest options, with placeholders, that allow the test of a case to use its platform."""
    try:
        document = toml.read(case / "plan.toml")  # only as data, since the campaign may be untrusted
    except UsageError:
        return []
    extensions = regression_tests(keys.owners(key for key, value in document.items() if value))
    return [f"{each.consent_option}={each.consent_placeholder}" for each in extensions if each.consent_option]


def _test_commands(campaign: Path, cases: list[SmallestCase], fix: str, system: str) -> Iterator[NextStep]:
    """Yields the pytest commands for the quickest regression test: first on the release `fix`, if given, then as is."""
    quickest = min((each for each in cases if each.case.test), key=lambda each: each.test_runs, default=None)
    if quickest is None:
        return
    test = campaign / quickest.case.test
    if fix:
        own = (path for path in sorted(test.parent.parent.glob("*.toml")) if path.name != "plan.toml")
        command = ["pytest", str(test), "--onethrone-system", f"{next(own, system)}@{fix}"]
        yield NextStep(f"{steps.TRY_FIX} ({plural(quickest.test_runs, 'run')})", shlex.join(command))
    command = ["pytest", str(test), *_consent_options(test.parent.parent)]
    label = f"Run the regression test for the {quickest.case.guarantee} violation (install pytest first)"
    yield NextStep(label, shlex.join(command))


def known_findings(campaign: Path, runs: Mapping[str, str]) -> dict[str, KnownFinding]:
    """Maps each target to a known bug that one of its runs resembles. `runs` maps run folders to their targets."""
    findings: dict[str, KnownFinding] = {}
    for run, target in [(run, target) for run, target in runs.items() if kept(campaign, run)][:READ_MAX]:
        if target not in findings and (finding := _recheck_run(campaign, run, read_run=True).finding):
            findings[target] = finding
    return findings


def kept(campaign: Path, folder: str) -> str:
    """Returns `folder` if it exists inside the campaign's folder, or else "". It may be deleted, or from an untrusted
    journal.
    """
    return folder if files.subfolder(campaign, folder) else ""


def _recheck_run(
    campaign: Path, folder: str, read_run: bool, name: Path | None = None, guarantee: str = ""
) -> _RecheckedRun:
    """Rechecks the run in `folder`, and returns its explanation, impact, known bug and next steps.

    The result is empty if the run is missing or unreadable.

    Args:
        read_run: If False, the history is not read, and the result has only the command that repeats the run.
        name: A shorter path by which commands may refer to the run.
        guarantee: The guarantee whose impact and explanation to return.
    """
    run = campaign / folder
    if not (folder and read_run):
        return _RecheckedRun(steps=(NextStep("Repeat the run", rerun_command(run)),) if folder else ())
    try:
        verdict, timeline = recheck(run), Timeline.of(read(run))
        redactor = run_secrets.redactor_of(run)
        with redaction.using(redactor):  # the explanation masks each log line before it shortens the line
            explanation = explanation_of(read(run), verdict, guarantee or None, steps.is_shrunk(run)) or NO_EXPLANATION
        findings = [each for each in verdict.findings if guarantee in ("", each.guarantee)]
        group = findings[0].group if findings else None
        of_group = timeline if group in (None, timeline.group) else Timeline.of(read(run), group)
    except HistoryError, InvalidValue:
        return _RecheckedRun()
    impact = (each.text for each in verdict.impact if verdict.worst_first[each.violation - 1].guarantee == guarantee)
    return _RecheckedRun(
        redactor.record(explanation),
        tuple(map(redactor.known, impact)),
        steps.known_finding(verdict, timeline),
        steps.release_with_fix(verdict, timeline),
        tuple(steps.next_steps(run, verdict, timeline, name)),
        tuple(dict.fromkeys(violation.guarantee for violation in verdict.worst_first)),
        chart(of_group, explanation, [each for each in findings if each.group == group]),
    )


def _describe_replay(groups: list[FailureGroup]) -> str:
    """Returns a sentence about the first replay of these groups, or "" if none was replayed."""
    replay = next((group.follow_ups["replay"] for group in groups if "replay" in group.follow_ups), None)
    if replay is None:
        return ""
    return "Replaying the run gave the same result." if replay["ok"] else _sentence(replay.get("message", ""))


def _describe_pending(groups: list[FailureGroup], totals: Totals) -> str:
    """Returns a sentence about an unfinished shrink job of these groups, or "" if there is no such job."""
    ids = {group.id for group in groups}
    jobs = [job for job in totals.pending.values() if job.job.kind == "shrink" and job.job.group in ids]
    if not jobs:
        return ""
    if totals.stop_reason is not None:
        return "The campaign stopped before this failure was shrunk. Use --resume to shrink it."
    if any(job.started for job in jobs):
        return "This failure is being reproduced and shrunk."
    return "This failure is queued for shrinking."


def _describe_search(shrink: dict[str, Any], cases: list[SmallestCase]) -> str:
    """Describes a shrink's result, and names the guarantee that its numbers refer to if the cases have other ones."""
    guarantee = shrink.get("guarantee")
    if guarantee and [each.case.guarantee for each in cases] != [guarantee]:
        return f"Shrinking focused on the {guarantee} violation. {_describe_shrink(shrink)}"
    return _describe_shrink(shrink)


def _describe_shrink(shrink: dict[str, Any]) -> str:
    """Describes a shrink result from the journal in sentences. An empty result means that nothing was shrunk."""
    if not shrink:
        return "The campaign did not shrink this failure."
    if shrink.get("status"):  # on hosts
        return _sentence(shrink.get("message", ""))
    if not shrink["ok"]:
        return _sentence(f"Shrinking failed: {shrink.get('message', 'the reason was not recorded')}")
    before, after = plural(shrink.get("faults_before", 0), "fault"), shrink.get("faults", 0)
    return f"Shrunk from {before} to {after}, on {plural(shrink.get('servers', 0), 'server')}."


def _sentence(text: str) -> str:
    """Returns the text capitalized and with one final period, or "" if it is empty."""
    return f"{text[:1].upper()}{text[1:].rstrip('.')}." if text else ""
