"""What the outputs say about a failure, beyond the journal: its smallest cases, one run of it, and what to do next.

Rates are about all runs of a failure.  Damage with numbers, a cause and a story are about one run, so all three come
from the same one, the *example*: a run of the smallest case, or else the worst run.
The commands are those of that run's own report (`harness.report.next_steps`).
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
from onethrone.checker.plural import plural
from onethrone.checker.schema import InvalidValue
from onethrone.harness.campaign.analysis import by_system
from onethrone.harness.campaign.analysis.by_system import ImpactRate, Rate, SystemFailure
from onethrone.harness.campaign.analysis.totals import Case, FailureGroup, FollowUp, Totals
from onethrone.harness.campaign.analysis.verdict import CampaignVerdict
from onethrone.harness.common import files
from onethrone.harness.common.rerun import rerun_command
from onethrone.harness.common.timeline import Timeline
from onethrone.harness.experiments.pytest_file import runs_needed
from onethrone.harness.report import next_steps as steps
from onethrone.harness.report.explanation import NO_EXPLANATION, Explanation, explanation_of
from onethrone.harness.report.next_steps import KnownFinding, NextStep
from onethrone.harness.results.folder import FAILURES, resolve
from onethrone.harness.results.verdict_file import recheck

READ_MAX = 12
"""Maximum number of failures whose runs are read again.  The others get one command."""


class SmallestCase(NamedTuple):
    """The smallest known schedule that breaks a promise."""

    case: Case
    """Its paths are empty if they are not in the campaign's folder."""
    rate: Rate
    group: str
    on_hosts: bool
    """False if it was shrunk in the simulator."""

    @property
    def size(self) -> int:
        return len(self.case.faults)

    @property
    def extent(self) -> str:
        servers = plural(self.case.servers, "server" if self.on_hosts else "simulated server")
        return f"{plural(self.size, 'fault')} on {servers}"

    @property
    def test_runs(self) -> int:
        """How many runs its test needs in order to pass."""
        has_rate = self.on_hosts and 0 < self.rate.failed <= self.rate.runs
        return runs_needed(self.rate.failed, self.rate.runs) if has_rate else 1

    def __str__(self) -> str:
        faults = f" ({'; '.join(self.case.faults)})" if self.case.faults else ""
        often = f" It reproduced the violation in {self.rate}." if self.rate.runs else ""
        return f"Smallest case that violates {self.case.guarantee}: {self.extent}{faults}.{often}"


class ViolatedGuarantee(NamedTuple):
    """One promise that a failure broke."""

    name: str
    impact: list[ImpactRate]
    """Empty if only the runs of a search broke it."""
    smallest: SmallestCase | None


class Example(NamedTuple):
    """The one run of a failure that its card shows."""

    title: str
    """Which run it is."""
    folder: str
    impact: list[str]
    why: str
    """The cause in one sentence."""
    explanation: str

    def __str__(self) -> str:
        return " ".join(filter(None, [f"{self.title}:", *self.impact, self.why]))


class FailureDetails(NamedTuple):
    """A failure, for a reader.  Folders are relative to the campaign, and empty if the run was not kept."""

    failure: SystemFailure
    guarantees: list[ViolatedGuarantee]
    """The worst first."""
    example: Example
    first: str
    worst: str
    """The folder of the worst run, unless that is the first."""
    others: list[str]
    replay: str
    """What became of the replay, as a sentence; empty if there is none."""
    shrink: str
    """What became of running it again and shrinking it, in sentences."""
    finding: KnownFinding | None
    steps: list[NextStep]

    @property
    def cases(self) -> list[SmallestCase]:
        return [guarantee.smallest for guarantee in self.guarantees if guarantee.smallest]

    @property
    def fewest(self) -> SmallestCase | None:
        """The smallest of its cases."""
        return min(self.cases, key=_smallness, default=None)

    def lines(self, campaign: Path) -> list[str]:
        """The card of the morning page as text, without its heading and its commands."""
        cases = [
            f"{each} Regression test: {resolve(campaign) / each.case.test}" if each.case.test else str(each)
            for each in self.cases
        ]
        follow_up = f"{self.replay} {self.shrink}".strip()
        known = self.finding.sentence if self.finding else ""
        return list(filter(None, [*map(str, self.failure.impact), *cases, follow_up, str(self.example), known]))


