"""What the outputs say about a failure, beyond the journal: its runs, its follow-ups, and what to do next.

The commands are those of a run's own report (`harness.report.next_steps`): of the smallest case if there is one, and
otherwise of the worst run.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

from onethrone.checker.history import HistoryError, read
from onethrone.checker.plural import plural
from onethrone.checker.schema import InvalidValue
from onethrone.harness.campaign.by_system import SystemFailure
from onethrone.harness.campaign.totals import FailureGroup, Totals
from onethrone.harness.campaign.verdict import CampaignVerdict
from onethrone.harness.common.rerun import rerun_command
from onethrone.harness.common.timeline import Timeline
from onethrone.harness.report.next_steps import KnownFinding, NextStep, known_finding, next_steps
from onethrone.harness.report.story import NO_STORY, Story, story_of
from onethrone.harness.results.verdict_file import recheck

READ_MAX = 12
"""Maximum number of failures whose runs are read again.  The others get one command."""


class FailureDetails(NamedTuple):
    """A failure, for a reader.  Folders are relative to the campaign, and empty if the run was not kept."""

    failure: SystemFailure
    first: str
    worst: str
    """The folder of the worst run, unless that is the first."""
    others: list[str]
    replay: str
    """What became of the replay, as a sentence; empty if there is none."""
    shrink: str
    """What became of running it again and shrinking it, in sentences."""
    smallest: str
    """The folder of a failing run of the smallest case."""
    story: str
    """What happens in the smallest case."""
    explanation: list[str]
    why: str
    """The cause in one sentence, from the same run as the commands."""
    finding: KnownFinding | None
    steps: list[NextStep]


def details(campaign: Path, totals: Totals, verdict: CampaignVerdict) -> list[FailureDetails]:
    """The details of each of the verdict's failures."""
    return [_details(campaign, totals, failure, n < READ_MAX) for n, failure in enumerate(verdict.failures)]


def _details(campaign: Path, totals: Totals, failure: SystemFailure, read_run: bool) -> FailureDetails:
    groups = [group for group in failure.groups if group.target == failure.target]  # follow-ups are of a first run
    shrinks = [group.follow_ups["shrink"] for group in groups if "shrink" in group.follow_ups]
    best = min(shrinks, key=lambda shrink: (not shrink["ok"], shrink.get("status") == "covered"), default={})
    shrunk = best if best.get("ok") else {}
    first, worst = kept(campaign, failure.first.folder), kept(campaign, failure.worst.folder)
    smallest = kept(campaign, shrunk.get("run") or shrunk.get("folder", ""))
    saved = (kept(campaign, folder) for group in groups for folder in group.folders)
    run = smallest or worst or first
    story, finding, steps = _advice(campaign / run, read_run) if run else (NO_STORY, None, [])
    if smallest and shrunk.get("complete") is False:
        steps[1:1] = _continue_shrinking(campaign, groups, shrunk)
    if smallest and worst and not finding:  # the smallest case may lack a part of the symptom
        _, finding, _ = _advice(campaign / worst, read_run)
    return FailureDetails(
        failure,
        first,
        worst if worst != first else "",
        [folder for folder in saved if folder not in ("", first, worst)],
        _describe_replay(groups),
        _describe_shrink(best) if shrunk else _describe_pending(groups, totals) or _describe_shrink(best),
        smallest,
        " ".join(line.text for line in story.lines if smallest) or shrunk.get("story", ""),
        shrunk.get("why", []),
        story.why,
        finding,
        steps,
    )


def known_findings(campaign: Path, runs: Mapping[str, str]) -> dict[str, KnownFinding]:
    """By target: the known bug that one of its runs resembles.  `runs` has the target of each run's folder."""
    findings: dict[str, KnownFinding] = {}
    for run, target in [(run, target) for run, target in runs.items() if kept(campaign, run)][:READ_MAX]:
        if target not in findings and (finding := _advice(campaign / run, read_run=True)[1]):
            findings[target] = finding
    return findings


def kept(campaign: Path, folder: str) -> str:
    """`folder` if it is in the campaign's folder, or else "": it may be gone, and a journal may come from anybody."""
    try:
        path = (campaign / folder).resolve()
        inside = not Path(folder).is_absolute() and path.is_relative_to(campaign.resolve()) and path.is_dir()
    except (OSError, RuntimeError, ValueError):
        return ""
    return folder if inside else ""


def _advice(run: Path, read_run: bool) -> tuple[Story, KnownFinding | None, list[NextStep]]:
    if not read_run:
        return NO_STORY, None, [NextStep("Run it again", rerun_command(run))]
    try:
        verdict, timeline = recheck(run), Timeline.of(read(run))
        story = story_of(read(run), verdict) or NO_STORY
    except (HistoryError, InvalidValue):
        return NO_STORY, None, []
    return story, known_finding(verdict, timeline), next_steps(run, verdict, timeline)


def _continue_shrinking(campaign: Path, groups: list[FailureGroup], shrunk: dict[str, Any]) -> list[NextStep]:
    """The command that goes on with a search on hosts that ran out of time."""
    first = next(group.failure.folder for group in groups if group.follow_ups.get("shrink") is shrunk)
    run, out = kept(campaign, first), kept(campaign, shrunk.get("folder", ""))
    promise = ["--promise", str(shrunk["promise"])] if shrunk.get("promise") else []
    command = shlex.join(["onethrone", "shrink", str(campaign / run), "--out", str(campaign / out), *promise])
    return [NextStep("Shrink it further", command)] if run and out else []


def _describe_replay(groups: list[FailureGroup]) -> str:
    replay = next((group.follow_ups["replay"] for group in groups if "replay" in group.follow_ups), None)
    if replay is None:
        return ""
    return "Its replay had the same result." if replay["ok"] else _sentence(replay.get("words", ""))


def _describe_pending(groups: list[FailureGroup], totals: Totals) -> str:
    ids = {group.id for group in groups}
    jobs = [job for job in totals.pending.values() if job.job.kind == "shrink" and job.job.group in ids]
    if not jobs:
        return ""
    if totals.stop_reason is not None:
        return "The campaign stopped before it was shrunk. Use --resume to shrink it."
    return "It is being run again and shrunk." if any(job.started for job in jobs) else "It is next to be shrunk."


def _describe_shrink(shrink: dict[str, Any]) -> str:
    if not shrink:
        return "The campaign did not shrink it."
    if shrink.get("status"):  # on hosts
        return _sentence(shrink.get("words", ""))
    if not shrink["ok"]:
        return _sentence(f"It could not be shrunk: {shrink.get('words', 'the reason was not recorded')}")
    before, after = plural(shrink.get("faults_before", 0), "fault"), shrink.get("faults", 0)
    return f"Shrunk from {before} to {after}, on {plural(shrink.get('servers', 0), 'server')}."


def _sentence(text: str) -> str:
    return f"{text[:1].upper()}{text[1:].rstrip('.')}." if text else ""
