"""Computes a lower and an upper bound for the true length of a gap (a leaderless period) in imported logs.

    n3  leads ======|. . . . . . . .|
    n2  follows n3 -----------------| looking . . . . .|. . . . .| follows n1
               last sign of life    first sign       its vote    first claim
                    |               |<-- at least -->|           |
                    |<---------------- at most ----------------->|

A claim is a line in which a server says that it is the leader, or names the leader that it follows. The rules:

1.  The old leader failed between its last sign of life and the first sign of its loss. The two coincide if it stepped
    down voluntarily. A closed connection, or a timeout of known length, also shows when it failed.
2.  The new leader took over when it claimed leadership, or else at some time before a follower's claim.
3.  Servers whose logs we do not have may have had a leader. So only the last election counts for the lower bound,
    unless the leaderless servers rule out a quorum, or no epoch was skipped.
4.  A line that was not understood may have been the beginning or the end of the gap. A follower's claim may also
    have been its end, if the named leader's log shows no win at all, and so may have been filtered.
5.  Times on two clocks are compared with the worst offset that fits the logs. An unlimited offset gives no bound.
6.  A lease needs no quorum, and standbys may not log who holds it. So a candidate without a log may have held the
    lease during any long gap, unless several candidates had trouble with the lock service. A lease also outlives its
    holder, for a time that no log states. So without a quorum, a follower's claim is no sign of life.
7.  Nobody knows how much time passed while a clock stepped back. So a gap with such a step has no upper bound.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from onethrone.checker.history import Op
from onethrone.checker.model.schema import RunOp
from onethrone.harness.systems.logs.log_formats import STORE_KINDS
from onethrone.plugins.incidents.analysis.causes import (
    NEAR_NS,
    SAME_TIME_NS,
    TIMEOUT_MAX_NS,
    ClueIndex,
    GapReports,
    closed_connections,
    origin_of,
)
from onethrone.plugins.incidents.analysis.summary_file import Clue, LeaderGap
from onethrone.plugins.incidents.imported import Imported, ImportedClock, imported_of
from onethrone.plugins.incidents.log_formats import QUIET_NS

CLOSE_NS = 250_000_000
"""Maximum time from the end of a process until its peers log that their connections are closed."""
TOGETHER_NS = 250_000_000
"""Servers that report no leader within this time of each other have lost the leader together."""
LEASE_NS = 15_000_000_000
"""The usual duration of a lease. An unseen holder between two others needs two lease durations."""
HEARTBEAT = 0.25
"""The fraction of a timeout for which a healthy leader may be silent."""


class Moment(NamedTuple):
    """A time on one server's clock."""

    host: str
    time: int


class ClockSteps:
    """Finds the moments at which a server's clock stepped back. Feed it in chronological order."""

    def __init__(self) -> None:
        self._shifts: dict[str, int] = {}
        """By server, how far the timestamp of its last quoted line is ahead of that line's time in the history."""
        self._steps: list[Moment] = []

    def feed(self, op: Op, run: RunOp | None) -> None:
        """Records a step if the op quotes a line whose timestamp has fallen behind those of the earlier lines."""
        host, (file, logged), imported = str(op.process), origin_of(op), imported_of(run) if run else None
        if file and imported and imported.clocks.get(host, ImportedClock()).steps:
            shift_ns = 0 if logged is None else logged - op.time
            if shift_ns < self._shifts.get(host, shift_ns) - SAME_TIME_NS:
                self._steps.append(Moment(host, op.time))
            self._shifts[host] = shift_ns

    def allow_for(self, gap: LeaderGap) -> None:
        """Leaves a gap only its lower bound, if a clock by which it was measured stepped back during it."""
        since = gap.since if gap.last_seen is None else gap.last_seen
        if any(step.host in gap.clocks and since <= step.time <= gap.until for step in self._steps):
            gap.at_most_ns, gap.is_uncertain, gap.figure_ns = None, True, gap.at_least_ns or None


