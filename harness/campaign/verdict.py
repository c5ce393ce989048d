"""The verdict on a campaign, which the exit code, the terminal and every output file show.

Invalid beats unknown beats valid.

*   *Invalid*: a run broke a promise, in a target that expects no violation. With `fail_on_reported_errors`, also a run
    whose servers reported errors.
*   *Unknown*: nothing ran; a run is unknown, or the harness failed in it; a worker or a target completed no run; the
    canary was not detected on a backend that the plan uses; a target that plants a bug, or expects a violation, showed
    none; the harness has failed in the canary's runs since it was last detected; or the campaign stopped early.
*   *Valid*: none of these.

A target with `expect = "violation"` is meant to fail (a planted bug, a release with a known bug). Its violations do not
make the campaign invalid, and their absence makes it unknown.

Aborted runs do not affect the verdict, unless they broke a promise. A run that is unknown because of its hosts counts
until its one repeat replaces it.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from onethrone.checker.catalog import rank
from onethrone.checker.results import Valid
from onethrone.checker.summary import Summary, append_sentences
from onethrone.harness.campaign.journal import HOSTS, SIMULATOR
from onethrone.harness.campaign.plan import VIOLATION, CampaignPlan
from onethrone.harness.campaign.totals import TIME_UP, CanaryStats, FailureGroup, Totals, WorkerStats, quantity
from onethrone.harness.common import exit_codes

_ERRORS_FAIL = "the plan counts these as failures."


@dataclass(frozen=True)
class CampaignVerdict:
    """The result of a campaign."""

    valid: Valid
    summary: Summary
    doubts: tuple[str, ...]
    """Why the verdict is unknown, or would be if nothing were broken."""
    canary_missed: tuple[str, ...]
    """Backends on which the canary was not detected, so real bugs may be missed there."""
    harness_failed: int
    """Runs that failed in the harness, the canary's among them."""
    groups: tuple[FailureGroup, ...]
    """Distinct failures: unexpected ones first, then violations of safety, then the most frequent."""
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
        return {True: "valid", False: "invalid", "unknown": "unknown"}[self.valid]

    @property
    def exit_code(self) -> int:
        return exit_codes.of(self.valid)


def decide(plan: CampaignPlan, totals: Totals) -> CampaignVerdict:
    """The verdict on the journal so far."""
    expected = frozenset(target.name for target in plan.targets if target.expect == VIOLATION)
    broken = sum(counts.invalid for (_, target, _), counts in totals.by_target.items() if target not in expected)
    with_errors = sum(
        counts.with_errors for (_, target, _), counts in totals.by_target.items() if target not in expected
    )
    failing = with_errors if plan.fail_on_reported_errors else 0
    repeated = sum(bool(repeat.word) for repeat in totals.repeats.values())
    canary_missed = _canary_missed(plan, totals)
    doubts = tuple(_doubts(plan, totals, expected, canary_missed))
    valid: Valid = False if broken or failing else "unknown" if doubts else True
    groups = sorted(
        totals.groups.values(),
        key=lambda group: (
            group.target in expected,
            bool(group.failure.signature.bug),
            rank(group.failure.signature.promise),
            -sum(group.runs.values()),
        ),
    )
    errors = _errors_sentence(with_errors, failing=bool(failing)) if with_errors else ""
    if failing and not broken:
        sentences = _two_parts(
            f"Invalid: servers themselves reported errors in {quantity(with_errors, 'run')}", _ERRORS_FAIL
        )
    else:
        sentences = append_sentences(_summary(totals, valid, broken, doubts, groups, expected), errors)
    sentences = append_sentences(
        sentences,
        totals.overall.longest.sentence,
        f"Repeated because of the hosts: {quantity(repeated, 'run')}." if repeated else "",
    )
    return CampaignVerdict(
        valid,
        sentences,
        doubts,
        canary_missed,
        totals.overall.harness + sum(stats.harness for stats in totals.canary.values()),
        tuple(groups),
        expected,
        plan.fail_on_reported_errors,
    )


def workers_of(plan: CampaignPlan) -> dict[str, str]:
    """Every worker of the plan, and its name in messages."""
    workers = {ensemble: f"the ensemble {ensemble}" for ensemble in plan.hosts.ensembles}
    return workers | ({SIMULATOR: "the simulator"} if plan.simulator.processes else {})


def _canary_missed(plan: CampaignPlan, totals: Totals) -> tuple[str, ...]:
    used = {HOSTS: bool(plan.hosts.ensembles), SIMULATOR: bool(plan.simulator.processes)}
    ours = {
        backend
        for backend in used
        if any(backend in target.on and target.system_name == plan.canary.system for target in plan.targets)
    }
    return tuple(
        backend
        for backend in used
        if used[backend]
        and backend in ours
        and plan.canary.bug
        and not totals.canary.get(backend, CanaryStats()).detected
    )


