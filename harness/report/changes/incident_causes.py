"""Why there was no leader, as imported logs give it.  Logs do not name faults, so a cause is what the servers saw.

The cause of a gap is the first of these that fits:

    stopped        the leader logged its shutdown
    crashed        the next thing in its log is a start, so it may also have been killed
    transferred    it handed the lead over
    paused         it logged a stall that covers the gap's beginning, or its log is silent until it finds its lock gone
    refused        the store that holds its lease denied it access
    store-slow     that store did not answer in time
    store-error    that store answered with an error
    store-lost     it could not reach that store
    lock-lost      that store answered that the lock was gone, and no line says why
    lost-quorum    it stepped down for lack of followers, or too many of them were down
    deposed        it stepped down for another server's higher epoch, before the gap
    resigned       it stepped down for another reason
    disconnected   the others' connections to it were closed or refused
    unresolved     they could not resolve a name
    silent         they heard nothing from it in time
    unreachable    they lost contact with it, and do not say how

These say how a leader fell.  If a line says why, such as "No space left on device", that is the cause (`ROOTS`).
Any other trouble near the gap's beginning is a hint, which is shown and decides nothing.

If the logs begin after the last election, the first gap has lost the server that logged what only a leader logs, or
else the one on which the others timed out, or else the only one that they had just lost.  A gap with no leader before
it has the cause `start` if a server had just started.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field

from msgspec.structs import replace

from onethrone.checker.history import Op
from onethrone.harness.common.transitions import Transition
from onethrone.harness.report.changes.incident_file import Clue, Gap, Leader, SymptomCount
from onethrone.harness.report.changes.record import Cause
from onethrone.harness.report.formatting import as_dict
from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.harness.systems.logs.log_formats import CLOSED_KINDS, NAMING_KINDS, PRIMARY_KINDS, STORE_KINDS
from onethrone.harness.systems.logs.log_layout import text_field
from onethrone.harness.systems.logs.log_parsing import failure_kind, shorten

NEAR_NS = 10_000_000_000
"""A sign this close to a gap may explain it."""
REFUSED_NS = 60_000_000_000
"""A closed connection to the leader may be this early, if new ones are refused.  NATS takes over 10 s to give up."""
TIMEOUT_MAX_NS = 15_000_000_000
"""How long a failure of the leader may go unnoticed, unless a line says.  No system's default timeout is longer."""
SAME_TIME_NS = 1_000_000_000
ROUTINE_NS = 30_000_000_000
"""A start or a shutdown of the cluster that takes longer is an incident."""
STALL_MIN_S = 0.5
"""A shorter stall explains no election."""
STALL_MAX_NS = 600_000_000_000
"""How long after a gap we look for the report of a stall."""
SIGNS_MAX = 50_000
"""Maximum number of symptoms, starts and stops that are kept to explain gaps."""
SCANNED_MAX = 500
"""Maximum number of them that are read for one gap, on either side of its beginning."""
COUNTS_MAX = 1_000
CLUES_MAX = 3
HINTS_MAX = 2
LINE_MAX = 300
CHRONIC_NS = 60_000_000_000
"""A leader that has led for this long beside bad names or certificates does not fall to them."""

_NOT_SLOW = ("peer-refused", "peer-unresolved", "bad-certificate")
_OF_ONE_STORE = ("store-slow", "store-error", "store-lost")
"""The symptoms that are about all leases of a server, whichever they name."""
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
"""By symptom, the most telling first: the cause that it shows, and the ways to fall that it can explain."""
_HINTS = [*ROOTS, "stall", *STORE_KINDS, "transfer", "peer-suspected", "pre-vote-failed"]
_HINTS += [*CLOSED_KINDS, "peer-timeout", "peer-lost", "leader-timeout", "warning"]
"""The symptoms that may be hints, the most telling first."""


