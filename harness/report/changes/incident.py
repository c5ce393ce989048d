"""What imported logs show: who led when, each gap between two leaders, and flapping.  Nothing here is judged.

The model.  No fault is on record, and some servers have no log.  So all that we have are claims: a server says that it
leads, or whom it follows.

    n3  (no log)
    n1  follows n3 ------------------| looking . . . . . . . | follows n2 -------
    n2  follows n3 --------------| looking . . . . . . | leads epoch 6 ==========
        n3 leads, as they say    |<------- gap ------->|

The rules:

1.  A leader is known from its own log, or else from a follower's.  A follower that names no epoch is not believed
    against the leader's own log.  Within the error of the clocks, a follower may name a leader before it wins.
2.  A leader is lost when it says so, when too many servers have left it for a quorum, when the last server that we
    know of has left it, or when it has a successor.
3.  If the leader itself logged nothing, the gap begins with the first sign of its loss in another log.  It may have
    failed earlier, by up to the system's timeout.
4.  The gap ends with the next claim.  If a follower makes it, the leader was elected earlier.
5.  A system that elects only when it has a job for a leader has no gaps, except those of `incident_primaries`.
6.  Some followers never name their leader.  They follow the one that leads by its own log.
7.  Logs usually begin long after the last election.  `incident_causes` then finds out whom the first gap has lost.
8.  Logs may have been filtered.  A gap without an end does not last through a long time with no sign of it.
9.  A gap also ends, at an unknown time, if a server must have had a leader that it did not log.  A new one begins.

`incident_causes` finds the cause of each gap, and `incident_bounds` its length.
All times are nanoseconds of the history.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path

from onethrone.checker.history import Op, ordered, read
from onethrone.harness.common.timeline import Timeline
from onethrone.harness.common.transitions import Transition
from onethrone.harness.report.changes.incident_bounds import bound
from onethrone.harness.report.changes.incident_causes import SAME_TIME_NS, GapReports, Signs
from onethrone.harness.report.changes.incident_file import Flapping, Gap, Incident, Leader
from onethrone.harness.report.changes.incident_primaries import retell
from onethrone.harness.systems.logs.log_timestamps import SECOND_NS

LEADERS_MAX = 5_000
"""Maximum number of leaders and gaps of a summary, together."""
VOTERS_MIN = 3
"""If the logs name fewer servers, the others were probably never mentioned."""
FLAPPING_MIN = 3
FLAPPING_NS = 120 * SECOND_NS
"""Flapping is at least this many losses of a leader, each within this time of the gap before it."""
LOG_END_NS = 30 * SECOND_NS
"""A server's log speaks for it until this long after its last line."""
NOTICE_NS = 10 * SECOND_NS
"""Servers that leave a silent leader within this time of each other have noticed the same failure."""
UNNAMED_NS = 30 * SECOND_NS
"""A follower that names no leader has one, if it does not campaign within this time."""
FADE_NS = 3_600 * SECOND_NS
"""The long time of rule 8."""


def of_history(path: Path) -> Incident:
    """The summary of a history, or of a run's folder.  Raises HistoryError."""
    return of_ops(read(path))


def of_ops(ops: Iterable[Op]) -> Incident:
    """The summary of a history, whose ops may be in the order of the file."""
    timeline, signs, incident = Timeline(window_ns=0), Signs(), Incident()
    groups: dict[str | None, _Group] = {}
    for op in ordered(op for op in ops if isinstance(op.process, str)):
        if len(incident.leaders) + len(incident.gaps) >= LEADERS_MAX:
            incident.is_complete = False
            break
        signs.feed(op)
        for state in (event for event in timeline.feed(op) if isinstance(event, Transition)):
            signs.enter(state)
            if state.is_report and state.group not in groups:
                groups[state.group] = _Group(state.group, timeline, incident, signs)
            for group in [groups[state.group]] if state.is_report else groups.values():
                if group.is_about(state):
                    group.enter(state)
    incident.length_ns = timeline.now
    for group in groups.values():
        group.close()
    if timeline.run and not timeline.run.standing_leader:
        retell(incident, signs)
    epochs: dict[int | None, int | None] = {leader.op: leader.epoch for leader in incident.leaders}
    for gap in incident.gaps:  # the line that ended it may not have named the epoch
        gap.epoch = epochs.get(gap.new_op, gap.epoch)
        signs.add_hints(gap)
    incident.gaps.sort(key=lambda gap: gap.since)
    incident.flapping = sorted(_flapping(incident.gaps), key=lambda flapping: flapping.since)
    incident.symptoms = signs.counts()
    winners = {host for group in groups.values() for host in group.wins}
    led = {leader.host for leader in incident.leaders} | {gap.old_leader for gap in incident.gaps}
    incident.unestablished = [] if incident.is_about_primaries else sorted(winners - led)
    incident.labels = {name: timeline.group_name(name) for name in groups if name is not None}
    return incident


