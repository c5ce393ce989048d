"""What clients wrote and read in the workload of unique values.

The model is that of Jepsen's set test.  Clients `create` numbers, each once.  A `read` looks for one of them, and a
`read-all` lists all that one server has.  Every function here takes the run's table.

The rules:

1.  A value is *committed* by the first op that acknowledges it, or that returns it after somebody tried to create it.
2.  A *final read* is a `read-all` of a member that was invoked during or after full recovery.  A value is *lost* there
    if the read lacks it, although it was committed before the `invoke`.  With `dirty_reads` it must also have been
    acknowledged by then.
3.  Any read is *stale* if it lacks a value that was committed at an earlier time than that of its `invoke`.
4.  An answer that matches no `invoke` is neither final nor stale, since nobody knows when it was asked for.
5.  A delayed replica lags on purpose. It has lost a value only if its final read has a value that was written later.

    create 7   invoke   ok                                       7 is committed from here on
    read 7         invoke    ok null                             concurrent, so either answer is right
    create 8   invoke        info                                8 may or may not be there ...
    read 8                        ok 8                           ... and is committed from here on
    read 7                        invoke   ok null               stale
    read-all                                   ok [[1,6],[8,8]]  7 is lost on this server
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections import ChainMap, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain, islice, takewhile
from operator import attrgetter
from typing import Final, NamedTuple

import msgspec

from onethrone.checker.facts import clients
from onethrone.checker.facts.intervals import FOREVER, Intervals, Span, union
from onethrone.checker.facts.reads import Reads
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.model.op_types import ClientOpType
from onethrone.checker.model.schema import InvalidValue

LISTED_MAX: Final = 100
"""Maximum number of values that a finding lists. Any further values are only counted."""


class Listing(NamedTuple):
    """A completed `read-all`, which lists all values on one server."""

    invoke: Op
    answer: Op
    values: Intervals
    """The values that the read returned. If it ended as `info`, they only show progress, and prove nothing."""
    lacking: list[int]
    """For a successful read, the values that clients had tried to create and that it did not return, in order."""


class Phantom(NamedTuple):
    """A read that returned `total` values which nobody had tried to create.  `sample` has the first of them."""

    read: Op
    total: int
    sample: list[int]


class LostValues(NamedTuple):
    """The `ok` of a final read, and the values that are lost on its server, in order."""

    read: Op
    values: list[int]


class StaleRead(NamedTuple):
    """A read that missed `value`, and the op that had committed it.  For a `read-all`, that is the oldest value."""

    invoke: Op
    ok: Op
    value: int
    commit: Op

    @property
    def age_ns(self) -> int:
        """How long the value had been committed when the read began."""
        return self.invoke.time - self.commit.time


class Values:
    """The outcome of every write and every read in the workload of unique values.

    Attributes:
        tried: By value, the first op of its `create`.
        acknowledged: By value, the first `ok` of its `create`.
        failed: By value, the first `fail` of its `create`.
        commits: By value, the op that committed it.
        listings: Each `read-all` that has both its ops.
        phantoms: The reads of values that nobody had tried to create.
        mixed_up: The reads of one value that returned another.
        stale: The stale reads.
        fresh: By server, the positions in `HistoryRecord.reads` of the reads that had to find their value, and did.
        unanswered: Both ops of each `read` that ended as `fail` or `info`.
        answered: The number of reads of both kinds that were `ok`.

    Raises:
        InvalidValue: An op is malformed.
    """

    def __init__(self, table: Table) -> None:
        ops = clients.by_name(table)
        self.tried: dict[int, Op] = {}
        self.acknowledged: dict[int, Op] = {}
        self.failed: dict[int, Op] = {}
        self.listings: list[Listing] = []
        self.phantoms: list[Phantom] = []
        self.mixed_up: list[Op] = []
        self.stale: list[StaleRead] = []
        self.fresh: dict[str | None, array[int]] = defaultdict(lambda: array("I"))
        self.unanswered: list[tuple[Op, Op]] = []
        self.answered = 0
        self._add_creates(ops.get("create", []))
        self._read_first: dict[int, Op] = {}
        """The few commits that are reads."""
        self.commits: Mapping[int, Op] = ChainMap(self._read_first, self.acknowledged)
        self._all_tried, self._listed = as_ranges(self.tried), Intervals()
        # A plug-in's clients may store their values in the same key or table as ours.
        storing = [op_type.f for op_type in table.extensions(ClientOpType) if op_type.stores_value]
        self._of_others = as_ranges(op.value for f in storing for op in ops.get(f, ()) if type(op.value) is int)
        self._add_listings(ops.get("read-all", []))
        self._add_hits(table.record.reads)
        for answer in ops.get("read", ()):
            self._add_other_answer(table.record.reads.invokes.get(answer.index), answer)
        for invoke, ok, _, lacking in self.listings:
            if missed := [value for value in lacking if self.commits.get(value, ok).index < ok.index]:
                oldest = min(missed, key=lambda value: self.commits[value].time)
                if self.commits[oldest].time < invoke.time:
                    self.stale.append(StaleRead(invoke, ok, oldest, self.commits[oldest]))

    def _add_creates(self, ops: list[Op]) -> None:
        """Records which values were tried, acknowledged and refused, from the `create` ops, or raises InvalidValue."""
        for op in ops:
            value = op.value
            if type(value) is not int or value < 0:
                raise InvalidValue(f"the value of 'create' must be a non-negative integer, not {value!r}", op.index)
            first = self.tried.setdefault(value, op)
            if op.type == "ok":
                self.acknowledged.setdefault(value, op)
            elif op.type == "fail":
                self.failed.setdefault(value, op)
            elif first is not op and op.type == "invoke":
                advice = "each value may be created only once, and its invoke must come first"
                raise InvalidValue(f"'create' of {value} was already invoked or completed; {advice}", op.index)
        for value in sorted(self.failed.keys() & self.acknowledged.keys()):
            before, now = sorted([self.failed[value], self.acknowledged[value]], key=attrgetter("index"))
            message = f"'create' of {value} completed twice, as {before.type!r} and then as {now.type!r}"
            raise InvalidValue(f"{message}; it can have only one outcome", now.index)

    def _add_listings(self, ops: list[Op]) -> None:
        """Pairs the `read-all` ops with their answers, and records the results in `listings`."""
        invokes = {}
        for op in ops:
            if op.type == "invoke":
                invokes[op.process, op.server] = op
                continue
            has_values = op.type == "ok" or isinstance(op.value, list)
            listed = _parse_ranges(op) if has_values else Intervals()
            lacking = self._add_list(op, listed) if op.type == "ok" else []
            if invoke := invokes.pop((op.process, op.server), None):
                self.listings.append(Listing(invoke, op, listed, lacking))

    def _add_list(self, ok: Op, listed: Intervals) -> list[int]:
        """Records the values that a successful `read-all` returned as committed, or as phantoms if nobody wrote them.

        Returns the values that clients had tried to create by then and that the read did not return.
        """
        self.answered += 1
        later = takewhile(lambda value: self.tried[value].index > ok.index, reversed(self.tried))
        tried = self._all_tried - as_ranges(later)
        genuine, untried = listed & tried, listed - tried - self._of_others
        for value in _numbers(genuine - self._listed):
            if (self._read_first.get(value) or self.acknowledged.get(value, ok)).index >= ok.index:
                self._read_first[value] = ok
        self._listed |= genuine
        if untried:
            total = sum(end - first for first, end in untried)
            self.phantoms.append(Phantom(ok, total, list(islice(_numbers(untried), LISTED_MAX))))
        return list(_numbers(tried - listed))

    def _add_hits(self, reads: Reads) -> None:
        """Records each `read` that found its value as fresh, a phantom, or the first proof that it is committed."""
        self.answered += len(reads.keys)
        columns = zip(reads.indexes, reads.invoked_at, reads.keys, reads.servers, strict=True)
        for position, (index, invoked_at, key, server) in enumerate(columns):
            commit = self._read_first.get(key) or self.acknowledged.get(key)  # far faster than `commits.get`
            if commit is not None and commit.index < index:
                if commit.time < invoked_at:
                    self.fresh[server].append(position)
            elif key in self.tried and self.tried[key].index < index:
                self._read_first[key] = reads.answer(position)
            else:
                self.phantoms.append(Phantom(reads.answer(position), 1, [key]))

    def _add_other_answer(self, invoke: Op | None, answer: Op) -> None:
        """Records a `read` that did not find its value as unanswered, mixed up or stale, if it is one of these."""
        if answer.type != "ok":
            if invoke is not None:
                self.unanswered.append((invoke, answer))
            return
        key, result = answer.value if type(answer.value) is list and len(answer.value) == 2 else (None, None)
        if type(key) is not int or key < 0:
            raise InvalidValue(f"the value of 'read' must be [key, result], not {answer.value!r}", answer.index)
        if key >= FOREVER:
            raise InvalidValue(f"the key of 'read' must be less than 2^62, not {key}", answer.index)
        if result is not None and type(result) is not int:
            raise InvalidValue(f"the result of 'read' must be a number or null, not {result!r}", answer.index)
        self.answered += 1
        commit = self.commits.get(key, answer)
        if result is not None:
            self.mixed_up.append(answer)
        elif invoke is not None and commit.index < answer.index and commit.time < invoke.time:
            is_its_invoke = invoke.server == answer.server and invoke.value in (None, key, [key, None])
            if is_its_invoke:
                self.stale.append(StaleRead(invoke, answer, key, commit))


def as_ranges(numbers: Iterable[int]) -> Intervals:
    """Returns a set of integers as half-open ranges, such as (1, 4) for 1, 2 and 3."""
    ranges: list[Span] = []
    first = end = 0
    for number in sorted(numbers):
        if not first <= number <= end:
            ranges.append((first, end))
            first = number
        end = number + 1
    return Intervals([*ranges, (first, end)])


def _numbers(ranges: Intervals) -> Iterator[int]:
    """Yields every integer in these half-open ranges, in order."""
    return chain.from_iterable(range(*span) for span in ranges)


def _parse_ranges(ok: Op) -> Intervals:
    """Returns the values in the answer to a `read-all` as half-open ranges. Raises InvalidValue if malformed."""
    try:
        ranges = msgspec.convert(ok.value, list[tuple[int, int]])
    except msgspec.ValidationError as error:
        raise InvalidValue(f"the value of 'read-all' must be [[first, last], ...]: {error}", ok.index) from None
    before = -1
    for first, last in ranges:
        if first <= before or last < first:
            message = f"the value of 'read-all': the range [{first}, {last}] is empty or out of order"
            raise InvalidValue(message, ok.index)
        before = last
    if ok.server is None:
        raise InvalidValue("'read-all' needs a \"server\" field that names a host in the run's ensemble", ok.index)
    return Intervals((first, last + 1) for first, last in ranges)


@derived
def of(table: Table) -> Values:
    """Returns the outcome of every write and read in the run. Raises InvalidValue if a client's op is malformed."""
    return Values(table)


