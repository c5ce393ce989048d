"""Why a leader fell.  The table of elections and the stories of violations both ask here, so they agree.

The cause of a loss is the first of these that fits:

1.  A fault that was in force between the loss and its detection, and that is enough by itself: it took the leader down,
    paused it, asked it to step down, or left it without a quorum.  Of several, one that took it down as it fell, or
    else the one that began first.  A primary's quorum is that of its deciders.
2.  The leader was removed from the members.  Or else its process ended, although no fault took it down.
3.  Such a fault as in 1, if it had only just ended, and no server had challenged the leader before it (inferred).
4.  Another server's higher epoch.  This is inferred, unless the leader's own report names that epoch.  That server
    may be one that was removed.
5.  Its followers gave up on it, or it stepped down by itself.

For 4 and 5, a lesser fault at the time, such as packet loss or a skewed clock, is named as a suspect.  The shutdown at
the end of a run is no loss.  A change of members that was undecided is named beside any cause.  Nothing here
changes a verdict.  All times are nanoseconds of the run.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import takewhile
from typing import NamedTuple

from onethrone.checker.schema import EnsembleSettings, RunOp
from onethrone.harness.common.leaders import Leadership
from onethrone.harness.common.roster import RecordedChange
from onethrone.harness.common.timeline import InjectedFault, Timeline
from onethrone.harness.common.transitions import Transition
from onethrone.harness.report.changes.record import Cause
from onethrone.harness.report.fault_index import FaultIndex, Impact, is_graceful

SAME_TIME_NS = 10_000_000
"""A fault that is requested this soon after a loss may still have caused it."""
SUSPECT_TIMEOUTS = 2
"""A fault is a suspect for this many of the system's detection timeouts after it ended."""


class Loss(NamedTuple):
    """Why and when a leader lost its group."""

    leadership: Leadership
    time: int
    cause: Cause
    fault: InjectedFault | None = None
    servers: tuple[str, ...] = ()
    """The followers that it lost, or the server that deposed it."""
    epoch: int | None = None
    """The higher epoch that deposed it, if that is known."""
    inferred: bool = False
    """Whether the history only suggests the cause."""
    report: Transition | None = None
    """The report that says most about it: the leader's own, or else that of the first server to notice."""
    starved: tuple[str, ...] = ()
    """If no fault explains it, the hosts that had just been short of CPU time."""
    returned: bool = False
    """Whether the server that deposed it had come back from the fault, which had kept the two apart."""
    change: RecordedChange | None = None
    """The removal of the leader, or of the server that deposed it; or else a change that was undecided."""

    @property
    def is_suspect(self) -> bool:
        """Whether the fault only accompanied the loss, as opposed to being enough to cause it."""
        return self.cause in ("crashed", "deposed", "abandoned", "resigned", "unknown")


class _Challenge(NamedTuple):
    """A server had stopped following the leader at `since`, and had got as far as this epoch."""

    since: int
    host: str
    epoch: int | None


