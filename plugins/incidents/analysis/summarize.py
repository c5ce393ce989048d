"""Summarizes imported logs: who was leader when, each gap between two leaders, and flapping.

Nothing here checks a guarantee. No faults were recorded, and some servers have no log. So the only evidence is claims:
a server logs that it is the leader, or which leader it follows.

    n3  (no log)
    n1  follows n3 ------------------| looking . . . . . . . | follows n2 -------
    n2  follows n3 --------------| looking . . . . . . | leads epoch 6 ==========
        n3 leads, as they say    |<------- gap ------->|

The rules:

1.  A leader is known from its own log, or else from a follower's. The leader's own log overrides a follower that names
    no epoch, unless the leader has heard of its own election. Within the clock error, a follower may name a leader
    before that leader wins.
2.  A leader is lost when it says so, when so many servers have left it that it has no quorum, when its last known
    follower has left it, or when it has a successor.
3.  If the leader itself logged nothing, the gap begins with the first sign of its loss in another log. The leader may
    have failed earlier, by up to the system's timeout.
4.  The gap ends with the next claim. If that claim comes from a follower, the leader was elected earlier.
5.  A system that elects a leader only when it has a job for one has no gaps, except those that `primaries` finds.
6.  Some followers never name their leader. They are assumed to follow the server whose own log says that it leads.
7.  Logs usually begin long after the last election. `causes` then infers the old leader of the first gap.
8.  Logs may have been filtered. So a gap without an end does not extend through a long period with no sign of it.
9.  A gap also ends, at an unknown time, if a server must have had a leader that it did not log. A new gap then begins.
10. If a successor takes over before the old leader steps down, the two may have overlapped.

The module `causes` finds the cause of each gap, and `bounds` its length. All times are nanoseconds since the start of
the history.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path

from onethrone.checker.history import Op, read
from onethrone.harness.report.changes.record import LeaderChange
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.harness.results.timeline.transitions import ServerTransition
from onethrone.harness.systems.logs.log_timestamps import SECOND_NS
from onethrone.plugins.incidents.analysis.bounds import ClockSteps, set_length_bounds
from onethrone.plugins.incidents.analysis.causes import (
    CHRONIC_NS,
    CLUES_MAX,
    HINTS_MAX,
    NEAR_NS,
    SAME_TIME_NS,
    ClueIndex,
    GapReports,
)
from onethrone.plugins.incidents.analysis.primaries import summarize_primaries
from onethrone.plugins.incidents.analysis.summary_file import Clue, Flapping, Incident, Leader, LeaderGap
from onethrone.plugins.incidents.imported import imported_of

LEADERS_MAX = 5_000
"""Maximum number of leaders and gaps of a summary, together."""
VOTERS_MIN = 3
"""If the logs name fewer servers, the others were probably never mentioned."""
FLAPPING_MIN = 3
FLAPPING_NS = 120 * SECOND_NS
"""Flapping is at least this many losses of a leader, each within this time of the gap before it."""
LOG_END_NS = 30 * SECOND_NS
"""A server's log is assumed to describe the server until this long after its last line."""
NOTICE_NS = 10 * SECOND_NS
"""Servers that leave a silent leader within this time of each other have noticed the same failure."""
UNNAMED_NS = 30 * SECOND_NS
"""A follower that names no leader has one, if it does not campaign within this time."""
FADE_NS = 3_600 * SECOND_NS
"""A gap without an end stops at its last sign, if the logs continue for longer than this without another."""


def summarize_history(path: Path) -> Incident:
    """Returns the summary of a history file or a run folder. Raises HistoryError."""
    return summarize_ops(read(path))


def leader_changes_in_logs(ops: Iterable[Op]) -> list[LeaderChange]:
    """Returns the leader changes in an imported history, without the outages after which the same leader carried on."""
    changes = summarize_ops(ops).changes
    return [change.plain() for change in changes if not (isinstance(change, LeaderGap) and change.is_same_leadership)]


