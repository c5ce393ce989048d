"""Feeds each op of a history to the promises that need it.

    chunk of the file --+-- clients' ops, in the order of the file ---------------> the clients' record
                        |
                        +-- other ops -> parsed -> sorted by time -> cluster state -> checkers, the lease's record

There are two orders, because clients run in the controller and share its clock, while reports from hosts arrive late
(docs/judging.md, "Two orders").  A client's op belongs to the last `phase` before it in the file.

Clients' ops are nearly all of a history, so their record consumes them in bulk (`feed_clients`).  The others are
dispatched in batches of `BATCH_OPS`, which takes about 25 MB.  With batches of 4,000, a history of many groups took a
tenth longer on a busy machine.  No verdict depends on the batch size.

Most server reports are states, and few of those matter to any one promise.  So each promise declares which it needs
(`OpsReader.state_filter`).  The referee (docs/testing-the-checkers.md) sees every state, and checks that
this changes no result.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence

from onethrone.checker import catalog
from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.election_kinds import THROUGH_LEASE
from onethrone.checker.history import Op, Process, ReorderBuffer
from onethrone.checker.history.custom import is_custom, note_text
from onethrone.checker.intervals import FOREVER
from onethrone.checker.leases.record import LeaseRecord
from onethrone.checker.majority import VoterSet
from onethrone.checker.member_record import ChangeReader
from onethrone.checker.parsing import FastParser, check_process, parse_value
from onethrone.checker.promises.durability import ClientRecord
from onethrone.checker.promises.interface import (
    ALL_STATES,
    CLUSTER_CHANGES,
    DURABLE_CHANGES,
    LEADER_STATES,
    Checker,
    FromRecord,
    OpsReader,
    PartOf,
    Promise,
)
from onethrone.checker.promises.no_crash import ExitRecord
from onethrone.checker.read_log import ReadLog
from onethrone.checker.reported_errors import ReportedErrors
from onethrone.checker.results import Result, Violation
from onethrone.checker.run_facts import RunFacts
from onethrone.checker.schema import (
    CANDIDATE_TYPES,
    SORTED_TYPES,
    End,
    FaultOp,
    Granted,
    GroupLabel,
    GroupOp,
    InvalidValue,
    Phase,
    Reconfigure,
    RunOp,
    ServiceExit,
    Started,
    State,
    Stopped,
    Stored,
)
from onethrone.checker.tcp_backoff import BackoffNotes
from onethrone.checker.wrong_names import drop_unasked

BATCH_OPS = 50_000
"""Number of ops of servers, nemesis and controller that are buffered before a dispatch."""

CACHE_OPS = 250
"""Number of ops that are dispatched and freed at once, so that they stay in the processor's cache."""

IDLE_MAX_NS = 100 * 1_000_000_000
"""The start of a fault that is shorter than this is still in the reorder buffer when its stop is parsed."""

AFTER_END = 'an op after "end", which is the last op of a run; remove it, or put "end" last'


