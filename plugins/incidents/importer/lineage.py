"""Decides whether two leaders of one epoch were two servers of the same cluster. Only then is that a violation.

Imported logs do not necessarily belong together. So the later leader is marked `recounted`, which keeps the checker
from reporting it, if any of these holds:

1.  One of the two lines may be another server's, or may have lost digits.
2.  One of the two logs does not say who wrote it, and may be an excerpt of the other: both lines have the same time,
    or the later line is the first state in its log.
3.  Both logs mention other servers, but never the same servers. They may come from two clusters.
4.  The cluster may have been rebuilt in between, which resets its epochs. That is possible only if the later leader
    started after the earlier election. It is ruled out if that server then remembered the epoch, or everything that it
    knew before. It is also ruled out if some server was running at every moment, and no server forgot anything.
5.  Such a start may be missing from the logs: the later leader was silent for long, and some server forgot its epochs.
6.  The two logs overlap only because we shifted one by an offset that is not a time zone. Two clusters may look alike.
7.  The leaders need no quorum, so a coordinator counts their epochs. It may start again from 0 while they keep running,
    if a lease or a partition is deleted and created again.

Example: n1 leads term 2. A day later all servers start at term 0, and n2 leads term 2. That is not a violation.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from onethrone.harness.systems.logs.log_timestamps import MINUTE_NS, SECOND_NS, ZONE_STEP_NS
from onethrone.plugins.incidents.importer.parts import SELF, PendingOp
from onethrone.plugins.incidents.importer.servers import IncidentCluster, IncidentServer

REBUILD_NS = 10 * MINUTE_NS
"""Two logs that are less than this apart, and show no start, are assumed to have no rebuild between them."""
SKEW_NS = 10 * SECOND_NS
"""Clocks that are less than this apart, beyond whole time zones, are nothing unusual."""


class _Claim(NamedTuple):
    """A server's report that it is the established leader of an epoch.

    `time` is on the reference clock, and `at` is on the server's own clock.
    """

    server: IncidentServer
    time: int
    at: int
    offset_ns: int
    is_uncertain: bool


@dataclass
class _Life:
    """One lifetime of a server's process, as far as one part of its log shows it."""

    since: int
    part_end: int
    has_start: bool
    offset_ns: int
    """By how much its first event was moved."""
    last: int
    """The time of its latest event."""
    earliest: int
    """How early it may have begun. The first life of a log may seem late by its clock alone."""
    remembers_since: int
    """Since this time, the server's log shows every start and no sign of lost state."""
    unbroken_since: int
    """From then until this life began, some server ran at every moment."""
    earlier_epochs: dict[str | None, int] = field(default_factory=dict)
    """The last epochs of its server's earlier lives."""
    first_epochs: dict[str | None, int] = field(default_factory=dict)
    last_epochs: dict[str | None, int] = field(default_factory=dict)
    leads: dict[str | None, int | None] = field(default_factory=dict)
    stopped: int | None = None
    resumed: int = 0
    """The end of its last long silence."""
    has_hole: bool = False
    """Whether there was such a silence since it last named an epoch."""
    has_other_states: bool = False
    """Whether its log has more than its claims to lead."""


