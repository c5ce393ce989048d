"""The verdict on a campaign, which the exit code, the terminal and every output file show.

Invalid beats unknown beats valid.

*   *Invalid*: a run broke a promise, in a target that expects no violation. With `fail_on_reported_errors`, also a run
    whose servers reported errors.
*   *Unknown*: nothing ran; a run is unknown; many runs were lost; a worker or a target completed no run; the
    canary was not detected; a target that plants a bug, or expects a violation, showed
    none; the harness has failed in the canary's runs since it was last detected; or the campaign stopped early.
    So is a campaign with the default faults in which no run of some system judged a failover.
*   *Valid*: none of these.

A target with `expect = "violation"` is meant to fail (a planted bug, a release with a known bug). Its violations do not
make the campaign invalid, and their absence makes it unknown.

Aborted runs do not affect the verdict, unless they broke a promise. A lost run counts as unknown until its repeat
replaces it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from onethrone.checker.catalog import rank
from onethrone.checker.failover_cost import FailoverCost
from onethrone.checker.plural import join_with_and
from onethrone.checker.results import Valid, format_duration
from onethrone.checker.summary import Summary, append_sentences, extend_headline
from onethrone.harness.campaign.analysis import by_system
from onethrone.harness.campaign.analysis.by_system import SystemFailure, SystemResult
from onethrone.harness.campaign.analysis.totals import TIME_UP, FailureGroup, Totals, WorkerStats, quantity
from onethrone.harness.campaign.planning.plan import CampaignPlan
from onethrone.harness.common import exit_codes

_ERRORS_FAIL = "The plan treats logged errors as failures (fail_on_reported_errors)."
NAMED_MAX = 4
"""Maximum number of systems that a sentence names."""
LOST_SHARE_MAX, LOST_OCCASIONS_MAX = 0.2, 2
"""Beyond both, losses are no longer bad luck.  They may have a cause in the system, and hide what it would show."""


@dataclass(frozen=True)
class CampaignVerdict:
    """The result of a campaign."""

    valid: Valid
    result: str
    """The verdict and what happened. The summary's headline adds the cost of failovers."""
    summary: Summary
    inconclusive: tuple[str, ...]
    """Why the verdict is unknown, or would be if nothing were broken."""
    canary_missed: bool
    """Whether the canary was not detected, so that real bugs may be missed."""
    harness_failed: int
    """Runs that failed in the harness, the canary's among them."""
    groups: tuple[FailureGroup, ...]
    """Groups of failing runs: unexpected ones first, then violations of safety, then the most frequent."""
    systems: tuple[SystemResult, ...]
    """Each system, the failed ones first."""
    failures: tuple[SystemFailure, ...]
    """Distinct failures, the worst first."""
    expected: frozenset[str]
    """Targets that expect a violation."""
    fail_on_reported_errors: bool = False
    """Whether errors that servers themselves reported are failures."""

    @property
    def sentence(self) -> str:
        """The verdict in one line."""
        return self.summary.text

    @property
    def word(self) -> str:
        return {True: "passed", False: "failed", "unknown": "inconclusive"}[self.valid]

    @property
    def exit_code(self) -> int:
        return exit_codes.of(self.valid)


def decide(plan: CampaignPlan, totals: Totals) -> CampaignVerdict:
    """The verdict on the journal so far."""
    expected = by_system.expecting(plan)
    canary_missed = _canary_missed(plan, totals)
    failures = by_system.failures(plan, totals)
    systems = by_system.results(plan, totals, failures, canary_missed)
    inconclusive = tuple(_inconclusive_reasons(plan, totals, systems, canary_missed))
    valid: Valid = False if any(system.word == "failed" for system in systems) else "unknown" if inconclusive else True
    groups = sorted(
        totals.groups.values(),
        key=lambda group: (
            group.target in expected,
            bool(group.failure.signature.bug),
            rank(group.failure.signature.guarantee),
            -group.runs,
        ),
    )
    repeated = sum(bool(repeat.word) for repeat in totals.repeats.values())
    result, summary = _summary(systems, failures, inconclusive, plan.fail_on_reported_errors, expected)
    summary = append_sentences(
        summary,
        f"{quantity(repeated, 'run was', 'runs were')} discarded and rerun." if repeated else "",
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
        tuple(groups),
        tuple(systems),
        tuple(failures),
        expected,
        plan.fail_on_reported_errors,
    )


