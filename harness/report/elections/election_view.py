"""Builds the report's section on one group's elections.

The section has a row for each leader change, and describes the long outages. If there are enough outages, it also
charts their durations by cause. The chart has a logarithmic axis, so that both 200 ms and 20 s fit.

Outages and elections do not pair up. One outage may need several elections, and a paused leader may resume without any.
The chart therefore uses the checker's outages, so that its longest is the one that the top of the page shows.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import Counter
from collections.abc import Sequence
from operator import attrgetter
from statistics import median
from typing import NamedTuple

from onethrone.checker.analysis import run_stats
from onethrone.checker.facts.conditions import conditions
from onethrone.checker.facts.intervals import Intervals
from onethrone.checker.facts.table import Table
from onethrone.checker.model.results import ViolationRecord
from onethrone.checker.model.schema import RunOp
from onethrone.checker.text.plural import plural
from onethrone.checker.text.vocabulary import Vocabulary
from onethrone.harness.report.changes.elections import Election, elections_of
from onethrone.harness.report.changes.record import CAUSES
from onethrone.harness.report.changes.table import (
    ROWS_MAX,
    ChangeRow,
    ChangeTable,
    DurationCell,
    Quote,
    most_important,
    summarize_causes,
)
from onethrone.harness.report.election_text import (
    describe_activities,
    describe_loss,
    quote_of,
    quote_reason,
)
from onethrone.harness.report.events.interface import outage_record
from onethrone.harness.report.formatting import duration, timestamp, visible
from onethrone.harness.report.outages import OutageAnalyzer
from onethrone.harness.report.server_logs.logs import ServerLogs
from onethrone.harness.results.timeline.leaders import shared_epochs
from onethrone.harness.results.timeline.timeline import Timeline

LONG_NS = 3_000_000_000
"""An outage is long if it lasts this long, or as long as the failover deadline if that is shorter."""
CHART_MIN = 10
"""Minimum number of outages for a chart."""
MEDIAN_MIN = 3
"""Minimum number of outages for a median."""
P90_MIN = 20
"""Minimum number of outages for a 90th percentile."""
BINS = 60
"""Number of bins in a histogram."""

_PHASES = {
    "Detection": attrgetter("detection_ns"),
    "Election": attrgetter("election_ns"),
    "Catch-up": attrgetter("catch_up_ns"),
}


class ServerActivitySummary(NamedTuple):
    """A summary of what one server did during an outage."""

    text: str
    quote: Quote | None
    """The server's most frequent reason for restarting the election."""


class LongOutage(NamedTuple):
    """A period without a leader that was long, or that violated the `convergence` guarantee."""

    since: int
    until: int
    violation: int | None
    """The finding's number in the report, or None if the outage is neither a violation nor a warning."""
    servers: list[ServerActivitySummary]


class Bar(NamedTuple):
    """A histogram bar. Its position and height are percentages of the chart's width and height."""

    at: float
    height: float


class DurationHistogram(NamedTuple):
    """The distribution of outage durations for one cause. A statistic is None if there are too few outages."""

    label: str
    outages: int
    min_ns: int
    median_ns: int | None
    p90_ns: int | None
    max_ns: int
    bars: list[Bar]


class Chart(NamedTuple):
    """Histograms of outage durations that share one axis."""

    rows: list[DurationHistogram]
    ticks: list[tuple[int, float]]
    """For each axis tick, its duration in nanoseconds and its position in percent."""
    bar_width: float = 86 / BINS


class ElectionView(NamedTuple):
    """Everything that a report says about the elections of one group."""

    changes: ChangeTable
    long_outages: list[LongOutage]
    chart: Chart | None
    longest_outage: ViolationRecord | None
    """What the report of a run without findings explains. None if no leader was lost."""


def election_view(
    timeline: Timeline,
    table: Table,
    logs: ServerLogs,
    violations: Sequence[ViolationRecord] = (),
    rows_max: int = ROWS_MAX,
) -> ElectionView:
    """Builds everything that the report says about the elections of the timeline's group.

    Args:
        timeline: The timeline of a whole run.
        table: That group's table of facts.
        logs: The server logs to quote from.
        violations: All violations and warnings of the run, in the order in which the report numbers them.
        rows_max: Maximum number of table rows. A tenth as many long outages are described.
    """
    words, elections, analyzer = timeline.words, elections_of(timeline, table, violations), OutageAnalyzer(timeline)
    outages = outages_after_startup(table)
    return ElectionView(
        _table(elections, table, timeline, logs, rows_max),
        [
            LongOutage(since, until, number, _server_summaries(analyzer, since, until, logs, words))
            for since, until, number in _long_outages(table, violations, timeline.group, math.ceil(rows_max / 10))
        ],
        _chart(outages, elections, words),
        _longest_outage(outages, table, timeline.group),
    )