class _Reading(NamedTuple):
    """What a run's own history says."""

    explanation: Explanation = NO_EXPLANATION
    impact: tuple[str, ...] = ()
    finding: KnownFinding | None = None
    fix: str = ""
    steps: tuple[NextStep, ...] = ()
    violated: frozenset[str] = frozenset()


def details(campaign: Path, totals: Totals, verdict: CampaignVerdict) -> list[FailureDetails]:
    """The details of each of the verdict's failures."""
    speedups = {system.target: system.speedup for system in verdict.systems}
    return [
        _details(resolve(campaign), totals, failure, speedups, n < READ_MAX)
        for n, failure in enumerate(verdict.failures)
    ]


def _details(
    campaign: Path, totals: Totals, failure: SystemFailure, speedups: Mapping[str, float], read_runs: bool
) -> FailureDetails:
    groups = failure.own_groups
    guarantees = _guarantees(failure, [case for g in groups for case in _cases(campaign, g, speedups.get(g.target, 1))])
    cases = [guarantee.smallest for guarantee in guarantees if guarantee.smallest]
    shown = min(cases, key=lambda each: (not each.case.is_confirmed, each.size), default=None)  # as `failure_names`
    shrinks = {group.id: group.follow_ups["shrink"] for group in groups if "shrink" in group.follow_ups}
    best = min(shrinks.values(), key=lambda each: (not each["ok"], each.get("status") == "covered"), default={})
    shrink = shrinks[shown.group] if shown else best
    first, worst = kept(campaign, failure.first.folder), kept(campaign, failure.worst.folder)
    name = campaign / FAILURES / failure.id if groups and (shown or worst == first) else None
    is_split = any(group != totals.group(group.id) for group in failure.groups)
    of_worst = _read(campaign, worst, read_runs, None if shown else name)
    if is_split and not of_worst.violated <= {each.name for each in guarantees}:  # it may resemble another card's bug
        of_worst = of_worst._replace(finding=None, fix="")
    of_case = _read(campaign, shown.case.run, read_runs, name, shown.case.guarantee) if shown else _Reading()
    commands = [*_tests(campaign, cases, of_case.fix or of_worst.fix, failure.first.signature.system)]
    if shown and shrink.get("complete") is False:
        resume = ["onethrone", "campaign", "--resume", str(campaign), "--for", "1h"]
        commands.append(NextStep("Continue testing and shrinking", shlex.join(resume)))
    # One run of a schedule that fails only now and then cannot show a fix.
    commands += [step for step in of_case.steps or of_worst.steps if step.label != steps.TRY_FIX]
    saved = (kept(campaign, folder) for group in groups for folder in group.folders)
    return FailureDetails(
        failure,
        guarantees,
        _of_case(shown.case, of_case) if shown else _of_worst(failure, worst, of_worst),
        first,
        worst if worst != first else "",
        [folder for folder in saved if folder not in ("", first, worst)],
        _describe_replay(groups),
        _describe_search(shrink, cases) if shown else _describe_pending(groups, totals) or _describe_shrink(shrink),
        of_case.finding or of_worst.finding,  # the smallest case may lack a part of the symptom
        commands,
    )


def _cases(campaign: Path, group: FailureGroup, speedup: float) -> Iterator[SmallestCase]:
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
    return path.suffix == ".py" and os.path.isfile(path)


def _smallness(each: SmallestCase) -> tuple[int, int, int]:
    return each.size, each.case.servers, each.test_runs


def _guarantees(failure: SystemFailure, cases: list[SmallestCase]) -> list[ViolatedGuarantee]:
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


def _of_case(case: Case, reading: _Reading) -> Example:
    why, *explanation = case.explanation or [""]
    if reading.explanation.lines:
        why, explanation = reading.explanation.why, [line.text for line in reading.explanation.lines]
    impact = list(reading.impact or filter(None, [case.impact]))
    return Example(
        f"Example run of the smallest case that violates {case.guarantee}", case.run, impact, why, " ".join(explanation)
    )