class Dispatcher:
    """Runs all promises over one history.  `feed` it the ops, then pass it to `verdict.build_verdict`.

    Args:
        horizon: The time after which missing reports prove nothing, in nanoseconds of the run
            (`inconclusive.find_horizon`).
        promises: The promises to check.  By default, all that the run can be judged by, as a verdict needs.
        at_fast_bounds: Whether to judge a fast run by its `fast_bounds`.
    """

    def __init__(self, horizon: int = FOREVER, promises: Sequence[Promise] = (), at_fast_bounds: bool = False) -> None:
        self.horizon = horizon
        self.promises = promises
        self._at_fast_bounds = at_fast_bounds
        self.run: RunOp | None = None
        self._fast_parser: FastParser | None = None
        self.cluster: ClusterState | None = None
        self.facts = RunFacts()
        self.clients: ClientRecord | None = None
        """What the promises about clients are judged from."""
        self.lease_record: LeaseRecord | None = None
        """What the promises about candidates are judged from; None in a run without a lease."""
        self.exits: ExitRecord | None = None
        """What `no-crash` is judged from; None if the faults are not known, or only some promises are checked."""
        self._read_log = ReadLog()
        self._changes = ChangeReader(set())
        self.by_group: dict[str | None, GroupDispatcher] = {}
        """By group name.  None is the only group of a run without groups; otherwise it has what all groups share."""
        self._voter_sets: dict[int, VoterSet] = {}
        """By their voters, so that groups with the same members share memo tables."""
        self._shared_ops: list[Op] = []
        """The ops that concern all groups, to replay for a group that is created later."""
        self.labels: dict[str, str] = {}
        """What people call some of the groups."""
        self.written_group: str | None = None
        """The group that clients write to: the last one created before the first phase."""
        self.phase: str | None = None
        """The phase of the run that the file has reached."""
        self.unparsed: list[Op] = []
        """Ops of servers, nemesis and controller that are not yet parsed and sorted."""
        self.order = ReorderBuffer()
        self._counted_steps: dict[str, list[Op]] = {}
        """The ops so far of each fault on links that has not stopped."""
        self._batch_size = 0
        """Number of ops sorted since the last dispatch."""
        self.ended = False
        """The file has reached the `end` op."""
        self.ops = 0
        self.error_index = 0
        """After `feed` has raised, the index of the malformed op."""
        self.unknown_f: Counter[str] = Counter()
        self.has_custom_ok = False
        self.custom_error = ""
        """Whether an operation of the user's has succeeded, and the first error of one."""
        self.unreadable: Counter[str] = Counter()
        """Host -> how many of its lines could not be used."""
        self.why_unreadable: dict[str, str] = {}
        """Host -> what was wrong with the first of these lines; "" if the op does not say."""
        self.reported_errors = ReportedErrors()
        self.backoff_notes = BackoffNotes()

    def feed(self, ops: Sequence[Op]) -> None:
        """Consumes the next ops of the file.  Their values are replaced with parsed ones.

        Raises:
            InvalidValue: An op is malformed.  `error_index` says which.
        """
        self._split_clients(iter(ops))
        self.ops += len(ops)
        self._parse_and_sort()
        if self._batch_size >= BATCH_OPS:
            self.dispatch_ready()

    def dispatch_ready(self) -> None:
        """Dispatches the ops that have left the reorder window, without waiting for a full batch."""
        self._parse_and_sort()
        self._batch_size = 0
        while ops := self.order.pop_ready(CACHE_OPS):
            self._dispatch(ops)

    def drain(self) -> None:
        """Dispatches all remaining ops, at the end of the history."""
        self._parse_and_sort()
        self._dispatch(self.order.pop_all())
        if self.run is not None:
            self._read_log.observe(self._written_cluster, FOREVER)

    def _split_clients(self, ops: Iterator[Op]) -> None:
        """Feeds the ops of clients to their record, and queues the others.  The controller's are parsed at once."""
        while (op := self._next_non_client(ops)) is not None:
            self.unparsed.append(op)
            self._parse_and_sort()

    def _next_non_client(self, ops: Iterator[Op]) -> Op | None:
        """Consumes ops up to the next one that may change the meaning of later ones, and returns it."""
        if self.clients is None or self.ended:
            return next(ops, None)
        try:
            return self.clients.feed_clients(ops, self.phase, self.unparsed)
        except InvalidValue as error:
            self._parse_and_sort()  # an earlier op may be malformed too, and the error names the first
            self.error_index = error.index
            raise

    def _parse_and_sort(self) -> None:
        """Parses the queued ops, and moves them to the reorder buffer."""
        unparsed, self.unparsed = self.unparsed, []
        self._batch_size += len(unparsed)
        for op in self._changes.sift(unparsed) if self._changes.emptied else unparsed:  # only the last can be a change
            if self._fast_parser is not None and not self.ended and self._fast_parser.parse(op):
                self.order.push(op)
            else:
                self.error_index = op.index
                self._parse(op)

    def _parse(self, op: Op) -> None:
        if self.ended:
            raise InvalidValue(AFTER_END)
        if self.run is None and not (op.process == "controller" and op.f == "run"):
            raise InvalidValue('the first op has to be "run", by the process "controller"')
        if op.process == "nemesis" and op.type == "ok":
            self.backoff_notes.feed(op)
        if not parse_value(op, self.run):
            self._count_untyped(op)
        elif type(op.value) is RunOp:  # isinstance of a Struct goes through ABCMeta, and takes a microsecond
            if self.run is not None:
                raise InvalidValue("a second run op: a history holds only one run")
            self._start_run(op.value.at_fast_bounds() if self._at_fast_bounds else op.value)
        elif type(op.value) is GroupOp:
            self._add_group(op.value.group, op.time)
        elif type(op.value) is GroupLabel:
            self.labels[op.value.group] = op.value.label
        elif type(op.value) is ServiceExit:
            self.facts.service_exits.setdefault(op.value.service, op.time)
        else:
            self._sort(op)

    def _sort(self, op: Op) -> None:
        if type(op.value) is Phase:
            self.phase = op.value.phase
        elif type(op.value) is FaultOp:
            self._drop_if_idle(op, op.value)
        elif type(op.value) is Reconfigure:
            self._changes.feed(op, op.value)
        self.ended = type(op.value) is End
        self.order.push(op)

    def _drop_if_idle(self, op: Op, step: FaultOp) -> None:
        """A fault that met nothing has disturbed no link or disk.  Only its stop tells, while its start still waits."""
        assert self.run is not None
        counted = self.run.effects.counted
        if step.step != "stop":
            if step.effects_after & counted:
                self._counted_steps.setdefault(step.fault, []).append(op)
        elif op.type == "ok":
            earlier = self._counted_steps.pop(step.fault, [])
            for one in earlier if earlier and op.time - earlier[0].time < IDLE_MAX_NS else ():
                if one.value.asks:
                    drop_unasked(one.value, [each.value for each in earlier], step, self.run.effects)
                elif step.met_nothing:
                    one.value.effects_after &= ~counted
                    one.value.met_nothing = True

    def _count_untyped(self, op: Op) -> None:
        if is_custom(op) or note_text(op) is not None:
            self.has_custom_ok = self.has_custom_ok or op.type == "ok"
            self.custom_error = self.custom_error or op.error or ""
            return
        if type(op.process) is int:
            check_process(op)
        self.unknown_f[op.f] += 1
        if op.f == "unreadable":
            self.unreadable[str(op.process)] += 1
            why = op.value.get("why") if isinstance(op.value, dict) else None
            self.why_unreadable.setdefault(str(op.process), why if isinstance(why, str) else "")
        if op.f == "complaint":
            self.reported_errors.add(op)

    def _start_run(self, run: RunOp) -> None:
        self.run, self._fast_parser = run, FastParser(run)
        self.cluster = cluster = ClusterState(run, self.horizon)
        self._changes = ChangeReader(cluster.members.new_servers)
        if not self.promises:
            self.exits = ExitRecord(cluster, lambda: self.clusters) if run.faults_known else None
            promises = catalog.promises_of(run.election).values()
            self.promises = [promise for promise in promises if run.faults_known or not promise.needs_faults]
        self.clients = ClientRecord(cluster)
        self._read_log = self.clients.read_log
        if any(promise.election == THROUGH_LEASE for promise in self.promises):
            self.lease_record = LeaseRecord(cluster)
        checkers = self._checkers(cluster) if run.groups is None else {}
        self.by_group[None] = GroupDispatcher(cluster, checkers, self.lease_record)
        for group in run.groups or ():
            self._add_group(group, 0)

    def _add_group(self, group: str, created: int) -> None:
        """Adds a group.  It is judged from the start of the run, but its account of time starts at `created`, in ns."""
        assert self.run is not None
        assert self.cluster is not None
        assert self._fast_parser is not None
        self._fast_parser.groups[group] = group
        cluster = ClusterState(self.run.for_group(group), self.horizon, created)
        if self.phase is None:
            if self.written_group is not None:
                self._written_cluster.writes = cluster.writes
            self.written_group, cluster.writes = group, self.cluster.writes
        cluster.voter_set = self._voter_sets.setdefault(cluster.voter_set.voters, cluster.voter_set)
        dispatcher = self.by_group[group] = GroupDispatcher(cluster, self._checkers(cluster))
        for op in self._shared_ops:
            cluster.feed(op)
            dispatcher.feed(op)
        cluster.share_fault_state(self.cluster.fault_state)

    def _checkers(self, cluster: ClusterState) -> dict[str, Checker]:
        checks = ((promise.name, promise.check) for promise in self.promises)
        return {name: check(cluster) for name, check in checks if not isinstance(check, FromRecord | PartOf)}

    @property
    def _written_cluster(self) -> ClusterState:
        return self.by_group[self.written_group].cluster

    @property
    def clusters(self) -> list[ClusterState]:
        """The state of each group."""
        return [
            dispatcher.cluster
            for group, dispatcher in self.by_group.items()
            if group is not None or len(self.by_group) == 1
        ]

    @property
    def checkers(self) -> list[Checker]:
        """The checkers of all groups."""
        return [checker for dispatcher in self.by_group.values() for checker in dispatcher.checkers.values()]

    @property
    def violations(self) -> list[Violation]:
        """The violations that were found among the ops so far.  Those that a record decides at the end are not."""
        of_clients = [] if self.clients is None else self.clients.violations.listed
        return [*(violation for checker in self.checkers for violation in checker.violations.listed), *of_clients]

    def finish(self, group: str | None) -> dict[str, Result]:
        """Returns the results of a group's promises by name.  Call it once for each group, after `drain`."""
        checkers, results = self.by_group[group].checkers, {}
        for promise in self.promises:
            check = promise.check
            if promise.name in checkers:
                results[promise.name] = checkers[promise.name].finish()
            elif isinstance(check, PartOf) and check.promise in checkers:
                results[promise.name] = check.judge(checkers[check.promise])
            elif group is None and isinstance(check, FromRecord):
                records = {type(record): record for record in (self.clients, self.lease_record, self.exits)}
                results[promise.name] = check.judge(records[check.record], self.facts)
        return results

    def _dispatch(self, ops: list[Op]) -> None:
        by_group, read_log, exits = self.by_group, self._read_log, self.exits
        groups = list(by_group.values())
        rejoining = {} if exits is None else exits.rejoining
        for op in ops:
            if op.time > read_log.next_time:
                read_log.observe(self._written_cluster, op.time)
            value = op.value
            if type(value) is State:
                by_group[value.group].feed_state(op, value)
                if op.process in rejoining and exits is not None:
                    exits.feed_state(op, value)
            elif type(value) is Stored:
                group = by_group[value.group]
                group.cluster.feed(op)
                group.feed(op)
            else:
                self._dispatch_shared(op, groups)

    def _dispatch_shared(self, op: Op, groups: list[GroupDispatcher]) -> None:
        """Dispatches an op that concerns all groups."""
        time = op.time
        for group in groups:
            if time >= group.cluster.snapshot_due:
                group.cluster.take_snapshot(op)
        changed = self.by_group[None].cluster.fault_state.feed(op)
        for group in groups:
            group.cluster.advance(op, changed)
            group.feed(op)
        if self.exits is not None:
            self.exits.feed(op)
        if self.run is not None and self.run.groups is not None:
            self._shared_ops.append(op)
        if type(op.value) in self.facts.op_types:
            self.facts.feed(op)


