"""Promise `availability`: a healthy majority acknowledges a write within the bound plus the clients' timeout.

The rule (docs/judging.md, "availability").  Roles are what servers say of themselves; this promise asks the clients.
A *window* is an unbroken time with the same healthy, fully connected majority (`GroupHealth.conditions`), whatever is
beside it.  A *gap* is a part of a window in which no server of the group acknowledged a write.

    window    |------------------------------------------------------------|
    writes      ok  ok  ok  x  x  x  x  x  x  x  x              x  x  ok  ok
    gap                   |<----------------------------------------->|
    judged                  |<---------------->|               |<-->|

Only the time in which clients kept trying accuses.  A *try* is a write or a connection that failed, through a server of
the majority that no fault had cut off from its clients; if followers may refuse clients, through its leader, which may
be a gray one outside it.  A time without a leader that another promise convicts is left to that one.  A long gap that
does not accuse is never valid.

Each recovery phase has to end with an acknowledged write.

Clients' ops are not sorted, and are too many to keep.  So the gaps come from `checker.write_log`, and the tries from a
second pass over the history, which only a long gap needs.

Memory: the long gaps, at most 1,000.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator
from operator import attrgetter
from typing import Any, Final, NamedTuple

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.excuses import Excuse, waits
from onethrone.checker.fault_sizes import TRIPS
from onethrone.checker.gray_faults import Gray, apply_limits, describe, with_gray
from onethrone.checker.history import Op, Process
from onethrone.checker.intervals import FOREVER
from onethrone.checker.majority import NO_MAJORITY, Conditions, GroupHealth
from onethrone.checker.name_outages import name_outage
from onethrone.checker.plural import plural
from onethrone.checker.promises import gray_failures
from onethrone.checker.promises.convergence import Convergence, bound_ns
from onethrone.checker.promises.interface import CLUSTER_CHANGES, Promise, Violations, ViolationType, by_number
from onethrone.checker.results import VIOLATIONS_MAX, Reason, Result, Violation, not_reported, seconds
from onethrone.checker.schema import SORTED_TYPES, FaultOp, Phase
from onethrone.checker.time_account import SPANS_MAX, WaitingStretch

RECOVERY_NAMES: Final = {"majority": "majority recovery", "everyone": "full recovery"}

RECENT_NS: Final = 2_000_000_000
"""A write this long before the end of a recovery phase counts, even if the clients' timeout is shorter."""

ERRORS_MAX: Final = 100
"""Maximum number of different errors that are counted in a gap."""
ERROR_CHARS: Final = 200
CHANGES_MAX: Final = 10_000
"""Maximum number of situations that are kept for a window.  No try counts after them."""

_since: Final = attrgetter("since")


class Situation(NamedTuple):
    """From `since` on, in ns, tries through the `servers`, a bit set, count.  The `faults` may be active."""

    since: int
    servers: int
    faults: list[dict[str, Any]]


class Try(NamedTuple):
    """A write or a connection that did not succeed, and the time in which its client waited, in ns."""

    since: int
    until: int
    op: Op
    """Its completion, or else its `invoke`."""
    stalled: bool
    """Whether its client overran the timeout by so much that it must have stood still."""


class ServingWindow:
    """An unbroken time with the same `conditions`.  With `NO_MAJORITY` they are in doubt; with None, nothing is due."""

    def __init__(self, conditions: Conditions | None, since: int) -> None:
        self.conditions = conditions
        self.connected = 0 if conditions is None else conditions.connected
        self.since = since
        self.until = FOREVER
        self.failed_steps: list[Excuse] = []
        self.situations: list[Situation] = []
        self.gray: dict[str, Gray] = {}
        """The faults that have left something gray beside the majority, by name."""

    def situation_at(self, time: int) -> Situation:
        """Returns the situation at this time, in ns."""
        return self.situations[max(0, bisect_right(self.situations, time, key=_since) - 1)]


