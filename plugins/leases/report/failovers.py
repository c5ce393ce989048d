"""Finds the failovers of a lease, and the fault that cost each old holder its lease.

A lease expires one lease duration after its last renewal. So the fault to blame is rarely the latest one. It is the
fault that was active about one lease duration before the failover.

    n2    works as leader ------------------------------------>
    f1         |== n2 is refused ==|                               blamed: it began one lease before the failover
    f2                                    |== n2 is isolated ==|   too late to have mattered
    n3                                       works as leader ->

A *disruption* is one fault's effect on a candidate's use of the lock service. Of the disruptions that began before the
holder's last work and before the failover, the first that exists in this list is blamed:

1.  One that kept the holder from the lock service for most of a lease. Of several, the one that covers most of the
    last lease.
2.  One that took the holder down.
3.  One that kept the holder from the lock service for a shorter time. It is more likely the cause if it began most of
    a lease before the failover.
4.  One that only made renewals harder, such as packet loss, a clock fault, or the loss of one of three lock servers.

The last two are marked as inferred. No fault is blamed if the holder had exited before the fault began.
All times are in nanoseconds since the run began.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Literal, NamedTuple

from onethrone.checker.history import Op
from onethrone.checker.model.results import ViolationRecord
from onethrone.checker.model.schema import RunOp
from onethrone.harness.report.changes.record import Cause, LeaderChange
from onethrone.harness.report.elections.leader_changes import changes_by_group
from onethrone.harness.report.fault_index import FaultIndex, Impact, is_graceful
from onethrone.harness.results.timeline.timeline import InjectedFault, Timeline
from onethrone.harness.results.timeline.transitions import ServerTransition
from onethrone.nemesis.fault_types.to_clients import SlowStore
from onethrone.nemesis.faults import is_refusal
from onethrone.plugins.leases.checker.run_part import lease_terms, servers_used_by
from onethrone.plugins.leases.timeline import LeaseLeadership
from onethrone.plugins.leases.tracker import leaderships_in, lease_in

RENEWAL_SHARE = 0.6
"""The minimum fraction of a lease that remains when a fault begins. Clients renew about 3 times a lease."""
DEADLINE_SHARE = 0.25
"""The delay, as a fraction of the lease, that makes a response too late. A renewal may take 2 requests."""
SLACK_NS = 100_000_000
"""Two events that are this close may have happened in either order."""

Effect = Literal["down", "paused", "isolated", "store", "slow", "clock", "degraded"]
"""How a fault affects a candidate. The less obvious values are:

isolated   the lock service works, but the candidate cannot reach it
store      the lock service does not work for anybody
slow       the lock service responds later than the candidate is willing to wait
degraded   the candidate's requests may still get through
"""


class Disruption(NamedTuple):
    """What one fault did to a candidate's use of the lock service, from `since` to `until`."""

    host: str
    effect: Effect
    fault: InjectedFault
    since: int
    until: int

    @property
    def is_hard(self) -> bool:
        """True if the candidate certainly could not renew a lease during the disruption."""
        return self.effect not in ("clock", "degraded")

    @property
    def cause(self) -> Cause:
        """The cause to report for a failover that is blamed on this disruption."""
        causes: dict[Effect, Cause] = {
            "down": "stopped" if is_graceful(self.fault) else "killed",
            "paused": "paused",
            "isolated": "refused" if is_refusal(self.fault.type) else "isolated",
            "store": "store-lost",
            "slow": "store-slow",
        }
        return causes.get(self.effect, "degraded")


class Blame(NamedTuple):
    """Why a holder lost its lease."""

    disruption: Disruption | None = None
    """The disruption to blame, or None if no fault explains the loss."""
    inferred: bool = False
    """True if the disruption is only the likely cause, or its fault was not verified."""
    earlier: Disruption | None = None
    """A short isolation just before `disruption`, which may already have stopped the renewals."""
    exit: ServerTransition | None = None
    """The exit of the holder's process, if that ended the leadership and no fault caused it."""

    @property
    def cause(self) -> Cause:
        """The cause to report: that of the disruption, or else "crashed" or "unknown"."""
        if self.disruption is None:
            return "crashed" if self.exit else "unknown"
        return self.disruption.cause


class LeaseFailover(LeaderChange, kw_only=True):
    """The period from one leadership's last work to the next one's first. Both may be on the same host."""

    old: LeaseLeadership
    new: LeaseLeadership
    blame: Blame


def find_changes(run: RunOp, ops: Sequence[Op]) -> list[LeaderChange] | None:
    """Returns the leader changes in a history, or None if the run has no lease."""
    return changes_by_group(ops, lambda timeline, _: lease_changes(timeline)) if lease_terms(run) else None


def lease_changes(timeline: Timeline) -> list[LeaderChange]:
    """Returns the leader changes of a run with a lease: the first grant, and then the failovers."""
    firsts = [
        LeaderChange(first.since, first.since, None, first.host, first.token, first.spans[0].op, cause="start")
        for first in leaderships_in(timeline).all[:1]
    ]
    return [*firsts, *lease_failovers_of(timeline)]