def set_length_bounds(
    reports: GapReports, signs: ClueIndex, imported: Imported, rules_out_quorum: Callable[[Iterable[str]], bool]
) -> None:
    """Sets the minimum, maximum and displayed length of a gap whose cause has already been determined.

    Also updates the gap's uncertainty flags, and may move the end of the old leadership back to its last sign of life.
    `rules_out_quorum` returns True if no quorum is possible without the given servers.
    """
    gap, old, clues = reports.gap, reports.old, signs.around(reports.gap)
    is_certain = rules_out_quorum({*gap.seen_by, *signs.gone(gap)})
    gap.ended_earlier |= bool(_promotion_times(gap, clues))
    gap.is_partial &= not is_certain or gap.is_same_leadership
    gap.began_earlier |= old is None or not _stepped_down_while_working(reports, imported)
    alive = list(_signs_of_life(reports, clues, imported))
    if unclear_times := [
        clue.time for clue in clues if clue.kind == "unclear" and old and old.since <= clue.time < gap.since
    ]:
        alive, gap.began_earlier = [moment for moment in alive if moment.time <= unclear_times[0]], True
    gap.last_seen = max((moment.time for moment in alive if moment.time >= 0), default=None)
    is_blind = reports.is_blind and not imported.has_quorum and _may_hide_a_holder(gap, clues)
    lost = list(_signs_of_loss(reports, clues))
    if imported.has_quorum and (proofs := _late_proofs_of_loss(reports, rules_out_quorum)):
        lost, gap.is_uncertain = proofs, True
    gap.at_least_ns = 0 if is_blind else _lower_bound_ns(reports, lost, clues, imported, is_certain)
    if old and old.seen_by != old.host and imported.has_quorum:
        claims, timeouts = old.followers.items(), _timeouts(reports, clues)
        alive = [_allow_for_a_late_message(sign, timeouts) if sign in claims else sign for sign in alive]
    longest = (_time_between(start, Moment(*end), imported, 1) for start in alive for end in reports.claims.items())
    gap.at_most_ns = min((max(ns, gap.at_least_ns) for ns in longest if ns is not None), default=None)
    gap.is_uncertain |= is_blind or (not (is_certain or gap.is_partial or gap.is_routine) and _may_be_out_of_touch(gap))
    _end_old_leadership(reports, imported)
    is_unseen_failover = gap.began_unseen and reports.first is reports.last and not gap.ended_earlier
    gap.figure_ns = _displayed_length_ns(gap) or (
        gap.at_most_ns if is_blind or is_unseen_failover else _displayed_length_ns(gap)
    )


def _lower_bound_ns(
    reports: GapReports, lost: list[Moment], clues: list[Clue], imported: Imported, is_certain: bool
) -> int:
    """Returns the lower bound of the gap's length, in nanoseconds.

    Marks the gap as uncertain if an unrecognized line, or a leader that no log shows, lowers the bound. `is_certain`
    says that enough servers were leaderless to rule out a quorum. `lost` holds moments at which the gap had begun.
    """
    gap, last = reports.gap, reports.last
    left = {host: max(state.time, gap.since) for host, state in reports.departures.items()}
    is_unclear = any(c.kind == "unclear" and left.get(c.host, gap.until) < c.time <= gap.until for c in clues)
    if is_unclear or reports.unconfirmed:
        gap.is_uncertain, gap.fades_out = True, gap.fades_out or not reports.claims
        return 0
    is_unproven = reports.fall == "unknown" or (not is_certain and gap.length_ns > NEAR_NS)
    was_away = gap.new_leader != gap.old_leader or gap.length_ns > TIMEOUT_MAX_NS
    is_challenger = is_unproven and was_away and reports.first.host == gap.new_leader
    if is_challenger and gap.epoch is None and imported.has_quorum:
        gap.is_uncertain = True  # the winner may have been isolated while another server led
        return 0
    if last and (reports.has_silence or not is_certain) and _may_hide_a_leader(reports):
        asked = [clue.time for clue in clues if (clue.kind, clue.host) == ("transfer", last.host)]
        attempts = [reports.last_attempts.get(last.host, last.time), *(time for time in asked if time <= last.time)]
        lost, gap.is_uncertain = [Moment(last.host, max(attempts))], True
    ends = _last_leaderless(reports, clues, is_certain)
    shortest = (_time_between(start, end, imported, -1) for end in ends for start in lost)
    return max([0, *filter(None, shortest)])


def _end_old_leadership(reports: GapReports, imported: Imported) -> None:
    """Ends the old leadership at the leader's last sign of life, if no other server saw the leader fail.

    Also sets `began_unseen` on the gap, and may correct its start and its cause.
    """
    gap, old = reports.gap, reports.old
    if old is None or gap.last_seen is None:
        return
    gap.began_unseen = not (_is_loss_logged(reports) or gap.is_same_leadership)
    gap.is_uncertain |= gap.began_unseen
    gap.cause = "unknown" if gap.cause == "resigned" and _begins_with_a_return(reports) else gap.cause
    if gap.began_unseen or (gap.began_earlier and gap.seen_by == [old.host] and imported.has_quorum):
        old.until, old.ends_unseen = max(old.since, gap.last_seen), True
        gap.since = old.until if gap.began_unseen and _begins_with_a_return(reports) else gap.since


