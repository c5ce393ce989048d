"""Bounds the offsets between the servers' clocks from cause and effect.

The model.  A clock is ahead of the true time by an unknown, fixed offset.  An effect never precedes its cause.  So if
n2 logs that it follows n1 at 10:00:05, and n1 logged its election at 10:00:00, then n2's clock is at most 5 s ahead of
n1's.  These are difference constraints (Cormen et al., section 24.4), and shortest paths give the tightest bounds.

The causes and their effects:

*   A leader is elected, and a follower names it.  Without epochs, the follower's lines are matched with the elections
    under the offset that explains most of them.
*   A follower joins, and its leader lists it among those that have acknowledged.
*   A server votes, and the candidate wins, if all servers have logs and it needed every vote that they show.

The rules for the estimate:

1.  It is 0 where that is possible, unless a follower keeps up with its leader a whole number of time zones later.
2.  The reference is the server whose clock is in the middle, so that one wrong clock moves only its own lines.
3.  A log that goes back in time gets a new offset from there on.
4.  If no offsets satisfy all constraints, the typical ones decide.  The error then covers the others.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice, pairwise, product
from typing import NamedTuple

from onethrone.checker.history.op import TIME_MAX
from onethrone.checker.imported import ImportedClock
from onethrone.harness.importer.dates import MINUTE_NS, SECOND_NS
from onethrone.harness.importer.servers import Ensemble, Server
from onethrone.harness.importer.tracks import Event, Track

EVENTS_MAX = 50_000
"""Maximum number of a track's events that are searched for causes and effects."""
MATCHED_MAX = 100
"""Maximum number of a pair's elections, and of its follower's lines, that are matched in every combination."""
CLOCKS_MAX = 100
OFFSET_MAX_NS = 27 * 60 * MINUTE_NS
"""Time zones are less than this apart.  A longer lag says nothing, or compares the wrong lines."""
ZONE_NS = 30 * MINUTE_NS
PROMPT_NS = 2 * SECOND_NS
"""How soon after an election a follower that is there names the leader, as a rule."""
UNNAMED_SLACK_NS = SECOND_NS
"""How long before a leader's own line a follower may name it, if that one shows neither an epoch nor that it serves."""


class Clock(NamedTuple):
    """A server's clock between two steps."""

    host: str
    steps: int


class Lag(NamedTuple):
    """A cause and its effect.  The effect's clock is ahead of the cause's by at most `ns`."""

    cause: Clock
    effect: Clock
    cause_at: int
    effect_at: int
    slack_ns: int
    is_prompt: bool = False
    """Whether the effect's server was running before, so that it probably did not lag."""

    @property
    def ns(self) -> int:
        """The bound."""
        return self.effect_at + self.slack_ns - self.cause_at


@dataclass
class Stint:
    """A time in which a server led, or followed one leader."""

    clock: Clock
    since: int
    until: int
    epoch: int | None
    is_prompt: bool
    """Whether its log has the server's state before it."""
    is_election: bool
    """Whether its first state is in no phase, as Raft's "became leader" is."""
    sure: tuple[int, int] | None = None
    """The time and the error of its first state that must come after the election."""
    acks: dict[int, tuple[int, int]] = field(default_factory=dict)
    """For a leader, by sid: the time and the error of the first state that lists this follower."""


class _Stints:
    """The stints and the votes in all logs."""

    def __init__(self, ensemble: Ensemble) -> None:
        self.by_server: defaultdict[tuple[str | None, int, int], list[Stint]] = defaultdict(list)
        """By group, server and leader."""
        self.votes: defaultdict[tuple[str | None, int, int], dict[Clock, int]] = defaultdict(dict)
        """By group, candidate and epoch: when each other server voted."""
        for server in ensemble.logged:
            for track in server.tracks:
                self._read(server, islice(ensemble.events(track), EVENTS_MAX))

    def _read(self, server: Server, events: Iterable[Event]) -> None:
        current: dict[str | None, tuple[int | None, Stint | None]] = {}
        for event in events:
            if event.f == "state":
                group = event.value.get("group")
                current[group] = self._enter(server, event, current.get(group))
            elif event.f in ("started", "stopped"):
                for _, stint in current.values():
                    if stint is not None:
                        stint.until = event.at
                current.clear()

    def _enter(
        self, server: Server, event: Event, before: tuple[int | None, Stint | None] | None
    ) -> tuple[int | None, Stint | None]:
        value, clock = event.value, Clock(server.host, event.steps)
        group, epoch = value.get("group"), None if value.get("epoch_inferred") else value["epoch"]
        leader = server.sid if value["role"] == "LEADING" else None if value["role"] == "LOOKING" else value["leader"]
        if (granted := value.get("granted")) and granted["to"] not in ("nobody", server.sid):
            self.votes[group, granted["to"], granted["epoch"]].setdefault(clock, event.at)
        old_leader, stint = before or (None, None)
        if stint is not None and (leader != old_leader or len({stint.epoch, epoch} - {None}) > 1):
            stint.until, stint = event.at, None
        if leader is None or event.is_doubtful:
            return leader, stint
        if stint is None:
            stint = Stint(clock, event.at, TIME_MAX * 8, epoch, before is not None, value["phase"] is None)
            self.by_server[group, server.sid, leader].append(stint)
        if clock == stint.clock:
            _extend(stint, event, epoch)
        return leader, stint


