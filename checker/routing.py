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

from onethrone.checker import vacuity
from onethrone.checker.availability import Availability
from onethrone.checker.conversion import UsualReports, check_unknown, typed
from onethrone.checker.electorate import Electorate
from onethrone.checker.history import Op, Ordered
from onethrone.checker.judging import Judging
from onethrone.checker.promises.base import Promise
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
from onethrone.checker.servers import FOR_EVER
from onethrone.checker.silence import Silence
from onethrone.checker.vocabulary import End, GroupOp, OnDisk, Phase, RunOp, State, ValueProblem

PROMISES: tuple[Callable[[Availability], Promise], ...] = (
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
"""In the order of `checker.names`."""

TOGETHER = 50_000
"""Number of ops of servers, nemesis and controller after which those that are old enough go to the promises."""

IN_CACHE = 250
"""Number of these that are fetched, judged and freed in one go, so that each comes from memory only once."""

AFTER_END = 'an op after "end", which is the last op of a run; take it out, or put "end" last'


class Routing:
    """All promises over one history: `feed` it the ops in the order of the file, then `drain` it."""

    def __init__(self, knowledge_ends: int = FOR_EVER) -> None:
        self.knowledge_ends = knowledge_ends
        self.run: RunOp | None = None
        self._usual: UsualReports | None = None
        self.world: Availability | None = None
        self.happened = vacuity.Happened()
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
        self.order = Ordered()
        self._sorted = 0
        """Number of ops that were sorted since some were handed over."""
        self.ended = False
        """The file has reached the `end` op."""
        self.ops = 0
        self.at = 0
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
            self.pass_on()

    def pass_on(self) -> None:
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
        except ValueProblem as problem:
            self._sort()  # the first op that is at fault is the one to name
            self.at = problem.index
            raise

    def _sort(self) -> None:
        """Gives the waiting ops typed values, and their places in the order of time."""
        waiting, self.waiting = self.waiting, []
        self._sorted += len(waiting)
        for op in waiting:
            if self._usual is not None and not self.ended and self._usual.typed(op):
                self.order.push(op)
            else:
                self.at = op.index
                self._take(op)

    def _take(self, op: Op) -> None:
        if self.ended:
            raise ValueProblem(AFTER_END)
        if self.run is None and not (op.process == "controller" and op.f == "run"):
            raise ValueProblem('the first op has to be "run", by the process "controller"')
        if op.process == "nemesis" and op.type == "ok":
            self.silence.look(op)
        if not typed(op, self.run):
            if type(op.process) is int:
                check_unknown(op)
            self.unknown_f[op.f] += 1
            if op.f == "unreadable":
                self.unreadable[str(op.process)] += 1
            if op.f == "complaint":
                self.complaints.add(op)
        elif type(op.value) is RunOp:  # isinstance of a Struct goes through ABCMeta, and takes a microsecond
            if self.run is not None:
                raise ValueProblem("a second run op: a history is of one run")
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
        self.world = world = Availability(run, self.knowledge_ends)
        promises = [promise(world) for promise in PROMISES]
        self.durability = next(promise for promise in promises if isinstance(promise, Durability))
        self.judging[None] = Judging(world, promises if run.groups is None else [self.durability])
        for group in run.groups or ():
            self._add_group(group, 0)

    def _add_group(self, group: str, created: int) -> None:
        """It is judged from the beginning of the run; its account of time begins at `created`, in ns."""
        if self.phase is None:
            self.written = group
        assert self.run is not None
        assert self.world is not None
        assert self._usual is not None
        self._usual.groups[group] = group
        world = Availability(self.run.of_group(group), self.knowledge_ends, created)
        world.electorate = self._electorates.setdefault(world.electorate.voters, world.electorate)
        promises = [promise(world) for promise in PROMISES if promise is not Durability]
        judging = self.judging[group] = Judging(world, promises)
        for op in self._common:
            world.feed(op)
            judging.feed(op)
        world.share(self.world.conditions)

    @property
    def worlds(self) -> list[Availability]:
        """As each group has it."""
        return [judging.world for group, judging in self.judging.items() if group is not None or len(self.judging) == 1]

    @property
    def promises(self) -> list[Promise]:
        """Those of all groups."""
        return [promise for judging in self.judging.values() for promise in judging.promises]

    def _hand_over(self, ops: list[Op]) -> None:
        judging, counted = self.judging, self.happened.takes
        groups = list(judging.values())
        in_groups = self.run is not None and self.run.groups is not None
        for op in ops:
            value = op.value
            if type(value) is State:
                judging[value.group].state(op, value)
            elif type(value) is OnDisk:
                group = judging[value.group]
                group.world.feed(op)
                group.feed(op)
            else:
                time = op.time
                for group in groups:
                    if time >= group.world.picture_due:
                        group.world.take_picture(op)
                changed = judging[None].world.conditions.feed(op)
                for group in groups:
                    group.world.follow(op, changed)
                    group.feed(op)
                if in_groups:
                    self._common.append(op)
                if type(value) in counted:
                    self.happened.feed(op)
