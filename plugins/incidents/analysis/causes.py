"""Finds out why the cluster had no leader. Logs do not name faults, so a cause describes what the servers saw.

The cause of a gap (a leaderless period) is the first of these that fits:

    stopped        the leader logged its shutdown
    crashed        the next entry in the leader's log is a start, so it may also have been killed
    transferred    the leader handed over leadership
    paused         the leader logged a stall that covers the start of the gap, or was silent and then had no lock
    refused        the lock service denied the leader access
    store-slow     the lock service did not answer in time
    store-error    the lock service answered with an error
    store-lost     the leader could not reach the lock service
    lock-lost      the lock service answered that the lock was gone, and no line says why
    lost-quorum    the leader stepped down for lack of followers, or too many followers were down
    deposed        the leader stepped down for another server's higher epoch, before the gap
    resigned       the leader stepped down for another reason, such as a lease that it could not renew in time
    disconnected   the other servers' connections to the leader were closed or refused
    unresolved     the other servers could not resolve a name
    silent         the other servers did not hear from the leader in time
    unreachable    the other servers lost contact with the leader, and do not say how

These causes say how leadership was lost. If a line says why, such as "No space left on device", that root cause
replaces them (see `ROOTS`). Any other problem near the start of the gap is a hint, which is only displayed.

If the logs begin after the last election, the old leader of the first gap has to be inferred. It is the server that
logged something that only a leader logs, or else the server on which the others timed out. A lost connection does not
show who led. A gap with no leader before it has the cause `start` if a server had just started.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field

from msgspec.structs import replace

from onethrone.checker.history import Op
from onethrone.harness.report.changes.record import Cause
from onethrone.harness.report.formatting import as_dict
from onethrone.harness.results.timeline.transitions import ServerTransition
from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.harness.systems.logs.log_formats import NAMING_KINDS, STORE_KINDS
from onethrone.harness.systems.logs.log_layout import details
from onethrone.harness.systems.logs.log_parsing import failure_kind, shorten, signature_of
from onethrone.plugins.incidents.analysis.summary_file import Clue, Leader, LeaderGap, SymptomCount
from onethrone.plugins.incidents.log_formats import CLOSED_KINDS, PRIMARY_KINDS, REASON_KINDS

NEAR_NS = 10_000_000_000
"""A clue this close to a gap may explain the gap."""
REFUSED_NS = 60_000_000_000
"""How long before a gap a closed connection to the leader still counts, if new connections are refused.

NATS takes over 10 s to give up on a leader.
"""
TIMEOUT_MAX_NS = 15_000_000_000
"""How long a leader's failure may go unnoticed, unless a line says. No default timeout is longer."""
SAME_TIME_NS = 1_000_000_000
"""Lines that are at most this far apart are treated as simultaneous."""
ROUTINE_NS = 30_000_000_000
"""A start or a shutdown of the cluster that takes longer is an incident."""
STALL_MIN_S = 0.5
"""A shorter stall explains no election."""
STALL_MAX_NS = 600_000_000_000
"""How long after a gap we look for the report of a stall."""
SIGNS_MAX = 50_000
"""Maximum number of symptoms, starts and stops that are kept to explain gaps."""
SCANNED_MAX = 500
"""Maximum number of clues that are read for one gap, on each side of its start."""
COUNTS_MAX = 1_000
CLUES_MAX = 3
HINTS_MAX = 2
LINE_MAX = 300
LOGGED_MAX_NS = 1 << 62
"""A larger offset from the start of the history cannot be formatted as a date."""
CHRONIC_NS = 60_000_000_000
"""DNS or certificate errors that began this long before a gap did not cause the gap."""

