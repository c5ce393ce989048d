"""Works out how long even a correct candidate keeps working after a pause (checker/rules.md, "Allowances").

It may have been paused right after it checked its lease. It then finishes that unit of work, or, if it takes the lock
for each job, that job. Time in which it cannot run does not count:

    paused |=============|
    works                |--|  waits for a CPU  |---------|------------------|
                          one unit of work, and the jitter  the rest of a job
"""

from __future__ import annotations

import statistics
from bisect import bisect_right

from onethrone.checker.facts import cpu
from onethrone.checker.facts.intervals import Intervals, Span
from onethrone.checker.facts.table import Table, derived
from onethrone.plugins.leases.checker.candidates import lease_of
from onethrone.plugins.leases.checker.leaderships import CandidateLeadership, leaderships, usual_pace_ns, working
from onethrone.plugins.leases.checker.run_part import candidates_of
from onethrone.plugins.leases.checker.turns import free_handovers

JITTER_NS = 100_000_000
"""A host does not report a wakeup that is late by less than this, so every candidate is allowed that delay."""


def finished_at(table: Table, host: str, pause: Span, pauses: Intervals, until: int) -> int:
    """Returns by when a correct candidate has finished the work that one of its `pauses` interrupted, in ns.

    Scheduling delays after `until` are not looked up.
    """
    resumed = pause[1]
    if resumed >= until:
        return resumed
    stopped = pauses | _scheduling_delays(table, host, resumed, until)
    work_ns = unit_ns(table) + JITTER_NS + _rest_of_job_ns(table, host, pause[0], pauses)
    return stopped.after_gaps(resumed, work_ns)


def _scheduling_delays(table: Table, host: str, since: int, until: int) -> Intervals:
    """Returns when a candidate waited for a CPU, or its host woke up late, between two times in ns."""
    delays = cpu.delays(table, [host], since, until)
    # A host that keeps waking up a little late still runs most of the time, so only its longest delay counts.
    periods = Intervals((delay.earliest, delay.latest) for delay in delays)
    late = Intervals((max(since, delay.earliest), max(since, delay.earliest) + delay.longest_ns) for delay in delays)
    return late | (cpu.shortage(table, frozenset([host]), since, until).lost - periods)


@derived
def unit_ns(table: Table) -> int:
    """Returns how long a unit of work takes. If units differ in length, it is the length of the longer ones."""
    longest_ns: list[int] = [report.value.gap_ns for report in table.ops("act") if report.value.folded]
    return max(usual_pace_ns(table), statistics.median_low(longest_ns or [0]))


def _rest_of_job_ns(table: Table, host: str, paused_at: int, pauses: Intervals) -> int:
    """Returns how much of a job can have been left when a candidate was paused, or 0 if it does not work in jobs."""
    if not _works_in_jobs(table):
        return 0
    own = _leaderships_of(table, host)
    # It may also have been paused after it got the lock, and before it printed the job's first line.
    position = bisect_right(own, paused_at, key=lambda leadership: leadership.work_reports[-1].time)
    if position == len(own):
        return 0
    done_ns = Intervals(pauses.gaps(min(own[position].begun, paused_at), paused_at)).length_ns
    # Jobs differ in length. But one that outlasts a lease has to renew it, and then finds out that it is lost.
    return max(0, lease_of(table).duration_ns - done_ns)


@derived
def _leaderships_of(table: Table, host: str) -> list[CandidateLeadership]:
    return [leadership for leadership in leaderships(table) if leadership.host == host]


@derived
def _works_in_jobs(table: Table) -> bool:
    """Returns True if a candidate has ended a leadership of its own accord, or may yet do so in a run in progress."""
    if free_handovers(table):
        return True
    if table.record.known_until is None:
        return False
    periods = (period for host in candidates_of(table.run) for period in working(table, host))
    return all(until - since <= lease_of(table).duration_ns for since, until in periods)
