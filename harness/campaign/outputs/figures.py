"""The tables and charts for one system in the campaign report: its runs over time, its elections, and its faults.

A statistic needs enough samples: a median `MEDIAN_MIN`, and the 95th percentile `P95_MIN`.  Positions are in percent.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple

from onethrone.checker.text.vocabulary import Vocabulary
from onethrone.harness.campaign.analysis.by_system import SystemResult
from onethrone.harness.campaign.analysis.reruns import shown_verdict
from onethrone.harness.campaign.analysis.results import CampaignResults
from onethrone.harness.campaign.jobs import coverage
from onethrone.harness.campaign.jobs.coverage import Coverage, Histogram
from onethrone.harness.campaign.outputs.summary_file import time_of_day
from onethrone.nemesis.faults import fault_type_noun

MEDIAN_MIN, P95_MIN = 5, 20
SLOTS, SLOT_S = 96, 5.0
"""Maximum number and minimum length of the periods in the chart over time."""
LOW_MS, HIGH_MS = 10.0, 100_000.0
"""The ends of the logarithmic axis."""

_TARGETS = {
    coverage.LINKS: "the network",
    coverage.SUBSTITUTE: "a substitute (no server had the role)",
    "random": "a random server",
    "all": "all servers",
    "elected": "newly elected leader",
    "store": "the whole lock service",
    "store-leader": "the lock service's leader",
    "oldest": "each server in turn",
}


class Slot(NamedTuple):
    """The runs that ended within one period.  `word` is their worst verdict."""

    x: float
    width: float
    word: str
    title: str


class Times(NamedTuple):
    """Statistics of times without a leader, in milliseconds. A statistic is None if there are too few samples."""

    after: str
    number: int
    median_ms: float | None
    p95_ms: float | None
    max_ms: float
    dots: list[tuple[float, float]]
    """The position and opacity of each dot in the chart."""


class Matrix(NamedTuple):
    """A table of fault counts, with a row per fault type and a column per fault target."""

    columns: list[str]
    rows: dict[str, list[int]]


def slots(results: CampaignResults, system: SystemResult) -> list[Slot]:
    """Returns the bars of the chart of a system's runs over time, one for each period in which a run ended."""
    first, span_s = _span(results)
    number = max(1, min(SLOTS, int(span_s / SLOT_S)))
    verdicts: dict[int, Counter[str]] = {}
    for run in system.counts.records:
        index = int(number * (run.at - first) / span_s)
        verdicts.setdefault(min(number - 1, max(0, index)), Counter())[run.outcome.counted_as] += 1
    marks = []
    for index, counted in sorted(verdicts.items()):
        worst = next((word for word in ("failed", "inconclusive", "warnings", "passed") if counted[word]), "aborted")
        title = ", ".join(f"{count:,} {shown_verdict(word)}" for word, count in counted.items())
        word = "expected" if worst == "failed" and system.word == "expected" else worst
        title = f"{time_of_day(first + span_s * index / number)}: {title}"
        marks.append(Slot(round(100 * index / number, 2), round(85 / number, 2), word, title))
    return marks


def time_axis(results: CampaignResults) -> list[str]:
    """Returns five axis labels with times of day, evenly spaced from the campaign's start to its end."""
    first, span_s = _span(results)
    return [time_of_day(first + span_s * n / 4)[: 5 if span_s > 1200 else 8] for n in range(5)]


def _span(results: CampaignResults) -> tuple[float, float]:
    """Returns the campaign's start as a Unix time, and its duration in seconds (at least 1)."""
    return results.totals.started_at, max(1.0, results.totals.last_at - results.totals.started_at)


def elections(covered: Coverage) -> list[Times]:
    """Returns election time statistics after each fault type, then after each type's end, then at startup."""
    order = sorted(covered.elections, key=lambda after: (after == "start", after.endswith(" over"), after))
    return [times(covered.elections[after], after) for after in order if covered.elections[after].count]


def times(histogram: Histogram, after: str = "") -> Times:
    """Returns the statistics and chart dots for a histogram of the elections after the nemesis action `after`."""
    highest = max(histogram.bins.values(), default=0) or 1
    return Times(
        describe_after(after),
        histogram.count,
        histogram.quantile(0.5) if histogram.count >= MEDIAN_MIN else None,
        histogram.quantile(0.95) if histogram.count >= P95_MIN else None,
        histogram.max_ms,
        [
            (_position((index + 0.5) / coverage.BINS_PER_DECADE), round(0.3 + 0.6 * count / highest, 2))
            for index, count in sorted(histogram.bins.items())
        ],
    )


def _position(log_ms: float) -> float:
    """Converts the base-10 logarithm of a duration in ms to a position on the chart's axis, from 0 to 100 percent."""
    return round(100 * min(1.0, max(0.0, (log_ms - math.log10(LOW_MS)) / math.log10(HIGH_MS / LOW_MS))), 1)


def describe_after(after: str) -> str:
    """Returns the display text for a key of `Coverage.elections`.

    >>> [describe_after(after) for after in ("kill", "kill over", "start")]
    ['kill', 'end of kill', 'startup']
    """
    if after == "start":
        return "startup"
    noun = fault_type_noun(after.removesuffix(" over"))
    return f"end of {noun}" if after.endswith(" over") else noun


def by_target(covered: Coverage, words: Vocabulary) -> Matrix:
    """Returns the table of verified faults by fault type and by the server they aimed at, the most frequent target
    first.
    """
    table: dict[str, Counter[str]] = {}
    labels = {**_TARGETS, **covered.counting.target_names} if covered.counting else _TARGETS
    for fault_type, targets in covered.faults.items():
        for target, count in targets.items():
            table.setdefault(fault_type_noun(fault_type), Counter())[_describe_target(target, words, labels)] += count
    columns = [column for column, _ in sum(table.values(), Counter()).most_common()]
    return Matrix(
        columns, {fault_type: [counts[column] for column in columns] for fault_type, counts in sorted(table.items())}
    )


def _describe_target(target: str, words: Vocabulary, labels: Mapping[str, str]) -> str:
    """Returns the display text for a fault's target, with the system's own words for leader and follower."""
    roles = {"leader": words.leader, "follower": words.follower}
    return " ".join(roles.get(word, word) for word in labels.get(target, target.replace("-", " ")).split())