_NOT_SLOW = ("peer-refused", "peer-unresolved", "bad-certificate")
_OF_ONE_STORE = ("store-slow", "store-error", "store-lost")
"""The symptoms that affect all leases of a server, whichever lease the line names."""
_UNSTATED = ("unknown", "start", "silent", "unreachable", "lost-quorum")
_OWN = (*_UNSTATED, "resigned", "crashed", "disconnected", "paused", "deposed", "lock-lost")
ROOTS: dict[str, tuple[Cause, tuple[str, ...]]] = {
    "removed": ("removed", (*_OWN, "transferred")),
    "disk-full": ("disk-full", (*_OWN, "transferred", "unresolved")),
    "disk-failed": ("disk-failed", (*_OWN, "transferred", "unresolved")),
    "fatal": ("crashed", _OWN),
    "slow-disk": ("disk-slow", _OWN),
    "failure": ("failed", (*_UNSTATED, "resigned", "crashed", "disconnected", "lock-lost")),
    "bad-certificate": ("bad-certificate", (*_UNSTATED, "disconnected", "store-lost")),
    "peer-unresolved": ("unresolved", ("unknown", "lost-quorum", "store-lost")),
    "higher-epoch": ("deposed", ("resigned",)),
    "resigns": ("resigned", ("resigned",)),
}
"""Maps a symptom to the root cause that it shows, and to the causes which that root cause can replace.

The most informative symptom comes first.
"""
_HINTS = [*ROOTS, "stall", *STORE_KINDS, "transfer", "peer-suspected", "pre-vote-failed"]
_HINTS += [*CLOSED_KINDS, "peer-timeout", "peer-lost", "leader-timeout", "tilt", "warning"]
"""The symptoms that may be hints, the most informative first."""


@dataclass
class GapReports:
    """A gap, together with the state transitions that the servers reported during the gap."""

    gap: LeaderGap
    first: ServerTransition
    """The transition with which the gap began."""
    old: Leader | None
    leaders_next: ServerTransition | None
    """The first transition in which the old leader no longer led or had been reelected, however late."""
    down: list[str]
    earliest: int = -1
    """The end of the previous gap. All clues up to that time belong to the previous gap."""
    last: ServerTransition | None = None
    """The transition with which the gap ended."""
    departures: dict[str, ServerTransition] = field(default_factory=dict)
    """By server, its first transition without a leader."""
    campaigned: dict[str, int] = field(default_factory=dict)
    """By server, the highest epoch in which it has asked for votes."""
    is_blind: bool = False
    """Whether a server that does not log who its leader is waited during the gap, or ended the gap."""
    attempts: Counter[str] = field(default_factory=Counter)
    """By server, the number of elections that it started or won during the gap."""
    last_attempts: dict[str, int] = field(default_factory=dict)
    """By server, when its last election began."""
    latest: dict[str, ServerTransition] = field(default_factory=dict)
    """By server, its last transition without a leader."""
    fall: Cause = "unknown"
    """How the old leader lost leadership: the gap's cause before a root cause replaced it."""
    has_silence: bool = False
    """Whether a server was silent for longer than a leaderless server would be."""
    claims: dict[str, int] = field(default_factory=dict)
    """By server, when it first said that the next leader leads."""
    unconfirmed: dict[int, str] = field(default_factory=dict)
    """By op, the server that a follower named as the leader during the gap, although its own log never shows a win."""

    def note(self, before: ServerTransition | None, state: ServerTransition) -> None:
        """Records a server's transition during the gap."""
        if state.host not in self.departures:
            self.departures[state.host] = state
            self.gap.seen_by.append(state.host)
        won = state.role == "LEADING" and state.phase is not None and (before is None or before.role != "LEADING")
        known = max(self.campaigned.get(state.host, 0), (self.old and self.old.epoch) or 0)
        campaigns = (state.candidate_epoch or 0) > known
        self.campaigned[state.host] = max(known, state.candidate_epoch or 0)
        self.attempts[state.host] += 1 if won or campaigns else 0
        self.latest[state.host] = state
        if state.role == "LOOKING":
            self.last_attempts[state.host] = state.time


