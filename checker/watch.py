"""Decides during a run whether the cluster has converged after the latest step of the nemesis.

The model (docs/schedules.md, "Conditions").  The watch makes a table of the recent ops, as if nothing would ever change
again, and reads the mild waits of the promises from it.  It ends waits, and judges nothing: the verdict comes from the
whole history.

A wait goes on while the clock of a bound runs in any group: a healthy majority has not converged, a leader leads
without a quorum, or a server boots or has yet to rejoin after a data fault.  Or a majority that has a leader has not
acknowledged a write: none at all although clients have tried, or in a recovery phase none lately.
A wait also goes on while a change of members is undecided, for the bound of `convergence` since the last step.
Each clock runs to 4/3 of its bound, so that a violation can be proved.  Excuses
stop it, as they do for the promise.  Then the wait ends as `CONVERGED` when every group has been stable:

1.  for a third of `detect_s` since the last step, and since a server last took a role;
2.  for 1.2 times `detect_s` instead, if a fault has just started and the leader is still the same: the failure detector
    may be about to fire.  Likewise in full recovery, after which nobody is watching;
3.  until a client's write was acknowledged after the last step and under the new leader, or for `WRITE_WAIT_NS`;
4.  in a recovery phase, until `convergence` has seen that recovery;
5.  with a primary, until its replicas have followed for `settle_s`, and one that may have diverged has had its chance;
6.  until the application's client, if it has ever written, has done so again.  It gets its bound only once in a run.

A group without a healthy majority needs no leader, so it is stable.  If it only has poor links, it first gets
`SLOW_ELECTION` to elect one all the same.  Beside something gray, any leader will do.
A group is not stable while the state of a healthy voter is `assumed`: one that hangs has answered nothing.
Otherwise the wait ends as `DEADLINE_PASSED`.  It always ends: at the latest after the bound for booting and four times
the longer of the other two.  The allowance for wrong names (`checker.facts.dns`) comes on top of all these times.

In a fast run the bounds are those of the user's own settings (`checker.fast_runs`).  The cluster `is_late` from when a
clock passes its fast bound until that clock stops or runs out.  No fault starts or stops meanwhile.

Example: the leader is cut off, `detect_s` is 1.5 s, and the bound for stepping down is 4 s.

    0.0 s cut    1.2 s new leader    1.3 s a write    1.4 s the old leader steps down    1.7 s  CONVERGED
    0.0 s cut    1.2 s new leader    1.3 s a write    the old leader goes on             5.3 s  BOUND
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator
from typing import Final

from onethrone.checker import application
from onethrone.checker.facts import dns
from onethrone.checker.facts.conditions import certain_majority, conditions, converged, parties
from onethrone.checker.facts.fact import EFFECTS
from onethrone.checker.facts.intervals import FOREVER, Intervals
from onethrone.checker.facts.live import LiveTable
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.guarantees import availability, convergence, stepping_down
from onethrone.checker.guarantees.convergence import RECOVERY_PHASES
from onethrone.checker.history import Op
from onethrone.checker.schema import RunOp
from onethrone.checker.waits import Duty, Wait, mild_waits

CONVERGED: Final = "converged"
DEADLINE_PASSED: Final = "bound"

PAST_DEADLINE: Final = 4 / 3
"""How long a clock runs, as a multiple of its bound.  The rest is for clock errors and late reports."""
STABLE: Final = 1 / 3
DETECTED: Final = 1.2
"""The times of rules 1 and 2, as multiples of `detect_s`."""
UNENFORCED_WAIT: Final = 2
"""A brief wait for a leader that the system does not promise, as a multiple of `detect_s`."""
SLOW_ELECTION: Final = 4
"""The same for a leader that nobody can promise, since the links are slow or lossy."""
WRITE_WAIT_NS: Final = 2_500_000_000
"""Longer than a client waits for a server that does not answer."""
IN_FLIGHT_NS: Final = 50_000_000
"""How long an acknowledgement may take to reach its client."""
LAST: Final = FOREVER - 1
"""An instant after all ops so far, whatever their clock errors."""


def longest_clock_ns(run: RunOp) -> int:
    """How long the clock of `convergence` or of a claimed `stepping-down` may run, whichever is longer."""
    return round(
        PAST_DEADLINE * max(run.convergence_ns, 0 if "stepping-down" in run.unchecked else run.stepping_down_ns)
    )


def longest_wait_ns(run: RunOp) -> float:
    """How long a wait may last, whatever excuses there are."""
    return PAST_DEADLINE * run.boot_deadline_ns + 3 * longest_clock_ns(run)


class Watch(ABC):
    """`feed` it the ops of a run as they are recorded, from the op `run` on, and ask for the `outcome`.

    Each kind of election adds its rules: `ConvergenceWatch` those above, and `checker.leases.watch` those of a lease.
    """

    memory_ns = 0
    """For how long the past matters once a wait has converged."""

    def __init__(self) -> None:
        self._live = LiveTable()
        self._waiting_ns: int | None = None
        """When the current wait began."""

    def feed(self, ops: Iterable[Op]) -> None:
        """Takes the next ops of the history, with their values as they were recorded.  It does not change them."""
        self._live.extend(ops)

    def outcome(self, now_ns: int) -> str:
        """Returns `CONVERGED` or `DEADLINE_PASSED` if a wait is over at this time of the run; otherwise "".

        A wait begins with the first call after the last one's end.
        """
        if (run := self._live.run) is None:
            return ""
        waiting_ns = now_ns if self._waiting_ns is None else self._waiting_ns
        if self._live.is_malformed:
            outcome = DEADLINE_PASSED if now_ns - self._live.step_at > longest_clock_ns(run) else ""
        elif self._has_waited_too_long(run, max(waiting_ns, self._live.step_at), now_ns):
            outcome = DEADLINE_PASSED
        else:
            outcome = self._answer(run, now_ns)
        self._waiting_ns = None if outcome else waiting_ns
        if outcome == CONVERGED:
            self._live.forget_past(self.memory_ns)
        return outcome

    def is_late(self, now_ns: int) -> bool:
        """Whether a fast run has missed a fast bound, and the faults have to stay as they are until the user's own."""
        live, run = self._live, self._live.run
        if run is None or run.fast_deadlines is None or live.is_malformed:
            return False
        if self._has_waited_too_long(run, live.step_at, now_ns):
            return False
        return any(
            has_missed(group, duty._replace(deadline_ns=fast_ns), now_ns) and clock_runs(group, duty, now_ns)
            for group, duty, fast_ns in self._open_duties(run, now_ns)
        )

    def _has_waited_too_long(self, run: RunOp, since_ns: int, now_ns: int) -> bool:
        if (over_ns := now_ns - since_ns - self._longest_wait_ns(run)) <= 0:
            return False
        return over_ns > dns.allowances(self._live.table, frozenset(run.ensemble)).within(since_ns, now_ns).length_ns

    @abstractmethod
    def describe_deadline(self) -> str:
        """Returns what is still wrong, for a wait that has just ended as `DEADLINE_PASSED`."""

    @abstractmethod
    def _answer(self, run: RunOp, now_ns: int) -> str:
        """The `outcome`, by the rules."""

    @abstractmethod
    def _open_duties(self, run: RunOp, now_ns: int) -> list[tuple[Table, Duty, int]]:
        """The claimed duties that are not met now, each with its table, and its fast bound."""

    @abstractmethod
    def _longest_wait_ns(self, run: RunOp) -> float:
        """How long a wait may last, whatever the rules say."""


