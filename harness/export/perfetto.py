"""A run as a trace for a trace viewer: Chrome's trace-event JSON, as https://ui.perfetto.dev opens it.

    {"displayTimeUnit":"ms","traceEvents":[
    {"ph":"B","pid":2,"tid":3,"ts":512000.000,"name":"LEADING epoch 4"},
    ...

What is where, from the top (each is a *process* to the viewer, with *threads* in it):

    run         the phases, and an instant for each violation
    servers     a track each: its role, and in it its phase, with all that it reported; and one for each of its groups
                a candidate for a lease has a second track, with a slice for each time in which it kept acting
                if the members change, each host has a track with its status as a member
    faults      a track a kind: from when it may have been in force, and in it, while it surely was, its hosts
    messages    a track a server: what it sent and what arrived, with an arrow between the two
    clients     a track each: its operations

The rules:

1.  Times are microseconds of the run.  The slices of a track are begun and ended (B, E) in the order of time, one
    within another, as the format wants it; where a report's time is before that of the one before it (by no more than
    its error), it is put just after it.  No slice is shorter than a microsecond: Perfetto sorts the ends of one
    instant before its beginnings, so an empty slice would never end.
2.  Messages leave and arrive at one instant, but an arrow needs a slice at either end: each gets a microsecond, after
    the one before it.  The exact times are in its arguments.
3.  The trace is streamed.  Memory holds only the open slices, and the faults and operations that have not ended.
"""

from __future__ import annotations

import heapq
import itertools
import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from onethrone.checker.history import Op, ordered
from onethrone.checker.history.custom import note_text
from onethrone.checker.results import Violation
from onethrone.checker.vocabulary import Vocabulary
from onethrone.harness.common.lease_leaderships import ActingSpan, LeaseLeadership
from onethrone.harness.common.timeline import FaultStep, PhaseStart, Timeline
from onethrone.harness.common.transitions import Transition
from onethrone.harness.replay.messages import Message

RUN, SERVERS, FAULTS, MESSAGES, CLIENTS = 1, 2, 3, 4, 5
_PROCESSES = {RUN: "run", SERVERS: "servers", FAULTS: "faults", MESSAGES: "messages", CLIENTS: "clients"}
_FIRST_TID = 101
"""No thread has the number of a process: that one would be shown as its main thread."""
_PHASES, _VIOLATIONS = _FIRST_TID, _FIRST_TID + 1
_SLICE_NS = 1_000

Event = dict[str, Any]


def perfetto(
    ops: Iterable[Op], messages: Iterable[Message] = (), violations: Iterable[Violation] = ()
) -> Iterator[str]:
    """The lines of the trace of a history, with its messages and violations if they are known."""
    yield '{"displayTimeUnit":"ms","traceEvents":[\n'
    separator = ""
    for event in _events(ops, messages, violations):
        yield separator + json.dumps(event, separators=(",", ":"))
        separator = ",\n"
    yield "\n]}\n"


def _events(ops: Iterable[Op], messages: Iterable[Message], violations: Iterable[Violation]) -> Iterator[Event]:
    for index, (pid, name) in enumerate(_PROCESSES.items()):
        yield {"ph": "M", "pid": pid, "name": "process_name", "args": {"name": name}}
        yield {"ph": "M", "pid": pid, "name": "process_sort_index", "args": {"sort_index": index}}
    yield from _thread(RUN, _PHASES, "phases")
    yield from _thread(RUN, _VIOLATIONS, "violations")
    trace = _Trace()
    for op in ordered(ops):
        yield from trace.feed(op)
    yield from trace.finish()
    for violation in violations:
        args = {"message": violation.message, "ops": violation.ops, "servers": violation.servers}
        yield _event("i", RUN, _VIOLATIONS, violation.time, violation.promise, args) | {"s": "g"}
    yield from _messages(messages, trace.servers)


def _event(ph: str, pid: int, tid: int, ns: int, name: str, args: Mapping[str, Any] | None = None) -> Event:
    event: Event = {"ph": ph, "pid": pid, "tid": tid, "ts": round(ns / 1000, 3), "name": name or "-"}
    if args:
        event["args"] = args
    return event


def _thread(pid: int, tid: int, name: str) -> Iterator[Event]:
    yield {"ph": "M", "pid": pid, "tid": tid, "name": "thread_name", "args": {"name": name}}
    yield {"ph": "M", "pid": pid, "tid": tid, "name": "thread_sort_index", "args": {"sort_index": tid}}


class _Track:
    """Slices in slices, begun and ended in the order of time."""

    def __init__(self, pid: int, tid: int) -> None:
        self.pid, self.tid = pid, tid
        self.now = 0
        self.open: list[str] = []

    def show(self, ns: int, names: list[str], args: Mapping[str, Any] | None = None) -> Iterator[Event]:
        """From now on it is in these slices, the outermost first; the innermost starts again."""
        self.now = max(self.now + (_SLICE_NS if self.open else 0), ns)
        common = 0
        while common < min(len(names) - 1, len(self.open)) and names[common] == self.open[common]:
            common += 1
        for name in reversed(self.open[common:]):
            yield _event("E", self.pid, self.tid, self.now, name)
        for depth, name in enumerate(names[common:], common + 1):
            yield _event("B", self.pid, self.tid, self.now, name, args if depth == len(names) else None)
        self.open = names