@derived
def final_reads(table: Table) -> list[Listing]:
    """Returns each `read-all` that a member answered during or after a full recovery, whether or not it succeeded."""
    return [
        read
        for read in of(table).listings
        if clients.is_final(table, read.invoke) and read.answer.server is not None
        if read.answer.time not in table.when("outsider", of=read.answer.server).may
    ]


@derived
def last_reads(table: Table) -> dict[str, list[Listing]]:
    """Returns the final reads by server, leaving out those at a test's checkpoint that more faults followed."""
    fault_phase_index = max((op.index for op in table.ops("phase") if op.value.phase == "storm"), default=-1)
    reads: dict[str, list[Listing]] = {}
    for read in final_reads(table):
        if read.answer.index > fault_phase_index:
            reads.setdefault(str(read.answer.server), []).append(read)
    return reads


def read_at_the_end(table: Table) -> list[str]:
    """Returns the servers from which a final read succeeded after the last fault phase."""
    return sorted(host for host, reads in last_reads(table).items() if any(one.answer.type == "ok" for one in reads))


@derived
def losses(table: Table) -> list[LostValues]:
    """Returns each final read that is missing committed values, along with those values."""
    # With replication, a value that was only read may come from a replica that is ahead of the next primary.
    is_dirty = table.run.dirty_reads or table.run.replication
    return list(_missing(table, of(table).acknowledged if is_dirty else of(table).commits))


