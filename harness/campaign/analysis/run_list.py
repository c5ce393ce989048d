"""A list of a campaign's runs, and every figure that is reported about such a list.

Nothing is added up while a campaign runs. Each figure is computed from the records when it is first asked for:

    runs = totals.of("etcd", "etcd-fast")
    print(runs.failed, "of", runs.completed, runs.coverage.failovers)
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from functools import cached_property, reduce
from operator import or_
from typing import NamedTuple

import msgspec

from onethrone.checker.conclusions import fail_on
from onethrone.checker.conclusions.summary import LongestTimes
from onethrone.checker.model.levels import NO_POLICY, WarningPolicy
from onethrone.checker.text.plural import join_with_and, plural
from onethrone.checker.text.vocabulary import ZAB, Vocabulary
from onethrone.harness.campaign.jobs.coverage import Coverage
from onethrone.harness.campaign.jobs.downtime import DowntimeTotals
from onethrone.harness.campaign.jobs.fast_findings import Misses, Suspected
from onethrone.harness.campaign.jobs.outcome import FaultImpactCounts, JobOutcome
from onethrone.harness.campaign.jobs.warning_counts import WarningCount
from onethrone.harness.campaign.journal import Job


class CampaignRun(NamedTuple):
    """The record of one finished run: what was planned, and what came of it."""

    job: Job
    outcome: JobOutcome
    at: float = 0.0
    """When the run was counted, in seconds since 1970."""
    runs_before: int = 0
    """How many runs had been counted when this one started. It ran in parallel with those that were counted since."""
    is_superseded: bool = False
    """Whether the run does not count as inconclusive: it was discarded (`reruns`), or is an inconclusive experiment."""


class RunList:
    """The figures of some runs.

    A discarded run counts as inconclusive until it is superseded. From then on it is left out of the numbers of runs,
    but not out of what was measured and found, so that discarding a run never hides anything.
    """

    def __init__(self, records: Iterable[CampaignRun] = (), policy: WarningPolicy = NO_POLICY) -> None:
        """`policy` applies `--fail-on` and `--accept` to the warnings that these runs recorded."""
        self.all_records = list(records)
        self.records = [record for record in self.all_records if not record.is_superseded]
        self._outcomes = [record.outcome for record in self.all_records]
        self._policy = policy
        verdicts = Counter(record.outcome.verdict for record in self.records)
        self.passed = verdicts["passed"]
        self.failed = verdicts["failed"]
        self.inconclusive = verdicts["inconclusive"] + verdicts["discarded"]
        self.unconfirmed = verdicts["unconfirmed"]
        self.aborted = verdicts["aborted"]
        self.runs = len(self.records)
        """The number of runs, including aborted runs."""
        self.completed = self.runs - self.aborted
        """The number of runs that have a verdict."""

    def _count(self, has: Callable[[JobOutcome], object]) -> int:
        """Returns the number of runs for whose outcome `has` returns something true."""
        return sum(1 for outcome in self._outcomes if has(outcome))

    def _count_by_name(self, names: Callable[[JobOutcome], Iterable[str]]) -> dict[str, int]:
        """Returns how many runs have each name. `names` returns the names that one outcome has."""
        return dict(Counter(name for outcome in self._outcomes for name in names(outcome)))

    # ---- what ran --------------------------------------------------------------------------------------------------

    @property
    def seconds(self) -> float:
        """The sum of the runs' durations, in seconds."""
        return sum((outcome.seconds for outcome in self._outcomes), 0.0)

    @property
    def system(self) -> str:
        """The name of the runs' system, with its version if some run recorded it. Empty if no run had a history."""
        return max((outcome.system for outcome in reversed(self._outcomes)), key=len, default="")

    @property
    def words(self) -> Vocabulary:
        """The terms that the runs' system uses for epochs and leaders."""
        return next((outcome.words for outcome in reversed(self._outcomes) if outcome.words != ZAB), ZAB)

    @property
    def sizes(self) -> set[int]:
        """The distinct cluster sizes of the runs that were neither aborted nor hit by a harness error."""
        return {record.job.servers for record in self.records if record.outcome.is_undisturbed}

    @property
    def harness(self) -> int:
        """The number of runs in which the harness failed, except for superseded runs."""
        return sum(1 for record in self.records if record.outcome.error)

    # ---- what was tested -------------------------------------------------------------------------------------------

    @cached_property
    def coverage(self) -> Coverage:
        """The summed coverage (faults, scenarios and so on) of the runs, except those with a deliberately added bug."""
        total = Coverage()
        for record in self.records:
            if not record.job.bug:
                total.add(record.outcome.coverage)
        return total

    @cached_property
    def checked(self) -> dict[str, int]:
        """For each guarantee, the number of passed or failed runs in which it was tested and held."""
        return self._count_by_name(lambda outcome: outcome.checked)

    @cached_property
    def untried(self) -> dict[str, int]:
        """For each guarantee, the number of runs in which it applied, but was never exercised."""
        return self._count_by_name(lambda outcome: outcome.untried)

    @property
    def lost_writes_counted(self) -> int:
        """The number of runs that checked for lost writes, even if none were lost or the system allows such losses."""
        return self._count(lambda outcome: outcome.counted_lost_writes)

    @property
    def without_failover(self) -> int:
        """The number of passed runs that tested no failover."""
        return self._count(lambda outcome: outcome.without_failover)

    @property
    def why_no_failover(self) -> str:
        """The first recorded reason why a run tested no failover, or "" if no run recorded a reason."""
        return next((outcome.why_no_failover for outcome in self._outcomes if outcome.why_no_failover), "")

    @property
    def with_change(self) -> int:
        """The number of runs in which a membership change took effect."""
        return self._count(lambda outcome: outcome.with_change)

    @property
    def without_change(self) -> int:
        """The number of runs that requested membership changes, none of which took effect."""
        return self._count(lambda outcome: outcome.without_change)

    # ---- what was measured -----------------------------------------------------------------------------------------

    @cached_property
    def longest(self) -> LongestTimes:
        """The maximum over all runs of each key duration, such as the time without a leader."""
        return reduce(or_, (outcome.longest for outcome in self._outcomes), LongestTimes())

    @cached_property
    def longest_runs(self) -> dict[str, str]:
        """For each field of `longest` that was measured, the folder of the first run that had this time."""
        return {
            name: next(outcome.folder for outcome in self._outcomes if getattr(outcome.longest, name) == time_s)
            for name, time_s in msgspec.structs.asdict(self.longest).items()
            if time_s
        }

    def is_longest_discarded(self, name: str) -> bool:
        """Returns True if only discarded runs had the time that is in this field of `longest`."""
        time_s = getattr(self.longest, name)
        return all(each.verdict == "discarded" for each in self._outcomes if getattr(each.longest, name) == time_s)

    @cached_property
    def downtimes(self) -> dict[str, DowntimeTotals]:
        """The worst downtime, and the total lost and duplicated writes, of each measured service, by name."""
        totals: dict[str, DowntimeTotals] = {}
        for outcome in self._outcomes:
            for name, of_run in outcome.downtimes.items():
                totals[name] = totals.get(name, DowntimeTotals()) + of_run
        return totals

    @property
    def downtime_lines(self) -> list[str]:
        """A clause for each measured service, with its worst downtime and its lost and duplicated writes."""
        return [totals.describe(name) for name, totals in self.downtimes.items()]

    # ---- findings that are not failures ----------------------------------------------------------------------------

    def _warning_codes(self, outcome: JobOutcome, *, accepted: bool = False) -> list[str]:
        """Returns the codes of a run's warnings that the user does not accept. `accepted` selects the rest instead."""
        levels = {code: self._policy.level_of_warning(code, count.causes) for code, count in outcome.warnings.items()}
        return [code for code, level in levels.items() if (level == "accepted") == accepted]

    @cached_property
    def warnings(self) -> dict[str, WarningCount]:
        """Maps each warning code that is not accepted to its number of runs and its worst case. All verdicts count."""
        counts: dict[str, WarningCount] = {}
        for outcome in self._outcomes:
            for code in self._warning_codes(outcome):
                counts[code] = counts.get(code, WarningCount()) + outcome.warnings[code]
        return counts

    @cached_property
    def with_warnings(self) -> int:
        """The number of passed runs that had a warning."""
        return self._count(lambda outcome: outcome.verdict == "passed" and self._warning_codes(outcome))

    @property
    def checked_for_warnings(self) -> int:
        """The number of runs that a warning's rate refers to: the completed runs, and other runs with warnings."""
        others = (run for run in self.all_records if run.is_superseded or run.outcome.verdict == "aborted")
        return self.completed + sum(1 for run in others if run.outcome.warnings)

    @property
    def any_with_warnings(self) -> int:
        """The number of runs that had a warning, whatever their verdict."""
        return self._count(self._warning_codes)

    @property
    def promoted(self) -> list[str]:
        """The codes in `warnings` that count as failures, because the results were loaded with `--fail-on`."""
        level_of = self._policy.level_of_warning
        return [code for code, count in self.warnings.items() if level_of(code, count.causes) == "failure"]

    def has_tested(self, code: str) -> bool:
        """Returns True if a run would have noticed a finding with this code."""
        return any(code in (outcome.tested_codes or ()) for outcome in self._outcomes)

    def untested_codes(self, planned: WarningPolicy) -> list[str]:
        """Returns the codes that no run tested, among those that the plan or a later `--fail-on` names."""
        tested = [outcome.tested_codes for outcome in self._outcomes if outcome.tested_codes is not None]
        if not tested:
            return []
        return fail_on.missing([*planned.fail_on, *self._policy.fail_on], {code for codes in tested for code in codes})

    @cached_property
    def accepted(self) -> dict[str, int]:
        """The number of runs with a warning that the user accepts, by its code."""
        return self._count_by_name(lambda outcome: [*outcome.accepted, *self._warning_codes(outcome, accepted=True)])

    @property
    def with_errors(self) -> int:
        """The number of runs whose servers logged errors."""
        return self._count(lambda outcome: outcome.reported_errors)

    @property
    def unfinished_with_errors(self) -> int:
        """How many of the runs in `with_errors` are not among the `completed` runs."""
        unfinished = [each for each in self.all_records if each.is_superseded or each.outcome.verdict == "aborted"]
        return sum(1 for record in unfinished if record.outcome.reported_errors)

    @cached_property
    def fault_impact(self) -> FaultImpactCounts:
        """Counts of the runs in which deliberately damaged data caused a violation, which is not a failure."""
        return sum((outcome.fault_impact for outcome in self._outcomes), FaultImpactCounts())

    @cached_property
    def misses(self) -> Misses:
        """Totals of the runs with shortened timeouts that missed only a correspondingly shortened deadline."""
        return sum((outcome.misses for outcome in self._outcomes if outcome.misses.runs), Misses())

    @cached_property
    def suspected(self) -> Suspected:
        """Totals of the runs whose violations need confirming with normal timeouts, and of those reruns' results."""
        return sum((outcome.suspected for outcome in self._outcomes if outcome.suspected.runs), Suspected())

    @property
    def dns_outages(self) -> dict[str, int]:
        """The number of runs with an outage that a DNS fault explains, by the cause of the worst outage."""
        return dict(Counter(outcome.dns_outage for outcome in self._outcomes if outcome.dns_outage))

    @property
    def remarks(self) -> str:
        """Sentences about findings that are neither failures nor warnings. Empty if there are none."""
        sentences = []
        if codes := [f"{code} in {plural(runs, 'run')}" for code, runs in self.accepted.items()]:
            sentences.append(f"Accepted warnings: {join_with_and(codes)}.")
        if outages := [f"{plural(runs, 'run')} with {fault}" for fault, runs in sorted(self.dns_outages.items())]:
            sentences.append(f"Outages explained by DNS faults: {join_with_and(outages)}.")
        if count := self._count(lambda outcome: outcome.kept_unsynced):
            runs = plural(count, "run")
            sentences.append(f"In {runs}, unsynced data may have survived a power cut, so losing it was not tested.")
        reproduced = sum((each.suspected for each in self._outcomes if each.suspected.came_back), Suspected())
        others = (each.suspected for each in self._outcomes if each.suspected.runs and not each.suspected.came_back)
        unconfirmed = sum(others, Suspected())
        sentences += [self.fault_impact.sentence, reproduced.sentence, unconfirmed.sentence, self.misses.sentence]
        return " ".join(filter(None, sentences))