def _canary_missed(plan: CampaignPlan, totals: Totals) -> bool:
    has_canary = any(target.system_name == plan.canary.system for target in plan.targets)
    return has_canary and not totals.canary.detected


def _inconclusive_reasons(
    plan: CampaignPlan, totals: Totals, systems: Sequence[SystemResult], canary_missed: bool
) -> Iterator[str]:
    stopped = (
        [] if totals.stop_reason in (None, "", TIME_UP) else [f"the campaign stopped early ({totals.stop_reason})"]
    )
    if stopped and totals.no_room:  # the other doubts follow from it
        yield stopped.pop()
    yield from _discarded_run_reasons(totals)
    if not totals.overall.runs:
        yield "nothing was run"
    yield from _worker_reasons(plan, totals)
    for system in systems:
        if count := system.counts.inconclusive:
            harness = ""
            if system.counts.harness:
                harness = f" (Onethrone or its hosts failed in {quantity(system.counts.harness, 'run')})"
            yield f"{_runs_of(system, count)} {'was' if count == 1 else 'were'} inconclusive{harness}"
    for name in totals.confirmations.open:
        yield f"run {name} found a violation with shortened timeouts, and has not been rerun with normal timeouts yet"
    unearned = (system.outcome for system in systems if system.is_unearned)
    yield from (_lower(outcome).removesuffix(".") for outcome in dict.fromkeys(unearned))
    yield from _canary_reasons(plan, totals, canary_missed)
    yield from _target_reasons(plan, totals, by_system.expecting(plan))
    yield from stopped


def _discarded_run_reasons(totals: Totals) -> Iterator[str]:
    lost, repeats = totals.lost, totals.repeats.values()
    count, started = lost.causes.total(), totals.overall.completed + sum(bool(each.by) for each in repeats)
    if lost.occasions > LOST_OCCASIONS_MAX and count > LOST_SHARE_MAX * started:
        cause, times = lost.causes.most_common(1)[0]
        how_many = "all" if times == count else f"{times:,}"
        yield f"{count:,} of {started:,} runs were discarded, {how_many} of them because {cause}"
    elif lost.given_up:
        job, cause = lost.given_up[0]
        yield f"the run with seed {job.seed} was discarded {job.attempt} times, the last time because {cause}"
    elif waiting := next((each for each in repeats if not each.by), None):
        yield str(waiting)


def _worker_reasons(plan: CampaignPlan, totals: Totals) -> Iterator[str]:
    for worker in plan.hosts.ensembles:
        stats = totals.workers.get(worker, WorkerStats())
        if not stats.runs_with_verdict:
            failed = (
                f" (Onethrone or its hosts failed in {quantity(stats.harness, 'attempt')})" if stats.harness else ""
            )
            yield f"no run completed on {worker}{failed}"


def _target_reasons(plan: CampaignPlan, totals: Totals, expected: frozenset[str]) -> Iterator[str]:
    any_runs = totals.overall.runs
    for target in plan.targets:
        counts = totals.of(target=target.name)
        if counts.failed or counts.suspected.came_back:
            continue
        runs, bug = counts.completed, totals.planted.get(target.name)
        if bug and runs:
            yield f"the planted bug {bug!r} was not found in {quantity(runs, 'run')} of target {target.name!r}"
        elif target.name in expected:
            yield f"target {target.name!r} expects a violation, but none was found in {quantity(runs, 'run')}"
        elif any_runs and not runs:
            yield f"no run of target {target.name!r} completed"