Feed = Callable[[Op], None]


class _LastReport:
    """What the next state of a host is compared with."""

    def __init__(self) -> None:
        self.leads = False
        """Its last `state`, `started` or `stopped` was a state as LEADING."""
        self.was_state = False
        """Its last report was a state, with the epochs and the vote below."""
        self.accepted: int | None = None
        self.current: int | None = None
        self.granted: Granted | None = None


class GroupDispatcher:
    """Feeds one group's sorted, parsed ops to its `checkers`, by promise, and to a `record`.  They read `cluster`."""

    def __init__(self, cluster: ClusterState, checkers: dict[str, Checker], record: OpsReader | None = None) -> None:
        self.cluster = cluster
        self.checkers = checkers
        readers: list[OpsReader] = [*checkers.values(), *([] if record is None else [record])]
        others = [reader for reader in readers if reader.state_filter != LEADER_STATES]
        self._feeds: dict[type, list[Feed]] = {
            kind: [reader.feed for reader in others if kind in reader.op_types]
            for kind in SORTED_TYPES + CANDIDATE_TYPES
        }
        self._all_states = _feeds(readers, ALL_STATES)
        self._leader_states = _feeds(readers, LEADER_STATES)
        self._durable_changes = _feeds(readers, DURABLE_CHANGES)
        self._cluster_changes = _feeds(readers, CLUSTER_CHANGES)
        self._last_reports: dict[Process, _LastReport] = {host: _LastReport() for host in cluster.run.ensemble}

    def feed(self, op: Op) -> None:
        """Dispatches an op that is not a `state`.  The caller has already applied it to `cluster`."""
        last, kind = self._last_reports.get(op.process), type(op.value)
        if last is not None:
            last.was_state = False
            if last.leads and (kind is Started or kind is Stopped):
                last.leads = False
                for feed in self._leader_states:
                    feed(op)
        for feed in self._feeds[kind]:
            feed(op)

    def feed_state(self, op: Op, state: State) -> None:
        """Applies a `state` op with this value to `cluster`, then dispatches it."""
        if self.cluster.feed_state(op, state):
            for feed in self._cluster_changes:
                feed(op)
        for feed in self._all_states:
            feed(op)
        last, leads = self._last_reports[op.process], state.role == "LEADING"
        if leads or last.leads:
            last.leads = leads
            for feed in self._leader_states:
                feed(op)
        accepted, current, granted = state.accepted_epoch, state.current_epoch, state.granted
        if not last.was_state or accepted != last.accepted or current != last.current or granted != last.granted:
            last.was_state, last.accepted, last.current, last.granted = True, accepted, current, granted
            for feed in self._durable_changes:
                feed(op)


def _feeds(readers: Sequence[OpsReader], state_filter: str) -> list[Feed]:
    return [reader.feed for reader in readers if reader.state_filter == state_filter and State in reader.op_types]