@dataclass
class GapReports:
    """A gap, with the transitions that explain it."""

    gap: Gap
    first: Transition
    """The transition with which it began."""
    old: Leader | None
    leaders_next: Transition | None
    """The first transition in which the old leader no longer led, however late."""
    down: list[str]
    earliest: int = -1
    """The end of the gap before, to which all signs until then belong."""
    last: Transition | None = None
    """The transition with which it ended."""
    departures: dict[str, Transition] = field(default_factory=dict)
    """By server, its first transition without a leader."""
    campaigned: dict[str, int] = field(default_factory=dict)
    """By server, the highest epoch in which it has asked for votes."""
    is_blind: bool = False
    """Whether a server that would not have logged a leader waited in it, or ended it."""
    attempts: Counter[str] = field(default_factory=Counter)
    last_attempts: dict[str, int] = field(default_factory=dict)
    """By server, when its last election began."""
    latest: dict[str, Transition] = field(default_factory=dict)
    """By server, its last transition without a leader."""
    fall: Cause = "unknown"
    """How the old leader fell, where the gap's cause says why."""
    has_silence: bool = False
    """Whether a server logged nothing for longer than one without a leader would."""
    claims: dict[str, int] = field(default_factory=dict)
    """By server, when it first said that the next leader leads."""

    def note(self, before: Transition | None, state: Transition) -> None:
        """Records a server's transition during the gap."""
        if state.host not in self.departures:
            self.departures[state.host] = state
            self.gap.seen_by.append(state.host)
        won = state.role == "LEADING" and state.phase is not None and (before is None or before.role != "LEADING")
        known = max(self.campaigned.get(state.host, 0), (self.old and self.old.epoch) or 0)
        campaigns = (state.candidate_epoch or 0) > known
        self.campaigned[state.host] = max(known, state.candidate_epoch or 0)
        self.attempts[state.host] += won or campaigns
        self.latest[state.host] = state
        if state.role == "LOOKING":
            self.last_attempts[state.host] = state.time


