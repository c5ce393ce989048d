"""A campaign as Markdown, to paste into an issue: its systems, each distinct failure, and what was not shown."""

from __future__ import annotations

from onethrone.harness.campaign.by_system import SystemResult
from onethrone.harness.campaign.failure_details import FailureDetails
from onethrone.harness.campaign.results import CampaignResults
from onethrone.harness.campaign.summary_file import date
from onethrone.harness.report.markdown import fenced, text
from onethrone.harness.results import version


def markdown(results: CampaignResults) -> str:
    """The whole text."""
    plan, totals, verdict = results.plan, results.totals, results.verdict
    about = f"{plan.name}, {date(totals.started_at)} to {date(totals.last_at)}."
    table = [
        "| system | verdict | runs that failed | what happened |",
        "|---|---|---|---|",
        *map(_row, verdict.systems),
    ]
    parts = [f"## {text(verdict.summary.headline)}", text(verdict.summary.details), "\n".join(table)]
    parts.append(text(f"{about} Judged by Onethrone {version.full()}."))
    parts += [text(f"{results.names[target]}: {known.sentence}") for target, known in results.known_errors.items()]
    parts += map(_failure, results.failures)
    if verdict.doubts:
        parts.append("### Not shown\n\n" + "\n".join(f"- {text(doubt)}" for doubt in verdict.doubts))
    if totals.repeats:
        repeats = [f"- {text(f'{repeat}. {repeat.first.repeat}')}" for repeat in totals.repeats.values()]
        parts.append("### Repeated runs\n\n" + "\n".join(repeats))
    return "\n\n".join(filter(None, parts)) + "\n"


def _row(system: SystemResult) -> str:
    sentences = filter(None, [system.outcome, system.checked, *system.facts])
    cells = (system.label, system.word, str(system.rate), " ".join(sentences))
    return f"| {' | '.join(map(text, cells))} |"


def _failure(about: FailureDetails) -> str:
    """A distinct failure: what broke, how often, whether it came again, and the next commands."""
    failure, first = about.failure, about.failure.first
    facts = [
        f"In {failure.rate}." + (" The plan expects this." if failure.expected else ""),
        about.why,
        f"First with seed {first.seed}, after {first.at_s:.3f} s: {first.message}.",
        about.finding.sentence if about.finding else "",
        f"{about.replay} {about.shrink}".strip(),
        about.story and f"The smallest case: {about.story}",
    ]
    parts = [f"### {text(failure.name)}: {text(' '.join(failure.damage))}"]
    parts.append("\n".join(f"- {text(fact)}" for fact in facts if fact))
    parts += [fenced(about.explanation, "text")] if about.explanation else []
    parts += [fenced([f"$ {step.command}  # {step.label}" for step in about.steps], "console")] if about.steps else []
    return "\n\n".join(parts)
