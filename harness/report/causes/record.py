"""What the servers, the clients and the faults of a run did, arranged for the stories of its violations.

A *regression* is a report of less than the server had reported before, of what it must never forget: its epoch, its
vote, or its log.  All times are nanoseconds of the run.
"""

from __future__ import annotations

import copy
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from typing import Literal, NamedTuple

from onethrone.checker.history import Op, ordered
from onethrone.checker.results import Violation
from onethrone.checker.schema import EnsembleSettings, Granted, RunOp
from onethrone.harness.common.leaders import Leadership
from onethrone.harness.common.timeline import Timeline
from onethrone.harness.common.transitions import Transition
from onethrone.harness.report.fault_index import FaultIndex
from onethrone.harness.report.formatting import as_dict
from onethrone.harness.report.outages import Stretches

SLACK_NS = 100_000_000
"""Two events that are this close may have happened in either order, or be two reports of one thing."""
FOREVER = 1 << 62


class Error(NamedTuple):
    """An error that a server logged, or that a client got."""

    op: Op
    text: str
    signature: str
    """What its repetitions have in common."""
    waited_ns: int = 0
    """For how long the client had waited."""


class Regression(NamedTuple):
    """A server reported less than before.  `down` is when it went down in between, if it did."""

    what: Literal["epoch", "vote", "log"]
    before: Transition
    after: Transition
    down: Transition | None


def settled(state: Transition | None) -> bool:
    """Whether the server is an established leader, or follows one and has caught up."""
    if state is None or state.role not in ("LEADING", "FOLLOWING", "OBSERVING"):
        return False
    return state.established or state.phase in ("broadcast", None)


class RunRecord:
    """Collects what the causes of these violations need, while it feeds the ops of a history to `timeline`."""

    def __init__(self, timeline: Timeline, violations: Sequence[Violation], is_shrunk: bool = False) -> None:
        self.timeline = timeline
        self.violations = violations
        self.is_shrunk = is_shrunk
        """Whether `shrink` made the run, so that all of its faults belong to the story."""
        self.ops: dict[int, Op] = {}
        """The ops that prove the violations, by index."""
        self.writes: defaultdict[int, dict[str, Op]] = defaultdict(dict)
        """If a violation is about values: the ops of each `create`, by value and type."""
        self.listings: dict[str, Op] = {}
        """The last `read-all` that each server answered."""
        self.errors: list[Error] = []
        self.snapshots: list[Op] = []
        self.served: defaultdict[str | None, list[int]] = defaultdict(list)
        """When each server answered a client with `ok`."""
        self._sent: dict[int, int] = {}
        """By client, when it sent its last request."""
        self._indexes = {index for violation in violations for index in violation.ops}
        self._has_values = any("first" in violation.numbers for violation in violations)
        self._transitions: dict[str | None, list[Transition]] = {violation.group: [] for violation in violations}
        """Of each group that has a violation, with the starts and stops of the servers."""
        self._written: str | None = None
        """The group that clients write to: the last one that was created before the first phase."""
        self._groups: dict[str | None, Group] = {}

    @classmethod
    def of(cls, ops: Iterable[Op], violations: Sequence[Violation], is_shrunk: bool = False) -> RunRecord:
        """The record of a whole history, whose ops may be in the order of the file."""
        record = cls(Timeline(), violations, is_shrunk)

        def without_clients() -> Iterator[Op]:
            for op in ops:
                if isinstance(op.process, int):
                    record.feed(op)
                else:
                    yield op

        for op in ordered(without_clients()):
            record.feed(op)
        return record

    def feed(self, op: Op) -> None:
        """Applies the next op.  Those of clients may come out of order."""
        if op.index in self._indexes:
            self.ops[op.index] = op
        if self.violations:
            self._note(op)
        events = self.timeline.feed(op)
        if op.f == "group" and None in self._transitions and self.timeline.members and not self.timeline.phases:
            self._written = next(reversed(self.timeline.members))
            self._transitions.setdefault(self._written, list(self._transitions[None]))
        for event in events if self._transitions else ():
            if isinstance(event, Transition):
                for group in self._transitions if event.group is None else {event.group} & self._transitions.keys():
                    self._transitions[group].append(event)

    def _note(self, op: Op) -> None:
        if isinstance(op.process, int):
            self._note_request(op.process, op)
        elif op.f == "complaint" and (signature := as_dict(op.value).get("signature")):
            line = str(op.value.get("line") or signature)
            message = line[max(0, line.find(str(signature)[:12])) :]  # without its timestamp
            self.errors.append(Error(op, message, str(signature)))
        elif op.f == "snapshot":
            self.snapshots.append(op)

    def _note_request(self, client: int, op: Op) -> None:
        if self._has_values and op.f == "create" and type(op.value) is int:
            self.writes[op.value].setdefault(op.type, op)
        if op.type == "invoke":
            self._sent[client] = op.time
        elif op.type == "ok" and op.f == "read-all":
            self.listings[str(op.server)] = op
        elif op.type == "ok":
            self.served[op.server].append(op.time)
        elif op.error and op.f != "read-all":
            self.errors.append(Error(op, op.error, op.error, op.time - self._sent.get(client, op.time)))

    def proof(self, violation: Violation) -> list[Op]:
        """The ops that prove a violation, in the order of time."""
        ops = (self.ops[index] for index in violation.ops if index in self.ops)
        return sorted(ops, key=lambda op: (op.time, op.index))

    def group_of(self, violation: Violation) -> Group:
        """What happened in a violation's group.  If that is not known, only the starts and stops of the servers."""
        name = self._written if violation.group is None else violation.group
        if name not in self._groups:
            self._groups[name] = Group(self, name, self._transitions[name])
        return self._groups[name]

    @cached_property
    def faults(self) -> FaultIndex:
        """Call it after the last op."""
        return FaultIndex(self.timeline)