class Signs:
    """The symptoms, starts and stops of a history.  Feed it in the order of time."""

    def __init__(self) -> None:
        self._signs: list[Clue] = []
        self._counts: dict[tuple[str, str, str | None], SymptomCount] = {}
        self._timeout_ns = 0
        """How long servers wait for a silent leader, if a line says so."""
        self._first: dict[str, Transition] = {}
        """By server, its first transition in which it did not lead."""
        self.led_before: set[str] = set()
        """The servers that have logged what only a leader logs, before any line about their election."""

    def feed(self, op: Op) -> None:
        """Keeps the op if it is a symptom."""
        if op.f != "symptom":
            return
        value = as_dict(op.value)
        peer, duration_s, count = value.get("peer"), value.get("duration_s"), value.get("count")
        clue = Clue(str(op.process), op.time, op.index, str(value.get("kind")), _line(value.get("line")))
        clue.peer = peer if isinstance(peer, str) else None
        clue.duration_s = duration_s if isinstance(duration_s, int | float) and 0 <= duration_s < 1e9 else None
        clue.group = group if isinstance(group := value.get("group"), str) else None
        clue.longest_s = most if isinstance(most := value.get("longest_s"), int | float) and 0 <= most < 1e9 else None
        clue.peer_name = name if isinstance(name := value.get("peer_name"), str) else None
        if clue.kind in PRIMARY_KINDS and clue.peer_name:
            clue.peer_name = clue.peer_name.replace(" ", ":")
        self._keep(clue)
        if clue.kind == "led-before" and (clue.peer or clue.peer_name):
            return  # a follower has only named its old leader
        self.led_before |= {clue.host} if clue.kind == "led-before" else set()
        if clue.kind == "leader-timeout" and clue.duration_s:
            self._timeout_ns = round(clue.duration_s * 1e9)
        key = (clue.host, clue.kind, clue.peer_name if clue.kind in PRIMARY_KINDS else clue.peer)
        if clue.kind not in (*NAMING_KINDS, "warning") and (key in self._counts or len(self._counts) < COUNTS_MAX):
            total = self._counts.setdefault(key, SymptomCount(clue, op.time, 0))
            total.last_time = op.time
            if (clue.duration_s or 0) > (total.first.duration_s or 0):
                total.first = replace(total.first, duration_s=clue.duration_s)
            total.count += count if type(count) is int and count > 0 else 1

    def enter(self, state: Transition) -> None:
        """Keeps the transition if it is a start or a stop."""
        if state.role != "LEADING":
            self._first.setdefault(state.host, state)
        if not state.is_report:
            self._keep(_clue(state))

    def _keep(self, clue: Clue) -> None:
        if len(self._signs) < SIGNS_MAX:
            self._signs.append(clue)

    def __iter__(self) -> Iterator[Clue]:
        return iter(self._signs)

    def counts(self) -> list[SymptomCount]:
        """The symptoms, by their first occurrence."""
        return list(self._counts.values())

    def find_old_leader(
        self, reports: GapReports, leaders: list[Leader], are_many: Callable[[list[str]], bool]
    ) -> None:
        """Fills in whom a gap has lost, if that server was elected before the logs begin and a sign names it.

        `are_many` says whether a leader has no quorum without these servers.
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
        hosts += [gap.old_leader] if gap.old_leader else self.vanished(gap)
        if not hosts:
            return
        gap.old_leader, after = hosts[0], self._first.get(hosts[0])
        reports.old, reports.leaders_next = (
            Leader(hosts[0], None, since, None, reports.first.op, hosts[0], gap.group),
            after,
        )
        if after and after.role != "starting" and gap.since - NEAR_NS <= after.time <= gap.until:
            if not are_many([host for host, left in reports.departures.items() if left.time < after.time]):
                reports.first, gap.since, gap.began_earlier = after, after.time, False
                reports.attempts.clear()  # some of them were made while it still led
        elif after and after.time < gap.since:
            reports.leaders_next = None
        elif gap.new_leader == gap.old_leader and gap.ended_earlier and not are_many(gap.seen_by):
            gap.is_same_leadership = gap.is_partial = True
            gap.ended_earlier = False

    def vanished(self, gap: Gap) -> list[str]:
        """The server that the others lost as the gap began, if there is only one, and it may have led until then."""
        signs = [clue for clue in self.around(gap) if clue.time <= min(gap.until, gap.since + SAME_TIME_NS)]
        lost = {c.peer for c in signs if c.peer and c.kind in ("peer-closed", "peer-lost") and c.host in gap.seen_by}
        if len(lost) != 1 or any(clue.kind == "starting" and clue.time <= gap.since for clue in signs):
            return []
        first = self._first.get(host := lost.pop())
        return [] if host == gap.new_leader or (first and first.is_report and first.time < gap.since) else [host]

    def explain(self, reports: GapReports) -> None:
        """Fills in the gap's cause and its uncertainty.  A closed connection may date it back."""
        gap, signs = reports.gap, self.around(reports.gap)
        causes = _of_old_leader(reports, signs) if reports.old else _without_old_leader(gap, signs)
        gap.cause, clues = next(((cause, clues) for cause, clues in causes if clues), ("unknown", []))
        began = _beginning(reports, signs)
        gap.since = min(max(began.time, reports.earliest, reports.old.since if reports.old else 0), gap.until)
        if reports.old and not gap.is_same_leadership:
            reports.old.until = gap.since
        stops = [clue for clue in signs if clue.kind == "down" and gap.since - SAME_TIME_NS <= clue.time <= gap.until]
        is_ordinary = gap.cause == "start" if gap.new_leader else bool(stops)
        gap.is_routine = is_ordinary and gap.length_ns < ROUTINE_NS
        gap.clues = list({clue.op: clue for clue in [*clues[: CLUES_MAX - 1], began]}.values())
        gap.down = sorted(host for host in reports.down if host != gap.old_leader)
        gap.failed_elections = max(
            (count - (host == gap.new_leader) for host, count in reports.attempts.items() if count > 1), default=0
        )
        gap.clocks = list(dict.fromkeys([began.host, reports.last.host if reports.last else began.host]))
        if reports.last and len(gap.clocks) > 1:
            gap.error_ns = reports.first.time_error + reports.last.time_error

    def last_refusal(self, leader: Leader, alive: int) -> Clue | None:
        """The first sign that the leader's process is gone, if that is the last news of it since `alive`."""
        first = None
        for clue in self._signs[-SCANNED_MAX:]:
            if clue.peer == leader.host and clue.time >= alive and clue.host in leader.followers:
                first = (first or clue) if clue.kind in CLOSED_KINDS else None if clue.kind == "peer-back" else first
        later = (clue for clue in self._signs[-SCANNED_MAX:] if first and clue.time >= first.time)
        return first if any(c.kind == "peer-refused" and c.peer in (leader.host, None) for c in later) else None

    def last_of(self, kind: str, since: int, hosts: Collection[str]) -> Clue | None:
        """The first of the last series of such signs that these servers have logged since then."""
        first = None
        for clue in reversed(self._signs[-SCANNED_MAX:]):
            if clue.kind == kind and clue.time >= since and clue.host in hosts:
                first = clue if first is None or first.time - clue.time <= CHRONIC_NS else first
        return first

    def removal(self, leader: Leader) -> Clue | None:
        """The first line in which a leader says that it is no longer a member."""
        own = (c for c in self._signs[-SCANNED_MAX:] if c.host == leader.host and c.time >= leader.since)
        return next((c for c in own if c.kind == "removed" and (c.peer or c.peer_name) in (None, c.host)), None)

    def gone(self, gap: Gap) -> set[str]:
        """The servers whose connections were closed or refused as a gap began, and stayed so until its end."""
        hosts: set[str] = set()
        for clue in self.around(gap):
            if clue.peer and clue.kind in CLOSED_KINDS and clue.time <= min(gap.until, gap.since + SAME_TIME_NS):
                hosts.add(clue.peer)
            elif clue.kind == "peer-back" and clue.time < gap.until - SAME_TIME_NS:
                hosts.discard(clue.peer or "")
        return hosts - {gap.new_leader}

    def find_root(self, reports: GapReports, are_many: Callable[[list[str]], bool]) -> None:
        """Replaces the way in which a leader fell with the reason, if a line gives one."""
        gap, after = reports.gap, reports.leaders_next
        gap.kept_running = bool(after and after.is_report)
        since = reports.old.since if reports.old else 0
        if gap.cause == "resigned" and are_many(list(lost := self._lost_followers(gap, since))):
            gap.cause, gap.clues = "lost-quorum", [*lost.values(), *gap.clues][:CLUES_MAX]
        ended = after.alive_at if after and after.role == "starting" else None  # a start may come hours after a crash
        last_words = self.around(Gap(ended, ended, None, group=gap.group)) if ended else []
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

    def add_hints(self, gap: Gap) -> None:
        """Adds the troubles that the gap's clues leave out.  Gossip may be slower than the election."""
        end = min(gap.until, gap.since + NEAR_NS)
        ends = {"peer-suspected": end + NEAR_NS, "warning": gap.until, "pre-vote-failed": gap.until}
        signs = [
            clue
            for clue in self.around(Gap(gap.since - 2 * NEAR_NS, end, None, group=gap.group))
            if clue.kind in _HINTS and clue.time <= ends.get(clue.kind, end)
            if clue.kind != "warning" or gap.cause in _OWN
            if not (clue.kind == "removed" and clue.peer_name)  # a start replays old ones
        ]
        signs.sort(key=lambda clue: (_HINTS.index(clue.kind), not (clue.peer or clue.peer_name)))
        shown = {_subject(clue) for clue in gap.clues}
        if gap.old_leader and gap.cause not in _UNSTATED:
            shown |= {gap.old_leader, "leader-timeout"}  # of course the others lost it
        for clue in [] if gap.is_routine else signs:
            is_vague = not (clue.peer or clue.peer_name) and clue.kind in {hint.kind for hint in gap.hints}
            if len(gap.hints) < HINTS_MAX and _subject(clue) not in shown and not (is_vague and clue.kind != "warning"):
                gap.hints.append(clue)
                shown.add(_subject(clue))

    def _lost_followers(self, gap: Gap, since: int) -> dict[str, Clue]:
        """The peers that the old leader had lost, and not regained, well before it stepped down."""
        lost: dict[str, Clue] = {}
        for clue in self.around(Gap(gap.since - 2 * NEAR_NS, gap.since, None, group=gap.group)):
            if clue.host == gap.old_leader and clue.peer and since <= clue.time < gap.since - SAME_TIME_NS:
                if clue.kind == "peer-back":
                    lost.pop(clue.peer, None)
                elif clue.kind in (*CLOSED_KINDS, "peer-timeout"):
                    lost.setdefault(clue.peer, clue)
        return lost

    def _explains(self, clue: Clue, gap: Gap) -> bool:
        """A follower's trouble explains only a lack of followers."""
        if clue.kind == "removed":
            return (clue.peer or clue.host) == (gap.old_leader or clue.host) and _is_removal_for(clue, gap)
        in_time = _covers(clue, gap.since) if clue.kind == "slow-disk" else clue.time <= gap.until + SAME_TIME_NS
        if clue.kind in ("bad-certificate", "peer-unresolved"):
            total = self._counts.get((clue.host, clue.kind, clue.peer))
            is_chronic = gap.old_leader and gap.new_leader and total and total.first.time < gap.since - CHRONIC_NS
            is_near = gap.cause == "lost-quorum" or gap.old_leader in (None, clue.host, clue.peer or gap.old_leader)
            return in_time and is_near and not is_chronic
        lacks_followers = gap.cause == "lost-quorum" and clue.kind not in ("fatal", "failure")
        return in_time and (gap.old_leader in (None, clue.host) or lacks_followers)

    def around(self, gap: Gap) -> list[Clue]:
        """The signs that may be about a gap."""
        middle = bisect_left(self._signs, gap.since, key=lambda clue: clue.time)
        first = bisect_left(self._signs, gap.since - NEAR_NS - self._timeout_ns, key=lambda clue: clue.time)
        end = bisect_right(self._signs, gap.until + STALL_MAX_NS, key=lambda clue: clue.time)
        signs = self._signs[max(first, middle - SCANNED_MAX) : min(end, middle + SCANNED_MAX)]
        if gap.old_leader:
            earlier = bisect_left(self._signs, gap.since - REFUSED_NS, key=lambda clue: clue.time)
            signs = [*_closed_for_good(self._signs[max(earlier, first - SCANNED_MAX) : first], signs, gap), *signs]
        return [clue for clue in signs if clue.group in (None, gap.group) or clue.kind in _OF_ONE_STORE]