def lease_failovers_of(timeline: Timeline) -> list[LeaseFailover]:
    """Returns the lease failovers before the run began to shut down, in time order."""
    disruptions = Disruptions(timeline)
    failovers, lasting = [], None
    for previous, new in pairwise(
        leadership for leadership in leaderships_in(timeline).all if leadership.since < timeline.shutdown
    ):
        if lasting is None or previous.until >= lasting.until:
            lasting = previous
        # Without a lock service, the newer of two leaders may step down first. The older one is then the predecessor.
        old = lasting if not timeline.voters and previous.until < new.since else previous
        failovers.append(_lease_failover(old, new, disruptions.blame(old, new.since, new.host)))
    return failovers


def _lease_failover(old: LeaseLeadership, new: LeaseLeadership, blame: Blame) -> LeaseFailover:
    """Builds the record of the failover from `old` to `new`."""
    return LeaseFailover(
        since=old.until,
        until=new.since,
        old_leader=old.host,
        new_leader=new.host,
        epoch=new.token,
        new_op=new.spans[0].op,
        cause=blame.cause,
        fault=blame.disruption.fault.id if blame.disruption else None,
        inferred=blame.inferred,
        old=old,
        new=new,
        blame=blame,
    )


def overlapping(timeline: Timeline, overlap: ViolationRecord) -> list[LeaseLeadership]:
    """Returns the leaderships involved in an overlap, the older one first.

    There are two, unless the violation comes from a different history.
    """
    since, until = overlap.since or 0, overlap.until or 0
    leaderships = (
        leaderships_in(timeline).during(host, since, until)
        or leaderships_in(timeline).during(host, since - SLACK_NS, until)
        for host in overlap.servers
    )
    return sorted(filter(None, leaderships), key=lambda leadership: leadership.since)


def began_together(timeline: Timeline, old: LeaseLeadership, new: LeaseLeadership) -> bool:
    """Returns True if `new` began within half a lease of `old`, too soon for the old lease to have expired."""
    lease = lease_in(timeline)
    return lease is not None and 2 * (new.since - old.since) < lease.duration_ns