class _Fault:
    """The slices of one fault.  They are asynchronous, since faults of one kind may overlap."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.now = 0
        self.open: list[str] = []

    def event(self, ph: str, ns: int, name: str, args: Mapping[str, Any] | None = None) -> Event:
        self.now = max(self.now, ns)
        return _event(ph, FAULTS, 0, self.now, name, args) | {"id2": {"local": f"{self.number:#x}"}, "cat": "fault"}

    def begin(self, ns: int, name: str, args: Mapping[str, Any]) -> Iterator[Event]:
        self.open.append(name)
        yield self.event("b", ns, name, args)

    def end(self, ns: int, depth: int, args: Mapping[str, Any] | None = None) -> Iterator[Event]:
        ns = max(ns, self.now + _SLICE_NS)
        while len(self.open) > depth:
            yield self.event("e", ns, self.open.pop(), args)


class _Trace:
    """Turns ops, in the order of time, into the events of the trace."""

    def __init__(self) -> None:
        self.servers: dict[str, _Track] = {}
        self._timeline = Timeline(window_ns=0)
        self._groups: dict[str, dict[str, _Track]] = {}
        """By host and group."""
        self._tids = itertools.count(_FIRST_TID)
        self._phases = _Track(RUN, _PHASES)
        self._faults: dict[str, _Fault] = {}
        self._fault_numbers = itertools.count(1)
        self._clients: set[int] = set()
        self._pending: dict[int, Op] = {}

    @property
    def now(self) -> int:
        return self._timeline.now

    def feed(self, op: Op) -> Iterator[Event]:
        for change in self._timeline.feed(op):
            match change:
                case Transition():
                    yield from self._transition(change, op)
                case FaultStep():
                    yield from self._fault_step(change, op)
                case PhaseStart():
                    yield from self._phases.show(op.time, [change.name], op.value)
        if isinstance(op.process, int):
            yield from self._client(op, op.process)
        elif (text := note_text(op)) is not None:
            yield _event("i", RUN, _PHASES, op.time, text, {"op": op.index}) | {"s": "t"}
        elif op.f == "run":
            for host in self._timeline.transitions:
                yield from self._server(host)

    def _transition(self, state: Transition, op: Op) -> Iterator[Event]:
        yield from self._server(state.host)
        track = self.servers[state.host]
        if not state.is_report:
            yield from self._leave_groups(state.host, state.time)
        elif state.group is not None:
            yield from track.show(state.time, [])
            tracks = self._groups.setdefault(state.host, {})
            if state.group not in tracks:
                tracks[state.group] = _Track(SERVERS, next(self._tids))
                yield from _thread(SERVERS, tracks[state.group].tid, f"{state.host} in {state.group}")
            track = tracks[state.group]
        fields = op.value if op.process == state.host else {"reason": op.f}
        runs = state.role == "starting" and state.host in self._timeline.candidates
        slices = ["running"] if runs else _slices(state, self._timeline.words)
        yield from track.show(state.time, slices, {"op": op.index, **(fields or {})})

    def _acts(self) -> Iterator[Event]:
        leaderships = self._timeline.lease_leaderships
        for host in dict.fromkeys(leadership.host for leadership in leaderships.all):
            tid = next(self._tids)
            yield from _thread(SERVERS, tid, f"{host} acts")
            yield from (
                _acting(tid, span, leadership) for leadership in leaderships.of(host) for span in leadership.spans
            )

    def _members(self) -> Iterator[Event]:
        for host, entries in self._timeline.roster.statuses.items() if self._timeline.has_roster else ():
            track = _Track(SERVERS, next(self._tids))
            yield from _thread(SERVERS, track.tid, f"{host} as a member")
            for _, time, status, change in entries:
                yield from track.show(time, [status], {"op": change.op} if change else None)
            yield from track.show(self.now, [])

    def _leave_groups(self, host: str, ns: int) -> Iterator[Event]:
        for track in self._groups.get(host, {}).values():
            yield from track.show(ns, [])

    def finish(self) -> Iterator[Event]:
        """Everything that goes on ends where the history does."""
        yield from self._phases.show(self.now, [])
        for host, track in self.servers.items():
            yield from self._leave_groups(host, self.now)
            yield from track.show(self.now, [])
        yield from self._acts()
        yield from self._members()
        for fault in self._faults.values():
            yield from fault.end(self.now, 0)
        for process, invocation in self._pending.items():
            yield self._operation(process, invocation, None)

    def _server(self, host: str) -> Iterator[Event]:
        if host not in self.servers:
            tid = next(self._tids)
            self.servers[host] = _Track(SERVERS, tid)
            yield from _thread(SERVERS, tid, host)
            yield from _thread(MESSAGES, tid, host)

    def _fault_step(self, change: FaultStep, op: Op) -> Iterator[Event]:
        fault, step = change.fault, (change.step, change.type)
        if change.step == "arm":
            return
        if fault.id not in self._faults:
            self._faults[fault.id] = _Fault(next(self._fault_numbers))
        track = self._faults[fault.id]
        args = {"op": op.index, "type": op.type, **op.value} | ({"error": op.error} if op.error else {})
        if step == ("start", "invoke"):
            yield from track.begin(op.time, fault.kind, args)
        elif step == ("start", "ok"):
            if not track.open:
                yield from track.begin(op.time, fault.kind, args)
            yield from track.begin(op.time, ", ".join(fault.hosts) or fault.id, args)
        elif step == ("stop", "invoke"):
            yield from track.end(op.time, 1)
        elif step in (("stop", "ok"), ("start", "fail")):
            yield from track.end(op.time, 0, args)
            del self._faults[fault.id]
        elif track.open:
            yield track.event("n", op.time, track.open[-1], args)

    def _client(self, op: Op, process: int) -> Iterator[Event]:
        if process not in self._clients:
            self._clients.add(process)
            yield from _thread(CLIENTS, _FIRST_TID + process, f"client {process}")
        invocation = self._pending.pop(process, None)
        if op.type == "invoke":
            if invocation is not None:
                yield self._operation(process, invocation, None)
            self._pending[process] = op
        elif invocation is not None:
            yield self._operation(process, invocation, op)

    def _operation(self, process: int, invocation: Op, completion: Op | None) -> Event:
        until = completion.time if completion is not None else self.now
        args = {
            "op": invocation.index,
            "value": invocation.value,
            "server": invocation.server,
            "type": "never answered",
        }
        if completion is not None:
            args |= {"type": completion.type, "value": completion.value} | (
                {"error": completion.error} if completion.error else {}
            )
        name = invocation.f if completion is not None and completion.type == "ok" else f"{invocation.f}: {args['type']}"
        event = _event("X", CLIENTS, _FIRST_TID + process, invocation.time, name, args)
        return event | {"dur": round(max(0, until - invocation.time) / 1000, 3)}


def _acting(tid: int, span: ActingSpan, leadership: LeaseLeadership) -> Event:
    name = "acting" if leadership.token is None else f"acting with token {leadership.token}"
    event = _event("X", SERVERS, tid, span.since, name, {"op": span.op, "acts": span.acts})
    return event | {"dur": round(max(_SLICE_NS, span.until - span.since) / 1000, 3)}


def _slices(state: Transition, words: Vocabulary) -> list[str]:
    """The slices that a server is in after this transition."""
    name = words.role(state.role)
    if not state.is_report:
        return [name]
    if state.role == "LEADING":
        name += f" {words.epoch} {state.epoch}" if state.established else ", not established"
    elif state.role != "LOOKING" and state.leader is not None:
        name += f" server {state.leader}"
    return [name, state.phase or "-"] if words.zab else [name]


def _messages(messages: Iterable[Message], servers: Mapping[str, _Track]) -> Iterator[Event]:
    """A slice for each sending and each arrival, those of a server one after another, and the arrows."""
    free_from: dict[str, int] = {}
    arriving: list[tuple[int, int, Message]] = []

    def slice_(host: str, ns: int, name: str, message: Message) -> tuple[int, Event]:
        at = max(ns, free_from.get(host, 0))
        free_from[host] = at + _SLICE_NS
        args = {"text": message.text, "sent_ns": message.sent_ns, "received_ns": message.received_ns}
        event = _event("X", MESSAGES, servers[host].tid, at, name, args)
        return at, event | {"dur": _SLICE_NS / 1000}

    def arrivals(until: int | None) -> Iterator[Event]:
        while arriving and (until is None or arriving[0][0] <= until):
            ns, number, message = heapq.heappop(arriving)
            at, event = slice_(message.receiver, ns, f"{message.label} from {message.sender}", message)
            yield event
            arrow = _event("f", MESSAGES, servers[message.receiver].tid, at, message.kind)
            yield arrow | {"id": number, "cat": "message", "bp": "e"}

    for number, message in enumerate(messages, 1):
        if message.sender not in servers or message.receiver not in servers:
            continue  # of a host that the history does not know
        yield from arrivals(message.sent_ns - 1)
        lost = "" if message.received_ns is not None else ", lost"
        at, event = slice_(message.sender, message.sent_ns, f"{message.label} to {message.receiver}{lost}", message)
        yield event
        if message.received_ns is not None:
            arrow = _event("s", MESSAGES, servers[message.sender].tid, at, message.kind)
            yield arrow | {"id": number, "cat": "message"}
            heapq.heappush(arriving, (max(message.received_ns, at + _SLICE_NS), number, message))
    yield from arrivals(None)
