"""Promise `convergence`: a healthy majority has one established leader within a stated bound.

The rule (docs/judging.md, "convergence").  The *healthy majority* M (`ClusterState.majority`) is a quorum of healthy
voters that all reach each other, while every other voter is down, paused, or cut from all of M in both directions.  M
has *converged* when one member is the established leader, in broadcast, and every other member follows it in its epoch.
M must never be without such a leader for longer than the bound.  This is the liveness that ZAB and Raft promise to a
connected majority (sections 2 and 5.6 of the Raft paper), with a deadline:

    window:        |------------ M = {n1,n2,n3} has to have a leader -------|
    converged:             |====================|             |============|
    without:       |<-- a->|                    |<---- b ---->|                  a <= bound and b <= bound

A *window* is an unbroken time with the same M.  A step of the nemesis that fails does not break it.  A window that ends
before its bound, and without convergence, tests nothing and is counted as `short`.

A leadership is *brief* if it ends within the time of failure detection, no write is acknowledged in that time, and
neither a fault nor the end of the run or of the window cuts it short.  It stops the clock, and does not end the wait.

Time does not count against M while a member's host is starved (`checker.excuses`), or while a witness contradicts the
reports (`checker.cross_check`).  The absence of a violation does not make M valid: `checker.time_account` decides that.

Clock errors: a window opens at `ClusterState.settled`.  M *may have converged* while the `RoleInterval`s of its members
allow it.  Only the rest of the window counts as time without a leader, so no clock error can lengthen it.  A report may
be about a time that has already passed when it is sorted in, and may even have ended a window before the op that closed
it.  So stretches are judged two minutes (`SETTLED_NS`) later.

A small fault changes nothing but the bound, which grows by what it can add (`checker.fault_sizes`).  It also grows
after a name was wrong (`checker.wrong_names`).  Beside a gray member or link there is no such M.  Those windows are
judged here too, but belong to `gray-failures`.  So do those in which a removed server lingers beside M.

While a change of members is undecided, a member of M that may be no voter can lead, and need not follow.

The bound is the run's `bounds.convergence_s`.  In a history that does not state it (version 0.1) it is

    3 * init_limit * tick + sync_limit * tick + max_notification_interval + 1 s

The servers need `sync_limit` ticks to notice that an old leader or an old quorum is gone.  The longest pause between
two notifications of one LOOKING server follows; after it, each has every other one's vote.  Then come discovery,
its acknowledgement and that of NEWLEADER, each of which waits at most `init_limit` ticks before the attempt is given
up.  The last second is for finalizeWait (200 ms) and busy hosts.  An attempt that fails for one straggler is covered by
the same three waits.

A run ends with two recovery phases.  In majority recovery (phase `majority`) some healthy majority must be seen
converged, and in full recovery (phase `everyone`) all voters together.  That counts only while no step of the nemesis
is pending, after the last fault that starts in the phase, and, in full recovery, when no fault has any effect left.
Full recovery does not need a server that has not rejoined with the data that a fault left it (`ClusterState.absent`).
A state that is only `assumed` does not count, nor, in full recovery, that of a host that has been starved throughout.
Otherwise the run has not shown that the ensemble recovers, and the result is unknown.

Memory: the windows and the states (at most 200 of a server) of the last four minutes.
"""

from __future__ import annotations

from collections import deque
from typing import Any, Final, NamedTuple

from onethrone.checker.cluster_state import ClusterState, ServerStates
from onethrone.checker.cross_check import Naming, SuspectedViolation, find_namings
from onethrone.checker.excuses import Excuse
from onethrone.checker.failovers import FailoverCounter
from onethrone.checker.gray_faults import describe, with_gray
from onethrone.checker.history import Op
from onethrone.checker.intervals import FOREVER, LeaderRef, Overlap, RoleInterval, joined, may_follow
from onethrone.checker.majority import NO_MAJORITY
from onethrone.checker.name_outages import NameOutages
from onethrone.checker.plural import plural
from onethrone.checker.promises.interface import CLUSTER_CHANGES, Bound, Promise, Violations, ViolationType, by_number
from onethrone.checker.results import VIOLATIONS_MAX, Reason, Result, seconds, withdrawn
from onethrone.checker.schema import SORTED_TYPES, Reconfigure, RunOp
from onethrone.checker.time_account import FAILED_STEP_MAX_NS, OUTAGE_LABELS, SPANS_MAX, TimeAccount, overlaps
from onethrone.checker.wording import Phrases, PromiseSummary

