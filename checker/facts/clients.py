"""Looks up the ops of clients, and classifies them as writes, reads and so on.

All clients run in the controller. So their timestamps have no clock error, and the history lists their ops in the true
order. Guarantees with a deadline look only at the *class* of an op:

    write         a write that a healthy cluster must acknowledge
    conditional   a write that a healthy cluster may refuse, such as a compare-and-set
    connect       a writer failed to connect
    read          an op that changes nothing

`BUILT_IN` has the classes for the built-in workloads. A custom workload lists its writes in the op `run`. If it does
not, the class is guessed from the op's name. Its other ops have no class. The custom ops of a test without a workload
have no class either, because they may fail on purpose.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain
from operator import attrgetter
from typing import Final, Literal

from onethrone.checker.facts.intervals import FOREVER, StepFunction
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.history.custom import PREFIX
from onethrone.checker.model.op_types import check_process, client_op_names
from onethrone.checker.model.schema import InvalidValue, RunOp

OpClass = Literal["write", "conditional", "connect", "read"]

BUILT_IN: Final[Mapping[str, OpClass]] = {
    "create": "write",
    "connect": "connect",
    "read": "read",
    "read-all": "read",
    "repeats": "read",
    "append": "conditional",
    "read-list": "read",
}
FINAL_READ: Final = "read-all"
"""The op with which a run reads all values back. Writers pause in the meantime."""

WRITE_VERBS: Final = frozenset({"put", "write", "set", "add", "append", "increment", "publish", "enqueue", "upsert"})
"""The usual first words in the names of unconditional writes."""
CONDITIONAL_VERBS: Final = frozenset({"cas", "compare", "create", "insert", "update", "delete"})
"""The usual first words in the names of conditional writes."""
CONDITIONS: Final = frozenset({"cas", "compare", "if", "nx"})
"""A write with one of these words in its name is conditional, even if the workload lists it."""


def class_of(f: str, run: RunOp) -> OpClass | None:
    """Returns the class of the client ops named `f`, such as "write" or "read", or None if they have no class."""
    if not (run.workload and f.startswith(PREFIX)):
        return BUILT_IN.get(f)
    name = f.removeprefix(PREFIX)
    words = [word.lower() for word in re.findall("[A-Z]?[a-z]+|[A-Z]+", name)] or [name]
    is_write = words[0] in WRITE_VERBS if run.writes is None else name in run.writes
    if is_write:
        return "write" if CONDITIONS.isdisjoint(words) else "conditional"
    if run.writes is None and words[0] in CONDITIONAL_VERBS:
        return "conditional"
    return None


@derived
def by_name(table: Table) -> dict[str, list[Op]]:
    """Returns the ops of all clients, grouped by their name (`f`). Most reads are in `HistoryRecord.reads` instead.

    Raises:
        InvalidValue: An op has a name that clients may not use, or names an unknown server.
    """
    if table is not table.root:
        return by_name(table.root)
    ops, servers = table.record.clients.by_name, {None, *table.run.ensemble}
    suspects = () if table.record.clients.servers.keys() <= servers else table.record.clients
    for op in chain(table.record.reads.first_by_server.values(), suspects):
        if op.server not in servers and op.f in BUILT_IN:
            raise InvalidValue(f'"server" must be a host in the run\'s ensemble, not {op.server!r}', op.index)
    for f, named in ops.items():
        if f not in BUILT_IN:
            check_process(named[0], table.run)
    return dict(ops)


@derived
def of_class(table: Table, op_class: OpClass) -> list[Op]:
    """Returns the client ops of one class, in history order."""
    return merged(ops for f, ops in by_name(table).items() if class_of(f, table.run) == op_class)


@derived
def unsuccessful(table: Table, *op_classes: OpClass) -> list[Op]:
    """Returns the answers `fail` and `info` to the client ops of these classes, in history order."""
    names = {f for f in by_name(table) if class_of(f, table.run) in op_classes}
    return [op for op in table.record.clients.unsuccessful if op.f in names]


def served_at(table: Table, host: str) -> Iterator[int]:
    """Yields the times at which a server answered any request of a client with `ok`, in no particular order."""
    others = table.record.clients.served_at.get(host, ())
    return chain(others, table.record.reads.of_server(table.record.reads.times, host))


def first_served(table: Table, host: str, since: int, until: int) -> int:
    """Returns when a server first answered a client with `ok` between two times, or `until` if it did not."""
    others, reads = table.record.clients.served_at.get(host, ()), table.record.reads
    position = bisect_left(others, since)
    until = min([until, *others[position : position + 1]])
    try:
        return reads.times[reads.servers.index(host, bisect_left(reads.times, since), bisect_left(reads.times, until))]
    except ValueError:
        return until


def merged(parts: Iterable[list[Op]]) -> list[Op]:
    """Merges lists of ops that are each in history order into one list in history order."""
    lists = [part for part in parts if part]
    if len(lists) <= 1:
        return lists[0] if lists else []
    # One list usually has nearly all ops. Copying it in slices is much faster than looking at each of them.
    longest, index = max(lists, key=len), attrgetter("index")
    ops, position = [], 0
    for op in sorted(chain(*(part for part in lists if part is not longest)), key=index):
        start, position = position, bisect_left(longest, op.index, position, key=index)
        ops += longest[start:position]
        ops.append(op)
    ops += longest[position:]
    return ops


def unknown_names(table: Table) -> dict[str, int]:
    """Counts the client ops whose name is not built in, custom or declared by a plug-in, by that name."""
    known = {*BUILT_IN, *client_op_names(table.run.plugins)}
    return {f: len(ops) for f, ops in by_name(table).items() if f not in known and not f.startswith(PREFIX)}


def final_invokes(table: Table) -> list[Op]:
    """Returns the `invoke` of each final read."""
    return [op for op in by_name(table).get(FINAL_READ, ()) if op.type == "invoke" and is_final(table, op)]


def is_final(table: Table, invoke: Op) -> bool:
    """Returns True if an op was invoked while the run was in full recovery or shutting down."""
    phase, _ = _phases_by_index(table).at(invoke.index)
    return phase in ("everyone", "end")


def invoked_at(table: Table, invoke: Op) -> int:
    """Returns the time of an `invoke`, in ns, but no earlier than the start of the phase in which it was recorded."""
    _, phase_began = _phases_by_index(table).at(invoke.index)
    return max(invoke.time, phase_began)


@derived
def _phases_by_index(table: Table) -> StepFunction[tuple[str, int]]:
    """Returns the phase of the run and its start time as a function of an op's index, rather than of its time."""
    phases = sorted((op.index, (op.value.phase, op.time)) for op in table.ops("phase"))
    return StepFunction([(-FOREVER, ("", -FOREVER)), *phases])
