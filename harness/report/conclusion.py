"""The verdict as a terminal shows it: a few short lines, like the end of pytest's output.

    Invalid: pysyncobj broke the promises durability and unique-leader.
      Damage      Lost 35 of 164 acknowledged writes. Two leaders in term 1.
      Tested      12 faults of 7 kinds, 4 failovers, 164 writes
      Not tested  a long partition
      Report      results/pysyncobj/20261230T180000Z/report.html
      Next        onethrone shrink results/pysyncobj/20261230T180000Z

A valid run has its longest outage in place of the damage, and an unknown one its first reason.  Of all that a run did
not test, only the most important thing is named.  `Verdict.summary`, the report and `--json` have the rest.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from onethrone.checker import dns_outages
from onethrone.checker.election_kinds import THROUGH_LEASE
from onethrone.checker.impact import fault_impact_of
from onethrone.checker.plural import join_with_and, plural
from onethrone.checker.results import Result, format_duration
from onethrone.checker.summary import unenforced_violations
from onethrone.checker.verdict import Verdict
from onethrone.harness.common.terminal import colored, with_rows
from onethrone.harness.report.formatting import truncate
from onethrone.harness.report.inconclusive import group_reasons
from onethrone.harness.report.next_steps import Briefing, brief, has_given_schedule
from onethrone.harness.results.best_effort import report_in, warn_on_error
from onethrone.harness.results.folder import resolve

LISTED_MAX = 2
"""Maximum number of kinds of damage or of fault, or of promises, that a line names."""
REASON_CHARS_MAX = 300

_MAIN_GUARANTEES = {"convergence": "a failover", "durability": "lost writes", "unique-leader": "two {leaders}"}
"""Those that are worth a word even if the system does not make them."""
_UNTESTED_GUARANTEES = {
    "durability": "lost writes, since no write met a fault",
    "gray-failures": "a server or link that stays slow",
    "stepping-down": "a {leader} that is cut off for long",
    "availability": "whether writes succeed again in time",
}
"""The most important first.  Any other promise comes after these, by its name."""


def conclusion(path: Path, verdict: Verdict, *, with_explanation: bool = True) -> str:
    """The lines for a run's folder or a bare history, after the story of its worst violation."""
    briefing = Briefing()
    with warn_on_error(f"{path}: the story cannot be told"):
        briefing = brief(path, verdict)
    other_faults = "other faults than those of its schedule" * (verdict.valid is True and has_given_schedule(path))
    rows = {
        "Reason": _reason(verdict),
        "Damage": " ".join(filter(None, _impact(verdict))),
        "Outage": _outage(verdict) if verdict.valid is True else "",
        "Tested": ", ".join(_tested(verdict)),
        "Not tested": next(_untested(verdict), other_faults),
        "Report": report_in(resolve(path)) or "",
        "Next": briefing.step.command if briefing.step else "",
    }
    ending = with_rows(colored(_result(verdict), verdict.valid), rows.items())
    explanation = [briefing.explanation, briefing.finding] if with_explanation else []
    return "\n\n".join(filter(None, [*explanation, ending]))


def _result(verdict: Verdict) -> str:
    if verdict.valid is True:
        return verdict.headline.removesuffix(verdict.cost_text).strip().removesuffix(".") + "."
    loops = f" Also, {verdict.restart_loops}." if verdict.restart_loops else ""
    if verdict.valid is False:
        violated = list(dict.fromkeys(violation.guarantee for violation in verdict.worst_first))
        noun = "promises" if len(violated) > 1 else "promise"
        return f"Invalid: {verdict.cluster_under_test} broke the {noun} {_listed(violated)}.{loops}"
    return f"Unknown: no verdict on {verdict.cluster_under_test}. {group_reasons(verdict)[0].title}{loops}"


def _listed(names: list[str]) -> str:
    rest = len(names) - LISTED_MAX
    return join_with_and([*names[:LISTED_MAX], f"{rest} more"] if rest > 1 else names)


def _reason(verdict: Verdict) -> str:
    if verdict.valid != "unknown":
        return ""
    first, *others = verdict.reasons
    return truncate(first, REASON_CHARS_MAX) + (f" (and {plural(len(others), 'more reason')})" if others else "")


