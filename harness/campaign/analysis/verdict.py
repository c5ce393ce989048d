"""The verdict on a campaign, which the exit code, the terminal and every output file show.

The first of these that applies is the verdict:

*   FAILED: a run violated a guarantee, in a target that expects no violation. With `fail_on_reported_errors`, a run
    whose servers logged errors also fails the campaign.
*   INCONCLUSIVE: nothing ran; a run is inconclusive; many runs were discarded; a worker or a target completed no run;
    the self-test did not find its planted bug; a target that has a planted bug, or expects a violation, showed none;
    the harness has failed in self-test runs since the bug was last found; the campaign stopped early; or, with the
    default faults, no run of some system tested a failover; a target's experiments died, or mostly tested nothing.
*   PASSED WITH WARNINGS: a run had a warning. The exit code is still 0.
*   PASSED: none of the above.

A target with `expect = "violation"` is meant to fail (a planted bug, a release with a known bug). Its violations do not
fail the campaign, and their absence makes the campaign inconclusive.

Aborted runs do not affect the verdict, unless they had a finding or a possible violation. A discarded run counts as
inconclusive until its rerun replaces it (`reruns`). Its warnings always count.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass

from onethrone.checker.catalog import rank
from onethrone.checker.conclusions.summary import Summary, append_sentences
from onethrone.checker.model.results import Valid, format_duration
from onethrone.checker.text.plural import join_with_and
from onethrone.checker.verdict import Outcome
from onethrone.checker.violations.impact import name_cluster
from onethrone.harness.campaign.analysis import by_system
from onethrone.harness.campaign.analysis.by_system import SystemFailure, SystemResult, SystemWarning, in_sentence
from onethrone.harness.campaign.analysis.failure_groups import FailureGroup
from onethrone.harness.campaign.analysis.reruns import describe_possible_violations
from onethrone.harness.campaign.analysis.run_list import RunList
from onethrone.harness.campaign.analysis.totals import TIME_UP, Totals, quantity
from onethrone.harness.campaign.jobs.downtime import DowntimeTotals
from onethrone.harness.campaign.planning.plan import CampaignPlan
from onethrone.harness.util.process import exit_codes

_ERRORS_FAIL = "The plan treats logged errors as failures (fail_on_reported_errors)."
NAMED_MAX = 4
"""Maximum number of systems that a sentence names."""
LOST_SHARE_MAX, LOST_OCCASIONS_MAX = 0.2, 2
"""Above both limits, discarded runs are no longer bad luck. The system may be causing them, and hiding a failure."""


@dataclass(frozen=True)
class CampaignVerdict:
    """The result of a campaign."""

    valid: Valid
    result: str
    """The verdict and what happened."""
    summary: Summary
    inconclusive: tuple[str, ...]
    """Why the campaign is inconclusive, or would be if no run had failed."""
    canary_missed: bool
    """True if the self-test did not find its planted bug, so that real bugs may be missed too."""
    harness_failed: int
    """Number of runs in which the harness failed, including self-test runs."""
    groups: tuple[FailureGroup, ...]
    """Groups of failing runs: in the order of `failures`, then violations of safety, then the most frequent."""
    systems: tuple[SystemResult, ...]
    """Each system, the failed ones first."""
    failures: tuple[SystemFailure, ...]
    """Distinct failures, the new ones first (`failure_order`)."""
    expected: frozenset[str]
    """Targets that expect a violation."""
    fail_on_reported_errors: bool = False
    """Whether errors that servers themselves reported are failures."""
    discarded: str | None = None
    """Sentences about the possible violations of discarded runs, unless the headline already says the same."""

    @property
    def sentence(self) -> str:
        """The verdict in one line."""
        return self.summary.text

    @property
    def warnings(self) -> tuple[SystemWarning, ...]:
        """The warnings of all systems, the worst first. A campaign that did not pass can have them too."""
        return _worst_first(self.systems)

    @property
    def word(self) -> Outcome:
        """The verdict in one word, which tells a plain pass from a pass with warnings."""
        if self.valid is True:
            return "warnings" if self.warnings else "passed"
        return "failed" if self.valid is False else "inconclusive"

    @property
    def exit_code(self) -> int:
        """The command's exit code for this verdict."""
        return exit_codes.for_verdict(self.valid)


