"""Estimates the offsets between the servers' clocks from causes and their effects.

Each clock is assumed to be ahead of the true time by an unknown, fixed offset. An effect never precedes its cause. So
if n2 logs that it follows n1 at 10:00:05, and n1 logged its election at 10:00:00, then n2's clock is at most 5 s ahead
of n1's. These are difference constraints (Cormen et al., chapter 24), and shortest paths give the tightest bounds.

The causes and their effects:

*   A leader is elected, and a follower names it. Without epochs, the follower's lines are matched with the elections
    under the offset that explains the most lines.
*   A follower joins, and its leader lists it among the servers that have acknowledged.
*   A server votes, and the candidate wins. This counts only if all servers have logs and every logged vote was needed.
*   A server logs a line, its clock steps back, and it logs another line.

The rules for the estimate:

1.  The offset is 0 if possible, unless a follower names its leaders late by whole time zones, or always equally late.
2.  The reference is the server whose clock is in the middle, so that one wrong clock shifts only its own lines.
3.  A log that goes back in time gets a new offset from that point on.
4.  If no offsets satisfy all constraints, the typical constraints decide. The error then covers the others.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice, pairwise, product
from typing import NamedTuple

from onethrone.harness.systems.logs.log_timestamps import MINUTE_NS, SECOND_NS
from onethrone.plugins.incidents.imported import ImportedClock
from onethrone.plugins.incidents.importer.parts import LogPart, PendingOp
from onethrone.plugins.incidents.importer.servers import IncidentCluster, IncidentServer

EVENTS_MAX = 50_000
"""Maximum number of a part's events that are searched for causes and effects."""
MATCHED_MAX = 100
"""Maximum number of a pair's elections, and of its follower's lines, that are matched in every combination."""
CLOCKS_MAX = 100
"""Maximum number of clocks that get an offset. The work is cubic in it."""
NEVER = 1 << 63
OFFSET_MAX_NS = 27 * 60 * MINUTE_NS
"""Time zones are less than this apart. A longer lag carries no information, or compares the wrong lines."""
ZONE_NS = 30 * MINUTE_NS
PROMPT_NS = 2 * SECOND_NS
"""How soon after an election a running follower usually names the leader."""
UNNAMED_SLACK_NS = SECOND_NS
"""How long before a leader's own line a follower may name it, if it logs neither an epoch nor `broadcast`."""


class Clock(NamedTuple):
    """A server's clock during a period in which it did not step back. `steps` counts the earlier steps."""

    host: str
    steps: int


class Lag(NamedTuple):
    """A cause and its effect. The effect's clock is ahead of the cause's by at most `ns`."""

    cause: Clock
    effect: Clock
    cause_at: int
    effect_at: int
    slack_ns: int
    delay_ns: int | None = None
    """How long after the election a running follower joined the leader. None if it had a reason to be late."""

    @property
    def ns(self) -> int:
        """How far the effect's clock can be ahead of the cause's."""
        return self.effect_at + self.slack_ns - self.cause_at


@dataclass
class Stint:
    """A period in which a server was the leader, or followed one leader."""

    clock: Clock
    since: int
    error_ns: int
    until: int
    epoch: int | None
    is_prompt: bool
    """Whether the log also has the server's previous state, so that `since` is the true start."""
    is_election: bool
    """Whether its first state is in no phase, as Raft's "became leader" is."""
    sure: tuple[int, int] | None = None
    """The time and the error of its first state that must come after the election."""
    acks: dict[int, tuple[int, int]] = field(default_factory=dict)
    """For a leader, by sid: the time and the error of the first state that lists this follower."""
    epoch_before: int = 0
    epoch_after: int = NEVER
    """For a follower that names no epoch: the one that it had when it joined, and the first that it had afterward."""
    is_restart: bool = False
    """Whether this is the first stint after a restart, which gives the server a reason to be late."""

    def may_join(self, lead: Stint) -> bool:
        """Returns True if the epochs allow this follower's stint to belong to the leadership `lead`."""
        if lead.epoch is None or self.epoch is not None:
            return lead.epoch in (None, self.epoch)
        return self.epoch_before <= lead.epoch <= self.epoch_after


