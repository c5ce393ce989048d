"""`takeover`: if a candidate can lead, somebody acts within the bound (docs/judging.md, "takeover").

The clock runs while nobody acts, the store serves, and a candidate is able to reach it.  It starts again with every
step of a fault that is not small, and with every new leader of the store.  It stands while the store or the last
holder is gray, since the lease may then be held without an act.  It waits for two more things:

*   the back-off after a heal, since TCP and most clients wait as long again as the failure has lasted;
*   one boot of the candidate, since many exit when they lose the lease.  A crash loop earns no more.

After wrong names, the bound grows by their allowance (`checker.wrong_names`), unless an able candidate had none.

    the store is cut off   |--------------|
    nobody acts                  |------------------------------------------->
    the clock                             |.. back-off ..|---- the bound ---->| a violation

As for `convergence`, a violation must be certain, and verified faults must explain every other long time without a
leader.  What they do not explain makes the promise unknown.  So does an outage that frequent faults cut into many
waits, each within the bound.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Any

from onethrone.checker.excuses import Wait, waits
from onethrone.checker.history import Op
from onethrone.checker.intervals import FOREVER
from onethrone.checker.leases.excuses import assumed_lease
from onethrone.checker.leases.findings import NEVER_MOVED, Findings
from onethrone.checker.leases.leaderships import Leadership, earliest
from onethrone.checker.leases.record import LeaseRecord, Period
from onethrone.checker.leases.spans import Span, Spans
from onethrone.checker.name_outages import name_outage
from onethrone.checker.plural import join_with_and
from onethrone.checker.promises.convergence import bound_ns as convergence_bound_ns
from onethrone.checker.promises.interface import FromRecord, Promise, ViolationType, by_number
from onethrone.checker.results import VIOLATIONS_MAX, Reason, Result, Violation, seconds
from onethrone.checker.run_facts import RunFacts
from onethrone.checker.schema import Act, Started
from onethrone.checker.time_account import (
    EXCUSED,
    FAULTED,
    LED,
    OUTAGE_LABELS,
    UNOBSERVED,
    WAITING,
    WaitingStretch,
    outage_stats,
)

FOLDED_MAX_NS = 30 * 10**9
"""The longest time for which a candidate's acts may all be folded."""

GRAY_RIVAL_LEASES = 2
"""The leases by which a gray candidate may delay a takeover: it wins, fails to act, and its lease runs out."""

TIMES_MAX = 1000
"""Maximum number of takeovers whose times the statistics list."""


def judge(record: LeaseRecord, facts: RunFacts) -> Result:
    """Judges the promise."""
    return _Takeover(record, Findings(PROMISE, record, facts)).result(record.leaderships)


def _acting_times(acts: Sequence[Op], probed: bool) -> Iterator[Span]:
    """Yields the time that each act covers.  A line counts when it appeared, since its window may be hours long."""
    previous: dict[object, int] = {}
    for act in acts:
        since = earliest(act) if probed else act.earliest
        yield min(since, previous.get(act.process, since)) if act.value.folded else since, act.latest
        previous[act.process] = since