def _is_loss_logged(reports: GapReports) -> bool:
    """Returns True if a line shows the loss of the old leader, and not only a later restart or successor."""
    first = reports.first
    return reports.gap.since < first.time or not (_begins_with_a_return(reports) or first is reports.last)


def _begins_with_a_return(reports: GapReports) -> bool:
    """Returns True if the first line of the gap shows a server returning from an absence.

    That line is either a process start, or ends the long silence of a leader that normally logs each lease renewal.
    """
    first = reports.first
    was_away = first.after_silence and first.contact_at is not None and first.host == reports.gap.old_leader
    is_unexplained = reports.gap.cause in ("resigned", "deposed", "failed", "lock-lost", "unknown")
    return first.role == "starting" or (was_away and is_unexplained)


def _displayed_length_ns(gap: LeaderGap) -> int | None:
    """Returns the length to display for the gap in nanoseconds, or None if any number would mislead.

    This is normally the time between the gap's first and last line, and otherwise the lower bound.
    """
    slack_ns = NEAR_NS if gap.is_partial else SAME_TIME_NS
    is_open = gap.new_leader is None and gap.length_ns > (gap.at_least_ns or 0) + slack_ns
    if gap.began_unseen and gap.length_ns > 10 * (gap.at_least_ns or 0):
        return None  # the election after a restart is only the last part of the outage
    if gap.is_uncertain or is_open or (gap.began_earlier and gap.length_ns < max(500_000, gap.at_least_ns or 0)):
        return gap.at_least_ns if (gap.at_least_ns or 0) >= 500_000 else None
    return gap.length_ns if gap.length_ns >= 500_000 or gap.new_leader else None


def _stepped_down_while_working(reports: GapReports, imported: Imported) -> bool:
    """Returns True if the old leader was still working when it stepped down, so the gap's start is exact.

    A leader that already knew its successor when it stepped down had lost leadership earlier.
    """
    gap = reports.gap
    if reports.first is reports.last or reports.first.after_missing_lines or _begins_with_a_return(reports):
        return False
    if gap.cause == "deposed":
        return not gap.ended_earlier
    if gap.cause == "resigned":  # without a reason, it may have lost its quorum
        has_reason = any(clue.kind == "resigns" for clue in gap.clues)
        return (has_reason or not imported.has_quorum) and (not gap.ended_earlier or gap.length_ns > SAME_TIME_NS)
    if reports.fall in ("lost-quorum", "paused") or (reports.fall == "resigned" and reports.first.contact_at):
        return False  # a server that supervises another process notices its failure only at the next check
    return gap.cause in ("stopped", "transferred", "removed", "failed", "disk-full", "disk-failed")


def _signs_of_life(reports: GapReports, clues: list[Clue], imported: Imported) -> Iterator[Moment]:
    """Yields moments at which the old leader is known to have still been the leader."""
    gap, old, after = reports.gap, reports.old, reports.leaders_next
    if old is None:
        return
    if not gap.began_earlier:
        yield Moment(gap.clocks[0], gap.since)
        return
    is_logged = old.op != reports.first.op  # else `since` may be only where the logs begin
    is_hearsay = old.seen_by != old.host
    signs = [Moment(old.seen_by, old.since)] if is_logged and (imported.has_quorum or not is_hearsay) else []
    elected = old.since if is_logged or reports.earliest >= 0 else -sys.maxsize
    server = imported.servers.get(old.host)
    timeouts = _timeouts(reports, clues)
    timed = [clue for clue in timeouts if clue.longest_s and (clue.peer or clue.host in old.followers)]
    signs += [Moment(clue.host, max(elected, clue.time - _ns(clue.longest_s))) for clue in timed]
    contact = alive = None
    if after:
        contact, alive = after.contact_at, after.alive_at
    elif server:
        contact, alive = None if is_hearsay else server.contact, server.until
    if contact is not None and not gap.is_overlap:  # the lines after its last heartbeat may be those of its failure
        alive = None
    if alive is not None and imported.has_quorum and gap.kept_running:  # an isolated leader keeps logging
        alive = None if after and after.after_missing_lines else min(alive, gap.since - TIMEOUT_MAX_NS)
    signs += [Moment(old.host, time) for time in (alive, contact) if time is not None and time >= 0]
    stalls = [c for c in gap.clues if c.kind in ("stall", "slow-disk") and c.host == old.host and c.duration_s]
    began = [clue.time - _ns(clue.duration_s) - TIMEOUT_MAX_NS for clue in stalls if imported.has_quorum]
    signs += [Moment(old.host, time) for time in began if time > old.since]
    if reports.fall == "lost-quorum":
        signs += [
            Moment(old.host, clue.time - _ns(clue.duration_s)) for clue in _silent_follower_clues(reports, clues)[:1]
        ]
    if is_hearsay and imported.has_quorum:  # other followers name whoever holds the lock, even if it is dead
        signs += [Moment(host, time) for host, time in old.followers.items()]
        signs += [Moment(s.host, s.contact_at) for s in (reports.first, *reports.departures.values()) if s.contact_at]
    renewals = [clue for clue in clues if clue.host == old.host and _is_lock_service_problem(clue)]
    # The leader's last lines may have been written late, so only failures up to the start of the gap count.
    cutoff = gap.since + 1 if is_logged else gap.since
    failed = [clue.time for clue in renewals[:1] if clue.time < cutoff]
    signs += [Moment(old.host, max(elected, time - NEAR_NS)) for time in failed]
    if reports.fall in ("crashed", "disconnected") and not any(clue.time <= gap.since for clue in timeouts):
        ends = [clue for clue in closed_connections(reports, clues)[:1] if clue.kind == "peer-closed"]
        signs += [Moment(clue.host, clue.time - CLOSE_NS) for clue in ends]
    yield from (sign for sign in signs if sign.time <= gap.since)