@derived
def lost(table: Table) -> set[int]:
    """Returns the committed values that are missing from at least one final read."""
    return {value for loss in losses(table) for value in loss.values}


@derived
def dirty(table: Table) -> set[int]:
    """Returns the values that were read but never acknowledged and then disappeared, where the system allows that."""
    vanished = (value for loss in _missing(table, of(table).commits) for value in loss.values)
    return {value for value in vanished if value not in of(table).acknowledged} - lost(table)


def repeats(table: Table) -> Iterator[tuple[Op, list[int]]]:
    """Yields the `ok` of each `repeats`, with the values that a final read listed twice.  Raises InvalidValue."""
    for read in (op for op in clients.by_name(table).get("repeats", ()) if op.type == "ok" and op.server):
        try:
            repeated = msgspec.convert(read.value, set[int])
        except msgspec.ValidationError as error:
            raise InvalidValue(f"the value of 'repeats' must be a list of numbers: {error}", read.index) from None
        if written := sorted(value for value in repeated if value in of(table).tried):
            yield read, written


def _missing(table: Table, commits: Mapping[int, Op]) -> Iterator[LostValues]:
    """Yields each final read that lacks values which were committed, according to `commits`, before the read began."""
    for invoke, answer, listed, lacking in final_reads(table):
        applied_until = invoke.index
        if delay_ns(table, invoke):
            writes = (of(table).tried.get(value) for value in _numbers(listed & as_ranges(commits)))
            applied_until = min(applied_until, max((op.index for op in writes if op), default=-1))
        if values := [value for value in lacking if commits.get(value, invoke).index < applied_until]:
            yield LostValues(answer, values)