class Gap:
    """A part of a window without an acknowledged write, in ns, and the tries that failed in it."""

    def __init__(self, window: ServingWindow, since: int, until: int) -> None:
        self.window = window
        self.since = since
        self.until = until
        self.runs: list[list[Try]] = []
        """The first and the last try of each time in which clients kept trying."""
        self.last_failure = -FOREVER
        """When the last try began that failed within it, including writes that cannot accuse."""
        self.errors: Counter[str] = Counter()
        self.error_ops: dict[str, int] = {}

    def add(self, attempt: Try, server: int, pause_ns: int) -> None:
        """Records a try through this server, a bit, if it began in the gap.  A longer pause than this ends a run."""
        if not self.since <= attempt.since < self.until:
            return
        window, error = self.window, (attempt.op.error or "")[:ERROR_CHARS]
        counts = window.connected and (
            server & window.situation_at(attempt.since).servers & window.situation_at(attempt.until).servers
        )
        if attempt.until <= self.until and (counts or attempt.op.f == "create"):
            self.last_failure = max(self.last_failure, attempt.since)
        if not counts or attempt.stalled:
            return
        if error and (error in self.errors or len(self.errors) < ERRORS_MAX):
            self.errors[error] += 1
            self.error_ops.setdefault(error, attempt.op.index)
        first = last = attempt
        position = bisect_right(self.runs, attempt.until + pause_ns, key=lambda run: run[0].since)
        while position and self.runs[position - 1][1].until + pause_ns >= attempt.since:
            position -= 1
            earlier, later = self.runs.pop(position)
            first = earlier if earlier.since <= first.since else first
            last = later if later.until > last.until else last
        self.runs.insert(position, [first, last])

    def describe_error(self) -> str:
        """Returns the most frequent error as the end of a message; or nothing."""
        return "".join(
            f"; clients got {error!r} ({plural(count, 'time')})" for error, count in self.errors.most_common(1)
        )


class Recovery:
    """A recovery phase, in ns, and the last window in it that had a majority."""

    def __init__(self, since: int) -> None:
        self.since = since
        self.until = FOREVER
        self.window: ServingWindow | None = None
        self.previous: ServingWindow | None = None
        """The window with a majority before that, in the same phase."""
        self.gap: Gap | None = None
        """The gap with which it ended, if it did."""
        self.served = False
        """Whether a write was acknowledged in the phase, before that gap."""


