"""The state of the election that a fault met, read from a run's timeline.  `nemesis.pairs` defines the states.

The rules:

1.  A fault meets the state of each server that it was aimed at, or else of each of its hosts.
2.  The instant is when its first host began to apply it.  What it caused comes later, and the event that it
    waited for earlier.
3.  A server that is down or paused takes no part in an election.  It is counted as `DOWN` or `PAUSED`.

Example: n1 asks for votes at 2.00 s, and wins at 2.01 s.  If it notices a silence of 1 s, then a kill meets a
candidate at 2.005 s, a new leader at 2.1 s, and a leader at 2.3 s.
"""

from __future__ import annotations

from onethrone.harness.common.lease_leaderships import SILENCE_NS
from onethrone.harness.common.timeline import InjectedFault, Timeline
from onethrone.harness.common.transitions import Transition
from onethrone.nemesis import pairs
from onethrone.nemesis.faults import KINDS
from onethrone.nemesis.kinds.members import MemberKind

DOWN, PAUSED = "down", "paused"


class _States:
    """The states of hosts in a whole run."""

    def __init__(self, timeline: Timeline) -> None:
        self._timeline = timeline
        self._pauses = [
            (host, fault)
            for fault in timeline.faults.values()
            if fault.outcome == "verified"
            for host in fault.affected("paused")
        ]

    def _absence(self, host: str, time: int) -> str:
        """`DOWN`, `PAUSED` or ""."""
        state = self._timeline.state_at(host, time)
        if state is not None and state.role == "down":
            return DOWN
        pauses = (fault for paused, fault in self._pauses if paused == host)
        return PAUSED if any(f.took_effect <= time < (f.stop_requested or self._timeline.now) for f in pauses) else ""


class ServerStates(_States):
    """Of servers that elect a leader among themselves."""

    def __init__(self, timeline: Timeline) -> None:
        super().__init__(timeline)
        self._new_ns = round(pairs.NEW * timeline.run.detection_ns) if timeline.run else 0
        reports = (report for of_host in timeline.transitions.values() for report in of_host)
        self._names_candidates = any(report.candidate_epoch is not None for report in reports)

    def met_by(self, fault: InjectedFault) -> list[str]:
        """The state of each server that the fault hit."""
        kind = KINDS.get(fault.kind)
        hosts = fault.targets[: kind.removes] if isinstance(kind, MemberKind) else fault.targets  # a spare has no state
        return [self._absence(host, fault.took_effect - 1) or self._state(host, fault) for host in hosts]

    def _last_report(self, host: str, fault: InjectedFault) -> Transition | None:
        """Rule 2.  The start of a fault that waited is dated back by the error of its host's clock."""
        since = fault.took_effect
        later = self._timeline.between(host, since, fault.started or since) if fault.trigger else []
        events = (each for each in reversed(later) if each.is_report and each.time - 2 * each.time_error <= since)
        return next(events, None) or self._timeline.state_at(host, since - 1)

    def _state(self, host: str, fault: InjectedFault) -> str:
        report = self._last_report(host, fault)
        time = max(fault.took_effect - 1, report.time if report else 0)
        if report is None or (report.role != "LEADING" and report.candidate_epoch is None and self._boots(host, time)):
            return pairs.BOOTING
        if report.role == "LOOKING":
            return pairs.CANDIDATE if self._asks_for_votes(report) else pairs.VOTER
        new = {each.host for each in self._timeline.leaderships if each.since <= time < each.since + self._new_ns}
        if report.role == "LEADING":
            is_established = report.established or report.may_be_established
            return pairs.LEADER if is_established and host not in new else pairs.NEW_LEADER
        return pairs.FOLLOWER if report.may_serve and not new else pairs.VOTER

    def _boots(self, host: str, time: int) -> bool:
        for report in reversed(self._timeline.between(host, 0, time)):
            if report.role == "starting":
                return True
            if report.candidate_epoch is not None or (report.may_serve and not report.implied):
                break
        return False

    def _asks_for_votes(self, report: Transition) -> bool:
        """Unless the system reports candidacies, a server does if it has not voted for another in this election."""
        if self._names_candidates:
            return report.candidate_epoch is not None
        server = self._timeline.run.ensemble.get(report.host) if self._timeline.run else None
        if report.granted is None or server is None or report.granted.to == server.sid:
            return True
        earlier = (each for each in self._timeline.leaderships if each.since <= report.time)
        return any((each.epoch or 0) >= report.granted.epoch for each in earlier)


class CandidateStates(_States):
    """Of the candidates for a lease, and their store."""

    def met_by(self, fault: InjectedFault) -> list[str]:
        """The state of each host that the fault hit.  A holder's last act may be a little earlier than the fault."""
        time, timeline = fault.took_effect - 1, self._timeline
        spans = [(span, owner.host) for span, owner in timeline.lease_leaderships.spans() if span.since <= time]
        acting = {host for span, host in spans if time <= span.until}
        states = {host: self._absence(host, time) for host in fault.targets}
        if not acting and spans:
            span, host = max(spans, key=lambda each: each[0].until)
            acting = {host} if states.get(host) == "" and time <= span.until + SILENCE_NS else set()
        waiting = pairs.STANDBY if acting else pairs.TAKEOVER
        return [
            absence or (pairs.HOLDER if host in acting else waiting if host in timeline.candidates else pairs.STORE)
            for host, absence in states.items()
        ]