def _allow_for_a_late_message(sign: Moment, timeouts: list[Clue]) -> Moment:
    """Moves a follower's claim back in time, if a timeout of unknown length followed soon afterward.

    The follower may then have got only one message, which packet loss delayed until the leader had stepped down.
    """
    untimed = [clue.time for clue in timeouts if clue.host == sign.host and not clue.longest_s]
    return Moment(sign.host, min([sign.time, *(time - TIMEOUT_MAX_NS for time in untimed)]))


def _timeouts(reports: GapReports, clues: list[Clue]) -> list[Clue]:
    """Returns, for each follower, the timeout with which it gave up on the old leader as the gap began."""
    lasts: dict[str, Clue] = {}
    for clue in (clue for clue in clues if reports.old and clue.time >= max(reports.old.since, reports.earliest)):
        left = reports.departures.get(clue.host)
        is_about_it = clue.kind == "leader-timeout" and clue.peer in (None, reports.gap.old_leader)
        if is_about_it and left and -NEAR_NS <= clue.time - left.time <= SAME_TIME_NS:
            lasts[clue.host] = clue if clue.time <= left.time else lasts.get(clue.host, clue)
    return [clue for clue in lasts.values() if clue.time <= reports.gap.since + NEAR_NS]


def _silent_follower_clues(reports: GapReports, clues: list[Clue]) -> list[Clue]:
    """Returns the lines in which the old leader, as it stepped down, logged how long a follower had been silent.

    The silence that began first comes first.
    """
    after = reports.leaders_next
    own = (clue for clue in clues if after and clue.host == after.host and 0 <= after.time - clue.time < CLOSE_NS)
    timed = (clue for clue in own if clue.kind == "peer-lost" and clue.duration_s)
    return sorted(timed, key=lambda clue: clue.time - _ns(clue.duration_s))


def _ns(seconds: float | None) -> int:
    """Converts seconds to nanoseconds, and None to 0."""
    return round((seconds or 0) * 1e9)


def _signs_of_loss(reports: GapReports, clues: list[Clue]) -> Iterator[Moment]:
    """Yields moments at which the old leader is known to have no longer been the leader."""
    gap = reports.gap
    yield Moment(gap.clocks[0], gap.since)
    yield from (Moment(state.host, max(state.time, gap.since)) for state in reports.departures.values())
    if reports.old and reports.fall in ("crashed", "disconnected"):
        yield from (Moment(clue.host, max(clue.time, gap.since)) for clue in closed_connections(reports, clues))
    if reports.old and gap.began_earlier and gap.cause != "resigned":
        # A follower that timed out long before the gap may have been isolated from a healthy leader.
        timeouts = [clue for clue in _timeouts(reports, clues) if clue.time >= gap.since - NEAR_NS]
        for clue in timeouts:
            yield Moment(clue.host, clue.time - _ns((clue.duration_s or 0) * (1 - HEARTBEAT)))
        stalls = [clue for clue in gap.clues if clue.kind in ("stall", "slow-disk") and clue.host == gap.old_leader]
        if timeouts:
            for clue in stalls:
                yield Moment(clue.host, max(reports.old.since, clue.time - _ns(clue.duration_s)))