class ClueIndex:
    """Collects the clues of a history (symptoms, starts and stops), and uses them to explain gaps.

    Feed it in chronological order.
    """

    def __init__(self) -> None:
        self._signs: list[Clue] = []
        self._counts: dict[tuple[str, str, str | None, str], SymptomCount] = {}
        self._origins: dict[int, tuple[str, int | None]] = {}
        """By op, the file and the timestamp of the line that a state quotes."""
        self._timeout_ns = 0
        """How long servers wait for a silent leader, if a line says so."""
        self._first: dict[str, ServerTransition] = {}
        """By server, its first transition in which it did not lead."""
        self._tilted: dict[str, int] = {}
        """By Sentinel, when it entered the TILT mode that it is in."""
        self.led_before: set[str] = set()
        """The servers that have logged what only a leader logs, before any line about their election."""

    def feed(self, op: Op) -> Clue | None:
        """Stores, counts and returns the clue in a symptom op. Of a state, remembers where its line is."""
        value = as_dict(op.value)
        is_claim = op.f == "state" or value.get("kind") == "other-leader"
        if is_claim and "file" in value and len(self._origins) < SIGNS_MAX:
            self._origins[op.index] = origin_of(op)
        if op.f != "symptom":
            return None
        peer, duration_s, count = value.get("peer"), value.get("duration_s"), value.get("count")
        clue = Clue(str(op.process), op.time, op.index, str(value.get("kind")), _quotable_line(value.get("line")))
        clue.peer = peer if isinstance(peer, str) else None
        clue.duration_s = duration_s if isinstance(duration_s, int | float) and 0 <= duration_s < 1e9 else None
        clue.group = group if isinstance(group := value.get("group"), str) else None
        clue.longest_s = most if isinstance(most := value.get("longest_s"), int | float) and 0 <= most < 1e9 else None
        clue.peer_name = name if isinstance(name := value.get("peer_name"), str) else None
        clue.file, clue.logged = origin_of(op)
        if clue.kind in (*PRIMARY_KINDS, "transfer") and clue.peer_name:
            clue.peer_name = clue.peer_name.replace(" ", ":")
        self._measure_tilt(clue)
        self._keep(clue)
        if clue.kind == "led-before" and (clue.peer or clue.peer_name):
            return clue  # a follower has only named its old leader
        if clue.kind == "led-before":
            self.led_before.add(clue.host)
        if clue.kind == "leader-timeout" and clue.duration_s:
            self._timeout_ns = round(clue.duration_s * 1e9)
        key = (clue.host, clue.kind, clue.peer_name if clue.kind in PRIMARY_KINDS else clue.peer, reason_in(clue))
        if clue.kind not in (*NAMING_KINDS, "warning") and (key in self._counts or len(self._counts) < COUNTS_MAX):
            total = self._counts.setdefault(key, SymptomCount(clue, op.time, 0))
            span_ns = value.get("span_ns")
            total.last_time = op.time + (span_ns if type(span_ns) is int and 0 < span_ns < NEAR_NS else 0)
            if (clue.duration_s or 0) > (total.first.duration_s or 0):
                total.first = replace(total.first, duration_s=clue.duration_s)
            total.count += count if type(count) is int and count > 0 else 1
        return clue

    def _measure_tilt(self, clue: Clue) -> None:
        """Gives the clue with which a Sentinel left TILT mode the length of that mode."""
        if clue.kind == "tilt":
            self._tilted.setdefault(clue.host, clue.time)
        elif clue.kind == "tilt-ended" and clue.host in self._tilted:
            clue.duration_s = (clue.time - self._tilted.pop(clue.host)) / 1e9

    def enter(self, state: ServerTransition) -> None:
        """Stores a start or a stop as a clue, and remembers each server's first state other than leading."""
        if state.role != "LEADING":
            self._first.setdefault(state.host, state)
        if not state.is_report:
            self._keep(_clue_from_state(state))

    def _keep(self, clue: Clue) -> None:
        """Stores the clue, unless the limit has been reached."""
        if len(self._signs) < SIGNS_MAX:
            self._signs.append(clue)

    def __iter__(self) -> Iterator[Clue]:
        return iter(self._signs)

    def counts(self) -> list[SymptomCount]:
        """Returns how often each symptom was logged, in order of first occurrence."""
        return list(self._counts.values())

    def find_old_leader(
        self, reports: GapReports, leaders: list[Leader], rules_out_quorum: Callable[[list[str]], bool]
    ) -> None:
        """Sets the old leader of a gap if it was elected before the logs begin and a clue names it.

        May also correct the start of the gap. `rules_out_quorum` returns True if no quorum is possible without the
        given servers.
        """
        gap = reports.gap
        since = max(reports.earliest + 1, gap.since - TIMEOUT_MAX_NS if reports.first.after_missing_lines else 0)
        signs = [clue for clue in self.around(gap) if clue.time >= since]
        elected = {leader.host: leader.since for leader in reversed(leaders) if leader.group == gap.group}
        earlier = [c for c in signs if c.kind == "led-before" and c.time <= elected.get(c.peer or c.host, c.time)]
        hosts = [c.host for c in earlier if not (c.peer or c.peer_name)]
        hosts += [host for host in gap.seen_by if host in self.led_before and self._first.get(host) is reports.first]
        hosts = [host for host in hosts if not (host == reports.first.host and reports.first.after_missing_lines)]
        hosts += [c.peer for c in signs if c.kind == "leader-timeout" and c.peer and c.time <= gap.until]
        hosts += [c.peer for c in earlier if c.peer and c.time <= gap.until]
        hosts += [gap.old_leader] if gap.old_leader else []
        if not hosts:
            return
        gap.old_leader, after = hosts[0], self._first.get(hosts[0])
        reports.old, reports.leaders_next = (
            Leader(hosts[0], None, since, None, reports.first.op, hosts[0], gap.group),
            after,
        )
        if after and after.role != "starting" and gap.since - NEAR_NS <= after.time <= gap.until:
            if not rules_out_quorum([host for host, left in reports.departures.items() if left.time < after.time]):
                reports.first, gap.since, gap.began_earlier = after, after.time, False
                reports.old.op = after.op  # the same op as `first` means that no line shows the election
                reports.attempts.clear()  # some attempts were made while the old leader still led
        elif after and after.time < gap.since:
            reports.leaders_next = None
        elif gap.new_leader == gap.old_leader and gap.ended_earlier and not rules_out_quorum(gap.seen_by):
            gap.is_same_leadership = gap.is_partial = True
            gap.ended_earlier = False

    def predecessor(self, leader: Leader) -> str | None:
        """Returns the other server that a leader named as the previous leader when it took over, or None."""
        for clue in self.around(LeaderGap(leader.since, leader.since, None, group=leader.group)):
            is_own = clue.host == leader.host and abs(clue.time - leader.since) <= SAME_TIME_NS
            if is_own and clue.kind == "led-before" and clue.peer not in (None, leader.host):
                return clue.peer
        return None

    def explain(self, reports: GapReports) -> None:
        """Sets the gap's cause, clues, failed elections and clock error.

        A closed connection may move the start of the gap back.
        """
        gap, signs = reports.gap, self.around(reports.gap)
        causes = _causes_for_old_leader(reports, signs) if reports.old else _causes_without_old_leader(gap, signs)
        gap.cause, clues = next(((cause, clues) for cause, clues in causes if clues), ("unknown", []))
        began = _first_clue(reports, signs)
        gap.since = min(max(began.time, reports.earliest, reports.old.since if reports.old else 0), gap.until)
        if reports.old and not gap.is_same_leadership:
            reports.old.until = gap.since
        stops = [clue for clue in signs if clue.kind == "down" and gap.since - SAME_TIME_NS <= clue.time <= gap.until]
        is_ordinary = gap.cause == "start" if gap.new_leader else bool(stops)
        gap.is_routine = is_ordinary and gap.length_ns < ROUTINE_NS
        gap.clues = list({clue.op: clue for clue in [*clues[: CLUES_MAX - 1], began]}.values())
        for clue in gap.clues:
            clue.file, clue.logged = self._origins.get(clue.op, (clue.file, clue.logged))
        gap.down = sorted(host for host in reports.down if host != gap.old_leader)
        failures = [
            count - 1 if host == gap.new_leader else count  # the winner's last attempt succeeded
            for host, count in reports.attempts.items()
            if count > 1
        ]
        gap.failed_elections = max(failures, default=0)
        gap.clocks = list(dict.fromkeys([began.host, reports.last.host if reports.last else began.host]))
        if reports.last and len(gap.clocks) > 1:
            gap.error_ns = reports.first.time_error + reports.last.time_error

    def last_refusal(self, leader: Leader, alive: int) -> Clue | None:
        """Returns the first clue that the leader's process is gone, or None if there is no such evidence.

        The evidence is a follower's closed connection after the time `alive`, a refused connection, and no reconnect
        since.
        """
        first = None
        for clue in self._signs[-SCANNED_MAX:]:
            if clue.peer == leader.host and clue.time >= alive and clue.host in leader.followers:
                if clue.kind in CLOSED_KINDS:
                    first = first or clue
                elif clue.kind == "peer-back":
                    first = None
        later = (clue for clue in self._signs[-SCANNED_MAX:] if first and clue.time >= first.time)
        return first if any(c.kind == "peer-refused" and c.peer in (leader.host, None) for c in later) else None

    def last_of(self, kind: str, since: int, hosts: Collection[str]) -> Clue | None:
        """Returns the first clue of the latest burst of `kind` that the hosts logged after `since`, or None."""
        first = None
        for clue in reversed(self._signs[-SCANNED_MAX:]):
            if clue.kind == kind and clue.time >= since and clue.host in hosts:
                first = clue if first is None or first.time - clue.time <= CHRONIC_NS else first
        return first

    def removal(self, leader: Leader) -> Clue | None:
        """Returns the first line in which the leader logs that it was removed from the cluster, or None."""
        own = (c for c in self._signs[-SCANNED_MAX:] if c.host == leader.host and c.time >= leader.since)
        return next((c for c in own if c.kind == "removed" and (c.peer or c.peer_name) in (None, c.host)), None)

    def gone(self, gap: LeaderGap) -> set[str]:
        """Returns the servers to which connections were closed or refused from the gap's start until its end."""
        hosts: set[str] = set()
        for clue in self.around(gap):
            if clue.peer and clue.kind in CLOSED_KINDS and clue.time <= min(gap.until, gap.since + SAME_TIME_NS):
                hosts.add(clue.peer)
            elif clue.kind == "peer-back" and clue.time < gap.until - SAME_TIME_NS:
                hosts.discard(clue.peer or "")
        return hosts - {gap.new_leader}

    def find_root_cause(self, reports: GapReports, rules_out_quorum: Callable[[list[str]], bool]) -> None:
        """Replaces the gap's cause with a root cause, such as a full disk, if a log line shows one.

        `rules_out_quorum` returns True if no quorum is possible without the given servers.
        """
        gap, after = reports.gap, reports.leaders_next
        gap.kept_running = bool(after and after.is_report)
        since = reports.old.since if reports.old else 0
        if gap.cause == "resigned" and rules_out_quorum(list(lost := self._lost_followers(gap, since))):
            gap.cause, gap.clues = "lost-quorum", [*lost.values(), *gap.clues][:CLUES_MAX]
        ended = after.alive_at if after and after.role == "starting" else None  # a start may come hours after a crash
        last_words = self.around(LeaderGap(ended, ended, None, group=gap.group)) if ended else []
        signs = [clue for clue in [*last_words, *self.around(gap)] if clue.kind in ROOTS and clue.time >= since]
        for kind, (cause, falls) in ROOTS.items():
            clue = next((clue for clue in signs if clue.kind == kind and self._explains(clue, gap)), None)
            if clue and gap.cause in falls and not gap.is_routine:
                gap.cause, gap.clues = cause, [clue, *(other for other in gap.clues if other.op != clue.op)]
                is_earlier = gap.until - (gap.at_most_ns or gap.until) <= clue.time < gap.since
                if kind == "removed" and reports.old and is_earlier:
                    gap.since, gap.figure_ns, gap.began_earlier = clue.time, gap.until - clue.time, False
                    reports.old.until = clue.time
                return

    def add_hints(self, gap: LeaderGap) -> None:
        """Adds other problems that were logged near the gap, and are not among its clues, to `gap.hints`."""
        end = min(gap.until, gap.since + NEAR_NS)
        # A gossip protocol may notice a failure later than the election does.
        ends = {"peer-suspected": end + NEAR_NS, "warning": gap.until, "pre-vote-failed": gap.until}
        signs = [
            clue
            for clue in self.around(LeaderGap(gap.since - 2 * NEAR_NS, end, None, group=gap.group))
            if clue.kind in _HINTS and clue.time <= ends.get(clue.kind, end)
            if clue.kind != "warning" or gap.cause in _OWN
            if not (clue.kind == "warning" and _is_quoted(clue, gap.clues))
            if not (clue.kind == "removed" and clue.peer_name)  # a restart replays old removals
        ]
        signs.sort(key=lambda clue: (_HINTS.index(clue.kind), not (clue.peer or clue.peer_name)))
        shown = {_topic_of(clue) for clue in gap.clues}
        if gap.old_leader and gap.cause not in _UNSTATED:
            shown |= {gap.old_leader, "leader-timeout"}  # it is no news that the others lost the old leader
        if gap.is_routine:
            return
        for clue in signs:
            is_vague = not (clue.peer or clue.peer_name) and clue.kind in {hint.kind for hint in gap.hints}
            if (
                len(gap.hints) < HINTS_MAX
                and _topic_of(clue) not in shown
                and not (is_vague and clue.kind != "warning")
            ):
                gap.hints.append(clue)
                shown.add(_topic_of(clue))

    def _lost_followers(self, gap: LeaderGap, since: int) -> dict[str, Clue]:
        """Returns, by peer, the clue that the old leader had lost the peer well before stepping down.

        Peers that reconnected are left out, and so are clues before the time `since`.
        """
        lost: dict[str, Clue] = {}
        for clue in self.around(LeaderGap(gap.since - 2 * NEAR_NS, gap.since, None, group=gap.group)):
            if clue.host == gap.old_leader and clue.peer and since <= clue.time < gap.since - SAME_TIME_NS:
                if clue.kind == "peer-back":
                    lost.pop(clue.peer, None)
                elif clue.kind in (*CLOSED_KINDS, "peer-timeout"):
                    lost.setdefault(clue.peer, clue)
        return lost

    def _explains(self, clue: Clue, gap: LeaderGap) -> bool:
        """Returns True if the clue can be the root cause of the gap, given its time and its server.

        A problem on a follower can only explain a lost quorum.
        """
        if clue.kind == "removed":
            return (clue.peer or clue.host) == (gap.old_leader or clue.host) and _is_removal_for(clue, gap)
        in_time = _stall_covers(clue, gap.since) if clue.kind == "slow-disk" else clue.time <= gap.until + SAME_TIME_NS
        if clue.kind in ("bad-certificate", "peer-unresolved"):
            total = self._counts.get((clue.host, clue.kind, clue.peer, ""))
            is_chronic = gap.old_leader and gap.new_leader and total and total.first.time < gap.since - CHRONIC_NS
            is_near = gap.cause == "lost-quorum" or gap.old_leader in (None, clue.host, clue.peer or gap.old_leader)
            return in_time and is_near and not is_chronic
        lacks_followers = gap.cause == "lost-quorum" and clue.kind not in ("fatal", "failure")
        return in_time and (gap.old_leader in (None, clue.host) or lacks_followers)

    def around(self, gap: LeaderGap) -> list[Clue]:
        """Returns the clues that are close enough to the gap, in time and by group, to be related to it."""
        middle = bisect_left(self._signs, gap.since, key=lambda clue: clue.time)
        first = bisect_left(self._signs, gap.since - NEAR_NS - self._timeout_ns, key=lambda clue: clue.time)
        end = bisect_right(self._signs, gap.until + STALL_MAX_NS, key=lambda clue: clue.time)
        signs = self._signs[max(first, middle - SCANNED_MAX) : min(end, middle + SCANNED_MAX)]
        if gap.old_leader:
            earlier = bisect_left(self._signs, gap.since - REFUSED_NS, key=lambda clue: clue.time)
            signs = [*_closed_for_good(self._signs[max(earlier, first - SCANNED_MAX) : first], signs, gap), *signs]
        return [clue for clue in signs if clue.group in (None, gap.group) or clue.kind in _OF_ONE_STORE]