def decide(plan: CampaignPlan, totals: Totals, still_failing: Collection[SystemFailure] = ()) -> CampaignVerdict:
    """Computes the campaign's verdict from the runs that have been counted so far.

    `still_failing` are the failures that the previous campaign had too. They only affect the order.
    """
    expected = by_system.targets_expecting_violation(plan)
    canary_missed = _canary_missed(plan, totals)
    failures = by_system.failures(plan, totals, still_failing)
    systems = by_system.results(plan, totals, failures, canary_missed)
    inconclusive = tuple(_inconclusive_reasons(plan, totals, systems, canary_missed))
    valid: Valid = True
    if any(system.word == "failed" for system in systems):
        valid = False
    elif inconclusive:
        valid = "unknown"
    repeated = sum(bool(repeat.word) for repeat in totals.repeats.values())
    result, summary = _summary(systems, failures, inconclusive, plan.fail_on_reported_errors, expected)
    discarded = describe_possible_violations(totals.repeats)
    if discarded and _lower(discarded).removesuffix(".") in result:
        discarded = None
    summary = append_sentences(
        summary,
        f"{quantity(repeated, 'run was', 'runs were')} discarded and rerun." if repeated else "",
        discarded or "",
        f"The campaign waited {format_duration(totals.no_room_s)} for free disk space."
        if totals.no_room_s >= 1
        else "",
    )
    if len(systems) == 1:  # only for the single line: pages have these for each system
        sentences = (systems[0].counts.longest.sentence, systems[0].untestable.sentence)
        summary = append_sentences(summary, *sentences)._replace(details=summary.details)
    return CampaignVerdict(
        valid,
        result,
        summary,
        inconclusive,
        canary_missed,
        totals.overall.harness + totals.canary.harness,
        _groups_in_order(totals.groups.values(), failures),
        tuple(systems),
        tuple(failures),
        expected,
        plan.fail_on_reported_errors,
        discarded,
    )


def _groups_in_order(groups: Iterable[FailureGroup], failures: Sequence[SystemFailure]) -> tuple[FailureGroup, ...]:
    """Sorts the journal's groups by the first of `failures` that each belongs to."""
    ids = [{group.id for group in failure.groups} for failure in failures]

    def key(group: FailureGroup) -> tuple[object, ...]:
        position = next(position for position, own in enumerate(ids) if group.id in own)
        return position, rank(group.failure.signature.guarantee), -group.runs

    return tuple(sorted(groups, key=key))


def _canary_missed(plan: CampaignPlan, totals: Totals) -> bool:
    """Returns True if the plan calls for a self-test, and no self-test run has found the planted bug."""
    has_canary = any(target.system_name == plan.canary.system for target in plan.targets)
    return has_canary and not totals.canary.detected


def _inconclusive_reasons(
    plan: CampaignPlan, totals: Totals, systems: Sequence[SystemResult], canary_missed: bool
) -> Iterator[str]:
    """Yields every reason why the campaign is inconclusive. The first one goes into the headline."""
    stopped = []
    if totals.stop_reason not in (None, "", TIME_UP):
        stopped.append(f"the campaign stopped early ({totals.stop_reason})")
    if stopped and totals.no_room:  # a full disk causes the other reasons, so it goes first
        yield stopped.pop()
    yield from _discarded_run_reasons(totals)
    if not totals.overall.runs:
        yield "time ran out before any run finished" if totals.stop_reason == TIME_UP else "nothing was run"
    yield from _worker_reasons(plan, totals)
    for system in systems:
        if count := system.counts.inconclusive:
            harness = ""
            if system.counts.harness:
                harness = f" (Onethrone or its hosts failed in {quantity(system.counts.harness, 'run')})"
            yield f"{_runs_of(system, count)} {'was' if count == 1 else 'were'} inconclusive{harness}"
    for name in totals.confirmations.open:
        yield f"run {name} found a violation with shortened timeouts, and has not been rerun with normal timeouts yet"
    for name, pending in totals.pending.items():
        if totals.stop_reason == TIME_UP and pending.job.is_run and pending.exited:
            yield f"the time was up before run {name} could be checked; --resume checks it"
    unearned = (system.outcome for system in systems if system.tested_too_little)
    yield from (_lower(outcome).removesuffix(".") for outcome in dict.fromkeys(unearned))
    yield from _canary_reasons(plan, totals, canary_missed)
    yield from _target_reasons(plan, totals, by_system.targets_expecting_violation(plan))
    yield from stopped


def _discarded_run_reasons(totals: Totals) -> Iterator[str]:
    """Yields at most one reason: too many runs were discarded, a seed was given up, or a rerun is outstanding."""
    lost, repeats = totals.lost, totals.repeats.values()
    count, started = lost.causes.total(), totals.overall.completed + len(totals.superseded)
    settled = totals.superseded | totals.reproduced.keys()
    if lost.occasions > LOST_OCCASIONS_MAX and count > LOST_SHARE_MAX * started:
        cause, times = lost.causes.most_common(1)[0]
        how_many = "all" if times == count else f"{times:,}"
        yield f"{count:,} of {started:,} runs were discarded, {how_many} of them because {cause}"
    elif lost.given_up:
        job, cause = lost.given_up[0].job, lost.given_up[0].outcome.error
        yield f"the run with seed {job.seed} was discarded {job.attempt} times, the last time because {cause}"
    elif waiting := next((each for each in repeats if each.job.id not in settled), None):
        yield str(waiting)


