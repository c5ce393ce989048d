"""Works out when clients tried to write, and when they succeeded.

Only the class of an op matters here (`checker.facts.clients`), so this works for every workload. An *attempt* is a
write, or a writer's failed connection. A conditional write that was refused (`fail`) is not an attempt, because a
healthy cluster may refuse it too.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import pairwise
from operator import attrgetter
from typing import Final, NamedTuple

from onethrone.checker.facts import clients
from onethrone.checker.facts.intervals import ALWAYS, FOREVER, Intervals, Span
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.model.results import Reason

GAP_NS: Final = 1_000_000_000
"""Acknowledgments count as continuous service if they are at most this, and one failure detection time, apart."""

_time = attrgetter("time")


class Attempt(NamedTuple):
    """A write, or a writer's failed connection."""

    invoke: Op
    answer: Op | None

    @property
    def is_ok(self) -> bool:
        """Whether the write was acknowledged."""
        return self.answer is not None and self.answer.type == "ok"


class BeforeFaults(NamedTuple):
    """How the members that did not lead treated writes before the first fault."""

    voters_forward: bool = False
    """Whether a write through a voter succeeded."""
    others_forward: bool = False
    """Whether a write through a non-voter succeeded."""
    refusing: frozenset[str] = frozenset()
    """The members through which writes failed after they had joined, and none succeeded."""


def paired(ops: Iterable[Op], last_index: int = FOREVER) -> Iterator[Attempt]:
    """Yields each `invoke` paired with its answer, and stops once all invokes up to `last_index` are answered.

    An `invoke` that is still unanswered when the ops run out is yielded with None as its answer. If a process has
    several open requests, an answer is matched by its value.
    """
    waiting: dict[object, list[Op]] = {}
    for op in ops:
        key = (op.process, op.f)
        if op.type == "invoke":
            waiting.setdefault(key, []).append(op)
        elif invokes := waiting.get(key):
            position = -1
            if len(invokes) > 1:
                position = next((n for n in reversed(range(len(invokes))) if invokes[n].value == op.value), -1)
            yield Attempt(invokes.pop(position), op)
            if not invokes:
                del waiting[key]
        if op.index >= last_index and all(invokes[0].index > last_index for invokes in waiting.values()):
            return
    yield from (Attempt(op, None) for invokes in waiting.values() for op in invokes)


@derived
def _writes(table: Table) -> list[Op]:
    """Returns the ops of all writes to this group, in history order, except conditional writes that were refused."""
    if table is not table.written:
        return []
    conditional = clients.of_class(table, "conditional")
    refused = {op.index for one in paired(conditional) if one.answer and one.answer.type == "fail" for op in one if op}
    return clients.merged([clients.of_class(table, "write"), [op for op in conditional if op.index not in refused]])


@derived
def _ops(table: Table) -> list[Op]:
    """Returns the ops of all attempts to write to this group, including failed connections, in history order."""
    if table is not table.written or (table.run.workload and not _writes(table)):  # its clients may be readers
        return []
    return clients.merged([_writes(table), clients.of_class(table, "connect")])


@derived
def _invokes(table: Table) -> list[Op]:
    """Returns the `invoke` of each attempt to write, sorted by time."""
    return sorted([op for op in _ops(table) if op.type == "invoke"], key=_time)


@derived
def acknowledgements(table: Table) -> list[Op]:
    """Returns the `ok` of each write."""
    return [op for op in _writes(table) if op.type == "ok"]


@derived
def served(table: Table) -> Intervals:
    """Returns the times in which the group kept acknowledging writes, through any server."""
    times = sorted([op.time for op in acknowledgements(table)])
    gap_ns = _gap_ns(table)
    gaps = [(last + 1, time) for last, time in pairwise([-FOREVER - 1, *times, FOREVER]) if time - last > gap_ns]
    return ALWAYS - Intervals(gaps)


def _gap_ns(table: Table) -> int:
    """Returns the longest time between two acknowledgments that counts as continuous service."""
    return min(GAP_NS, table.run.detection_ns)


@derived
def before_faults(table: Table) -> BeforeFaults:
    """Returns whether voters and non-voters forwarded writes before the first fault, and which members refused them."""
    first_fault_at = min((fault.since for fault in table.faults), default=FOREVER)
    answers = [op for op in _writes(table) if op.time < first_fault_at and op.server and op.type != "invoke"]
    leaders = table.hosts("leads", -FOREVER, first_fault_at)
    answers = [op for op in answers if op.server not in leaders and op.time in table.when("joined", of=op.server).may]
    forwarding = {str(op.server) for op in answers if op.type == "ok"}
    refusing = frozenset(str(op.server) for op in answers if op.type == "fail") - forwarding
    return BeforeFaults(not forwarding.isdisjoint(table.run.voters), bool(forwarding - {*table.run.voters}), refusing)