def summarize_ops(ops: Iterable[Op]) -> Incident:
    """Returns the summary of an imported history's ops. The importer writes them in time order, so they can stream."""
    timeline, signs, incident = Timeline(window_ns=0), ClueIndex(), Incident()
    groups: dict[str | None, _Group] = {}
    steps = ClockSteps()
    for op in ops:
        if len(incident.leaders) + len(incident.gaps) >= LEADERS_MAX:
            incident.is_complete = False
            break
        steps.feed(op, timeline.run)
        if (clue := signs.feed(op)) and clue.group in groups:
            groups[clue.group].hear(clue)
        for state in (event for event in timeline.feed(op) if isinstance(event, ServerTransition)):
            signs.enter(state)
            if state.is_report and state.group not in groups:
                groups[state.group] = _Group(state.group, timeline, incident, signs)
            # A start or a stop affects every group.
            affected = [groups[state.group]] if state.is_report else list(groups.values())
            for group in affected:
                group.enter(state)
    incident.length_ns = timeline.now
    for group in groups.values():
        group.close()
    if timeline.run and not timeline.run.standing_leader:
        summarize_primaries(incident, signs)
    epochs: dict[int | None, int | None] = {leader.op: leader.epoch for leader in incident.leaders}
    for gap in incident.gaps:  # the line that ended it may not have named the epoch
        gap.epoch = epochs.get(gap.new_op, gap.epoch)
        steps.allow_for(gap)
        signs.add_hints(gap)
    incident.gaps.sort(key=lambda gap: gap.since)
    incident.flapping = sorted(_find_flapping(incident.gaps), key=lambda flapping: flapping.since)
    incident.symptoms = signs.counts()
    incident.unfinished_transfer = _unfinished_transfer(incident, signs) if incident.is_complete else []
    winners = {host for group in groups.values() for host in group.wins}
    led = {leader.host for leader in incident.leaders} | {gap.old_leader for gap in incident.gaps}
    incident.unestablished = [] if incident.is_about_primaries else sorted(winners - led)
    incident.labels = {name: timeline.group_name(name) for name in groups if name is not None}
    return incident


def _unfinished_transfer(incident: Incident, signs: ClueIndex) -> list[Clue]:
    """Returns the lines about the last leadership transfer, unless a gap, a new leader or a failure followed it."""
    transfers = [clue for clue in signs if clue.kind == "transfer"]
    if not transfers:
        return []
    last = transfers[-1]
    # A transfer may be logged once it is done, so a gap that ended just before the line counts too.
    ends = [gap.until + NEAR_NS for gap in incident.gaps if last.group in (None, gap.group)]
    ends += [clue.time for clue in signs if clue.kind == "failover-failed" and clue.group == last.group]
    if not incident.is_about_primaries:  # the first primary is only the first one that a line mentions
        ends += [leader.since for leader in incident.leaders if last.group in (None, leader.group)]
    if any(end >= last.time for end in ends):
        return []
    lines = [clue for clue in transfers if clue.group == last.group and last.time - clue.time <= NEAR_NS]
    warnings = [clue for clue in signs if clue.kind == "warning" and clue.host == last.host and clue.op > last.op]
    return [*lines[-CLUES_MAX:], *warnings[:HINTS_MAX]]


