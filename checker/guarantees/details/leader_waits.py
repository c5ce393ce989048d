"""Sorts the waits for a leader between `convergence` and `gray-failures`, and counts them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from onethrone.checker.analysis import run_stats
from onethrone.checker.deadlines.comparison import GapComparison, GapPiece
from onethrone.checker.deadlines.leaders import agreed, compared, deadline_ns
from onethrone.checker.facts.conditions import (
    certain_majority,
)
from onethrone.checker.facts.intervals import Intervals
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.guarantees.details.convergence_types import (
    NO_LEADER,
)
from onethrone.checker.model.results import ViolationRecord, format_duration, seconds
from onethrone.checker.violations import dns_outages, refused_promotions
from onethrone.checker.violations.findings import Findings

PERIOD_LABELS: Final = {
    "reached_deadline": "periods that lasted a whole deadline",
    "short_with_leader": "shorter periods that had a leader",
    "short": "shorter periods that ended without a leader",
}


def compare(table: Table, *, is_gray: bool) -> GapComparison:
    """Compares with the failover deadline either the waits during a gray failure, or all other waits."""
    return compared(table).only(lambda wait: _is_gray(table, wait) == is_gray)


def stats_of(table: Table, waits: GapComparison, *, is_gray: bool) -> dict[str, Any]:
    """Returns the statistics of the waits that `compare` returned."""
    return {
        "deadline_s": seconds(table.run.convergence_ns),
        **_count_periods(table, is_gray),
        "longest_without_leader_s": waits.longest_s,
    }


def add_allowed_outages(table: Table, findings: Findings) -> list[ViolationRecord]:
    """Adds warnings for the outages that DNS faults or a setting excuse, and returns those during DNS faults."""
    outages = list(dns_outages.leadership_outages(table))
    overdue = [(wait.since, wait.until) for wait in compared(table).missed]
    dns_outages.add_warnings(table, findings, NO_LEADER, outages, table.run.convergence_ns, overdue)
    _add_refused_outages(table, findings, Intervals(overdue))
    return outages


def _add_refused_outages(table: Table, findings: Findings, reported: Intervals) -> None:
    """Adds a warning for each outage that a setting asked for, unless it is already `reported` as overdue."""
    for (since, until), hosts in refused_promotions.outages(table):
        if not reported.overlapping(since, until):
            length_s = seconds(until - since)
            message = f"no replica took over for {format_duration(length_s)}"
            finding = findings.new(NO_LEADER, message, [], hosts, until, duration_s=length_s)
            finding.since, finding.until = since, until
            findings.append(finding, (), is_tolerated=True)


@derived
def only_lacks_followers(table: Table) -> bool:
    """Returns True if `convergence` is not enforced, and there always was a leader within the deadline.

    Such a system may simply not report its followers, so a majority that seems to disagree deserves no warning.
    """
    if "convergence" not in table.run.unchecked or table.run.replication:
        return False
    stats: Mapping[str, Any] = run_stats.stats(table)
    if "longest_leaderless_s" not in stats:  # it never had a leader
        return False
    longest_s = max(stats.get("longest_boot_s", 0), stats["longest_leaderless_s"])
    return bool(longest_s <= seconds(table.run.convergence_ns))


def _count_periods(table: Table, is_gray: bool) -> dict[str, int]:
    """Counts the periods with one healthy majority, by the keys of `PERIOD_LABELS`. `windows` is the total."""
    counts = dict.fromkeys(["windows", *PERIOD_LABELS], 0)
    for since, until, majority in certain_majority(table).within(table.started_at, table.stopping_at):
        if majority and majority.is_gray == is_gray:
            counts["windows"] += 1
            if until - since > deadline_ns(table.run, majority):
                counts["reached_deadline"] += 1
            elif agreed(table, "sure", "may").overlapping(since, until):
                counts["short_with_leader"] += 1
            else:
                counts["short"] += 1
    return counts


def was_tested(stats: Mapping[str, float]) -> bool:
    """Returns True if some healthy majority had a leader, or lasted long enough to require one."""
    return stats["windows"] > stats["short"]


def _is_gray(table: Table, wait: GapPiece) -> bool:
    """Returns True if a gray failure could interfere with the healthy majority at any time during a wait."""
    parts = certain_majority(table).within(wait.since, wait.until)
    return any(majority.is_gray for _, _, majority in parts if majority)
