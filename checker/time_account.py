"""The account of time: what state a group was in at each instant, and whether that explains its time without a leader.

The model.  Each instant, by the `time` of the ops, is exactly one of these:

==============  ========================================================================================================
`led`           the healthy majority has converged, stalled hosts aside; or there is none, but the group has a leader
`waiting`       the healthy majority has not converged
`faulted`       verified faults, and servers that boot, leave no majority that could converge
`excused`       as `waiting`, while a member's host is starved; or a step of the nemesis has no answer yet
`unobserved`    verified faults leave a majority, but another fault is in doubt, or servers crashed with no fault
==============  ========================================================================================================

A *stretch* is an unbroken time that is neither `led` nor `faulted`.  It also ends when a verified fault changes the
majority's members, or a server that we stopped rejoins it.  Nothing else ends it:

    state      led | waiting | excused | waiting | unobserved | faulted | waiting | led
    stretch        |<---------------------------------------->|         |<------->|

The account acquits; it never accuses.  A stretch that is longer than the bound, and that excuses do not explain, makes
the run unknown.  The promises accuse, and only with what is certain whatever the clocks' errors (`Suspect`).

The account also measures the real time without a leader, whatever its cause.  Verdicts, reports, `failover` and
campaigns all take it from here.

Memory: the stretches that are longer than the bound, at most 1,000.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.excuses import Excuse, Wait, waits
from onethrone.checker.history import Op
from onethrone.checker.results import Reason, seconds
from onethrone.checker.schema import Stopped
from onethrone.checker.servers import FOR_EVER

LED: Final = "led"
WAITING: Final = "waiting"
FAULTED: Final = "faulted"
EXCUSED: Final = "excused"
UNOBSERVED: Final = "unobserved"

SPANS_MAX: Final = 1000
"""Maximum number of stretches, of suspects, and of failed steps within one of them, that are kept."""

FAILED_STEP_MAX_NS: Final = 60_000_000_000
"""A step of the nemesis that fails within this time only stops the clock."""


class Stretch:
    """A time in which these hosts had to answer, by the `time` of the ops, in nanoseconds of the run."""

    def __init__(self, hosts: frozenset[str], since: int) -> None:
        self.hosts = hosts
        self.since = since
        self.until = FOR_EVER
        self.pending: list[Excuse] = []
        """The times in which a step of the nemesis had no answer yet."""
        self.crashed: list[str] = []
        """The servers that were down in it with no verified fault."""
        self.in_doubt = ""
        """What else nobody knows about a part of it, in words."""

    def doubt(self, cluster: ClusterState, bound_ns: int, what: str) -> Reason | None:
        """Why the stretch cannot count as within the bound; None if it can.  `what` begins the message."""
        since, until = self.since, min(self.until, cluster.knowledge_ends)
        length_ns, starvation = until - since, cluster.fault_state.starvation
        if length_ns <= bound_ns:
            return None
        excuses = [*starvation.lost(self.hosts, since, until), *self.pending]
        excused_ns = length_ns - sum(wait.waited_ns for wait in waits(since, until, excuses, bound_ns))
        parts = waits(since, until, [*excuses, *starvation.stalls(self.hosts, since, until)], bound_ns)
        allowed_ns = bound_ns + min(2 * cluster.error_ns, bound_ns)
        if excused_ns <= bound_ns and length_ns <= 3 * bound_ns and all(p.waited_ns <= allowed_ns for p in parts):
            return None
        code, why, servers = self._cause(cluster, since, until)
        times = f"for {seconds(length_ns)} s from {seconds(since)} s on (bound {seconds(bound_ns)} s)"
        return Reason(code, f"{what} {times}, but {why}", tuple(servers))

    def _cause(self, cluster: ClusterState, since: int, until: int) -> tuple[str, str, list[str]]:
        hosts, excuses = sorted(self.hosts), cluster.fault_state.starvation.excuses
        starved = [h for h in hosts if any(e.since < until and e.until > since for e in excuses([h], since, until, 0))]
        if self.crashed:
            return (
                "crashed",
                f"{', '.join(self.crashed)} had stopped, and no verified fault explains that",
                self.crashed,
            )
        if self.in_doubt:
            return "in-doubt", self.in_doubt, hosts
        if starved:
            return "starved", f"{', '.join(starved)} did not get the processor then", starved
        if self.pending:
            return "in-doubt", "the hosts were slow to verify a fault", hosts
        return "clock-error", "the hosts' clocks are too uncertain to tell", hosts


class Suspect:
    """A time in which these hosts surely had to answer and reported no answer, in nanoseconds of the run."""

    def __init__(self, hosts: frozenset[str], since: int, until: int, failed_steps: list[Excuse]) -> None:
        self.hosts = hosts
        self.since = since
        self.until = until
        self.failed_steps = failed_steps
        self.contradictions: list[Excuse] = []
        """The times in which a second witness contradicts the reports (`checker.cross_check`)."""
        self.witness: Op | None = None
        """The first op that does."""

    def waits(self, cluster: ClusterState, bound_ns: int) -> list[Wait]:
        """The parts of it that are held against the servers."""
        starved = cluster.fault_state.starvation.excuses(self.hosts, self.since, self.until, cluster.error_ns)
        return waits(self.since, self.until, [*starved, *self.failed_steps, *self.contradictions], bound_ns)

    def contradicted_by_status(self, answer: Op) -> bool:
        """Whether this `status` of one of its hosts, from within its time, contradicts that host's reports."""
        return False

    def contradicted_by_write(self, server: str, invoked: int, acknowledged: int) -> bool:
        """Whether this write through one of its hosts, from within its time, contradicts that host's reports."""
        return False

    def contradict(self, witness: Op, since: int, until: int, bound_ns: int) -> None:
        """Takes the time of a witness out.  Those within a bound of each other are joined, so that few are kept."""
        self.witness = self.witness or witness
        if self.contradictions and -bound_ns <= since - self.contradictions[-1].until <= bound_ns:
            last = self.contradictions.pop()
            since, until = min(since, last.since), max(until, last.until)
        self.contradictions.append(Excuse(since, until, True))

    def contradiction(self, cluster: ClusterState, what: str) -> Reason | None:
        """The reason that takes the place of a violation, if a witness spoke.  `what` begins the message."""
        witness = self.witness
        if witness is None:
            return None
        host = witness.server or str(witness.process)
        proof = f"{host}'s status disagrees" if witness.f == "status" else f"a write through {host} succeeded"
        advice = cluster.run.reports_from or "how its log is read"
        times = f"for {seconds(self.until - self.since)} s from {seconds(self.since)} s on"
        return Reason("contradicted", f"{what} {times}, but {proof} (op {witness.index}); check {advice}", (host,))


