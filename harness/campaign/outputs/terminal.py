"""A campaign on a terminal: its status while it runs, and its result."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from onethrone.checker.results import format_duration
from onethrone.harness.campaign.analysis import by_system
from onethrone.harness.campaign.analysis.totals import Totals
from onethrone.harness.campaign.planning.plan import CampaignPlan
from onethrone.harness.common.columns import aligned

if TYPE_CHECKING:  # the controller reads no runs
    from onethrone.harness.campaign.analysis.results import CampaignResults

SHOWN_MAX = 8
"""Maximum number of systems in the status, and of failures and lost runs in the result."""
_HEADINGS = (
    ("", "", "", "", "longest time", "longest time", "longest"),
    ("verdict", "system", "failed", "elections", "without a leader", "without a write", "boot"),
)


def status(plan: CampaignPlan, totals: Totals) -> str:
    """A line for each system, such as "etcd 3.4.23: 12 valid, 1 invalid (running h00014)"."""
    names, lines = by_system.names(plan, totals), []
    for target, counts in sorted(by_system.counts(plan, totals).items()):
        numbers = {word: getattr(counts, word) for word in ("valid", "invalid", "unknown", "unconfirmed")}
        verdicts = ", ".join(f"{count:,} {word}" for word, count in numbers.items() if count) or "no result yet"
        doing = ", ".join(dict.fromkeys(_activities(totals, target)))
        name = by_system.label(names[target], by_system.speedups(plan).get(target, 1))
        lines.append(f"{name}: {verdicts} ({doing})" if doing else f"{name}: {verdicts}")
    more = [f"and {len(lines) - SHOWN_MAX} more"] if len(lines) > SHOWN_MAX else []
    waiting = [f"waiting for room: {totals.no_room}"] if totals.no_room else []
    return "\n".join([*lines[:SHOWN_MAX], *more, *waiting])


def _activities(totals: Totals, target: str) -> Iterator[str]:
    jobs = [pending.job for pending in totals.pending.values() if pending.started]
    runs = [job for job in jobs if job.is_run and job.target == target]
    if ids := [job.id for job in runs if not job.canary]:
        yield f"running {ids[0]}" + (f" and {len(ids) - 1} more" if ids[1:] else "")
    for job in jobs:
        if job.canary and job in runs:
            yield "self-test"
        elif job.kind == "shrink" and (group := totals.group(job.group)) and target in group.occurrences:
            yield f"shrinking {job.group}"


def _table(results: CampaignResults) -> list[str]:
    """It has no empty column."""
    rows: list[tuple[str, ...]] = [*_HEADINGS]
    for system in results.verdict.systems:
        longest = system.counts.longest
        times_s = (longest.leaderless_s, longest.without_write_s, longest.boot_s)
        times = ("" if time_s is None else format_duration(time_s) for time_s in times_s)
        failed, elections = str(system.rate) if system.rate.runs else "no runs", results.elections(system)
        rows.append((system.word, system.name, failed, f"{elections:,}" if elections else "", *times))
    columns = [column for column in zip(*rows, strict=True) if any(column[len(_HEADINGS) :])]
    return [f"  {line}" for line in aligned(list(zip(*columns, strict=True))) if line] if columns else []


def result(results: CampaignResults) -> str:
    """The verdict, a line for each system, what was not tested, and each failure with its first command."""
    verdict = results.verdict
    lines = [verdict.sentence, "", *_table(results)]
    if valid := [system for system in verdict.systems if system.checked]:
        lines += ["", *(f"{system.label}: {system.checked}" for system in valid[:SHOWN_MAX])]
    if lost := list(results.totals.repeats.values()):
        earlier = [f"The report has {len(lost) - SHOWN_MAX} earlier ones."] if len(lost) > SHOWN_MAX else []
        lines += ["", *(f"{repeat}." for repeat in lost[-SHOWN_MAX:]), *earlier]
    if reached := [f"{name}: {covered.sentence}" for name, covered in results.reached.items()]:
        lines += ["", *reached[:SHOWN_MAX]]
    if results.gaps:
        lines += ["", "Not tested:", *(f"  {gap.system}: {gap}" for gap in results.gaps)]
    if remarkable := [system for system in verdict.systems if system.counts.remarks]:
        lines += ["", *(f"{system.label}: {system.counts.remarks}" for system in remarkable[:SHOWN_MAX])]
    lines += [f"\n{results.names[target]}: {finding.sentence}" for target, finding in results.known_errors.items()]
    for about in results.failures[:SHOWN_MAX]:
        failure = about.failure
        facts = [*about.lines(results.folder), *(f"{step.label}: {step.command}" for step in about.steps[:1])]
        lines += ["", f"{failure.name} failed in {failure.rate}:", *(f"  {fact}" for fact in facts)]
    if len(verdict.failures) > SHOWN_MAX:
        lines += ["", f"The report has {len(verdict.failures) - SHOWN_MAX} more."]
    return "\n".join([*lines, ""])
