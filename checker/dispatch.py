"""Hands each op of a history to the promises that need it.

    chunk of the file --+-- clients' ops, in the order of the file ----------------> durability
                        |
                        +-- other ops -> typed values -> sorted by time -> world --> all other promises

Two orders, because clients run in the controller and share its clock, while reports of hosts arrive late.  An op of the
controller divides the ops of clients: those that follow a `phase` belong to it.

Clients' ops are nearly all of a history, so `durability` takes them many at a time, in one loop (`feed_clients`).  The
others wait until there are `TOGETHER` of them, which takes some 25 MB.  With 4,000 at a time, a history of many groups
took a tenth longer on a busy machine.  No verdict depends on how many ops come at a time.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence

from onethrone.checker import inconclusive
from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.history import Op, Process, ReorderBuffer
from onethrone.checker.majority import Electorate
from onethrone.checker.parsing import UsualReports, check_unknown, parse_value
from onethrone.checker.promises.convergence import Convergence
from onethrone.checker.promises.durability import Durability
from onethrone.checker.promises.epochs import Epochs
from onethrone.checker.promises.evidence import Evidence
from onethrone.checker.promises.leader_history import LeaderHistory
from onethrone.checker.promises.partial_connectivity import PartialConnectivity
from onethrone.checker.promises.stepping_down import SteppingDown
from onethrone.checker.promises.stored import StoredAsReported
from onethrone.checker.promises.unique_leader import UniqueLeader
from onethrone.checker.promises.votes import Votes
from onethrone.checker.reported_errors import ReportedErrors
from onethrone.checker.results import EVERY_STATE, OF_LEADERS, OF_MEMORY, OF_THE_WORLD, OfReports, Promise, of_reports
from onethrone.checker.schema import (
    EVERY,
    End,
    Granted,
    GroupOp,
    InvalidValue,
    OnDisk,
    Phase,
    RunOp,
    Started,
    State,
    Stopped,
)
from onethrone.checker.servers import FOR_EVER
from onethrone.checker.tcp_backoff import Silence

PROMISES: tuple[Callable[[ClusterState], Promise], ...] = (
    UniqueLeader,
    Epochs,
    Votes,
    StoredAsReported,
    LeaderHistory,
    Durability,
    Evidence,
    Convergence,
    SteppingDown,
    PartialConnectivity,
)
"""In the order of `checker.catalog`."""

TOGETHER = 50_000
"""Number of ops of servers, nemesis and controller after which those that are old enough go to the promises."""

IN_CACHE = 250
"""Number of these that are fetched, judged and freed in one go, so that each comes from memory only once."""

AFTER_END = 'an op after "end", which is the last op of a run; take it out, or put "end" last'


class Dispatcher:
    """All promises over one history: `feed` it the ops in the order of the file, then `drain` it."""

    def __init__(self, knowledge_ends: int = FOR_EVER) -> None:
        self.knowledge_ends = knowledge_ends
        self.run: RunOp | None = None
        self._usual: UsualReports | None = None
        self.cluster: ClusterState | None = None
        self.facts = inconclusive.Happened()
        self.durability: Durability | None = None
        """The promise about clients, which all groups share."""
        self.judging: dict[str | None, Judging] = {}
        """By group; under None the one that has no name, or, in a run with groups, what concerns them all."""
        self._electorates: dict[int, Electorate] = {}
        """By their voters: groups with the same members share what was worked out."""
        self._common: list[Op] = []
        """In a run with groups: the ops that concern them all, for a group that is made later."""
        self.written: str | None = None
        """The group that clients write to: the last that was made before the first phase."""
        self.phase: str | None = None
        """The phase of the run that the file has reached."""
        self.waiting: list[Op] = []
        """Ops that are not clients', not yet typed and sorted."""
        self.order = ReorderBuffer()
        self._sorted = 0
        """Number of ops that were sorted since some were handed over."""
        self.ended = False
        """The file has reached the `end` op."""
        self.ops = 0
        self.error_index = 0
        """The index of the op that is at fault."""
        self.unknown_f: Counter[str] = Counter()
        self.unreadable: Counter[str] = Counter()
        """Host -> how many of its lines could not be used."""
        self.complaints = ReportedErrors()
        self.silence = Silence()

    def feed(self, ops: Sequence[Op]) -> None:
        """Takes the next ops.  Raises ValueProblem when the value of the op `at` is not right."""
        self._divide(iter(ops))
        self.ops += len(ops)
        self._sort()
        if self._sorted >= TOGETHER:
            self.dispatch_ready()

    def dispatch_ready(self) -> None:
        """Hands over the ops that are old enough to be in their order, however few they are."""
        self._sort()
        self._sorted = 0
        while ops := self.order.pop_ready(IN_CACHE):
            self._hand_over(ops)

    def drain(self) -> None:
        """Hands over all that is left; the history is at its end."""
        self._sort()
        self._hand_over(self.order.pop_all())

    def _divide(self, ops: Iterator[Op]) -> None:
        """Gives `durability` what clients did.  All else waits, and that of the controller for nothing."""
        while (op := self._next(ops)) is not None:
            self.waiting.append(op)
            self._sort()

    def _next(self, ops: Iterator[Op]) -> Op | None:
        """The next op that `durability` has no part in, and that may change what the next ones mean."""
        if self.durability is None or self.ended:
            return next(ops, None)
        try:
            return self.durability.feed_clients(ops, self.phase, self.waiting)
        except InvalidValue as problem:
            self._sort()  # the first op that is at fault is the one to name
            self.error_index = problem.index
            raise

    def _sort(self) -> None:
        """Gives the waiting ops typed values, and their places in the order of time."""
        waiting, self.waiting = self.waiting, []
        self._sorted += len(waiting)
        for op in waiting:
            if self._usual is not None and not self.ended and self._usual.typed(op):
                self.order.push(op)
            else:
                self.error_index = op.index
                self._take(op)

    def _take(self, op: Op) -> None:
        if self.ended:
            raise InvalidValue(AFTER_END)
        if self.run is None and not (op.process == "controller" and op.f == "run"):
            raise InvalidValue('the first op has to be "run", by the process "controller"')
        if op.process == "nemesis" and op.type == "ok":
            self.silence.look(op)
        if not parse_value(op, self.run):
            if type(op.process) is int:
                check_unknown(op)
            self.unknown_f[op.f] += 1
            if op.f == "unreadable":
                self.unreadable[str(op.process)] += 1
            if op.f == "complaint":
                self.complaints.add(op)
        elif type(op.value) is RunOp:  # isinstance of a Struct goes through ABCMeta, and takes a microsecond
            if self.run is not None:
                raise InvalidValue("a second run op: a history is of one run")
            self._begin(op.value)
        else:
            if type(op.value) is GroupOp:
                self._add_group(op.value.group, op.time)
                return
            if type(op.value) is Phase:
                self.phase = op.value.phase
            self.ended = type(op.value) is End
            self.order.push(op)

    def _begin(self, run: RunOp) -> None:
        self.run, self._usual = run, UsualReports(run)
        self.cluster = cluster = ClusterState(run, self.knowledge_ends)
        promises = [promise(cluster) for promise in PROMISES]
        self.durability = next(promise for promise in promises if isinstance(promise, Durability))
        self.judging[None] = Judging(cluster, promises if run.groups is None else [self.durability])
        for group in run.groups or ():
            self._add_group(group, 0)

    def _add_group(self, group: str, created: int) -> None:
        """It is judged from the beginning of the run; its account of time begins at `created`, in ns."""
        if self.phase is None:
            self.written = group
        assert self.run is not None
        assert self.cluster is not None
        assert self._usual is not None
        self._usual.groups[group] = group
        cluster = ClusterState(self.run.of_group(group), self.knowledge_ends, created)
        cluster.electorate = self._electorates.setdefault(cluster.electorate.voters, cluster.electorate)
        promises = [promise(cluster) for promise in PROMISES if promise is not Durability]
        judging = self.judging[group] = Judging(cluster, promises)
        for op in self._common:
            cluster.feed(op)
            judging.feed(op)
        cluster.share(self.cluster.fault_state)

    @property
    def worlds(self) -> list[ClusterState]:
        """As each group has it."""
        return [
            judging.cluster for group, judging in self.judging.items() if group is not None or len(self.judging) == 1
        ]

    @property
    def promises(self) -> list[Promise]:
        """Those of all groups."""
        return [promise for judging in self.judging.values() for promise in judging.promises]

    def _hand_over(self, ops: list[Op]) -> None:
        judging, counted = self.judging, self.facts.takes
        groups = list(judging.values())
        in_groups = self.run is not None and self.run.groups is not None
        for op in ops:
            value = op.value
            if type(value) is State:
                judging[value.group].state(op, value)
            elif type(value) is OnDisk:
                group = judging[value.group]
                group.cluster.feed(op)
                group.feed(op)
            else:
                time = op.time
                for group in groups:
                    if time >= group.cluster.picture_due:
                        group.cluster.take_picture(op)
                changed = judging[None].cluster.fault_state.feed(op)
                for group in groups:
                    group.cluster.follow(op, changed)
                    group.feed(op)
                if in_groups:
                    self._common.append(op)
                if type(value) in counted:
                    self.facts.feed(op)