def _subject(clue: Clue) -> str:
    """What a clue is about.  A second clue with the same subject adds little."""
    if clue.kind.startswith("peer-") and clue.kind not in ROOTS:
        return clue.peer or clue.peer_name or clue.kind
    return clue.line if clue.kind == "warning" else clue.kind


def _closed_for_good(earlier: list[Clue], near: list[Clue], gap: Gap) -> list[Clue]:
    """Of the earlier signs, those on connections to the old leader, if their server was then refused."""
    refusals = (clue for clue in [*earlier, *near] if clue.kind == "peer-refused" and clue.time <= gap.since)
    refused = {clue.host for clue in refusals if clue.peer in (gap.old_leader, None)}
    kinds = (*CLOSED_KINDS, "peer-back")
    return [clue for clue in earlier if clue.host in refused and clue.peer == gap.old_leader and clue.kind in kinds]


def _beginning(reports: GapReports, signs: list[Clue]) -> Clue:
    """The first sign of a gap.  One that is nearly as early, and on the clock of the gap's end, is better."""
    gap, clues = reports.gap, [_clue(reports.first)]
    if reports.old and gap.cause in ("crashed", "disconnected") and gap.began_earlier:
        clues += closed_connections(reports, signs)
    first = min(clues, key=lambda clue: clue.time)
    if reports.last is None or not gap.began_earlier:
        return first
    clues += [_clue(state) for state in reports.departures.values() if state is not reports.last]
    latest = first.time + (gap.until - first.time) // 10
    on_one_clock = (clue for clue in clues if clue.host == reports.last.host and first.time <= clue.time <= latest)
    return min(on_one_clock, key=lambda clue: clue.time, default=first)