class _Group:
    """Tracks who leads one group, and adds the group's leaders and gaps to the incident."""

    def __init__(self, name: str | None, timeline: Timeline, incident: Incident, signs: ClueIndex) -> None:
        self._name, self._timeline, self._incident = name, timeline, incident
        self._signs = signs
        self._imported = imported = imported_of(timeline.run) if timeline.run else None
        self._is_lease = bool(imported and not imported.has_quorum)
        self._states: dict[str, ServerTransition] = {}
        self._has_epochs = not (timeline.run and "unique-leader" in timeline.run.unchecked)
        self._first: dict[str, ServerTransition] = {}
        self._recent: list[Leader] = []
        """The last few leaders; the last is the current one, even during a gap."""
        self._own: dict[str, Leader] = {}
        """By host, the leadership that the host's own log still claims."""
        self._backers: set[str] = set()
        self._leavers: dict[str, ServerTransition] = {}
        self._first_win: tuple[ServerTransition, Leader] | None = None
        """The first leader, if it claims the lead itself, and no gap was logged before."""
        self._open: GapReports | None = None
        self._reports: list[GapReports] = []
        self._unheard: dict[str, GapReports] = {}
        """By old leader, the gap for which that leader has not yet logged its loss."""
        self.wins: dict[str, int] = {}
        """By server, when it last won an election that it still had to establish."""

    def enter(self, state: ServerTransition) -> None:
        """Processes a server's next state transition, which may start or end a leadership or a gap."""
        if not self._is_about(state):
            return
        host, before = state.host, self._states.get(state.host)
        self._states[host] = state
        self._first.setdefault(host, state)
        if self._open is not None and before is not None and (host in self._open.latest or before.role == "LOOKING"):
            self._split_at_unlogged_leader(self._open, before, state)
        named = self._named_leader(state)
        if state.role == "LEADING" and named is None and not (before and before.role == "LEADING"):
            self.wins[host] = state.time
        if named != host:
            self._own.pop(host, None)
        leader = self._leadership(state, named) if named else None
        if host in self._unheard and leader is not self._unheard[host].old:  # a reelection also ends the old leadership
            self._unheard.pop(host).leaders_next = state
        self._take_side(before, state, leader)
        if leader is not None and self._reports and self._reports[-1].gap.new_op == leader.op:
            self._reports[-1].claims.setdefault(host, state.time)
            self._reports[-1].is_blind |= named == host and (before is None or self._follows_unnamed_leader(before))
        if self._open is not None:
            self._open.is_blind |= self._follows_unnamed_leader(state)
            self._open.note(before, state)
            if leader is None and (followed := self._followed_server(state)):
                self._open.unconfirmed[state.op] = followed
        elif len(self._own) == 1 and (state.role, state.leader, state.phase) == ("FOLLOWING", None, "synchronization"):
            next(iter(self._own.values())).followers.setdefault(host, state.time)

    def hear(self, clue: Clue) -> None:
        """Processes a symptom. Two kinds show that a server still led when another had taken over."""
        if not self._recent or self._open is not None:
            return
        current = self._recent[-1]
        if clue.kind == "other-leader" and clue.peer and clue.host == current.host:
            state = ServerTransition(clue.host, clue.time, clue.op, "FOLLOWING", clue.line)
            self._start_leadership(state, clue.peer)
            reports = self._unheard[clue.host] = self._reports[-1]
            reports.leaders_next, reports.gap.is_overlap = None, True
        elif clue.kind == "led-before" and self._is_lease and not (clue.peer or self._reports):
            first = self._first.get(clue.host)
            # The log begins with the name of the lock's new holder, and only then shows that this server had led.
            if first and first.op == current.op and clue.host != current.host and clue.time - first.time <= CHRONIC_NS:
                old = Leader(clue.host, None, first.time, first.time, clue.op, clue.host, self._name)
                self._open_gap(first, old)
                self._close_gap(first, current)
                self._reports[-1].leaders_next = ServerTransition(clue.host, clue.time, clue.op, "LOOKING", clue.line)

    def _take_side(self, before: ServerTransition | None, state: ServerTransition, leader: Leader | None) -> None:
        """Records whether the server supports or has left the latest leader.

        If no leader is known yet, the transition may open the first gap.
        """
        if self._recent and (leader is self._recent[-1] or self._joins_silently(before, state)):
            self._add_supporter(state, self._recent[-1])
        elif self._recent:
            self._leave(before, state)
        elif self._open is None and (state.role == "LOOKING" or self._has_stepped_down(before, state)):
            is_in_vain = before and self._follows_unnamed_leader(before) and not self._had_unnamed_leader(before, state)
            self._open_gap(before if before and is_in_vain else state, None)

    def _had_unnamed_leader(self, before: ServerTransition, state: ServerTransition) -> bool:
        """Returns True if a server that now starts an election must have had a leader that it did not name."""
        is_long = self._follows_unnamed_leader(before) and state.time - before.time > UNNAMED_NS
        return state.role == "LOOKING" and (is_long or state.after_missing_lines)

    def _is_about(self, state: ServerTransition) -> bool:
        """Returns True if the transition is relevant to this group.

        It is irrelevant if it comes from a candidate for another lease, or if a standby names a lease holder that may
        be an alias of the known holder, whose own log gives no name.
        """
        imported, named = self._imported, self._named_leader(state)
        if not (imported and self._is_lease):
            return True
        is_nameless = any(not server.names for host, server in imported.servers.items() if host in self._own)
        is_alias = is_nameless and named not in (None, state.host, *self._first)
        return not is_alias and state.host in (self._timeline.members.get(self._name or "") or [state.host])

    def _has_stepped_down(self, before: ServerTransition | None, state: ServerTransition) -> bool:
        """Returns True if a server that led before its log began first reports an unnamed leader."""
        return before is None and self._follows_unnamed_leader(state) and state.host in self._signs.led_before

    def _split_at_unlogged_leader(self, reports: GapReports, before: ServerTransition, state: ServerTransition) -> None:
        """Ends the open gap and opens a new one, if the server must have had an unlogged leader.

        A silence alone is not enough if the old leader's epoch is known. The next leader's epoch then shows whether the
        silence hides a leader.
        """
        is_alone = all(s.role != "LOOKING" for s in reports.latest.values() if s is not before)
        is_silent = state.after_silence and before.is_report and self._has_epochs
        reports.has_silence |= is_silent
        was_led = self._had_unnamed_leader(before, state) or (
            state.role == "LOOKING" and self._has_joined(before, reports.gap)
        )
        is_unexplained = is_silent and state.role in ("LOOKING", "LEADING") and not (reports.old and reports.old.epoch)
        had_role = self._timeline.words.zab and before.role in ("FOLLOWING", "LEADING")  # no attempt lasts that long
        lasted_ns = state.time - before.time if state.role == "LOOKING" else 0
        is_new = (state.after_missing_lines and lasted_ns > SAME_TIME_NS) or (had_role and lasted_ns > UNNAMED_NS)
        if is_new or (is_alone and (was_led or is_unexplained)):
            reports.gap.until, reports.gap.fades_out = max(reports.gap.since, before.time), True
            reports.gap.has_unnamed_successor = self._has_joined(before, reports.gap)
            self._own.clear()
            self._leavers.clear()
            self._open_gap(state, None)

    def close(self) -> None:
        """Ends the open gap at the end of the logs, and determines the cause and the length of every gap."""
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
        winners = {leader.host for leader in self._incident.leaders if leader.seen_by == leader.host}
        for reports in self._reports:
            # A filter that keeps one win of a server keeps all of them.
            reports.unconfirmed = {op: host for op, host in reports.unconfirmed.items() if host not in winners}
            reports.fall = reports.gap.cause
            self._signs.find_root_cause(reports, self._rules_out_a_quorum)
            if self._imported:
                set_length_bounds(reports, self._signs, self._imported, self._rules_out_a_quorum)
            self._note_overlap(reports)

    def _note_overlap(self, reports: GapReports) -> None:
        """Records on the gap that the old leader stepped down only after its successor had taken over, if it did."""
        gap, after = reports.gap, reports.leaders_next
        if not (gap.is_failover and after and after.is_report and after.role != "LEADING"):
            return
        # With a quorum, the old leader usually hears of its successor a moment after the election.
        slack_ns = 0 if self._is_lease or gap.is_overlap else SAME_TIME_NS
        if after.time >= gap.until + slack_ns and after.op > (gap.new_op or 0) and gap.began_earlier:
            gap.demoted = after.time
            gap.is_overlap |= self._is_lease or gap.began_unseen

    def _end_with_the_logs(self, reports: GapReports) -> None:
        """Sets the end of a gap that is still open when the logs end.

        The gap stops at its last sign if a long time without signs follows. A follower that names no leader may have
        one, so it does not extend the gap.
        """
        gap = reports.gap
        gap.until = max(gap.since, *(min(self._log_end(host), self._timeline.now) for host in gap.seen_by))
        times = [total.last_time for total in self._signs.counts()]
        last_sign = max(gap.since, *times, *(state.time for state in self._states.values()))
        if gap.until - last_sign > FADE_NS:
            gap.until, gap.fades_out = last_sign, True
        states = reports.latest.values()
        if all(state.role != "LOOKING" for state in states) and any(map(self._follows_unnamed_leader, states)):
            gap.until, gap.fades_out = max(gap.since, *(state.time for state in states)), True
        if joined := {host: state.time for host, state in self._states.items() if self._has_joined(state, gap)}:
            gap.until, gap.has_unnamed_successor = min(joined.values()), True
            reports.claims = joined

    def _end_unseen(self, leader: Leader) -> None:
        """Handles a last leader that no server had given up on when the logs end.

        Opens a gap if a clue shows that the leader died or was removed. If the logs continue without any evidence of
        the leader, ends its leadership where it was last seen.
        """
        alive = self._log_end(leader.host) if leader.seen_by == leader.host else leader.since
        if clue := self._signs.last_refusal(leader, max(alive, *leader.followers.values(), leader.since)):
            self._open_gap(state := ServerTransition(clue.host, clue.time, clue.op, "LOOKING", clue.line), leader)
            self._reports[-1].note(None, state)
        elif clue := self._signs.last_of("fatal", leader.since, [leader.host]) or self._signs.removal(leader):
            self._leavers[leader.host] = state = ServerTransition(
                clue.host, clue.time, clue.op, "down", alive_at=clue.time
            )
            self._open_gap(state, leader)
            self._reports[-1].gap.began_earlier = True
        elif self._signs.last_of("unclear", leader.since, self._backers):
            leader.until, leader.ends_unseen = max([leader.since, *leader.followers.values()]), True
        elif (seen := max(map(self._log_end, self._backers), default=alive)) + LOG_END_NS < self._timeline.now:
            if self._is_lease or leader.seen_by != leader.host:  # a follower's log may outlast its leader
                seen = alive
            leader.until, leader.ends_unseen = max(seen, leader.since), True

    def _add_unlogged_gap(self) -> None:
        """Adds a gap before the first election, if a clue shows that an earlier leader was lost.

        This is needed because some followers do not log that they have no leader.
        """
        if self._first_win is None:
            return
        state, leader = self._first_win
        gap = LeaderGap(
            leader.since, leader.since, None, leader.host, leader.epoch, leader.op, self._name, began_earlier=True
        )
        reports = GapReports(gap, state, None, None, [], last=state)
        reports.note(None, state)
        reports.claims[state.host] = state.time
        gap.old_leader = self._signs.predecessor(leader)
        if gap.old_leader:
            self._incident.gaps.append(gap)
            self._reports.insert(0, reports)

    def _has_joined(self, state: ServerTransition, gap: LeaderGap) -> bool:
        """Returns True if the state shows that the server joined an unnamed leader during this gap.

        This applies only to Zab, whose followers enter that state only after an election.
        """
        follows = state.role == "FOLLOWING" and state.leader is None and state.phase in (None, "broadcast")
        return follows and self._timeline.words.zab and state.time > gap.since

    # ---- claims --------------------------------------------------------------------------------------------------

    def _named_leader(self, state: ServerTransition) -> str | None:
        """Returns the host that a state names as the confirmed leader, or None if it names none."""
        run = self._timeline.run
        if state.role == "LEADING":
            is_sure = state.established or state.phase == "broadcast" or not (self._timeline.words.zab or state.phase)
            return state.host if is_sure else None
        if state.role not in ("FOLLOWING", "OBSERVING") or state.phase in ("election", "discovery"):
            return None
        named = run.host(state.leader) if run and state.leader is not None else None
        return None if named == state.host else named

    def _followed_server(self, state: ServerTransition) -> str | None:
        """Returns the server that a follower names, except in Zab, where that may be only a candidate.

        It is the follower itself if that has heard of its own election, and its log lacks the line about the win.
        """
        run = self._timeline.run
        if run is None or self._timeline.words.zab or state.role != "FOLLOWING" or state.leader is None:
            return None
        return run.host(state.leader)

    def _follows_unnamed_leader(self, state: ServerTransition) -> bool:
        """Returns True if the state is that of a follower that names no leader, outside of Zab."""
        return state.role == "FOLLOWING" and state.leader is None and not self._timeline.words.zab

    def _joins_silently(self, before: ServerTransition | None, state: ServerTransition) -> bool:
        """Returns True if a follower that names no leader can be assumed to follow the latest leader.

        During a gap, that holds only for a server that has just started. Any other server has given up on that leader.
        """
        is_led = self._recent[-1].host in self._own and state.host not in self._backers
        return (
            is_led and self._follows_unnamed_leader(state) and (self._open is None or not (before and before.is_report))
        )

    def _leadership(self, state: ServerTransition, named: str) -> Leader | None:
        """Returns the leadership of `named` that the state refers to, and creates it if it is new.

        Returns None if a follower's claim is not believed, because the named server's own log does not support it.
        """
        is_own, own = named == state.host, self._own.get(named)
        names_epoch = state.epoch is not None and state.phase != "synchronization"
        if own and is_own and not self._has_epochs and state.time - own.since > SAME_TIME_NS:
            leader = self._start_leadership(state, named)  # it has won again, and did not log that it had lost
        elif own and (state.epoch is None or own.epoch in (None, state.epoch)):
            leader = own
        elif not is_own and not names_epoch and self._denies_leading(named, state.time):
            return None
        else:
            leader = self._known_leadership(state, named) or self._start_leadership(state, named)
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

    def _denies_leading(self, host: str, time: int) -> bool:
        """Returns True if the host's own log covers this time, and the host has not just heard of its own election."""
        if host not in self._states or self._followed_server(self._states[host]) == host:
            return False
        return time < self._log_end(host) + LOG_END_NS

    def _log_end(self, host: str) -> int:
        """Returns the time at which the host's log ends, or the latest time of the history if that is unknown."""
        server = self._imported.servers.get(host) if self._imported else None
        return self._timeline.now if server is None or server.until is None else server.until

    def _known_leadership(self, state: ServerTransition, named: str) -> Leader | None:
        """Returns the recent leadership of `named` that the state refers to, or None if it refers to a new one."""
        for leader in reversed(self._recent):
            if leader.host != named or (state.host == named and leader.seen_by == named and leader.epoch is None):
                continue
            if state.epoch is not None and leader.epoch == state.epoch:
                return leader if state.host != named or leader.seen_by != named or leader is self._recent[-1] else None
            is_current = leader is self._recent[-1] and (self._open is None or state.epoch is None)
            if is_current and None in (state.epoch, leader.epoch):
                return leader if self._open is None or named not in (state.host, *self._leavers) else None
        return None

    def _start_leadership(self, state: ServerTransition, named: str) -> Leader:
        """Records and returns a new leadership of `named`, which ends the previous leadership and the gap."""
        if self._recent and self._open is None:
            self._open_gap(state, self._recent[-1])
        leader = Leader(named, state.epoch, state.time, None, state.op, state.host, self._name)
        self._close_gap(state, leader)
        self._incident.leaders.append(leader)
        self._own = {host: own for host, own in self._own.items() if own.epoch is not None}  # some never log their end
        self._recent = [*self._recent[-7:], leader]
        self._backers = {
            host
            for host, other in self._states.items()
            if self._named_leader(other) == named or (named == state.host and self._follows_unnamed_leader(other))
        }
        self._leavers = {host: other for host, other in self._states.items() if other.role == "down" and host != named}
        return leader

    def _add_supporter(self, state: ServerTransition, leader: Leader) -> None:
        """Counts the server as a supporter of the leader, and ends the open gap if the leader is no longer lost."""
        self._backers.add(state.host)
        self._leavers.pop(state.host, None)
        if self._open is not None and not self._is_lost(leader, state):
            self._close_gap(state, leader)
            self._unheard.pop(leader.host, None)
            leader.until = None

    def _leave(self, before: ServerTransition | None, state: ServerTransition) -> None:
        """Records that a server left the latest leader, and opens a gap if the leader is now lost."""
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
                self._open_gap(state, leader)

    def _is_lost(self, leader: Leader, state: ServerTransition) -> bool:
        """Returns True if the leader has stepped down, or too many servers have left it."""
        if leader.host in self._leavers:
            return True
        if leader.seen_by == leader.host:
            return not self._is_lease and self._rules_out_a_quorum(self._leavers)
        return state.is_report and not self._backers

    def _rules_out_a_quorum(self, hosts: Iterable[str]) -> bool:
        """Returns True if the group cannot form a quorum without these hosts."""
        run = self._timeline.run
        everybody = set(run.voters if run else [])
        voters, hosts = set(self._timeline.members.get(self._name or "") or everybody), everybody.intersection(hosts)
        if len(voters) < VOTERS_MIN:
            voters |= hosts
        return 2 * len(voters & hosts) >= max(len(voters), VOTERS_MIN)

    # ---- gaps ----------------------------------------------------------------------------------------------------

    def _open_gap(self, state: ServerTransition, old: Leader | None) -> None:
        """Opens a gap that this transition reveals, and ends the leadership `old`, if there is one."""
        own = self._leavers.get(old.host) if old else None
        first = state
        if old and not (own and own.role != "starting"):
            recent = (left for left in self._leavers.values() if state.time - left.time <= NOTICE_NS)
            first = min((left for left in recent if left.is_report), key=lambda left: left.time, default=state)
        gap = LeaderGap(first.time, first.time, old.host if old else None, group=self._name)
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

    def _close_gap(self, state: ServerTransition, leader: Leader) -> None:
        """Closes the open gap, if there is one, with a transition that shows `leader` as the leader."""
        if self._open is None:
            return
        gap, self._open.last = self._open.gap, state
        gap.until, gap.new_leader, gap.epoch = max(gap.since, state.time), leader.host, leader.epoch
        gap.is_same_leadership = leader is self._open.old
        gap.new_op = None if gap.is_same_leadership else leader.op
        gap.ended_earlier = state.host != leader.host and not gap.is_same_leadership
        gap.is_partial = gap.is_same_leadership and not self._rules_out_a_quorum(gap.seen_by)
        self._open.claims[state.host] = state.time
        if own := self._states.get(leader.host):
            self._open.unconfirmed.pop(own.op, None)  # a follower has confirmed what the leader heard of itself
        self._open = None


def _is_before_its_win(state: ServerTransition, leader: Leader) -> bool:
    """Returns True if the leader's report predates its win, and only seems later due to clock error."""
    if state.candidate_epoch is not None and leader.epoch is not None:
        return state.candidate_epoch <= leader.epoch
    return leader.seen_by != leader.host and state.time - leader.since <= min(state.time_error, NOTICE_NS) + SECOND_NS


def _find_flapping(gaps: Iterable[LeaderGap]) -> Iterator[Flapping]:
    """Yields each series of leader losses in quick succession within one group."""
    bursts: defaultdict[str | None, list[list[LeaderGap]]] = defaultdict(list)
    for gap in (gap for gap in gaps if gap.old_leader and not (gap.is_partial or gap.is_routine)):
        of_group = bursts[gap.group]
        if not of_group or gap.since - of_group[-1][-1].until > FLAPPING_NS:
            of_group.append([])
        of_group[-1].append(gap)
    for burst in (burst for of_group in bursts.values() for burst in of_group if len(burst) >= FLAPPING_MIN):
        leaderless_ns = sum(gap.weight_ns for gap in burst)
        yield Flapping(burst[0].since, burst[-1].until, len(burst), leaderless_ns, burst[0].group)