def _extend(stint: Stint, event: Event, epoch: int | None) -> None:
    value = event.value
    stint.epoch = epoch if stint.epoch is None else stint.epoch
    if stint.sure is None and (epoch is not None or value["phase"] == "broadcast"):
        stint.sure = (event.at, event.error_ns)
    for sid in (value.get("evidence") or {}).get("newleader_acks") or ():
        stint.acks.setdefault(int(sid), (event.at, event.error_ns))


def find_lags(ensemble: Ensemble) -> list[Lag]:
    """The causes and effects between the logs of different servers."""
    stints, lags = _Stints(ensemble), []
    pairs: defaultdict[tuple[int, int], list[tuple[int, list[Stint], list[Stint]]]] = defaultdict(list)
    for (group, sid, leader), follows in stints.by_server.items():
        reigns = stints.by_server.get((group, leader, leader), [])
        if sid != leader and reigns:
            pairs[min(sid, leader), max(sid, leader)].append((sid, follows, reigns))
        elif sid == leader and len(ensemble.logged) == len(ensemble.servers) > 2:
            lags += _needed_votes(stints, group, sid, len(ensemble.groups.get(group or "", ensemble.servers)))
    for (low, _), of_pair in pairs.items():
        ahead_ns = _likeliest_offset([(1 if sid == low else -1, *rest) for sid, *rest in of_pair])  # type: ignore[misc]
        for sid, follows, reigns in of_pair:
            for follow, reign in _matches(follows, reigns, ahead_ns if sid == low else -ahead_ns):
                lags += _lags_of(follow, reign, sid, ahead_ns if sid == low else -ahead_ns)
    return [lag for lag in lags if abs(lag.ns) < OFFSET_MAX_NS]


def _needed_votes(stints: _Stints, group: str | None, sid: int, members: int) -> Iterator[Lag]:
    for reign in stints.by_server[group, sid, sid]:
        votes = stints.votes.get((group, sid, -1 if reign.epoch is None else reign.epoch), {})
        if reign.sure and reign.is_prompt and len(votes) == members // 2 and reign.sure[0] == reign.since:
            yield from (Lag(clock, reign.clock, at, *reign.sure) for clock, at in votes.items())


def _lags_of(follow: Stint, reign: Stint, sid: int, ahead_ns: int) -> Iterator[Lag]:
    if reign.is_prompt or (reign.epoch is not None and reign.epoch == follow.epoch and reign.is_election):
        at, slack_ns = follow.sure or (follow.since, UNNAMED_SLACK_NS + SECOND_NS)
        yield Lag(reign.clock, follow.clock, reign.since, at, slack_ns, follow.is_prompt)
    if sid in reign.acks and abs(follow.since - ahead_ns - reign.since) < PROMPT_NS:
        yield Lag(follow.clock, reign.clock, follow.since, *reign.acks[sid])


def _is_zone(ns: int) -> bool:
    return abs(ns) > ZONE_NS // 2 and abs((ns + ZONE_NS // 2) % ZONE_NS - ZONE_NS // 2) < 2 * PROMPT_NS