@derived
def load(table: Table) -> Intervals:
    """Returns the times at which writers were active: from their first op on, except in pauses for final reads."""
    if not (ops := _ops(table)):
        return Intervals()
    breaks = []
    for read in clients.final_invokes(table):
        resumed_at = next((op.time for op in _from(ops, read.index) if op.type == "invoke"), FOREVER)
        # A read that is dated before its phase must not hide the outages of earlier phases.
        breaks.append((clients.invoked_at(table, read), resumed_at))
    return Intervals([(min(map(_time, ops)), FOREVER)]) - Intervals(breaks)


def _from(ops: list[Op], index: int) -> Iterator[Op]:
    """Yields the ops whose index is at least `index`, from a list in history order."""
    return (ops[position] for position in range(bisect_left(ops, index, key=attrgetter("index")), len(ops)))


def attempts(table: Table, since: int, until: int) -> list[Attempt]:
    """Returns the attempts to write that began between `since` and `until`, in ns, sorted by their start."""
    first, end = (bisect_left(_invokes(table), time, key=_time) for time in (since, until))
    if not (indexes := {op.index for op in _invokes(table)[first:end]}):
        return []
    later = paired(_from(_ops(table), min(indexes)), max(indexes))
    return sorted((one for one in later if one.invoke.index in indexes), key=attrgetter("invoke.time"))


@derived
def failed_through(table: Table) -> dict[str | None, Intervals]:
    """Maps each server to the instants at which the attempts through it began whose answer was not `ok`."""
    began = defaultdict(list)
    unlucky = {op.process for op in clients.unsuccessful(table, "write", "conditional", "connect")}
    if not unlucky:
        return {}
    for invoke, answer in paired(op for op in _ops(table) if op.process in unlucky):
        if answer and answer.type != "ok":
            began[invoke.server].append((invoke.time, invoke.time + 1))
    return {server: Intervals(spans) for server, spans in began.items()}


def failed_connections(table: Table) -> list[Attempt]:
    """Returns the writers' failed attempts to connect."""
    return list(paired(clients.of_class(table, "connect"))) if _ops(table) else []


def longest_wait(table: Table, since: int, until: int) -> Span | None:
    """Returns the longest span between two times in which clients waited for a write to succeed, or None without
    writes.

    A wait begins when a write is sent or a request fails. It ends with an acknowledgment, or with the final reads.
    If the clients wrote continuously, it begins with the last acknowledgment, like the gap that a deadline measures.
    """
    if not _writes(table):
        return None
    errors = [op for op in clients.unsuccessful(table, "read", "connect") if op.f != clients.FINAL_READ]
    ops = clients.merged([_writes(table), errors, clients.final_invokes(table)])
    names = {f for f in clients.by_name(table) if clients.class_of(f, table.run) in ("write", "conditional")}
    longest, began, under_way = (0, since), FOREVER, 0
    acknowledged_at, gap_ns = -FOREVER, _gap_ns(table)
    for op in ops:
        if op.f in names:
            under_way = under_way + 1 if op.type == "invoke" else max(0, under_way - 1)
        if op.type == "ok" or (op.f == clients.FINAL_READ and not under_way):
            if op.time - began > longest[0]:
                longest = max(longest, _clipped(began, op.time, since, until))
            began = op.time if under_way else FOREVER
            acknowledged_at = op.time if op.type == "ok" else -FOREVER
        elif op.time < began:
            began = acknowledged_at if 0 <= op.time - acknowledged_at <= gap_ns else op.time
    length_ns, began = max(longest, _clipped(began, ops[-1].time if until == FOREVER else until, since, until))
    return began, began + length_ns


def longest_routed_wait(table: Table) -> int | None:
    """Returns the routed client's longest wait for a write to succeed, in ns, or None if it never wrote."""
    return max((until - since for since, until in routed_waits(table)), default=None)


def routed_waits(table: Table) -> list[Span]:
    """Returns the spans from each write of the routed client until its next acknowledgment, or its last op."""
    if not table.record.clients.routed:
        return []
    ends, began = dict[int, int](), FOREVER
    for op in (op for op in _writes(table) if op.via):
        began = min(began, op.time)
        ends[began] = op.time
        if op.type == "ok":
            began = FOREVER
    return list(ends.items())


def _clipped(began: int, ended: int, since: int, until: int) -> tuple[int, int]:
    """Clips the wait from `began` to `ended` to the span from `since` to `until`, and returns its length and start."""
    return min(ended, until) - max(began, since), max(began, since)


def none_acknowledged(table: Table) -> Reason:
    """Returns the inconclusive reason for a run in which no write succeeded, quoting the clients' last error."""
    error = next((f"; clients got {op.error[:200]!r}" for op in reversed(_ops(table)) if op.error), "")
    return Reason("no-writes", f"no write was acknowledged{error}")
