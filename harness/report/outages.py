"""Works out what each server was doing during an outage (a period without a leader), and what it was waiting for.

The checker's time breakdown says when the outages were. For each server, this module splits an outage wherever the
server changes state or a fault begins or ends. It adds up similar parts, and keeps the longest:

    n3   follows n1 | campaigns up to term 9, isolated from n1 and n2 | has no leader, while TCP has backed off

What a server waits for is inferred from its state and from the faults. Times are in nanoseconds since the run began.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Literal, NamedTuple

from onethrone.harness.report.fault_index import FaultIndex, Impact
from onethrone.harness.report.formatting import as_dict
from onethrone.harness.results.timeline.timeline import InjectedFault, Timeline
from onethrone.harness.results.timeline.transitions import ServerTransition

ACTIVITIES_MAX = 3
"""Maximum number of activities that are reported for one server."""
SHARE_MIN = 0.1
"""The fraction of an outage that an activity must fill to be reported, unless it is the server's longest."""
BACKOFF_MAX_NS = 120_000_000_000
"""The longest time between two TCP retransmissions in Linux."""

Doing = Literal["down", "paused", "starting", "looking", "campaigning", "joining", "following", "elected", "leading"]
"""What a server is doing. The less obvious values are:

joining   it has chosen a leader, and waits for the leader's epoch or data
elected   it has won the vote, and waits for a quorum to acknowledge it
"""


class ServerActivity(NamedTuple):
    """One thing that a server did during an outage, possibly added up from several periods."""

    doing: Doing
    state: ServerTransition
    """The server's first state in this activity."""
    duration_ns: int
    leader: str | None = None
    """The host that the server follows or joins."""
    epoch: int | None = None
    """The highest epoch in which the server campaigns or leads."""
    unreachable: tuple[str, ...] = ()
    """The peers that the server needed, but that were down, paused or partitioned from it."""
    faults: tuple[InjectedFault, ...] = ()
    """The faults that stopped the server or made its peers unreachable, or else that degraded its links."""
    backoff_ns: int = 0
    """If TCP had backed off, the longest wait for a retransmission when the fault ended. Otherwise 0."""


