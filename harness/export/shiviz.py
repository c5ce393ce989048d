"""The messages of a run as a log with vector clocks, for ShiViz (https://bestchai.bitbucket.io/shiviz/).

    (?<host>\\S+) (?<clock>\\{\\S*\\}) (?<time>\\S+) (?<event>.*)
                                                        <- no second execution in this file
    n2 {"n2":1} 2.482870s to n4: vote 2, round 1
    n4 {"n4":1,"n2":1} 2.488910s from n2: vote 2, round 1

The model.  A line is an event of one server: it sent a message, a message arrived, or its state changed.  A vector
clock says of each server how many of its events this one may have been caused by.  The rules:

1.  The events of a server are in the order of its journal; an arrival comes before what it made the server send.
    A transition is placed among them by its time.
2.  Each event adds one to its server's own part of the clock, and an arrival takes over the clock of its sending, which
    therefore stands before it in the file.
3.  ShiViz wants each server's count to begin with 1 and to leave nothing out.  So the clocks are those of what is
    exported, and a message whose sending is left out (it was sent before `since`) is an event of its receiver alone.
4.  Pings are left out: they are most of what is sent, and say only that a server is alive.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from onethrone.checker.history import Op, ordered
from onethrone.checker.vocabulary import Vocabulary
from onethrone.harness.common.timeline import Timeline
from onethrone.harness.common.transitions import Transition
from onethrone.harness.replay.messages import Message
from onethrone.harness.report.formatting import visible

HEADER = "(?<host>\\S+) (?<clock>\\{\\S*\\}) (?<time>\\S+) (?<event>.*)\n\n"
_ARRIVAL, _STATE, _SENDING = 0, 1, 2


class _Event(NamedTuple):
    """Sorts in its server's order: what a line of the journal received comes before what it sent."""

    line: int
    kind: int
    number: int
    """The number of the message."""
    time: int
    text: str


@dataclass
class _Server:
    events: list[_Event] = field(default_factory=list)
    done: int = 0
    clock: dict[str, int] = field(default_factory=dict)


def shiviz(messages: Iterable[Message], ops: Iterable[Op], since_ns: int, until_ns: int) -> Iterator[str]:
    """The lines of the log: of messages sent and arrived, and of states, in this part of the run, both ends included.

    `ops` are those of the history.
    """
    servers, arrows = _message_events(messages, since_ns, until_ns)
    changes: dict[str, list[_Event]] = {}
    timeline = Timeline(window_ns=0)
    for state in (change for op in ordered(ops) for change in timeline.feed(op) if isinstance(change, Transition)):
        if state.is_report and since_ns <= state.time <= until_ns:
            changes.setdefault(state.host, []).append(
                _Event(0, _STATE, -1, state.time, _describe(state, timeline.words))
            )
    for host, of_host in changes.items():
        server = servers.setdefault(host, _Server())
        server.events = _merge(server.events, of_host)
    yield HEADER
    yield from _lines(servers, arrows)


def _message_events(messages: Iterable[Message], since_ns: int, until_ns: int) -> tuple[dict[str, _Server], set[int]]:
    """The sendings and arrivals of each server, and the numbers of the messages that have both."""
    servers: dict[str, _Server] = {}
    arrows: set[int] = set()
    for number, message in enumerate(messages):
        if message.kind == "PING":
            continue
        if since_ns <= message.sent_ns <= until_ns:
            lost = "" if message.received_ns is not None else ", which never arrived"
            text = f"to {message.receiver}: {message.label}{lost}"
            event = _Event(message.sent_line, _SENDING, number, message.sent_ns, text)
            servers.setdefault(message.sender, _Server()).events.append(event)
            if message.received_ns is not None and message.received_ns <= until_ns:
                arrows.add(number)
        if message.received_ns is not None and since_ns <= message.received_ns <= until_ns:
            text = f"from {message.sender}: {message.label}"
            event = _Event(message.received_line or 0, _ARRIVAL, number, message.received_ns, text)
            servers.setdefault(message.receiver, _Server()).events.append(event)
    for server in servers.values():
        server.events.sort()
    return servers, arrows


def _merge(events: list[_Event], changes: list[_Event]) -> list[_Event]:
    """Each change before the first event that is later, or that is a sending at the same time."""
    merged: list[_Event] = []
    at = 0
    for change in changes:
        while at < len(events) and (events[at].time, events[at].kind) < (change.time, _STATE):
            merged.append(events[at])
            at += 1
        merged.append(change)
    return merged + events[at:]


def _lines(servers: dict[str, _Server], arrows: set[int]) -> Iterator[str]:
    """One event after another, the earliest first, an arrival after its sending."""
    clocks: dict[int, dict[str, int]] = {}
    waiting: dict[int, str] = {}
    ready = [(server.events[0].time, host) for host, server in servers.items() if server.events]
    heapq.heapify(ready)
    while ready or waiting:
        if ready:
            _, host = heapq.heappop(ready)
        else:
            # No real run has a cycle.  The server that has waited longest goes on without its sender's clock.
            number, host = next(iter(waiting.items()))
            del waiting[number]
            arrows.discard(number)
        server = servers[host]
        event = server.events[server.done]
        if event.kind == _ARRIVAL and event.number in arrows:
            cause = clocks.pop(event.number, None)
            if cause is None:
                waiting[event.number] = host
                continue
            for other, count in cause.items():
                server.clock[other] = max(server.clock.get(other, 0), count)
        server.clock[host] = server.clock.get(host, 0) + 1
        if event.kind == _SENDING and event.number in arrows:
            clocks[event.number] = dict(server.clock)
            if event.number in waiting:
                blocked = waiting.pop(event.number)
                heapq.heappush(ready, (event.time, blocked))
        yield _line(host, server.clock, event)
        server.done += 1
        if server.done < len(server.events):
            heapq.heappush(ready, (server.events[server.done].time, host))


def _line(host: str, clock: dict[str, int], event: _Event) -> str:
    counts = ",".join(f'"{name}":{count}' for name, count in sorted(clock.items()))
    text = " ".join(event.text.split()) or "-"
    return visible(f"{host} {{{counts}}} {event.time / 1e9:.6f}s {text}") + "\n"


def _describe(state: Transition, words: Vocabulary) -> str:
    epoch = state.epoch is not None and f"{words.epoch} {state.epoch}"
    parts = (words.role(state.role), words.zab and state.phase, epoch, state.established and "established")
    return ", ".join(part for part in parts if part)
