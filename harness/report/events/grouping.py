"""Fits any number of events into a few lines, without omitting one.

     5.000 s  All five servers are killed (fault ends at 9.000 s).
     9.010 s  All five servers start. All five servers have no leader.
     9.400 s  Up to 31.200 s: 2 pause faults (n1, n3), 1 leader change (n2), 14 role changes (n1, n2, n3).

First, servers that do the same thing at about the same time share an event. Then events get a line of their own while
there is room: the proof, then major events such as faults and new leaders, then the rest, and within each class those
nearest to the harm. Everything between two such lines becomes one line, which lists or counts its events.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Sequence
from itertools import pairwise

from onethrone.checker.text.plural import plural
from onethrone.harness.report.events.interface import RunEvent
from onethrone.harness.report.formatting import timestamp
from onethrone.nemesis.formatting import join_names

LINES_MAX = 12
"""Maximum number of lines, so that they fit on the first screen of a report."""
REPEATS_MAX = 2
"""Further repetitions of an event get a line of their own only after all other events."""
TOGETHER_NS = 100_000_000
"""Events that are at most this far apart can be told as one, with the time of the first."""

_NUMBERS = {3: "three", 4: "four", 5: "five", 6: "six", 7: "seven", 8: "eight", 9: "nine"}
_PLURAL_VERBS = {"is": "are", "has": "have", "was": "were", "goes": "go"}


def merge_alike(events: Iterable[RunEvent]) -> list[RunEvent]:
    """Joins the minor events in which several servers do the same thing at about the same time."""
    merged: list[RunEvent] = []
    for event in events:
        position = _position_of_alike(merged, event)
        if position is None:
            merged.append(event)
        else:
            alike = merged[position]
            merged[position] = alike._replace(hosts=alike.hosts + event.hosts, ops=alike.ops + event.ops)
    return merged


def _position_of_alike(merged: Sequence[RunEvent], event: RunEvent) -> int | None:
    """Returns the position of the event that `event` can join without passing a major event, or one of its own host."""
    if event.is_major or not event.is_predicate:
        return None
    for position in reversed(range(len(merged))):
        earlier = merged[position]
        if earlier.is_major or event.time - earlier.time > TOGETHER_NS or event.hosts[0] in earlier.hosts:
            return None
        if earlier.text == event.text:
            return position
    return None


def into_lines(
    events: Sequence[RunEvent], proof: Collection[RunEvent], moments: Sequence[int]
) -> list[Sequence[RunEvent]]:
    """Cuts the events into at most `LINES_MAX` consecutive groups, with the most detail near `moments`."""

    def distance_ns(position: int) -> int:
        event = events[position]
        return min(max(event.time - moment, moment - (event.until or event.time), 0) for moment in moments)

    seen: Counter[tuple[str, tuple[str, ...]]] = Counter()
    ranks = {}
    for position in sorted(range(len(events)), key=distance_ns):
        event = events[position]
        seen[event.text, event.hosts] += 1
        # A server in a crash loop must not crowd out everything else.
        ranks[position] = event not in proof, seen[event.text, event.hosts] > REPEATS_MAX, not event.is_major
    cuts = {0, len(events)}
    for position in sorted(ranks, key=ranks.__getitem__):
        with_own_line = cuts | {position, position + 1}
        if len(with_own_line) <= LINES_MAX + 1:
            cuts = with_own_line
    return [events[start:end] for start, end in pairwise(sorted(cuts))]


def count_events(events: Sequence[RunEvent]) -> str:
    """Returns a clause that counts events by type and names their hosts, with the major events first."""
    by_noun: defaultdict[str, list[RunEvent]] = defaultdict(list)
    for event in sorted(events, key=lambda event: (event.fault is None, not event.is_major)):
        by_noun[event.noun].append(event)
    parts = []
    for noun, alike in by_noun.items():
        count = sum(len(event.hosts) if event.is_predicate else 1 for event in alike)
        hosts = sorted({host for event in alike for host in event.hosts})
        parts.append(plural(count, noun) + (f" ({', '.join(hosts)})" if hosts else ""))
    return f"up to {timestamp(events[-1].time)}: {', '.join(parts)}"


def clause_of(event: RunEvent, servers: Collection[str]) -> str:
    """Returns an event as a whole clause. If its subject is all of `servers`, the clause counts them instead."""
    text = with_subject(event.hosts, event.text) if event.is_predicate else event.text
    if len(servers) > 2 and set(event.hosts) == set(servers):
        for names in (join_names(sorted(servers)), join_names(list(event.hosts))):
            if text.startswith(f"{names} "):
                return f"all {_NUMBERS.get(len(servers), len(servers))} servers{text.removeprefix(names)}"
    return text


def with_subject(hosts: Collection[str], predicate: str) -> str:
    """Makes the hosts the subject of a predicate.

    >>> with_subject(["n2"], "follows n3"), with_subject(["n2", "n1"], "follows n3")
    ('n2 follows n3', 'n1 and n2 follow n3')
    """
    verb, space, rest = predicate.partition(" ")
    if len(hosts) > 1:
        verb = _PLURAL_VERBS.get(verb, verb.removesuffix("s"))
    return f"{join_names(sorted(hosts))} {verb}{space}{rest}"
