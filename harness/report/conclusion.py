"""Formats the verdict for the terminal: a few short lines, like the end of pytest's output.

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

import re
from collections.abc import Iterator
from pathlib import Path

from onethrone.checker import dns_outages, summary
from onethrone.checker.election_kinds import THROUGH_LEASE
from onethrone.checker.impact import fault_impact_of, name_cluster
from onethrone.checker.insufficient_testing import NO_FAULT, NO_LEADER_EVER
from onethrone.checker.plural import plural
from onethrone.checker.results import Result, format_duration
from onethrone.checker.summary import Harm
from onethrone.checker.verdict import Verdict
from onethrone.checker.wording import describe_cluster
from onethrone.harness.report.formatting import truncate
from onethrone.harness.report.inconclusive import group_reasons
from onethrone.harness.report.next_steps import Briefing, has_given_schedule, make_briefing
from onethrone.harness.results.best_effort import report_in, warn_on_error
from onethrone.harness.results.folder import resolve
from onethrone.harness.terminal.printing import colored, with_rows

LISTED_MAX = 2
"""Maximum number of impacts, or of fault types, that the conclusion names."""
REASON_CHARS_MAX = 300

_ORDINARY_OPENING = re.compile(
    r"(A|An|Clients|Deposed|It|Lost|No|None|Other|Reads|Services|Some|Something|The|This|Two|Writes|Your) "
)
"""First words that are written in lowercase after the verdict. Any other first word may be the name of a server."""

_MAIN_GUARANTEES = {"convergence": "failover", "durability": "lost writes", "unique-leader": "two {leaders}"}
"""The guarantees that are mentioned even if the system does not declare them, with their wording."""
_UNTESTED_GUARANTEES = {
    "durability": "lost writes (no write was acknowledged during or just before a fault)",
    "gray-failures": "gray failures (a server or link that stays degraded)",
    "stepping-down": "whether an isolated {leader} steps down",
    "availability": "whether writes resume in time after a fault",
}
"""The wording for untested guarantees, the most important first. Any others follow, by name."""


def conclusion(path: Path, verdict: Verdict, *, with_explanation: bool = True) -> str:
    """Returns the text that ends a run's terminal output: the headline and its labeled rows.

    `path` is a run's folder or a history file. With `with_explanation`, the text starts with the explanation of the
    worst violation, and any known bug that it resembles.
    """
    briefing = Briefing()
    with warn_on_error(f"{path}: cannot explain what happened"):
        briefing = make_briefing(path, verdict)
    other_faults = ""
    if verdict.valid is True and has_given_schedule(path):
        other_faults = "faults outside the given schedule"
    harms = _harms(verdict)
    is_harm_in_headline = bool(harms) and verdict.valid != "unknown"
    headline = _headline(verdict, harms).removesuffix(".")
    other_harms = harms[1:] if is_harm_in_headline else harms
    impact = [harm.text for harm in other_harms]
    if is_harm_in_headline and harms[0].code == "lost-write":
        headline, _, details = headline.partition(". ")
        impact.insert(0, details and f"{details}.")
    tested, cluster = ", ".join(_tested(verdict)), describe_cluster(verdict.cluster_under_test)
    if cluster not in headline:
        tested = f"{cluster} with {tested}"
    next_command = briefing.step.command if briefing.step else ""
    rows = {
        **_reason_row(verdict),
        "Also" if is_harm_in_headline else "Impact": " ".join(filter(None, [*impact, *_expected_impact(verdict)])),
        "Violated": _violated(verdict),
        "Outage": _outage(verdict) if verdict.valid is True else "",
        "Tested": tested,
        "Not tested": next(_untested(verdict), other_faults),
        "Report": report_in(resolve(path)) or "",
        # Checking the history again would only print this text again.
        "Next": "" if next_command.startswith("onethrone check ") else next_command,
    }
    ending = with_rows(colored(headline, verdict.valid), rows.items())
    explanation = [briefing.explanation, briefing.finding] if with_explanation else []
    return "\n\n".join(filter(None, [*explanation, ending]))


def _headline(verdict: Verdict, harms: list[Harm]) -> str:
    """Returns the first line of the conclusion, such as "FAILED: pysyncobj lost 35 of 164 acknowledged writes"."""
    if verdict.valid == "unknown":
        return f"INCONCLUSIVE: {_lowercase_opening(group_reasons(verdict)[0].title)}"
    if verdict.valid is True and not harms:
        return summary.passed_headline(verdict.cluster_under_test, verdict.failovers or 0)
    word = "PASSED WITH WARNINGS" if verdict.valid is True else "FAILED"
    return f"{word}: {_lowercase_opening(name_cluster(harms[0].text, harms[0].code, verdict.cluster_under_test))}"


def _lowercase_opening(sentence: str) -> str:
    """Returns the sentence with its first letter in lowercase, unless it may start with a name."""
    return sentence[0].lower() + sentence[1:] if _ORDINARY_OPENING.match(sentence) else sentence


def _violated(verdict: Verdict) -> str:
    """Lists the violated guarantees, worst first. Only a passing run lists every violated unenforced guarantee."""
    names = list(dict.fromkeys(violation.guarantee for violation in verdict.worst_first))
    if verdict.valid is True:
        unenforced = summary.unenforced_violations({result.name: result for result in verdict.results})
    else:
        unenforced = _unenforced_violations(verdict)
    return ", ".join([*names, *(f"{result.name} (not enforced)" for result in unenforced)])


def _reason_row(verdict: Verdict) -> dict[str, str]:
    """Returns the row with an inconclusive run's first reason and a count of the others, or {} for other verdicts.

    If the reason would only repeat the headline, the row gives advice instead.
    """
    if verdict.valid != "unknown":
        return {}
    first, *others = verdict.reasons
    group, more = group_reasons(verdict)[0], plural(len(others), "more reason")
    title = _lowercase_opening(group.title).removesuffix(".")
    if first.endswith(title) or first in (NO_FAULT.message, NO_LEADER_EVER.message):
        return {"Advice": f"{group.advice} Add -v to see {more} for this verdict." if others else group.advice}
    reason = truncate(first.removeprefix(f"{title}: "), REASON_CHARS_MAX)
    return {"Reason": f"{reason} (and {more})" if others else reason}


def _harms(verdict: Verdict) -> list[Harm]:
    """Returns what went wrong, whether or not it fails the run. The first item is for the headline."""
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
    """Yields sentences (possibly empty) on the impact that even a correct system would have suffered."""
    if limit := max(verdict.limits, key=lambda each: each.numbers.get("overlap_s", 0), default=None):
        overlap = fault_impact_of([limit], verdict.results, verdict.words)[0].removesuffix(".")
        yield f"{overlap}, which no lease can prevent."
    yield verdict.fault_impact_text
    yield dns_outages.describe(verdict.dns_outages)


def _unenforced_violations(verdict: Verdict) -> list[Result]:
    """Returns the results of the main guarantees that were violated but are not enforced.

    Returns [] for a system with a primary, whose `failover_cost` reports the same information.
    """
    if verdict.failover_cost:
        return []
    violated = summary.unenforced_violations({result.name: result for result in verdict.results})
    return [result for result in violated if result.name in _MAIN_GUARANTEES and result.violations]


def _outage(verdict: Verdict) -> str:
    """Describes the longest times without a leader and without a write, or returns "" if neither was measured."""
    longest, leader = verdict.longest, "leader" if verdict.election == THROUGH_LEASE else verdict.words.leader
    times_s = {f"without a {leader}": longest.leaderless_s, "without a successful write": longest.without_write_s}
    parts = [f"{format_duration(time_s)} {what}" for what, time_s in times_s.items() if time_s is not None]
    return f"at most {', '.join(parts)}" if parts else ""


def _tested(verdict: Verdict) -> Iterator[str]:
    """Yields the phrases of the "Tested" row, such as "12 faults of 7 types" and "4 failovers"."""
    faults = verdict.counts.get("faults_verified", {})
    count = plural(sum(faults.values()), "fault")
    if len(faults) > LISTED_MAX:
        yield f"{count} of {len(faults)} types"
    elif faults:
        yield f"{count} ({', '.join(faults)})"
    else:
        yield "no faults"
    if verdict.failovers and not _is_clean_pass(verdict):
        yield plural(verdict.failovers, "failover")
    if changes := verdict.counts.get("changes", {}).get("decided"):
        yield plural(changes, "membership change")
    if writes := _acknowledged(verdict):
        yield plural(writes, "write") + (" (none lost)" if _kept_all(verdict) else "")
    if verdict.speedup > 1:
        yield f"timeouts shortened {verdict.speedup:g}x"


def _is_clean_pass(verdict: Verdict) -> bool:
    """Returns True if the run passed without warnings. Its headline then gives the number of failovers."""
    return verdict.valid is True and not _harms(verdict)


def _acknowledged(verdict: Verdict) -> int:
    """Returns the number of acknowledged writes, or 0 if durability was not checked."""
    return next((result.stats.get("acknowledged", 0) for result in verdict.results if result.name == "durability"), 0)


def _kept_all(verdict: Verdict) -> bool:
    """Returns True if the run showed that no acknowledged write was lost."""
    if cost := verdict.failover_cost:
        return not (cost.is_harmed or verdict.fault_impact or "linearizable" in verdict.violated)
    has_held = any(result.name == "durability" and result.status == "passed" for result in verdict.results)
    return has_held and verdict.valid is True and not verdict.fault_impact


def _untested(verdict: Verdict) -> Iterator[str]:
    """Yields phrases for what the run did not test, the most important first.

    Faults and scenarios that cannot apply to the system appear only in the HTML report.
    """
    guarantees = [result.name for result in verdict.results if result.status == "not tested"]
    scenarios = [name for name, reach in verdict.scenarios.items() if not (reach.reached or reach.impossible)]
    # An outage that is reported as a warning already shows what became of the failover.
    has_outage = any(result.name in ("convergence", "failover") and result.violations for result in verdict.results)
    has_other_warning = verdict.valid is True and not (has_outage or _is_clean_pass(verdict))
    if not verdict.failovers and (verdict.valid == "unknown" or has_other_warning):
        yield "failover"
    unchecked = {} if verdict.election == THROUGH_LEASE else verdict.untestable.guarantees
    seen = [result.name for result in _unenforced_violations(verdict)]
    if verdict.failover_cost and verdict.failover_cost.acknowledged:
        seen.append("durability")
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