def _likeliest_offset(of_pair: Sequence[tuple[int, list[Stint], list[Stint]]]) -> int:
    """How far one server of a pair is ahead of the other, roughly.  The sign is 1 where it is the follower."""
    offsets = sorted(
        (sign * (follow.since - reign.since), id(follow))
        for sign, follows, reigns in of_pair[:MATCHED_MAX]
        for follow, reign in product(follows[:MATCHED_MAX], reigns[:MATCHED_MAX])
        if reign.is_prompt and len({follow.epoch, reign.epoch} - {None}) < 2
        if abs(follow.since - reign.since) < OFFSET_MAX_NS
    )

    def explained(ns: int) -> int:
        since, until = bisect_left(offsets, (ns - SECOND_NS,)), bisect_left(offsets, (ns + SECOND_NS,))
        return len({follow for _, follow in offsets[since : min(until, since + MATCHED_MAX)]})

    best = max([0, *(ns for ns, _ in offsets)], key=lambda ns: (explained(ns), -abs(ns)))
    possible = sum(min(len(follows), len(reigns), MATCHED_MAX) for _, follows, reigns in of_pair[:MATCHED_MAX])
    is_likely = explained(best) > 1 or _is_zone(best) or abs(best) < MINUTE_NS
    return best if is_likely and 2 * explained(best) >= possible else 0


def _matches(follows: Sequence[Stint], reigns: Sequence[Stint], ahead_ns: int) -> Iterator[tuple[Stint, Stint]]:
    """Each stint of a follower with the reign that it joined.  In doubt that is the earlier, which bounds less."""
    by_epoch: defaultdict[int | None, list[Stint]] = defaultdict(list)
    for reign in reigns:
        by_epoch[reign.epoch].append(reign)
    ordered = sorted(reigns, key=lambda reign: reign.until)
    ends = [reign.until for reign in ordered]
    # After an epoch has gone down, the cluster may be another one.  Only the last count of epochs is matched by them.
    epochs = [(position, follow.epoch) for position, follow in enumerate(follows) if follow.epoch is not None]
    start = max((new[0] for old, new in pairwise(epochs) if new[1] < old[1]), default=0)
    for follow in follows[start:]:
        if follow.epoch is not None:
            if len(by_epoch[follow.epoch]) == 1:
                yield follow, by_epoch[follow.epoch][0]
            continue
        at = (follow.sure or (follow.since,))[0] - ahead_ns
        for reign in ordered[(position := bisect_right(ends, at - PROMPT_NS)) : position + 1]:
            if reign.since <= at + PROMPT_NS:
                yield follow, reign


@dataclass
class Offset:
    """How far a clock is ahead of the reference, in nanoseconds.  A bound is None if there is none."""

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
    """`distances[a][b]` is how far b can be ahead of a at most.  Contradictions cost the tightest constraints."""
    by_edge: defaultdict[tuple[Clock, Clock], list[int]] = defaultdict(list)
    for lag in sorted(lags, key=lambda lag: lag.ns):
        by_edge[lag.cause, lag.effect].append(lag.ns)
    for share in (0, 0.25, 0.5, 0.999, None):
        distances: _Distances = {a: {b: 0 if a == b else math.inf for b in clocks} for a in clocks}
        for (cause, effect), bounds in by_edge.items() if share is not None else ():
            distances[cause][effect] = bounds[int((share or 0) * len(bounds))]
        if _shorten(distances):
            break
    return distances


def _shorten(distances: _Distances) -> bool:
    """Floyd-Warshall, in place.  Returns False if there is a negative cycle."""
    for via, onward in distances.items():
        for start, row in distances.items():
            if (first_leg := row[via]) != math.inf:
                row |= {end: first_leg + leg for end, leg in onward.items() if first_leg + leg < row[end]}
                if row[start] < 0:
                    return False
    return True


def _estimate(low: float, high: float, zones: Iterable[int]) -> int:
    """The offset to assume between two bounds.  `zones` are the whole time zones that the lags suggest."""
    preferred = next((ns for ns in zones if low - PROMPT_NS * 2 <= ns <= high + PROMPT_NS * 2), 0)
    if low <= preferred <= high:
        return preferred
    if high - low <= PROMPT_NS:
        return int(low + high) // 2
    return int(low if preferred < low else high)