class _Group:
    """Follows the claims in one group, and adds its leaders and gaps to the incident."""

    def __init__(self, name: str | None, timeline: Timeline, incident: Incident, signs: Signs) -> None:
        self._name, self._timeline, self._incident = name, timeline, incident
        self._signs, imported = signs, timeline.run and timeline.run.imported
        self._is_lease = bool(imported and not imported.has_quorum)
        self._states: dict[str, Transition] = {}
        self._has_epochs = not (timeline.run and "unique-leader" in timeline.run.unchecked)
        self._first: dict[str, Transition] = {}
        self._recent: list[Leader] = []
        """The last few leaders; the last is the current one, even during a gap."""
        self._own: dict[str, Leader] = {}
        """The leaderships that their own servers still claim."""
        self._backers: set[str] = set()
        self._leavers: dict[str, Transition] = {}
        self._first_win: tuple[Transition, Leader] | None = None
        """The first leader, if it claims the lead itself, and no gap was logged before."""
        self._open: GapReports | None = None
        self._reports: list[GapReports] = []
        self._unheard: dict[str, GapReports] = {}
        """By old leader, the loss about which it has not reported yet."""
        self.wins: dict[str, int] = {}
        """By server, when it last won an election that it still had to establish."""

    def enter(self, state: Transition) -> None:
        """Takes the next transition of a server."""
        host, before = state.host, self._states.get(state.host)
        self._states[host] = state
        self._first.setdefault(host, state)
        if self._open is not None and before is not None and (host in self._open.latest or before.role == "LOOKING"):
            self._note_uncertainty(self._open, before, state)
        named = self._named_leader(state)
        if state.role == "LEADING" and named is None and not (before and before.role == "LEADING"):
            self.wins[host] = state.time
        if named != host:
            self._own.pop(host, None)
            if reports := self._unheard.pop(host, None):
                reports.leaders_next = state
        leader = self._leadership(state, named) if named else None
        self._take_side(before, state, leader)
        if leader is not None and self._reports and self._reports[-1].gap.new_op == leader.op:
            self._reports[-1].claims.setdefault(host, state.time)
            self._reports[-1].is_blind |= named == host and (before is None or self._follows_anyone(before))
        if self._open is not None:
            self._open.is_blind |= self._follows_anyone(state)
            self._open.note(before, state)
        elif len(self._own) == 1 and (state.role, state.leader, state.phase) == ("FOLLOWING", None, "synchronization"):
            next(iter(self._own.values())).followers.setdefault(host, state.time)

    def _take_side(self, before: Transition | None, state: Transition, leader: Leader | None) -> None:
        """Counts a server for or against the last leader.  Without one, it may begin the first gap."""
        if self._recent and (leader is self._recent[-1] or self._joins_silently(before, state)):
            self._back(state, self._recent[-1])
        elif self._recent:
            self._leave(before, state)
        elif self._open is None and (state.role == "LOOKING" or self._has_stepped_down(before, state)):
            is_in_vain = before and self._follows_anyone(before) and not self._was_led(before, state)
            self._begin(before if before and is_in_vain else state, None)

    def _was_led(self, before: Transition, state: Transition) -> bool:
        """Whether a server that now campaigns has had a leader that it did not name."""
        is_long = self._follows_anyone(before) and state.time - before.time > UNNAMED_NS
        return state.role == "LOOKING" and (is_long or state.after_missing_lines)

    def is_about(self, state: Transition) -> bool:
        """False for a candidate for another lease, and if a standby names a holder whose own log gives no name."""
        imported, named = self._timeline.run and self._timeline.run.imported, self._named_leader(state)
        if not (imported and self._is_lease):
            return True
        is_nameless = any(not server.names for host, server in imported.servers.items() if host in self._own)
        is_alias = is_nameless and named not in (None, state.host, *self._first)
        return not is_alias and state.host in (self._timeline.members.get(self._name or "") or [state.host])

    def _has_stepped_down(self, before: Transition | None, state: Transition) -> bool:
        """Whether this is the first report of a leader from before the logs, and names no other."""
        return before is None and self._follows_anyone(state) and state.host in self._signs.led_before

    def _note_uncertainty(self, reports: GapReports, before: Transition, state: Transition) -> None:
        """Rule 9.  Where the old leader's epoch is known, the next one's tells whether a silence hides a leader."""
        is_alone = all(s.role != "LOOKING" for s in reports.latest.values() if s is not before)
        is_silent = state.after_silence and before.is_report and self._has_epochs
        reports.has_silence |= is_silent
        was_led = self._was_led(before, state) or (state.role == "LOOKING" and self._has_joined(before, reports.gap))
        is_unexplained = is_silent and state.role in ("LOOKING", "LEADING") and not (reports.old and reports.old.epoch)
        had_role = self._timeline.words.zab and before.role in ("FOLLOWING", "LEADING")  # no attempt lasts that long
        lasted_ns = state.time - before.time if state.role == "LOOKING" else 0
        is_new = (state.after_missing_lines and lasted_ns > SAME_TIME_NS) or (had_role and lasted_ns > UNNAMED_NS)
        if is_new or (is_alone and (was_led or is_unexplained)):
            reports.gap.until, reports.gap.fades_out = max(reports.gap.since, before.time), True
            reports.gap.has_unnamed_successor = self._has_joined(before, reports.gap)
            self._own.clear()
            self._leavers.clear()
            self._begin(state, None)

    def close(self) -> None:
        """Ends the open gap with the logs, and explains all gaps."""
        if self._open is None and self._recent:
            self._end_unseen(self._recent[-1])
        if self._open is not None:
            self._end_with_the_logs(self._open)
        self._add_unlogged_gap()
        earliest = -1
        for reports in self._reports:
            reports.earliest = earliest
            if reports.old is None:
                self._signs.find_old_leader(reports, self._incident.leaders, self._rules_out_a_quorum)
            if reports.gap.new_leader is None:
                is_confirmed = reports.gap.old_leader in reports.gap.seen_by
                reports.gap.is_partial = not is_confirmed and not self._rules_out_a_quorum(reports.gap.seen_by)
            self._signs.explain(reports)
            earliest = reports.gap.until
        for reports in self._reports:
            reports.fall = reports.gap.cause
            self._signs.find_root(reports, self._rules_out_a_quorum)
            if (run := self._timeline.run) and run.imported:
                bound(reports, self._signs, run.imported, self._rules_out_a_quorum)

    def _end_with_the_logs(self, reports: GapReports) -> None:
        """Rule 8.  A follower that names no leader may have one, so it shows no gap either."""
        gap = reports.gap
        gap.until = max(gap.since, *(min(self._log_end(host), self._timeline.now) for host in gap.seen_by))
        times = [total.last_time for total in self._signs.counts()]
        last_sign = max(gap.since, *times, *(state.time for state in self._states.values()))
        if gap.until - last_sign > FADE_NS:
            gap.until, gap.fades_out = last_sign, True
        states = reports.latest.values()
        if all(state.role != "LOOKING" for state in states) and any(map(self._follows_anyone, states)):
            gap.until, gap.fades_out = max(gap.since, *(state.time for state in states)), True
        if joined := {host: state.time for host, state in self._states.items() if self._has_joined(state, gap)}:
            gap.until, gap.has_unnamed_successor = min(joined.values()), True
            reports.claims = joined

    def _end_unseen(self, leader: Leader) -> None:
        """The logs may end before anybody gives up on the last leader, or go on without a witness of it."""
        alive = self._log_end(leader.host) if leader.seen_by == leader.host else leader.since
        if clue := self._signs.last_refusal(leader, max(alive, *leader.followers.values(), leader.since)):
            self._begin(state := Transition(clue.host, clue.time, clue.op, "LOOKING", clue.line), leader)
            self._reports[-1].note(None, state)
        elif clue := self._signs.last_of("fatal", leader.since, [leader.host]) or self._signs.removal(leader):
            self._leavers[leader.host] = state = Transition(clue.host, clue.time, clue.op, "down", alive_at=clue.time)
            self._begin(state, leader)
            self._reports[-1].gap.began_earlier = True
        elif self._signs.last_of("unclear", leader.since, self._backers):
            leader.until, leader.ends_unseen = max([leader.since, *leader.followers.values()]), True
        elif (seen := max(map(self._log_end, self._backers), default=alive)) + LOG_END_NS < self._timeline.now:
            leader.until, leader.ends_unseen = max(seen, leader.since), True

    def _add_unlogged_gap(self) -> None:
        """Some followers do not log that they have no leader.  The first win then ends a gap, if a sign shows one."""
        if self._first_win is None:
            return
        state, leader = self._first_win
        gap = Gap(
            leader.since, leader.since, None, leader.host, leader.epoch, leader.op, self._name, began_earlier=True
        )
        reports = GapReports(gap, state, None, None, [], last=state)
        reports.note(None, state)
        reports.claims[state.host] = state.time
        gap.old_leader = self._late_riser(leader)
        if gap.old_leader or self._signs.vanished(gap):
            self._incident.gaps.append(gap)
            self._reports.insert(0, reports)

    def _late_riser(self, leader: Leader) -> str | None:
        """The one server that gave up its old role only well after this leader had a follower."""
        joined = min(leader.followers.values(), default=self._timeline.now)
        hosts = [host for host, first in self._first.items() if first.role == "LOOKING" and first.time > joined]
        is_late = len(hosts) == 1 and self._first[hosts[0]].time > joined + 2 * SECOND_NS
        return hosts[0] if is_late and hosts[0] != leader.host else None

    def _has_joined(self, state: Transition, gap: Gap) -> bool:
        """Whether an election has given a server a leader during this gap.  Only Zab's followers are sure of that."""
        follows = state.role == "FOLLOWING" and state.leader is None and state.phase in (None, "broadcast")
        return follows and self._timeline.words.zab and state.time > gap.since

    # ---- claims --------------------------------------------------------------------------------------------------

    def _named_leader(self, state: Transition) -> str | None:
        run = self._timeline.run
        if state.role == "LEADING":
            is_sure = state.established or state.phase == "broadcast" or not (self._timeline.words.zab or state.phase)
            return state.host if is_sure else None
        if state.role not in ("FOLLOWING", "OBSERVING") or state.phase in ("election", "discovery"):
            return None
        named = run.host(state.leader) if run and state.leader is not None else None
        return None if named == state.host else named

    def _follows_anyone(self, state: Transition) -> bool:
        return state.role == "FOLLOWING" and state.leader is None and not self._timeline.words.zab

    def _joins_silently(self, before: Transition | None, state: Transition) -> bool:
        """Rule 6.  During a gap, only a server that has just started does: any other has given up on that leader."""
        is_led = self._recent[-1].host in self._own and state.host not in self._backers
        return is_led and self._follows_anyone(state) and (self._open is None or not (before and before.is_report))

    def _leadership(self, state: Transition, named: str) -> Leader | None:
        """The leadership that a claim is about, which may be new; None if we do not believe it."""
        is_own, own = named == state.host, self._own.get(named)
        names_epoch = state.epoch is not None and state.phase != "synchronization"
        if own and is_own and not self._has_epochs and state.time - own.since > SAME_TIME_NS:
            leader = self._succeed(state, named)  # it has won again, and did not log that it had lost
        elif own and (state.epoch is None or own.epoch in (None, state.epoch)):
            leader = own
        elif not is_own and not names_epoch and self._has_log(named, state.time):
            return None
        else:
            leader = self._known(state, named) or self._succeed(state, named)
        leader.epoch = state.epoch if leader.epoch is None else leader.epoch
        if is_own:
            for reports in self._reports[-1:]:
                reports.gap.ended_earlier &= reports.gap.new_op != leader.op
            self._own[named], leader.seen_by = leader, named
            if not self._reports and self._first_win is None and state.time - leader.since <= SAME_TIME_NS:
                self._first_win = state, leader
            leader.elected = self.wins.pop(named, leader.elected)
        else:
            leader.followers.setdefault(state.host, state.time)
        return leader

    def _has_log(self, host: str, time: int) -> bool:
        return host in self._states and time < self._log_end(host) + LOG_END_NS

    def _log_end(self, host: str) -> int:
        imported = self._timeline.run and self._timeline.run.imported
        server = imported.servers.get(host) if imported else None
        return self._timeline.now if server is None or server.until is None else server.until

    def _known(self, state: Transition, named: str) -> Leader | None:
        for leader in reversed(self._recent):
            if leader.host != named or (state.host == named and leader.seen_by == named and leader.epoch is None):
                continue
            if state.epoch is not None and leader.epoch == state.epoch:
                return leader if state.host != named or leader.seen_by != named or leader is self._recent[-1] else None
            is_current = leader is self._recent[-1] and (self._open is None or state.epoch is None)
            if is_current and None in (state.epoch, leader.epoch):
                return leader if self._open is None or named not in (state.host, *self._leavers) else None
        return None

    def _succeed(self, state: Transition, named: str) -> Leader:
        if self._recent and self._open is None:
            self._begin(state, self._recent[-1])
        leader = Leader(named, state.epoch, state.time, None, state.op, state.host, self._name)
        self._end(state, leader)
        self._incident.leaders.append(leader)
        self._own = {host: own for host, own in self._own.items() if own.epoch is not None}  # some never log their end
        self._recent = [*self._recent[-7:], leader]
        self._backers = {
            host
            for host, other in self._states.items()
            if self._named_leader(other) == named or (named == state.host and self._follows_anyone(other))
        }
        self._leavers = {host: other for host, other in self._states.items() if other.role == "down" and host != named}
        return leader

    def _back(self, state: Transition, leader: Leader) -> None:
        self._backers.add(state.host)
        self._leavers.pop(state.host, None)
        if self._open is not None and not self._is_lost(leader, state):
            self._end(state, leader)
            self._unheard.pop(leader.host, None)
            leader.until = None

    def _leave(self, before: Transition | None, state: Transition) -> None:
        leader = self._recent[-1]
        if state.host == leader.host and state.host not in self._backers and _is_before_its_win(state, leader):
            return
        if before and state.phase == "discovery" and (before.role, before.leader) == (state.role, state.leader):
            return  # it is still joining
        was_quiet = before is None and state.role == "LOOKING" and state.time - leader.since > NOTICE_NS
        if state.host in self._backers or state.host == leader.host or not state.is_report or was_quiet:
            self._backers.discard(state.host)
            self._leavers.setdefault(state.host, state)
            if self._open is None and self._is_lost(leader, state):
                self._begin(state, leader)

    def _is_lost(self, leader: Leader, state: Transition) -> bool:
        if leader.host in self._leavers:
            return True
        if leader.seen_by == leader.host:
            return not self._is_lease and self._rules_out_a_quorum(self._leavers)
        return state.is_report and not self._backers

    def _rules_out_a_quorum(self, hosts: Iterable[str]) -> bool:
        run = self._timeline.run
        everybody = set(run.voters if run else [])
        voters, hosts = set(self._timeline.members.get(self._name or "") or everybody), everybody.intersection(hosts)
        voters |= hosts if len(voters) < VOTERS_MIN else set()
        return 2 * len(voters & hosts) >= max(len(voters), VOTERS_MIN)

    # ---- gaps ----------------------------------------------------------------------------------------------------

    def _begin(self, state: Transition, old: Leader | None) -> None:
        own = self._leavers.get(old.host) if old else None
        first = state
        if old and not (own and own.role != "starting"):
            recent = (left for left in self._leavers.values() if state.time - left.time <= NOTICE_NS)
            first = min((left for left in recent if left.is_report), key=lambda left: left.time, default=state)
        gap = Gap(first.time, first.time, old.host if old else None, group=self._name)
        gap.began_earlier = not (own and own.role != "starting")
        self._open = GapReports(
            gap, first, old, own, [host for host, left in self._leavers.items() if not left.is_report]
        )
        for left in self._leavers.values():
            self._open.note(None, left)
        if old:
            old.until = gap.since = max(gap.since, old.since)
            if own is None and state.host == old.host:
                self._open.leaders_next = state
            elif own is None:
                self._unheard[old.host] = self._open
        self._incident.gaps.append(gap)
        self._reports.append(self._open)

    def _end(self, state: Transition, leader: Leader) -> None:
        if self._open is None:
            return
        gap, self._open.last = self._open.gap, state
        gap.until, gap.new_leader, gap.epoch = max(gap.since, state.time), leader.host, leader.epoch
        gap.is_same_leadership = leader is self._open.old
        gap.new_op = None if gap.is_same_leadership else leader.op
        gap.ended_earlier = state.host != leader.host and not gap.is_same_leadership
        gap.is_partial = gap.is_same_leadership and not self._rules_out_a_quorum(gap.seen_by)
        self._open.claims[state.host] = state.time
        self._open = None


def _is_before_its_win(state: Transition, leader: Leader) -> bool:
    """Whether only a skewed or coarse clock has put this report of a leader after its follower's."""
    if state.candidate_epoch is not None and leader.epoch is not None:
        return state.candidate_epoch <= leader.epoch
    return leader.seen_by != leader.host and state.time - leader.since <= min(state.time_error, NOTICE_NS) + SECOND_NS


def _flapping(gaps: Iterable[Gap]) -> Iterator[Flapping]:
    bursts: defaultdict[str | None, list[list[Gap]]] = defaultdict(list)
    for gap in (gap for gap in gaps if gap.old_leader and not (gap.is_partial or gap.is_routine)):
        of_group = bursts[gap.group]
        if not of_group or gap.since - of_group[-1][-1].until > FLAPPING_NS:
            of_group.append([])
        of_group[-1].append(gap)
    for burst in (burst for of_group in bursts.values() for burst in of_group if len(burst) >= FLAPPING_MIN):
        leaderless_ns = sum(gap.weight_ns for gap in burst)
        yield Flapping(burst[0].since, burst[-1].until, len(burst), leaderless_ns, burst[0].group)