class Group:
    """What the servers of one group did."""

    def __init__(self, record: RunRecord, name: str | None, transitions: Iterable[Transition]) -> None:
        timeline = record.timeline
        self.record = record
        self.words = timeline.words
        self.run = timeline.run or RunOp({}, EnsembleSettings())
        self.states: defaultdict[str, list[Transition]] = defaultdict(list)
        for state in transitions:
            self.states[state.host].append(state)
        self.timeline = copy.copy(timeline)
        """The run's timeline, with the transitions of this group."""
        self.timeline.group, self.timeline.transitions = name, self.states
        self.voters = self.timeline.voters
        self.has_one_leader = timeline.lease is None and len(timeline.members) <= 1
        """Whether "the leader" is clear in this run."""
        self.leaderships = self.timeline.leaderships_of(self.timeline.group)

    def state_at(self, host: str, time: int) -> Transition | None:
        """The last transition of a server up to `time`."""
        return self.timeline.state_at(host, time)

    def between(self, host: str, since: int, until: int = FOREVER) -> Iterator[Transition]:
        """The transitions of a server from `since` to `until`, both included."""
        states = self.states[host]
        for position in range(bisect_left(states, since, key=lambda state: state.time), len(states)):
            if states[position].time > until:
                break
            yield states[position]

    def leader_of(self, state: Transition | None) -> str | None:
        """The server that leads in this state, or that it follows, as far as it says."""
        if state is None or state.role == "LEADING":
            return state.host if state else None
        if state.role not in ("FOLLOWING", "OBSERVING"):
            return None
        if state.leader is not None:
            return self.run.host(state.leader)
        leadership = self.leadership_at(state.time + SLACK_NS)
        return leadership.host if leadership and leadership.host != state.host else None

    def leadership_at(self, time: int, host: str | None = None) -> Leadership | None:
        """The last leadership that began up to `time`, of one server or of any."""
        count = bisect_right(self.leaderships, time, key=lambda leadership: leadership.since)
        latest_first = (self.leaderships[position] for position in reversed(range(count)))
        return next((leadership for leadership in latest_first if host in (None, leadership.host)), None)

    def leading_at(self, time: int, host: str | None = None) -> Leadership | None:
        """The same, unless it had ended by then."""
        leadership = self.leadership_at(time, host)
        return leadership if leadership and self.timeline.until(leadership) >= time else None

    def is_over(self, time: int) -> bool:
        """Whether the run had reached its last phase, in which it shuts the servers down."""
        return self.timeline.shutdown <= min(time, self.timeline.now)

    @cached_property
    def _regressions(self) -> list[Regression]:
        regressions = (regression for states in self.states.values() for regression in _regressions(states))
        return sorted(filter(self._is_of_one_server, regressions), key=lambda regression: regression.after.time)

    def _is_of_one_server(self, regression: Regression) -> bool:
        """A server that has joined with empty data is a new one, and has forgotten nothing."""
        before, after = regression.before, regression.after
        joins = (change for change in self.timeline.roster.changes.values() if change.step.empty)
        return not any(join.step.host == after.host and before.time <= join.requested <= after.time for join in joins)

    def regressions(self, since: int, until: int) -> list[Regression]:
        """The regressions of all servers that showed from `since` to `until`, in the order of time."""
        first = bisect_left(self._regressions, since, key=lambda regression: regression.after.time)
        return self._regressions[
            first : bisect_right(self._regressions, until, key=lambda regression: regression.after.time)
        ]

    def went_down(self, host: str, since: int, until: int = FOREVER) -> Transition | None:
        """The first time from `since` to `until` that a server went down."""
        return next((state for state in self.between(host, since, until) if state.role == "down"), None)

    @cached_property
    def stretches(self) -> Stretches:
        """What each server was doing, and waiting for."""
        return Stretches(self.timeline)

    def unrest_before(self, time: int) -> int:
        """When the faults began that lead up to `time`, with no pause in which the system had to recover."""
        faults = (fault for fault in self.timeline.faults.values() if fault.counts and fault.took_effect < time)
        for fault in sorted(faults, key=self.timeline.until, reverse=True):
            if self.timeline.until(fault) + self.run.convergence_ns >= time:
                time = min(time, fault.took_effect)
        return time