class LossFinder:
    """Explains the losses of the leaders of the timeline's group."""

    def __init__(self, timeline: Timeline, faults: FaultIndex) -> None:
        self._timeline = timeline
        self._faults = faults
        self._run = timeline.run or RunOp({}, EnsembleSettings())
        self._voters = [host for host in timeline.voters if host in timeline.transitions]
        self._timeout_ns = self._run.detection_ns

    # ---- servers -------------------------------------------------------------------------------------------------

    def _voters_at(self, time: int) -> list[str]:
        return [host for host in self._timeline.voters_at(time) if host in self._timeline.transitions]

    def _supports(self, state: Transition | None, leadership: Leadership) -> bool:
        """Whether a server in this state is the leader, or follows it as far as it reports."""
        if state is None or state.role != ("LEADING" if state.host == leadership.host else "FOLLOWING"):
            return False
        same_epoch = state.epoch in (None, leadership.epoch) or leadership.epoch is None
        return same_epoch and state.leader in (None, self._run.sid(leadership.host))

    def first_to_give_up(self, leadership: Leadership, since: int, until: int) -> Transition | None:
        """The first report in which the leader, or a server that followed it, does so no longer."""
        reports = []
        for host in self._voters_at(since):
            if self._supports(self._timeline.state_at(host, since - 1), leadership):
                states = self._timeline.between(host, since, until)
                later = (state for state in states if not self._supports(state, leadership))
                if (state := next(later, None)) and state.is_report:
                    reports.append(state)
        return min(reports, key=lambda state: (state.time, state.host != leadership.host), default=None)

    def _not_following(self, leadership: Leadership, time: int) -> set[str]:
        followers = (host for host in self._voters_at(time) if host != leadership.host)
        states = {host: self._timeline.state_at(host, time) for host in followers}
        synchronized = {host for host, state in states.items() if state and state.phase in (None, "broadcast")}
        return {host for host in states if host not in synchronized or not self._supports(states[host], leadership)}

    def _not_running(self, time: int) -> set[str]:
        states = {host: self._timeline.state_at(host, time) for host in self._voters_at(time)}
        return {host for host, state in states.items() if state is None or not state.is_report}

    def _is_quorum_without(self, hosts: set[str], time: int) -> bool:
        return self._timeline.is_quorum((host for host in self._voters if host not in hosts), time)

    def _in_order(self, hosts: Iterable[str]) -> tuple[str, ...]:
        return tuple(sorted(hosts, key=self._run.sid))

    # ---- causes --------------------------------------------------------------------------------------------------

    def loss(self, leadership: Leadership, time: int, end: int, noticed: Transition | None) -> Loss:
        """Why a leader fell at `time`.

        Args:
            leadership: Its leadership.
            time: From when no quorum followed it, or else `end`.
            end: When the leadership ended or had a successor, whichever came first.
            noticed: The first report in which a server gave up on it.
        """
        loss = self._explain(leadership, time, end, noticed)
        return loss._replace(change=loss.change or self._timeline.roster.undecided_at(time))

    def _explain(self, leadership: Leadership, time: int, end: int, noticed: Transition | None) -> Loss:
        decided = min(end, noticed.time) if noticed else end
        ended_by = leadership.ended_by
        own = ended_by if ended_by and ended_by.is_report and ended_by.time < self._timeline.shutdown else None
        loss = Loss(leadership, time, "unknown", report=own or noticed)
        impacts = self._faults.during(max(leadership.since, time - self._timeout_ns), decided)
        by_faults = [(impact, cause) for impact in impacts if (cause := self._by_fault(loss, impact, impacts))]
        by_faults.sort(key=lambda pair: leadership.host not in pair[0].down or pair[0].since > time + SAME_TIME_NS)
        for still_in_force in (noticed.time if noticed else decided, time):
            for impact, cause in by_faults:
                if impact.until >= still_in_force or leadership.host in impact.down:
                    return cause._replace(report=noticed) if cause.cause == "paused" and noticed else cause
        if removal := self._removal(leadership, decided):
            fault = self._timeline.faults.get(removal.step.fault)
            return loss._replace(cause="removed", fault=fault, change=removal, inferred=not removal.has_happened)
        if ended_by and not ended_by.is_report and ended_by.time - decided < self._timeout_ns:
            takers = [i for i in self._faults.during(decided, ended_by.time) if leadership.host in i.down]
            if not takers and ended_by.time < self._timeline.shutdown:
                faults = (impact.fault for impact in impacts if leadership.host in impact.fault.affected("disk"))
                return loss._replace(cause="crashed", fault=next(faults, None))
        challenge = None if self._run.replication else self._challenge(leadership, time, end)
        for impact, cause in by_faults:
            long_enough = cause.cause == "transferred" or 2 * (impact.until - impact.since) >= self._timeout_ns
            if long_enough and not (challenge and challenge.since < impact.since):
                return cause._replace(inferred=True)
        return self._deposed(loss, challenge) if challenge else self._given_up(loss, noticed)

    def _removal(self, leadership: Leadership, time: int) -> RecordedChange | None:
        """The change that removed a leader who fell at `time`.  Some procedures have it step down just before."""
        for at in (time, time + self._timeout_ns):
            removal = self._timeline.roster.removal_of(leadership.host, at)
            fault = self._timeline.faults.get(removal.step.fault) if removal else None
            if removal and (fault.since if fault else removal.requested) <= time:
                return removal
        return None

    def _by_fault(self, loss: Loss, impact: Impact, impacts: Sequence[Impact]) -> Loss | None:
        """The loss as this fault explains it, if it is enough, given those that had begun before it."""
        leader, fault = loss.leadership.host, impact.fault
        if leader in impact.down:
            return loss._replace(cause="stopped" if is_graceful(fault) else "killed", fault=fault)
        if leader in impact.paused:
            return loss._replace(cause="paused", fault=fault)
        if leader in impact.asked:
            return loss._replace(cause="transferred", fault=fault)
        at = min(max(loss.time, impact.since), impact.until)
        if self._run.replication:
            return self._by_coordinators(loss, impact, [other for other in impacts if other.since <= at <= other.until])
        return self._by_voters(loss, impact, impacts, at)

    def _by_voters(self, loss: Loss, impact: Impact, impacts: Sequence[Impact], at: int) -> Loss | None:
        leader, fault = loss.leadership.host, impact.fault
        hit = {host for host in self._voters_at(at) if impact.keeps_from(leader, host)}
        if not hit:
            return None
        lost = self._not_running(at)
        if impact.since <= loss.time <= (fault.started or impact.since):  # the account of time blames it, too
            lost |= self._not_following(loss.leadership, impact.since)
        others = [other for other in impacts if other.since <= at <= other.until and other is not impact]
        for other in sorted(others, key=lambda other: -other.since):
            kept = {host for host in self._voters_at(at) if other.keeps_from(leader, host)}
            lost = lost - kept if other.since > impact.since else lost | kept
        lost.discard(leader)
        if self._is_quorum_without(lost | hit, at):
            return None
        is_isolated = impact.cut_links and not self._is_quorum_without(hit, at)
        servers = self._in_order(hit if is_isolated else lost | hit)
        return loss._replace(cause="isolated" if is_isolated else "lost-quorum", fault=fault, servers=servers)

    def _by_coordinators(self, loss: Loss, impact: Impact, impacts: Sequence[Impact]) -> Loss | None:
        """The same for a primary, which needs no replica.  Sentinels that are down depose nobody."""
        leader, run, fault = loss.leadership.host, self._run, impact.fault
        assert run.replication is not None
        if leader in fault.affected("program") and fault.parameters.get("process") == run.replication.agent:
            return loss._replace(cause="paused", fault=fault)
        unreachable = {host for host in run.coordinators if any((leader, host) in other.cut_links for other in impacts)}
        if any((leader, host) in impact.cut_links for host in unreachable) and 2 * len(unreachable) > len(
            run.coordinators
        ):
            return loss._replace(cause="isolated", fault=fault, servers=self._in_order(unreachable))
        lost = {host for host in run.coordinators if any(other.keeps_from(leader, host) for other in impacts)}
        is_enough = any(impact.keeps_from(leader, host) for host in lost) and 2 * len(lost) >= len(run.coordinators)
        return loss._replace(cause="store-lost", fault=fault) if is_enough and run.replication.holds_lock else None

    def _challenge(self, leadership: Leadership, time: int, end: int) -> _Challenge | None:
        """The server whose higher epoch reached the leader or its followers."""
        challenges = [c for host in self._voters if (c := self._challenge_by(host, leadership, time, end))]
        if named := leadership.ended_by and leadership.ended_by.deposed_by:
            sender = self._run.host(named.sid)
            # A server may pass on an epoch that it has only heard of.
            origins = [c for c in challenges if c.epoch == named.epoch] or [c for c in challenges if c.host == sender]
            if origins:
                return min(origins, key=lambda c: (c.host != sender, c))._replace(epoch=named.epoch)
            if sender in self._voters:
                return _Challenge(time, sender, named.epoch)
        return min(challenges, key=lambda challenge: (challenge.epoch is None, challenge.since), default=None)

    def _challenge_by(self, host: str, leadership: Leadership, time: int, end: int) -> _Challenge | None:
        if host == leadership.host or self._is_isolated(host, time):
            return None
        backward = reversed(self._timeline.between(host, leadership.since, end))
        apart = list(takewhile(lambda state: not self._supports(state, leadership), backward))[::-1]
        claims = [(state.time, _claimed_epoch(state)) for state in apart]
        led = -1 if leadership.epoch is None else leadership.epoch
        higher = [(at, epoch) for at, epoch in claims if epoch is not None and epoch > led]
        if higher:
            return _Challenge(apart[0].time, host, max((e for at, e in higher if at <= time), default=higher[0][1]))
        # Without phases, a server that has no leader usually campaigns, whether it reports that or not.
        looking = apart and apart[-1].role == "LOOKING" and apart[-1].phase is None and apart[0].time < time
        if not looking or leadership.until != time:
            return None
        ended = [impact for impact in self._faults.during(apart[0].time, time) if impact.until < time]
        returned = any(impact.keeps_from(leadership.host, host) for impact in ended)
        return _Challenge(apart[0].time, host, None) if returned else None

    def _is_isolated(self, host: str, time: int) -> bool:
        impacts = [i for i in self._faults.during(time, time) if (i.fault.stop_requested or i.until) >= time]
        return all(any(i.keeps_from(peer, host) for i in impacts) for peer in self._voters_at(time) if peer != host)

    def _deposed(self, loss: Loss, challenge: _Challenge) -> Loss:
        leader, own = loss.leadership.host, loss.leadership.ended_by
        seen = [epoch for epoch in (own.epoch, own.accepted_epoch) if epoch is not None] if own else []
        stated = own is not None and (own.deposed_by is not None or challenge.epoch in seen)
        impacts = self._faults.during(challenge.since - self._timeout_ns, loss.time)
        parting = [impact for impact in impacts if impact.keeps_from(leader, challenge.host)]
        last = max(parting, key=lambda impact: impact.until, default=None)
        fault = last.fault if last else self._suspect([challenge.host, leader], challenge.since)
        returned = last is not None and (last.fault.stop_requested or last.until + 1) <= loss.time
        loss = loss._replace(cause="deposed", fault=fault, servers=(challenge.host,), epoch=challenge.epoch)
        removal = self._timeline.roster.removal_of(challenge.host, loss.time)
        if removal and removal.has_happened:
            fault = self._timeline.faults.get(removal.step.fault)
            return loss._replace(cause="disrupted", fault=fault, change=removal, inferred=not stated)
        return loss._replace(inferred=not stated, returned=returned)

    def _given_up(self, loss: Loss, noticed: Transition | None) -> Loss:
        leader, time = loss.leadership.host, loss.time
        impacts = self._faults.during(time, time)
        kept = {host for host in self._voters_at(time) if any(impact.keeps_from(leader, host) for impact in impacts)}
        absent = (kept | self._not_running(time)) - {leader}
        left = self._in_order(self._not_following(loss.leadership, time) - absent)
        loss = loss._replace(fault=self._suspect([leader, *left, *self._run.coordinators], time))
        if noticed is not None and noticed.host == leader and noticed.time == time:
            return loss._replace(cause="resigned")
        may_report_no_followers = left and noticed is None
        if self._run.replication or self._is_quorum_without({*absent, *left}, time) or may_report_no_followers:
            return loss
        if not left:
            return loss._replace(cause="lost-quorum", fault=None, servers=self._in_order(absent))
        return loss._replace(cause="abandoned", servers=left, report=noticed or loss.report)

    def _suspect(self, hosts: Sequence[str], time: int) -> InjectedFault | None:
        """The fault that most likely upset one of these servers at `time`, without being enough to cause a loss.

        A bad clock or disk comes before a bad link, and a fault in force before one that had ended.  A fault that stops
        a server or cuts a link counts only if it had just begun or ended: the group had lived with it until then.
        """
        since = time - SUSPECT_TIMEOUTS * self._timeout_ns

        def rank(impact: Impact) -> tuple[bool, bool, int]:
            in_force = impact.until >= time
            return in_force and not impact.impaired.isdisjoint(hosts), in_force, impact.until - impact.since

        def is_recent(impact: Impact) -> bool:
            return bool(impact.impaired or impact.degraded) or impact.since >= since or impact.until <= time

        impacts = [i for i in self._faults.during(since, time) if is_recent(i) and any(map(i.touches, hosts))]
        return max(impacts, key=rank).fault if impacts else None


def _claimed_epoch(state: Transition) -> int | None:
    """The epoch in which a server asks for votes, or leads.  With phases, a leader has none until it is elected."""
    return state.epoch if state.role == "LEADING" and state.phase is None else state.candidate_epoch