RECOVERY_PHASES: Final = {
    "majority": "the run never showed majority recovery (a healthy majority with one leader while faults remain)",
    "everyone": "the run never showed full recovery (all voters with one leader after all faults ended)",
}
"""The two phases that end a run, each with the reason to give if no convergence was seen in it."""

SETTLED_NS = 120 * 1_000_000_000
"""An instant is judged this long afterwards.  A report that may be older still withdraws all violations."""

WINDOWS_MAX = 10_000
"""Maximum number of windows that wait for their judgement."""


def bound_ns(run: RunOp) -> int:
    """Returns the run's bound for convergence in nanoseconds: the stated one, or else the formula above."""
    if run.bounds.convergence_s is not None:
        return round(run.bounds.convergence_s * 1e9)
    settings = run.settings
    ticks = 3 * settings.init_limit + settings.sync_limit
    return (ticks * settings.tick_ms + settings.max_notification_interval_ms) * 1_000_000 + 1_000_000_000


ENDED, RECOVERED = "until the history ended", "until one was elected"


class Snapshot(NamedTuple):
    """The servers and faults at `time`, in ns, when a stretch without a leader seemed to exceed the bound."""

    time: int
    servers: ServerStates
    faults: list[dict[str, Any]]


class Tally:
    """What the windows of one promise have shown."""

    def __init__(self) -> None:
        self.suspects: list[LeaderlessPeriod] = []
        self.overflow = 0
        """Suspects beyond those that are kept."""
        self.windows = 0
        self.short = 0
        """Windows that ended before their bound, without convergence."""
        self.proving = 0
        """Windows in which the majority may have converged, or seemed to miss the bound."""
        self.longest_ns = 0


class Window:
    """An unbroken time, from `start` in ns, in which the same majority must have a leader."""

    def __init__(self, cluster: ClusterState, majority: frozenset[str], start: int, op_index: int) -> None:
        self.majority = majority
        self.conditions = cluster.health.conditions
        self.voter_set = cluster.voter_set
        self.is_gray = cluster.majority is None
        self.gray = cluster.gray_faults()
        """The faults that have left something gray beside the majority so far, by name."""
        self.opened = start
        self.leaderless_since = start
        """The start, in ns, of the first stretch without a leader that has not been judged yet."""
        self.leaderless_op = op_index
        self.closed = FOREVER
        """The run time, in ns, at which it may have been over."""
        self.closed_reported = FOREVER
        """The run time, in ns, that the history had reached when it was closed."""
        self.closed_op: int | None = None
        self.snapshots: list[Snapshot] = []
        self.may_have_converged = False
        """Whether it may have converged at some time."""
        self.accused = False
        self.failed_steps: list[Excuse] = []
        self.brief: list[Excuse] = []
        """The brief leaderships since `leaderless_since`, as far as it has been judged."""
        self.events = -1
        """`ClusterState.events` when an `invoke` closed it; it goes on if that step fails."""

    @property
    def exempt(self) -> list[str]:
        """The members that need not follow, because they may be no voters."""
        undecided = self.conditions.undecided
        return self.voter_set.effects.hosts_in(undecided) if undecided else []

    def suffice(self, hosts: list[str]) -> bool:
        """Whether it is enough that these hosts are a leader and its followers."""
        return self.voter_set.are_quorum(hosts) if self.is_gray else self.majority <= {*hosts, *self.exempt}


