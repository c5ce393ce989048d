"""Relates a campaign's discarded runs to their reruns, and decides which runs count.

The rules:

1.  A discarded run is rerun with the same seed. A seed gets up to `ATTEMPTS_MAX` runs.
2.  A discarded run counts as inconclusive until its rerun has a verdict. From then on, only the rerun's verdict counts.
3.  If the time was up before a seed's first rerun finished, the seed has no verdict, like a run that was still
    going. It is still among the discarded runs, too many of which make a campaign inconclusive. But a run that may have
    violated a guarantee stays inconclusive, because nothing has shown its faults to be harmless.
4.  The outages and findings of a discarded run always count (`run_list`).

Example: h00003 and its rerun h00005 are discarded, and the next rerun h00008 passes. That is one run, which passed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from onethrone.checker.model.results import format_duration
from onethrone.checker.text.plural import join_with_and, plural
from onethrone.harness.campaign.analysis.run_list import CampaignRun
from onethrone.harness.campaign.jobs.outcome import JobOutcome
from onethrone.harness.campaign.journal import Job

ATTEMPTS_MAX = 3
STARVED_CAUSE = "the machine was too busy to tell whether the servers met their deadlines"
"""The common cause of all starved runs, whose own messages differ in their times."""
SPINNING_CAUSE = "the servers used up the CPU themselves, as in a busy loop"


class RepeatedRun(NamedTuple):
    """A discarded run, and the result of its rerun."""

    job: Job
    outcome: JobOutcome
    by: str = ""
    """The id of the rerun. Empty until the rerun is counted."""
    word: str = ""
    """The verdict of the rerun. Empty until the rerun is counted."""

    def is_superseded(self, *, is_time_up: bool) -> bool:
        """Returns True if this discarded run no longer counts as inconclusive.

        That is so once its rerun has a verdict. It is also so if the campaign's time is up, the run was the seed's
        first attempt, and it had no possible violation.
        """
        return bool(self.by) or (is_time_up and self.job.attempt == 1 and not self.outcome.possibly_violated)

    def __str__(self) -> str:
        run, outcome = f"run {self.job.id} (seed {self.job.seed})", self.outcome
        if outcome.possibly_violated:
            run += f" may have violated {join_with_and(outcome.possibly_violated)},"
            if outages := _outages_s(outcome):
                lengths = [f"{format_duration(length_s)} {what}" for what, length_s in outages.items()]
                run += f" with up to {join_with_and(lengths)},"
            run += " and"
        result = f"rerun as {self.by}: {shown_verdict(self.word)}" if self.word else "its rerun has not finished"
        return f"{run} was discarded: {outcome.error.rstrip('.')} ({result})"


def _outages_s(outcome: JobOutcome) -> dict[str, float]:
    """Returns a run's longest time without a leader, and its other outages that were longer, by their descriptions."""
    leaderless_s = outcome.longest.leaderless_s or 0
    others = {"without an acknowledged write": outcome.longest.without_write_s or 0}
    others |= {f"of downtime for {name}": totals.downtime_s for name, totals in outcome.downtimes.items()}
    longer = {what: length_s for what, length_s in others.items() if length_s > leaderless_s}
    return {"without a leader": leaderless_s, **longer} if leaderless_s else longer


def describe_possible_violations(repeats: Mapping[str, RepeatedRun]) -> str | None:
    """Describes the discarded run that had a possible violation and the longest outage, and counts the other such runs.

    Returns None if no discarded run had a possible violation.
    """
    suspects = [repeat for repeat in repeats.values() if repeat.outcome.possibly_violated]
    if not suspects:
        return None
    worst = max(suspects, key=lambda repeat: max(_outages_s(repeat.outcome).values(), default=0))
    # If the rerun was discarded too, the seed's last attempt tells what became of the violation.
    for later in repeats.values():
        if later.job.id == worst.by:
            worst = worst._replace(by=later.by, word=later.word)
    text = f"R{str(worst)[1:]}."
    if len(suspects) > 1:
        text += f" {plural(len(suspects) - 1, 'other discarded run')} also had a possible violation."
    return text


def shown_verdict(word: str) -> str:
    """Returns a verdict's display text: "warnings" is "passed with warnings", and "repeated" is "discarded".

    Other verdicts are returned unchanged.
    """
    return {"warnings": "passed with warnings", "repeated": "discarded"}.get(word, word)


def needs_rerun(run: CampaignRun) -> bool:
    """Returns True if the run was discarded, its seed has attempts left, and it is not the campaign's self-test."""
    return run.outcome.verdict == "discarded" and run.job.attempt < ATTEMPTS_MAX and not run.job.canary


def repeated_runs(runs: Sequence[CampaignRun]) -> dict[str, RepeatedRun]:
    """Returns the discarded runs that were or will be rerun, by id."""
    repeated = {run.job.id: RepeatedRun(run.job, run.outcome) for run in runs if needs_rerun(run)}
    for job, outcome, *_ in runs:
        if job.repeats in repeated and outcome.verdict != "aborted":
            repeated[job.repeats] = repeated[job.repeats]._replace(by=job.id, word=outcome.word)
    return repeated


class DiscardedRuns(NamedTuple):
    """Statistics of all discarded runs except self-tests, whether they were rerun or not."""

    causes: Counter[str]
    by_target: Counter[str]
    occasions: int
    """How often runs were discarded. Parallel runs count once, because one suspension discards them all."""
    given_up: list[CampaignRun]
    """The last attempt of each seed that was discarded every time."""

    @classmethod
    def of(cls, runs: Sequence[CampaignRun]) -> DiscardedRuns:
        """Counts the discarded runs by cause and target, and lists those with no rerun left. Self-tests are skipped.

        `runs` are all of the campaign's runs, in the order in which their results were recorded.
        """
        discarded, occasions, latest_occasion = [], 0, -1
        for position, run in enumerate(runs):
            if run.outcome.verdict == "discarded" and not run.job.canary:
                discarded.append(run)
                if run.runs_before > latest_occasion:
                    occasions, latest_occasion = occasions + 1, position
        return cls(
            Counter(_discard_cause(run) for run in discarded),
            Counter(run.job.target for run in discarded),
            occasions,
            [run for run in discarded if not needs_rerun(run)],
        )


def _discard_cause(run: CampaignRun) -> str:
    """Returns why a run was discarded, in the same words for all runs with the same kind of CPU shortage."""
    if run.outcome.spun:
        return SPINNING_CAUSE
    return STARVED_CAUSE if run.outcome.starved else run.outcome.error
