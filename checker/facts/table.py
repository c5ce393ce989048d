"""The table of facts: everything that a guarantee can know about a run (checker/rules.md, "The model").

Each `Fact` certainly holds at some times (`sure`), and possibly holds at more times (`may`). Clock errors and
unanswered faults only widen the gap between the two. Anything that cannot be expressed that way, such as
lost reports, is an `Uncertainty`: a span of time in which certain proofs do not count.

    ops                  invoke    ok     n1 LOOKING ± error     invoke    ok
    n1 isolated    may     |-----------------------------------------------|
                   sure            |-------------------------------|
    n1 leads       may   ---------------------------|
                   sure  -------------------|

The rules:

1.  `checker.loading` fills a table from the whole history, with hindsight.  Nothing changes it afterwards.
2.  A guarantee's check is a pure function of a table. Shared calculations are pure functions too, cached by `derived`.
3.  Each group has a table of its own, with the run's facts and those of its members' states.  In a run without groups,
    that is the run's table.
"""

from __future__ import annotations

import functools
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from operator import attrgetter
from typing import Any, cast

import msgspec

from onethrone.checker.facts.fact import Extent, Fact, Proof, Rows, Uncertainty, View
from onethrone.checker.facts.faults import RecordedFault
from onethrone.checker.facts.intervals import FOREVER, Intervals, StepFunction, sweep
from onethrone.checker.facts.record import HistoryRecord
from onethrone.checker.history import Op
from onethrone.checker.model.extensions import HistoryExtension
from onethrone.checker.model.op_types import OpType
from onethrone.checker.model.schema import End, RunOp

IN_FLIGHT_S = 30
"""Seconds that a report may be in flight, if the run does not state when it gives up on a host."""
GIVE_UP_S = 10
"""Seconds that a run needs to give up on a host, beyond twice its `heal_after_s`."""


def derived[F: Callable[..., Any]](function: F) -> F:
    """Caches the results of a pure function in the table that is its first argument.

    All other arguments must be positional and hashable.
    """

    @functools.wraps(function)
    def lookup(table: Table, *arguments: Any) -> Any:
        key = (function, arguments)
        if key not in table.cache:
            table.cache[key] = function(table, *arguments)
        return table.cache[key]

    return cast(F, lookup)


