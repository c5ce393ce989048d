"""Decides whether two leaders of one epoch were two servers of one cluster.  Only then is that a violation.

Logs come without a guarantee that they belong together.  So the later leader is marked `recounted`, which keeps the
checker from accusing it, if any of these holds:

1.  One of the two lines may be another server's, or may have lost digits.
2.  One of the two logs does not say who wrote it, and may be a part of the other: both lines have the same time, or the
    later one is the first state of its log.
3.  Both logs mention other servers, but never the same ones.  They may be of two clusters.
4.  The cluster may have been rebuilt in between, and count its epochs again.  That is possible only if the later
    leader started after the earlier election.  It is ruled out if that server then remembered the epoch; or if
    another server ran all the time, and none forgot anything.
5.  The two logs overlap only because we moved one by an offset that is no time zone.  Two clusters may look alike.

Example: n1 leads term 2.  A day later all servers start at term 0, and n2 leads term 2.  That is no violation.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from typing import NamedTuple

from onethrone.harness.importer.servers import Ensemble, Server
from onethrone.harness.importer.tracks import Event
from onethrone.harness.systems.log_timestamps import MINUTE_NS, SECOND_NS, ZONE_STEP_NS

REBUILD_NS = 10 * MINUTE_NS
"""Two logs that are less than this apart, and show no start, are taken to have no rebuild between them."""
SKEW_NS = 10 * SECOND_NS
"""Clocks that are less than this apart, beyond whole time zones, are nothing unusual."""


class _Claim(NamedTuple):
    server: Server
    time: int
    at: int
    is_doubtful: bool


@dataclass
class _Life:
    """A server's process, or the part of it that a track shows."""

    since: int
    until: int
    """The end of its track."""
    has_start: bool
    first_epochs: dict[str | None, int] = field(default_factory=dict)
    last_epochs: dict[str | None, int] = field(default_factory=dict)
    leads: dict[str | None, int | None] = field(default_factory=dict)


class Lineage:
    """Feed it the events of all servers in the order of the history."""

    def __init__(self, ensemble: Ensemble) -> None:
        self._ensemble = ensemble
        self._lives: dict[Server, _Life] = {}
        self._epochs_before: dict[Server, dict[str | None, int]] = {}
        """The last epochs of each server's earlier lives."""
        self._claims: defaultdict[str | None, dict[int, _Claim]] = defaultdict(dict)
        self._forgot_at: int | None = None

    def feed(self, server: Server, event: Event, time: int, track_span: tuple[int, int]) -> None:
        """Records an event, and sets `recounted` in its value if it is a second leader that must not be accused.

        `time` and `track_span` are nanoseconds since 1970, on the reference's clock.
        """
        life = self._lives.get(server)
        if life is None or event.f == "started" or life.until != track_span[1]:
            self._epochs_before[server] = self._epochs_before.get(server, {}) | (life.last_epochs if life else {})
            has_start = event.f == "started"
            life = self._lives[server] = _Life(time if has_start else track_span[0], track_span[1], has_start)
        if event.f == "state":
            self._enter(server, life, event, time)
        elif event.f == "stopped":
            life.leads.clear()
        elif event.f == "symptom" and event.value["kind"] == "no-data":
            self._forgot_at = time

    def _enter(self, server: Server, life: _Life, event: Event, time: int) -> None:
        value = event.value
        group, epoch = value.get("group"), None if value.get("epoch_inferred") else value["epoch"]
        leads = epoch if value["established"] else None
        if leads is not None and life.leads.get(group) != leads:
            claim, claims = _Claim(server, time, event.at, event.is_doubtful), self._claims[group]
            earlier = claims.setdefault(leads, claim)
            if earlier.server is not server and not self._is_proof(earlier, claim, group, leads):
                value["recounted"] = True
                self._claims[group] = {leads: claim}
        life.leads[group] = leads
        known = (epoch, value.get("current_epoch"), (value.get("candidate_epoch") or 0) - 1)
        if epochs := [number for number in known if type(number) is int and number >= 0]:
            if group not in life.first_epochs and max(epochs) < self._epochs_before[server].get(group, 0):
                self._forgot_at = time
            life.first_epochs.setdefault(group, max(epochs))
            life.last_epochs[group] = max(epochs)

    def _is_proof(self, earlier: _Claim, later: _Claim, group: str | None, epoch: int) -> bool:
        if earlier.is_doubtful or later.is_doubtful or self._are_strangers(earlier.server, later.server):
            return False
        servers = (earlier.server, later.server)
        life = self._lives[later.server]
        may_be_a_copy = _beyond_zones(later.at - earlier.at) < SECOND_NS or group not in life.leads
        if may_be_a_copy and not all(map(_is_identified, servers)):
            return False
        moved_ns = (later.at - later.time) - (earlier.at - earlier.time)
        if _beyond_zones(moved_ns) > SKEW_NS and not life.since <= earlier.time - moved_ns <= life.until:
            return False
        return not self._may_be_rebuilt(earlier, life, group, epoch)

    def _are_strangers(self, one: Server, other: Server) -> bool:
        # Ids such as 1, 2, 3 are the same in every cluster, so addresses decide where both logs have some.
        addresses = [{name for name in server.peers if not name.isdigit()} for server in (one, other)]
        if all(addresses) and any(name.isdigit() for name in one.names):
            return addresses[0].isdisjoint(addresses[1]) and len(addresses[0]) > 1 < len(addresses[1])
        known = [self._ensemble.known_to(server) for server in (one, other)]
        return all(known) and (known[0] | {one}).isdisjoint(known[1] | {other})

    def _may_be_rebuilt(self, earlier: _Claim, life: _Life, group: str | None, epoch: int) -> bool:
        if life.since <= earlier.time:
            return False
        if life.last_epochs.get(group, 0) > epoch or (life.has_start and life.first_epochs.get(group, -1) >= epoch):
            return False
        if self._forgot_at is not None and self._forgot_at > earlier.time:
            return True
        latest = life.since if life.has_start else life.since - REBUILD_NS
        return not any(other.since <= earlier.time and other.until >= latest for other in self._lives.values())


def _beyond_zones(ns: int) -> int:
    """How far a time is from a whole number of time zones."""
    return abs((ns + ZONE_STEP_NS // 2) % ZONE_STEP_NS - ZONE_STEP_NS // 2)


def _is_identified(server: Server) -> bool:
    return any(track.writer is not None or any(track.aliases.values()) for track in server.tracks)