class _Takeover:
    def __init__(self, record: LeaseRecord, findings: Findings) -> None:
        self._record = record
        self._findings = findings
        self._cluster = cluster = record.cluster
        self._bound_ns = record.lease.takeover_ns
        self._gray_rival_ns = GRAY_RIVAL_LEASES * record.lease.duration_ns
        self._acts = [op for op in record.ops if type(op.value) is Act]
        self._by_time = sorted(self._acts, key=lambda act: act.time)
        self._starts: dict[str, list[int]] = {host: [] for host in record.candidates}
        for op in sorted(record.ops, key=lambda op: op.latest):
            if type(op.value) is Started:
                self._starts[str(op.process)].append(op.latest)
        self._oks = [p.since for p in record.periods if p.op.process == "nemesis" and p.op.type == "ok"]
        end = cluster.now if record.ended is None else record.ended
        self._end = min(end, min(cluster.horizon, record.full_at) - FOLDED_MAX_NS)
        self._begin = min(self._acts[0].time, self._end) if self._acts else self._end
        self._idle = Spans(_acting_times(self._acts, record.lease.probed)).gaps(self._begin, self._end)
        self._longest_wait_ns = 0

    def result(self, leaderships: Sequence[Leadership]) -> Result:
        for since, until in self._idle:
            if until - since > self._bound_ns:
                self._explain(since, until)
            spans_ns = [
                self._measure(period, since, until if following is None else min(until, following.op.earliest))
                for period, following in self._periods(since, until)
                if period.state == WAITING
            ]
            self._add_up(spans_ns, since, until)
        self._check_recovery()
        result = self._findings.result(self._stats(leaderships), "" if self._record.lead_moved else NEVER_MOVED)
        result.name_outages = [outage for idle in self._idle for outage in self._name_outage(*idle)][:VIOLATIONS_MAX]
        return result

    def _name_outage(self, since: int, until: int) -> list[Violation]:
        if until - since <= self._bound_ns:
            return []
        faults = self._cluster.fault_state.names.causes(self._cluster.run.ensemble, since, until)
        return name_outage(PROMISE.name, NO_TAKEOVER.code, "nobody acted", [], faults, (since, until))

    def _periods(self, since: int, until: int) -> Iterator[tuple[Period, Period | None]]:
        """Yields each period that may touch this time, with the one that follows it."""
        periods, error_ns = self._record.periods, self._cluster.error_ns
        first = max(0, bisect_left(periods, since, key=lambda period: period.since) - 1)
        for position in range(first, bisect_right(periods, until + 2 * error_ns, key=lambda period: period.since)):
            yield periods[position], periods[position + 1] if position + 1 < len(periods) else None

    def _parts(self, since: int, until: int) -> Iterator[tuple[Period, int, int]]:
        """Yields each period that shares time with this one, and the start and end of the shared time."""
        for period, following in self._periods(since, until):
            start, end = max(since, period.since), min(until, FOREVER if following is None else following.since)
            if start < end:
                yield period, start, end

    # ---- violations ----

    def _measure(self, period: Period, idle_since: int, until: int) -> int:
        """Runs the clock over the part of an idle time in a period that allows a takeover.  Returns the span's ns."""
        opened = max(idle_since, period.op.latest)
        since = min(self._ready_at(host, opened, max(opened, period.backoff_until[host])) for host in period.able)
        if since >= until or any(act.process in period.gray for act in self._last_act(idle_since)):
            return 0
        cluster, hosts = self._cluster, frozenset(self._cluster.run.ensemble)
        starved = cluster.fault_state.starvation.excuses(hosts, since, until, cluster.error_ns)
        allowed_ns = self._bound_ns + sum(map(self._clock_error_ns, self._last_act(idle_since)))
        peers = cluster.voters or self._record.candidates
        bound_ns = min(cluster.fault_state.grown(allowed_ns, {host, *peers}, since, until) for host in period.able)
        parts = waits(since, until, starved, bound_ns)
        self._longest_wait_ns = max([self._longest_wait_ns, *(wait.waited_ns for wait in parts)])
        overdue = [wait for wait in parts if wait.overdue_at is not None]
        doubt = self._doubt(period, waits(since, until, starved, bound_ns + self._gray_rival_ns)) if overdue else None
        for wait in overdue:
            self._accuse(wait, bound_ns, period, idle_since, doubt)
        stretch = WaitingStretch(hosts, since)
        stretch.until = until
        if not overdue and (reason := stretch.reason_if_unexplained(cluster, allowed_ns, "nobody acted")):
            self._findings.doubt(reason)
        return until - since

    def _clock_error_ns(self, act: Op) -> int:
        """What the clocks of the last holder and the store had gained or lost when they dated its last lease."""
        renewed, hosts = act.time - self._record.lease.duration_ns, {act.process, *self._cluster.voters}
        faults = [fault for fault in self._record.clock_faults if fault.since <= act.time and renewed <= fault.until]
        return sum(fault.error_ns(act.time) for fault in faults if hosts.intersection(fault.hosts))

    def _ready_at(self, host: str, opened: int, retries_at: int) -> int:
        """When a candidate has had the time for one boot, and has retried."""
        starts = self._starts[host]
        position = bisect_right(starts, opened)
        if position < len(starts) and starts[position] <= retries_at + self._bound_ns:
            position += 1
        return max(retries_at, starts[position - 1] + self._cluster.run.boot_ns) if position else retries_at

    def _last_act(self, time: int) -> list[Op]:
        """The last act up to this time, if there is one."""
        position = bisect_right(self._by_time, time, key=lambda act: act.time)
        return self._by_time[max(0, position - 1) : position]

    def _accuse(self, wait: Wait, bound_ns: int, period: Period, idle_since: int, doubt: Reason | None) -> None:
        assert wait.overdue_at is not None
        could = "could reach the store" if self._cluster.voters else "could have taken over"
        message = (
            f"nobody acted for {seconds(wait.until - wait.since)} s starting at {seconds(wait.since)} s "
            f"({wait.describe_bound(bound_ns)}), although {join_with_and(period.able)} {could}"
        )
        ops, span = [period.op, *self._last_act(idle_since)], (wait.since, wait.until)
        violation = self._findings.describe(NO_TAKEOVER, message, ops, period.able, wait.overdue_at, span)
        violation.numbers = {**wait.numbers(bound_ns)}
        self._findings.accuse(violation, doubt, list(self._cluster.run.ensemble))

    # ---- doubts ----

    def _doubt(self, period: Period, lenient: Sequence[Wait]) -> Reason | None:
        """Why an overdue wait accuses nobody.  `lenient` are the waits of its span, with time for a gray rival."""
        record = self._record
        if period.gray and all(wait.overdue_at is None for wait in lenient):
            message = f"{join_with_and(period.gray)} may have won the lease, and been kept from acting by a fault"
            return Reason("gray-rival", message, tuple(period.gray))
        return assumed_lease(record) if record.lease.assumed and not record.lease.takeover_stated else None

    def _add_up(self, spans_ns: Sequence[int], since: int, until: int) -> None:
        """Every step of a fault starts the clock again, also one that hinders nobody."""
        total_ns = sum(span_ns for span_ns in spans_ns if span_ns <= self._bound_ns)
        if total_ns > 2 * self._bound_ns:
            message = (
                f"nobody acted for {seconds(until - since)} s starting at {seconds(since)} s, and a takeover was "
                f"possible for {seconds(total_ns)} s of that, but never for {seconds(self._bound_ns)} s in a row"
            )
            self._findings.doubt(Reason("interrupted", message))

    def _explain(self, idle_since: int, idle_until: int) -> None:
        oks = self._oks[bisect_right(self._oks, idle_since) : bisect_left(self._oks, idle_until)]
        for since, until in pairwise([idle_since, *oks, idle_until]):
            if until - since > self._bound_ns and (cause := self._unexplained(since, until)):
                times = f"for {seconds(until - since)} s starting at {seconds(since)} s"
                message = f"nobody acted {times} (bound {seconds(self._bound_ns)} s), but {cause.message}"
                self._findings.doubt(Reason(cause.code, message, cause.servers))

    def _unexplained(self, since: int, until: int) -> Reason | None:
        """What other than the candidates and verified faults may have caused a long stretch."""
        parts, run = list(self._parts(since, until)), self._cluster.run
        doubtful = [period for period, _, _ in parts if period.in_doubt]
        if crashed := sorted({host for period in doubtful for host in period.crashed}):
            cause = f"{join_with_and(crashed)} had stopped, and no verified fault explains that"
            return Reason("crashed", cause, tuple(crashed))
        if doubtful:
            return Reason("in-doubt", "a fault may have been active that was never verified")
        recovered_by = since + run.boot_ns + convergence_bound_ns(run)
        recovered_by += self._cluster.fault_state.names.allowed_ns(run.voters, since, until)
        for fault in self._record.clock_faults:
            if (
                fault.size is not None
                and fault.since < until
                and since < fault.until
                and {*fault.hosts} & {*run.voters}
            ):
                recovered_by += fault.error_ns(until)
        if any(period.state == UNOBSERVED and end > recovered_by for period, _, end in parts):
            return Reason(
                "store-unavailable",
                "the store did not serve or was gray, and no fault explains so long a wait",
                tuple(run.voters),
            )
        return None

    def _check_recovery(self) -> None:
        record = self._record
        if not self._acts or record.ended is None or (record.last_period and record.last_period.state == FAULTED):
            return
        last_act = self._by_time[-1].time
        if last_act < max(record.last_step, record.ended - record.lease.duration_ns):
            message = f"nobody acted after {seconds(last_act)} s, and the run ended before a candidate had taken over"
            self._findings.doubt(Reason("no-recovery", message))

    # ---- statistics ----

    def _stats(self, leaderships: Sequence[Leadership]) -> dict[str, Any]:
        account = dict.fromkeys((LED, WAITING, FAULTED, EXCUSED, UNOBSERVED), 0)
        for since, until in self._idle:
            if until - since > self._record.lease.pace_ns:
                for period, start, end in self._parts(since, until):
                    account[period.state] += end - start
        account[LED] = self._end - self._begin - sum(account.values())
        moves = [new for old, new in pairwise(leaderships) if old.host != new.host and new.acts[0].time <= self._end]
        return {
            "bound_s": seconds(self._bound_ns),
            "takeovers": len(moves),
            "failovers": sum(map(self._is_failover, leaderships)),
            "takeover_times_s": [seconds(self._idle_before_ns(leadership)) for leadership in moves[:TIMES_MAX]],
            "longest_wait_s": seconds(self._longest_wait_ns),
            **self._outage_stats(),
            "account_s": {state: seconds(ns) for state, ns in account.items()},
        }

    def _is_failover(self, leadership: Leadership) -> bool:
        """Whether it replaced a holder that a verified fault had hindered since its last act (`checker.failovers`)."""
        began = leadership.acts[0].time
        return began <= self._end and any(
            act.process != leadership.host and self._hinders(period, str(act.process))
            for act in self._last_act(began - 1)
            for period, _, _ in self._parts(act.time, began)
        )

    def _hinders(self, period: Period, host: str) -> bool:
        record = self._record
        if period.in_doubt or not period.faults or any(one["fault"] not in record.verified for one in period.faults):
            return False
        is_isolated = all(  # only without a store, where a cut leaves every candidate able
            any(since <= period.since < until for since, until in record.spans("apart", *sorted((host, rival))))
            for rival in record.candidates
            if rival != host
        )
        return is_isolated or (period.state in (WAITING, FAULTED) and host not in period.able)

    def _outage_stats(self) -> dict[str, float]:
        """The boot lasts from the first start of a candidate until the first act."""
        if self._begin == self._end:
            return {}
        started = min([self._begin, *(starts[0] for starts in self._starts.values() if starts)])
        longest = max(self._idle, key=lambda idle: idle[1] - idle[0], default=(0, 0))
        return outage_stats(self._begin - started, longest)

    def _idle_before_ns(self, leadership: Leadership) -> int:
        """The length of the idle time that the leadership's first act ended; 0 if somebody else still acted."""
        act = leadership.acts[0]
        began = earliest(act) if self._record.lease.probed else act.earliest
        position = bisect_left(self._idle, began, key=lambda span: span[1])
        since, until = self._idle[position] if position < len(self._idle) else (began, began)
        return until - since if until == began else 0


# ---- the declaration -------------------------------------------------------------------------------------------------

NO_TAKEOVER = ViolationType(
    code="no-takeover",
    severity="medium",
    title="no candidate took over in time",
    damage=lambda of: f"No candidate took over for {of.duration}",
    rank=30,
    extent=by_number("duration_s"),
)


PROMISE = Promise(
    name="takeover",
    statement="While a candidate can reach the store, somebody acts within the time bound.",
    category="liveness",
    check=FromRecord(LeaseRecord, judge),
    violation_types=(NO_TAKEOVER,),
    rests_on="absence",
    stat_labels={
        "bound_s": "time bound",
        "takeover_times_s": "time without a leader before each",
        "longest_wait_s": "longest wait that counted against the bound",
        **OUTAGE_LABELS,
        "led_s": "time with a leader",
        "waiting_s": "time waiting for a takeover",
        "faulted_s": "time in which faults allowed none",
        "excused_s": "time in which faults were changing",
        "unobserved_s": "time waiting for the store",
    },
    condition="nobody takes over",
    held=lambda summary: f"every possible takeover came within the bound of {summary.result.stats['bound_s']} s",
)