def outages_after_startup(table: Table) -> list[tuple[int, int]]:
    """Returns the periods without a leader that began after the first leader was elected."""
    first_leader_at = run_stats.first_leader_at(table)
    return [
        outage for outage in run_stats.outages(table) if first_leader_at is not None and outage[0] > first_leader_at
    ]


def _longest_outage(outages: Sequence[tuple[int, int]], table: Table, group: str | None) -> ViolationRecord | None:
    """Returns the longest of the outages, or None. Its message says if a majority was certainly missing."""
    if not outages:
        return None
    since, until = max(outages, key=lambda outage: outage[1] - outage[0])
    leader = table.run.words.leader
    message = f"the longest time without a {leader} was {duration(until - since)}, from {timestamp(since)}"
    no_majority = conditions(table, "sure").where(lambda state: state.majority is None)
    if 2 * no_majority.within(since, until).length_ns > until - since:
        message += f". For most of that time, there was no healthy majority to elect a {leader}"
    return outage_record(message, since, until, group)


# ---- the table -----------------------------------------------------------------------------------------------------


def _table(
    elections: list[Election],
    table: Table,
    timeline: Timeline,
    logs: ServerLogs,
    rows_max: int,
) -> ChangeTable:
    """Builds the table of elections.

    If there are more than `rows_max`, it keeps those whose epoch had two leaders, and the longest.
    """
    run, outages = table.run, Intervals(outages_after_startup(table))
    leader, shared = run.words.leader, shared_epochs(timeline.leaderships_of(timeline.group))

    def importance(election: Election) -> tuple[bool, int]:
        return election.epoch in shared, election.length_ns

    shown = most_important(elections, importance, rows_max)
    phases = [name for name in _PHASES if name == "Election" or any(map(_PHASES[name], shown))]
    if labels := [_label(election, run.words) for election in elections if election.loss]:
        lead = f"Leadership was lost {summarize_causes(labels)}."
    else:
        lead = f"The first {leader} never lost leadership." if elections else f"No server became the {leader}."
    detection = (
        f"Detection lasts until the first server stops following the old {leader}. " if "Detection" in phases else ""
    )
    catch_up = f" Catch-up lasts until a quorum follows the new {leader}." if "Catch-up" in phases else ""
    return ChangeTable(
        "Elections",
        "election",
        [lead],
        [f"Why the old {leader} was lost", *phases, f"Without a {leader}", f"New {leader}"],
        [_row(election, phases, shared, outages, logs, run) for election in shown],
        len(elections),
        no_cause="The first election.",
        footnote=f"{detection}The election lasts until the new {leader} has enough votes.{catch_up}",
    )


def _row(
    election: Election, phases: list[str], shared: set[int], outages: Intervals, logs: ServerLogs, run: RunOp
) -> ChangeRow:
    """Builds the table row of an election.

    `phases` names the duration columns to fill, and `shared` has the epochs that had more than one leader.
    `outages` are the times without a leader, one of which may span this election and others.
    """
    loss, winner, words = election.loss, election.winner, run.words
    quote = quote_of(loss, logs) if loss else None
    no_majority = f"including {duration(election.no_majority_ns)} without a healthy majority"
    total = DurationCell(duration(election.length_ns), no_majority if election.no_majority_ns else "")
    whole_ns = max((until - since for since, until in outages.overlapping(election.since, election.until)), default=0)
    if whole_ns > election.length_ns > 0 and duration(whole_ns) != total.text:
        total = total._replace(note=f"part of an outage of {duration(whole_ns)}")
    voters = [visible(host) for host, server in run.ensemble.items() if winner and str(server.sid) in winner.votes]
    notes = [f"votes: {' '.join(voters)}"] if voters else []
    return ChangeRow(
        election,
        (election.since, election.until),
        describe_loss(loss, words) if loss else "",
        [quote] if quote else [],
        [*(DurationCell(duration(_PHASES[name](election))) for name in phases), total],
        visible(election.new_leader or ""),
        "" if election.epoch is None else f", {words.epoch}\u00a0{election.epoch}",
        [*notes, "never followed by a quorum"] if winner and not election.served else notes,
        f"two {words.leaders} in this {words.epoch}" if election.epoch in shared else "",
    )


