"""The takeovers of a lease, and the fault that cost each old holder its lease.

A lease runs out one duration after its last renewal.  So the fault to blame is rarely the latest one: it is the one
that was in the way about one lease before the takeover.

    n2    acts ---------------------------------------------->
    f1         |== n2 is refused ==|                              blamed: it began one lease before the takeover
    f2                                    |== n2 is cut off ==|   too late to have mattered
    n3                                       acts ----------->

A *disruption* is one fault's effect on a candidate's use of the store.  Of those that began before the holder's last
act and before the takeover, the first of these rules that fits chooses:

1.  It kept the holder from the store for most of a lease.  Of several, the one that fills most of the last lease.
2.  It took the holder down.
3.  It kept the holder from the store for a shorter time.  One that began most of a lease before the takeover is
    likelier than a later one.
4.  It only made things harder, as packet loss, a clock fault, or the loss of one of three stores does.

The last two are inferences.  No fault is blamed if the holder had exited before it began.
All times are nanoseconds of the run.
"""

from __future__ import annotations

from itertools import pairwise
from typing import Literal, NamedTuple

from onethrone.checker.results import Violation
from onethrone.harness.common.lease_leaderships import LeaseLeadership
from onethrone.harness.common.timeline import InjectedFault, Timeline
from onethrone.harness.common.transitions import Transition
from onethrone.harness.report.changes.record import Cause, LeaderChange
from onethrone.harness.report.fault_index import FaultIndex, Impact, is_graceful
from onethrone.nemesis.fault_types.to_clients import SlowStore
from onethrone.nemesis.faults import is_refusal

RENEWAL_SHARE = 0.6
"""The least share of a lease that is left when a fault begins.  Clients renew about three times a lease."""
DEADLINE_SHARE = 0.25
"""The share of a lease from which a late answer is too late.  A renewal may take two requests."""
SLACK_NS = 100_000_000

Effect = Literal["down", "paused", "isolated", "store", "slow", "clock", "degraded"]
"""isolated   it cannot reach a store that works
store      the store does not work for anybody
slow       the store answers it later than a client waits
degraded   it may still get through"""


class Disruption(NamedTuple):
    """What one fault did to a candidate's use of the store."""

    host: str
    effect: Effect
    fault: InjectedFault
    since: int
    until: int

    @property
    def is_hard(self) -> bool:
        """Whether the candidate surely could not renew a lease."""
        return self.effect not in ("clock", "degraded")

    @property
    def cause(self) -> Cause:
        """The cause of a takeover for which it is to blame."""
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
    inferred: bool = False
    earlier: Disruption | None = None
    """A short fault just before `disruption`, which may have stopped the renewals already."""
    exit: Transition | None = None
    """The end of its process, if that ended the leadership and no fault did it."""

    @property
    def cause(self) -> Cause:
        if self.disruption is None:
            return "crashed" if self.exit else "unknown"
        return self.disruption.cause


class LeaseFailover(LeaderChange, kw_only=True):
    """From the last act of one leadership to the first act of the next.  Both may be of one candidate."""

    old: LeaseLeadership
    new: LeaseLeadership
    blame: Blame


def lease_changes(timeline: Timeline) -> list[LeaderChange]:
    """The first grant of a run's lease, and its takeovers."""
    firsts = [
        LeaderChange(first.since, first.since, None, first.host, first.token, first.spans[0].op, cause="start")
        for first in timeline.lease_leaderships.all[:1]
    ]
    return [*firsts, *lease_failovers_of(timeline)]


def lease_failovers_of(timeline: Timeline) -> list[LeaseFailover]:
    """The takeovers of a whole run, by time, until it began to shut down."""
    disruptions = Disruptions(timeline)
    failovers, lasting = [], None
    for previous, new in pairwise(
        leadership for leadership in timeline.lease_leaderships.all if leadership.since < timeline.shutdown
    ):
        lasting = previous if lasting is None or previous.until >= lasting.until else lasting
        # Without a store, the newer of two leaders may be the one that yields.
        old = lasting if not timeline.voters and previous.until < new.since else previous
        failovers.append(_lease_failover(old, new, disruptions.blame(old, new.since, new.host)))
    return failovers