def _canary_reasons(plan: CampaignPlan, totals: Totals, canary_missed: bool) -> Iterator[str]:
    if canary_missed:
        runs = quantity(totals.canary.runs, "run")
        yield f"the self-test did not find the planted bug {plan.canary.bug} in {runs}, so real bugs may be missed too"
    elif totals.canary.failing:  # a canary that is due is retried, so no other run shows that hosts died
        runs = quantity(totals.canary.failing, "run")
        yield f"Onethrone or its hosts failed in {runs} of the self-test since it last found its planted bug"


def _summary(
    systems: Sequence[SystemResult],
    failures: Sequence[SystemFailure],
    inconclusive: Sequence[str],
    errors_fail: bool,
    expected: frozenset[str],
) -> tuple[str, Summary]:
    """The result and the summary.  The headline is about the worst system, and the details name the others."""
    held = _list([_runs_of(system, system.counts.completed) for system in systems if system.word == "passed"])
    as_expected = _list([_runs_of(system, system.rate.failed) for system in systems if system.word == "expected"])
    with_errors = [system for system in systems if system.counts.with_errors and system.target not in expected]
    errors = _list([_runs_of(system, system.counts.with_errors) for system in with_errors])
    unchecked = _list([system.label for system in systems if system.writes_unchecked])
    failed = list(_failed(systems, failures))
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
    elif details["rule"]:
        headline = f"FAILED: {_lower(details.pop('errors'))}"
    elif inconclusive:
        more = f" (and {quantity(len(inconclusive) - 1, 'more reason')})" if len(inconclusive) > 1 else ""
        headline = f"INCONCLUSIVE: {inconclusive[0]}{more}."
    else:
        limited = sum(sum(system.counts.known_limits.values()) for system in systems)
        caveats = []
        if limited:
            caveats.append(f"{quantity(limited, 'run')} hit a known limit")
        if untested := _list(list(dict.fromkeys(system.name for system in systems if system.lacks_failover))):
            caveats.append(f"no failover was tested for {untested}")
        headline = f"PASSED: {_lower(details.pop('held') or details.pop('expected'))}"
        if caveats:
            headline = f"{headline.removesuffix('.')}, but {' and '.join(caveats)}."
    head = extend_headline(Summary(headline, headline, ""), costs(systems))
    return headline, append_sentences(head, *details.values())


def costs(systems: Sequence[SystemResult], describe: Callable[[FailoverCost], str] = FailoverCost.describe) -> str:
    """What the failovers of each primary cost, over all its runs."""
    texts = [(system.label, describe(cost)) for system in systems if (cost := system.counts.failover_cost)]
    return " ".join(f"{label}: {text}" if len(systems) > 1 else text for label, text in texts[:NAMED_MAX] if text)


def _lower(sentence: str) -> str:
    return sentence[:1].lower() + sentence[1:]


def _failed(systems: Sequence[SystemResult], failures: Sequence[SystemFailure]) -> Iterator[str]:
    """Describes each system that violated a guarantee: the worst thing that happened, and in how many runs."""
    violated = [system for system in systems if system.word == "failed" and system.counts.failed]
    for name in dict.fromkeys(system.name for system in violated):
        rates = [system.rate for system in violated if system.name == name]
        failed = sum(rate.failed for rate in rates)
        title, runs = "A guarantee was violated", failed
        if own := [failure for failure in failures if failure.name == name]:
            title, runs = by_system.worst_impact(own)
        if failed in (1, runs):
            yield f"{title} in {join_with_and([rate.describe_for(name) for rate in rates])}."
        else:
            in_total = f"In total, it failed in {by_system.describe_rates(rates)}."
            yield f"{title} in {quantity(runs, 'run')} of {name}. {in_total}"


def _runs_of(system: SystemResult, count: int) -> str:
    return f"{quantity(count, 'run')} of {system.name}{system.rate.qualifier}"


def _list(parts: Sequence[str]) -> str:
    more = [f"the runs of {quantity(len(parts) - NAMED_MAX, 'more system')}"] if len(parts) > NAMED_MAX else []
    return join_with_and([*parts[:NAMED_MAX], *more])