def origin_of(op: Op) -> tuple[str, int | None]:
    """Returns the values of `Clue.file` and `Clue.logged` for an op. Older histories have neither."""
    value = as_dict(op.value)
    file, logged = value.get("file"), value.get("logged_ns")
    is_time = type(logged) is int and abs(logged) < LOGGED_MAX_NS
    return file if isinstance(file, str) else "", logged if is_time else None


def reason_in(clue: Clue) -> str:
    """Returns what distinguishes a clue from others of its kind: its line without numbers, or "" if nothing does."""
    return signature_of(clue.line) if clue.kind in REASON_KINDS else ""


def _is_quoted(warning: Clue, clues: list[Clue]) -> bool:
    """Returns True if a clue has the warning's line. A reader may recognize a warning only by the line after it."""
    return any(clue.host == warning.host and clue.line.startswith(warning.line) for clue in clues)


def _topic_of(clue: Clue) -> str:
    """Returns what a clue is about (a peer, a warning or a symptom), so that redundant hints can be dropped."""
    if clue.kind.startswith("peer-") and clue.kind not in ROOTS:
        return clue.peer or clue.peer_name or clue.kind
    return clue.line if clue.kind == "warning" else clue.kind


def _closed_for_good(earlier: list[Clue], near: list[Clue], gap: LeaderGap) -> list[Clue]:
    """Returns the `earlier` clues about connections to the old leader, from servers that were refused."""
    refusals = (clue for clue in [*earlier, *near] if clue.kind == "peer-refused" and clue.time <= gap.since)
    refused = {clue.host for clue in refusals if clue.peer in (gap.old_leader, None)}
    kinds = (*CLOSED_KINDS, "peer-back")
    return [clue for clue in earlier if clue.host in refused and clue.peer == gap.old_leader and clue.kind in kinds]