def _lease_failover(old: LeaseLeadership, new: LeaseLeadership, blame: Blame) -> LeaseFailover:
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


def overlapping(timeline: Timeline, overlap: Violation) -> list[LeaseLeadership]:
    """The leaderships of an overlap, the older one first.  There are two, unless the verdict is of another history."""
    since, until = overlap.since or 0, overlap.until or 0
    leaderships = (
        timeline.lease_leaderships.during(host, since, until)
        or timeline.lease_leaderships.during(host, since - SLACK_NS, until)
        for host in overlap.servers
    )
    return sorted(filter(None, leaderships), key=lambda leadership: leadership.since)


def began_together(timeline: Timeline, old: LeaseLeadership, new: LeaseLeadership) -> bool:
    """Whether the new leadership began too soon for the old one's lease to have run out."""
    return timeline.lease is not None and 2 * (new.since - old.since) < timeline.lease.duration_ns


class Disruptions:
    """What the faults of a whole run did to its candidates."""

    def __init__(self, timeline: Timeline, faults: FaultIndex | None = None) -> None:
        self._timeline = timeline
        self._faults = faults or FaultIndex(timeline)
        self._stores = timeline.voters
        self.lease_ns = timeline.lease.duration_ns if timeline.lease else 0
        self._failover_deadline_ns = timeline.lease.failover_deadline_ns if timeline.lease else 0

    def of(self, host: str, since: int, until: int) -> list[Disruption]:
        """A candidate's disruptions at some time from `since` to `until`, by their start."""
        impacts = (impact for impact in self._faults.during(since, until) if impact.fault.took_effect <= until)
        effects = ((self._effect(impact, host), impact) for impact in impacts)
        return [Disruption(host, effect, i.fault, i.fault.took_effect, i.until) for effect, i in effects if effect]

    def on_store(self, since: int, until: int) -> list[InjectedFault]:
        """The faults that may have cost the store data from `since` to `until`: on its processes or its disks."""
        impacts = self._faults.during(since, until)
        return [
            impact.fault
            for impact in impacts
            if not {*impact.down, *impact.fault.affected("disk")}.isdisjoint(self._stores)
        ]

    def is_long(self, disruption: Disruption, time: int) -> bool:
        """Whether it had lasted long enough by this time to cost a lease."""
        return disruption.is_hard and min(disruption.until, time) - disruption.since >= RENEWAL_SHARE * self.lease_ns

    def blame(
        self, leadership: LeaseLeadership, time: int, rival: str | None = None, effects: tuple[Effect, ...] = ()
    ) -> Blame:
        """Why a leadership's holder had lost its lease by `time`.

        Args:
            leadership: The old holder's.
            time: When somebody took over, or should have.
            rival: Who took over.
            effects: What the checker holds responsible, if it says so.  A disruption with one of these comes first.
        """
        last = min(time, leadership.until + self._timeline.lease_leaderships.silence_ns(leadership.host))
        since = max(leadership.since, self._horizon(last, time, rival))
        disruptions = [
            disruption for disruption in self.of(leadership.host, since, last) if disruption.until > leadership.since
        ]
        disruptions = [other for other in disruptions if other.effect != "down" or other.since >= leadership.since]
        disruptions += [other for other in self.of(rival, since, time) if other.effect == "clock"] if rival else []
        disruptions = [disruption for disruption in disruptions if disruption.effect in effects] or disruptions
        blamed = max(disruptions, key=lambda disruption: self._likelihood(disruption, time), default=None)
        is_sure = blamed is not None and (blamed.effect in ("down", *effects) or self.is_long(blamed, time))
        end = self._exit(leadership, time)
        if blamed is None or (end and (end.time < blamed.since - SLACK_NS or not (blamed.is_hard or is_sure))):
            return Blame(exit=end)
        return Blame(blamed, not is_sure or blamed.fault.outcome != "verified", self._just_before(blamed, disruptions))

    def _horizon(self, last_work: int, time: int, rival: str | None) -> int:
        """No fault that ended before this caused a takeover at `time`, even if the rival was held up meanwhile."""
        horizon = last_work - self._failover_deadline_ns - self.lease_ns
        delays = [other.since for other in self.of(rival, horizon, time) if other.is_hard] if rival else []
        return min([horizon, *(since - self.lease_ns for since in delays)])

    def _likelihood(self, disruption: Disruption, time: int) -> tuple[bool, bool, bool, bool, int, int]:
        is_long, is_down = self.is_long(disruption, time), disruption.effect == "down"
        is_early = time - disruption.since >= RENEWAL_SHARE * self.lease_ns
        expiry = time - self.lease_ns
        # Its share of the last lease; for one that ended before it, how long before, as a negative number.
        filled_ns = min(disruption.until, time) - max(disruption.since, expiry)
        is_own = disruption.effect != "store"
        return is_long, is_down, disruption.is_hard, is_early and (is_own or is_long), filled_ns, -disruption.since

    def _just_before(self, blamed: Disruption, disruptions: list[Disruption]) -> Disruption | None:
        isolations = (other for other in disruptions if other.effect == "isolated" and other.since < blamed.since)
        near = [other for other in isolations if other.until > blamed.since - (1 - RENEWAL_SHARE) * self.lease_ns]
        return near[-1] if near and blamed.effect != "down" else None

    def _exit(self, leadership: LeaseLeadership, time: int) -> Transition | None:
        states = self._timeline.between(
            leadership.host, leadership.until - SLACK_NS, min(time, leadership.until + self.lease_ns)
        )
        return next((state for state in states if state.role == "down"), None)

    def _effect(self, impact: Impact, host: str) -> Effect | None:
        if host in impact.down:
            return "down"
        if host in impact.paused:
            return "paused"
        peers = self._peers(host)
        working = [peer for peer in peers if self._works(impact, peer)] if self._stores else peers
        if not any((host, peer) not in impact.cut_links for peer in working):
            is_apart = all((host, peer) in impact.cut_links for peer in peers)
            return "isolated" if is_apart or any(self._works(impact, store) for store in self._stores) else "store"
        if self._is_too_slow(impact.fault) and all((host, peer) in impact.degraded for peer in working):
            return "slow"
        if host in impact.fault.affected("clock"):
            return "clock"
        on_links = any((host, peer) in impact.cut_links or (host, peer) in impact.degraded for peer in peers)
        return "degraded" if on_links or host in impact.impaired or self._touches_store(impact) else None

    def _is_too_slow(self, fault: InjectedFault) -> bool:
        """Whether it is a slow store that answers too late for a renewal."""
        delay_ms = fault.parameters.get("delay_ms")
        is_in_time = isinstance(delay_ms, int | float) and delay_ms * 1e6 < DEADLINE_SHARE * self.lease_ns
        return fault.type == SlowStore.name and not is_in_time

    def _peers(self, host: str) -> list[str]:
        """The hosts that a candidate needs: its stores, or the other candidates if there is no store."""
        run = self._timeline.run
        uses = run.ensemble[host].uses if run and host in run.ensemble else None
        return uses or self._stores or [other for other in self._timeline.candidates if other != host]

    def _works(self, impact: Impact, store: str) -> bool:
        """Whether this fault alone leaves a server of the store a quorum."""
        if store in impact.down or store in impact.paused:
            return False
        return self._timeline.is_quorum(peer for peer in self._stores if not impact.keeps_from(store, peer))

    def _touches_store(self, impact: Impact) -> bool:
        stores = set(self._stores)
        on_hosts = not stores.isdisjoint(impact.down | impact.paused | impact.impaired)
        return on_hosts or any(stores.issuperset(link) for link in impact.cut_links | impact.degraded)