class Availability:
    """Checks `availability` for the group whose state is `cluster`.  Call `examine` before `finish`."""

    op_types: tuple[type, ...] = SORTED_TYPES
    state_filter = CLUSTER_CHANGES

    def __init__(self, cluster: ClusterState) -> None:
        self.cluster = cluster
        self.timeout_ns = cluster.run.client_timeout_ns
        self.bound_ns = bound_ns(cluster.run) + self.timeout_ns
        self.recent_ns = max(self.timeout_ns, RECENT_NS)
        """A recovery phase needs a write within this time of its end."""
        self.window = ServingWindow(None, -FOREVER)
        self.violations = Violations(PROMISE.name)
        self._gaps: list[Gap] = []
        """Those that are longer than the bound, in order."""
        self._longest_ns = 0
        self._recoveries: dict[str, Recovery] = {}
        self._recovery: Recovery | None = None
        self._cut_off: dict[str, int] = {}
        """By fault, the servers that it may keep clients from."""
        self._events = -1
        """`ClusterState.events` when an `invoke` interrupted the window; it goes on if that step fails."""
        self._follows_leaders = cluster.run.leader_reads
        self._health: GroupHealth | None = None
        self._convicted: list[Excuse] = []
        self._limited: list[Excuse] = []
        self._must_try = cluster.run.client_timeout_s is not None
        """Whether the clients try all the time.  Those of earlier versions did not record failed connections."""

    # ---- windows ----

    def feed(self, op: Op) -> None:
        """Processes the next op; see `Checker.feed`."""
        cluster, value = self.cluster, op.value
        if type(value) is FaultOp:
            self._note_fault(op, value)
        elif type(value) is Phase:
            self._note_phase(value.phase)
        elif cluster.health is self._health and not self._follows_leaders and self.window.until == FOREVER:
            return
        self._health = cluster.health
        conditions, servers = self._conditions()
        window = self.window
        if conditions != window.conditions or window.until != FOREVER:
            window = self._next_window(op, conditions)
        if not window.connected or window.until != FOREVER:
            return
        situations, faults = window.situations, cluster.active_faults()
        is_new = not situations or situations[-1].servers != servers or situations[-1].faults is not faults
        if is_new and len(situations) <= CHANGES_MAX:
            situations.append(Situation(cluster.now, servers if len(situations) < CHANGES_MAX else 0, faults))
        if cluster.health.gray_majority is not None or cluster.health.conditions.lingering:
            window.gray |= cluster.gray_faults()
        if self._recovery is not None and self._recovery.window is not window:
            self._recovery.previous, self._recovery.window = self._recovery.window, window

    def _note_fault(self, op: Op, value: FaultOp) -> None:
        if (op.type, value.step) in (("ok", "stop"), ("fail", "start")):
            self._cut_off.pop(value.fault, None)
        elif value.step == "start" and self._may_cut_off(value):
            down = self.cluster.effects.down  # earlier versions only show that such a fault has no effects
            self._cut_off[value.fault] = sum({down.get(host, 0) for host in value.hosts})
        self._follows_leaders = self.cluster.run.leader_reads or bool(self._cut_off)

    def _may_cut_off(self, value: FaultOp) -> bool:
        """Whether this fault may make the tries of clients fail.  A small one does not, if their timeout has room."""
        fault = self.cluster.fault_state.faults.get(value.fault)
        if fault is not None and fault.size is not None and round(TRIPS * fault.size.delay_s * 1e9) <= self.timeout_ns:
            return False
        return bool(value.cuts_clients) or not (self._must_try or value.effects_after)

    def _note_phase(self, phase: str) -> None:
        if self._recovery is not None:
            self._recovery.until, self._recovery = self.cluster.now, None
        if phase in RECOVERY_NAMES:
            self._recovery = self._recoveries[phase] = Recovery(self.cluster.now)

    def _conditions(self) -> tuple[Conditions | None, int]:
        """Returns the `ServingWindow.conditions` now, and the servers through which tries count."""
        cluster = self.cluster
        health, fault_state = cluster.health, cluster.fault_state
        servers = health.connected
        # Values go to all groups in turn, and a fault may leave the groups on other hosts without a majority.
        if fault_state.phase == "end" or (fault_state.possible and cluster.servers != cluster.effects.downs):
            return None, 0
        if not servers:
            return None if health.faulted else NO_MAJORITY, 0
        if self._follows_leaders:
            followed = sum(cluster.effects.down[host] for host, led in cluster.followers.items() if led & servers)
            leaders = servers & sum(cluster.effects.down[host] for host in cluster.followers)
            servers = leaders or followed if cluster.run.leader_reads else servers
            for hosts in self._cut_off.values():
                servers &= ~hosts
                if hosts & leaders:  # others may send their clients there; an old history only suggests the cut
                    return None if self._must_try else NO_MAJORITY, 0
        conditions = health.conditions  # clients must not lose their claim just because a change is tried
        if conditions.undecided:
            conditions = conditions._replace(undecided=0)
        return conditions, servers & cluster.voter_set.settled

    def _next_window(self, op: Op, conditions: Conditions | None) -> ServingWindow:
        """Returns the window after an op that changed the conditions, or that follows a pending step which did."""
        cluster, window = self.cluster, self.window
        if window.until == FOREVER:
            window.until = max(window.since, op.time)
            self._events = cluster.events if op.type == "invoke" and op.process == "nemesis" else -1
        if self._events == cluster.events and len(window.failed_steps) < SPANS_MAX:
            if conditions == window.conditions:
                window.failed_steps.append(Excuse(window.until, cluster.now, False))
                window.until = FOREVER
                return window
            if cluster.fault_state.unanswered:
                return window
        self._find_gaps(window)
        self.window = ServingWindow(conditions, cluster.now)
        return self.window

    def _find_gaps(self, window: ServingWindow) -> None:
        writes = self.cluster.writes
        if window.conditions is None or window.until - window.since <= min(self._longest_ns, self.bound_ns):
            return
        for load in writes.loads(window.since, min(window.until, self.cluster.horizon)):
            for since, until in writes.gaps(*load):
                if window.connected:
                    self._longest_ns = max(self._longest_ns, until - since)
                if until - since > self.bound_ns and len(self._gaps) <= SPANS_MAX:
                    self._gaps.append(Gap(window, since, until))

    # ---- the second pass ----

    def examine(self, ops: Iterable[Op], convergence: Convergence) -> None:
        """Finds the tries in the long gaps, and the violations.  Call it once, after the last op.

        Args:
            ops: The whole history again, in the order of the file.  It is read only if there is a long gap.
            convergence: The group's checker of that promise, after its cross-check.
        """
        cluster = self.cluster
        self.window.until = min(self.window.until, cluster.now)
        self._find_gaps(self.window)
        self._convicted, self._limited = _outages(convergence) if self._gaps else ([], [])
        endings = [gap for recovery in self._recoveries.values() if (gap := self._last_gap(recovery))]
        if cluster.writes.last == -FOREVER or not (self._gaps or endings):
            return
        pause_ns = max(self.timeout_ns, (self.bound_ns - self.timeout_ns) // 3)
        for attempt in failed_tries(ops, self.timeout_ns):
            position = bisect_right(self._gaps, attempt.since, key=_since)
            for gap in (*self._gaps[max(0, position - 1) : position], *endings):
                gap.add(attempt, cluster.effects.down.get(attempt.op.server or "", 0), pause_ns)
        for gap in self._gaps:
            for first, last in gap.runs:
                self._judge(gap, first, last)

    def _last_gap(self, recovery: Recovery) -> Gap | None:
        """Sets and returns `recovery.gap`: no write came shortly before its end, nor later in the same window."""
        window, writes = recovery.window, self.cluster.writes
        if window is None:
            return None
        loads = writes.loads(window.since, window.until)
        loads = [load for load in loads if load[0] < recovery.until]
        start, stop = loads[-1] if loads else (window.until, window.until)
        since = max(start, min(stop, recovery.until) - self.recent_ns)
        if not writes.served(since, stop):
            recovery.gap = Gap(window, since, stop)
            recovery.served = writes.served(max(start, min(since, recovery.since)), stop)
            if (previous := recovery.previous) is not None and _is_same_majority(previous, window):
                recovery.served |= writes.served(max(previous.since, recovery.since, stop - self.recent_ns), stop)
        return recovery.gap

    def _hosts(self, gap: Gap) -> list[str]:
        cluster = self.cluster
        return sorted(cluster.effects.hosts_in(gap.window.connected or cluster.voter_set.voters), key=cluster.run.sid)

    def _judge(self, gap: Gap, first: Try, last: Try) -> None:
        """Adds the violations in a run of tries.  Clock errors blur both ends of the window."""
        cluster, window, hosts = self.cluster, gap.window, self._hosts(gap)
        since = max(first.since, window.since + cluster.error_ns)
        until = min(last.until, gap.until, window.until - cluster.error_ns)
        limit_ns = cluster.fault_state.grown(self.bound_ns, hosts, since, until)
        starved = cluster.fault_state.starvation.excuses(hosts, since, until, cluster.error_ns)
        changes = [Excuse(time, time + 1, True) for time in cluster.members.invoked_within(since, until)]
        for wait in waits(since, until, [*starved, *changes, *window.failed_steps, *self._convicted], limit_ns):
            if wait.overdue_at is not None:
                ops = [first.op.index, last.op.index, *(gap.error_ops[error] for error, _ in gap.errors.most_common(1))]
                faults, span = window.situation_at(wait.overdue_at).faults, (wait.since, wait.until)
                faults = with_gray(faults, window.gray.values(), cluster.effects, wait.since, wait.overdue_at)
                beside = f" beside {describe(faults)}" if window.gray else ""
                numbers: dict[str, Any] = wait.numbers(limit_ns)
                message = (
                    f"{', '.join(hosts)} acknowledged no write for {seconds(wait.until - wait.since)} s{beside} "
                    f"({wait.describe_bound(limit_ns)}), although clients kept trying{gap.describe_error()}"
                )
                self.violations.add(NOT_SERVING, message, ops, hosts, faults, wait.overdue_at, span, **numbers)

    # ---- the result ----

    def finish(self) -> Result:
        """Returns the result, after `examine`."""
        cluster = self.cluster
        if not cluster.writes.loads(-FOREVER, FOREVER):
            return not_reported(PROMISE.name, "no client tried to write")
        if cluster.writes.last == -FOREVER:
            untested = "no write was acknowledged"  # which `durability` says, if it is judged
            reasons = [Reason("no-writes", untested)] if "durability" in cluster.run.unjudged else []
        else:
            doubts = [*self._doubts(), *self._missing_recoveries()]
            reasons = [reason for reason, counts in doubts if counts][:VIOLATIONS_MAX]
            untested = "" if reasons or not doubts else doubts[0][0].message
            if not doubts and not any(recovery.window for recovery in self._recoveries.values()):
                untested = "no recovery phase had a healthy majority"
        stats = {"bound_s": seconds(self.bound_ns), "longest_gap_s": seconds(self._longest_ns)}
        result = self.violations.result(stats, reasons, untested)
        result.name_outages = [outage for gap in self._gaps for outage in self._name_outage(gap)][:VIOLATIONS_MAX]
        return result

    def _name_outage(self, gap: Gap) -> list[Violation]:
        names, hosts, span = self.cluster.fault_state.names, self._hosts(gap), (gap.since, gap.until)
        faults = names.causes(hosts, *span) if names.allowed_ns(hosts, *span) else []
        return name_outage(PROMISE.name, NOT_SERVING.code, "no write succeeded", hosts, faults, span)

    def _doubts(self) -> Iterator[tuple[Reason, bool]]:
        """Yields a reason for each long gap that does not accuse, and whether it is more than untested."""
        cluster = self.cluster
        if len(self._gaps) > SPANS_MAX:
            yield Reason("too-many", f"only the first {SPANS_MAX} long gaps between writes were judged"), True
        for gap in self._gaps:
            if any(gap.since <= violation.time <= gap.until for violation in self.violations.listed):
                continue
            hosts = self._hosts(gap)
            stretch = WaitingStretch(frozenset(hosts), gap.since)
            stretch.until, stretch.pending = gap.until, gap.window.failed_steps
            stretch.has_changes = bool(cluster.members.invoked_within(gap.since, gap.until))
            stretch.brief = [outage._replace(restarts=False) for outage in self._limited]  # that time does not count
            if any(one.since < gap.until and gap.since < one.until for one in self._convicted):
                stretch.code, stretch.in_doubt = "leaderless", "it had no leader, which another promise reports"
            elif not gap.window.connected:
                stretch.in_doubt = "a fault was in doubt, or servers had crashed"
            elif len(gap.runs) != 1 or gap.runs[0][1].until - gap.runs[0][0].since <= self.bound_ns:
                stretch.code, stretch.in_doubt = "few-tries", "clients did not keep trying where a write had to succeed"
            reason = stretch.reason_if_unexplained(cluster, self.bound_ns, f"{', '.join(hosts)} acknowledged no write")
            if reason is not None:
                overdue = gap.last_failure > gap.since + self.bound_ns - self.timeout_ns
                reason = Reason(reason.code, reason.message + gap.describe_error(), reason.servers)
                yield reason, self._must_try or overdue

    def _missing_recoveries(self) -> Iterator[tuple[Reason, bool]]:
        """Like `_doubts`, for each recovery phase that did not end with a write."""
        for phase, recovery in self._recoveries.items():
            gap = recovery.gap
            failed = gap is not None and gap.last_failure > -FOREVER
            if gap is not None and (failed or not recovery.served):
                message = f"{RECOVERY_NAMES[phase]} did not end with an acknowledged write{gap.describe_error()}"
                yield Reason("no-recovery", message), self._must_try or failed


def _is_same_majority(one: ServingWindow, other: ServingWindow) -> bool:
    """Whether only a removed server came or went.  It may do that in the last instant of a phase."""
    lingers = any(window.conditions is not None and window.conditions.lingering for window in (one, other))
    return lingers and one.connected == other.connected


def _outages(convergence: Convergence) -> tuple[list[Excuse], list[Excuse]]:
    """Returns the times without a leader that break a promise, and those that a known limit covers."""
    suspects, gray = convergence.close(), gray_failures.judge(convergence)
    apply_limits(gray, convergence.cluster.run)

    def spans(violations: list[Violation]) -> list[Excuse]:
        outages = [one for one in suspects if any(one.since <= each.time <= one.until for each in violations)]
        return [Excuse(suspect.since, suspect.until, True) for suspect in outages]

    return spans([*convergence.violations.listed, *gray.violations]), spans(gray.known_limits)


def failed_tries(ops: Iterable[Op], timeout_ns: int) -> Iterator[Try]:
    """Yields the writes and connections of a validated history that did not succeed.  None lasts beyond the timeout."""
    invokes: dict[tuple[Process, int], Op] = {}
    for op in ops:
        if type(op.process) is not int or op.f not in ("create", "connect"):
            continue
        key = (op.process, op.value if op.f == "create" else -1)
        if op.type == "invoke":
            invokes[key] = op
        elif (invoke := invokes.pop(key, None)) is not None and op.type != "ok":
            took_ns = max(0, op.time - invoke.time)
            yield Try(invoke.time, invoke.time + min(took_ns, timeout_ns), op, took_ns > 2 * timeout_ns)
    for invoke in invokes.values():
        yield Try(invoke.time, invoke.time + timeout_ns, invoke, False)


# ---- the declaration -------------------------------------------------------------------------------------------------

NOT_SERVING = ViolationType(
    code="not-serving",
    severity="medium",
    title="a healthy majority acknowledged no write",
    damage=lambda of: f"No write succeeded for {of.duration} with a healthy majority",
    rank=17,
    extent=by_number("duration_s"),
    data_fault_rule="refusal",
)


PROMISE = Promise(
    name="availability",
    statement="A majority that is up, not paused and fully connected acknowledges a write within the time bound.",
    category="liveness",
    check=Availability,
    violation_types=(NOT_SERVING,),
    needs=("clients", "standing leader"),
    claimed_with="convergence",
    rests_on="absence",
    stat_labels={"bound_s": "time bound", "longest_gap_s": "longest wait of a healthy majority for a write"},
    condition="no acknowledged write",
)
