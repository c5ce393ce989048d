"""Selects the messages between servers that the page draws, so that a reader can follow a failure.

The page has room for `MESSAGES_MAX` messages. Messages around a violation come first, then election messages, and then
the earliest of the rest.

For a violation that lasts for a period, `undelivered` lists what did not get through: messages that never arrived, and
connections that were refused or timed out.

The columns for the page: `s` is when a message was sent, and `w` how long it took, in microseconds (-1: it never
arrived). `f` and `o` are the lanes of its sender and its receiver, and `k` is its index in `contents`, whose entries
are [kind, text, label].
"""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import Any, NamedTuple

from onethrone.harness import UsageError
from onethrone.harness.replay import saved_messages
from onethrone.harness.replay.messages import Exchange, exchange
from onethrone.harness.replay.server import JOURNAL
from onethrone.harness.report.columns import StringTable, column
from onethrone.harness.report.formatting import US, visible

MESSAGES_MAX = 30_000
AROUND_NS = 3_000_000_000
"""Messages up to this long before or after a violation have priority."""
UNDELIVERED_MAX = 20
"""Maximum number of rows in a violation's table of undelivered messages."""
ROUTINE = ("PING", "PROPOSAL", "ACK", "COMMIT", "INFORM", "REQUEST", "SYNC", "REVALIDATE")
"""The kinds of message that servers send while nothing is wrong."""
NO_JOURNALS = (
    "No messages were recorded in this run. Only the built-in server records them, in a journal in the run's folder."
)
_CONTENT_BYTES_MAX = 800_000


Span = tuple[int, int]
"""A start and an end, in nanoseconds since the run began."""


class Messages(NamedTuple):
    """The messages between a run's servers, prepared for the page."""

    columns: dict[str, Any]
    """The data for the page. If there are no messages, the key `why` gives the reason."""
    notes: list[str]
    exchange: Exchange | None
    """All messages, or None if they were not recorded."""


def read_messages(folder: Path | None, hosts: list[str], violations: list[Span]) -> Messages:
    """Reads the messages in a run's folder, or replays its journals, and selects those for the page.

    `violations` has the period of each violation. If the journals are missing or unreadable, the result says so.
    """
    if folder is None or next(folder.glob(f"*/{JOURNAL}"), None) is None:
        return Messages(columns(Exchange([]), hosts, []) | {"why": NO_JOURNALS}, [], None)
    try:
        traffic = saved_messages.read(folder) or exchange(folder)
    except (UsageError, OSError) as error:
        why = visible(_without_path(error))
        return Messages(columns(Exchange([]), hosts, []) | {"why": why}, [f"Messages: {why}"], None)
    notes = [visible(f"Messages: {note}.") for note in traffic.notes]
    chosen = _choose(traffic, violations)
    if len(chosen) < len(traffic):
        notes.append(
            f"Messages: this page includes {len(chosen)} of {len(traffic)}. Messages within 3 s of a violation "
            "have priority, followed by election messages."
        )
    return Messages(columns(traffic, hosts, chosen), notes, traffic)


