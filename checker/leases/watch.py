"""The rules of `checker.watch` for candidates that compete for a lease (docs/schedules.md, "Conditions").

The model.  Faults and the store come from the table.  Acts reach the history folded, and late, so the run says who is
`WorkMonitor`.  The first rule that applies says how long a wait lasts, from the last step or the store's return:

1.  The store could serve, and does not: until it does, or its bounds have passed.
2.  Several candidates act.  Under a fault: for a lease, so that the overlap shows.  Otherwise for 4/3 of what could
    excuse it, so that it is proved.  The older ones then act for ever, and later waits ignore them.  Both get two more
    of the slowest one's rounds, since an act is dated back to the one before it.
3.  Nobody is able (`checker.leases.access`): until nobody acts, at most 4/3 of the lease.  That proves `lease-expiry`.
4.  An able candidate acts: for a third of a lease.  If it has sat out a fault of its own or of the store, for up to
    one and a half leases: it may have lost the lease without noticing, and its rival has yet to begin.  A rival
    that was restarted gets as long to boot as the first act of the run took, at most two leases.  Candidates
    that take turns, one short job each, are never steady.  So the wait also ends at a new turn after two leases.
5.  Another candidate acts, which may be right (a failsafe mode): until a rival would have taken over.  One that rule 2
    ignored then counts again, since it may have won the lease back.  So does one that says that it has (`lead`).
6.  Nobody acts: while the clock of `failover` runs.  If that is not claimed, as for a lock that never expires, such
    waits would leave no time for other faults.  So all faults but the last are then held for only three leases.

Candidates that announce many turns would meet rule 2 or 4 for ever.  So their wait ends with a turn that begins after a
third of a lease, or after one and a half under a fault.

Between two faults, a wait then goes on until every candidate is `ready`, at most for the bound of `failover`.  One that
is still catching up could not take over, and the next outage would be ours.

Example: the holder is cut off, the lease is 3 s, and the bound of `failover` is 6 s.

    0 s cut    2 s it stops    4 s a rival acts    5 s  CONVERGED
    0 s cut    it goes on      4 s a rival acts    7 s  BOUND
    0 s cut    2 s it stops    nobody acts        11 s  BOUND
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from typing import NamedTuple, Protocol

from onethrone.checker.facts.candidates import lease_of
from onethrone.checker.facts.conditions import Hosts, conditions, parties
from onethrone.checker.facts.dns import BACKOFF_MAX_NS
from onethrone.checker.facts.faults import Fault
from onethrone.checker.facts.intervals import FOREVER
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.guarantees.convergence import RECOVERY_PHASES
from onethrone.checker.history import Op
from onethrone.checker.leases.access import Access, at_best, backoffs, ready_at
from onethrone.checker.plural import join_with_and
from onethrone.checker.schema import RunOp
from onethrone.checker.waits import Duty
from onethrone.checker.watch import CONVERGED, DEADLINE_PASSED, LAST, PAST_DEADLINE, STABLE, Watch, clock_runs

UNNOTICED = 1.5
BOOT_MAX = 2
TURNS = 2
"""The times of rule 4, in leases."""
UNENFORCED_WAIT = 3
"""The shorter time of rule 6, in leases."""
QUICK_TURNS = 4
"""Number of `lead` lines within one wait that show that the candidates take turns."""
MARGIN_NS = 10**9
"""Added to a wait that has to prove something, for clock errors and late reports."""
RESTART_NS = 2 * 10**9
"""A candidate's start within this time after a step is put down to that step."""


class OngoingLeadership(NamedTuple):
    """The run times, in ns, at which the first and the latest act of a leadership arrived."""

    host: str
    since_ns: int
    last_ns: int
    pace_ns: int
    """The usual time between two acts of this candidate."""


class WorkMonitor(Protocol):
    """What a run knows about acts before they are in its history."""

    @property
    def last_work_ns(self) -> int:
        """The run time at which the latest act arrived."""

    def leaderships(self) -> list[OngoingLeadership]:
        """Returns who acts now, first the one that began last."""

    def log(self, message: str, /) -> None:
        """Shows a line of progress."""