def _regressions(states: Sequence[Transition]) -> Iterator[Regression]:
    """A log may get shorter while its server runs, since a leader may truncate it.

    Of a server that never reports its epoch, leaderships and votes show it.  They may be reported out of order, so
    they too count only across a restart.
    """
    has_epochs = any(state.accepted_epoch is not None for state in states)
    only_at_restart = ("log",) if has_epochs else ("log", "epoch")
    last: dict[str, tuple[Transition, int | Granted]] = {}
    down: Transition | None = None
    for state in states:
        down = state if state.role == "down" else down
        # A zxid whose counter is 0 only marks the start of an epoch, and is in no log.
        zxid = None if state.last_zxid and not state.last_zxid & 0xFFFFFFFF else state.last_zxid
        values: dict[Literal["epoch", "vote", "log"], int | Granted | None]
        values = {"epoch": state.accepted_epoch if has_epochs else state.own_epoch, "vote": state.granted, "log": zxid}
        for what, value in values.items():
            if value is None:
                continue
            before, old = last.get(what, (state, value))
            last[what] = state, value
            restart = down if down is not None and before.time <= down.time and before.op < state.op else None
            if value != old and _is_less(value, old) and (restart or what not in only_at_restart):
                yield Regression(what, before, state, restart)


def _is_less(value: int | Granted, old: int | Granted) -> bool:
    if isinstance(value, Granted) and isinstance(old, Granted):
        return not value.keeps(old)
    return isinstance(value, int) and isinstance(old, int) and value < old
