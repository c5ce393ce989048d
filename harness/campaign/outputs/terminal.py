"""A campaign on a terminal: its status while it runs, its result in a few lines, and the details for `-v`.

FAILED: committed values were lost in 2 of 30 runs of pysyncobj 0.3.14.
  Failure g1  Lost 35 of 164 acknowledged writes.
              Smallest case that still fails: 1 fault in a cluster of 3 servers (kill).
              That case is saved as a regression test for pytest.
  Changes     Since the campaign of 2026-12-30 21:00 UTC: 1 new failure (g1).
  Runs        30 runs (2 failed, 1 inconclusive)
  Tested      280 failovers, 412 faults in 1 h
  Search      the sweep has probed 43 of 47 single faults; the rest would take about 6 min
  Not tested  the fault disk-slow (never took effect)
  Report      results/nightly/20261231T210000Z/report.html
  Next        pytest results/nightly/20261231T210000Z/failures/g1/small/test
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from typing import TYPE_CHECKING

from onethrone.checker.model.results import format_duration
from onethrone.checker.text.plural import join_with_and
from onethrone.harness.campaign.analysis import by_system, untested
from onethrone.harness.campaign.analysis.totals import TIME_UP, Totals, quantity
from onethrone.harness.results.best_effort import report_in
from onethrone.harness.results.folder import resolve
from onethrone.harness.util.filesystem import files
from onethrone.harness.util.formats import durations
from onethrone.harness.util.terminal.printing import Row, colored, with_rows

if TYPE_CHECKING:  # the controller reads no runs
    from onethrone.harness.campaign.analysis.failure_details import FailureDetails, SmallestCase
    from onethrone.harness.campaign.analysis.results import CampaignResults

SHOWN_MAX = 8
"""Maximum number of failures, and of discarded runs, in the result."""
_LACKING = {"leaderless_s": "a leader", "without_write_s": "a write"}
"""What the cluster lacked during each outage in `LongestTimes`."""


def status(totals: Totals) -> str:
    """Returns a running campaign's status line, such as "13 runs, 1 failed; 2 running; shrinking g1"."""
    counts, jobs = totals.overall, [pending.job for pending in totals.pending.values() if pending.started]
    others = {word: getattr(counts, word) for word in ("failed", "inconclusive", "unconfirmed")}
    others["with warnings"] = counts.with_warnings
    verdicts = ", ".join(f"{count:,} {word}" for word, count in others.items() if count)
    runs = f"{quantity(counts.completed, 'run')}, {verdicts or ('all passed' if counts.passed > 1 else 'passed')}"
    shrinking = join_with_and(list(dict.fromkeys(job.group for job in jobs if job.kind == "shrink")))
    running = sum(job.is_run for job in jobs)
    experiments = [each.progress for each in totals.experiments.values() if not each.why_impossible]
    activities = [
        f"{running} running" if running else "",
        shrinking and f"shrinking {shrinking}",
        totals.no_room and f"waiting for disk space: {totals.no_room}",
    ]
    return "; ".join(filter(None, [runs if counts.completed else "no run has finished yet", *activities, *experiments]))


def result(results: CampaignResults, *, verbose: bool = False) -> str:
    """Formats the campaign's final result: its verdict, failures, changes, what was tested, and the next command."""
    verdict, failures = results.verdict, results.failures
    shown = [about for about in failures if verbose or not about.failure.expected]
    rows = [
        _verbose_failure_row(about, results) if verbose else _failure_row(about, shown) for about in shown[:SHOWN_MAX]
    ]
    rows += [
        ("", f"See the report for {quantity(len(shown) - SHOWN_MAX, 'more failure')}." if shown[SHOWN_MAX:] else ""),
        *_warning_rows(results),
        ("Downtime", [] if verbose else list(_downtime(results))),
        ("Cluster", _environment(results)),
        ("Outage", "" if shown or results.totals.overall.downtimes else _outage(results)),
        ("Discarded", verdict.discarded or ""),
        ("Errors", "" if shown else _reported_errors(results)),
        ("Changes", _changes(results, verbose=verbose)),
        ("Runs", list(_runs(results))),
        ("Tested", _tested(results)),
        ("Search", results.search_lines),
    ]
    if verbose:
        rows += _details(results)
    else:
        rows.append(("Not tested", _not_tested(results)))
    rows += [
        ("Report", report_in(resolve(results.folder)) or ""),
        ("Next", next_command(results, shown)),
    ]
    return with_rows(colored(verdict.result, "unknown" if verdict.word == "warnings" else verdict.valid), rows)


