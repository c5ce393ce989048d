"""The verdict as a terminal shows it: a few short lines, like the end of pytest's output.

    FAILED: pysyncobj lost 35 of 164 acknowledged writes
      Also        Two leaders in term 1.
      Violated    durability, unique-leader
      Tested      12 faults of 7 types, 4 failovers, 164 writes
      Not tested  a long partition
      Report      results/pysyncobj/20261230T180000Z/report.html
      Next        onethrone shrink results/pysyncobj/20261230T180000Z

A passing run also shows its longest outage, and an inconclusive run its first reason. "Not tested" names only the most
important gap. `Verdict.summary`, the report and `--json` have the rest.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from onethrone.checker import dns_outages, summary
from onethrone.checker.election_kinds import THROUGH_LEASE
from onethrone.checker.impact import fault_impact_of, name_cluster
from onethrone.checker.plural import plural
from onethrone.checker.results import Result, format_duration
from onethrone.checker.summary import Harm
from onethrone.checker.verdict import Verdict
from onethrone.harness.common.terminal import colored, with_rows
from onethrone.harness.report.formatting import truncate
from onethrone.harness.report.inconclusive import group_reasons
from onethrone.harness.report.next_steps import Briefing, brief, has_given_schedule
from onethrone.harness.results.best_effort import report_in, warn_on_error
from onethrone.harness.results.folder import resolve

LISTED_MAX = 2
"""Maximum number of impacts, or of fault types, that the conclusion names."""
REASON_CHARS_MAX = 300

_MAIN_GUARANTEES = {"convergence": "failover", "durability": "lost writes", "unique-leader": "two {leaders}"}
"""Those that are worth a word even if the system does not make them."""
_UNTESTED_GUARANTEES = {
    "durability": "lost writes (no write was acknowledged during or just before a fault)",
    "gray-failures": "gray failures (a server or link that stays degraded)",
    "stepping-down": "whether an isolated {leader} steps down",
    "availability": "whether writes resume in time after a fault",
}
"""The most important first.  Any other promise comes after these, by its name."""


def conclusion(path: Path, verdict: Verdict, *, with_explanation: bool = True) -> str:
    """The lines for a run's folder or a bare history, after the story of its worst violation."""
    briefing = Briefing()
    with warn_on_error(f"{path}: cannot explain what happened"):
        briefing = brief(path, verdict)
    other_faults = ""
    if verdict.valid is True and has_given_schedule(path):
        other_faults = "faults outside the given schedule"
    harms = _harms(verdict)
    is_harm_in_headline = bool(harms) and verdict.valid != "unknown"
    headline = _headline(verdict, harms).removesuffix(".")
    impact = [harm.text for harm in (harms[1:] if is_harm_in_headline else harms)]
    tested = ", ".join(_tested(verdict))
    if verdict.cluster_under_test not in headline:
        tested = f"{verdict.cluster_under_test} with {tested}"
    rows = {
        "Reason": _reason(verdict),
        "Also" if is_harm_in_headline else "Impact": " ".join(filter(None, [*impact, *_expected_impact(verdict)])),
        "Violated": _violated(verdict),
        "Outage": _outage(verdict) if verdict.valid is True else "",
        "Tested": tested,
        "Not tested": next(_untested(verdict), other_faults),
        "Report": report_in(resolve(path)) or "",
        "Next": briefing.step.command if briefing.step else "",
    }
    ending = with_rows(colored(headline, verdict.valid), rows.items())
    explanation = [briefing.explanation, briefing.finding] if with_explanation else []
    return "\n\n".join(filter(None, [*explanation, ending]))


def _headline(verdict: Verdict, harms: list[Harm]) -> str:
    if verdict.valid == "unknown":
        return f"INCONCLUSIVE: {group_reasons(verdict)[0].title}"
    if verdict.valid is True and not harms:
        return summary.passed_headline(verdict.cluster_under_test, verdict.failovers or 0)
    word = "PASSED WITH WARNINGS" if verdict.valid is True else "FAILED"
    return f"{word}: {name_cluster(harms[0].text, harms[0].code, verdict.cluster_under_test)}"


def _violated(verdict: Verdict) -> str:
    """The violated guarantees, worst first. Only a passing run lists all of those that are not enforced."""
    names = list(dict.fromkeys(violation.guarantee for violation in verdict.worst_first))
    if verdict.valid is True:
        unenforced = summary.unenforced_violations({result.name: result for result in verdict.results})
    else:
        unenforced = _unenforced_violations(verdict)
    return ", ".join([*names, *(f"{result.name} (not enforced)" for result in unenforced)])