def _label(election: Election, words: Vocabulary) -> str:
    """Returns the short name of the election's cause, such as "killed"."""
    return CAUSES[election.cause].label.format(epoch=words.epoch)


# ---- long outages --------------------------------------------------------------------------------------------------


def _long_outages(
    table: Table, violations: Sequence[ViolationRecord], group: str | None, count_max: int
) -> list[tuple[int, int, int | None]]:
    """Returns the start, end and violation number (or None) of the outages to describe, in time order.

    These are up to `count_max` violations of `convergence`, and up to `count_max` other long outages.
    """
    violated = [
        (violation.since, violation.until, number)
        for number, violation in enumerate(violations, 1)
        if violation.guarantee == "convergence" and violation.code in ("no-leader", "") and violation.group == group
        if violation.since is not None and violation.until is not None
    ][:count_max]
    long_ns = min(LONG_NS, table.run.convergence_ns)
    longest = sorted(run_stats.outages(table), key=lambda outage: outage[0] - outage[1])[:count_max]
    others = [
        (since, until, None)
        for since, until in longest
        if until - since >= long_ns and not any(a - long_ns < since and until < b + long_ns for a, b, _ in violated)
    ]
    return sorted([*violated, *others], key=lambda outage: outage[:2])


def _server_summaries(
    analyzer: OutageAnalyzer, since: int, until: int, logs: ServerLogs, words: Vocabulary
) -> list[ServerActivitySummary]:
    """Returns a summary of what each voter did during the outage from `since` to `until`."""
    summaries = []
    for host in analyzer.voters(since, until):
        text, quote = describe_activities(host, analyzer.activities(host, since, until), words), None
        give_ups = analyzer.give_ups(host, since, until)
        if len(give_ups) > 1:
            text += f" It restarted the election {plural(len(give_ups), 'time')}."
        if give_ups:
            reasons = Counter(report.reason for report in give_ups)
            quote = quote_reason(max(give_ups, key=lambda report: reasons[report.reason]), logs)
        summaries.append(ServerActivitySummary(text, quote))
    return summaries


# ---- the chart -----------------------------------------------------------------------------------------------------


def _chart(outages: Sequence[tuple[int, int]], elections: Sequence[Election], words: Vocabulary) -> Chart | None:
    """Builds histograms of outage durations by cause. Returns None for fewer than `CHART_MIN` outages."""
    losses = sorted((election for election in elections if election.loss), key=attrgetter("since"))
    by_cause: dict[str, list[int]] = {}
    for since, until in outages:
        index = bisect_left(losses, since, key=attrgetter("since"))
        has_election = index < len(losses) and losses[index].since <= until
        cause = _label(losses[index], words) if has_election else f"the {words.leader} kept its role"
        by_cause.setdefault(cause, []).append(until - since)
    every = [ns for times in by_cause.values() for ns in times]
    if len(every) < CHART_MIN:
        return None
    low, high = min(every) / 1.25, max(every) * 1.25
    if high < 4 * low:  # Widen the axis to a factor of 4 around its geometric middle.
        low, high = math.sqrt(low * high) / 2, math.sqrt(low * high) * 2

    def position(ns: int) -> float:
        return math.log(ns / low) / math.log(high / low)

    def spread(label: str, times: list[int]) -> DurationHistogram:
        bins, count = Counter(min(BINS - 1, int(position(ns) * BINS)) for ns in times), len(times)
        bars = [Bar(round(100 * n / BINS, 2), max(12, 100 * bins[n] // max(bins.values()))) for n in sorted(bins)]
        median_ns = int(median(times)) if count >= MEDIAN_MIN else None
        p90_ns = sorted(times)[math.ceil(0.9 * count) - 1] if count >= P90_MIN else None
        return DurationHistogram(label, count, min(times), median_ns, p90_ns, max(times), bars)

    rows = [spread(label, times) for label, times in sorted(by_cause.items(), key=lambda item: -median(item[1]))]
    ticks = [ns for power in range(6, 13) for step in (1, 2, 5) if low <= (ns := step * 10**power) <= high]
    if len(ticks) > 7:
        ticks = [ns for ns in ticks if str(ns)[0] == "1"]  # only the powers of ten
    overall = [spread("all", every)] if len(rows) > 1 else []
    return Chart([*overall, *rows], [(ns, round(100 * position(ns), 2)) for ns in ticks])
