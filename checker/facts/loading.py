"""Fills the table of facts from a history.  A new kind of fact, or of doubt, is one more function in a list here."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from onethrone.checker.facts import candidates, members, replicas, servers, services, sizes, starvation, uncertainties
from onethrone.checker.facts.faults import find_faults
from onethrone.checker.facts.record import Record
from onethrone.checker.facts.table import Table
from onethrone.checker.history import HistoryError, Op, ordered
from onethrone.checker.schema import InvalidValue, RunOp, State, Stored

FACTS = (
    sizes.facts,
    starvation.facts,
    servers.facts,
    servers.broken_disks,
    servers.crashes,
    servers.recoveries,
    members.facts,
    replicas.facts,
    services.facts,
    candidates.facts,
)
"""Each may read the facts of those before it."""
UNCERTAINTY_SOURCES = (uncertainties.uncertainties, members.uncertainties, services.uncertainties)
_NO_RUN = Op(0, 0, "controller", "info", "run", {"ensemble": {"": {"sid": 0}}, "settings": {}, "faults_known": False})
"""Stands in for an op `run` that cannot be read."""


def load(ops: Iterable[Op]) -> Table:
    """Returns the table of a history, given its ops in the order of the file.  It does not change them.

    Raises:
        InvalidValue: An op is malformed, or there is none.
    """
    remaining = iter(ops)
    record = _begin(remaining)
    record.extend(remaining)
    return tabulate(record, record.run)


def load_readable(ops: Iterable[Op]) -> Table:
    """Like `load`, for describing a run: it leaves out the ops of clients, and skips what is malformed."""
    remaining: Iterator[Op] = (op for op in ops if type(op.process) is not int)
    try:
        record = _begin(remaining)
    except InvalidValue:
        record, remaining = Record(_NO_RUN), iter(())
        record.unreadable_at = 0
    while True:
        try:
            record.extend(remaining)
        except (InvalidValue, HistoryError):
            record.unreadable_at = record.unreadable_at or record.last.time
        else:
            return tabulate(record, record.run)


def _begin(ops: Iterator[Op]) -> Record:
    if (first := next(ops, None)) is None:
        raise InvalidValue("the history contains no ops")
    return Record(first)


def tabulate(record: Record, run: RunOp) -> Table:
    """Returns the table of a record, to be judged by the bounds of `run`."""
    events = _by_group(ordered(record.events), run)
    root = Table(record, run, events[None], find_faults(events[None], run))
    for name in run.groups or ():
        group = root.groups[name] = Table(record, run.for_group(name), events[name], root.faults)
        group.root, group.group = root, name
    for table in [root, *root.groups.values()]:
        for facts in FACTS:
            table.add(facts(table))
        table.uncertainties = [uncertainty for find in UNCERTAINTY_SOURCES for uncertainty in find(table)]
    if run.groups is None:
        root.groups[None] = root
    return root


def _by_group(events: list[Op], run: RunOp) -> dict[str | None, list[Op]]:
    if run.groups is None:
        return {None: events}
    by_group: dict[str | None, list[Op]] = {name: [] for name in [None, *run.groups]}
    for op in events:
        for name in [op.value.group] if type(op.value) in (State, Stored) else by_group:
            by_group[name].append(op)
    return by_group