class TimeAccount:
    """Feed it each op after the world has taken it, then `close` it.

    `bound_ns`: stretches that are no longer are not kept.  `record`: keep every time without a leader in `outages`.
    """

    def __init__(self, cluster: ClusterState, bound_ns: int = FOR_EVER, record: bool = False) -> None:
        self.cluster = cluster
        self.state: str | None = None
        """None before the first start, and once the run has stopped a quorum at its end: that time is ours."""
        self.totals_ns = dict.fromkeys((LED, WAITING, FAULTED, EXCUSED, UNOBSERVED), 0)
        self.converged = False
        """Whether the healthy majority has converged."""
        self.leaderless_since: int | None = None
        """The run time, in ns, since which the group has had no leader; None while it has one."""
        self.longest_leaderless_ns = 0
        self.outages: list[tuple[int, int]] = []
        """The times without a leader that are over, in ns of the run."""
        self.stretches: list[Stretch] = []
        """Those that are over, and were longer than the bound."""
        self.slow_boots: dict[str, int] = {}
        """The longest boot, in ns, of each server that exceeded the bound for it."""
        self._bound_ns = bound_ns
        self._record = record
        self._began: int | None = None
        self._open = False
        self._state_since = 0
        self._stretch: Stretch | None = None
        self._pending = False
        self._members: frozenset[str] | None = None
        """The majority that verified faults left when the clock last started."""
        self._revision = self._leaders_revision = -1
        self._booting, self._unheard = 0, cluster.servers  # sets of hosts, as in `Conditions`
        self._boot_since: dict[str, int] = {}
        self._boot_ns: dict[str, int] = {}

    def feed(self, op: Op) -> None:
        cluster = self.cluster
        changed = cluster.revision != self._revision or op.process == "nemesis"
        if not changed and cluster.leaders_revision == self._leaders_revision:
            return
        self._revision, self._leaders_revision = cluster.revision, cluster.leaders_revision
        self.converged = has_leader = False
        if cluster.followers:
            self.converged = cluster.converged()
            has_leader = self.converged or cluster.has_leader()
        now = cluster.now if cluster.now > cluster.created else cluster.created
        situation = cluster.situation
        if changed and (
            situation.verified_majority is not self._members
            or situation.booting
            or self._booting
            or self._boot_ns
            or self._unheard
            or cluster.fault_state.phase == "end"
        ):
            self._note_conditions(op, now)
        if not self._open:
            return
        if has_leader is not (self.leaderless_since is None):
            self._count_leaderless(now, has_leader)
        stalled = cluster.fault_state.starvation.stalled
        if self.converged or (has_leader and (not situation.members or (stalled and cluster.converged(stalled)))):
            state = LED
        elif situation.members:
            state = EXCUSED if situation.members & cluster.fault_state.starvation.now else WAITING
        elif situation.faulted:
            state = FAULTED
        else:
            state = EXCUSED if cluster.fault_state.under_way else UNOBSERVED
        if state != self.state or (changed and state != LED and state != FAULTED):  # noqa: PLR1714 - faster
            self._enter(state, now)

    def close(self, now: int) -> None:
        """Ends the account at this run time, in ns.  Later calls change nothing."""
        if self._open:
            now = max(now, self._state_since)
            self._enter(None, now)
            self._count_leaderless(now, True)
            for host in self.cluster.effects.hosts_down(self._booting):
                self._stop_boot_clock(host, now)
        self._began, self._open = self._began or now, False

    def _note_conditions(self, op: Op, now: int) -> None:
        """Opens and closes the account, times the boots, and ends the stretch if the majority's members changed."""
        cluster, fault_state, electorate = self.cluster, self.cluster.fault_state, self.cluster.electorate
        booting, members = cluster.situation.booting, cluster.situation.verified_majority
        stopped = type(op.value) is Stopped
        if stopped and fault_state.phase == "end" and not electorate.quorum(electorate.voters & ~fault_state.stopped):
            self.close(now)
        elif self._began is None and (cluster.known | booting) & electorate.voters:
            self._began, self._open = now, True
        if not self._open:
            return
        if booting != self._booting or self._unheard or self._boot_ns or (booting and fault_state.verified):
            self._time_boots(now)
        if members != self._members and (
            op.type == "ok" or cluster.joined is op or (stopped and not fault_state.under_way)
        ):
            self._members = members
            self._end_stretch(now)

    def _enter(self, state: str | None, now: int) -> None:
        cluster = self.cluster
        if self.state is not None:
            self.totals_ns[self.state] += now - self._state_since
        if state in (None, LED, FAULTED):
            self._end_stretch(now)
        else:
            hosts = cluster.majority or cluster.situation.verified_majority or frozenset(cluster.voters)
            if self._pending:
                self._end_pending(now)
            if self._stretch is None:
                self._stretch = Stretch(hosts, now)
            stretch = self._stretch
            if hosts is not stretch.hosts:
                stretch.hosts |= hosts
            if cluster.situation.crashed:
                stretch.crashed = sorted({*stretch.crashed, *cluster.effects.hosts_down(cluster.situation.crashed)})
            if state == UNOBSERVED:
                stretch.in_doubt = cluster.doubt()
            self._pending = state == EXCUSED and cluster.majority is None
        self.state, self._state_since = state, now

    def _end_pending(self, now: int) -> None:
        if self._stretch is not None and len(self._stretch.pending) < SPANS_MAX:
            self._stretch.pending.append(Excuse(self._state_since, now, False))
        self._pending = False

    def _end_stretch(self, now: int) -> None:
        stretch = self._stretch
        if stretch is not None:
            if self._pending:
                self._end_pending(now)
            self._stretch, stretch.until = None, now
            if now - stretch.since > self._bound_ns and len(self.stretches) <= SPANS_MAX:
                self.stretches.append(stretch)

    def _count_leaderless(self, now: int, has_leader: bool) -> None:
        since = self.leaderless_since
        self.leaderless_since = None if has_leader else now
        if since is not None and now > since:
            self.longest_leaderless_ns = max(self.longest_leaderless_ns, now - since)
            if self._record:
                self.outages.append((since, now))

    def _time_boots(self, now: int) -> None:
        """The clock of a boot runs while no verified fault keeps the server from work."""
        cluster = self.cluster
        effects, fault_state = cluster.effects, cluster.fault_state
        if unannounced := cluster.known & self._unheard:  # it ran without a `started`
            for host in effects.hosts_down(unannounced):
                self._boot_since[host] = now if self._began is None else self._began
                self._stop_boot_clock(host, now)
        self._unheard &= ~(cluster.known | cluster.situation.booting | cluster.situation.back)
        booting = cluster.situation.booting & cluster.servers
        if booting and fault_state.verified:
            booting &= ~effects.unfit(fault_state.verified)
        for host in effects.hosts_down(booting ^ self._booting):
            if booting & effects.down[host]:
                self._boot_since[host] = now
            else:
                self._stop_boot_clock(host, now)
        self._booting = booting
        for host in list(self._boot_ns):
            if not cluster.situation.booting & effects.down[host]:
                del self._boot_ns[host]

    def _stop_boot_clock(self, host: str, now: int) -> None:
        boot_ns = self._boot_ns[host] = self._boot_ns.get(host, 0) + now - self._boot_since[host]
        if boot_ns > self.cluster.run.boot_ns:
            self.slow_boots[host] = max(boot_ns, self.slow_boots.get(host, 0))

    def boot_reasons(self) -> list[Reason]:
        """One for each server that exceeded the bound for booting."""
        bound = f"bound {seconds(self.cluster.run.boot_ns)} s"
        return [
            Reason("slow-boot", f"{host} ran for {seconds(boot_ns)} s without reporting a state ({bound})", (host,))
            for host, boot_ns in sorted(self.slow_boots.items())
        ]


def overlaps(stretch: Stretch, spans: Iterable[tuple[int, int]]) -> bool:
    """Whether the stretch shares some time with one of the spans, each of which is (since, until) in ns."""
    return any(since < stretch.until and until > stretch.since for since, until in spans)
