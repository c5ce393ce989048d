"""Collects what the servers, the clients and the faults of a run did, for explaining its violations.

A *regression* is a state report in which a server has lost something that it must never forget: its epoch, its vote, or
log entries. All times are in nanoseconds since the run began.
"""

from __future__ import annotations

import copy
from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from itertools import islice, pairwise
from pathlib import Path
from typing import Literal, NamedTuple

from onethrone.checker.facts.clients import OF_APPLICATIONS
from onethrone.checker.history import FILE_NAMES, History, Op, ordered
from onethrone.checker.results import ViolationRecord
from onethrone.checker.schema import EnsembleSettings, Granted, RunOp
from onethrone.harness.report.fault_index import FaultIndex
from onethrone.harness.report.formatting import as_dict
from onethrone.harness.report.outages import OutageAnalyzer
from onethrone.harness.report.server_logs.logs import SCANNED_LINES_MAX, LogLine, ServerLogs
from onethrone.harness.systems.toml_system.commands_on_host import PREFIX
from onethrone.harness.timeline.leaders import Leadership
from onethrone.harness.timeline.timeline import Timeline
from onethrone.harness.timeline.transitions import ServerTransition

SLACK_NS = 100_000_000
"""Two events that are this close may have happened in either order, or may be two reports of one event."""
FOREVER = 1 << 62
"""A time after the end of any run."""
REPEATS_MIN = 3
"""How often an error must occur to be mentioned."""


class Error(NamedTuple):
    """An error that a server logged, or that a client got."""

    op: Op
    text: str
    signature: str
    """The text that all repetitions of the error share."""
    waited_ns: int = 0
    """How long the client had waited for the response. 0 for an error that a server logged."""


class Regression(NamedTuple):
    """Two state reports of one server, of which the later shows an older epoch, vote or log."""

    what: Literal["epoch", "vote", "log"]
    before: ServerTransition
    after: ServerTransition
    down: ServerTransition | None
    """The server's last stop between the two reports, or None if it kept running."""


def is_settled(state: ServerTransition | None) -> bool:
    """Returns True if the server is an established leader, or is a follower or observer that has caught up."""
    if state is None or state.role not in ("LEADING", "FOLLOWING", "OBSERVING"):
        return False
    return state.established or state.phase in ("broadcast", None)


def first_recurring(errors: Sequence[Error]) -> list[Error]:
    """Returns all occurrences of the first error among those that a server kept logging, or [] if there is none.

    A server that retries logs the same series of errors each time, and the first of them is the cause of the others.
    Errors that are less than half as frequent as the most frequent one are not part of that series.
    """
    counts = Counter(error.signature for error in errors)
    needed = max(REPEATS_MIN, max(counts.values(), default=0) / 2)
    series = [error for error in errors if counts[error.signature] >= needed]
    # The period may begin in the middle of a series, so look for the error after the longest pause.
    pauses = [(after.op.time - before.op.time, after) for before, after in pairwise(series)]
    if not pauses:
        return []
    _, first = max(pauses, key=lambda pause: pause[0])
    return [error for error in series if error.signature == first.signature]