def _first_clue(reports: GapReports, signs: list[Clue]) -> Clue:
    """Returns the clue that marks the start of the gap.

    This is the earliest clue, unless one that is nearly as early is on the same clock as the end of the gap.
    """
    gap, clues = reports.gap, [_clue_from_state(reports.first)]
    if reports.old and gap.cause in ("crashed", "disconnected") and gap.began_earlier:
        clues += closed_connections(reports, signs)
    first = min(clues, key=lambda clue: clue.time)
    if reports.last is None or not gap.began_earlier:
        return first
    clues += [_clue_from_state(state) for state in reports.departures.values() if state is not reports.last]
    latest = first.time + (gap.until - first.time) // 10
    on_one_clock = (clue for clue in clues if clue.host == reports.last.host and first.time <= clue.time <= latest)
    return min(on_one_clock, key=lambda clue: clue.time, default=first)


def _causes_without_old_leader(gap: LeaderGap, signs: list[Clue]) -> Iterator[tuple[Cause, list[Clue]]]:
    """Yields each possible cause of a gap whose old leader is unknown, with the clues that support it.

    The causes come in order of precedence. A cause that does not apply has no clues.
    """
    during = [clue for clue in signs if clue.time <= gap.until]
    # An operator who asks for a failover during an outage has not caused it.
    requests = [clue for clue in during if clue.kind == "transfer" and clue.time <= gap.since + SAME_TIME_NS]
    yield "transferred", [clue for clue in requests if gap.since - clue.time < NEAR_NS]
    starts = [clue for clue in during if clue.kind == "starting" and clue.time <= gap.since]
    yield "start", starts if gap.new_leader else []
    yield "unresolved", [clue for clue in during if clue.kind == "peer-unresolved"]
    yield "disconnected", [clue for clue in during if clue.kind in CLOSED_KINDS]
    yield "silent", [clue for clue in during if clue.kind == "leader-timeout"]
    yield "silent", [clue for clue in during if clue.kind == "peer-timeout"]
    yield "start", starts
    yield "unreachable", [clue for clue in during if clue.kind == "peer-lost"]