class _Stints:
    """The stints and the votes in all logs."""

    def __init__(self, ensemble: IncidentCluster) -> None:
        self.by_server: defaultdict[tuple[str | None, int, int], list[Stint]] = defaultdict(list)
        """By group, server and leader."""
        self.votes: defaultdict[tuple[str | None, int, int], dict[Clock, int]] = defaultdict(dict)
        """By group, candidate and epoch: when each other server voted."""
        for server in ensemble.logged:
            for part in server.parts:
                self._read(server, islice(ensemble.events(part), EVENTS_MAX))

    def _read(self, server: IncidentServer, events: Iterable[PendingOp]) -> None:
        """Collects the stints and the votes in one part of a server's log."""
        current: dict[str | None, tuple[int | None, Stint | None]] = {}
        joined: dict[str | None, Stint] = {}
        restarted: set[str | None] = set()
        for event in events:
            if event.f == "state":
                group, epoch = event.value.get("group"), event.value.get("current_epoch")
                _, stint = current[group] = self._enter(server, event, current.get(group))
                if stint is not None and group in restarted:
                    stint.is_restart = True
                    restarted.remove(group)
                if stint is not None and stint.sure:
                    joined[group] = stint
                elif stint is None and epoch is not None and group in joined:
                    joined.pop(group).epoch_after = epoch
            elif event.f in ("started", "stopped"):
                for _, stint in current.values():
                    if stint is not None:
                        stint.until = event.at
                restarted.update(current)
                current.clear()

    def _enter(
        self, server: IncidentServer, event: PendingOp, before: tuple[int | None, Stint | None] | None
    ) -> tuple[int | None, Stint | None]:
        """Processes a state event, which may record a vote and may end or begin a stint.

        `before` and the result are the sid of the server's leader and the server's current stint. Either may be None.
        """
        value, clock = event.value, Clock(server.host, event.steps)
        group, epoch = value.get("group"), None if value.get("epoch_inferred") else value["epoch"]
        leader: int | None
        if value["role"] == "LEADING":
            leader = server.sid
        elif value["role"] == "LOOKING":
            leader = None
        else:
            leader = value["leader"]
        if (granted := value.get("granted")) and granted["to"] not in ("nobody", server.sid):
            self.votes[group, granted["to"], granted["epoch"]].setdefault(clock, event.at)
        old_leader, stint = before or (None, None)
        if stint is not None and (leader != old_leader or len({stint.epoch, epoch} - {None}) > 1):
            stint.until, stint = event.at, None
        if leader is None or event.is_uncertain:
            return leader, stint
        if stint is None:
            stint = Stint(clock, event.at, event.error_ns, NEVER, epoch, before is not None, value["phase"] is None)
            stint.epoch_before = value.get("current_epoch") or 0
            self.by_server[group, server.sid, leader].append(stint)
        if clock == stint.clock:
            _extend_stint(stint, event, epoch)
        return leader, stint


def _extend_stint(stint: Stint, event: PendingOp, epoch: int | None) -> None:
    """Adds the epoch and the acknowledgments of a state event to the stint in which the event occurred."""
    value = event.value
    stint.epoch = epoch if stint.epoch is None else stint.epoch
    if stint.sure is None and (epoch is not None or value["phase"] == "broadcast"):
        stint.sure = (event.at, event.error_ns)
    for sid in (value.get("evidence") or {}).get("newleader_acks") or ():
        stint.acks.setdefault(int(sid), (event.at, event.error_ns))


class _Following(NamedTuple):
    """One server's stints as the follower of another, in one group, and the other's as the leader."""

    sid: int
    sign: int
    """1 if the follower is the first of the pair, else -1."""
    follows: list[Stint]
    leads: list[Stint]