class LeaderlessPeriod(SuspectedViolation):
    """A part of a window, longer than the bound, in which the majority cannot have converged."""

    def __init__(self, window: Window, until: int) -> None:
        super().__init__(window.majority, window.leaderless_since, until, [*window.failed_steps, *window.brief])
        self.brief, self._suffice = window.brief, window.suffice
        self.is_gray, self.gray = window.is_gray, list(window.gray.values())
        self.first_op = window.leaderless_op
        self.ops: list[int] = []
        self.faults: list[dict[str, Any]] = []
        self.ending = ""
        """What ended it, for the message."""
        self.description = ""
        """What the members were doing, for the message."""
        self.leaders = 0
        """How many members led when the bound expired."""
        self.intervals: dict[str, list[RoleInterval]] = {}
        """The reported roles of each member; only in a run that is cross-checked."""
        self.boots: dict[str, list[tuple[int, int]]] = {}
        """`TimeAccount.boots`, in such a run."""
        self.partners: dict[str, list[str]] | None = None
        """`VoterSet.partners` of a gray window, in such a run."""

    def contradicted_by_status(self, answer: Op) -> bool:
        """Whether the server claims a role, leader or epoch that none of its reports allows at that time."""
        role, leader_ref = answer.value["role"], (answer.value.get("leader"), answer.value.get("epoch"))
        return role in ("LEADING", "FOLLOWING") and not any(
            interval.leads is (role == "LEADING") and _same_leader(leader_ref, interval.leader_ref)
            for interval in self._intervals(str(answer.process), answer.earliest, answer.latest)
        )

    def contradicted_by_write(self, server: str, invoked: int, acknowledged: int) -> bool:
        """Whether, by the reports, the server had no leader among the members while the write was in progress."""
        if self.is_gray:  # some leader had a quorum, and that is all that was asked
            return True
        leaders = [
            interval
            for host in self.hosts
            for interval in self._intervals(host, invoked, acknowledged)
            if interval.leads
        ]
        own = self._intervals(server, invoked, acknowledged)
        return not any(may_follow(interval.leader_ref, lead.leader_ref) for interval in own for lead in leaders)

    def namings(self, cluster: ClusterState) -> list[Naming]:
        """Returns the reports of members that name a leader whom enough others may follow."""
        return find_namings(self, self.intervals, self.boots, self.partners, self._suffice, cluster.run)

    def _intervals(self, host: str, since: int, until: int) -> list[RoleInterval]:
        return [interval for interval in self.intervals[host] if interval.since <= until and interval.until >= since]


def _same_leader(one: LeaderRef, other: LeaderRef) -> bool:
    return all(a is None or b is None or a == b for a, b in zip(one, other, strict=True))