class Table:
    """The facts of a run, or of one of its groups.  All times are nanoseconds of the run.

    Attributes:
        record: The whole history.
        run: The settings in the history's first op, adapted to this group.
        events: The typed ops of hosts, nemesis and controller, sorted by time, without the states of other groups.
        faults: The run's faults, in the order of their starts.
        group: The name of the group; None for the run's table.
        root: The run's table.
        groups: In the run's table, the table of each group. Without groups, it holds only the run's table, under None.
    """

    def __init__(
        self,
        record: HistoryRecord,
        run: RunOp,
        events: list[Op],
        faults: list[RecordedFault],
        extensions: Sequence[HistoryExtension],
    ) -> None:
        self._extensions = extensions
        self.record = record
        self.run = run
        self.events = events
        self.faults = faults
        self.group: str | None = None
        self.root = self
        self.groups: dict[str | None, Table] = {}
        self.uncertainties: list[Uncertainty] = []
        self.cache: dict[object, Any] = {}
        self._facts: dict[str, dict[Fact, Extent]] = defaultdict(dict)
        self._hosts: dict[str, set[str]] = defaultdict(set)
        self._unions: dict[object, Extent] = {}

    def extensions[E: HistoryExtension](self, kind: type[E]) -> list[E]:
        """Returns the declarations of one class, such as `GapRule`: the core's, then those of the run's plug-ins."""
        return [extension for extension in self._extensions if isinstance(extension, kind)]

    # ---- facts ----

    def add(self, rows: Rows) -> None:
        """Adds facts to the table, or adds times to facts that it already has. Only `checker.loading` may call this."""
        extents: dict[Fact, list[Extent]] = defaultdict(list)
        for fact, extent in rows:
            if extent.may:
                extents[fact].append(extent)
        for fact, parts in extents.items():
            self._hosts[fact.kind].add(fact.host)
            of_kind = self._facts[fact.kind]
            of_kind[fact] = Extent.union([*parts, of_kind[fact]] if fact in of_kind else parts)
        self._unions.clear()

    def rows(self, *kinds: str) -> Iterator[tuple[Fact, Extent]]:
        """Yields the facts of these kinds, each with the times at which it holds."""
        for kind in kinds:
            yield from self._facts[kind].items()

    def when(self, *kinds: str, of: str | frozenset[str] | None = None) -> Extent:
        """Returns when any fact of these kinds holds. `of` limits this to one host or to a set of hosts."""
        if (kinds, of) not in self._unions:
            hosts = {of} if isinstance(of, str) else of
            extents = [extent for fact, extent in self.rows(*kinds) if hosts is None or fact.host in hosts]
            self._unions[kinds, of] = Extent.union(extents)
        return self._unions[kinds, of]

    def hosts(self, kind: str, since: int = -FOREVER, until: int = FOREVER) -> list[str]:
        """Returns the hosts for which a fact of this kind may hold between two times, sorted by server ID."""
        hosts = (host for host in self._hosts[kind] if self.when(kind, of=host).may.overlapping(since, until))
        return sorted(hosts, key=self.run.sid)

    def timeline[V](
        self, kinds: Iterable[str], view: View, function: Callable[[frozenset[Fact]], V]
    ) -> StepFunction[V]:
        """Returns a step function whose value at each instant is `function` applied to the facts of these kinds that
        hold.
        """
        return sweep({fact: extent.seen(view) for fact, extent in self.rows(*kinds)}, function)

    def uncertainty(
        self, proofs: Collection[Proof], hosts: Collection[str], since: int, until: int
    ) -> Uncertainty | None:
        """Returns the first uncertainty that affects these proofs for these hosts between two times, or None."""
        near = (
            uncertainty
            for uncertainty in self.uncertainties
            if uncertainty.since <= until and since < uncertainty.until
        )
        return next((uncertainty for uncertainty in near if uncertainty.concerns(proofs, hosts)), None)

    # ---- ops ----

    @derived
    def ops(self, *names: str) -> list[Op]:
        """Returns the events of the hosts and the controller that have one of these names (`f`), sorted by time."""
        return [self.events[at] for at in sorted(at for name in names for at in self._positions[name])]

    def values[S: msgspec.Struct](self, op_type: OpType[S]) -> list[tuple[Op, S]]:
        """Returns the ops that a plug-in has declared with `op_type`, sorted by time, each with its typed value."""
        return [(op, op.value) for op in self.ops(op_type.f)]

    @functools.cached_property
    def _positions(self) -> dict[str, list[int]]:
        """Maps each op name (`f`) to the positions of those ops in `events`, leaving out the ops of the nemesis."""
        positions = defaultdict(list)
        for position, op in enumerate(self.events):
            if op.process != "nemesis":
                positions[op.f].append(position)
        return positions

    @derived
    def by_host(self, *names: str) -> dict[str, list[Op]]:
        """Maps each host of the cluster to its events with one of these names (`f`), in that host's own order."""
        reports: dict[Any, list[Op]] = {host: [] for host in self.run.ensemble}
        for op in self.ops(*names):
            reports[op.process].append(op)
        return reports

    def report_at(self, host: str, time: int) -> Op | None:
        """Returns the host's last `state`, `started` or `stopped` op at or before `time`, or None."""
        return last_until(self.by_host("state", "started", "stopped")[host], time)

    def ops_around(self, since: int, until: int) -> list[int]:
        """Returns the indexes of the last event at or before `since` and of the first event at or after `until`, if
        any.
        """
        first = last_until(self.events, since) or self.record.first
        position = bisect_right(self.events, until - 1, key=attrgetter("time"))
        return [first.index, *(op.index for op in self.events[position : position + 1] if op.f != "end")]

    def faults_at(self, time: int) -> list[RecordedFault]:
        """Returns the faults that may be active at this time."""
        return [self.faults[position] for position in self.root._active_faults.at(time)]

    @functools.cached_property
    def _active_faults(self) -> StepFunction[list[int]]:
        """The positions in `faults` of the faults that may be active at each instant."""
        return sweep({n: Intervals([(fault.since, fault.until)]) for n, fault in enumerate(self.faults)}, sorted)

    @property
    def end(self) -> End | None:
        """The value of the `end` op, or None if the history is truncated or still growing."""
        return None if self.record.end is None else cast(End, self.record.end.value)

    @functools.cached_property
    def written(self) -> Table:
        """The table of the group that clients write to: the last one that was created before the first phase."""
        first_phase = min((op.index for op in self.ops("phase")), default=FOREVER)
        later = {op.value.group for op in self.ops("group") if op.index > first_phase}
        return next((table for name, table in reversed(self.root.groups.items()) if name not in later), self.root)

    # ---- times ----

    @functools.cached_property
    def phases(self) -> StepFunction[str]:
        """The phase of the run at each instant, or "" before the first phase."""
        return StepFunction([(-FOREVER, ""), *((op.time, op.value.phase) for op in self.ops("phase"))])

    @functools.cached_property
    def started_at(self) -> int:
        """The first time at which a voter was running and the group existed."""
        voters = self.run.voters
        first = next((op.time for op in self.events if op.f in ("started", "state") and op.process in voters), FOREVER)
        return max([first, *(op.time for op in self.ops("group") if op.value.group == self.group)])

    @functools.cached_property
    def shutdown_at(self) -> int:
        """When the phase `end` began, or `FOREVER` if it never did."""
        return next((since for since, _, phase in self.phases if phase == "end"), FOREVER)

    @functools.cached_property
    def last_time(self) -> int:
        """The time of the run's latest event."""
        if self.root is not self:
            return self.root.last_time
        return max([0, *(op.time for op in self.record.events)])

    @functools.cached_property
    def horizon(self) -> int:
        """The time after which a missing report proves nothing, because it may have been in flight.

        This is `FOREVER` unless the history is truncated.
        """
        heal_after_s = self.run.heal_after_s
        in_flight_s = IN_FLIGHT_S if heal_after_s is None else 2 * heal_after_s + GIVE_UP_S
        if self.end or self.record.known_until is not None:
            return FOREVER
        return self.record.recorded_until - round(in_flight_s * 1e9)

    @functools.cached_property
    def stopping_at(self) -> int:
        """When the run began to stop its servers, or else when the history ends."""
        stops = [op for op in self.ops("stopped") if op.time >= self.shutdown_at]
        ours = [op.time for op in stops if op.value.asked == "stop"]
        if self.end and self.end.stopping_at:
            ours.append(max(self.shutdown_at, self.end.stopping_at))
        if self.record.end:
            ended_at = max(op.earliest for op in self.events if op.time >= self.record.end.time)
        else:
            ended_at = self.record.known_until or max(self.last_time, self.record.recorded_until)
        return min([ended_at, *(ours or [op.time for op in stops])])  # early versions did not mark their stops

    @functools.cached_property
    def checked_until(self) -> int:
        """The time after which deadlines are no longer checked."""
        return min(self.horizon, self.stopping_at)


def last_until(ops: list[Op], time: int) -> Op | None:
    """Returns the last of these time-sorted ops that is at or before `time`, or None if there is none."""
    position = bisect_right(ops, time, key=attrgetter("time"))
    return ops[position - 1] if position else None