def _causes_for_old_leader(reports: GapReports, signs: list[Clue]) -> Iterator[tuple[Cause, list[Clue]]]:
    """Yields each possible cause of the old leader's loss, with the clues that support it.

    The causes come in order of precedence. A cause that does not apply has no clues.
    """
    gap, after = reports.gap, reports.leaders_next
    own = [clue for clue in signs if clue.host == gap.old_leader and reports.old and clue.time >= reports.old.since]
    stepped_down = after if after and after.is_report and after.time <= gap.since + NEAR_NS else None
    moment = stepped_down.time if stepped_down else gap.since

    def near(*kinds: str, within_ns: int = NEAR_NS) -> list[Clue]:
        return [clue for clue in own if clue.kind in kinds and abs(clue.time - moment) <= within_ns]

    is_forced = stepped_down and near(*STORE_KINDS)  # a program that loses its lease exits
    yield "stopped", [clue for clue in near("down") if clue.time <= gap.since + 3 * SAME_TIME_NS and not is_forced]
    yield "crashed", [_clue_from_state(after)] if after and after.role == "starting" else []
    yield "transferred", near("transfer", within_ns=3 * SAME_TIME_NS)
    yield "paused", [clue for clue in own if clue.kind in ("stall", "slow-disk") and _stall_covers(clue, gap.since)]
    yield "paused", _silent_until_lock_was_gone(own, gap)
    yield "refused", near("store-denied")
    refusals = [clue for clue in near("store-lost") if failure_kind(clue.line) in _NOT_SLOW]
    yield "store-slow", [] if refusals else near("store-slow")  # the last request always runs out of time
    yield "store-error", near("store-error")
    yield "store-lost", near("store-lost")
    yield "lock-lost", near("lock-lost")
    yield "lost-quorum", [clue for clue in near("lost-quorum") if clue.time <= gap.until + 2 * SAME_TIME_NS]
    yield (
        "lost-quorum",
        [_clue_from_state(reports.first)]
        if reports.first.host != gap.old_leader and not reports.first.is_report
        else [],
    )
    if after and not gap.began_earlier:
        yield "deposed" if after.deposed_by else "resigned", [*near("renewal-timeout"), _clue_from_state(after)]
    during = [clue for clue in signs if clue.time <= min(gap.until, gap.since + NEAR_NS) + SAME_TIME_NS]
    about_it = [clue for clue in during if clue.peer in (gap.old_leader, None) and clue.host != gap.old_leader]
    timeouts = [clue for clue in about_it if clue.kind in ("leader-timeout", "peer-timeout")]
    closed = closed_connections(reports, during)
    yield "disconnected", closed if closed and not (timeouts and timeouts[0].time <= closed[0].time) else []
    yield "unresolved", [clue for clue in about_it if clue.kind == "peer-unresolved"]
    yield "silent", timeouts
    yield "unreachable", [clue for clue in about_it if clue.kind == "peer-lost"]
    yield "lost-quorum", near("lost-quorum")


