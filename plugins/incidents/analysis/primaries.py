"""Finds the outages of a primary that other servers watch, as Redis Sentinels do.

The elections among the watchers themselves are left out. The primary has no log here, only an address. Each watcher's
symptoms describe an outage on that watcher's clock:

    primary-down   primary-confirmed   failover-failed ...   failover, or primary-back
         |<---------------------------- gap ------------------------>|

The rules:

1.  A watcher reports a primary as down only after a timeout, which no log states. So the gap began earlier.
2.  A single watcher may be isolated. The gap is partial until other watchers confirm it. If they confirm it much
    later, the gap begins with the confirmation.
3.  Several watchers report the same outage, and some learn of the new primary late. The earliest end counts.
4.  Only the elected watcher sees the promotion. For the other watchers, the gap ended earlier than they logged.
5.  An outage without an end lasts until its watcher's last symptom. A watcher that restarts forgets the outage.
6.  An address that was configured, never answered, and was then replaced is a placeholder. It was never the primary.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass

from onethrone.plugins.incidents.analysis.causes import SAME_TIME_NS
from onethrone.plugins.incidents.analysis.summary_file import Clue, Incident, Leader, LeaderGap
from onethrone.plugins.incidents.log_formats import PRIMARY_KINDS

CONFIRM_NS = 10_000_000_000
"""Watchers confirm the failure of a primary within this time of each other."""
LOOKUP_NS = 30_000_000_000
"""A failed lookup of its name explains the loss of a primary for this long, which is Sentinel's default timeout."""
SILENT_NS = 65_000_000_000
"""If a watcher does not report a new address as down within this time, it has answered."""
COMPARED_MAX = 100
"""Maximum number of earlier gaps with which an outage is compared."""
UNNAMED = "a primary"


@dataclass
class _Watch:
    """What one server knows about one group's primary."""

    primary: str | None = None
    replaced: str | None = None
    """The previous primary, which the watcher still names until the failover is complete."""
    alive_at: int | None = None
    outage: LeaderGap | None = None
    request: Clue | None = None


def summarize_primaries(incident: Incident, signs: Iterable[Clue]) -> None:
    """Replaces the incident's leaders and gaps with those of the watched primaries.

    If no clue is about a primary, the leaders stay and the incident has no gaps. Also sets `incident.placeholders`.
    """
    outages, placeholders = _Outages(incident.leaders), _placeholders(signs)
    for clue in signs:
        if (clue.group, clue.peer_name) not in placeholders and clue.kind != "primary-seen":
            outages.feed(clue)
    incident.placeholders = sorted({str(address) for _, address in placeholders})
    incident.gaps = []
    if not (outages.gaps or outages.first):
        return
    incident.leaders, incident.is_about_primaries = list(outages.first.values()), True
    current = dict(outages.first)
    for gap in sorted(outages.gaps, key=lambda gap: (gap.new_leader is None, gap.until)):
        if not _merge_into_known(gap, incident.gaps):
            incident.gaps.append(gap)
    for gap in incident.gaps:
        _set_length_and_cause(gap, outages.lookups[(gap.old_leader or "").rpartition(":")[0]])
        if gap.is_same_leadership or (gap.is_partial and not gap.new_leader):
            continue
        if old := current.pop(gap.group, None):
            old.until = max(old.since, gap.since)
        if gap.new_leader:
            leader = Leader(gap.new_leader, None, gap.until, None, gap.new_op or 0, gap.seen_by[0], gap.group)
            incident.leaders.append(current.setdefault(gap.group, leader))
    incident.leaders = sorted((own for own in incident.leaders if own.until != own.since), key=lambda own: own.since)


def _placeholders(signs: Iterable[Clue]) -> set[tuple[str | None, str | None]]:
    """Returns the (group, address) of each configured primary that never answered and was replaced."""
    replaced, answered = set(), set()
    settings: dict[tuple[str, str | None], tuple[Clue, bool]] = {}  # with whether that address has been found down
    for clue in (clue for clue in signs if clue.kind in PRIMARY_KINDS):
        watch = (clue.host, clue.group)
        setting, is_down = settings.get(watch, (None, False))
        if setting is None and clue.kind != "primary-set":  # it was configured before the log begins
            answered.add((clue.group, clue.peer_name))
        elif setting and (clue.kind == "failover" or (not is_down and clue.time - setting.time > SILENT_NS)):
            answered.add((clue.group, setting.peer_name))
        if clue.kind in ("primary-seen", "primary-back", "failover"):
            answered.add((clue.group, clue.peer_name))
        elif clue.kind == "primary-set":
            if setting and setting.peer_name != clue.peer_name:
                replaced.add((clue.group, setting.peer_name))
            settings[watch] = clue, False
        elif setting and clue.kind == "primary-down":
            settings[watch] = setting, True
    return replaced - answered


def _set_length_and_cause(gap: LeaderGap, lookups: list[Clue]) -> None:
    """Sets the length of a gap, and changes its cause to "unresolved" if a DNS lookup failed at that time."""
    gap.figure_ns = gap.length_ns or None
    if gap.is_partial or not gap.ended_earlier:
        gap.at_least_ns = 0 if gap.is_partial else gap.length_ns
    for clue in lookups:
        if gap.cause == "silent" and gap.since - LOOKUP_NS <= clue.time <= gap.since + CONFIRM_NS:
            gap.cause, gap.clues = "unresolved", [clue, *gap.clues]