def _impact(verdict: Verdict) -> Iterator[str]:
    """What was harmed, whether that broke a promise or not."""
    yield from (impact.text for impact in verdict.impact[:LISTED_MAX])
    if (cost := verdict.failover_cost) and cost.is_harmed:
        yield verdict.cost_text
    for result in _unenforced_violations(verdict):
        yield f"Not claimed: {fault_impact_of(result.violations, verdict.results, verdict.words)[0]}"
    if limit := max(verdict.limits, key=lambda each: each.numbers.get("overlap_s", 0), default=None):
        yield f"A limit of leases: {fault_impact_of([limit], verdict.results, verdict.words)[0]}"
    yield verdict.fault_impact_text
    yield dns_outages.describe(verdict.dns_outages)


def _unenforced_violations(verdict: Verdict) -> list[Result]:
    """The main promises that were seen broken, and are not judged.  A primary has its `failover_cost` instead."""
    violated = (
        [] if verdict.failover_cost else unenforced_violations({result.name: result for result in verdict.results})
    )
    return [result for result in violated if result.name in _MAIN_GUARANTEES and result.violations]


def _outage(verdict: Verdict) -> str:
    longest, leader = verdict.longest, "holder" if verdict.election == THROUGH_LEASE else verdict.words.leader
    times_s = {f"without a {leader}": longest.leaderless_s, "without a write": longest.without_write_s}
    parts = [f"{format_duration(time_s)} {what}" for what, time_s in times_s.items() if time_s is not None]
    return f"at most {', '.join(parts)}" if parts else ""


def _tested(verdict: Verdict) -> Iterator[str]:
    faults = verdict.counts.get("faults_verified", {})
    fault_types = f" of {len(faults)} kinds" if len(faults) > LISTED_MAX else f" ({', '.join(faults)})" * bool(faults)
    yield plural(sum(faults.values()), "fault") + fault_types
    if verdict.failovers and verdict.valid is not True:  # else the first line has them
        yield plural(verdict.failovers, "failover")
    if changes := verdict.counts.get("changes", {}).get("decided"):
        yield f"{plural(changes, 'change')} of members"
    if writes := _acknowledged(verdict):
        yield plural(writes, "write") + " (none lost)" * _kept_all(verdict)
    if verdict.speedup > 1:
        yield f"with timeouts divided by {verdict.speedup:g}"


def _acknowledged(verdict: Verdict) -> int:
    return next((result.stats.get("acknowledged", 0) for result in verdict.results if result.name == "durability"), 0)


def _kept_all(verdict: Verdict) -> bool:
    if cost := verdict.failover_cost:
        return not (cost.is_harmed or verdict.fault_impact or "linearizable" in verdict.violated)
    has_held = any(result.name == "durability" and result.status == "passed" for result in verdict.results)
    return has_held and verdict.valid is True and not verdict.fault_impact


def _untested(verdict: Verdict) -> Iterator[str]:
    """The most important first.  Faults and scenarios that cannot apply to the system are left to the report."""
    guarantees = [result.name for result in verdict.results if result.status == "not tested"]
    scenarios = [name for name, reach in verdict.scenarios.items() if not (reach.reached or reach.impossible)]
    if verdict.valid == "unknown" and not verdict.failovers:
        yield "a failover"
    unchecked = {} if verdict.election == THROUGH_LEASE else verdict.untestable.guarantees
    seen = [result.name for result in _unenforced_violations(verdict)]
    seen += ["durability"] if verdict.failover_cost and verdict.failover_cost.acknowledged else []
    for name, text in _MAIN_GUARANTEES.items():
        if name in unchecked and name not in seen:
            yield f"{text.format(leaders=verdict.words.leaders)}: {unchecked[name]}"
    if verdict.kept_unsynced:
        yield f"the loss of unsynced data in {next(iter(verdict.kept_unsynced))}"
    yield from (
        text.format(leader=verdict.words.leader) for name, text in _UNTESTED_GUARANTEES.items() if name in guarantees
    )
    yield from (f"the promise {name}" for name in guarantees)
    if "long-partition" in scenarios:
        yield "a long partition"
    if scenarios:
        yield f"{plural(len(scenarios), 'fault scenario')}, which a campaign would reach"