def _worker_reasons(plan: CampaignPlan, totals: Totals) -> Iterator[str]:
    """Yields a reason for each ensemble on which no run completed."""
    for worker in plan.hosts.ensembles:
        runs = RunList(run for run in totals.runs if run.job.worker == worker)
        if not any(run.outcome.is_undisturbed and not run.job.canary for run in runs.records):
            failed = f" (Onethrone or its hosts failed in {quantity(runs.harness, 'attempt')})" if runs.harness else ""
            yield f"no run completed on {worker}{failed}"


def _target_reasons(plan: CampaignPlan, totals: Totals, expected: frozenset[str]) -> Iterator[str]:
    """Yields a reason for each target that completed no run, or did not show its planted bug or expected violation."""
    any_runs = totals.overall.runs
    for target in plan.targets:
        counts = totals.of(target.name)
        if counts.failed:
            continue
        runs, bug = counts.completed, totals.planted.get(target.name)
        if bug and runs:
            yield f"the planted bug {bug!r} was not found in {quantity(runs, 'run')} of target {target.name!r}"
        elif target.name in expected:
            yield f"target {target.name!r} expects a violation, but none was found in {quantity(runs, 'run')}"
        elif any_runs and not runs:
            yield f"no run of target {target.name!r} completed"


def _canary_reasons(plan: CampaignPlan, totals: Totals, canary_missed: bool) -> Iterator[str]:
    """Yields a reason if the self-test missed its planted bug, or has had harness failures since it last found it."""
    if canary_missed:
        runs = quantity(totals.canary.runs, "run")
        yield f"the self-test did not find the planted bug {plan.canary.bug} in {runs}, so real bugs may be missed too"
    elif totals.canary.failing:  # a due self-test keeps being retried, so no other run shows that hosts died
        runs = quantity(totals.canary.failing, "run")
        yield f"Onethrone or its hosts failed in {runs} of the self-test since it last found its planted bug"


def _summary(
    systems: Sequence[SystemResult],
    failures: Sequence[SystemFailure],
    inconclusive: Sequence[str],
    errors_fail: bool,
    expected: frozenset[str],
) -> tuple[str, Summary]:
    """Returns the verdict's headline and the full summary. The headline is about the first system, the details about
    others.
    """
    held = _describe_passed_runs(systems)
    as_expected = _join_systems(
        [_runs_of(system, system.rate.failed) for system in systems if system.word == "expected"]
    )
    with_errors = [system for system in systems if system.counts.with_errors and system.target not in expected]
    errors = _join_systems([_runs_of(system, system.counts.with_errors) for system in with_errors])
    unchecked = _join_systems([system.label for system in systems if system.writes_unchecked])
    failed = list(_describe_failed_systems(systems, failures))
    untested = _join_systems(list(dict.fromkeys(system.name for system in systems if system.lacks_failover)))
    warnings = _worst_first(systems)
    downtimes = _describe_subjects(systems)
    promoted_codes = {code for system in systems for code in system.counts.promoted}
    promoted = [warning for warning in warnings if warning.code in promoted_codes]
    details = {
        "failed": " ".join(failed[1:NAMED_MAX]),
        "more": f"{quantity(len(failed) - NAMED_MAX, 'more system')} failed." if len(failed) > NAMED_MAX else "",
        "held": held and f"No violations were found in {held}.",
        "unchecked": unchecked and f"Lost writes were not checked for {unchecked}.",
        "expected": as_expected and f"As expected by the plan, {as_expected} failed.",
        "errors": errors and f"The servers logged errors in {errors}.",
        "rule": _ERRORS_FAIL if errors and errors_fail else "",
    }
    if failed:
        headline = f"FAILED: {_lower(failed[0])}"
    elif promoted:
        headline = f"FAILED: {_describe_worst(promoted[0])}"
        details["promoted"] = f"This warning fails the campaign because of --fail-on {promoted[0].code}."
    elif details["rule"]:
        headline = f"FAILED: {_lower(details.pop('errors'))}"
    elif inconclusive:
        more = f" (and {quantity(len(inconclusive) - 1, 'more reason')})" if len(inconclusive) > 1 else ""
        headline = f"INCONCLUSIVE: {inconclusive[0]}{more}."
    elif downtimes and all(warning.counted.is_environment for warning in warnings):
        headline = f"PASSED: {downtimes}."
        if warnings:
            headline = f"PASSED WITH WARNINGS: {downtimes}; only the cluster has warnings."
        details["untested"] = untested and f"No failover was tested for {untested}."
    elif warnings:
        headline = f"PASSED WITH WARNINGS: {_describe_worst(warnings[0])}"
        details["untested"] = untested and f"No failover was tested for {untested}."
    else:
        headline = f"PASSED: {_lower(details.pop('held') or details.pop('expected'))}"
        if untested:
            headline = f"{headline.removesuffix('.')}, but no failover was tested for {untested}."
    summary = append_sentences(Summary(headline, headline, ""), *details.values())
    if warnings:  # only for the single line: pages have a section for warnings
        listed = " ".join(map(str, warnings[:NAMED_MAX]))
        summary = summary._replace(text=f"{summary.text} Warnings: {listed}")
    return headline, summary