def _of_worst(failure: SystemFailure, folder: str, reading: _Reading) -> Example:
    title = f"{'Failing run' if failure.runs == 1 else 'Worst run'} (seed {failure.worst.seed})"
    explanation = " ".join(line.text for line in reading.explanation.lines)
    return Example(title, folder, by_system.impact(failure.worst), reading.explanation.why, explanation)


def _tests(campaign: Path, cases: list[SmallestCase], fix: str, system: str) -> Iterator[NextStep]:
    """The commands for the test that needs the fewest runs: with the release that has the fix, and as it is."""
    quickest = min((each for each in cases if each.case.test), key=lambda each: each.test_runs, default=None)
    if quickest is None:
        return
    test = campaign / quickest.case.test
    if fix:
        own = (path for path in sorted(test.parent.parent.glob("*.toml")) if path.name != "plan.toml")
        command = ["pytest", str(test), "--onethrone-system", f"{next(own, system)}@{fix}"]
        yield NextStep(f"{steps.TRY_FIX} ({plural(quickest.test_runs, 'run')})", shlex.join(command))
    yield NextStep(
        f"Run the regression test for the {quickest.case.guarantee} violation", shlex.join(["pytest", str(test)])
    )


def known_findings(campaign: Path, runs: Mapping[str, str]) -> dict[str, KnownFinding]:
    """By target: the known bug that one of its runs resembles.  `runs` has the target of each run's folder."""
    findings: dict[str, KnownFinding] = {}
    for run, target in [(run, target) for run, target in runs.items() if kept(campaign, run)][:READ_MAX]:
        if target not in findings and (finding := _read(campaign, run, read_run=True).finding):
            findings[target] = finding
    return findings


def kept(campaign: Path, folder: str) -> str:
    """`folder` if it is in the campaign's folder, or else "": it may be gone, and a journal may come from anybody."""
    return folder if files.below(campaign, folder) else ""


def _read(campaign: Path, folder: str, read_run: bool, name: Path | None = None, guarantee: str = "") -> _Reading:
    """`name` is what commands may call the run, and `guarantee` the one whose damage and story to tell."""
    run = campaign / folder
    if not (folder and read_run):
        return _Reading(steps=(NextStep("Repeat the run", rerun_command(run)),) if folder else ())
    try:
        verdict, timeline = recheck(run), Timeline.of(read(run))
        explanation = explanation_of(read(run), verdict, guarantee or None, steps.is_shrunk(run)) or NO_EXPLANATION
    except (HistoryError, InvalidValue):
        return _Reading()
    return _Reading(
        explanation,
        tuple(each.text for each in verdict.impact if verdict.worst_first[each.violation - 1].guarantee == guarantee),
        steps.known_finding(verdict, timeline),
        steps.release_with_fix(verdict, timeline),
        tuple(steps.next_steps(run, verdict, timeline, name)),
        frozenset(verdict.violated),
    )


def _describe_replay(groups: list[FailureGroup]) -> str:
    replay = next((group.follow_ups["replay"] for group in groups if "replay" in group.follow_ups), None)
    if replay is None:
        return ""
    return "Replaying the run gave the same result." if replay["ok"] else _sentence(replay.get("words", ""))


def _describe_pending(groups: list[FailureGroup], totals: Totals) -> str:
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
    """Its figures are those of one promise, which need not have the smallest case."""
    guarantee = "" if [each.case.guarantee for each in cases] == [shrink.get("guarantee")] else shrink.get("guarantee")
    if guarantee:
        return f"Shrinking focused on the {guarantee} violation. {_describe_shrink(shrink)}"
    return _describe_shrink(shrink)


def _describe_shrink(shrink: dict[str, Any]) -> str:
    if not shrink:
        return "The campaign did not shrink this failure."
    if shrink.get("status"):  # on hosts
        return _sentence(shrink.get("words", ""))
    if not shrink["ok"]:
        return _sentence(f"Shrinking failed: {shrink.get('words', 'the reason was not recorded')}")
    before, after = plural(shrink.get("faults_before", 0), "fault"), shrink.get("faults", 0)
    return f"Shrunk from {before} to {after}, on {plural(shrink.get('servers', 0), 'server')}."


def _sentence(text: str) -> str:
    return f"{text[:1].upper()}{text[1:].rstrip('.')}." if text else ""
