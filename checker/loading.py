"""Builds the table of facts from a history.

To add a new kind of fact or uncertainty, add a function to `FACTS` or `UNCERTAINTY_SOURCES`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from onethrone.checker.facts import members, replicas, restarts, servers, services, sizes, uncertainties
from onethrone.checker.facts.faults import find_faults
from onethrone.checker.facts.record import HistoryRecord
from onethrone.checker.facts.table import Table
from onethrone.checker.history import HistoryError, Op, ordered
from onethrone.checker.model.schema import InvalidValue, RunOp, State, Stored
from onethrone.checker.parsing import parse_value
from onethrone.plugins.kubernetes.checker import kubelet, voter_counts
from onethrone.plugins.leases.checker import candidates

FACTS = (
    sizes.facts,
    kubelet.facts,
    servers.facts,
    servers.broken_disks,
    servers.crashes,
    servers.recoveries,
    restarts.closed_ports,
    members.facts,
    replicas.facts,
    services.facts,
    candidates.facts,
)
"""The functions that add facts to a table. The order matters: each may read the facts that earlier ones added."""
UNCERTAINTY_SOURCES = (
    uncertainties.uncertainties,
    members.uncertainties,
    services.uncertainties,
    kubelet.uncertainties,
    voter_counts.uncertainties,
)
_NO_RUN = Op(0, 0, "controller", "info", "run", {"ensemble": {"": {"sid": 0}}, "settings": {}, "faults_known": False})
"""A placeholder for a `run` op that cannot be read."""


def load(ops: Iterable[Op]) -> Table:
    """Returns the table of facts for a history, given its ops in file order. The ops are not modified.

    Raises:
        InvalidValue: An op is malformed, or there is none.
    """
    record = load_record(ops)
    return tabulate(record, record.run)


def load_record(ops: Iterable[Op]) -> HistoryRecord:
    """Returns the validated ops of a history, from which `tabulate` builds a table. Raises InvalidValue."""
    remaining = iter(ops)
    record = _begin(remaining)
    record.extend(remaining)
    return record


def load_readable(ops: Iterable[Op]) -> Table:
    """Returns a table for displaying a run, not for checking it: client ops and malformed ops are skipped."""
    remaining: Iterator[Op] = (op for op in ops if type(op.process) is not int)
    try:
        record = _begin(remaining)
    except InvalidValue:
        record, remaining = HistoryRecord(_NO_RUN, parse_value), iter(())
        record.unreadable_at = 0
    while True:
        try:
            record.extend(remaining)
        except (InvalidValue, HistoryError):
            record.unreadable_at = record.unreadable_at or record.last.time
        else:
            return tabulate(record, record.run)


def _begin(ops: Iterator[Op]) -> HistoryRecord:
    """Takes the `run` op from the iterator, and returns a new record for it. Raises InvalidValue if there is none."""
    if (first := next(ops, None)) is None:
        raise InvalidValue("the history contains no ops")
    return HistoryRecord(first, parse_value)


def tabulate(record: HistoryRecord, run: RunOp, ignored_faults: Collection[str] = ()) -> Table:
    """Builds the table of facts from a record, with a child table for each group, using the deadlines in `run`.

    `ignored_faults` has the IDs of the faults to leave out.
    """
    events = _by_group(ordered(record.events), run)
    faults = [fault for fault in find_faults(events[None], run) if fault.name not in ignored_faults]
    root = Table(record, run, events[None], faults)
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
    """Distributes the events among the run's groups. The key None is for the run as a whole.

    A `state` or `stored` op goes only to its own group. Every other op goes to all groups.
    """
    if run.groups is None:
        return {None: events}
    by_group: dict[str | None, list[Op]] = {name: [] for name in [None, *run.groups]}
    for op in events:
        if type(op.value) in (State, Stored):
            by_group[op.value.group].append(op)
        else:
            for group_events in by_group.values():
                group_events.append(op)
    return by_group