class Convergence:
    """Checks `convergence` for the group whose state is `cluster`."""

    op_types: tuple[type, ...] = SORTED_TYPES
    state_filter = CLUSTER_CHANGES

    def __init__(self, cluster: ClusterState) -> None:
        self.cluster = cluster
        self.bound_ns = bound_ns(cluster.run)
        self.account = TimeAccount(cluster, self.bound_ns)
        self.name_outages = NameOutages(cluster, self.bound_ns)
        self.failovers = FailoverCounter(cluster)
        self.stayed_leaderless = False
        """Whether full recovery has begun, and nobody has led since."""
        self.apart, self.gray = Tally(), Tally()
        """Of the windows of `convergence`, and of those of `gray-failures`."""
        self.window: Window | None = None
        self.closed: deque[Window] = deque()
        """Windows that are over and not judged yet."""
        self.recovered_phases: set[str] = set()
        """The recovery phases in which a majority was seen converged after the phase's last fault started."""
        self.imprecise_op: int | None = None
        """The index of a report that may be more than `SETTLED_NS` older than the ops sorted before it."""
        self._conditions = NO_MAJORITY
        self._starved = 0
        """The hosts whose starvation alone kept full recovery from being shown."""
        self._leaders_revision = -1
        self._converged = False
        """Whether the majority had converged at `_leaders_revision`."""
        self._converged_at = self._time_left_ns = 0
        """When it last converged, and how much of the bound was left then."""
        self._invoked_at: dict[str, int] = {}
        """When each fault that has no answer yet began to start, in ns."""
        self._interventions: deque[tuple[int, int]] = deque()
        """The times, in ns, in which the run may have ended a leadership: a fault started, or the phase `end`."""

    def feed(self, op: Op) -> None:
        """Processes the next op; see `Checker.feed`."""
        cluster = self.cluster
        self.account.feed(op)
        self.name_outages.update()
        begins_recovery = op.f == "phase" and cluster.fault_state.phase == "everyone"
        self.stayed_leaderless = (self.stayed_leaderless or begins_recovery) and not self.account.has_leader
        if op.f != "state":
            self._note_intervention(op)
        if self.recovered_phases and _disturbs(op):
            self.recovered_phases.discard(str(cluster.fault_state.phase))
        if op.time - (op.time_error or 0) < cluster.now:
            self._shorten_closed_windows(op)
        if cluster.due_snapshot is not None:
            if self.window is not None and len(self.window.snapshots) < VIOLATIONS_MAX:
                self.window.snapshots.append(Snapshot(op.time, *cluster.due_snapshot))
            cluster.due_snapshot = None
        if (
            self.window is not None
            and (op.f != "state" or op is cluster.joined)
            and cluster.may_precede_a_stop(op, self.window.opened)
        ):
            self._close(op)
            self._conditions = NO_MAJORITY
        if self._conditions != cluster.health.conditions or op.process == "nemesis":
            self._open_or_close(op)
        if cluster.now > cluster.next_review:
            cluster.next_review = cluster.now + SETTLED_NS
            self._judge_until(cluster.now - SETTLED_NS)
        if self.window is not None and (self._leaders_revision != cluster.leaders_revision or self._converged):
            self._watch(self.window, op)

    def _note_intervention(self, op: Op) -> None:
        if op.process == "nemesis" and op.value.step == "start":
            self.failovers.note_start(op)
            since = self._invoked_at.pop(op.value.fault, op.time)
            if self.cluster.fault_state.is_small(op.value.fault):
                return
            if op.type == "invoke":
                self._invoked_at[op.value.fault] = op.time
            elif op.type != "fail":
                self._interventions.append((since, op.time))
        elif op.process == "controller" and op.f == "phase" and op.value.phase == "end":
            self._interventions.append((op.time, op.time))

    def _is_brief(self, since: int, until: int) -> bool:
        """Whether a leadership in this time, in ns, is too brief to end a wait."""
        lasting_at = since + self.cluster.run.detection_ns
        return not (
            until >= lasting_at
            or self.cluster.writes.served(since, lasting_at)
            or any(start <= until and since <= end for start, end in self._interventions)
            or any(start <= until for start in self._invoked_at.values())
        )

    def _watch(self, window: Window, op: Op) -> None:
        """Notes whether the majority has converged, to schedule a snapshot and to track the recovery phases."""
        cluster = self.cluster
        if self._leaders_revision != cluster.leaders_revision:
            before, opened = self._converged, self._leaders_revision < 0
            self._leaders_revision = cluster.leaders_revision
            self._converged = self.account.has_leader if window.is_gray else self.account.converged
            if self._converged:
                if opened or not before:
                    due = cluster.snapshot_due
                    self._converged_at, self._time_left_ns = op.time, 0 if due == FOREVER else due - op.time
                cluster.snapshot_due = FOREVER
            elif before and not opened and self._time_left_ns and self._is_brief(self._converged_at, op.time):
                cluster.snapshot_due = op.latest + self._time_left_ns
            elif before or opened:
                since = window.leaderless_since if opened else op.latest
                cluster.snapshot_due = since + self.bound_ns
        if self._converged:
            self.failovers.note_converged()
        fault_state = cluster.fault_state
        if self._converged and fault_state.phase in RECOVERY_PHASES and not (fault_state.unanswered or window.is_gray):
            whole = len(window.majority) + cluster.absent.bit_count() == len(cluster.voters)
            whole = whole and not fault_state.possible and not cluster.members.membership.has_undecided
            if whole and fault_state.phase == "everyone":
                self._starved = cluster.health.members & fault_state.starvation.all_phase
                whole = not self._starved
            if (whole or fault_state.phase == "majority") and not cluster.any_assumed(window.majority):
                self.recovered_phases.add(str(fault_state.phase))

    def _shorten_closed_windows(self, op: Op) -> None:
        """Handles an op that may have happened before those that are sorted ahead of it."""
        cluster, host = self.cluster, str(op.process)
        if op.f in ("stored", "recovered", "members"):
            return
        if host not in cluster.voters and host not in cluster.members.all_voters:  # no other clock has a part in it
            return
        if cluster.now - op.earliest > SETTLED_NS:
            self.imprecise_op = op.index
            return
        if op.f == "state" and op is not cluster.joined:
            return
        earliest = cluster.earliest(op)
        for window in reversed(self.closed):
            if window.closed_reported <= earliest:
                break
            if earliest < window.closed and cluster.interrupts(op, window.majority):
                window.closed, window.closed_op = earliest, op.index

    def _open_or_close(self, op: Op) -> None:
        cluster = self.cluster
        if self._conditions == cluster.health.conditions:
            if self.window is not None and self.window.is_gray:
                self.window.gray |= cluster.gray_faults()
            return
        self._conditions, majority = cluster.health.conditions, cluster.majority or cluster.health.gray_majority
        if self.window is not None:
            self._close(op)
        if majority is not None:
            start = cluster.settled(op, majority)
            self.window = self._reopened(op, start) or Window(cluster, majority, start, op.index)
            self._tally(self.window).windows += not self.window.failed_steps
            self._leaders_revision = -1

    def _tally(self, window: Window) -> Tally:
        return self.gray if window.is_gray or window.conditions.lingering else self.apart

    def _reopened(self, op: Op, start: int) -> Window | None:
        """The last window, if only steps of the nemesis that failed have interrupted it."""
        if op.type != "fail" or not self.closed:
            return None
        window = self.closed[-1]
        if window.conditions != self._conditions or window.events != self.cluster.events:
            return None
        if self.cluster.now - window.closed > FAILED_STEP_MAX_NS or len(window.failed_steps) >= SPANS_MAX:
            return None
        window.failed_steps.append(Excuse(window.closed, start, False))
        window.closed = window.closed_reported = FOREVER
        return self.closed.pop()

    def _close(self, op: Op | None) -> None:
        """`op`: the one that closes the window; None if the history ends."""
        cluster, window = self.cluster, self.window
        assert window is not None
        window.closed, window.closed_op = (cluster.end, None) if op is None else (op.earliest, op.index)
        window.closed_reported = cluster.now
        window.events = cluster.events if op is not None and op.type == "invoke" else -1
        self.closed.append(window)
        self.window = None
        self.cluster.snapshot_due = FOREVER
        if len(self.closed) > WINDOWS_MAX:
            self._judge_window(self.closed.popleft())

    def _judge_until(self, time: int) -> None:
        """Judges what was before this time, in ns: no report changes it any more."""
        while self.closed and self.closed[0].closed <= time:
            self._judge_window(self.closed.popleft())
        if self.window is not None:
            self._judge_stretches(self.window, time)
        waiting = [*self.closed, *([self.window] if self.window is not None else [])]
        judged_until = min([time, *(window.leaderless_since for window in waiting)])
        self.cluster.intervals.forget(judged_until)
        while self._interventions and self._interventions[0][1] < judged_until:
            self._interventions.popleft()

    def _judge_stretches(self, window: Window, until: int) -> None:
        """Judges the stretches without a leader that ended before this time, in ns."""
        intervals = self.cluster.intervals
        window.leaderless_since = max(window.leaderless_since, intervals.dropped_until)
        window.brief = []
        ahead = min(window.closed, until + self.cluster.run.detection_ns)  # to see whether the last leader lasts
        for start, start_op, end, end_op in joined(self._leaderships(window, ahead)):
            if start > max(until, window.leaderless_since):
                break
            window.may_have_converged = True
            if window.leaderless_since < start and end < window.closed and self._is_brief(start, end):
                window.brief.append(Excuse(start, end, False))
                continue
            self._judge(window, start, start_op, RECOVERED)
            window.brief = []
            if min(end, until) >= window.leaderless_since:
                window.leaderless_since = min(end, until)
                if end <= until and end_op is not None:
                    window.leaderless_op = end_op

    def _leaderships(self, window: Window, until: int) -> list[Overlap]:
        intervals, voter_set = self.cluster.intervals, window.voter_set
        if not window.is_gray:
            return intervals.may_have_converged(window.majority, window.leaderless_since, until, window.exempt)
        partners = voter_set.partners(window.conditions)
        return intervals.may_have_been_led(partners, voter_set.are_quorum, window.leaderless_since, until)

    def _judge_window(self, window: Window) -> None:
        """Judges a window that is over."""
        self._judge_stretches(window, window.closed)
        self._judge(
            window, window.closed, window.closed_op, ENDED if window.closed_op is None else "until the majority changed"
        )
        if window.may_have_converged or window.accused:
            self._tally(window).proving += 1
        else:
            self._tally(window).short += 1

    def _judge(self, window: Window, now: int, op_index: int | None, ending: str) -> None:
        """Keeps the stretch without a leader that lasted until `now`, if it is longer than the bound."""
        cluster, tally = self.cluster, self._tally(window)
        until = min(now, cluster.bounds_end)
        if until - window.leaderless_since <= min(tally.longest_ns, self.bound_ns):
            return
        suspect = LeaderlessPeriod(window, until)
        waited_ns = max((wait.waited_ns for wait in suspect.waits(cluster, self.bound_ns)), default=0)
        if waited_ns <= suspect.grown(cluster, self.bound_ns):
            tally.longest_ns = max(tally.longest_ns, waited_ns)
            return
        window.accused = True
        if len(tally.suspects) >= SPANS_MAX:
            tally.overflow += 1
            return
        members = sorted(window.majority, key=cluster.run.sid)
        servers, suspect.faults = self._snapshot(window)
        suspect.ending = ending if until == now else ENDED
        voters = sorted(cluster.effects.hosts_in(window.voter_set.voters), key=cluster.run.sid)
        suspect.description = (
            servers.describe(voters) if window.is_gray else _describe_members(servers, members, window.exempt)
        )
        suspect.leaders = sum(host in members for host in servers.leading)
        suspect.ops = [window.leaderless_op, *(servers.state_ops[h] for h in members if h in servers.state_ops)]
        suspect.ops += [] if op_index is None else [op_index]
        if cluster.run.complete_reports is False:
            suspect.partners = window.voter_set.partners(window.conditions) if window.is_gray else None
            suspect.intervals = {host: list(cluster.intervals.by_host[host]) for host in suspect.partners or members}
            suspect.boots = self.account.boots
        tally.suspects.append(suspect)

    def _snapshot(self, window: Window) -> tuple[ServerStates, list[dict[str, Any]]]:
        """Returns the servers and faults during the latest stretch, or from the nearest snapshot."""
        later = [p for p in window.snapshots if window.leaderless_since < p.time]
        for snapshot in later[:1] or window.snapshots[-1:]:
            return snapshot.servers, snapshot.faults
        return self.cluster.snapshot(), self.cluster.active_faults()

    @property
    def violations(self) -> Violations:
        """The violations in the time that has been judged so far."""
        return self._violations(self.apart, PROMISE.name, NO_LEADER)

    def _violations(self, tally: Tally, promise: str, kind: ViolationType) -> Violations:
        cluster, violations = self.cluster, Violations(promise)
        for suspect in tally.suspects:
            members = sorted(suspect.hosts, key=cluster.run.sid)
            bound_ns = suspect.grown(cluster, self.bound_ns)
            for wait in suspect.waits(cluster, self.bound_ns):
                if wait.overdue_at is not None:
                    faults = with_gray(suspect.faults, suspect.gray, cluster.effects, wait.since, wait.overdue_at)
                    ending = suspect.ending if wait.until == suspect.until else "and longer"
                    brief = sum(wait.since <= led.since < wait.until for led in suspect.brief)
                    fell = f"{plural(brief, 'leader')} fell within {seconds(cluster.run.detection_ns)} s; "
                    beside = f"beside {describe(faults)}, " if tally is self.gray else ""
                    leader = "lasting leader" if brief else "leader" if suspect.is_gray else "common leader"
                    message = (
                        f"{beside}{', '.join(members)} had no {leader} "
                        f"for {seconds(wait.until - wait.since)} s "
                        f"({ending}; {wait.describe_bound(bound_ns)}; from op {suspect.first_op}): "
                        f"{fell if brief else ''}{suspect.description}"
                    )
                    numbers: dict[str, Any] = wait.numbers(bound_ns)
                    numbers["brief_leaders"] = brief or None
                    numbers["leaders"] = suspect.leaders or None
                    numbers["recovered_s"] = seconds(wait.until) if ending == RECOVERED else None
                    span = (wait.since, wait.until)
                    violations.add(kind, message, suspect.ops, members, faults, wait.overdue_at, span, **numbers)
        violations.count += tally.overflow if violations.listed else 0
        return violations

    def close(self) -> list[LeaderlessPeriod]:
        """Judges the remaining windows at the end of the history.  Returns the suspects, for cross-checking."""
        if self.window is not None:
            self._close(None)
        while self.closed:
            self._judge_window(self.closed.popleft())
        self.account.close(self.cluster.now)
        self.name_outages.update(is_over=True)
        return [*self.apart.suspects, *self.gray.suspects]

    def finish(self) -> Result:
        """Returns the result, after the last op."""
        self.close()
        account = self.account
        stats = {
            "failovers": self.failovers.count,
            **account.outage_stats(),
            "account_s": {state: seconds(total_ns) for state, total_ns in account.totals_ns.items()},
        }
        reasons = account.boot_reasons()
        if "everyone" not in self.recovered_phases and (hosts := self.cluster.effects.hosts_in(self._starved)):
            message = f"{', '.join(hosts)} ran short of CPU time throughout full recovery"
            reasons.append(Reason("starved", message, tuple(hosts)))
        reasons += [
            Reason("no-recovery", message)
            for phase, message in RECOVERY_PHASES.items()
            if phase not in self.recovered_phases
        ]
        untested = "no healthy majority lasted long enough to elect a leader"
        result = self.result(self.apart, PROMISE.name, NO_LEADER, untested, stats, reasons)
        result.name_outages = self.name_outages.outages()
        return result

    def result(
        self,
        tally: Tally,
        promise: str,
        kind: ViolationType,
        untested: str,
        more_stats: dict[str, Any],
        more_reasons: list[Reason],
    ) -> Result:
        """Returns the result of one promise's windows, after `close`.  `untested` is the reason if none tested it."""
        violations, reasons = self._violations(tally, promise, kind), [*self._doubts(tally), *more_reasons]
        waits = [wait.waited_ns for suspect in tally.suspects for wait in suspect.waits(self.cluster, self.bound_ns)]
        stats = {
            "bound_s": seconds(self.bound_ns),
            "windows": tally.windows,
            "proving": tally.proving,
            "short": tally.short,
            "longest_without_leader_s": seconds(max([tally.longest_ns, *waits])),
        }
        if self.imprecise_op is not None:
            message = f"op {self.imprecise_op} may be more than {seconds(SETTLED_NS)} s older than ops that precede it"
            reasons.append(cause := Reason("clock-error", message))
            reasons += [withdrawn(violation, cause) for violation in violations.listed]
            violations = Violations(promise)
        return violations.result(stats | more_stats, reasons, "" if tally.proving else untested)

    def _doubts(self, tally: Tally) -> list[Reason]:
        """Returns a reason for each long stretch that is neither a violation nor explained."""
        cluster, bound_ns, stretches = self.cluster, self.bound_ns, self.account.stretches
        cleared = [s for s in tally.suspects if all(wait.overdue_at is None for wait in s.waits(cluster, bound_ns))]
        reasons = [
            s.contradiction(cluster, f"by their reports, {_list_hosts(s.hosts)} had no common leader") for s in cleared
        ]
        suspected = [
            (suspect.since, suspect.until) for suspect in tally.suspects if suspect.witness or suspect not in cleared
        ]
        reasons += [
            stretch.reason_if_unexplained(cluster, bound_ns, f"{_list_hosts(stretch.hosts)} had no common leader")
            for stretch in stretches
            if stretch.is_gray is (tally is self.gray) and not overlaps(stretch, suspected)
        ]
        if tally.overflow or len(stretches) > SPANS_MAX:
            reasons.insert(0, Reason("too-many", f"only the first {SPANS_MAX} long stretches were judged"))
        return [reason for reason in reasons if reason is not None][:VIOLATIONS_MAX]