class RunEvidence:
    """Collects the ops needed to explain the given violations, and passes every op on to `timeline`.

    `logs` are the run's server logs, which the caller reads before it asks for an explanation.
    """

    def __init__(
        self,
        timeline: Timeline,
        violations: Sequence[ViolationRecord],
        is_shrunk: bool = False,
        logs: ServerLogs | None = None,
    ) -> None:
        self.timeline = timeline
        self._logs = logs or ServerLogs()
        self._unread_folder: Path | None = None
        """The run's folder, until its logs have been read. Few explanations need them, and they may be large."""
        self.violations = violations
        self.is_shrunk = is_shrunk
        """True if `shrink` produced the run, in which case an explanation lists all of its faults."""
        self.ops: dict[int, Op] = {}
        """The ops that prove the violations, by index."""
        self.writes: defaultdict[int, dict[str, Op]] = defaultdict(dict)
        """The ops of each write, by value and op type. Only collected if a violation is about written values."""
        self.listings: dict[str, Op] = {}
        """The last `read-all` that each server answered."""
        self.errors: list[Error] = []
        self.snapshots: list[Op] = []
        self.addresses: defaultdict[str, set[str]] = defaultdict(set)
        """The addresses and names that each host had during the run."""
        self.exits: list[Op] = []
        """The exits that nobody asked for, and that left some output."""
        self.served: defaultdict[str | None, list[int]] = defaultdict(list)
        """When each server answered a client with `ok`."""
        self.written: defaultdict[str | None, list[int]] = defaultdict(list)
        """When each server acknowledged a write."""
        self.served_via: defaultdict[str | None, list[int]] = defaultdict(list)
        """When a client got `ok` through each proxy or discovery address."""
        self.application_errors: defaultdict[str | None, list[Op]] = defaultdict(list)
        """The answers to the failed requests of each of the user's applications."""
        self._sent: dict[int, int] = {}
        """When each client sent its last request."""
        self._indexes = {index for violation in violations for index in violation.ops}
        self._has_values = any("first" in violation.numbers and not violation.application for violation in violations)
        self._transitions: dict[str | None, list[ServerTransition]] = {violation.group: [] for violation in violations}
        """The state changes in each group that has a violation, including server starts and stops."""
        self._written: str | None = None
        """The group that clients write to: the last one that was created before the first phase."""
        self._groups: dict[str | None, Group] = {}

    @classmethod
    def of(cls, ops: Iterable[Op], violations: Sequence[ViolationRecord], is_shrunk: bool = False) -> RunEvidence:
        """Builds the evidence from a whole history. The ops may be in file order instead of time order.

        If `ops` is the history in a run's folder, the server logs in that folder are evidence too.
        """
        record = cls(Timeline(), violations, is_shrunk)
        if isinstance(ops, History) and ops.path.name in FILE_NAMES:
            record._unread_folder = ops.path.parent

        def without_clients() -> Iterator[Op]:
            for op in ops:
                if record._unread_folder:
                    record._logs.feed(op)
                if isinstance(op.process, int):
                    record.feed(op)
                else:
                    yield op

        for op in ordered(without_clients()):
            record.feed(op)
        return record

    def feed(self, op: Op) -> None:
        """Processes the next op. Ops must arrive in time order, except for client ops."""
        if op.index in self._indexes:
            self.ops[op.index] = op
        if op.f == "run" and as_dict(op.value).get("applications"):
            self._transitions.setdefault(None, [])  # Their downtime is explained even if it is no finding.
        if op.f in OF_APPLICATIONS:
            if op.error:
                self.application_errors[op.via].append(op)
        elif self.violations:
            self._note(op)
        events = self.timeline.feed(op)
        if op.f == "group" and None in self._transitions and self.timeline.members and not self.timeline.phases:
            self._written = next(reversed(self.timeline.members))
            self._transitions.setdefault(self._written, list(self._transitions[None]))
        if self._transitions:
            for event in events:
                if isinstance(event, ServerTransition):
                    self._note_transition(event)

    def _note_transition(self, transition: ServerTransition) -> None:
        """Records a state change for its group. A change without a group, such as a restart, applies to all groups."""
        if transition.group is None:
            for transitions in self._transitions.values():
                transitions.append(transition)
        elif transition.group in self._transitions:
            self._transitions[transition.group].append(transition)

    def _note(self, op: Op) -> None:
        """Records the op if it is a client's op, a logged error, a snapshot, an exit with output, or has addresses."""
        if isinstance(op.process, int):
            self._note_request(op.process, op)
        elif op.f == "complaint" and (signature := as_dict(op.value).get("signature")):
            line = str(op.value.get("line") or signature)
            message = line[max(0, line.find(str(signature)[:12])) :]  # without its timestamp
            self.errors.append(Error(op, message, str(signature)))
        elif op.f == "snapshot":
            self.snapshots.append(op)
        elif op.f == "stopped" and as_dict(op.value).get("last_lines"):
            self.exits.append(op)
        elif op.f == "address":
            self.addresses[str(op.process)].add(str(as_dict(op.value).get("address")))
        elif op.f == "run":
            for host, entry in as_dict(as_dict(op.value).get("ensemble")).items():
                self.addresses[host] |= {host, *(str(as_dict(entry).get(key)) for key in ("address", "name", "system"))}

    def _note_request(self, client: int, op: Op) -> None:
        """Records a client's op in `writes`, `listings`, `served` or `errors`, as applicable."""
        if self._has_values and op.f == "create" and type(op.value) is int:
            self.writes[op.value].setdefault(op.type, op)
        if op.type == "invoke":
            self._sent[client] = op.time
        elif op.type == "ok" and op.f == "read-all":
            self.listings[str(op.server)] = op
        elif op.type == "ok":
            self.served[op.server].append(op.time)
            if op.f == "create":
                self.written[op.server].append(op.time)
            if op.via:
                self.served_via[op.via].append(op.time)
        elif op.error and op.f != "read-all":
            self.errors.append(Error(op, op.error, op.error, op.time - self._sent.get(client, op.time)))

    def logged(self, host: str, since: int, until: int) -> Iterator[LogLine]:
        """Yields the lines that a server itself logged in a period, without Onethrone's own records, such as polls."""
        if self._unread_folder:
            self._logs.read(self._unread_folder, self.timeline)
            self._unread_folder = None
        lines = islice(self._logs.between(host, since, until), SCANNED_LINES_MAX)
        return (line for line in lines if PREFIX not in line.text and not line.file.endswith(".jsonl"))

    def cite(self, line: LogLine) -> None:
        """Marks a log line as quoted, so that a report includes it even if the logs are truncated."""
        self._logs.cite(line)

    def proof(self, violation: ViolationRecord) -> list[Op]:
        """Returns the ops that the checker cites as evidence of the violation, in time order."""
        ops = (self.ops[index] for index in violation.ops if index in self.ops)
        return sorted(ops, key=lambda op: (op.time, op.index))

    def group_of(self, violation: ViolationRecord) -> Group:
        """Returns what happened in the violation's group.

        For a violation without a group in a run with groups, this is the group that clients write to. If that group is
        unknown, the result has only server starts and stops.
        """
        name = self._written if violation.group is None else violation.group
        if name not in self._groups:
            self._groups[name] = Group(self, name, self._transitions[name])
        return self._groups[name]

    @cached_property
    def faults(self) -> FaultIndex:
        """The index of the run's faults. It is cached, so read it only after the last op was fed."""
        return FaultIndex(self.timeline)


