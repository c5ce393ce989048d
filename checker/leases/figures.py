"""The figures of a run with a lease, as `checker.account` has them for servers.  They take the ops at face value.

An *outage* is a time in which nobody acts, between the first act and our shutdown.  A *takeover* is a leadership that
follows one of another host.  It is a *failover* if, between the old holder's last act and its own first, verified
faults left that holder unable (`checker.leases.access`) or, without a store, parted it from all its rivals.
"""

from __future__ import annotations

from itertools import pairwise
from typing import Any

from onethrone.checker.account import outage_stats
from onethrone.checker.facts.candidates import lease_of, link
from onethrone.checker.facts.fact import ON_LINKS
from onethrone.checker.facts.intervals import ALWAYS, FOREVER, NEVER, Intervals
from onethrone.checker.facts.table import Table, derived, last_until
from onethrone.checker.history import Op
from onethrone.checker.leases.access import access, expected, possible
from onethrone.checker.leases.leaderships import leaderships
from onethrone.checker.results import seconds

FOLDED_MAX_NS = 30 * 10**9
"""The longest time for which a candidate's acts may all be folded."""
TIMES_MAX = 1000
"""Maximum number of takeovers whose times the statistics list."""


@derived
def observed(table: Table) -> Intervals:
    """Returns the time from the first act to our shutdown.  A history without an end may lack its last acts."""
    known_until = table.record.known_until or table.horizon
    until = min(table.shutdown_at, table.last_time, FOREVER if table.end else known_until - FOLDED_MAX_NS)
    return Intervals((report.time, until) for report in table.ops("act")[:1])


@derived
def outages(table: Table) -> Intervals:
    """Returns when nobody acted."""
    return observed(table) - table.when("working").recorded


def stats(table: Table) -> dict[str, Any]:
    """Returns the figures for `Result.stats`."""
    own = [
        one for one in leaderships(table) if observed(table).touches(one.work_reports[0].time, one.work_reports[0].time)
    ]
    holder_changes = [new.work_reports[0] for old, new in pairwise(own) if old.host != new.host]
    figures: dict[str, Any] = {
        "holder_changes": len(holder_changes),
        "failovers": sum(_is_failover(table, one.work_reports[0]) for one in own),
        "holder_change_times_s": [seconds(_outage_before_ns(table, report)) for report in holder_changes[:TIMES_MAX]],
    }
    for since, _ in observed(table):
        started_at = min([since, *(op.time for op in table.ops("started") if op.process in table.run.candidates)])
        longest = max(outages(table), key=lambda span: span[1] - span[0], default=(0, 0))
        figures |= outage_stats(since - started_at, longest)
    return figures | {"account_s": {state: seconds(times.length_ns) for state, times in _states(table).items()}}


def _states(table: Table) -> dict[str, Intervals]:
    idle = Intervals(span for span in outages(table) if span[1] - span[0] > lease_of(table).pace_ns)
    hindered, changing = idle - possible(table, "may"), table.when("unanswered", "failing").may
    return {
        "led": observed(table) - idle,
        "waiting": idle - hindered,
        "faulted": hindered - changing - expected(table).where(),
        "explained": hindered & changing,
        "unobserved": (hindered - changing) & expected(table).where(),
    }


def _outage_before_ns(table: Table, report: Op) -> int:
    began = report.time - (report.value.window_ns if lease_of(table).probed else 0)
    return Intervals(outages(table).overlapping(began - 1, began)).length_ns


def _is_failover(table: Table, first: Op) -> bool:
    last = last_until(table.ops("act"), first.time - 1)
    if last is None or last.process == first.process:
        return False
    return bool(_hindered(table, str(last.process)).overlapping(last.time, first.time))


@derived
def _hindered(table: Table, host: str) -> Intervals:
    isolated = NEVER if table.run.voters else ALWAYS
    for rival in set(table.run.candidates) - {host}:
        isolated &= link(table, host, rival, *ON_LINKS).sure
    gray = access(table, "sure").where(lambda now: host in now.gray)
    return isolated | gray | expected(table).where(lambda able: host not in able)