class ConvergenceWatch(Watch):
    """The rules for servers that elect a leader among themselves.

    Args:
        detect_s: How long the system takes to notice that a peer is gone.
        lag_s: How long after a step the reports that precede it may still arrive.
    """

    def __init__(self, detect_s: float, lag_s: float = 0.0) -> None:
        super().__init__()
        self._detect_ns = round(detect_s * 1e9)
        self._lag_ns = round(lag_s * 1e9)
        self._stayed_leaderless = False
        """Whether a wait for a leader has run to the bound."""
        self._missed_reconnect_deadline = False
        """Whether a wait for the application's client has."""

    def describe_deadline(self) -> str:
        """The verdict has the details."""
        return "the cluster did not recover in time"

    def _longest_wait_ns(self, run: RunOp) -> float:
        more_ns = PAST_DEADLINE * application.deadline_ns(run) if self._live.application_write else 0
        return longest_wait_ns(run) + more_ns

    def _open_duties(self, run: RunOp, now_ns: int) -> list[tuple[Table, Duty, int]]:
        live = self._live
        is_trying = now_ns - max(live.tried_at.values(), default=-FOREVER) <= 2 * run.client_timeout_ns
        duties = [(group, *pair) for group in live.table.groups.values() for pair in _duties(group)]
        if is_trying and live.written_at > -FOREVER and (duty := self._duty_to_write()):
            duties.append((live.table.written, duty, availability.deadline_ns(run.at_fast_deadlines())))
        return duties

    def _is_too_early(self, run: RunOp, now_ns: int) -> bool:
        """Whether the wait goes on whatever the table says, so that none has to be made."""
        live = self._live
        may_give_up = now_ns - live.step_at >= min(
            UNENFORCED_WAIT * self._detect_ns, run.at_fast_deadlines().convergence_ns
        )
        if "convergence" not in run.unchecked:
            may_give_up = now_ns - live.step_at >= run.convergence_ns
        return now_ns - live.step_at < self._lag_ns or not (may_give_up or self._is_calm(now_ns))

    def _is_calm(self, now_ns: int) -> bool:
        """Rules 1 and 2."""
        live = self._live
        is_unnoticed = live.elected_at < live.fault_started_at
        share = DETECTED if is_unnoticed or live.phase == "everyone" else STABLE
        return now_ns - max(live.step_at, live.joined_at) >= share * self._detect_ns

    def _answer(self, run: RunOp, now_ns: int) -> str:
        if self._is_too_early(run, now_ns):
            return ""
        live, table = self._live, self._live.table
        groups, (unanswered, is_changing) = list(table.groups.values()), _unfinished(table)
        if unanswered or (is_changing and now_ns - live.step_at < PAST_DEADLINE * run.convergence_ns):
            return ""
        duties = [(group, duty) for group in groups for duty, _ in _duties(group)]
        if (duty := self._duty_to_write()) and self._owes_write(run, duty, now_ns):
            duties.append((table.written, duty))
        boots = [boot.after(round(PAST_DEADLINE * run.boot_deadline_ns)) for group in groups for boot in _boots(group)]
        is_joining = now_ns < max([_replicas_settle_at(table), *boots])
        if is_joining or any(clock_runs(group, duty, now_ns) for group, duty in duties):
            return ""
        if self._has_stayed_stable(groups, now_ns):
            awaits_reconnect = not duties and self._awaits_application(run, now_ns)
            return "" if awaits_reconnect else DEADLINE_PASSED if duties or boots or is_changing else CONVERGED
        is_enforced = "convergence" not in run.unchecked
        quiet_ns = now_ns - max([live.step_at, *map(_booted_at, groups)])
        deadlines = run if is_enforced else run.at_fast_deadlines()
        deadline_ns = max(
            convergence.deadline_ns(deadlines, certain_majority(group).at(LAST)) for group in groups or [table]
        )
        if quiet_ns >= round(PAST_DEADLINE * deadline_ns):
            self._stayed_leaderless = True
            return DEADLINE_PASSED
        may_rest = (
            not is_enforced and quiet_ns >= UNENFORCED_WAIT * self._detect_ns and self._may_rest_leaderless(table)
        )
        return DEADLINE_PASSED if may_rest else ""

    def _has_stayed_stable(self, groups: list[Table], now_ns: int) -> bool:
        live = self._live
        if not self._is_calm(now_ns) or not all(_is_stable(group) and not _is_assumed(group) for group in groups):
            return False
        if now_ns - live.step_at < SLOW_ELECTION * self._detect_ns and any(map(_may_elect_slowly, groups)):
            return False
        is_unwritten = live.tried_at and live.written_at < self._changed_at() and _has_leader(live.table.written)
        return not is_unwritten or now_ns - max(live.step_at, live.joined_at) >= WRITE_WAIT_NS

    def _awaits_application(self, run: RunOp, now_ns: int) -> bool:
        """Rule 6."""
        last, table = self._live.application_write, self._live.table.written
        if (
            last is None
            or last.time >= self._changed_at()
            or self._missed_reconnect_deadline
            or "availability" in run.unchecked
        ):
            return False
        for duty in application.certain_duties(table, str(last.via)):
            if duty.until == FOREVER:
                self._missed_reconnect_deadline = not clock_runs(
                    table, duty._replace(since=max(duty.since, last.time)), now_ns
                )
                return not self._missed_reconnect_deadline
        return False

    def _changed_at(self) -> int:
        """From when a write shows that the cluster serves as it is now.  One that was in flight at a step does not."""
        return max(self._live.elected_at, self._live.step_at + IN_FLIGHT_NS)

    def _may_rest_leaderless(self, table: Table) -> bool:
        """Whether a brief wait will do.  Some systems promise no leader, and elect one only for a failover.

        That holds between faults.  Without clients, it holds everywhere once the report has one full wait to show.
        """
        if any(map(_is_assumed, table.groups.values())):
            return False
        is_between_faults = LAST not in table.when(*EFFECTS).may and self._live.phase not in RECOVERY_PHASES
        return is_between_faults or (self._stayed_leaderless and not self._live.tried_at)

    def _duty_to_write(self) -> Duty | None:
        """The duty of a majority that has a leader.  The table may lack the latest writes."""
        live = self._live
        if not live.tried_at or (duty := _duty_to_serve(live.table.written)) is None:
            return None
        return duty._replace(met=Intervals([(-FOREVER, live.written_at)]))

    def _owes_write(self, run: RunOp, duty: Duty, now_ns: int) -> bool:
        live = self._live
        if run.workload and max(live.tried_at.values()) <= live.written_at:  # it may not write again for long
            return False
        if live.phase in RECOVERY_PHASES:
            return live.written_at < max(duty.since, now_ns - availability.recent_ns(run) // 2)
        tried = (server for server, time in live.tried_at.items() if time >= max(duty.since, live.written_at))
        return -FOREVER < live.written_at < duty.since + IN_FLIGHT_NS and any(
            availability.must_serve(live.table.written, server, LAST) for server in tried
        )


# ---- what the table says about the present ---------------------------------------------------------------------------


def _open_waits(table: Table, duty: Duty, now_ns: int) -> Iterator[Wait]:
    """The mild waits since the duty was last met."""
    for since, until in duty.met.gaps(duty.since, duty.until)[-1:]:
        if until == FOREVER:
            yield from mild_waits(table, duty._replace(since=since), now_ns)


def has_missed(table: Table, duty: Duty, now_ns: int) -> bool:
    """Whether a duty that is not met now has exceeded its bound."""
    return any(wait.overdue_at < now_ns for wait in _open_waits(table, duty, now_ns))


def clock_runs(table: Table, duty: Duty, now_ns: int) -> bool:
    """Whether the hosts still have time for a duty that is not met now."""
    return not has_missed(table, duty._replace(deadline_ns=round(PAST_DEADLINE * duty.deadline_ns)), now_ns)


@derived
def _duties(table: Table) -> list[tuple[Duty, int]]:
    """The claimed duties that are not met now, each with its fast bound.  No witness prolongs one."""
    run, fast, duties = table.run, table.run.at_fast_deadlines(), []
    if "convergence" not in run.unchecked:
        duties += [(duty, fast.convergence_ns) for duty in convergence.mild_duties(table)]
    if "stepping-down" not in run.unchecked:
        duties += [(duty, fast.stepping_down_ns) for duty in stepping_down.mild_duties(table)]
    return [
        (duty._replace(uncertainties=()), ns) for duty, ns in duties if duty.until == FOREVER and LAST not in duty.met
    ]


@derived
def _duty_to_serve(table: Table) -> Duty | None:
    if "availability" in table.run.unchecked or not _has_leader(table):
        return None
    return next((duty for _, duty in availability.certain_duties(table) if duty.until == FOREVER), None)


@derived
def _unfinished(table: Table) -> tuple[bool, bool]:
    """Whether the nemesis awaits an answer, and whether members are changing.

    A procedure may be waiting for the end of the very fault that is held, so it gets no more time than a change.
    """
    unanswered = {fault.name for fault in table.faults if fault.steps[-1].answer is None}
    procedures = {op.value.fault for op in table.ops("reconfigure")}
    return bool(unanswered - procedures), bool(unanswered & procedures) or LAST in table.when("changing").may


@derived
def _boots(table: Table) -> list[Intervals]:
    """For each server that boots, or has yet to rejoin with changed data while no fault is active: since when."""
    if "convergence" in table.run.unchecked:
        return []
    hosts = [host for host in table.hosts("booting", LAST) if table.group is None or host in table.run.voters]
    times = [boot for host in hosts for boot in convergence.boots(table, host)]
    for host in table.hosts("recovering", LAST):
        repairs = Intervals((op.time, op.time + 1) for op in table.by_host("repaired")[host])
        free = table.when("recovering", of=host).may - table.when(*EFFECTS).may - repairs
        times.append(Intervals(free.overlapping(LAST, FOREVER)) - table.when("outsider", of=host).may)
    return [boot for boot in times if LAST in boot]


@derived
def _replicas_settle_at(table: Table) -> int:
    """Applies rule 5.  A member gets one bound without a fault to show that it has not diverged."""
    caught_up = [since for _, extent in table.rows("caught-up") for since, _ in extent.may.overlapping(LAST, FOREVER)]
    spans = (Intervals(extent.may.overlapping(LAST, FOREVER)) for _, extent in table.rows("diverged"))
    free = [times - table.when(*EFFECTS).may for times in spans]
    return max([0, *caught_up, *(times.after(table.run.convergence_ns) for times in free if LAST in times)])


@derived
def _booted_at(table: Table) -> int:
    ends = (until for _, extent in table.rows("booting", "recovering") for _, until in extent.recorded)
    return max((until for until in ends if until < FOREVER), default=0)


def _has_leader(table: Table) -> bool:
    return bool(conditions(table, "sure").at(LAST).leaders(parties(table, "may").at(LAST)))


def _may_elect_slowly(table: Table) -> bool:
    """Whether the group has no leader, and would have a healthy majority with better links."""
    now = conditions(table, "sure").at(LAST)
    return bool(now.without(fact for fact in now.facts if fact.kind == "degraded").majority) and not _has_leader(table)


def _is_assumed(table: Table) -> bool:
    """Whether a healthy voter has stopped showing its state."""
    return not conditions(table, "may").at(LAST).healthy.isdisjoint(table.hosts("assumed", LAST))


@derived
def _is_stable(table: Table) -> bool:
    """Whether the group has a leader now, or needs none."""
    majority, phase = certain_majority(table).at(LAST), table.phases.at(LAST)
    if "convergence" in table.run.unchecked or (majority and majority.gray):
        return _has_leader(table)
    if phase in RECOVERY_PHASES and not convergence.has_recovered(table, phase):
        return False
    if majority:
        return LAST in converged(table, "sure", "may")
    return _has_leader(table) or conditions(table, "sure").at(LAST).expected is None