def _solve(reference: Clock, distances: _Distances, lags: Sequence[Lag]) -> dict[Clock, Offset]:
    tightest: dict[tuple[Clock, Clock], Lag] = {}
    for lag in sorted(lags, key=lambda lag: (lag.ns, not lag.is_prompt)):
        tightest.setdefault((lag.cause, lag.effect), lag)
    prompt = {(lag.cause, lag.effect) for lag in lags if lag.is_prompt and _is_zone(lag.ns)}
    zones = {
        edge: round(lag.ns / ZONE_NS) * ZONE_NS for edge, lag in tightest.items() if edge in prompt and _is_zone(lag.ns)
    }
    zones |= {(effect, cause): -ns for (cause, effect), ns in zones.items()}
    offsets: dict[Clock, Offset] = {}
    for clock in sorted(
        distances, key=lambda c: (c != reference, min(distances[reference][c], distances[c][reference]))
    ):
        low = max((known.ns - distances[clock][other] for other, known in offsets.items()), default=0)
        high = min((known.ns + distances[other][clock] for other, known in offsets.items()), default=0)
        ns = _estimate(low, high, (known.ns + zones[o, clock] for o, known in offsets.items() if (o, clock) in zones))
        bounds = (-distances[clock][reference], distances[reference][clock])
        offsets[clock] = Offset(ns, *(None if math.isinf(bound) else int(bound) for bound in bounds))  # type: ignore[arg-type]
    return offsets


def _check(offsets: dict[Clock, Offset], lags: Iterable[Lag], reference: Clock) -> None:
    for lag in lags:
        spare_ns = lag.ns - (offsets[lag.effect].ns - offsets[lag.cause].ns)
        for clock, at in ((lag.cause, lag.cause_at), (lag.effect, lag.effect_at)):
            offset = offsets[clock]
            offset.excess_ns = max(offset.excess_ns, 0 if clock == reference else -spare_ns)
            if 0 <= spare_ns <= 2 * PROMPT_NS:
                offset.anchor = at if offset.anchor is None else min(offset.anchor, at)


class Clocks:
    """The offsets of an ensemble's clocks, and the times of its events on the reference's."""

    def __init__(self, ensemble: Ensemble) -> None:
        self._ensemble = ensemble
        self._sizes: defaultdict[Clock, int] = defaultdict(int)
        for server in ensemble.logged:
            self._sizes[Clock(server.host, 0)] += 0
            for track in server.tracks:
                for steps, stretch in enumerate(track.stretches):
                    self._sizes[Clock(server.host, steps)] += stretch.events
        clocks = sorted(self._sizes, key=lambda clock: -self._sizes[clock])[:CLOCKS_MAX]
        lags = [lag for lag in find_lags(ensemble) if lag.cause in clocks and lag.effect in clocks]
        distances = _distances(clocks, lags)
        self.reference = max(clocks, key=lambda a: sum(ns != math.inf for b in clocks for ns in _both(distances, a, b)))
        offsets = _solve(self.reference, distances, lags)
        related = [clock for clock in offsets if min(_both(distances, self.reference, clock)) != math.inf]
        middle = sorted(related, key=lambda clock: offsets[clock].ns)[len(related) // 2]
        if len(related) > 2 and offsets[middle].ns:
            self.reference, offsets = middle, _solve(middle, distances, lags)
        _check(offsets, lags, self.reference)
        self._offsets = {clock: offsets.get(clock, Offset()) for clock in self._sizes}

    def of_host(self, host: str) -> ImportedClock:
        """What the history says about a host's clock."""
        clocks = [clock for clock in self._sizes if clock.host == host]
        offset = self._offsets[max(clocks, key=lambda clock: (clock == self.reference, self._sizes[clock]))]
        is_contradictory = any(self._offsets[clock].excess_ns for clock in clocks)
        return ImportedClock(offset.ns, offset.min_ns, offset.max_ns, is_contradictory, len(clocks) - 1)

    def corrections(self, host: str, track: Track) -> list[tuple[int, int, int]]:
        """For each stretch of a track: what to subtract from its times, their error, and their upper limit."""
        shifts: list[tuple[int, int]] = []
        limits: list[int] = []
        for steps, stretch in enumerate(track.stretches):
            offset = self._offsets[Clock(host, steps)]
            ns, error_ns = offset.ns, offset.error_ns
            if steps and offset.anchor is None:  # nothing dates it, so it continues where the last one ended
                ns = min(shifts[-1][0], stretch.first - track.stretches[steps - 1].last + shifts[-1][0])
                error_ns = shifts[-1][1] + shifts[-1][0] - ns
            shifts.append((ns, error_ns))
            limits.append((stretch.first if offset.anchor is None else offset.anchor) - ns)
        first = self._offsets[Clock(host, 0)]
        shifts = shifts or [(first.ns, first.error_ns)]
        return [(*shift, min(limits[steps + 1 :], default=TIME_MAX * 8)) for steps, shift in enumerate(shifts)]


def _both(distances: _Distances, one: Clock, other: Clock) -> tuple[float, float]:
    return distances[one][other], distances[other][one]