class Group:
    """The state changes and leaderships of one group of servers, or of the whole cluster if it has no groups."""

    def __init__(self, record: RunEvidence, name: str | None, transitions: Iterable[ServerTransition]) -> None:
        timeline = record.timeline
        self.record = record
        self.words = timeline.words
        self.run = timeline.run or RunOp({}, EnsembleSettings())
        self.states: defaultdict[str, list[ServerTransition]] = defaultdict(list)
        for state in transitions:
            self.states[state.host].append(state)
        self.timeline = copy.copy(timeline)
        """The run's timeline, with the transitions of this group."""
        self.timeline.group, self.timeline.transitions = name, self.states
        self.voters = self.timeline.voters
        self.has_one_leader = timeline.lease is None and len(timeline.members) <= 1
        """True if "the leader" is unambiguous: the run has no lease, and at most one group."""
        self.leaderships = self.timeline.leaderships_of(self.timeline.group)

    def state_at(self, host: str, time: int) -> ServerTransition | None:
        """Returns the server's last state change up to `time`, or None if there is none yet."""
        return self.timeline.state_at(host, time)

    def between(self, host: str, since: int, until: int = FOREVER) -> Iterator[ServerTransition]:
        """Yields the server's state changes from `since` to `until`, inclusive."""
        states = self.states[host]
        for position in range(bisect_left(states, since, key=lambda state: state.time), len(states)):
            if states[position].time > until:
                break
            yield states[position]

    def leader_of(self, state: ServerTransition | None) -> str | None:
        """Returns the host that a server in this state regards as leader (possibly itself), or None.

        A follower that does not name its leader is assumed to follow the latest one.
        """
        if state is None:
            return None
        if state.role == "LEADING":
            return state.host
        if state.role not in ("FOLLOWING", "OBSERVING"):
            return None
        if state.leader is not None:
            return self.run.host(state.leader)
        leadership = self.leadership_at(state.time + SLACK_NS)
        return leadership.host if leadership and leadership.host != state.host else None

    def follows(self, host: str, leader: str, time: int) -> bool:
        """Returns True if the host is a settled follower of `leader` at `time`, directly or through other replicas.

        As in the checker, a follower that does not name its leader or its epoch matches any.
        """
        for _ in self.run.ensemble:  # Replicas may follow each other in a circle.
            state = self.state_at(host, time)
            if state is None or state.role == "LEADING" or not is_settled(state):
                return False
            if state.leader is None or (host := self.run.host(state.leader)) == leader:
                leadership = self.leadership_at(time, leader)
                return leadership is None or leadership.epoch is None or state.epoch in (None, leadership.epoch)
        return False

    def leadership_at(self, time: int, host: str | None = None) -> Leadership | None:
        """Returns the last leadership (of `host`, if given) that began by `time`, even if it has ended."""
        count = bisect_right(self.leaderships, time, key=lambda leadership: leadership.since)
        latest_first = (self.leaderships[position] for position in reversed(range(count)))
        return next((leadership for leadership in latest_first if host in (None, leadership.host)), None)

    def leading_at(self, time: int, host: str | None = None) -> Leadership | None:
        """Returns the last leadership (of `host`, if given) that began by `time`, or None if it had ended."""
        leadership = self.leadership_at(time, host)
        return leadership if leadership and self.timeline.until(leadership) >= time else None

    def is_over(self, time: int) -> bool:
        """Returns True if the run had begun to shut the servers down by `time`."""
        return self.timeline.shutdown <= min(time, self.timeline.now)

    @cached_property
    def _regressions(self) -> list[Regression]:
        """All cases in which a server of the group lost its epoch, vote or log entries, in time order."""
        regressions = (regression for states in self.states.values() for regression in _regressions(states))
        return sorted(filter(self._is_of_one_server, regressions), key=lambda regression: regression.after.time)

    def _is_of_one_server(self, regression: Regression) -> bool:
        """Returns False if the host rejoined with empty data between the regression's two reports.

        It then counts as a new server, which has not forgotten anything.
        """
        before, after = regression.before, regression.after
        joins = (change for change in self.timeline.membership_history.changes.values() if change.step.empty)
        return not any(join.step.host == after.host and before.time <= join.requested <= after.time for join in joins)

    def regressions(self, since: int, until: int) -> list[Regression]:
        """Returns the cases of lost epochs, votes or log entries that were reported from `since` to `until`."""
        first = bisect_left(self._regressions, since, key=lambda regression: regression.after.time)
        return self._regressions[
            first : bisect_right(self._regressions, until, key=lambda regression: regression.after.time)
        ]

    def went_down(self, host: str, since: int, until: int = FOREVER) -> ServerTransition | None:
        """Returns the server's first change to "down" from `since` to `until`, or None if there is none."""
        return next((state for state in self.between(host, since, until) if state.role == "down"), None)

    @cached_property
    def outage_analyzer(self) -> OutageAnalyzer:
        """The analyzer that tells what each server was doing and waiting for during an outage."""
        return OutageAnalyzer(self.timeline)

    def start_of_faults_before(self, time: int) -> int:
        """Returns when the unbroken series of faults that leads up to `time` began, or `time` if none does.

        A pause longer than the failover deadline breaks the series, because the system must have recovered by then.
        """
        faults = (fault for fault in self.timeline.faults.values() if fault.counts and fault.took_effect < time)
        for fault in sorted(faults, key=self.timeline.until, reverse=True):
            if self.timeline.until(fault) + self.run.convergence_ns >= time:
                time = min(time, fault.took_effect)
        return time


def _regressions(states: Sequence[ServerTransition]) -> Iterator[Regression]:
    """Yields each case in one server's state reports where its epoch, vote or log went backward.

    A shorter log counts only across a restart, because a leader may truncate the log of a running server. If a server
    never reports its accepted epoch, the epoch is taken from its leaderships and votes. Those may be reported out of
    order, so they also count only across a restart.
    """
    has_epochs = any(state.accepted_epoch is not None for state in states)
    only_at_restart = ("log",) if has_epochs else ("log", "epoch")
    last: dict[str, tuple[ServerTransition, int | Granted]] = {}
    down: ServerTransition | None = None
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
    """Returns True if `value` is a lower number than `old`, or is a vote that does not preserve the `old` vote."""
    if isinstance(value, Granted) and isinstance(old, Granted):
        return not value.keeps(old)
    return isinstance(value, int) and isinstance(old, int) and value < old