def delay_ns(table: Table, request: Op) -> int:
    """Returns by how long the server of a request may lag on purpose. It is 0 unless it is a delayed replica."""
    delay_s = table.run.delays_s.get(str(request.server))
    if not delay_s or request.time in table.written.when("leads", of=request.server).sure:
        return 0
    return round(delay_s * 1e9)


def lag_ns(table: Table, read: Listing) -> int:
    """Returns the age of the oldest committed value that a final read lacks, and that the leader still has, or 0."""
    commits = of(table).commits
    return max([0, *(read.invoke.time - commits[value].time for value in _numbers(_survivors(table) - read.values))])


@derived
def _survivors(table: Table) -> Intervals:
    """Returns the committed values that a leader listed in a final read after the last fault."""
    reads = (read for reads in last_reads(table).values() for read in reads)
    lists = [
        read.values for read in reads if read.invoke.time in table.written.when("leads", of=read.invoke.server).may
    ]
    return union(lists) & as_ranges(of(table).commits)


def count_exposed(table: Table, times: Iterable[int], *, before_ns: int = 0, after_ns: int = 0) -> int:
    """Counts the times of ops that lie in a verified fault, or up to `before_ns` before or `after_ns` after it.

    Only such ops put a guarantee to the test. A fault lasts from the `ok` of its start to the `ok` of its stop. A
    request, such as to step down, lasts an instant.
    """
    spans = []
    for fault in table.faults:
        if fault.started and not fault.had_no_effect:
            last = fault.stopped if fault.disturbs_servers else fault.started
            spans.append((fault.started.time - before_ns, last.time + after_ns + 1 if last else FOREVER))
    times = sorted(times)
    return sum(bisect_left(times, until) - bisect_left(times, since) for since, until in Intervals(spans))