def find_lags(ensemble: IncidentCluster) -> list[Lag]:
    """Returns the pairs of cause and effect that link the logs of different servers."""
    stints = _Stints(ensemble)
    stepped = {server.host for server in ensemble.logged if any(part.went_back for part in server.parts)}
    lags: list[Lag] = []
    pairs: defaultdict[frozenset[int], list[_Following]] = defaultdict(list)
    for (group, sid, leader), follows in stints.by_server.items():
        leads = stints.by_server.get((group, leader, leader), [])
        if sid != leader and leads:
            pairs[frozenset((sid, leader))].append(_Following(sid, 1 if sid < leader else -1, follows, leads))
        elif sid == leader and len(ensemble.logged) == len(ensemble.servers) > 2:
            lags += _needed_votes(stints, group, sid, len(ensemble.groups.get(group or "", ensemble.servers)))
    for of_pair in pairs.values():
        likeliest_ns = _likeliest_offset(of_pair)
        if not ensemble.logged[0].parts[0].log_format.standing_leader and _whole_zones(likeliest_ns or 0) is None:
            continue  # a Sentinel names the last leader that it has heard of, however old the election
        for sid, sign, follows, leads in of_pair:
            ahead_ns = None if likeliest_ns is None else sign * likeliest_ns
            for follow, lead in _matches(follows, leads, ahead_ns):
                # If both clocks stepped, as at the end of summer time, a time alone does not tell on which side it is.
                is_across = follow.clock.steps != lead.clock.steps and {follow.clock.host, lead.clock.host} <= stepped
                if follow.may_join(lead) and not (is_across and follow.epoch is None):
                    lags += _lags_of(follow, lead, sid, ahead_ns)
    return [lag for lag in lags if abs(lag.ns) < OFFSET_MAX_NS]


def _clock_step_lags(ensemble: IncidentCluster) -> Iterator[Lag]:
    """Yields a constraint for each backward clock step: the last event before it precedes the first one after it."""
    for server in ensemble.logged:
        if len(server.parts) == 1:
            for steps, (old, new) in enumerate(pairwise(server.parts[0].stretches)):
                yield Lag(Clock(server.host, steps), Clock(server.host, steps + 1), old.last, new.first, 0)


def _needed_votes(stints: _Stints, group: str | None, sid: int, members: int) -> Iterator[Lag]:
    """Yields a constraint from each vote to the win of server `sid`, if the win needed all of those votes."""
    for lead in stints.by_server[group, sid, sid]:
        votes = stints.votes.get((group, sid, -1 if lead.epoch is None else lead.epoch), {})
        if lead.sure and lead.is_prompt and len(votes) == members // 2 and lead.sure[0] == lead.since:
            yield from (Lag(clock, lead.clock, at, *lead.sure) for clock, at in votes.items())


def _lags_of(follow: Stint, lead: Stint, sid: int, ahead_ns: int | None) -> Iterator[Lag]:
    """Yields the constraints between a leadership and a stint of its follower `sid`.

    The election precedes the following, which precedes the leader's record of the acknowledgment. `ahead_ns` is the
    likely offset of the follower's clock. Removes the acknowledgment from `lead`, so that it is used once.
    """
    delay_ns = follow.since - lead.since
    if lead.is_prompt or (lead.epoch is not None and lead.epoch == follow.epoch and lead.is_election):
        at, slack_ns = follow.sure or (follow.since, follow.error_ns + UNNAMED_SLACK_NS)
        is_prompt = follow.is_prompt and not follow.is_restart
        yield Lag(lead.clock, follow.clock, lead.since, at, slack_ns, delay_ns if is_prompt else None)
    ack = lead.acks.pop(sid, None)  # it is about the follower's first stint under this leader
    if ack is not None and ahead_ns is not None and abs(delay_ns - ahead_ns) < PROMPT_NS:
        yield Lag(follow.clock, lead.clock, follow.since, *ack)


def _whole_zones(ns: int) -> int | None:
    """Returns the multiple of half an hour (possibly 0) that a delay is close to, or None if there is none."""
    zones_ns = round(ns / ZONE_NS) * ZONE_NS
    return zones_ns if abs(ns - zones_ns) < 2 * PROMPT_NS else None