def _late_proofs_of_loss(reports: GapReports, rules_out_quorum: Callable[[Iterable[str]], bool]) -> list[Moment]:
    """Returns the moments that rule out a quorum, if the gap began well before them, or else no moments.

    This applies to a gap with no known old leader, unless the cluster was starting. Its first server may only have been
    restarting or isolated while the other servers had a leader.
    """
    if reports.old or reports.gap.cause == "start":
        return []
    departures = [Moment(state.host, state.time) for state in reports.departures.values()]
    for index, departure in enumerate(departures):
        if rules_out_quorum(moment.host for moment in departures[: index + 1]):
            return departures[index:] if departure.time - reports.gap.since > TOGETHER_NS else []
    return []


def _promotion_times(gap: LeaderGap, clues: list[Clue]) -> list[int]:
    """Returns when the new leader logged that its promotion was under way. No line says when that finished."""
    own = (clue for clue in clues if (clue.kind, clue.host) == ("promoting", gap.new_leader))
    return [clue.time for clue in own if gap.since <= clue.time <= gap.until]


def _last_leaderless(reports: GapReports, clues: list[Clue], is_certain: bool) -> Iterator[Moment]:
    """Yields moments at which the new leader is known not to have taken over yet."""
    gap = reports.gap
    if gap.new_leader in reports.claims and not gap.is_same_leadership:
        yield Moment(gap.new_leader, max(_promotion_times(gap, clues), default=reports.claims[gap.new_leader]))
    may_be_led = gap.fades_out and any(state.role != "LOOKING" for state in reports.latest.values() if state.is_report)
    if is_certain and not may_be_led:
        for state in (state for state in reports.latest.values() if state.role == "LOOKING"):
            is_lasting = not (reports.claims or gap.fades_out) and gap.until - state.time <= QUIET_NS
            yield Moment(state.host, gap.until if is_lasting else min(state.time, gap.until))


def _may_hide_a_leader(reports: GapReports) -> bool:
    """Returns True if a leader that no log shows may have been elected during the gap.

    A skipped epoch suggests this. Without epochs, so does a failed election, or a new leader that had been following.
    """
    gap, epoch = reports.gap, reports.old.epoch if reports.old else None
    if gap.ended_earlier or gap.is_same_leadership or gap.new_leader is None:
        return False
    if epoch is not None and gap.epoch is not None:
        return gap.epoch > epoch + 1
    before = reports.latest.get(gap.new_leader)
    return gap.failed_elections > 0 or (before is not None and before.role == "FOLLOWING")


def _may_be_out_of_touch(gap: LeaderGap) -> bool:
    """Returns True if the cluster may have had a leader that the reporting servers did not know of."""
    if gap.new_leader is None and not gap.has_unnamed_successor:
        return True
    return gap.began_earlier and (gap.ended_earlier or gap.has_unnamed_successor)


def _may_hide_a_holder(gap: LeaderGap, clues: list[Clue]) -> bool:
    """Returns True if a candidate without a log may have held the lease during the gap.

    That takes a gap of more than two lease durations, at whose end at most one server logged lock service errors.
    """
    late = [clue for clue in clues if gap.until - 2 * LEASE_NS <= clue.time <= gap.until]
    return gap.length_ns > 2 * LEASE_NS and len({clue.host for clue in late if _is_lock_service_problem(clue)}) < 2


def _is_lock_service_problem(clue: Clue) -> bool:
    """Returns True if the clue reports a problem with the lock service."""
    return clue.kind in STORE_KINDS


def _time_between(start: Moment, end: Moment, imported: Imported, sign: int) -> int | None:
    """Returns the longest (`sign` 1) or shortest (`sign` -1) possible time between two moments, in nanoseconds.

    Allows for clock offsets and timestamp resolution. Returns None if the offset between the two clocks is unlimited.
    """
    hosts = {start.host, end.host}
    resolution_ns = max((file.resolution_ns for file in imported.files if hosts.intersection(file.servers)), default=0)
    errors = (
        [_clock_error_ns(end.host, imported, sign), _clock_error_ns(start.host, imported, -sign)]
        if len(hosts) > 1
        else []
    )
    if None in errors:
        return None
    return end.time - start.time + sign * (resolution_ns + sum(filter(None, errors)))


def _clock_error_ns(host: str, imported: Imported, sign: int) -> int | None:
    """Returns how much later (`sign` 1) or earlier (-1) than its time in the history a host's line may be.

    The result is in nanoseconds, or None if the logs set no limit.
    """
    clock = imported.clocks.get(host, ImportedClock())
    limit = clock.min_ns if sign > 0 else clock.max_ns
    if host == imported.reference:
        return 0
    return None if limit is None or clock.contradictory else abs(clock.offset_ns - limit)