class LeaseFailoverWatch(Watch):
    """The rules above."""

    memory_ns = 2 * BACKOFF_MAX_NS  # a disruption, and the back-off after it

    def __init__(self, monitor: WorkMonitor) -> None:
        super().__init__()
        self._monitor = monitor
        self._boot_ns: int | None = None
        """How long the first act of the run took.  0 with a probe, which may have waited for a new database."""
        self._unready: set[str] = set()
        self._first_turn_at = -FOREVER
        """When rule 4 first applied after the last step."""
        self._leads: deque[int] = deque(maxlen=QUICK_TURNS)
        """When the latest leaderships were announced."""
        self._zombies: set[tuple[str, int]] = set()
        """The host and the beginning of each leadership that goes on for ever."""

    def feed(self, ops: Iterable[Op]) -> None:
        """Keeps the candidates' own lines out of the table, since there may be many a second."""
        for op in ops:
            if op.f not in ("act", "lead", "want", "ready"):
                super().feed([op])
            elif op.f == "ready":
                (self._unready.discard if op.value["ready"] else self._unready.add)(str(op.process))
            elif op.f == "lead":
                self._leads.append(op.time)
                self._zombies = {zombie for zombie in self._zombies if zombie[0] != op.process}
            elif op.f == "act" and self._boot_ns is None:
                lease, started = lease_of(self._live.table), self._live.table.report_at(str(op.process), op.time)
                self._boot_ns = 0 if lease.probed else min(op.time - (started or op).time, BOOT_MAX * lease.duration_ns)

    def describe_deadline(self) -> str:
        """Says who acts."""
        working = sorted(one.host for one in self._monitor.leaderships())
        if len(working) > 1:
            return f"{join_with_and(working)} are still working as leader at the same time"
        return f"{working[0]} is still working as leader" if working else "no candidate took over in time"

    def _longest_wait_ns(self, run: RunOp) -> float:
        lease, store_ns = lease_of(self._live.table), PAST_DEADLINE * (run.boot_deadline_ns + run.convergence_ns)
        longest_ns = max(lease.failover_deadline_ns, lease.tail_ns + lease.tolerance_ns) + MARGIN_NS
        return self._backoff_ns() + 2 * store_ns + 4 * longest_ns

    def _backoff_ns(self) -> int:
        """How long after the last step a candidate may back off."""
        table = self._live.table
        spans = (span for host in table.run.candidates for span in backoffs(table, "may", host).within(0, FOREVER))
        return min(max([0, *(until - self._live.step_at for _, until in spans)]), BACKOFF_MAX_NS)

    def _open_duties(self, run: RunOp, now_ns: int) -> list[tuple[Table, Duty, int]]:
        table = self._live.table
        if "failover" in run.unchecked or self._monitor.leaderships() or _awaits_store(table) or not _now(table).able:
            return []
        return [(table, self._duty_to_take_over(), _fast_deadline_ns(table))]

    @property
    def _since(self) -> int:
        return max(self._live.step_at, self._live.joined_at)

    def _duty_to_take_over(self) -> Duty:
        table, since = self._live.table, max(self._since, self._monitor.last_work_ns)
        ready = min(ready_at(table, "may", host, since) for host in _now(table).able)
        return Duty(frozenset(table.run.ensemble), ready, FOREVER, lease_of(table).failover_deadline_ns)

    def _answer(self, run: RunOp, now_ns: int) -> str:
        table, step_at = self._live.table, self._live.step_at
        if any(fault.steps[-1].answer is None for fault in table.faults):
            return ""
        if _awaits_store(table):
            duty = Duty(_now(table).store, step_at, FOREVER, run.boot_deadline_ns + run.convergence_ns)
            return "" if clock_runs(table, duty, now_ns) else DEADLINE_PASSED
        outcome = CONVERGED if self._has_taken_turns(table) else self._await_candidates(table, now_ns)
        if outcome == CONVERGED and self._unready and not table.faults_at(LAST):
            if now_ns - step_at < lease_of(table).failover_deadline_ns:
                return ""
            self._monitor.log(f"`ready` still fails on {join_with_and(sorted(self._unready))}; continuing")
        return outcome

    def _has_taken_turns(self, table: Table) -> bool:
        leads, needed_ns = self._leads, (UNNOTICED if table.faults_at(LAST) else STABLE) * lease_of(table).duration_ns
        return len(leads) == QUICK_TURNS and leads[0] > self._since and leads[-1] - self._since >= needed_ns

    def _await_candidates(self, table: Table, now_ns: int) -> str:
        """Rules 2 to 6."""
        lease, working, able = lease_of(table), self._monitor.leaderships(), _now(table).able
        self._zombies &= {one[:2] for one in working}
        holders = [one for one in working if one[:2] not in self._zombies]
        expiry_ns = PAST_DEADLINE * lease.duration_ns + lease.tolerance_ns + MARGIN_NS
        if len(holders) > 1:
            return self._await_overlap(table, holders, now_ns)
        if not able:
            return "" if holders and now_ns - self._live.step_at < expiry_ns else CONVERGED
        if holders and holders[0].host in able:
            return CONVERGED if self._is_steady(table, holders[0]) else ""
        if working:
            is_over = now_ns - self._since >= max(_fast_deadline_ns(table), expiry_ns)
        elif "failover" in table.run.unchecked and table.faults_at(LAST) and self._live.phase not in RECOVERY_PHASES:
            is_over = now_ns - self._since >= UNENFORCED_WAIT * lease.duration_ns
        else:
            is_over = not clock_runs(table, self._duty_to_take_over(), now_ns - MARGIN_NS)
        if is_over:
            self._zombies.clear()
        return DEADLINE_PASSED if is_over else ""

    def _await_overlap(self, table: Table, holders: Sequence[OngoingLeadership], now_ns: int) -> str:
        """Rule 2.  Without a store, and for what a probe sees, more than the grace is excused."""
        lease, (newest, *older) = lease_of(table), holders
        allowance_ns = lease.tail_ns + (table.run.boot_ns if lease.probed else 0)
        if not table.run.voters:
            allowance_ns = max(allowance_ns, self._backoff_ns() + lease.failover_deadline_ns)
        needed_ns = lease.duration_ns if table.faults_at(LAST) else PAST_DEADLINE * allowance_ns + MARGIN_NS
        needed_ns += 2 * max(one.pace_ns for one in holders) + PAST_DEADLINE * lease.tolerance_ns
        if now_ns - max(self._live.step_at, newest.since_ns) < needed_ns:
            return ""
        if not table.faults_at(LAST):
            self._zombies |= {one[:2] for one in older}
        return DEADLINE_PASSED

    def _is_steady(self, table: Table, holder: OngoingLeadership) -> bool:
        """Rule 4.  It counts to the latest act: a candidate that has just gone silent is not steady."""
        run, lease_ns = table.run, lease_of(table).duration_ns
        if self._first_turn_at < self._since:
            self._first_turn_at = holder.last_ns
        if holder.since_ns - self._first_turn_at >= TURNS * lease_ns:
            return True
        sat_out = [fault for fault in table.faults if holder.since_ns < fault.since]
        needed_ns = STABLE * lease_ns
        if _targets(fault for fault in sat_out if fault.until >= table.faults[-1].since) & {holder.host, *run.voters}:
            needed_ns = max(lease_ns, min(_fast_deadline_ns(table), UNNOTICED * lease_ns))
        started_at = max((op.time for op in table.ops("started") if op.process in run.candidates), default=0)
        booted_at = min(started_at, self._since + RESTART_NS) + (self._boot_ns or 0)
        steady_at = max(self._since, holder.since_ns) + needed_ns
        return holder.last_ns >= max(steady_at, booted_at, *map(_silent_until, table.faults if sat_out else ()))