def _failure_row(about: FailureDetails, shown: list[FailureDetails]) -> Row:
    """Returns a failure's short row: the impact of its worst run, its smallest case, and any known bug.

    The rate is included only if `shown` has other failures, because otherwise the verdict line already has it.
    """
    failure, others = about.failure, [other.failure for other in shown if other is not about]
    sentences = [by_system.impact(failure.worst)[0]]
    if any(other.impact[0].code == failure.impact[0].code != failure.first.signature.code for other in others):
        sentences.insert(0, f"{failure.beginning}.")
    if others:
        subject = f"{failure.name}, " if any(other.name != failure.name for other in others) else ""
        sentences.append(f"({subject}{failure.rate})")
    causes = []
    if fewest := about.fewest:
        fault_types = ", ".join(dict.fromkeys(fewest.case.fault_types))
        causes.append(f"Smallest case that still fails: {fewest.extent}{fault_types and f' ({fault_types})'}.")
        if fewest.case.guarantee != failure.impact[0].guarantee:
            causes.append(_describe_result(fewest))
    if about.missing_symptoms:
        causes.append("The original run had more problems than that case (-v lists them).")
    test = "That case is saved as a regression test for pytest." if fewest and fewest.case.test else ""
    known = about.finding.sentence if about.finding else ""
    return f"Failure {failure.id}", [" ".join(sentences), about.found_by, " ".join(causes), test, known]


def _describe_result(smallest: SmallestCase) -> str:
    """Returns a sentence on what goes wrong in a smallest case. If that is unknown, it names the violated guarantee."""
    case = smallest.case
    return f"Result: {case.impact}" if case.impact else f'It violates the "{case.guarantee}" guarantee.'


def _verbose_failure_row(about: FailureDetails, results: CampaignResults) -> Row:
    """Returns a failure's row for `-v`, with all its details and commands."""
    failure, commands = about.failure, (f"{step.label}: {step.command}" for step in about.steps)
    return f"Failure {failure.id}", [f"{failure.name}, in {failure.rate}", *about.lines(results.folder), *commands]


def _main_warnings(results: CampaignResults) -> list[by_system.SystemWarning]:
    """Returns the warnings about what the campaign tested, without those about its environment."""
    return [warning for warning in results.verdict.warnings if not warning.counted.is_environment]


def _environment(results: CampaignResults) -> str:
    """Returns one line with the warnings about clusters that were not under test, or "" if there are none."""
    warnings = (warning for warning in results.verdict.warnings if warning.counted.is_environment)
    return "; ".join(f"{warning.code} in {warning.rate.describe_for(warning.name)}" for warning in warnings)


def _warning_rows(results: CampaignResults) -> Iterator[Row]:
    """Yields (label, text) rows: the worst `SHOWN_MAX` warnings, a count of the rest, and the accepted warnings."""
    warnings = _main_warnings(results)
    for warning in warnings[:SHOWN_MAX]:
        yield "Warning", str(warning)
    if warnings[SHOWN_MAX:]:
        yield "", f"See the report for {quantity(len(warnings) - SHOWN_MAX, 'more warning')}."
    accepted = results.totals.overall.accepted
    yield "Accepted", ", ".join(f"{code} in {quantity(runs, 'run')}" for code, runs in accepted.items())


def _downtime(results: CampaignResults) -> Iterator[str]:
    """Yields a line with the downtime and the lost writes of each measured service, for each system."""
    for system in results.verdict.systems:
        subject = f" ({system.label})" if _has_several_systems(results) or system.speedup != 1 else ""
        yield from (f"{line}{subject}" for line in system.counts.downtime_lines)


def _outage(results: CampaignResults) -> str:
    """Describes the longest time that any system had no leader or accepted no write. Returns "" if there was none."""
    outages = [
        (time_s, system.speedup == 1, field, system)
        for system in results.verdict.systems
        for field in _LACKING
        if (time_s := getattr(system.counts.longest, field))
    ]
    if not outages:
        return ""
    time_s, is_normal, field, system = max(outages, key=lambda outage: outage[:2])
    subject = f" ({system.label})" if _has_several_systems(results) or not is_normal else ""
    where = " (in a discarded run)" if system.counts.is_longest_discarded(field) else ""
    return f"up to {format_duration(time_s)} without {_LACKING[field]}{subject}{where}"


