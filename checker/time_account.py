"""The account of time: what state a group was in at each instant, and whether that explains its time without a leader.

The model (docs/judging.md, "The account of time").  Each instant, by the `time` of the ops, is in exactly one state:

`led`           the healthy majority has converged, stalled hosts aside; or none is apart, but the group has a leader
`waiting`       the healthy majority has not converged; or it is beside something gray, and the group has no leader
`faulted`       verified faults, and servers that boot, leave no healthy, fully connected majority
`excused`       as `waiting`, while a member's host is starved; or a step of the nemesis is still unanswered
`unobserved`    verified faults leave a majority, but another fault is in doubt, or servers crashed with no fault

A *stretch* is an unbroken time that is neither `led` nor `faulted`.  It also ends when a verified fault changes who is
healthy, a server that we stopped rejoins, or a change of members is decided.  It goes on after a brief leadership,
whose time does not count (`checker.promises.convergence`).  Nothing else ends it:

    state      led | waiting | excused | waiting | unobserved | faulted | waiting | led
    stretch        |<---------------------------------------->|         |<------->|

The account can only acquit.  A stretch that is longer than the bound, and that excuses do not explain, makes the run
unknown.  Violations come from the promises, which count only what is certain despite clock errors.

It also measures the real time without a leader, whatever its cause, until our shutdown begins.  The time before the
first leader is the *boot*, and each later one an *outage*.  Verdicts, reports, `failover` and campaigns all use that.

Memory: the stretches that are longer than the bound, at most 1,000.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.excuses import Excuse, waits
from onethrone.checker.history import Op
from onethrone.checker.intervals import FOREVER
from onethrone.checker.majority import NO_MAJORITY
from onethrone.checker.results import Reason, seconds
from onethrone.checker.schema import Stopped

LED: Final = "led"
WAITING: Final = "waiting"
FAULTED: Final = "faulted"
EXCUSED: Final = "excused"
UNOBSERVED: Final = "unobserved"

SPANS_MAX: Final = 1000
"""Maximum number of long stretches, of suspected violations, and of failed steps within one, that are kept."""

OUTAGE_LABELS: Final = {
    "longest_leaderless_s": "longest time without a leader",
    "leaderless_from_s": "that time began at",
    "longest_boot_s": "boot, until the first leader",
}
"""The labels of `outage_stats`."""

SMALL_ERROR_NS: Final = 250_000_000
"""Clock errors up to this are the precision of our measurement.  Greater ones explain no stretch."""

FAILED_STEP_MAX_NS: Final = 60_000_000_000
"""A step of the nemesis that fails within this time stops the clock without restarting it."""


class WaitingStretch:
    """A time in which `hosts` had to elect a leader or step down, in nanoseconds of the run, ignoring clock errors."""

    def __init__(self, hosts: frozenset[str], since: int) -> None:
        self.hosts = hosts
        self.since = since
        self.until = FOREVER
        self.pending: list[Excuse] = []
        """The times in which a step of the nemesis had no answer yet."""
        self.brief: list[Excuse] = []
        """The leaderships that were too brief to end it."""
        self.crashed: list[str] = []
        """The servers that were down in it with no verified fault."""
        self.in_doubt = ""
        """What else is unknown about a part of it, for a message."""
        self.code = "in-doubt"
        """The code of the reason that `in_doubt` gives."""
        self.is_gray = False
        """Whether something gray was beside the majority, so that it concerns `gray-failures`."""
        self.has_changes = False
        """Whether it was undecided who votes."""

    def reason_if_unexplained(self, cluster: ClusterState, bound_ns: int, subject: str) -> Reason | None:
        """Decides whether the stretch counts as within the bound (docs/judging.md, "Explaining long stretches").

        Args:
            cluster: The group's state at the end of the history.
            bound_ns: The bound of the promise.
            subject: The start of the message, such as "n1, n2 had no common leader".

        Returns:
            None if it does; otherwise the reason why the promise is unknown.
        """
        since, until = self.since, min(self.until, cluster.bounds_end)
        bound_ns = cluster.fault_state.grown(bound_ns, self.hosts, since, until)
        uncounted = [*self.brief, *self._without_quorum(cluster)]
        length_ns = sum(wait.waited_ns for wait in waits(since, until, uncounted, bound_ns))
        if length_ns <= bound_ns:
            return None
        starvation, stops = cluster.fault_state.starvation, [*self.pending, *uncounted]
        excuses = [*starvation.known_losses(self.hosts, since, until), *stops]
        excused_ns = length_ns - sum(wait.waited_ns for wait in waits(since, until, excuses, bound_ns))
        readings = [[*starvation.acquitting(self.hosts, since, until, last), *stops] for last in (False, True)]
        parts = [part for reading in readings for part in waits(since, until, reading, bound_ns)]
        allowed_ns = bound_ns + (2 * cluster.error_ns if cluster.error_ns <= SMALL_ERROR_NS else 0)
        if excused_ns <= bound_ns and length_ns <= 3 * bound_ns and all(p.waited_ns <= allowed_ns for p in parts):
            return None
        code, cause, servers = self._cause(cluster, since, until)
        times = f"for {seconds(length_ns)} s starting at {seconds(since)} s (bound {seconds(bound_ns)} s)"
        return Reason(code, f"{subject} {times}, but {cause}", tuple(servers))

    def _without_quorum(self, cluster: ClusterState) -> Iterator[Excuse]:
        """The times in which the hosts were a quorum only with servers that had received our SIGTERM."""
        hosts = sum([cluster.effects.down[host] for host in self.hosts])
        for since, until, stopping in cluster.fault_state.graceful_stops:
            if hosts & stopping and not cluster.voter_set.may_be_quorum(hosts & ~stopping):
                yield Excuse(since, until, False)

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
            return self.code, self.in_doubt, hosts
        if starved:
            return "starved", f"{', '.join(starved)} ran short of CPU time then", starved
        if self.has_changes:
            return "in-doubt", "a change of members was undecided then", hosts
        if self.pending:
            return "in-doubt", "the hosts were slow to verify a fault", hosts
        return "clock-error", "the hosts' clocks are too uncertain to tell", hosts


class TimeAccount:
    """Assigns every instant of a group to one of the five states.  `feed` it each op, then `close` it.

    Args:
        cluster: The group's state.  The caller feeds it each op first.
        bound_ns: Only stretches longer than this are kept.
        record: Keep every time without a leader in `outages`, and every election in `elections`.
    """

    def __init__(self, cluster: ClusterState, bound_ns: int = FOREVER, record: bool = False) -> None:
        self.cluster = cluster
        self.state: str | None = None
        """None before the first server starts, and after the run has stopped a quorum at its end."""
        self.totals_ns = dict.fromkeys((LED, WAITING, FAULTED, EXCUSED, UNOBSERVED), 0)
        """The time spent in each state."""
        self.converged = self.has_leader = False
        """Whether the healthy majority has converged, and whether some server leads a quorum."""
        self.leaderless_since: int | None = None
        """The run time, in ns, since which the group has had no leader; None while it has one."""
        self.longest_outage = (0, 0)
        """The longest finished time without a leader after the first leader, as (since, until) in ns of the run."""
        self.outages: list[tuple[int, int]] = []
        """The finished times without a leader, the boot among them, as (since, until) in ns of the run."""
        self.stretch: WaitingStretch | None = None
        """The stretch that is in progress."""
        self.elections: list[tuple[int, int, bool]] = []
        """The parts of those in which there was a healthy majority, and whether it ended each by electing a leader."""
        self.electing_since: int | None = None
        """The start of the election that is in progress, if they are recorded."""
        self.stretches: list[WaitingStretch] = []
        """The finished stretches that were longer than the bound."""
        self.boots: dict[str, list[tuple[int, int]]] = {}
        """By host, the times in ns in which its boot was timed; only in a run that is cross-checked."""
        self.slow_boots: dict[str, int] = {}
        """The longest boot, in ns, of each server that exceeded the bound for it."""
        self._bound_ns = bound_ns
        self._record = record
        self._opened_at: int | None = None
        self._is_open = False
        self._state_since = 0
        self._pending = False
        self._interrupted: WaitingStretch | None = None
        """The stretch before the current leadership, which goes on if that turns out to be brief."""
        self._conditions = NO_MAJORITY
        """The conditions that verified faults left when the clock last started."""
        self._revision = self._leaders_revision = -1
        self._booting, self._unseen = 0, cluster.servers & ~cluster.voter_set.spares  # sets of hosts
        self._boot_since: dict[str, int] = {}
        self._boot_ns: dict[str, int] = {}

    def feed(self, op: Op) -> None:
        """Updates the account after `cluster` has applied this op."""
        cluster = self.cluster
        changed = cluster.revision != self._revision or op.process == "nemesis"
        if not changed and cluster.leaders_revision == self._leaders_revision:
            return
        self._revision, self._leaders_revision = cluster.revision, cluster.leaders_revision
        is_start = op.type == "ok" and op.process == "nemesis" and op.value.step == "start"
        if is_start and op.value.has_evidence and not cluster.fault_state.is_small(op.value.fault):
            self._end_interrupted()
        self.converged = bool(cluster.followers) and cluster.converged()
        self.has_leader = has_leader = self.converged or (bool(cluster.followers) and cluster.has_leader())
        now = cluster.now if cluster.now > cluster.created else cluster.created
        health = cluster.health
        if changed and (
            health.verified != self._conditions
            or health.booting
            or self._booting
            or self._boot_ns
            or self._unseen
            or cluster.fault_state.phase == "end"
        ):
            self._note_fault_state(op, now)
        if not self._is_open:
            return
        if self._record or has_leader is not (self.leaderless_since is None):
            self._count_leaderless(now, has_leader)
        stalled = cluster.fault_state.starvation.stalled
        if self.converged or (has_leader and (not health.members or (stalled and cluster.converged(stalled)))):
            state = LED
        elif health.connected:
            state = EXCUSED if health.connected & cluster.fault_state.starvation.now else WAITING
        elif health.faulted:
            state = FAULTED
        else:
            state = EXCUSED if cluster.fault_state.unanswered else UNOBSERVED
        if state != self.state or (changed and state != LED and state != FAULTED):  # noqa: PLR1714 - faster
            self._enter(state, now)

    def close(self, now: int) -> None:
        """Ends the account at this run time, in ns.  Later calls change nothing."""
        if self._is_open:
            now = max(now, self._state_since)
            self._enter(None, now)
            self._is_open = False
            self._count_leaderless(now, True)
            for host in self.cluster.effects.hosts_in(self._booting):
                self._stop_boot_clock(host, now)
        self._opened_at, self._is_open = now if self._opened_at is None else self._opened_at, False

    def _note_fault_state(self, op: Op, now: int) -> None:
        """Opens and closes the account, times the boots, and ends the stretch if the conditions changed."""
        cluster, fault_state, voter_set = self.cluster, self.cluster.fault_state, self.cluster.voter_set
        booting, conditions = cluster.health.booting, cluster.health.verified
        stopped = type(op.value) is Stopped
        if stopped and fault_state.phase == "end" and not voter_set.may_be_quorum(self._running_voters()):
            self.close(now)
        elif self._opened_at is None and (cluster.with_state | booting) & voter_set.voters:
            self._opened_at, self._is_open, self.leaderless_since = now, True, now
        if not self._is_open:
            return
        if booting != self._booting or self._unseen or self._boot_ns or (booting and fault_state.verified):
            self._time_boots(now)
        if conditions != self._conditions and (
            (op.type == "ok" and op.process == "nemesis")
            or cluster.joined is op
            or cluster.members.decided_by is op
            or (stopped and not fault_state.unanswered)
        ):
            self._conditions = conditions
            self._end_stretch(now)

    def _running_voters(self) -> int:
        cluster = self.cluster
        return cluster.voter_set.voters & ~(cluster.fault_state.stopped | cluster.members.idle(cluster.fault_state))

    def _enter(self, state: str | None, now: int) -> None:
        cluster = self.cluster
        if self.state is not None:
            self.totals_ns[self.state] += now - self._state_since
        if state in (None, FAULTED):
            self._end_stretch(now)
        elif state == LED:
            self._interrupt_stretch(now)
        else:
            if self._interrupted is not None:
                self._resume_stretch(self._interrupted, now)
            health = cluster.health
            hosts = cluster.voter_set.quorum(health.connected or health.verified.connected) or frozenset(cluster.voters)
            if self._pending:
                self._end_pending(now)
            if self.stretch is None:
                self.stretch = WaitingStretch(hosts, now)
            stretch = self.stretch
            if hosts is not stretch.hosts:
                stretch.hosts |= hosts
            stretch.is_gray = stretch.is_gray or health.gray_majority is not None or health.conditions.lingering != 0
            stretch.has_changes = stretch.has_changes or cluster.voter_set.undecided != 0
            if health.crashed:
                stretch.crashed = sorted({*stretch.crashed, *cluster.effects.hosts_in(cluster.health.crashed)})
            if state == UNOBSERVED:
                stretch.in_doubt = cluster.describe_doubt()
            self._pending = state == EXCUSED and not health.connected
        self.state, self._state_since = state, now

    def _end_pending(self, now: int) -> None:
        if self.stretch is not None and len(self.stretch.pending) < SPANS_MAX:
            self.stretch.pending.append(Excuse(self._state_since, now, False))
        self._pending = False

    def _end_stretch(self, now: int) -> None:
        self._interrupt_stretch(now)
        self._end_interrupted()

    def _interrupt_stretch(self, now: int) -> None:
        stretch = self.stretch
        if stretch is not None:
            if self._pending:
                self._end_pending(now)
            self.stretch, self._interrupted, stretch.until = None, stretch, now

    def _resume_stretch(self, stretch: WaitingStretch, now: int) -> None:
        """Goes on with the stretch if the leadership that ends now was brief.  A pending step may have ended it."""
        cluster, led_since = self.cluster, stretch.until
        lasting_at = led_since + cluster.run.detection_ns
        by_us = cluster.fault_state.phase == "end" or bool(cluster.fault_state.unanswered and cluster.health.connected)
        lasted = now >= lasting_at or cluster.writes.served(led_since, lasting_at)
        if lasted or by_us or len(stretch.brief) >= SPANS_MAX:
            self._end_interrupted()
        else:
            stretch.brief.append(Excuse(led_since, now, False))
            self.stretch, self._interrupted, stretch.until = stretch, None, FOREVER

    def _end_interrupted(self) -> None:
        stretch, self._interrupted = self._interrupted, None
        if stretch is not None and stretch.until - stretch.since > self._bound_ns and len(self.stretches) <= SPANS_MAX:
            self.stretches.append(stretch)

    def _count_leaderless(self, now: int, has_leader: bool) -> None:
        since = self.leaderless_since
        if self._record:
            self._time_election(now, has_leader)
        if not has_leader:
            self.leaderless_since = now if since is None else since
            return
        self.leaderless_since = None
        if since is None:
            return
        until = min(now, self.cluster.fault_state.shutdown_at)
        if self._record and until > since:
            self.outages.append((since, until))
        if self.cluster.first_leader_at is None:
            self.cluster.first_leader_at = now if self._is_open and until == now else None
        elif until - since > self.longest_outage[1] - self.longest_outage[0]:
            self.longest_outage = (since, until)

    def outage_stats(self) -> dict[str, float]:
        """Returns the figures of a closed account; none if the group never had a leader."""
        led_at = self.cluster.first_leader_at
        if led_at is None or self._opened_at is None:
            return {}
        return outage_stats(led_at - self._opened_at, self.longest_outage)

    def _time_election(self, now: int, has_leader: bool) -> None:
        since, has_majority = self.electing_since, self.cluster.majority is not None
        if has_majority and not has_leader:
            self.electing_since = now if since is None else since
            return
        self.electing_since = None
        if since is not None:
            self.elections.append((since, now, has_majority and self._is_open))

    def _time_boots(self, now: int) -> None:
        """Times the boots.  The clock of a boot runs while no verified fault impairs the server or its lookups."""
        cluster = self.cluster
        effects, fault_state = cluster.effects, cluster.fault_state
        if unannounced := cluster.with_state & self._unseen:  # it ran without a `started`
            for host in effects.hosts_in(unannounced):
                self._boot_since[host] = now if self._opened_at is None else self._opened_at
                self._stop_boot_clock(host, now)
        self._unseen &= ~(cluster.with_state | cluster.health.booting | cluster.health.maybe_restarted)
        booting = cluster.health.booting & cluster.servers & ~(cluster.recovering & ~fault_state.data.repaired)
        booting &= ~cluster.voter_set.roles.outsiders
        if booting and fault_state.verified:
            booting &= ~effects.unhealthy(fault_state.verified)
        for host in effects.hosts_in(booting ^ self._booting):
            if booting & effects.down[host]:
                self._boot_since[host] = now
            else:
                self._stop_boot_clock(host, now)
        self._booting = booting
        for host in list(self._boot_ns):
            if not cluster.health.booting & effects.down[host]:
                del self._boot_ns[host]

    def _stop_boot_clock(self, host: str, now: int) -> None:
        hindered_ns = self.cluster.fault_state.names.hindered_ns(host, self._boot_since[host], now)
        boot_ns = self._boot_ns[host] = self._boot_ns.get(host, 0) + now - self._boot_since[host] - hindered_ns
        if self.cluster.run.complete_reports is False:
            self.boots.setdefault(host, []).append((self._boot_since[host], now))
        if boot_ns > self.cluster.run.boot_ns:
            self.slow_boots[host] = max(boot_ns, self.slow_boots.get(host, 0))

    def boot_reasons(self) -> list[Reason]:
        """Returns a reason for each server that took longer to boot than `RunOp.boot_ns`."""
        bound = f"bound {seconds(self.cluster.run.boot_ns)} s"
        return [
            Reason("slow-boot", f"{host} ran for {seconds(boot_ns)} s without reporting a state ({bound})", (host,))
            for host, boot_ns in sorted(self.slow_boots.items())
        ]


def outage_stats(boot_ns: int, longest_outage: tuple[int, int]) -> dict[str, float]:
    """Returns the `Result.stats` that `summary.LongestTimes` reads.  The outage is (since, until) in ns."""
    since, until = longest_outage
    return {
        "longest_leaderless_s": seconds(until - since),
        "leaderless_from_s": seconds(since),
        "longest_boot_s": seconds(boot_ns),
    }


def overlaps(stretch: WaitingStretch, spans: Iterable[tuple[int, int]]) -> bool:
    """Whether the stretch shares some time with one of the spans, each of which is (since, until) in ns."""
    return any(since < stretch.until and until > stretch.since for since, until in spans)