def _doubts(
    plan: CampaignPlan, totals: Totals, expected: frozenset[str], canary_missed: tuple[str, ...]
) -> Iterator[str]:
    total = totals.overall
    if not total.runs:
        yield "nothing was run"
    yield from _worker_doubts(plan, totals)
    if total.unknown:
        harness = f", {total.harness} of them because the harness failed" if total.harness else ""
        yield f"{quantity(total.unknown, 'run is', 'runs are')} unknown{harness}"
    yield from _canary_doubts(plan, totals, canary_missed)
    yield from _target_doubts(plan, totals, expected)
    if totals.stop_reason not in (None, "", TIME_UP):
        yield f"it stopped early: {totals.stop_reason}"
    uncounted = sum(pending.started and pending.job.kind == "simulate" for pending in totals.pending.values())
    if totals.stop_reason == TIME_UP and uncounted:
        yield f"{quantity(uncounted, 'batch was', 'batches were')} started and not counted"


def _worker_doubts(plan: CampaignPlan, totals: Totals) -> Iterator[str]:
    for worker, name in workers_of(plan).items():
        stats = totals.workers.get(worker, WorkerStats())
        if not stats.judged:
            failed = f": {quantity(stats.harness, 'try', 'tries')} failed in the harness" if stats.harness else ""
            yield f"{name} completed no run{failed}"


def _target_doubts(plan: CampaignPlan, totals: Totals, expected: frozenset[str]) -> Iterator[str]:
    for target in plan.targets:
        counts = [counts for key, counts in totals.by_target.items() if key[1] == target.name]
        runs = sum(counts.runs - counts.aborted for counts in counts)
        if any(counts.invalid for counts in counts):
            continue
        bug = totals.planted.get(target.name)
        if bug and runs:
            yield f"bug {bug!r}, planted by target {target.name!r}, was not found in {quantity(runs, 'run')}"
        elif target.name in expected:
            yield f"target {target.name!r} expects a violation, and {quantity(runs, 'run')} showed none"
        elif totals.overall.runs and not runs:
            yield f"target {target.name!r} completed no run"


def _canary_doubts(plan: CampaignPlan, totals: Totals, canary_missed: tuple[str, ...]) -> Iterator[str]:
    for backend, where in ((HOSTS, "on hosts"), (SIMULATOR, "in the simulator")):
        stats = totals.canary.get(backend, CanaryStats())
        if backend in canary_missed:
            runs = quantity(stats.runs, "run")
            yield f"bugs may be missed {where}: the planted test bug {plan.canary.bug} was not detected in {runs}"
        elif stats.failing:  # a canary that is due is retried, so no other run shows that hosts died
            runs = quantity(stats.failing, "run")
            yield f"the harness failed {where} in {runs} of the planted test bug since it was last detected"


def _summary(
    totals: Totals,
    valid: Valid,
    broken: int,
    doubts: tuple[str, ...],
    groups: list[FailureGroup],
    expected: frozenset[str],
) -> Summary:
    total = totals.overall
    hosts = sum(counts.runs for key, counts in totals.by_target.items() if key[0] == HOSTS)
    runs = f"{quantity(total.runs, 'run')} ({quantity(hosts, 'on hosts', 'on hosts')})"
    if valid is False:
        unexpected = [group for group in groups if group.target not in expected]
        real = sum(1 for group in unexpected if not group.failure.signature.bug)
        planted = len(unexpected) - real
        if not real:
            kinds = f"only planted bugs failed, in {quantity(planted, 'distinct way')}"
        else:
            kinds = quantity(real, "distinct failure") + (f", and {planted} of planted bugs" if planted else "")
        return _two_parts(f"Invalid: {kinds}", f"{quantity(broken, 'of', 'of')} {runs} broke a promise.")
    if valid == "unknown":
        more = f" (and {quantity(len(doubts) - 1, 'more reason')})" if len(doubts) > 1 else ""
        return _two_parts(f"Unknown: {doubts[0]}{more}", f"{runs}.")
    as_expected = sum(counts.invalid for (_, target, _), counts in totals.by_target.items() if target in expected)
    exception = f", except for {quantity(as_expected, 'run')} with an expected violation" if expected else ""
    sentence = f"Valid: every promise held in {runs}{exception}."
    return Summary(sentence, sentence, "")


def _two_parts(headline: str, details: str) -> Summary:
    return Summary(f"{headline}; {details}", headline, details[:1].upper() + details[1:])


def _errors_sentence(runs: int, *, failing: bool) -> str:
    """What servers themselves reported, as a sentence that follows the verdict."""
    predicate = f"themselves reported errors in {quantity(runs, 'run')}"
    return f"Besides, servers {predicate}; {_ERRORS_FAIL}" if failing else f"Servers {predicate}."
