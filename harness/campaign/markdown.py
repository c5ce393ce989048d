"""A campaign as Markdown, to paste into an issue: the verdict, each distinct failure, and what was not shown."""

from __future__ import annotations

import shlex
from datetime import UTC, datetime
from pathlib import Path

from onethrone.checker.plural import plural
from onethrone.harness.campaign.plan import PLAN
from onethrone.harness.campaign.plan import read as read_plan
from onethrone.harness.campaign.totals import FailureGroup, read_totals
from onethrone.harness.campaign.verdict import CampaignVerdict, decide
from onethrone.harness.report.markdown import fenced, text
from onethrone.harness.results import version


def of_campaign(folder: Path) -> str:
    """The Markdown of a campaign's folder.  Raises UsageError."""
    plan, totals = read_plan(folder / PLAN), read_totals(folder)
    verdict = decide(plan, totals)
    about = f"Campaign {plan.name}, {_date(totals.started_at)} to {_date(totals.last_at)}."
    parts = [f"## {text(verdict.sentence)}", text(f"{about} Judged by Onethrone {version.full()}.")]
    parts += [_failure(folder, group, verdict) for group in verdict.groups]
    if verdict.doubts:
        parts.append("### Not shown\n\n" + "\n".join(f"- {text(doubt)}" for doubt in verdict.doubts))
    if totals.repeats:
        repeats = [f"- {text(f'{repeat}. {repeat.first.repeat}')}" for repeat in totals.repeats.values()]
        parts.append("### Repeated runs\n\n" + "\n".join(repeats))
    return "\n\n".join(parts) + "\n"


def _failure(folder: Path, group: FailureGroup, verdict: CampaignVerdict) -> str:
    """A distinct failure: what broke, how often, where, and the command that says more."""
    failure = group.failure
    bug = f", with the planted bug {failure.signature.bug}" if failure.signature.bug else ""
    expected = " The plan expects this." if group.target in verdict.expected else ""
    facts = (
        f"{plural(sum(group.runs.values()), 'run')} of {failure.signature.system}{bug}, first with "
        f"{group.servers} servers, fault set {group.fault_set}, seed {failure.seed}, "
        f"after {failure.at_s:.3f} s.{expected}"
    )
    shrunk = group.follow_ups.get("shrink", {})
    parts = [f"### {text(failure.signature.promise)} broken: {text(failure.message)}", text(facts)]
    parts += [f"**The smallest case:** {text(shrunk['story'])}"] if shrunk.get("story") else []
    parts += [fenced(shrunk["why"], "text")] if shrunk.get("why") else []
    run = shrunk.get("folder") or failure.folder
    if run:
        argv = ["onethrone", "report", str(folder / run), "--to", "md"]
        parts.append(f"The whole case:\n\n{fenced([f'$ {shlex.join(argv)}'], 'console')}")
    return "\n\n".join(parts)


def _date(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%d %H:%M UTC")