class OutageAnalyzer:
    """Works out what each server of the timeline's group was doing while there was no leader."""

    def __init__(self, timeline: Timeline) -> None:
        self._timeline = timeline
        self._faults = FaultIndex(timeline)
        ensemble = timeline.run.ensemble if timeline.run else {}
        self._host_of = {server.sid: host for host, server in ensemble.items()}
        self.hosts = list(timeline.transitions)

    def voters(self, since: int, until: int) -> list[str]:
        """Returns the hosts that may vote at `since` or at `until`."""
        return list(dict.fromkeys(self._timeline.voters_at(since) + self._timeline.voters_at(until)))

    def activities(self, host: str, since: int, until: int) -> list[ServerActivity]:
        """Returns the server's main activities from `since` to `until`, in order of first occurrence."""
        alike: dict[tuple[object, ...], ServerActivity] = {}
        for part in self._parts(host, since, until):
            key = (part.doing, part.leader, part.unreachable, bool(part.backoff_ns))
            alike[key] = _merged(alike[key], part) if key in alike else part
        ranked = sorted(alike, key=lambda key: -alike[key].duration_ns)[:ACTIVITIES_MAX]
        kept = ranked[:1] + [key for key in ranked[1:] if alike[key].duration_ns >= SHARE_MIN * (until - since)]
        return [activity for key, activity in alike.items() if key in kept]

    def give_ups(self, host: str, since: int, until: int) -> list[ServerTransition]:
        """Returns the state reports in the period in which the host went from leader or follower to LOOKING."""
        return [
            after
            for before, after in pairwise(self._states(host, since - 1, until))
            if after.role == "LOOKING" and before.role in ("FOLLOWING", "LEADING")
        ]

    def _states(self, host: str, since: int, until: int) -> list[ServerTransition]:
        """Returns the host's state at `since`, and its later state changes before `until`."""
        states = self._timeline.transitions.get(host, [])
        first = max(0, bisect_right(states, since, key=lambda state: state.time) - 1)
        return states[first : bisect_left(states, until, key=lambda state: state.time)]

    def _parts(self, host: str, since: int, until: int) -> Iterator[ServerActivity]:
        """Splits the period wherever a state or a fault changes, and yields the host's activity in each part."""
        times = {state.time for state in self._states(host, since, until)}
        for peer in self._timeline.voters:  # A peer can respond from its first report until it goes down.
            changes = pairwise(self._states(peer, since, until))
            times |= {after.time for before, after in changes if before.is_report != after.is_report}
        impacts = self._faults.during(since - BACKOFF_MAX_NS, until)
        backoffs = [(impact.until, delay) for impact in impacts if (delay := _backoff_ns(impact.fault, host))]
        # If the outage ended in the first half of a backoff, the servers were not waiting for that connection.
        backoffs = [(healed, delay) for healed, delay in backoffs if 2 * (until - healed) >= delay]
        times |= {time for impact in impacts for time in (impact.since, impact.until)}
        times |= {healed + delay for healed, delay in backoffs}
        for start, end in pairwise([since, *sorted(time for time in times if since < time < until), until]):
            if state := self._timeline.state_at(host, start):
                part = self._activity(state, start, end - start)
                if part.doing in ("looking", "campaigning", "joining", "elected") and not part.unreachable:
                    delays = (delay for healed, delay in backoffs if healed <= start < healed + delay)
                    part = part._replace(backoff_ns=max(delays, default=0))
                yield part

    def _activity(self, state: ServerTransition, time: int, duration_ns: int) -> ServerActivity:
        """Returns what a server in this state was doing at `time`, and which faults were in its way."""
        host, impacts = state.host, [impact for impact in self._faults.during(time, time) if impact.until > time]
        if state.role == "down":
            return ServerActivity("down", state, duration_ns, faults=tuple(i.fault for i in impacts if host in i.down))
        if pauses := tuple(impact.fault for impact in impacts if host in impact.paused):
            return ServerActivity("paused", state, duration_ns, faults=pauses)
        if state.role == "starting":
            return ServerActivity("starting", state, duration_ns)
        follows = state.role in ("FOLLOWING", "OBSERVING")
        leader = self._host_of.get(state.leader) if follows and state.leader is not None else None
        needed = [leader] if leader else [peer for peer in self._timeline.voters_at(time) if peer != host]
        unreachable = tuple(peer for peer in needed if self._is_unreachable(host, peer, time, impacts))
        faults = [impact for impact in impacts if any(impact.keeps_from(host, peer) for peer in unreachable)]
        if not unreachable:
            faults = [impact for impact in impacts if any((host, peer) in impact.degraded for peer in needed)]
        epoch = state.epoch if state.role == "LEADING" else state.candidate_epoch
        return ServerActivity(
            _doing(state), state, duration_ns, leader, epoch, unreachable, tuple(i.fault for i in faults)
        )

    def _is_unreachable(self, host: str, peer: str, time: int, impacts: Sequence[Impact]) -> bool:
        """Returns True if `peer` is not running at `time`, or a fault keeps it from answering `host`."""
        state = self._timeline.state_at(peer, time)
        return state is None or not state.is_report or any(impact.keeps_from(host, peer) for impact in impacts)


def _doing(state: ServerTransition) -> Doing:
    """Classifies the reported state of a running server, such as "campaigning" or "following"."""
    if state.role == "LOOKING":
        return "looking" if state.candidate_epoch is None else "campaigning"
    if state.role == "LEADING":
        return "leading" if state.phase in (None, "broadcast") else "elected"
    return "following" if state.phase in (None, "broadcast") else "joining"


def _merged(earlier: ServerActivity, later: ServerActivity) -> ServerActivity:
    """Combines two periods of the same activity, adding up their durations and their faults."""
    faults = {fault.id: fault for fault in (*earlier.faults, *later.faults)}
    return later._replace(
        state=earlier.state,
        duration_ns=earlier.duration_ns + later.duration_ns,
        epoch=max((epoch for epoch in (earlier.epoch, later.epoch) if epoch is not None), default=None),
        faults=tuple(faults.values()),
    )


def _backoff_ns(fault: InjectedFault, host: str) -> int:
    """Returns the host's longest wait for a TCP retransmission when the fault ended, or 0 without backoff."""
    delays_ms = as_dict(as_dict(fault.stop_evidence.get(host)).get("silent_ms")).values()
    return 1_000_000 * max((ms for ms in delays_ms if type(ms) is int and ms > 0), default=0)