def _without_old_leader(gap: Gap, signs: list[Clue]) -> Iterator[tuple[Cause, list[Clue]]]:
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


def _of_old_leader(reports: GapReports, signs: list[Clue]) -> Iterator[tuple[Cause, list[Clue]]]:
    """Each cause in its order, with the clues for it; there are none if it does not fit."""
    gap, after = reports.gap, reports.leaders_next
    own = [clue for clue in signs if clue.host == gap.old_leader and reports.old and clue.time >= reports.old.since]
    stepped_down = after if after and after.is_report and after.time <= gap.since + NEAR_NS else None
    moment = stepped_down.time if stepped_down else gap.since

    def near(*kinds: str, within_ns: int = NEAR_NS) -> list[Clue]:
        return [clue for clue in own if clue.kind in kinds and abs(clue.time - moment) <= within_ns]

    is_forced = stepped_down and near(*STORE_KINDS)  # a program that loses its lease exits
    yield "stopped", [clue for clue in near("down") if clue.time <= gap.since + 3 * SAME_TIME_NS and not is_forced]
    yield "crashed", [_clue(after)] if after and after.role == "starting" else []
    yield "transferred", near("transfer", within_ns=3 * SAME_TIME_NS)
    yield "paused", [clue for clue in own if clue.kind in ("stall", "slow-disk") and _covers(clue, gap.since)]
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
        [_clue(reports.first)] if reports.first.host != gap.old_leader and not reports.first.is_report else [],
    )
    if after and not gap.began_earlier:
        yield "deposed" if after.deposed_by else "resigned", [_clue(after)]
    during = [clue for clue in signs if clue.time <= min(gap.until, gap.since + NEAR_NS) + SAME_TIME_NS]
    about_it = [clue for clue in during if clue.peer in (gap.old_leader, None) and clue.host != gap.old_leader]
    timeouts = [clue for clue in about_it if clue.kind in ("leader-timeout", "peer-timeout")]
    closed = closed_connections(reports, during)
    yield "disconnected", closed if closed and not (timeouts and timeouts[0].time <= closed[0].time) else []
    yield "unresolved", [clue for clue in about_it if clue.kind == "peer-unresolved"]
    yield "silent", timeouts
    yield "unreachable", [clue for clue in about_it if clue.kind == "peer-lost"]
    yield "lost-quorum", near("lost-quorum")