def _silent_until_lock_was_gone(own: list[Clue], gap: LeaderGap) -> list[Clue]:
    """Returns the old leader's silence and the line that proves it was a stall, or no clues.

    The proof is the lock service's answer that the lock is gone. A failed renewal also counts, unless the lock service
    itself had a problem.
    """
    for silence in own:
        if silence.kind != "silence" or silence.duration_s is None:
            continue
        if not silence.time - round(silence.duration_s * 1e9) <= gap.since <= silence.time + NEAR_NS:
            continue
        afterward = [clue for clue in own if 0 <= clue.time - silence.time <= NEAR_NS]
        proofs = [clue for clue in afterward if clue.kind == "lock-lost"]
        if not any(clue.kind in STORE_KINDS for clue in afterward):
            proofs += [clue for clue in afterward if clue.kind == "resigns"]
        if proofs:
            return [silence, proofs[0]]
    return []


def closed_connections(reports: GapReports, signs: list[Clue]) -> list[Clue]:
    """Returns the clues that connections to the old leader were closed or refused as the gap began.

    Connections that were restored before the gap are left out.
    """
    clues: list[Clue] = []
    for clue in signs:
        if clue.time > reports.gap.since + SAME_TIME_NS or (reports.old and clue.time < reports.old.since):
            continue
        if clue.peer == reports.gap.old_leader and clue.kind in CLOSED_KINDS:
            clues.append(clue)
        elif clue.peer == reports.gap.old_leader and clue.kind == "peer-back" and clue.time < reports.gap.since:
            clues = [other for other in clues if other.host != clue.host]
    return clues