def _describe_subjects(systems: Iterable[SystemResult]) -> str:
    """Describes the downtime and the writes of what the runs tested on their clusters, or returns "" if nothing."""
    totals: dict[str, DowntimeTotals] = {}
    for system in systems:
        for name, own in system.counts.downtimes.items():
            totals[name] = totals.get(name, DowntimeTotals()) + own
    return ". ".join(total.describe(name) for name, total in totals.items())


def _worst_first(systems: Iterable[SystemResult]) -> tuple[SystemWarning, ...]:
    """Returns the systems' warnings, the worst first, leaving out the systems that failed as the plan expected."""
    warnings = (warning for system in systems if system.word != "expected" for warning in system.warnings)
    return tuple(sorted(warnings, key=by_system.warning_rank))


def _describe_worst(warning: SystemWarning) -> str:
    """Describes the worst warning for the headline, such as "etcd lost 3 of 90 acknowledged writes (...)."."""
    sentence = warning.worst
    if warning.counted.worst and not warning.counted.is_environment:
        sentence = name_cluster(sentence, warning.code, warning.name, warning.counted.guarantee)
    if sentence.split()[0].istitle() and not sentence.startswith(warning.name):  # not a name such as n1
        sentence = _lower(sentence)
    rate = warning.rate
    runs = str(rate) if warning.name in sentence else rate.describe_for(warning.name)
    which = "the worst case; " if rate.failed > 1 and warning.counted.worst else ""
    return f"{sentence.removesuffix('.')} ({which}seen in {runs})."


def _lower(sentence: str) -> str:
    """Returns the sentence with its first letter in lowercase."""
    return sentence[:1].lower() + sentence[1:]


def _describe_failed_systems(systems: Sequence[SystemResult], failures: Sequence[SystemFailure]) -> Iterator[str]:
    """Describes each system that violated a guarantee: what its first failure did, and in how many runs."""
    for name, variants in by_system.variants_by_name(systems).items():
        if not any(system.word == "failed" and system.counts.failed for system in variants):
            continue
        rate = by_system.combined_rate(variants)
        title, runs = "A guarantee was violated", rate.failed
        if own := [failure for failure in failures if failure.name == name]:
            title, runs = by_system.worst_impact(own)
        if rate.failed in (1, runs):
            yield f"{title} in {rate.describe_for(name)}{by_system.combined_rate_note(variants)}."
        else:
            where = f"{runs:,} of the {rate.failed:,} failed runs of {in_sentence(name)}{rate.qualifier}"
            others = "run" if rate.failed - runs == 1 else f"{rate.failed - runs:,}"
            yield f"{title} in {where}; the other {others} failed in a different way."


def _describe_passed_runs(systems: Sequence[SystemResult]) -> str:
    """Returns a phrase such as "66 runs of etcd and patroni" for the systems that passed, or "" if none did.

    A system that ran with both normal and shortened timeouts must have passed with both.
    """
    others = {system.name for system in systems if system.word != "passed"}
    passed = [system for system in systems if system.name not in others]
    names = [in_sentence(name) for name in by_system.variants_by_name(passed)]
    rate = by_system.combined_rate(passed)
    subject = join_with_and(names) if len(names) <= NAMED_MAX else quantity(len(names), "system")
    return f"{quantity(rate.runs, 'run')} of {subject}{rate.qualifier}" if passed else ""


def _runs_of(system: SystemResult, count: int) -> str:
    """Formats a number of a system's runs, such as "3 runs of etcd with shortened timeouts"."""
    return f"{quantity(count, 'run')} of {in_sentence(system.name)}{system.rate.qualifier}"


def _join_systems(parts: Sequence[str]) -> str:
    """Joins phrases about systems with commas and "and". Beyond `NAMED_MAX`, it gives only the number of the rest."""
    more = [f"the runs of {quantity(len(parts) - NAMED_MAX, 'more system')}"] if len(parts) > NAMED_MAX else []
    return join_with_and([*parts[:NAMED_MAX], *more])