# All promises about what the servers of one group report, and the world that they look at.
#
# Nearly all reports are of states, and few of them say anything new to most promises.  So a `state` is not handed to a
# promise that it cannot concern.  Which those are, a promise says itself, by its member `states`:
#
# ==================  ===================================================================================================
# `EVERY_STATE`       it needs all of them
# `OF_LEADERS`        those as LEADING, and the host's next state, start or stop: what others say is nothing to it
# `OF_MEMORY`         a host's first since its last start or stop, and those whose epochs or vote differ from the one
#                     before
# `OF_THE_WORLD`      those after which somebody else may lead, or which come when such a promise has to look at the time
# ==================  ===================================================================================================
#
# That this changes no result is what the referee is for (`tests/checker/referee.py`): it is shown every state.

Feed = Callable[[Op], None]


class _SaidBefore:
    """What the next state of a host is compared with."""

    def __init__(self) -> None:
        self.leads = False
        """Its last `state`, `started` or `stopped` was a state as LEADING."""
        self.known = False
        """Its last report was a state, with the epochs and the vote below."""
        self.accepted: int | None = None
        self.current: int | None = None
        self.granted: Granted | None = None


class Judging:
    """Give it every op of controller, nemesis and servers that concerns the group, in order and with typed values."""

    def __init__(self, cluster: ClusterState, promises: Sequence[Promise]) -> None:
        self.cluster = cluster
        self.promises = promises
        reported = [promise for promise in promises if of_reports(promise)]
        others = [promise for promise in reported if promise.states != OF_LEADERS]
        self._feeds: dict[type, list[Feed]] = {
            kind: [promise.feed for promise in others if kind in promise.takes] for kind in EVERY
        }
        self._every = _feeds(reported, EVERY_STATE)
        self._of_leaders = _feeds(reported, OF_LEADERS)
        self._of_memory = _feeds(reported, OF_MEMORY)
        self._of_the_world = _feeds(reported, OF_THE_WORLD)
        self._said: dict[Process, _SaidBefore] = {host: _SaidBefore() for host in cluster.run.ensemble}

    def feed(self, op: Op) -> None:
        """Takes an op that is no `state`, after the world has."""
        said, kind = self._said.get(op.process), type(op.value)
        if said is not None:
            said.known = False
            if said.leads and (kind is Started or kind is Stopped):
                said.leads = False
                for feed in self._of_leaders:
                    feed(op)
        for feed in self._feeds[kind]:
            feed(op)

    def state(self, op: Op, state: State) -> None:
        """Takes a `state`, whose value is given besides, and hands it to the world first."""
        if self.cluster.feed_state(op, state):
            for feed in self._of_the_world:
                feed(op)
        for feed in self._every:
            feed(op)
        said, leads = self._said[op.process], state.role == "LEADING"
        if leads or said.leads:
            said.leads = leads
            for feed in self._of_leaders:
                feed(op)
        accepted, current, granted = state.accepted_epoch, state.current_epoch, state.granted
        if not said.known or accepted != said.accepted or current != said.current or granted != said.granted:
            said.known, said.accepted, said.current, said.granted = True, accepted, current, granted
            for feed in self._of_memory:
                feed(op)


def _feeds(promises: Sequence[OfReports], states: str) -> list[Feed]:
    return [promise.feed for promise in promises if promise.states == states and State in promise.takes]
