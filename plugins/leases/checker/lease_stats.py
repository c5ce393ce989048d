"""Computes the statistics of a run with a lease, as `checker.analysis.run_stats` does for servers.

The statistics take the recorded timestamps at face value. An *outage* is a period between the first work report and
the final shutdown in which no candidate works as leader. A *leader change* is a leadership that follows another host's.
It is a *failover* if verified faults left the old holder unable to work (`plugins.leases.checker.access`) between its
last work report and the new holder's first. Without a lock service, being partitioned from all rivals counts as unable
too. So does being degraded, as by a wrong clock, unless the candidates take turns and would have handed over anyway.
"""

from __future__ import annotations

from itertools import pairwise
from typing import Any

from onethrone.checker.analysis.run_stats import outage_stats
from onethrone.checker.facts.fact import ON_LINKS
from onethrone.checker.facts.intervals import ALWAYS, FOREVER, NEVER, Intervals, Span
from onethrone.checker.facts.table import Table, derived, last_until
from onethrone.checker.history import Op
from onethrone.checker.model.results import seconds
from onethrone.plugins.leases.checker.access import access, expected_able, failover_possible
from onethrone.plugins.leases.checker.candidates import lease_of, link
from onethrone.plugins.leases.checker.leaderships import leaderships, working
from onethrone.plugins.leases.checker.run_part import candidates_of
from onethrone.plugins.leases.checker.store_failovers import store_failovers
from onethrone.plugins.leases.checker.turns import free_handovers

FOLDED_MAX_NS = 30 * 10**9
"""The longest time for which a candidate's ACT lines can be collapsed without an op being written."""
TIMES_MAX = 1000
"""Maximum number of leader changes whose durations the statistics list."""


@derived
def observed(table: Table) -> Intervals:
    """Returns the period from the first work report to the final shutdown.

    In a truncated history, the period ends earlier, because the last work reports may be missing.
    """
    # In a run in progress, `known_until` already allows for the reports that hosts hold back.
    known_until = table.record.known_until or table.horizon - FOLDED_MAX_NS
    until = min(table.shutdown_at, table.last_time, FOREVER if table.end else known_until)
    return Intervals((report.time, until) for report in table.ops("act")[:1])


@derived
def outages(table: Table) -> Intervals:
    """Returns the times between the first work report and the final shutdown at which no candidate was working."""
    return observed(table) - table.when("working").recorded


def stats(table: Table) -> dict[str, Any]:
    """Returns the leader changes, failovers, longest outage and time breakdown, as entries for `Result.stats`."""
    own = [
        leadership
        for leadership in leaderships(table)
        if observed(table).touches(leadership.work_reports[0].time, leadership.work_reports[0].time)
    ]
    holder_changes = [new.work_reports[0] for old, new in pairwise(own) if old.host != new.host]
    entries: dict[str, Any] = {
        "holder_changes": len(holder_changes),
        "failovers": sum(1 for leadership in own if _is_failover(table, leadership.work_reports[0])),
        "holder_change_times_s": [seconds(_outage_before_ns(table, report)) for report in holder_changes[:TIMES_MAX]],
    }
    if count := sum(failover.time in observed(table) for failover in store_failovers(table)):
        entries["store_failovers"] = count
    for since, _ in observed(table):
        started_at = min([since, *(op.time for op in table.ops("started") if op.process in candidates_of(table.run))])
        longest = max(_without_leader(table), key=lambda span: span[1] - span[0], default=(0, 0))
        entries |= outage_stats(since - started_at, longest)
    return entries | {"account_s": {state: seconds(times.length_ns) for state, times in _time_breakdown(table).items()}}


def _without_leader(table: Table) -> Intervals:
    """Returns the times at which no candidate worked as leader, except for the normal gaps between work reports."""
    continuous: list[Span] = []
    for leadership in leaderships(table):
        first, last = leadership.work_reports[0], leadership.work_reports[-1]
        continuous += working(table, leadership.host).within(first.time, last.time)
    gaps = list(outages(table) - Intervals(continuous))
    if gaps:
        since, until = gaps[-1]
        if until not in observed(table) and until - since <= lease_of(table).pace_ns:
            gaps.pop()  # The run ended before the next work report was due.
    return Intervals(gaps)


def _time_breakdown(table: Table) -> dict[str, Intervals]:
    """Returns the time breakdown: the times spent in each state, such as "led", "waiting" or "faulted"."""
    idle = Intervals(span for span in outages(table) if span[1] - span[0] > lease_of(table).pace_ns)
    blocked, changing = idle - failover_possible(table, "may"), table.when("unanswered", "failing").may
    return {
        "led": observed(table) - idle,
        "waiting": idle - blocked,
        "faulted": blocked - changing - expected_able(table).where(),
        "explained": blocked & changing,
        "unobserved": (blocked - changing) & expected_able(table).where(),
    }


def _outage_before_ns(table: Table, report: Op) -> int:
    """Returns the length of the outage that this work report ended, or 0 if there was none."""
    began = report.time - (report.value.window_ns if lease_of(table).probed else 0)
    return Intervals(outages(table).overlapping(began - 1, began)).length_ns


def _is_failover(table: Table, first: Op) -> bool:
    """Returns True if the leadership with this `first` work report replaced another host that a fault had disabled."""
    last = last_until(table.ops("act"), first.time - 1)
    if last is None or last.process == first.process:
        return False
    return bool(_disabled(table, str(last.process)).overlapping(last.time, first.time))


@derived
def _disabled(table: Table, host: str) -> Intervals:
    """Returns when verified faults degraded a candidate, or kept it from holding the lease."""
    isolated = NEVER if table.run.voters else ALWAYS
    for rival in set(candidates_of(table.run)) - {host}:
        isolated &= link(table, host, rival, *ON_LINKS).sure
    gray = access(table, "sure").where(lambda now: host in now.gray)
    unable = expected_able(table).where(lambda able: host not in able)
    return isolated | (unable - gray if free_handovers(table) else unable | gray)