class Lineage:
    """Marks second leaders of an epoch that prove no violation. Feed it all servers' events in history order."""

    def __init__(self, ensemble: IncidentCluster) -> None:
        self._ensemble = ensemble
        self._lives: dict[IncidentServer, _Life] = {}
        self._claims: defaultdict[str | None, dict[int, _Claim]] = defaultdict(dict)
        self._forgot_at = 0

    def feed(self, server: IncidentServer, event: PendingOp, time: int, part_span: tuple[int, int]) -> None:
        """Records an event, and sets `recounted` in its value if it is a second leader that must not be reported.

        `time` and `part_span` are nanoseconds since 1970, on the reference's clock.
        """
        life = self._lives.get(server)
        # A hole in a log would not end with the very claim, unless the log has nothing but claims.
        is_bare_claim = life is not None and life.has_other_states and event.value.get("established")
        is_late = life is not None and time - life.last > REBUILD_NS and not is_bare_claim
        if life is None or life.part_end != part_span[1]:
            life = self._begin(server, event, time, time if event.f == "started" else part_span[0], part_span[1])
        elif event.f == "started" or (is_late and life.stopped is not None):
            life = self._begin(server, event, time, time, part_span[1])
        elif is_late:
            life.resumed, life.has_hole = time, True
        life.last = time
        if event.f == "state":
            self._enter(server, life, event, time)
        elif event.f == "stopped":
            life.leads.clear()
            life.stopped = time
        elif event.f == "symptom" and event.value["kind"] == "no-data":
            self._forgot_at, life.remembers_since = time, life.earliest

    def _begin(self, server: IncidentServer, event: PendingOp, time: int, since: int, part_end: int) -> _Life:
        """Starts and returns a new lifetime of the server, carrying over what its previous lifetime knew."""
        earliest = since if server in self._lives else since - SKEW_NS
        life = _Life(since, part_end, event.f == "started", event.at - time, time, earliest, earliest, since)
        old, self._lives[server] = self._lives.get(server), life
        if old is not None:
            life.earlier_epochs = old.earlier_epochs | old.last_epochs
            if life.has_start and old.part_end == part_end:
                life.remembers_since, life.resumed = old.remembers_since, old.resumed
            for other in self._lives.values():
                if max(old.since, old.resumed) <= other.since < old.last - SECOND_NS:
                    other.unbroken_since = min(other.unbroken_since, old.unbroken_since)
        return life

    def _enter(self, server: IncidentServer, life: _Life, event: PendingOp, time: int) -> None:
        """Records the epoch in a state event, and marks the event `recounted` if it proves no violation."""
        value = event.value
        group, epoch = value.get("group"), _epoch_of(value)
        if epoch is not None and group not in life.first_epochs and epoch < life.earlier_epochs.get(group, 0):
            self._forgot_at, life.remembers_since = time, life.earliest
        elif epoch is not None and life.has_hole and epoch < life.last_epochs.get(group, 0):
            self._forgot_at = time
        leads = value["epoch"] if value["established"] and not value.get("epoch_inferred") else None
        if leads is not None and life.leads.get(group) != leads:
            claim, claims = _Claim(server, time, event.at, life.offset_ns, event.is_uncertain), self._claims[group]
            earlier = claims.setdefault(leads, claim)
            if earlier.server is not server and not self._is_proof(earlier, claim, group, leads):
                value["recounted"] = True
                self._claims[group] = {leads: claim}
        life.leads[group] = leads
        life.has_other_states |= not value["established"]
        if epoch is not None:
            life.first_epochs.setdefault(group, epoch)
            life.last_epochs[group], life.has_hole = epoch, False

    def _is_proof(self, earlier: _Claim, later: _Claim, group: str | None, epoch: int) -> bool:
        """Returns True if two claims to one epoch certainly come from two servers of the same cluster."""
        if earlier.is_uncertain or later.is_uncertain or self._are_unrelated(earlier.server, later.server):
            return False
        if not getattr(later.server.parts[0].log_format, "has_quorum", True):
            return False
        servers = (earlier.server, later.server)
        life = self._lives[later.server]
        may_be_a_copy = _beyond_zones(later.at - earlier.at) < SECOND_NS or group not in life.leads
        if may_be_a_copy and not all(map(_is_identified, servers)):
            return False
        moved_ns = later.offset_ns - earlier.offset_ns
        if _beyond_zones(moved_ns) > SKEW_NS and not life.since <= earlier.time - moved_ns <= life.part_end:
            return False
        return not self._may_be_rebuilt(earlier, life, group, epoch)

    def _are_unrelated(self, one: IncidentServer, other: IncidentServer) -> bool:
        """Returns True if the two servers' logs mention disjoint peers, which suggests two clusters."""
        # Ids such as 1, 2, 3 are the same in every cluster, so addresses decide where both logs have some.
        addresses = [{name for name in server.peers if not name.isdigit()} for server in (one, other)]
        if all(addresses) and any(name.isdigit() for name in one.names):
            return addresses[0].isdisjoint(addresses[1]) and len(addresses[0]) > 1 < len(addresses[1])
        known = [self._ensemble.known_to(server) for server in (one, other)]
        return all(known) and (known[0] | {one}).isdisjoint(known[1] | {other})

    def _may_be_rebuilt(self, earlier: _Claim, life: _Life, group: str | None, epoch: int) -> bool:
        """Returns True if the cluster may have been rebuilt from scratch after the earlier claim.

        `life` is the lifetime of the server that made the later claim.
        """
        if min(self._forgot_at, life.resumed) > earlier.time:
            return True
        first = life.first_epochs.get(group, 0)
        if (life.remembers_since if 0 < first < epoch else life.earliest) <= earlier.time:
            return False
        if life.last_epochs.get(group, 0) > epoch or (life.has_start and first >= max(epoch, 1)):
            return False
        if self._forgot_at > earlier.time:
            return True
        latest = life.since if life.has_start else life.since - REBUILD_NS
        running = (other for other in self._lives.values() if (other.stopped or other.part_end) >= latest)
        return all(other.unbroken_since > earlier.time for other in running)


def _epoch_of(value: dict[str, Any]) -> int | None:
    """Returns the highest epoch that the server knew according to a state, or None if the state has none."""
    named = None if value.get("epoch_inferred") else value["epoch"]
    known = (named, value.get("current_epoch"), (value.get("candidate_epoch") or 0) - 1)
    return max((number for number in known if type(number) is int and number >= 0), default=None)


def _beyond_zones(ns: int) -> int:
    """Returns the distance from a time difference to the nearest whole number of time zones."""
    return abs((ns + ZONE_STEP_NS // 2) % ZONE_STEP_NS - ZONE_STEP_NS // 2)


def _is_identified(server: IncidentServer) -> bool:
    """Returns True if the server's own log says which server wrote it."""
    own = (names for part in server.parts for names, is_self in part.aliases.items() if is_self)
    return any({*names} - {SELF} for names in own) or any(part.writer is not None for part in server.parts)