def _reported_errors(results: CampaignResults) -> str:
    """Says in how many runs the servers logged errors. Returns "" if there were none, or if the campaign failed."""
    runs, known = results.totals.overall.with_errors, ", which look like a known bug" if results.known_errors else ""
    is_news = runs and results.verdict.valid is not False
    return f"the servers logged errors in {quantity(runs, 'run')}{known}" if is_news else ""


def _changes(results: CampaignResults, *, verbose: bool) -> list[str]:
    """Returns a line about the changes since the previous campaign, or [] if there is nothing to compare with.

    `verbose` adds a line for each earlier failure that was retested too little to be called fixed.
    """
    if results.changes is None:
        return []
    return [str(results.changes), *results.changes.caveats] if verbose else [str(results.changes)]


def _runs(results: CampaignResults) -> Iterator[str]:
    """Yields a line that counts the runs by verdict, then up to `SHOWN_MAX` such lines if there are several systems.

    Yields nothing if no run was completed.
    """
    if not results.total.runs:
        return
    if not _has_several_systems(results):
        yield results.total.verdicts
        return
    yield f"all systems: {results.total.verdicts}"
    for system in results.overview[:SHOWN_MAX]:
        yield f"{system.name}: {system.counts.verdicts}"


def _tested(results: CampaignResults) -> str:
    """Describes how much was tested, such as "280 failovers, 412 faults in 1 h". Returns "" without runs."""
    if not results.total.runs:
        return ""
    active_s = round(results.totals.active_s)
    length = durations.text(active_s if active_s < 120 else 60 * round(active_s / 60))
    tested = f"{results.total.tested} in {length}" if results.total.tested else f"for {length}"
    if len(results.overview) != 1 or not results.total.tested:
        return tested
    name = results.overview[0].name
    described = by_system.in_sentence(name)
    return f"the system {name}, with {tested}" if described == name else f"{described}, with {tested}"


def _not_tested(results: CampaignResults) -> list[str]:
    """Returns a line for the most important thing that was not tested."""
    gaps = [gap for gap in results.gaps if gap.is_important]
    if not results.totals.experiment_setups:  # or else the row "Search" is about experiments, and not about probes
        gaps = [gap for gap in gaps if gap.why != untested.NOT_PROBED]
    unchecked = next((system.name for system in results.verdict.systems if system.writes_unchecked), "")
    if unchecked and not (gaps and gaps[0].subject in ("everything", "timeouts")):
        lines = [(unchecked, "whether writes are lost")]
    else:
        lines = [(gap.system, f"{gap.brief} ({gap.why})") for gap in gaps[:1]]
    is_named = _has_several_systems(results)
    return [f"{system}: {text}" if is_named and system != untested.ALL else text for system, text in lines]


def _has_several_systems(results: CampaignResults) -> bool:
    """Returns True if the campaign tests more than one system, not counting fast variants."""
    return len(results.overview) > 1


def _details(results: CampaignResults) -> Iterator[Row]:
    """Yields the extra rows for `-v`: each system, scenarios, discarded runs, inconclusive reasons, and all gaps."""
    for system in results.verdict.systems:
        known = results.known_errors.get(system.target)
        heading = f"{system.label}: {system.rate} failed. {system.outcome}"
        yield system.status.capitalize(), [heading, system.checked, *system.facts, known.sentence if known else ""]
    yield "Scenarios", (f"{name}: {covered.sentence}" for name, covered in results.reached.items())
    yield "Reruns", map(str, list(results.totals.repeats.values())[-SHOWN_MAX:])
    yield "Uncertain", results.verdict.inconclusive
    yield "Not tested", (f"{gap.system}: {gap}" for gap in results.gaps)


def next_command(results: CampaignResults, shown: list[FailureDetails]) -> str:
    """Returns the command to suggest: a failure's next step, reading an inconclusive run, a shrink, or a resume."""
    if step := next((step for about in shown for step in about.steps), None):
        return step.command
    # One inconclusive run keeps the campaign from passing, however long it goes on.
    outcomes = (run.outcome for run in results.totals.overall.records if run.outcome.verdict == "inconclusive")
    if run := next(filter(None, (files.subfolder(resolve(results.folder), each.folder) for each in outcomes)), None):
        return shlex.join(["onethrone", "check", str(run)])
    if command := next(filter(None, map(results.shrink_command, _main_warnings(results))), ""):
        return command
    longer = ["--for", "8h"] if results.totals.stop_reason == TIME_UP else []
    return shlex.join(["onethrone", "campaign", "--resume", str(resolve(results.folder)), *longer])