def _is_removal_for(clue: Clue, gap: LeaderGap) -> bool:
    """Returns True if a member removal names a known server, and is early enough to have caused the gap.

    A later removal may be the next leader cleaning up a dead member.
    """
    return not clue.peer_name and clue.time <= gap.until + (SAME_TIME_NS if clue.host == gap.old_leader else -1)


def _stall_covers(stall: Clue, time: int) -> bool:
    """Returns True if the stall was in progress at about this time, and was long enough to cause an election."""
    if stall.duration_s is None:
        return abs(stall.time - time) <= NEAR_NS
    began = stall.time - round(stall.duration_s * 1e9)
    return stall.duration_s >= STALL_MIN_S and began - SAME_TIME_NS <= time <= stall.time + 2 * SAME_TIME_NS


def _clue_from_state(state: ServerTransition) -> Clue:
    """Converts a server's state transition to a clue."""
    return Clue(state.host, state.time, state.op, state.role, _quotable_line(state.reason) if state.is_report else "")


def _quotable_line(text: object) -> str:
    """Returns a log line for quoting: shortened, and without its timestamp and level. Returns "" for a non-string."""
    if not isinstance(text, str):
        return ""
    record = parse_record(text)
    message = ": ".join(filter(None, [record.message, details(record.fields)]))
    return shorten(message if record.time and message else text, LINE_MAX)