def _disturbs(op: Op) -> bool:
    """Whether a recovery has to be shown again after this op."""
    if op.type != "invoke":
        return op.f == "repaired"
    return type(op.value) is Reconfigure or op.value.step == "start"


def _list_hosts(hosts: frozenset[str]) -> str:
    return ", ".join(sorted(hosts))


def _describe_members(servers: ServerStates, members: list[str], exempt: list[str]) -> str:
    """Describes the members when the bound expired."""
    leaders = [host for host in servers.leading if host in members]
    if len(leaders) == 1:
        others = [host for host in members if host != leaders[0] and host not in exempt]
        non_followers = [host for host in others if not servers.follows(host, leaders[0])]
        states = servers.describe(non_followers)
        return f"{servers.describe(leaders)}, but {', '.join(non_followers)} did not follow it ({states})"
    head = "none of them leads" if not leaders else f"{len(leaders)} of them lead"
    return f"{head}: {servers.describe(members)}"


# ---- the declaration -------------------------------------------------------------------------------------------------


def _no_leader(of: Phrases) -> str:
    common = "common " if of.worst.numbers.get("leaders") else ""
    common = "lasting " if of.worst.numbers.get("brief_leaders") else common
    return f"No {common}{of.words.leader} for {of.duration} with a healthy majority"