def _merge_into_known(gap: LeaderGap, known: list[LeaderGap]) -> bool:
    """Merges the gap into another watcher's report of the same outage in `known`. Returns True if it did.

    If the gap ended in a failover and the other report did not, removes the other report and returns False.
    """
    others = [other for other in known[-COMPARED_MAX:] if other.group == gap.group]
    is_failover = gap.new_op is not None
    same = [other for other in others if gap.since <= other.until and other.old_leader == gap.old_leader]
    same = [other for other in same if gap.seen_by[0] not in other.seen_by]
    for last in [other for other in others if other.new_op is not None][-1:]:
        is_late_report = (gap.new_leader == last.new_leader) if is_failover else (gap.old_leader == last.old_leader)
        if is_late_report:
            same = [last]
    for other in same[:1]:
        if is_failover and other.new_op is None:
            known.remove(other)  # the old primary came back, but the failover went on
            return False
        is_better = not gap.is_partial and gap.since < other.since - SAME_TIME_NS and gap.new_leader == other.new_leader
        if is_better and gap.until <= other.until + SAME_TIME_NS:
            other.since, other.clues, other.at_least_ns = gap.since, gap.clues, gap.at_least_ns
        other.seen_by = list(dict.fromkeys([*other.seen_by, *gap.seen_by]))
        other.is_partial &= gap.is_partial
        other.failed_elections += gap.failed_elections
    return bool(same)


class _Outages:
    """Collects the outages that each watcher saw. `elected` lists the watchers that were elected for a failover."""

    def __init__(self, elected: list[Leader]) -> None:
        self.gaps: list[LeaderGap] = []
        self.first: dict[str | None, Leader] = {}
        """By group, the primary that the logs begin with."""
        self.lookups: defaultdict[str | None, list[Clue]] = defaultdict(list)
        """By name, the failures to resolve it."""
        self._elected = elected
        self._watches: defaultdict[str, defaultdict[str | None, _Watch]] = defaultdict(lambda: defaultdict(_Watch))

    def feed(self, clue: Clue) -> None:
        """Processes the next clue, which may open, extend or close an outage of the watcher that logged it."""
        for watch in self._watches[clue.host].values():
            if (gap := watch.outage) is None:
                continue
            if clue.kind == "starting":
                gap.fades_out, watch.outage = True, None
            elif clue.group in (None, gap.group):
                gap.until = clue.time
        if clue.kind == "peer-unresolved":
            self.lookups[clue.peer_name or clue.peer].append(clue)
        elif clue.kind == "transfer" and not clue.peer_name:  # a line that names the replica is not the request
            self._watches[clue.host][clue.group].request = clue
        elif clue.kind in PRIMARY_KINDS:
            self._follow(self._watches[clue.host][clue.group], clue, clue.peer_name or UNNAMED)

    def _follow(self, watch: _Watch, clue: Clue, address: str) -> None:
        """Updates a watcher's view with a clue about the primary at `address`."""
        if watch.primary is None and clue.kind != "failover":
            watch.primary = address
            self.first.setdefault(clue.group, Leader(address, None, clue.time, None, clue.op, clue.host, clue.group))
        if (clue.kind, address) == ("failover", UNNAMED):  # the histories of earlier versions have no addresses
            self._replace(watch, clue, "another primary")
            watch.primary = UNNAMED
        elif address != watch.primary and (clue.kind == "failover" or address != watch.replaced):
            self._replace(watch, clue, address)  # an operator may also tell a server to watch another primary
        elif clue.kind == "failover":
            watch.replaced = None
        if clue.kind == "failover-failed" and not watch.outage:
            watch.request = None  # an operator may have asked for it, so it does not show that the primary was down
        elif clue.kind in ("primary-down", "primary-confirmed", "failover-failed") and address == watch.primary:
            gap = self._outage(watch, clue)
            if clue.kind == "primary-confirmed" and gap.is_partial and clue.time - gap.since > CONFIRM_NS:
                gap.since, gap.clues = clue.time, [clue]
            gap.is_partial &= clue.kind == "primary-down"
            if clue.kind == "failover-failed":
                gap.failed_elections += 1
            gap.at_least_ns = gap.length_ns
        elif clue.kind == "primary-back" and (back := watch.outage):
            back.new_leader, back.is_same_leadership = back.old_leader, True
            self._close(watch, back)

    def _outage(self, watch: _Watch, clue: Clue) -> LeaderGap:
        """Returns the watcher's open outage. If there is none, opens one that begins with this clue."""
        if watch.outage is None:
            gap = watch.outage = LeaderGap(clue.time, clue.time, watch.primary or UNNAMED, group=clue.group)
            gap.clues, gap.clocks, gap.seen_by, gap.at_least_ns = [clue], [clue.host], [clue.host], 0
            gap.began_earlier = gap.is_partial = True
            gap.cause = "silent" if clue.kind in ("primary-down", "primary-confirmed") else "unknown"
            self.gaps.append(gap)
        return watch.outage

    def _replace(self, watch: _Watch, clue: Clue, address: str) -> None:
        """Records that the watcher switched to the primary at `address`, which ends its outage."""
        was_down, gap = watch.outage is not None, self._outage(watch, clue)
        if watch.request and not was_down:
            gap.cause, gap.clues = "transferred", [watch.request]
        since = min(gap.since, gap.clues[0].time)
        wins = [own.host for own in self._elected if own.group == gap.group and since <= own.since <= gap.until]
        gap.ended_earlier = clue.host not in wins
        gap.new_leader, gap.new_op, gap.is_partial = address, clue.op, False
        watch.primary, watch.replaced, watch.request = address, watch.primary, None
        self._close(watch, gap)

    def _close(self, watch: _Watch, gap: LeaderGap) -> None:
        """Closes the watcher's outage, and sets the upper bound of its length."""
        gap.at_most_ns = None if watch.alive_at is None else gap.until - watch.alive_at
        watch.outage, watch.alive_at = None, None if gap.ended_earlier else gap.until
