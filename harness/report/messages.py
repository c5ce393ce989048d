"""The messages that the page draws: at most `MESSAGES_MAX`, chosen so that a failure can be followed.

    all messages around a violation  >  those of elections, anywhere  >  the beginning of everything else

Of a violation that has a span (liveness), `undelivered` lists what did not get through in it: messages that never
arrived, and connections that were refused or not made in time.

Columns, for the page: `s` sent and `w` how long it took, in microseconds (-1: it never arrived), `f` from and `o` to,
hosts by their places, `k` the place of what it says in `said`: [kind, text, label].
"""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import Any, NamedTuple

from onethrone.harness import UsageError
from onethrone.harness.replay.messages import Exchange, exchange
from onethrone.harness.replay.server import JOURNAL
from onethrone.harness.report.formatting import Strings, column, visible

MESSAGES_MAX = 30_000
AROUND_NS = 3_000_000_000
"""Nanoseconds before and after a violation within which every message is wanted."""
UNDELIVERED_MAX = 20
"""Maximum number of rows of what did not get through in the span of a violation."""
ROUTINE = ("PING", "PROPOSAL", "ACK", "COMMIT", "INFORM", "REQUEST", "SYNC", "REVALIDATE")
"""What an ensemble says while nothing happens."""
NO_JOURNALS = (
    "The messages between servers come from the servers' journals, and there are none: another system than Onethrone's "
    "own server keeps no journal, and a bare history is without its run's folder."
)
US = 1_000
_SAID_BYTES_MAX = 800_000


Span = tuple[int, int]
"""From when to when, in nanoseconds of the run."""


class Exchanged(NamedTuple):
    """The messages of a run, as the page gets them."""

    columns: dict[str, Any]
    """Without journals there are no messages, and `why` in it says so."""
    notes: list[str]
    found: Exchange | None
    """None: no message is known."""


def exchanged(folder: Path | None, hosts: list[str], violations: list[Span]) -> Exchanged:
    """The messages of the run in `folder`.  `violations`: the span of each, or its instant twice."""
    if folder is None or next(folder.glob(f"*/{JOURNAL}"), None) is None:
        return Exchanged(columns(Exchange([]), hosts, []) | {"why": NO_JOURNALS}, [], None)
    try:
        found = exchange(folder)
    except (UsageError, OSError) as error:
        return Exchanged(columns(Exchange([]), hosts, []) | {"why": visible(_plainly(error))}, [], None)
    notes = [f"Messages: {note}." for note in found.notes]
    chosen = _chosen(found, violations)
    if len(chosen) < len(found):
        notes.append(
            f"Messages: {len(chosen)} of {len(found)} are in this page; all of those within 3 s of a violation come "
            "first, then those of elections."
        )
    return Exchanged(columns(found, hosts, chosen), notes, found)


def undelivered(found: Exchange, span: Span, who: Collection[str] = ()) -> dict[str, Any]:
    """What did not get through from the beginning to the end of a span, from or to the servers `who` (or any).

    `sent`, `lost` and `refused` count messages, those of them that never arrived, and dials that failed.  `rows` have
    the same kind of loss on the same link together: elections first, then the most frequent; at most UNDELIVERED_MAX.
    """
    since, until = span
    hosts = set(who or found.hosts)
    sent = [m for m in found.within(since, until) if m.sent_ns >= since and hosts & {m.sender, m.receiver}]
    rows: dict[tuple[bool, str, str, str], list[int]] = {}
    for message in sent:
        if message.received_ns is None:
            key = (message.kind in ROUTINE, message.kind, message.sender, message.receiver)
            rows.setdefault(key, []).append(message.sent_ns)
    lost = sum(map(len, rows.values()))
    for refusal in found.refusals:
        if since <= refusal.at_ns <= until and hosts & {refusal.sender, refusal.receiver}:
            what = f"connection to its {refusal.port} port: {refusal.reason}"
            rows.setdefault((False, what, refusal.sender, refusal.receiver), []).append(refusal.at_ns)
    order = sorted(rows.items(), key=lambda row: (row[0][0], -len(row[1]), row[0]))
    return {
        "sent": len(sent),
        "lost": lost,
        "refused": sum(map(len, rows.values())) - lost,
        "rows": [
            {
                "what": visible(what),
                "from": visible(a),
                "to": visible(b),
                "count": len(times),
                "first": min(times),
                "last": max(times),
            }
            for (_, what, a, b), times in order[:UNDELIVERED_MAX]
        ],
        "more": len(order) - len(order[:UNDELIVERED_MAX]),
    }


def _plainly(error: UsageError | OSError) -> str:
    """Without the folder's path, which means nothing in another place."""
    text = ". ".join(filter(None, (error.message, error.remedy))) if isinstance(error, UsageError) else str(error)
    return text[:1].upper() + text[1:]


def _chosen(found: Exchange, violations: list[Span]) -> list[int]:
    """Places of rows, in order."""
    if len(found.rows) <= MESSAGES_MAX:
        return list(range(len(found.rows)))
    windows: list[list[int]] = []
    for since, until in sorted(violations):
        if windows and since - AROUND_NS <= windows[-1][1]:
            windows[-1][1] = max(windows[-1][1], until + AROUND_NS)
        else:
            windows.append([since - AROUND_NS, until + AROUND_NS])
    ranks: tuple[list[int], ...] = ([], [], [])
    routine = {place for place, (kind, _, _) in enumerate(found.descriptions) if kind in ROUTINE}
    window = 0
    for place, row in enumerate(found.rows):
        while window < len(windows) and windows[window][1] < row[0]:
            window += 1
        near = window < len(windows) and windows[window][0] <= row[0]
        ranks[0 if near else 2 if row[4] in routine else 1].append(place)
    return sorted((ranks[0] + ranks[1] + ranks[2])[:MESSAGES_MAX])


def columns(found: Exchange, hosts: list[str], chosen: list[int]) -> dict[str, Any]:
    """The chosen rows of `found`, for a page whose hosts are these."""
    place = {host: n for n, host in enumerate(hosts)}
    theirs = [place.get(host, -1) for host in found.hosts]
    rows = [found.rows[n] for n in chosen]
    rows = [row for row in rows if theirs[row[2]] >= 0 and theirs[row[3]] >= 0]
    said: list[list[str]] = []
    places: dict[int, int] = {}
    room = Strings(_SAID_BYTES_MAX)
    for row in rows:
        if row[4] not in places:
            kind, text, label = found.descriptions[row[4]]
            text = text if room.add(text) >= 0 else label
            places[row[4]] = len(said)
            said.append([kind, visible(text), visible(label)])
    return {
        "s": column(row[0] // US for row in rows),
        "w": column(-1 if row[1] < 0 else row[1] // US - row[0] // US for row in rows),
        "f": column(theirs[row[2]] for row in rows),
        "o": column(theirs[row[3]] for row in rows),
        "k": column(places[row[4]] for row in rows),
        "said": said,
        "why": "" if rows else "No message between two servers with a journal.",
    }