class Disruptions:
    """Works out how the faults of a finished run affected each candidate's use of the lock service."""

    def __init__(self, timeline: Timeline, faults: FaultIndex | None = None) -> None:
        self._timeline = timeline
        self._faults = faults or FaultIndex(timeline)
        self._stores = timeline.voters
        lease = lease_in(timeline)
        self.lease_ns = lease.duration_ns if lease else 0
        self._failover_deadline_ns = lease.failover_deadline_ns if lease else 0

    def of(self, host: str, since: int, until: int) -> list[Disruption]:
        """Returns the candidate's disruptions that overlap `since` to `until`, in order of their start."""
        impacts = (impact for impact in self._faults.during(since, until) if impact.fault.took_effect <= until)
        effects = ((self._effect(impact, host), impact) for impact in impacts)
        return [Disruption(host, effect, i.fault, i.fault.took_effect, i.until) for effect, i in effects if effect]

    def is_long(self, disruption: Disruption, time: int) -> bool:
        """Returns True if, by `time`, the disruption had blocked renewals long enough to cost a lease."""
        return disruption.is_hard and min(disruption.until, time) - disruption.since >= RENEWAL_SHARE * self.lease_ns

    def blame(
        self, leadership: LeaseLeadership, time: int, rival: str | None = None, effects: tuple[Effect, ...] = ()
    ) -> Blame:
        """Returns why the holder of a leadership had lost its lease by `time`.

        Args:
            leadership: The old holder's leadership.
            time: When another candidate took over, or should have.
            rival: The host that took over. A clock fault on that host can also be blamed.
            effects: The effects that the checker holds responsible, if any. Disruptions with these effects take
                priority.
        """
        last = min(time, leadership.until + leaderships_in(self._timeline).silence_ns(leadership.host))
        since = max(leadership.since, self._horizon(last, time, rival))
        disruptions = [
            disruption for disruption in self.of(leadership.host, since, last) if disruption.until > leadership.since
        ]
        disruptions = [other for other in disruptions if other.effect != "down" or other.since >= leadership.since]
        if rival:
            disruptions += [other for other in self.of(rival, since, time) if other.effect == "clock"]
        disruptions = [disruption for disruption in disruptions if disruption.effect in effects] or disruptions
        blamed = max(disruptions, key=lambda disruption: self._likelihood(disruption, time), default=None)
        is_sure = blamed is not None and (blamed.effect in ("down", *effects) or self.is_long(blamed, time))
        end = self._exit(leadership, time)
        if blamed is None or (end and (end.time < blamed.since - SLACK_NS or not (blamed.is_hard or is_sure))):
            return Blame(exit=end)
        return Blame(blamed, not is_sure or blamed.fault.outcome != "verified", self._just_before(blamed, disruptions))

    def _horizon(self, last_work: int, time: int, rival: str | None) -> int:
        """Returns the time before which a fault that ended cannot have caused the failover at `time`.

        The result is earlier if `rival`, the new holder, was itself blocked from taking over.
        """
        horizon = last_work - self._failover_deadline_ns - self.lease_ns
        delays = [other.since for other in self.of(rival, horizon, time) if other.is_hard] if rival else []
        return min([horizon, *(since - self.lease_ns for since in delays)])

    def _likelihood(self, disruption: Disruption, time: int) -> tuple[bool, bool, bool, bool, int, int]:
        """Returns a sort key that is highest for the likeliest cause of the failover at `time`."""
        is_long, is_down = self.is_long(disruption, time), disruption.effect == "down"
        is_early = time - disruption.since >= RENEWAL_SHARE * self.lease_ns
        expiry = time - self.lease_ns
        # How much of the last lease the disruption covers. If it ended before that lease, this is the negative gap.
        filled_ns = min(disruption.until, time) - max(disruption.since, expiry)
        is_own = disruption.effect != "store"
        return is_long, is_down, disruption.is_hard, is_early and (is_own or is_long), filled_ns, -disruption.since

    def _just_before(self, blamed: Disruption, disruptions: list[Disruption]) -> Disruption | None:
        """Returns an earlier isolation that ended within one renewal interval of `blamed`, or None.

        Always returns None if `blamed` took the holder down.
        """
        isolations = (other for other in disruptions if other.effect == "isolated" and other.since < blamed.since)
        near = [other for other in isolations if other.until > blamed.since - (1 - RENEWAL_SHARE) * self.lease_ns]
        return near[-1] if near and blamed.effect != "down" else None

    def _exit(self, leadership: LeaseLeadership, time: int) -> ServerTransition | None:
        """Returns the holder's exit within one lease of its last work and by `time`, or None."""
        states = self._timeline.between(
            leadership.host, leadership.until - SLACK_NS, min(time, leadership.until + self.lease_ns)
        )
        return next((state for state in states if state.role == "down"), None)

    def _effect(self, impact: Impact, host: str) -> Effect | None:
        """Returns how the fault affects this candidate's use of the lock service, or None if it does not."""
        if host in impact.down:
            return "down"
        if host in impact.paused:
            return "paused"
        peers = self._peers(host)
        working = [peer for peer in peers if self._works(impact, peer)] if self._stores else peers
        if all((host, peer) in impact.blocked_links for peer in working):
            is_apart = all((host, peer) in impact.blocked_links for peer in peers)
            return "isolated" if is_apart or any(self._works(impact, store) for store in self._stores) else "store"
        if self._is_too_slow(impact.fault) and all((host, peer) in impact.degraded for peer in working):
            return "slow"
        if host in impact.fault.affected("clock"):
            return "clock"
        on_links = any((host, peer) in impact.blocked_links or (host, peer) in impact.degraded for peer in peers)
        return "degraded" if on_links or host in impact.impaired or self._touches_store(impact) else None

    def _is_too_slow(self, fault: InjectedFault) -> bool:
        """Returns True if the fault delays the lock service's responses enough to fail a renewal."""
        delay_ms = fault.parameters.get("delay_ms")
        is_in_time = isinstance(delay_ms, int | float) and delay_ms * 1e6 < DEADLINE_SHARE * self.lease_ns
        return fault.type == SlowStore.name and not is_in_time

    def _peers(self, host: str) -> list[str]:
        """Returns the hosts that a candidate needs: its lock servers, or else the other candidates."""
        run = self._timeline.run
        uses = servers_used_by(run, host) if run and host in run.ensemble else None
        return uses or self._stores or [other for other in self._timeline.contenders.hosts if other != host]

    def _works(self, impact: Impact, store: str) -> bool:
        """Returns True if the lock server `store` runs and reaches a quorum, considering only this fault.

        Among a primary and its replicas, only the primary works, and only while it is not cut off from all of them.
        """
        if store in impact.down or store in impact.paused:
            return False
        reached = [peer for peer in self._stores if not impact.keeps_from(store, peer)]
        if self._timeline.run and self._timeline.run.replication:
            state = self._timeline.state_at(store, impact.fault.took_effect - SLACK_NS)
            is_cut_off = any((store, peer) in impact.blocked_links for peer in self._stores) and reached == [store]
            return state is not None and state.role == "LEADING" and not is_cut_off
        return self._timeline.is_quorum(reached)

    def _touches_store(self, impact: Impact) -> bool:
        """Returns True if the fault affects a lock server, or a link between two lock servers."""
        stores = set(self._stores)
        on_hosts = not stores.isdisjoint(impact.down | impact.paused | impact.impaired)
        return on_hosts or any(stores.issuperset(link) for link in impact.blocked_links | impact.degraded)