def _held(summary: PromiseSummary) -> str:
    return (
        f"every healthy majority had a {summary.words.leader} within the bound of {summary.result.stats['bound_s']} s"
    )


def _went_without_leader(result: Result) -> bool:
    """A system that does not claim the promise may report no followers.  That alone does not break it."""
    stats = result.stats
    if "longest_boot_s" not in stats:  # it never had a leader
        return True
    return bool(max(stats["longest_boot_s"], stats["longest_leaderless_s"]) > stats["bound_s"])


NO_LEADER = ViolationType(
    code="no-leader",
    severity="medium",
    title="a healthy majority had no common leader",
    damage=_no_leader,
    rank=10,
    extent=by_number("duration_s"),
    data_fault_rule="outage",
)


PROMISE = Promise(
    name="convergence",
    statement="A majority that is up, not paused and fully connected agrees on a {leader} within the time bound.",
    category="liveness",
    check=Convergence,
    violation_types=(NO_LEADER,),
    needs=("standing leader",),
    rests_on="absence",
    bound=Bound("convergence_s", longest_stat="longest_without_leader_s"),
    is_broken_unclaimed=_went_without_leader,
    stat_labels={
        "bound_s": "time bound",
        "windows": "periods with a connected majority",
        "proving": "periods that tested it",
        "short": "periods too short to tell",
        "longest_without_leader_s": "longest wait that counted against the bound",
        **OUTAGE_LABELS,
        "led_s": "time with a leader",
        "waiting_s": "time waiting to agree",
        "faulted_s": "time in which faults left no majority",
        "excused_s": "time excused by slow hosts",
        "unobserved_s": "time not observed",
    },
    condition="no common {leader}",
    held=_held,
)