def undelivered(traffic: Exchange, span: Span, servers: Collection[str] = ()) -> dict[str, Any]:
    """Summarizes the traffic from or to `servers` (default: all) that did not get through during `span`.

    The key `sent` counts messages, `lost` those that never arrived, and `refused` the failed connection attempts.
    `rows` has one row per link and kind of loss, up to `UNDELIVERED_MAX`: election traffic first, then the most
    frequent.
    """
    since, until = span
    hosts = set(servers or traffic.hosts)
    sent = [m for m in traffic.within(since, until) if m.sent_ns >= since and hosts & {m.sender, m.receiver}]
    rows: dict[tuple[bool, str, str, str], list[int]] = {}
    for message in sent:
        if message.received_ns is None:
            key = (message.kind in ROUTINE, message.kind, message.sender, message.receiver)
            rows.setdefault(key, []).append(message.sent_ns)
    lost = sum(map(len, rows.values()))
    for refusal in traffic.refusals:
        if since <= refusal.at_ns <= until and hosts & {refusal.sender, refusal.receiver}:
            kind = f"connection to the {refusal.port} port: {refusal.reason}"
            rows.setdefault((False, kind, refusal.sender, refusal.receiver), []).append(refusal.at_ns)
    order = sorted(rows.items(), key=lambda row: (row[0][0], -len(row[1]), row[0]))
    return {
        "sent": len(sent),
        "lost": lost,
        "refused": sum(map(len, rows.values())) - lost,
        "rows": [
            {
                "kind": visible(kind),
                "from": visible(a),
                "to": visible(b),
                "count": len(times),
                "first": min(times),
                "last": max(times),
            }
            for (_, kind, a, b), times in order[:UNDELIVERED_MAX]
        ],
        "more": len(order) - len(order[:UNDELIVERED_MAX]),
    }


def _without_path(error: UsageError | OSError) -> str:
    """Returns the error's message, without a UsageError's path, which means nothing on another machine."""
    text = ". ".join(filter(None, (error.message, error.remedy))) if isinstance(error, UsageError) else str(error)
    return text[:1].upper() + text[1:]


def _choose(traffic: Exchange, violations: list[Span]) -> list[int]:
    """Returns the sorted indexes of up to `MESSAGES_MAX` messages, preferring those near violations and elections."""
    if len(traffic.rows) <= MESSAGES_MAX:
        return list(range(len(traffic.rows)))
    windows: list[list[int]] = []
    for since, until in sorted(violations):
        if windows and since - AROUND_NS <= windows[-1][1]:
            windows[-1][1] = max(windows[-1][1], until + AROUND_NS)
        else:
            windows.append([since - AROUND_NS, until + AROUND_NS])
    near_violation: list[int] = []
    of_elections: list[int] = []
    others: list[int] = []
    routine = {index for index, (kind, _, _) in enumerate(traffic.descriptions) if kind in ROUTINE}
    window = 0
    for index, row in enumerate(traffic.rows):
        sent_ns, description = row[0], row[4]
        while window < len(windows) and windows[window][1] < sent_ns:
            window += 1
        if window < len(windows) and windows[window][0] <= sent_ns:
            near_violation.append(index)
        elif description in routine:
            others.append(index)
        else:
            of_elections.append(index)
    return sorted((near_violation + of_elections + others)[:MESSAGES_MAX])


def columns(traffic: Exchange, hosts: list[str], chosen: list[int]) -> dict[str, Any]:
    """Returns the page's columns for the messages at the `chosen` indexes whose ends are both among `hosts`."""
    lane_of = {host: lane for lane, host in enumerate(hosts)}
    lanes = [lane_of.get(host, -1) for host in traffic.hosts]
    # A row starts with: time sent, time received, sender, receiver, index of the description.
    rows = [traffic.rows[n] for n in chosen]
    rows = [row for row in rows if lanes[row[2]] >= 0 and lanes[row[3]] >= 0]
    contents: list[list[str]] = []
    indexes: dict[int, int] = {}
    budget = StringTable(_CONTENT_BYTES_MAX)
    for row in rows:
        if row[4] not in indexes:
            kind, text, label = traffic.descriptions[row[4]]
            text = text if budget.add(text) >= 0 else label
            indexes[row[4]] = len(contents)
            contents.append([kind, visible(text), visible(label)])
    return {
        "s": column(row[0] // US for row in rows),
        "w": column(-1 if row[1] < 0 else row[1] // US - row[0] // US for row in rows),
        "f": column(lanes[row[2]] for row in rows),
        "o": column(lanes[row[3]] for row in rows),
        "k": column(indexes[row[4]] for row in rows),
        "contents": contents,
        "why": "" if rows else "The journals contain no messages between servers.",
    }
