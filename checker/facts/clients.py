"""The ops of clients, and their classes.

All clients run in the controller.  So their times have no error, and the order of the file is their order.  The *class*
of an op is all that a promise about time knows of it:

    write         a healthy cluster acknowledges it
    conditional   a write that a healthy cluster may refuse, such as a compare-and-set
    connect       a writer got no connection
    read          it changes nothing

`BUILT_IN` has the classes of our own workloads.  A custom workload names its writes in the op `run`, or else their
names decide.  Its other ops have no class.  Neither have those of a test without such a workload, which may fail on
purpose.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping
from itertools import chain
from operator import attrgetter
from typing import Final, Literal

from onethrone.checker.facts.intervals import FOREVER, Timeline
from onethrone.checker.facts.parsing import check_process
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.history.custom import PREFIX
from onethrone.checker.schema import InvalidValue, RunOp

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
"""Writers rest while a run reads everything back with this op."""

WRITE_VERBS: Final = frozenset({"put", "write", "set", "add", "append", "increment", "publish", "enqueue", "upsert"})
CONDITIONAL_VERBS: Final = frozenset({"cas", "compare", "create", "insert", "update", "delete"})
"""The customary first words of the names of writes."""
CONDITIONS: Final = frozenset({"cas", "compare", "if", "nx"})
"""A write with one of these words in its name is conditional, even if the workload lists it."""


def class_of(f: str, run: RunOp) -> OpClass | None:
    """Returns the class of a client's ops with this `f`, if they have one."""
    if not (run.workload and f.startswith(PREFIX)):
        return BUILT_IN.get(f)
    name = f.removeprefix(PREFIX)
    words = [word.lower() for word in re.findall("[A-Z]?[a-z]+|[A-Z]+", name)] or [name]
    is_write = words[0] in WRITE_VERBS if run.writes is None else name in run.writes
    if is_write:
        return "write" if CONDITIONS.isdisjoint(words) else "conditional"
    return "conditional" if run.writes is None and words[0] in CONDITIONAL_VERBS else None


@derived
def by_name(table: Table) -> dict[str, list[Op]]:
    """Returns the ops of clients by their `f`.  Raises InvalidValue for a wrong `f` or `server`."""
    if table is not table.root:
        return by_name(table.root)
    ops, servers = defaultdict(list), {None, *table.run.ensemble}
    for op in table.record.clients:
        ops[op.f].append(op)
        if op.server not in servers and op.f in BUILT_IN:
            raise InvalidValue(f'"server" must be a host in the run\'s ensemble, not {op.server!r}', op.index)
    for f, named in ops.items():
        if f not in BUILT_IN:
            check_process(named[0])
    return dict(ops)


@derived
def of_class(table: Table, op_class: OpClass) -> list[Op]:
    """Returns the ops of a class, in the order of the file."""
    return merged(ops for f, ops in by_name(table).items() if class_of(f, table.run) == op_class)


def merged(parts: Iterable[list[Op]]) -> list[Op]:
    """Merges lists that are in the order of the file."""
    lists = [part for part in parts if part]
    return lists[0] if len(lists) == 1 else sorted(chain(*lists), key=attrgetter("index"))


def unknown_names(table: Table) -> dict[str, int]:
    """Counts the ops that are neither ours nor custom, by their `f`."""
    return {f: len(ops) for f, ops in by_name(table).items() if f not in BUILT_IN and not f.startswith(PREFIX)}


def final_invokes(table: Table) -> list[Op]:
    """Returns the `invoke` of each final read."""
    return [op for op in by_name(table).get(FINAL_READ, ()) if op.type == "invoke" and is_final(table, op)]


def is_final(table: Table, invoke: Op) -> bool:
    """Whether an op was invoked during or after a full recovery."""
    return _phases_by_index(table).at(invoke.index) in ("everyone", "end")


@derived
def _phases_by_index(table: Table) -> Timeline[str]:
    return Timeline([(-FOREVER, ""), *sorted((op.index, op.value.phase) for op in table.ops("phase"))])