def _reason(verdict: Verdict) -> str:
    if verdict.valid != "unknown":
        return ""
    first, *others = verdict.reasons
    return truncate(first, REASON_CHARS_MAX) + (f" (and {plural(len(others), 'more reason')})" if others else "")


def _harms(verdict: Verdict) -> list[Harm]:
    """What went wrong, whether or not it fails the run. The first is for the headline."""
    if verdict.valid is True:
        return summary.harms(verdict.results, verdict.words, verdict.failover_cost, verdict.restart_loops)
    harms = [Harm(impact.text, impact.code) for impact in verdict.impact[:LISTED_MAX]]
    if (cost := verdict.failover_cost) and cost.is_harmed:
        harms.append(Harm(verdict.cost_text))
    harms += summary.unenforced_harms(_unenforced_violations(verdict), verdict.words)
    if verdict.restart_loops:
        harms.append(Harm(f"{verdict.restart_loops}."))
    return harms


def _expected_impact(verdict: Verdict) -> Iterator[str]:
    """The impact that even a correct system would have had under these faults."""
    if limit := max(verdict.limits, key=lambda each: each.numbers.get("overlap_s", 0), default=None):
        overlap = fault_impact_of([limit], verdict.results, verdict.words)[0].removesuffix(".")
        yield f"{overlap}, which no lease can prevent."
    yield verdict.fault_impact_text
    yield dns_outages.describe(verdict.dns_outages)


def _unenforced_violations(verdict: Verdict) -> list[Result]:
    """The main promises that were seen broken, and are not judged.  A primary has its `failover_cost` instead."""
    violated = (
        []
        if verdict.failover_cost
        else summary.unenforced_violations({result.name: result for result in verdict.results})
    )
    return [result for result in violated if result.name in _MAIN_GUARANTEES and result.violations]


def _outage(verdict: Verdict) -> str:
    longest, leader = verdict.longest, "leader" if verdict.election == THROUGH_LEASE else verdict.words.leader
    times_s = {f"without a {leader}": longest.leaderless_s, "without a successful write": longest.without_write_s}
    parts = [f"{format_duration(time_s)} {what}" for what, time_s in times_s.items() if time_s is not None]
    return f"at most {', '.join(parts)}" if parts else ""


def _tested(verdict: Verdict) -> Iterator[str]:
    faults = verdict.counts.get("faults_verified", {})
    count = plural(sum(faults.values()), "fault")
    if len(faults) > LISTED_MAX:
        yield f"{count} of {len(faults)} types"
    elif faults:
        yield f"{count} ({', '.join(faults)})"
    else:
        yield count
    if verdict.failovers and not _is_clean_pass(verdict):
        yield plural(verdict.failovers, "failover")
    if changes := verdict.counts.get("changes", {}).get("decided"):
        yield plural(changes, "membership change")
    if writes := _acknowledged(verdict):
        yield plural(writes, "write") + (" (none lost)" if _kept_all(verdict) else "")
    if verdict.speedup > 1:
        yield f"timeouts shortened {verdict.speedup:g}x"


def _is_clean_pass(verdict: Verdict) -> bool:
    """Whether the run passed without warnings. Its headline then says how many failovers were tested."""
    return verdict.valid is True and not _harms(verdict)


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
    # An outage that is reported as a warning already shows what became of the failover.
    has_outage = any(result.name in ("convergence", "failover") and result.violations for result in verdict.results)
    has_other_warning = verdict.valid is True and not (has_outage or _is_clean_pass(verdict))
    if not verdict.failovers and (verdict.valid == "unknown" or has_other_warning):
        yield "failover"
    unchecked = {} if verdict.election == THROUGH_LEASE else verdict.untestable.guarantees
    seen = [result.name for result in _unenforced_violations(verdict)]
    seen += ["durability"] if verdict.failover_cost and verdict.failover_cost.acknowledged else []
    for name, text in _MAIN_GUARANTEES.items():
        if name in unchecked and name not in seen:
            yield f"{text.format(leaders=verdict.words.leaders)} ({unchecked[name]})"
    if verdict.kept_unsynced:
        yield f"loss of unsynced data in {next(iter(verdict.kept_unsynced))}"
    yield from (
        text.format(leader=verdict.words.leader) for name, text in _UNTESTED_GUARANTEES.items() if name in guarantees
    )
    yield from (f"the {name} guarantee" for name in guarantees)
    if "long-partition" in scenarios:
        yield "a long partition"
    if scenarios:
        yield f"{plural(len(scenarios), 'fault scenario')} (run a campaign to cover more)"