def _silent_until_lock_was_gone(own: list[Clue], gap: Gap) -> list[Clue]:
    """The old leader's silence and the line that makes it a stall, or nothing.

    That line is the store's answer that the lock is gone.  A failed renewal will do, unless the store failed too.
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
    """The connections to the old leader that were closed or refused by the gap's beginning, and stayed so."""
    clues: list[Clue] = []
    for clue in signs:
        if clue.time > reports.gap.since + SAME_TIME_NS or (reports.old and clue.time < reports.old.since):
            continue
        if clue.peer == reports.gap.old_leader and clue.kind in CLOSED_KINDS:
            clues.append(clue)
        elif clue.peer == reports.gap.old_leader and clue.kind == "peer-back" and clue.time < reports.gap.since:
            clues = [other for other in clues if other.host != clue.host]
    return clues


def _is_removal_for(clue: Clue, gap: Gap) -> bool:
    """The next leader may remove a dead one.  And a line about an unknown server is about nobody here."""
    return not clue.peer_name and clue.time <= gap.until + (SAME_TIME_NS if clue.host == gap.old_leader else -1)


def _covers(stall: Clue, time: int) -> bool:
    if stall.duration_s is None:
        return abs(stall.time - time) <= NEAR_NS
    began = stall.time - round(stall.duration_s * 1e9)
    return stall.duration_s >= STALL_MIN_S and began - SAME_TIME_NS <= time <= stall.time + 2 * SAME_TIME_NS


def _clue(state: Transition) -> Clue:
    return Clue(state.host, state.time, state.op, state.role, _line(state.reason) if state.is_report else "")


def _line(text: object) -> str:
    """A quoted line, without its time and its level."""
    if not isinstance(text, str):
        return ""
    record = parse_record(text)
    message = ": ".join(filter(None, [record.message, text_field(record.fields, ("error", "err"))]))
    return shorten(message if record.time and message else text, LINE_MAX)