@derived
def _now(table: Table) -> Access:
    """Without a store, a cut leaves both sides able.  The side that a fault is aimed at is then meant to lose."""
    now = at_best(table.run, conditions(table, "may").at(LAST))
    return now if table.run.voters else now._replace(able=now.able - _targets(table.faults_at(LAST)))


def _awaits_store(table: Table) -> bool:
    """Rule 1."""
    store, has_followers = _now(table).store, "convergence" not in table.run.unchecked
    led = (hosts for leader, hosts in parties(table, "may").at(LAST) if leader in store)
    return bool(store) and not any(store <= hosts or not has_followers for hosts in led)


def _targets(faults: Iterable[Fault]) -> Hosts:
    return frozenset(host for fault in faults for host in fault.value.targets or fault.value.hosts)


def _silent_until(fault: Fault) -> float:
    """Until when, in ns, the hosts have said that TCP will not retransmit after this fault."""
    evidence = (fault.stopped.value.evidence if fault.stopped else None) or {}
    silences_ms: list[float] = [ms for own in evidence.values() for ms in own.get("silent_ms", {}).values()]
    return fault.until + min(max(silences_ms) * 1e6, BACKOFF_MAX_NS) if silences_ms else 0


def _fast_deadline_ns(table: Table) -> int:
    """The bound for the lease in force.  In a fast run, that of the terms is the user's own."""
    return (table.run.at_fast_deadlines().lease or lease_of(table)).failover_deadline_ns