def _fits_without_offset(following: _Following) -> bool:
    """Returns True if the two logs are consistent without any clock offset.

    They are if the follower names the leader only while that server leads, or before that server's log begins.
    """
    leads = following.leads[:MATCHED_MAX]
    return all(
        follow.since < leads[0].since - MINUTE_NS
        or any(lead.since - PROMPT_NS <= follow.since <= lead.until + PROMPT_NS for lead in leads)
        for follow in following.follows[:MATCHED_MAX]
    )


def _likeliest_offset(of_pair: Sequence[_Following]) -> int | None:
    """Returns roughly how far the first server's clock is ahead of the second's, in nanoseconds.

    Returns None if no offset stands out.
    """
    of_pair = of_pair[:MATCHED_MAX]
    delays = sorted(
        (sign * (follow.since - lead.since), id(follow))
        for _, sign, follows, leads in of_pair
        for follow, lead in product(follows[: MATCHED_MAX // len(of_pair)], leads[:MATCHED_MAX])
        if lead.is_prompt and follow.may_join(lead)
        if abs(follow.since - lead.since) < OFFSET_MAX_NS
    )

    def rank(ns: int) -> tuple[int, bool]:
        since, until = bisect_left(delays, (ns - SECOND_NS,)), bisect_left(delays, (ns + SECOND_NS,))
        explained = {follow for _, follow in delays[since : min(until, since + MATCHED_MAX)]}
        return len(explained), _whole_zones(ns) is not None

    ranks = {ns: rank(ns) for ns, _ in delays}
    best = max(ranks, key=lambda ns: (ranks[ns], -abs(ns)), default=None)
    if best is None or abs(best) < PROMPT_NS:
        return best
    explained, is_zone = ranks[best]
    if explained == 1 and not is_zone and all(map(_fits_without_offset, of_pair)):
        return 0
    has_rival = any(other == ranks[best] and abs(ns - best) > PROMPT_NS for ns, other in ranks.items())
    possible = sum(min(len(follows), len(leads), MATCHED_MAX // len(of_pair)) for _, _, follows, leads in of_pair)
    is_likely = explained > 1 or is_zone or abs(best) < MINUTE_NS
    return best if is_likely and not has_rival and 3 * explained >= possible else None


def _matches(follows: Sequence[Stint], leads: Sequence[Stint], ahead_ns: int | None) -> Iterator[tuple[Stint, Stint]]:
    """Yields each stint of a follower with the leadership that it joined.

    If two leaderships fit, the earlier one is chosen, because it gives the weaker constraint.
    """
    by_epoch: defaultdict[int | None, list[Stint]] = defaultdict(list)
    for lead in leads:
        by_epoch[lead.epoch].append(lead)
    ordered = sorted(leads, key=lambda lead: lead.until)
    ends = [lead.until for lead in ordered]
    # After an epoch has gone down, the cluster may be another one. So only the stints since then are matched.
    epochs = [(position, follow.epoch) for position, follow in enumerate(follows) if follow.epoch is not None]
    start = max((new[0] for old, new in pairwise(epochs) if new[1] < old[1]), default=0)
    for follow in follows[start:]:
        if follow.epoch is not None:
            if len(by_epoch[follow.epoch]) == 1:
                yield follow, by_epoch[follow.epoch][0]
        elif ahead_ns is not None:
            at = (follow.sure or (follow.since,))[0] - ahead_ns
            position = bisect_right(ends, at - PROMPT_NS)
            yield from ((follow, lead) for lead in ordered[position : position + 1] if lead.since <= at + PROMPT_NS)


@dataclass
class Offset:
    """How far a clock is ahead of the reference clock, in nanoseconds. A bound is None if it is unknown."""

    ns: int = 0
    min_ns: int | None = None
    max_ns: int | None = None
    excess_ns: int = 0
    """By how much the worst of its constraints is violated."""
    anchor: int | None = None
    """The time, by this clock, of its first line that fits the offset closely."""

    @property
    def error_ns(self) -> int:
        """How far the estimate may be off, as far as that is known."""
        bounds = [bound for bound in (self.min_ns, self.max_ns) if bound is not None]
        return max([self.excess_ns, *(abs(bound - self.ns) for bound in bounds)])


_Distances = dict[Clock, dict[Clock, float]]


def _distances(clocks: Sequence[Clock], lags: Iterable[Lag]) -> _Distances:
    """Returns a matrix in which `distances[a][b]` is how far clock b can be ahead of clock a at most.

    If the constraints contradict each other, the tightest ones are dropped until the rest are consistent.
    """
    by_edge: defaultdict[tuple[Clock, Clock], list[int]] = defaultdict(list)
    for lag in sorted(lags, key=lambda lag: lag.ns):
        by_edge[lag.cause, lag.effect].append(lag.ns)
    # Each round drops a larger share of each edge's tightest constraints. The last round drops them all.
    for share in (0, 0.25, 0.5, 0.999, None):
        distances: _Distances = {a: {b: 0 if a == b else math.inf for b in clocks} for a in clocks}
        if share is not None:
            for (cause, effect), bounds in by_edge.items():
                distances[cause][effect] = bounds[int(share * len(bounds))]
        if _find_shortest_paths(distances):
            break
    return distances


def _find_shortest_paths(distances: _Distances) -> bool:
    """Computes all shortest paths in place (Floyd-Warshall). Returns False if there is a negative cycle."""
    for via, onward in distances.items():
        for start, row in distances.items():
            if (first_leg := row[via]) != math.inf:
                row |= {end: first_leg + leg for end, leg in onward.items() if first_leg + leg < row[end]}
                if row[start] < 0:
                    return False
    return True


def _usual_delays(lags: Iterable[Lag]) -> dict[tuple[Clock, Clock], int]:
    """Returns the likely offset for pairs of clocks, based on how late a follower names its leader.

    A pair is included only if that delay is a whole number of time zones, or is the same in several elections.
    """
    by_edge: defaultdict[tuple[Clock, Clock], dict[int, int]] = defaultdict(dict)
    for lag in lags:
        if lag.delay_ns is not None:
            by_edge[lag.cause, lag.effect].setdefault(lag.cause_at, lag.delay_ns)
    usual = {}
    for (cause, effect), by_election in by_edge.items():
        delays = by_election.values()
        least = min(delays)
        repeats = sum(delay - least < SECOND_NS // 2 for delay in delays)
        ns = _whole_zones(least) or (least if least > PROMPT_NS and 1 < repeats >= len(delays) / 2 else 0)
        if ns:
            usual[cause, effect], usual[effect, cause] = ns, -ns
    return usual


def _estimate(low: float, high: float, suggested: Iterable[int]) -> int:
    """Returns an offset between `low` and `high`, as close as possible to a suggested offset, or else to 0."""
    preferred = next((ns for ns in suggested if low - PROMPT_NS * 2 <= ns <= high + PROMPT_NS * 2), 0)
    if low <= preferred <= high:
        return preferred
    if high - low <= PROMPT_NS:
        return int(low + high) // 2
    return int(low if preferred < low else high)


def _finite(bound: float) -> int | None:
    """Returns the bound as an integer, or None if it is infinite."""
    return None if math.isinf(bound) else int(bound)


def _solve(reference: Clock, distances: _Distances, lags: Sequence[Lag]) -> dict[Clock, Offset]:
    """Returns the offset of each clock from the reference.

    The clocks are fixed one by one, the most tightly constrained first. Each stays within the bounds of the earlier
    ones.
    """
    usual = _usual_delays(lags)
    offsets: dict[Clock, Offset] = {}
    for clock in sorted(distances, key=lambda c: (c != reference, sum(_both_ways(distances, reference, c)))):
        low = max((known.ns - distances[clock][other] for other, known in offsets.items()), default=0)
        high = min((known.ns + distances[other][clock] for other, known in offsets.items()), default=0)
        ns = _estimate(low, high, (known.ns + usual[o, clock] for o, known in offsets.items() if (o, clock) in usual))
        offsets[clock] = Offset(ns, _finite(-distances[clock][reference]), _finite(distances[reference][clock]))
    return offsets


def _record_fit(offsets: dict[Clock, Offset], lags: Iterable[Lag], reference: Clock) -> None:
    """Updates each offset with its worst constraint violation (`excess_ns`) and its first close fit (`anchor`)."""
    for lag in lags:
        spare_ns = lag.ns - (offsets[lag.effect].ns - offsets[lag.cause].ns)
        for clock, at in ((lag.cause, lag.cause_at), (lag.effect, lag.effect_at)):
            offset = offsets[clock]
            offset.excess_ns = max(offset.excess_ns, 0 if clock == reference else -spare_ns)
            if 0 <= spare_ns <= 2 * PROMPT_NS:
                offset.anchor = at if offset.anchor is None else min(offset.anchor, at)


class Clocks:
    """The estimated offsets of a cluster's clocks, for converting event times to the reference clock."""

    def __init__(self, ensemble: IncidentCluster) -> None:
        self._ensemble = ensemble
        self._sizes: defaultdict[Clock, int] = defaultdict(int)
        for server in ensemble.logged:
            self._sizes.setdefault(Clock(server.host, 0), 0)  # a server without events has a clock too
            for part in server.parts:
                for steps, stretch in enumerate(part.stretches):
                    self._sizes[Clock(server.host, steps)] += stretch.events
        clocks = sorted(self._sizes, key=lambda clock: -self._sizes[clock])[:CLOCKS_MAX]
        lags = [lag for lag in find_lags(ensemble) if lag.cause in clocks and lag.effect in clocks]
        distances = _distances(clocks, [*lags, *(lag for lag in _clock_step_lags(ensemble) if {*lag[:2]} <= {*clocks})])
        self.reference = max(
            clocks, key=lambda a: sum(ns != math.inf for b in clocks for ns in _both_ways(distances, a, b))
        )
        offsets = _solve(self.reference, distances, lags)
        related = [clock for clock in offsets if min(_both_ways(distances, self.reference, clock)) != math.inf]
        middle = sorted(related, key=lambda clock: offsets[clock].ns)[len(related) // 2]
        if len(related) > 2 and offsets[middle].ns:
            self.reference, offsets = middle, _solve(middle, distances, lags)
        _record_fit(offsets, lags, self.reference)
        self._offsets = {clock: offsets.get(clock, Offset()) for clock in self._sizes}

    def of_host(self, host: str) -> ImportedClock:
        """Returns the description of a host's clock that is stored in the history."""
        clocks = [clock for clock in self._sizes if clock.host == host]
        offset = self._offsets[max(clocks, key=lambda clock: (clock == self.reference, self._sizes[clock]))]
        is_contradictory = any(self._offsets[clock].excess_ns for clock in clocks)
        return ImportedClock(offset.ns, offset.min_ns, offset.max_ns, is_contradictory, len(clocks) - 1)

    def corrections(self, host: str, part: LogPart) -> list[tuple[int, int, int]]:
        """Returns a tuple for each stretch of a part: the offset to subtract, its error, and the latest time.

        All three are in nanoseconds. Corrected times must not exceed the latest time, so that the stretches stay in
        order.
        """
        shifts: list[tuple[int, int]] = []
        limits: list[int] = []
        for steps, stretch in enumerate(part.stretches):
            offset = self._offsets[Clock(host, steps)]
            ns, error_ns = offset.ns, offset.error_ns
            if steps and offset.anchor is None:  # nothing dates it, so it continues where the last one ended
                ns = min(shifts[-1][0], stretch.first - part.stretches[steps - 1].last + shifts[-1][0])
                error_ns = shifts[-1][1] + shifts[-1][0] - ns
            shifts.append((ns, error_ns))
            limits.append((stretch.first if offset.anchor is None else offset.anchor) - ns)
        first = self._offsets[Clock(host, 0)]
        shifts = shifts or [(first.ns, first.error_ns)]
        return [(*shift, min(limits[steps + 1 :], default=NEVER)) for steps, shift in enumerate(shifts)]


def _both_ways(distances: _Distances, one: Clock, other: Clock) -> tuple[float, float]:
    """Returns the distance from `one` to `other`, and the distance back."""
    return distances[one][other], distances[other][one]
